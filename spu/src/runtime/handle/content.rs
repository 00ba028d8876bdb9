//! Decompression within the memory of a node.

use bytes::Bytes;
use plimsoll_host::memory::{SMALL_CONTENT_BYTES, Share};
use plimsoll_proto::batch::{
    BatchError, BatchHeader, CheckedBatch, Compression, Limits, TopicRules, iter_batches,
};

use super::NodeHandle;

/// A batch does not tell the size of its content. So its check begins with little memory, and begins again with more.
const CONTENT_STEPS: [usize; 2] = [SMALL_CONTENT_BYTES, 16 << 20];

impl NodeHandle {
    /// As [`CheckedBatch::for_topic`], but waits for the memory that this takes. Cancel safe.
    ///
    /// # Errors
    /// As [`CheckedBatch::for_topic`]. [`BatchError::BeyondMemory`] if the batch does not fit into the parts of this node.
    pub async fn check(&self, batch: &Bytes, rules: TopicRules) -> Result<CheckedBatch, BatchError> {
        let header = BatchHeader::parse(batch)?;
        let limit = self.memory().batch_bytes_max;
        if header.size_bytes > limit && header.size_bytes <= rules.batch_bytes_max {
            return Err(BatchError::BeyondMemory { bytes: header.size_bytes, limit: limit as u64 });
        }
        // Another compression may make the batch larger.
        let rules = TopicRules { batch_bytes_max: rules.batch_bytes_max.min(limit), ..rules };
        let is_plain = [Some(header.compression), rules.compression]
            .iter()
            .flatten()
            .all(|codec| *codec == Compression::None);
        if is_plain || header.size_bytes > rules.batch_bytes_max {
            return CheckedBatch::for_topic(batch.clone(), rules);
        }
        let decompression = &self.memory().decompression;
        for bytes in CONTENT_STEPS.into_iter().filter(|bytes| *bytes > batch.len()) {
            let _content = decompression.take(bytes).await;
            match CheckedBatch::for_topic_within(batch.clone(), rules, bytes) {
                Err(BatchError::TooLarge { .. }) => {}
                checked => return checked,
            }
        }
        let _content = decompression.take(Limits::CLIENT.plain_bytes_max).await;
        CheckedBatch::for_topic(batch.clone(), rules)
    }

    /// Waits for the memory to look into these batches, one at a time. `None` if they need none. Cancel safe.
    pub async fn admit_content(&self, batches: &Bytes) -> Option<Share> {
        iter_batches(batches)
            .map_while(Result::ok)
            .find(|(header, _)| header.compression != Compression::None)?;
        Some(self.memory().decompression.take(Limits::CLIENT.plain_bytes_max).await)
    }
}
