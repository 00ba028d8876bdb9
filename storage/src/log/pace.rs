//! The pace at which a log fills its segments.

use std::time::Duration;

/// If segments fill up faster than this, the next segment is created in advance.
const OFTEN: Duration = Duration::from_secs(5);
/// If there is no space for a new segment, the active one stays in use. The log tries again after this time.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct RollPace {
    rolled_at: Duration,
    /// Time between the last two rolls that appends have needed.
    lasted: Duration,
    /// Number of segments in a row that were filled quickly.
    filled_quickly: u32,
    again_at: Duration,
}

impl RollPace {
    pub(super) const NEW: Self = Self {
        rolled_at: Duration::ZERO,
        lasted: Duration::MAX,
        filled_quickly: 0,
        again_at: Duration::ZERO,
    };

    pub(super) fn rolled(&mut self, now: Duration) {
        (self.rolled_at, self.lasted) = (now, now.saturating_sub(self.rolled_at));
        self.filled_quickly = if self.lasted < OFTEN { self.filled_quickly.saturating_add(1) } else { 0 };
    }

    pub(super) fn found_no_space(&mut self, now: Duration) {
        self.again_at = now + PAUSE;
    }

    pub(super) fn may_roll(&self, now: Duration) -> bool {
        now >= self.again_at
    }

    /// Returns how long the last segment lasted, and how many segments in a row were filled quickly. `None` if the
    /// log fills them too slowly to have the next ones created in advance.
    pub(crate) fn if_quick(&self, now: Duration) -> Option<(Duration, u32)> {
        (self.lasted < OFTEN && now.saturating_sub(self.rolled_at) < OFTEN)
            .then_some((self.lasted, self.filled_quickly))
    }
}
