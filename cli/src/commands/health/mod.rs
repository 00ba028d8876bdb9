//! Health of a cluster: its verdict and findings, and the commands that explain and mute a code.

mod mute;
pub(crate) mod screen;

use clap::{Args, Subcommand};
use plimsoll_advice::health::{self, CODES, Code, Looked, Page};
pub(crate) use plimsoll_advice::health::{Finding, Verdict, look, verdict};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{self, Failure, Outcome};
use crate::given;
use crate::output::{ShowArgs, print, print_wide, table};
use crate::words;
use mute::Mutes;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct HealthArgs {
    #[command(subcommand)]
    command: Option<HealthCommand>,
    #[command(flatten)]
    query: QueryArgs,
}

#[derive(Debug, Subcommand)]
enum HealthCommand {
    /// Shows cause, effect and remedy of a code; without one lists all codes
    Explain(ExplainArgs),
    /// Ignores a code for some time, for you on this machine
    Mute(MuteArgs),
    /// Ends the mute of a code
    Unmute(UnmuteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// The code, such as DISK_FULL
    #[arg(value_parser = code)]
    code: Option<Code>,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct MuteArgs {
    #[arg(value_parser = code)]
    code: Code,
    /// Duration of the mute; at most 30d
    #[arg(long = "for", value_name = "TIME", default_value = "4h")]
    span: Span,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UnmuteArgs {
    #[arg(value_parser = code)]
    code: Code,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Longest mute in seconds. A forgotten mute must not last for ever.
const MUTE_MAX_S: u64 = 30 * 86_400;

fn code(name: &str) -> Result<Code, String> {
    Code::named(name).ok_or_else(|| "unknown code; list the codes with `plimsoll health explain`".to_owned())
}

#[derive(Serialize)]
struct Report {
    verdict: Verdict,
    cluster_id: String,
    /// True if the answer may be old, because its controller does not lead.
    stale: bool,
    findings: Vec<Finding>,
}

#[derive(Serialize)]
struct Codes {
    codes: Vec<Page>,
}

pub(crate) async fn run(args: HealthArgs, host: &Host) -> Outcome {
    match args.command {
        Some(command) => run_command(command, host),
        None => cluster_health(args.query, host).await,
    }
}

fn run_command(command: HealthCommand, host: &Host) -> Outcome {
    match command {
        HealthCommand::Explain(args) => explain(&args),
        HealthCommand::Mute(args) => {
            let seconds = args.span.0.as_secs();
            if !(1..=MUTE_MAX_S).contains(&seconds) {
                return Err(Failure::new(exit::Code::Usage, "--for must be from 1s to 30d"));
            }
            let cluster = cluster_key(&args.connect)?;
            let now = host.clock.wall_ms();
            let mut mutes = Mutes::load()?;
            mutes.mute(&cluster, args.code, now.saturating_add(seconds * 1000), now);
            if !args.change.dry_run {
                mutes.save()?;
            }
            let what = format!("{} for {} on this machine", args.code.name(), args.span);
            let undo = format!("plimsoll health unmute {}", args.code.name());
            Change::new(args.change, format!("mute {what}"), format!("muted {what}"))
                .undo(undo)
                .print(args.change)
        }
        HealthCommand::Unmute(args) => {
            let mut mutes = Mutes::load()?;
            if !mutes.unmute(&cluster_key(&args.connect)?, args.code) {
                let why = format!("{} is not muted for this cluster", args.code.name());
                return Err(Failure::new(exit::Code::NotFound, why));
            }
            if !args.change.dry_run {
                mutes.save()?;
            }
            let name = args.code.name();
            let undo = format!("plimsoll health mute {name} --for 4h");
            Change::new(args.change, format!("unmute {name}"), format!("unmuted {name}"))
                .undo(undo)
                .print(args.change)
        }
    }
}

fn cluster_key(connect: &ConnectArgs) -> Result<String, Failure> {
    let mut controllers = connect.target()?.controllers.value;
    given::controllers(&controllers)
        .map_err(|why| Failure::new(exit::Code::Usage, format!("{why} (--controller)")))?;
    controllers.sort();
    Ok(controllers.join(","))
}

fn explain(args: &ExplainArgs) -> Outcome {
    match args.code {
        Some(code) => print(args.show, &Codes { codes: vec![code.page()] }, |_| page_text(&code.page())),
        None => {
            let codes = Codes { codes: CODES.iter().map(|code| code.page()).collect() };
            print(args.show, &codes, |codes| {
                let rows: Vec<Vec<String>> = codes
                    .codes
                    .iter()
                    .map(|page| {
                        let severity = page.severity.name().to_owned();
                        vec![page.code.to_owned(), severity, page.cause.to_owned()]
                    })
                    .collect();
                table(&["code", "severity", "cause"], &rows)
            })
        }
    }
}

fn page_text(page: &Page) -> String {
    format!(
        "{} ({})\ncause:  {}\neffect: {}\nremedy: {}\nnext:   {}\n",
        page.code,
        page.severity.name(),
        page.cause,
        page.effect,
        page.remedy,
        page.next
    )
}

/// `plimsoll cluster health`: ends with exit code 0, 10 or 11, depending on the verdict.
pub(crate) async fn cluster_health(args: QueryArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let Looked { status, mut findings, .. } = health::examine(&client, host).await?.looked;
    let now = host.clock.wall_ms();
    Mutes::load()?.apply(&cluster_key(&args.connect)?, &mut findings, now);
    let report = Report {
        verdict: verdict(&findings),
        cluster_id: words::hex(&status.cluster_id),
        stale: status.stale,
        findings,
    };
    print_wide(args.show, &report, |report, wide| {
        let stale =
            if report.stale { "This answer may be old, because its controller does not lead.\n" } else { "" };
        screen::health(&report.findings, screen::View::new(wide, now)) + stale
    })?;
    match report.verdict {
        Verdict::Ok => Ok(()),
        Verdict::Degraded => Err(Failure::silent(exit::Code::Degraded)),
        Verdict::Critical => Err(Failure::silent(exit::Code::Critical)),
    }
}
