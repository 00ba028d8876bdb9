//! `plimsoll disk plan` and `plimsoll disk reclaim`.

use clap::Args;
use plimsoll_advice::reclaim::{Committed, Plan, committed_for};
use plimsoll_advice::remedies::{self, Remedy};
use plimsoll_advice::savings::{self, Saving};
use plimsoll_advice::typed::Typed;
use plimsoll_client::GroupError;
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use serde::Serialize;

use super::{VolumeArgs, chosen};
use crate::change::{Change, ChangeArgs};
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
    cluster: crate::change::Cluster,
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
    volumes: Vec<Advised>,
}

#[derive(Serialize)]
struct Advised {
    #[serde(flatten)]
    plan: Plan,
    /// Changes that would free room now.
    remedies: Vec<Remedy>,
    /// Command that lets a read-only volume take records for a while.
    borrow: Option<Typed>,
    /// Topics that would take less room with compression.
    savings: Vec<Saving>,
}

impl Advised {
    fn text(&self) -> String {
        let lines = self.remedies.iter().map(|it| {
            format!("to free about {}, {}:\n  {}\n", ByteSize(it.frees_bytes), it.what, it.command)
        });
        let hint = if self.remedies.is_empty() {
            ""
        } else {
            "add --dry-run to see the records that a command deletes\n"
        };
        let savings =
            self.savings.iter().map(|saving| format!("{}:\n  {}\n", saving.in_words(), saving.command));
        let borrow =
            self.borrow.as_ref().map_or_else(String::new, |command| format!("{BORROW}:\n  {command}\n"));
        text(&self.plan) + &borrow + &lines.collect::<String>() + hint + &savings.collect::<String>()
    }
}

const BORROW: &str = "if a consumer must write before it can commit, let the volume take records for a while";
/// If other files use more than this part of the capacity (one tenth), the plan mentions them.
const OTHERS_PART: u64 = 10;
/// Number of holds that the text names.
const HOLDS_SHOWN: usize = 8;

fn text(plan: &Plan) -> String {
    let mut text = format!(
        "spu {} {}: {} of {} free; {} in {} segments would be deleted",
        plan.spu,
        plan.volume,
        ByteSize(plan.free_bytes),
        ByteSize(plan.capacity_bytes),
        ByteSize(plan.bytes),
        plan.segments
    );
    if plan.missing_bytes > 0 {
        let missing = ByteSize(plan.missing_bytes);
        text.push_str(&format!("; the target needs {missing} more, but nothing else may be deleted"));
    }
    text.push('\n');
    text.extend(plan.recovery.iter().map(|words| format!("the volume {words}\n")));
    if let Some(others) = plan.others_bytes.filter(|bytes| *bytes > plan.capacity_bytes / OTHERS_PART) {
        text.push_str(&format!(
            "other files take {} there: Plimsoll can't delete them; find them on that host with `du -xh`\n",
            ByteSize(others)
        ));
    }
    if !plan.logs.is_empty() {
        let rows: Vec<Vec<String>> = plan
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
    text.extend(plan.cleanings.iter().map(|log| log.line() + "\n"));
    if plan.missing_bytes > 0 {
        text.extend(plan.holds.iter().take(HOLDS_SHOWN).map(|held| held.line() + "\n"));
    }
    text.push_str(&readers_table(plan));
    text
}

/// Table of the groups that would lose records.
fn readers_table(plan: &Plan) -> String {
    let mut rows = Vec::new();
    for log in &plan.logs {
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

/// An error is only reported, because the plan is useful without the groups.
fn told(committed: Result<Committed, GroupError>) -> Option<Committed> {
    let tell = |error| say(format!("plimsoll: can't find out which groups would lose records: {error}"));
    committed.map_err(tell).ok()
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
    let committed = told(committed_for(&client, answers.iter().map(|(_, answer)| answer)).await);
    let mut plans = Plans { volumes: Vec::new() };
    for (volume, answer) in answers {
        let mut remedies = Box::pin(remedies::find(&client, &volume)).await?;
        let mut savings = Box::pin(savings::find(&client, &volume, &answer.holds)).await;
        let mut borrow = remedies::borrow(&volume, &answer);
        let commands = remedies.iter_mut().map(|remedy| &mut remedy.command).chain(&mut borrow);
        for command in commands.chain(savings.iter_mut().map(|saving| &mut saving.command)) {
            *command = args.cluster.typed([command.clone()]).unwrap_or_default().into();
        }
        plans.volumes.push(Advised {
            plan: Plan::new(&volume, answer, &image, committed.as_ref()),
            remedies,
            borrow,
            savings,
        });
    }
    print(args.show, &plans, |plans| plans.volumes.iter().map(Advised::text).collect::<Vec<_>>().join("\n"))?;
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
            let committed = told(committed_for(&client, std::iter::once(&planned)).await);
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use plimsoll_advice::reclaim::{Chosen, Reader};
    use plimsoll_client::{
        MetadataImage, Offset, PartitionId, PlanReclaimResponse, ReclaimOfLog, SpuId, TopicId,
    };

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

    #[test]
    fn what_others_take_is_said_to_be_theirs() {
        let volume = Chosen { spu: SpuId(1), volume_id: bytes::Bytes::new(), path: "/a".to_owned() };
        let answer = |used_bytes| PlanReclaimResponse {
            capacity_bytes: 100 << 20,
            free_bytes: 5 << 20,
            used_bytes,
            ..Default::default()
        };
        let text = |used| text(&Plan::new(&volume, answer(used), &MetadataImage::empty(), None));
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
        let text = text(&plan);
        assert!(text.contains("\nbehind ") && !text.contains("\ndone "), "{text}");
    }
}
