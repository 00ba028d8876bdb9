//! The only access to the disk.
//!
//! All data that Plimsoll stores goes through [`Disk`] and [`DiskFile`]. The code above never sees a path of
//! the host or an `io::Error`. A disk is rooted at one data directory. Paths are relative to it, use `/`, and
//! are made by this program only.
//!
//! Rules that every implementation keeps (one conformance suite checks them):
//! - Writing and syncing are separate. Data that was written but not synced survives a crash of the process.
//!   After a crash of the machine, all or a part of it may be lost.
//! - The creation, renaming or removal of a file is durable only after [`Disk::sync_dir`] of its directory.
//! - A write either writes all bytes, or fails and reports the number of bytes written. The caller must then
//!   cut the file back before it does anything else.
//! - `allocate` reserves blocks without changing the length. If `reserves()` returns true, writes into
//!   allocated bytes never find the disk full.
//! - Errors are classified here and nowhere else ([`DiskError`]).

mod bad_blocks;
pub mod classify;
#[cfg(test)]
mod conformance;
pub mod faulty;
mod late_renames;
pub mod memory;
mod mount;
mod page_cache;
pub mod real;
mod reflinks;

use std::fmt;
use std::sync::Arc;

pub use bad_blocks::over_bad_blocks;
pub(crate) use late_renames::with_late_renames;
pub use mount::MountIdentity;
use plimsoll_proto::disk::DiskCause;

/// Reason why a disk operation failed. The variants tell the caller how to react.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// No space: ENOSPC, EDQUOT or EFBIG before any acknowledgement. Recoverable: the caller cuts back a
    /// partial write, refuses the request, and reclaims space. A sync returns it only for a rename that was put off.
    #[error("out of space ({cause}) in {operation}")]
    OutOfSpace {
        /// The resource that ran out.
        cause: DiskCause,
        /// The operation, for people.
        operation: &'static str,
        /// Bytes that the failed write did write. 0 for other operations.
        written: u64,
    },
    /// The device or filesystem failed: EIO, EROFS, ENODEV, ESTALE, or any failed sync. Final for the volume.
    #[error("volume failed ({cause}) in {operation}")]
    VolumeFailed {
        /// Cause of the failure.
        cause: FailureCause,
        /// The operation, for people.
        operation: &'static str,
    },
    /// The file or directory does not exist.
    #[error("the file or directory does not exist ({operation})")]
    NotFound {
        /// The operation, for people.
        operation: &'static str,
    },
    /// The file already exists.
    #[error("the file or directory already exists ({operation})")]
    AlreadyExists {
        /// The operation, for people.
        operation: &'static str,
    },
    /// Another process holds the lock of this directory.
    #[error("locked by another process")]
    Locked,
    /// Too few file descriptors, or too little memory. This passes by itself.
    #[error("{}, in {operation}", classify::words(*errno))]
    Exhausted {
        /// The operating system's number.
        errno: i32,
        /// The operation, for people.
        operation: &'static str,
    },
    /// The process has no permission. It counts like [`DiskError::Unknown`].
    #[error(
        "no permission for {path}, which belongs to user {owner}; give the whole data directory to the user of the server (chown -R)"
    )]
    Denied {
        /// The file, or the directory that hides it, for people.
        path: String,
        /// Its user id.
        owner: u32,
    },
    /// An unclassified error. Three in a row make the volume Failed{append_errors}.
    #[error("{}, in {operation}", classify::words(*errno))]
    Unknown {
        /// The operating system's number, 0 when it gave none.
        errno: i32,
        /// The operation, for people.
        operation: &'static str,
    },
}

/// Cause of a volume's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum FailureCause {
    /// The device reported an input/output error.
    IoError,
    /// The filesystem became read-only.
    ReadOnlyFilesystem,
    /// A sync failed. Data written since the last good sync is uncertain.
    SyncFailed,
    /// The volume is no longer in its place. Either the mount is gone or replaced; or the host unmounted it,
    /// and only this process still has it; or the directory was emptied or replaced while it was in use.
    Vanished,
    /// Three unclassified failures in a row.
    AppendErrors,
}

impl fmt::Display for FailureCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IoError => "io_error",
            Self::ReadOnlyFilesystem => "read_only_filesystem",
            Self::SyncFailed => "sync_failed",
            Self::Vanished => "vanished",
            Self::AppendErrors => "append_errors",
        })
    }
}

/// Mode for opening a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Reading; the file must exist.
    Read,
    /// Reading and writing; the file must exist. Needs no space.
    Write,
    /// Reading and writing; the file must not exist. Needs an inode.
    CreateNew,
}

/// Result of one `statvfs` of the volume, unprocessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceSample {
    /// Size of the filesystem in bytes (`f_blocks * f_frsize`).
    pub total_bytes: u64,
    /// Bytes that an ordinary process may still use (`f_bavail`, never `f_bfree`).
    pub available_bytes: u64,
    /// All inodes (`f_files`). 0 means that the filesystem does not report them.
    pub total_inodes: u64,
    /// Inodes that an ordinary process may still use (`f_favail`).
    pub available_inodes: u64,
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// Name within the directory.
    pub name: String,
    /// True for a directory.
    pub is_dir: bool,
}

/// A data directory on some filesystem. All methods block: call them on a thread of their own.
pub trait Disk: Send + Sync {
    /// Opens a file.
    ///
    /// # Errors
    /// `NotFound`, `AlreadyExists`, `OutOfSpace` (an inode or a directory block), `VolumeFailed`.
    fn open(&self, path: &str, mode: OpenMode) -> Result<Box<dyn DiskFile>, DiskError>;
    /// Returns the entries of a directory, sorted by name.
    ///
    /// # Errors
    /// `NotFound`, `VolumeFailed`.
    fn list(&self, dir: &str) -> Result<Vec<DirEntry>, DiskError>;
    /// Creates a directory. Its parent must exist. Succeeds if the directory already exists.
    ///
    /// # Errors
    /// `OutOfSpace`, `VolumeFailed`.
    fn create_dir(&self, dir: &str) -> Result<(), DiskError>;
    /// Unlinks a file. Its bytes become free only when the last handle is closed.
    ///
    /// # Errors
    /// `NotFound`, `VolumeFailed`.
    fn remove_file(&self, path: &str) -> Result<(), DiskError>;
    /// Removes an empty directory.
    ///
    /// # Errors
    /// `NotFound`, `VolumeFailed`.
    fn remove_dir(&self, dir: &str) -> Result<(), DiskError>;
    /// Renames a file or directory and replaces an existing `to`. May need a new block, so it must not be
    /// used on emergency paths.
    ///
    /// # Errors
    /// `NotFound`, `OutOfSpace`, `VolumeFailed`.
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;
    /// As [`Disk::rename`] for a file, but the disk may put the work off until [`Disk::finish_renames`] or the next sync of
    /// the new directory. This process uses the new name at once. If it dies before, the file still has the old one.
    ///
    /// # Errors
    /// As [`Disk::rename`].
    fn rename_later(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.rename(from, to)
    }
    /// Does the renames that were put off.
    ///
    /// # Errors
    /// As [`Disk::rename`]. The renames that are not done stay put off.
    fn finish_renames(&self) -> Result<(), DiskError> {
        Ok(())
    }
    /// Makes creations, renames and removals in `dir` durable.
    ///
    /// # Errors
    /// `VolumeFailed{SyncFailed}`; final. The error of a rename that was put off; nothing was synced then.
    fn sync_dir(&self, dir: &str) -> Result<(), DiskError>;
    /// Returns the free space that the filesystem reports. This is only a hint: a write may still fail for
    /// lack of space.
    ///
    /// # Errors
    /// `VolumeFailed{Vanished}` if the mount is gone, or the file of a lock that is held. Nobody would find
    /// data that is written then.
    fn space(&self) -> Result<SpaceSample, DiskError>;
    /// Announces a file that is overwritten in place, even on a full disk. Copies may share blocks with their
    /// original (XFS after `cp -a`). Each call of [`Disk::space`] then gives a few of the announced files
    /// their own blocks again. Cheap.
    fn overwrites(&self, path: &str) {
        let _ = path;
    }
    /// True if `allocate` really reserves space here. False on copy-on-write filesystems, and where fallocate
    /// is missing.
    fn reserves(&self) -> bool;
    /// Boot and mounted filesystem. They show if the page cache was lost.
    fn mount_identity(&self) -> MountIdentity;
    /// Locks the directory for this process until the guard is dropped. Works with 0 free bytes and 0 free
    /// inodes if the lock file exists.
    ///
    /// # Errors
    /// `Locked`; `OutOfSpace` if the lock file can't be created.
    fn lock(&self, path: &str) -> Result<Box<dyn LockGuard>, DiskError>;
    /// Description of the place for people: a path of the host, or a label.
    fn label(&self) -> String;
}

/// Holds a directory lock until dropped.
pub trait LockGuard: Send + Sync + fmt::Debug {}

/// An open file. Positions are explicit; there is no cursor.
pub trait DiskFile: Send + Sync {
    /// Reads up to `buf.len()` bytes at `offset`; fewer only at the end of the file.
    ///
    /// # Errors
    /// `VolumeFailed`, `Unknown`.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, DiskError>;
    /// True if the device can read all blocks of a range. With [`over_bad_blocks`], reads do not report bad
    /// blocks.
    fn is_readable(&self, from: u64, to: u64) -> bool {
        let _ = (from, to);
        true
    }
    /// Writes all bytes at `offset`. Durable only after [`DiskFile::sync_data`].
    ///
    /// # Errors
    /// `OutOfSpace{written}` after a short write: the caller must first cut the file back to its last good
    /// length.
    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError>;
    /// Writes at most 1,024 pieces, one behind the other.
    ///
    /// # Errors
    /// As [`DiskFile::write_at`]. Any first part of the bytes may be written.
    fn write_pieces(&self, pieces: &[&[u8]], mut offset: u64) -> Result<(), DiskError> {
        for piece in pieces.iter().filter(|piece| !piece.is_empty()) {
            self.write_at(piece, offset)?;
            offset = offset.saturating_add(piece.len() as u64);
        }
        Ok(())
    }
    /// Like [`DiskFile::write_at`], for blocks whose other content is no longer needed. See
    /// [`over_bad_blocks`].
    ///
    /// # Errors
    /// As [`DiskFile::write_at`].
    fn write_over(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.write_at(bytes, offset)
    }
    /// Makes contents and length durable.
    ///
    /// # Errors
    /// Always `VolumeFailed{SyncFailed}`, whatever the errno. The caller must never sync again afterwards.
    fn sync_data(&self) -> Result<(), DiskError>;
    /// Cuts or extends the file. Cutting frees whole blocks beyond the new length, including preallocated
    /// ones.
    ///
    /// # Errors
    /// `VolumeFailed`, `Unknown`.
    fn set_len(&self, len: u64) -> Result<(), DiskError>;
    /// Reserves blocks for `[offset, offset + len)` without changing the length (`fallocate(KEEP_SIZE)`). On
    /// a filesystem without fallocate it does nothing, and [`Disk::reserves`] returns false from then on.
    ///
    /// # Errors
    /// `OutOfSpace`: nothing was reserved, or only a part.
    fn allocate(&self, offset: u64, len: u64) -> Result<(), DiskError>;
    /// Makes whole blocks read as zeros without reading them. Meant for blocks that the device can't read.
    /// The length stays the same.
    ///
    /// # Errors
    /// `OutOfSpace`, `VolumeFailed`; `Unknown` if the filesystem can't do it.
    fn clear(&self, offset: u64, len: u64) -> Result<(), DiskError>;
    /// Frees the blocks of a range, which reads as zeros afterwards. The length stays the same. Needs no space, except
    /// on filesystems that copy on write. Does nothing if the filesystem can't free parts of a file.
    ///
    /// # Errors
    /// `OutOfSpace`, `VolumeFailed`, `Unknown`.
    fn free_range(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        let _ = (offset, len);
        Ok(())
    }
    /// Starts to write a range to the device. Only advice: nothing is durable before
    /// [`DiskFile::sync_data`], which also returns the errors of these writes. Blocks while the device has too
    /// much to do.
    fn start_write(&self, offset: u64, len: u64) {
        let _ = (offset, len);
    }
    /// Waits until the device has finished what [`DiskFile::start_write`] has begun, if the filesystem tells. That makes
    /// nothing durable, and leaves all errors to the next sync.
    fn wait_for_write(&self, offset: u64, len: u64) {
        let _ = (offset, len);
    }
    /// False if a read of this byte would wait for the device. Only a hint; true if the filesystem does not tell.
    fn is_cached(&self, offset: u64) -> bool {
        let _ = offset;
        true
    }
    /// As [`DiskFile::read_at`], but never waits for the device. So it may read fewer bytes. `None` if it reads nothing.
    fn read_cached(&self, buf: &mut [u8], offset: u64) -> Option<usize> {
        self.is_cached(offset).then(|| self.read_at(buf, offset).ok())?
    }
    /// False if [`DiskFile::read_cached`] never works on this filesystem.
    fn can_read_cached(&self) -> bool {
        true
    }
    /// Drops a range from the page cache. Only for ranges that a sync has made durable: after a failed write,
    /// the page cache has the only copy.
    fn forget(&self, offset: u64, len: u64) {
        let _ = (offset, len);
    }
    /// The length in bytes.
    ///
    /// # Errors
    /// `VolumeFailed`, `Unknown`.
    fn len(&self) -> Result<u64, DiskError>;
    /// True if the length is 0.
    ///
    /// # Errors
    /// As [`DiskFile::len`].
    fn is_empty(&self) -> Result<bool, DiskError> {
        self.len().map(|len| len == 0)
    }
    /// Bytes of all blocks that the file occupies, written or only allocated.
    ///
    /// # Errors
    /// `VolumeFailed`, `Unknown`.
    fn allocated_bytes(&self) -> Result<u64, DiskError>;
}

/// A disk shared by the parts of one volume.
pub type SharedDisk = Arc<dyn Disk>;

/// Ignores all errors but a failure of the device, for work that is optional or will be repeated.
pub(crate) fn only_failure(result: Result<(), DiskError>) -> Result<(), DiskError> {
    if matches!(result, Err(DiskError::VolumeFailed { .. })) { result } else { Ok(()) }
}

/// Ignores a lack of space, for work that can wait or be left out.
pub(crate) fn unless_full(result: Result<(), DiskError>) -> Result<(), DiskError> {
    if matches!(result, Err(DiskError::OutOfSpace { .. })) { Ok(()) } else { result }
}
