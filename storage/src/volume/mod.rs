//! One data directory: its logs, its space, its level.
//!
//! A volume has one owner, and its calls block. It reads no clock: `now` is the time since any fixed start,
//! `wall_ms` is cluster time in milliseconds since 1970. Ages are measured by `now`, so a jump of `wall_ms`
//! does not change them.
//!
//! Some results are not returned by the call that caused them, for example a change of level during an
//! append. They come with the next [`Volume::tick`] or [`Volume::observe`].
//!
//! Start at [`Volume::open`].

mod ahead;
mod area_growth;
mod area_rework;
mod areas;
mod clock_note;
mod cold;
mod committed;
mod create;
mod errands;
mod flush;
mod give_back;
mod identity;
mod level;
mod limits;
mod mend;
mod note;
mod open;
mod page_cache;
mod prepare;
mod rebuild;
mod reclaim;
mod report;
mod rework;
mod runs;
mod sampler;
mod scrub;
mod set_aside;
mod settings;
mod unread;
mod upkeep;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, VolumeId};
use plimsoll_proto::steady::Steady;

pub use errands::{Errand, ErrandDone, ErrandKind, Finished};
pub use identity::{VolumeIdentity, begun_volume, change_cluster, read_identity};
pub use open::{LOCK_FILE, replace_volume};
pub use page_cache::Backlog;
pub use rebuild::RebuildError;
pub use report::{
    DamagedRange, OpenError, OpenReport, ReplicaGuard, ReplicaGuards, TailCut, VolumeEvent, VolumeFacts,
};
pub use rework::Rework;
pub use runs::RunNonce;
pub use sampler::{Measured, SpaceSampler};
pub use settings::VolumeSettings;

use crate::fs::{DiskError, LockGuard, SharedDisk};
use crate::log::{
    AppendError, Aside, CheckpointFile, Env, LogSettings, LogView, PartitionLog, ReadBuffers, ReadError,
    TIME_UNKNOWN,
};
use crate::segment::ReadHandles;
use crate::space::{PhysicalReserve, Repeat, RunningReclaim, Sensor, SpaceLedger};
use identity::{IdentityFile, RunState};

/// A data directory in use. It can move to another thread but can't be shared: one worker owns it.
pub struct Volume {
    disk: SharedDisk,
    settings: VolumeSettings,
    identity: IdentityFile,
    run: RunState,
    runs: runs::Runs,
    /// True if the identity file says that this run is under way. Logs are not written before that.
    run_noted: bool,
    /// The device refused the note that it failed; the volume tries again at this time.
    failure_note_at: Duration,
    logs: BTreeMap<PartitionId, Entry>,
    /// Logs of consumer offsets.
    areas: areas::Areas,
    unread: unread::Unread,
    /// Logs whose deletion has begun.
    deleting: BTreeMap<PartitionId, Deleting>,
    handles: ReadHandles,
    buffers: ReadBuffers,
    /// Logs with an open file for appending.
    open_logs: usize,
    sensor: Sensor,
    ledger: SpaceLedger,
    reserve: PhysicalReserve,
    accounts: Accounts,
    /// Value of [`SpaceLedger::committed_total`] just before the last sample was requested.
    committed_at_sample: u64,
    meter: Arc<sampler::Meter>,
    running_reclaim: RunningReclaim,
    reclaim_wanted: Option<reclaim::Wanted>,
    reclaim_missing_bytes: u64,
    retention: limits::Backlog,
    /// Logs that still have to free their unused blocks.
    giving_back: Vec<PartitionId>,
    unclassified: bool,
    time: Time,
    clock_note: clock_note::ClockNote,
    committed: committed::Committed,
    uses: u64,
    events: Vec<VolumeEvent>,
    errands: errands::Errands,
    ahead: ahead::Ahead,
    aside: Aside,
    kept: set_aside::KeptRecords,
    page_cache: page_cache::PageCache,
    flushes: flush::Flushes,
    creating: create::Creating,
    cold_reads: cold::ColdReads,
    /// Dropped last, so that the directory stays locked until everything else is gone.
    lock: Arc<dyn LockGuard>,
}

/// A log that is being deleted.
struct Deleting {
    /// Bytes that its files occupy.
    bytes: u64,
    /// Set while another thread removes the files.
    removed_by: Option<CheckpointFile>,
}

/// A log and the state of its upkeep.
struct Entry {
    log: PartitionLog,
    /// True once the log has got its settings. Before that, retention ignores it.
    configured: bool,
    /// Value of the volume's use counter at the last use of this log.
    used: u64,
    /// Time of the last append.
    appended_at: Duration,
    /// Time of the first append that no sync covers.
    unsynced_since: Option<Duration>,
    checkpoint_at: Duration,
    /// Bytes that were appended since upkeep last began a checkpoint.
    since_checkpoint_bytes: u64,
    /// Number of the errand that is in flight for this log.
    errand: Option<u64>,
    /// Number of removals, and of searches for a cut, that are in flight.
    removing: usize,
    /// The work that an errand has done for the next append.
    prepared: Option<prepare::Preparation>,
    /// Set while an errand has the log. `log` is then a copy of its former state, and must not be changed.
    away: Option<rework::Away>,
}

/// Totals over all logs, updated with each change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Accounts {
    used_bytes: u64,
    preallocated_bytes: u64,
    written_total: u64,
}

/// The last known times, and the time at which retention is due.
#[derive(Clone, Copy, Debug)]
struct Time {
    now: Duration,
    /// Cluster time. `None` until it is known; nothing is deleted because of its age until then.
    steady: Option<Steady>,
    retention_at: Duration,
}

impl Time {
    fn ms(&self) -> u64 {
        self.steady.map_or(TIME_UNKNOWN, |steady| steady.ms_at(self.now))
    }
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volume")
            .field("id", &self.id())
            .field("logs", &self.logs.len())
            .finish_non_exhaustive()
    }
}

impl Volume {
    /// Identity of the directory.
    pub fn id(&self) -> VolumeId {
        self.run.identity.volume_id
    }

    /// Equal for two volumes on one mount of one machine. Changes with each boot.
    pub fn filesystem(&self) -> String {
        let mount = self.disk.mount_identity();
        format!("{}/{}/{}", mount.boot_id, mount.mount_id, mount.instance)
    }

    /// All partitions. Offsets areas come last.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.logs.keys().chain(self.areas.keys()).copied().collect()
    }

    /// State of a log.
    pub fn log(&self, partition: &PartitionId) -> Option<LogView> {
        let area = || self.areas.get(partition).map(|entry| entry.area.view());
        self.logs.get(partition).map(|entry| entry.log.view()).or_else(area)
    }

    /// Gives a log its settings. In each run, retention ignores a log until this was called.
    pub fn configure(&mut self, partition: &PartitionId, settings: LogSettings) {
        if let Some(entry) = self.logs.get_mut(partition) {
            entry.log.configure(settings);
            entry.configured = true;
        } else if let Some((entry, bytes)) = self.areas.get_mut(partition).zip(settings.offsets_area_bytes) {
            entry.area.configure(bytes);
        }
        self.check_limits_of(partition);
    }

    /// Reads whole batches, beginning with the batch that contains `from`. So the first batch may begin
    /// before `from`. No batch ends beyond `limit`. Returns at most `max_bytes`, or one batch if that is
    /// larger. Empty if `from` is at the limit.
    ///
    /// # Errors
    /// `OffsetTrimmed` contains the next offset that is in the log.
    pub fn read(
        &mut self,
        partition: &PartitionId,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        if let Some(entry) = self.area_mut(partition) {
            let result = entry.area.read(from, limit, max_bytes);
            self.note_read(partition, &result);
            return result;
        }
        let found = self.with_log(partition, |log, env| log.read(env, from, limit, max_bytes));
        let result = found.unwrap_or(Err(ReadError::NotFound));
        self.note_read(partition, &result);
        result
    }

    /// Cluster time from which the age counts of the batches that a read at `from` returns. Another copy takes it with
    /// them, as [`crate::log::Copied`]. `None` if it is not known.
    pub fn appended_ms(&self, partition: &PartitionId, from: Offset) -> Option<u64> {
        self.logs.get(partition)?.log.appended_ms(from)
    }

    /// First offset with a timestamp of at least `timestamp_ms`. `None` if all timestamps are earlier.
    ///
    /// # Errors
    /// As [`Volume::read`].
    pub fn offset_at(
        &mut self,
        partition: &PartitionId,
        timestamp_ms: i64,
    ) -> Result<Option<Offset>, ReadError> {
        let found = self.with_log(partition, |log, env| log.offset_at(env, timestamp_ms));
        let result = found.unwrap_or(Err(ReadError::NotFound));
        self.note_read(partition, &result);
        result
    }

    fn note_read<T>(&mut self, partition: &PartitionId, result: &Result<T, ReadError>) {
        match result {
            Err(ReadError::Damaged { from, to }) => {
                let range = DamagedRange { partition: *partition, from: *from, to: *to };
                if !self.events.contains(&VolumeEvent::Damaged(range)) {
                    self.events.push(VolumeEvent::Damaged(range));
                }
            }
            Err(ReadError::Disk(error)) => self.note_failure(&error.clone(), 0),
            Ok(_)
            | Err(
                ReadError::OffsetTrimmed { .. }
                | ReadError::OffsetNotAvailable { .. }
                | ReadError::Lost { .. }
                | ReadError::NotFound,
            ) => {}
        }
    }

    /// Returns the greatest leader epoch at or below `epoch`, and the offset behind its last record. This
    /// serves to find the offset at which two logs diverge. `None` if `epoch` is newer than all epochs, or
    /// older than all remembered ones.
    pub fn epoch_end(&self, partition: &PartitionId, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        if let Some(entry) = self.areas.get(partition) {
            return entry.area.epoch_end(epoch);
        }
        self.logs.get(partition)?.log.epoch_end(epoch)
    }

    /// Notes that `epoch` writes from `start` on, which must be the log end. A new leader does this before
    /// its first batch. The note is durable with the next checkpoint, or with that batch.
    ///
    /// # Errors
    /// `StaleEpoch`; `NotContiguous` if `start` is not the log end; `NotFound`.
    pub fn note_epoch(
        &mut self,
        partition: &PartitionId,
        epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<(), AppendError> {
        if let Some(entry) = self.area_mut(partition) {
            return match entry.area.log_end() {
                log_end if log_end == start => entry.area.note_epoch(epoch),
                log_end => Err(AppendError::NotContiguous { found: start, log_end }),
            };
        }
        self.finish_rework(partition);
        let log = &mut self.logs.get_mut(partition).ok_or(AppendError::NotFound)?.log;
        if start != log.log_end() {
            return Err(AppendError::NotContiguous { found: start, log_end: log.log_end() });
        }
        log.note_epoch(epoch)
    }

    /// Moves the high watermark forward, at most to the log end; never back.
    pub fn set_high_watermark(&mut self, partition: &PartitionId, high_watermark: Offset) {
        if let Some(entry) = self.logs.get_mut(partition) {
            entry.log.set_high_watermark(high_watermark);
            if let Some(away) = &mut entry.away {
                away.high_watermark = away.high_watermark.max(high_watermark);
            }
            self.check_limits_of(partition);
        } else if let Some(entry) = self.areas.get_mut(partition) {
            entry.area.set_high_watermark(high_watermark);
            if let Some(away) = &mut entry.away {
                away.high_watermark = away.high_watermark.max(high_watermark);
            }
        }
    }

    /// Syncs everything that is written to a log and returns the durable end. For a group commit, append
    /// several times, then sync once.
    ///
    /// # Errors
    /// `VolumeFailed` is final: records at or above `durable_end` no longer count.
    pub fn sync(&mut self, partition: &PartitionId) -> Result<Offset, DiskError> {
        if let Some(synced) = self.sync_area(partition) {
            return synced;
        }
        let missing = DiskError::NotFound { operation: "sync" };
        let result = self.with_log(partition, |log, env| log.sync(env)).unwrap_or(Err(missing));
        match &result {
            Ok(_) => {
                if let Some(entry) = self.logs.get_mut(partition) {
                    entry.unsynced_since = None;
                }
            }
            Err(error) => self.note_failure(error, 0),
        }
        result
    }

    /// Runs `work` on a log and updates the accounts.
    fn with_log<T>(
        &mut self,
        partition: &PartitionId,
        work: impl FnOnce(&mut PartitionLog, &mut Env<'_>) -> T,
    ) -> Option<T> {
        self.finish_rework(partition);
        let extra_max = self.extra_max();
        let capacity_bytes = self.sensor.marks().shape().capacity_bytes;
        let entry = self.logs.get_mut(partition)?;
        self.uses += 1;
        entry.used = self.uses;
        // A segment that was created in advance belongs to the log as soon as the log uses it.
        let ahead = self.ahead.bytes();
        let before = (entry.log.disk_bytes() + ahead, entry.log.preallocated() + ahead);
        let (was_open, removals) = (entry.log.is_open(), self.errands.removals.len());
        let mut env = Env {
            disk: self.disk.as_ref(),
            handles: &mut self.handles,
            buffers: &mut self.buffers,
            spares: self.reserve.spares(),
            now: self.time.now,
            wall_ms: self.time.ms(),
            capacity_bytes,
            extra_max,
            ahead: Some(&mut self.ahead.segments),
            removals: self.errands.wanted.then_some(&mut self.errands.removals),
        };
        let result = work(&mut entry.log, &mut env);
        let ahead = self.ahead.bytes();
        let after = (entry.log.disk_bytes() + ahead, entry.log.preallocated() + ahead);
        let is_open = entry.log.is_open();
        entry.removing += self.errands.removals.len() - removals;
        self.accounts.used_bytes = (self.accounts.used_bytes + after.0).saturating_sub(before.0);
        self.accounts.preallocated_bytes =
            (self.accounts.preallocated_bytes + after.1).saturating_sub(before.1);
        self.meter.set(self.ledger.committed_total(), self.accounts.preallocated_bytes);
        self.open_logs = self.open_logs + usize::from(is_open) - usize::from(was_open);
        self.bound_open_logs(partition);
        Some(result)
    }

    /// Bytes that the next preallocation may take beyond its need. All unused preallocation together stays
    /// below an eighth of the free space. From level Throttle on, nothing extra is allowed.
    fn extra_max(&self) -> u64 {
        let view = self.sensor.view();
        if view.level >= DiskLevel::Throttle || !view.known {
            return 0;
        }
        (view.facts.free_bytes / 8).saturating_sub(self.accounts.preallocated_bytes)
    }

    /// Reports a failed operation to the level machine. A canary would allocate `needed` bytes.
    fn note_failure(&mut self, error: &DiskError, needed: u64) {
        self.note_failure_of(error, Repeat::Allocate { bytes: needed });
    }

    /// Like [`Self::note_failure`], with the operation that a canary must repeat.
    fn note_failure_of(&mut self, error: &DiskError, repeat: Repeat) {
        self.unclassified |= matches!(error, DiskError::Unknown { .. });
        if let DiskError::OutOfSpace { cause, .. } = error {
            self.ledger.met_no_space(*cause);
        }
        let commands = self.sensor.operation_failed(error, repeat, self.time.now);
        self.obey(commands);
    }

    fn note_success(&mut self) {
        if std::mem::take(&mut self.unclassified) {
            self.sensor.operation_worked();
        }
    }
}

#[cfg(test)]
mod tests;
