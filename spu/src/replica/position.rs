//! Compares a follower's log with the leader's log by their epochs.

use plimsoll_proto::ids::{LeaderEpoch, Offset};

/// An epoch of a log, and the offset after its last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The greatest epoch in the log that is not greater than the requested one.
    pub epoch: LeaderEpoch,
    /// End of that epoch, exclusive.
    pub end: Offset,
}

/// Position of a follower relative to the leader's log.
///
/// ```text
///   leader    [ epoch 3       | epoch 5           )
///   follower  [ epoch 3           )                 diverging: epoch 3 ends at the bar
///   follower  [ epoch 3 )                           continues
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The leader has all records of the follower.
    Continues,
    /// The follower has records that the leader lacks. It must truncate its log to this end or below.
    Diverging(EpochEnd),
    /// The leader has no record that the follower's log could be compared with. It must start again at the leader's start.
    Trimmed,
}

impl Position {
    /// As [`Self::of`], for the leader of `epoch`. A log that ends at its start does not continue it, unless this leader wrote
    /// the last record. The records of an earlier leader may differ from the deleted ones, and so may their producers.
    pub fn for_leader(
        epoch: LeaderEpoch,
        (log_end, last_epoch): (Offset, Option<LeaderEpoch>),
        own: (Offset, Offset),
        lookup: impl Fn(LeaderEpoch) -> Option<EpochEnd>,
    ) -> Self {
        if log_end == own.0 && last_epoch.is_some_and(|last| last != epoch) {
            return Self::Trimmed;
        }
        Self::of(log_end, last_epoch, own, lookup)
    }

    /// Compares a follower's log with the leader's log `[log_start, own_end)`. The follower's log ends at
    /// `log_end`, and its last record is of `last_epoch` (`None` for an empty log). `lookup` gives the
    /// leader's [`EpochEnd`] for an epoch, or `None` if the leader's log has no epoch that old.
    pub fn of(
        log_end: Offset,
        last_epoch: Option<LeaderEpoch>,
        (log_start, own_end): (Offset, Offset),
        lookup: impl Fn(LeaderEpoch) -> Option<EpochEnd>,
    ) -> Self {
        if log_end < log_start {
            return Self::Trimmed;
        }
        let Some(last_epoch) = last_epoch else {
            // An empty log contradicts nothing, but it can't start beyond the end of the leader's log.
            return if log_end <= own_end {
                Self::Continues
            } else {
                Self::Diverging(EpochEnd { epoch: LeaderEpoch(0), end: own_end })
            };
        };
        match lookup(last_epoch) {
            Some(found) if found.epoch == last_epoch && found.end >= log_end => Self::Continues,
            Some(found) => Self::Diverging(found),
            // The leader's log starts with a later epoch, because older records were trimmed.
            None if log_end == log_start => Self::Continues,
            None => Self::Diverging(EpochEnd { epoch: LeaderEpoch(0), end: log_start }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::new(offset).expect("a small offset")
    }

    /// A leader with epoch 3 in [10, 20) and epoch 5 in [20, 30).
    fn lookup(epoch: LeaderEpoch) -> Option<EpochEnd> {
        match epoch.0 {
            0..=2 => None,
            3 | 4 => Some(EpochEnd { epoch: LeaderEpoch(3), end: at(20) }),
            _ => Some(EpochEnd { epoch: LeaderEpoch(5), end: at(30) }),
        }
    }

    #[test]
    fn a_leader_vouches_only_for_its_own_records_before_its_start() {
        for (log_end, last_epoch, expected) in [
            (10, Some(2), Position::Trimmed),
            (10, Some(3), Position::Trimmed),
            (10, Some(5), Position::Continues),
            (10, None, Position::Continues),
            (11, Some(3), Position::Continues),
        ] {
            let follower = (at(log_end), last_epoch.map(LeaderEpoch));
            let found = Position::for_leader(LeaderEpoch(5), follower, (at(10), at(30)), lookup);
            assert_eq!(found, expected, "{log_end} {last_epoch:?}");
        }
    }

    #[test]
    fn positions() {
        let diverging =
            |epoch, end| Position::Diverging(EpochEnd { epoch: LeaderEpoch(epoch), end: at(end) });
        for (log_end, last_epoch, expected) in [
            (15, Some(3), Position::Continues),
            (20, Some(3), Position::Continues),
            (22, Some(3), diverging(3, 20)),
            (22, Some(4), diverging(3, 20)),
            (30, Some(5), Position::Continues),
            (31, Some(5), diverging(5, 30)),
            (25, Some(7), diverging(5, 30)),
            (9, Some(3), Position::Trimmed),
            (10, Some(2), Position::Continues),
            (12, Some(2), diverging(0, 10)),
            (10, None, Position::Continues),
            (30, None, Position::Continues),
            (31, None, diverging(0, 30)),
        ] {
            let found = Position::of(at(log_end), last_epoch.map(LeaderEpoch), (at(10), at(30)), lookup);
            assert_eq!(found, expected, "{log_end} {last_epoch:?}");
        }
    }
}
