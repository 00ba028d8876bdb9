//! Starts child processes that can't outlive this process.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::{OnceLock, mpsc};

use crate::tasks::Tasks;

type Job = (Command, mpsc::SyncSender<io::Result<Child>>);

/// Starts a process that the kernel kills when this process ends, also after a `kill -9`.
///
/// The kernel does so when the *thread* ends that started the process (prctl(2), `PR_SET_PDEATHSIG`). The threads
/// of a test end early. Therefore one thread that stays starts all processes.
pub(super) fn spawn(mut command: Command) -> io::Result<Child> {
    static SPAWNER: OnceLock<mpsc::SyncSender<Job>> = OnceLock::new();
    // SAFETY: between fork and exec only prctl(2) is called, which is async-signal-safe and allocates nothing.
    unsafe {
        command.pre_exec(|| {
            rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
            Ok(())
        });
    }
    let (answer, child) = mpsc::sync_channel(1);
    let gone = || io::Error::other("the thread that starts processes is gone");
    SPAWNER.get_or_init(start_thread).send((command, answer)).map_err(|_| gone())?;
    child.recv().map_err(|_| gone())?
}

fn start_thread() -> mpsc::SyncSender<Job> {
    let (jobs, waiting) = mpsc::sync_channel::<Job>(1);
    let work = move || {
        while let Ok((mut command, answer)) = waiting.recv() {
            // An error means that nobody waits for the process any more.
            drop(answer.send(command.spawn()));
        }
    };
    // The thread runs until the process ends.
    drop(Tasks::threads().spawn_thread("spawner", move || Box::pin(async move { work() })));
    jobs
}
