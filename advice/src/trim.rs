//! Deletes the oldest records of a topic, and tells before which groups have not read them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_client::{Client, Offset, PartitionId, PartitionTrim, TrimTo};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::access::Resource;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use crate::loss::{Held, Loss};
use crate::place::Place;
use crate::words::counted;
use crate::{ChangeSummary, PlanError};

/// A deletion waits for two fetches of each follower, which is about a second in an idle partition.
const AT_ONCE: usize = 128;

/// The records that a person wants to delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Records {
    Before(Place),
    /// Those that all groups have read.
    Read,
}

pub struct TopicTrim {
    pub topic: String,
    /// Empty for all.
    pub partitions: Vec<u32>,
    pub records: Records,
}

/// The offsets before which a trim deletes. Records that arrive later stay.
pub struct PlannedTrim {
    pub told: ChangeSummary,
    pub trimmed: Trimmed,
    partitions: Vec<PartitionTrim>,
}

/// A trim that was made, or would be.
#[derive(Serialize)]
pub struct Trimmed {
    topic: String,
    partitions: Vec<TrimmedPartition>,
    /// The sizes are estimates.
    loss: Loss,
    /// True if a group that the caller may not see has not read some of the records.
    has_unnamed_reader: bool,
}

#[derive(Serialize)]
struct TrimmedPartition {
    partition: u32,
    log_start: u64,
    log_start_after: u64,
}

impl TopicTrim {
    /// Changes nothing. Waits for a leader no longer than `wait_max`.
    pub async fn plan(
        &self,
        client: &Client,
        host: &Host,
        wait_max: Duration,
    ) -> Result<PlannedTrim, PlanError> {
        let now_ms = host.clock.wall_ms();
        let to = self.target(now_ms);
        let plan =
            client.admin().timeout_at_most(wait_max).plan_trim(&self.topic, &self.partitions, to).await?;
        if matches!(to, TrimTo::Offset(_)) && self.partitions.is_empty() && plan.len() > 1 {
            let why = format!(
                "topic {} has {} partitions, each with its own offsets; name a partition",
                self.topic,
                plan.len()
            );
            return Err(PlanError::Refused(why));
        }
        let mut trimmed = Trimmed::of(&self.topic, &plan);
        if to != TrimTo::Read {
            trimmed.find_readers(client, host, &plan).await;
        }
        let time = match self.records {
            Records::Before(place) => place.understood(now_ms),
            Records::Read => String::new(),
        };
        Ok(PlannedTrim { told: trimmed.summary(to, &time), trimmed, partitions: plan })
    }

    fn target(&self, now_ms: u64) -> TrimTo {
        match self.records {
            Records::Read => TrimTo::Read,
            Records::Before(Place::Latest) => TrimTo::All,
            Records::Before(Place::Offset(offset)) => TrimTo::Offset(offset),
            Records::Before(place @ (Place::Earliest | Place::At(_) | Place::Ago(_))) => {
                place.time_ms(now_ms).map_or(TrimTo::Offset(Offset::ZERO), TrimTo::Time)
            }
        }
    }
}

impl PlannedTrim {
    /// Fails if the caller lacks the permission to make it.
    pub async fn check(&self, client: &Client) -> Result<(), PlanError> {
        Ok(crate::allowed(client, Operation::Delete, Resource::Topic(&self.trimmed.topic)).await?)
    }

    pub async fn make(&self, client: &Client) -> Result<(), PlanError> {
        // An earlier attempt may have deleted the records on the leader alone.
        let wanted = self.partitions.iter().filter(|trim| trim.before.get() > 0);
        let starts = wanted.map(|trim| (trim.partition, trim.before)).collect();
        delete_before(client, starts, &format!("topic {}", self.trimmed.topic)).await
    }
}

/// Goes on with the other partitions after an error, because their disks may need the room. The error names their `owner`.
pub async fn delete_before(
    client: &Client,
    starts: Vec<(PartitionId, Offset)>,
    owner: &str,
) -> Result<(), PlanError> {
    let admin = client.admin();
    let deletions: Vec<_> =
        starts.into_iter().map(|(partition, before)| admin.delete_records(partition, before)).collect();
    let results: Vec<_> = stream::iter(deletions).buffered(AT_ONCE).collect().await;
    let done = results.iter().filter(|result| result.is_ok()).count();
    let all = results.len();
    match results.into_iter().find_map(Result::err) {
        None => Ok(()),
        Some(error) if done == 0 => Err(error.into()),
        Some(error) => {
            Err(PlanError::Partly(format!("trimmed only {done} of {all} partitions of {owner}: {error}")))
        }
    }
}

impl Trimmed {
    fn of(topic: &str, plan: &[PartitionTrim]) -> Self {
        let mut loss = Loss { unread_by_group: Some(BTreeMap::new()), ..Loss::default() };
        for trim in plan {
            let records = trim.ends.high_watermark.saturating_sub(trim.ends.log_start);
            let bytes = trim.ends.bytes + trim.ends.remote.map_or(0, |remote| remote.evicted_bytes);
            let lost_bytes = u128::from(bytes) * u128::from(trim.records()) / u128::from(records.max(1));
            let lost_bytes = saturate::<u64>(lost_bytes);
            loss.lost =
                loss.lost.and(Held { records: trim.records(), bytes: lost_bytes, partitions_unknown: 0 });
            loss.of_records += records;
            loss.of_bytes += bytes;
        }
        let partition = |trim: &PartitionTrim| TrimmedPartition {
            partition: trim.partition.index,
            log_start: trim.ends.log_start,
            log_start_after: trim.before.get(),
        };
        Self {
            topic: topic.to_owned(),
            partitions: plan.iter().map(partition).collect(),
            loss,
            has_unnamed_reader: false,
        }
    }

    async fn find_readers(&mut self, client: &Client, host: &Host, plan: &[PartitionTrim]) {
        let Some(first) = plan.first().filter(|_| self.loss.lost.records > 0) else { return };
        let topic_id = first.partition.topic_id;
        let range = |trim: &PartitionTrim| {
            trim.ends.log_start..trim.before.get().min(trim.ends.records_end.unwrap_or(u64::MAX))
        };
        let deleted: BTreeMap<u32, Range<u64>> =
            plan.iter().map(|trim| (trim.partition.index, range(trim))).collect();
        self.loss.find_readers(client, host, topic_id, &deleted).await;
        self.has_unnamed_reader = self.loss.unread_by_hidden_groups > 0;
    }

    fn summary(&self, to: TrimTo, time: &str) -> ChangeSummary {
        let Loss { lost, of_records, of_bytes, .. } = self.loss;
        let changed = self.partitions.iter().filter(|it| it.log_start_after > it.log_start).count();
        let what = match (changed, to) {
            (0, TrimTo::Read) => format!(
                "topic {}: nothing, because no group reads it, or one has read none of its records",
                self.topic
            ),
            (0, _) => format!("topic {}: nothing, because it has no such records", self.topic),
            _ => format!(
                "topic {} in {changed} of {}",
                self.topic,
                counted(self.partitions.len(), "partition")
            ),
        };
        let deletes = format!(
            "{} of its {} (about {} of {}){}",
            lost.records,
            counted(of_records, "record"),
            ByteSize(lost.bytes),
            ByteSize(of_bytes),
            self.loss.groups_in_words()
        );
        ChangeSummary {
            would: format!("trim {what}{time}"),
            done: format!("trimmed {what}{time}"),
            deletes: (changed > 0).then_some(deletes),
            undo: Vec::new(),
        }
    }
}
