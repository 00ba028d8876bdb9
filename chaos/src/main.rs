//! `plimsoll-chaos`: breaks clusters on purpose and checks the result.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use plimsoll_chaos::nemesis::short_writes;
use plimsoll_chaos::rig::network::leave_the_machines_network;
use plimsoll_chaos::rig::{DiskKind, Privilege, last_run, privilege};
use plimsoll_chaos::scenario::demo::{self, Options, Verdict};
use plimsoll_chaos::scenario::{self, Outcome, Show, Totals, liveness};
use plimsoll_chaos::screen::Screen;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Parser)]
#[command(
    name = "plimsoll-chaos",
    version,
    about = "Breaks Plimsoll clusters on purpose and checks the result"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs the demo: three storage nodes whose real disks fill, and a client that loses nothing
    Demo(Demo),
    /// Lists all scenarios
    List,
    /// Runs scenarios, each with its own cluster
    Run(RunArguments),
    /// Runs random faults for hours, in rounds of some minutes
    Soak(SoakArguments),
    /// Tests a running cluster: one volume behaves as if it were full, without using space
    Drill(DrillArguments),
    /// Stops, freezes, cuts off and kills nodes; checks that live nodes stay online and dead ones are replaced
    /// in time
    Liveness(LivenessArguments),
    /// Cuts the writes of a server until standard input ends; the scenario `short-writes` runs this
    #[command(name = short_writes::COMMAND, hide = true)]
    CutWrites { pid: u32 },
    /// Shows the results of the last run
    Report {
        /// Prints JSON, with all values that were recorded over time
        #[arg(long)]
        json: bool,
        /// Writes a page with the timelines to this file
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
}

/// Flags for the output.
#[derive(Args)]
struct Output {
    /// Prints the results as one JSON array on standard output, and everything else on standard error
    #[arg(long)]
    json: bool,
    /// Prints no colours, even on a terminal
    #[arg(long)]
    no_color: bool,
    /// Seed of all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also writes a page with the timelines to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

#[derive(Args)]
struct SoakArguments {
    /// Starts no new round after this many hours; the last round is finished
    #[arg(long, default_value_t = 1.0)]
    hours: f64,
    #[command(flatten)]
    output: Output,
}

#[derive(Args)]
struct DrillArguments {
    /// Address of a controller of the running cluster; repeat it for more
    #[arg(long, value_name = "HOST:PORT", required = true)]
    controller: Vec<String>,
    /// The storage node to test; by default one that leads partitions
    #[arg(long)]
    spu: Option<u32>,
    /// The volume to test, by its path; needed only if the node has several
    #[arg(long, value_name = "PATH", requires = "spu")]
    volume: Option<String>,
    /// Records per second that the drill writes to its own topic; each has 512 bytes
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(50..=100_000))]
    rate: u32,
    /// Time for which the volume behaves as if it were full, after its leaders have moved
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=60))]
    seconds: u64,
    #[command(flatten)]
    output: Output,
}

#[derive(Args)]
struct LivenessArguments {
    /// Names of the parts; by default all
    #[arg(value_name = "PART")]
    parts: Vec<String>,
    /// Runs one cluster with a few faults, each once
    #[arg(long, conflicts_with = "parts")]
    quick: bool,
    /// Largest number of repetitions of each fault
    #[arg(long, value_name = "N", default_value_t = u32::MAX, hide_default_value = true)]
    times: u32,
    /// Seed of all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Args)]
struct RunArguments {
    /// Names of the scenarios; `list` shows them
    #[arg(value_name = "SCENARIO", required_unless_present_any = ["all", "smoke"])]
    scenarios: Vec<String>,
    /// Runs all scenarios
    #[arg(long)]
    all: bool,
    /// Runs the quick scenarios
    #[arg(long, conflicts_with = "all")]
    smoke: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Args)]
struct Demo {
    /// Prints the result as one JSON object on standard output, and the story on standard error
    #[arg(long)]
    json: bool,
    /// Prints no colours, even on a terminal
    #[arg(long)]
    no_color: bool,
    /// Keeps disks and logs; the next run removes them
    #[arg(long)]
    keep: bool,
    /// Speed of the replay, from 0.1 to 20 times the normal one
    #[arg(long, default_value_t = 1.0, value_parser = speed)]
    speed: f64,
    /// Kind of the disks; simulated disks are plain folders with a byte limit, used where nothing can be
    /// mounted; for root, a run with simulated disks fails
    #[arg(long, value_enum, default_value_t = DiskKind::Tmpfs, env = "PLIMSOLL_DEMO_RIG")]
    rig: DiskKind,
}

fn speed(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(factor) if (0.1..=20.0).contains(&factor) => Ok(factor),
        _ => Err("a factor from 0.1 to 20".to_owned()),
    }
}

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Demo(arguments) => demo(arguments),
        Command::List => {
            for scenario in scenario::all() {
                let set = if scenario.smoke { "smoke" } else { "" };
                println!("{:<32} {set:<6} {}", scenario.name, scenario.about);
            }
            ExitCode::SUCCESS
        }
        Command::Run(arguments) => run(arguments),
        Command::Soak(arguments) => soak(arguments),
        Command::Drill(arguments) => drill(arguments),
        Command::Liveness(arguments) => liveness(arguments),
        Command::CutWrites { pid } => match short_writes::cut(pid) {
            Ok(cut) => {
                println!("{cut}");
                ExitCode::SUCCESS
            }
            Err(error) => {
                eprintln!("plimsoll-chaos: {error:#}");
                ExitCode::FAILURE
            }
        },
        Command::Report { json, html } => report(json, html.as_deref()),
    }
}

fn demo(arguments: Demo) -> ExitCode {
    // Call this first, because it may start this program again in its own namespaces.
    let privilege = privilege();
    let options = Options {
        json: arguments.json,
        colour: colour(arguments.no_color),
        keep: arguments.keep,
        speed: arguments.speed,
        privilege,
        disks: arguments.rig,
    };
    to_the_end(async move {
        match demo::run(options).await {
            Verdict::Pass => ExitCode::SUCCESS,
            Verdict::Fail => ExitCode::FAILURE,
        }
    })
}

fn colour(no_color: bool) -> bool {
    !no_color && std::env::var_os("NO_COLOR").is_none()
}

fn run(arguments: RunArguments) -> ExitCode {
    let no_network = set_up();
    let all = scenario::all();
    let mut chosen = Vec::new();
    for name in &arguments.scenarios {
        let Some(found) = all.iter().find(|scenario| scenario.name == name) else {
            eprintln!("plimsoll-chaos: there is no scenario {name}; see `plimsoll-chaos list`");
            return ExitCode::from(2);
        };
        chosen.push(*found);
    }
    if arguments.all || arguments.smoke {
        chosen = all.into_iter().filter(|scenario| arguments.all || scenario.smoke).collect();
    }
    let output = arguments.output;
    to_the_end(async move {
        let show = show(&output, no_network);
        let mut outcomes = Vec::new();
        for scenario in chosen {
            show.screen.heading(&format!("{}: {}", scenario.name, scenario.about));
            let outcome = scenario.run(&show).await;
            tell(&show, &outcome);
            outcomes.push(outcome);
        }
        conclude(&show, &output, &outcomes)
    })
}

fn soak(arguments: SoakArguments) -> ExitCode {
    let no_network = set_up();
    let Ok(lasts) = Duration::try_from_secs_f64(arguments.hours * 3_600.0) else {
        eprintln!("plimsoll-chaos: --hours takes a number of hours");
        return ExitCode::from(2);
    };
    let output = arguments.output;
    to_the_end(async move {
        let show = show(&output, no_network);
        show.screen.heading(&format!("soak for {} s, seed {}", lasts.as_secs(), output.seed));
        let soak = scenario::Soak { lasts, seed: output.seed };
        let outcomes = scenario::rounds(soak, &show, |outcome| {
            tell(&show, outcome);
            if outcome.verdict == scenario::Verdict::Fail {
                let again = format!("plimsoll-chaos soak --hours 0 --seed {}", outcome.seed);
                show.screen.say(&format!("repeat this round with: {again}"));
            }
        });
        let outcomes = outcomes.await;
        conclude(&show, &output, &outcomes)
    })
}

fn drill(arguments: DrillArguments) -> ExitCode {
    let output = arguments.output;
    let order = scenario::Order {
        controllers: arguments.controller,
        spu: arguments.spu,
        volume: arguments.volume,
        rate_per_s: arguments.rate,
        lasts: Duration::from_secs(arguments.seconds),
    };
    // On an interrupt the drill ends, and cleans up.
    in_a_runtime(async move {
        let show = show(&output, None);
        show.screen.heading("drill: one volume behaves as if it were full");
        let outcome = scenario::drill(&order, &show, interrupted()).await;
        tell(&show, &outcome);
        conclude(&show, &output, &[outcome])
    })
}

fn liveness(arguments: LivenessArguments) -> ExitCode {
    let no_network = set_up();
    let mut parts = if arguments.quick { vec![liveness::quick()] } else { liveness::parts() };
    if let Some(unknown) =
        arguments.parts.iter().find(|name| parts.iter().all(|part| part.scenario.name != **name))
    {
        let names: Vec<&str> = parts.iter().map(|part| part.scenario.name).collect();
        eprintln!("plimsoll-chaos: there is no part {unknown}; the parts are: {}", names.join(" "));
        return ExitCode::from(2);
    }
    parts
        .retain(|part| arguments.parts.is_empty() || arguments.parts.iter().any(|n| n == part.scenario.name));
    to_the_end(async move {
        let output = Output { json: true, no_color: true, seed: arguments.seed, html: None };
        let mut show = Show { times_max: arguments.times, ..show(&output, no_network) };
        let mut outcomes = Vec::new();
        for part in parts {
            for _ in 0..part.clusters.min(arguments.times) {
                show.screen.heading(&format!("{}: {}", part.scenario.name, part.scenario.about));
                let outcome = part.scenario.run(&show).await;
                tell(&show, &outcome);
                show.seed = show.seed.wrapping_add(1);
                outcomes.push(outcome);
            }
        }
        let proof = liveness::Proof::of(&outcomes);
        println!("{}", proof.lines());
        if proof.good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    })
}

/// Enters the namespaces. Returns the reason if no network with links that can be cut is possible. Call this
/// first, because it may start this program again.
fn set_up() -> Option<String> {
    match privilege() {
        Privilege::Root => leave_the_machines_network().err().map(|error| format!("{error:#}")),
        Privilege::Namespace | Privilege::None => Some("a network for each server needs root".to_owned()),
    }
}

fn show(output: &Output, no_network: Option<String>) -> Show {
    let host = plimsoll_host::Host::real();
    let screen = Arc::new(Screen::new(host.clock.clone(), colour(output.no_color), output.json));
    Show { host, screen, seed: output.seed, times_max: u32::MAX, no_network }
}

fn tell(show: &Show, outcome: &Outcome) {
    show.screen.say(&outcome.line());
    show.screen.detail(&outcome.reasons.join("\n"));
}

/// Prints the last line, and saves the results for `report`.
fn conclude(show: &Show, output: &Output, outcomes: &[Outcome]) -> ExitCode {
    let totals = Totals::of(outcomes);
    let kept = serde_json::to_string(outcomes).unwrap_or_default();
    if let Err(error) = last_run::save(&kept) {
        show.screen.say(&format!("can't save the report of this run: {error:#}"));
    }
    if let Some(file) = &output.html {
        match last_run::write(file, &scenario::page(outcomes)) {
            Ok(()) => show.screen.say(&format!("timelines: {}", file.display())),
            Err(error) => show.screen.say(&format!("can't write the page: {error:#}")),
        }
    }
    if output.json {
        let short: Vec<Outcome> = outcomes.iter().map(Outcome::without_timeline).collect();
        println!("{}", serde_json::to_string(&short).unwrap_or_default());
    } else {
        println!("{}", totals.line());
    }
    if totals.good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn report(json: bool, html: Option<&Path>) -> ExitCode {
    let outcomes = match last_run::load() {
        Ok(text) if json => {
            println!("{text}");
            return ExitCode::SUCCESS;
        }
        Ok(text) => serde_json::from_str::<Vec<scenario::Outcome>>(&text).map_err(anyhow::Error::from),
        Err(error) => Err(error),
    };
    match outcomes {
        Ok(outcomes) => {
            if let Some(file) = html
                && let Err(error) = last_run::write(file, &scenario::page(&outcomes))
            {
                eprintln!("plimsoll-chaos: {error:#}");
                return ExitCode::FAILURE;
            }
            for outcome in &outcomes {
                println!("{}", outcome.line());
                for reason in &outcome.reasons {
                    println!("    {reason}");
                }
            }
            println!("{}", Totals::of(&outcomes).line());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("plimsoll-chaos: no run to report: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn to_the_end(work: impl Future<Output = ExitCode>) -> ExitCode {
    in_a_runtime(async {
        tokio::select! {
            code = work => code,
            () = interrupted() => {
                eprintln!("\nplimsoll-chaos: interrupted; everything is cleaned up");
                ExitCode::from(130)
            }
        }
    })
}

fn in_a_runtime(work: impl Future<Output = ExitCode>) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("plimsoll-chaos: can't start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    runtime.block_on(work)
}

/// Waits for Ctrl-C or SIGTERM.
async fn interrupted() {
    match (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        }
        _ => std::future::pending().await,
    }
}
