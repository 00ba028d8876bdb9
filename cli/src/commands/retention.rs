//! `plimsoll retention`: how long and how much each topic keeps, and the records that it may lose when a disk
//! fills up.

use clap::{Args, Subcommand};
use plimsoll_client::TopicInfo;
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use serde::Serialize;

use crate::commands::topic_change::{self, RetentionArgs};
use crate::connect::ConnectArgs;
use crate::exit::Outcome;
use crate::known;
use crate::output::{ShowArgs, print, table};

#[derive(Debug, Subcommand)]
pub(crate) enum RetentionCommand {
    /// Shows how long and how much topics keep
    Show(RetentionShowArgs),
    /// Changes how long and how much a topic keeps; it can be in use meanwhile
    Set(Box<RetentionArgs>),
}

#[derive(Debug, Args)]
pub(crate) struct RetentionShowArgs {
    /// Shows only this topic
    topic: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Serialize)]
struct Kept {
    topics: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    /// Absent if records are kept for ever.
    retention_ms: Option<u64>,
    /// Limit of each partition; absent if there is none.
    retention_bytes: Option<u64>,
    /// Limit of all partitions together; absent if there is none.
    retention_topic_bytes: Option<u64>,
    on_pressure: &'static str,
    min_retention_ms: Option<u64>,
}

impl From<TopicInfo> for Row {
    fn from(info: TopicInfo) -> Self {
        let config = info.config.unwrap_or_default();
        let some = |value: u64| (value > 0).then_some(value);
        Self {
            topic: info.name,
            retention_ms: some(config.retention_ms),
            retention_bytes: some(config.retention_bytes),
            retention_topic_bytes: some(config.retention_topic_bytes),
            on_pressure: crate::commands::topic::pressure_name(config.on_pressure()),
            min_retention_ms: some(config.min_retention_ms),
        }
    }
}

pub(crate) async fn run(command: RetentionCommand, host: &Host) -> Outcome {
    match command {
        RetentionCommand::Show(args) => show(args, host).await,
        RetentionCommand::Set(args) => topic_change::retention(*args, host).await,
    }
}

async fn show(args: RetentionShowArgs, host: &Host) -> Outcome {
    let mut known = known::topics(&args.connect.connect(host).await?, args.topic.as_deref()).await?;
    let topics = std::mem::take(&mut known.topics);
    let kept = Kept { topics: topics.into_iter().map(Row::from).collect() };
    print(args.show, &kept, |kept| {
        let time = |ms: Option<u64>, none: &str| {
            ms.map_or_else(|| none.to_owned(), |ms| Span(std::time::Duration::from_millis(ms)).to_string())
        };
        let rows: Vec<Vec<String>> = kept
            .topics
            .iter()
            .map(|row| {
                vec![
                    row.topic.clone(),
                    time(row.retention_ms, "forever"),
                    row.retention_bytes.map_or_else(|| "forever".to_owned(), |b| ByteSize(b).to_string()),
                    row.on_pressure.to_owned(),
                    time(row.min_retention_ms, "-"),
                    row.retention_topic_bytes
                        .map_or_else(|| "forever".to_owned(), |b| ByteSize(b).to_string()),
                ]
            })
            .collect();
        table(
            &["topic", "kept for", "of each partition", "on pressure", "never below", "of the whole topic"],
            &rows,
        )
    })?;
    known.end()
}
