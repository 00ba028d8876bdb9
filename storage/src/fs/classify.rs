//! Turns error numbers of the operating system into [`DiskError`]. No other code does that.
//!
//! An error is classified by its errno and by the operation, never by its text. The same ENOSPC is
//! recoverable from a write and final from a sync. A failed sync of cached writes is never repeated: a thin volume
//! returned EIO for the first fsync and OK for the second.

use plimsoll_proto::disk::DiskCause;
use rustix::io::Errno;

use super::{DiskError, FailureCause, SpaceSample};

/// The operation that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Opening an existing file.
    Open,
    /// Creating a file.
    Create,
    /// Reading a directory.
    List,
    /// Making a directory.
    CreateDir,
    /// Unlinking a file.
    RemoveFile,
    /// Removing a directory.
    RemoveDir,
    /// Renaming.
    Rename,
    /// Syncing a directory.
    SyncDir,
    /// `statvfs`.
    Space,
    /// Locking the directory.
    Lock,
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Syncing a file.
    Sync,
    /// Cutting or extending.
    SetLen,
    /// Reserving blocks.
    Allocate,
    /// Asking for length or blocks.
    Stat,
}

impl Operation {
    /// Name for messages and counters.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Create => "create",
            Self::List => "list",
            Self::CreateDir => "create_dir",
            Self::RemoveFile => "remove_file",
            Self::RemoveDir => "remove_dir",
            Self::Rename => "rename",
            Self::SyncDir => "sync_dir",
            Self::Space => "space",
            Self::Lock => "lock",
            Self::Read => "read",
            Self::Write => "write",
            Self::Sync => "sync",
            Self::SetLen => "set_len",
            Self::Allocate => "allocate",
            Self::Stat => "stat",
        }
    }

    /// True if the operation may need an inode. ENOSPC then does not tell which resource ran out.
    const fn may_need_inode(self) -> bool {
        matches!(self, Self::Create | Self::CreateDir | Self::Rename)
    }
}

/// Classifies the `errno` of an `operation`. `written` is the number of bytes that a failed write did write.
/// `space` is called only if ENOSPC does not tell whether bytes or inodes ran out.
pub fn classify(
    operation: Operation,
    errno: Errno,
    written: u64,
    space: impl FnOnce() -> Option<SpaceSample>,
) -> DiskError {
    let name = operation.name();
    if matches!(operation, Operation::Sync | Operation::SyncDir) {
        return DiskError::VolumeFailed { cause: FailureCause::SyncFailed, operation: name };
    }
    let full = |cause| DiskError::OutOfSpace { cause, operation: name, written };
    let failed = |cause| DiskError::VolumeFailed { cause, operation: name };
    match errno {
        Errno::NOSPC if operation.may_need_inode() => full(which_ran_out(space())),
        Errno::NOSPC => full(DiskCause::Bytes),
        Errno::DQUOT => full(DiskCause::Quota),
        Errno::FBIG => full(DiskCause::Limit),
        // UCLEAN is EFSCORRUPTED of ext4 and xfs, BADMSG is their EFSBADCRC.
        Errno::IO | Errno::REMOTEIO | Errno::UCLEAN | Errno::BADMSG => failed(FailureCause::IoError),
        Errno::ROFS => failed(FailureCause::ReadOnlyFilesystem),
        Errno::NODEV | Errno::NXIO | Errno::STALE | Errno::NOMEDIUM | Errno::SHUTDOWN | Errno::NOTCONN => {
            failed(FailureCause::Vanished)
        }
        Errno::NOENT if operation == Operation::Space => failed(FailureCause::Vanished),
        Errno::NOENT => DiskError::NotFound { operation: name },
        Errno::EXIST if matches!(operation, Operation::Create | Operation::CreateDir) => {
            DiskError::AlreadyExists { operation: name }
        }
        Errno::AGAIN if operation == Operation::Lock => DiskError::Locked,
        Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS => {
            DiskError::Exhausted { errno: errno.raw_os_error(), operation: name }
        }
        other => DiskError::Unknown { errno: other.raw_os_error(), operation: name },
    }
}

/// Describes an errno for people.
pub(super) fn words(errno: i32) -> String {
    match Errno::from_raw_os_error(errno) {
        Errno::MFILE => {
            "this process has reached its limit of open files (EMFILE); raise LimitNOFILE= of its service, or `ulimit -n`"
                .to_owned()
        }
        Errno::NFILE => "this machine has reached its limit of open files (ENFILE); raise fs.file-max".to_owned(),
        Errno::NOMEM | Errno::NOBUFS => "out of memory".to_owned(),
        _ if errno == 0 => "the operating system gave no reason".to_owned(),
        other => std::io::Error::from(other).to_string(),
    }
}

/// `f_files == 0` means that the filesystem does not report inodes (btrfs), not that they ran out.
fn which_ran_out(space: Option<SpaceSample>) -> DiskCause {
    match space {
        Some(s) if s.total_inodes > 0 && s.available_inodes == 0 => DiskCause::Inodes,
        _ => DiskCause::Bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(total_inodes: u64, available_inodes: u64) -> Option<SpaceSample> {
        Some(SpaceSample { total_bytes: 100, available_bytes: 50, total_inodes, available_inodes })
    }

    #[test]
    fn every_errno_has_its_class_by_operation() {
        use DiskError::{Exhausted, Locked, NotFound, OutOfSpace, Unknown, VolumeFailed};
        let full =
            |cause, operation: Operation| OutOfSpace { cause, operation: operation.name(), written: 0 };
        let failed = |cause, operation: Operation| VolumeFailed { cause, operation: operation.name() };
        let cases = [
            (Operation::Write, Errno::NOSPC, full(DiskCause::Bytes, Operation::Write)),
            (Operation::Allocate, Errno::DQUOT, full(DiskCause::Quota, Operation::Allocate)),
            (Operation::Write, Errno::FBIG, full(DiskCause::Limit, Operation::Write)),
            (Operation::Sync, Errno::NOSPC, failed(FailureCause::SyncFailed, Operation::Sync)),
            (Operation::Sync, Errno::DQUOT, failed(FailureCause::SyncFailed, Operation::Sync)),
            (Operation::Sync, Errno::INTR, failed(FailureCause::SyncFailed, Operation::Sync)),
            (Operation::SyncDir, Errno::IO, failed(FailureCause::SyncFailed, Operation::SyncDir)),
            (Operation::Write, Errno::IO, failed(FailureCause::IoError, Operation::Write)),
            (Operation::Create, Errno::ROFS, failed(FailureCause::ReadOnlyFilesystem, Operation::Create)),
            (Operation::Read, Errno::STALE, failed(FailureCause::Vanished, Operation::Read)),
            (Operation::Space, Errno::NOENT, failed(FailureCause::Vanished, Operation::Space)),
            (Operation::Open, Errno::NOENT, NotFound { operation: "open" }),
            (Operation::Lock, Errno::AGAIN, Locked),
            (Operation::Open, Errno::MFILE, Exhausted { errno: 24, operation: "open" }),
            (Operation::Read, Errno::INVAL, Unknown { errno: 22, operation: "read" }),
        ];
        for (operation, errno, expected) in cases {
            assert_eq!(classify(operation, errno, 0, || None), expected, "{operation:?} {errno:?}");
        }
    }

    /// A message with only a number would force its reader to look it up.
    #[test]
    fn every_errno_has_words() {
        let said = |errno: Errno| classify(Operation::CreateDir, errno, 0, || None).to_string();
        for (errno, words) in [
            (Errno::ACCESS, "Permission denied"),
            (Errno::PERM, "not permitted"),
            (Errno::NOTDIR, "Not a directory"),
            (Errno::NAMETOOLONG, "name too long"),
            (Errno::LOOP, "symbolic links"),
            (Errno::MFILE, "limit of open files"),
            (Errno::NFILE, "limit of open files"),
            (Errno::NOMEM, "memory"),
        ] {
            assert!(said(errno).contains(words), "{}", said(errno));
        }
    }

    #[test]
    fn a_failed_create_tells_inodes_from_bytes() {
        for (space, cause) in [
            (sample(10, 0), DiskCause::Inodes),
            (sample(10, 1), DiskCause::Bytes),
            (sample(0, 0), DiskCause::Bytes),
            (None, DiskCause::Bytes),
        ] {
            for operation in [Operation::Create, Operation::CreateDir] {
                let error = classify(operation, Errno::NOSPC, 0, || space);
                assert_eq!(error, DiskError::OutOfSpace { cause, operation: operation.name(), written: 0 });
            }
            let error = classify(Operation::Write, Errno::NOSPC, 7, || space);
            assert_eq!(
                error,
                DiskError::OutOfSpace { cause: DiskCause::Bytes, operation: "write", written: 7 }
            );
        }
    }
}
