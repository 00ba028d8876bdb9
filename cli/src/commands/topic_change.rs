//! `plimsoll topic alter` and `plimsoll topic add-partitions`.

use clap::Args;
use plimsoll_client::{FlushPolicy, OnPressure, TopicConfig};
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_proto::compaction::{awaits_policy, is_cleaned};
use plimsoll_proto::topic::{ConfigError, altered, with_request};
use plimsoll_proto::v1::AlterTopicRequest;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::commands::topic::cleanup::{self, CleanupArgs};
use crate::commands::topic::{
    self, Flush, Pressure, Timestamps, milliseconds, pressure_name, timestamps_name,
};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::known;
use crate::limits;
use crate::loss::{self, Keeps, Loss};
use crate::typed::Typed;

#[derive(Debug, Args)]
pub(crate) struct AlterArgs {
    /// Name of the topic; several get the same settings
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Copies that must be in sync for acks=all
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    min_in_sync: Option<u32>,
    /// Time for which records are kept, such as 7d, or forever
    #[arg(long, value_parser = kept_time)]
    retention: Option<Kept<Span>>,
    /// Size that each partition keeps, such as 10GiB, or forever
    #[arg(long, value_parser = kept_size)]
    retention_bytes: Option<Kept<ByteSize>>,
    /// Size that all partitions together keep, counting one copy, such as 200GiB, or forever
    #[arg(long, value_parser = kept_size)]
    retention_topic_bytes: Option<Kept<ByteSize>>,
    /// Size of a segment, from the next one on; 0 for the node's default
    #[arg(long)]
    segment_bytes: Option<ByteSize>,
    /// Largest batch
    #[arg(long, value_parser = given::size)]
    batch_bytes_max: Option<ByteSize>,
    /// Time at which records are synced to the disk
    #[arg(long, value_enum)]
    flush: Option<Flush>,
    /// Pause between two syncs, with --flush interval
    #[arg(long, value_parser = given::time)]
    flush_interval: Option<Span>,
    /// Records that a filling disk may delete before they expire
    #[arg(long, value_enum)]
    on_pressure: Option<Pressure>,
    /// Age below which a filling disk never deletes records, with --on-pressure trim; 0s for none
    #[arg(long)]
    min_retention: Option<Span>,
    /// Time that new records have
    #[arg(long, value_enum)]
    timestamps: Option<Timestamps>,
    /// Refuses records whose time is more than this before the leader's clock; forever for no limit
    #[arg(long, value_parser = kept_time)]
    timestamp_before_max: Option<Kept<Span>>,
    /// Refuses records whose time is more than this after the leader's clock; forever for no limit
    #[arg(long, value_parser = kept_time)]
    timestamp_after_max: Option<Kept<Span>>,
    #[command(flatten)]
    cleanup: CleanupArgs,
    #[command(flatten)]
    remote: topic::remote::RemoteArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// `plimsoll retention set`: the part of [`AlterArgs`] that controls how long records are kept.
#[derive(Debug, Args)]
pub(crate) struct RetentionArgs {
    /// The topic; several get the same settings
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// Time for which records are kept, such as 7d, or forever
    #[arg(long = "for", value_name = "TIME", value_parser = kept_time)]
    retention: Option<Kept<Span>>,
    /// Size that each partition keeps, such as 10GiB, or forever
    #[arg(long, value_name = "SIZE", value_parser = kept_size)]
    bytes: Option<Kept<ByteSize>>,
    /// Size that all partitions together keep, counting one copy, such as 200GiB, or forever
    #[arg(long, value_name = "SIZE", value_parser = kept_size)]
    topic_bytes: Option<Kept<ByteSize>>,
    /// Records that a filling disk may delete before they expire
    #[arg(long, value_enum)]
    on_pressure: Option<Pressure>,
    /// Age below which a filling disk never deletes records, with --on-pressure trim; 0s for none
    #[arg(long, value_name = "TIME")]
    min: Option<Span>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

impl From<RetentionArgs> for AlterArgs {
    fn from(args: RetentionArgs) -> Self {
        Self {
            names: args.topics,
            min_in_sync: None,
            retention: args.retention,
            retention_bytes: args.bytes,
            retention_topic_bytes: args.topic_bytes,
            segment_bytes: None,
            batch_bytes_max: None,
            flush: None,
            flush_interval: None,
            on_pressure: args.on_pressure,
            min_retention: args.min,
            timestamps: None,
            timestamp_before_max: None,
            timestamp_after_max: None,
            cleanup: CleanupArgs::default(),
            remote: Default::default(),
            connect: args.connect,
            change: args.change,
        }
    }
}

pub(crate) async fn retention(args: RetentionArgs, host: &Host) -> Outcome {
    let args = AlterArgs::from(args);
    if request(&args)? == AlterTopicRequest::default() {
        let why = "no change is given; see `plimsoll retention set --help`";
        return Err(Failure::new(Code::Usage, why));
    }
    alter(args, host).await
}

#[derive(Debug, Args)]
pub(crate) struct AddPartitionsArgs {
    name: String,
    /// New total number of partitions; afterwards records with a key may go to another partition
    #[arg(long, value_name = "TOTAL", value_parser = clap::value_parser!(u32).range(1..))]
    to: u32,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// A limit, or none.
#[derive(Clone, Copy, Debug)]
enum Kept<T> {
    Limit(T),
    ForEver,
}

impl Kept<ByteSize> {
    /// The limit as the controllers take it.
    fn bytes(self) -> u64 {
        match self {
            Self::Limit(size) => size.0,
            Self::ForEver => 0,
        }
    }
}

impl Kept<Span> {
    /// The limit as the controllers take it.
    fn milliseconds(self) -> u64 {
        match self {
            Self::Limit(span) => milliseconds(span),
            Self::ForEver => 0,
        }
    }
}

fn kept_time(text: &str) -> Result<Kept<Span>, String> {
    kept(text, given::time)
}

fn kept_size(text: &str) -> Result<Kept<ByteSize>, String> {
    kept(text, given::size)
}

fn kept<T>(text: &str, limit: impl Fn(&str) -> Result<T, String>) -> Result<Kept<T>, String> {
    if text == "forever" {
        return Ok(Kept::ForEver);
    }
    limit(text).map(Kept::Limit).map_err(|why| format!("{why}; or forever"))
}

#[derive(Serialize)]
struct Many {
    altered: Vec<Altered>,
}

#[derive(Serialize)]
struct Altered {
    topic: String,
    changes: Vec<Difference>,
    /// Records that are lost because less is kept. Absent if as much is kept as before.
    loss: Option<Loss>,
}

#[derive(Serialize)]
struct Difference {
    key: &'static str,
    before: String,
    after: String,
}

pub(crate) async fn alter(args: AlterArgs, host: &Host) -> Outcome {
    let request = request(&args)?;
    if request == AlterTopicRequest::default() {
        let why = "no setting is given; see `plimsoll topic alter --help`";
        return Err(Failure::new(Code::Usage, why));
    }
    let client = args.connect.connect(host).await?;
    let admin = client.admin();
    admin.check_topic_config(&with_request(&TopicConfig::default(), &request)).await?;
    // If one of several topics does not exist, alter none. Also count the records that will be deleted while
    // they still exist.
    let mut found = Vec::new();
    for name in &args.names {
        let described = admin.describe_topic(name.clone()).await;
        let described = described.map_err(|error| known::suggest(&client, name, error.into()))?;
        let before = described.config.unwrap_or_default();
        if let Err(
            error @ (ConfigError::CompactWithLimit
            | ConfigError::CompactWithTrim
            | ConfigError::CompactWithRemote
            | ConfigError::LocalWithoutRemote),
        ) = altered(&before, &request)
        {
            return Err(Failure::new(Code::Failed, format!("INVALID_ARGUMENT: topic {name}: {error}")));
        }
        let loss = match keeps_less(&before, &with_request(&before, &request), host.clock.wall_ms()) {
            Some(keeps) => Some(loss::loss(&client, host, name, keeps).await),
            None => None,
        };
        found.push((before, loss));
    }
    let (mut altered, mut said, mut losses, mut undos) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut configs = Vec::new();
    for (at, (name, (before, loss))) in args.names.iter().zip(found).enumerate() {
        let request = AlterTopicRequest { name: name.clone(), ..request.clone() };
        let after = match args.change.dry_run {
            true => with_request(&before, &request),
            false => match admin.alter_topic(request).await {
                Ok(after) => after,
                Err(error) => return Err(topic::after(error.into(), "altered", &args.names[..at])),
            },
        };
        configs.push((name.clone(), after));
        let changes = differences(&before, &after);
        let starts = is_cleaned(&after) && !is_cleaned(&before);
        let is_only_start = starts && awaits_policy(&before) && changes.is_empty();
        said.push(format!(
            "topic {name}: {}",
            if is_only_start { "cleaning starts".to_owned() } else { told(&changes) }
        ));
        losses.extend(
            starts.then(|| (name, "every record that a later one with the same key replaces".to_owned())),
        );
        losses.extend(loss.as_ref().map(|loss| (name, deletes(loss, &before, &after))));
        undos.extend(undo(name, &before, &after));
        altered.push(Altered { topic: name.clone(), changes, loss });
    }
    limits::warn(&client, &configs).await;
    let said = said.join("; ");
    let (would, done) = (format!("alter {said}"), format!("altered {said}"));
    let losses: Vec<String> = match args.names.as_slice() {
        [_] => losses.into_iter().map(|(_, loss)| loss).collect(),
        _ => losses.into_iter().map(|(name, loss)| format!("of {name} {loss}")).collect(),
    };
    let deletes = (!losses.is_empty()).then(|| losses.join("; "));
    match altered.pop() {
        // A single topic has its own fields; several are a list.
        Some(one) if altered.is_empty() => {
            Change::with(args.change, would, done, one).deletes(deletes).undo_all(undos).print(args.change)
        }
        last => {
            altered.extend(last);
            let change = Change::with(args.change, would, done, Many { altered });
            change.deletes(deletes).undo_all(undos).print(args.change)
        }
    }
}

fn told(changes: &[Difference]) -> String {
    let told = changes.iter().map(|change| format!("{} {} -> {}", change.key, change.before, change.after));
    match changes {
        [] => "nothing is different".to_owned(),
        _ => told.collect::<Vec<_>>().join(", "),
    }
}

/// Builds the request; the caller adds the name of the topic.
fn request(args: &AlterArgs) -> Result<AlterTopicRequest, Failure> {
    let batch_bytes_max = args
        .batch_bytes_max
        .map(|size| u32::try_from(size.0))
        .transpose()
        .map_err(|_| Failure::new(Code::Usage, "--batch-bytes-max must be below 4GiB"))?;
    let mut request = AlterTopicRequest {
        min_in_sync: args.min_in_sync,
        retention_ms: args.retention.map(Kept::milliseconds),
        retention_bytes: args.retention_bytes.map(Kept::bytes),
        retention_topic_bytes: args.retention_topic_bytes.map(Kept::bytes),
        segment_bytes: args.segment_bytes.map(|size| size.0),
        flush_interval_ms: args.flush_interval.map(milliseconds),
        min_retention_ms: args.min_retention.map(milliseconds),
        batch_bytes_max,
        log_append_time: args.timestamps.map(|timestamps| timestamps == Timestamps::Append),
        timestamp_before_ms_max: args.timestamp_before_max.map(Kept::milliseconds),
        timestamp_after_ms_max: args.timestamp_after_max.map(Kept::milliseconds),
        ..args.remote.added_to(args.cleanup.request())
    };
    if let Some(flush) = args.flush {
        request.set_flush(FlushPolicy::from(flush));
    }
    if let Some(pressure) = args.on_pressure {
        request.set_on_pressure(OnPressure::from(pressure));
    }
    Ok(request)
}

/// New limits, if the topic will keep less than before.
fn keeps_less(before: &TopicConfig, after: &TopicConfig, now_ms: u64) -> Option<Keeps> {
    let age = lowered(before.retention_ms, after.retention_ms)
        .map(|ms| i64::try_from(now_ms.saturating_sub(ms)).unwrap_or(i64::MAX));
    let bytes = lowered(before.retention_bytes, after.retention_bytes);
    let topic_bytes = lowered(before.retention_topic_bytes, after.retention_topic_bytes);
    Some(Keeps { since_ms: age, bytes, topic_bytes }).filter(|keeps| *keeps != Keeps::default())
}

/// The new limit if it is lower than the old one; 0 stands for no limit.
fn lowered(before: u64, after: u64) -> Option<u64> {
    (after > 0 && (before == 0 || after < before)).then_some(after)
}

/// Describes how many records are deleted, and when.
fn deletes(loss: &Loss, before: &TopicConfig, after: &TopicConfig) -> String {
    let mut text = match loss.lost.records {
        0 => format!("none of its {} records now", loss.of_records),
        lost => {
            let (bytes, of) = (ByteSize(loss.lost.bytes), ByteSize(loss.of_bytes));
            format!("up to {lost} of its {} records ({bytes} of {of}) within minutes", loss.of_records)
        }
    };
    if loss.lost.partitions_unknown > 0 {
        let unknown = loss.lost.partitions_unknown;
        text.push_str(&format!(" (not counted: {unknown} partitions whose leader does not answer)"));
    }
    let age = lowered(before.retention_ms, after.retention_ms)
        .map(|ms| format!("records older than {}", Span(std::time::Duration::from_millis(ms))));
    let size = lowered(before.retention_bytes, after.retention_bytes)
        .map(|bytes| format!("the oldest records of each partition beyond {}", ByteSize(bytes)));
    let whole = lowered(before.retention_topic_bytes, after.retention_topic_bytes).map(|bytes| {
        format!("the oldest records of the largest partitions beyond {} in all", ByteSize(bytes))
    });
    let later: Vec<String> = age.into_iter().chain(size).chain(whole).collect();
    format!("{text}; later: {}", later.join(", and "))
}

/// Each setting as the name of its flag and its value.
fn shown(config: &TopicConfig) -> [(&'static str, String); 13] {
    let span = |ms: u64| Span(std::time::Duration::from_millis(ms)).to_string();
    let limit = |value: u64, text: String| if value == 0 { "forever".to_owned() } else { text };
    [
        ("min-in-sync", config.min_in_sync.to_string()),
        ("retention", limit(config.retention_ms, span(config.retention_ms))),
        ("retention-bytes", limit(config.retention_bytes, config.retention_bytes.to_string())),
        (
            "retention-topic-bytes",
            limit(config.retention_topic_bytes, config.retention_topic_bytes.to_string()),
        ),
        ("segment-bytes", config.segment_bytes.to_string()),
        ("flush", config.flush().as_str_name().trim_start_matches("FLUSH_POLICY_").to_lowercase()),
        ("flush-interval", span(config.flush_interval_ms)),
        ("on-pressure", pressure_name(config.on_pressure()).to_owned()),
        ("min-retention", span(config.min_retention_ms)),
        ("batch-bytes-max", config.batch_bytes_max.to_string()),
        ("timestamps", timestamps_name(config).to_owned()),
        ("timestamp-before-max", limit(config.timestamp_before_ms_max, span(config.timestamp_before_ms_max))),
        ("timestamp-after-max", limit(config.timestamp_after_ms_max, span(config.timestamp_after_ms_max))),
    ]
}

fn differences(before: &TopicConfig, after: &TopicConfig) -> Vec<Difference> {
    let all =
        |config| cleanup::flags(config).into_iter().chain(shown(config)).chain(topic::remote::flags(config));
    let pairs = all(before).zip(all(after));
    let different = pairs.filter(|((_, before), (_, after))| before != after);
    different.map(|((key, before), (_, after))| Difference { key, before, after }).collect()
}

fn undo(name: &str, before: &TopicConfig, after: &TopicConfig) -> Option<Typed> {
    let flags: Vec<Difference> = differences(before, after)
        .into_iter()
        .filter(|change| change.key != "remote-storage")
        // The interval follows from the flush policy, and is refused with any other policy.
        .filter(|change| change.key != "flush-interval" || before.flush() == FlushPolicy::Interval)
        .collect();
    let alter = Typed::new("topic alter", &[name]);
    let with = |alter: Typed, flag: &Difference| alter.flag(&format!("--{}", flag.key), &flag.before);
    (!flags.is_empty()).then(|| flags.iter().fold(alter, with))
}

pub(crate) async fn add_partitions(args: AddPartitionsArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let admin = client.admin();
    let topic = admin.describe_topic(args.name.clone()).await?;
    let before = topic.partitions.len();
    if !args.change.dry_run {
        admin.add_partitions(args.name.clone(), args.to).await?;
        let image = client.metadata();
        if let Some(grown) = image.topic_by_name(&args.name) {
            topic::copies::tell(&image, grown, before);
        }
        limits::warn(&client, &[(args.name.clone(), topic.config.unwrap_or_default())]).await;
    } else if usize::try_from(args.to).unwrap_or(usize::MAX) < before {
        let why =
            format!("INVALID_ARGUMENT: the topic has {before} partitions; it can have more, but never fewer");
        return Err(Failure::new(Code::Failed, why));
    }
    let of = |verb: &str| format!("{verb} topic {}: partitions {before} -> {}", args.name, args.to);
    Change::new(args.change, of("grow"), of("grew")).print(args.change)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed<T: Args>(line: &str) -> Result<T, clap::Error> {
        let command = T::augment_args(clap::Command::new("t").no_binary_name(true));
        T::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)
    }

    #[test]
    fn what_pressure_may_do_is_said_by_the_same_words_everywhere() {
        for (word, policy) in [
            ("refuse", OnPressure::Refuse),
            ("trim", OnPressure::Trim),
            ("trim-past-groups", OnPressure::TrimPastGroups),
        ] {
            let line = format!("t --on-pressure {word}");
            let altered: AlterArgs = parsed(&line).expect("a policy");
            let retention: RetentionArgs = parsed(&line).expect("a policy");
            for args in [altered, retention.into()] {
                let request = request(&args).expect("a request");
                assert_eq!(request.on_pressure, Some(policy.into()), "{word}");
                let before = TopicConfig { on_pressure: OnPressure::Refuse.into(), ..Default::default() };
                let after = with_request(&before, &request);
                assert_eq!((after.on_pressure(), pressure_name(policy)), (policy, word));
                // The undo command must be valid too.
                let back = undo("t", &after, &before).map(|undo| undo.to_string());
                let expected = format!("plimsoll topic alter t --on-pressure {word}");
                assert_eq!(back, (policy != OnPressure::Refuse).then_some(expected));
            }
        }
        for wrong in ["t --on-pressure past-groups", "t --on-pressure"] {
            assert!(parsed::<AlterArgs>(wrong).is_err(), "{wrong}");
        }
        assert_eq!(pressure_name(OnPressure::Unspecified), "refuse");
    }

    #[test]
    fn what_takes_it_back_names_the_values_before() {
        let before = TopicConfig {
            min_in_sync: 2,
            retention_ms: 0,
            flush: FlushPolicy::Interval.into(),
            flush_interval_ms: 1000,
            ..Default::default()
        };
        let request = AlterTopicRequest {
            retention_ms: Some(60_000),
            flush: Some(FlushPolicy::Ack.into()),
            ..Default::default()
        };
        let after = with_request(&before, &request);
        assert_eq!(after.flush_interval_ms, 0);
        assert_eq!(
            undo("t", &before, &after).expect("something changed").to_string(),
            "plimsoll topic alter t --retention forever --flush interval --flush-interval 1s"
        );
        assert_eq!(undo("t", &before, &before), None);
    }

    #[test]
    fn only_what_is_kept_shorter_deletes() {
        let config = |retention_ms, retention_bytes| TopicConfig {
            retention_ms,
            retention_bytes,
            ..Default::default()
        };
        let keeps = |since_ms, bytes| Some(Keeps { since_ms, bytes, topic_bytes: None });
        for (before, after, expected) in [
            (config(0, 0), config(60_000, 0), keeps(Some(40_000), None)),
            (config(90_000, 0), config(60_000, 0), keeps(Some(40_000), None)),
            (config(60_000, 5), config(60_000, 4), keeps(None, Some(4))),
            (config(60_000, 5), config(90_000, 0), None),
            (config(60_000, 5), config(0, 5), None),
        ] {
            assert_eq!(keeps_less(&before, &after, 100_000), expected, "{before:?} {after:?}");
        }
        let loss = Loss { of_records: 9, of_bytes: 2048, ..Loss::default() };
        assert_eq!(
            deletes(&loss, &config(0, 0), &config(60_000, 1024)),
            "none of its 9 records now; later: records older than 1min, and the oldest records of each partition beyond 1KiB"
        );
    }
}
