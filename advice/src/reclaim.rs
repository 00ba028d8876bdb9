//! The records that a reclaim deletes on a volume, and the groups that have not read them.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use plimsoll_client::{Client, GroupError, MetadataImage, Offset, PartitionId, Reason, SpuId, TopicId};
use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::{PlanReclaimResponse, ReclaimOfLog, ReclaimReason};
use serde::Serialize;

use crate::cleaning::LogCleaning;
use crate::holds::Held;
use crate::words::counted;

/// One volume of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chosen {
    pub spu: SpuId,
    pub volume_id: bytes::Bytes,
    pub path: String,
}

#[derive(Serialize)]
pub struct Plan {
    pub spu: u32,
    pub volume: String,
    pub free_bytes: u64,
    pub capacity_bytes: u64,
    /// Space that other files use. No plan can free it. Absent if the node does not report it.
    pub others_bytes: Option<u64>,
    pub segments: u32,
    pub bytes: u64,
    pub inodes: u64,
    /// Wanted space that can't be freed, because nothing more may be deleted.
    pub missing_bytes: u64,
    /// The end of a refusal in words, such as "takes records again with 2GiB more".
    pub recovery: Option<String>,
    pub logs: Vec<Log>,
    /// Estimate of the bytes that cleaning would free. `bytes` does not include them.
    pub cleanable_bytes: u64,
    pub cleanings: Vec<CompactedLog>,
    /// The bytes that no reclaim can free, the largest first.
    pub holds: Vec<Held>,
}

#[derive(Serialize)]
pub struct CompactedLog {
    pub topic: String,
    pub partition: u32,
    pub bytes: u64,
    pub cleaning: LogCleaning,
}

#[derive(Serialize)]
pub struct Log {
    pub topic: String,
    pub partition: u32,
    pub segments: u32,
    pub bytes: u64,
    pub reason: &'static str,
    pub log_start: u64,
    /// Offset of the oldest record that is kept.
    pub log_start_after: u64,
    pub records: u64,
    /// Lowest offset of the groups active in the last 24 hours.
    pub group_floor: Option<u64>,
    /// Records that such a group has not read and would lose.
    pub unread_records: u64,
    /// All groups, active or not, that have not read all of the records to be deleted. Absent if the groups
    /// were not asked.
    pub groups: Option<Vec<Reader>>,
}

/// A group that would lose records.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Reader {
    pub group: String,
    /// Offset at which the group continues.
    pub committed: u64,
    /// Number of existing records that the group has not read and would lose.
    pub unread_records: u64,
}

/// Committed offsets of each group.
pub type Committed = BTreeMap<String, BTreeMap<PartitionId, Offset>>;

/// Number of groups that are asked at the same time.
const GROUPS_AT_ONCE: usize = 8;

pub(crate) async fn committed(client: &Client) -> Result<Committed, GroupError> {
    let groups = client.list_groups().await?.into_iter().map(|group| group.group);
    committed_of(groups.collect(), |group| async move { client.group(group).committed().await }).await
}

/// Asks several groups at the same time. The result is ordered by their names.
async fn committed_of<F: Future<Output = Result<BTreeMap<PartitionId, Offset>, GroupError>>>(
    groups: Vec<String>,
    ask: impl Fn(String) -> F,
) -> Result<Committed, GroupError> {
    let ask = &ask;
    let asked = groups.into_iter().map(|group| async move { (group.clone(), ask(group).await) });
    let (mut answers, mut known) = (stream::iter(asked).buffer_unordered(GROUPS_AT_ONCE), Committed::new());
    while let Some((group, answer)) = answers.next().await {
        match answer {
            Ok(offsets) => drop(known.insert(group, offsets)),
            // The group was deleted meanwhile.
            Err(error) if error.reason() == Some(Reason::UnknownGroup) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(known)
}

/// Asks the groups for their offsets, but only if records would be deleted.
pub async fn committed_for<'a>(
    client: &Client,
    mut answers: impl Iterator<Item = &'a PlanReclaimResponse>,
) -> Result<Committed, GroupError> {
    let loses = |log: &ReclaimOfLog| log.log_start_after > log.log_start_before;
    if !answers.any(|answer| answer.logs.iter().any(loses)) {
        return Ok(Committed::new());
    }
    committed(client).await
}

/// Number of records from offset `floor` on that exist now and would be deleted.
fn lost(log: &ReclaimOfLog, floor: u64) -> u64 {
    log.log_start_after.saturating_sub(floor.max(log.log_start_before))
}

fn readers(log: &ReclaimOfLog, committed: &Committed) -> Vec<Reader> {
    let Ok(topic_id) = TopicId::from_slice(&log.topic_id) else { return Vec::new() };
    let partition = PartitionId { topic_id, index: log.partition };
    let loses = |(group, offsets): (&String, &BTreeMap<PartitionId, Offset>)| {
        let committed = offsets.get(&partition)?.get();
        let unread_records = lost(log, committed);
        (unread_records > 0).then(|| Reader { group: group.clone(), committed, unread_records })
    };
    committed.iter().filter_map(loses).collect()
}

impl CompactedLog {
    pub fn line(&self) -> String {
        format!(
            "{}/{} is compacted and has {}: {}",
            self.topic,
            self.partition,
            ByteSize(self.bytes),
            self.cleaning.in_words
        )
    }
}

impl Plan {
    /// Describes the records that a reclaim deletes.
    pub fn deletes(&self) -> String {
        let records = counted(self.logs.iter().map(|log| log.records).sum::<u64>(), "record");
        let (bytes, segments) = (ByteSize(self.bytes), counted(self.segments, "segment"));
        let replaced = match self.cleanable_bytes {
            0 => String::new(),
            bytes => format!(", and about {} of replaced records,", ByteSize(bytes)),
        };
        let cleanings: String = self.cleanings.iter().map(|log| format!("\n{}", log.line())).collect();
        format!("{records}, {bytes} in {segments}{replaced} on spu {} {}{cleanings}", self.spu, self.volume)
    }

    pub fn new(
        volume: &Chosen,
        plan: PlanReclaimResponse,
        image: &MetadataImage,
        committed: Option<&Committed>,
    ) -> Self {
        let name = |topic_id: &[u8]| {
            let topic = TopicId::from_slice(topic_id).ok().and_then(|id| image.topics.get(&id));
            topic.map_or_else(|| crate::words::hex(topic_id), |topic| topic.name.clone())
        };
        let cleanings = plan.cleanings.iter().map(|log| CompactedLog {
            topic: name(&log.topic_id),
            partition: log.partition,
            bytes: log.bytes,
            cleaning: log.cleaning.unwrap_or_default().into(),
        });
        let cleanings: Vec<CompactedLog> = cleanings.collect();
        let holds = plan.holds.iter().map(|held| Held::new(name(&held.topic_id), held)).collect();
        let logs = plan.logs.into_iter().map(|log| {
            let group_floor = log.group_floor_plus_1.checked_sub(1);
            let reason = match log.reason() {
                ReclaimReason::Unspecified => "unknown",
                ReclaimReason::LeaderLogStart => "leader's log start",
                ReclaimReason::Age => "age",
                ReclaimReason::Size => "size",
                ReclaimReason::Pressure => "pressure",
            };
            Log {
                topic: name(&log.topic_id),
                partition: log.partition,
                segments: log.segments,
                bytes: log.bytes,
                reason,
                log_start: log.log_start_before,
                log_start_after: log.log_start_after,
                records: log.log_start_after.saturating_sub(log.log_start_before),
                unread_records: group_floor.map_or(0, |floor| lost(&log, floor)),
                group_floor,
                groups: committed.map(|committed| readers(&log, committed)),
            }
        });
        Self {
            spu: volume.spu.0,
            volume: volume.path.clone(),
            free_bytes: plan.free_bytes,
            capacity_bytes: plan.capacity_bytes,
            others_bytes: (plan.used_bytes > 0)
                .then(|| plan.capacity_bytes.saturating_sub(plan.free_bytes).saturating_sub(plan.used_bytes)),
            segments: plan.segments,
            bytes: plan.bytes,
            inodes: plan.inodes,
            missing_bytes: plan.missing_bytes,
            recovery: Some(plan.recovery).filter(|words| !words.is_empty()),
            logs: logs.collect(),
            cleanable_bytes: cleanings.iter().map(|log| log.cleaning.cleanable_bytes).sum(),
            cleanings,
            holds,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use plimsoll_client::{ErrorDetail, Host, Refusal};
    use tokio::sync::Barrier;

    use super::*;

    #[tokio::test]
    async fn several_groups_are_asked_at_once_and_told_in_order() {
        let refused = |reason| GroupError::Refused(Refusal::new(ErrorDetail::not_written(reason, "why")));
        let (asked_now, asked_most) = (Cell::new(0), Cell::new(0));
        // No group answers before this many groups are asked.
        let enough = Barrier::new(GROUPS_AT_ONCE);
        let ask = async |group: String| {
            asked_now.set(asked_now.get() + 1);
            asked_most.set(asked_most.get().max(asked_now.get()));
            enough.wait().await;
            asked_now.set(asked_now.get() - 1);
            if group == "3" { Err(refused(Reason::UnknownGroup)) } else { Ok(BTreeMap::new()) }
        };
        let all: Vec<String> = (0..2 * GROUPS_AT_ONCE).map(|name| format!("{name:x}")).collect();
        let committed = committed_of(all.iter().rev().cloned().collect(), ask);
        let committed = Host::real().clock.timeout(Duration::from_secs(60), committed).await;
        let committed = committed.expect("not one after the other").expect("no error");
        let expected = all.iter().filter(|group| *group != "3");
        assert!(committed.keys().eq(expected), "{:?}", committed.keys());
        assert_eq!(asked_most.get(), GROUPS_AT_ONCE);

        let ask = async |_| Err(refused(Reason::InvalidArgument));
        let failed = committed_of(all, ask).await.expect_err("not known");
        assert_eq!(failed.reason(), Some(Reason::InvalidArgument));
    }
}
