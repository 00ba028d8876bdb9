//! Reading and writing on a device with blocks that it can't read.
//!
//! A bad sector, or a block with a wrong checksum on btrfs, gives EIO for that block alone. The disk made
//! here returns `0xff` for its bytes. No batch, checkpoint or index is valid with such bytes, so the reader
//! finds damage and repairs it like any other.
//!
//! The error is passed on if many blocks of one read are bad, or if nothing beside them can be read: the
//! device has failed then.

use std::sync::Arc;

use super::{
    DirEntry, Disk, DiskError, DiskFile, FailureCause, LockGuard, MountIdentity, OpenMode, SharedDisk,
    SpaceSample,
};

/// Size of a block in filesystems, and of a page in the page cache.
pub(super) const BLOCK_BYTES: u64 = 4096;
/// If more blocks than this are bad in one read, the device is failing.
const BAD_BLOCKS_MAX: usize = 16;
/// If a file can't be read, at most this many files beside it are read to find out if the device still works.
const WITNESSES_MAX: usize = 8;
const UNREADABLE: u8 = 0xff;

/// Wraps a disk so that reads continue over bad blocks.
pub fn over_bad_blocks(disk: SharedDisk) -> SharedDisk {
    Arc::new(OverBadBlocks(disk))
}

struct OverBadBlocks(SharedDisk);

impl Disk for OverBadBlocks {
    fn open(&self, path: &str, mode: OpenMode) -> Result<Box<dyn DiskFile>, DiskError> {
        let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir).to_owned();
        Ok(Box::new(PatchyFile { file: self.0.open(path, mode)?, disk: Arc::clone(&self.0), dir }))
    }

    fn list(&self, dir: &str) -> Result<Vec<DirEntry>, DiskError> {
        self.0.list(dir)
    }

    fn create_dir(&self, dir: &str) -> Result<(), DiskError> {
        self.0.create_dir(dir)
    }

    fn remove_file(&self, path: &str) -> Result<(), DiskError> {
        self.0.remove_file(path)
    }

    fn remove_dir(&self, dir: &str) -> Result<(), DiskError> {
        self.0.remove_dir(dir)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.0.rename(from, to)
    }

    fn sync_dir(&self, dir: &str) -> Result<(), DiskError> {
        self.0.sync_dir(dir)
    }

    fn space(&self) -> Result<SpaceSample, DiskError> {
        self.0.space()
    }

    fn overwrites(&self, path: &str) {
        self.0.overwrites(path);
    }

    fn reserves(&self) -> bool {
        self.0.reserves()
    }

    fn mount_identity(&self) -> MountIdentity {
        self.0.mount_identity()
    }

    fn lock(&self, path: &str) -> Result<Box<dyn LockGuard>, DiskError> {
        self.0.lock(path)
    }

    fn label(&self) -> String {
        self.0.label()
    }
}

/// A file that may have bad blocks.
struct PatchyFile {
    file: Box<dyn DiskFile>,
    disk: SharedDisk,
    dir: String,
}

impl DiskFile for PatchyFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        match self.file.read_at(buf, offset) {
            Err(error) if is_io_error(&error) => self.read_by_blocks(buf, offset).ok_or(error),
            read => read,
        }
    }

    fn is_readable(&self, from: u64, to: u64) -> bool {
        let blocks = from / BLOCK_BYTES..to.div_ceil(BLOCK_BYTES);
        blocks.into_iter().all(|block| self.file.read_at(&mut [0], block * BLOCK_BYTES).is_ok())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.file.write_at(bytes, offset)
    }

    fn write_pieces(&self, pieces: &[&[u8]], offset: u64) -> Result<(), DiskError> {
        self.file.write_pieces(pieces, offset)
    }

    fn write_over(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        match self.file.write_at(bytes, offset) {
            Err(error) if is_io_error(&error) => {
                let cleared = self.clear_edges(offset, offset + wide(bytes.len()))?;
                if cleared { self.file.write_at(bytes, offset) } else { Err(error) }
            }
            written => written,
        }
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        self.file.sync_data()
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.file.set_len(len)
    }

    fn allocate(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.file.allocate(offset, len)
    }

    fn clear(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.file.clear(offset, len)
    }

    fn free_range(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.file.free_range(offset, len)
    }

    fn is_cached(&self, offset: u64) -> bool {
        self.file.is_cached(offset)
    }

    fn read_cached(&self, buf: &mut [u8], offset: u64) -> Option<usize> {
        self.file.read_cached(buf, offset)
    }

    fn can_read_cached(&self) -> bool {
        self.file.can_read_cached()
    }

    fn start_write(&self, offset: u64, len: u64) {
        self.file.start_write(offset, len);
    }

    fn wait_for_write(&self, offset: u64, len: u64) {
        self.file.wait_for_write(offset, len);
    }

    fn forget(&self, offset: u64, len: u64) {
        self.file.forget(offset, len);
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.file.len()
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        self.file.allocated_bytes()
    }
}

impl PatchyFile {
    /// Reads block by block. `None` if the device itself fails.
    fn read_by_blocks(&self, buf: &mut [u8], offset: u64) -> Option<usize> {
        let length = self.file.len().ok()?;
        let (mut filled, mut bad, mut good) = (0, 0, 0);
        while filled < buf.len() {
            let at = offset + wide(filled);
            let block_end = (at / BLOCK_BYTES + 1) * BLOCK_BYTES;
            let part = usize::try_from(block_end.min(length).saturating_sub(at)).ok()?;
            let part = buf.get_mut(filled..)?.iter_mut().take(part).len();
            if part == 0 {
                break;
            }
            let into = buf.get_mut(filled..filled + part)?;
            match self.file.read_at(into, at) {
                Ok(read) => {
                    good += 1;
                    if read < part {
                        return Some(filled + read);
                    }
                }
                Err(error) if is_io_error(&error) && bad < BAD_BLOCKS_MAX => {
                    into.fill(UNREADABLE);
                    bad += 1;
                }
                Err(_) => return None,
            }
            filled += part;
        }
        (good > 0 || self.is_read_elsewhere(length)).then_some(filled)
    }

    /// True if the device can read another part of the file, or another file in its directory.
    fn is_read_elsewhere(&self, length: u64) -> bool {
        let places = [0, length / 2, length.saturating_sub(1)];
        places.into_iter().any(|at| gives(self.file.as_ref(), at)) || self.is_read_beside()
    }

    fn is_read_beside(&self) -> bool {
        let entries = self.disk.list(&self.dir).unwrap_or_default();
        let files = entries.into_iter().filter(|entry| !entry.is_dir).take(WITNESSES_MAX);
        let path = |name: &str| {
            if self.dir.is_empty() { name.to_owned() } else { format!("{}/{name}", self.dir) }
        };
        files
            .filter_map(|entry| self.disk.open(&path(&entry.name), OpenMode::Read).ok())
            .any(|file| gives(file.as_ref(), 0))
    }

    /// Clears unreadable blocks at both ends of a range. To write a part of a block, the system has to read
    /// the block first, which fails here. Returns true if there was such a block.
    fn clear_edges(&self, from: u64, to: u64) -> Result<bool, DiskError> {
        let mut cleared = false;
        for at in [from, to.saturating_sub(1)] {
            let block = at / BLOCK_BYTES * BLOCK_BYTES;
            if self.file.read_at(&mut [0], block).is_err_and(|error| is_io_error(&error)) {
                self.file.clear(block, BLOCK_BYTES)?;
                cleared = true;
            }
        }
        Ok(cleared)
    }
}

fn gives(file: &dyn DiskFile, at: u64) -> bool {
    file.read_at(&mut [0], at).is_ok_and(|read| read > 0)
}

fn is_io_error(error: &DiskError) -> bool {
    matches!(error, DiskError::VolumeFailed { cause: FailureCause::IoError, .. })
}

fn wide(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("usize is at most 64 bits")
}
