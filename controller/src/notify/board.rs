//! All alerts with their newest state, and what each receiver knows of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_host::Random;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, AlertState};

use super::line::{Batch, Delivery, END_REPEATED, Line};
use super::settings::{NotifySettings, Receiver};
use super::{Severity, WATCHDOG};

/// Most alerts that are kept. Only critical ones may exceed it, and their number is limited by that of the
/// nodes and volumes.
pub(super) const ALERTS_MAX: usize = 10_000;
/// Most alerts in one answer to an operator.
const LISTED_MAX: usize = 1000;
/// A receiver that does not answer for this time is not told any more that a former fault is over.
const END_KEPT: Duration = Duration::from_secs(24 * 3600);

/// The present time on two clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Time that never jumps. It measures all pauses.
    pub at: Duration,
    /// Date in milliseconds since 1970, for receivers.
    pub date_ms: u64,
}

/// Progress of one alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Nobody has been told.
    Waiting {
        /// Present reason to wait.
        why: AlertState,
    },
    /// Receivers are told and reminded.
    Firing,
    /// Receivers are told that the fault is over.
    Over {
        /// Time of the entry that ended the fault, in milliseconds since 1970.
        ended_ms: u64,
        at: Duration,
    },
}

impl Phase {
    pub(super) fn ended_ms(self) -> Option<u64> {
        match self {
            Self::Over { ended_ms, .. } => Some(ended_ms),
            Self::Waiting { .. } | Self::Firing => None,
        }
    }
}

/// One alert and its progress.
#[derive(Clone, Debug)]
pub(super) struct Tracked {
    pub(super) alert: v1::Alert,
    pub(super) phase: Phase,
    /// Time from which receivers are to be told of this phase.
    pub(super) since: Duration,
}

/// All alerts, and one cursor for each receiver. The newest state of an alert replaces the former one.
#[derive(Debug)]
pub struct Board {
    settings: NotifySettings,
    alerts: BTreeMap<String, Tracked>,
    lines: Vec<Line>,
    /// Alerts that did not fit when the state was last looked at.
    left_out: u64,
}

/// Progress of all receivers.
#[derive(Clone, Debug, Default)]
pub struct Deliveries {
    /// In the order of the settings.
    pub receivers: Vec<Delivery>,
    /// Present alerts beyond the limit, which are not sent.
    pub left_out: u64,
}

impl Board {
    /// The board of a new leading controller. `notified` is what earlier ones have sent.
    pub fn new<'a>(
        settings: NotifySettings,
        receivers: Vec<Receiver>,
        random: &Random,
        now: Now,
        notified: impl Iterator<Item = &'a v1::Notified>,
    ) -> Self {
        let lines = receivers.into_iter().map(|receiver| Line::new(receiver, random)).collect();
        let mut board = Self { settings, alerts: BTreeMap::new(), lines, left_out: 0 };
        notified.for_each(|note| board.recall(now, note));
        let watchdog = v1::Alert {
            id: WATCHDOG.to_owned(),
            code: WATCHDOG.to_owned(),
            subject: "notifications".to_owned(),
            since_ms: now.date_ms,
            reason: "fires always, to show that notifications arrive".to_owned(),
            ..v1::Alert::default()
        };
        board
            .alerts
            .insert(WATCHDOG.to_owned(), Tracked { alert: watchdog, phase: Phase::Firing, since: now.at });
        board
    }

    fn recall(&mut self, now: Now, note: &v1::Notified) {
        let Some(alert) = &note.alert else { return };
        let phase = match note.resolved_ms {
            0 => Phase::Firing,
            ended_ms => Phase::Over { ended_ms, at: now.at },
        };
        let known = self.alerts.entry(alert.id.clone());
        let tracked = known.or_insert_with(|| Tracked { alert: alert.clone(), phase, since: now.at });
        if note.resolved_ms > 0 {
            tracked.phase = phase;
        }
        if let Some(line) = self.lines.iter_mut().find(|line| line.receiver.key() == note.receiver) {
            line.recall(&alert.id, note);
        }
    }

    /// Takes over the open alerts, each with its state. `ended_ms` tells when a former one ended.
    pub fn look(
        &mut self,
        now: Now,
        current: Vec<(v1::Alert, AlertState)>,
        ended_ms: impl Fn(&v1::Alert) -> Option<u64>,
    ) {
        let ids: BTreeSet<&str> = current.iter().map(|(alert, _)| alert.id.as_str()).collect();
        self.end_missing(now, &ids, ended_ms);
        self.add(now, current);
        self.forget(now);
    }

    fn end_missing(
        &mut self,
        now: Now,
        current: &BTreeSet<&str>,
        ended_ms: impl Fn(&v1::Alert) -> Option<u64>,
    ) {
        self.alerts.retain(|id, tracked| {
            let over = matches!(tracked.phase, Phase::Over { .. });
            if over || id == WATCHDOG || current.contains(id.as_str()) {
                return true;
            }
            // If nobody was told of the fault, nobody is told of its end.
            let told = tracked.phase == Phase::Firing;
            if told {
                let ended_ms = ended_ms(&tracked.alert).unwrap_or(now.date_ms);
                (tracked.phase, tracked.since) = (Phase::Over { ended_ms, at: now.at }, now.at);
            }
            told
        });
    }

    fn add(&mut self, now: Now, current: Vec<(v1::Alert, AlertState)>) {
        self.left_out = 0;
        for (alert, state) in current {
            match self.alerts.get(&alert.id).map(|tracked| tracked.phase) {
                Some(Phase::Firing) => {
                    // The figures in the reason of a finding change.
                    self.alerts.entry(alert.id).and_modify(|tracked| tracked.alert.reason = alert.reason);
                    continue;
                }
                Some(Phase::Waiting { .. }) => {}
                // The same fault counts again, for example because its node is back in service.
                Some(Phase::Over { .. }) => {
                    self.lines.iter_mut().for_each(|line| line.begin_again(&alert.id))
                }
                None if self.alerts.len() < ALERTS_MAX => {}
                None if Severity::of(&alert.code) == Severity::Critical => {}
                None => {
                    self.left_out += 1;
                    continue;
                }
            }
            let phase =
                if state == AlertState::Firing { Phase::Firing } else { Phase::Waiting { why: state } };
            self.alerts.insert(alert.id.clone(), Tracked { alert, phase, since: now.at });
        }
    }

    /// Drops former alerts that every receiver knows to be over.
    fn forget(&mut self, now: Now) {
        let lines = &mut self.lines;
        self.alerts.retain(|id, tracked| {
            let Phase::Over { at, .. } = tracked.phase else { return true };
            let owed = lines.iter().any(|line| line.owes_end(id));
            let kept = now.at < at.saturating_add(if owed { END_KEPT } else { END_REPEATED });
            if !kept {
                lines.iter_mut().for_each(|line| line.forget(id));
            }
            kept
        });
    }

    /// True if more than `full` full batches are due for a receiver.
    pub fn is_due(&self, line: usize, now: Now, full: usize) -> bool {
        let every = self.settings.resend_every;
        self.lines.get(line).is_some_and(|line| line.is_due(self.alerts.values(), now.at, every, full))
    }

    /// Returns the next batch for a receiver; `None` if nothing is due. Stamp its validity when it is sent.
    /// Then tell the board what became of it.
    pub fn next(&mut self, line: usize, now: Now) -> Option<Batch> {
        self.lines.get_mut(line)?.next(self.alerts.values(), now.at, self.settings.resend_every)
    }

    /// A batch was not sent after all.
    pub fn give_back(&mut self, line: usize, batch: &Batch) {
        if let Some(line) = self.lines.get_mut(line) {
            line.give_back(batch);
        }
    }

    /// A receiver has taken a batch. Returns true if the batch before it failed.
    pub fn taken(&mut self, line: usize, now: Now, batch: &Batch) -> bool {
        self.lines.get_mut(line).is_some_and(|line| line.taken(now, batch))
    }

    /// A request failed, and its alerts are due again after a pause. Set `perhaps` if the receiver may have
    /// taken it all the same. Returns true if the request before it did not fail.
    pub fn failed(&mut self, line: usize, now: Now, batch: &Batch, why: String, perhaps: bool) -> bool {
        self.lines.get_mut(line).is_some_and(|line| line.failed(now, batch, why, perhaps))
    }

    /// Returns notifications of a receiver that the state of the cluster does not contain yet.
    pub fn notes(&self, line: usize) -> Option<v1::NoteNotified> {
        self.lines.get(line)?.notes(&self.alerts)
    }

    /// The state of the cluster contains the note now.
    pub fn noted(&mut self, line: usize, note: &v1::NoteNotified) {
        if let Some(line) = self.lines.get_mut(line) {
            line.noted(note);
        }
    }

    /// Progress of each receiver, for metrics.
    pub fn deliveries(&self, now: Duration) -> Deliveries {
        let every = self.settings.resend_every;
        let mut receivers: Vec<Delivery> = Vec::new();
        for line in &self.lines {
            let mut delivery = line.delivery(self.alerts.values(), now, every);
            let same = receivers.iter().filter(|other| other.url.authority() == delivery.url.authority());
            delivery.number = same.count() + 1;
            receivers.push(delivery);
        }
        Deliveries { receivers, left_out: self.left_out }
    }

    /// All alerts and receivers, for people.
    pub fn listed(&self, now: Now) -> v1::ListAlertsResponse {
        let alert = |tracked: &Tracked| {
            let state = match tracked.phase {
                Phase::Waiting { why } => why,
                Phase::Firing => AlertState::Firing,
                Phase::Over { .. } => AlertState::Resolved,
            };
            v1::AlertStatus {
                alert: Some(tracked.alert.clone()),
                state: state.into(),
                ended_ms: tracked.phase.ended_ms().unwrap_or(0),
                sent: self.lines.iter().filter_map(|line| line.sent(&tracked.alert.id)).collect(),
            }
        };
        let every = self.settings.resend_every;
        let receiver = |line: &Line| line.status(line.waiting(self.alerts.values(), now.at, every));
        let mut tracked: Vec<&Tracked> = self.alerts.values().collect();
        tracked
            .sort_by_key(|tracked| (tracked.phase.ended_ms().is_some(), Severity::of(&tracked.alert.code)));
        v1::ListAlertsResponse {
            total: saturate::<u64>(tracked.len()),
            alerts: tracked.into_iter().take(LISTED_MAX).map(alert).collect(),
            receivers: self.lines.iter().map(receiver).collect(),
            left_out: self.left_out,
        }
    }
}
