//! The objects from which a lost cluster comes back, besides its records (`docs/rfcs/0058-recovery.md`).

use std::sync::Arc;

use plimsoll_proto::ids::{ClusterId, PartitionId};
use plimsoll_proto::v1::{
    BackupCatalog, BackupGroups, CommitOffsetsRequest, PartitionInfo, RemoteLog, StoreClaim,
};
use prost::Message;

use crate::manifest::{sealed, unsealed};
use crate::names::{self, Origin};
use crate::{Claims, Store, StoreError, manifests};

const MAGIC: &[u8; 5] = b"PLRB\x01";
/// Versions that stay of each object. The older one stands in if the newer one is damaged.
const KEPT: usize = 2;
/// The old cluster may have held elections of which the store knows nothing. Clients refuse an epoch that goes back.
const EPOCHS_SKIPPED: u32 = 1000;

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
        self.save(format!("{folder}/backup/catalog"), catalog, at_ms).await;
    }

    /// As [`Self::save_catalog`], for the groups of one offset store.
    pub async fn save_groups(&self, folder: ClusterId, index: u32, groups: &BackupGroups, at_ms: u64) {
        self.save(format!("{folder}/backup/groups-{index}"), groups, at_ms).await;
    }

    async fn save(&self, folder: String, message: &impl Message, at_ms: u64) {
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
        let tidy = || async {
            self.claims.delete(self.versions(&folder).await?.get(KEPT..).unwrap_or_default()).await
        };
        store.persist(tidy).await;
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

    /// The folders that have a back-up.
    ///
    /// # Errors
    /// [`StoreError`]; try again. The same holds for the other calls that read.
    pub async fn folders(&self) -> Result<Vec<ClusterId>, StoreError> {
        let mut found = Vec::new();
        for folder in self.store.folders().await? {
            let catalogs = self.whole_versions(&format!("{folder}/backup/catalog")).await?;
            found.extend((!catalogs.is_empty()).then_some(folder));
        }
        Ok(found)
    }

    /// The newest catalog in a folder.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn catalog(&self, folder: ClusterId) -> Result<BackupCatalog, StoreError> {
        self.newest(&format!("{folder}/backup/catalog")).await
    }

    /// The newest offsets of all groups in a folder.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn groups(&self, folder: ClusterId) -> Result<Vec<CommitOffsetsRequest>, StoreError> {
        let mut groups = Vec::new();
        for series in self.store.list_few(&format!("{folder}/backup")).await? {
            if series.contains("/groups-") && !self.whole_versions(&series).await?.is_empty() {
                groups.extend(self.newest::<BackupGroups>(&series).await?.groups);
            }
        }
        Ok(groups)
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
        let epoch = origins().map(|origin| origin.epoch.0).fold(known.leader_epoch, u32::max);
        Ok(RemoteLog { recovered_epoch: epoch.saturating_add(EPOCHS_SKIPPED), ..log })
    }

    async fn newest<M: Message + Default>(&self, series: &str) -> Result<M, StoreError> {
        let mut error = StoreError::NotFound(series.to_owned());
        for name in self.whole_versions(series).await? {
            match unsealed(MAGIC, &self.store.get(&name, None).await?) {
                Some(message) => return Ok(message),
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
