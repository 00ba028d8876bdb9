//! Deletes the oldest records of a topic. The calls go to the leaders of its partitions, and need no free space.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, CleanupPolicy, ErrorDetail, Reason};
use plimsoll_proto::{compaction, protection};

use crate::admin::Admin;
use crate::connections::ANSWER_MAX;
use crate::error::{AdminError, LastCause};
use crate::refusal::{Outcome, Refusal};
use crate::services::{Attempt, SpuService};

/// Number of partitions that are asked at the same time.
const AT_ONCE: usize = 32;
const PAUSE: Duration = Duration::from_millis(100);

/// The records that a trim deletes.
///
/// ```
/// use plimsoll_client::TrimTo;
///
/// let before_2027 = TrimTo::Time(1_798_761_600_000);
/// assert_ne!(before_2027, TrimTo::All);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimTo {
    /// Those before this offset.
    Offset(Offset),
    /// Those before the first record that has this time or a later one, in milliseconds since 1970.
    Time(i64),
    /// Those that all groups have read. None if no group reads the topic.
    Read,
    /// All that are committed.
    All,
}

/// The trim of one partition. Created by [`Admin::plan_trim`].
///
/// ```no_run
/// use plimsoll_client::{Client, TrimTo};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// for trim in client.admin().plan_trim("flights", &[], TrimTo::Read).await? {
///     println!("partition {} loses {} records", trim.partition.index, trim.records());
///     client.admin().delete_records(trim.partition, trim.before).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionTrim {
    /// The partition.
    pub partition: PartitionId,
    /// The first offset that stays.
    pub before: Offset,
    /// The offsets and the size of the partition when the plan was made.
    pub ends: v1::ListOffsetsResponse,
}

impl PartitionTrim {
    /// Number of offsets that the trim deletes.
    pub fn records(&self) -> u64 {
        self.before.get().saturating_sub(self.ends.log_start)
    }
}

impl Admin {
    /// Finds the records that a trim deletes in these partitions of a topic, or in all if `partitions` is empty. Changes
    /// nothing: pass the result to [`Admin::delete_records`].
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC`, `UNKNOWN_PARTITION`, `TOPIC_PROTECTED`; `INVALID_ARGUMENT` for a topic that is only compacted, and
    /// for an offset beyond the end. [`AdminError::TimedOut`] if a leader does not answer.
    pub async fn plan_trim(
        &self,
        topic: &str,
        partitions: &[u32],
        to: TrimTo,
    ) -> Result<Vec<PartitionTrim>, AdminError> {
        let (topic_id, count) =
            self.trimmable(topic).map_err(|detail| AdminError::Refused(Refusal::new(*detail)))?;
        if let Some(wrong) = partitions.iter().find(|index| **index >= count) {
            return Err(refused(
                Reason::UnknownPartition,
                format!("partition {wrong} does not exist; topic '{topic}' has {count}"),
            ));
        }
        let read = if to == TrimTo::Read { self.read_offsets(topic_id).await? } else { Vec::new() };
        let plan = |index: u32| {
            let read_to = usize::try_from(index).ok().and_then(|index| read.get(index)).copied();
            self.plan_partition(PartitionId { topic_id, index }, to, read_to.unwrap_or(0))
        };
        let chosen = (0..count).filter(|index| partitions.is_empty() || partitions.contains(index));
        stream::iter(chosen.map(plan).collect::<Vec<_>>()).buffered(AT_ONCE).try_collect().await
    }

    /// Deletes the records of a partition before an offset, and returns its new first offset when all in-sync replicas have
    /// synced it. A repeated call changes nothing.
    ///
    /// # Errors
    /// `TOPIC_PROTECTED`; `INVALID_ARGUMENT` for a topic that is only compacted. [`AdminError::TimedOut`] if the partition
    /// has no leader, has not reached the offset, or an in-sync replica does not answer.
    pub async fn delete_records(&self, partition: PartitionId, before: Offset) -> Result<Offset, AdminError> {
        let request = v1::DeleteRecordsRequest {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            before: before.get(),
        };
        let ask = |mut spu: SpuService| -> Attempt<'static, _> {
            let request = request.clone();
            Box::pin(async move { spu.delete_records(request).await })
        };
        let answer = self.ask_leader(partition, Outcome::Unknown, ask).await?;
        Offset::new(answer.log_start).map_err(|error| AdminError::Malformed(error.to_string()))
    }

    /// For each partition of a topic, the first offset that some group has not read. Groups that the caller may not see count,
    /// too. Empty if no group reads the topic.
    ///
    /// # Errors
    /// [`AdminError::TimedOut`] if a coordinator of groups does not answer.
    pub async fn read_offsets(&self, topic_id: TopicId) -> Result<Vec<u64>, AdminError> {
        let request = v1::ListReadOffsetsRequest { topic_id: topic_id.to_bytes() };
        let image = self.client.metadata();
        let partitions = image.topics.get(&topic_id).into_iter().flat_map(|topic| &topic.partitions);
        let index = partitions.filter(|info| !image.is_down(info)).map(|info| info.index).next().unwrap_or(0);
        let ask = |mut spu: SpuService| -> Attempt<'static, _> {
            let request = request.clone();
            Box::pin(async move { spu.list_read_offsets(request).await })
        };
        Ok(self.ask_leader(PartitionId { topic_id, index }, Outcome::NotWritten, ask).await?.offsets)
    }

    /// The id of a topic and its number of partitions, unless its leaders would refuse a trim.
    fn trimmable(&self, name: &str) -> Result<(TopicId, u32), Box<ErrorDetail>> {
        let image = self.client.metadata();
        let unknown =
            || ErrorDetail::not_written(Reason::UnknownTopic, format!("topic '{name}' does not exist"));
        let (topic, id) = image.topic_by_name(name).zip(self.client.topic_id(name)).ok_or_else(unknown)?;
        let config = topic.config.unwrap_or_default();
        protection::allow_deletion(name, &config)?;
        topic.require_own("delete its records")?;
        if config.offsets_area_bytes > 0 {
            return Err(ErrorDetail::not_written(
                Reason::InvalidTopic,
                "the system deletes the records of its own topics",
            )
            .into());
        }
        if compaction::policy(&config) == CleanupPolicy::Compact {
            return Err(ErrorDetail::not_written(Reason::InvalidArgument, compaction::NOT_TRIMMED).into());
        }
        Ok((id, saturate::<u32>(topic.partitions.len())))
    }

    async fn plan_partition(
        &self,
        partition: PartitionId,
        to: TrimTo,
        read_to: u64,
    ) -> Result<PartitionTrim, AdminError> {
        let request = v1::ListOffsetsRequest {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            timestamp_ms: if let TrimTo::Time(ms) = to { Some(ms) } else { None },
            ..Default::default()
        };
        let ask = |mut spu: SpuService| -> Attempt<'static, _> {
            let request = request.clone();
            Box::pin(async move { spu.list_offsets(request).await })
        };
        let ends = self.ask_leader(partition, Outcome::NotWritten, ask).await?;
        let before = match to {
            TrimTo::Offset(offset) if offset.get() > ends.high_watermark => {
                let why = format!(
                    "offset {offset} is beyond the end of partition {}, which is {}",
                    partition.index, ends.high_watermark
                );
                return Err(refused(Reason::InvalidArgument, why));
            }
            TrimTo::Offset(offset) => offset.get(),
            TrimTo::Time(_) => ends.offset_at_timestamp.unwrap_or(ends.high_watermark),
            TrimTo::Read => read_to,
            TrimTo::All => ends.high_watermark,
        };
        let before = Offset::new(before.min(ends.high_watermark).max(ends.log_start));
        Ok(PartitionTrim {
            partition,
            before: before.map_err(|error| AdminError::Malformed(error.to_string()))?,
            ends,
        })
    }

    /// Asks the leader of a partition until it answers or refuses for good. `outcome` is that of a call that times out.
    async fn ask_leader<T>(
        &self,
        partition: PartitionId,
        outcome: Outcome,
        ask: impl Fn(SpuService) -> Attempt<'static, T>,
    ) -> Result<T, AdminError> {
        let clock = &self.client.shared.host.clock;
        let deadline = clock.now().saturating_add(self.timeout);
        loop {
            let mut last = LastCause::NoLeader;
            let image = self.client.metadata();
            let leader = SpuId(image.partition(&partition).map_or(0, |info| info.leader));
            if let Some(address) = image.address(leader)
                && let Ok(spu) = self.client.shared.connections.spu(address)
            {
                last = match clock.timeout(ANSWER_MAX, ask(spu)).await {
                    Ok(Ok(answer)) => return Ok(answer.into_inner()),
                    Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
                        return Err(refused(
                            Reason::UnsupportedProtocol,
                            format!("storage node {leader} is too old for this call"),
                        ));
                    }
                    Ok(Err(status)) => match ErrorDetail::from_status(&status).map(Refusal::new) {
                        Some(refusal) if !refusal.is_retryable() => return Err(AdminError::Refused(refusal)),
                        Some(_) | None => LastCause::of_status(leader, address, &status),
                    },
                    Err(_) => LastCause::Unanswered { spu: leader },
                };
            }
            if clock.now() >= deadline {
                return Err(AdminError::TimedOut { waited: self.timeout, outcome, last: Some(last) });
            }
            clock.sleep(PAUSE).await;
        }
    }
}

fn refused(reason: Reason, why: String) -> AdminError {
    AdminError::Refused(Refusal::new(ErrorDetail::not_written(reason, why)))
}
