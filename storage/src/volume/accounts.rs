//! The space of a volume: the bytes that its files take, the bytes that are about to become free, and the disk level.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::{DiskLevel, WriteClass};
use plimsoll_proto::numbers::saturate;

use super::sampler::{Measured, Meter, SpaceSampler};
use super::{VolumeFacts, VolumeSettings};
use crate::fs::{Disk, DiskError, SharedDisk, SpaceSample};
use crate::space::ledger::default_reserve_bytes;
use crate::space::level::Command;
use crate::space::{
    Borrowed, Canary, Demand, Drill, LevelCause, LevelView, Marks, MarksInvalid, Observation, OwnUse,
    PhysicalReserve, Repeat, RunningReclaim, Sensor, SensorSettings, SpaceLedger, Verdict, admit,
};

/// Bytes that files take on the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) disk_bytes: u64,
    /// The part of them that is allocated but not written yet.
    pub(crate) preallocated: u64,
}

impl Usage {
    pub(crate) const NONE: Self = Self::written(0);

    pub(crate) const fn written(bytes: u64) -> Self {
        Self { disk_bytes: bytes, preallocated: 0 }
    }

    pub(crate) const fn unwritten(bytes: u64) -> Self {
        Self { disk_bytes: bytes, preallocated: bytes }
    }

    fn written_bytes(self) -> i128 {
        i128::from(self.disk_bytes) - i128::from(self.preallocated)
    }
}

impl std::ops::Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            disk_bytes: self.disk_bytes + other.disk_bytes,
            preallocated: self.preallocated + other.preallocated,
        }
    }
}

/// The totals that go on when a process opens its volume again, because samplers compare with them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    committed: u64,
    written: u64,
    meter: Arc<Meter>,
}

/// The files that a volume has found when it opened.
pub(crate) struct FoundFiles {
    pub(crate) usage: Usage,
    pub(crate) logs: usize,
    pub(crate) damaged_bytes: u64,
    pub(crate) reserve: PhysicalReserve,
}

pub struct SpaceAccounts {
    sensor: Sensor,
    ledger: SpaceLedger,
    reserve: PhysicalReserve,
    /// Sum over all logs, offset stores and pooled segments.
    usage: Usage,
    logs: usize,
    written_total: u64,
    /// Value of [`SpaceLedger::committed_total`] just before the last sample was requested.
    committed_at_sample: u64,
    /// Value of [`Self::overhead`] at the last sample.
    overhead_at_sample: i128,
    meter: Arc<Meter>,
    running_reclaim: RunningReclaim,
    /// Bytes of deleted records that jobs have not freed yet.
    pending_bytes: u64,
    /// Number of deletions that have freed space.
    deletions: u64,
    /// The last error of the disk was of no known kind.
    unclassified: bool,
    /// Allocation reserves space on this filesystem.
    disk_reserves: bool,
}

/// Size of the filesystem, or the byte limit if that is lower.
pub(crate) fn capacity_bytes(settings: &VolumeSettings, sample: &SpaceSample) -> u64 {
    settings.byte_limit.map_or(sample.total_bytes, |limit| limit.min(sample.total_bytes))
}

impl SpaceAccounts {
    pub(crate) fn open(
        disk: &dyn Disk,
        settings: &VolumeSettings,
        (found, sample): (FoundFiles, SpaceSample),
        totals: Totals,
        now: Duration,
    ) -> Result<Self, MarksInvalid> {
        let FoundFiles { usage, logs, damaged_bytes, reserve } = found;
        let base_bytes = settings.marks.base_bytes(capacity_bytes(settings, &sample));
        let reserve_bytes = settings.reserve_bytes.unwrap_or_else(|| default_reserve_bytes(base_bytes));
        let own = OwnUse {
            used: usage.disk_bytes + reserve.bytes() + damaged_bytes,
            preallocated_unused: usage.preallocated,
            written_total: totals.written,
            active_replicas: saturate::<u64>(logs),
            reserves: disk.reserves(),
            reserve_bytes,
        };
        let sensing = SensorSettings { marks: settings.marks, byte_limit: settings.byte_limit };
        let mut accounts = Self {
            sensor: Sensor::open(sensing, sample, own, now)?,
            ledger: SpaceLedger::new(reserve_bytes).after(totals.committed),
            reserve,
            usage,
            logs,
            written_total: totals.written,
            committed_at_sample: totals.committed,
            overhead_at_sample: 0,
            meter: totals.meter,
            running_reclaim: RunningReclaim::default(),
            pending_bytes: 0,
            deletions: 0,
            unclassified: false,
            disk_reserves: disk.reserves(),
        };
        accounts.overhead_at_sample = accounts.overhead();
        accounts.refresh_ledger();
        accounts.update_meter();
        accounts.meter.outdate_samples();
        Ok(accounts)
    }

    pub(crate) fn totals(&self) -> Totals {
        let (committed, meter) = (self.ledger.committed_total(), Arc::clone(&self.meter));
        Totals { committed, written: self.written_total, meter }
    }

    pub(crate) fn view(&self) -> LevelView {
        self.sensor.view()
    }

    pub(crate) fn level(&self) -> DiskLevel {
        self.sensor.view().level
    }

    /// The marks, the drill and the pace of samples.
    pub(crate) fn sensor(&self) -> &Sensor {
        &self.sensor
    }

    /// The current marks.
    pub fn marks(&self) -> &Marks {
        self.sensor.marks()
    }

    /// Size of the volume, which bounds segments.
    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.marks().shape().capacity_bytes
    }

    /// Free bytes at the last sample, less the appends since then and the blocks that came with them.
    pub fn free_bytes(&self) -> u64 {
        let grown = u64::try_from(self.overhead() - self.overhead_at_sample).unwrap_or(0);
        self.ledger.free().saturating_sub(grown)
    }

    /// Rises with all that files take beside batches, such as indexes and the rest of each last block.
    fn overhead(&self) -> i128 {
        self.usage.written_bytes() - i128::from(self.written_total)
    }

    pub(crate) fn usage(&self) -> Usage {
        self.usage
    }

    pub(crate) fn written_total(&self) -> u64 {
        self.written_total
    }

    /// Bytes that the next preallocation may take beyond its need. All unused preallocation together stays below an eighth of
    /// the free space. From level Throttle on, nothing extra is allowed.
    pub(crate) fn extra_max(&self) -> u64 {
        let view = self.view();
        if view.level >= DiskLevel::Throttle || !view.known {
            return 0;
        }
        (view.facts.free_bytes / 8).saturating_sub(self.usage.preallocated)
    }

    pub(crate) fn admit(&self, class: WriteClass, bytes: u64, waited: Duration) -> Verdict {
        admit(&self.view(), &self.ledger, self.running_reclaim, Demand { class, bytes, waited })
    }

    pub(crate) fn reserve(&mut self) -> &mut PhysicalReserve {
        &mut self.reserve
    }

    /// Notes that some files took `before`, and take `after` now.
    pub(crate) fn account(&mut self, before: Usage, after: Usage) {
        let sum = self.usage + after;
        debug_assert!(
            sum.disk_bytes >= before.disk_bytes && sum.preallocated >= before.preallocated,
            "files free only the bytes that were counted for them"
        );
        self.usage = Usage {
            disk_bytes: sum.disk_bytes.saturating_sub(before.disk_bytes),
            preallocated: sum.preallocated.saturating_sub(before.preallocated),
        };
        self.update_meter();
    }

    /// Notes, beside [`Self::account`], that the files belong to a log which stops before the mark of Reclaim.
    pub(crate) fn note_bounded(&mut self, before: Usage, after: Usage) {
        self.sensor.note_bounded(after.written_bytes() - before.written_bytes());
    }

    pub(crate) fn set_logs(&mut self, logs: usize) {
        self.logs = logs;
    }

    pub(crate) fn appended(&mut self, bytes: u64) {
        self.ledger.commit(bytes);
        self.written_total += bytes;
        self.update_meter();
    }

    fn update_meter(&self) {
        self.meter.set(self.ledger.committed_total(), self.usage.preallocated);
    }

    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    /// Notes that a job will free these bytes.
    pub(crate) fn begin_freeing(&mut self, bytes: u64) {
        self.pending_bytes += bytes;
    }

    /// Notes the end of a job that was to free `bytes`. It has left `passed_on` of them to other jobs.
    pub(crate) fn end_freeing(&mut self, bytes: u64, passed_on: u64) {
        debug_assert!(bytes <= self.pending_bytes, "each job ends once");
        self.pending_bytes = self.pending_bytes.saturating_sub(bytes);
        let to_come = &mut self.running_reclaim.bytes_to_come;
        *to_come = to_come.saturating_sub(bytes.saturating_sub(passed_on));
    }

    /// Producers wait for these bytes instead of being refused.
    pub(crate) fn expect_reclaim(&mut self, bytes_to_come: u64) {
        self.running_reclaim = RunningReclaim { bytes_to_come };
    }

    #[cfg(test)]
    pub(crate) fn bytes_to_come(&self) -> u64 {
        self.running_reclaim.bytes_to_come
    }

    pub(crate) fn count_deletion(&mut self) {
        self.deletions += 1;
    }

    /// Rises with each deletion that has freed space.
    pub(crate) fn deletions(&self) -> u64 {
        self.deletions
    }

    /// True while a drill pretends that space is short.
    pub fn is_drilled(&self) -> bool {
        self.sensor.running().is_some()
    }

    /// True if the free space is below the mark of Reclaim. During a drill, the pretended free space counts.
    pub fn is_short(&self) -> bool {
        self.sensor().is_short()
    }

    /// Time until the next sample: the worse the level, the shorter.
    pub fn next_sample_in(&self) -> Duration {
        self.sensor().next_sample_in()
    }

    pub(crate) fn sampler(&self, disk: &SharedDisk) -> SpaceSampler {
        SpaceSampler::new(SharedDisk::clone(disk), Arc::clone(&self.meter))
    }

    /// Takes a sample during which the volume wrote nothing.
    pub(crate) fn observe(
        &mut self,
        observation: Observation,
        damaged_bytes: u64,
        now: Duration,
    ) -> Vec<Command> {
        if matches!(observation, Observation::Sample(_)) {
            self.meter.outdate_samples();
        }
        self.take_sample(observation, self.own_use(damaged_bytes), self.ledger.committed_total(), now)
    }

    /// True if the volume has learnt something newer than this sample.
    pub(crate) fn is_late(&self, measured: &Measured) -> bool {
        measured.result.is_ok() && self.meter.is_late(measured)
    }

    /// Takes a sample of another thread.
    pub(crate) fn observe_measured(
        &mut self,
        measured: Measured,
        damaged_bytes: u64,
        now: Duration,
    ) -> Vec<Command> {
        let observation = measured.result.map_or_else(Observation::Failed, Observation::Sample);
        let own = self.own_use(damaged_bytes);
        // The preallocation may have changed since the sample was requested. The smaller value is safe: no
        // block then counts both as available in the sample and as unused preallocation.
        let preallocated_unused = own.preallocated_unused.min(measured.preallocated_before);
        let own = OwnUse { preallocated_unused, written_total: measured.committed_before, ..own };
        self.take_sample(observation, own, measured.committed_before, now)
    }

    fn take_sample(
        &mut self,
        observation: Observation,
        own: OwnUse,
        committed: u64,
        now: Duration,
    ) -> Vec<Command> {
        let sampled = matches!(observation, Observation::Sample(_));
        let commands = self.sensor.observe(observation, own, now);
        if sampled {
            self.committed_at_sample = committed;
            self.overhead_at_sample = self.overhead();
            self.refresh_ledger();
        }
        commands
    }

    fn own_use(&self, damaged_bytes: u64) -> OwnUse {
        OwnUse {
            used: self.usage.disk_bytes + self.reserve.bytes() + damaged_bytes,
            preallocated_unused: self.usage.preallocated,
            written_total: self.written_total,
            active_replicas: saturate::<u64>(self.logs),
            reserves: self.disk_reserves,
            reserve_bytes: self.ledger.floor(WriteClass::Produce),
        }
    }

    fn refresh_ledger(&mut self) {
        let facts = self.view().facts;
        self.ledger.observe(facts.free_bytes, facts.scarce, self.committed_at_sample);
    }

    /// Drops the samples that other threads have begun.
    pub(crate) fn outdate_samples(&self) {
        self.meter.outdate_samples();
    }

    /// `repeat` is the operation that a canary must repeat.
    pub(crate) fn operation_failed(
        &mut self,
        error: &DiskError,
        repeat: Repeat,
        now: Duration,
    ) -> Vec<Command> {
        self.unclassified |= matches!(error, DiskError::Denied { .. } | DiskError::Unknown { .. });
        if let DiskError::OutOfSpace { cause, .. } = error {
            self.ledger.met_no_space(*cause);
        }
        self.sensor.operation_failed(error, repeat, now)
    }

    pub(crate) fn operation_worked(&mut self) {
        if std::mem::take(&mut self.unclassified) {
            self.sensor.operation_worked();
        }
    }

    pub(crate) fn canary_done(
        &mut self,
        trial: Canary,
        outcome: &Result<(), DiskError>,
        now: Duration,
    ) -> Vec<Command> {
        let commands = self.sensor.canary_done(trial.attempt, outcome, now);
        if outcome.is_ok() {
            self.refresh_ledger();
        }
        commands
    }

    /// Lowers the mark of ReadOnly for a while, or ends that. Takes effect with the next sample.
    pub fn borrow(&mut self, borrowed: Option<Borrowed>) {
        self.sensor.borrow(borrowed);
    }

    /// Makes the volume behave as if less space were free, for a while, or ends that. Takes effect with the
    /// next sample.
    pub fn drill(&mut self, drill: Option<Drill>) {
        self.sensor.drill(drill);
    }

    /// Changes the configured byte limit. Takes effect with the next sample.
    pub fn set_byte_limit(&mut self, byte_limit: Option<u64>) {
        self.sensor.set_byte_limit(byte_limit);
    }

    pub(crate) fn facts(&self, reclaim_missing_bytes: u64) -> VolumeFacts {
        let (view, sample, trend) = (self.view(), self.sensor.last_sample(), self.sensor.trend());
        VolumeFacts {
            capacity_bytes: view.capacity_bytes,
            free_bytes: view.facts.free_bytes,
            used_bytes: self.usage.disk_bytes.saturating_sub(self.usage.preallocated),
            total_inodes: (sample.total_inodes > 0).then_some(sample.total_inodes),
            free_inodes: view.facts.free_inodes,
            preallocated_bytes: self.usage.preallocated,
            pending_bytes: self.pending_bytes,
            reserve_bytes: self.reserve.bytes(),
            level: view.level,
            cause: match view.cause {
                None | Some(LevelCause::Failure(_)) => None,
                Some(_) => Some(view.disk_cause()),
            },
            failure: match view.cause {
                Some(LevelCause::Failure(cause)) => Some(cause),
                _ => None,
            },
            since: view.since,
            time_to_full: view.facts.time_to_full,
            fill_bytes_per_s: trend.own_rate().saturating_add(trend.foreign_rate()),
            hold_until: view.hold_until,
            unreserved: !self.disk_reserves,
            stale: !view.known,
            drill: self.sensor.running(),
            borrowed: self.sensor.borrowed(),
            reclaim_missing_bytes,
            recovery_missing: (view.level == DiskLevel::ReadOnly)
                .then(|| view.facts.lacking(self.marks(), DiskLevel::ReadOnly)),
            samples_rejected: self.sensor.dropped_samples(),
        }
    }
}
