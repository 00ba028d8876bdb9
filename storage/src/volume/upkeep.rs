//! Regular upkeep of a volume, done in each tick, and closing a volume.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::PartitionId;

use super::errands::Work;
use super::rework::Step;
use super::{Deleting, Entry, ReplicaGuards, Volume, VolumeEvent};
use crate::fs::DiskError;
use crate::log::{Env, FlushPolicy, PartitionLog};

/// Number of checkpoints written in one turn. Each needs one sync.
const CHECKPOINTS_A_TURN: usize = 8;
/// If nothing is appended for this long, a log keeps no preallocation and no open file.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// While preallocation may take this much more, nobody misses the blocks of idle logs.
const AMPLE_BYTES: u64 = 512 << 20;

type LogWork = fn(&mut PartitionLog, &mut Env<'_>) -> Result<(), DiskError>;

impl Volume {
    /// Does the upkeep that is due: reclaim under pressure; retention in logs that have passed a limit; interval
    /// flushes; checkpoints; syncs of sealed segments. The work per call is limited, and the rest waits for
    /// the next call. Returns the events since the last call.
    pub fn tick(&mut self, now: Duration, wall_ms: u64, guards: &ReplicaGuards) -> Vec<VolumeEvent> {
        self.set_time(now, wall_ms);
        if self.sensor.view().level == DiskLevel::Failed {
            self.note_device_failed();
            return self.take_events();
        }
        self.forget_device_failed();
        if !self.run_noted {
            self.note_run();
        }
        self.clear_aside();
        if self.reclaims_at(now) {
            self.run_reclaim(guards);
        }
        self.check_limits();
        self.finish_deletions();
        self.flush_intervals();
        self.sync_segments();
        if self.errands.wanted {
            self.keep_ahead();
            self.look_for_removed();
        }
        self.write_checkpoints();
        self.checkpoint_areas();
        self.grow_areas();
        self.settle_idle();
        if self.sensor.view().level == DiskLevel::Normal && !self.reserve.is_complete() {
            self.refill_reserve();
        }
        self.take_events()
    }

    fn refill_reserve(&mut self) {
        if self.errands.wanted {
            self.errands.waiting.extend(self.reserve.lend().map(Work::Refill));
        } else if let Err(error) = self.reserve.replenish(self.disk.as_ref()) {
            self.note_failure(&error, 0);
        }
    }

    /// True if a tick at `now` deletes records. Only then does the tick need its guards.
    pub fn reclaims_at(&self, now: Duration) -> bool {
        self.reclaim_wanted.is_some() || self.retention.is_due() || now >= self.time.retention_at
    }

    fn finish_deletions(&mut self) {
        let ours = |deleting: &Deleting| deleting.removed_by.is_none();
        let begun: Vec<PartitionId> =
            self.deleting.iter().filter(|(_, deleting)| ours(deleting)).map(|(id, _)| *id).collect();
        for partition in begun {
            if self.finish_deletion(&partition).is_err() {
                return;
            }
        }
    }

    fn flush_intervals(&mut self) {
        let now = self.time.now;
        let due = |entry: &Entry| match entry.log.settings().flush {
            FlushPolicy::Interval(interval) => {
                !entry.is_busy()
                    && entry.unsynced_since.is_some_and(|since| now.saturating_sub(since) >= interval)
            }
            FlushPolicy::Os | FlushPolicy::Ack => false,
        };
        for partition in self.select(usize::MAX, due) {
            if self.sync_elsewhere(&partition, true) {
                // Records that are appended from now on begin a new interval.
                self.logs.entry(partition).and_modify(|entry| entry.unsynced_since = None);
            } else if self.sync(&partition).is_err() {
                return;
            }
        }
    }

    /// Lets another thread sync sealed segments one by one. So the scan after a power loss is never long, and
    /// the disk writes steadily. A segment is not synced at once, so that a short burst of appends does not
    /// have to wait for the disk.
    fn sync_segments(&mut self) {
        if !self.errands.wanted {
            return;
        }
        let wait_ms = u64::try_from(self.settings.checkpoint_interval.as_millis()).unwrap_or(u64::MAX);
        let before_ms = self.time.ms().saturating_sub(wait_ms);
        let due = |entry: &Entry| !entry.is_busy() && entry.log.has_unsynced_segment(before_ms);
        for partition in self.select(CHECKPOINTS_A_TURN, due) {
            self.sync_elsewhere(&partition, false);
        }
    }

    fn write_checkpoints(&mut self) {
        let (now, bytes) = (self.time.now, self.settings.checkpoint_bytes);
        let due = |entry: &Entry| {
            (entry.checkpoint_at <= now || entry.since_checkpoint_bytes >= bytes)
                && entry.log.is_changed()
                && !entry.is_busy()
                && !entry.is_locked()
        };
        for partition in self.select(CHECKPOINTS_A_TURN, due) {
            let interval = self.settings.checkpoint_interval;
            if let Some(entry) = self.logs.get_mut(&partition) {
                (entry.checkpoint_at, entry.since_checkpoint_bytes) = (now + interval, 0);
            }
            if self.checkpoint_elsewhere(&partition) {
                continue;
            }
            // Sealed segments become durable one by one, so that the scan after a power loss is never long.
            if !self.work(&partition, |log, env| log.sync_one_sealed(env).map(drop))
                || !self.work(&partition, PartitionLog::checkpoint)
            {
                return;
            }
        }
    }

    fn settle_idle(&mut self) {
        // Freeing blocks waits for the writes of other logs.
        if (self.writes_back() && self.extra_max() >= AMPLE_BYTES) || self.errands.resting > 0 {
            return;
        }
        let now = self.time.now;
        // Blocks that are left over in sealed segments must not use up the allowance for preallocation.
        let is_used_up = self.extra_max() < self.accounts.preallocated_bytes;
        let idle = |entry: &Entry| {
            let is_idle = now.saturating_sub(entry.appended_at) >= IDLE_AFTER;
            (is_idle && (entry.log.preallocated() > 0 || entry.log.is_open()))
                || (is_used_up && entry.log.has_blocks_left_over())
        };
        for partition in self.select(CHECKPOINTS_A_TURN, idle) {
            if self.reworks_elsewhere(&partition) {
                self.begin_rework(&partition, Step::Rest);
            } else if !self.work(&partition, PartitionLog::rest) {
                return;
            }
        }
    }

    fn select(&self, most: usize, due: impl Fn(&Entry) -> bool) -> Vec<PartitionId> {
        self.logs
            .iter()
            .filter(|(_, entry)| entry.away.is_none() && due(entry))
            .map(|(partition, _)| *partition)
            .take(most)
            .collect()
    }

    /// Does `work` on a log. Returns true if upkeep may continue. If there is no space, upkeep just waits;
    /// the disk level decides about everything else.
    fn work(&mut self, partition: &PartitionId, work: LogWork) -> bool {
        match self.with_log(partition, work) {
            None | Some(Ok(()) | Err(DiskError::OutOfSpace { .. })) => true,
            Some(Err(error)) => {
                self.note_failure(&error, 0);
                false
            }
        }
    }

    /// Limits the number of open files by closing the logs that were used longest ago. It closes several at
    /// once, because it has to look at all logs each time.
    pub(super) fn bound_open_logs(&mut self, keep: &PartitionId) {
        let most = self.settings.open_logs_max.max(1);
        if self.open_logs <= most {
            return;
        }
        let open = self.logs.iter().filter(|(id, entry)| entry.log.is_open() && *id != keep);
        let mut by_use: Vec<(u64, PartitionId)> = open.map(|(id, entry)| (entry.used, *id)).collect();
        by_use.sort_unstable();
        for (_, partition) in by_use.into_iter().take(self.open_logs - most + most / 8) {
            if let Some(entry) = self.logs.get_mut(&partition) {
                entry.log.close_file();
                self.open_logs -= 1;
            }
        }
    }

    /// Notes in the identity file that a run is under way on this boot and mount. If the note needs space and
    /// there is none, nothing is appended until it succeeds.
    pub(super) fn note_run(&mut self) {
        match self.identity.write(self.disk.as_ref(), &self.run) {
            Ok(()) => self.run_noted = true,
            Err(error) => self.note_failure(&error, 0),
        }
    }

    /// Notes in the identity file that the device failed. The next run then does not trust data that no sync
    /// covers.
    ///
    /// Needs no space. While the device refuses the note, the volume tries again at the checkpoint interval.
    /// If the device never accepts it, the device also refuses the note of the next run, and nothing is
    /// appended then.
    pub(super) fn note_device_failed(&mut self) {
        if self.run.failed && (self.run_noted || self.time.now < self.failure_note_at) {
            return;
        }
        self.run.failed = true;
        self.failure_note_at = self.time.now + self.settings.checkpoint_interval;
        // An error adds nothing: the device is already known to have failed.
        self.run_noted = self.identity.write(self.disk.as_ref(), &self.run).is_ok();
    }

    /// Removes the note of a device failure once all uncertain data is rewritten or cut. A crash after that
    /// is an ordinary crash.
    fn forget_device_failed(&mut self) {
        let distrusted = self.logs.values().any(|entry| entry.log.is_distrusted())
            || self.areas.values().any(|entry| entry.area.is_distrusted())
            || self.unread.is_distrusted();
        if self.run.failed && !distrusted {
            self.run.failed = false;
            self.run_noted = false;
        }
    }

    /// Notes that the controllers know of this volume, and of the loss that
    /// [`super::OpenReport::loss_untold`] reported. The next open then does not report it again. The note is
    /// written with the next [`Volume::tick`] or append. After a crash before that, the next open reports the
    /// loss once more. It also does so while a log is not opened, because nobody knows yet what that log
    /// lost.
    pub fn loss_told(&mut self) {
        let loss_untold = self.run.loss_untold && !self.unread.is_empty();
        if self.run.loss_untold != loss_untold || !self.run.taken {
            (self.run.loss_untold, self.run.taken) = (loss_untold, true);
            self.run_noted = false;
        }
    }

    /// Syncs and checkpoints everything, and marks the run as ended in order. Needs space only if a new
    /// segment still waits for its name. The mark is left out if the page cache was lost and some logs could not
    /// be checked for that.
    ///
    /// # Errors
    /// The first failure. The run is not marked then, and the next open recovers as after a crash.
    pub fn close(mut self, wall_ms: u64) -> Result<(), DiskError> {
        self.set_time(self.time.now, wall_ms);
        for partition in self.partitions() {
            let closed = self.with_log(&partition, |log, env| {
                match log.give_back(env) {
                    // Cutting zeroes the rest of the last block. Where a copy shares that block (XFS), this
                    // needs a new block.
                    Ok(()) | Err(DiskError::OutOfSpace { .. }) => {}
                    Err(error) => return Err(error),
                }
                log.sync(env)?;
                if log.is_changed() { log.checkpoint(env) } else { Ok(()) }
            });
            match closed {
                None | Some(Ok(())) => {}
                Some(Err(error)) => return Err(error),
            }
        }
        self.close_areas()?;
        (self.run.clean, self.run.failed) = (!self.unread.lost_page_cache(), self.unread.is_distrusted());
        self.identity.write(self.disk.as_ref(), &self.run)
    }
}
