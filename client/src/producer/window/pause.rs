//! Pauses before the next attempt.

use std::time::Duration;

use plimsoll_proto::v1::Reason;

use super::Window;
use super::parts::{Cause, Command, EntryState, Phase, Route};

/// Random delay after news of a disk, so that the woken producers do not all send at once.
pub(super) const DISK_NEWS_JITTER: Duration = Duration::from_millis(500);
/// Random delay after news of a leader.
pub(super) const LEADER_NEWS_JITTER: Duration = Duration::from_millis(50);
/// Pause while the disk is full and the metadata does not change. Servers send the same value as
/// `retry_after` with DISK_FULL.
pub(crate) const NO_ROOM_PAUSE: Duration = Duration::from_secs(5);
/// Number of attempts with short pauses before [`NO_ROOM_PAUSE`] applies, while the metadata does not show
/// the full disk yet.
const NO_ROOM_QUICK_TRIES: u32 = 4;
pub(super) const BACKOFF_FIRST: Duration = Duration::from_millis(50);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);

impl Window {
    pub(super) fn forget_answers(&mut self, maybe_written: bool) {
        for entry in self.queue.iter_mut().filter(|entry| entry.state != EntryState::Ready) {
            entry.state = EntryState::Ready;
            entry.maybe_written |= maybe_written;
        }
    }

    pub(super) fn backoff_pause(&mut self) -> Duration {
        self.backoff.next_pause()
    }

    /// Sends only one batch until a leader accepts it. The next leader may fail for the same reason and would
    /// then refuse all batches in flight at once. This probe does not need a turn among the producers.
    pub(super) fn try_alone(&mut self) {
        if !self.probing {
            self.probing = true;
            self.called = true;
        }
    }

    /// Pause before the next attempt when the disk is full. The metadata tells when there is room again, so a
    /// long pause is enough. But if the metadata does not show the full disk yet, another leader may soon be
    /// elected, so the first pauses are short.
    pub(super) fn no_room_pause(&mut self, reason: Reason) -> Duration {
        self.no_room = self.no_room.saturating_add(1);
        let told = match &self.route {
            Route::Leader(target) => match reason {
                Reason::DiskFull => !target.writable,
                _ => !target.enough,
            },
            Route::NoLeader | Route::Gone => false,
        };
        if told || self.no_room > NO_ROOM_QUICK_TRIES { NO_ROOM_PAUSE } else { self.backoff_pause() }
    }

    /// Takes the answer to [`Command::AskTurn`]. `granted` is true if this producer may probe the partition.
    pub(crate) fn turn(&mut self, granted: bool, now: Duration, out: &mut Vec<Command>) {
        if matches!(self.phase, Phase::Asking) {
            self.phase = if granted {
                Phase::Sending
            } else {
                Phase::Waiting { until: now.saturating_add(NO_ROOM_PAUSE), cause: Cause::Disk }
            };
        }
        self.pump(now, out);
    }

    /// Called when the partition accepted a batch of another producer.
    pub(crate) fn opened(&mut self, now: Duration, out: &mut Vec<Command>) {
        if self.probing {
            self.wake(Cause::Disk, now);
        }
        self.pump(now, out);
    }

    /// Pauses because the client is over its quota. A quota fails no record, so all deadlines begin again after the pause.
    pub(crate) fn throttled(&mut self, pause: Duration, now: Duration) {
        self.pause(pause, Cause::Leader, now);
        // Probes of a full disk use up the quota, too. They must not put off the deadlines for ever.
        if self.no_room == 0 {
            self.throttled_until = self.throttled_until.max(now.saturating_add(pause));
            let deadline = self.deadline(now);
            self.queue.iter_mut().for_each(|entry| entry.deadline = deadline);
        }
    }

    /// Stops sending until every batch in flight is answered and `pause` has passed. A running pause is never
    /// shortened.
    pub(super) fn pause(&mut self, pause: Duration, cause: Cause, now: Duration) {
        let until = now.saturating_add(pause);
        self.phase = match self.phase {
            Phase::Draining { until: other, cause: c } | Phase::Waiting { until: other, cause: c }
                if other >= until =>
            {
                Phase::Draining { until: other, cause: c }
            }
            Phase::Stopped(_) => return,
            _ => Phase::Draining { until, cause },
        };
    }

    /// Ends the pause early because of news. A random delay keeps the producers from sending all at once.
    pub(super) fn wake(&mut self, news: Cause, now: Duration) {
        let spread = |cause: Cause| match (news, cause) {
            (_, Cause::Disk) | (Cause::Disk, _) => DISK_NEWS_JITTER,
            (Cause::Leader, Cause::Leader) => LEADER_NEWS_JITTER,
        };
        if let Phase::Draining { until, cause } | Phase::Waiting { until, cause } = &mut self.phase {
            *until = (*until).min(now.saturating_add(self.random.jitter(spread(*cause))));
            self.called = true;
            self.no_room = 0;
        }
        // An empty queue has no batch that could probe.
        self.probing &= !self.queue.is_empty();
        if news == Cause::Leader {
            // After a refusal for lack of room, only one batch goes to the new leader first: its disk may be
            // full as well.
            self.called = true;
            self.backoff.reset();
        }
    }
}
