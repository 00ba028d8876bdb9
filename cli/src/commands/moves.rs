//! `plimsoll partition reassign` and `plimsoll partition relief`.

use std::collections::BTreeSet;

use clap::Args;
use plimsoll_advice::moves::cause;
use plimsoll_client::{Admin, Reason, SpuId, TopicInfo};
use plimsoll_host::Host;
use plimsoll_proto::v1::{MoveCause, PartitionInfo, PartitionMove, ReplicaAssignment};
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::typed::Typed;

#[derive(Debug, Args)]
pub(crate) struct ReassignArgs {
    /// The partition
    #[arg(value_name = "TOPIC/INDEX", value_parser = partition)]
    partition: (String, u32),
    /// Storage nodes that should have a replica, in order of preference, such as 1,2,3; to cancel a move in
    /// progress, name the nodes from before it
    #[arg(long, value_delimiter = ',', required_unless_present = "cancel", conflicts_with = "cancel")]
    to: Vec<u32>,
    /// Cancels the move; the added replicas are removed
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReliefArgs {
    /// Cancels every relief in progress
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Moves {
    moves: Vec<Moved>,
}

#[derive(Serialize)]
struct Moved {
    topic: String,
    partition: u32,
    from: Vec<u32>,
    to: Vec<u32>,
    cause: &'static str,
}

pub(crate) fn partition(text: &str) -> Result<(String, u32), String> {
    let wrong = || format!("'{text}' is not TOPIC/INDEX");
    let (topic, index) = text.rsplit_once('/').ok_or_else(wrong)?;
    let index = index.parse().map_err(|_| wrong())?;
    if topic.is_empty() { Err(wrong()) } else { Ok((topic.to_owned(), index)) }
}

fn spus(replicas: &[ReplicaAssignment]) -> Vec<u32> {
    replicas.iter().map(|replica| replica.spu_id).collect()
}

fn listed(ids: &[u32]) -> String {
    ids.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}

impl From<PartitionMove> for Moved {
    fn from(from: PartitionMove) -> Self {
        Self {
            cause: cause(from.cause()),
            topic: from.topic,
            partition: from.partition,
            from: spus(&from.from),
            to: spus(&from.to),
        }
    }
}

impl Moved {
    fn text(&self) -> String {
        format!("{}/{} from {} to {}", self.topic, self.partition, listed(&self.from), listed(&self.to))
    }

    /// Command that moves the replicas back, during the move and after it.
    fn undo(&self) -> Typed {
        back(&self.topic, self.partition, &self.from)
    }
}

fn back(topic: &str, index: u32, to: &[u32]) -> Typed {
    Typed::new("partition reassign", &[&format!("{topic}/{index}")]).flag("--to", listed(to))
}

/// The reverse of a partition's move in progress.
async fn under_way(admin: &Admin, topic: &str, index: u32) -> Result<Option<Moved>, Failure> {
    let info = admin.describe_topic(topic).await?;
    let partition = info.partitions.iter().find(|partition| partition.index == index);
    Ok(partition.and_then(|partition| way_back(topic, partition)))
}

fn way_back(topic: &str, partition: &PartitionInfo) -> Option<Moved> {
    let moving = partition.reassignment.as_ref()?;
    Some(Moved {
        topic: topic.to_owned(),
        partition: partition.index,
        from: spus(&moving.to),
        to: spus(&moving.from),
        cause: cause(moving.cause()),
    })
}

pub(crate) async fn reassign(args: ReassignArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let (topic, index) = args.partition;
    if args.to.contains(&0) {
        return Err(Failure::new(Code::Usage, "--to: ids of storage nodes start at 1"));
    }
    let turned = under_way(&admin, &topic, index).await?;
    if args.cancel || turned.as_ref().is_some_and(|turned| same(&turned.to, &args.to)) {
        let called_off = match args.change.dry_run {
            true => Ok(()),
            false => admin.cancel_reassign(topic.clone(), index).await,
        };
        match called_off {
            // The move has finished meanwhile. So moving back is a new move.
            Err(error) if !args.cancel && error.reason() == Some(Reason::ExpectationFailed) => {}
            called_off => {
                called_off?;
                let of = |verb: &str| format!("{verb} the move of {topic}/{index}");
                let again = turned.as_ref().map(Moved::undo);
                let change = Change::new(args.change, of("cancel"), of("cancelled"));
                return change.undo_all(again).print(args.change);
            }
        }
    }
    let to = args.to.iter().copied().map(SpuId).collect();
    let moved = admin.reassign(topic.clone(), index, to, args.change.dry_run).await?.map(Moved::from);
    let what =
        moved.as_ref().map_or_else(|| format!("nothing: {topic}/{index} is already there"), Moved::text);
    let undo = moved.as_ref().map(Moved::undo);
    let moves = Moves { moves: moved.into_iter().collect() };
    let (would, done) = (format!("move {what}"), format!("moving {what}"));
    Change::with(args.change, would, done, moves).undo_all(undo).print(args.change)
}

/// Returns whether both lists have the same nodes, in any order.
fn same(a: &[u32], b: &[u32]) -> bool {
    a.iter().collect::<BTreeSet<_>>() == b.iter().collect::<BTreeSet<_>>()
}

pub(crate) async fn relief(args: ReliefArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let moves: Vec<Moved> = match (args.cancel, args.change.dry_run) {
        (true, true) => admin.list_topics().await?.iter().flat_map(reliefs_back).collect(),
        (true, false) => admin.cancel_relief().await?.into_iter().map(Moved::from).collect(),
        (false, dry_run) => admin.relieve(dry_run).await?.into_iter().map(Moved::from).collect(),
    };
    let what = if moves.is_empty() {
        "nothing".to_owned()
    } else {
        moves.iter().map(Moved::text).collect::<Vec<_>>().join("; ")
    };
    let (would, done) = match (args.cancel, moves.is_empty()) {
        (true, true) => ("cancel nothing".to_owned(), "no relief was in progress".to_owned()),
        (true, false) => (
            format!("cancel the relief: move back {what}"),
            format!("cancelled the relief: moving back {what}"),
        ),
        (false, _) => (format!("move {what}"), format!("moving {what}")),
    };
    let undo: Vec<Typed> = match (args.cancel, moves.is_empty()) {
        (true, false) => vec![Typed::new("partition relief", &[])],
        // One command per move, because a finished move can't be cancelled any more.
        _ => moves.iter().map(Moved::undo).collect(),
    };
    Change::with(args.change, would, done, Moves { moves }).undo_all(undo).print(args.change)
}

/// The reverse of each relief in progress of a topic.
fn reliefs_back(topic: &TopicInfo) -> impl Iterator<Item = Moved> {
    let back = topic.partitions.iter().filter_map(|partition| way_back(&topic.name, partition));
    back.filter(|moved| moved.cause == cause(MoveCause::Relief))
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::Reassignment;

    use super::*;

    #[test]
    fn partitions_are_topic_and_index() {
        assert_eq!(partition("a.b/12"), Ok(("a.b".to_owned(), 12)));
        for wrong in ["a", "a/", "/1", "a/x", "a/-1"] {
            assert!(partition(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_way_back_names_the_nodes_of_before() {
        let replica = |spu_id| ReplicaAssignment { spu_id, ..Default::default() };
        let reassignment = Some(Reassignment {
            from: vec![replica(1), replica(2)],
            to: vec![replica(3), replica(2)],
            ..Default::default()
        });
        let partition = PartitionInfo { index: 4, reassignment, ..Default::default() };
        let back = way_back("t", &partition).expect("it moves");
        assert_eq!(back.text(), "t/4 from 3,2 to 1,2");
        assert!(same(&back.to, &[2, 1]) && !same(&back.to, &[1]));
        assert_eq!(back.undo().to_string(), "plimsoll partition reassign t/4 --to 3,2");
        assert!(way_back("t", &PartitionInfo::default()).is_none());
    }
}
