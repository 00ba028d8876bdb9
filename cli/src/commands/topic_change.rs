//! `plimsoll topic alter` and `plimsoll topic add-partitions`.

use clap::Args;
use plimsoll_advice::allowed;
use plimsoll_advice::alter::{Alteration, Altered};
use plimsoll_host::Host;
use plimsoll_proto::access::Resource;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::settings::table::{
    MIN_RETENTION, ON_PRESSURE, RETENTION, RETENTION_BYTES, RETENTION_TOPIC_BYTES,
};
use plimsoll_proto::v1::{AlterTopicRequest, Operation};
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::commands::topic;
use crate::commands::topic::settings::{GroupsArg, SettingArgs, help, parser};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::known;
use crate::limits;
use crate::output::warn;
use crate::words::counted;

#[derive(Debug, Args)]
pub(crate) struct AlterArgs {
    /// Name of the topic; several get the same settings
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    settings: SettingArgs<false>,
    #[command(flatten)]
    groups: GroupsArg,
    /// Turns remote storage off, and deletes the records that the disks have evicted; try it with --dry-run
    #[arg(long, conflicts_with = "remote_storage")]
    no_remote_storage: bool,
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
    #[arg(long = "for", value_name = "TIME", value_parser = parser(RETENTION), help = help(RETENTION, false))]
    retention: Option<u64>,
    #[arg(long, value_name = "SIZE", value_parser = parser(RETENTION_BYTES), help = help(RETENTION_BYTES, false))]
    bytes: Option<u64>,
    #[arg(long, value_name = "SIZE", value_parser = parser(RETENTION_TOPIC_BYTES), help = help(RETENTION_TOPIC_BYTES, false))]
    topic_bytes: Option<u64>,
    #[arg(long, value_name = "CHOICE", value_parser = parser(ON_PRESSURE), help = help(ON_PRESSURE, false))]
    on_pressure: Option<u64>,
    #[arg(long, value_name = "TIME", value_parser = parser(MIN_RETENTION), help = help(MIN_RETENTION, false))]
    min: Option<u64>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

impl From<RetentionArgs> for AlterArgs {
    fn from(args: RetentionArgs) -> Self {
        let mut request = AlterTopicRequest::default();
        for (setting, value) in [
            (RETENTION, args.retention),
            (RETENTION_BYTES, args.bytes),
            (RETENTION_TOPIC_BYTES, args.topic_bytes),
            (ON_PRESSURE, args.on_pressure),
            (MIN_RETENTION, args.min),
        ] {
            if let Some(value) = value {
                setting.request(&mut request, value);
            }
        }
        Self {
            names: args.topics,
            settings: SettingArgs(request),
            groups: GroupsArg::default(),
            no_remote_storage: false,
            connect: args.connect,
            change: args.change,
        }
    }
}

pub(crate) async fn retention(args: RetentionArgs, host: &Host) -> Outcome {
    let args = AlterArgs::from(args);
    if args.settings.0 == AlterTopicRequest::default() {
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
    let mut request = args.groups.with(&args.settings.0)?;
    if args.no_remote_storage {
        (request.remote_storage, request.deletes_evicted) = (Some(false), true);
    }
    if request == AlterTopicRequest::default() {
        let why = "no setting is given; see `plimsoll topic alter --help`";
        return Err(Failure::new(Code::Usage, why));
    }
    let client = args.connect.connect(host).await?;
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

pub(crate) async fn add_partitions(args: AddPartitionsArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let admin = client.admin();
    let topic = admin.describe_topic(args.name.clone()).await?;
    topic
        .require_own("add partitions")
        .map_err(|detail| Failure::of_reason(Some(detail.reason()), Code::Failed, detail.message))?;
    let before = topic.partitions.len();
    if args.change.dry_run {
        allowed(&client, Operation::Alter, Resource::Topic(&args.name)).await?;
    }
    if !args.change.dry_run {
        admin.add_partitions(args.name.clone(), args.to).await?;
        let image = client.metadata();
        if let Some(grown) = image.topic_by_name(&args.name) {
            topic::copies::tell(grown, before);
        }
        warn(limits::warnings(&client, &[(args.name.clone(), topic.config.unwrap_or_default())]).await);
    } else if saturate::<usize>(args.to) < before {
        let why = format!(
            "INVALID_ARGUMENT: the topic has {}; it can have more, but never fewer",
            counted(before, "partition")
        );
        return Err(Failure::new(Code::Failed, why));
    }
    let of = |verb: &str| format!("{verb} topic {}: partitions {before} -> {}", args.name, args.to);
    Change::new(args.change, of("grow"), of("grew")).print(args.change)
}

#[cfg(test)]
mod tests {
    use plimsoll_advice::alter::undo;
    use plimsoll_client::OnPressure;

    use plimsoll_client::TopicConfig;
    use plimsoll_proto::topic::with_request;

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
                let request = args.settings.0;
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
