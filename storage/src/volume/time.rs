//! The times that the owner of a volume has last given it.

use std::time::Duration;

use plimsoll_proto::steady::Steady;

use crate::log::TIME_UNKNOWN;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Time {
    now: Duration,
    /// Cluster time. `None` until it is known; nothing is deleted because of its age until then.
    steady: Option<Steady>,
}

impl Time {
    pub(crate) fn at(now: Duration) -> Self {
        Self { now, steady: None }
    }

    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    /// Cluster time, or [`TIME_UNKNOWN`].
    pub(crate) fn ms(&self) -> u64 {
        self.steady.map_or(TIME_UNKNOWN, |steady| steady.ms_at(self.now))
    }

    pub(crate) fn knows_cluster_time(&self) -> bool {
        self.steady.is_some()
    }

    pub(crate) fn set_now(&mut self, now: Duration) {
        self.now = now;
    }

    /// Follows `wall_ms` only slowly, because somebody may just have changed the clock.
    pub(crate) fn set(&mut self, now: Duration, wall_ms: u64) {
        self.now = now;
        if let Some(steady) = &mut self.steady {
            steady.hear(now, wall_ms);
        }
    }

    /// Takes `wall_ms` as it is.
    pub(crate) fn synchronise(&mut self, now: Duration, wall_ms: u64) {
        *self = Self { now, steady: Some(Steady::new(now, wall_ms)) };
    }
}
