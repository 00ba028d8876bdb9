//! Tells a consumer of many partitions which of them to read again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll_proto::ids::{PartitionId, VolumeId};

use super::NodeHandle;
use crate::runtime::messages::watcher::Watcher;
use crate::runtime::messages::work::Work;

/// A set of partitions whose committed records are watched. Dropping it ends the watch.
#[derive(Debug, Default)]
pub struct Subscription {
    watcher: Arc<Watcher>,
}

impl Subscription {
    /// Adds and removes partitions. A read that begins afterwards misses no change. Add the partitions again after each change
    /// of the metadata, because they may have moved to another volume.
    ///
    /// Returns false if a volume is too busy. The subscription is then incomplete, and must be dropped.
    pub fn change(&self, node: &NodeHandle, added: &[PartitionId], removed: &[PartitionId]) -> bool {
        let mut by_volume = BTreeMap::<VolumeId, [Vec<PartitionId>; 2]>::new();
        for (at, partitions) in [added, removed].into_iter().enumerate() {
            for partition in partitions {
                if let Some(worker) = node.volume_of(partition) {
                    by_volume.entry(worker.id).or_default()[at].push(*partition);
                }
            }
        }
        by_volume.into_iter().all(|(volume, [added, removed])| {
            let work = Work::Subscribe { watcher: Arc::downgrade(&self.watcher), added, removed };
            node.workers().get(&volume).is_some_and(|worker| worker.work.try_send(work).is_ok())
        })
    }

    /// Returns the partitions whose high watermark, log start or role has changed since the last call.
    pub fn take_changed(&self) -> BTreeSet<PartitionId> {
        self.watcher.take()
    }

    /// Waits until a partition may have changed. Cancel safe.
    pub async fn changed(&self) {
        self.watcher.woken().await;
    }
}
