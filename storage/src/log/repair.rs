//! Fills the holes of a log with records from another copy, or gives them up.

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::Offset;

use super::segments::refill::{self, Refill};
use super::segments::replace::isolate;
use super::transactions::Seen;
use super::{AppendError, AppendFailure, Appended, Copied, DamagedFiles, Env, Hole, PartitionLog};
use crate::fs::DiskError;

impl PartitionLog {
    /// Offsets that should be in the log but can't be read. Damage below the log start does not count.
    pub(crate) fn lacks(&self) -> impl Iterator<Item = &Hole> {
        self.segments.holes().iter().filter(|hole| hole.to > self.log_start)
    }

    /// As [`refill::set_lost`].
    pub(crate) fn set_lost(&mut self, from: Offset, to: Offset, lost: bool) -> bool {
        refill::set_lost(&mut self.segments, self.log_start, (from, to), lost)
    }

    /// Skips the offsets up to `to`, which no copy has. The log continues there.
    pub(crate) fn skip(&mut self, env: &mut Env<'_>, to: Offset) -> Result<(), DiskError> {
        if self.segments.active().size > 0 || self.segments.must_roll() {
            self.roll(env)?;
        }
        if to > self.log_end() {
            let start = self.start();
            refill::skip(&mut self.segments, env, to, start)?;
            self.producers.miss_before(to);
            self.checkpoint.outdate();
            if self.transactions.is_used() {
                self.transactions.has_missed();
            }
        }
        Ok(())
    }

    /// Checks if the file of the segment that begins at `base` was removed. Its offsets then become a hole.
    pub(crate) fn recheck_file(
        &mut self,
        env: &mut Env<'_>,
        base: Offset,
    ) -> Result<Option<Hole>, DiskError> {
        let had_active_file = !self.segments.active().is_absent();
        let hole = self.reader().recheck_file(env, base)?;
        self.checkpoint.outdate_if(had_active_file && self.segments.active().is_absent());
        Ok(hole)
    }

    /// Writes verified batches of another copy to the beginning of the hole that they belong to. If they
    /// reach to the end of the hole, they may also go there. The batches are durable when this returns.
    /// Batches behind the hole are ignored.
    ///
    /// # Errors
    /// `NotContiguous` if no hole begins there, or if the batches do not fit into it. `StaleEpoch` if another
    /// leader wrote these offsets: the other copy has a different history.
    pub(crate) fn repair(
        &mut self,
        env: &mut Env<'_>,
        old_bytes: &mut DamagedFiles,
        copied: &Copied,
        headers: &[BatchHeader],
    ) -> Result<Appended, AppendFailure> {
        let (log_start, log_end) = (self.log_start, self.log_end());
        let misplaced = |found| AppendFailure::from(AppendError::NotContiguous { found, log_end });
        let first = headers.first().ok_or_else(|| misplaced(log_end))?.base_offset;
        let from = first.max(log_start);
        let mut hole = self.segments.holes().covering(from).ok_or_else(|| misplaced(first))?;
        let headers = &headers[..headers.iter().take_while(|header| header.base_offset < hole.to).count()];
        let mut next = first;
        for header in headers {
            if header.base_offset != next || header.end_offset() > hole.to {
                return Err(misplaced(header.base_offset));
            }
            self.check_history(header, hole)?;
            next = header.end_offset();
        }
        self.make_dirty(env, hole.from, headers).map_err(|error| failed(error, 0))?;
        if hole.from < from && from == log_start && self.segments.is_hole_in_file(from) {
            // Only the lengths of the trimmed batches would tell where these belong in the file.
            let isolated = self.isolate(env, old_bytes, hole, from).map_err(|error| failed(error, 0))?;
            hole = isolated.ok_or_else(|| misplaced(first))?;
            self.remove_trimmed(env, false).map_err(|error| failed(error, 0))?;
        }
        let is_cleaned = self.cleaning.stored().is_some();
        self.expect_repair(env, headers).map_err(|error| failed(error, 0))?;
        if is_cleaned && (from, next) != (hole.from, hole.to) {
            // A part would fit into the old place even with other lengths, and the index would no longer match.
            match self.isolate(env, old_bytes, hole, from) {
                Err(DiskError::OutOfSpace { .. }) => {}
                isolated => hole = isolated.map_err(|error| failed(error, 0))?.unwrap_or(hole),
            }
        }
        let write = |log: &mut Self, env: &mut Env<'_>, old_bytes: &mut DamagedFiles, hole| {
            let refill = Refill { copied, headers, hole, log_start, settings: &log.settings };
            let needed_bytes = u64::try_from(refill.bytes().len()).expect("usize is at most 64 bits");
            refill.write(&mut log.segments, env, old_bytes).map_err(|error| failed(error, needed_bytes))
        };
        if !write(self, env, old_bytes, hole)? {
            // The batches of a cleaned log have another length in each copy.
            if !is_cleaned {
                return Err(misplaced(first));
            }
            let isolated = self.isolate(env, old_bytes, hole, from).map_err(|error| failed(error, 0))?;
            if !isolated.map_or(Ok(false), |hole| write(self, env, old_bytes, hole))? {
                return Err(misplaced(first));
            }
        }
        for header in headers {
            let is_new = self.epochs.found(header.leader_epoch.unwrap_or_default(), header.base_offset);
            self.checkpoint.outdate_if(is_new);
        }
        Ok(Appended { base_offset: first, end_offset: next, log_end, duplicate: false })
    }

    /// The other copy may have values that this one has cleaned away. So the records from `from` on become dirty first.
    fn make_dirty(&mut self, env: &Env<'_>, from: Offset, headers: &[BatchHeader]) -> Result<(), DiskError> {
        if headers.iter().any(BatchHeader::is_cleaned) {
            self.cleaning.mark_cleaned();
        }
        self.cleaning.make_dirty(env.disk, from)?;
        if self.cleaning.stored().is_none() {
            return Ok(());
        }
        if self.transactions.seen() == Seen::All {
            // The other copy may also have aborted records that this log has forgotten.
            self.transactions.has_missed();
        }
        self.write_checkpoint(env)
    }

    /// Takes the hole out of its file, and returns the hole that then has `from`.
    fn isolate(
        &mut self,
        env: &mut Env<'_>,
        old_bytes: &mut DamagedFiles,
        hole: Hole,
        from: Offset,
    ) -> Result<Option<Hole>, DiskError> {
        if !self.segments.is_hole_in_file(from) {
            return Ok(None);
        }
        if from >= self.segments.active().base_offset {
            self.roll(env)?;
        }
        let Some(swap) = isolate(&mut self.segments, env, old_bytes, self.log_start, hole)? else {
            return Ok(None);
        };
        if self.cleaning.stored().is_some() {
            // The cleaner completes it after an error. In another log, the overlapping files have the same batches.
            self.cleaning.begin_swap(swap.clone());
        }
        swap.finish(env.disk)?;
        if hole.from < from {
            self.set_lost(hole.from, from, hole.lost);
        }
        Ok(self.segments.holes().covering(from))
    }

    /// Checks that the leader epoch of a batch for `hole` agrees with the epochs of this log.
    fn check_history(&self, header: &BatchHeader, hole: Hole) -> Result<(), AppendError> {
        let (given, known) = (header.leader_epoch.unwrap_or_default(), self.epochs.at(header.base_offset));
        // The start of an epoch may have been known only from the missing records.
        let behind = self.epochs.at(hole.to).filter(|_| hole.to < self.log_end());
        let fits = match (known, behind) {
            (Some(known), _) if known == given => true,
            (Some(known), behind) => known < given && behind.is_some_and(|behind| given <= behind),
            (None, behind) => behind.is_none_or(|behind| given <= behind),
        };
        if fits {
            Ok(())
        } else {
            Err(AppendError::StaleEpoch { given, current: known.or(behind).unwrap_or_default() })
        }
    }
}

fn failed(error: DiskError, needed_bytes: u64) -> AppendFailure {
    AppendFailure::Disk { error, needed_bytes, file_end: needed_bytes, uncut: false }
}
