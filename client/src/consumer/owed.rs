//! Credit that a reader has not given back to its node yet. Pure.
//!
//! A message for each small answer would double the messages of a consumer that keeps up. But all credit must return
//! soon, because a node sends a batch that is larger than the credit only when nothing else is in flight.

use std::time::Duration;

/// Longest time for which credit is kept.
const KEPT_MAX: Duration = Duration::from_millis(5);
/// An eighth of the whole credit returns at once.
const PARTS: u64 = 8;

#[derive(Debug)]
pub(super) struct Owed {
    bytes: u64,
    bytes_max: u64,
    due: Option<Duration>,
}

impl Owed {
    /// For a stream that began with `credit` bytes.
    pub(super) fn new(credit: u64) -> Self {
        Self { bytes: 0, bytes_max: credit / PARTS, due: None }
    }

    /// Notes that the reader has processed `bytes`.
    pub(super) fn add(&mut self, bytes: u64, now: Duration) {
        if bytes > 0 {
            self.bytes = self.bytes.saturating_add(bytes);
            self.due.get_or_insert(now.saturating_add(KEPT_MAX));
        }
    }

    /// Latest time for the next call of [`Owed::take`]. `None` if nothing is owed.
    pub(super) fn due(&self) -> Option<Duration> {
        self.due
    }

    /// Returns the bytes to give back now.
    pub(super) fn take(&mut self, now: Duration) -> Option<u64> {
        self.due.take_if(|due| *due <= now || self.bytes >= self.bytes_max)?;
        Some(std::mem::take(&mut self.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn much_credit_returns_at_once_and_little_credit_soon() {
        let ms = Duration::from_millis;
        let mut owed = Owed::new(800);
        owed.add(0, ms(0));
        assert_eq!((owed.due(), owed.take(ms(9))), (None, None), "a heartbeat takes no credit");
        owed.add(1, ms(10));
        owed.add(2, ms(14));
        assert_eq!((owed.due(), owed.take(ms(14))), (Some(ms(15)), None));
        assert_eq!(owed.take(ms(15)), Some(3));
        owed.add(100, ms(20));
        assert_eq!((owed.take(ms(20)), owed.due()), (Some(100), None));
    }
}
