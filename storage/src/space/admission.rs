//! Decides for each write: accept, delay or refuse.

use std::time::Duration;

use plimsoll_proto::disk::{DiskCause, DiskLevel, WriteClass};

use super::ledger::{Shortage, SpaceLedger};
use super::level::{LevelCause, LevelView};
use crate::fs::FailureCause;

/// A batch waits at most this long for a reclaim. With the time for detecting the shortage added, a refusal
/// still comes within a second.
pub const RECLAIM_WAIT_MAX: Duration = Duration::from_millis(750);
/// While a reclaim runs, a delayed batch is judged again after this time or earlier, so that the producer can
/// use freed space soon.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// A write that needs space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// Class of the write.
    pub class: WriteClass,
    /// Upper bound of the needed space, in bytes.
    pub bytes: u64,
    /// Time for which the caller has already held the write. `Duration::MAX` if the caller can't hold it.
    pub waited: Duration,
}

/// A reclaim in progress. The default means that none runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunningReclaim {
    /// Bytes that the reclaim has yet to free.
    pub bytes_to_come: u64,
}

/// Result of [`admit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Append now.
    Accept,
    /// Hold the batch, take no further batches of its partition from its stream, and ask again after this time.
    Delay {
        /// Time until the next question. All delays of one batch together take at most [`RECLAIM_WAIT_MAX`].
        retry_after: Duration,
    },
    /// Answer with the error. Nothing was appended.
    Refuse(Refusal),
}

/// Reason for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The volume is full: `DISK_FULL`.
    Full(Shortage),
    /// The device failed: `VOLUME_FAILED`.
    Failed(FailureCause),
}

/// Decides about one write. Pure.
pub fn admit(view: &LevelView, ledger: &SpaceLedger, reclaim: RunningReclaim, demand: Demand) -> Verdict {
    let room_comes = reclaim.bytes_to_come > 0;
    match view.level {
        DiskLevel::Failed => {
            let cause = match view.cause {
                Some(LevelCause::Failure(cause)) => cause,
                _ => FailureCause::IoError,
            };
            Verdict::Refuse(Refusal::Failed(cause))
        }
        DiskLevel::ReadOnly if demand.class == WriteClass::Produce => {
            let covered = view.recovery_bytes.saturating_add(demand.bytes);
            let enough = view.facts.free_bytes.saturating_add(reclaim.bytes_to_come) >= covered;
            let by_bytes = matches!(view.disk_cause(), DiskCause::Bytes | DiskCause::Limit);
            wait_or_refuse(view, ledger, demand, room_comes && enough && by_bytes)
        }
        DiskLevel::Normal | DiskLevel::Reclaim | DiskLevel::Throttle | DiskLevel::ReadOnly => {
            // The read-only mark can equal the reserve, so the last batch may reach into the reserve. Otherwise the volume
            // would refuse records above its mark, and keep its leaders for good.
            let is_above_reserve = ledger.free() >= ledger.floor(WriteClass::Produce);
            let class = match demand.class {
                WriteClass::Produce if is_above_reserve => WriteClass::FollowerCatchUp,
                class => class,
            };
            if ledger.fits(class, demand.bytes) {
                return Verdict::Accept;
            }
            let free = ledger.free_for(class).saturating_add(reclaim.bytes_to_come);
            wait_or_refuse(view, ledger, demand, room_comes && free >= demand.bytes)
        }
    }
}

/// Delays the write if a running reclaim will free enough (`comes`) and the write has not waited too long.
/// Otherwise refuses it.
fn wait_or_refuse(view: &LevelView, ledger: &SpaceLedger, demand: Demand, comes: bool) -> Verdict {
    let left = RECLAIM_WAIT_MAX.saturating_sub(demand.waited);
    if comes && !left.is_zero() {
        return Verdict::Delay { retry_after: left.min(LOOK_AGAIN) };
    }
    Verdict::Refuse(Refusal::Full(Shortage {
        cause: if view.level == DiskLevel::ReadOnly { view.disk_cause() } else { ledger.scarce() },
        level: view.level,
        free_bytes: ledger.free_for(demand.class),
        needed_bytes: demand.bytes,
        capacity_bytes: view.capacity_bytes,
    }))
}

#[cfg(test)]
mod tests {
    use super::super::level::Facts;
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn view(level: DiskLevel, free_bytes: u64) -> LevelView {
        LevelView {
            level,
            cause: (level != DiskLevel::Normal).then_some(LevelCause::Disk(DiskCause::Bytes)),
            since: NOW,
            facts: Facts { free_bytes, scarce: DiskCause::Bytes, free_inodes: None, time_to_full: None },
            known: true,
            capacity_bytes: 10_000,
            hold_until: None,
            recovery_bytes: 1000,
        }
    }

    fn ledger(free: u64) -> SpaceLedger {
        let mut ledger = SpaceLedger::new(400);
        ledger.observe(free, DiskCause::Bytes, 0);
        ledger
    }

    fn ask(
        level: DiskLevel,
        free: u64,
        coming: u64,
        class: WriteClass,
        bytes: u64,
        waited_ms: u64,
    ) -> Verdict {
        let demand = Demand { class, bytes, waited: Duration::from_millis(waited_ms) };
        admit(&view(level, free), &ledger(free), RunningReclaim { bytes_to_come: coming }, demand)
    }

    fn refused(verdict: Verdict) -> bool {
        matches!(verdict, Verdict::Refuse(_))
    }

    fn delayed(verdict: Verdict) -> bool {
        matches!(verdict, Verdict::Delay { .. })
    }

    #[test]
    fn the_ledger_decides_to_the_byte_while_the_level_is_open() {
        for level in [DiskLevel::Normal, DiskLevel::Reclaim, DiskLevel::Throttle] {
            assert_eq!(ask(level, 5000, 0, WriteClass::Produce, 4700, 0), Verdict::Accept);
            assert!(refused(ask(level, 5000, 0, WriteClass::Produce, 4701, 0)));
            assert_eq!(ask(level, 400, 0, WriteClass::Produce, 100, 0), Verdict::Accept);
            assert!(refused(ask(level, 399, 0, WriteClass::Produce, 1, 0)));
        }
    }

    #[test]
    fn a_covering_reclaim_delays_and_a_smaller_one_does_not() {
        let ask = |coming, waited| ask(DiskLevel::Reclaim, 5000, coming, WriteClass::Produce, 4800, waited);
        assert!(refused(ask(99, 0)));
        assert!(delayed(ask(100, 0)));
        assert!(delayed(ask(100, 749)));
        assert!(refused(ask(100, 750)));
    }

    #[test]
    fn read_only_refuses_produce_unless_a_reclaim_lifts_it_and_lets_the_rest_through() {
        let level = DiskLevel::ReadOnly;
        assert!(refused(ask(level, 800, 0, WriteClass::Produce, 10, 0)));
        assert!(refused(ask(level, 800, 209, WriteClass::Produce, 10, 0)));
        assert!(delayed(ask(level, 800, 210, WriteClass::Produce, 10, 0)));
        assert!(refused(ask(level, 800, 210, WriteClass::Produce, 10, 750)));
        for class in [WriteClass::FollowerCatchUp, WriteClass::ConsumerOffsets, WriteClass::ControlPlane] {
            assert_eq!(ask(level, 800, 0, class, 10, 0), Verdict::Accept, "{class:?}");
        }
        assert!(refused(ask(level, 300, 0, WriteClass::FollowerCatchUp, 1, 0)));
    }

    #[test]
    fn a_hold_is_named_with_its_end_and_failed_is_not_full() {
        let held = LevelView {
            cause: Some(LevelCause::Disk(DiskCause::Hold)),
            hold_until: Some(NOW + Duration::from_secs(7)),
            ..view(DiskLevel::ReadOnly, 5000)
        };
        let demand = Demand { class: WriteClass::Produce, bytes: 10, waited: Duration::ZERO };
        let verdict = admit(&held, &ledger(5000), RunningReclaim::default(), demand);
        let Verdict::Refuse(Refusal::Full(shortage)) = verdict else {
            panic!("{verdict:?}");
        };
        assert_eq!((shortage.cause, held.retry_after(NOW)), (DiskCause::Hold, Duration::from_secs(7)));
        let failed = LevelView {
            cause: Some(LevelCause::Failure(FailureCause::SyncFailed)),
            ..view(DiskLevel::Failed, 5000)
        };
        let verdict = admit(&failed, &ledger(5000), RunningReclaim::default(), demand);
        assert_eq!(verdict, Verdict::Refuse(Refusal::Failed(FailureCause::SyncFailed)));
    }
}
