//! Topics whose old records move to an object store (`docs/design/object-store.md`).

use crate::ids::{ClusterId, Offset, PartitionId};
use crate::image::MetadataImage;
use crate::topic::{ConfigError, KafkaSettings};
use crate::v1::{ErrorDetail, ObjectStoreInfo, Reason, RemoteLog, TopicConfig};

/// Most changes of partitions in one request.
pub const CHANGES_MAX: usize = 256;
/// Longest URL of a store, and longest name of an object.
pub const NAME_BYTES_MAX: usize = 512;
/// Longest name of a manifest. The controllers reserve this much for each tiered partition.
pub const MANIFEST_NAME_BYTES_MAX: usize = 176;

/// Most topics that a volume asks to spill in one heartbeat.
pub const SPILLING_TOPICS_MAX: usize = 16;

/// The state of a partition before its first upload.
pub static NOTHING: RemoteLog = RemoteLog {
    start: 0,
    end: 0,
    last_epoch: 0,
    version: 0,
    manifest: String::new(),
    listed_from: 0,
    bytes: 0,
    max_timestamp_ms: 0,
    first_bytes: 0,
    first_appended_ms: 0,
    lost_records: 0,
    dropped_to: 0,
    recovered_epoch: 0,
};

impl RemoteLog {
    /// True if the object store has no record of the partition.
    pub fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// First offset of the partition.
    pub fn start_offset(&self) -> Offset {
        Offset::new(self.start).unwrap_or(Offset::MAX)
    }

    /// First offset that the manifest lists. After a trim, the back-up keeps it below `start` for a while.
    pub fn listed_start(&self) -> u64 {
        if self.manifest.is_empty() { self.start } else { self.listed_from.min(self.start) }
    }

    /// Each record before this offset is uploaded or deleted, so no disk needs to keep it.
    pub fn covered_to(&self) -> Offset {
        Offset::new(self.start.max(self.end)).unwrap_or(Offset::MAX)
    }
}

/// The uploaded part of a partition. `None` unless its topic has `remote_storage`.
pub fn log_of<'a>(image: &'a MetadataImage, partition: &PartitionId) -> Option<&'a RemoteLog> {
    image.topics.get(&partition.topic_id)?.config.filter(|config| config.remote_storage)?;
    Some(image.partition(partition)?.remote.as_deref().unwrap_or(&NOTHING))
}

/// The folder of the store in which a cluster writes and deletes.
pub fn own_folder(image: &MetadataImage) -> ClusterId {
    let taken_over = image.object_store.as_ref().and_then(|store| ClusterId::from_slice(&store.folder).ok());
    taken_over.unwrap_or(image.cluster_id)
}

/// The configuration without remote storage, and without the settings that need it.
pub fn turned_off(mut config: TopicConfig) -> TopicConfig {
    crate::settings::table::FOR_REMOTE_STORAGE.iter().for_each(|setting| setting.clear(&mut config));
    TopicConfig { uploads_paused: false, ..config }
}

/// True if a filling disk may turn remote storage on. A Kafka client that has turned it off by name has opted out.
pub fn may_spill(config: &TopicConfig, kafka: &KafkaSettings) -> bool {
    use crate::settings::table::{REMOTE_STORAGE, UPLOADS_PAUSED};
    let opts_out = config.never_spills
        || config.keeps_unread
        || REMOTE_STORAGE.given_in(kafka) == Some(0)
        || UPLOADS_PAUSED.given_in(kafka) == Some(1);
    let can =
        config.offsets_area_bytes == 0 && check(&TopicConfig { remote_storage: true, ..*config }).is_ok();
    can && !opts_out && !config.remote_storage
}

/// Checks that a cluster with this store can have a topic with this configuration.
///
/// # Errors
/// `INVALID_ARGUMENT`, with the setting that the nodes need.
pub fn allow(store: Option<&ObjectStoreInfo>, config: &TopicConfig) -> Result<(), Box<ErrorDetail>> {
    if !config.remote_storage || store.is_some() {
        return Ok(());
    }
    let why = "remote storage needs an object store, but no storage node has reached one; \
               give every node the setting object_store, and check it with `plimsoll doctor`";
    Err(Box::new(ErrorDetail::not_written(Reason::InvalidArgument, why)))
}

pub(crate) fn check(config: &TopicConfig) -> Result<(), ConfigError> {
    if config.remote_storage && (config.needs_keys || crate::compaction::is_cleaned(config)) {
        Err(ConfigError::CompactWithRemote)
    } else if !config.remote_storage && *config != turned_off(*config) {
        Err(ConfigError::LocalWithoutRemote)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::{altered, with_defaults};
    use crate::v1::{AlterTopicRequest, CleanupPolicy};

    #[test]
    fn remote_storage_ends_only_with_consent_and_excludes_compaction() {
        let plain = with_defaults(TopicConfig::default(), 1).expect("the defaults");
        let nothing = AlterTopicRequest::default;
        let turn = |on| AlterTopicRequest { remote_storage: Some(on), ..nothing() };
        let compact = AlterTopicRequest { cleanup_policy: Some(CleanupPolicy::Compact.into()), ..nothing() };
        let local = AlterTopicRequest { local_retention_ms: Some(1), ..nothing() };
        let tiered = altered(&plain, &turn(true)).expect("any other topic may opt in");
        let compacted = altered(&plain, &compact).expect("a local topic may be compacted");

        assert_eq!(altered(&tiered, &turn(false)), Err(ConfigError::RemoteStays));
        assert_eq!(altered(&tiered, &compact), Err(ConfigError::CompactWithRemote));
        assert_eq!(altered(&compacted, &turn(true)), Err(ConfigError::CompactWithRemote));
        assert_eq!(altered(&plain, &local), Err(ConfigError::LocalWithoutRemote));
        assert_eq!(altered(&tiered, &local).map(|config| config.local_retention_ms), Ok(1));
        let paused = TopicConfig { uploads_paused: true, local_retention_ms: 1, ..tiered };
        assert_eq!(altered(&paused, &AlterTopicRequest { deletes_evicted: true, ..turn(false) }), Ok(plain));

        let opted_out = TopicConfig { never_spills: true, ..plain };
        let spilling = [plain, tiered, compacted, opted_out].map(|it| may_spill(&it, &KafkaSettings::new()));
        assert_eq!(spilling, [true, false, false, false]);
        assert!(!may_spill(&plain, &[("remote.storage.enable".to_owned(), "false".to_owned())].into()));
    }
}
