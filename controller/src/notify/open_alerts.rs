//! Decides when an alert begins and ends, for the receivers and for Prometheus alike.
//!
//! An alert fires when its condition has held for its delay in total, within ten minutes or twice that delay:
//!
//! ```text
//! condition   ████....████......████....████..............................    █: 3 s, delay 30 s
//! alert       pending              ^ fires                 ^ ends, `end_after` after the last time
//! ```
//!
//! An alert that a Raft entry has raised keeps the id of that entry, and ends with the entry that ends the fault. If the
//! fault comes back within the window, its next alert is a finding like any other, so it outlasts the breaks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use plimsoll_health::{Code, Judgement, Subject};
use plimsoll_proto::v1::{self, AlertState};

use super::{NotifySettings, Now};

/// The reason of an alert is stored in the state of the cluster.
const REASON_BYTES_MAX: usize = 512;
/// The shortest time within which the episodes of a condition add up.
const WINDOW_MIN: Duration = Duration::from_secs(600);

type AlertKey = (Code, Subject);

/// The alerts that fire or wait, and the recent history of their conditions.
#[derive(Debug)]
pub struct OpenAlerts {
    settings: NotifySettings,
    open: BTreeMap<AlertKey, OpenAlert>,
}

/// True for an alert that no Raft entry ends.
pub fn is_finding(alert: &v1::Alert) -> bool {
    alert.index == 0
}

impl OpenAlerts {
    /// The alerts of a new leading controller. It goes on with those whose end no receiver has been told.
    pub fn new<'a>(settings: NotifySettings, notified: impl Iterator<Item = &'a v1::Notified>) -> Self {
        let (ended, firing): (Vec<_>, Vec<_>) = notified.partition(|note| note.resolved_ms > 0);
        let ended: BTreeSet<&str> =
            ended.iter().flat_map(|note| &note.alert).map(|alert| &*alert.id).collect();
        let firing = firing.iter().flat_map(|note| &note.alert).filter(|alert| !ended.contains(&*alert.id));
        let recalled = firing
            .filter_map(|alert| Some((key_of(alert)?, OpenAlert::new(alert.clone(), AlertState::Firing))));
        Self { settings, open: recalled.collect() }
    }

    /// Takes the alerts of the applied state and the latest judgement. The former fire also without a judgement.
    pub fn look(
        &mut self,
        now: Now,
        committed: Vec<v1::Alert>,
        judgement: Option<&Judgement>,
        is_muted: impl Fn(&v1::Alert) -> bool,
    ) {
        let mut present = present(now, committed, judgement);
        for (key, seen) in &present {
            self.open
                .entry(key.clone())
                .or_insert_with(|| OpenAlert::new(seen.alert.clone(), AlertState::Pending));
        }
        for (key, open) in &mut self.open {
            let delay = self.settings.delay(key.0);
            let seen = present.remove(key);
            let counts = seen.as_ref().is_some_and(|seen| !seen.has_paged_cause);
            open.episodes.note(now.at, counts, WINDOW_MIN.max(delay.saturating_mul(2)));
            match seen {
                Some(seen) => open.hold(now, seen, delay, &is_muted),
                None if !is_finding(&open.alert) => open.end(now.at, Duration::ZERO),
                None if judgement.is_some_and(|judgement| judgement.is_over(key.0, &key.1)) => {
                    open.end(now.at, self.settings.end_after());
                }
                None => open.doubt(),
            }
        }
        self.open.retain(|_, open| open.state != AlertState::Resolved || !open.episodes.times.is_empty());
    }

    /// The alerts that have not ended. A receiver that fails has none: it misses the watchdog, whose code that is.
    pub fn alerts(&self) -> Vec<(v1::Alert, AlertState)> {
        let open = self.open.iter();
        open.filter(|((code, _), open)| *code != Code::Watchdog && open.state != AlertState::Resolved)
            .map(|(_, open)| (open.alert.clone(), open.state))
            .collect()
    }

    /// The conditions that hold or are not known to be over, each with true if its alert fires.
    pub fn lasting(&self) -> impl Iterator<Item = (AlertKey, bool)> {
        let lasting = self.open.iter().filter(|(_, open)| open.over_since.is_none());
        lasting.map(|(key, open)| (key.clone(), open.state == AlertState::Firing))
    }
}

/// A condition that holds at this look.
struct Sighting {
    alert: v1::Alert,
    has_paged_cause: bool,
}

fn present(
    now: Now,
    committed: Vec<v1::Alert>,
    judgement: Option<&Judgement>,
) -> BTreeMap<AlertKey, Sighting> {
    let is_judged = |(code, _): &&AlertKey| code.alerting().is_some_and(|alerting| !alerting.is_committed());
    let found = judgement.iter().flat_map(|judgement| judgement.alarms().keys()).filter(is_judged);
    let found = found.map(|(code, subject)| v1::Alert {
        code: code.name().to_owned(),
        subject: subject.to_string(),
        spu_id: subject.spu().unwrap_or(0),
        ..v1::Alert::default()
    });
    let sighting = |mut alert: v1::Alert| {
        let key = key_of(&alert)?;
        let alarm = judgement.and_then(|judgement| judgement.alarms().get(&key));
        // The other entries have reasons of their own, which every user may read.
        if let Some(alarm) = alarm.filter(|_| is_finding(&alert) || key.0 == Code::SpuOffline) {
            alert.reason = shortened(&alarm.summary);
        }
        Some((key, Sighting { alert, has_paged_cause: alarm.is_some_and(|alarm| alarm.has_paged_cause) }))
    };
    found.map(|alert| as_finding(alert, now)).chain(committed).filter_map(sighting).collect()
}

#[derive(Debug)]
struct OpenAlert {
    alert: v1::Alert,
    /// `Resolved` while only its episodes are remembered.
    state: AlertState,
    episodes: Episodes,
    over_since: Option<Duration>,
}

impl OpenAlert {
    fn new(alert: v1::Alert, state: AlertState) -> Self {
        Self { alert, state, episodes: Episodes::default(), over_since: None }
    }

    /// The condition holds.
    fn hold(&mut self, now: Now, seen: Sighting, delay: Duration, is_muted: impl Fn(&v1::Alert) -> bool) {
        let is_other_entry = !is_finding(&self.alert) && self.alert.id != seen.alert.id;
        if self.state == AlertState::Resolved || is_other_entry {
            self.alert = as_finding(seen.alert, now);
            self.state = AlertState::Pending;
        } else {
            self.alert.reason = seen.alert.reason;
        }
        self.over_since = None;
        self.state = match self.state {
            AlertState::Firing => AlertState::Firing,
            _ if seen.has_paged_cause => AlertState::Held,
            _ if is_muted(&self.alert) => AlertState::Muted,
            _ if self.episodes.total() < delay => AlertState::Pending,
            _ => AlertState::Firing,
        };
    }

    /// The condition is not seen, but its servers are silent, or a worse problem has taken its place.
    fn doubt(&mut self) {
        if self.state != AlertState::Resolved {
            self.over_since = None;
        }
        if matches!(self.state, AlertState::Pending | AlertState::Muted) {
            self.state = AlertState::Held;
        }
    }

    /// The condition is over. An alert that fires goes on for `end_after`.
    fn end(&mut self, now: Duration, end_after: Duration) {
        let over_since = *self.over_since.get_or_insert(now);
        if self.state != AlertState::Firing || now >= over_since.saturating_add(end_after) {
            self.state = AlertState::Resolved;
        }
    }
}

/// The times within the window at which a condition held and no page explained it, the oldest first.
#[derive(Debug, Default)]
struct Episodes {
    times: VecDeque<Range<Duration>>,
    /// True if the last episode reaches up to the next look.
    is_running: bool,
}

impl Episodes {
    fn note(&mut self, now: Duration, holds: bool, window: Duration) {
        match self.times.back_mut().filter(|_| self.is_running) {
            Some(last) => last.end = now,
            None if holds => self.times.push_back(now..now),
            None => {}
        }
        self.is_running = holds;
        let from = now.saturating_sub(window);
        self.times.retain(|time| time.end >= from);
        if let Some(first) = self.times.front_mut() {
            first.start = first.start.max(from);
        }
    }

    fn total(&self) -> Duration {
        self.times.iter().map(|time| time.end.saturating_sub(time.start)).sum()
    }
}

fn key_of(alert: &v1::Alert) -> Option<AlertKey> {
    Code::named(&alert.code).zip(Subject::parse(&alert.subject))
}

/// The alert as one that begins now, and that belongs to no entry.
fn as_finding(alert: v1::Alert, now: Now) -> v1::Alert {
    // Users who may not see a group still see the id.
    let id = format!("{}/{:08x}/{}", alert.code, crc32c::crc32c(alert.subject.as_bytes()), now.date_ms);
    v1::Alert { id, index: 0, since_ms: now.date_ms, ..alert }
}

fn shortened(summary: &str) -> String {
    let within = summary.char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= REASON_BYTES_MAX);
    within.map(|(_, letter)| letter).collect()
}
