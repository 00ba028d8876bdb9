//! Slows producers down while the disk is behind.
//!
//! A disk may take nothing for a moment, for example while it empties its cache. At full speed, producers would use up
//! their share of the page cache in milliseconds, and then get no answer at all. So they get the second half slowly.

use std::time::Duration;

use plimsoll_storage::volume::Backlog;

/// Time for each byte while the backlog is large: 32 MiB/s, or a batch of 256 KiB every 8 ms.
const NANOS_A_BYTE: u64 = 30;
/// Small batches go in groups, because timers are not exact.
const AHEAD_MAX: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(in crate::runtime) struct Pace {
    /// Time by which the batches so far are paid for.
    paid_at: Duration,
}

impl Pace {
    /// Time from which the next batch may be taken. `None` until the disk has taken more.
    pub(in crate::runtime) fn next_at(&self, backlog: Backlog) -> Option<Duration> {
        match backlog {
            Backlog::Small => Some(Duration::ZERO),
            Backlog::Large => Some(self.paid_at.saturating_sub(AHEAD_MAX)),
            Backlog::Full => None,
        }
    }

    pub(in crate::runtime) fn took(&mut self, bytes: u64, backlog: Backlog, now: Duration) {
        self.paid_at = match backlog {
            Backlog::Small => Duration::ZERO,
            Backlog::Large | Backlog::Full => {
                self.paid_at.max(now) + Duration::from_nanos(bytes * NANOS_A_BYTE)
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_backlog_leaves_a_low_rate_without_long_pauses() {
        for batch in [100, 16 << 10, 256 << 10] {
            let (mut pace, mut bytes, mut last_ms) = (Pace::default(), 0, 0);
            for ms in 0..1000 {
                let now = Duration::from_millis(ms);
                while pace.next_at(Backlog::Large).unwrap() <= now {
                    pace.took(batch, Backlog::Large, now);
                    (bytes, last_ms) = (bytes + batch, ms);
                }
                assert!(ms - last_ms <= 8, "{batch}");
            }
            assert!((31..=32).contains(&(bytes >> 20)), "{batch}: {bytes}");
            assert_eq!(pace.next_at(Backlog::Small), Some(Duration::ZERO));
            assert_eq!(pace.next_at(Backlog::Full), None);
        }
    }
}
