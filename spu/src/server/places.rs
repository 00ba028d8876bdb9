//! Data directories that hold no volume when the node starts: new ones, and those that had a volume before.
//!
//! ```text
//! empty directory -- a known volume was here, and is in no other directory --> missing: not used
//!                 -- nothing was here ---------------------------------------> a new volume
//!                 -- no controller answers ----------------------------------> not used until one does
//! ```
//!
//! An empty directory may be a mount point whose disk is not mounted. Data written there would be hidden once
//! the disk is back. So the node first asks the cluster which volume was there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::{Host, Task};
use plimsoll_proto::feature::{FeatureLevel, OlderServer};
use plimsoll_proto::ids::{ClusterId, SpuId, VolumeId};
use plimsoll_proto::v1;
use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::fs::{Disk, SharedDisk};
use plimsoll_storage::volume::{VolumeIdentity, begun_volume, read_identity};
use tokio::sync::watch;

use super::identity::Found;
use crate::control::{Controllers, Discovered, discover};
use crate::runtime::MissingVolume;

/// Longest time for which the other volumes wait until a controller answers about an empty directory.
const WORD_WAIT_MAX: Duration = Duration::from_secs(3);
/// Pause between two checks of an unused directory.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The data directories, by what the node does with them.
pub(super) struct Places {
    pub(super) cluster_id: ClusterId,
    /// Directories to open. New ones become volumes.
    pub(super) open: Vec<SharedDisk>,
    /// Empty directories that had a volume before.
    pub(super) missing: Vec<MissingVolume>,
    /// Empty directories for which no controller has answered.
    pub(super) unknown: Vec<SharedDisk>,
}

impl Places {
    /// Asks the controllers about empty directories. Waits without limit if no directory shows that the cluster is at a
    /// level that this release runs at: opening a directory raises its level. Cancel safe.
    pub(super) async fn ask(
        host: &Host,
        controllers: &Controllers,
        spu: SpuId,
        disks: &[SharedDisk],
        found: &Found,
    ) -> Result<Self, OlderServer> {
        let (cluster_id, told) = match found.cluster.filter(|_| found.is_migrated) {
            None => {
                let told = discover(controllers, found.cluster, spu).await;
                // A controller of this release does not answer before it has raised the level.
                if told.feature_level < FeatureLevel::OLDEST {
                    return Err(OlderServer { server: "the leading controller".to_owned() });
                }
                if found.cluster.is_some() {
                    tracing::info!(
                        "the node raises its data directories to feature level {}",
                        told.feature_level
                    );
                }
                (told.cluster_id, Some(told))
            }
            Some(known) if found.empty.is_empty() => (known, None),
            Some(known) => {
                let asked = discover(controllers, Some(known), spu);
                (known, host.clock.timeout(WORD_WAIT_MAX, asked).await.ok())
            }
        };
        let mut places = Self { cluster_id, open: Vec::new(), missing: Vec::new(), unknown: Vec::new() };
        let mut elsewhere = found.volumes.clone();
        for (at, disk) in disks.iter().enumerate() {
            let disk = disk.clone();
            match (found.empty.get(&at), &told) {
                (None, _) => places.open.push(disk),
                (Some(_), None) => places.unknown.push(disk),
                (Some(begun), Some(Discovered { volumes, .. })) => {
                    let was_there = was_at(&disk.label(), volumes, &elsewhere);
                    // A former run began this volume here and stored nothing in it. So it is not missing.
                    match was_there.filter(|id| Some(*id) != *begun) {
                        Some(id) => {
                            elsewhere.insert(id);
                            places.missing.push(MissingVolume { id, disk });
                        }
                        None => places.open.push(disk),
                    }
                }
            }
        }
        Ok(places)
    }

    /// Logs once which directories are not used, and the remedy.
    pub(super) fn tell(&self, spu: SpuId) {
        for missing in &self.missing {
            tracing::error!(
                volume = missing.disk.label(), id = %missing.id,
                "the data directory of a volume is empty, so the node does not use it; mount its disk, or, if the disk was replaced, run: plimsoll disk replace --spu {spu}"
            );
        }
        for disk in &self.unknown {
            tracing::warn!(
                directory = disk.label(),
                "the node does not use an empty data directory until a controller says whether it had a volume"
            );
        }
    }
}

/// The volume that was at `path` last and is in none of the other directories.
fn was_at(path: &str, volumes: &[v1::VolumeInfo], elsewhere: &BTreeSet<VolumeId>) -> Option<VolumeId> {
    let there = volumes.iter().filter(|volume| Path::new(&volume.path) == Path::new(path));
    let lost = there.filter_map(|volume| {
        let id = VolumeId::from_slice(&volume.volume_id).ok().filter(|id| !elsewhere.contains(id))?;
        // Of several volumes, take the one that was in use last. The others failed before it was created.
        Some((volume.state() != v1::VolumeState::Failed, volume.since_index, id))
    });
    lost.max().map(|(_, _, id)| id)
}

/// Watches the directories that this run of the node does not use.
pub(super) struct Lookout {
    changed: watch::Receiver<bool>,
    _asking: Option<Task>,
}

/// An unused directory.
struct Unused {
    path: PathBuf,
    disk: SharedDisk,
    /// The volume that was there, if known.
    was: Option<VolumeId>,
}

impl Lookout {
    /// Starts to watch. `opened` are the volumes in use; `unreadable` are directories that could not be read
    /// at the start.
    pub(super) fn start(
        host: &Host,
        controllers: &Controllers,
        spu: SpuId,
        places: Places,
        unreadable: Vec<SharedDisk>,
        opened: BTreeSet<VolumeId>,
    ) -> Self {
        let (change, changed) = watch::channel(false);
        let (change, opened) = (Arc::new(change), Arc::new(opened));
        let Places { cluster_id, missing, unknown, .. } = places;
        let asking = (!unknown.is_empty()).then(|| {
            let (controllers, change) = (controllers.clone(), Arc::clone(&change));
            host.tasks.spawn("empty directories", async move {
                discover(&controllers, Some(cluster_id), spu).await;
                change.send_replace(true);
            })
        });
        let missing = missing.into_iter().map(|missing| (missing.disk, Some(missing.id)));
        let others = unknown.into_iter().chain(unreadable).map(|disk| (disk, None));
        for (disk, was) in missing.chain(others) {
            let (host_of_thread, change, opened) = (host.clone(), Arc::clone(&change), Arc::clone(&opened));
            let unused = Unused { path: disk.label().into(), disk, was };
            // Each directory has its own thread, so that a hung mount does not delay the others.
            host.tasks.spawn_thread("empty directory", move || {
                Box::pin(async move {
                    let ours = |found: VolumeIdentity| {
                        (found.cluster_id, found.spu_id) == (cluster_id, spu)
                            && !opened.contains(&found.volume_id)
                    };
                    while !change.is_closed() && !unused.volume().is_some_and(ours) {
                        host_of_thread.clock.sleep(LOOK_EVERY).await;
                    }
                    change.send_replace(true);
                })
            });
        }
        Self { changed, _asking: asking }
    }

    /// Waits until a restart of the node would use a directory that this run does not use. Cancel safe.
    pub(super) async fn changed(&self) {
        if self.changed.clone().wait_for(|changed| *changed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Unused {
    /// The volume that is in the directory now.
    fn volume(&self) -> Option<VolumeIdentity> {
        // A disk that was mounted since is visible by its path, but not through the old handle.
        match RealDisk::open_existing(&self.path) {
            Ok(now) => self.volume_on(&now),
            Err(_) => self.volume_on(self.disk.as_ref()),
        }
    }

    fn volume_on(&self, disk: &dyn Disk) -> Option<VolumeIdentity> {
        // After an error, the next look decides.
        let begun = || begun_volume(disk).ok().flatten().filter(|begun| Some(begun.volume_id) == self.was);
        read_identity(disk).ok().flatten().or_else(begun)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_directory_is_the_place_of_the_volume_that_was_there_last() {
        let volume = |id: u8, path: &str, state: v1::VolumeState, since_index| v1::VolumeInfo {
            volume_id: vec![id; 16].into(),
            path: path.to_owned(),
            state: state.into(),
            since_index,
            ..Default::default()
        };
        let (writable, failed) = (v1::VolumeState::Writable, v1::VolumeState::Failed);
        let known = [
            volume(1, "/a", failed, 9),
            volume(2, "/a/", writable, 3),
            volume(3, "/b", failed, 7),
            volume(4, "/b", failed, 8),
            volume(5, "/c", writable, 1),
        ];
        for (path, elsewhere, expected) in [
            ("/a", &[][..], Some(2)),
            ("/a/", &[], Some(2)),
            ("/a", &[2], Some(1)),
            ("/b", &[], Some(4)),
            // The volume's disk is at another path by now.
            ("/c", &[5], None),
            ("/d", &[], None),
        ] {
            let elsewhere = elsewhere.iter().map(|id| VolumeId([*id; 16])).collect();
            let found = was_at(path, &known, &elsewhere);
            assert_eq!(found, expected.map(|id| VolumeId([id; 16])), "{path} {elsewhere:?}");
        }
    }
}
