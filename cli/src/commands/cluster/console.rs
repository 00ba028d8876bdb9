//! The console of a local cluster: a process beside the servers, so that it outlives each of them.
//!
//! `DIR/console.pid` has its process id and its address, and `DIR/console.log` its log.

use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_host::process::{Certificates, Role, Server};
use rustix::process::{Pid, Signal, kill_process};

use super::local::{Local, lives};
use crate::commands::server::CONSOLE_AT;
use crate::files;
use crate::output::say;

const FILE: &str = "console.pid";
const LOOK_PAUSE: Duration = Duration::from_millis(10);
const STOP_MAX: Duration = Duration::from_secs(10);

fn controllers(local: &Local) -> String {
    local.of(Role::Controller).map(|member| member.address.as_str()).collect::<Vec<_>>().join(",")
}

/// The process id and the address, if it runs. The id may belong to another program by now.
fn running(local: &Local, dir: &Path) -> Option<(u32, String)> {
    let noted = std::fs::read_to_string(dir.join(FILE)).ok()?;
    let (pid, url) = noted.trim().split_once('\n')?;
    let pid: u32 = pid.parse().ok()?;
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let ours = format!("\0console\0--controller\0{}\0", controllers(local));
    arguments.ends_with(ours.as_bytes()).then(|| (pid, url.to_owned()))
}

/// The address of the console, if it runs.
pub(super) fn address(local: &Local, dir: &Path) -> Option<String> {
    running(local, dir).map(|(_, url)| url)
}

/// Starts the console unless it runs. A failure is only reported, because the cluster works without it.
pub(super) fn start(local: &Local, dir: &Path, certificates: Option<&Certificates>) {
    if running(local, dir).is_none()
        && let Err(error) = spawn(local, dir, certificates)
    {
        say(format!("the console does not start: {error}"));
    }
}

fn spawn(local: &Local, dir: &Path, certificates: Option<&Certificates>) -> io::Result<()> {
    let arguments = ["console", "--controller", &controllers(local)];
    let server = Server::new("console", &std::env::current_exe()?, arguments, dir.join("console.log"));
    let mut command = server.command()?;
    command.envs(certificates.map(|certificates| ("PLIMSOLL_CA", certificates.client().ca)));
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    // It prints one line as soon as it has a port.
    let line =
        child.stdout.take().and_then(|out| BufReader::new(out).lines().next()?.ok()).unwrap_or_default();
    let noted = match line.strip_prefix(CONSOLE_AT) {
        Some(url) => files::replace(&dir.join(FILE), &format!("{}\n{url}\n", child.id())),
        None => Err(io::Error::other(server.last_lines(3))),
    };
    // Without the file, no command could stop it.
    noted.inspect_err(|_| drop(child.kill()))
}

/// Ends the console. It holds no data, so it need not stop in order.
pub(super) async fn stop(local: &Local, dir: &Path, host: &Host) -> io::Result<()> {
    let Some((pid, _)) = running(local, dir) else { return Ok(()) };
    match i32::try_from(pid).ok().and_then(Pid::from_raw).map(|pid| kill_process(pid, Signal::KILL)) {
        Some(Ok(()) | Err(rustix::io::Errno::SRCH)) | None => {}
        Some(Err(error)) => return Err(error.into()),
    }
    let until = host.clock.now() + STOP_MAX;
    while lives(pid) && host.clock.now() < until {
        host.clock.sleep(LOOK_PAUSE).await;
    }
    files::remove(&dir.join(FILE))
}
