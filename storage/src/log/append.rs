//! Appending.

use std::time::Duration;

use plimsoll_proto::batch::{self, BatchHeader, CheckedBatch, HEADER_BYTES, IfUnknown};
use plimsoll_proto::ids::LeaderEpoch;
use plimsoll_proto::numbers::millis;

use super::producers::{KeptBatch, SequenceCheck};
use super::times::{is_later_window, since};
use super::{AppendError, Appended, Env, PartitionLog};
use crate::fs::DiskError;
use crate::segment::bytes_of;

/// Reason why nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AppendFailure {
    /// Refused by a rule. The disk was not touched.
    Refused(AppendError),
    /// The disk returned an error.
    Disk {
        error: DiskError,
        needed_bytes: u64,
        /// Position in the segment file at which the batch would have ended.
        file_end: u64,
        /// True if bytes of the batch could not be removed from the file: the outcome is unknown.
        uncut: bool,
    },
}

impl From<AppendError> for AppendFailure {
    fn from(error: AppendError) -> Self {
        Self::Refused(error)
    }
}

impl PartitionLog {
    /// Stamps and appends one batch as the leader of `epoch`.
    pub(crate) fn append_as_leader(
        &mut self,
        env: &mut Env<'_>,
        batch: &CheckedBatch,
        epoch: LeaderEpoch,
    ) -> Result<Appended, AppendFailure> {
        let header = batch.header();
        if let Some(current) = self.epochs.last().filter(|last| epoch < *last) {
            return Err(AppendError::StaleEpoch { given: epoch, current }.into());
        }
        if let Some(mirrored) = batch.mirrored() {
            env.wall_ms = mirrored.appended_ms.map_or(env.wall_ms, |at_ms| at_ms.min(env.wall_ms));
            return self.append_as_follower(env, batch.bytes(), &mirrored.headers);
        }
        if let Some(sequence) = &header.producer {
            match self.producers.check(sequence, header.record_count, batch.if_unknown())? {
                SequenceCheck::Next => {}
                SequenceCheck::Duplicate(kept) => return Ok(self.repeated(&kept)),
            }
        }
        self.transactions().admit(header)?;
        let base_offset = self.log_end();
        if base_offset.checked_add(u64::from(header.record_count)).is_none() {
            return Err(AppendError::OffsetsExhausted.into());
        }
        // Only a copy of the header is stamped. The records are written from where they are, without a copy.
        let (head, records) = batch.bytes().split_at(HEADER_BYTES);
        let mut head: [u8; HEADER_BYTES] = head.try_into().expect("split there");
        batch::stamp(&mut head, base_offset, epoch).map_err(AppendError::Corrupt)?;
        let stamped = BatchHeader { base_offset, leader_epoch: Some(epoch), ..*header };
        self.append_stamped(env, [&head, records], &[stamped])
    }

    /// Returns the position of this header's batch, if the log already has the batch and still remembers it.
    pub(crate) fn appended_before(&self, header: &BatchHeader) -> Option<Appended> {
        match self.producers.check(header.producer.as_ref()?, header.record_count, IfUnknown::default()) {
            Ok(SequenceCheck::Duplicate(kept)) => Some(self.repeated(&kept)),
            Ok(SequenceCheck::Next) | Err(_) => None,
        }
    }

    fn repeated(&self, kept: &KeptBatch) -> Appended {
        Appended {
            base_offset: kept.base_offset,
            end_offset: kept.end_offset(),
            log_end: self.log_end(),
            duplicate: true,
        }
    }

    /// Appends verified batches that a leader has stamped. They must continue this log.
    pub(crate) fn append_as_follower(
        &mut self,
        env: &mut Env<'_>,
        bytes: &[u8],
        headers: &[BatchHeader],
    ) -> Result<Appended, AppendFailure> {
        let mut next = self.log_end();
        // This log may have noted a newer epoch that never wrote a record. Such an epoch must not block the
        // batches of today's leader.
        let mut epoch = self.epochs.last_below(next);
        for header in headers {
            if header.base_offset != next {
                let found = header.base_offset;
                return Err(AppendError::NotContiguous { found, log_end: self.log_end() }.into());
            }
            if header.leader_epoch < epoch {
                let given = header.leader_epoch.unwrap_or_default();
                return Err(AppendError::StaleEpoch { given, current: epoch.unwrap_or_default() }.into());
            }
            epoch = header.leader_epoch;
            next = header.end_offset();
        }
        if headers.iter().any(BatchHeader::is_cleaned) {
            self.cleaning.mark_cleaned();
        }
        self.append_stamped(env, [bytes, &[]], headers)
    }

    /// Appends bytes that come in two pieces.
    pub(super) fn append_stamped(
        &mut self,
        env: &mut Env<'_>,
        pieces: [&[u8]; 2],
        headers: &[BatchHeader],
    ) -> Result<Appended, AppendFailure> {
        if let Some(cause) = self.durability.failure() {
            return Err(AppendFailure::Refused(AppendError::VolumeFailed { cause, written: false }));
        }
        let needed_bytes = bytes_of(pieces);
        let file_end = self.segments.active().size + needed_bytes;
        let segment_bytes = self.settings.effective_segment_bytes(env.capacity_bytes);
        self.roll_if_due(env, needed_bytes, segment_bytes).map_err(|error| AppendFailure::Disk {
            error,
            needed_bytes,
            file_end,
            uncut: false,
        })?;
        let marker_bytes = self.marker_bytes_after(headers);
        let mut appended = self.segments.append(env, (pieces, headers), (segment_bytes, marker_bytes));
        if let Err(AppendFailure::Disk { error: DiskError::OutOfSpace { .. }, uncut: false, .. }) = appended
            && self.segments.active().size > 0
            && headers.iter().all(|header| self.is_ending(header))
        {
            // A truncation or a power loss has freed the room for these markers. A spare file takes its place.
            appended = match self.roll(env) {
                Ok(()) => self.segments.append(env, (pieces, headers), (segment_bytes, marker_bytes)),
                Err(error) => Err(AppendFailure::Disk { error, needed_bytes, file_end, uncut: false }),
            };
        }
        appended?;
        Ok(self.record(headers, env.wall_ms))
    }

    /// Tells the other parts of the log of batches that the segments have taken.
    pub(super) fn record(&mut self, headers: &[BatchHeader], wall_ms: u64) -> Appended {
        self.record_transactions(headers, wall_ms);
        for header in headers {
            if let Some(epoch) = header.leader_epoch {
                self.epochs.wrote(epoch, header.base_offset);
            }
            self.producers.record_at(header, wall_ms);
        }
        self.checkpoint.outdate();
        let log_end = self.offsets().log_end();
        self.producers.expire(wall_ms);
        let base_offset = headers.first().map_or(log_end, |first| first.base_offset);
        Appended { base_offset, end_offset: log_end, log_end, duplicate: false }
    }

    /// True if an append of `bytes` begins a new segment.
    pub(crate) fn is_roll_due(&self, bytes: u64, segment_bytes: u64, now: Duration, wall_ms: u64) -> bool {
        let full = self.segments.active().size + bytes > segment_bytes;
        let age_max = millis(self.settings.segment_age_max);
        let active = self.segments.active();
        // A crash may move the last append to a later window. Repeated crashes would then keep the old records for ever.
        let oldest_ms =
            active.first_append_ms.map_or(active.last_append_ms, |at| at.min(active.last_append_ms));
        let old = active.first_append_ms.is_some_and(|at| since(at, wall_ms) > age_max)
            || is_later_window(&self.settings, self.segments.id(), oldest_ms, wall_ms);
        self.segments.must_roll()
            || (self.segments.active().size > 0 && (full || old) && self.pace.may_roll(now))
    }

    fn roll_if_due(&mut self, env: &mut Env<'_>, bytes: u64, segment_bytes: u64) -> Result<(), DiskError> {
        if !self.is_roll_due(bytes, segment_bytes, env.now, env.wall_ms) {
            return Ok(());
        }
        match self.roll_for_append(env) {
            Err(DiskError::OutOfSpace { .. }) if !self.segments.must_roll() => {
                self.pace.found_no_space(env.now);
                Ok(())
            }
            other => other,
        }
    }

    /// Only these rolls count for the pace. The cleaner may roll far more often, but takes no segment from the pool.
    pub(crate) fn roll_for_append(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.roll(env).inspect(|()| self.pace.rolled(env.now))
    }

    /// Seals the active segment and starts a new one. On an error the active segment stays in use.
    pub(crate) fn roll(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        let (base, size) = (self.segments.active().base_offset, self.segments.active().size);
        let segment_bytes = self.settings.effective_segment_bytes(env.capacity_bytes);
        // The job that syncs a segment also frees its unused blocks. No job syncs a distrusted log.
        let frees_unused_blocks = self.is_distrusted();
        if self.segments.roll(env, segment_bytes, frees_unused_blocks)? {
            // A log whose transactions have stopped takes large steps again.
            if self.holds_needless_room() && self.transactions.has_no_marker_from(base) {
                self.segments.release_room();
            }
            self.unwritten.keep_tail(base, size);
            self.checkpoint.outdate();
        }
        Ok(())
    }
}
