//! Checks which node and cluster the data directories belong to, before any of them is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_proto::ids::{ClusterId, SpuId, VolumeId};
use plimsoll_storage::fs::{Disk, DiskError, OpenMode, SharedDisk};
use plimsoll_storage::volume::{
    LOCK_FILE, OpenError, VolumeIdentity, begun_volume, is_migrated, read_identity,
};
use tokio::sync::oneshot;

use super::error::StartError;

/// Timeout for one directory. If it does not answer in time, opening its volume decides.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// Identities that were read from the data directories.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// Cluster that the directories name; `None` if all of them are empty.
    pub(super) cluster: Option<ClusterId>,
    /// True if a directory is at a feature level that this release runs at.
    pub(super) is_migrated: bool,
    /// Volumes that were found.
    pub(super) volumes: BTreeSet<VolumeId>,
    /// Indexes of directories without an identity, each with the volume that a former run began there.
    pub(super) empty: BTreeMap<usize, Option<VolumeId>>,
    /// Indexes of directories that can't be read or did not answer in time.
    pub(super) unreadable: BTreeSet<usize>,
}

/// Reads the identity of every data directory.
///
/// Each directory has its own thread, so that a hung mount does not delay the others. If a directory can't be
/// read, opening its volume decides, unless no directory can be read.
///
/// # Errors
/// [`StartError::OtherIdentity`] if a directory belongs to another node or cluster; [`StartError::Directory`]
/// if none can be read.
pub(super) async fn look(host: &Host, spu_id: SpuId, disks: &[SharedDisk]) -> Result<Found, StartError> {
    let read = |disk: &dyn Disk| {
        let found = read_identity(disk)?;
        Ok::<_, OpenError>((found, begun_volume(disk)?.map(|begun| begun.volume_id), is_migrated(disk)?))
    };
    let answers = ask_each(host, disks, "identity", read).await;
    let mut all = Found { unreadable: (0..disks.len()).collect(), ..Found::default() };
    if answers.len() == disks.len() && answers.iter().all(|(_, read)| read.is_err()) {
        return Err(answers.into_iter().find_map(|(_, read)| read.err()).map_or_else(
            || {
                StartError::Configuration(
                    "the node has no data directory; give one with --data-dir".to_owned(),
                )
            },
            StartError::from,
        ));
    }
    for (at, read) in answers {
        let (found, begun, is_migrated) = match read {
            Ok(read) => read,
            Err(newer @ OpenError::NewerLevel { .. }) => return Err(newer.into()),
            Err(_) => continue,
        };
        all.unreadable.remove(&at);
        let Some(VolumeIdentity { cluster_id, spu_id: found_spu, volume_id }) = found else {
            all.empty.insert(at, begun);
            continue;
        };
        if found_spu != spu_id || all.cluster.is_some_and(|known| known != cluster_id) {
            let foreign = OpenError::ForeignIdentity {
                directory: disks[at].label(),
                found_cluster: cluster_id,
                found_spu,
                volume: volume_id,
            };
            return Err(foreign.into());
        }
        all.cluster = Some(cluster_id);
        all.is_migrated |= is_migrated;
        all.volumes.insert(volume_id);
    }
    Ok(all)
}

/// Returns an error for the first directory that another process uses. The operator must look at that process
/// then, not at the port.
pub(super) async fn in_use(host: &Host, disks: &[SharedDisk]) -> Option<StartError> {
    let is_locked = |disk: &dyn Disk| {
        // A directory without the lock file was never used, and taking the lock would create the file.
        disk.open(LOCK_FILE, OpenMode::Read).is_ok() && matches!(disk.lock(LOCK_FILE), Err(DiskError::Locked))
    };
    let answers = ask_each(host, disks, "lock", is_locked).await;
    let locked = answers.into_iter().find(|(_, locked)| *locked);
    locked.map(|(at, _)| StartError::Locked { directory: disks[at].label() })
}

/// Asks every disk on its own thread, and returns each answer with the index of its disk. Leaves out disks
/// that don't answer in time.
pub(super) async fn ask_each<T: Send + 'static>(
    host: &Host,
    disks: &[SharedDisk],
    name: &str,
    question: impl Fn(&dyn Disk) -> T + Clone + Send + 'static,
) -> Vec<(usize, T)> {
    let mut asked = Vec::new();
    for disk in disks {
        let (tell, told) = oneshot::channel();
        let (disk, question) = (disk.clone(), question.clone());
        host.tasks.spawn_thread(name, move || {
            Box::pin(async move {
                // The receiver is gone if the directory took too long.
                drop(tell.send(question(disk.as_ref())));
            })
        });
        asked.push(told);
    }
    let mut answers = Vec::new();
    for (at, told) in asked.into_iter().enumerate() {
        if let Ok(Ok(answer)) = host.clock.timeout(ANSWER_WAIT_MAX, told).await {
            answers.push((at, answer));
        }
    }
    answers
}
