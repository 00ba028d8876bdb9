//! The segment pool: files that are created before a log needs them.
//!
//! While the disk writes, the filesystem may take long to find room for a segment. A log that fills segments
//! quickly takes an existing one. A rename may take long, too. So the log only writes the new name into the segment's
//! owner file and appends at once. A job renames the files, or the next start if the process is killed before.

use std::sync::Arc;

use plimsoll_proto::ids::Offset;

use super::{ActiveSegment, BLOCK_BYTES, FileKind, IndexFile, IndexKind, SealedSegment, parse_name, path_of};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};

/// Directory of these files.
pub(crate) const POOL_DIR: &str = "ahead";
/// Most segments that are kept ready.
pub(crate) const POOLED_MAX: u32 = 16;
const INDEXES: [(FileKind, IndexKind); 2] =
    [(FileKind::Index, IndexKind::Offsets), (FileKind::TimeIndex, IndexKind::Times)];
/// The log comes last: as long as that file does not exist, the segment does not exist.
const RENAMED: [FileKind; 3] = [FileKind::Index, FileKind::TimeIndex, FileKind::Log];
const OWNER_SUFFIX: &str = ".owner";
const OWNER_BYTES_MAX: usize = 256;

/// The segments of one volume that were created in advance.
#[derive(Default)]
pub(crate) struct PooledSegments {
    pub(crate) ready: Vec<PooledSegment>,
    /// Logs have taken these, and nobody has begun to rename their files.
    pub(crate) taken: Vec<PooledSegment>,
    /// Files of the segments that these have replaced. Closing one may wait while its records are written to the device.
    pub(crate) replaced: Vec<Arc<dyn DiskFile>>,
}

/// A segment that was created for no particular log. Its file names contain a number instead of an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PooledSegment {
    pub(crate) number: Offset,
    /// Bytes allocated for its log file.
    pub(crate) bytes: u64,
}

impl PooledSegment {
    /// A rename may have to wait while its directory is synced. So the segment that is being made has another directory
    /// than the ready ones.
    fn dir(&self) -> String {
        format!("{POOL_DIR}/{}", self.number.get() % u64::from(POOLED_MAX + 1))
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
        disk.create_dir(POOL_DIR)?;
        disk.create_dir(&dir)?;
        let make = |kind| disk.open(&path_of(&dir, self.number, kind), OpenMode::CreateNew);
        // The files stay empty. To change a part of a written block, the filesystem may have to read it first.
        for (kind, _) in INDEXES {
            make(kind)?.allocate(0, IndexFile::bytes_max(self.bytes))?;
        }
        make(FileKind::Log)?.allocate(0, self.bytes)?;
        disk.open(&self.owner_path(), OpenMode::CreateNew)?.allocate(0, BLOCK_BYTES)?;
        // The names must be durable before a log can take the files for good.
        [&dir, POOL_DIR, ""].into_iter().try_for_each(|dir| disk.sync_dir(dir))
    }

    pub(crate) fn remove(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.remove_owner(disk)?;
        SealedSegment::remove(disk, &self.dir(), self.number)
    }

    fn owner_path(&self) -> String {
        format!("{}/{}{OWNER_SUFFIX}", self.dir(), self.number)
    }

    fn remove_owner(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        match disk.remove_file(&self.owner_path()) {
            Err(DiskError::NotFound { .. }) => Ok(()),
            other => other,
        }
    }

    /// Gives the files to a log that continues at `base`. Changes no directory: call [`Self::finish`] later.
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
        let open = |kind| disk.open(&path_of(&self.dir(), self.number, kind), OpenMode::Write);
        for (kind, index) in INDEXES {
            IndexFile::new(open(kind)?, index, base).write_header()?;
        }
        let log = open(FileKind::Log)?;
        let owner = path_of(dir, base, FileKind::Log).into_bytes();
        let crc = crc32c::crc32c(&owner).to_be_bytes();
        disk.open(&self.owner_path(), OpenMode::Write)?.write_at(&[&crc[..], &owner].concat(), 0)?;
        for kind in RENAMED {
            disk.rename_later(&path_of(&self.dir(), self.number, kind), &path_of(dir, base, kind))?;
        }
        Ok(Arc::from(log))
    }

    /// Moves the files into the directory of the log that has taken them. May take long.
    pub(crate) fn finish(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        disk.finish_renames()?;
        self.remove_owner(disk)
    }

    /// Directory and base offset under which a log has taken the files.
    fn owner(&self, disk: &dyn Disk) -> Result<Option<(String, Offset)>, DiskError> {
        let mut bytes = [0; OWNER_BYTES_MAX];
        let read = match disk.open(&self.owner_path(), OpenMode::Read) {
            Err(DiskError::NotFound { .. }) => 0,
            file => file?.read_at(&mut bytes, 0)?,
        };
        let parse = |(crc, path): (&[u8; 4], &[u8])| {
            let path =
                std::str::from_utf8(path).ok().filter(|_| crc32c::crc32c(path).to_be_bytes() == *crc)?;
            let (dir, name) = path.rsplit_once('/')?;
            Some((dir.to_owned(), parse_name(name)?.0))
        };
        Ok(bytes[..read].split_first_chunk().and_then(parse))
    }

    /// Asks again for the renames that a killed run had put off. Returns false if no log had taken the files.
    fn resume(&self, disk: &dyn Disk) -> Result<bool, DiskError> {
        let Some((dir, base)) = self.owner(disk)? else { return Ok(false) };
        let length = |path: &str| match disk.open(path, OpenMode::Read) {
            Err(DiskError::NotFound { .. }) => Ok(None),
            file => file?.len().map(Some),
        };
        for kind in RENAMED {
            let (from, to) = (path_of(&self.dir(), self.number, kind), path_of(&dir, base, kind));
            // A copy that was made of a running node may have both files.
            if length(&from)? > length(&to)? {
                disk.rename_later(&from, &to)?;
            }
        }
        Ok(true)
    }
}

/// Calls [`Disk::rename_later`] for the files of all segments that logs have taken, and returns these segments.
pub(crate) fn resume_all(disk: &dyn Disk) -> Result<Vec<PooledSegment>, DiskError> {
    let mut taken = Vec::new();
    for path in files_in(disk, POOL_DIR)? {
        let number = path.strip_suffix(OWNER_SUFFIX).and_then(|rest| rest.rsplit_once('/')?.1.parse().ok());
        let segment = number.and_then(|number| Offset::new(number).ok());
        let segment = segment.map(|number| PooledSegment { number, bytes: 0 });
        if let Some(segment) = segment.filter(|segment| segment.owner_path() == path)
            && segment.resume(disk)?
        {
            taken.push(segment);
        }
    }
    Ok(taken)
}

/// Removes the files that an earlier run left. If that run `was_killed` and the page cache has survived, logs first get
/// the segments that they had taken. Returns those whose renames have failed for now; their logs can use them anyway.
///
/// After a power loss or a normal stop, every record that counts is in the directory of its log, because a sync renames
/// first. The files here may then be old ones whose removal was never synced.
pub(crate) fn recover(disk: &dyn Disk, was_killed: bool) -> Result<Vec<PooledSegment>, DiskError> {
    let files = files_in(disk, POOL_DIR)?;
    let mut taken = if was_killed { resume_all(disk)? } else { Vec::new() };
    if disk.finish_renames().is_ok() {
        taken.clear();
    }
    let is_of = |segment: &PooledSegment, path: &String| {
        let is_file = |kind| path_of(&segment.dir(), segment.number, kind) == *path;
        segment.owner_path() == *path || RENAMED.into_iter().any(is_file)
    };
    for path in files.iter().filter(|path| !taken.iter().any(|segment| is_of(segment, path))) {
        match disk.remove_file(path) {
            Ok(()) | Err(DiskError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    if taken.is_empty() {
        // A volume that is opened again by its process forgets the renames of the removed files.
        disk.finish_renames()?;
    }
    Ok(taken)
}

/// Paths of the files in the directory and in those below it.
fn files_in(disk: &dyn Disk, dir: &str) -> Result<Vec<String>, DiskError> {
    let entries = match disk.list(dir) {
        Err(DiskError::NotFound { .. }) => Vec::new(),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = format!("{dir}/{}", entry.name);
        if !entry.is_dir {
            files.push(path);
        } else if dir == POOL_DIR {
            files.extend(files_in(disk, &path)?);
        }
    }
    Ok(files)
}
