//! The metadata store in a child process, so that RocksDB can abort only that process.
//!
//! ```text
//!   metadata thread --- one call at a time ---> keeper (thread) === socket ===> plimsoll controller-store
//!                                               starts, times, kills, reaps       serve(): RocksStore
//! ```
//!
//! If the process ends, hangs or sends garbage, the call fails with [`MetadataError::Interrupted`]. The next
//! call that reads or that writes the whole state starts another process, once the former one is gone. The
//! store in the process checks for free space before it opens or writes.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use plimsoll_host::Host;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::mpsc;

use super::frames::{Answer, Contents, HEADER_BYTES, Request, body_of, frame, message_in};
use super::{Batch, MetadataError, MetadataStore, RocksSettings, Stored, serve};

/// Time limit of one answer. A slower process counts as hung.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// Time that a process has to close its store at the end.
const CLOSE_MAX: Duration = Duration::from_secs(3);
/// Time to wait until a killed process is gone. On a frozen disk that can take as long as the disk is frozen.
const GONE_MAX: Duration = Duration::from_secs(1);
/// Bytes kept from the end of a process's error output.
const LAST_WORDS_BYTES: usize = 512;

/// Command that starts the process of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreProgram {
    /// Path of a program that calls [`serve`](super::serve()).
    pub path: PathBuf,
    /// Arguments that come before those of the store.
    pub arguments: Vec<OsString>,
}

/// Metadata store in a child process, see the module. Dropping it waits until the process is gone, for at
/// most four seconds.
pub struct ChildStore {
    /// `None` once the value is being dropped.
    calls: Option<mpsc::Sender<Call>>,
    ended: Receiver<()>,
}

struct Call {
    request: Request,
    answer: SyncSender<Result<Answer, MetadataError>>,
}

impl ChildStore {
    /// Creates a store in `settings.dir` of the data directory `root`. Processes of `program` will keep it;
    /// none is started yet. `host` must have real threads.
    pub fn new(host: &Host, program: StoreProgram, root: &Path, settings: &RocksSettings) -> Self {
        Self::with_limit(host, program, root, settings, ANSWER_MAX)
    }

    fn with_limit(
        host: &Host,
        mut program: StoreProgram,
        root: &Path,
        settings: &RocksSettings,
        answer_max: Duration,
    ) -> Self {
        program.arguments.extend(serve::arguments(root, settings));
        // There is one call at a time, and its caller waits for the answer.
        let (calls, waiting) = mpsc::channel(1);
        let (over, ended) = sync_channel(1);
        let keeper =
            Keeper { host: host.clone(), program, answer_max, running: None, former: None, why: None };
        host.tasks.spawn_thread("store keeper", move || {
            Box::pin(async move {
                keeper.run(waiting).await;
                drop(over);
            })
        });
        Self { calls: Some(calls), ended }
    }

    fn call(&self, request: Request) -> Result<Answer, MetadataError> {
        let gone = || MetadataError::Interrupted("its supervisor has ended".to_owned());
        let (answer, answered) = sync_channel(1);
        let calls = self.calls.as_ref().ok_or_else(gone)?;
        calls.try_send(Call { request, answer }).map_err(|_| gone())?;
        // The keeper limits the time of this wait.
        answered.recv().map_err(|_| gone())?
    }
}

impl Drop for ChildStore {
    fn drop(&mut self) {
        self.calls = None;
        // The keeper never sends here; the channel closes when it has ended.
        let _ended = self.ended.recv();
    }
}

impl MetadataStore for ChildStore {
    fn load(&mut self) -> Result<Option<Stored>, MetadataError> {
        let answer = self.call(Request { write: None })?;
        answer
            .stored
            .map(Stored::try_from)
            .transpose()
            .map_err(|error| MetadataError::Interrupted(error.to_string()))
    }

    fn write(&mut self, batch: &Batch) -> Result<(), MetadataError> {
        self.call(Request { write: Some(Contents::from(batch)) }).map(drop)
    }
}

struct Keeper {
    host: Host,
    program: StoreProgram,
    answer_max: Duration,
    running: Option<Running>,
    /// A killed process that is not gone yet. It may still have the store open.
    former: Option<Child>,
    /// Reason why the last process ended by itself, until a caller has received it.
    why: Option<String>,
}

struct Running {
    process: Child,
    connection: UnixStream,
    stderr: Option<ChildStderr>,
}

/// Reasons to give up a process.
#[derive(Debug, thiserror::Error)]
enum Useless {
    #[error("it ended")]
    Ended,
    #[error("it did not answer within {0:?}")]
    Hangs(Duration),
    #[error("it sent an invalid answer: {0}")]
    TalksNonsense(io::Error),
}

impl Keeper {
    async fn run(mut self, mut calls: mpsc::Receiver<Call>) {
        loop {
            let call = tokio::select! {
                call = calls.recv() => call,
                () = ended(&mut self.running) => {
                    self.why = Some(self.end(Useless::Ended).await);
                    continue;
                }
            };
            let Some(Call { request, answer }) = call else { break };
            // If the caller is gone, nobody needs the answer.
            drop(answer.send(self.serve(request).await));
        }
        self.close().await;
    }

    async fn serve(&mut self, request: Request) -> Result<Answer, MetadataError> {
        if self.running.is_none() {
            let why = self.why.take();
            // The store may lack the last batch, so a partial batch can't build on it.
            if request.write.as_ref().is_some_and(|write| !write.replace_all) {
                let why = why.unwrap_or_else(|| "the process does not run".to_owned());
                return Err(MetadataError::Interrupted(why));
            }
            self.start().await.map_err(MetadataError::Interrupted)?;
        }
        match self.exchange(&request).await {
            Ok(answer) => {
                if let Some(why) = &answer.begun_anew {
                    tracing::warn!(
                        why,
                        "the metadata store is unreadable; the controller rebuilds it from the journal"
                    );
                }
                if answer.no_room { Err(MetadataError::NoRoom) } else { Ok(answer) }
            }
            Err(useless) => Err(MetadataError::Interrupted(self.end(useless).await)),
        }
    }

    async fn start(&mut self) -> Result<(), String> {
        if let Some(former) = &mut self.former {
            if !matches!(former.try_wait(), Ok(Some(_))) {
                return Err("the previous process was killed, but has not ended yet".to_owned());
            }
            self.former = None;
        }
        let started = Running::start(&self.program);
        self.running = Some(started.map_err(|error| format!("{}: {error}", self.program.path.display()))?);
        Ok(())
    }

    /// Sends a request and waits for the answer.
    async fn exchange(&mut self, request: &Request) -> Result<Answer, Useless> {
        let Some(Running { connection, .. }) = &mut self.running else { return Err(Useless::Ended) };
        let talk = async {
            connection.write_all(&frame(request)?).await?;
            let mut header = [0; HEADER_BYTES];
            connection.read_exact(&mut header).await?;
            let (length, checksum) = body_of(header)?;
            let mut body = Vec::new();
            // The buffer grows only with the bytes that arrive, so a wrong length allocates nothing.
            connection.take(length).read_to_end(&mut body).await?;
            message_in(&body, length, checksum)
        };
        match self.host.clock.timeout(self.answer_max, talk).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Err(Useless::TalksNonsense(error))
            }
            Ok(Err(_)) => Err(Useless::Ended),
            Err(_) => Err(Useless::Hangs(self.answer_max)),
        }
    }

    /// Kills the process if it still runs. Returns a description with its exit status and the end of its
    /// error output.
    async fn end(&mut self, why: Useless) -> String {
        let Some(mut running) = self.running.take() else { return why.to_string() };
        let process = &mut running.process;
        // The connection closes a moment before the exit status is available.
        if matches!(why, Useless::Ended) {
            drop(self.host.clock.timeout(GONE_MAX, process.wait()).await);
        }
        drop(process.start_kill());
        let gone = self.host.clock.timeout(GONE_MAX, process.wait()).await;
        let Ok(Ok(status)) = gone else {
            self.former = Some(running.process);
            return why.to_string();
        };
        let said = match running.stderr {
            Some(stderr) => self.host.clock.timeout(GONE_MAX, last_words(stderr)).await.unwrap_or_default(),
            None => String::new(),
        };
        if said.is_empty() { format!("{why} ({status})") } else { format!("{why} ({status}): {said}") }
    }

    /// Lets the process close its store. Kills it if that takes too long.
    async fn close(mut self) {
        let Some(Running { mut process, connection, .. }) = self.running.take() else { return };
        drop(connection);
        if self.host.clock.timeout(CLOSE_MAX, process.wait()).await.is_err() {
            drop(process.start_kill());
            drop(self.host.clock.timeout(GONE_MAX, process.wait()).await);
        }
    }
}

/// Resolves when the process has ended; never without a process. Cancel safe.
async fn ended(running: &mut Option<Running>) {
    match running {
        Some(running) => drop(running.process.wait().await),
        None => std::future::pending().await,
    }
}

impl Running {
    fn start(program: &StoreProgram) -> io::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let connection = UnixStream::from_std(ours)?;
        let mut process = Command::new(&program.path)
            .arg0("plimsoll")
            .args(&program.arguments)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stderr = process.stderr.take();
        Ok(Self { process, connection, stderr })
    }
}

/// Returns the end of the error output of a process that is gone, in one line. A pipe holds little, so it can
/// be read completely.
async fn last_words(stderr: ChildStderr) -> String {
    let mut all = Vec::new();
    drop(stderr.take(1 << 20).read_to_end(&mut all).await);
    let end = &all[all.len().saturating_sub(LAST_WORDS_BYTES)..];
    let text = String::from_utf8_lossy(end);
    let lines: Vec<String> = text
        .lines()
        .map(|line| line.chars().filter(|c| !c.is_control()).collect::<String>().trim().to_owned())
        .filter(|line| !line.is_empty())
        .collect();
    lines.join("; ")
}

#[cfg(test)]
mod tests;
