//! `plimsoll disk plan` and `plimsoll disk reclaim`.

use std::collections::BTreeMap;

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_client::{Client, GroupError, MetadataImage, NodeError, Offset, PartitionId, Reason, TopicId};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::{PlanReclaimResponse, ReclaimOfLog, ReclaimReason};
use serde::Serialize;

use super::{Chosen, VolumeArgs, chosen};
use crate::change::{Change, ChangeArgs};
use crate::commands::topic::cleanup::LogCleaning;
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{ShowArgs, print, say, table};

#[derive(Debug, Args)]
pub(super) struct PlanArgs {
    /// Shows only this storage node
    #[arg(long)]
    spu: Option<u32>,
    /// Shows only this volume, by its path or the beginning of its id
    #[arg(long, value_name = "PATH|ID")]
    volume: Option<String>,
    /// Plans as under disk pressure, until this much is free on each volume; without it, plans only retention
    #[arg(long, value_name = "SIZE")]
    target_free: Option<ByteSize>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(super) struct ReclaimArgs {
    #[command(flatten)]
    volume: VolumeArgs,
    /// Deletes until this much is free; only topics with --on-pressure trim lose unexpired records
    #[arg(long, value_name = "SIZE")]
    target_free: ByteSize,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Plans {
    volumes: Vec<Plan>,
}

#[derive(Serialize)]
struct Plan {
    spu: u32,
    volume: String,
    free_bytes: u64,
    capacity_bytes: u64,
    /// Space that other files use. No plan can free it. Absent if the node does not report it.
    others_bytes: Option<u64>,
    segments: u32,
    bytes: u64,
    inodes: u64,
    /// Wanted space that can't be freed, because nothing more may be deleted.
    missing_bytes: u64,
    logs: Vec<Log>,
    /// Estimate of the bytes that cleaning would free. `bytes` does not include them.
    cleanable_bytes: u64,
    cleanings: Vec<CompactedLog>,
}

#[derive(Serialize)]
struct CompactedLog {
    topic: String,
    partition: u32,
    bytes: u64,
    cleaning: LogCleaning,
}

#[derive(Serialize)]
struct Log {
    topic: String,
    partition: u32,
    segments: u32,
    bytes: u64,
    reason: &'static str,
    log_start: u64,
    /// Offset of the oldest record that is kept.
    log_start_after: u64,
    records: u64,
    /// Lowest offset of the groups active in the last 24 hours.
    group_floor: Option<u64>,
    /// Records that such a group has not read and would lose.
    unread_records: u64,
    /// All groups, active or not, that have not read all of the records to be deleted. Absent if the groups
    /// were not asked.
    groups: Option<Vec<Reader>>,
}

/// A group that would lose records.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Reader {
    group: String,
    /// Offset at which the group continues.
    committed: u64,
    /// Number of existing records that the group has not read and would lose.
    unread_records: u64,
}

/// Committed offsets of each group.
type Committed = BTreeMap<String, BTreeMap<PartitionId, Offset>>;

/// Number of groups that are asked at the same time.
const GROUPS_AT_ONCE: usize = 8;

async fn committed(client: &Client) -> Result<Committed, GroupError> {
    let groups = client.list_groups().await?.into_iter().map(|group| group.group);
    committed_of(groups, async |group| client.group(group).committed().await).await
}

/// Asks several groups at the same time. The result is ordered by their names.
async fn committed_of(
    groups: impl IntoIterator<Item = String>,
    ask: impl AsyncFn(String) -> Result<BTreeMap<PartitionId, Offset>, GroupError>,
) -> Result<Committed, GroupError> {
    let ask = &ask;
    let asked = groups.into_iter().map(|group| async move {
        match ask(group.clone()).await {
            Ok(offsets) => Ok(Some((group, offsets))),
            // The group was deleted meanwhile.
            Err(error) if error.reason() == Some(Reason::UnknownGroup) => Ok(None),
            Err(error) => Err(error),
        }
    });
    let known = stream::iter(asked).buffer_unordered(GROUPS_AT_ONCE);
    known.try_filter_map(async |known| Ok(known)).try_collect().await
}

/// Asks the groups for their offsets, but only if records would be deleted. An error is only reported,
/// because the plan is useful without the groups.
async fn committed_for<'a>(
    client: &Client,
    mut answers: impl Iterator<Item = &'a PlanReclaimResponse>,
) -> Option<Committed> {
    let loses = |log: &ReclaimOfLog| log.log_start_after > log.log_start_before;
    if !answers.any(|answer| answer.logs.iter().any(loses)) {
        return Some(Committed::new());
    }
    let told =
        |error: GroupError| say(format!("plimsoll: can't find out which groups would lose records: {error}"));
    committed(client).await.map_err(told).ok()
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

/// If other files use more than this part of the capacity (one tenth), the plan mentions them.
const OTHERS_PART: u64 = 10;

impl CompactedLog {
    fn line(&self) -> String {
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
    fn deletes(&self) -> String {
        let records = self.logs.iter().map(|log| log.records).sum::<u64>();
        let (bytes, segments) = (ByteSize(self.bytes), self.segments);
        let replaced = match self.cleanable_bytes {
            0 => String::new(),
            bytes => format!(", and about {} of replaced records,", ByteSize(bytes)),
        };
        let cleanings: String = self.cleanings.iter().map(|log| format!("\n{}", log.line())).collect();
        format!(
            "{records} records, {bytes} in {segments} segments{replaced} on spu {} {}{cleanings}",
            self.spu, self.volume
        )
    }

    fn new(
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
            logs: logs.collect(),
            cleanable_bytes: cleanings.iter().map(|log| log.cleaning.cleanable_bytes).sum(),
            cleanings,
        }
    }

    fn text(&self) -> String {
        let mut text = format!(
            "spu {} {}: {} of {} free; {} in {} segments would be deleted",
            self.spu,
            self.volume,
            ByteSize(self.free_bytes),
            ByteSize(self.capacity_bytes),
            ByteSize(self.bytes),
            self.segments
        );
        if self.missing_bytes > 0 {
            let missing = ByteSize(self.missing_bytes);
            text.push_str(&format!("; the target needs {missing} more, but nothing else may be deleted"));
        }
        text.push('\n');
        if let Some(others) = self.others_bytes.filter(|bytes| *bytes > self.capacity_bytes / OTHERS_PART) {
            text.push_str(&format!(
                "other files take {} there: Plimsoll can't delete them; find them on that host with `du -xh`\n",
                ByteSize(others)
            ));
        }
        if !self.logs.is_empty() {
            let rows: Vec<Vec<String>> = self
                .logs
                .iter()
                .map(|log| {
                    vec![
                        format!("{}/{}", log.topic, log.partition),
                        log.segments.to_string(),
                        ByteSize(log.bytes).to_string(),
                        log.reason.to_owned(),
                        log.log_start.to_string(),
                        log.log_start_after.to_string(),
                        log.records.to_string(),
                        log.unread_records.to_string(),
                    ]
                })
                .collect();
            let header = [
                "partition",
                "segments",
                "bytes",
                "why",
                "oldest now",
                "oldest kept",
                "records",
                "unread by groups",
            ];
            text.push_str(&table(&header, &rows));
        }
        text.extend(self.cleanings.iter().map(|log| log.line() + "\n"));
        text.push_str(&self.readers_table());
        text
    }

    /// Table of the groups that would lose records.
    fn readers_table(&self) -> String {
        let mut rows = Vec::new();
        for log in &self.logs {
            for reader in log.groups.iter().flatten() {
                rows.push(vec![
                    reader.group.clone(),
                    format!("{}/{}", log.topic, log.partition),
                    reader.committed.to_string(),
                    reader.unread_records.to_string(),
                ]);
            }
        }
        if rows.is_empty() {
            return String::new();
        }
        let header = ["group", "partition", "committed", "unread records to delete"];
        format!("\n{}", table(&header, &rows))
    }
}

pub(super) async fn plan(args: PlanArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let image = client.metadata();
    let target = args.target_free.map_or(0, |size| size.0);
    let mut answers = Vec::new();
    let mut last = None;
    for volume in chosen(&image, args.spu, args.volume.as_deref())? {
        match client.node(volume.spu).plan_reclaim(volume.volume_id.clone(), target).await {
            Ok(answer) => answers.push((volume, answer)),
            Err(error) => {
                say(format!("plimsoll: {error}"));
                last = Some(error);
            }
        }
    }
    let committed = committed_for(&client, answers.iter().map(|(_, answer)| answer)).await;
    let plan = |(volume, answer)| Plan::new(&volume, answer, &image, committed.as_ref());
    let plans = Plans { volumes: answers.into_iter().map(plan).collect() };
    print(args.show, &plans, |plans| plans.volumes.iter().map(Plan::text).collect::<Vec<_>>().join("\n"))?;
    // Each error was reported above, and the other plans were printed.
    last.map_or(Ok(()), |error| Err(Failure { message: String::new(), ..Failure::from(error) }))
}

pub(super) async fn reclaim(args: ReclaimArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let image = client.metadata();
    let volume = args.volume.choose(&image)?;
    let node = client.node(volume.spu);
    let target = args.target_free.0;
    let plan = match args.change.dry_run {
        true => {
            let planned = node.plan_reclaim(volume.volume_id.clone(), target).await?;
            let committed = committed_for(&client, std::iter::once(&planned)).await;
            Plan::new(&volume, planned, &image, committed.as_ref())
        }
        // The deletion must not wait for consumer groups: the full disk may be blocking them.
        false => {
            if args.change.output.for_people() {
                let planned = node.plan_reclaim(volume.volume_id.clone(), target).await?;
                let plan = Plan::new(&volume, planned, &image, None);
                say(format!("deleting {}", plan.deletes()));
            }
            let begun = node.reclaim(volume.volume_id.clone(), target).await?;
            Plan::new(&volume, begun, &image, None)
        }
    };
    let (what, missing) = (plan.deletes(), plan.missing_bytes);
    Change::with(args.change, format!("delete {what}"), format!("began to delete {what}"), plan)
        .print(args.change)?;
    if missing == 0 {
        return Ok(());
    }
    let why = format!(
        "{} are missing until {} are free, but nothing else may be deleted\nsee `plimsoll disk plan --spu {}`; shorten retention, delete a topic, or make room",
        ByteSize(missing),
        ByteSize(target),
        volume.spu.0
    );
    Err(Failure::new(Code::DiskFull, why))
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        let code = match &error {
            NodeError::Unknown(_) => Code::NotFound,
            NodeError::Unreachable { .. } => Code::NoConnection,
            NodeError::Refused { .. } => Code::Failed,
        };
        let remedy = match &error {
            NodeError::Unknown(_) => "\nlist the storage nodes with `plimsoll spu list`",
            NodeError::Unreachable { .. } => "\ncheck its state with `plimsoll cluster status`",
            NodeError::Refused { .. } => "",
        };
        Self::new(code, format!("{error}{remedy}"))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use plimsoll_client::{ErrorDetail, Refusal, SpuId};
    use tokio::sync::Barrier;

    use super::*;

    /// A plan that deletes the records from 100 up to 150, exclusive. The lowest group is at `floor`.
    fn plan(floor: u64, groups: &[(&str, u64)]) -> Plan {
        let topic_id = TopicId([7; 16]);
        let log = ReclaimOfLog {
            topic_id: topic_id.to_bytes(),
            log_start_before: 100,
            log_start_after: 150,
            group_floor_plus_1: floor + 1,
            ..Default::default()
        };
        let other = PartitionId { topic_id, index: 1 };
        let offset = |offset| Offset::new(offset).expect("in range");
        let committed = groups.iter().map(|(group, at)| {
            let here = PartitionId { topic_id, index: 0 };
            ((*group).to_owned(), BTreeMap::from([(here, offset(*at)), (other, offset(0))]))
        });
        let volume = Chosen { spu: SpuId(1), volume_id: bytes::Bytes::new(), path: "/a".to_owned() };
        let answer = PlanReclaimResponse { logs: vec![log], ..Default::default() };
        Plan::new(&volume, answer, &MetadataImage::empty(), Some(&committed.collect()))
    }

    #[test]
    fn what_was_trimmed_before_is_not_lost_again() {
        for (floor, unread) in [(0, 50), (100, 50), (120, 30), (150, 0), (900, 0)] {
            assert_eq!(plan(floor, &[]).logs[0].unread_records, unread, "floor {floor}");
        }
    }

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
        let committed = committed_of(all.iter().rev().cloned(), ask);
        let committed = Host::real().clock.timeout(Duration::from_secs(60), committed).await;
        let committed = committed.expect("not one after the other").expect("no error");
        let expected = all.iter().filter(|group| *group != "3");
        assert!(committed.keys().eq(expected), "{:?}", committed.keys());
        assert_eq!(asked_most.get(), GROUPS_AT_ONCE);

        let ask = async |_| Err(refused(Reason::InvalidArgument));
        let failed = committed_of(all, ask).await.expect_err("not known");
        assert_eq!(failed.reason(), Some(Reason::InvalidArgument));
    }

    #[test]
    fn what_others_take_is_said_to_be_theirs() {
        let volume = Chosen { spu: SpuId(1), volume_id: bytes::Bytes::new(), path: "/a".to_owned() };
        let answer = |used_bytes| PlanReclaimResponse {
            capacity_bytes: 100 << 20,
            free_bytes: 5 << 20,
            used_bytes,
            ..Default::default()
        };
        let text = |used| Plan::new(&volume, answer(used), &MetadataImage::empty(), None).text();
        assert!(text(15 << 20).contains("other files take 80MiB"), "{}", text(15 << 20));
        // Few bytes of others, and a node that does not report its own bytes.
        for used in [90 << 20, 0] {
            assert!(!text(used).contains("other files"), "{}", text(used));
        }
    }

    #[test]
    fn each_group_is_named_with_what_it_would_lose() {
        let plan = plan(20, &[("behind", 20), ("done", 150), ("half", 125)]);
        let reader = |group: &str, committed, unread_records| Reader {
            group: group.to_owned(),
            committed,
            unread_records,
        };
        let expected = [reader("behind", 20, 50), reader("half", 125, 25)];
        assert_eq!(plan.logs[0].groups.as_deref(), Some(&expected[..]));
        let text = plan.text();
        assert!(text.contains("\nbehind ") && !text.contains("\ndone "), "{text}");
    }
}
