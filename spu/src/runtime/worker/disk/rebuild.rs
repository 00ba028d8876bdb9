//! Brings a failed volume back without a restart of the node. First the cluster must have committed that the
//! volume failed, and its device must accept writes again.
//!
//! Its replicas are then in the same state as after a restart. The node registers again. So these replicas
//! are led in new epochs, and they are trusted only when they have caught up.

use std::time::Duration;

use plimsoll_proto::ids::Incarnation;
use plimsoll_proto::numbers::doubled;
use plimsoll_proto::v1;
use plimsoll_storage::volume::{OpenReport, RebuildError};

use crate::runtime::request::ControlRequest;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::context::Context;

/// Pause between two attempts while the device still fails. Each attempt is a small synced write.
const TRY_PAUSE: Duration = Duration::from_secs(2);
/// Shortest pause before the first attempt after a failure. If the volume came back but failed again soon,
/// the pause is twice as long as the last one, because each return costs new leader epochs. It also doubles
/// if the directory could not be opened.
const HOLD_MIN: Duration = Duration::from_secs(2);
const HOLD_MAX: Duration = Duration::from_secs(300);
/// If a volume has worked for this long, its next failure begins with the shortest pause again.
const WELL_AFTER: Duration = Duration::from_secs(600);
/// Pause before the node repeats its request for another registration.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// A failed volume that is open again.
pub(crate) struct Rebuilt {
    pub(crate) found: OpenReport,
    /// The error for the requests that still wait.
    pub(crate) why: v1::ErrorDetail,
}

/// Schedules the attempts to bring a volume back, and the request for another registration after that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rebuilding {
    /// Pause before the first attempt after this failure, or after the last one.
    hold: Option<Duration>,
    due_at: Option<Duration>,
    rebuilt_at: Option<Duration>,
    /// The registration under which the volume failed. No replica on this volume leads or follows under it
    /// any more.
    spent: Option<Incarnation>,
    asked_at: Option<Duration>,
}

impl Rebuilding {
    /// Returns whether to try now. The first call after a failure begins the pause.
    fn is_due(&mut self, now: Duration) -> bool {
        let Some(due_at) = self.due_at else {
            if self.rebuilt_at.is_some_and(|at| now.saturating_sub(at) >= WELL_AFTER) {
                self.hold = None;
            }
            self.hold_longer(now);
            return false;
        };
        let due = now >= due_at;
        if due {
            self.due_at = Some(now + TRY_PAUSE);
        }
        due
    }

    fn hold_longer(&mut self, now: Duration) {
        let hold = self.hold.map_or(HOLD_MIN, |hold| doubled(hold, 1, HOLD_MAX));
        self.hold = Some(hold);
        self.due_at = Some(now + hold);
    }

    fn rebuilt(&mut self, under: Incarnation, now: Duration) {
        self.due_at = None;
        self.rebuilt_at = Some(now);
        self.spent = Some(under);
        self.asked_at = None;
    }

    /// Returns whether the node still has the registration under which the volume failed.
    pub(crate) fn awaits_registration(&self, current: Option<Incarnation>) -> bool {
        self.spent.is_some() && self.spent == current
    }

    /// Returns whether to request another registration now.
    fn asks(&mut self, current: Option<Incarnation>, now: Duration) -> bool {
        let due = self.asked_at.is_none_or(|at| now.saturating_sub(at) >= ASK_AGAIN);
        let asks = self.awaits_registration(current) && due;
        if asks {
            self.asked_at = Some(now);
        }
        asks
    }

    /// Tries to bring a failed volume back, unless `has_jobs`. After a success the worker must begin again.
    pub(crate) fn try_rebuild(
        &mut self,
        logs: &mut LocalLogs,
        has_jobs: bool,
        now: Duration,
    ) -> Option<Rebuilt> {
        let incarnation = logs.context().incarnation()?;
        // Until the cluster has committed the failure, it may still rely on these replicas.
        let committed =
            logs.context().image().volume_state(logs.context().spu(), logs.context().place.volume);
        if !logs.has_failed() || committed != v1::VolumeState::Failed || !self.is_due(now) || has_jobs {
            return None;
        }
        let why = logs.context().place.failed(&logs.volume().facts());
        let wall_ms = logs.context().shared.time.borrow().ms_at(now);
        match logs.volume_mut().rebuild(now, wall_ms) {
            Ok(found) => {
                self.rebuilt(incarnation, now);
                Some(Rebuilt { found, why })
            }
            Err(error) => {
                // Do not repeat this often: opening reads the whole directory.
                if matches!(error, RebuildError::Open(_)) {
                    self.hold_longer(now);
                }
                logs.context().report(
                    logs.context().place.path.clone(),
                    "the volume stays out of service",
                    &error.to_string(),
                );
                None
            }
        }
    }

    /// Requests the registration that a volume needs after it has come back.
    pub(crate) fn register_again(&mut self, context: &Context, now: Duration) {
        if let Some(incarnation) = context.incarnation().filter(|current| self.asks(Some(*current), now)) {
            // If the queue is full, the worker asks again later.
            context.ask_controllers(ControlRequest::RegisterAgain(incarnation));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    #[test]
    fn a_device_is_tried_steadily_and_one_that_fails_again_is_held_for_longer() {
        let mut rebuilding = Rebuilding::default();
        let tries = |rebuilding: &mut Rebuilding, from: u64| -> Vec<u64> {
            (from..).filter(|at| rebuilding.is_due(s(*at))).take(3).collect()
        };
        assert_eq!(tries(&mut rebuilding, 0), [2, 4, 6]);
        let holds = [4, 8, 16, 32, 64, 128, 256, 300, 300];
        for (failed_at, hold) in (0u64..).map(|n| 100 + 400 * n).zip(holds) {
            rebuilding.rebuilt(Incarnation(1), s(failed_at - 1));
            let at = failed_at + hold;
            assert_eq!(tries(&mut rebuilding, failed_at), [at, at + 2, at + 4], "it failed again soon");
        }
        rebuilding.hold_longer(s(5000));
        assert_eq!(tries(&mut rebuilding, 5000), [5300, 5302, 5304], "its directory did not open");
        rebuilding.rebuilt(Incarnation(2), s(10_000));
        assert_eq!(tries(&mut rebuilding, 10_600), [10_602, 10_604, 10_606], "it had worked for long");
    }

    #[test]
    fn a_registration_is_asked_for_until_there_is_another_one() {
        let mut rebuilding = Rebuilding::default();
        let old = Some(Incarnation(7));
        assert!(!rebuilding.asks(old, s(1)));
        rebuilding.rebuilt(Incarnation(7), s(2));
        assert!(rebuilding.awaits_registration(old));
        assert!(rebuilding.asks(old, s(2)));
        assert!(!rebuilding.asks(old, s(3)));
        assert!(rebuilding.asks(old, s(4)));
        let new = Some(Incarnation(9));
        assert!(!rebuilding.awaits_registration(new) && !rebuilding.asks(new, s(9)));
        assert!(!Rebuilding::default().awaits_registration(None));
    }
}
