//! A data directory of a storage node that does not run, for `plimsoll cluster restore`.

use std::path::Path;

use plimsoll_proto::ids::{ClusterId, SpuId};
use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::fs::{Disk, LockGuard};
use plimsoll_storage::volume::{LOCK_FILE, VolumeIdentity, change_cluster, read_identity};

use super::error::StartError;
use super::remembered;

/// A locked data directory of a storage node that does not run.
pub struct StoppedVolume {
    disk: RealDisk,
    identity: VolumeIdentity,
    _lock: Box<dyn LockGuard>,
}

impl StoppedVolume {
    /// Locks a directory and reads its identity. `None` if it holds no volume of a cluster.
    ///
    /// # Errors
    /// `Locked` if its node runs, `Directory`, or `Configuration` if a newer version has written it.
    pub fn open(root: &Path) -> Result<Option<Self>, StartError> {
        let failed = |error| StartError::disk(&root.display().to_string(), error);
        let disk = RealDisk::open_existing(root).map_err(failed)?;
        // Taking the lock creates its file, which must not happen in any other directory.
        let Some(identity) = read_identity(&disk)? else { return Ok(None) };
        let lock = disk.lock(LOCK_FILE).map_err(failed)?;
        Ok(Some(Self { disk, identity, _lock: lock }))
    }

    /// The node that owns the directory.
    pub fn spu_id(&self) -> SpuId {
        self.identity.spu_id
    }

    /// The cluster that the directory belongs to.
    pub fn cluster_id(&self) -> ClusterId {
        self.identity.cluster_id
    }

    /// Gives the directory to another cluster, durably. The node forgets the controllers that it has learned.
    ///
    /// # Errors
    /// `Directory`. The call may be repeated.
    pub fn change_cluster(self, cluster_id: ClusterId) -> Result<(), StartError> {
        remembered::forget(&self.disk).map_err(|error| StartError::disk(&self.disk.label(), error))?;
        Ok(change_cluster(&self.disk, cluster_id)?)
    }
}
