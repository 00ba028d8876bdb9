//! Copies the end of a log into a directory of its own before the log is truncated.
//!
//! These records may have been acknowledged, and no other file may have them. Only an operator removes them.

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

use super::{Env, PartitionLog, ReadError};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::segment::{FileKind, SealedSegment, path_of};

const SET_ASIDE_DIR: &str = "set-aside";
const CHUNK_BYTES: usize = 1 << 20;

/// Records that a replica has moved out of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetAside {
    /// Their partition.
    pub partition: PartitionId,
    /// Offset that the first record had.
    pub from: Offset,
    /// Offset behind the last record.
    pub to: Offset,
    /// Leader epoch of the last record. It tells two histories with the same offsets apart.
    pub epoch: LeaderEpoch,
}

impl SetAside {
    /// Their directory, within the data directory.
    pub fn dir(&self) -> String {
        let Self { partition, from, to, epoch } = self;
        format!("{SET_ASIDE_DIR}/{partition}.{from}-{to}.epoch-{}", epoch.0)
    }

    /// Reads the name of such a directory. `None` for any other name.
    pub fn named(name: &str) -> Option<Self> {
        let (partition, rest) = name.split_once('.')?;
        let (offsets, epoch) = rest.split_once(".epoch-")?;
        let (from, to) = offsets.split_once('-')?;
        let offset = |text: &str| Offset::new(text.parse().ok()?).ok();
        let (partition, epoch) = (partition.parse().ok()?, LeaderEpoch(epoch.parse().ok()?));
        Some(Self { partition, from: offset(from)?, to: offset(to)?, epoch })
    }

    /// Finds the records that earlier runs have set aside.
    pub(crate) fn find_all(disk: &dyn Disk) -> Result<Vec<Self>, DiskError> {
        let entries = match disk.list(SET_ASIDE_DIR) {
            Err(DiskError::NotFound { .. }) => Vec::new(),
            entries => entries?,
        };
        let found = entries.iter().filter_map(|entry| Self::named(&entry.name));
        Ok(found.filter(|records| !records.is_removed(disk)).collect())
    }

    /// True only if the disk says that the file does not exist.
    pub(crate) fn is_removed(&self, disk: &dyn Disk) -> bool {
        matches!(disk.open(&self.path(), OpenMode::Read), Err(DiskError::NotFound { .. }))
    }

    fn path(&self) -> String {
        path_of(&self.dir(), self.from, FileKind::Log)
    }
}

/// Copies the records that a truncation to `to` would delete. The copy is durable when this returns. Returns `None`
/// and does nothing if they take more than `room_bytes`, or if there are none.
///
/// # Errors
/// The error of the disk. The log is unchanged.
pub(crate) fn copy_tail(
    log: &mut PartitionLog,
    env: &mut Env<'_>,
    to: Offset,
    room_bytes: u64,
) -> Result<Option<SetAside>, DiskError> {
    let (to, end) = (to.max(log.log_start), log.log_end());
    if to >= end {
        return Ok(None);
    }
    let skipped = log.reader().batch_with(env, to).map_or(0, |batch| batch.position);
    let sealed = log.segments.sealed().iter().filter(|segment| segment.end_offset > to);
    let bytes = sealed.map(|segment| segment.size_bytes).sum::<u64>() + log.segments.active().size;
    let bytes = bytes.saturating_sub(skipped);
    if bytes > room_bytes {
        return Ok(None);
    }
    let epoch = log.epochs.last_below(end).unwrap_or_default();
    let records =
        SetAside { partition: log.segments.id(), from: log.reader().batch_start(env, to)?, to: end, epoch };
    let copied = copy_into(log, env, &records, bytes);
    if copied.is_err() {
        // Best effort: the next attempt replaces what is left.
        let _ = env.disk.remove_file(&records.path());
        let _ = env.disk.remove_dir(&records.dir());
    }
    copied.map(|()| Some(records))
}

fn copy_into(
    log: &mut PartitionLog,
    env: &mut Env<'_>,
    records: &SetAside,
    bytes: u64,
) -> Result<(), DiskError> {
    let dir = records.dir();
    env.disk.create_dir(SET_ASIDE_DIR)?;
    env.disk.create_dir(&dir)?;
    // A crash may have interrupted an earlier attempt.
    SealedSegment::remove(env.disk, &dir, records.from)?;
    let file = env.disk.open(&records.path(), OpenMode::CreateNew)?;
    file.allocate(0, bytes.max(1))?;
    write_records(log, env, &*file, records)?;
    file.sync_data()?;
    [&dir, SET_ASIDE_DIR, ""].into_iter().try_for_each(|dir| env.disk.sync_dir(dir))
}

/// Leaves out batches that are damaged.
fn write_records(
    log: &mut PartitionLog,
    env: &mut Env<'_>,
    file: &dyn DiskFile,
    records: &SetAside,
) -> Result<(), DiskError> {
    let (mut next, mut position) = (records.from.max(log.log_start), 0);
    while next < records.to {
        let behind = match log.reader().read(env, next, records.to, CHUNK_BYTES) {
            Ok(batches) => {
                file.write_at(&batches, position)?;
                position += u64::try_from(batches.len()).expect("usize is at most 64 bits");
                let headers = plimsoll_proto::batch::iter_batches(&batches).map_while(Result::ok);
                headers.last().map(|(header, _)| header.end_offset())
            }
            Err(ReadError::Damaged { to, .. } | ReadError::Lost { to, .. }) => Some(to),
            Err(ReadError::Disk(error)) => return Err(error),
            Err(
                ReadError::OffsetTrimmed { .. } | ReadError::OffsetNotAvailable { .. } | ReadError::NotFound,
            ) => None,
        };
        next = behind.filter(|behind| *behind > next).ok_or(DiskError::NotFound { operation: "read" })?;
    }
    Ok(())
}
