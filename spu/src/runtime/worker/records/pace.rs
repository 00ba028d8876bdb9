//! Slows producers down while the disk is behind.
//!
//! A disk may take little or nothing for some seconds, for example while it empties its cache. At full speed, producers
//! would use up their share of the page cache in milliseconds, and then get no answer at all. So they get the second half
//! slowly, and its end ever more slowly, until they are as fast as the disk. That costs no throughput, because the disk
//! has enough to do meanwhile.

use std::time::Duration;

use plimsoll_proto::numbers::saturate;
use plimsoll_storage::volume::Backlog;

/// Least time for each byte while the backlog is large: 20 MiB/s, or a batch of 256 KiB every 13 ms.
const NANOS_A_BYTE: u64 = 48;
/// The rate is so low that the room would last at least this long.
const ROOM_LASTS: Duration = Duration::from_millis(400);
/// A larger batch pays only for this much. All topics of the volume wait while it pays.
const OWED_BYTES_MAX: u64 = 2 << 20;
/// Small batches go in groups, because timers are not exact.
const AHEAD_MAX: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// Time by which the batches before the last one are paid for.
    paid_at: Duration,
    /// Size of the last batch. Its price falls when the disk makes room.
    owed_bytes: u64,
}

impl Pace {
    /// Time from which the next batch may be taken. `None` until the disk has taken more.
    pub(crate) fn next_at(&self, backlog: Backlog) -> Option<Duration> {
        (backlog != Backlog::Full).then(|| self.all_paid_at(backlog).saturating_sub(AHEAD_MAX))
    }

    /// Notes an appended batch. If it has raised the price, the batches before it do not cost more.
    pub(crate) fn took(&mut self, bytes: u64, backlog: Backlog, now: Duration) {
        *self = Self {
            paid_at: self.all_paid_at(backlog).clamp(now, now + AHEAD_MAX),
            owed_bytes: bytes.min(OWED_BYTES_MAX),
        };
    }

    fn all_paid_at(&self, backlog: Backlog) -> Duration {
        let Backlog::Large { room_bytes } = backlog else { return Duration::ZERO };
        let nanos_of_room = saturate::<u64>(ROOM_LASTS.as_nanos());
        let nanos_a_byte = (nanos_of_room / room_bytes.max(self.owed_bytes).max(1)).max(NANOS_A_BYTE);
        self.paid_at + Duration::from_nanos(self.owed_bytes.saturating_mul(nanos_a_byte))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    /// Room when the backlog becomes large, and the bytes that the disk takes at once, with default settings.
    const ROOM: u64 = 24 * MIB;
    const STEP: u64 = 4 * MIB;

    /// A producer sends as fast as it may, while the disk takes a step every `step_ms`. Returns the bytes that were taken
    /// from the producer, and its longest wait in ms.
    fn load(batch: u64, step_ms: u64, lasts_ms: u64) -> (u64, u64) {
        let (mut pace, mut bytes, mut last_ms, mut longest_ms) = (Pace::default(), 0, 0, 0);
        for ms in 0..lasts_ms {
            let (now, allowed) = (Duration::from_millis(ms), ROOM + ms / step_ms * STEP);
            let backlog = |bytes| {
                allowed.checked_sub(bytes).map_or(Backlog::Full, |room_bytes| Backlog::Large { room_bytes })
            };
            longest_ms = longest_ms.max(ms - last_ms);
            while pace.next_at(backlog(bytes)).is_some_and(|at| at <= now) {
                (bytes, last_ms) = (bytes + batch, ms);
                pace.took(batch, backlog(bytes), now);
            }
        }
        (bytes, longest_ms)
    }

    #[test]
    fn a_large_backlog_leaves_a_low_rate_without_long_pauses() {
        for batch in [100, 16 << 10, 256 << 10] {
            let (bytes, longest_ms) = load(batch, 100, 1000);
            assert!((19..=20).contains(&(bytes / MIB)) && longest_ms <= 13, "{batch}: {bytes} {longest_ms}");
        }
    }

    #[test]
    fn only_a_large_backlog_has_a_pace() {
        let mut pace = Pace::default();
        pace.took(MIB, Backlog::Large { room_bytes: MIB }, Duration::from_secs(1));
        assert_eq!(pace.next_at(Backlog::Small), Some(Duration::ZERO));
        assert_eq!(pace.next_at(Backlog::Full), None);
    }

    #[test]
    fn the_batch_that_makes_the_backlog_large_pays_only_for_itself() {
        let (mut pace, now, large) =
            (Pace::default(), Duration::from_secs(1), Backlog::Large { room_bytes: ROOM });
        pace.took(256 << 10, Backlog::Small, now);
        pace.took(256 << 10, large, now);
        assert_eq!(pace.next_at(large).unwrap().saturating_sub(now).as_millis(), 12);
    }

    #[test]
    fn the_largest_batch_stops_the_others_only_briefly() {
        let mut pace = Pace::default();
        let large = Backlog::Large { room_bytes: ROOM };
        pace.took(64 * MIB, large, Duration::ZERO);
        assert!(pace.next_at(large) <= Some(Duration::from_millis(101)));
    }

    #[test]
    fn a_disk_that_stands_still_for_a_second_causes_no_pause() {
        assert!(load(256 << 10, u64::MAX, 950).1 <= 20);
    }

    #[test]
    fn producers_follow_a_slow_disk_without_stops() {
        // 10 MiB/s. Without the falling rate, producers would wait for 200 ms before each step.
        let (bytes, longest_ms) = load(256 << 10, 400, 20_000);
        assert!(bytes >= 200 * MIB && longest_ms <= 50, "{bytes} {longest_ms}");
    }
}
