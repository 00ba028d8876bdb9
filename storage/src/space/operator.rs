//! Temporary changes that an operator makes to a volume: a lowered ReadOnly mark, and a drill. Both end by
//! themselves.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;

use super::marks::Marks;

/// A temporarily lowered ReadOnly mark. Producers can use space that is otherwise kept free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Borrowed {
    /// Bytes by which the mark is lower.
    pub bytes: u64,
    /// End, in time of the caller's clock.
    pub until: Duration,
}

/// A drill: the volume behaves as if at most `free_bytes` were free. The drill deletes no data. It ends at
/// once when the volume really is short of space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drill {
    /// Free bytes that the volume pretends to have at most.
    pub free_bytes: u64,
    /// End, in time of the caller's clock.
    pub until: Duration,
}

/// Lowest possible ReadOnly mark, in percent of the capacity. With less free space, allocation may fail
/// anyway. The mark is never below the reserve either.
const KEPT_PERCENT: u64 = 1;

/// Returns the largest number of bytes by which the ReadOnly mark can be lowered.
pub fn borrowable(marks: &Marks) -> u64 {
    let kept = super::marks::percent_of(marks.base_bytes(), KEPT_PERCENT).max(marks.shape().reserve_bytes);
    marks.bytes(DiskLevel::ReadOnly).enter.saturating_sub(kept)
}

/// Returns the free bytes that a drill must pretend to reach exactly this level. The value lies in the middle
/// between the mark of the level and the mark of the next worse level. `None` for levels without a mark.
pub fn drill_bytes(marks: &Marks, level: DiskLevel) -> Option<u64> {
    let enter = |level| marks.bytes(level).enter;
    let (mark, next) = match level {
        DiskLevel::Reclaim => (enter(DiskLevel::Reclaim), enter(DiskLevel::Throttle)),
        DiskLevel::Throttle => (enter(DiskLevel::Throttle), enter(DiskLevel::ReadOnly)),
        DiskLevel::ReadOnly => (enter(DiskLevel::ReadOnly), 0),
        DiskLevel::Normal | DiskLevel::Failed => return None,
    };
    Some(next + (mark - next) / 2)
}

/// The changes that are in effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Operator {
    pub(super) borrowed: Option<Borrowed>,
    pub(super) drill: Option<Drill>,
}

impl Operator {
    /// Ends what has expired. Returns true if a lowered mark expired, because the marks must then be computed
    /// again.
    pub(super) fn expire(&mut self, now: Duration) -> bool {
        if self.drill.is_some_and(|drill| drill.until <= now) {
            self.drill = None;
        }
        let over = self.borrowed.is_some_and(|borrowed| borrowed.until <= now);
        if over {
            self.borrowed = None;
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use super::super::marks::{MarkSettings, VolumeShape};
    use super::*;

    fn marks() -> Marks {
        with_reserve(10 << 20)
    }

    fn with_reserve(reserve_bytes: u64) -> Marks {
        let shape = VolumeShape {
            capacity_bytes: 1000 << 20,
            total_inodes: 0,
            active_replicas: 1,
            reserves: true,
            reserve_bytes,
        };
        Marks::new(&MarkSettings::default(), shape).unwrap()
    }

    #[test]
    fn a_drill_reaches_its_level_and_no_worse_one() {
        let mib = |bytes: Option<u64>| bytes.map(|bytes| bytes >> 20);
        assert_eq!(mib(drill_bytes(&marks(), DiskLevel::Reclaim)), Some(125));
        assert_eq!(mib(drill_bytes(&marks(), DiskLevel::Throttle)), Some(75));
        assert_eq!(mib(drill_bytes(&marks(), DiskLevel::ReadOnly)), Some(25));
        assert_eq!(drill_bytes(&marks(), DiskLevel::Normal), None);
        assert_eq!(drill_bytes(&marks(), DiskLevel::Failed), None);
    }

    #[test]
    fn a_share_of_the_mark_is_never_lent() {
        assert_eq!(borrowable(&marks()) >> 20, 40);
        let lowered = marks().lowered(40 << 20);
        assert_eq!(lowered.bytes(DiskLevel::ReadOnly).enter >> 20, 10);
        assert_eq!(lowered.bytes(DiskLevel::ReadOnly).exit >> 20, 13);
        assert_eq!(lowered.bytes(DiskLevel::Throttle), marks().bytes(DiskLevel::Throttle));
        let too_much = marks().lowered(u64::MAX);
        assert_eq!(too_much.bytes(DiskLevel::ReadOnly).enter >> 20, 10);
        assert_eq!(borrowable(&with_reserve(30 << 20)) >> 20, 20);
    }

    #[test]
    fn what_is_over_ends() {
        let until = Duration::from_secs(5);
        let mut operator = Operator {
            borrowed: Some(Borrowed { bytes: 1, until }),
            drill: Some(Drill { free_bytes: 1, until }),
        };
        assert!(!operator.expire(Duration::from_secs(4)));
        assert!(operator.borrowed.is_some() && operator.drill.is_some());
        assert!(operator.expire(until));
        assert_eq!(operator, Operator::default());
        assert!(!operator.expire(until));
    }
}
