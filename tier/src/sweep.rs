//! Finds and deletes the objects that a crash, a deposed leader or a deleted topic has left behind.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{ClusterId, LeaderEpoch, PartitionId, TopicId};
use plimsoll_proto::v1::RemoteLog;
use tokio::sync::Semaphore;

use crate::manifests::Manifests;
use crate::names::{self, Origin};
use crate::{Store, StoreError};

/// A sweep has all names of its partition in memory.
const SWEEPS_AT_ONCE: usize = 2;

/// Sweeps folders. Clones share the limit of sweeps at a time.
#[derive(Clone)]
pub struct Sweeper {
    store: Store,
    cluster: ClusterId,
    manifests: Arc<Manifests>,
    turns: Arc<Semaphore>,
}

impl Sweeper {
    /// Pause before the first sweep after an election or a deletion.
    pub const FIRST_PAUSE: Duration = Duration::from_secs(2);

    /// The pause that follows this one. An upload of a former leader may arrive at any time, but rarely much later.
    pub fn pause_after(pause: Duration) -> Duration {
        (pause * 3).min(Duration::from_secs(24 * 3600))
    }

    pub(crate) fn new(store: Store, cluster: ClusterId, manifests: Arc<Manifests>) -> Self {
        Self { store, cluster, manifests, turns: Arc::new(Semaphore::new(SWEEPS_AT_ONCE)) }
    }

    /// Deletes all objects of the topics that `is_deleted` names. A topic that the metadata just does not know must keep them.
    ///
    /// # Errors
    /// [`StoreError`]; call it again.
    pub async fn deleted_topics(&self, is_deleted: impl Fn(TopicId) -> bool) -> Result<(), StoreError> {
        self.store.verify().await?;
        for topic in self.store.list(&self.cluster.to_string()).await? {
            if topic.rsplit('/').next().and_then(|id| id.parse().ok()).is_some_and(&is_deleted) {
                for partition in self.store.list(&topic).await? {
                    self.store.delete(&self.store.list(&partition).await?).await?;
                }
            }
        }
        Ok(())
    }

    /// Deletes the objects that no manifest will ever list. `committed` returns the log and the leader epoch from one version
    /// of the metadata, of any age.
    pub(crate) async fn partition(
        &self,
        partition: PartitionId,
        committed: impl Fn() -> Option<(RemoteLog, LeaderEpoch)>,
    ) -> Result<(), StoreError> {
        let _turn = self.turns.acquire().await;
        let listed = self.store.list(&names::folder(self.cluster, &partition)).await?;
        let Some((log, epoch)) = committed() else { return Ok(()) };
        let present = Origin { version: log.version, epoch };
        let is_over = |name: &String| Origin::of(name).is_some_and(|origin| origin.is_over(present));
        let mut unused: BTreeSet<String> = listed.into_iter().filter(is_over).collect();
        unused.remove(&log.manifest);
        if unused.is_empty() {
            return Ok(());
        }
        let manifest = self.manifests.of(&log).await?;
        for entry in &manifest.entries {
            unused.remove(&entry.name);
            if entry.is_page {
                for object in &self.manifests.named(&entry.name).await?.entries {
                    unused.remove(&object.name);
                }
            }
        }
        self.store.delete(&Vec::from_iter(unused)).await
    }
}
