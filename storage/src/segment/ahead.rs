//! Segment files that are created before a log needs them.
//!
//! While the disk writes, the filesystem may take long to find room for a segment. A log that fills segments
//! quickly takes an existing one by renaming its files.

use std::sync::Arc;

use plimsoll_proto::ids::Offset;

use super::{ActiveSegment, FileKind, IndexFile, IndexKind, SealedSegment, path_of};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};

/// Directory of these files. The next run does not use them.
pub(crate) const AHEAD_DIR: &str = "ahead";
/// Most segments that are kept ready.
pub(crate) const AHEAD_MAX: u32 = 16;
/// Blocks for the index entries of a whole segment.
const INDEX_BYTES: u64 = 24 * 1024;
const INDEXES: [(FileKind, IndexKind); 2] =
    [(FileKind::Index, IndexKind::Offsets), (FileKind::TimeIndex, IndexKind::Times)];

/// A segment that belongs to no log yet. Its file names contain a number instead of an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AheadSegment {
    pub(crate) number: Offset,
    /// Bytes allocated for its log file.
    pub(crate) bytes: u64,
}

impl AheadSegment {
    /// A rename may have to wait while its directory is synced. So the segment that is being made has another directory
    /// than the ready ones.
    fn dir(&self) -> String {
        format!("{AHEAD_DIR}/{}", self.number.get() % u64::from(AHEAD_MAX + 1))
    }

    /// Creates the files, which may take long. On an error it removes them again.
    pub(crate) fn make(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        let made = self.make_files(disk);
        if made.is_err() {
            self.remove(disk)?;
        }
        made
    }

    fn make_files(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        let dir = self.dir();
        disk.create_dir(AHEAD_DIR)?;
        disk.create_dir(&dir)?;
        let make = |kind| disk.open(&path_of(&dir, self.number, kind), OpenMode::CreateNew);
        for (kind, index) in INDEXES {
            let file = make(kind)?;
            file.allocate(0, INDEX_BYTES)?;
            IndexFile::new(file, index, self.number).format()?;
        }
        make(FileKind::Log)?.allocate(0, self.bytes)?;
        // The names must be durable before a log can take the files for good.
        [&dir, AHEAD_DIR, ""].into_iter().try_for_each(|dir| disk.sync_dir(dir))
    }

    pub(crate) fn remove(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        SealedSegment::remove(disk, &self.dir(), self.number)
    }

    /// Gives the files to a log that continues at `base`.
    pub(crate) fn take(
        &self,
        disk: &dyn Disk,
        dir: &str,
        base: Offset,
        wall_ms: u64,
    ) -> Result<ActiveSegment, DiskError> {
        let taken = self.take_files(disk, dir, base);
        if taken.is_err() {
            // Best effort, as in `ActiveSegment::create`. The next start removes all files that are left
            // here.
            let _ = SealedSegment::remove(disk, dir, base);
            let _ = self.remove(disk);
        }
        Ok(ActiveSegment::preallocated_as(taken?, base, self.bytes, wall_ms))
    }

    fn take_files(&self, disk: &dyn Disk, dir: &str, base: Offset) -> Result<Arc<dyn DiskFile>, DiskError> {
        for (kind, index) in INDEXES {
            let (from, to) = (path_of(&self.dir(), self.number, kind), path_of(dir, base, kind));
            disk.rename(&from, &to)?;
            IndexFile::new(disk.open(&to, OpenMode::Write)?, index, base).write_header()?;
        }
        let to = path_of(dir, base, FileKind::Log);
        disk.rename(&path_of(&self.dir(), self.number, FileKind::Log), &to)?;
        disk.open(&to, OpenMode::Write).map(Arc::from)
    }
}

/// Removes the files that an earlier run left.
pub(crate) fn clear(disk: &dyn Disk) -> Result<(), DiskError> {
    let dirs = match clear_files(disk, AHEAD_DIR) {
        Err(DiskError::NotFound { .. }) => return Ok(()),
        dirs => dirs?,
    };
    dirs.iter().try_for_each(|dir| clear_files(disk, dir).map(drop))
}

/// Removes the files of a directory, and returns the paths of its directories.
fn clear_files(disk: &dyn Disk, dir: &str) -> Result<Vec<String>, DiskError> {
    let mut dirs = Vec::new();
    for entry in disk.list(dir)? {
        let path = format!("{dir}/{}", entry.name);
        if entry.is_dir { dirs.push(path) } else { disk.remove_file(&path)? }
    }
    Ok(dirs)
}
