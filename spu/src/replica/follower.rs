//! The follower of a partition: turns the answers of its leader into steps.

use bytes::Bytes;
use plimsoll_proto::ids::{LeaderEpoch, Offset, SpuId};

use super::position::{EpochEnd, Position};
use super::trim::TrimRequest;

/// State of a follower. Made anew for each leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follower {
    /// Leader that it follows.
    pub leader: SpuId,
    /// Epoch of that leader.
    pub epoch: LeaderEpoch,
    /// Reason for which it stopped; `None` if it still follows. Another leader epoch starts it again; see also
    /// [`Follower::yield_to_leader`].
    pub stopped: Option<StopReason>,
    /// Leader epoch of the last election that may have lost committed records; 0 if there was none. A log
    /// whose last record is older may be truncated below its high watermark.
    pub lossy_epoch: LeaderEpoch,
    /// True while it keeps records that its restarted leader lacks, and asks for a place in the in-sync set.
    pub has_more: bool,
    /// The records from here on wait to be set aside. Until then the follower acts as if its log ended here.
    pub surplus_from: Option<Offset>,
    /// Set while it asks the leader to delete old records.
    pub trim: Option<TrimRequest>,
    /// End of the last lost offsets that this leader has told it to skip.
    pub skipped_to: Option<Offset>,
}

/// Reason for which a follower stops following its leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// The leader lacks records that are committed here. One of the two logs is wrong.
    #[error(
        "the leader only has the records up to offset {to}, but this replica has committed records up to offset {high_watermark}"
    )]
    CutBelowHighWatermark {
        /// Offset to which the log would have been truncated.
        to: Offset,
        /// High watermark of this follower.
        high_watermark: Offset,
    },
    /// This log is ahead of that of a leader which may run on an old copy. The difference may be committed.
    #[error("the leader has restarted, and only has the records up to offset {to}")]
    LeaderMayBeOld {
        /// End of the records that both logs have.
        to: Offset,
        /// High watermark of this follower. It may be older than the last start.
        high_watermark: Offset,
    },
}

/// A leader's answer for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderAnswer {
    /// Whole batches, from the requested log end on; may be empty.
    Batches(Bytes),
    /// The follower's log differs from the leader's and must be truncated.
    Diverging(EpochEnd),
    /// The leader's log starts at or after the follower's log end. It tells the state of the producers at its start.
    Trimmed(Bytes),
    /// No copy has the records up to this offset.
    Lost(Offset),
    /// The follower might miss a tombstone. The leader's log may lack those before this offset.
    Afresh(Offset),
}

/// A step for the owner of the follower. Steps must be done in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowerStep {
    /// Append these batches, then call [`Follower::after_append`].
    Append(Bytes),
    /// Truncate the log to this offset.
    TruncateTail(Offset),
    /// Copy the records from this offset on to a safe place, and then truncate the log. Do nothing if there is no room.
    SetAside(Offset),
    /// Delete the log, and start an empty one at this offset, with this state of the producers.
    Restart(Offset, Bytes),
    /// Delete the log, and copy all records of the leader again.
    Afresh {
        /// Start of the leader's log.
        at: Offset,
        /// The leader's log may lack the tombstones before this offset.
        dropped_to: Offset,
    },
    /// Skip the offsets up to here.
    Skip(Offset),
    /// Raise the high watermark.
    HighWatermark(Offset),
    /// Remove the records below this offset, as the leader did.
    TrimHead(Offset),
    /// Stop following, and report the reason.
    Stop(StopReason),
}

/// The follower's own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnLog {
    /// First offset in the log.
    pub log_start: Offset,
    /// Known end of committed records.
    pub high_watermark: Offset,
    /// End of the log.
    pub log_end: Offset,
    /// Epoch of the last record; `None` for an empty log.
    pub last_epoch: Option<LeaderEpoch>,
}

/// Position with which an answer was requested. End and epoch together identify the state of the log. If the
/// log has changed since, the answer is late and is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogTip {
    /// End of the log at that time.
    pub log_end: Offset,
    /// Epoch of the last record at that time.
    pub last_epoch: Option<LeaderEpoch>,
}

impl Follower {
    /// Starts to follow.
    pub fn new(leader: SpuId, epoch: LeaderEpoch) -> Self {
        Self {
            leader,
            epoch,
            stopped: None,
            lossy_epoch: LeaderEpoch(0),
            has_more: false,
            surplus_from: None,
            trim: None,
            skipped_to: None,
        }
    }

    /// Sets the epoch of the last election that may have lost committed records.
    #[must_use]
    pub fn after_loss(self, lossy_epoch: LeaderEpoch) -> Self {
        Self { lossy_epoch, ..self }
    }

    /// The epoch by which the leader compares the logs. There is none right after a skip: the leader has compared all records
    /// before it, and the skipped offsets may belong to a later epoch than the last record.
    pub fn compared_epoch(&self, own: LogTip) -> Option<LeaderEpoch> {
        own.last_epoch.filter(|_| self.skipped_to != Some(own.log_end))
    }

    /// Returns the step that follows from an answer of the leader. `lookup` gives the [`EpochEnd`] of the
    /// follower's own log for an epoch.
    pub fn on_answer(
        &mut self,
        own: OwnLog,
        asked: LogTip,
        answer: LeaderAnswer,
        leader_log_start: Offset,
        lookup: impl Fn(LeaderEpoch) -> Option<EpochEnd>,
    ) -> Option<FollowerStep> {
        let tip = LogTip { log_end: own.log_end, last_epoch: own.last_epoch };
        let is_current = asked == tip || asked == LogTip { last_epoch: self.compared_epoch(tip), ..tip };
        if self.stopped.is_some() || !is_current {
            return None;
        }
        match answer {
            LeaderAnswer::Batches(batches) if batches.is_empty() => None,
            LeaderAnswer::Batches(batches) => Some(FollowerStep::Append(batches)),
            LeaderAnswer::Diverging(end) => Some(self.cut(own, common_end(own, end, lookup))),
            LeaderAnswer::Trimmed(producers) => (leader_log_start >= own.log_end)
                .then_some(FollowerStep::Restart(leader_log_start, producers)),
            LeaderAnswer::Afresh(dropped_to) => {
                Some(FollowerStep::Afresh { at: leader_log_start, dropped_to })
            }
            LeaderAnswer::Lost(to) if to > own.log_end => {
                self.skipped_to = Some(to);
                Some(FollowerStep::Skip(to))
            }
            LeaderAnswer::Lost(_) => None,
        }
    }

    /// Returns the steps that follow from the leader's high watermark and log start, once its batches are
    /// appended here.
    pub fn after_append(
        &self,
        own: OwnLog,
        leader_high_watermark: Offset,
        leader_log_start: Offset,
    ) -> Vec<FollowerStep> {
        if self.stopped.is_some() {
            return Vec::new();
        }
        let high_watermark = leader_high_watermark.min(own.log_end).max(own.high_watermark);
        let log_start = leader_log_start.min(high_watermark);
        let mut steps = Vec::new();
        if high_watermark > own.high_watermark {
            steps.push(FollowerStep::HighWatermark(high_watermark));
        }
        if log_start > own.log_start {
            steps.push(FollowerStep::TrimHead(log_start));
        }
        steps
    }

    /// True if this log holds the whole log with which an unproven leader `began`, and more. The high watermark can't tell
    /// whether the rest is committed, because a restart sets it back.
    pub fn extends(
        &self,
        own: OwnLog,
        began: LogTip,
        lookup: impl Fn(LeaderEpoch) -> Option<EpochEnd>,
    ) -> bool {
        let leader = Position::of(began.log_end, began.last_epoch, (own.log_start, own.log_end), lookup);
        self.may_doubt(own) && leader == Position::Continues && began.log_end < own.log_end
    }

    fn may_doubt(&self, own: OwnLog) -> bool {
        self.stopped.is_none() && own.last_epoch < Some(self.epoch)
    }

    /// Stops if this log is ahead of the log with which an unproven leader `began`. Only for a replica that may take over.
    ///
    /// It is ahead if it [extends](Self::extends) that log. It is also ahead if it has records of a later epoch in the
    /// place of records that the leader does not know to be `committed`.
    pub fn doubt_leader(
        &mut self,
        own: OwnLog,
        (began, committed): (LogTip, Offset),
        lookup: impl Fn(LeaderEpoch) -> Option<EpochEnd>,
    ) -> Option<FollowerStep> {
        let same_epoch = began.last_epoch.and_then(|epoch| lookup(epoch).filter(|mine| mine.epoch == epoch));
        let common = same_epoch.map_or(own.high_watermark, |mine| mine.end).min(began.log_end);
        let is_later = own.last_epoch > began.last_epoch && common >= committed.max(own.high_watermark);
        let to = match self.extends(own, began, &lookup) {
            // Below the high watermark there is no doubt, and the answer itself stops the follower.
            true if began.log_end >= own.high_watermark => began.log_end,
            false if is_later && self.may_doubt(own) => common,
            true | false => return None,
        };
        let reason = StopReason::LeaderMayBeOld { to, high_watermark: own.high_watermark };
        self.stopped = Some(reason.clone());
        Some(FollowerStep::Stop(reason))
    }

    /// Ends a doubt about the leader, because this replica may no longer take over.
    pub fn yield_to_leader(&mut self) {
        self.stopped.take_if(|why| matches!(why, StopReason::LeaderMayBeOld { .. }));
    }

    /// Replaces a step that would delete records which may have been acknowledged, or write behind them. `own` is the whole
    /// log, with such records.
    ///
    /// The leader has all records that were committed since the epoch `complete_since`. A record of that epoch or a later one
    /// that it lacks was therefore never committed. Of older records no node can tell that.
    ///
    /// Records that an election has given up get one attempt. The follower does not wait for room for them.
    pub fn protect(
        &mut self,
        step: FollowerStep,
        own: OwnLog,
        complete_since: LeaderEpoch,
        lookup: impl Fn(LeaderEpoch) -> Option<EpochEnd>,
    ) -> FollowerStep {
        // The lookup knows no epoch beyond the last one of the log.
        let before =
            complete_since.max(self.lossy_epoch).0.checked_sub(1).map(LeaderEpoch).min(own.last_epoch);
        let older = before.and_then(lookup);
        let waiting = self.surplus_from.filter(|from| *from < own.log_end);
        let surplus = match step {
            FollowerStep::TruncateTail(to)
                if waiting.is_some() || older.is_some_and(|older| to < older.end) =>
            {
                Some(to.max(own.log_start)).filter(|from| *from < own.log_end)
            }
            // Retention or an operator has deleted all these offsets.
            FollowerStep::Restart(at, _) if at >= own.log_end => None,
            FollowerStep::Stop(_) => return step,
            _ => waiting,
        };
        let is_given_up = waiting.is_some() && self.may_lose(own);
        self.surplus_from = surplus.filter(|_| !is_given_up);
        surplus.map_or(step, if is_given_up { FollowerStep::TruncateTail } else { FollowerStep::SetAside })
    }

    /// True if an election has given up committed records, and the last record here is older than that election.
    fn may_lose(&self, own: OwnLog) -> bool {
        own.last_epoch.is_some_and(|last| last < self.lossy_epoch)
    }

    fn cut(&mut self, own: OwnLog, to: Offset) -> FollowerStep {
        if to < own.high_watermark && !self.may_lose(own) {
            let reason = StopReason::CutBelowHighWatermark { to, high_watermark: own.high_watermark };
            self.stopped = Some(reason.clone());
            return FollowerStep::Stop(reason);
        }
        FollowerStep::TruncateTail(to)
    }
}

/// Offset up to which the follower's log agrees with the leader's. `leader` is the leader's end for the last
/// epoch of the follower.
fn common_end(own: OwnLog, leader: EpochEnd, lookup: impl Fn(LeaderEpoch) -> Option<EpochEnd>) -> Offset {
    let agreed = match lookup(leader.epoch) {
        // If this log lacks the leader's epoch, `mine` is the end of an older epoch.
        Some(mine) => mine.end.min(leader.end),
        None => own.log_start.min(leader.end),
    };
    agreed.min(own.log_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::new(offset).expect("a small offset")
    }

    fn own(log_start: u64, high_watermark: u64, log_end: u64) -> OwnLog {
        let last_epoch = Some(LeaderEpoch(4));
        OwnLog {
            log_start: at(log_start),
            high_watermark: at(high_watermark),
            log_end: at(log_end),
            last_epoch,
        }
    }

    const ASKED: LogTip = LogTip { log_end: Offset::ZERO, last_epoch: Some(LeaderEpoch(4)) };

    /// Own log: epoch 2 in [0, 10), epoch 4 in [10, 20).
    fn lookup(epoch: LeaderEpoch) -> Option<EpochEnd> {
        match epoch.0 {
            0 | 1 => None,
            2 | 3 => Some(EpochEnd { epoch: LeaderEpoch(2), end: at(10) }),
            _ => Some(EpochEnd { epoch: LeaderEpoch(4), end: at(20) }),
        }
    }

    #[test]
    fn a_follower_goes_on_behind_lost_offsets_of_a_later_epoch() {
        use crate::replica::Position;
        // The leader has epoch 4 in [0, 20), and epoch 5 in [20, 40). It has lost [20, 30).
        let of_leader =
            |epoch: LeaderEpoch| Some(EpochEnd { epoch, end: at(if epoch.0 == 4 { 20 } else { 40 }) });
        let position = |epoch| Position::of(at(30), epoch, (at(0), at(40)), of_leader);
        let tip = |end| LogTip { log_end: at(end), last_epoch: Some(LeaderEpoch(4)) };
        let mut follower = Follower::new(SpuId(1), LeaderEpoch(6));
        assert_ne!(
            position(follower.compared_epoch(tip(30))),
            Position::Continues,
            "it has not skipped them"
        );
        let step = follower.on_answer(own(0, 0, 20), tip(20), LeaderAnswer::Lost(at(30)), at(0), lookup);
        assert_eq!(step, Some(FollowerStep::Skip(at(30))));
        let asked = LogTip { last_epoch: follower.compared_epoch(tip(30)), ..tip(30) };
        assert_eq!(position(asked.last_epoch), Position::Continues);
        let batches = LeaderAnswer::Batches(Bytes::from_static(b"x"));
        assert!(matches!(
            follower.on_answer(own(0, 0, 30), asked, batches, at(0), lookup),
            Some(FollowerStep::Append(_))
        ));
        assert_eq!(follower.compared_epoch(tip(31)), Some(LeaderEpoch(4)));
    }

    #[test]
    fn only_a_log_that_is_ahead_of_that_of_an_unproven_leader_doubts_it() {
        // Last epoch, end and high watermark of the leader's log; own high watermark.
        for (epoch, end, committed, high_watermark, extends, doubts) in [
            (4, 15, 15, 0, true, true),
            (4, 15, 0, 15, true, true),
            (2, 10, 0, 5, true, true),
            (0, 0, 0, 0, true, true),
            (4, 20, 0, 0, false, false),
            (4, 25, 0, 0, false, false),
            (2, 12, 10, 0, false, true),
            (2, 12, 11, 0, false, false),
            (2, 12, 0, 11, false, false),
            (3, 12, 5, 5, false, true),
            (3, 12, 6, 5, false, false),
            (5, 15, 0, 0, false, false),
            (4, 15, 0, 16, true, false),
        ] {
            let mut follower = Follower::new(SpuId(1), LeaderEpoch(6));
            let began = LogTip { log_end: at(end), last_epoch: (epoch > 0).then_some(LeaderEpoch(epoch)) };
            assert_eq!(follower.extends(own(0, high_watermark, 20), began, lookup), extends, "{began:?}");
            let step = follower.doubt_leader(own(0, high_watermark, 20), (began, at(committed)), lookup);
            assert_eq!((step.is_some(), follower.stopped.is_some()), (doubts, doubts), "{began:?}");
            follower.yield_to_leader();
            assert_eq!(follower.stopped, None);
        }
        let late = LogTip { log_end: at(10), last_epoch: Some(LeaderEpoch(2)) };
        assert_eq!(
            Follower::new(SpuId(1), LeaderEpoch(4)).doubt_leader(own(0, 0, 20), (late, at(0)), lookup),
            None
        );
        let mut follower = Follower::new(SpuId(1), LeaderEpoch(6));
        follower.cut(own(0, 16, 20), at(15));
        follower.yield_to_leader();
        assert!(follower.stopped.is_some(), "committed records stay");
    }

    #[test]
    fn only_records_from_before_a_restarted_leader_or_a_lossy_election_are_set_aside() {
        for (to, complete_since, lossy_epoch, is_kept) in [
            (5, 0, 0, false),
            (5, 2, 0, false),
            (5, 3, 0, true),
            (10, 4, 0, false),
            (9, 4, 0, true),
            (15, 5, 0, true),
            (15, 0, 4, false),
            (15, 0, 5, true),
            (20, 6, 0, false),
        ] {
            let mut follower = Follower::new(SpuId(1), LeaderEpoch(6)).after_loss(LeaderEpoch(lossy_epoch));
            let cut = FollowerStep::TruncateTail(at(to));
            let step = follower.protect(cut.clone(), own(0, 0, 20), LeaderEpoch(complete_since), lookup);
            let expected = if is_kept { FollowerStep::SetAside(at(to)) } else { cut.clone() };
            assert_eq!(step, expected, "{to} {complete_since} {lossy_epoch}");
            let again = follower.protect(cut.clone(), own(0, 0, 20), LeaderEpoch(complete_since), lookup);
            assert_eq!(again, if lossy_epoch > 4 { cut } else { expected }, "after an attempt without room");
        }
    }

    #[test]
    fn nothing_is_written_behind_records_that_wait_to_be_set_aside() {
        let append = FollowerStep::Append(Bytes::from_static(b"x"));
        for (step, log_end, surplus_from) in [
            (append.clone(), 20, Some(15)),
            (append, 15, None),
            (FollowerStep::Skip(at(30)), 20, Some(15)),
            (FollowerStep::TruncateTail(at(12)), 20, Some(12)),
            (FollowerStep::Restart(at(19), Bytes::new()), 20, Some(15)),
            (FollowerStep::Restart(at(20), Bytes::new()), 20, None),
        ] {
            let mut follower =
                Follower { surplus_from: Some(at(15)), ..Follower::new(SpuId(1), LeaderEpoch(6)) };
            let taken = follower.protect(step.clone(), own(0, 0, log_end), LeaderEpoch(0), lookup);
            let from = surplus_from.map(at);
            assert_eq!((taken, follower.surplus_from), (from.map_or(step, FollowerStep::SetAside), from));
        }
    }

    #[test]
    fn divergence_is_cut_by_epochs() {
        for (epoch, end, expected) in [(4, 15, 15), (4, 25, 20), (3, 12, 10), (2, 8, 8), (2, 10, 10)] {
            let mut follower = Follower::new(SpuId(1), LeaderEpoch(6));
            let answer = LeaderAnswer::Diverging(EpochEnd { epoch: LeaderEpoch(epoch), end: at(end) });
            let asked = LogTip { log_end: at(20), ..ASKED };
            let step = follower.on_answer(own(0, 7, 20), asked, answer.clone(), at(0), lookup);
            assert_eq!(step, Some(FollowerStep::TruncateTail(at(expected))), "{epoch} {end}");
            for late in
                [LogTip { log_end: at(19), ..asked }, LogTip { last_epoch: Some(LeaderEpoch(2)), ..asked }]
            {
                assert_eq!(follower.on_answer(own(0, 7, 20), late, answer.clone(), at(0), lookup), None);
            }
        }
    }

    #[test]
    fn a_cut_below_the_high_watermark_stops_until_the_next_epoch() {
        let mut follower = Follower::new(SpuId(1), LeaderEpoch(6));
        let answer = LeaderAnswer::Diverging(EpochEnd { epoch: LeaderEpoch(2), end: at(8) });
        let asked = LogTip { log_end: at(20), ..ASKED };
        let step = follower.on_answer(own(0, 9, 20), asked, answer, at(0), lookup);
        assert!(matches!(step, Some(FollowerStep::Stop(_))), "{step:?}");
        let more = LeaderAnswer::Batches(Bytes::from_static(b"x"));
        assert_eq!(follower.on_answer(own(0, 9, 20), asked, more, at(0), lookup), None);
        assert!(follower.after_append(own(0, 9, 20), at(20), at(0)).is_empty());
    }

    #[test]
    fn an_election_that_lost_records_lets_older_logs_be_cut_below_their_high_watermark() {
        for (lossy_epoch, cut) in [(0, false), (4, false), (5, true)] {
            let mut follower = Follower::new(SpuId(1), LeaderEpoch(6)).after_loss(LeaderEpoch(lossy_epoch));
            let answer = LeaderAnswer::Diverging(EpochEnd { epoch: LeaderEpoch(2), end: at(8) });
            let asked = LogTip { log_end: at(20), ..ASKED };
            let step = follower.on_answer(own(0, 9, 20), asked, answer, at(0), lookup);
            assert_eq!(step == Some(FollowerStep::TruncateTail(at(8))), cut, "{lossy_epoch}: {step:?}");
        }
    }

    #[test]
    fn the_high_watermark_follows_up_to_the_own_end_and_the_start_follows_the_leader() {
        let follower = Follower::new(SpuId(1), LeaderEpoch(6));
        assert_eq!(
            follower.after_append(own(0, 5, 20), at(30), at(8)),
            [FollowerStep::HighWatermark(at(20)), FollowerStep::TrimHead(at(8))]
        );
        assert!(follower.after_append(own(3, 20, 20), at(10), at(2)).is_empty());
        let mut follower = follower;
        let asked = LogTip { log_end: at(20), ..ASKED };
        let producers = Bytes::from_static(b"x");
        let restart = follower.on_answer(
            own(0, 5, 20),
            asked,
            LeaderAnswer::Trimmed(producers.clone()),
            at(40),
            lookup,
        );
        assert_eq!(restart, Some(FollowerStep::Restart(at(40), producers)));
    }
}
