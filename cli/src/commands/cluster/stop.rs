//! `plimsoll cluster stop`.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use plimsoll_host::process::Role;
use serde::Serialize;

use super::local::{DirArgs, Local, Member, Process, lives};
use crate::change::{Change, ChangeArgs, quoted};
use crate::exit::{Code, Failure, Outcome};
use crate::output::say;

const LOOK_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub(crate) struct StopArgs {
    /// Stops the cluster on this machine
    #[arg(long)]
    local: bool,
    /// Longest time to wait for the storage nodes, and again for the controllers
    #[arg(long, default_value = "30s")]
    timeout: Span,
    #[command(flatten)]
    dir: DirArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The members of a local cluster, for programs.
#[derive(Serialize)]
struct Stopped {
    dir: String,
    processes: Vec<Process>,
}

pub(crate) async fn run(args: StopArgs, host: &Host) -> Outcome {
    let dir = args.dir.path()?;
    let Some(local) = Local::load(&dir)? else {
        let why = format!("{} has no cluster; give the folder of the cluster with --dir", dir.display());
        return Err(Failure::new(Code::NotFound, why));
    };
    if !args.change.dry_run {
        super::console::stop(&local, &dir, host).await?;
    }
    let stopped = Stopped { dir: dir.display().to_string(), processes: local.processes(&dir) };
    let undo = format!("plimsoll cluster start --local --dir {}", quoted(&dir.display().to_string()));
    let names: Vec<String> = local.running(&dir).into_iter().map(Member::name).collect();
    if names.is_empty() {
        let already = format!("the cluster in {} is already stopped", dir.display());
        if args.change.output.for_people() {
            say(already);
            return Ok(());
        }
        return Change::with(args.change, already.clone(), already, stopped).print(args.change);
    }
    let would = format!("stop {} in {}", names.join(", "), dir.display());
    let done = format!("stopped the cluster in {}", dir.display());
    let change = Change::with(args.change, would, done, stopped).undo(undo);
    if args.change.dry_run {
        return change.print(args.change);
    }
    // Storage nodes first: they hand over to each other through the controllers.
    stop(&local, Role::Spu, &dir, &args, host).await?;
    stop(&local, Role::Controller, &dir, &args, host).await?;
    change.print(args.change)
}

async fn stop(local: &Local, role: Role, dir: &Path, args: &StopArgs, host: &Host) -> Outcome {
    // By their ids from here on: one that stops lets go of its files before it has ended.
    let asked: Vec<(&Member, u32)> =
        local.of(role).filter_map(|member| Some((member, member.running(dir)?))).collect();
    for (member, _) in &asked {
        member.terminate(dir)?;
    }
    let deadline = host.clock.now().saturating_add(args.timeout.0);
    loop {
        let left: Vec<&(&Member, u32)> = asked.iter().filter(|(_, pid)| lives(*pid)).collect();
        if left.is_empty() {
            break;
        }
        if host.clock.now() >= deadline {
            let named: Vec<String> =
                left.iter().map(|(member, pid)| format!("{} (process {pid})", member.name())).collect();
            let why = format!(
                "{} did not stop within {}; see the logs in {}; wait longer, or end the process with kill -9, which loses no acknowledged record",
                named.join(", "),
                args.timeout,
                dir.display()
            );
            return Err(Failure::new(Code::TimedOut, why));
        }
        host.clock.sleep(LOOK_PAUSE).await;
    }
    local.of(role).try_for_each(|member| member.stopped(dir))
}
