//! Syncs for which acknowledgements wait.
//!
//! One job syncs all logs that wait, and the next job those that got records in the meantime.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::context::Context;
use super::jobs::{Finished, JobKind, Task};
use super::partitions::Partitions;
use crate::fs::{Disk, DiskError};
use crate::log::LogJob;

/// Largest number of logs in one job. Each takes two file handles.
const LOGS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Flushes {
    wanted: BTreeSet<PartitionId>,
    /// The next job begins behind this log, so that each gets its turn.
    last: Option<PartitionId>,
    /// Beginning of the job in flight.
    in_flight: Option<Duration>,
}

impl Flushes {
    pub(crate) fn want(&mut self, partition: PartitionId) {
        self.wanted.insert(partition);
    }

    pub(crate) fn in_flight_since(&self) -> Option<Duration> {
        self.in_flight
    }

    pub(crate) fn begin(&mut self, partitions: &mut Partitions, cx: &mut Context) {
        if self.in_flight.is_some() {
            return;
        }
        let is_later = |partition: &&PartitionId| Some(**partition) > self.last;
        let in_turn = self
            .wanted
            .iter()
            .filter(is_later)
            .chain(self.wanted.iter().filter(|partition| !is_later(partition)));
        let is_free = |partition: &&PartitionId| {
            !partitions.is_lent(partition)
                && partitions.logs.get(partition).is_none_or(|entry| !entry.log().is_being_synced())
        };
        let mut flushes = Vec::new();
        for partition in in_turn.filter(is_free).take(LOGS_MAX).copied().collect::<Vec<_>>() {
            self.wanted.remove(&partition);
            self.last = Some(partition);
            let job = partitions.begin_flush(&partition, cx);
            let was_durable = partitions.view(&partition).is_some_and(|log| log.durable_end == log.log_end);
            flushes.push(Flush { partition, job, was_durable, result: Ok(()) });
        }
        if !flushes.is_empty() {
            self.in_flight = Some(cx.time.now());
            cx.jobs.push(FlushAll(flushes));
        }
    }
}

/// The share of one log in a job.
struct Flush {
    partition: PartitionId,
    /// `None` if there was nothing to sync, or if only the volume's own thread can sync the log.
    job: Option<LogJob>,
    /// All records were durable when the job began. Later ones wait for the next job.
    was_durable: bool,
    result: Result<(), DiskError>,
}

struct FlushAll(Vec<Flush>);

impl Task for FlushAll {
    fn kind(&self) -> JobKind {
        JobKind::Flush
    }

    /// Gives all records to the device first. A filesystem with a journal then commits them together, with the first sync.
    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if self.0.len() > 1 {
            self.0.iter().filter_map(|flush| flush.job.as_ref()).for_each(LogJob::start_write);
        }
        for Flush { job, result, .. } in &mut self.0 {
            if let Some(job) = job {
                *result = job.run(disk);
            }
        }
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let Volume { flushes, partitions, cx, .. } = volume;
        flushes.in_flight = None;
        for Flush { partition, job, was_durable, result } in self.0 {
            let has_synced = job.is_some() || was_durable;
            if let Some(job) = job {
                partitions.end_job(&partition, job, result.clone(), cx);
            }
            if let Err(error @ DiskError::VolumeFailed { .. }) = &result {
                cx.failed(error);
            }
            let Some(log) = partitions.view(&partition) else { continue };
            let is_synced = result.is_ok() && !log.sync_failed && has_synced;
            cx.jobs.report(if is_synced {
                Finished::Synced(partition)
            } else {
                Finished::NotSynced(partition)
            });
        }
        result
    }
}
