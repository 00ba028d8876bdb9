//! `plimsoll topic defaults`: the settings that new topics get unless they give their own.

use std::collections::BTreeMap;

use clap::builder::PossibleValuesParser;
use clap::{Arg, Args, Subcommand};
use plimsoll_advice::settings::{exact, readable, typed, with_flags};
use plimsoll_host::Host;
use plimsoll_proto::settings::{AUTO_CREATE, FOR_CREATION, KAFKA_PARTITIONS, Kind, TopicSetting};
use serde::Serialize;

use super::settings::{SettingArgs, parser};
use crate::change::{Change, ChangeArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::output::{print, table};
use crate::typed::Typed;

#[derive(Debug, Subcommand)]
pub(crate) enum DefaultsCommand {
    /// Lists the defaults of the cluster
    List(QueryArgs),
    /// Sets defaults; existing topics do not change
    #[command(mut_args(hide_unless_it_has_a_default))]
    Set(Box<SetArgs>),
    /// Removes defaults; existing topics do not change
    Unset(UnsetArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    #[command(flatten)]
    settings: SettingArgs<false>,
    #[arg(long, value_name = "CHOICE", value_parser = parser(AUTO_CREATE), help = AUTO_CREATE.about)]
    auto_create: Option<u64>,
    #[arg(long, value_name = "NUMBER", value_parser = parser(KAFKA_PARTITIONS), help = KAFKA_PARTITIONS.about)]
    kafka_partitions: Option<u64>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

impl SetArgs {
    fn value(&self, setting: &TopicSetting) -> Option<u64> {
        if setting == AUTO_CREATE {
            self.auto_create
        } else if setting == KAFKA_PARTITIONS {
            self.kafka_partitions
        } else {
            setting.requested(&self.settings.0)
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct UnsetArgs {
    /// A flag of `topic defaults set`, without its dashes
    #[arg(value_name = "SETTING", required = true, hide_possible_values = true, value_parser = flags())]
    settings: Vec<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The controllers refuse a hidden flag, and say why.
fn hide_unless_it_has_a_default(flag: Arg) -> Arg {
    let has_none =
        with_flags().any(|(_, setting)| flag.get_id() == setting.field && !setting.has_cluster_default());
    if has_none { flag.hide(true) } else { flag }
}

/// As [`with_flags`], and the defaults that no topic has.
fn all_with_flags() -> impl Iterator<Item = (&'static str, &'static TopicSetting)> {
    with_flags().chain(FOR_CREATION.into_iter().filter_map(|setting| Some((setting.flag?, setting))))
}

fn flags() -> PossibleValuesParser {
    PossibleValuesParser::new(
        all_with_flags().filter(|(_, setting)| setting.has_cluster_default()).map(|(flag, _)| flag),
    )
}

#[derive(Serialize)]
struct Listed {
    /// By flag, each as it is typed.
    defaults: BTreeMap<&'static str, String>,
}

/// A flag, its setting, and the new default if there is one.
type Wanted = (&'static str, &'static TopicSetting, Option<u64>);

pub(super) async fn run(command: DefaultsCommand, host: &Host) -> Outcome {
    match command {
        DefaultsCommand::List(args) => {
            let values = args.connect.connect(host).await?.admin().topic_defaults().await?;
            let set = all_with_flags()
                .filter_map(|(flag, setting)| Some((flag, typed(setting, *values.get(setting.field)?))));
            print(args.show, &Listed { defaults: set.collect() }, text)
        }
        DefaultsCommand::Set(args) => {
            let wanted = all_with_flags().map(|(flag, setting)| (flag, setting, args.value(setting)));
            change(wanted.filter(|(.., value)| value.is_some()).collect(), &args.connect, args.change, host)
                .await
        }
        DefaultsCommand::Unset(args) => {
            let named = all_with_flags().filter(|(flag, _)| args.settings.iter().any(|name| name == flag));
            change(
                named.map(|(flag, setting)| (flag, setting, None)).collect(),
                &args.connect,
                args.change,
                host,
            )
            .await
        }
    }
}

async fn change(wanted: Vec<Wanted>, connect: &ConnectArgs, args: ChangeArgs, host: &Host) -> Outcome {
    if wanted.is_empty() {
        return Err(Failure::new(Code::Usage, "give a setting, such as --retention 7d"));
    }
    let admin = connect.connect(host).await?.admin();
    let before = admin.topic_defaults().await?;
    let changes: Vec<_> = wanted.iter().map(|(_, setting, value)| (setting.field, *value)).collect();
    admin.change_topic_defaults(&changes, args.dry_run).await?;
    let words = |(flag, setting, value): &Wanted| {
        let shown = |value: Option<u64>| value.map_or_else(|| "none".to_owned(), |it| readable(setting, it));
        format!("{flag} {} -> {}", shown(before.get(setting.field).copied()), shown(*value))
    };
    let what = format!(
        "set the defaults for new topics: {}",
        wanted.iter().map(words).collect::<Vec<_>>().join(", ")
    );
    Change::new(args, what.clone(), what).undo_all(undo(&wanted, &before)).print(args)
}

fn undo(wanted: &[Wanted], before: &BTreeMap<String, u64>) -> Vec<Typed> {
    let (mut set, mut unset) = (None, Vec::new());
    let command = |so_far: Option<Typed>| so_far.unwrap_or_else(|| Typed::new("topic defaults set", &[]));
    for (flag, setting, value) in wanted {
        match (before.get(setting.field).copied(), setting.kind) {
            (old, _) if old == *value => {}
            (None, _) | (Some(0), Kind::Switch) => unset.push(*flag),
            (Some(_), Kind::Switch) => set = Some(command(set).flags(&format!("--{flag}"))),
            (Some(old), _) => set = Some(command(set).flag(&format!("--{flag}"), exact(setting, old))),
        }
    }
    (!unset.is_empty()).then(|| Typed::new("topic defaults unset", &unset)).into_iter().chain(set).collect()
}

fn text(listed: &Listed) -> String {
    if listed.defaults.is_empty() {
        return "no defaults: a new topic keeps its records for ever, unless it has a limit of its own\n"
            .to_owned();
    }
    let rows: Vec<_> =
        listed.defaults.iter().map(|(flag, value)| vec![(*flag).to_owned(), value.clone()]).collect();
    table(&["setting", "default"], &rows)
}
