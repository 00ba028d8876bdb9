//! Shortening a log: trim its head, truncate its tail, delete it. None of this needs free space where overwriting needs none.

use plimsoll_proto::ids::{Offset, ProducerId};

use super::checkpoint::decode_producers;
use super::head::Head;
use super::producers::RETRIES_MS;
use super::removal::{Removal, What};
use super::{Env, Fit, HeadSearch, Overrun, PartitionLog, TIME_UNKNOWN, TrimmedBy, replay};
use crate::fs::{DiskError, unless_full};
use crate::space::SegmentFacts;

/// Whole segments, and whole logs.
impl PartitionLog {
    /// Moves the log start to `to` because of the decision `by`, and removes the segments below it. Returns
    /// the number of bytes freed. If `to` lies within a segment, a [cut](super::head) frees the rest soon.
    ///
    /// The high watermark moves along, because a leader trims only committed records. If `to` lies beyond the
    /// log end, the log restarts empty at `to`. The log start never moves back.
    ///
    /// # Errors
    /// The error of the disk. The log start has moved nevertheless. The next trim removes the files that are
    /// left.
    pub(crate) fn trim_head(
        &mut self,
        env: &mut Env<'_>,
        to: Offset,
        by: TrimmedBy,
    ) -> Result<u64, DiskError> {
        if to > self.log_end() {
            return self.restart_at(env, (to, by), &[]);
        }
        let moves = to > self.log_start;
        if moves {
            self.trimmed_by = Some(by);
            self.move_start(to);
            self.record_start(env)?;
        }
        let mut freed = self.remove_trimmed(env, moves)?;
        let active = self.segments.active();
        if self.log_start == self.log_end() && active.size > 0 {
            freed +=
                active.disk_bytes().saturating_sub(self.segments.cut_of(active.base_offset).freed_bytes());
            self.begin_again(env)?;
        }
        Ok(freed)
    }

    /// Removes the sealed segments below the log start. Returns the number of bytes freed.
    pub(super) fn remove_trimmed(&mut self, env: &mut Env<'_>, start_moved: bool) -> Result<u64, DiskError> {
        let (freed, bases) = self.segments.drop_below(env, self.start())?;
        // This is queued even if no file is removed, so that the log start becomes durable soon.
        if start_moved || !bases.is_empty() {
            env.removals.push(self.removal(What::Segments(bases), freed));
        }
        Ok(freed)
    }

    fn move_start(&mut self, to: Offset) {
        (self.log_start, self.high_watermark) = (to, self.high_watermark.max(to));
        self.epochs.trim_head(to);
        self.trim_transactions();
        self.checkpoint.outdate();
    }

    /// Records the new log start and the decision behind it. The job that removes the files syncs the record first.
    fn record_start(&mut self, env: &Env<'_>) -> Result<(), DiskError> {
        let written = if self.checkpoint.lacks_start() {
            self.write_checkpoint(env)
        } else {
            self.checkpoint.file().put(env.disk, &self.to_checkpoint(false))
        };
        self.checkpoint.start_written(written)
    }

    fn removal(&self, what: What, bytes: u64) -> Removal {
        let (checkpoint, dir) = (self.checkpoint.file().clone(), self.segments.dir().to_owned());
        Removal { partition: self.segments.id(), checkpoint, dir, what, bytes }
    }

    /// Restarts the log, empty, at or beyond its end. At lower offsets it only trims.
    ///
    /// Each producer may have written to the offsets that the log skips. So the log takes the state of the `producers` from
    /// another copy. If that is empty or invalid, and it skips offsets, it asks its leader.
    pub(crate) fn restart_at(
        &mut self,
        env: &mut Env<'_>,
        (to, by): (Offset, TrimmedBy),
        mut producers: &[u8],
    ) -> Result<u64, DiskError> {
        let told = decode_producers(&mut producers, self.producers_max).map(|told| told.before(to));
        if to <= self.log_end() {
            if let Some(told) = told.filter(|_| to == self.log_end()) {
                self.producers = told;
            }
            return self.trim_head(env, to, by);
        }
        self.trimmed_by = Some(by);
        let freed = self.trim_head(env, self.log_end(), by)?;
        match told {
            Some(told) => self.producers = told,
            None => self.producers.miss_all(),
        }
        self.segments.move_end(to);
        self.move_start(to);
        self.begin_again(env)?;
        Ok(freed)
    }

    /// Drops all data of the active segment, which lies below the log start. The checkpoint is written first. After a crash
    /// behind it, recovery finds a log that ends at or before its start, and completes the work.
    fn begin_again(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.durability.restart(self.log_start);
        let written = self.write_checkpoint(env);
        self.checkpoint.start_written(written)?;
        self.segments.rebase_active(env, self.log_start, self.start())
    }

    /// Cuts the log to end at `to`. If `to` lies within a batch, the whole batch is cut. The cut is durable
    /// when this returns: after a power loss the tail does not come back.
    ///
    /// The high watermark and the durable end are lowered as needed. An earlier sync failure is cleared if no
    /// records at or above the durable end are left.
    ///
    /// If the cut removes records in whose favour cleaning has removed others, it removes all records.
    ///
    /// # Errors
    /// The error of the disk. Only a part may be cut then, but never more than requested. `OutOfSpace` if a full
    /// filesystem that copies on write keeps a checkpoint that names the records: a start would call them lost.
    pub(crate) fn truncate_tail(&mut self, env: &mut Env<'_>, to: Offset) -> Result<(), DiskError> {
        let to = to.max(self.log_start);
        if to >= self.log_end() {
            return Ok(());
        }
        let loses_values = to < self.cleaning.progress().replaced_to;
        let to = if loses_values { self.log_start } else { to };
        let to = self.reader().batch_start(env, to)?.max(self.log_start);
        self.cleaning.make_dirty(env.disk, to)?;
        self.segments.cuts().note();
        // Write the checkpoint with the lower ends first. If a crash leaves a part of the tail, that part
        // lies beyond them.
        let was_durable_to = self.durability.end();
        self.lower_ends(to);
        match self.write_checkpoint_ending(env, to) {
            Err(DiskError::OutOfSpace { .. }) if !self.checkpoint.file().reaches_beyond(env.disk, to)? => {}
            written => written?,
        }
        self.checkpoint.outdate();
        let truncated = self.segments.truncate(env, to, self.start());
        self.transactions.truncate_tail(self.log_end());
        truncated?;
        self.epochs.truncate_tail(self.log_end());
        self.lower_ends(self.log_end());
        let lost = self.producers.truncate_tail(self.log_end());
        if !lost.is_empty() {
            self.rebuild_producers(env, &lost)?;
        }
        let restored = self.restore_transactions(env);
        if self.durability.failure().is_none() {
            self.sync_cut(env)?;
        } else if self.log_end() <= was_durable_to {
            self.durability.forget_failure();
        }
        if loses_values {
            self.cleaning.begin_again(Offset::ZERO);
            self.checkpoint.outdate();
        }
        let _ = self.offsets();
        restored
    }

    fn lower_ends(&mut self, to: Offset) {
        self.high_watermark = self.high_watermark.min(to);
        if !self.transactions.has_no_marker_from(to) {
            self.transactions.has_missed();
        }
        self.durability.truncate(to);
        self.checkpoint.outdate();
    }

    /// Finds the state of the producers again, because the latest batches of those in `lost` are gone.
    pub(crate) fn rebuild_producers(
        &mut self,
        env: &mut Env<'_>,
        lost: &[ProducerId],
    ) -> Result<(), DiskError> {
        let mut producers = replay::producers(&mut self.segments, env, &self.producers, 0)?;
        if self.log_start > Offset::ZERO {
            producers.miss_unless_found(lost);
        }
        self.producers = producers;
        self.checkpoint.outdate();
        Ok(())
    }

    /// Finds the producers that were not idle at cluster time `at_ms`, and for which the checkpoint of that time had no room.
    pub(crate) fn find_recent_producers(&mut self, env: &mut Env<'_>, at_ms: u64) -> Result<(), DiskError> {
        let from_ms = if at_ms == TIME_UNKNOWN { 0 } else { at_ms.saturating_sub(RETRIES_MS) };
        let found = replay::producers(&mut self.segments, env, &self.producers, from_ms)?;
        self.producers.adopt_missing(&found);
        Ok(())
    }

    /// Completes the state of the producers with that of another copy. Ignores bytes that are no such state.
    pub(crate) fn complete_producers(&mut self, mut encoded: &[u8]) {
        if let Some(other) = decode_producers(&mut encoded, self.producers_max) {
            self.producers.complete(other);
            self.checkpoint.outdate();
        }
    }

    /// Records that the log is being deleted. If a crash follows, the next open completes the deletion. Needs
    /// no space.
    pub(crate) fn mark_deleted(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        unless_full(self.checkpoint.file().put(env.disk, &self.to_checkpoint(true)))?;
        self.cleaning.swap().cancel();
        env.removals.push(self.removal(What::Log, self.disk_bytes()));
        env.handles.close_partition(self.segments.id());
        self.close_file();
        Ok(())
    }
}

/// [Cuts](super::head) within the oldest segment.
impl PartitionLog {
    /// True if a part of the oldest segment should be deleted now.
    pub(crate) fn wants_cut(&self, fit: Fit) -> bool {
        self.head.wants_cut(self.overrun(), fit)
    }

    /// Begins the search for a cut. Records at or above `replicated_to` or the high watermark stay.
    pub(crate) fn begin_search(&self, fit: Fit, replicated_to: Option<Offset>) -> Option<HeadSearch> {
        self.head.begin_search((self.overrun(), self.checkpoint.file()), fit, replicated_to)
    }

    /// For a dry run: the search for a cut of `bytes` in any segment.
    pub(crate) fn suppose_search(&self, segment: &SegmentFacts, bytes: u64) -> HeadSearch {
        HeadSearch::supposing(&self.segments, self.checkpoint.file(), segment, bytes)
    }

    /// Lets the next search begin, even if the log has not changed. The last one may have met an error.
    pub(crate) fn allow_search(&mut self) {
        self.head.allow_search();
    }

    /// Takes the result of a search. Returns the end of the oldest segment if the search has found batches to delete,
    /// and the segment still has them at that place.
    pub(crate) fn end_search(&mut self, search: &HeadSearch) -> Option<Offset> {
        let Self { segments, settings, head, log_start, high_watermark, .. } = self;
        head.end_search(
            Overrun { segments, settings, log_start: *log_start, high_watermark: *high_watermark },
            search,
        )
    }

    /// Deletes the batches that a search has found, after [`Self::end_search`]. Some batches of the segment must stay.
    ///
    /// # Errors
    /// The error of the disk. The log start has moved nevertheless.
    pub(crate) fn cut_head(&mut self, env: &mut Env<'_>, search: &HeadSearch) -> Result<(), DiskError> {
        let cut = search.found();
        assert!(
            cut.base < cut.offset && cut.offset <= self.high_watermark,
            "a cut deletes committed records"
        );
        if cut.offset > self.log_start {
            self.trimmed_by = Some(TrimmedBy::Size);
            self.move_start(cut.offset);
        }
        self.segments.set_cut(cut);
        self.head = Head::UNFREED;
        self.free_cut(env, search.deletion().bytes)
    }

    /// True if [`Self::free_cut`] has work that it can do now.
    pub(crate) fn must_free_cut(&self) -> bool {
        self.head.must_free() && !self.checkpoint.lacks_start() && self.segments.cut().is_some()
    }

    /// Notes the cut in the checkpoint, and then frees the blocks before it, of which `bytes` count as taken.
    pub(crate) fn free_cut(&mut self, env: &mut Env<'_>, bytes: u64) -> Result<(), DiskError> {
        let Some(cut) = self.segments.cut() else { return Ok(()) };
        self.checkpoint.outdate();
        self.record_start(env)?;
        // Without the checkpoint, the next start would take the zeros for damage.
        if !self.checkpoint.lacks_start() {
            self.head.freed();
            env.removals.push(self.removal(What::Head(cut), bytes));
        }
        Ok(())
    }
}
