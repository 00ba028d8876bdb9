//! The size of the next objects. No disk gets room before a commit, so a slow store needs small objects.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Less than a block, so the object has one.
const BYTES_MIN: u64 = 512 << 10;
/// It fits into one request.
const BYTES_MAX: u64 = 8 << 20;
/// The size doubles after a faster upload.
const FAST: Duration = Duration::from_secs(1);
/// After a slower upload, the size falls to the bytes that it has sent in this time.
const SLOW: Duration = Duration::from_secs(3);

/// One size for all partitions of a node, because they share its link. It starts small.
pub(super) struct ObjectSize(AtomicU64);

impl ObjectSize {
    pub(super) fn new() -> Self {
        Self(AtomicU64::new(BYTES_MIN))
    }

    /// An object is complete when it has this many bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Learns from the upload of an object.
    pub(super) fn note(&self, bytes: u64, took: Duration) {
        if took < FAST {
            self.0.fetch_max((bytes * 2).min(BYTES_MAX), Ordering::Relaxed);
        } else if took > SLOW {
            self.0.fetch_min((bytes * SLOW.as_secs() / took.as_secs()).max(BYTES_MIN), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_speed_of_the_store() {
        let size = ObjectSize::new();
        for (kib, took_ms, next_kib) in [
            (1024, 2000, 512),
            (1024, 100, 2048),
            (1, 100, 2048),
            (6000, 100, 8192),
            (8192, 12_000, 2048),
            (2048, 60_000, 512),
        ] {
            size.note(kib << 10, Duration::from_millis(took_ms));
            assert_eq!(size.bytes() >> 10, next_kib);
        }
    }
}
