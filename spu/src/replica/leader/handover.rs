//! A leader that is about to be replaced on purpose. Its successor first gets the records that producers were told
//! are written, although they are not committed yet.
//!
//! ```text
//! 0 s     0.2 s               1 s                  1.4 s     2 s                 10 s
//! |-------|-------------------|--------------------|---------|-------------------|
//! wait for all   wait for     urgent: followers    give up
//! followers      the          that lack records
//!                successor    leave the in-sync set
//! '------------------ new batches wait ----------------------'  acks=leader waits
//!                                                               for the in-sync set
//! ```
//! The next leader epoch ends all of this, usually after a few milliseconds. If none comes, batches go on half a second
//! after the answer to the controller.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, SpuId};

use super::Leader;
use crate::replica::Proposal;

/// Time for all followers to confirm the whole log. Producers with acks=all then get an answer instead of UNKNOWN.
const SETTLE_MAX: Duration = Duration::from_millis(200);
/// Time for the successor to fetch the acknowledged records.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// The controller waits a little longer than this.
const ANSWER_MAX: Duration = Duration::from_millis(1400);
/// Longest time for which new batches wait. The move may never be committed.
const HOLD_MAX: Duration = Duration::from_secs(2);
/// Time for which they wait after the controller has its answer. An entry that another one overtakes may move nothing, for
/// example when several full volumes get room at once.
const COMMIT_MAX: Duration = Duration::from_millis(500);
/// Time in which the move may still be committed, and reach this node with the metadata.
const CAREFUL_MAX: Duration = Duration::from_secs(10);

/// A move of the leadership that a controller has announced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    /// The replica that would lead next.
    pub successor: SpuId,
    /// True if the move can't wait for a successor that lacks records. Another one must then be found.
    pub is_urgent: bool,
    /// Time of the announcement.
    pub since: Duration,
}

impl PlannedMove {
    /// True once the controller must get its answer.
    pub fn is_overdue(&self, now: Duration) -> bool {
        now >= self.since + ANSWER_MAX
    }
}

/// Progress of a [`PlannedMove`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Followers are still fetching.
    Waiting,
    /// The successor has every acknowledged record.
    Ready,
    /// The successor did not get them in time.
    Behind,
}

/// A leader's state of its handover.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Handover {
    /// End of the records that were acknowledged without a wait for followers.
    acknowledged: Offset,
    /// The value of `acknowledged` when the leader stopped appending.
    owed: Offset,
    holds_until: Duration,
    /// Time of the answer to the controller. `None` while it waits.
    answered_at: Option<Duration>,
    evicts_until: Duration,
    careful_until: Duration,
}

impl Handover {
    /// A former leader may have acknowledged every record below `epoch_start`.
    pub(super) fn new(epoch_start: Offset) -> Self {
        Self { acknowledged: epoch_start, ..Self::default() }
    }
}

impl Leader {
    /// Notes that the records below `end` are acknowledged without a wait for followers.
    pub fn on_early_ack(&mut self, end: Offset) {
        self.handover.acknowledged = self.handover.acknowledged.max(end);
    }

    /// True while new batches must wait for the move.
    pub fn holds_batches(&self, now: Duration) -> bool {
        let is_late = self.handover.answered_at.is_some_and(|at| now >= at + COMMIT_MAX);
        // A careful leader acknowledges nothing that a late move could lose.
        now < self.handover.holds_until && !(is_late && self.is_careful(now))
    }

    /// True while acks=leader must wait for the in-sync set, because an announced move may still happen.
    pub fn is_careful(&self, now: Duration) -> bool {
        now < self.handover.careful_until && self.acknowledges()
    }

    /// Begins or continues a handover. Call it again while the result is [`Readiness::Waiting`].
    pub fn hand_over(&mut self, planned: PlannedMove, now: Duration) -> Readiness {
        let readiness = self.readiness(planned, now);
        self.handover.answered_at = (readiness != Readiness::Waiting).then_some(now);
        readiness
    }

    fn readiness(&mut self, planned: PlannedMove, now: Duration) -> Readiness {
        let PlannedMove { successor, is_urgent, since } = planned;
        let state = &mut self.handover;
        state.owed = state.acknowledged;
        state.holds_until = state.holds_until.max(since + HOLD_MAX);
        state.careful_until = state.careful_until.max(since + CAREFUL_MAX);
        if !self.is_owed_records(successor) {
            let is_settled = self.high_watermark >= self.ends.log_end || now >= since + SETTLE_MAX;
            return if is_settled { Readiness::Ready } else { Readiness::Waiting };
        }
        if now < since + CATCH_UP_MAX {
            return Readiness::Waiting;
        }
        if is_urgent && self.counts(successor) && !planned.is_overdue(now) {
            self.handover.evicts_until = since + ANSWER_MAX;
            return Readiness::Waiting;
        }
        if !is_urgent || self.term.in_sync.len() == 1 {
            // This replica stays the leader.
            self.handover.holds_until = now;
        }
        Readiness::Behind
    }

    /// Proposes a set without the followers that lack acknowledged records, so that the controllers elect none of them.
    pub(super) fn evict(&self, now: Duration) -> Option<Proposal> {
        // Followers of a leader in doubt may have more records than it has.
        if now >= self.handover.evicts_until || self.is_in_doubt() {
            return None;
        }
        let (behind, whole): (BTreeSet<SpuId>, BTreeSet<SpuId>) =
            self.term.in_sync.iter().partition(|spu| self.is_owed_records(**spu));
        let names: Vec<String> = behind.iter().map(ToString::to_string).collect();
        (!behind.is_empty())
            .then(|| self.propose(whole, format!("behind in a handover: spu {}", names.join(", "))))
    }

    /// True if the follower must not join the in-sync set yet, because an announced move could make it the leader.
    pub(super) fn misses_handover(&self, spu: SpuId, now: Duration) -> bool {
        now < self.handover.careful_until && self.is_owed_records(spu)
    }

    fn is_owed_records(&self, spu: SpuId) -> bool {
        let owed = self.handover.owed.min(self.gap.unwrap_or(Offset::MAX));
        let fetched = self.followers.get(&spu).and_then(|progress| progress.fetched);
        // Every replica that may be elected has the committed records.
        spu != self.term.me && fetched.map_or(self.high_watermark, |fetch| fetch.ends.log_end) < owed
    }
}
