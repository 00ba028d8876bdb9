//! Drives a volume as the worker of a node does, with simulated time.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_proto::batch::CheckedBatch;
use plimsoll_proto::ids::LeaderEpoch;

use super::world::*;
use crate::fs::Disk;
use crate::fs::memory::MemoryDisk;
use crate::log::{AppendError, LogSettings, LogView};
use crate::space::Observation;
use crate::volume::{Driver, Job, JobKind, JobOrder, OpenReport, ReplicaGuards};

pub(super) const TICK: Duration = Duration::from_millis(50);
pub(super) const MIB: u64 = 1 << 20;

/// A batch with `records` records of `bytes` each.
pub(super) fn batch_of(records: usize, bytes: usize) -> CheckedBatch {
    let value = vec![b'v'; bytes];
    CheckedBatch::new(batch(&vec![&value[..]; records], None).freeze(), usize::MAX).unwrap()
}

pub(super) fn limited(bytes: u64) -> LogSettings {
    LogSettings { retention_bytes_max: Some(bytes), ..LogSettings::default() }
}

pub(super) struct Worker {
    pub(super) disk: MemoryDisk,
    pub(super) volume: Driver,
    pub(super) report: OpenReport,
    pub(super) now: Duration,
    /// Number of jobs that remove records in one tick. All other jobs are done at once.
    pub(super) removals_a_tick: usize,
    removals: VecDeque<Job>,
}

impl Worker {
    /// Opens the volume on `disk`, and gives `logs` logs these settings.
    pub(super) fn start(disk: &MemoryDisk, now: Duration, logs: u32, log: &LogSettings) -> Self {
        let (mut volume, report) = Driver::open(shared(disk), settings(), now, ms_at(now)).unwrap();
        for index in 0..logs {
            volume.create_partition(partition(index), log.clone(), now).unwrap();
        }
        volume.tick(now, ms_at(now), &ReplicaGuards::new());
        volume.set_order(JobOrder::ByOwner);
        Self {
            disk: disk.clone(),
            volume,
            report,
            now,
            removals_a_tick: usize::MAX,
            removals: VecDeque::new(),
        }
    }

    pub(super) fn log(&self, index: u32) -> LogView {
        self.volume.log(&partition(index)).unwrap()
    }

    pub(super) fn configure(&mut self, settings: &LogSettings) {
        self.volume.partitions().iter().for_each(|log| self.volume.configure(log, settings.clone()));
    }

    /// Runs all jobs but the removals.
    pub(super) fn run_jobs(&mut self) {
        loop {
            let (removals, others): (Vec<_>, Vec<_>) =
                self.volume.take_jobs().into_iter().partition(|job| job.kind() == JobKind::Remove);
            self.removals.extend(removals);
            self.volume.take_finished();
            if others.is_empty() {
                return;
            }
            others.into_iter().for_each(|job| self.volume.job_done(job.run().unwrap()));
        }
    }

    /// Lets time pass, and then does one turn of upkeep.
    pub(super) fn tick_after(&mut self, pause: Duration) {
        self.now += pause;
        self.volume.observe(Observation::Sample(self.disk.space().unwrap()), self.now);
        self.volume.tick(self.now, ms_at(self.now), &ReplicaGuards::new());
        for _ in 0..self.removals_a_tick {
            self.run_jobs();
            let Some(removal) = self.removals.pop_front() else { break };
            self.volume.job_done(removal.run().unwrap());
        }
        self.run_jobs();
    }

    pub(super) fn ticks(&mut self, count: u32) {
        (0..count).for_each(|_| self.tick_after(TICK));
    }

    /// Appends and commits a batch. Time passes only while the volume delays it.
    pub(super) fn produce(&mut self, index: u32, batch: &CheckedBatch) -> Result<(), AppendError> {
        let (log, asked_at) = (partition(index), self.now);
        loop {
            let (now, wall_ms) = (self.now, ms_at(self.now));
            if self.volume.is_lent(&log) || self.volume.prepare_soon(&log, batch.size(), now, wall_ms) {
                self.run_jobs();
                continue;
            }
            match self.volume.append_checked(&log, batch, LeaderEpoch(1), now - asked_at, now, wall_ms) {
                Err(AppendError::Later { .. }) => self.tick_after(TICK),
                appended => {
                    return appended.map(|appended| self.volume.set_high_watermark(&log, appended.log_end));
                }
            }
        }
    }
}

/// Cluster time at `now`.
pub(super) fn ms_at(now: Duration) -> u64 {
    WALL_MS + u64::try_from(now.as_millis()).unwrap()
}
