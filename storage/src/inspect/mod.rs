//! Reads the files of logs offline, without a volume: shows their content and checks them.
//!
//! This code never writes, takes no lock and trusts nothing that it reads. If a running node appends to the
//! files, the last batches may look torn.
//!
//! Start at [`find_logs`], then [`LogFiles::walk`] or [`LogFiles::verify`].

mod area;
mod expect;
mod verify;
mod walk;

use plimsoll_proto::ids::{Offset, PartitionId};

pub use verify::{Finding, FindingKind, Verified};
pub use walk::{BadBytes, Seen, SeenBatch, SeenSegment};

use crate::fs::{Disk, DiskError, SharedDisk, with_late_renames};
use crate::log::cleaning::swap::Overlaps;
use crate::log::{CHECKPOINT_MAGIC, Checkpoint};
use crate::offsets::is_store;
use crate::recovery::{CHECKPOINT_NAME, PARTITIONS_DIR};
use crate::segment::{FileKind, parse_name, resume_pool_renames};
use crate::slots::SlotFile;

/// Most producers that are read from a checkpoint. The others are ignored.
const PRODUCERS_MAX: usize = 1 << 16;

/// The files of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFiles {
    /// The partition, from the name of the directory or from the checkpoint in it.
    pub partition: Option<PartitionId>,
    /// The directory, relative to the opened one.
    pub dir: String,
    /// Base offsets of the segments, ascending.
    pub base_offsets: Vec<Offset>,
    /// True for the offsets of consumer groups: a ring instead of segments.
    pub is_store: bool,
}

/// Shows the segments that logs have taken, but whose files are not renamed yet, under their new names. Renames nothing.
///
/// # Errors
/// The error of the disk.
pub fn with_newest_segments(disk: SharedDisk) -> Result<SharedDisk, DiskError> {
    let disk = with_late_renames(disk);
    resume_pool_renames(disk.as_ref())?;
    Ok(disk)
}

/// Finds the logs of a data directory, of its directory of partitions, or of a single partition's directory.
///
/// # Errors
/// The error of the disk. Without any log the list is empty.
pub fn find_logs(disk: &dyn Disk) -> Result<Vec<LogFiles>, DiskError> {
    let entries = disk.list("")?;
    if is_store(disk, ".")? {
        let partition = area::partition_of(disk, ".")?;
        return Ok(vec![LogFiles {
            partition,
            dir: ".".to_owned(),
            base_offsets: Vec::new(),
            is_store: true,
        }]);
    }
    if entries.iter().any(|entry| !entry.is_dir && parse_name(&entry.name).is_some()) {
        let partition = checkpoint_of(disk, ".")?.map(|checkpoint| checkpoint.partition);
        return Ok(vec![LogFiles::of(disk, partition, ".".to_owned())?]);
    }
    let is_volume = entries.iter().any(|entry| entry.is_dir && entry.name == PARTITIONS_DIR);
    let (entries, prefix) = if is_volume {
        (disk.list(PARTITIONS_DIR)?, format!("{PARTITIONS_DIR}/"))
    } else {
        (entries, String::new())
    };
    let mut logs = Vec::new();
    for entry in entries {
        if let Some(partition) = entry.name.parse::<PartitionId>().ok().filter(|_| entry.is_dir) {
            let dir = format!("{prefix}{}", entry.name);
            logs.push(LogFiles::of(disk, Some(partition), dir)?);
        }
    }
    Ok(logs)
}

impl LogFiles {
    fn of(disk: &dyn Disk, partition: Option<PartitionId>, dir: String) -> Result<Self, DiskError> {
        let entries = disk.list(&dir)?;
        let logs = entries.iter().filter(|entry| !entry.is_dir).filter_map(|entry| parse_name(&entry.name));
        let mut base_offsets: Vec<Offset> =
            logs.filter(|(_, kind)| *kind == FileKind::Log).map(|(base, _)| base).collect();
        base_offsets.sort_unstable();
        let left_over = overlaps(disk, &dir, &base_offsets, checkpoint_of(disk, &dir)?.as_ref())?.left_over;
        base_offsets.retain(|base| !left_over.contains(base));
        Ok(Self { partition, is_store: is_store(disk, &dir)?, dir, base_offsets })
    }
}

/// The parts of a cleaned log that a crash has left twice. The next start removes them, so they are not shown.
fn overlaps(
    disk: &dyn Disk,
    dir: &str,
    bases: &[Offset],
    checkpoint: Option<&Checkpoint>,
) -> Result<Overlaps, DiskError> {
    let cleaned = checkpoint.filter(|checkpoint| checkpoint.cleaning.is_some());
    cleaned.map_or_else(
        || Ok(Overlaps::default()),
        |checkpoint| Overlaps::find(disk, dir, bases, checkpoint.cut),
    )
}

/// `None` if there is no file, or no valid content in it.
fn checkpoint_of(disk: &dyn Disk, dir: &str) -> Result<Option<Checkpoint>, DiskError> {
    match SlotFile::open(disk, format!("{dir}/{CHECKPOINT_NAME}"), CHECKPOINT_MAGIC) {
        Ok((_, payload)) => Ok(payload.and_then(|bytes| Checkpoint::decode(&bytes, PRODUCERS_MAX))),
        Err(DiskError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests;
