//! Finds and deletes the objects that a crash, a deposed leader or a deleted topic has left behind. Also finds those that are missing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{ClusterId, LeaderEpoch, PartitionId, TopicId};
use plimsoll_proto::v1::RemoteLog;
use tokio::sync::Semaphore;

use crate::invariants::{self, JobError};
use crate::manifests::Manifests;
use crate::names::{self, Origin};
use crate::store::LISTED_MAX;
use crate::{Claims, Store, Violation};

/// A sweep has one part of a listing in memory.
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
        for folder in self.list(&self.store.folder_of(self.cluster).to_string()).await? {
            let id = folder.rsplit('/').next().and_then(|id| id.parse::<TopicId>().ok());
            let Some(id) = id.filter(|id| topics.deleted.contains(id)) else { continue };
            invariants::require(!topics.live.contains(&id), || {
                format!("the deleted topic {id} still exists")
            })?;
            for partition in self.list(&folder).await? {
                let mut after = Some(String::new());
                while let Some(from) = after {
                    let listed = self.store.list_after(&partition, &from).await?;
                    invariants::within(&partition, &listed)?;
                    self.claims.delete(&listed).await?;
                    after = listed.get(LISTED_MAX - 1).cloned();
                }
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
    ) -> Result<(), Violation> {
        let folder = names::folder(self.store.folder_of(self.cluster), &partition);
        let mut after = Some(String::new());
        while let Some(from) = after {
            after = self.store.persist_job(|| self.part(&folder, &from, epoch, &committed)).await?;
        }
        Ok(())
    }

    /// Sweeps one part of the listing. Returns its last name if more may follow.
    async fn part(
        &self,
        folder: &str,
        after: &str,
        epoch: LeaderEpoch,
        committed: impl Fn() -> Option<RemoteLog>,
    ) -> Result<Option<String>, JobError> {
        let _turn = self.turns.acquire().await;
        let Some(before) = committed() else { return Ok(None) };
        let listed = self.store.list_after(folder, after).await?;
        invariants::within(folder, &listed)?;
        let Some(log) = committed() else { return Ok(None) };
        invariants::none_ahead(Origin { version: log.version, epoch }, &listed)?;
        let last = listed.get(LISTED_MAX - 1).cloned();
        let offsets = offsets_of_part(after, &listed);
        // An object for the next version stays, even if its epoch is over. A copy of the cluster can't tell it from one
        // that the original has committed.
        let is_of = |log: &RemoteLog, name: &str| {
            Origin::of(name).is_some_and(|origin| origin.version <= log.version)
        };
        let is_expected = |name: &String| {
            **name > *after && last.as_ref().is_none_or(|last| name <= last) && is_of(&before, name)
        };
        let mut unused: BTreeSet<String> = listed.into_iter().filter(|name| is_of(&log, name)).collect();
        if !unused.remove(&log.manifest) && is_expected(&log.manifest) {
            self.manifests.suspects.add(&log.manifest);
        }
        // The lists of another cluster have no object of this one.
        let mut open = Vec::new();
        if !self.manifests.is_inherited(&log) {
            let manifest = self.manifests.of(&log).await?;
            invariants::manifest_of(&log, &manifest)?;
            open.clone_from(&manifest.entries);
        }
        while let Some(entry) = open.pop() {
            let is_there = unused.remove(&entry.name);
            let mut is_suspect = !is_there && is_expected(&entry.name) && entry.to() > log.start;
            if entry.is_page && self.manifests.is_own(&entry.name) && names::overlaps(&entry.name, &offsets) {
                let page = self.manifests.named(&entry.name).await?;
                invariants::page_of(&entry, &page)?;
                open.extend(page.entries.iter().cloned());
            } else if !entry.is_page && entry.has_lost() {
                // An object with lost offsets may be one that somebody has put back.
                let count = unused.len();
                unused.retain(|name| {
                    !(name.ends_with(names::RECORDS) && names::overlaps(name, &entry.offsets()))
                });
                is_suspect = is_there || unused.len() < count;
            }
            if is_suspect {
                self.manifests.suspects.add(&entry.name);
            }
        }
        self.claims.delete(&Vec::from_iter(unused)).await?;
        Ok(last)
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, JobError> {
        let mut listed = self.store.list(folder).await?;
        // Some stores list a folder as an object within itself.
        listed.retain(|name| name != folder);
        invariants::within(folder, &listed)?;
        Ok(listed)
    }
}

/// The offsets of the objects in a part of a listing, and of those that are missing between the parts.
fn offsets_of_part(after: &str, listed: &[String]) -> std::ops::Range<u64> {
    let all =
        listed.iter().filter(|name| !name.ends_with(names::MANIFEST)).filter_map(|name| names::offsets(name));
    let from = names::offsets(after).map_or(0, |before| before.start);
    let to = if listed.len() < LISTED_MAX { u64::MAX } else { 0 };
    all.fold(from..to, |all, next| all.start.min(next.start)..all.end.max(next.end))
}
