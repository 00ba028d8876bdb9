//! Syncs for which acknowledgements wait.
//!
//! One sync answers all batches that wait for a log. Several jobs run side by side, each in a *lane* with a thread of its own,
//! because a device takes many syncs in the time of one. A log that gets records meanwhile waits for the next free lane.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::context::Context;
use super::jobs::{Finished, JobKind, Task};
use super::partitions::Partitions;
use crate::fs::{Disk, DiskError};
use crate::log::LogJob;

/// Number of jobs that run side by side.
pub(super) const LANES: usize = 8;
/// Largest number of logs in one job. Each takes two file handles.
const LOGS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Flushes {
    wanted: BTreeSet<PartitionId>,
    /// The next job begins behind this log, so that each gets its turn.
    last: Option<PartitionId>,
    /// For each lane, the beginning of its job in flight.
    in_flight: [Option<Duration>; LANES],
}

impl Flushes {
    pub(crate) fn want(&mut self, partition: PartitionId) {
        self.wanted.insert(partition);
    }

    pub(crate) fn in_flight_since(&self) -> Option<Duration> {
        self.in_flight.into_iter().flatten().min()
    }

    /// Divides the waiting logs evenly among the free lanes.
    pub(crate) fn begin(&mut self, partitions: &mut Partitions, cx: &mut Context) {
        for lane in 0..LANES {
            if self.wanted.is_empty() || self.in_flight[lane].is_some() {
                continue;
            }
            let free_lanes = self.in_flight[lane..].iter().filter(|since| since.is_none()).count();
            // No other lane takes offset stores, so the first one takes all that it can.
            let has_stores = lane == 0 && self.wanted.iter().any(|id| partitions.logs.get(id).is_none());
            let share =
                if has_stores { LOGS_MAX } else { self.wanted.len().div_ceil(free_lanes).min(LOGS_MAX) };
            let mut flushes = Vec::new();
            for partition in self.next_for(lane, partitions).take(share).collect::<Vec<_>>() {
                self.wanted.remove(&partition);
                self.last = Some(partition);
                let job = partitions.begin_flush(&partition, cx);
                let was_durable =
                    partitions.view(&partition).is_some_and(|log| log.durable_end == log.log_end);
                flushes.push(Flush { partition, job, was_durable, result: Ok(()) });
            }
            if !flushes.is_empty() {
                self.in_flight[lane] = Some(cx.time.now());
                cx.jobs.push(FlushAll { lane, flushes });
            }
        }
    }

    /// The waiting logs that this lane may sync now. Offset stores have other jobs in the first lane, whose order counts.
    fn next_for(&self, lane: usize, partitions: &Partitions) -> impl Iterator<Item = PartitionId> {
        let is_later = |partition: &PartitionId| Some(*partition) > self.last;
        let all = || self.wanted.iter().copied();
        let in_turn = all().filter(is_later).chain(all().filter(move |partition| !is_later(partition)));
        in_turn.filter(move |partition| {
            !partitions.is_lent(partition)
                && partitions.logs.get(partition).map_or(lane == 0, |entry| !entry.log().is_being_synced())
        })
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

struct FlushAll {
    lane: usize,
    flushes: Vec<Flush>,
}

impl Task for FlushAll {
    fn kind(&self) -> JobKind {
        JobKind::Flush
    }

    fn lane(&self) -> usize {
        self.lane
    }

    /// Gives all records to the device first. A filesystem with a journal then commits them together, with the first sync.
    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if self.flushes.len() > 1 {
            self.flushes.iter().filter_map(|flush| flush.job.as_ref()).for_each(LogJob::start_write);
        }
        for Flush { job, result, .. } in &mut self.flushes {
            if let Some(job) = job {
                *result = job.run(disk);
            }
        }
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let Volume { flushes, partitions, cx, .. } = volume;
        flushes.in_flight[self.lane] = None;
        for Flush { partition, job, was_durable, result } in self.flushes {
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
