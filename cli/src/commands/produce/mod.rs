//! `plimsoll produce`: one record for each line of standard input or of a file.

mod check;
mod deliveries;
mod failures;
mod input;
pub(crate) mod interrupts;
mod json;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use plimsoll_client::{Acks, Client, Compression, OnFull, ProduceError, ProduceErrorKind, Producer, Record};
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_proto::numbers::saturate;

use crate::change::ChangeArgs;
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::interrupts::Interrupts;
use crate::output::{print, progress, progress_done, say};
use crate::words::counted;
use crate::{given, known};
pub(crate) use check::Limits;
pub(crate) use deliveries::{Deliveries, Summary, failure, finish, summary_text, watch_refusals};
use input::{Input, Line, Shape};

/// Pause between two progress messages on a terminal.
const PROGRESS: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    topic: String,
    /// Reads this file; without it, or with -, standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Format of a line
    #[arg(long, value_enum, default_value_t)]
    format: Shape,
    /// Text before the first separator of a line becomes the key; a separator such as : or '\t' for a tab
    #[arg(long, value_name = "TEXT", value_parser = given::separator)]
    key_separator: Option<String>,
    /// Gives every record this key
    #[arg(long, value_name = "TEXT", conflicts_with = "key_separator")]
    key: Option<String>,
    /// Gives every record this header; repeat it for more
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = input::header)]
    headers: Vec<(String, String)>,
    /// Sends all records to this partition
    #[arg(long)]
    partition: Option<u32>,
    #[command(flatten)]
    settings: ProducerArgs,
    /// Largest number of records per second
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// Shows no progress, even on a terminal
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ProduceArgs {
    /// Builds the record of a line.
    fn record(&self, line: &Line<'_>, keyless: &mut Keyless) -> Result<Record, String> {
        let separator = self.key_separator.as_deref().filter(|separator| !separator.is_empty());
        let record = line.record(self.format, separator, self.partition, &self.headers)?;
        if let Some(key) = &self.key {
            return Ok(record.key(key.clone()));
        }
        if let Some(separator) = separator
            && record.key.is_none()
        {
            keyless.found(line.number, separator, self.format);
        }
        Ok(record)
    }
}

/// Counts records without a key, if a key separator was given.
#[derive(Default)]
struct Keyless(u64);

impl Keyless {
    /// Reports only the first such record, at once. If the separator is wrong, all lines have this problem.
    fn found(&mut self, line: u64, separator: &str, format: Shape) {
        self.0 += 1;
        if self.0 > 1 {
            return;
        }
        say(match format {
            Shape::Lines => {
                format!("line {line} has no separator {separator:?} (--key-separator): its record has no key")
            }
            Shape::Json => format!("line {line} has no key: --key-separator has no effect on JSON"),
        });
    }

    fn end(&self, records: u64) {
        if self.0 > 0 {
            say(format!("{} of {records} records have no key", self.0));
        }
    }
}

/// Settings of a producer, for `produce` and `bench`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ProducerArgs {
    /// Copies that must have a record before it counts as delivered
    #[arg(long, value_enum, default_value_t)]
    acks: AcksArg,
    /// Sends without producer id and sequences; a batch fails if it is not known whether it was written
    #[arg(long)]
    no_idempotence: bool,
    /// Reaction to a full disk
    #[arg(long, value_enum, default_value_t)]
    on_full: OnFullArg,
    /// Compression of batches: none, gzip, snappy, lz4, zstd
    #[arg(long, default_value = "none", value_parser = compression)]
    compression: Compression,
    /// Time that a batch waits for more records; by default only while its partition has a batch in flight
    #[arg(long)]
    linger: Option<Span>,
    /// Size at which a batch is sent without waiting
    #[arg(long, default_value = "256KiB")]
    batch_bytes: ByteSize,
    /// Timeout until a record is acknowledged, retries included
    #[arg(long, default_value = "120s")]
    deadline: Span,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum AcksArg {
    /// All in-sync copies
    #[default]
    All,
    /// Only the leader's copy
    Leader,
    /// No copy: a record counts as delivered at once
    None,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum OnFullArg {
    /// Follow the leader to a node with free space, or wait
    #[default]
    Reroute,
    /// As reroute, but keep records without a key in their partition
    Wait,
    /// Fail at once
    Fail,
}

fn compression(name: &str) -> Result<Compression, String> {
    Compression::from_name(name).ok_or_else(|| "expected none, gzip, snappy, lz4 or zstd".to_owned())
}

impl ProducerArgs {
    /// Checks topic and settings as [`ProducerArgs::build`] does, but takes no producer id and sends nothing.
    pub(crate) async fn check(
        &self,
        client: &plimsoll_client::Client,
        topic: &str,
    ) -> Result<(), ProduceError> {
        let plain = Self { no_idempotence: true, ..self.clone() };
        plain.build(client, topic).await.map(drop)
    }

    /// Value of `--acks`.
    pub(crate) fn acks(&self) -> &'static str {
        match self.acks {
            AcksArg::All => "all",
            AcksArg::Leader => "leader",
            AcksArg::None => "none",
        }
    }

    /// Builds a producer of `topic` with these settings.
    pub(crate) async fn build(
        &self,
        client: &plimsoll_client::Client,
        topic: &str,
    ) -> Result<Producer, ProduceError> {
        let mut producer = client.producer(topic);
        if let Some(linger) = self.linger {
            producer = producer.linger(linger.0);
        }
        producer
            .acks(match self.acks {
                AcksArg::All => Acks::All,
                AcksArg::Leader => Acks::Leader,
                AcksArg::None => Acks::None,
            })
            .on_full(match self.on_full {
                OnFullArg::Reroute => OnFull::Reroute,
                OnFullArg::Wait => OnFull::Wait,
                OnFullArg::Fail => OnFull::Fail,
            })
            .idempotent(!self.no_idempotence && !matches!(self.acks, AcksArg::None))
            .compression(self.compression)
            .batch_bytes(saturate::<usize>(self.batch_bytes.0))
            .deadline(self.deadline.0)
            .build()
            .await
    }
}

/// Reason for which reading ended.
enum End {
    Read(Outcome),
    /// All further records would fail.
    Over(ProduceErrorKind),
    /// A signal ended it.
    Asked,
}

pub(crate) async fn run(args: ProduceArgs, host: &Host) -> Outcome {
    known::check_writable(&args.topic)?;
    // Open the input before connecting, so that an unreadable file is reported at once.
    let mut input = Input::open(args.file.as_deref())?;
    if args.change.dry_run {
        return check::run(&args, host, &mut input).await;
    }
    let client = args.connect.connect_for_records(host).await?;
    let built = args.settings.build(&client, &args.topic).await;
    let producer = match built.map_err(|error| known::suggest(&client, &args.topic, error.into())) {
        Ok(producer) => producer,
        Err(failure) => {
            return Err(known::or_denial(&client, std::slice::from_ref(&args.topic), failure).await);
        }
    };
    let started = host.clock.now();
    let deliveries = Deliveries::start(host, "line");
    let refusals = watch_refusals(&producer, &deliveries, host);
    let counts = deliveries.counts();
    let shown = !args.quiet && args.change.output.for_people() && std::io::stderr().is_terminal();
    // Until here nothing was sent, and a signal simply ends the process.
    let mut interrupts = Interrupts::listen()?;
    let end = {
        let read = async {
            tokio::select! {
                read = send_lines(&args, host, &producer, &deliveries, &mut input, started, shown) => End::Read(read),
                why = deliveries.over() => End::Over(why),
                () = gone(&client, &args.topic) => End::Over(ProduceErrorKind::UnknownTopic(args.topic.clone())),
            }
        };
        interrupts.unless(read).await.unwrap_or(End::Asked)
    };
    if matches!(end, End::Asked) {
        interrupts::tell(&counts);
    }
    let finishing = finish(producer, deliveries, &refusals, host, started);
    let (summary, first_error) = interrupts::wait_out(&mut interrupts, finishing, &counts).await?;
    progress_done();
    if args.change.output.for_people() {
        // Keep standard output empty: in a pipeline the next program expects no summary.
        say(summary_text(&summary));
    } else {
        print(args.change, &summary, summary_text)?;
    }
    match (end, first_error) {
        (End::Asked, error) => Err(interrupts::failure(&interrupts, error)),
        (End::Over(why), _) => Err(over(&client, &args.topic, &why, summary.first_failed).await),
        (End::Read(Err(failure)), _) => Err(failure),
        (End::Read(Ok(())), Some(error)) => {
            Err(known::or_denial(&client, std::slice::from_ref(&args.topic), failure(&error)).await)
        }
        (End::Read(Ok(())), None) => Ok(()),
    }
}

/// Ends when the topic is deleted, even if no line comes that could fail. A new topic of the same name does
/// not count as the same topic.
async fn gone(client: &Client, topic: &str) {
    let Some(topic_id) = client.topic_id(topic) else { return };
    let mut images = client.watch_metadata();
    if images.wait_for(|image| !image.topics.contains_key(&topic_id)).await.is_err() {
        // The client no longer follows the metadata. Then the deliveries report the error.
        std::future::pending().await
    }
}

/// Error for a run that stopped reading before the end of its input.
async fn over(client: &Client, topic: &str, why: &ProduceErrorKind, first_failed: Option<u64>) -> Failure {
    let line =
        first_failed.map_or_else(String::new, |line| format!("; line {line} is the first that failed"));
    match why {
        ProduceErrorKind::UnknownTopic(_) => {
            if let Some(denied) = known::denial(client, topic).await {
                return Failure {
                    message: format!("{}\nno more lines were read{line}", denied.message),
                    ..denied
                };
            }
            let why = format!(
                "topic {topic} was deleted, so no more lines were read{line}\n\
                 if it was created again, restart the command to write to the new topic"
            );
            Failure::new(Code::NotFound, why)
        }
        other => {
            let why = format!("{other}\nno more lines were read, because all would fail{line}");
            Failure::new(Code::Failed, why)
        }
    }
}

async fn send_lines(
    args: &ProduceArgs,
    host: &Host,
    producer: &Producer,
    deliveries: &Deliveries,
    input: &mut Input,
    started: Duration,
    shown: bool,
) -> Outcome {
    let mut sent = 0u64;
    let mut told_at = started;
    let mut keyless = Keyless::default();
    while let Some(line) = input.next(args.format).await? {
        if let Some(rate) = args.rate {
            let due = u128::from(sent) * 1_000_000_000 / u128::from(rate);
            let due = Duration::from_nanos(saturate::<u64>(due));
            host.clock.sleep_until(started.saturating_add(due)).await;
        }
        let number = line.number;
        let record = args.record(&line, &mut keyless).map_err(|why| {
            let why = format!("line {number}: {why}\nsent {} before it, none after", counted(sent, "record"));
            Failure::new(Code::Failed, why)
        })?;
        deliveries.send(producer, number, record).await;
        sent += 1;
        let now = host.clock.now();
        if shown && now.saturating_sub(told_at) >= PROGRESS {
            told_at = now;
            let (sent, acked, failed) = deliveries.counts().now();
            progress(&format!("{sent} records sent, {acked} acknowledged, {failed} failed"));
        }
    }
    keyless.end(sent);
    Ok(())
}
