//! `plimsoll topic`.

pub(crate) mod cleanup;
pub(crate) mod copies;
mod create;
mod defaults;
mod delete;
mod remote;
pub(crate) mod settings;
mod trim;

use clap::{Args, Subcommand};
use plimsoll_advice::settings::{self as values, SettingFields, exact};
use plimsoll_client::{Client, PartitionId, SpuId, TopicConfig, TopicId, TopicInfo};
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_proto::compaction::is_cleaned;
use plimsoll_proto::settings::kafka::items;
use plimsoll_proto::settings::table::FLUSH;
use serde::Serialize;

use crate::commands::topic_change::{self, AddPartitionsArgs, AlterArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Failure, Outcome};
use crate::known;
use crate::output::{ShowArgs, print, print_wide, table};
use crate::sizes::{self, Sizes};
use crate::words::counted;

pub(crate) use plimsoll_advice::words::{milliseconds, pressure_name};

#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// Creates a topic
    Create(create::CreateArgs),
    /// Lists all topics
    List(QueryArgs),
    /// Changes the settings of topics; they can be in use meanwhile
    Alter(AlterArgs),
    /// Shows and changes the settings that new topics get unless they give their own
    #[command(subcommand)]
    Defaults(defaults::DefaultsCommand),
    /// Adds partitions to a topic
    AddPartitions(AddPartitionsArgs),
    /// Raises the number of copies of topics; they can be in use meanwhile
    AddReplicas(copies::AddReplicasArgs),
    /// Shows topics with their partitions
    Describe(DescribeArgs),
    /// Writes the records of a topic byte for byte to a file or a pipe
    Export(crate::commands::export::topic::ExportArgs),
    /// Appends the records of an export to a topic
    Import(crate::commands::export::import::ImportArgs),
    /// Deletes the oldest records of a topic; this works on a full disk
    Trim(trim::TrimArgs),
    /// Deletes topics with all their records; their space is free at once
    Delete(delete::DeleteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Serialize)]
struct Many {
    topics: Vec<Topic>,
}

#[derive(Serialize)]
struct One {
    topic: Topic,
}

#[derive(Serialize)]
pub(crate) struct Topic {
    name: String,
    /// Number of records that consumers may read. This and all sizes are absent if the storage nodes were not
    /// asked or did not answer.
    records: Option<u64>,
    /// Size of the batches in one copy of each partition.
    bytes: Option<u64>,
    /// Size of all copies on all disks.
    disk_bytes: Option<u64>,
    id: String,
    replicas: u32,
    #[serde(flatten)]
    settings: SettingFields,
    /// The only groups that hold records. Empty if the topic names none.
    wait_for_groups: Vec<String>,
    /// False for the policy `delete`, and for a topic of an early version until its policy is set again.
    is_cleaned: bool,
    partitions: Vec<Partition>,
    /// Names the nodes whose copies are not counted, in one line.
    #[serde(skip)]
    missing: String,
}

#[derive(Serialize)]
struct Partition {
    index: u32,
    leader: Option<u32>,
    leader_epoch: u32,
    partition_epoch: u32,
    replicas: Vec<u32>,
    in_sync: Vec<u32>,
    /// Replicas that are not in sync but have all committed records.
    eligible: Vec<u32>,
    /// Replicas that were in sync a moment ago. After a power loss the election waits for them.
    former: Vec<u32>,
    /// Leader epoch of the last election that may have lost committed records.
    lossy_epoch: Option<u32>,
    /// Offset of the oldest record. Then the end for consumers, and the end of the log.
    log_start: Option<u64>,
    high_watermark: Option<u64>,
    log_end: Option<u64>,
    /// As in [`Topic`].
    bytes: Option<u64>,
    disk_bytes: Option<u64>,
    /// Absent unless the topic is compacted.
    cleaning: Option<cleanup::LogCleaning>,
    /// Absent unless the topic has remote storage.
    remote: Option<remote::RemotePart>,
}

pub(crate) async fn run(command: TopicCommand, host: &Host) -> Outcome {
    match command {
        TopicCommand::Create(args) => create::create(args, host).await,
        TopicCommand::List(args) => {
            let client = args.connect.connect(host).await?;
            let mut known = known::topics(&client, None).await?;
            let sizes = sizes::ask(&client, host, None).await;
            let sized = |info| Topic::sized(info, &sizes);
            let topics = std::mem::take(&mut known.topics).into_iter().map(sized).collect();
            let missing = sizes.missing(|spu| holds_any(&client, spu));
            print_wide(args.show, &Many { topics }, |topics, wide| list_table(topics, wide) + &missing)?;
            known.end()
        }
        TopicCommand::Describe(args) => describe(args, host).await,
        TopicCommand::Export(args) => crate::commands::export::topic::run(args, host).await,
        TopicCommand::Import(args) => crate::commands::export::import::run(args, host).await,
        TopicCommand::Trim(args) => trim::trim(args, host).await,
        TopicCommand::Delete(args) => delete::delete(args, host).await,
        TopicCommand::Defaults(command) => defaults::run(command, host).await,
        TopicCommand::Alter(args) => topic_change::alter(args, host).await,
        TopicCommand::AddReplicas(args) => copies::add(args, host).await,
        TopicCommand::AddPartitions(args) => topic_change::add_partitions(args, host).await,
    }
}

async fn describe(args: DescribeArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let (mut topics, mut old) = (Vec::new(), Ok(()));
    for name in &args.names {
        let mut known = known::topics(&client, Some(name)).await?;
        for info in std::mem::take(&mut known.topics) {
            let sizes = sizes::ask(&client, host, TopicId::from_slice(&info.topic_id).ok()).await;
            let mut topic = Topic::sized(info, &sizes);
            topic.missing = sizes.missing(|spu| topic.partitions.iter().any(|p| p.replicas.contains(&spu.0)));
            topics.push(topic);
        }
        old = old.and(known.end());
    }
    match topics.pop() {
        // A single topic is a document of its own; several are a list.
        Some(topic) if topics.is_empty() => {
            print(args.show, &One { topic }, |one| describe_table(&one.topic))?
        }
        last => {
            topics.extend(last);
            let tables = |many: &Many| many.topics.iter().map(describe_table).collect::<Vec<_>>().join("\n");
            print(args.show, &Many { topics }, tables)?;
        }
    }
    old
}

/// Adds the topics that were done before to a failure.
pub(crate) fn after(mut failure: Failure, done: &str, names: &[String]) -> Failure {
    if !names.is_empty() {
        failure.message.push_str(&format!("\n{done} before that: {}", names.join(" ")));
    }
    failure
}

/// Returns whether the node has a replica of any partition.
fn holds_any(client: &Client, spu: SpuId) -> bool {
    let image = client.metadata();
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.replicas.iter().any(|replica| replica.spu_id == spu.0))
}

impl Topic {
    fn sized(info: TopicInfo, sizes: &Sizes) -> Self {
        let id = TopicId::from_slice(&info.topic_id).ok();
        let mut topic = Self::from(info);
        for partition in &mut topic.partitions {
            let Some(topic_id) = id else { continue };
            let at = PartitionId { topic_id, index: partition.index };
            let Some(size) = sizes.of(at, partition.leader.map(SpuId)) else { continue };
            partition.log_start = Some(size.log_start);
            partition.high_watermark = Some(size.high_watermark);
            partition.log_end = Some(size.log_end);
            partition.bytes = Some(size.bytes);
            partition.disk_bytes = Some(size.disk_bytes);
            partition.cleaning = size.cleaning.map(Into::into);
            partition.remote = size.remote.map(Into::into);
            let add = |sum: &mut Option<u64>, more: u64| *sum = Some(sum.unwrap_or(0).saturating_add(more));
            add(&mut topic.records, size.high_watermark.saturating_sub(size.log_start));
            add(&mut topic.bytes, size.bytes);
            add(&mut topic.disk_bytes, size.disk_bytes);
        }
        topic
    }
}

/// The figure, or a dash if it is not known.
fn known_or_dash(figure: Option<impl ToString>) -> String {
    figure.map_or_else(|| "-".to_owned(), |figure| figure.to_string())
}

impl From<TopicInfo> for Topic {
    fn from(info: TopicInfo) -> Self {
        let config = info.config.unwrap_or_default();
        let id = crate::words::hex(&info.topic_id);
        let wait_for_groups = items(info.named_groups()).map(str::to_owned).collect();
        let partitions = info.partitions.into_iter().map(|partition| Partition {
            index: partition.index,
            leader: (partition.leader > 0).then_some(partition.leader),
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: partition.replicas.iter().map(|replica| replica.spu_id).collect(),
            in_sync: partition.in_sync,
            eligible: partition.eligible,
            former: partition.former,
            lossy_epoch: (partition.lossy_epoch > 0).then_some(partition.lossy_epoch),
            log_start: None,
            high_watermark: None,
            log_end: None,
            bytes: None,
            disk_bytes: None,
            cleaning: None,
            remote: None,
        });
        Self {
            name: info.name,
            records: None,
            bytes: None,
            disk_bytes: None,
            id,
            replicas: config.replicas,
            settings: SettingFields(config),
            wait_for_groups,
            is_cleaned: is_cleaned(&config),
            partitions: partitions.collect(),
            missing: String::new(),
        }
    }
}

fn list_table(topics: &Many, wide: bool) -> String {
    let rows: Vec<Vec<String>> = topics
        .topics
        .iter()
        .map(|topic| {
            let led = topic.partitions.iter().filter(|partition| partition.leader.is_some()).count();
            let config = &topic.settings.0;
            let mut row = vec![
                topic.name.clone(),
                topic.partitions.len().to_string(),
                led.to_string(),
                topic.replicas.to_string(),
                config.min_in_sync.to_string(),
                pressure_name(config.on_pressure()).to_owned(),
                known_or_dash(topic.records),
                known_or_dash(topic.disk_bytes.map(ByteSize)),
            ];
            if wide {
                row.extend([kept(config), exact(FLUSH, FLUSH.value(config)), topic.id.clone()]);
            }
            row
        })
        .collect();
    let mut header = vec![
        "topic",
        "partitions",
        "with leader",
        "replicas",
        "min in sync",
        "on pressure",
        "records",
        "on disks",
    ];
    if wide {
        header.extend(["kept", "flush", "id"]);
    }
    table(&header, &rows)
}

/// Describes how long and how much is kept.
fn kept(config: &TopicConfig) -> String {
    let limits = [
        (config.retention_ms, span(config.retention_ms).to_string()),
        (config.retention_bytes, format!("{} a partition", ByteSize(config.retention_bytes))),
        (config.retention_topic_bytes, format!("{} in all", ByteSize(config.retention_topic_bytes))),
    ];
    let limits: Vec<String> =
        limits.into_iter().filter(|(limit, _)| *limit > 0).map(|(_, text)| text).collect();
    if limits.is_empty() { "forever".to_owned() } else { limits.join(" or ") }
}

fn span(ms: u64) -> Span {
    Span(std::time::Duration::from_millis(ms))
}

fn describe_table(topic: &Topic) -> String {
    let config = &topic.settings.0;
    let list = |ids: &[u32]| ids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    let rows: Vec<Vec<String>> = topic
        .partitions
        .iter()
        .map(|partition| {
            vec![
                partition.index.to_string(),
                partition.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
                partition.leader_epoch.to_string(),
                list(&partition.replicas),
                list(&partition.in_sync),
                list(&partition.eligible),
                known_or_dash(partition.log_start),
                known_or_dash(partition.high_watermark),
                known_or_dash(partition.disk_bytes.map(ByteSize)),
            ]
        })
        .collect();
    let sizes = match (topic.records, topic.bytes, topic.disk_bytes) {
        (Some(records), Some(bytes), Some(disks)) => {
            format!(
                "{} in {}; {} on all disks\n",
                counted(records, "record"),
                ByteSize(bytes),
                ByteSize(disks)
            )
        }
        _ => String::new(),
    };
    let waits = topic
        .partitions
        .iter()
        .filter(|partition| partition.leader.is_none() && !partition.former.is_empty());
    let waits: String = waits
        .map(|at| {
            format!("partition {} also waits for its former members: spu {}\n", at.index, list(&at.former))
        })
        .collect();
    let cleaning =
        |at: &Partition| Some(format!("partition {}: {}\n", at.index, at.cleaning.as_ref()?.in_words));
    let uploaded: Vec<_> = topic.partitions.iter().filter_map(|partition| partition.remote).collect();
    let cleanings: String = topic.partitions.iter().filter_map(cleaning).collect();
    let header =
        ["partition", "leader", "epoch", "replicas", "in sync", "eligible", "from", "to", "on disks"];
    let settings = values::all(config, &topic.wait_for_groups.join(","));
    let settings: Vec<_> = settings.into_iter().map(|(flag, value)| vec![flag.to_owned(), value]).collect();
    format!(
        "topic {} ({})\n{}, {} must be in sync; kept {}\n{}{sizes}\n{}\n{}",
        topic.name,
        topic.id,
        counted(topic.replicas, "replica"),
        config.min_in_sync,
        kept(config),
        cleanup::line(&topic.name, config) + &remote::line(&uploaded),
        table(&["setting", "value"], &settings),
        table(&header, &rows) + &waits + &cleanings + &topic.missing
    )
}
