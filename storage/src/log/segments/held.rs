//! Room for markers, so that ending a transaction needs no free space.
//!
//! ```text
//!   +---------------+----------------------+-----------+-------+
//!   | whole batches | a marker for each    | spare     | ahead |
//!   |               | open transaction     |           |       |
//!   +---------------+----------------------+-----------+-------+
//!                    an append fails without   taken if the disk has it
//! ```
//!
//! Filesystems free the blocks behind the end of a file only all together, and another program may take them at once. So a log
//! that holds room gives nothing back. It takes small steps ahead instead, and all its blocks count as used.

use super::Segments;
use crate::fs::{Disk, DiskError, only_failure};
use crate::segment::{ActiveSegment, Room};

/// A full follower takes this many bytes of batches that its leader has appended before it knew. Markers behind them can then
/// be committed.
const SPARE_BYTES: u64 = 64 << 10;
/// Largest step ahead.
const AHEAD_BYTES_MAX: u64 = 1 << 20;

impl Segments {
    /// True while the active segment holds room for markers.
    pub(in crate::log) fn holds_room(&self) -> bool {
        self.held.is_some()
    }

    /// True if these bytes need no new block.
    pub(in crate::log) fn has_room_for(&self, bytes: u64) -> bool {
        !self.must_roll && self.active.size + bytes <= self.active.disk_bytes()
    }

    /// Allocates blocks for an append of `bytes`, and for `marker_bytes` behind it.
    pub(super) fn reserve_with_markers(
        &mut self,
        disk: &dyn Disk,
        (bytes, marker_bytes): (u64, u64),
        room: Room,
    ) -> Result<(), DiskError> {
        let file = self.active_file(disk)?;
        let extra_max = (room.extra_max / 8).min(AHEAD_BYTES_MAX).min(room.segment_bytes);
        self.active.hold(&*file, (bytes + marker_bytes, SPARE_BYTES), Some(&Room { extra_max, ..room }))?;
        self.held = Some(marker_bytes);
        Ok(())
    }

    /// Gives the segment that will follow the active one the same room.
    pub(super) fn pass_room_on(&self, disk: &dyn Disk, next: &mut ActiveSegment) -> Result<(), DiskError> {
        let Some(marker_bytes) = self.held else { return Ok(()) };
        let file = next.file(disk, self.dir.path())?;
        next.hold(&*file, (marker_bytes, SPARE_BYTES), None)
    }

    /// Holds room again after the file was opened or cut, as far as the disk has it.
    ///
    /// # Errors
    /// Only a failure of the device.
    pub(in crate::log) fn hold_room(&mut self, disk: &dyn Disk, marker_bytes: u64) -> Result<(), DiskError> {
        self.held = Some(marker_bytes);
        if self.must_roll {
            return Ok(());
        }
        let freed_bytes = self.cut_of(self.active.base_offset).freed_bytes();
        only_failure(self.active_file(disk).and_then(|file| {
            let held = self.active.hold(&*file, (marker_bytes, SPARE_BYTES), None);
            if matches!(held, Err(DiskError::OutOfSpace { .. })) {
                // A full XFS refuses to allocate even blocks that the file has.
                self.active.trust_blocks(marker_bytes, file.allocated_bytes()? + freed_bytes);
            }
            held
        }))
    }

    /// As [`Self::hold_room`], after bytes of a failed write were cut.
    pub(super) fn hold_room_again(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.held.map_or(Ok(()), |marker_bytes| self.hold_room(disk, marker_bytes))
    }

    /// Lets the room become ordinary preallocation.
    pub(in crate::log) fn release_room(&mut self) {
        self.held = None;
    }
}
