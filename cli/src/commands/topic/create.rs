//! `plimsoll topic create`.

use clap::{Args, ValueEnum};
use plimsoll_client::{Client, FlushPolicy, OnPressure, TopicConfig};
use plimsoll_controller::cluster::{ConfigError, with_defaults};
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_proto::copies::DEFAULT_MAX;
use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};
use plimsoll_proto::ids::TopicName;
use plimsoll_proto::topic::with_request;

use super::cleanup::CleanupArgs;
use super::{Many, One, Topic, after, copies};
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::limits;
use crate::output::say;
use crate::output::warn;
use crate::typed::Typed;
use crate::words::milliseconds;

/// Default size of the largest batch.
const BATCH_DEFAULT: ByteSize = ByteSize(1 << 20);
const FLUSH_INTERVAL_DEFAULT: Span = Span(std::time::Duration::from_secs(1));

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Name of 1 to 249 ASCII letters, digits, '.', '_' and '-'; several topics get the same settings
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Number of partitions
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    partitions: u32,
    /// Copies of each partition, each on a different node; default one for each node, at most 3
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
    /// Copies that must be in sync for acks=all; default one less than the replicas, at least 1
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    min_in_sync: Option<u32>,
    /// Time for which records are kept, such as 7d; without it, for ever
    #[arg(long, value_parser = given::time)]
    retention: Option<Span>,
    /// Size that each partition keeps, such as 10GiB; without it, there is no limit
    #[arg(long, value_parser = given::size)]
    retention_bytes: Option<ByteSize>,
    /// Size that all partitions together keep, counting one copy, such as 200GiB; without it, there is no limit
    #[arg(long, value_parser = given::size)]
    retention_topic_bytes: Option<ByteSize>,
    /// Size of a segment; without it, the node's default
    #[arg(long, value_parser = given::size)]
    segment_bytes: Option<ByteSize>,
    /// Largest batch; default 1MiB
    #[arg(long, value_parser = given::size)]
    batch_bytes_max: Option<ByteSize>,
    /// Time at which records are synced to the disk
    #[arg(long, value_enum, default_value_t)]
    flush: Flush,
    /// Pause between two syncs, with --flush interval; default 1s
    #[arg(long, value_parser = given::time)]
    flush_interval: Option<Span>,
    /// Records that a filling disk may delete before they expire
    #[arg(long, value_enum, default_value_t)]
    on_pressure: Pressure,
    /// Age below which a filling disk never deletes records, with --on-pressure trim
    #[arg(long)]
    min_retention: Option<Span>,
    /// Time that records have
    #[arg(long, value_enum, default_value_t)]
    timestamps: Timestamps,
    /// Refuses records whose time is more than this before the leader's clock; without it, there is no limit
    #[arg(long, value_parser = given::time)]
    timestamp_before_max: Option<Span>,
    /// Refuses records whose time is more than this after the leader's clock; without it, there is no limit
    #[arg(long, value_parser = given::time)]
    timestamp_after_max: Option<Span>,
    #[command(flatten)]
    cleanup: CleanupArgs,
    #[command(flatten)]
    remote: super::remote::RemoteArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Flush {
    /// When the operating system decides to
    #[default]
    Os,
    /// Every --flush-interval
    Interval,
    /// Before each acknowledgement
    Ack,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pressure {
    /// None: produce is refused
    #[default]
    Refuse,
    /// The oldest, but none that active groups have not read yet
    Trim,
    /// The oldest, even if groups have not read them yet
    TrimPastGroups,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Timestamps {
    /// The time that their producer gives
    #[default]
    Create,
    /// The time at which the leader appends them
    Append,
}

impl From<Flush> for FlushPolicy {
    fn from(flush: Flush) -> Self {
        match flush {
            Flush::Os => Self::Os,
            Flush::Interval => Self::Interval,
            Flush::Ack => Self::Ack,
        }
    }
}

impl From<Pressure> for OnPressure {
    fn from(pressure: Pressure) -> Self {
        match pressure {
            Pressure::Refuse => Self::Refuse,
            Pressure::Trim => Self::Trim,
            Pressure::TrimPastGroups => Self::TrimPastGroups,
        }
    }
}

pub(super) async fn create(args: CreateArgs, host: &Host) -> Outcome {
    let config = config(&args)?;
    let client = args.connect.connect(host).await?;
    check_names(&client, &args.names)?;
    client.admin().check_topic_config(&config).await?;
    let configs: Vec<_> = args.names.iter().map(|name| (name.clone(), config)).collect();
    let image = client.metadata();
    let full = copies::planned(&image, config).ok().and_then(|replicas| with_defaults(config, replicas).ok());
    if let Some(warning) = full.and_then(|full| super::power_loss::warning(&full, image.feature_level)) {
        say(&warning);
    }
    let what = |partitions: usize, replicas: u32| {
        let topics = if args.names.len() == 1 { "topic" } else { "topics" };
        format!("{topics} {} with {partitions} partitions of {replicas} replicas", args.names.join(" "))
    };
    let undo = Typed::new("topic delete", &args.names.iter().map(String::as_str).collect::<Vec<_>>());
    if args.change.dry_run {
        if let Err(refusal) = plimsoll_proto::remote::allow(image.object_store.as_ref(), &config) {
            return Err(Failure::new(Code::Failed, format!("INVALID_ARGUMENT: {}", refusal.message)));
        }
        let replicas = copies::planned(&client.metadata(), config)?;
        warn(limits::warnings(&client, &configs).await);
        let partitions = usize::try_from(args.partitions).unwrap_or(usize::MAX);
        let would = format!("create {}", what(partitions, replicas));
        return Change::new(args.change, would, "").undo(undo).print(args.change);
    }
    let admin = client.admin();
    let mut topics: Vec<Topic> = Vec::new();
    for name in &args.names {
        let created = async {
            admin.create_topic(name.clone(), config).await?;
            admin.describe_topic(name.clone()).await
        };
        match created.await {
            Ok(topic) => {
                copies::tell(&client.metadata(), &topic, 0);
                topics.push(topic.into());
            }
            Err(error) => return Err(after(error.into(), "created", &args.names[..topics.len()])),
        }
    }
    warn(limits::warnings(&client, &configs).await);
    let shape = topics.first().map_or((0, 0), |topic| (topic.partitions.len(), topic.replicas));
    let done = format!("created {}", what(shape.0, shape.1));
    match topics.pop() {
        Some(topic) if topics.is_empty() => {
            Change::with(args.change, "", done, One { topic }).undo(undo).print(args.change)
        }
        last => {
            topics.extend(last);
            Change::with(args.change, "", done, Many { topics }).undo(undo).print(args.change)
        }
    }
}

/// Converts the arguments to the configuration for the controllers.
///
/// # Errors
/// Flags that contradict each other. They are found without asking the controllers.
fn config(args: &CreateArgs) -> Result<TopicConfig, Failure> {
    let batch_bytes_max = u32::try_from(args.batch_bytes_max.map_or(0, |size| size.0))
        .map_err(|_| Failure::new(Code::Usage, "--batch-bytes-max must be below 4GiB"))?;
    if args.flush_interval.is_some() && args.flush != Flush::Interval {
        say("plimsoll: --flush-interval has no effect without --flush interval");
    }
    if args.min_retention.is_some() && args.on_pressure == Pressure::Refuse {
        say(
            "plimsoll: --min-retention has no effect without --on-pressure trim: nothing is deleted before it expires",
        );
    }
    let config = TopicConfig {
        partitions: args.partitions,
        replicas: args.replicas.unwrap_or(0),
        min_in_sync: args.min_in_sync.unwrap_or(0),
        retention_ms: args.retention.map_or(0, milliseconds),
        retention_bytes: args.retention_bytes.map_or(0, |size| size.0),
        retention_topic_bytes: args.retention_topic_bytes.map_or(0, |size| size.0),
        segment_bytes: args.segment_bytes.map_or(0, |size| size.0),
        flush: FlushPolicy::from(args.flush).into(),
        flush_interval_ms: match args.flush {
            Flush::Interval => milliseconds(args.flush_interval.unwrap_or(FLUSH_INTERVAL_DEFAULT)),
            Flush::Os | Flush::Ack => 0,
        },
        on_pressure: OnPressure::from(args.on_pressure).into(),
        min_retention_ms: args.min_retention.map_or(0, milliseconds),
        batch_bytes_max,
        log_append_time: args.timestamps == Timestamps::Append,
        timestamp_before_ms_max: args.timestamp_before_max.map_or(0, milliseconds),
        timestamp_after_ms_max: args.timestamp_after_max.map_or(0, milliseconds),
        ..with_request(&TopicConfig::default(), &args.remote.added_to(args.cleanup.request()))
    };
    match with_defaults(config, DEFAULT_MAX) {
        Ok(_) => Ok(config),
        Err(error) => {
            let why = contradiction(error, args);
            Err(Failure::new(Code::Failed, format!("INVALID_ARGUMENT: {why}")))
        }
    }
}

/// Explains a broken rule with the flags that break it and their values.
fn contradiction(error: ConfigError, args: &CreateArgs) -> String {
    let segment = args.segment_bytes.unwrap_or(ByteSize(0));
    let batch = match args.batch_bytes_max {
        Some(size) => format!("--batch-bytes-max {size}"),
        None => format!("--batch-bytes-max, which is {BATCH_DEFAULT} when it is not given,"),
    };
    match error {
        ConfigError::Partitions => format!("--partitions {}: {error}", args.partitions),
        ConfigError::Replicas => format!("--replicas {}: {error}", args.replicas.unwrap_or(0)),
        ConfigError::MinInSync => format!(
            "--min-in-sync {} is more than --replicas, which is {} (at most {DEFAULT_MAX} when it is not given)",
            args.min_in_sync.unwrap_or(1),
            args.replicas.unwrap_or(DEFAULT_MAX)
        ),
        ConfigError::SegmentBytes => format!("--segment-bytes {segment}: a segment has 64KiB to 2GiB"),
        ConfigError::BatchBytes => format!("{batch}: a batch has 1KiB to 16MiB"),
        ConfigError::BatchExceedsSegment => format!(
            "{batch} does not fit into --segment-bytes {segment}\nraise --segment-bytes, or give --batch-bytes-max {segment} too"
        ),
        ConfigError::FlushInterval => {
            let interval = args.flush_interval.unwrap_or(FLUSH_INTERVAL_DEFAULT);
            format!("--flush-interval {interval}: the pause between two syncs is 1ms to 1h")
        }
        ConfigError::CompactWithTrim => {
            "a compacted topic needs --on-pressure refuse: a full disk must not delete keys".to_owned()
        }
        ConfigError::CompactionLag => "--min-compaction-lag must not exceed --max-compaction-lag".to_owned(),
        ConfigError::LocalWithoutRemote => "a local retention needs --remote-storage".to_owned(),
        ConfigError::UnknownPolicy
        | ConfigError::CompactWithLimit
        | ConfigError::DirtyRatio
        | ConfigError::CompactWithRemote
        | ConfigError::RemoteStays => error.to_string(),
    }
}

/// Checks names as far as possible without the controllers, so that either all topics are created or none.
fn check_names(client: &Client, names: &[String]) -> Outcome {
    let image = client.metadata();
    for (at, name) in names.iter().enumerate() {
        if let Err(invalid) = TopicName::new(name.clone()) {
            return Err(Failure::new(Code::Failed, format!("INVALID_TOPIC: {invalid}")));
        }
        if is_internal(name) && name != OFFSETS_TOPIC {
            let why = format!("INVALID_TOPIC: the name {name} is reserved for an internal topic");
            return Err(Failure::new(Code::Failed, why));
        }
        if let Err(refusal) = image.feature_level.allow_topic_name(name)
            && name != OFFSETS_TOPIC
        {
            return Err(Failure::new(Code::Failed, format!("FEATURE_DISABLED: {}", refusal.message)));
        }
        if names[..at].contains(name) {
            return Err(Failure::new(Code::Usage, format!("{name} is given twice")));
        }
        if image.topic_by_name(name).is_some() {
            let why = format!(
                "TOPIC_EXISTS: topic {name} already exists\nchoose another name, or delete the topic with `plimsoll topic delete`"
            );
            return Err(Failure::new(Code::Failed, why));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    fn refused(line: &str) -> String {
        let command = CreateArgs::augment_args(clap::Command::new("t").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split(' ')).expect("well formed");
        let args = CreateArgs::from_arg_matches(&matches).expect("well formed");
        config(&args).map(|_| String::new()).unwrap_or_else(|failure| failure.message)
    }

    #[test]
    fn settings_that_contradict_each_other_are_named_as_they_are_typed() {
        for (line, words) in [
            (
                "t --segment-bytes 64KiB",
                &["--segment-bytes 64KiB", "--batch-bytes-max", "1MiB when it is not given"][..],
            ),
            ("t --segment-bytes 64KiB --batch-bytes-max 128KiB", &["--batch-bytes-max 128KiB does not fit"]),
            ("t --min-in-sync 4", &["--min-in-sync 4", "--replicas", "3 when it is not given"]),
            ("t --replicas 2 --min-in-sync 3", &["--min-in-sync 3", "which is 2"]),
            ("t --segment-bytes 1KiB", &["--segment-bytes 1KiB", "64KiB to 2GiB"]),
            ("t --batch-bytes-max 32MiB", &["--batch-bytes-max 32MiB", "16MiB"]),
            ("t --partitions 10001", &["--partitions 10001", "10000"]),
            ("t --replicas 17", &["--replicas 17", "16"]),
            ("t --flush interval --flush-interval 2h", &["--flush-interval 2h", "1h"]),
            ("t --cleanup-policy compact --retention 1h", &["compact,delete"]),
            ("t --cleanup-policy compact,delete --on-pressure trim", &["--on-pressure refuse"]),
            ("t --min-compaction-lag 2h --max-compaction-lag 1h", &["--min-compaction-lag"]),
        ] {
            let why = refused(line);
            words.iter().for_each(|word| assert!(why.contains(word), "{line} lacks {word}: {why}"));
        }
        for fine in ["t", "t --segment-bytes 64KiB --batch-bytes-max 64KiB", "t --flush interval", "a b c"] {
            assert_eq!(refused(fine), "", "{fine}");
        }
    }
}
