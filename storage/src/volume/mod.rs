//! One data directory: its logs, its space, its level.
//!
//! A volume has one owner, and its calls block. It reads no clock: `now` is the time since any fixed start,
//! `wall_ms` is cluster time in milliseconds since 1970. Ages are measured by `now`, so a jump of `wall_ms`
//! does not change them.
//!
//! The volume hands out slow work as [jobs](Job). The owner must take them after its calls, run them, and return their
//! results. Some events are not returned by the call that caused them, for example a change of level during an append.
//! They come with the next [`Volume::tick`] or [`Volume::observe`].
//!
//! [`Volume`] is a list of parts, and `api` has the calls that reach them. Each part has private state. It gets the partitions
//! and the shared `Context` as arguments.
//!
//! Start at [`Volume::open`].

mod accounts;
mod api;
mod cleaner;
mod clock_file;
mod cold_reads;
mod context;
mod creation;
mod deletion;
mod driver;
mod flush;
mod handoff;
mod high_watermarks;
mod identity;
mod jobs;
mod kept;
mod logs;
mod metadata_file;
mod open;
mod partitions;
mod recover;
mod registrations;
mod report;
mod reserve;
mod retention;
mod sampler;
mod settings;
mod stores;
mod time;
mod unread;
mod watchlist;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{TopicId, VolumeId};

pub use accounts::SpaceAccounts;
pub use api::offsets::OffsetStoresMut;
pub use api::repairs::{LogRepairs, VolumeScrub};
pub use api::runs::RunNotes;
pub use api::uploads::UploadView;
pub use driver::{Driver, JobOrder};
pub use identity::{VolumeIdentity, begun_volume, change_cluster, is_migrated, read_identity};
pub use jobs::{Finished, Job, JobDone, JobKind, Progress};
pub use logs::changes::LogChange;
pub use logs::page_cache::Backlog;
pub use logs::writes::QueuedResult;
pub use open::{LOCK_FILE, RebuildError, replace_volume};
pub use registrations::RunNonce;
pub use report::{
    DamagedRange, OpenError, OpenReport, ReplicaGuard, ReplicaGuards, TailCut, VolumeEvent, VolumeFacts,
};
pub use retention::preview::{LogLoss, RetentionPreview};
pub use retention::view::RetentionView;
pub use sampler::{Measured, SpaceSampler};
pub use settings::VolumeSettings;
pub use watchlist::{Watchlist, pause_between_walks};

use crate::fs::{DiskError, LockGuard};
use context::{Context, LevelRequest};
use logs::{Logs, give_back, markers, pool, repair, syncs, writes};
use partitions::Partitions;

/// A data directory in use. It can move to another thread but can't be shared: one worker owns it.
pub struct Volume {
    /// Dropped first, because it waits for the jobs that are running.
    cx: Context,
    partitions: Partitions,
    creations: creation::Creations,
    flushes: flush::Flushes,
    cold_reads: cold_reads::ColdReads,
    retention: retention::Retention,
    cleaner: cleaner::Cleaner,
    give_back: give_back::GiveBack,
    page_cache: logs::page_cache::PageCache,
    high_watermarks: high_watermarks::HighWatermarkFile,
    registrations: registrations::Registrations,
    clock: clock_file::ClockFile,
    /// Dropped last, so that the directory stays locked until everything else is gone.
    lock: Arc<dyn LockGuard>,
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volume").field("id", &self.id()).finish_non_exhaustive()
    }
}

/// Upkeep and jobs.
impl Volume {
    /// Does the upkeep that is due: reclaim under pressure; retention in logs that have passed a limit; cleaning; interval
    /// flushes; checkpoints; syncs of sealed segments. The work per call is limited, and the rest waits for
    /// the next call. Returns the events since the last call.
    pub fn tick(&mut self, now: Duration, wall_ms: u64, guards: &ReplicaGuards) -> Vec<VolumeEvent> {
        self.cx.time.set(now, wall_ms);
        self.partitions.renew_watchlist(now);
        self.partitions.logs.look_at_producers(&self.cx);
        if self.cx.space.level() == DiskLevel::Failed {
            self.cx.record_failure();
            return self.take_events();
        }
        self.on_partitions(|partitions, cx| {
            if cx.run.state().failed && !partitions.is_distrusted() {
                cx.run.forget_failure();
            }
            cx.record_run();
            let Partitions { logs, unread, .. } = partitions;
            kept::remove_damaged_files(cx, |log| {
                unread.contains(log) || repair::damaged(logs, log).next().is_some()
            });
        });
        self.call(|volume| volume.retention.evict(&mut volume.partitions.logs, &mut volume.cx));
        if self.retention.is_due(now) {
            self.call(|volume| volume.retention.run(&mut volume.partitions.logs, guards, &mut volume.cx));
        }
        self.retention.check_limits(&mut self.partitions.logs, &self.cx);
        let is_disk_busy = self.page_cache.writes_back(now);
        self.on_partitions(|Partitions { logs, stores, deletions, .. }, cx| {
            deletions.retry(cx);
            markers::read_unknown(logs, cx);
            syncs::flush_intervals(logs, cx);
            syncs::sync_sealed_segments(logs, cx);
            pool::keep_filled(logs, is_disk_busy, cx);
            kept::look_for_removed(cx);
            syncs::write_checkpoints(logs, cx);
            stores.write_checkpoints(cx);
            stores::growth::grow(stores, cx);
            give_back::close_idle_logs(logs, is_disk_busy, cx);
            reserve::refill(cx);
        });
        self.call(|volume| volume.cleaner.go_on(&mut volume.partitions.logs, &mut volume.cx));
        self.take_events()
    }

    /// The logs that ticks look at, and those that have changed.
    pub fn watchlist(&mut self) -> &mut Watchlist {
        self.partitions.logs.watchlist()
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<VolumeEvent> {
        std::mem::take(&mut self.cx.events)
    }

    /// Returns the waiting jobs, in the order in which they should run.
    pub fn take_jobs(&mut self) -> Vec<Job> {
        self.call(|Self { give_back, flushes, page_cache, partitions, cx, .. }| {
            give_back.go_on(&mut partitions.logs, cx);
            writes::begin(&mut partitions.logs, cx);
            flushes.begin(partitions, cx);
            page_cache.begin_write_back(&mut partitions.logs, cx);
        });
        self.cx.jobs.take(&self.cx.disk)
    }

    /// Applies the result of a job.
    pub fn job_done(&mut self, done: JobDone) {
        self.call(|volume| {
            let result = done.finish(volume);
            volume.cx.upkeep_done(result);
            volume.cleaner.go_on(&mut volume.partitions.logs, &mut volume.cx);
        });
    }

    /// Returns the work that has ended since the last call. Call it after [`Volume::job_done`].
    pub fn take_finished(&mut self) -> Vec<Finished> {
        self.cx.jobs.take_finished()
    }

    /// Runs `work`, and then passes on the requests of the disk level. Each call that touches the disk goes through here.
    fn call<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let result = work(self);
        let (logs, cx) = (&mut self.partitions.logs, &mut self.cx);
        while let Some(request) = cx.requests.pop_front() {
            match request {
                LevelRequest::Reclaim(want) => self.retention.press(want, logs, cx),
                LevelRequest::StopReclaim => self.retention.end_pressure(cx),
                LevelRequest::GiveBackPreallocation => self.give_back.begin(logs, cx),
            }
        }
        result
    }

    fn on_partitions<T>(&mut self, work: impl FnOnce(&mut Partitions, &mut Context) -> T) -> T {
        self.call(|volume| work(&mut volume.partitions, &mut volume.cx))
    }

    fn on_logs<T>(&mut self, work: impl FnOnce(&mut Logs, &mut Context) -> T) -> T {
        self.call(|volume| work(&mut volume.partitions.logs, &mut volume.cx))
    }
}

/// The directory as a whole.
impl Volume {
    /// Identity of the directory.
    pub fn id(&self) -> VolumeId {
        self.cx.run.state().identity.volume_id
    }

    /// Equal for two volumes on one mount of one machine. Changes with each boot.
    pub fn filesystem(&self) -> String {
        let mount = self.cx.disk.mount_identity();
        format!("{}/{}/{}", mount.boot_id, mount.mount_id, mount.instance)
    }

    /// The level whose formats the files of this directory may use.
    pub fn feature_level(&self) -> FeatureLevel {
        self.cx.run.feature_level()
    }

    /// Notes that the cluster is at this level. From then on no build of a lower level opens the directory. Durable when
    /// [`Volume::feature_level`] returns the level; needs no space. Ignores lower and unsupported levels.
    ///
    /// # Errors
    /// The error of the disk. The volume stays at its level, and the caller tries again later.
    pub fn raise_feature_level(&mut self, level: FeatureLevel) -> Result<(), DiskError> {
        self.call(|Self { cx, .. }| {
            let raised = cx.run.raise_feature_level(cx.disk.as_ref(), level);
            cx.reported(raised)
        })
    }

    /// So many sizes fit into the slots that exist. Larger slots would need free space.
    pub const SMALLEST_SIZES_MAX: usize = 150;

    /// The sizes that were [stored](Self::store_smallest_sizes), in this run or before.
    pub fn smallest_sizes(&self) -> &BTreeMap<TopicId, u64> {
        self.cx.run.smallest_sizes()
    }

    /// Stores the sizes from which the growth of topics counts. Needs no space, and does nothing without a change.
    ///
    /// # Errors
    /// The error of the disk. A restart may then find the earlier list.
    pub fn store_smallest_sizes(&mut self, sizes: &BTreeMap<TopicId, u64>) -> Result<(), DiskError> {
        if self.smallest_sizes() == sizes {
            return Ok(());
        }
        self.call(|Self { cx, .. }| {
            let stored = cx.run.store_smallest_sizes(cx.disk.as_ref(), sizes);
            cx.reported(stored)
        })
    }

    /// Sets the cluster time: it is `wall_ms` at `now`. From now on ages count by this time, even if it is
    /// far from the time known before. Some records were appended while the time was unknown, or have a time
    /// in the future from a wrong clock. These records count as appended now.
    pub fn synchronise(&mut self, now: Duration, wall_ms: u64) {
        self.cx.time.synchronise(now, wall_ms);
        self.partitions.logs.entries_mut().for_each(|entry| entry.bound_times(wall_ms));
    }

    /// Milliseconds by which the wall clock was ahead of cluster time, as last saved.
    pub fn clock_ahead_ms(&self) -> i64 {
        self.clock.ahead_ms()
    }

    /// The latest cluster time of which the volume has a record: the one that it has saved, or that of an append.
    pub fn reached_ms(&self) -> Option<u64> {
        let appended =
            self.partitions.logs.entries().map(|entry| entry.log().segments().active().last_append_ms);
        appended.filter(|ms| *ms != crate::log::TIME_UNKNOWN).chain(self.registrations.reached_ms()).max()
    }

    /// Saves the cluster time for the next start, once a minute. Needs no space.
    pub fn note_time(&mut self, cluster_ms: u64) {
        self.registrations.note_time(cluster_ms, &mut self.cx.jobs);
    }

    /// Notes that the wall clock is ahead of cluster time by `ahead_ms` at `now`. The value is written only
    /// if it has changed by more than drift.
    pub fn note_clock(&mut self, now: Duration, ahead_ms: i64) {
        self.clock.save(now, ahead_ms, &mut self.cx);
    }
}

#[cfg(test)]
mod tests;
