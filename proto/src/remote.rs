//! Topics whose old records move to an object store (`docs/rfcs/0041-object-store.md`).

use crate::feature::Feature;
use crate::ids::{Offset, PartitionId};
use crate::image::MetadataImage;
use crate::topic::ConfigError;
use crate::v1::{ErrorDetail, ObjectStoreInfo, Reason, RemoteLog, TopicConfig};

/// Most changes of partitions in one request.
pub const CHANGES_MAX: usize = 256;
/// Longest URL of a store, and longest name of an object.
pub const NAME_BYTES_MAX: usize = 512;
/// Longest name of a manifest. The controllers reserve this much for each tiered partition.
pub const MANIFEST_NAME_BYTES_MAX: usize = 176;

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
    } else if !config.remote_storage && *config != crate::settings::without(Feature::ObjectStore, *config) {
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
    fn remote_storage_stays_on_and_excludes_compaction() {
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
    }
}
