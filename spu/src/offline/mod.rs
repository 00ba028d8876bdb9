//! Reads the logs of a directory without a running node, for people who want to know what is on a disk.
//!
//! This module never writes, takes no lock, and knows nothing about the cluster. Stop the node first if you
//! can: while a log is appended to, its last batches may look torn.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::fs::{DiskError, SharedDisk, over_bad_blocks};
pub use plimsoll_storage::inspect::{
    BadBytes, Finding, FindingKind, LogFiles, Seen, SeenBatch, SeenSegment, Verified,
};
pub use plimsoll_storage::log::{LostMarkers, SetAside};

/// Reason for which a directory can't be read.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// There is no such directory. Exit code 4.
    #[error("directory {directory} does not exist")]
    NotFound {
        /// The path as the caller gave it.
        directory: PathBuf,
    },
    /// The directory has no log: it is neither a data directory nor that of a partition. Exit code 4.
    #[error("{directory} has no log; give a data directory, or the directory of one partition in it")]
    NoLog {
        /// The path as the caller gave it.
        directory: PathBuf,
    },
    /// The disk can't be read: permissions are missing, or a read failed.
    #[error("{directory}: {error}")]
    Disk {
        /// The path as the caller gave it.
        directory: PathBuf,
        /// Error of the disk.
        error: DiskError,
    },
}

/// A directory with logs in it.
pub struct OfflineLogs {
    directory: PathBuf,
    disk: SharedDisk,
    logs: Vec<LogFiles>,
}

impl std::fmt::Debug for OfflineLogs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OfflineLogs").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl OfflineLogs {
    /// Finds the logs in a data directory, in its `partitions` directory, or in the directory of one
    /// partition.
    ///
    /// # Errors
    /// [`OfflineError`]; give another directory.
    pub fn open(directory: &Path) -> Result<Self, OfflineError> {
        let failed = |error| match error {
            DiskError::NotFound { .. } => OfflineError::NotFound { directory: directory.to_path_buf() },
            error => OfflineError::Disk { directory: directory.to_path_buf(), error },
        };
        let disk = RealDisk::open_existing(directory).map_err(failed)?;
        let disk = over_bad_blocks(Arc::new(disk));
        let disk = plimsoll_storage::inspect::with_newest_segments(disk).map_err(failed)?;
        let logs = plimsoll_storage::inspect::find_logs(disk.as_ref()).map_err(failed)?;
        if logs.is_empty() {
            return Err(OfflineError::NoLog { directory: directory.to_path_buf() });
        }
        Ok(Self { directory: directory.to_path_buf(), disk, logs })
    }

    /// The logs that were found, ordered by directory.
    pub fn logs(&self) -> &[LogFiles] {
        &self.logs
    }

    /// Visits the segments and batches of a log; see [`LogFiles::walk`].
    ///
    /// # Errors
    /// `Disk`.
    pub fn walk(
        &self,
        log: &LogFiles,
        visit: impl FnMut(Seen<'_>) -> std::ops::ControlFlow<()>,
    ) -> Result<(), OfflineError> {
        log.walk(self.disk.as_ref(), visit).map_err(|error| self.failed(error))
    }

    /// Checks every byte of a log; see [`LogFiles::verify`].
    ///
    /// # Errors
    /// `Disk`.
    pub fn verify(&self, log: &LogFiles) -> Result<Verified, OfflineError> {
        log.verify(self.disk.as_ref()).map_err(|error| self.failed(error))
    }

    fn failed(&self, error: DiskError) -> OfflineError {
        OfflineError::Disk { directory: self.directory.clone(), error }
    }
}
