//! Finds and deletes the objects that a crash, a deposed leader or a deleted topic has left behind.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{ClusterId, LeaderEpoch, PartitionId, TopicId};
use plimsoll_proto::v1::RemoteLog;
use tokio::sync::Semaphore;

use crate::invariants::{self, JobError};
use crate::manifests::Manifests;
use crate::names::{self, Origin};
use crate::{Claims, Store, Violation};

/// A sweep has all names of its partition in memory.
const SWEEPS_AT_ONCE: usize = 2;

/// The topics in one version of the metadata. A topic that is in neither set keeps its objects.
#[derive(Clone, Debug, Default)]
pub struct TopicIds {
    /// The topics that exist.
    pub live: BTreeSet<TopicId>,
    /// The topics that were deleted.
    pub deleted: BTreeSet<TopicId>,
}

/// Sweeps folders. Clones share the limit of sweeps at a time.
#[derive(Clone)]
pub struct Sweeper {
    store: Store,
    cluster: ClusterId,
    manifests: Arc<Manifests>,
    claims: Arc<Claims>,
    turns: Arc<Semaphore>,
}

impl Sweeper {
    /// Pause before the first sweep after an election or a deletion.
    pub const FIRST_PAUSE: Duration = Duration::from_secs(2);

    /// The pause that follows this one. An upload of a former leader may arrive at any time, but rarely much later.
    pub fn pause_after(pause: Duration) -> Duration {
        (pause * 3).min(Duration::from_secs(24 * 3600))
    }

    pub(crate) fn new(
        store: Store,
        cluster: ClusterId,
        manifests: Arc<Manifests>,
        claims: Arc<Claims>,
    ) -> Self {
        Self { store, cluster, manifests, claims, turns: Arc::new(Semaphore::new(SWEEPS_AT_ONCE)) }
    }

    /// Deletes all objects of the deleted topics, and retries whatever fails. Cancel safe.
    ///
    /// # Errors
    /// [`Violation`]; do not call it again.
    pub async fn deleted_topics(&self, topics: &TopicIds) -> Result<(), Violation> {
        self.store.persist_job(|| self.empty_folders(topics)).await
    }

    async fn empty_folders(&self, topics: &TopicIds) -> Result<(), JobError> {
        self.store.verify().await?;
        for folder in self.list(&self.cluster.to_string()).await? {
            let id = folder.rsplit('/').next().and_then(|id| id.parse::<TopicId>().ok());
            let Some(id) = id.filter(|id| topics.deleted.contains(id)) else { continue };
            invariants::require(!topics.live.contains(&id), || {
                format!("the deleted topic {id} still exists")
            })?;
            for partition in self.list(&folder).await? {
                self.claims.delete(&self.list(&partition).await?).await?;
            }
        }
        Ok(())
    }

    /// Deletes the objects that no manifest will ever list. `committed` returns the log from metadata of any age,
    /// in which this node has been elected for `epoch`.
    pub(crate) async fn partition(
        &self,
        partition: PartitionId,
        epoch: LeaderEpoch,
        committed: impl Fn() -> Option<RemoteLog>,
    ) -> Result<(), JobError> {
        let _turn = self.turns.acquire().await;
        let listed = self.list(&names::folder(self.cluster, &partition)).await?;
        let Some(log) = committed() else { return Ok(()) };
        invariants::none_ahead(Origin { version: log.version, epoch }, &listed)?;
        // An object for the next version stays, even if its epoch is over. A copy of the cluster can't tell it from one
        // that the original has committed.
        let is_over = |name: &String| Origin::of(name).is_some_and(|origin| origin.version <= log.version);
        let mut unused: BTreeSet<String> = listed.into_iter().filter(is_over).collect();
        unused.remove(&log.manifest);
        if unused.is_empty() {
            return Ok(());
        }
        let manifest = self.manifests.of(&log).await?;
        invariants::manifest_of(&log, &manifest)?;
        for entry in &manifest.entries {
            unused.remove(&entry.name);
            // The page of another cluster lists no object of this one.
            if entry.is_page && self.manifests.is_own(&entry.name) {
                let page = self.manifests.named(&entry.name).await?;
                invariants::page_of(entry, &page)?;
                for object in &page.entries {
                    unused.remove(&object.name);
                }
            }
        }
        Ok(self.claims.delete(&Vec::from_iter(unused)).await?)
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, JobError> {
        let mut listed = self.store.list(folder).await?;
        // Some stores list a folder as an object within itself.
        listed.retain(|name| name != folder);
        invariants::within(folder, &listed)?;
        Ok(listed)
    }
}
