//! Background jobs: disk work that can take long, and that no append may wait for.
//!
//! ```text
//!   a part pushes a Task --> Volume::take_jobs --> Job::run, on any thread --> Volume::job_done --> Task::finish
//! ```
//!
//! Nothing counts as durable or as free before the volume has the result. A server runs jobs on threads. Tests and tools use
//! a [`Driver`](super::Driver).
//!
//! To add a kind of work, implement [`Task`] in a new file, and push it from [`Volume::tick`]. Work that takes minutes goes in
//! steps: `finish` pushes the next one. The volume can then close between two steps, and the server sees progress.

use std::sync::{Arc, RwLock};

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::locks::IgnorePoison as _;

use super::Volume;
use crate::fs::{Disk, DiskError, SharedDisk};
use crate::log::AppendError;

/// The state of a change when its call returns. The volume lets a job do the work if it takes long, and if a job can.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Progress {
    /// The change is made.
    Done,
    /// A job makes it. [`Volume::take_finished`] tells when that has ended.
    InJob,
}

/// The content of a job.
pub(crate) trait Task: Send {
    fn kind(&self) -> JobKind;

    /// See [`Job::lane`].
    fn lane(&self) -> usize {
        0
    }

    /// Does the work, on any thread. Blocks for as long as the disk takes.
    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError>;

    /// Applies the result, on the thread of the volume. Returns the error that the disk level must hear of.
    fn finish(self: Box<Self>, _volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        result
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        /// Jobs of one kind and [lane](Job::lane) must run in order. They should not wait for other jobs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum JobKind {
            $($(#[$doc])* $kind,)*
        }

        impl JobKind {
            /// Each kind, and a name for its thread.
            pub const ALL: &[(Self, &str)] = &[$((Self::$kind, $name)),*];
        }
    };
}

kinds! {
    /// Writes large batches of producers.
    Write = "writes",
    /// Makes records durable whose acknowledgements wait.
    Flush = "flushes",
    /// Makes records and checkpoints durable.
    Sync = "syncs",
    /// Closes or removes files.
    Remove = "removes",
    /// Creates files that an append will need soon, or gives them their names.
    Make = "makes",
    /// Creates, truncates or repairs a log, or writes a metadata file.
    Create = "creates",
    /// Makes a log ready for an append that waits, or frees its unused blocks.
    Prepare = "prepares",
    /// Brings old records into the page cache.
    Read = "reads",
    /// Does a step of the cleaning of a compacted log.
    Clean = "cleans",
    /// Tells the page cache what to write and what to forget.
    Advise = "page cache",
}

impl JobKind {
    /// Number of jobs of this kind that may run side by side.
    pub fn lanes(self) -> usize {
        match self {
            Self::Write => super::logs::writes::LANES,
            Self::Flush => super::flush::LANES,
            _ => 1,
        }
    }
}

/// The end of work that the owner of a volume has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finished {
    /// After [`Volume::flush`]: the durable end of this log tells which records count now.
    Synced(PartitionId),
    /// After [`Volume::flush`]: call [`Volume::sync`], which succeeds or tells the error.
    NotSynced(PartitionId),
    /// After [`Volume::read_soon`] or [`Volume::search_soon`].
    Read(PartitionId),
    /// After [`Volume::create`].
    Created,
    /// After [`Volume::change`] or [`LogRepairs::write`](crate::volume::LogRepairs::write), or after retention has emptied a log. An error of the disk
    /// is `Temporary`, except for a repair.
    Changed(PartitionId, Result<(), AppendError>),
    /// After [`Volume::prepare_soon`], or after upkeep has freed the unused blocks of a log. Its records are as before.
    Prepared(PartitionId),
}

/// True while jobs may touch the directory. A thread that runs a job holds the read lock. The volume can't close in the
/// meantime, so no other process can have opened the directory.
type Open = Arc<RwLock<bool>>;

/// A piece of work for another thread. If a job is dropped, the volume regards it as in flight forever.
pub struct Job {
    disk: SharedDisk,
    open: Open,
    task: Box<dyn Task>,
}

impl Job {
    /// Blocks for as long as the disk takes. `None` if the volume was closed; nothing was done then.
    pub fn run(self) -> Option<JobDone> {
        let Self { disk, open, mut task } = self;
        let is_open = open.read().ignore_poison();
        let result = is_open.then(|| task.run(disk.as_ref()))?;
        Some(JobDone { task, result })
    }

    /// Tells the thread for this job, together with its lane.
    pub fn kind(&self) -> JobKind {
        self.task.kind()
    }

    /// A number below [`JobKind::lanes`].
    pub fn lane(&self) -> usize {
        self.task.lane()
    }
}

/// The result of a job, for [`Volume::job_done`].
pub struct JobDone {
    task: Box<dyn Task>,
    result: Result<(), DiskError>,
}

impl JobDone {
    /// Kind of the job.
    pub fn kind(&self) -> JobKind {
        self.task.kind()
    }

    pub(super) fn finish(self, volume: &mut Volume) -> Result<(), DiskError> {
        self.task.finish(volume, self.result)
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Job").field(&self.kind()).finish()
    }
}

impl std::fmt::Debug for JobDone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("JobDone").field(&self.kind()).field(&self.result).finish()
    }
}

/// The jobs and the results that the owner of a volume has not taken yet.
pub(crate) struct JobQueue {
    open: Open,
    waiting: Vec<Box<dyn Task>>,
    finished: Vec<Finished>,
}

impl JobQueue {
    pub(crate) fn new() -> Self {
        Self { open: Arc::new(RwLock::new(true)), waiting: Vec::new(), finished: Vec::new() }
    }

    pub(crate) fn push(&mut self, task: impl Task + 'static) {
        self.waiting.push(Box::new(task));
    }

    pub(crate) fn report(&mut self, finished: Finished) {
        self.finished.push(finished);
    }

    pub(crate) fn take(&mut self, disk: &SharedDisk) -> Vec<Job> {
        let job = |task| Job { disk: Arc::clone(disk), open: Arc::clone(&self.open), task };
        self.waiting.drain(..).map(job).collect()
    }

    pub(crate) fn take_finished(&mut self) -> Vec<Finished> {
        std::mem::take(&mut self.finished)
    }
}

impl Drop for JobQueue {
    /// Waits for running jobs.
    fn drop(&mut self) {
        *self.open.write().ignore_poison() = false;
    }
}
