//! Freezes a process, and waits until it stands still.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::clock::Clock;

/// A thread that hangs in a call to a frozen filesystem stops only when the call returns.
const WAIT_MAX: Duration = Duration::from_secs(5);
const LOOK_PAUSE: Duration = Duration::from_millis(1);

/// Sends `SIGSTOP`, and blocks until no thread of the process runs. A process that is gone is no error.
///
/// The kernel hands the signal to one thread. Until that thread gets a core, the others still answer requests.
pub fn freeze(pid: Pid) {
    if kill_process(pid, Signal::STOP).is_err() {
        return;
    }
    let clock = Clock::real();
    while runs(pid) && clock.now() < WAIT_MAX {
        #[expect(clippy::disallowed_methods, reason = "callers without a runtime freeze processes, too")]
        std::thread::sleep(LOOK_PAUSE);
    }
}

/// True if a thread is neither stopped nor dead.
fn runs(pid: Pid) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero())) else { return false };
    threads.flatten().any(|thread| {
        let line = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The state follows the name, which may contain any character.
        line.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['T', 't', 'Z', 'X']))
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_process_stands_still_when_the_call_returns() {
        let mut child = Command::new("sleep").arg("60").spawn().expect("sleep starts");
        let pid = Pid::from_child(&child);
        let late = (0..200).filter(|_| {
            freeze(pid);
            let is_late = runs(pid);
            kill_process(pid, Signal::CONT).expect("it is there");
            is_late
        });
        let late = late.count();
        let runs_again = runs(pid);
        child.kill().expect("it is there");
        child.wait().expect("it ends");
        assert_eq!((late, runs_again), (0, true));
    }
}
