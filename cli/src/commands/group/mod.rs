//! `plimsoll group`.

mod defaults;

use std::time::Duration;

use clap::{Args, Subcommand};
use futures::future::join_all;
use plimsoll_advice::groups::{self, Described, describe_in, describe_with_jobs};
use plimsoll_advice::jobs::Jobs;
use plimsoll_advice::reset::{self, NewOffset, ResetTo, Wanted};
use plimsoll_advice::sizes::{self, Sizes};
use plimsoll_client::{Client, GroupError, GroupInfo};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome, code_of, remedy};
use crate::output::{ShowArgs, print, table};
use crate::place::{PLACES, Place};
use crate::typed::Typed;
use crate::words::counted;

/// Groups whose lag is computed at the same time.
const AT_ONCE: usize = 32;
/// Longest time for the lag of a group. After that, the list leaves it out.
const LAG_WAIT_MAX: Duration = Duration::from_secs(3);
/// Longest time for the lags of all groups. Otherwise a node that does not answer would delay a long list for minutes.
const LAGS_WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// Lists all groups
    List(QueryArgs),
    /// Shows the members of a group and how far it has read
    Describe(DescribeArgs),
    /// Sets the offsets at which a group without members continues
    Reset(ResetArgs),
    /// Deletes a group without members, or the offsets of any group in a topic that it no longer reads
    Delete(DeleteArgs),
    /// Changes settings of a group, such as share.auto.offset.reset=earliest
    Set(SetArgs),
    /// Shows and sets the settings that share groups have unless they set their own
    #[command(subcommand)]
    Defaults(defaults::DefaultsCommand),
}

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    group: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    group: String,
    /// Deletes only the offsets in this topic; members that read other topics may go on
    #[arg(long)]
    topic: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    group: String,
    /// New offset
    #[arg(long, help = format!("New position: {PLACES}"), required_unless_present = "shift_by")]
    to: Option<Place>,
    /// Skips this many records in each partition that has a commit; a negative number goes back
    #[arg(long, value_name = "NUMBER", conflicts_with = "to", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Resets only this topic; without it, every topic with a committed offset
    #[arg(long)]
    topic: Option<String>,
    /// Resets only this partition, with --topic; repeat it for more
    #[arg(long = "partition", requires = "topic")]
    partitions: Vec<u32>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    group: String,
    /// Kafka's name and the value; without a value, the default acts again
    #[arg(required = true, value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

fn setting(text: &str) -> Result<(String, String), String> {
    setting_among(text, plimsoll_proto::settings::group::ALL.iter().map(|setting| setting.name).collect())
}

fn setting_among(text: &str, known: Vec<&str>) -> Result<(String, String), String> {
    let found = text.split_once('=').filter(|(name, _)| known.contains(name));
    found
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or_else(|| format!("give NAME=VALUE, with one of {}", known.join(", ")))
}

/// An empty value removes a setting.
fn changes_of(settings: &[(String, String)]) -> Vec<(&str, Option<&str>)> {
    settings
        .iter()
        .map(|(name, value)| (name.as_str(), Some(value.as_str()).filter(|it| !it.is_empty())))
        .collect()
}

#[derive(Serialize)]
struct Reset {
    offsets: Vec<ResetTo>,
}

#[derive(Serialize)]
struct Groups {
    groups: Vec<Listed>,
    /// The reason why groups may be missing.
    missing: Option<String>,
}

#[derive(Serialize)]
struct Listed {
    group: String,
    is_queue: bool,
    members: u32,
    partitions: u32,
    committed_ms: Option<u64>,
    /// Records that the group has not read. Absent if a node did not answer in time.
    lag: Option<u64>,
}

pub(crate) async fn run(command: GroupCommand, host: &Host) -> Outcome {
    match command {
        GroupCommand::List(args) => {
            let client = args.connect.connect(host).await?;
            let found = client.list_served_groups().await?;
            let missing = groups::unserved(&client.metadata());
            let mut groups = Vec::with_capacity(found.len());
            let known = sizes::ask(&client, host, None).await;
            let ends = host.clock.now() + LAGS_WAIT_MAX;
            for part in found.chunks(AT_ONCE) {
                let wait_max = LAG_WAIT_MAX.min(ends.saturating_sub(host.clock.now()));
                groups.extend(
                    join_all(part.iter().map(|info| listed(&client, host, info, &known, wait_max))).await,
                );
            }
            let now = host.clock.wall_ms();
            print(args.show, &Groups { groups, missing }, |groups| list_table(groups, now))
        }
        GroupCommand::Describe(args) => {
            let client = args.connect.connect(host).await?;
            print(args.show, &describe_with_jobs(&client, host, &args.group).await?, describe_table)
        }
        GroupCommand::Reset(args) => reset(args, host).await,
        GroupCommand::Delete(args) => delete(args, host).await,
        GroupCommand::Set(args) => set(args, host).await,
        GroupCommand::Defaults(command) => defaults::run(command, host).await,
    }
}

async fn listed(client: &Client, host: &Host, info: &GroupInfo, known: &Sizes, wait_max: Duration) -> Listed {
    let described = host.clock.timeout(wait_max, describe_in(client, host, &info.group, None, known)).await;
    Listed {
        group: info.group.clone(),
        members: info.members,
        is_queue: info.is_queue,
        partitions: info.offsets,
        committed_ms: (info.committed_ms > 0).then_some(info.committed_ms),
        lag: described
            .ok()
            .and_then(Result::ok)
            .filter(|it| it.partitions_unknown == 0)
            .map(|described| described.lag),
    }
}

async fn reset(args: ResetArgs, host: &Host) -> Outcome {
    let ResetArgs { group, to, shift_by, topic, partitions, connect, change } = args;
    let to = to.map_or(NewOffset::Shifted(shift_by.unwrap_or(0)), NewOffset::At);
    let client = connect.connect(host).await?;
    let wanted = Wanted { group, topic, partitions, to };
    let planned = reset::plan(&client, host, &wanted, Duration::MAX).await?;
    if change.dry_run {
        planned.check(&client).await?;
    } else {
        planned.make(&client).await?;
    }
    Change::told(change, planned.told, Reset { offsets: planned.changes }).print(change)
}

async fn set(args: SetArgs, host: &Host) -> Outcome {
    let settings = changes_of(&args.settings);
    let group = args.connect.connect(host).await?.group(&args.group);
    let former = group.configure(&settings, args.change.dry_run).await?.into_iter().zip(&settings);
    let former: Vec<_> =
        former.map(|(value, (name, _))| format!("{name}={}", value.unwrap_or_default())).collect();
    let words: Vec<_> = [&args.group].into_iter().chain(&former).map(String::as_str).collect();
    let values: Vec<_> = settings
        .iter()
        .map(|(name, value)| format!("{name} to {}", value.unwrap_or("its default")))
        .collect();
    let what = format!("set {} for group {}", values.join(", "), args.group);
    Change::new(args.change, what.clone(), what).undo(Typed::new("group set", &words)).print(args.change)
}

async fn delete(args: DeleteArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let told = groups::delete(&client, host, &args.group, args.topic.as_deref(), args.change.dry_run).await?;
    Change::new(args.change, told.would, told.done).print(args.change)
}

fn list_table(groups: &Groups, now_ms: u64) -> String {
    let rows: Vec<Vec<String>> = groups
        .groups
        .iter()
        .map(|group| {
            let age = |ms: u64| {
                let seconds = now_ms.saturating_sub(ms) / 1000;
                format!("{} ago", Span(Duration::from_secs(seconds)))
            };
            vec![
                group.group.clone(),
                group.members.to_string(),
                group.partitions.to_string(),
                group.committed_ms.map_or_else(|| "never".to_owned(), age),
                group.lag.map_or_else(|| "unknown".to_owned(), |lag| lag.to_string()),
                if group.is_queue { "queue" } else { "consumers" }.to_owned(),
            ]
        })
        .collect();
    table(&["group", "members", "partitions", "committed", "lag", "kind"], &rows)
        + &groups.missing.as_ref().map_or_else(String::new, |why| format!("{why}\n"))
}

fn jobs_text(jobs: &Jobs) -> String {
    let Jobs { accepted, rejected, redelivered, exhausted, dead_letters, dropped, .. } = jobs;
    let missing = match jobs.nodes_unknown {
        0 => String::new(),
        nodes => format!("these counts leave out {} without an answer\n", counted(nodes, "node")),
    };
    format!(
        "since the nodes started: {accepted} accepted, {rejected} rejected, {redelivered} delivered again, {exhausted} at their \
         limit of deliveries\ndead letters written: {dead_letters}; records dropped without one: {dropped}\n{missing}"
    )
}

fn describe_table(group: &Described) -> String {
    let short = |id: &str| id.chars().take(8).collect::<String>();
    let known =
        |number: Option<u64>| number.map_or_else(|| "unknown".to_owned(), |number| number.to_string());
    let why = group.jobs.as_ref().and_then(|jobs| jobs.letters_blocked_by.as_ref());
    let waiting = format!(
        "records wait for their dead letters{}",
        why.map_or_else(String::new, |why| format!(": {why}"))
    );
    let notes = [
        (group.letters_waiting as u64, waiting.as_str()),
        (group.deleted_unread, "records were deleted before the group read them"),
        (group.partitions_unknown as u64, "partitions do not answer: the lag leaves them out"),
    ];
    let mut notes: String = notes
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}\n"))
        .collect();
    if group.keeps_rebalancing {
        notes += "it has rebalanced at least four times in two minutes; a consumer may restart, or poll too seldom\n";
    }
    let members: Vec<Vec<String>> = group
        .members
        .iter()
        .map(|member| {
            vec![
                short(&member.member),
                member.name.clone(),
                member.partitions.len().to_string(),
                if member.rebalancing { "rebalancing" } else { "stable" }.to_owned(),
                format!("{} ms", member.heartbeat_age_ms),
            ]
        })
        .collect();
    let offsets: Vec<Vec<String>> = group
        .offsets
        .iter()
        .map(|read| {
            vec![
                read.topic.clone(),
                read.partition.to_string(),
                read.member.as_deref().map_or_else(|| "none".to_owned(), short),
                read.committed.map_or_else(|| "nothing".to_owned(), |offset| offset.to_string()),
                known(read.end),
                known(read.lag),
            ]
        })
        .collect();
    let jobs = group.jobs.as_ref().map_or_else(String::new, jobs_text);
    let (kind, lag) = if group.is_queue { ("queue", "backlog") } else { ("group", "lag") };
    format!(
        "{kind} {}: {}, {lag} {}; coordinated by spu {}\n{jobs}{notes}\n{}\n{}",
        group.group,
        counted(group.members.len(), "member"),
        counted(group.lag, "record"),
        group.coordinator,
        table(&["member", "name", "partitions", "state", "heartbeat"], &members),
        table(&["topic", "partition", "member", "committed", "end", "lag"], &offsets)
    )
}

impl From<GroupError> for Failure {
    fn from(error: GroupError) -> Self {
        let otherwise = match &error {
            GroupError::Consume { error, .. } => return error.clone().into(),
            GroupError::Admin(error) => return error.clone().into(),
            GroupError::TimedOut { .. } => Code::TimedOut,
            GroupError::Refused(_) | GroupError::Lost(_) => Code::Failed,
        };
        let message = format!("{error}{}", remedy(error.reason()));
        // A node that has not heard of the offsets topic yet says that there is none.
        if matches!(error, GroupError::TimedOut { .. })
            && code_of(error.reason()) == Some(Code::NotFound as u8)
        {
            return Self::new(Code::TimedOut, message);
        }
        Self::of_reason(error.reason(), otherwise, message)
    }
}
