//! A budget of level changes. It prevents a volume from changing its level too often.
//!
//! A change to a worse level always happens at once. So the budget is checked before a change to a better
//! level: the volume improves only if this change and all worsenings that may follow it still fit into
//! [`CHANGES_MAX`] per [`WINDOW`].
//!
//! Improvements of a volume that is not ReadOnly leave [`KEPT_FOR_RECOVERY`] changes unused. Two recoveries
//! from ReadOnly need at most that many: each recovery is one change up, and up to three changes down can
//! follow it. Space may come back in steps. So right after a recovery, improvements leave only the changes unused that
//! the remaining immediate recoveries need.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::numbers::doubled;

/// Length of the time window in which changes are counted.
pub const WINDOW: Duration = Duration::from_secs(600);
/// Largest number of level changes in any [`WINDOW`], for any input.
pub const CHANGES_MAX: usize = 20;
/// Part of [`CHANGES_MAX`] that is reserved for the two immediate recoveries.
pub const KEPT_FOR_RECOVERY: usize = 8;
/// Number of recoveries in any [`WINDOW`] that happen without a hold.
pub const RECOVERIES_FREE: usize = 2;
/// Improvements within this time after a recovery count as a part of it.
const RECOVERY_LASTS: Duration = Duration::from_secs(3);
/// Length of the first hold. Each further hold is twice as long.
pub const HOLD_FIRST: Duration = Duration::from_secs(10);
/// Length of the longest hold.
pub const HOLD_MAX: Duration = Duration::from_secs(300);

/// The level changes and recoveries in the last [`WINDOW`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeBudget {
    changes: VecDeque<Duration>,
    recoveries: VecDeque<Duration>,
    held: u32,
}

impl ChangeBudget {
    fn forget_old(&mut self, now: Duration) {
        for times in [&mut self.changes, &mut self.recoveries] {
            while times.front().is_some_and(|at| at.saturating_add(WINDOW) <= now) {
                times.pop_front();
            }
        }
        if self.recoveries.len() < RECOVERIES_FREE {
            self.held = 0;
        }
    }

    /// Counts a level change.
    pub fn record_change(&mut self, now: Duration) {
        self.forget_old(now);
        self.changes.push_back(now);
        debug_assert!(self.changes.len() <= CHANGES_MAX, "more changes than the budget allows");
    }

    /// Counts a recovery from ReadOnly. The caller also counts its level change with
    /// [`ChangeBudget::record_change`].
    pub fn record_recovery(&mut self, now: Duration) {
        self.forget_old(now);
        if self.recoveries.len() >= RECOVERIES_FREE {
            self.held = self.held.saturating_add(1);
        }
        self.recoveries.push_back(now);
    }

    /// Returns the earliest time at which the level may improve to `to`. This is `now`, or the time at which
    /// enough old changes leave the window.
    pub fn improvement_at(&mut self, to: DiskLevel, now: Duration) -> Duration {
        self.forget_old(now);
        let recovers = self.recoveries.back().is_some_and(|at| now.saturating_sub(*at) < RECOVERY_LASTS);
        let used = if recovers { self.recoveries.len().min(RECOVERIES_FREE) } else { 0 };
        let kept = KEPT_FOR_RECOVERY / RECOVERIES_FREE * (RECOVERIES_FREE - used);
        self.allowed_at(to, CHANGES_MAX - kept, now)
    }

    /// True if the level can return to Normal now, become worse by one step, and return once more.
    pub fn has_spare(&mut self, now: Duration) -> bool {
        self.allowed_at(DiskLevel::Normal, CHANGES_MAX - KEPT_FOR_RECOVERY - 2, now) <= now
    }

    /// Returns the earliest time at which a ReadOnly volume may recover if it has space again at `now`.
    pub fn recovery_at(&mut self, now: Duration) -> Duration {
        let allowed = self.allowed_at(DiskLevel::Normal, CHANGES_MAX, now);
        if self.recoveries.len() < RECOVERIES_FREE {
            return allowed;
        }
        let hold = doubled(HOLD_FIRST, self.held, HOLD_MAX);
        allowed.max(now.saturating_add(hold))
    }

    fn allowed_at(&mut self, to: DiskLevel, limit: usize, now: Duration) -> Duration {
        self.forget_old(now);
        let before_max = limit - 1 - worsenings_below(to);
        match self.changes.len().checked_sub(before_max + 1) {
            None => now,
            Some(last_to_forget) => {
                self.changes.get(last_to_forget).map_or(now, |at| at.saturating_add(WINDOW))
            }
        }
    }
}

/// Returns how many worse levels follow this one.
const fn worsenings_below(level: DiskLevel) -> usize {
    match level {
        DiskLevel::Normal => 4,
        DiskLevel::Reclaim => 3,
        DiskLevel::Throttle => 2,
        DiskLevel::ReadOnly => 1,
        DiskLevel::Failed => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn two_recoveries_are_free_then_holds_double_to_their_maximum() {
        let mut budget = ChangeBudget::default();
        let mut now = s(1000);
        let mut holds = Vec::new();
        for _ in 0..9 {
            let at = budget.recovery_at(now);
            holds.push((at - now).as_secs());
            now = at;
            budget.record_recovery(now);
        }
        assert_eq!(holds, [0, 0, 10, 20, 40, 80, 160, 300, 300]);
        assert_eq!(budget.recovery_at(now + WINDOW), now + WINDOW, "forgotten after a quiet window");
    }

    #[test]
    fn the_window_is_exact() {
        let mut budget = ChangeBudget::default();
        budget.record_recovery(s(0));
        budget.record_recovery(s(100));
        assert_eq!(budget.recovery_at(s(599)), s(609));
        assert_eq!(budget.recovery_at(s(600)), s(600));
    }

    #[test]
    fn improvements_leave_room_for_two_recoveries() {
        let mut budget = ChangeBudget::default();
        for n in 0..7 {
            assert_eq!(budget.improvement_at(DiskLevel::Normal, s(n)), s(n));
            budget.record_change(s(n));
        }
        assert_eq!(budget.improvement_at(DiskLevel::Normal, s(7)), s(7));
        budget.record_change(s(7));
        assert_eq!(budget.improvement_at(DiskLevel::Normal, s(8)), s(600));
        assert_eq!(budget.recovery_at(s(8)), s(8));
    }

    #[test]
    fn a_recovery_in_steps_reaches_normal_after_a_fill_with_many_changes() {
        let (mut budget, now) = (ChangeBudget::default(), Duration::from_secs(20));
        (0..9).for_each(|_| budget.record_change(now));
        assert!(budget.improvement_at(DiskLevel::Normal, now) > now);
        budget.record_recovery(now);
        assert_eq!(budget.improvement_at(DiskLevel::Normal, now), now);
        let later = now + RECOVERY_LASTS;
        assert!(budget.improvement_at(DiskLevel::Normal, later) > later);
    }
}
