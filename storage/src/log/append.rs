//! Appending.

use std::time::Duration;

use plimsoll_proto::batch::{self, BatchHeader, CheckedBatch, HEADER_BYTES, IfUnknown};
use plimsoll_proto::ids::LeaderEpoch;

use super::producers::{KeptBatch, SequenceCheck};
use super::times::since;
use super::{AppendError, Appended, Env, OFTEN, PartitionLog};
use crate::fs::{Disk, DiskError, DiskFile};
use crate::segment::{ActiveSegment, Room, SealedSegment, bytes_of};

/// If there is no space for a new segment, the active one stays in use. The log tries again after this time.
const ROLL_PAUSE: Duration = Duration::from_secs(1);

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
        if let Some(sequence) = &header.producer {
            match self.producers.check(sequence, header.record_count, batch.if_unknown())? {
                SequenceCheck::Next => {}
                SequenceCheck::Duplicate(kept) => return Ok(self.repeated(&kept)),
            }
        }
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
        self.append_stamped(env, [bytes, &[]], headers)
    }

    /// Appends bytes that come in two pieces.
    fn append_stamped(
        &mut self,
        env: &mut Env<'_>,
        pieces: [&[u8]; 2],
        headers: &[BatchHeader],
    ) -> Result<Appended, AppendFailure> {
        let length = bytes_of(pieces);
        let file_end = self.active.size + length;
        let on_disk = |error| AppendFailure::Disk { error, needed_bytes: length, file_end, uncut: false };
        if let Some(cause) = self.sync_failed {
            return Err(AppendFailure::Refused(AppendError::VolumeFailed { cause, written: false }));
        }
        let segment_bytes = self.settings.effective_segment_bytes(env.capacity_bytes);
        self.roll_if_due(env, length, segment_bytes).map_err(on_disk)?;
        let file = self.active.file(env.disk, &self.dir).map_err(on_disk)?;
        if self.active.is_torn() {
            self.active.give_back(&*file).map_err(on_disk)?;
        }
        let room = Room { now: env.now, extra_max: env.extra_max, segment_bytes };
        self.active.reserve(&*file, length, &room).map_err(on_disk)?;
        self.write(&*file, pieces, headers, segment_bytes, env.wall_ms)
    }

    fn write(
        &mut self,
        file: &dyn DiskFile,
        pieces: [&[u8]; 2],
        headers: &[BatchHeader],
        segment_bytes: u64,
        wall_ms: u64,
    ) -> Result<Appended, AppendFailure> {
        let base_offset = self.log_end();
        let needed_bytes = bytes_of(pieces);
        let file_end = self.active.size + needed_bytes;
        self.active.write(file, pieces).map_err(|failure| AppendFailure::Disk {
            error: failure.error,
            needed_bytes,
            file_end,
            uncut: failure.uncut,
        })?;
        for header in headers {
            if let Some(epoch) = header.leader_epoch {
                self.epochs.wrote(epoch, header.base_offset);
            }
            self.producers.record(header);
            self.active.advance(header, segment_bytes, wall_ms);
        }
        self.changed = true;
        let log_end = self.offsets().log_end();
        self.producers.expire(log_end, wall_ms);
        Ok(Appended { base_offset, end_offset: log_end, log_end, duplicate: false })
    }

    /// True if an append of `bytes` begins a new segment.
    pub(crate) fn is_roll_due(&self, bytes: u64, segment_bytes: u64, now: Duration, wall_ms: u64) -> bool {
        let full = self.active.size + bytes > segment_bytes;
        let age_max = u64::try_from(self.settings.segment_age_max.as_millis()).unwrap_or(u64::MAX);
        let old = self.active.first_append_ms.is_some_and(|at| since(at, wall_ms) > age_max)
            || self.is_later_window(self.active.last_append_ms, wall_ms);
        self.must_roll || (self.active.size > 0 && (full || old) && now >= self.roll_again_at)
    }

    /// True if the next append would wait for a read, because the page cache lacks a block.
    pub(crate) fn is_cold(&self, disk: &dyn Disk, rolls: bool) -> bool {
        self.active.any_block(disk, &self.dir, rolls, |file, at| !file.is_cached(at))
    }

    /// Reads the blocks that the next append needs.
    pub(crate) fn warm(&self, disk: &dyn Disk, rolls: bool) {
        self.active.any_block(disk, &self.dir, rolls, |file, at| file.read_at(&mut [0], at).is_err());
    }

    fn roll_if_due(&mut self, env: &mut Env<'_>, bytes: u64, segment_bytes: u64) -> Result<(), DiskError> {
        if !self.is_roll_due(bytes, segment_bytes, env.now, env.wall_ms) {
            return Ok(());
        }
        match self.roll(env) {
            Err(DiskError::OutOfSpace { .. }) if !self.must_roll => {
                self.roll_again_at = env.now + ROLL_PAUSE;
                Ok(())
            }
            other => other,
        }
    }

    /// Returns the next segment: one created in advance, else a new one. If the disk is full, spare files of
    /// the physical reserve become the segment.
    fn next_segment(&self, env: &mut Env<'_>) -> Result<ActiveSegment, DiskError> {
        let bytes = self.settings.effective_segment_bytes(env.capacity_bytes);
        if let Some(ahead) = env.ahead.as_deref_mut()
            && let Some(at) = ahead.ready.iter().position(|segment| segment.bytes == bytes)
        {
            let segment = ahead.ready.remove(at);
            if let Ok(next) = segment.take(env.disk, &self.dir, self.log_end(), env.wall_ms) {
                ahead.taken.push(segment);
                return Ok(next);
            }
        }
        let made = ActiveSegment::create(env.disk, &self.dir, self.log_end(), env.wall_ms);
        let Err(DiskError::OutOfSpace { .. }) = made else { return made };
        let Some(spares) = env.spares.as_deref_mut() else { return made };
        match ActiveSegment::from_spares(env.disk, spares, &self.dir, self.log_end(), env.wall_ms)? {
            Some(segment) => Ok(segment),
            None => made,
        }
    }

    /// Seals the active segment and starts a new one. On an error the active segment stays in use.
    pub(crate) fn roll(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        let next = self.next_segment(env)?;
        if self.active.is_absent() {
            // The sealed segments and the holes already cover the offsets before it.
            self.active = next;
            self.dir_dirty = true;
            self.must_roll = false;
            return Ok(());
        }
        // If another thread does the slow work, its sync also frees the unused blocks at the end of the file.
        // Freeing them here would wait for writes in progress, because the filesystem orders it that way.
        let trim = !env.has_help() || self.is_distrusted();
        match self.active.seal(env.disk, &self.dir, trim) {
            Ok(sealed) => {
                if env.has_help() {
                    self.keep_tail();
                }
                if let Some(ahead) = env.ahead.as_deref_mut().filter(|ahead| !ahead.taken.is_empty()) {
                    ahead.replaced.extend(self.active.file(env.disk, &self.dir).ok());
                }
                self.sealed.push_back(sealed);
                self.sum_up();
                self.rolled = (env.now, env.now.saturating_sub(self.rolled.0));
                self.filled_quickly =
                    if self.rolled.1 < OFTEN { self.filled_quickly.saturating_add(1) } else { 0 };
                self.active = next;
                self.dir_dirty = true;
                self.changed = true;
                self.must_roll = false;
                self.hints.clear();
                Ok(())
            }
            Err(error) => {
                drop(next);
                let _ = SealedSegment::remove(env.disk, &self.dir, self.log_end());
                Err(error)
            }
        }
    }
}
