//! `plimsoll mirror`.

mod progress;
mod recopy;
mod texts;

use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use plimsoll_advice::mirrors;
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_mirror::{
    Acceptance, Account, ClientFile, Kind, Mirror, MirrorError, Pattern, RunOptions, Selection,
    SourceSettings,
};

use self::progress::ProgressLines;
use self::recopy::RecopyArgs;
use crate::change::{Change, ChangeArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::interrupts::Interrupts;
use crate::output::{ShowArgs, one_cell, print, progress_done, say, warn};
use crate::words::counted;

#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// Lists what would come, what can't, and whether it fits; changes nothing
    Plan(LookArgs),
    /// Copies the source and follows it, until its topics are promoted
    Run(RunArgs),
    /// Shows how far each mirrored topic is behind, and the shortfalls that the mirror has reported
    Status(StatusArgs),
    /// Compares both sides record by record; after the promotion, checks that nobody has used the source since
    Verify(VerifyArgs),
    /// Checks that nothing is missing, and opens the topics for producers
    Promote(PromoteArgs),
    /// Deletes topics here so that they are copied afresh; first saves the records that only this side has
    Recopy(RecopyArgs),
}

#[derive(Debug, Args)]
struct AcceptArgs {
    /// Goes on with this shortfall, such as limits:orders/0, limits:orders or 'limits:*'; may be repeated
    #[arg(long, value_name = "ID")]
    accept: Vec<Acceptance>,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    accepted: AcceptArgs,
    #[command(flatten)]
    query: QueryArgs,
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

/// The flags of each command that makes an account.
#[derive(Debug, Args)]
struct AccountArgs {
    /// Only the groups whose whole names match
    #[arg(long, value_name = "REGEX")]
    groups: Option<Pattern>,
    #[command(flatten)]
    accepted: AcceptArgs,
    #[command(flatten)]
    sides: SourceArgs,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Checks that MirrorMaker 2 has brought all records and commits of this cluster back to the source
    #[arg(long)]
    way_back: bool,
    #[command(flatten)]
    look: LookArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LookArgs {
    #[command(flatten)]
    source: AccountArgs,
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
    source: AccountArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    /// Promotes without asking the source, and tells how old the copy is
    #[arg(long, conflicts_with_all = ["from", "command_config"])]
    force: bool,
    #[command(flatten)]
    source: AccountArgs,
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

impl AccountArgs {
    fn selection(&self) -> Selection {
        Selection {
            groups: self.groups.clone(),
            accepted: self.accepted.accept.clone(),
            ..self.sides.selection()
        }
    }

    async fn mirror(&self, host: &Host) -> Result<Mirror, Failure> {
        self.sides.mirror(host, self.selection()).await
    }
}

impl SourceArgs {
    fn selection(&self) -> Selection {
        Selection { topics: self.topics.clone(), exclude: self.exclude.clone(), ..Selection::default() }
    }

    async fn mirror(&self, host: &Host, selection: Selection) -> Result<Mirror, Failure> {
        let ClientFile { security, servers, warnings } =
            self.command_config.as_deref().map(ClientFile::read).transpose()?.unwrap_or_default();
        warn(warnings.iter().map(|text| one_cell(text).into_owned()).collect());
        let addresses = if self.from.is_empty() { servers } else { self.from.clone() };
        if addresses.is_empty() {
            return Err(Failure::new(Code::Usage, "name the source with --from HOST:PORT"));
        }
        let source = SourceSettings { addresses, security, ..SourceSettings::default() };
        Ok(Mirror::new(host.clone(), self.connect.connect(host).await?, source, selection))
    }
}

pub(crate) async fn run(command: MirrorCommand, host: &Host) -> Outcome {
    match command {
        MirrorCommand::Plan(args) => {
            let plan = args.source.mirror(host).await?.plan().await?;
            print(args.show, &plan, texts::plan)?;
            verdict(&plan.shortfalls)
        }
        MirrorCommand::Run(args) => follow(args, host).await,
        MirrorCommand::Status(args) => status(args, host).await,
        MirrorCommand::Verify(args) => verify(args, host).await,
        MirrorCommand::Promote(args) => promote(args, host).await,
        MirrorCommand::Recopy(args) => recopy::run(args, host).await,
    }
}

/// A side that does not answer has another exit code than a difference.
fn verdict(account: &Account) -> Outcome {
    match account.open().map(|shortfall| shortfall.kind == Kind::Unknown).min() {
        None => Ok(()),
        Some(true) => Err(Failure::silent(Code::NoConnection)),
        Some(false) => Err(Failure::silent(Code::Failed)),
    }
}

async fn status(args: StatusArgs, host: &Host) -> Outcome {
    let mut status = mirrors::status(&args.query.connect.connect(host).await?).await?;
    let is_accepted = |id: &str| args.accepted.accept.iter().any(|accepted| accepted.covers_id(id));
    for shortfall in &mut status.shortfalls {
        shortfall.is_accepted |= is_accepted(&shortfall.id);
    }
    status.is_short &= status.unlisted_shortfalls > 0 || status.shortfalls.iter().any(|it| !it.is_accepted);
    print(args.query.show, &status, texts::status)?;
    if status.is_short { Err(Failure::silent(Code::Failed)) } else { Ok(()) }
}

async fn verify(args: VerifyArgs, host: &Host) -> Outcome {
    let mirror = args.look.source.mirror(host).await?;
    let found = if args.way_back { mirror.verify_way_back() } else { mirror.verify() }.await?;
    print(args.look.show, &found, texts::verification)?;
    verdict(&found.shortfalls)?;
    if found.partitions + found.promoted_partitions > 0 { Ok(()) } else { Err(Failure::silent(Code::Failed)) }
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
        "all topics are promoted; to copy one again, see `plimsoll mirror recopy`"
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
            &source.sides.connect.connect(host).await?,
            &source.selection(),
            change.dry_run,
        )
        .await?
    } else {
        source.mirror(host).await?.promote(change.dry_run).await?
    };
    warn(promotion.warnings.iter().map(|text| one_cell(text).into_owned()).collect());
    let what =
        format!("{}; {}", counted(promotion.topics.len(), "topic"), texts::completeness(&promotion, force));
    Change::with(change, format!("promote {what}"), format!("promoted {what}"), promotion).print(change)
}

impl From<MirrorError> for Failure {
    fn from(error: MirrorError) -> Self {
        let code = match error {
            MirrorError::Admin(error) => return error.into(),
            MirrorError::Group(error) => return error.into(),
            MirrorError::Source(_) => Code::NoConnection,
            MirrorError::Settings(_) => Code::Configuration,
            MirrorError::TooLarge(_) | MirrorError::NotReady(_) | MirrorError::Short(_) => Code::Failed,
        };
        Self::new(code, error.to_string())
    }
}
