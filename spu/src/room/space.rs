//! The free space of a volume, measured against its marks.
//!
//! ```text
//!   free   0      read-only             throttle           its exit
//!          |----------|--------------------|------------------|-------------------
//!                     |<--- last room ---->|
//!                      floods are stopped   floods are slowed   no restraint
//! ```

/// The rules never measure growth against less than one part in this many of the last room. Otherwise a few bytes would get
/// a topic blamed on a volume that other files have filled.
const WINDOW_MIN_PARTS: u64 = 4;

/// The free space of a volume, and its marks, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct VolumeSpace {
    /// The bytes that records may still take, down to 0.
    pub free_bytes: u64,
    /// The mark at which the level Throttle ends.
    pub slow_below: u64,
    /// The mark at which it begins.
    pub stop_below: u64,
    /// The mark at which the volume refuses all records.
    pub read_only_below: u64,
}

impl VolumeSpace {
    /// Bytes that are left above the mark of read-only.
    pub fn room(self) -> u64 {
        self.free_bytes.saturating_sub(self.read_only_below)
    }

    pub(super) fn is_short(self) -> bool {
        self.free_bytes < self.slow_below
    }

    pub(super) fn is_in_last_room(self) -> bool {
        self.free_bytes < self.stop_below
    }

    pub(super) fn last_room(self) -> u64 {
        self.stop_below.saturating_sub(self.read_only_below).max(WINDOW_MIN_PARTS)
    }

    pub(super) fn window_min(self) -> u64 {
        self.last_room() / WINDOW_MIN_PARTS
    }

    /// The amount of the latest growth by which topics are judged: as much as there is room left.
    pub(super) fn window(self) -> u64 {
        self.room().clamp(self.window_min(), self.last_room())
    }

    /// Bytes that a reclaim must free to make a stop needless.
    pub fn lacking_bytes(self) -> u64 {
        (self.stop_below + self.window_min()).saturating_sub(self.free_bytes)
    }

    /// Most bytes that a follower should copy at once. A whole fetch could take the last room before a review sees it.
    pub(crate) fn copy_bytes_max(self) -> u64 {
        self.free_bytes.saturating_sub(self.stop_below).max(self.window_min() / 2)
    }
}
