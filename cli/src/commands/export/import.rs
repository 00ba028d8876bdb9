//! `plimsoll topic import`: appends the records of an export to a topic.

use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::path::PathBuf;

use clap::Args;
use plimsoll_advice::allowed;
use plimsoll_client::{Client, ConsumedRecord, Producer, TopicConfig};
use plimsoll_host::config::ByteSize;
use plimsoll_host::{Clock, Host};
use plimsoll_proto::access::Resource;
use plimsoll_proto::batch::{HEADER_BYTES, RecordParts, TopicRules};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use super::format::{Head, ReadError, Reader};
use super::{Progress, named};
use crate::change::{Change, ChangeArgs};
use crate::commands::produce::{self, Deliveries, ProducerArgs, finish, interrupts, watch_refusals};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::interrupts::Interrupts;
use crate::output::say;
use crate::typed::Typed;
use crate::words::counted;
use crate::{files, known};

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    topic: String,
    /// Reads this export; without it, or with -, standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Writes all records to this partition, not each to the one that it came from
    #[arg(long)]
    partition: Option<u32>,
    /// Allows a topic with `--timestamps append`, which replaces the timestamps of the records
    #[arg(long)]
    new_timestamps: bool,
    #[command(flatten)]
    settings: ProducerArgs,
    /// Shows no progress, even on a terminal
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Imported {
    records: u64,
}

/// A file or a pipe with an export.
struct Input {
    name: String,
    file: File,
    /// Position of the export in a file. `None` for a pipe, which can be read only once.
    start: Option<u64>,
}

type Records = Reader<tokio::fs::File>;

impl Input {
    fn open(args: &ImportArgs) -> Result<Self, Failure> {
        let (name, file) = match named(args.file.as_deref()) {
            Some(path) => (path.display().to_string(), files::open(path)),
            None => ("standard input".to_owned(), io::stdin().as_fd().try_clone_to_owned().map(File::from)),
        };
        let mut file = file.map_err(|error| {
            let code = if error.kind() == io::ErrorKind::NotFound { Code::NotFound } else { Code::Failed };
            Failure::new(code, format!("{name}: {error}"))
        })?;
        if file.is_terminal() {
            return Err(Failure::new(Code::Usage, "give the export with --file FILE, or through a pipe"));
        }
        let start = if file.metadata()?.is_file() { Some(file.stream_position()?) } else { None };
        Ok(Self { name, file, start })
    }

    /// Begins to read. A file is read from its start each time.
    async fn records(&self) -> Result<Records, Failure> {
        let mut file = self.file.try_clone()?;
        if let Some(start) = self.start {
            file.seek(SeekFrom::Start(start))?;
        }
        Reader::begin(tokio::fs::File::from_std(file)).await.map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &ReadError) -> Failure {
        Failure::new(Code::Failed, format!("{} {error}", self.name))
    }
}

/// An import into a topic that exists.
struct Import<'a> {
    args: &'a ImportArgs,
    input: Input,
    partitions: u32,
    config: Option<TopicConfig>,
    clock: Clock,
    progress: Progress,
}

pub(crate) async fn run(args: ImportArgs, host: &Host) -> Outcome {
    known::check_writable(&args.topic)?;
    let input = Input::open(&args)?;
    let mut records = input.records().await?;
    let client = args.connect.connect_for_records(host).await?;
    let mut import = Import::new(&args, input, records.head(), &client, host).await?;
    let mut total = None;
    // A file is checked completely before its first record is sent.
    if import.input.start.is_some() || args.change.dry_run {
        import.check(&mut records).await.map_err(|failure| after(failure, "nothing was imported"))?;
        total = Some(records.amount().records);
    }
    let imported = match total {
        Some(total) if args.change.dry_run => {
            allowed(&client, Operation::Produce, Resource::Topic(&args.topic)).await?;
            total
        }
        Some(_) => {
            let again = import.input.records().await?;
            import.send(again, total, &client, host).await?
        }
        None => import.send(records, total, &client, host).await?,
    };
    drop(import);
    let what = format!("{} into topic {}", counted(imported, "record"), args.topic);
    let detail = Imported { records: imported };
    Change::with(args.change, format!("import {what}"), format!("imported {what}"), detail).print(args.change)
}

fn after(failure: Failure, state: &str) -> Failure {
    Failure { message: format!("{}\n{state}", failure.message), ..failure }
}

impl<'a> Import<'a> {
    /// Checks that the topic has the partitions of the export, and keeps timestamps.
    async fn new(
        args: &'a ImportArgs,
        input: Input,
        head: &Head,
        client: &Client,
        host: &Host,
    ) -> Result<Self, Failure> {
        let needed = args.partition.map_or(head.partitions, |partition| partition.saturating_add(1));
        let command =
            |verb, flag| args.change.for_cluster(Typed::new(verb, &[&args.topic]).flag(flag, needed));
        // This also waits until the metadata shows a topic that was just created.
        let checked = args.settings.check(client, &args.topic).await;
        let image = client.metadata();
        let Some(topic) = image.topic_by_name(&args.topic) else {
            let create = command("topic create", "--partitions");
            let why = format!("topic '{}' does not exist\ncreate it with `{create}`", args.topic);
            return Err(Failure::new(Code::NotFound, why));
        };
        checked?;
        let partitions = saturate::<u32>(topic.partitions.len());
        if partitions < needed {
            let add = command("topic add-partitions", "--to");
            let why = format!(
                "the import needs {}, but topic {} has {partitions}\nadd them with `{add}`",
                counted(needed, "partition"),
                args.topic
            );
            return Err(Failure::new(Code::NotFound, why));
        }
        let config = topic.config;
        if config.is_some_and(|config| config.log_append_time) && !args.new_timestamps {
            let alter = Typed::new("topic alter", &[&args.topic]).flag("--timestamps", "create");
            let why = format!(
                "topic {} would replace the timestamps of the records with the time of the import\nkeep them with `{}`, or accept that with --new-timestamps",
                args.topic,
                args.change.for_cluster(alter)
            );
            return Err(Failure::new(Code::Failed, why));
        }
        Ok(Self {
            args,
            input,
            partitions,
            config,
            clock: host.clock.clone(),
            progress: Progress::new(host, args.quiet),
        })
    }

    /// The next record, with its partition in the topic. An error if the topic would refuse it.
    async fn next(&self, records: &mut Records) -> Result<Option<ConsumedRecord>, Failure> {
        let Some(record) = records.next().await.map_err(|error| self.input.failed(&error))? else {
            return Ok(None);
        };
        let refused = |why: String| {
            let why =
                format!("the record at offset {} of partition {} {why}", record.offset, record.partition);
            Err(Failure::new(Code::Failed, why))
        };
        let rules = TopicRules::of(self.config.as_ref(), self.clock.wall_ms());
        if !rules.timestamps.allow(record.timestamp_ms) {
            let alter = Typed::new("topic alter", &[&self.args.topic])
                .flags(" --timestamp-before-max forever --timestamp-after-max forever");
            let alter = self.args.change.for_cluster(alter);
            return refused(format!(
                "has a timestamp beyond the limits of the topic\nlift them with `{alter}`"
            ));
        }
        if rules.needs_keys && record.key.is_none() {
            return refused(format!("has no key, but topic {} needs keys", self.args.topic));
        }
        let headers: Vec<_> =
            record.headers.iter().map(|(key, value)| (&key[..], value.as_deref())).collect();
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let bytes = RecordParts { key, value, headers: &headers, timestamp_ms: 0 }.bytes_max() + HEADER_BYTES;
        if bytes > rules.batch_bytes_max {
            let size = format!("{}MiB", bytes.div_ceil(1 << 20));
            let alter = Typed::new("topic alter", &[&self.args.topic]).flag("--batch-bytes-max", size);
            let alter = self.args.change.for_cluster(alter);
            return refused(format!("needs a batch of {bytes} bytes\nraise the limit with `{alter}`"));
        }
        super::warn_of_omitted_headers(&record);
        let partition = self.args.partition.unwrap_or(record.partition);
        debug_assert!(partition < self.partitions, "the reader compares each record with the head");
        Ok(Some(ConsumedRecord { partition, ..record }))
    }

    async fn check(&mut self, records: &mut Records) -> Outcome {
        while self.next(records).await?.is_some() {
            let amount = records.amount();
            self.progress.show(|| {
                format!("{} checked, {}", counted(amount.records, "record"), ByteSize(amount.bytes))
            });
        }
        Ok(())
    }

    /// Sends all records, and returns their number when they are acknowledged. `total` is their number if it is known.
    async fn send(
        &mut self,
        mut records: Records,
        total: Option<u64>,
        client: &Client,
        host: &Host,
    ) -> Result<u64, Failure> {
        let head = records.head();
        if self.args.partition.is_none() && !head.topic.is_empty() && head.partitions != self.partitions {
            say(format!(
                "plimsoll: the export fills only {} of {} partitions, so new records with a key may go to another partition than the imported ones",
                head.partitions, self.partitions
            ));
        }
        let producer = self.args.settings.build(client, &self.args.topic).await?;
        let (started, deliveries) = (host.clock.now(), Deliveries::start(host, "record"));
        let (refusals, counts) = (watch_refusals(&producer, &deliveries, host), deliveries.counts());
        let mut signals = Interrupts::listen()?;
        let sent = signals.unless(self.send_each(&mut records, total, &producer, &deliveries)).await;
        if sent.is_none() {
            interrupts::tell(&counts);
        }
        let finishing = finish(producer, deliveries, &refusals, host, started);
        let (summary, refused) = interrupts::wait_out(&mut signals, finishing, &counts).await?;
        let failure = match (sent, refused) {
            (Some(Ok(())), None) => return Ok(summary.acked),
            (None, _) => signals.ended("the import is not complete"),
            (Some(Err(failure)), _) => failure,
            (Some(Ok(())), Some(error)) => produce::failure(&error),
        };
        let state = format!(
            "imported {}, and {} failed; another import into this topic would write records twice",
            counted(summary.acked, "record"),
            summary.failed
        );
        Err(after(failure, &state))
    }

    /// Stops at the first record that fails.
    async fn send_each(
        &mut self,
        records: &mut Records,
        total: Option<u64>,
        producer: &Producer,
        deliveries: &Deliveries,
    ) -> Outcome {
        let counts = deliveries.counts();
        let of = total.map(|total| format!(" of {total}")).unwrap_or_default();
        while let Some(record) = self.next(records).await? {
            deliveries.follow(records.amount().records, producer.send_copy(&record)).await;
            let (sent, acked, failed) = counts.now();
            if failed > 0 {
                break;
            }
            self.progress.show(|| format!("{sent}{of} records sent, {acked} acknowledged"));
        }
        Ok(())
    }
}
