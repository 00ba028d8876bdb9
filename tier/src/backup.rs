//! The objects from which a lost cluster comes back, besides its records (`docs/design/recovery.md`).

use std::sync::Arc;

use plimsoll_proto::backup::EPOCHS_SKIPPED;
use plimsoll_proto::ids::{ClusterId, PartitionId, TopicId};
use plimsoll_proto::topic::PARTITIONS_MAX;
use plimsoll_proto::v1::{BackupCatalog, BackupGroups, PartitionInfo, RemoteLog, StoreClaim};
use prost::Message;

use crate::manifest::{sealed, unsealed};
use crate::names::{self, Origin};
use crate::{Claims, Store, StoreError, group_versions, manifests};

const MAGIC: &[u8; 5] = b"PLRB\x01";
/// Versions that stay of the catalog. The older one stands in if the newer one is damaged.
const KEPT: usize = 2;

/// They change while the cluster of a folder runs: within half an interval of its back-up, and within a minute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignsOfLife {
    catalog: Option<String>,
    claim: Option<String>,
}

impl SignsOfLife {
    /// Cluster time of the last catalog.
    pub fn written_ms(&self) -> Option<u64> {
        names::time_ms(self.catalog.as_deref()?)
    }
}

/// Writes the back-up of this cluster, and reads that of any cluster. Callers name the folder from the metadata on which they act,
/// so that old metadata changes nothing in a folder that was just taken over.
pub struct Backups {
    store: Store,
    claims: Arc<Claims>,
}

impl Backups {
    pub(crate) fn new(store: Store, claims: Arc<Claims>) -> Self {
        Self { store, claims }
    }

    /// Writes a catalog that was made at this cluster time. Retries until it works. Cancel safe.
    pub async fn save_catalog(&self, folder: ClusterId, catalog: &BackupCatalog, at_ms: u64) {
        let unneeded = |versions: Vec<String>| versions.into_iter().skip(KEPT).collect();
        self.save(catalogs(folder), catalog, at_ms, unneeded).await;
    }

    /// As [`Self::save_catalog`], for the groups of one offset store. They have no commit from after `at_ms`. Keeps the versions
    /// that a catalog with `complete_ms`, or a later one, may need.
    pub async fn save_groups(
        &self,
        folder: ClusterId,
        index: u32,
        groups: &BackupGroups,
        at_ms: u64,
        complete_ms: u64,
    ) {
        self.save(group_versions::series(folder, index), groups, at_ms, |versions| {
            group_versions::unneeded(versions, complete_ms)
        })
        .await;
    }

    /// Writes an empty version if an offset store has none yet. Otherwise a catalog from before its first version would get
    /// offsets that are newer than its records. Retries until it works. Cancel safe.
    pub async fn begin_groups(&self, folder: ClusterId, index: u32) {
        let series = group_versions::series(folder, index);
        if self.store.persist(|| self.whole_versions(&series)).await.is_empty() {
            self.save(series, &BackupGroups::default(), group_versions::BEFORE_ALL_GROUPS_MS, |_| Vec::new())
                .await;
        }
    }

    async fn save(
        &self,
        folder: String,
        message: &impl Message,
        at_ms: u64,
        unneeded: impl Fn(Vec<String>) -> Vec<String>,
    ) {
        let (store, bytes) = (&self.store, sealed(MAGIC, message));
        // The generation orders the objects of two clusters, whatever their clocks show.
        let name = format!(
            "{folder}/{:012}-{at_ms:015}-{:016x}",
            self.claims.generation(),
            store.host().random.next_u64()
        );
        let write = || async {
            self.claims.confirm().await?;
            store.put(&name, vec![bytes.clone()]).await?;
            store.verify().await
        };
        store.persist(write).await;
        store.persist(|| async { self.claims.delete(&unneeded(self.versions(&folder).await?)).await }).await;
    }

    /// Deletes the catalogs and the groups of this cluster. Retries until it works. Cancel safe.
    pub async fn delete(&self, folder: ClusterId) {
        let folder = format!("{folder}/backup");
        let delete = || async {
            for series in self.store.list_few(&folder).await? {
                self.claims.delete(&self.versions(&series).await?).await?;
            }
            Ok(())
        };
        self.store.persist(delete).await;
    }

    /// As [`Self::delete`], but the catalogs stay.
    pub async fn delete_groups(&self, folder: ClusterId) {
        for index in self.store.persist(|| self.offset_stores(folder)).await {
            let series = group_versions::series(folder, index);
            self.store.persist(|| async { self.claims.delete(&self.versions(&series).await?).await }).await;
        }
    }

    /// The folders that have a catalog.
    ///
    /// # Errors
    /// [`StoreError`]; try again. The same holds for the other calls that read.
    pub async fn folders(&self) -> Result<Vec<ClusterId>, StoreError> {
        let mut found = Vec::new();
        for folder in self.store.folders().await? {
            if !self.whole_versions(&catalogs(folder)).await?.is_empty() {
                found.push(folder);
            }
        }
        Ok(found)
    }

    /// The newest catalog in a folder.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn catalog(&self, folder: ClusterId) -> Result<BackupCatalog, StoreError> {
        Ok(self.first_intact(self.whole_versions(&catalogs(folder)).await?).await?.0)
    }

    /// The offset stores that have groups in a folder.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn offset_stores(&self, folder: ClusterId) -> Result<Vec<u32>, StoreError> {
        let listed = self.store.list_few(&format!("{folder}/backup")).await?;
        Ok(listed.iter().filter_map(|series| group_versions::index_in(series)).collect())
    }

    /// The newest groups of an offset store that are no newer than `records_ms`, or else the oldest ones. Also returns their time.
    /// `None` if the folder has none.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn groups(
        &self,
        folder: ClusterId,
        index: u32,
        records_ms: u64,
    ) -> Result<Option<(BackupGroups, u64)>, StoreError> {
        let versions = self.whole_versions(&group_versions::series(folder, index)).await?;
        if versions.is_empty() {
            // A directory that is not mounted looks empty.
            return self.store.verify().await.map(|()| None);
        }
        let (groups, name) = self.first_intact(group_versions::by_preference(versions, records_ms)).await?;
        Ok(Some((groups, names::time_ms(&name).unwrap_or(0))))
    }

    /// The newest objects that a running cluster writes again and again.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn last_signs(&self, folder: ClusterId) -> Result<SignsOfLife, StoreError> {
        Ok(SignsOfLife {
            catalog: self.versions(&catalogs(folder)).await?.into_iter().next(),
            claim: self.store.list_few(&names::claims(folder)).await?.into_iter().max(),
        })
    }

    /// Number of partitions of a topic that have objects. It may have got more since the catalog.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn partitions(&self, folder: ClusterId, topic: TopicId) -> Result<u32, StoreError> {
        let listed = self.store.list(&format!("{folder}/{topic}")).await?;
        let indexes = listed
            .iter()
            .filter_map(|name| name.strip_prefix(&format!("{folder}/{topic}/"))?.parse::<u32>().ok());
        Ok(indexes.filter(|index| *index < PARTITIONS_MAX).max().map_or(0, |last| last + 1))
    }

    /// Stops all changes of the cluster that holds this folder. Returns the claim that this cluster must commit.
    ///
    /// # Errors
    /// [`StoreError`]. The old cluster may be fenced.
    pub async fn fence(&self, folder: ClusterId) -> Result<StoreClaim, StoreError> {
        self.claims.fence(folder).await
    }

    /// The log of a partition with all uploads since the catalog. It lists only these, so its time does not grow with the log.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn log(
        &self,
        folder: ClusterId,
        partition: PartitionId,
        known: &PartitionInfo,
    ) -> Result<RemoteLog, StoreError> {
        let (folder, mut log) =
            (names::folder(folder, &partition), known.remote.as_deref().cloned().unwrap_or_default());
        let mut later =
            self.store.find(&folder, format!("{folder}/{:012}", log.version + 1), |_| true).await?;
        later.sort_by_cached_key(|name| Origin::of(name));
        // Even a manifest that was never committed lists only committed records, and only objects that exist.
        for name in later.iter().rev().filter(|name| name.ends_with(names::MANIFEST)) {
            let newer = match manifests::read(&self.store, name).await {
                Err(StoreError::Damaged(_)) => None,
                read => read?.log,
            };
            if let Some(newer) = newer {
                log = RemoteLog { start: log.start.max(newer.start), manifest: name.clone(), ..newer };
                break;
            }
        }
        let origins = || later.iter().filter_map(|name| Origin::of(name));
        if let Some(last) = origins().next_back().filter(|last| last.version > log.version + 1) {
            // The last manifest is lost. The first leader misses this one, too, and rebuilds it.
            log.version = last.version;
            log.manifest = last.name(&folder, log.start..log.end, 0, names::MANIFEST);
        }
        if self.store.is_read_only() && !log.manifest.is_empty() {
            log = self.before_missing_manifest(&folder, log).await?;
        }
        let epoch = origins().map(|origin| origin.epoch.0).fold(known.leader_epoch, u32::max);
        Ok(RemoteLog { recovered_epoch: epoch.saturating_add(EPOCHS_SKIPPED), ..log })
    }

    /// The log that is left if the store was copied before the manifest of `log` was written. Without it, a cluster that can't
    /// write would have no records.
    async fn before_missing_manifest(&self, folder: &str, log: RemoteLog) -> Result<RemoteLog, StoreError> {
        match manifests::read(&self.store, &log.manifest).await {
            Err(error) if error.lost_object().is_some() => self.store.verify().await?,
            read => return read.map(|_| log),
        }
        let listed = self
            .store
            .find(folder, String::new(), |name| name.ends_with(names::MANIFEST) && *name != log.manifest)
            .await?;
        let last = listed.into_iter().max_by_key(|name| Origin::of(name));
        let listed_to = last.as_deref().and_then(names::offsets).map_or(0, |offsets| offsets.end);
        Ok(RemoteLog {
            lost_records: log.lost_records.saturating_add(log.end.saturating_sub(listed_to.max(log.start))),
            manifest: last.unwrap_or_else(|| log.manifest.clone()),
            ..log
        })
    }

    async fn first_intact<M: Message + Default>(
        &self,
        names: Vec<String>,
    ) -> Result<(M, String), StoreError> {
        let mut error = StoreError::NotFound("a version of the back-up".to_owned());
        for name in names {
            match unsealed(MAGIC, &self.store.get(&name, None).await?) {
                Some(message) => return Ok((message, name)),
                None => error = self.store.damaged(&name),
            }
        }
        Err(error)
    }

    async fn whole_versions(&self, series: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.versions(series).await?.into_iter().filter(|name| names::is_complete(name)).collect())
    }

    /// The newest comes first.
    async fn versions(&self, series: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.store.list_after(series, "").await?.into_iter().rev().collect())
    }
}

fn catalogs(folder: ClusterId) -> String {
    format!("{folder}/backup/catalog")
}
