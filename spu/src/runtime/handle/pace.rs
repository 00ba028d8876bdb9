//! A limit of bytes per second. Pure.

use std::time::Duration;

/// Unused time that counts for later records. A paused fetch can take half a second.
const CREDIT_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    bytes_per_second: u64,
    /// Time at which the rate allows all bytes so far.
    paused_until: Duration,
}

impl Pace {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, paused_until: Duration::ZERO }
    }

    pub(super) fn bytes_per_second(self) -> u64 {
        self.bytes_per_second
    }

    pub(super) fn is_ahead(self, now: Duration) -> bool {
        self.paused_until > now
    }

    pub(super) fn count(&mut self, bytes: u64, now: Duration) {
        let nanos = bytes.saturating_mul(1_000_000_000) / self.bytes_per_second.max(1);
        let since = self.paused_until.max(now.saturating_sub(CREDIT_MAX));
        self.paused_until = since.saturating_add(Duration::from_nanos(nanos));
    }
}
