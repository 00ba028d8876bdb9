//! Opens, rebuilds and closes a volume. None of this needs space if the directory was opened before.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::feature::FeatureLevel;

use super::accounts::{FoundFiles, SpaceAccounts, Totals, Usage, capacity_bytes};
use super::cleaner::Cleaner;
use super::clock_file::ClockFile;
use super::context::Context;
use super::high_watermarks::HighWatermarkFile;
use super::identity::{IdentityFile, RunRecord, RunState, begun_volume};
use super::jobs::JobQueue;
use super::kept::KeptFiles;
use super::logs::page_cache::PageCache;
use super::logs::pool::SegmentPool;
use super::logs::{Detached, Logs, usage_of};
use super::partitions::Partitions;
use super::recover::{AllRecovered, recover_all};
use super::registrations::Registrations;
use super::retention::Retention;
use super::time::Time;
use super::unread::Unread;
use super::{OpenError, OpenReport, Volume, VolumeIdentity, VolumeSettings};
use crate::fs::{Disk, DiskError, LockGuard, SharedDisk, over_bad_blocks, unless_full, with_late_renames};
use crate::log::{PartitionLog, TIME_UNKNOWN};
use crate::recovery::PARTITIONS_DIR;
use crate::segment::recover_pool;
use crate::space::{Canary, PhysicalReserve, Repeat, canary};

/// A process that uses the directory holds a lock on this file.
pub const LOCK_FILE: &str = "lock";
/// The trial write of a rebuild.
const TRIAL: Repeat = Repeat::Allocate { bytes: 64 * 1024 };

/// Reason why a failed volume stays failed. The volume is unchanged, and the caller may try again later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// The directory no longer exists, or its disk does not report its space.
    #[error("the data directory is missing: {0}")]
    Gone(DiskError),
    /// The device refuses the note that it failed. Without the note, a later crash would look as if nothing
    /// had been lost.
    #[error("the disk can't store the information that it failed")]
    NotNoted,
    /// The trial write failed.
    #[error("a test write failed: {0}")]
    Trial(DiskError),
    /// The directory can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
}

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
        let lock = lock(disk.as_ref())?;
        Self::open_locked((disk, lock.into()), settings, Totals::default(), now, wall_ms.into())
    }

    fn open_locked(
        (disk, lock): (SharedDisk, Arc<dyn LockGuard>),
        settings: VolumeSettings,
        totals: Totals,
        now: Duration,
        wall_ms: Option<u64>,
    ) -> Result<(Self, OpenReport), OpenError> {
        let directory = disk.label();
        let failed = |error| OpenError::Disk { directory: directory.clone(), error };
        let mut report = OpenReport::default();
        let (file, before) = own_identity(&disk, &settings, &mut report)?;
        let clock = ClockFile::open(disk.as_ref()).map_err(failed)?;
        let registrations = Registrations::open(disk.as_ref()).map_err(failed)?;
        // Also after a failure of the device: recovery checks such a segment like all others that no sync covers.
        let was_killed = !before.clean && disk.mount_identity().has_cache_of(&before.mount);
        let pool = SegmentPool::after(recover_pool(disk.as_ref(), was_killed).map_err(failed)?);
        let kept = KeptFiles::open(disk.as_ref()).map_err(failed)?;
        let (recovered, is_recorded) =
            recover(disk.as_ref(), &settings, (now, wall_ms), &mut report).map_err(failed)?;
        let found = FoundFiles {
            usage: usage(&recovered),
            logs: recovered.logs.len(),
            damaged_bytes: kept.damaged_bytes(),
            reserve: PhysicalReserve::open(disk.as_ref()).map_err(failed)?,
        };
        let space = SpaceAccounts::open(
            disk.as_ref(),
            &settings,
            (found, disk.space().map_err(failed)?),
            totals,
            now,
        )
        .map_err(|invalid| OpenError::Marks { directory: directory.clone(), invalid })?;
        let unread = Unread::of(&report);
        let run = RunRecord::begin(file, new_run(before, disk.as_ref(), (&recovered, &unread), &report));
        let logs = Logs::new(settings.read_handles_max, pool);
        let mut volume = Self {
            partitions: Partitions {
                logs,
                stores: Default::default(),
                unread,
                deletions: Default::default(),
            },
            creations: Default::default(),
            flushes: Default::default(),
            cold_reads: Default::default(),
            retention: Retention::new(now),
            cleaner: Cleaner::new(),
            give_back: Default::default(),
            page_cache: PageCache::after(space.written_total()),
            high_watermarks: HighWatermarkFile::open(disk.as_ref()),
            registrations,
            clock,
            lock,
            cx: Context {
                disk,
                settings,
                time: Time::at(now),
                space,
                run,
                kept,
                jobs: JobQueue::new(),
                events: Vec::new(),
                requests: VecDeque::new(),
            },
        };
        volume.adopt(recovered, wall_ms);
        volume.call(|Self { cx, .. }| {
            // If the device fails to read, the volume is Failed from the start. It still serves all data that can be read.
            report.failed.iter().for_each(|(_, error)| cx.failed(error));
            if is_recorded {
                cx.record_run();
            }
        });
        Ok((volume, report))
    }

    fn adopt(&mut self, recovered: AllRecovered, wall_ms: Option<u64>) {
        let Self { partitions, cx, high_watermarks, .. } = self;
        recovered.logs.into_iter().for_each(|(id, log)| partitions.logs.insert(id, log, cx));
        recovered
            .stores
            .into_iter()
            .for_each(|(id, store)| partitions.stores.insert(id, store, Duration::ZERO));
        partitions.ids().iter().for_each(|partition| high_watermarks.restore(partition, partitions));
        if let Some(wall_ms) = wall_ms {
            self.synchronise(self.cx.time.now(), wall_ms);
        }
    }

    /// Brings a failed volume back within the running process, just as a restart would. Blocks like [`Volume::open`].
    ///
    /// A failed sync is final for the data that was written, but the device may still work. The volume first records the
    /// failure on the device itself, then syncs a trial write and reads it back. If both succeed, it opens the directory
    /// again as after a power loss: data that no sync covers no longer counts.
    ///
    /// The logs then have default settings, and retention ignores them until [`Volume::configure`]. `loss_untold` in the
    /// report means that no replica of this volume may be trusted to hold the records that it acknowledged. Call this only
    /// after the cluster has committed that the volume failed, so that nobody relies on its replicas. No job may be in flight.
    ///
    /// # Errors
    /// [`RebuildError`]: the volume stays failed. Even after `Ok` the volume may be failed again, if a log
    /// can't be read.
    ///
    /// # Panics
    /// If the volume has not failed.
    pub fn rebuild(
        &mut self,
        now: Duration,
        wall_ms: impl Into<Option<u64>>,
    ) -> Result<OpenReport, RebuildError> {
        self.finish_queues();
        let Context { disk, settings, time, space, run, events, .. } = &mut self.cx;
        assert_eq!(space.level(), DiskLevel::Failed, "only a failed volume is rebuilt");
        time.set_now(now);
        disk.space().map_err(RebuildError::Gone)?;
        run.end_pause();
        if !run.write_failure(disk.as_ref(), now, settings.checkpoint_interval) {
            return Err(RebuildError::NotNoted);
        }
        canary::run(disk.as_ref(), Canary { attempt: 0, repeat: TRIAL }).map_err(RebuildError::Trial)?;
        let locked = (Arc::clone(disk), Arc::clone(&self.lock));
        let (mut fresh, report) =
            Self::open_locked(locked, settings.clone(), space.totals(), now, wall_ms.into())?;
        fresh.cx.events.splice(..0, events.drain(..));
        fresh.partitions.logs.writes.results = std::mem::take(&mut self.partitions.logs.writes.results);
        *self = fresh;
        Ok(report)
    }

    /// Syncs and checkpoints everything, and marks the run as ended in order. Needs space only if a new
    /// segment still waits for its name. The mark is left out if the page cache was lost and some logs could not
    /// be checked for that.
    ///
    /// # Errors
    /// The first failure. The run is not marked then, and the next open recovers as after a crash.
    pub fn close(mut self, wall_ms: u64) -> Result<(), DiskError> {
        let Self { partitions: Partitions { logs, stores, unread, .. }, cx, .. } = &mut self;
        cx.time.set(cx.time.now(), wall_ms);
        for partition in logs.iter().map(|(partition, _)| *partition).collect::<Vec<_>>() {
            logs.change(&partition, cx, "close", |log, env| {
                // Cutting zeroes the rest of the last block. Where a copy shares that block (XFS), this needs a new block.
                unless_full(log.give_back(env))?;
                log.sync(env)?;
                if log.is_changed() { log.checkpoint(env) } else { Ok(()) }
            })?;
        }
        stores.close(cx)?;
        cx.run.end(cx.disk.as_ref(), !unread.lost_page_cache(), unread.is_distrusted())
    }
}

fn lock(disk: &dyn Disk) -> Result<Box<dyn LockGuard>, OpenError> {
    disk.lock(LOCK_FILE).map_err(|error| match error {
        DiskError::Locked => OpenError::Locked { directory: disk.label() },
        error => OpenError::Disk { directory: disk.label(), error },
    })
}

/// Opens all partitions. Also returns whether every checkpoint contains the findings of this boot. Until then the old boot id
/// stays in force.
fn recover(
    disk: &dyn Disk,
    settings: &VolumeSettings,
    (now, wall_ms): (Duration, Option<u64>),
    report: &mut OpenReport,
) -> Result<(AllRecovered, bool), DiskError> {
    let capacity_bytes = capacity_bytes(settings, &disk.space()?);
    Detached { now, wall_ms: wall_ms.unwrap_or(TIME_UNKNOWN), capacity_bytes }.without_removals(disk, |env| {
        let mut recovered = recover_all(env, settings, report)?;
        let is_recorded =
            !report.page_cache_lost || recovered.logs.values_mut().all(|log| log.checkpoint(env).is_ok());
        if report.device_failed {
            recovered.logs.values_mut().for_each(PartitionLog::distrust);
        }
        Ok((recovered, is_recorded))
    })
}

fn usage(recovered: &AllRecovered) -> Usage {
    let of_stores = recovered.stores.values().map(|store| Usage::written(store.disk_bytes()));
    recovered.logs.values().map(usage_of).chain(of_stores).fold(Usage::NONE, |sum, one| sum + one)
}

fn new_run(
    before: RunState,
    disk: &dyn Disk,
    (recovered, unread): (&AllRecovered, &Unread),
    report: &OpenReport,
) -> RunState {
    let failed = recovered.logs.values().any(PartitionLog::is_distrusted)
        || recovered.stores.values().any(|store| store.is_distrusted())
        || unread.is_distrusted();
    // With the old boot id, the next start still knows that the page cache of the unread logs was lost.
    let mount = if unread.lost_page_cache() { before.mount.clone() } else { disk.mount_identity() };
    let feature_level = before.feature_level.max(FeatureLevel::OLDEST);
    RunState { clean: false, failed, loss_untold: report.loss_untold, mount, feature_level, ..before }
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
    let feature_level = FeatureLevel::OLDEST;
    let state = RunState {
        identity,
        clean: true,
        failed: false,
        loss_untold: false,
        taken,
        mount,
        feature_level,
        smallest_sizes: Default::default(),
    };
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
    let _lock = lock(disk)?;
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
