//! The data directory of a controller that does not run, for `plimsoll cluster restore`.

use std::path::Path;

use plimsoll_proto::ids::{ClusterId, ControllerId};
use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::fs::{Disk, DiskError, OpenMode};

use super::{DataDir, DataDirError, FILE, KeptStandings, LOCK, Slot, Standing, read_slot};

/// The locked data directory of a controller that does not run.
pub struct StoppedController {
    dir: DataDir,
    cluster_id: ClusterId,
}

impl StoppedController {
    /// Locks a directory and reads its identity. `None` if it is not that of a controller in a cluster.
    ///
    /// # Errors
    /// `Locked` if its controller runs, `Damaged`, `Disk`.
    pub fn open(root: &Path) -> Result<Option<Self>, DataDirError> {
        let dir = root.display().to_string();
        let failed = |error| match error {
            DiskError::Locked => DataDirError::Locked { dir: dir.clone() },
            error => DataDirError::Disk { dir: dir.clone(), error },
        };
        let disk = RealDisk::open_existing(root).map_err(failed)?;
        disk.overwrites(FILE);
        let file = match disk.open(FILE, OpenMode::Write) {
            Err(DiskError::NotFound { .. }) => return Ok(None),
            opened => opened.map_err(failed)?,
        };
        let lock = disk.lock(LOCK).map_err(failed)?;
        let Some((slot, _)) = read_slot(file.as_ref()).map_err(failed)? else {
            return Err(DataDirError::Damaged { dir, why: format!("both copies in {FILE} are unreadable") });
        };
        let (standings, standing) = (KeptStandings::default(), Standing::default());
        let dir = DataDir { dir, file, slot, standings, standing, _lock: lock };
        Ok(slot.cluster.filter(|_| slot.ready).map(|cluster_id| Self { dir, cluster_id }))
    }

    /// The controller that owns the directory.
    pub fn id(&self) -> ControllerId {
        ControllerId(self.dir.slot.controller)
    }

    /// The cluster that the directory belongs to.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// Gives the directory to another cluster, durably. Needs no space.
    ///
    /// # Errors
    /// `Disk`. The call may be repeated.
    pub fn change_cluster(mut self, cluster_id: ClusterId) -> Result<(), DataDirError> {
        let restored = self.dir.slot.restored || cluster_id != self.cluster_id;
        self.dir.write(Slot { cluster: Some(cluster_id), restored, ..self.dir.slot })
    }
}
