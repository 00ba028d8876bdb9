//! Health of a cluster: first a verdict, then each problem with its members, its start and a remedy.

mod mute;

use clap::{Args, Subcommand};
use plimsoll_advice::health::{self, CODES, Code, Incident, Looked, Page, incidents};
pub(crate) use plimsoll_advice::health::{Finding, Verdict, look, verdict};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{self, Failure, Outcome};
use crate::given;
use crate::output::{Colour, ShowArgs, paint, print, print_wide, table};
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
    print_wide(args.show, &report, |report, wide| text(report, wide, now))?;
    match report.verdict {
        Verdict::Ok => Ok(()),
        Verdict::Degraded => Err(Failure::silent(exit::Code::Degraded)),
        Verdict::Critical => Err(Failure::silent(exit::Code::Critical)),
    }
}

fn text(report: &Report, wide: bool, now_ms: u64) -> String {
    let mut text = match report.verdict {
        Verdict::Ok => paint(Colour::Green, "OK"),
        Verdict::Degraded => paint(Colour::Yellow, "DEGRADED"),
        Verdict::Critical => paint(Colour::Red, "CRITICAL"),
    };
    let incidents = incidents(&report.findings);
    match (report.verdict, incidents.iter().filter(|incident| !incident.is_muted()).count()) {
        (Verdict::Ok, 0) => text.push_str("  nothing is wrong"),
        (_, 1) => text.push_str("  1 finding"),
        (_, counted) => text.push_str(&format!("  {counted} findings")),
    }
    if report.stale {
        text.push_str(" (from a controller that does not lead: it may be old)");
    }
    text.push('\n');
    for incident in &incidents {
        text.push_str(&incident_text(incident, wide, now_ms));
    }
    text
}

fn incident_text(incident: &Incident<'_>, wide: bool, now_ms: u64) -> String {
    let cause = incident.cause;
    let shown = if wide { usize::MAX } else { MEMBERS };
    let mut text =
        format!("\n{}\n  {}\n{}", heading(cause, now_ms), cause.summary, members(cause, shown, "    "));
    for consequence in &incident.consequences {
        text.push_str(&format!(
            "  causes: {}\n          {}\n",
            heading(consequence, now_ms),
            consequence.summary
        ));
        if wide {
            text.push_str(&members(consequence, shown, "            "));
        }
    }
    if let Some(page) = Code::named(cause.code).map(Code::page) {
        text.push_str(&format!("  effect: {}\n  remedy: {}\n", page.effect, page.remedy));
    }
    text + &format!("  next:   {}\n", cause.next)
}

fn heading(finding: &Finding, now_ms: u64) -> String {
    let since = finding.since_ms.map(|since| words::span(now_ms.saturating_sub(since)));
    let since = since.map(|since| format!(" for {since}")).unwrap_or_default();
    let muted = finding.muted_until_ms.map(|until| words::span(until.saturating_sub(now_ms)));
    let muted = muted.map(|left| format!(", muted for {left} more")).unwrap_or_default();
    format!("{} ({}{since}{muted})", finding.code, finding.severity.name())
}

/// One line for each of the first members. Empty for a single one, which the summary names.
fn members(finding: &Finding, shown: usize, indent: &str) -> String {
    if finding.members.len() < 2 {
        return String::new();
    }
    let lines = finding.members.iter().take(shown);
    let text: String = lines.map(|member| format!("{indent}{}: {}\n", member.name, member.detail)).collect();
    match finding.members.len().saturating_sub(shown) {
        0 => text,
        more => format!("{text}{indent}and {more} more; -o wide shows all\n"),
    }
}

/// Number of members shown for each finding.
const MEMBERS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_of_codes_is_exact() {
        let row = |code: &Code| {
            let Page { code, severity, cause, .. } = code.page();
            format!("| `{code}` | {} | {cause} |\n", severity.name())
        };
        let rows: String = CODES.iter().map(row).collect();
        let table = format!("| code | severity | problem |\n|---|---|---|\n{rows}");
        crate::pages::assert_tables("health.md", "codes", &[("health", table)]);
    }
}
