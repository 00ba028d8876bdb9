//! `plimsoll topic alter` and `plimsoll topic add-partitions`.

use clap::Args;
use plimsoll_advice::alter::{Alteration, Altered, Kept, kept_size, kept_time};
use plimsoll_client::{FlushPolicy, OnPressure, TopicConfig};
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_proto::topic::with_request;
use plimsoll_proto::v1::AlterTopicRequest;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::commands::topic::cleanup::CleanupArgs;
use crate::commands::topic::{self, Flush, Pressure, Timestamps, milliseconds};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::known;
use crate::limits;
use crate::output::warn;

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

#[derive(Serialize)]
struct Many {
    altered: Vec<Altered>,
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
    let mut planned = Vec::new();
    for name in &args.names {
        let plan =
            Alteration::plan(&client, host, AlterTopicRequest { name: name.clone(), ..request.clone() })
                .await;
        planned.push(plan.map_err(|error| known::suggest(&client, name, error.into()))?);
    }
    let (mut altered, mut said, mut losses, mut undos) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut configs = Vec::new();
    for (at, (name, plan)) in args.names.iter().zip(planned).enumerate() {
        let done = plan.run(&client, args.change.dry_run).await;
        let done = done.map_err(|error| topic::after(error.into(), "altered", &args.names[..at]))?;
        configs.push((name.clone(), done.after));
        said.push(done.said());
        losses.extend(done.losses().into_iter().map(|loss| (name, loss)));
        undos.extend(done.undo());
        altered.push(done);
    }
    warn(limits::warnings(&client, &configs).await);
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
        warn(limits::warnings(&client, &[(args.name.clone(), topic.config.unwrap_or_default())]).await);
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
    use plimsoll_advice::alter::undo;

    use super::*;
    use crate::words::pressure_name;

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
}
