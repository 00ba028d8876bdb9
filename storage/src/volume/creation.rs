//! Creates logs and offset stores. That needs several syncs, so a job does it.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::accounts::Usage;
use super::context::Context;
use super::jobs::{Finished, JobKind, JobQueue, Task};
use super::logs::{Detached, usage_of};
use super::partitions::Partitions;
use crate::fs::{Disk, DiskError};
use crate::log::{AppendError, LogSettings, PartitionLog};
use crate::offsets::OffsetStore;
use crate::recovery;
use crate::space::Repeat;

/// Space that the files of a new log need, in bytes.
const NEW_LOG_BYTES: u64 = 16 * 1024;
/// Largest number of logs in jobs.
const IN_FLIGHT_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Creations {
    in_flight: BTreeSet<PartitionId>,
    /// The last attempt failed. The owner of the volume makes the next one itself, and gets its error.
    failed: bool,
    /// Logs that wait until a job has removed the files of a former log with their name.
    behind_removal: BTreeSet<PartitionId>,
}

impl Creations {
    pub(crate) fn is_in_flight(&self, partition: &PartitionId) -> bool {
        self.in_flight.contains(partition)
    }

    /// Lets a job create a log, now or at a later call. Returns false if no job can do it.
    pub(crate) fn begin(
        &mut self,
        (partition, settings): (PartitionId, &LogSettings),
        partitions: &Partitions,
        cx: &mut Context,
    ) -> bool {
        if partitions.deletions.has_job(&partition) {
            self.behind_removal.insert(partition);
            return true;
        }
        let is_possible =
            !(partitions.has_files(&partition) || self.failed) && cx.check_open(NEW_LOG_BYTES).is_ok();
        if is_possible && self.in_flight.len() < IN_FLIGHT_MAX && self.in_flight.insert(partition) {
            let create = Create::new(partition, settings.clone(), cx);
            cx.jobs.push(create);
        }
        is_possible
    }

    /// Checks that the volume's own thread may create this log, and removes the files of a former log with its name.
    pub(crate) fn clear_way(
        &self,
        partition: &PartitionId,
        partitions: &mut Partitions,
        cx: &mut Context,
    ) -> Result<(), AppendError> {
        if self.is_in_flight(partition) {
            return Err(AppendError::Later { retry_after: Duration::ZERO });
        }
        cx.check_open(NEW_LOG_BYTES)?;
        let removed = partitions.deletions.finish(partition, cx);
        removed.map(drop).map_err(|error| refusal(&error, NEW_LOG_BYTES, cx))
    }

    /// Creates a log on this thread, after [`Self::clear_way`].
    pub(crate) fn create_now(
        &mut self,
        (partition, settings): (PartitionId, LogSettings),
        partitions: &mut Partitions,
        cx: &mut Context,
    ) -> Result<(), AppendError> {
        let bytes = settings.offsets_area_bytes.unwrap_or(NEW_LOG_BYTES);
        let mut create = Create::new(partition, settings, cx);
        let made = create.run(cx.disk.as_ref());
        self.adopt(create, partitions, cx);
        made.map_err(|error| refusal(&error, bytes, cx))
    }

    /// Must be called when a job has removed a whole log, or has failed to.
    pub(crate) fn removal_ended(&mut self, partition: &PartitionId, jobs: &mut JobQueue) {
        if self.behind_removal.remove(partition) {
            jobs.report(Finished::Created);
        }
    }

    fn adopt(&mut self, create: Create, partitions: &mut Partitions, cx: &mut Context) {
        self.failed = create.made.is_none();
        match create.made {
            Some(Made::Log(log)) => {
                cx.space.account(Usage::NONE, usage_of(&log));
                partitions.logs.insert(create.partition, *log, cx);
                partitions.logs.configure(&create.partition, create.settings);
            }
            Some(Made::Store(store)) => {
                cx.space.account(Usage::NONE, Usage::written(store.disk_bytes()));
                partitions.stores.insert(create.partition, *store, cx.time.now());
            }
            None => {}
        }
    }
}

fn refusal(error: &DiskError, bytes: u64, cx: &mut Context) -> AppendError {
    cx.refusal(error, bytes, Repeat::Allocate { bytes }, false)
}

struct Create {
    partition: PartitionId,
    settings: LogSettings,
    producers_max: usize,
    env: Detached,
    made: Option<Made>,
}

enum Made {
    Log(Box<PartitionLog>),
    Store(Box<OffsetStore>),
}

impl Create {
    fn new(partition: PartitionId, settings: LogSettings, cx: &Context) -> Self {
        Self {
            partition,
            settings,
            producers_max: cx.settings.producers_max,
            env: Detached::of(cx),
            made: None,
        }
    }
}

impl Task for Create {
    fn kind(&self) -> JobKind {
        JobKind::Create
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        let (partition, settings, producers_max) =
            (self.partition, self.settings.clone(), self.producers_max);
        self.made = Some(match settings.offsets_area_bytes {
            Some(bytes) => Made::Store(OffsetStore::create(disk, partition, bytes)?.into()),
            None => Made::Log(
                self.env
                    .without_removals(disk, |env| {
                        recovery::create_log(env, partition, settings, producers_max)
                    })?
                    .into(),
            ),
        });
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let Volume { creations, partitions, cx, .. } = volume;
        creations.in_flight.remove(&self.partition);
        creations.adopt(*self, partitions, cx);
        if creations.in_flight.is_empty() {
            cx.jobs.report(Finished::Created);
        }
        result
    }
}
