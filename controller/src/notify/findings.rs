//! Follows the findings that no Raft entry raises, from one judgement to the next, and makes alerts of them.
//!
//! ```text
//!            found                    missing, but not known to be over
//!   (none) -------> Present <------------------------------------> Unconfirmed
//!     ^                | over                                          | over
//!     '----------- Gone(since) <---------------------------------------'
//!   at once if nobody was told, else after `end_after`
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_health::{Alarm, Code, Judgement, Subject};
use plimsoll_proto::v1;

use super::Now;

/// The reason of an alert is stored in the state of the cluster.
const REASON_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Present {
        needs_person: bool,
    },
    /// Its servers are silent, or a worse problem has taken its place.
    Unconfirmed,
    Gone {
        since: Duration,
    },
}

#[derive(Debug)]
struct Open {
    alert: v1::Alert,
    presence: Presence,
}

/// The findings that have an alert, or wait for one.
#[derive(Debug)]
pub struct OpenFindings {
    open: BTreeMap<(Code, Subject), Open>,
    /// An alert ends when its finding has been over for this time, so a finding that comes and goes is sent once.
    end_after: Duration,
}

/// True for an alert that no Raft entry has raised.
pub fn is_finding(alert: &v1::Alert) -> bool {
    alert.index == 0
}

impl OpenFindings {
    /// The findings of a new leading controller. It goes on with those whose end no receiver has been told.
    pub fn new<'a>(end_after: Duration, notified: impl Iterator<Item = &'a v1::Notified>) -> Self {
        let (ended, firing): (Vec<_>, Vec<_>) = notified.partition(|note| note.resolved_ms > 0);
        let ended: BTreeSet<&str> =
            ended.iter().flat_map(|note| &note.alert).map(|alert| &*alert.id).collect();
        let alerts = firing.iter().flat_map(|note| &note.alert);
        let recalled =
            alerts.filter(|alert| is_finding(alert) && !ended.contains(&*alert.id)).filter_map(|alert| {
                let open = Open { alert: alert.clone(), presence: Presence::Unconfirmed };
                Some((key_of(alert)?, open))
            });
        Self { open: recalled.collect(), end_after }
    }

    /// Takes a judgement. `is_told` says if receivers know of the alert with an id.
    pub fn look(&mut self, now: Now, judgement: &Judgement, is_told: impl Fn(&str) -> bool) {
        let has_own_alert = |code: Code| code.alerting().is_some_and(|alerting| !alerting.is_committed());
        for (key, alarm) in judgement.alarms().iter().filter(|((code, _), _)| has_own_alert(*code)) {
            let presence = Presence::Present { needs_person: alarm.needs_person };
            let open =
                self.open.entry(key.clone()).or_insert_with(|| Open { alert: alert(key, now), presence });
            open.presence = presence;
            open.alert.reason = reason(alarm);
        }
        let end_after = self.end_after;
        self.open.retain(|key, open| {
            if judgement.alarms().contains_key(key) {
                return true;
            }
            if !judgement.is_over(key.0, &key.1) {
                open.presence = Presence::Unconfirmed;
                return true;
            }
            let since = if let Presence::Gone { since } = open.presence { since } else { now.at };
            open.presence = Presence::Gone { since };
            is_told(&open.alert.id) && now.at < since.saturating_add(end_after)
        });
    }

    /// The alerts that have not ended. A receiver that fails has none: it misses the watchdog, whose code that is.
    pub fn alerts(&self) -> impl Iterator<Item = v1::Alert> {
        self.open.iter().filter(|((code, _), _)| *code != Code::Watchdog).map(|(_, open)| open.alert.clone())
    }

    /// The findings that the judgement lacks, although they are not known to be over.
    pub fn unconfirmed(&self) -> impl Iterator<Item = &(Code, Subject)> {
        self.open.iter().filter(|(_, open)| open.presence == Presence::Unconfirmed).map(|(key, _)| key)
    }

    /// True if an alert must not begin now. Without a judgement, nothing holds back an alert that an entry has raised.
    pub fn holds_back(&self, alert: &v1::Alert, judgement: Option<&Judgement>) -> bool {
        let Some(key) = key_of(alert) else { return false };
        if is_finding(alert) {
            return self
                .open
                .get(&key)
                .is_none_or(|open| open.presence != Presence::Present { needs_person: true });
        }
        judgement
            .is_some_and(|judgement| judgement.alarms().get(&key).is_some_and(|alarm| alarm.has_paged_cause))
    }
}

fn key_of(alert: &v1::Alert) -> Option<(Code, Subject)> {
    Code::named(&alert.code).zip(Subject::parse(&alert.subject))
}

fn alert((code, subject): &(Code, Subject), now: Now) -> v1::Alert {
    let name = subject.to_string();
    v1::Alert {
        // Users who may not see a group still see the id.
        id: format!("{}/{:08x}/{}", code.name(), crc32c::crc32c(name.as_bytes()), now.date_ms),
        code: code.name().to_owned(),
        subject: name,
        spu_id: subject.spu().unwrap_or(0),
        since_ms: now.date_ms,
        ..v1::Alert::default()
    }
}

fn reason(alarm: &Alarm) -> String {
    let within =
        alarm.summary.char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= REASON_BYTES_MAX);
    within.map(|(_, letter)| letter).collect()
}
