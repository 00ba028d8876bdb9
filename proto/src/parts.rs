//! Splits messages that grow with the cluster into parts. So the size of a message does not depend on the
//! number of partitions or replicas.
//!
//! ```text
//!   update = part (more) | part (more) | part         in order, on one stream; applied when the last one is there
//! ```
//! A client that does not ask for parts gets one whole message, as in earlier versions.

use prost::Message as _;
use tonic::{Status, Streaming};

use crate::v1;

/// A part is complete when it has this size in bytes. The last item may exceed it.
pub const PART_BYTES: usize = 1 << 20;
/// Largest number of partitions in one item of a topic. Even with the largest number of replicas, this is
/// less than 2 MB.
const PARTITIONS_MAX: usize = 1000;
/// Largest number of replicas in one part of a registration. This is less than 2 MB.
const REPLICAS_MAX: usize = 20_000;
/// Largest message that a server accepts by default, in bytes.
const WHOLE_BYTES_MAX: usize = 4 << 20;

/// Splits an update into parts. A small update stays whole.
pub fn cut_update(mut update: v1::MetadataUpdate) -> Vec<v1::MetadataUpdate> {
    let spus = std::mem::take(&mut update.spus);
    let topics = std::mem::take(&mut update.topics);
    let removed = std::mem::take(&mut update.removed_topic_ids);
    let deleted = std::mem::take(&mut update.deleted_topic_ids);
    let uploads = std::mem::take(&mut update.uploads);
    // Only the first part has quotas, settings, users and permissions.
    let (quotas, settings) = (update.quotas.take(), update.settings.take());
    let access = std::mem::take(&mut update.access);
    let bytes = access.as_ref().map_or(0, |access| access.encoded_len());
    let bytes = bytes + quotas.as_ref().map_or(0, |quotas| quotas.encoded_len());
    let bytes = bytes + settings.as_ref().map_or(0, |settings| settings.encoded_len());
    let part = v1::MetadataUpdate { access, quotas, settings, ..update.clone() };
    let mut parts = UpdateCutter { done: Vec::new(), bytes, part, head: update };
    for spu in spus {
        parts.with(spu.encoded_len()).spus.push(spu);
    }
    for topic in topics.into_iter().flat_map(cut_topic) {
        parts.with(topic.encoded_len()).topics.push(topic);
    }
    for upload in uploads {
        parts.with(upload.encoded_len()).uploads.push(upload);
    }
    for id in removed {
        parts.with(id.len()).removed_topic_ids.push(id);
    }
    for id in deleted {
        parts.with(id.len()).deleted_topic_ids.push(id);
    }
    let UpdateCutter { mut done, part, .. } = parts;
    done.push(part);
    done
}

struct UpdateCutter {
    done: Vec<v1::MetadataUpdate>,
    bytes: usize,
    part: v1::MetadataUpdate,
    /// The fields that every part repeats. Contains no items.
    head: v1::MetadataUpdate,
}

impl UpdateCutter {
    /// Returns the part for an item of this size. Starts a new part if the current one is complete.
    fn with(&mut self, bytes: usize) -> &mut v1::MetadataUpdate {
        if self.bytes >= PART_BYTES {
            let full = std::mem::replace(&mut self.part, self.head.clone());
            self.done.push(v1::MetadataUpdate { more: true, ..full });
            self.bytes = 0;
        }
        self.bytes += bytes;
        &mut self.part
    }
}

/// Splits a topic with many partitions. The topic then appears several times, each time with some of its
/// partitions.
fn cut_topic(mut topic: v1::TopicInfo) -> Vec<v1::TopicInfo> {
    if topic.partitions.len() <= PARTITIONS_MAX {
        return vec![topic];
    }
    let mut left = std::mem::take(&mut topic.partitions);
    let mut pieces = Vec::new();
    while !left.is_empty() {
        let rest = left.split_off(left.len().min(PARTITIONS_MAX));
        pieces.push(v1::TopicInfo { partitions: std::mem::replace(&mut left, rest), ..topic.clone() });
    }
    pieces
}

/// The updates of a metadata watch, with their parts joined.
#[derive(Debug)]
pub struct Updates {
    stream: Streaming<v1::MetadataUpdate>,
    begun: Option<v1::MetadataUpdate>,
}

impl Updates {
    /// Wraps the response stream of a watch.
    pub fn new(stream: Streaming<v1::MetadataUpdate>) -> Self {
        Self { stream, begun: None }
    }

    /// Returns the next update, or `None` when the watch has ended. Cancel safe.
    ///
    /// # Errors
    /// The error of the transport. The watch has ended.
    pub async fn message(&mut self) -> Result<Option<v1::MetadataUpdate>, Status> {
        while let Some(part) = self.stream.message().await? {
            if let Some(whole) = join(&mut self.begun, part) {
                return Ok(Some(whole));
            }
        }
        Ok(None)
    }
}

/// Adds a part to the earlier ones. Returns the whole update after its last part.
fn join(begun: &mut Option<v1::MetadataUpdate>, mut part: v1::MetadataUpdate) -> Option<v1::MetadataUpdate> {
    let more = part.more;
    // One part may contain the same topic several times.
    let topics = std::mem::take(&mut part.topics);
    let mut whole = match begun.take() {
        None => part,
        Some(mut whole) => {
            whole.spus.extend(part.spus);
            whole.uploads.extend(part.uploads);
            whole.removed_topic_ids.extend(part.removed_topic_ids);
            whole.deleted_topic_ids.extend(part.deleted_topic_ids);
            whole
        }
    };
    for topic in topics {
        match whole.topics.last_mut().filter(|last| last.topic_id == topic.topic_id) {
            Some(last) => last.partitions.extend(topic.partitions),
            None => whole.topics.push(topic),
        }
    }
    if more {
        *begun = Some(whole);
        return None;
    }
    whole.more = false;
    Some(whole)
}

/// Splits a registration into parts. The first part has all fields, and as many replicas as fit. A
/// registration that fits into one message stays whole, because earlier controllers accept no parts.
pub fn cut_registration(mut request: v1::RegisterRequest) -> Vec<v1::RegisterRequest> {
    // Other messages bring these figures. With them, a registration that an earlier controller takes whole could need parts.
    for replica in &mut request.replicas {
        (replica.freeable_bytes, replica.known_epoch, replica.area_bytes) = (0, 0, 0);
        replica.first_appended_ms = None;
    }
    if request.encoded_len() <= WHOLE_BYTES_MAX {
        return vec![request];
    }
    let mut left = request.replicas.split_off(request.replicas.len().min(REPLICAS_MAX));
    let mut parts = vec![request];
    while !left.is_empty() {
        let rest = left.split_off(left.len().min(REPLICAS_MAX));
        let replicas = std::mem::replace(&mut left, rest);
        parts.push(v1::RegisterRequest { replicas, ..v1::RegisterRequest::default() });
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The largest possible partition.
    fn partition(index: u32) -> v1::PartitionInfo {
        let replica = v1::ReplicaAssignment { spu_id: u32::MAX, volume_id: vec![1; 16].into() };
        let replicas = vec![replica; 16];
        let reassignment =
            v1::Reassignment { to: replicas.clone(), from: replicas.clone(), ..Default::default() };
        v1::PartitionInfo { index, replicas, reassignment: Some(reassignment), ..Default::default() }
    }

    fn update(topics: &[(u8, u32)], ids: usize) -> v1::MetadataUpdate {
        let topic = |(id, partitions): &(u8, u32)| v1::TopicInfo {
            topic_id: vec![*id; 16].into(),
            partitions: (0..*partitions).map(partition).collect(),
            ..Default::default()
        };
        v1::MetadataUpdate {
            cluster_id: vec![7; 16].into(),
            version: 9,
            full: true,
            digest: 5,
            spus: (1..=ids).map(|_| v1::SpuInfo { spu_id: 1, ..Default::default() }).collect(),
            topics: topics.iter().map(topic).collect(),
            removed_topic_ids: vec![vec![1; 16].into(); ids],
            deleted_topic_ids: vec![vec![2; 16].into(); ids],
            ..Default::default()
        }
    }

    #[test]
    fn an_update_comes_in_small_parts_and_is_whole_again() {
        for (topics, ids, parts) in [
            (vec![], 0, 1),
            (vec![(1, 0), (2, 3)], 2, 1),
            (vec![(1, 4096), (2, 0), (3, 1001), (4, 4096)], 100_000, 13),
        ] {
            let whole = update(&topics, ids);
            let cut = cut_update(whole.clone());
            assert_eq!(cut.len(), parts, "{topics:?}");
            for part in &cut {
                assert!(part.encoded_len() < 4 << 20, "{}", part.encoded_len());
                assert_eq!((part.version, part.cluster_id.len()), (9, 16), "each says what it is of");
            }
            let mut begun = None;
            let mut joined: Vec<_> = cut.into_iter().filter_map(|part| join(&mut begun, part)).collect();
            assert_eq!(joined.len(), 1);
            assert!(joined.pop().as_ref() == Some(&whole), "{topics:?}");
        }
    }

    #[test]
    fn users_and_permissions_come_once() {
        let access = Some(v1::Access { since_index: 4, ..Default::default() });
        let whole = v1::MetadataUpdate { access: access.clone(), ..update(&[(1, 4096), (2, 4096)], 0) };
        let cut = cut_update(whole.clone());
        assert!(cut.len() > 1 && cut[0].access == access);
        assert!(cut[1..].iter().all(|part| part.access.is_none()));
        let mut begun = None;
        let joined: Vec<_> = cut.into_iter().filter_map(|part| join(&mut begun, part)).collect();
        assert!(joined == [whole]);
    }

    #[test]
    fn a_registration_comes_in_small_parts() {
        let replica = v1::ReplicaReport {
            freeable_bytes: u64::MAX,
            known_epoch: u32::MAX,
            area_bytes: u64::MAX,
            first_appended_ms: Some(u64::MAX),
            topic_id: vec![1; 16].into(),
            partition: u32::MAX,
            last_epoch: u32::MAX,
            log_end: u64::MAX,
            high_watermark: u64::MAX,
            cache_lost: true,
            lost_end: true,
            is_damaged: true,
            volume_id: vec![1; 16].into(),
            bytes: u64::MAX,
        };
        for (replicas, parts) in [(0, 1), (45_000, 1), (120_000, 6)] {
            let request = v1::RegisterRequest {
                spu_id: 3,
                replicas: vec![replica.clone(); replicas],
                ..Default::default()
            };
            let cut = cut_registration(request);
            assert_eq!((cut.len(), cut[0].spu_id), (parts, 3));
            assert!(cut.iter().all(|part| part.encoded_len() <= 4 << 20));
            assert_eq!(cut.iter().map(|part| part.replicas.len()).sum::<usize>(), replicas);
        }
    }
}
