//! `plimsoll topic create`.

use clap::Args;
use plimsoll_advice::allowed;
use plimsoll_advice::create::{Inherited, check_name, planned_replicas};
use plimsoll_advice::settings;
use plimsoll_client::{AdminError, Client, FlushPolicy, OnPressure, Reason, TopicConfig};
use plimsoll_controller::cluster::{ConfigError, with_defaults};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::access::Resource;
use plimsoll_proto::copies::DEFAULT_MAX;
use plimsoll_proto::settings::kafka::items;
use plimsoll_proto::settings::new_config;
use plimsoll_proto::topic::BATCH_BYTES_DEFAULT;
use plimsoll_proto::v1::Operation;

use super::settings::{GroupsArg, SettingArgs};
use super::{Many, One, Topic, after, copies};
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::limits;
use crate::output::say;
use crate::output::warn;
use crate::typed::Typed;
use crate::words::counted;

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
    /// Leaves a topic that exists as it is, even if its settings differ
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    settings: SettingArgs<true>,
    #[command(flatten)]
    groups: GroupsArg,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) async fn create(args: CreateArgs, host: &Host) -> Outcome {
    let config = config(&args)?;
    let client = args.connect.connect(host).await?;
    client.admin().allow_groups(args.groups.names())?;
    let new = new_names(&client, &args).await?;
    if new.is_empty() && args.change.dry_run {
        return Change::new(args.change, format!("create {}", nothing(&args.names)), "").print(args.change);
    }
    let mut configs = Vec::new();
    if !new.is_empty() {
        let inherited = tell_settings(&client, config).await?;
        configs.extend(new.iter().map(|name| (name.clone(), inherited)));
    }
    if args.change.dry_run {
        for name in &new {
            allowed(&client, Operation::Create, Resource::Topic(name)).await?;
        }
        let image = client.metadata();
        if let Err(refusal) = plimsoll_proto::remote::allow(image.object_store.as_ref(), &config) {
            return Err(Failure::new(Code::Failed, format!("INVALID_ARGUMENT: {}", refusal.message)));
        }
        let replicas = planned_replicas(&image, config)?;
        warn(limits::warnings(&client, &configs).await);
        let would = format!("create {}", shape(&new, args.partitions, replicas));
        return Change::new(args.change, would, "").undo_all(undo(&new, &config)).print(args.change);
    }
    let mut created: Vec<String> = Vec::new();
    let mut replicas = 0;
    let mut topics: Vec<Topic> = Vec::new();
    for name in &args.names {
        let failed = |error: AdminError, created: &[String]| after(error.into(), "created", created);
        let is_created = match new.contains(name) {
            true => {
                create_one(&client, name, config, &args).await.map_err(|error| failed(error, &created))?
            }
            false => false,
        };
        let topic =
            client.admin().describe_topic(name.clone()).await.map_err(|error| failed(error, &created))?;
        if is_created {
            copies::tell(&topic, 0);
            replicas = topic.config.unwrap_or_default().replicas;
            created.push(name.clone());
        }
        topics.push(topic.into());
    }
    configs.retain(|(name, _)| created.contains(name));
    warn(limits::warnings(&client, &configs).await);
    let done = match created.is_empty() {
        true => format!("created {}", nothing(&args.names)),
        false => format!("created {}", shape(&created, args.partitions, replicas)),
    };
    let undo = undo(&created, &config);
    match topics.pop() {
        Some(topic) if topics.is_empty() => {
            Change::with(args.change, "", done, One { topic }).undo_all(undo).print(args.change)
        }
        last => {
            topics.extend(last);
            Change::with(args.change, "", done, Many { topics }).undo_all(undo).print(args.change)
        }
    }
}

/// Returns false if somebody else was quicker, and the command allows that.
async fn create_one(
    client: &Client,
    name: &str,
    config: TopicConfig,
    args: &CreateArgs,
) -> Result<bool, AdminError> {
    let groups = Vec::from_iter(items(args.groups.names()));
    match client.admin().create_topic_for_groups(name, config, &groups).await {
        Ok(_) => Ok(true),
        Err(error) if args.if_not_exists && error.reason() == Some(Reason::TopicExists) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Tells what the user may not expect. Returns the settings with the defaults of the cluster.
async fn tell_settings(client: &Client, config: TopicConfig) -> Result<TopicConfig, Failure> {
    let inherited = Inherited::of(client, config).await?;
    if let Some(note) = &inherited.note {
        say(format!("plimsoll: {note}"));
    }
    Ok(inherited.config)
}

fn shape(names: &[String], partitions: u32, replicas: u32) -> String {
    let topics = if names.len() == 1 { "topic" } else { "topics" };
    format!(
        "{topics} {} with {} of {}",
        names.join(" "),
        counted(partitions, "partition"),
        counted(replicas, "replica")
    )
}

fn nothing(names: &[String]) -> String {
    match names {
        [one] => format!("nothing: topic {one} exists"),
        many => format!("nothing: topics {} exist", many.join(" ")),
    }
}

/// Never names a topic that existed before. No single command deletes a protected topic.
fn undo(created: &[String], config: &TopicConfig) -> Option<Typed> {
    let names: Vec<&str> = created.iter().map(String::as_str).collect();
    (!names.is_empty() && !config.is_protected).then(|| Typed::new("topic delete", &names))
}

/// Converts the arguments to the configuration for the controllers.
///
/// # Errors
/// Flags that contradict each other. They are found without asking the controllers.
fn config(args: &CreateArgs) -> Result<TopicConfig, Failure> {
    let mut config =
        new_config(args.partitions, args.replicas.unwrap_or(0), &args.groups.with(&args.settings.0)?);
    if config.flush_interval_ms > 0 && config.flush() != FlushPolicy::Interval {
        say("plimsoll: --flush-interval has no effect without --flush interval");
        config.flush_interval_ms = 0;
    }
    let trims = matches!(config.on_pressure(), OnPressure::Trim | OnPressure::TrimPastGroups);
    if args.settings.0.min_retention_ms.is_some() && !trims {
        say(
            "plimsoll: --min-retention has no effect without --on-pressure trim: nothing is deleted before it expires",
        );
    }
    match with_defaults(config, DEFAULT_MAX) {
        Ok(_) => Ok(config),
        Err(error) => {
            let why = contradiction(error, &config);
            Err(Failure::new(Code::Failed, format!("INVALID_ARGUMENT: {why}")))
        }
    }
}

/// Explains a broken rule with the flags that break it and their values.
fn contradiction(error: ConfigError, config: &TopicConfig) -> String {
    match error {
        ConfigError::Partitions => format!("--partitions {}: {error}", config.partitions),
        ConfigError::Replicas => format!("--replicas {}: {error}", config.replicas),
        ConfigError::MinInSync => format!(
            "--min-in-sync {} is more than --replicas, which is {} (at most {DEFAULT_MAX} when it is not given)",
            config.min_in_sync,
            if config.replicas == 0 { DEFAULT_MAX } else { config.replicas }
        ),
        ConfigError::OutOfRange(setting) => {
            let (flag, value) =
                (setting.flag.unwrap_or(setting.field), settings::readable(setting, setting.value(config)));
            format!(
                "--{flag} {value}: give {}",
                setting.range.as_ref().map_or("another value", |(_, words)| words)
            )
        }
        ConfigError::BatchExceedsSegment => {
            let segment = ByteSize(config.segment_bytes);
            let batch = match config.batch_bytes_max {
                0 => format!(
                    "--batch-bytes-max, which is {} when it is not given,",
                    ByteSize(BATCH_BYTES_DEFAULT.into())
                ),
                bytes => format!("--batch-bytes-max {}", ByteSize(bytes.into())),
            };
            format!(
                "{batch} does not fit into --segment-bytes {segment}\nraise --segment-bytes, or give --batch-bytes-max {segment} too"
            )
        }
        ConfigError::CompactWithTrim => {
            "a compacted topic needs --on-pressure refuse: a full disk must not delete keys".to_owned()
        }
        ConfigError::UnreadWithTrim => {
            "--at-limit keep-unread does not go together with --on-pressure trim-past-groups".to_owned()
        }
        ConfigError::UnreadWithRemote => {
            "--at-limit keep-unread does not go together with --remote-storage".to_owned()
        }
        ConfigError::CompactionLag => "--min-compaction-lag must not exceed --max-compaction-lag".to_owned(),
        ConfigError::LocalWithoutRemote => "a local retention needs --remote-storage".to_owned(),
        ConfigError::UnknownPolicy
        | ConfigError::CompactWithLimit
        | ConfigError::FlushInterval
        | ConfigError::CompactWithRemote
        | ConfigError::RemoteStays => error.to_string(),
    }
}

/// Returns the names to create. Checks them as far as possible beforehand, so that either all topics are created or none.
async fn new_names(client: &Client, args: &CreateArgs) -> Result<Vec<String>, Failure> {
    let image = client.metadata();
    let mut new = Vec::new();
    for (at, name) in args.names.iter().enumerate() {
        if args.names[..at].contains(name) {
            return Err(Failure::new(Code::Usage, format!("{name} is given twice")));
        }
        if !(args.if_not_exists && image.topic_by_name(name).is_some()) {
            check_name(&image, name)?;
            new.push(name.clone());
            continue;
        }
        // The metadata may be a moment old.
        match client.admin().describe_topic(name.clone()).await {
            Ok(_) => {}
            Err(error) if error.reason() == Some(Reason::UnknownTopic) => new.push(name.clone()),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(new)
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
            ("t --segment-bytes 1KiB", &["--segment-bytes 1KiB", "64KiB to just below 2GiB"]),
            ("t --batch-bytes-max 65MiB", &["--batch-bytes-max 65MiB", "64MiB"]),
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
