//! Counts the records that a deletion would remove, before it happens. No command brings them back.
//!
//! The nodes answer with the code that deletes. Where one does not answer, the count takes the larger loss.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_client::limit_preview::LimitPreview;
use plimsoll_client::{
    AdminError, Client, ListOffsetsResponse, Offset, PartitionId, PartitionInfo, Refusal, SpuId, TopicConfig,
    TopicId, TopicInfo,
};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::access::Resource;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::protection;
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use crate::groups::{self, AT_ONCE};
use crate::reclaim::{Committed, committed};
use crate::words::counted;

/// A full disk may block the groups, and must not delay the deletion that frees it for longer.
const GROUPS_WAIT_MAX: Duration = Duration::from_secs(3);

/// Number of records, and their size in one copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Held {
    pub records: u64,
    pub bytes: u64,
    /// Number of partitions whose leader did not answer. Only their records in the object store are counted.
    pub partitions_unknown: u32,
}

/// All records of a topic, and those that it would lose.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// Upper limit of the loss within a minute, if nobody writes or reads meanwhile.
    #[serde(flatten)]
    pub lost: Held,
    pub of_records: u64,
    pub of_bytes: u64,
    /// The lost records that each group has not read. Absent if the groups did not answer.
    pub unread_by_group: Option<BTreeMap<String, u64>>,
    /// The lost records that groups which the caller may not see have not read, in the partitions where they are furthest behind.
    pub unread_by_hidden_groups: u64,
}

/// Counts the records that a topic would lose with the settings `after`. Without settings, the topic is deleted.
pub async fn loss(client: &Client, host: &Host, topic: &str, after: Option<TopicConfig>) -> Loss {
    let image = client.metadata();
    let Some((info, topic_id)) = image.topic_by_name(topic).zip(client.topic_id(topic)) else {
        return Loss::default();
    };
    let ask = |index| async move {
        let ends = groups::ends(client, host, PartitionId { topic_id, index }).await?;
        let bytes = ends.bytes.saturating_add(ends.remote.map_or(0, |remote| remote.evicted_bytes));
        Some(ListOffsetsResponse { bytes, ..ends })
    };
    let indexes = 0..saturate::<u32>(info.partitions.len());
    let ends: Vec<_> = stream::iter(indexes).map(ask).buffered(AT_ONCE).collect().await;
    let plans = match after {
        Some(after) => LimitPreview::ask(client, info, after, &ends).await,
        None => LimitPreview::default(),
    };
    let (mut loss, mut deleted) = (Loss::default(), BTreeMap::new());
    for (partition, ends) in info.partitions.iter().zip(ends) {
        let (kept_from, bytes) = match ends {
            Some(_) => plans.loss_of(partition),
            None => (u64::MAX, u64::MAX),
        };
        loss.lost.partitions_unknown += u32::from(ends.is_none());
        let Some(ends) = ends.or_else(|| ends_in_store(partition)) else { continue };
        let kept_from = kept_from.min(ends.high_watermark).max(ends.log_start);
        loss.lost.records += kept_from - ends.log_start;
        loss.lost.bytes += if kept_from > ends.log_start { bytes.min(ends.bytes) } else { 0 };
        loss.of_records += ends.high_watermark.saturating_sub(ends.log_start);
        loss.of_bytes += ends.bytes;
        deleted.insert(partition.index, ends.log_start..kept_from.min(ends.records_end.unwrap_or(u64::MAX)));
    }
    loss.find_readers(client, host, topic_id, &deleted).await;
    loss
}

/// Records of a partition that only the object store has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OnlyInStore {
    pub topic: String,
    pub partition: u32,
    pub offsets: std::ops::Range<u64>,
}

/// The uploaded records that the disks lack. If the leader does not answer, all uploaded records of its partition count.
pub async fn only_in_store(client: &Client, host: &Host) -> Vec<OnlyInStore> {
    let image = client.metadata();
    let mut asked = Vec::new();
    for (topic_id, topic) in image.topics.iter() {
        for info in &topic.partitions {
            let Some(log) = info.remote.as_deref().filter(|log| !log.is_empty()) else { continue };
            let partition = PartitionId { topic_id: *topic_id, index: info.index };
            asked.push(async move {
                let end = whole_on_disks_from(client, host, partition, info)
                    .await
                    .map_or(log.end, |from| from.min(log.end));
                OnlyInStore { topic: topic.name.clone(), partition: info.index, offsets: log.start..end }
            });
        }
    }
    let mut found: Vec<OnlyInStore> = stream::iter(asked).buffered(AT_ONCE).collect().await;
    found.retain(|it| !it.offsets.is_empty());
    found
}

/// The offset from which on no replica in sync has evicted a record. Any of them may have to upload the records again.
async fn whole_on_disks_from(
    client: &Client,
    host: &Host,
    partition: PartitionId,
    info: &PartitionInfo,
) -> Option<u64> {
    let Some(of_leader) = groups::ends(client, host, partition).await?.remote else { return Some(0) };
    let mut from = of_leader.local_start;
    for spu in info.in_sync.iter().filter(|spu| **spu != info.leader) {
        let ends = client.node(SpuId(*spu)).offsets(partition).await.ok()?;
        from = from.max(ends.remote?.local_start);
    }
    Some(from)
}

/// The records of a partition in the object store. Without a leader, they may be its only ones.
fn ends_in_store(partition: &PartitionInfo) -> Option<ListOffsetsResponse> {
    let log = partition.remote.as_ref().filter(|log| !log.is_empty())?;
    Some(ListOffsetsResponse {
        log_start: log.start,
        high_watermark: log.end,
        bytes: log.bytes,
        ..Default::default()
    })
}

/// Refuses the deletion of a protected or internal topic as the controllers would, for dry runs.
pub fn check_unprotected(topic: &TopicInfo) -> Result<(), AdminError> {
    crate::create::check_unreserved(&topic.name)?;
    let allowed = protection::allow_deletion(&topic.name, &topic.config.unwrap_or_default());
    allowed.map_err(|detail| AdminError::Refused(Refusal::new(*detail)))
}

/// The groups that have committed in a topic.
pub(crate) struct Readers {
    pub(crate) groups: Committed,
    /// The lowest offset of each partition in which a group that the caller may not see is furthest behind.
    pub(crate) hidden: BTreeMap<PartitionId, Offset>,
}

impl Readers {
    /// `None` if the coordinators do not answer.
    pub(crate) async fn ask(client: &Client, host: &Host, topic_id: TopicId) -> Option<Self> {
        let ask = async {
            let mut groups = committed(client).await.ok()?;
            groups.retain(|_, offsets| offsets.keys().any(|it| it.topic_id == topic_id));
            let mut hidden = BTreeMap::new();
            if crate::allowed(client, Operation::Admin, Resource::Cluster).await.is_err() {
                for (index, lowest) in (0..).zip(client.admin().read_offsets(topic_id).await.ok()?) {
                    if groups.values().all(|offsets| next(offsets, topic_id, index) > lowest) {
                        hidden.insert(PartitionId { topic_id, index }, Offset::new(lowest).ok()?);
                    }
                }
            }
            Some(Self { groups, hidden })
        };
        host.clock.timeout(GROUPS_WAIT_MAX, Box::pin(ask)).await.ok()?
    }
}

/// A group that reads a topic has read nothing of a partition without an offset.
fn next(offsets: &BTreeMap<PartitionId, Offset>, topic_id: TopicId, index: u32) -> u64 {
    offsets.get(&PartitionId { topic_id, index }).map_or(0, |offset| offset.get())
}

/// The deleted offsets of a partition that a group at `next` has not read.
fn unread(gone: &Range<u64>, next: u64) -> u64 {
    gone.end.saturating_sub(next.max(gone.start))
}

impl Loss {
    /// Counts the offsets among the `deleted` ones of each partition that each group has not read.
    pub(crate) async fn find_readers(
        &mut self,
        client: &Client,
        host: &Host,
        topic_id: TopicId,
        deleted: &BTreeMap<u32, Range<u64>>,
    ) {
        if self.lost.records == 0 {
            self.unread_by_group = Some(BTreeMap::new());
            return;
        }
        self.unread_by_group = None;
        let Some(Readers { groups, hidden }) = Readers::ask(client, host, topic_id).await else { return };
        let counted = groups.into_iter().map(|(group, offsets)| {
            let of_partition = |(index, gone): (&u32, _)| unread(gone, next(&offsets, topic_id, *index));
            (group, deleted.iter().map(of_partition).sum::<u64>())
        });
        self.unread_by_group = Some(counted.filter(|(_, records)| *records > 0).collect());
        let of_hidden = hidden.iter().filter_map(|(id, at)| Some(unread(deleted.get(&id.index)?, at.get())));
        self.unread_by_hidden_groups = of_hidden.sum();
    }

    /// The groups that lose records, each after a semicolon.
    pub fn groups_in_words(&self) -> String {
        let Some(groups) = &self.unread_by_group else {
            return "; it is not known which groups lose unread records".to_owned();
        };
        let named =
            groups.iter().map(|(group, records)| format!("; group {group} has not read {records} of them"));
        let hidden = Some(self.unread_by_hidden_groups).filter(|records| *records > 0);
        named
            .chain(
                hidden
                    .map(|records| format!("; groups that you may not see have not read {records} of them")),
            )
            .collect()
    }
}

impl Held {
    /// Sum of both.
    pub fn and(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_add(other.records),
            bytes: self.bytes.saturating_add(other.bytes),
            partitions_unknown: self.partitions_unknown.saturating_add(other.partitions_unknown),
        }
    }
}

impl std::fmt::Display for Held {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, {}", counted(self.records, "record"), ByteSize(self.bytes))?;
        match self.partitions_unknown {
            0 => Ok(()),
            unknown => write!(
                f,
                ", and the records of {} whose leader does not answer",
                counted(unknown, "partition")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_is_not_known_is_told() {
        let text = Held { records: 5, bytes: 2048, partitions_unknown: 1 }.to_string();
        assert_eq!(text, "5 records, 2KiB, and the records of 1 partition whose leader does not answer");
    }
}
