//! `plimsoll consume`: records to standard output.

mod format;
pub(crate) mod gaps;
mod group;
mod many;
mod start;

use std::pin::pin;
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures::FutureExt as _;
use plimsoll_client::{Client, Consumer, ConsumerEvent, OnTrimmed, SpuId};
use plimsoll_host::Host;

use crate::change::Cluster;
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{self, OutputArgs, say};
use crate::waits::Waits;
use crate::{given, known};
use format::{Printer, RecordFormat};
use gaps::Gaps;
use group::GroupRun;
use many::Consumers;
use start::Start;

#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    /// One topic or several
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// First record to read
    #[arg(long, default_value = "earliest", allow_hyphen_values = true, help = format!("First record to read: {}, or -N for the last N", crate::place::PLACES))]
    from: Start,
    /// Ends after this many records
    #[arg(long)]
    count: Option<u64>,
    /// Ends at the last record committed now; with --group when this member has read its partitions that far
    #[arg(long)]
    until_end: bool,
    /// Leaves out the records of aborted transactions, and waits for open ones
    #[arg(long)]
    read_committed: bool,
    /// value, key-value, json, yaml, or a template such as '%k=%s at %o\n'; overrides -o
    #[arg(short = 'f', long, value_parser = format::parse, long_help = format!("Format of each record: value, key-value, json, yaml, or a template with {}. Overrides -o, where table means value, wide means '{}', and json and yaml mean the same", format::TOKENS, format::WIDE))]
    format: Option<RecordFormat>,
    /// Separator between key and value, with --format key-value
    #[arg(long, default_value = "\\t", value_parser = given::separator)]
    separator: String,
    /// Reads this partition only; repeat it for more
    #[arg(long = "partition")]
    partitions: Vec<u32>,
    /// Reads the copy on this storage node, even if it does not lead
    #[arg(long, value_name = "SPU")]
    replica: Option<u32>,
    /// Reaction if records were trimmed before they were read, or are lost
    #[arg(long, value_enum, default_value_t)]
    on_trimmed: TrimmedArg,
    /// Reads as a member of this group: continues at its offsets, and shares the partitions with its members
    #[arg(long, conflicts_with_all = ["partitions", "replica"])]
    group: Option<String>,
    /// With --group: reads what the group would read next, but does not join it and commits nothing
    #[arg(long, requires = "group")]
    dry_run: bool,
    #[command(flatten)]
    registry: crate::registry::RegistryArgs,
    #[command(flatten)]
    cluster: Cluster,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum TrimmedArg {
    #[default]
    Earliest,
    Latest,
    Fail,
}

impl From<TrimmedArg> for OnTrimmed {
    fn from(arg: TrimmedArg) -> Self {
        match arg {
            TrimmedArg::Earliest => Self::Earliest,
            TrimmedArg::Latest => Self::Latest,
            TrimmedArg::Fail => Self::Fail,
        }
    }
}

pub(crate) async fn run(mut args: ConsumeArgs, host: &Host) -> Outcome {
    args.topics.sort_unstable();
    args.topics.dedup();
    let client = args.connect.connect_for_records(host).await?;
    let topics = args.topics.clone();
    match read(args, client.clone(), host).await {
        Ok(()) => Ok(()),
        Err(failure) => Err(known::or_denial(&client, &topics, failure).await),
    }
}

async fn read(args: ConsumeArgs, client: Client, host: &Host) -> Outcome {
    let format = args.format.clone().unwrap_or_else(|| args.output.output.into());
    let decoder = args.registry.or_of_profile(&args.connect)?.decoder(host)?;
    let printer = Printer::new(format, args.separator.clone(), decoder);
    if let Some(group) = args.group.clone().filter(|_| !args.dry_run) {
        let (topics, start, on_trimmed) = (args.topics, args.from, args.on_trimmed.into());
        let (count, until_end, read_committed, cluster) =
            (args.count, args.until_end, args.read_committed, args.cluster);
        let run =
            GroupRun { client, group, topics, start, on_trimmed, count, until_end, read_committed, cluster };
        return group::run(run, printer, host).await;
    }
    let mut consumers = consumers(&args, &client, host).await?;
    if let Some(group) = &args.group {
        let committed = group::committed(&client, group).await?;
        group::check(args.from, &client, host, &args.topics, &committed).await?;
        let undo = args.cluster.typed(group::undo(&client, group, &args.topics, &committed));
        group::go_on(&client, &mut consumers, &committed, group, undo)?;
    } else {
        start::check(args.from, &client, host, &mut consumers).await?;
    }
    print(consumers, printer, args.count).await
}

/// Creates a consumer for each topic.
async fn consumers(args: &ConsumeArgs, client: &Client, host: &Host) -> Result<Consumers, Failure> {
    if let Some(spu) = args.replica.filter(|spu| client.spu_address(SpuId(*spu)).is_none()) {
        let why =
            format!("storage node {spu} does not exist\nlist the storage nodes with `plimsoll spu list`");
        return Err(Failure::new(Code::NotFound, why));
    }
    let mut consumers = Consumers::default();
    for topic in &args.topics {
        let mut builder = client
            .consumer(topic.clone())
            .start(args.from.at(host.clock.wall_ms()))
            .partitions(args.partitions.iter().copied())
            .on_trimmed(args.on_trimmed.into());
        if let Some(spu) = args.replica {
            builder = builder.replica(SpuId(spu));
        }
        if args.read_committed {
            builder = builder.read_committed();
        }
        if args.until_end {
            builder = builder.until_end();
        }
        let built = builder.build().await;
        let consumer = built.map_err(|error| known::suggest(client, topic, error.into()))?;
        tell_events(&consumer, (args.topics.len() > 1).then(|| topic.clone()), host);
        consumers.add(topic.clone(), consumer);
    }
    Ok(consumers)
}

async fn print(mut consumers: Consumers, mut printer: Printer, count: Option<u64>) -> Outcome {
    let mut gone = pin!(output::reader_gone());
    let several = consumers.each().count() > 1;
    let mut gaps = Gaps::new(consumers.each().map(|(_, consumer)| consumer.gaps()), several);
    let mut left = count;
    while left != Some(0) {
        // Flush the printed records before waiting for more.
        let next = match gaps.before(consumers.next()).now_or_never() {
            Some(next) => next,
            None => {
                printer.flush()?;
                tokio::select! {
                    next = gaps.before(consumers.next()) => next,
                    () = &mut gone => return Ok(()),
                }
            }
        };
        let Some((topic, record)) = next else { break };
        match record {
            Ok(record) => printer.print(&topic, &record).await?,
            Err(error) => {
                printer.flush()?;
                return Err(error.into());
            }
        }
        left = left.map(|left| left - 1);
    }
    printer.flush()?;
    gaps::ended(consumers.each().map(|(_, consumer)| consumer.lost_records()).sum())
}

/// Reports on standard error why a consumer waits.
pub(crate) fn tell_events(consumer: &Consumer, topic: Option<String>, host: &Host) {
    let mut events = consumer.events();
    let clock = host.clock.clone();
    let tell = async move {
        let mut waits = Waits::default();
        while let Ok(event) = events.recv().await {
            for text in told(&mut waits, event, clock.now()) {
                say(topic.as_ref().map_or(text.clone(), |topic| format!("topic {topic}, {text}")));
            }
        }
    };
    host.tasks.spawn("consumer events", tell).detach();
}

fn told(waits: &mut Waits, event: ConsumerEvent, now: Duration) -> Vec<String> {
    let (partition, why) = match event {
        // `Gaps` reports it, in order with the records.
        ConsumerEvent::Trimmed { .. } => return Vec::new(),
        ConsumerEvent::Connected { partition, spu } => {
            return waits.end(partition, spu).into_iter().collect();
        }
        ConsumerEvent::NoLeader { partition } => (partition, "it has no leader".to_owned()),
        ConsumerEvent::Disconnected { partition, spu, why } => {
            (partition, format!("no connection to spu {spu}: {why}"))
        }
    };
    waits.begin(partition, why, now);
    waits.due(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_happens_to_a_consumer_is_told_in_words() {
        let (spu, why) = (SpuId(3), "nothing listens there".to_owned());
        let mut waits = Waits::default();
        let mut told = |event, second| told(&mut waits, event, Duration::from_secs(second)).join("");
        assert_eq!(told(ConsumerEvent::NoLeader { partition: 1 }, 0), "");
        assert_eq!(
            told(ConsumerEvent::Disconnected { partition: 1, spu, why }, 9),
            "partition 1: waiting; no connection to spu 3: nothing listens there"
        );
        assert_eq!(
            told(ConsumerEvent::Connected { partition: 1, spu }, 10),
            "partition 1: continues at spu 3"
        );
    }
}
