//! `plimsoll disk plan` and `plimsoll disk reclaim`.

use clap::Args;
use plimsoll_advice::health::{self, Finding, Subject};
use plimsoll_advice::reclaim::{Chosen, Committed, Plan, committed_for};
use plimsoll_advice::remedies::{self, Measure, Remedy};
use plimsoll_advice::savings::{self, Saving};
use plimsoll_advice::typed::Typed;
use plimsoll_client::GroupError;
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::SpaceHold;
use serde::Serialize;

use super::{VolumeArgs, chosen};
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{ShowArgs, print_wide, say, table};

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
pub(super) struct Advised {
    #[serde(flatten)]
    pub(super) plan: Plan,
    /// The finding of `cluster health` about the room on this volume.
    pub(super) finding: Option<Finding>,
    /// Changes that would free room now.
    pub(super) remedies: Vec<Remedy>,
    /// Command that lets a read-only volume take records for a while.
    pub(super) borrow: Option<Typed>,
    /// Topics that would take less room with compression.
    pub(super) savings: Vec<Saving>,
    /// The text leaves out smaller amounts.
    #[serde(skip)]
    pub(super) worthwhile_bytes: u64,
}

/// The first finding about a volume.
pub(super) fn finding_of(findings: &[Finding], volume: &Chosen) -> Option<Finding> {
    let subject = Subject::Volume(volume.spu.0, volume.path.clone());
    let mut of_room = findings.iter().filter(|finding| finding.code.starts_with("DISK_"));
    of_room.find_map(|finding| finding.about(|case| case.subject == subject))
}

impl Advised {
    /// Without `wide`, a volume that has no problem gets no advice to delete records, and no topic is to be deleted if less would do.
    pub(super) fn text(&self, wide: bool) -> String {
        let is_needed = self.finding.is_some() || self.plan.recovery.is_some() || self.plan.missing_bytes > 0;
        let mut text = self.state() + &deletions(&self.plan);
        let is_shown = |bytes: u64| wide || (is_needed && bytes >= self.worthwhile_bytes);
        let cleanings = self.plan.cleanings.iter().filter(|log| is_shown(log.bytes));
        text.extend(cleanings.map(|log| log.line() + ".\n"));
        let holds = self.plan.holds.iter().filter(|held| is_shown(held.bytes)).take(HOLDS_SHOWN);
        // The remedies below lower the limits.
        let holds = holds.filter(|held| wide || held.hold != SpaceHold::Retention.name());
        text.extend(holds.map(|held| held.line() + ".\n"));
        let mut remedies: Vec<_> = self.remedies.iter().filter(|it| is_shown(it.frees_bytes)).collect();
        let deletes_topic = |remedy: &Remedy| matches!(remedy.measure, Measure::Delete { .. });
        if !wide && remedies.iter().any(|it| !deletes_topic(it) && it.frees_bytes >= self.plan.missing_bytes)
        {
            remedies.retain(|it| !deletes_topic(it));
        }
        for remedy in &remedies {
            text += &format!(
                "To free about {}, {}:\n  {}\n",
                ByteSize(remedy.frees_bytes),
                remedy.what,
                remedy.command
            );
        }
        if !remedies.is_empty() {
            text += "Add --dry-run to see the records that a command deletes.\n";
        } else if is_needed && self.plan.bytes < self.worthwhile_bytes {
            text += "No deletion or move of records would free enough to matter.\n";
        }
        text.extend(self.borrow.iter().map(|command| format!("{BORROW}:\n  {command}\n")));
        let helps =
            |saving: &&Saving| saving.bytes.saturating_sub(saving.compressed_bytes) >= self.worthwhile_bytes;
        for saving in self.savings.iter().filter(|saving| wide || helps(saving)) {
            text += &format!("For later: {}:\n  {}\n", saving.in_words(), saving.command);
        }
        text
    }

    fn state(&self) -> String {
        let plan = &self.plan;
        let (free, capacity) = (ByteSize(plan.free_bytes), ByteSize(plan.capacity_bytes));
        let state = match &self.finding {
            Some(finding) if !finding.way_out.ends_with(&finding.next) => {
                return format!("{}\n{}\n", finding.summary, finding.way_out);
            }
            Some(finding) => finding.summary.clone(),
            None => format!("{} on node {} has {free} of {capacity} free.", plan.volume, plan.spu),
        };
        match &plan.recovery {
            Some(recovery) => format!("{state}\nThe disk {recovery}.\n"),
            None if plan.missing_bytes > 0 => {
                format!(
                    "{state}\nIt needs {} more than the limits of its topics free.\n",
                    ByteSize(plan.missing_bytes)
                )
            }
            None => state + "\n",
        }
    }
}

const BORROW: &str = "If a consumer must write before it can commit, let the disk take records for a while";
/// Number of holds that the text names.
const HOLDS_SHOWN: usize = 8;

/// The records that reclaim would delete, and the groups that have not read them.
fn deletions(plan: &Plan) -> String {
    let mut text = String::new();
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
        text = format!("Reclaim would delete {}:\n{}", ByteSize(plan.bytes), table(&header, &rows));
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
    // The plans come from the nodes, and are useful without the findings.
    let findings =
        Box::pin(health::look(&client, host)).await.map(|looked| looked.findings).unwrap_or_default();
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
            worthwhile_bytes: remedies::worthwhile_bytes(&answer),
            plan: Plan::new(&volume, answer, &image, committed.as_ref()),
            finding: finding_of(&findings, &volume),
            remedies,
            borrow,
            savings,
        });
    }
    print_wide(args.show, &plans, |plans, wide| {
        plans.volumes.iter().map(|volume| volume.text(wide)).collect::<Vec<_>>().join("\n")
    })?;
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

    use plimsoll_advice::reclaim::Reader;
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
    fn each_group_is_named_with_what_it_would_lose() {
        let plan = plan(20, &[("behind", 20), ("done", 150), ("half", 125)]);
        let reader = |group: &str, committed, unread_records| Reader {
            group: group.to_owned(),
            committed,
            unread_records,
        };
        let expected = [reader("behind", 20, 50), reader("half", 125, 25)];
        assert_eq!(plan.logs[0].groups.as_deref(), Some(&expected[..]));
        let text = deletions(&plan);
        assert!(text.contains("\nbehind ") && !text.contains("\ndone "), "{text}");
    }
}
