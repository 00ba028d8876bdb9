//! The back-up of a running cluster in its object store (`docs/design/recovery.md`). Pure.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::ids::{LeaderEpoch, PartitionId};
use crate::image::MetadataImage;
use crate::remote::{NOTHING, log_of};
use crate::v1::{ErrorDetail, ObjectStoreInfo, Reason, RemoteLog, TopicConfig, TopicDownload};

/// The intervals that a cluster can have.
pub const INTERVAL_MS: RangeInclusive<u64> = 5000..=7 * 24 * 3_600_000;
/// The old cluster may have held elections of which neither the store nor a disk knows. Clients refuse an epoch that goes back.
pub const EPOCHS_SKIPPED: u32 = 1000;

impl ObjectStoreInfo {
    /// True while the cluster turns its clients away, because topics or permissions may be missing.
    pub fn is_recovering(&self) -> bool {
        self.awaits_recovery || !self.recovering_from.is_empty()
    }

    /// True while this partition of `__offsets` may lack groups of the back-up.
    pub fn lacks_groups(&self, index: u32) -> bool {
        self.is_recovering() || self.emptied_stores.contains(&index)
    }

    /// The back-up has everything from before this time. 0 while a node can't use the store, because the objects may be gone.
    pub fn backup_complete_ms(&self) -> u64 {
        self.backup.filter(|_| self.fault.is_none()).map_or(0, |backup| backup.complete_ms)
    }

    /// The interval, if the cluster writes its back-up now. During a recovery it would replace the back-up by a part of it.
    pub fn backs_up_within(&self) -> Option<Duration> {
        let backup = self.backup.filter(|_| !self.is_read_only && self.recovering_from.is_empty())?;
        Some(Duration::from_millis(backup.interval_ms))
    }
}

impl TopicDownload {
    /// Size of all its partitions.
    pub fn total_bytes(&self) -> u64 {
        self.bytes.iter().fold(0, |sum, bytes| bytes.saturating_add(sum))
    }

    /// See [`crate::v1::RecoveryStart::remote_from_bytes`].
    pub fn becomes_remote(&self, remote_from_bytes: u64) -> bool {
        self.can_be_remote && (1..=self.total_bytes()).contains(&remote_from_bytes)
    }
}

/// See [`ObjectStoreInfo::is_recovering`].
pub fn is_recovering(image: &MetadataImage) -> bool {
    image.object_store.as_ref().is_some_and(ObjectStoreInfo::is_recovering)
}

/// The refusal during a recovery. Every client retries it.
pub fn recovering() -> ErrorDetail {
    ErrorDetail::not_written(
        Reason::NoLeader,
        "the cluster serves no client until its recovery from the back-up has ended",
    )
    .retry_after(Duration::from_secs(1))
}

/// True if the store keeps a copy of the topic's records, which no consumer reads.
pub fn is_copied(store: Option<&ObjectStoreInfo>, config: &TopicConfig) -> bool {
    store.is_some_and(|store| store.backup.is_some())
        && !config.remote_storage
        && config.offsets_area_bytes == 0
}

/// True if the store keeps records of the topic, for remote storage or as a copy.
pub fn is_uploaded(store: Option<&ObjectStoreInfo>, config: &TopicConfig) -> bool {
    config.remote_storage || is_copied(store, config)
}

/// The copy of a partition. `None` unless its topic [is copied](is_copied).
pub fn copy_of<'a>(image: &'a MetadataImage, partition: &PartitionId) -> Option<&'a RemoteLog> {
    let store = image.object_store.as_ref()?;
    image.topics.get(&partition.topic_id)?.config.filter(|config| is_copied(Some(store), config))?;
    Some(image.partition(partition)?.remote.as_deref().unwrap_or(&NOTHING))
}

/// The records of a partition in the store, for remote storage or as a copy.
pub fn uploaded_log<'a>(image: &'a MetadataImage, partition: &PartitionId) -> Option<&'a RemoteLog> {
    log_of(image, partition).or_else(|| copy_of(image, partition))
}

/// The latest time of offsets that go with the records of a catalog. Below feature level 15 it has no `records_ms`.
pub fn groups_time_ms(complete_ms: u64, records_ms: u64) -> u64 {
    complete_ms.max(records_ms)
}

/// Adds a leadership to a checksum. The order of the calls does not matter.
pub fn add_leadership(sum: u64, partition: PartitionId, epoch: LeaderEpoch) -> u64 {
    let bytes = [&partition.topic_id.0[..], &partition.index.to_be_bytes(), &epoch.0.to_be_bytes()].concat();
    // The square keeps the same change in two partitions from cancelling out.
    sum.wrapping_add(u64::from(crc32c::crc32c(&bytes)).pow(2) + 1)
}
