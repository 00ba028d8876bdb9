//! A segment that takes no more appends.

use plimsoll_proto::ids::Offset;

use super::{BLOCK_BYTES, FileKind, Seal, path_of, whole_blocks};
use crate::fs::{Disk, DiskError};

/// Facts about a sealed segment. Its files are opened when needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SealedSegment {
    pub(crate) base_offset: Offset,
    pub(crate) end_offset: Offset,
    pub(crate) size_bytes: u64,
    pub(crate) max_timestamp_ms: i64,
    /// Cluster time of the last append. The age of the segment counts from it.
    pub(crate) last_append_ms: u64,
    /// Bytes that are still allocated behind the last batch.
    pub(crate) unused_bytes: u64,
    /// The segment has no file. Its offsets are a hole in the log until they are fetched again.
    pub(crate) missing: bool,
}

impl SealedSegment {
    /// Stands for files that should exist but do not.
    pub(crate) fn missing(base_offset: Offset, end_offset: Offset, last_append_ms: u64) -> Self {
        Self {
            base_offset,
            end_offset,
            size_bytes: 0,
            max_timestamp_ms: i64::MAX,
            last_append_ms,
            unused_bytes: 0,
            missing: true,
        }
    }

    /// A segment without unused blocks that has this seal.
    pub(crate) fn of(base_offset: Offset, seal: &Seal) -> Self {
        let Seal { end_offset, size_bytes, max_timestamp_ms, last_append_ms } = *seal;
        Self {
            base_offset,
            end_offset,
            size_bytes,
            max_timestamp_ms,
            last_append_ms,
            unused_bytes: 0,
            missing: false,
        }
    }

    pub(crate) fn seal(&self) -> Seal {
        let Self { end_offset, size_bytes, max_timestamp_ms, last_append_ms, .. } = *self;
        Seal { end_offset, size_bytes, max_timestamp_ms, last_append_ms }
    }

    /// Bytes that deleting the segment frees, including its indexes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        if self.missing { 0 } else { whole_blocks(self.size_bytes) + self.unused_bytes + 2 * BLOCK_BYTES }
    }

    /// Removes the three files, the log last: as long as that file exists, the segment exists. Missing files
    /// are no error.
    pub(crate) fn remove(disk: &dyn Disk, dir: &str, base_offset: Offset) -> Result<(), DiskError> {
        Self::remove_but(disk, dir, base_offset, false)
    }

    /// Like [`Self::remove`], but if `leaves_trace` is true, the time index stays.
    pub(crate) fn remove_but(
        disk: &dyn Disk,
        dir: &str,
        base_offset: Offset,
        leaves_trace: bool,
    ) -> Result<(), DiskError> {
        let kinds = [FileKind::TimeIndex, FileKind::Index, FileKind::Log];
        for kind in kinds.into_iter().skip(usize::from(leaves_trace)) {
            match disk.remove_file(&path_of(dir, base_offset, kind)) {
                Ok(()) | Err(DiskError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
