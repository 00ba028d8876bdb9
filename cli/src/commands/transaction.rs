//! `plimsoll transaction`.

use clap::{Args, Subcommand};
use plimsoll_advice::allowed;
use plimsoll_client::{
    Client, PartitionId, SpuId, TopicId, TransactionError, TransactionErrorKind, TransactionInfo,
    TransactionState,
};
use plimsoll_host::Host;
use plimsoll_proto::access::Resource;
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use super::moves;
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome, remedy};
use crate::output::{ShowArgs, one_cell, print, table};
use crate::typed::Typed;
use crate::words;
use crate::words::counted;

#[derive(Debug, Subcommand)]
pub(crate) enum TransactionCommand {
    /// Lists the open transactions, the oldest first
    List(ListArgs),
    /// Shows the latest transaction of a transactional id
    Describe(DescribeArgs),
    /// Aborts an open transaction, and fences its producer
    Abort(AbortArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Also lists the ids whose latest transaction has ended
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    /// Transactional id
    id: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct AbortArgs {
    /// Transactional id
    #[arg(required_unless_present = "hanging")]
    id: Option<String>,
    /// Aborts the oldest transaction in this partition, if no coordinator knows it
    #[arg(long, value_name = "TOPIC/INDEX", value_parser = moves::partition)]
    hanging: Option<(String, u32)>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Listed {
    transactions: Vec<Transaction>,
}

#[derive(Serialize)]
struct Transaction {
    id: String,
    state: &'static str,
    producer: i64,
    epoch: u32,
    /// Age of the transaction. Absent if it has ended.
    open_ms: Option<u64>,
    timeout_ms: u64,
    partitions: Vec<String>,
    groups: Vec<String>,
    coordinator: u32,
}

impl Transaction {
    fn of(info: TransactionInfo, client: &Client, now_ms: u64) -> Self {
        let (state, is_open) = match info.state() {
            TransactionState::Ongoing => ("open", true),
            TransactionState::Committing => ("committing", true),
            TransactionState::Aborting => ("aborting", true),
            TransactionState::Committed => ("committed", false),
            TransactionState::Aborted => ("aborted", false),
            TransactionState::Empty => ("unused", false),
            TransactionState::Unspecified => ("unknown", false),
        };
        let (image, mut partitions) = (client.metadata(), Vec::new());
        for topic in &info.partitions {
            let Ok(id) = TopicId::from_slice(&topic.topic_id) else { continue };
            let name = image.topics.get(&id).map_or_else(|| id.to_string(), |topic| topic.name.clone());
            partitions.extend(topic.partitions.iter().map(|index| format!("{name}/{index}")));
        }
        let producer = info.producer.unwrap_or_default();
        Self {
            id: info.transactional_id,
            state,
            producer: producer.id,
            epoch: producer.epoch,
            open_ms: is_open.then(|| now_ms.saturating_sub(info.began_ms)),
            timeout_ms: info.timeout_ms.into(),
            partitions,
            groups: info.groups,
            coordinator: info.coordinator,
        }
    }

    fn open_for(&self) -> String {
        self.open_ms.map_or_else(|| "-".to_owned(), words::span)
    }

    fn text(&self) -> String {
        let names = |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let lines = [
            ("transactional id", self.id.clone()),
            ("state", self.state.to_owned()),
            ("producer", format!("{}, epoch {}", self.producer, self.epoch)),
            ("open for", self.open_for()),
            ("time-out", words::span(self.timeout_ms)),
            ("partitions", names(&self.partitions)),
            ("groups", names(&self.groups)),
            ("coordinator", format!("spu {}", self.coordinator)),
        ];
        lines.iter().map(|(name, value)| format!("{name:18}{}\n", one_cell(value))).collect()
    }
}

pub(crate) async fn run(command: TransactionCommand, host: &Host) -> Outcome {
    match command {
        TransactionCommand::List(args) => {
            let transactions = list(&args.connect.connect(host).await?, args.all, host).await?;
            print(args.show, &Listed { transactions }, list_table)
        }
        TransactionCommand::Describe(args) => {
            let client = args.connect.connect(host).await?;
            print(args.show, &describe(&client, &args.id, host).await?, Transaction::text)
        }
        TransactionCommand::Abort(args) => {
            let client = args.connect.connect(host).await?;
            match (args.id, args.hanging) {
                (Some(id), None) => abort(&client, &id, args.change, host).await,
                (None, Some((topic, index))) => {
                    abort_hanging(&client, &topic, index, args.change, host).await
                }
                _ => Err(Failure::new(Code::Usage, "give either a transactional id or --hanging")),
            }
        }
    }
}

async fn list(client: &Client, all: bool, host: &Host) -> Result<Vec<Transaction>, Failure> {
    crate::output::warn(Vec::from_iter(plimsoll_advice::groups::unserved(&client.metadata())));
    let transactions = client.transactions().served();
    let found = if all { transactions.list().await? } else { transactions.list_open().await? };
    let now_ms = host.clock.wall_ms();
    let mut all: Vec<_> = found.into_iter().map(|info| Transaction::of(info, client, now_ms)).collect();
    all.sort_by_key(|transaction| std::cmp::Reverse(transaction.open_ms));
    Ok(all)
}

async fn describe(client: &Client, id: &str, host: &Host) -> Result<Transaction, Failure> {
    Ok(Transaction::of(client.transactions().describe(id).await?, client, host.clock.wall_ms()))
}

fn list_table(listed: &Listed) -> String {
    let row = |it: &Transaction| {
        let (timeout, partitions) = (words::span(it.timeout_ms), it.partitions.len().to_string());
        vec![it.id.clone(), it.state.to_owned(), it.producer.to_string(), it.open_for(), timeout, partitions]
    };
    let rows: Vec<Vec<String>> = listed.transactions.iter().map(row).collect();
    table(&["id", "state", "producer", "open for", "time-out", "partitions"], &rows)
}

async fn abort(client: &Client, id: &str, change: ChangeArgs, host: &Host) -> Outcome {
    let found = describe(client, id, host).await?;
    if change.dry_run {
        allowed(client, Operation::Produce, Resource::TransactionalId(id)).await?;
    }
    if found.state != "open" || !(change.dry_run || client.transactions().abort(id).await?) {
        return Err(Failure::new(Code::Failed, format!("transactional id {id} has no open transaction")));
    }
    let what = format!("the transaction of {id} in {}", counted(found.partitions.len(), "partition"));
    Change::new(change, format!("abort {what}"), format!("aborted {what}")).print(change)
}

/// Aborts a transaction in one partition. That would tear a transaction that its coordinator may still commit.
async fn abort_hanging(client: &Client, topic: &str, index: u32, change: ChangeArgs, host: &Host) -> Outcome {
    let name = format!("{topic}/{index}");
    let partition = client.topic_id(topic).map(|topic_id| PartitionId { topic_id, index });
    let leader = partition.and_then(|partition| Some(client.metadata().partition(&partition)?.leader));
    let (Some(partition), Some(leader)) = (partition, leader) else {
        return Err(Failure::new(Code::NotFound, format!("partition {name} does not exist")));
    };
    let status = client.admin().cluster_status().await?;
    let volumes = status.spus.iter().flat_map(|spu| &spu.volumes);
    let open = volumes
        .flat_map(|facts| &facts.open_transactions)
        .find(|open| open.topic_id == partition.topic_id.to_bytes() && open.partition == index);
    let Some(open) = open else {
        return Err(Failure::new(Code::Failed, format!("no transaction has been open in {name} for 10 s")));
    };
    let is_its = |it: &Transaction| it.producer == open.producer_id && it.partitions.contains(&name);
    if let Some(known) = list(client, false, host).await?.into_iter().find(is_its) {
        let command = change.for_cluster(Typed::new("transaction abort", &[&known.id]));
        let why = format!(
            "the transaction in {name} does not hang: its coordinator knows it\nabort all of it with `{command}`"
        );
        return Err(Failure::new(Code::Failed, why));
    }
    if change.dry_run {
        allowed(client, Operation::Admin, Resource::Cluster).await?;
    } else {
        client.node(SpuId(leader)).abort_open_transaction(partition, open.first_offset).await?;
    }
    let what =
        format!("the transaction of producer {} at offset {} of {name}", open.producer_id, open.first_offset);
    Change::new(change, format!("abort {what}"), format!("aborted {what}")).print(change)
}

impl From<TransactionError> for Failure {
    fn from(error: TransactionError) -> Self {
        let message = format!("{error}{}", remedy(error.reason()));
        match error.kind() {
            TransactionErrorKind::Repeat => Self::new(Code::TimedOut, message),
            _ => Self::of_reason(error.reason(), Code::Failed, message),
        }
    }
}
