//! `plimsoll mirror`.

mod progress;

use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use plimsoll_advice::mirrors::{self, MirroredTopic};
use plimsoll_advice::words::span;
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_mirror::{
    Mirror, MirrorError, Pattern, Plan, RunOptions, Security, Selection, SourceSettings, Verification,
};
use serde::Serialize;

use self::progress::ProgressLines;
use crate::change::{Change, ChangeArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::interrupts::Interrupts;
use crate::output::{ShowArgs, one_cell, print, progress_done, say, table, warn};

#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// Lists what would come, what can't, and whether it fits; changes nothing
    Plan(LookArgs),
    /// Copies the source and follows it, until its topics are promoted
    Run(RunArgs),
    /// Shows how far each mirrored topic is behind
    Status(QueryArgs),
    /// Compares both sides record by record
    Verify(LookArgs),
    /// Checks that nothing is missing, and opens the topics for producers
    Promote(PromoteArgs),
}

#[derive(Debug, Args)]
struct SourceArgs {
    /// Brokers of the source; the default is bootstrap.servers of --command-config
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = address)]
    from: Vec<String>,
    /// A client.properties with the TLS and SASL settings for the source
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Only the topics whose whole names match this regular expression
    #[arg(long, value_name = "REGEX")]
    topics: Option<Pattern>,
    /// Leaves out the topics whose whole names match
    #[arg(long, value_name = "REGEX")]
    exclude: Option<Pattern>,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LookArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Most bytes that the mirror fetches in a second, such as 50MiB
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    rate: Option<NonZeroU64>,
    /// Pause between two copies of the groups' commits; 100ms to 1m
    #[arg(long, default_value = "5s", value_parser = interval)]
    interval: Span,
    /// Goes on if the source has deleted records that are not copied yet
    #[arg(long)]
    skip_deleted: bool,
    /// Copies no ACLs
    #[arg(long)]
    without_acls: bool,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    /// Promotes without asking the source, and tells how old the copy is
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

fn address(text: &str) -> Result<String, &'static str> {
    let is_valid =
        text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    is_valid.then(|| text.trim().to_owned()).ok_or("give HOST:PORT, such as kafka-1:9092")
}

fn rate(text: &str) -> Result<NonZeroU64, &'static str> {
    text.parse::<ByteSize>()
        .ok()
        .and_then(|it| NonZeroU64::new(it.0))
        .ok_or("give a size above 0, such as 50MiB")
}

fn interval(text: &str) -> Result<Span, &'static str> {
    text.parse::<Span>()
        .ok()
        .filter(|it| (100..=60_000).contains(&it.0.as_millis()))
        .ok_or("give a time from 100ms to 1m")
}

impl SourceArgs {
    fn selection(&self) -> Selection {
        Selection { topics: self.topics.clone(), exclude: self.exclude.clone() }
    }

    async fn mirror(&self, host: &Host) -> Result<Mirror, Failure> {
        let (security, of_file) =
            self.command_config.as_deref().map(Security::read).transpose()?.unwrap_or_default();
        let addresses = if self.from.is_empty() { of_file } else { self.from.clone() };
        if addresses.is_empty() {
            return Err(Failure::new(Code::Usage, "name the source with --from HOST:PORT"));
        }
        let source = SourceSettings { addresses, security, ..SourceSettings::default() };
        Ok(Mirror::new(host.clone(), self.connect.connect(host).await?, source, self.selection()))
    }
}

#[derive(Serialize)]
struct MirrorStatus {
    topics: Vec<MirroredTopic>,
}

pub(crate) async fn run(command: MirrorCommand, host: &Host) -> Outcome {
    match command {
        MirrorCommand::Plan(args) => {
            print(args.show, &args.source.mirror(host).await?.plan().await?, plan_text)
        }
        MirrorCommand::Run(args) => follow(args, host).await,
        MirrorCommand::Status(args) => {
            let topics = mirrors::list(&args.connect.connect(host).await?).await?;
            print(args.show, &MirrorStatus { topics }, |status| match &status.topics[..] {
                [] => "no topic is mirrored\n".to_owned(),
                all => table(
                    &mirrors::COLUMNS.map(str::to_lowercase).each_ref().map(String::as_str),
                    &all.iter().map(MirroredTopic::cells).collect::<Vec<_>>(),
                ),
            })
        }
        MirrorCommand::Verify(args) => {
            let found = args.source.mirror(host).await?.verify().await?;
            print(args.show, &found, verification_text)?;
            if found.differences.is_empty() && found.partitions > 0 {
                Ok(())
            } else {
                Err(Failure::silent(Code::Failed))
            }
        }
        MirrorCommand::Promote(args) => promote(args, host).await,
    }
}

async fn follow(args: RunArgs, host: &Host) -> Outcome {
    let options = RunOptions {
        interval: args.interval.0,
        bytes_per_s: args.rate,
        skips_deleted: args.skip_deleted,
        copies_acls: !args.without_acls,
    };
    let (mirror, mut lines) = (args.source.mirror(host).await?, ProgressLines::new(host.clock.now()));
    let ended = Interrupts::listen()?
        .unless(mirror.run(options, &mut |progress| lines.show(progress, host.clock.now())))
        .await;
    progress_done();
    say(if ended.transpose()?.is_some() {
        "all topics are promoted"
    } else {
        "stopped; the same command goes on from here"
    });
    Ok(())
}

async fn promote(args: PromoteArgs, host: &Host) -> Outcome {
    let PromoteArgs { force, source, change } = args;
    let promotion = if force {
        plimsoll_mirror::promote_by_force(
            host,
            &source.connect.connect(host).await?,
            &source.selection(),
            change.dry_run,
        )
        .await?
    } else {
        source.mirror(host).await?.promote(change.dry_run).await?
    };
    warn(promotion.warnings.iter().map(|text| one_cell(text).into_owned()).collect());
    let age = match promotion.age_ms {
        Some(0) => "they have every record and commit of the source".to_owned(),
        Some(ms) => format!(
            "the copy is {} old: later records may be lost, transactions may be torn, and groups read again",
            span(ms)
        ),
        None => "the copy was never complete: any records and commits may be missing".to_owned(),
    };
    let what = format!("{} topics; {age}", promotion.topics.len());
    Change::with(change, format!("promote {what}"), format!("promoted {what}"), promotion).print(change)
}

fn listed(title: &str, lines: &[String]) -> String {
    let lines: String = lines.iter().map(|line| format!("  {}\n", one_cell(line))).collect();
    if lines.is_empty() { lines } else { format!("\n{title}:\n{lines}") }
}

fn plan_text(plan: &Plan) -> String {
    let rows = plan.topics.iter().map(|topic| {
        let settings: Vec<_> = topic.settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let size = topic.bytes.map_or_else(|| "unknown".to_owned(), |bytes| ByteSize(bytes).to_string());
        vec![topic.name.clone(), topic.partitions.to_string(), size, settings.join(" ")]
    });
    let (needed, room) = (
        format!("the new topics need {} with {} replicas", ByteSize(plan.needed_bytes), plan.replicas),
        ByteSize(plan.room_bytes),
    );
    let verdict = match plan.fits {
        Some(true) => format!("it fits: {needed}, and the disks have room for {room}"),
        Some(false) => format!(
            "it does not fit: {needed}, and the disks have room for {room}; add disks, or use an object store"
        ),
        None => format!(
            "the source does not tell all sizes, or has tiered topics; the disks have room for {room}"
        ),
    };
    table(&["topic", "partitions", "size", "settings"], &rows.collect::<Vec<_>>())
        + &listed("groups", &plan.groups)
        + &listed("ACLs", &plan.acls)
        + &listed("can't come", &plan.left_out)
        + &format!("\n{verdict}\n")
}

fn verification_text(found: &Verification) -> String {
    let notes = [
        (found.not_copied, "are not copied yet"),
        (found.deleted_here, "are deleted here, but still in the source"),
    ];
    let notes: String = notes
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} offsets {what}\n"))
        .collect();
    format!(
        "{} records in {} partitions are equal\n{notes}{}",
        found.records,
        found.partitions,
        listed("differences", &found.differences)
    )
}

impl From<MirrorError> for Failure {
    fn from(error: MirrorError) -> Self {
        let code = match error {
            MirrorError::Admin(error) => return error.into(),
            MirrorError::Group(error) => return error.into(),
            MirrorError::Source(_) => Code::NoConnection,
            MirrorError::Settings(_) => Code::Configuration,
            MirrorError::TooLarge(_) | MirrorError::NotReady(_) => Code::Failed,
        };
        Self::new(code, error.to_string())
    }
}
