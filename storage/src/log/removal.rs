//! Files that a job removes, after the decision to remove them is durable.
//!
//! Freeing the blocks of a large file takes long, and some filesystems tell the device about each block at
//! once.

use super::jobs::CheckpointFile;
use crate::fs::{Disk, DiskError, DiskFile, OpenMode, only_failure};
use crate::recovery::{PARTITIONS_DIR, dir_of};
use crate::segment::{Cut, FileKind, SealedSegment, path_of};
use plimsoll_proto::ids::{Offset, PartitionId};

/// A large file is shortened by this much at a time. The filesystem blocks all other writes while it frees
/// blocks.
const FREE_STEP_BYTES: u64 = 64 << 20;

/// Files of one log that are to be removed. The log's checkpoint records the decision.
pub(crate) struct Removal {
    pub(super) partition: PartitionId,
    pub(super) checkpoint: CheckpointFile,
    pub(super) dir: String,
    pub(super) what: What,
    /// Number of bytes that the removal frees.
    pub(super) bytes: u64,
}

pub(super) enum What {
    /// Segments below the log start.
    Segments(Vec<Offset>),
    /// The first batches of a segment, below the log start.
    Head(Cut),
    /// The whole log.
    Log,
}

impl Removal {
    /// Removes all files of a log.
    pub(crate) fn of_log(partition: PartitionId, checkpoint: CheckpointFile, bytes: u64) -> Self {
        Self { partition, checkpoint, dir: dir_of(partition), what: What::Log, bytes }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    /// True if the whole log is removed.
    pub(crate) fn is_of_all(&self) -> bool {
        matches!(self.what, What::Log)
    }

    pub(crate) fn is_of(&self, checkpoint: &CheckpointFile) -> bool {
        self.checkpoint.is_same(checkpoint)
    }

    /// Blocks for as long as the disk takes. Does nothing if the log is already gone.
    pub(crate) fn run(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        let mut removed = Vec::new();
        let result = self.checkpoint.unless_gone(disk, |disk| match &self.what {
            What::Segments(bases) => bases
                .iter()
                .try_for_each(|base| remove_segment_but_keep_open(disk, &self.dir, *base, &mut removed)),
            What::Head(cut) => free_head(disk, &self.dir, *cut),
            What::Log => {
                remove_but_keep_open(disk, &self.dir, Some(&mut removed))?;
                disk.sync_dir(PARTITIONS_DIR)
            }
        });
        result.and(removed.iter().try_for_each(|file| free(file.as_ref())))
    }
}

/// Frees the blocks before the first batch of a segment. The segment may be gone by now.
fn free_head(disk: &dyn Disk, dir: &str, cut: Cut) -> Result<(), DiskError> {
    let file = match disk.open(&path_of(dir, cut.base, FileKind::Log), OpenMode::Write) {
        Err(DiskError::NotFound { .. }) => return Ok(()),
        file => file?,
    };
    let mut at = 0;
    while at < cut.freed_bytes() {
        let step = FREE_STEP_BYTES.min(cut.freed_bytes() - at);
        file.free_range(at, step)?;
        at += step;
    }
    Ok(())
}

/// Frees the blocks of a removed file step by step. Only a failure of the device is an error: the file is unlinked
/// already, and the rest is freed when it is closed.
pub(super) fn free(file: &dyn DiskFile) -> Result<(), DiskError> {
    let mut length = file.len().unwrap_or(0);
    while length > 0 {
        length = length.saturating_sub(FREE_STEP_BYTES);
        if let Err(error) = file.set_len(length) {
            return only_failure(Err(error));
        }
    }
    Ok(())
}

/// Removes the log's files in a partition's directory, and then the directory if it is empty.
pub(crate) fn remove_partition_files(disk: &dyn Disk, dir: &str) -> Result<(), DiskError> {
    remove_but_keep_open(disk, dir, None)
}

/// Like [`remove_partition_files`]. `removed` receives the files, still open: their blocks are freed only
/// when the caller drops them.
fn remove_but_keep_open(
    disk: &dyn Disk,
    dir: &str,
    mut removed: Option<&mut Vec<Box<dyn DiskFile>>>,
) -> Result<(), DiskError> {
    let entries = match disk.list(dir) {
        Err(DiskError::NotFound { .. }) => return Ok(()),
        other => other?,
    };
    let gone = |result| match result {
        Err(DiskError::NotFound { .. }) => Ok(()),
        other => other,
    };
    let mut foreign = 0;
    for entry in &entries {
        let is_store = entry.name == crate::offsets::AREA_NAME;
        if is_store || entry.name == super::REST_NAME || crate::segment::parse_name(&entry.name).is_some() {
            let path = format!("{dir}/{}", entry.name);
            if let Some(removed) = removed.as_deref_mut() {
                removed.extend(disk.open(&path, OpenMode::Write).ok());
            }
            gone(disk.remove_file(&path))?;
        } else if entry.name != crate::recovery::CHECKPOINT_NAME {
            foreign += 1;
        }
    }
    gone(disk.remove_file(&format!("{dir}/{}", crate::recovery::CHECKPOINT_NAME)))?;
    if foreign == 0 {
        gone(disk.remove_dir(dir))?;
    }
    Ok(())
}

/// Removes the files of a segment. `removed` receives them, still open.
fn remove_segment_but_keep_open(
    disk: &dyn Disk,
    dir: &str,
    base: Offset,
    removed: &mut Vec<Box<dyn DiskFile>>,
) -> Result<(), DiskError> {
    let kinds = [FileKind::Log, FileKind::Index, FileKind::TimeIndex];
    removed
        .extend(kinds.iter().filter_map(|kind| disk.open(&path_of(dir, base, *kind), OpenMode::Write).ok()));
    SealedSegment::remove(disk, dir, base)
}
