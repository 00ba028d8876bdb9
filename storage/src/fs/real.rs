//! The disk of the host.
//!
//! All calls go through the handle of the data directory (`openat` and similar calls). If a mount vanishes,
//! an empty directory appears at its path. Because of the handle, that directory is never taken for the data
//! directory.

use std::fs::{DirBuilder, File};
use std::io::IoSlice;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use plimsoll_proto::locks::IgnorePoison as _;
use rustix::fs::{self as sys, AtFlags, CWD, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::{Errno, retry_on_intr};

use super::classify::{Operation, classify};
use super::mount::{HostMount, mount_id};
use super::reflinks::OwnBlocks;
use super::{
    DirEntry, Disk, DiskError, DiskFile, FailureCause, LockGuard, MountIdentity, OpenMode, SpaceSample,
    page_cache,
};

/// Filesystems (statfs magics of linux/magic.h) on which blocks from fallocate stay writable when the disk is
/// full, as measured.
const RESERVING: [u64; 3] = [
    0xEF53, // ext4
    XFS,
    0x0102_1994, // tmpfs
];
const XFS: u64 = 0x5846_5342;
/// Filesystems that cache writes for a server, and learn only at a sync that it has no room (fsync(2)). A failed sync is final
/// for a volume. So files there are written through (`O_DSYNC`), and a full disk fails the write.
const REMOTE: [u64; 5] = [
    0x6969,      // NFS
    0xFF53_4D42, // CIFS
    0xFE53_4D42, // SMB2
    0x00C3_6400, // CephFS
    0x6573_5546, // FUSE
];

/// One data directory on a filesystem of the host.
#[derive(Debug)]
pub struct RealDisk {
    root: PathBuf,
    dir: Arc<OwnedFd>,
    identity: MountIdentity,
    /// The mount at the root, as this process sees it.
    mount: u64,
    host_mount: Option<HostMount>,
    /// Becomes false if the filesystem turns out to have no fallocate.
    reserves: Arc<AtomicBool>,
    /// True for the [`REMOTE`] filesystems.
    writes_through: bool,
    /// Set where copies share blocks with their original. Allocated blocks are writable there only while they
    /// are not shared.
    own_blocks: Option<OwnBlocks>,
    /// The lock that is held through this disk.
    held: Arc<Mutex<Option<HeldFile>>>,
}

/// A file, identified by its path, device and inode.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HeldFile {
    path: String,
    device: u64,
    inode: u64,
}

impl RealDisk {
    /// Opens the directory. Creates it and its parents if they are missing; then only its owner may read it. For an
    /// existing directory this needs no space and no inode.
    ///
    /// # Errors
    /// `OutOfSpace` if the directory can't be created; `VolumeFailed`; `Unknown` (no permission, not a
    /// directory): the caller should report the path and stop.
    pub fn open(root: &Path) -> Result<Self, DiskError> {
        let dir = match open_root(root) {
            Err(Errno::NOENT) => {
                make_durably(root)?;
                open_root(root)
            }
            other => other,
        }
        .map_err(|errno| {
            denied(root, errno).unwrap_or_else(|| classify(Operation::Open, errno, 0, || None))
        })?;
        let unnamed = |errno| classify(Operation::Stat, errno, 0, || None);
        let identity = MountIdentity::of(&dir).map_err(unnamed)?;
        let mount = mount_id(&dir, Path::new("")).map_err(unnamed)?;
        let host_mount = HostMount::of(&dir);
        let magic = sys::fstatfs(&dir).map_err(|errno| classify(Operation::Space, errno, 0, || None))?.f_type;
        let magic = u64::try_from(magic).unwrap_or(0);
        Ok(Self {
            root: root.to_path_buf(),
            dir: Arc::new(dir),
            identity,
            mount,
            host_mount,
            reserves: Arc::new(AtomicBool::new(RESERVING.contains(&magic))),
            writes_through: REMOTE.contains(&magic),
            own_blocks: (magic == XFS).then(OwnBlocks::default),
            held: Arc::default(),
        })
    }

    /// Like [`RealDisk::open`], but the directory must exist: nothing is created.
    ///
    /// # Errors
    /// `NotFound`; `Unknown` (no permission, not a directory); `VolumeFailed`.
    pub fn open_existing(root: &Path) -> Result<Self, DiskError> {
        match open_root(root) {
            Ok(_) => Self::open(root),
            Err(errno) => Err(classify(Operation::Open, errno, 0, || None)),
        }
    }

    fn error(&self, operation: Operation, errno: Errno) -> DiskError {
        classify(operation, errno, 0, || sample(&self.dir).ok())
    }

    fn error_at(&self, path: &str, operation: Operation, errno: Errno) -> DiskError {
        denied(&self.root.join(path), errno).unwrap_or_else(|| self.error(operation, errno))
    }
}

/// Names the obstacle if a permission is missing: the last part of the path that this process can see.
fn denied(path: &Path, errno: Errno) -> Option<DiskError> {
    let mut parts = path.ancestors().filter(|_| errno == Errno::ACCESS);
    let (path, found) = parts.find_map(|part| Some((part, sys::stat(part).ok()?)))?;
    Some(DiskError::Denied { path: path.display().to_string(), owner: found.st_uid })
}

/// Creates the directory for its owner only, and syncs its parents. Without that, a power loss could remove the
/// directory with all synced data in it.
fn make_durably(root: &Path) -> Result<(), DiskError> {
    let there = root.ancestors().skip(1).find(|dir| open_root(dir).is_ok());
    // Others may have files beside the data directory, so its parents are open to them.
    let parents = root.parent().map_or(Ok(()), std::fs::create_dir_all);
    let made = parents.and_then(|()| DirBuilder::new().recursive(true).mode(0o700).create(root));
    made.map_err(|error| {
        let errno = Errno::from_io_error(&error).unwrap_or(Errno::IO);
        denied(root, errno).unwrap_or_else(|| classify(Operation::CreateDir, errno, 0, || None))
    })?;
    for dir in root.ancestors().skip(1) {
        // A parent that this process may not open is the operator's responsibility.
        if let Ok(parent) = open_root(dir) {
            sys::fsync(&parent).map_err(|errno| classify(Operation::SyncDir, errno, 0, || None))?;
        }
        if Some(dir) == there {
            break;
        }
    }
    Ok(())
}

fn open_root(root: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    retry_on_intr(|| sys::open(or_here(root), flags, Mode::empty()))
}

fn or_here(root: &Path) -> &Path {
    if root.as_os_str().is_empty() { Path::new(".") } else { root }
}

fn sample(dir: &OwnedFd) -> Result<SpaceSample, Errno> {
    retry_on_intr(|| sys::fstatvfs(dir)).map(|found| sample_of(&found))
}

/// Counts only the space that an ordinary process may use. `f_bfree` and `f_ffree` also contain the part that
/// the filesystem keeps for root (statvfs(3); a 64 MiB ext4 returned ENOSPC with 4.7 MB of `f_bfree` left).
fn sample_of(found: &sys::StatVfs) -> SpaceSample {
    SpaceSample {
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        available_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        total_inodes: found.f_files,
        available_inodes: found.f_favail,
    }
}

/// The root is written as "" or "." by callers.
fn relative(path: &str) -> &str {
    debug_assert!(!path.starts_with('/') && !path.split('/').any(|part| part == ".."), "outside the root");
    if path.is_empty() { "." } else { path }
}

impl Disk for RealDisk {
    fn open(&self, path: &str, mode: OpenMode) -> Result<Box<dyn DiskFile>, DiskError> {
        let (operation, flags) = match mode {
            OpenMode::Read => (Operation::Open, OFlags::RDONLY),
            OpenMode::Write => (Operation::Open, OFlags::RDWR),
            OpenMode::CreateNew => (Operation::Create, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL),
        };
        let mut flags = flags | OFlags::CLOEXEC;
        flags.set(OFlags::DSYNC, self.writes_through);
        let permissions = Mode::from_raw_mode(0o640);
        let fd = retry_on_intr(|| sys::openat(&*self.dir, relative(path), flags, permissions))
            .map_err(|errno| self.error_at(path, operation, errno))?;
        Ok(Box::new(RealFile {
            fd,
            reserves: Arc::clone(&self.reserves),
            writes_through: self.writes_through,
            can_read_cached: OnceLock::new(),
        }))
    }

    fn list(&self, dir: &str) -> Result<Vec<DirEntry>, DiskError> {
        let failed = |errno| self.error_at(dir, Operation::List, errno);
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd =
            retry_on_intr(|| sys::openat(&*self.dir, relative(dir), flags, Mode::empty())).map_err(failed)?;
        let mut entries = Vec::new();
        for entry in sys::Dir::new(fd).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            // Plimsoll's own names are ASCII. Other entries do not belong to it and are ignored.
            let Ok(name) = entry.file_name().to_str() else { continue };
            if name == "." || name == ".." {
                continue;
            }
            let is_dir = match entry.file_type() {
                FileType::Unknown => self.is_dir(dir, name)?,
                known => known == FileType::Directory,
            };
            entries.push(DirEntry { name: name.to_owned(), is_dir });
        }
        entries.sort();
        Ok(entries)
    }

    fn create_dir(&self, dir: &str) -> Result<(), DiskError> {
        let permissions = Mode::from_raw_mode(0o750);
        match retry_on_intr(|| sys::mkdirat(&*self.dir, relative(dir), permissions)) {
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(errno) => Err(self.error_at(dir, Operation::CreateDir, errno)),
        }
    }

    fn remove_file(&self, path: &str) -> Result<(), DiskError> {
        retry_on_intr(|| sys::unlinkat(&*self.dir, relative(path), AtFlags::empty()))
            .map_err(|errno| self.error(Operation::RemoveFile, errno))
    }

    fn remove_dir(&self, dir: &str) -> Result<(), DiskError> {
        retry_on_intr(|| sys::unlinkat(&*self.dir, relative(dir), AtFlags::REMOVEDIR))
            .map_err(|errno| self.error(Operation::RemoveDir, errno))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        retry_on_intr(|| sys::renameat(&*self.dir, relative(from), &*self.dir, relative(to)))
            .map_err(|errno| self.error(Operation::Rename, errno))
    }

    fn sync_dir(&self, dir: &str) -> Result<(), DiskError> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = retry_on_intr(|| sys::openat(&*self.dir, relative(dir), flags, Mode::empty()))
            .map_err(|errno| self.error(Operation::Open, errno))?;
        sys::fsync(&fd).map_err(|errno| self.error(Operation::SyncDir, errno))
    }

    fn space(&self) -> Result<SpaceSample, DiskError> {
        let failed = |errno| self.error(Operation::Space, errno);
        let vanished =
            || DiskError::VolumeFailed { cause: FailureCause::Vanished, operation: Operation::Space.name() };
        // A lazily unmounted filesystem still answers through the open handle. So check what is at the path
        // now. None of this needs a file descriptor: a process that has none left must still know the state
        // of its disk.
        if mount_id(CWD, or_here(&self.root)).map_err(failed)? != self.mount {
            return Err(vanished());
        }
        if self.host_mount.as_ref().is_some_and(HostMount::is_gone) {
            return Err(vanished());
        }
        // Open files also keep working if somebody has emptied or replaced their directory. So check the lock
        // file.
        let held = held(&self.held).clone();
        if let Some(held) = held
            && !is_there(&self.root, &held).map_err(failed)?
        {
            return Err(vanished());
        }
        if let Some(own_blocks) = &self.own_blocks {
            own_blocks.take_turn(&self.dir, &self.label());
        }
        sample(&self.dir).map_err(failed)
    }

    fn overwrites(&self, path: &str) {
        if let Some(own_blocks) = &self.own_blocks {
            own_blocks.add(path);
        }
    }

    fn reserves(&self) -> bool {
        self.reserves.load(Ordering::Relaxed)
    }

    fn mount_identity(&self) -> MountIdentity {
        self.identity.clone()
    }

    fn lock(&self, path: &str) -> Result<Box<dyn LockGuard>, DiskError> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
        let permissions = Mode::from_raw_mode(0o640);
        let fd = retry_on_intr(|| sys::openat(&*self.dir, relative(path), flags, permissions))
            .map_err(|errno| self.error_at(path, Operation::Create, errno))?;
        let file = File::from(fd);
        fs2::FileExt::try_lock_exclusive(&file).map_err(|error| {
            let errno = Errno::from_io_error(&error).unwrap_or(Errno::AGAIN);
            self.error(Operation::Lock, errno)
        })?;
        let found = sys::fstat(&file).map_err(|errno| self.error(Operation::Stat, errno))?;
        *held(&self.held) =
            Some(HeldFile { path: path.to_owned(), device: found.st_dev, inode: found.st_ino });
        Ok(Box::new(RealLock { file, held: Arc::clone(&self.held) }))
    }

    fn label(&self) -> String {
        self.root.display().to_string()
    }
}

impl RealDisk {
    /// For filesystems whose directories do not tell the type of an entry.
    fn is_dir(&self, dir: &str, name: &str) -> Result<bool, DiskError> {
        let path = format!("{}/{name}", relative(dir));
        let found = retry_on_intr(|| sys::statat(&*self.dir, path.as_str(), AtFlags::SYMLINK_NOFOLLOW))
            .map_err(|errno| self.error(Operation::List, errno))?;
        Ok(FileType::from_raw_mode(found.st_mode) == FileType::Directory)
    }
}

/// The lock ends with this guard, or with the process.
#[derive(Debug)]
struct RealLock {
    file: File,
    held: Arc<Mutex<Option<HeldFile>>>,
}

impl LockGuard for RealLock {}

impl Drop for RealLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is just starting still has a copy of the descriptor.
        let _ = fs2::FileExt::unlock(&self.file);
        *held(&self.held) = None;
    }
}

fn held(held: &Mutex<Option<HeldFile>>) -> MutexGuard<'_, Option<HeldFile>> {
    held.lock().ignore_poison()
}

/// True if the file is still at the path where it was locked. The file is open, so no other file can have its
/// inode number.
fn is_there(root: &Path, file: &HeldFile) -> Result<bool, Errno> {
    let path = root.join(relative(&file.path));
    match retry_on_intr(|| sys::lstat(&path)) {
        Ok(found) => Ok((found.st_dev, found.st_ino) == (file.device, file.inode)),
        Err(Errno::NOENT | Errno::NOTDIR) => Ok(false),
        Err(errno) => Err(errno),
    }
}

#[derive(Debug)]
struct RealFile {
    fd: OwnedFd,
    reserves: Arc<AtomicBool>,
    writes_through: bool,
    can_read_cached: OnceLock<bool>,
}

impl RealFile {
    /// A write-through that fails may leave all of its bytes in the cache, so the caller must cut them off.
    fn write_error(&self, mut errno: Errno, written: usize, pieces: &[&[u8]], offset: u64) -> DiskError {
        if !self.writes_through {
            return Self::error(Operation::Write, errno, written);
        }
        let asked: usize = pieces.iter().map(|piece| piece.len()).sum();
        // FUSE says EIO if its server took only a part. A write of the last byte alone gets the server's reason.
        if errno == Errno::IO
            && let Some(last) = pieces.iter().rev().find_map(|piece| piece.last())
            && let Err(reason) =
                rustix::io::pwrite(&self.fd, &[*last], offset.saturating_add(asked as u64 - 1))
        {
            errno = reason;
        }
        Self::error(Operation::Write, errno, asked)
    }

    fn error(operation: Operation, errno: Errno, written: usize) -> DiskError {
        classify(operation, errno, written as u64, || None)
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let mut filled = 0;
        while filled < buf.len() {
            let rest = buf.get_mut(filled..).unwrap_or_default();
            match rustix::io::pread(&self.fd, rest, offset.saturating_add(filled as u64)) {
                Ok(0) => break,
                Ok(taken) => filled += taken,
                Err(Errno::INTR) => {}
                Err(errno) => return Err(Self::error(Operation::Read, errno, 0)),
            }
        }
        Ok(filled)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        let mut written = 0;
        while written < bytes.len() {
            let rest = bytes.get(written..).unwrap_or_default();
            match rustix::io::pwrite(&self.fd, rest, offset.saturating_add(written as u64)) {
                Ok(0) => return Err(DiskError::Unknown { errno: 0, operation: Operation::Write.name() }),
                Ok(taken) => written += taken,
                Err(Errno::INTR) => {}
                Err(errno) => return Err(self.write_error(errno, written, &[bytes], offset)),
            }
        }
        Ok(())
    }

    fn write_pieces(&self, pieces: &[&[u8]], offset: u64) -> Result<(), DiskError> {
        let parts: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        // The call may write only a part. The rest is then written piece by piece. That is rare, and it
        // returns the error behind the short write.
        let taken = match rustix::io::pwritev(&self.fd, &parts, offset) {
            Ok(taken) => taken,
            Err(Errno::INTR) => 0,
            Err(errno) => return Err(self.write_error(errno, 0, pieces, offset)),
        };
        let mut at = 0;
        for piece in pieces {
            let rest = piece.get(taken.saturating_sub(at)..).unwrap_or_default();
            if !rest.is_empty() {
                let done = piece.len() - rest.len();
                self.write_at(rest, offset.saturating_add((at + done) as u64))?;
            }
            at += piece.len();
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        let mut synced = sys::fdatasync(&self.fd);
        // The kernel repeats the error of a write once on each other descriptor of the file. That write was refused, and all
        // that succeeded are durable. So only an EIO that stays is the sync's own.
        if self.writes_through && synced == Err(Errno::IO) {
            synced = sys::fdatasync(&self.fd);
        }
        match synced {
            Err(Errno::NOSPC | Errno::DQUOT | Errno::FBIG) if self.writes_through => Ok(()),
            // Not retried on EINTR either: a failed sync is final, whatever the errno.
            synced => synced.map_err(|errno| Self::error(Operation::Sync, errno, 0)),
        }
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        retry_on_intr(|| sys::ftruncate(&self.fd, len))
            .map_err(|errno| Self::error(Operation::SetLen, errno, 0))
    }

    fn allocate(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        if len == 0 {
            return Ok(());
        }
        match retry_on_intr(|| sys::fallocate(&self.fd, FallocateFlags::KEEP_SIZE, offset, len)) {
            Ok(()) => Ok(()),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                self.reserves.store(false, Ordering::Relaxed);
                Ok(())
            }
            Err(errno) => Err(Self::error(Operation::Allocate, errno, 0)),
        }
    }

    fn clear(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        let flags = FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE;
        retry_on_intr(|| sys::fallocate(&self.fd, flags, offset, len))
            .map_err(|errno| Self::error(Operation::Allocate, errno, 0))
    }

    fn free_range(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match retry_on_intr(|| sys::fallocate(&self.fd, flags, offset, len)) {
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            Err(errno) => Err(Self::error(Operation::Allocate, errno, 0)),
        }
    }

    fn is_cached(&self, offset: u64) -> bool {
        page_cache::read(&self.fd, &mut [0], offset) != Err(Errno::AGAIN)
    }

    fn read_cached(&self, buf: &mut [u8], offset: u64) -> Option<usize> {
        page_cache::read(&self.fd, buf, offset).ok()
    }

    fn can_read_cached(&self) -> bool {
        // Behind the end of the file, the device is not asked.
        let works = || matches!(page_cache::read(&self.fd, &mut [0], 1 << 40), Ok(_) | Err(Errno::AGAIN));
        *self.can_read_cached.get_or_init(works)
    }

    fn start_write(&self, offset: u64, len: u64) {
        page_cache::start_write(&self.fd, offset, len);
    }

    fn wait_for_write(&self, offset: u64, len: u64) {
        page_cache::wait_for_write(&self.fd, offset, len);
    }

    fn forget(&self, offset: u64, len: u64) {
        page_cache::forget(&self.fd, offset, len);
    }

    fn len(&self) -> Result<u64, DiskError> {
        let found = sys::fstat(&self.fd).map_err(|errno| Self::error(Operation::Stat, errno, 0))?;
        u64::try_from(found.st_size).map_err(|_| Self::error(Operation::Stat, Errno::OVERFLOW, 0))
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        let found = sys::fstat(&self.fd).map_err(|errno| Self::error(Operation::Stat, errno, 0))?;
        // `st_blocks` counts units of 512 bytes, whatever the block size (stat(2)).
        Ok(u64::try_from(found.st_blocks).unwrap_or(0).saturating_mul(512))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_filesystem_keeps_for_root_is_not_available() {
        let found = sys::StatVfs {
            f_bsize: 65536,
            f_frsize: 4096,
            f_blocks: 1000,
            f_bfree: 500,
            f_bavail: 450,
            f_files: 200,
            f_ffree: 100,
            f_favail: 90,
            f_fsid: 0,
            f_flag: sys::StatVfsMountFlags::empty(),
            f_namemax: 255,
        };
        let expected = SpaceSample {
            total_bytes: 1000 * 4096,
            available_bytes: 450 * 4096,
            total_inodes: 200,
            available_inodes: 90,
        };
        assert_eq!(sample_of(&found), expected);
    }
}
