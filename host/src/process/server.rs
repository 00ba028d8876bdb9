//! One server, and its process while it has one.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::{freeze, spawner};
use crate::clock::Clock;

/// Exit code of a server whose port is in use. The exit codes of the command line are stable.
const PORT_IN_USE: i32 = 6;
/// Pause between two looks at a process that is to end.
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// A server that can be started, stopped, frozen and killed. Its process is killed when it is dropped.
#[derive(Debug)]
pub struct Server {
    name: String,
    wrapper: Vec<OsString>,
    binary: PathBuf,
    arguments: Vec<OsString>,
    log: PathBuf,
    child: Option<Child>,
}

/// A server ended without an order.
#[derive(Debug, thiserror::Error)]
#[error("{name} ended by itself ({status}); its log ends:\n{log}")]
pub struct Ended {
    /// Such as `spu-1`.
    pub name: String,
    /// The exit code or the signal.
    pub status: ExitStatus,
    /// The end of its log.
    pub log: String,
}

impl Ended {
    /// Returns whether another process had the port. A server with another port can work.
    pub fn port_was_taken(&self) -> bool {
        self.status.code() == Some(PORT_IN_USE)
    }
}

impl Server {
    /// A server that is not started yet. It appends its output to `log`.
    pub fn new<A: Into<OsString>>(
        name: &str,
        binary: &Path,
        arguments: impl IntoIterator<Item = A>,
        log: PathBuf,
    ) -> Self {
        Self {
            name: name.to_owned(),
            wrapper: Vec::new(),
            binary: binary.to_owned(),
            arguments: arguments.into_iter().map(Into::into).collect(),
            log,
            child: None,
        }
    }

    /// Adds arguments.
    pub fn with<A: Into<OsString>>(mut self, arguments: impl IntoIterator<Item = A>) -> Self {
        self.arguments.extend(arguments.into_iter().map(Into::into));
        self
    }

    /// Puts the words of another command before the binary. The command must become the server, as `env` and
    /// `nsenter` do.
    pub fn behind<A: Into<OsString>>(mut self, wrapper: impl IntoIterator<Item = A>) -> Self {
        self.wrapper.extend(wrapper.into_iter().map(Into::into));
        self
    }

    /// Sets the binary of the next start.
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Such as `spu-2`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The binary of the next start.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// The file with its output.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// The process id while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the command that runs the server in a process group of its own: Ctrl-C at the terminal is for the
    /// program that started it.
    ///
    /// # Errors
    /// The log can't be opened.
    pub fn command(&self) -> io::Result<Command> {
        #[expect(clippy::disallowed_methods, reason = "a text log; no records")]
        let log = OpenOptions::new().create(true).append(true).open(&self.log);
        let log =
            log.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.log.display())))?;
        let mut words = self.wrapper.iter().map(OsString::as_os_str).chain([self.binary.as_os_str()]);
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).args(&self.arguments).process_group(0);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // The settings of a client must not reach the servers.
        for (key, _) in std::env::vars_os() {
            let name = key.to_string_lossy();
            if name.starts_with("PLIMSOLL_") && name != "PLIMSOLL_LOG" {
                command.env_remove(&key);
            }
        }
        Ok(command)
    }

    /// Starts the process, which ends with this one. Does nothing while it runs.
    ///
    /// # Errors
    /// The log can't be opened or the binary can't be run.
    pub fn start(&mut self) -> io::Result<()> {
        self.ended()?;
        if self.child.is_none() {
            self.child = Some(spawner::spawn(self.command()?)?);
        }
        Ok(())
    }

    /// Kills the process (`kill -9`) and waits until it is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // An error means that it is gone already.
            drop(child.kill());
            drop(child.wait());
        }
    }

    /// Kills the process (`kill -9`) and does not wait. [`Server::kill`] waits.
    pub fn strike(&self) {
        self.signal(Signal::KILL);
    }

    /// Asks the process to stop in order. [`Server::ended_within`] waits for it.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Freezes the process: its connections stay open, and it does not answer. Returns when it stands still.
    pub fn pause(&self) {
        if let Some(pid) = self.process() {
            freeze(pid);
        }
    }

    /// Ends [`Server::pause`].
    pub fn go_on(&self) {
        self.signal(Signal::CONT);
    }

    fn process(&self) -> Option<Pid> {
        self.child.as_ref().map(Pid::from_child)
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.process() {
            // An error means that it is gone already.
            let _gone = rustix::process::kill_process(pid, signal);
        }
    }

    /// Returns the status of a process that has ended as expected. `None` while it runs, and afterwards.
    ///
    /// # Errors
    /// The error of `waitpid(2)`.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let status = child.try_wait()?;
        if status.is_some() {
            self.child = None;
        }
        Ok(status)
    }

    /// Waits until the process has ended. `None` if it still runs after `limit`, or has not run.
    ///
    /// # Errors
    /// As [`Server::ended`].
    pub async fn ended_within(&mut self, limit: Duration) -> io::Result<Option<ExitStatus>> {
        let clock = Clock::real();
        loop {
            let status = self.ended()?;
            if self.child.is_none() || clock.now() >= limit {
                return Ok(status);
            }
            clock.sleep(LOOK_PAUSE).await;
        }
    }

    /// Fails if the process has ended by itself since the last look at it.
    ///
    /// # Errors
    /// [`Ended`], with the end of the log.
    pub fn check_alive(&mut self) -> Result<(), Ended> {
        match self.ended() {
            Ok(Some(status)) => Err(Ended { name: self.name.clone(), status, log: self.last_lines(15) }),
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// The last lines of its log.
    pub fn last_lines(&self, count: usize) -> String {
        last_lines(&self.log, count)
    }
}

/// The last lines of a text log. Nothing if it can't be read.
pub fn last_lines(log: &Path, count: usize) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    fn shell(script: &str, log: &str) -> Server {
        let log = std::env::temp_dir().join(format!("plimsoll-{log}-{}.log", std::process::id()));
        Server::new("shell", Path::new("sh"), ["-c", script], log)
    }

    #[expect(clippy::disallowed_methods, reason = "a file of the test")]
    fn remove_log(server: &Server) {
        std::fs::remove_file(server.log()).expect("the log is there");
    }

    #[tokio::test]
    async fn a_server_starts_once_stops_and_starts_again() {
        let mut server = shell("echo $WORD; exec sleep 60", "stops").behind(["env", "WORD=hello"]);
        server.start().expect("a shell");
        let pid = server.pid();
        server.start().expect("nothing to do");
        assert!(pid.is_some() && server.pid() == pid);
        let clock = Clock::real();
        while server.last_lines(1) != "hello" {
            assert!(clock.now() < LIMIT, "it does not run");
            clock.sleep(LOOK_PAUSE).await;
        }
        server.terminate();
        let ended = server.ended_within(LIMIT).await.expect("a child").expect("it ends");
        assert_eq!(ended.signal(), Some(Signal::TERM.as_raw()));
        assert!(server.check_alive().is_ok() && server.pid().is_none());
        server.start().expect("a shell");
        server.kill();
        assert_eq!(server.pid(), None);
        remove_log(&server);
    }

    #[tokio::test]
    async fn a_server_that_ends_by_itself_is_told_with_its_last_words() {
        let mut server = shell("echo why; exit 6", "ends");
        server.start().expect("a shell");
        let clock = Clock::real();
        let ended = loop {
            assert!(clock.now() < LIMIT, "it does not end");
            match server.check_alive() {
                Err(ended) => break ended,
                Ok(()) => clock.sleep(LOOK_PAUSE).await,
            }
        };
        assert!(ended.port_was_taken());
        assert_eq!(ended.to_string(), "shell ended by itself (exit status: 6); its log ends:\nwhy");
        remove_log(&server);
    }
}
