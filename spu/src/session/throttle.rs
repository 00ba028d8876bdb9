//! Applies a quota to a produce stream. Pure.
//!
//! The node never stops reading for a quota, because the client would take the silence for a broken connection. Each answer
//! names a pause instead. If the client is far ahead all the same, the node refuses its batches until it has waited.

use std::time::Duration;

/// Debt above which batches are refused.
const AHEAD_MAX: Duration = Duration::from_secs(5);
/// Longest pause that a client is told. So it soon notices a higher limit.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// While batches are refused: the time at which the debt of the first refusal is paid.
    turn_at: Option<Duration>,
}

impl Throttle {
    /// True if the node takes the next batch. A stream that has waited its turn gets one batch in, however much other
    /// clients have added to the debt meanwhile.
    pub(super) fn admits(&mut self, debt: Duration, now: Duration) -> bool {
        let admits = debt <= AHEAD_MAX || now >= *self.turn_at.get_or_insert(now + debt);
        if admits {
            self.turn_at = None;
        }
        admits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_is_far_ahead_waits_for_its_turn() {
        let mut throttle = Throttle::default();
        for (now_s, debt_s, expected) in
            [(0, 5, true), (0, 20, false), (19, 30, false), (20, 30, true), (20, 31, false), (21, 0, true)]
        {
            let admits = throttle.admits(Duration::from_secs(debt_s), Duration::from_secs(now_s));
            assert_eq!(admits, expected, "{debt_s} s of debt at {now_s} s");
        }
    }
}
