//! `plimsoll partition`.

use clap::{Args, Subcommand};
use plimsoll_client::TopicInfo;
use plimsoll_host::Host;
use serde::Serialize;

use crate::commands::{elect, move_plan, moves, placing};
use crate::connect::ConnectArgs;
use crate::exit::Outcome;
use crate::known;
use crate::output::{ShowArgs, print, table};

#[derive(Debug, Subcommand)]
pub(crate) enum PartitionCommand {
    /// Lists partitions with their leaders and replicas
    List(ListArgs),
    /// Shows the moves that run or are planned, with their reasons, their progress and the remaining time
    Moves(move_plan::MovesArgs),
    /// Stops the controllers from beginning moves by themselves
    PauseMoves(move_plan::PauseArgs),
    /// Lets the controllers begin moves again
    ResumeMoves(move_plan::PauseArgs),
    /// Moves a partition to other nodes, without losing a copy; it then counts as placed by hand
    Reassign(moves::ReassignArgs),
    /// Moves a replica to another volume of its node; the partition then counts as placed by hand
    Relocate(placing::RelocateArgs),
    /// Lets the controllers move a partition again that was placed by hand
    Release(placing::ReleaseArgs),
    /// Moves replicas away from volumes that are short of space
    Relief(moves::ReliefArgs),
    /// Elects a leader; first shows the records of each replica, and the records that its election would lose
    Elect(elect::ElectArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Lists only this topic
    topic: Option<String>,
    /// Lists only partitions with fewer in-sync replicas than replicas, or without a leader
    #[arg(long)]
    broken: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Serialize)]
struct Partitions {
    partitions: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: u32,
    leader: Option<u32>,
    leader_epoch: u32,
    replicas: Vec<u32>,
    in_sync: Vec<u32>,
    placed_by_hand: bool,
    #[serde(skip)]
    lacks_copy: bool,
}

pub(crate) async fn run(command: PartitionCommand, host: &Host) -> Outcome {
    match command {
        PartitionCommand::List(args) => list(args, host).await,
        PartitionCommand::Reassign(args) => moves::reassign(args, host).await,
        PartitionCommand::Moves(args) => move_plan::show(args, host).await,
        PartitionCommand::PauseMoves(args) => move_plan::pause(args, true, host).await,
        PartitionCommand::ResumeMoves(args) => move_plan::pause(args, false, host).await,
        PartitionCommand::Relocate(args) => placing::relocate(args, host).await,
        PartitionCommand::Release(args) => placing::release(args, host).await,
        PartitionCommand::Relief(args) => moves::relief(args, host).await,
        PartitionCommand::Elect(args) => elect::elect(args, host).await,
    }
}

async fn list(args: ListArgs, host: &Host) -> Outcome {
    let known = known::topics(&args.connect.connect(host).await?, args.topic.as_deref()).await?;
    let mut partitions = Partitions { partitions: known.topics.iter().flat_map(rows).collect() };
    if args.broken {
        let broken = |row: &Row| row.leader.is_none() || row.lacks_copy;
        partitions.partitions.retain(broken);
    }
    print(args.show, &partitions, |listed| {
        let ids = |ids: &[u32]| ids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let rows: Vec<Vec<String>> = listed
            .partitions
            .iter()
            .map(|row| {
                vec![
                    format!("{}/{}", row.topic, row.partition),
                    row.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
                    row.leader_epoch.to_string(),
                    ids(&row.replicas) + if row.placed_by_hand { " (by hand)" } else { "" },
                    ids(&row.in_sync),
                ]
            })
            .collect();
        table(&["partition", "leader", "epoch", "replicas", "in sync"], &rows)
    })?;
    known.end()
}

fn rows(topic: &TopicInfo) -> Vec<Row> {
    let row = |partition: &plimsoll_proto::v1::PartitionInfo| Row {
        topic: topic.name.clone(),
        partition: partition.index,
        leader: (partition.leader > 0).then_some(partition.leader),
        leader_epoch: partition.leader_epoch,
        replicas: partition.replicas.iter().map(|replica| replica.spu_id).collect(),
        in_sync: partition.in_sync.clone(),
        placed_by_hand: partition.is_placed_by_hand,
        lacks_copy: partition.lacks_copy(),
    };
    topic.partitions.iter().map(row).collect()
}
