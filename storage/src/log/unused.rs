//! Unused blocks at the ends of sealed segments.
//!
//! A roll leaves them to the sync of the segment, because freeing them waits for writes in progress. Until then they
//! count as preallocation: as free space that the log gives back when room gets short.

use plimsoll_proto::ids::Offset;

use super::PartitionLog;
use crate::fs::{Disk, DiskError, OpenMode};
use crate::segment::{FileKind, SealedSegment, path_of};

impl PartitionLog {
    /// Frees the unused blocks of all sealed segments. Needs no space.
    pub(super) fn give_back_sealed(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if self.sums.unused_bytes == 0 {
            return Ok(());
        }
        let dir = &self.dir;
        let free = |segment: &mut SealedSegment| {
            match disk.open(&path_of(dir, segment.base_offset, FileKind::Log), OpenMode::Write) {
                Err(DiskError::NotFound { .. }) => {}
                file => file?.set_len(segment.size_bytes)?,
            }
            segment.unused_bytes = 0;
            Ok(())
        };
        let freed = self.sealed.iter_mut().filter(|segment| segment.unused_bytes > 0).try_for_each(free);
        self.sum_up();
        freed
    }

    /// Notes that a sync has freed the unused blocks of the segments that begin at these offsets.
    pub(super) fn gave_back(&mut self, bases: &[Offset]) {
        if self.sums.unused_bytes > 0 && !bases.is_empty() {
            let freed = self.sealed.iter_mut().filter(|segment| bases.contains(&segment.base_offset));
            freed.for_each(|segment| segment.unused_bytes = 0);
            self.sum_up();
        }
    }

    /// True if no later sync will free some of the unused blocks. A sync for an acknowledgement leaves them.
    pub(crate) fn has_blocks_left_over(&self) -> bool {
        let is_left = |segment: &SealedSegment| segment.unused_bytes > 0 && !self.is_unsynced(segment);
        self.sums.unused_bytes > 0 && self.sealed.iter().any(is_left)
    }
}
