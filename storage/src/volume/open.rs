//! Opening a volume: lock, identity, logs, space. Needs no space if the directory was opened before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::PartitionId;

use super::ahead::Ahead;
use super::areas::{Areas, open_if_area};
use super::clock_note::ClockNote;
use super::committed::Committed;
use super::errands::Errands;
use super::identity::{IdentityFile, RunState, begun_volume};
use super::page_cache::PageCache;
use super::runs::Runs;
use super::set_aside::KeptRecords;
use super::unread::Unread;
use super::{
    Accounts, DamagedRange, OpenError, OpenReport, TailCut, Time, Volume, VolumeIdentity, VolumeSettings,
};
use crate::fs::{Disk, DiskError, LockGuard, SharedDisk, over_bad_blocks, with_late_renames};
use crate::log::{Aside, Env, PartitionLog, ReadBuffers, TIME_UNKNOWN};
use crate::recovery::{PARTITIONS_DIR, open_log};
use crate::segment::{ReadHandles, recover_ahead};
use crate::space::ledger::default_reserve_bytes;
use crate::space::{OwnUse, PhysicalReserve, RunningReclaim, Sensor, SensorSettings, SpaceLedger};

/// A process that uses the directory holds a lock on this file.
pub const LOCK_FILE: &str = "lock";

impl Volume {
    /// Opens a data directory and recovers all its logs. A fresh directory becomes a volume.
    ///
    /// Logs get default settings, and retention ignores them until [`Volume::configure`]. A caller that does
    /// not know the time yet passes `None`. Nothing is then deleted because of its age before
    /// [`Volume::synchronise`].
    ///
    /// # Errors
    /// See [`OpenError`]. Nothing was changed, except in a fresh directory.
    pub fn open(
        disk: SharedDisk,
        settings: VolumeSettings,
        now: Duration,
        wall_ms: impl Into<Option<u64>>,
    ) -> Result<(Self, OpenReport), OpenError> {
        let disk = with_late_renames(over_bad_blocks(disk));
        let directory = disk.label();
        let failed = |error| OpenError::Disk { directory: directory.clone(), error };
        let lock = disk.lock(LOCK_FILE).map_err(|error| match error {
            DiskError::Locked => OpenError::Locked { directory: directory.clone() },
            other => failed(other),
        })?;
        Self::open_locked(disk, lock.into(), settings, (0, 0), now, wall_ms.into())
    }

    /// Opens a directory that this process has locked. `counted` holds the bytes that this process committed
    /// and wrote before.
    pub(super) fn open_locked(
        disk: SharedDisk,
        lock: Arc<dyn LockGuard>,
        settings: VolumeSettings,
        counted: (u64, u64),
        now: Duration,
        wall_ms: Option<u64>,
    ) -> Result<(Self, OpenReport), OpenError> {
        let directory = disk.label();
        let failed = |error| OpenError::Disk { directory: directory.clone(), error };
        let mut report = OpenReport::default();
        let (identity, before) = own_identity(&disk, &settings, &mut report)?;
        let clock_note = ClockNote::open(disk.as_ref()).map_err(failed)?;
        let runs = Runs::open(disk.as_ref()).map_err(failed)?;
        let was_killed = !report.clean && !report.page_cache_lost;
        let ahead = Ahead::after(recover_ahead(disk.as_ref(), was_killed).map_err(failed)?);
        let kept = KeptRecords::open(disk.as_ref()).map_err(failed)?;
        let aside = Aside::open(disk.as_ref()).map_err(failed)?;
        let sample = disk.space().map_err(failed)?;
        let capacity_bytes =
            settings.byte_limit.map_or(sample.total_bytes, |limit| limit.min(sample.total_bytes));
        let mut handles = ReadHandles::new(settings.read_handles_max);
        let mut env = Env {
            disk: disk.as_ref(),
            handles: &mut handles,
            buffers: &mut ReadBuffers::default(),
            spares: None,
            now,
            wall_ms: wall_ms.unwrap_or(TIME_UNKNOWN),
            capacity_bytes,
            extra_max: 0,
            ahead: None,
            removals: None,
        };
        let mut areas = Areas::new();
        let mut logs = open_logs(&mut env, &settings, &mut areas, &mut report).map_err(failed)?;
        // The old boot id stays in force until every checkpoint contains the findings of this boot.
        let rewritten = !report.page_cache_lost || rewrite_checkpoints(&mut env, &mut logs);
        let reserve_bytes = settings.reserve_bytes.unwrap_or_else(|| default_reserve_bytes(capacity_bytes));
        let reserve = PhysicalReserve::open(disk.as_ref()).map_err(failed)?;
        let accounts = Accounts {
            used_bytes: logs.values().map(PartitionLog::disk_bytes).sum::<u64>()
                + areas.values().map(|entry| entry.area.disk_bytes()).sum::<u64>(),
            preallocated_bytes: logs.values().map(PartitionLog::preallocated).sum(),
            written_total: counted.1,
        };
        let own = OwnUse {
            used: accounts.used_bytes + reserve.bytes() + aside.bytes(),
            preallocated_unused: accounts.preallocated_bytes,
            written_total: counted.1,
            active_replicas: u64::try_from(logs.len()).unwrap_or(u64::MAX),
            reserves: disk.reserves(),
            reserve_bytes,
        };
        let sample = disk.space().map_err(failed)?;
        let sensing = SensorSettings { marks: settings.marks, byte_limit: settings.byte_limit };
        let sensor = Sensor::open(sensing, sample, own, now)
            .map_err(|invalid| OpenError::Marks { directory: directory.clone(), invalid })?;
        if report.device_failed {
            logs.values_mut().for_each(PartitionLog::distrust);
        }
        let unread = Unread::of(&report);
        let failed = logs.values().any(PartitionLog::is_distrusted)
            || areas.values().any(|entry| entry.area.is_distrusted())
            || unread.is_distrusted();
        let loss_untold = report.loss_untold;
        // With the old boot id, the next start still knows that the page cache of the unread logs was lost.
        let mount = if unread.lost_page_cache() { before.mount.clone() } else { disk.mount_identity() };
        let run = RunState { clean: false, failed, loss_untold, mount, ..before };
        let mut volume = Self {
            ledger: SpaceLedger::new(reserve_bytes).after(counted.0),
            clock_note,
            committed: Committed::open(disk.as_ref()),
            runs,
            disk,
            identity,
            run,
            run_noted: false,
            failure_note_at: Duration::ZERO,
            logs: BTreeMap::new(),
            areas,
            unread,
            deleting: BTreeMap::new(),
            handles,
            buffers: ReadBuffers::default(),
            open_logs: 0,
            sensor,
            reserve,
            accounts,
            committed_at_sample: counted.0,
            meter: Arc::default(),
            running_reclaim: RunningReclaim::default(),
            reclaim_wanted: None,
            reclaim_missing_bytes: 0,
            retention: super::limits::Backlog::default(),
            giving_back: Vec::new(),
            unclassified: false,
            time: Time { now, steady: None, retention_at: now },
            uses: 0,
            events: Vec::new(),
            errands: Errands::default(),
            ahead,
            kept,
            aside,
            page_cache: PageCache::after(counted.1),
            flushes: Default::default(),
            creating: Default::default(),
            cold_reads: Default::default(),
            settings,
            lock,
        };
        for (partition, log) in logs {
            volume.insert(partition, log, false);
        }
        volume.partitions().iter().for_each(|partition| volume.restore_high_watermark(partition));
        if let Some(wall_ms) = wall_ms {
            volume.synchronise(now, wall_ms);
        }
        volume.refresh_ledger();
        for (_, error) in &report.failed {
            // If the device fails to read, the volume is Failed from the start. It still serves all data that
            // can be read.
            volume.note_failure(error, 0);
        }
        if rewritten {
            volume.note_run();
        }
        Ok((volume, report))
    }
}

/// Reads the identity of the directory and checks it against the settings. A fresh directory gets its
/// identity here.
fn own_identity(
    disk: &SharedDisk,
    settings: &VolumeSettings,
    report: &mut OpenReport,
) -> Result<(IdentityFile, RunState), OpenError> {
    let failed = |error| OpenError::Disk { directory: disk.label(), error };
    let (mut file, found) = IdentityFile::open(disk.as_ref())?;
    let mount = disk.mount_identity();
    let Some(state) = found else {
        let new = VolumeIdentity {
            cluster_id: settings.cluster_id,
            spu_id: settings.spu_id,
            volume_id: settings.new_volume_id,
        };
        let is_ours =
            |begun: &VolumeIdentity| (begun.cluster_id, begun.spu_id) == (new.cluster_id, new.spu_id);
        // An earlier run may have begun to create this volume, and the cluster may have heard of it.
        let identity = begun_volume(disk.as_ref())?.filter(is_ours).unwrap_or(new);
        let state = make(disk.as_ref(), &mut file, identity, false).map_err(failed)?;
        report.created = true;
        report.clean = true;
        return Ok((file, state));
    };
    let identity = state.identity;
    if identity.cluster_id != settings.cluster_id || identity.spu_id != settings.spu_id {
        return Err(OpenError::ForeignIdentity {
            directory: disk.label(),
            found_cluster: identity.cluster_id,
            found_spu: identity.spu_id,
            volume: identity.volume_id,
        });
    }
    report.clean = state.clean;
    report.device_failed = state.failed;
    // After a failed sync the page cache may show data that never reached the device, and may lose it at any
    // time.
    report.page_cache_lost = state.failed || (!state.clean && !mount.has_cache_of(&state.mount));
    report.loss_untold = report.page_cache_lost || state.loss_untold;
    Ok((file, state))
}

/// Creates a volume in a directory that has no identity. `taken` is true if its cluster already relies on
/// that volume. Durable when this returns.
fn make(
    disk: &dyn Disk,
    file: &mut IdentityFile,
    identity: VolumeIdentity,
    taken: bool,
) -> Result<RunState, DiskError> {
    let mount = disk.mount_identity();
    let feature_level = FeatureLevel::FIRST;
    let state =
        RunState { identity, clean: true, failed: false, loss_untold: false, taken, mount, feature_level };
    disk.create_dir(PARTITIONS_DIR)?;
    file.write(disk, &state)?;
    disk.sync_dir("")?;
    Ok(state)
}

/// Gives an empty directory the identity of a volume whose disk is lost for good. The directory holds no
/// replicas yet. The next [`Volume::open`] opens it as that volume. Durable when this returns.
///
/// # Errors
/// `ForeignIdentity` if the directory already is a volume, even the same one; `Locked`, `BadIdentity`,
/// `Disk`.
pub fn replace_volume(disk: &dyn Disk, identity: VolumeIdentity) -> Result<(), OpenError> {
    let directory = disk.label();
    let failed = |error| OpenError::Disk { directory: directory.clone(), error };
    // Another process may be creating a volume here.
    let _lock = disk.lock(LOCK_FILE).map_err(|error| match error {
        DiskError::Locked => OpenError::Locked { directory: directory.clone() },
        other => failed(other),
    })?;
    let (mut file, found) = IdentityFile::open(disk)?;
    if let Some(RunState { identity: found, .. }) = found {
        return Err(OpenError::ForeignIdentity {
            directory,
            found_cluster: found.cluster_id,
            found_spu: found.spu_id,
            volume: found.volume_id,
        });
    }
    make(disk, &mut file, identity, true).map_err(failed)?;
    Ok(())
}

fn open_logs(
    env: &mut Env<'_>,
    settings: &VolumeSettings,
    areas: &mut Areas,
    report: &mut OpenReport,
) -> Result<BTreeMap<PartitionId, PartitionLog>, DiskError> {
    let mut logs = BTreeMap::new();
    for entry in env.disk.list(PARTITIONS_DIR)? {
        let Some(partition) = entry.name.parse::<PartitionId>().ok().filter(|_| entry.is_dir) else {
            report.unknown_entries += 1;
            continue;
        };
        if let Some(log) = open_one(env, partition, settings.producers_max, areas, report) {
            logs.insert(partition, log);
        }
    }
    Ok(logs)
}

/// Opens one log, or adds an offsets area to `areas`. The findings and errors are added to the report.
pub(super) fn open_one(
    env: &mut Env<'_>,
    partition: PartitionId,
    producers_max: usize,
    areas: &mut Areas,
    report: &mut OpenReport,
) -> Option<PartitionLog> {
    if open_if_area(env.disk, partition, areas, report).is_some() {
        return None;
    }
    match open_log(env, partition, producers_max, report.page_cache_lost) {
        Ok(None) => None,
        Ok(Some(opened)) => {
            report.unknown_entries += opened.unknown_entries;
            let log_end = opened.log.log_end();
            if opened.cut_bytes > 0 {
                report.cut.push(TailCut { partition, log_end, bytes: opened.cut_bytes });
            }
            if opened.lost_end {
                report.lost_ends.push(partition);
            }
            let ranges = opened.damaged.into_iter();
            report.damaged.extend(ranges.map(|(from, to)| DamagedRange { partition, from, to }));
            Some(opened.log)
        }
        Err(error) => {
            report.failed.push((partition, error));
            None
        }
    }
}

fn rewrite_checkpoints(env: &mut Env<'_>, logs: &mut BTreeMap<PartitionId, PartitionLog>) -> bool {
    logs.values_mut().map(|log| log.checkpoint(env)).all(|result| result.is_ok())
}
