//! Gives the data directories of a cluster that has lost its controllers to the new ones (`docs/design/recovery.md`).
//!
//! The directories get the id of the new cluster, so the node refuses the old controllers from then on.

use plimsoll_host::Host;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::{ClusterId, SpuId};
use plimsoll_storage::fs::{Disk, SharedDisk};
use plimsoll_storage::volume::{LOCK_FILE, change_cluster, read_identity};

use super::error::StartError;
use super::identity::ask_each;
use super::remembered;
use super::settings::SpuSettings;
use crate::control::{Controllers, discover};

/// Does nothing unless a directory belongs to the `former_cluster` of the settings. Waits without limit for a controller then.
/// Safe to repeat.
pub(super) async fn join_new_cluster(
    host: &Host,
    settings: &SpuSettings,
    disks: &[SharedDisk],
) -> Result<(), StartError> {
    let Some(former) = settings.former_cluster.as_ref().and_then(|id| id.parse::<ClusterId>().ok()) else {
        return Ok(());
    };
    let spu = SpuId(settings.id);
    let is_former = move |disk: &dyn Disk| {
        read_identity(disk)
            .ok()
            .flatten()
            .is_some_and(|found| (found.cluster_id, found.spu_id) == (former, spu))
    };
    let answers = ask_each(host, disks, "identity", is_former).await.into_iter();
    let old: Vec<_> = answers.filter(|(_, is_former)| *is_former).map(|(at, _)| disks[at].clone()).collect();
    if old.is_empty() {
        return Ok(());
    }
    tracing::info!(
        "the node has data directories of the former cluster {former}, and asks the controllers for theirs"
    );
    let new = discover(&Controllers::new(host.clone(), settings.controller_addresses()?), None, spu).await;
    if new.cluster_id == former {
        return Ok(());
    }
    new.feature_level
        .require(Feature::Adoption)
        .map_err(|detail| StartError::Configuration(detail.message))?;
    // A recovery that has begun without these logs has placed their partitions elsewhere, so the node would delete them.
    if new.has_topics {
        return Err(StartError::Configuration(format!(
            "the cluster {} has topics, so it can't take over the data directories of cluster {former}; start new controllers on \
             empty directories, or save the records with `plimsoll log export` and empty the directories",
            new.cluster_id
        )));
    }
    for disk in &old {
        let failed = |error| StartError::disk(&disk.label(), error);
        let _lock = disk.lock(LOCK_FILE).map_err(failed)?;
        remembered::forget(disk.as_ref()).map_err(failed)?;
        change_cluster(disk.as_ref(), new.cluster_id)?;
        tracing::warn!(
            volume = disk.label(),
            "the data directory has left cluster {former} for cluster {}",
            new.cluster_id
        );
    }
    Ok(())
}
