//! Builds a partition's log from its files.

use std::collections::VecDeque;

use plimsoll_proto::ids::{Offset, PartitionId, ProducerId};
use plimsoll_proto::numbers::saturate;

use super::scan::{Known, Scanned, Trust, is_broken_off, position_of, scan_segment, unused_bytes};
use super::{CHECKPOINT_NAME, dir_of};
use crate::fs::{DirEntry, DiskError, DiskFile, FailureCause, OpenMode};
use crate::log::cleaning::swap::Overlaps;
use crate::log::{
    CHECKPOINT_MAGIC, Checkpoint, Env, Epochs, Hole, Holes, LogSettings, Offsets, PartitionLog, Producers,
    REST_NAME, RecoveredLog, TIME_UNKNOWN, Transactions, load_indexes, remove_partition_files,
};
use crate::segment::trace;
use crate::segment::{
    ActiveSegment, Cut, Expect, FileKind, IndexFile, IndexKind, Seal, SealedSegment, if_readable, load_index,
    parse_name, path_of,
};
use crate::slots::SlotFile;

/// An opened log, and the findings of recovery.
pub(crate) struct Opened {
    pub(crate) log: PartitionLog,
    /// Bytes of torn tail that were cut.
    pub(crate) cut_bytes: u64,
    /// The log once ended further on. Other copies may still have that part.
    pub(crate) lost_end: bool,
    /// Damaged ranges, to be fetched from other copies.
    pub(crate) damaged: Vec<(Offset, Offset)>,
    /// Number of directory entries that do not belong to the log.
    pub(crate) unknown_entries: u64,
}

/// Opens the log in the directory of `partition`. `None` if there is no log: its creation never finished, or
/// its deletion was completed just now.
///
/// # Errors
/// The error of the disk.
pub(crate) fn open_log(
    env: &mut Env<'_>,
    partition: PartitionId,
    producers_max: usize,
    page_cache_lost: bool,
) -> Result<Option<Opened>, DiskError> {
    let dir = dir_of(partition);
    let mut entries = env.disk.list(&dir)?;
    let (file, known) = open_checkpoint(env, &dir, partition, producers_max)?;
    if known.as_ref().is_some_and(|c| c.deleted) {
        remove_partition_files(env.disk, &dir)?;
        return Ok(None);
    }
    if let Some(at) = entries.iter().position(|entry| entry.name == REST_NAME) {
        env.disk.remove_file(&format!("{dir}/{REST_NAME}"))?;
        entries.remove(at);
    }
    if let Some(known) = known.as_ref().filter(|known| known.cleaning.is_some()) {
        entries = complete_swaps(env, &dir, &entries, known.cut)?;
    }
    let bases = log_bases(&entries);
    let holds = known.as_ref().is_some_and(|known| known.written_end > Offset::ZERO);
    if bases.is_empty() && !holds {
        return Ok(None);
    }
    let unknown_entries = entries
        .iter()
        .filter(|e| e.is_dir || (e.name != CHECKPOINT_NAME && parse_name(&e.name).is_none()))
        .count();
    let mut opening = Opening::new(dir, known, producers_max, page_cache_lost);
    if bases.is_empty() {
        opening.lack_everything(env.wall_ms);
    } else {
        opening.read_segments(env, &entries, &bases)?;
    }
    let mut opened = opening.finish(env, partition, file)?;
    opened.unknown_entries = saturate::<u64>(unknown_entries);
    Ok(Some(opened))
}

/// Removes what a crash has left of an exchange of files in a cleaned log. Returns the entries that are left.
fn complete_swaps(
    env: &Env<'_>,
    dir: &str,
    entries: &[DirEntry],
    cut: Option<Cut>,
) -> Result<Vec<DirEntry>, DiskError> {
    Overlaps::find(env.disk, dir, &log_bases(entries), cut)?.remove(env.disk, dir)?;
    env.disk.list(dir)
}

fn open_checkpoint(
    env: &Env<'_>,
    dir: &str,
    partition: PartitionId,
    producers_max: usize,
) -> Result<(SlotFile, Option<Checkpoint>), DiskError> {
    let path = format!("{dir}/{CHECKPOINT_NAME}");
    match SlotFile::open(env.disk, path.clone(), CHECKPOINT_MAGIC) {
        Ok((file, payload)) => {
            let known = payload.and_then(|bytes| Checkpoint::decode(&bytes, producers_max));
            Ok((file, known.filter(|c| c.partition == partition)))
        }
        Err(DiskError::NotFound { .. }) => Ok((SlotFile::absent(path, CHECKPOINT_MAGIC), None)),
        Err(error) => Err(error),
    }
}

fn log_bases(entries: &[DirEntry]) -> Vec<Offset> {
    let mut bases: Vec<Offset> = entries
        .iter()
        .filter(|e| !e.is_dir)
        .filter_map(|e| parse_name(&e.name))
        .filter(|(_, kind)| *kind == FileKind::Log)
        .map(|(base, _)| base)
        .collect();
    bases.sort_unstable();
    bases
}

/// State of recovery while it reads the files of a log, oldest first.
struct Opening {
    dir: String,
    known: Option<Checkpoint>,
    page_cache_lost: bool,
    trusted_end: Offset,
    /// The checkpoint's state of the producers covers records up to here.
    known_end: Offset,
    log_start: Offset,
    sealed: VecDeque<SealedSegment>,
    active: Option<ActiveSegment>,
    epochs: Epochs,
    producers: Producers,
    producers_max: usize,
    transactions: Transactions,
    /// The state of the producers has gaps and must be rebuilt from the whole log.
    rebuild: bool,
    /// Producers that the checkpoint knew only by batches beyond `known_end`.
    lost: Vec<ProducerId>,
    must_roll: bool,
    has_traces: bool,
    cut_bytes: u64,
    lost_end: bool,
    holes: Holes,
}

impl Opening {
    fn new(dir: String, known: Option<Checkpoint>, producers_max: usize, page_cache_lost: bool) -> Self {
        let trusted_end = known
            .as_ref()
            .map_or(Offset::ZERO, |c| if page_cache_lost { c.durable_end } else { c.written_end });
        // Records below the log start were committed, so they count as known even beyond the trusted end.
        let known_end =
            known.as_ref().map_or(Offset::ZERO, |c| trusted_end.max(c.log_start).min(c.written_end));
        let mut epochs = Epochs::default();
        let mut producers = Producers::new(producers_max);
        let mut transactions = Transactions::default();
        let mut rebuild = false;
        let mut lost = Vec::new();
        if let Some(checkpoint) = &known {
            epochs = checkpoint.epochs.clone();
            producers = checkpoint.producers.clone();
            transactions = checkpoint.transactions.clone();
            rebuild = checkpoint.read_log;
            if known_end < checkpoint.written_end {
                epochs.truncate_tail(known_end);
                transactions.truncate_tail(known_end);
                lost = producers.truncate_tail(known_end);
                rebuild |= !lost.is_empty();
            }
        }
        Self {
            dir,
            page_cache_lost,
            trusted_end,
            known_end,
            log_start: known.as_ref().map_or(Offset::ZERO, |c| c.log_start),
            known,
            sealed: VecDeque::new(),
            active: None,
            epochs,
            producers,
            producers_max,
            transactions,
            rebuild,
            lost,
            must_roll: false,
            has_traces: false,
            cut_bytes: 0,
            lost_end: false,
            holes: Holes::default(),
        }
    }

    fn read_segments(
        &mut self,
        env: &mut Env<'_>,
        entries: &[DirEntry],
        bases: &[Offset],
    ) -> Result<(), DiskError> {
        let kept = self.without_empty_leftovers(env, bases)?;
        if let Some(&first) = kept.first() {
            self.follow_traces(env, entries, first)?;
        }
        if let Some(&first) = kept.first().filter(|first| **first > self.log_start) {
            // Each move of the log start is recorded before a file is removed. So this file was not trimmed:
            // it is missing.
            self.lack(self.log_start, first);
        }
        for (i, &base) in kept.iter().enumerate() {
            let Some(&next) = kept.get(i + 1) else {
                return self.read_active(env, base);
            };
            if let Some(cut_at) = self.read_sealed(env, base, next)? {
                // The segment is torn beyond the trusted end. No file behind it continues the log.
                for &later in kept[i + 1..].iter().rev() {
                    self.cut_bytes += env.disk.open(&self.log_path(later), OpenMode::Read)?.len()?;
                    SealedSegment::remove(env.disk, &self.dir, later)?;
                }
                return self.take_active(env, base, cut_at);
            }
        }
        Ok(())
    }

    /// Moves the log start past the files that a decision removed while the disk was too full to record that, at most to
    /// the `first` segment.
    fn follow_traces(&mut self, env: &Env<'_>, entries: &[DirEntry], first: Offset) -> Result<(), DiskError> {
        let traces = trace::find(env.disk, &self.dir, entries, first)?;
        // Only where overwriting needs space did an earlier build lack room for a checkpoint.
        let empty_counts =
            !env.disk.reserves() && self.known.as_ref().is_some_and(|known| !known.marks_traces);
        if let Some(end) = trace::end(&traces, first, empty_counts) {
            self.log_start = self.log_start.max(end);
            self.has_traces = true;
            if end > self.known_end {
                // The checkpoint has not seen the removed batches.
                self.producers.miss_all();
                if self.transactions.is_used() {
                    self.transactions.has_missed();
                }
            }
        }
        Ok(())
    }

    /// The checkpoint knows of records, but there is no segment: the whole log becomes a hole.
    fn lack_everything(&mut self, wall_ms: u64) {
        let end = self.known.as_ref().map_or(Offset::ZERO, |known| known.written_end);
        self.lack(self.log_start, end);
        self.active = Some(ActiveSegment::absent(end.max(self.log_start), wall_ms));
        self.must_roll = true;
    }

    /// Notes that the files with these offsets are missing.
    fn lack(&mut self, from: Offset, to: Offset) {
        if from < to {
            self.sealed.push_back(SealedSegment::missing(from, to, TIME_UNKNOWN));
            self.holes.put(Hole::new(from, to, None));
        }
    }

    /// Leaves out empty segments that an interrupted roll left behind. An empty segment counts only if it is
    /// the last one and its predecessor is sealed up to it.
    fn without_empty_leftovers(&self, env: &Env<'_>, bases: &[Offset]) -> Result<Vec<Offset>, DiskError> {
        let mut kept: Vec<Offset> = Vec::with_capacity(bases.len());
        for (i, &base) in bases.iter().enumerate() {
            let empty = env.disk.open(&self.log_path(base), OpenMode::Read)?.is_empty()?;
            let last = i + 1 == bases.len();
            let continues = match kept.last() {
                // The first segment may be empty because its records were never synced. The log then ends
                // there. Without this segment the log would seem to start behind it, as if it had been
                // trimmed.
                None => last || (self.page_cache_lost && bases[i + 1] > self.log_start),
                Some(&before) => {
                    last && self.seal_of(env, before)?.is_some_and(|seal| seal.end_offset == base)
                }
            };
            if empty && !continues {
                // Best effort: if the file stays, a later roll uses it.
                let _ = SealedSegment::remove(env.disk, &self.dir, base);
            } else {
                kept.push(base);
            }
        }
        if kept.is_empty() {
            kept.extend(bases.last());
        }
        Ok(kept)
    }

    fn cut_of(&self, base: Offset) -> Cut {
        Cut::of(base, self.known.as_ref().and_then(|known| known.cut))
    }

    fn log_path(&self, base: Offset) -> String {
        path_of(&self.dir, base, FileKind::Log)
    }

    fn seal_of(&self, env: &Env<'_>, base: Offset) -> Result<Option<Seal>, DiskError> {
        let file = env.disk.open(&path_of(&self.dir, base, FileKind::Index), OpenMode::Read);
        let seal = file.and_then(|file| IndexFile::new(file, IndexKind::Offsets, base).read_seal());
        Ok(if_readable(seal)?.flatten())
    }

    /// Reads a segment that has a successor. If it is torn beyond the trusted end, returns the end of its
    /// good batches.
    fn read_sealed(
        &mut self,
        env: &Env<'_>,
        base: Offset,
        next: Offset,
    ) -> Result<Option<Expect>, DiskError> {
        let file = env.disk.open(&self.log_path(base), OpenMode::Read)?;
        let size_bytes = file.len()?;
        let seal = self.seal_of(env, base)?.filter(|seal| {
            seal.size_bytes == size_bytes && base < seal.end_offset && seal.end_offset <= next
        });
        let trusted = next <= self.trusted_end || next <= self.log_start;
        let mut segment = SealedSegment {
            base_offset: base,
            end_offset: next,
            size_bytes,
            max_timestamp_ms: seal.map_or(i64::MAX, |s| s.max_timestamp_ms),
            last_append_ms: seal.map_or(TIME_UNKNOWN, |s| s.last_append_ms),
            unused_bytes: 0,
            missing: false,
        };
        if let Some(seal) = seal.filter(|_| trusted) {
            segment.end_offset = seal.end_offset;
        } else {
            let trusted_end = if trusted { next } else { self.trusted_end };
            let (Scanned { end, holes }, _) = self.scan(env, &*file, base, trusted_end)?;
            let end = if end.offset > next {
                position_of(&*file, self.cut_of(base).begin(), next, size_bytes)?
            } else {
                end
            };
            // A file that overlaps the next one may have holes behind its end.
            holes.into_iter().filter(|hole| hole.from < end.offset).for_each(|hole| self.holes.put(hole));
            if end.offset < next && !trusted && self.page_cache_lost {
                return Ok(Some(end));
            }
            (segment.end_offset, segment.size_bytes) = (end.offset, end.position);
        }
        if segment.size_bytes == size_bytes {
            segment.unused_bytes = unused_bytes(&*file, self.cut_of(base), size_bytes)?;
        }
        let end = segment.end_offset;
        if end > base {
            self.sealed.push_back(segment);
        }
        // A segment gets a successor only when it is complete. So the records between the two existed.
        self.lack(end, next);
        Ok(None)
    }

    fn read_active(&mut self, env: &mut Env<'_>, base: Offset) -> Result<(), DiskError> {
        let file = env.disk.open(&self.log_path(base), OpenMode::Read)?;
        let (Scanned { end, holes }, max_timestamp_ms) = self.scan(env, &*file, base, self.trusted_end)?;
        holes.into_iter().for_each(|hole| self.holes.put(hole));
        // A roll seals a segment only after it has created the next one. So a next segment existed and is
        // lost.
        self.lost_end |=
            base < end.offset && self.seal_of(env, base)?.is_some_and(|seal| seal.end_offset == end.offset);
        // In the second case the log was about to restart behind its end. Its remaining records lie below the
        // log start.
        if end.offset >= self.trusted_end || self.log_start >= self.trusted_end {
            self.take_active(env, base, end)?;
            if let Some(active) = &mut self.active {
                active.max_timestamp_ms = active.max_timestamp_ms.max(max_timestamp_ms);
            }
            return Ok(());
        }
        if end.offset > base {
            self.sealed.push_back(SealedSegment {
                base_offset: base,
                end_offset: end.offset,
                size_bytes: end.position,
                max_timestamp_ms,
                last_append_ms: env.wall_ms,
                unused_bytes: 0,
                missing: false,
            });
        }
        // The end of the log is lost, but its offsets must not be used again.
        self.lack(end.offset.max(self.log_start), self.trusted_end);
        self.active = Some(ActiveSegment::absent(self.trusted_end, env.wall_ms));
        self.must_roll = true;
        Ok(())
    }

    fn take_active(&mut self, env: &mut Env<'_>, base: Offset, end: Expect) -> Result<(), DiskError> {
        let mut active = ActiveSegment::new(base, end.offset, end.position, env.wall_ms);
        load_indexes(env, &self.dir, &mut active)?;
        active.max_timestamp_ms =
            active.times.last_key().and_then(|t| i64::try_from(t).ok()).unwrap_or(i64::MIN);
        if let Some(known) = self.known.as_ref().filter(|known| known.active.base_offset == base) {
            let times = known.active;
            // Nothing tells when the records behind the checkpoint were appended, so they count as new.
            if end.offset <= known.written_end {
                active.last_append_ms = times.last_append_ms.min(env.wall_ms);
            }
            if times.first_append_ms > 0 && end.position > 0 {
                active.first_append_ms = Some(times.first_append_ms);
            }
        }
        let file = active.file(env.disk, &self.dir)?;
        let size = file.len()?;
        if size > end.position {
            if !self.page_cache_lost && !file.is_readable(end.position, size) {
                // The bytes may be good, and the device may return them later, so they must not be cut. After
                // a power loss they may be cut: unsynced records are fetched from other copies anyway, and
                // the device has just returned all the others.
                return Err(DiskError::VolumeFailed { cause: FailureCause::IoError, operation: "read" });
            }
            self.cut_bytes += size - end.position;
            self.lost_end |= !is_broken_off(&*file, end, size)?;
        }
        // Unused blocks may be the room for markers.
        let has_unused =
            !self.transactions.is_used() && unused_bytes(&*file, self.cut_of(base), end.position)? > 0;
        if has_unused || size > end.position {
            match active.give_back(&*file) {
                // XFS needs a free block for this if a copy of the file shares its last one. Unused blocks may stay.
                Err(DiskError::OutOfSpace { .. }) if size == end.position => {}
                freed => freed?,
            }
        }
        active.close();
        self.active = Some(active);
        Ok(())
    }

    fn scan(
        &mut self,
        env: &Env<'_>,
        file: &dyn DiskFile,
        base: Offset,
        trusted_end: Offset,
    ) -> Result<(Scanned, i64), DiskError> {
        let index = load_index(env.disk, &self.dir, base, FileKind::Index, IndexKind::Offsets);
        let index = if_readable(index)?.unwrap_or_default();
        let mut max_timestamp_ms = i64::MIN;
        let known_end = self.known_end;
        // A power loss may undo the rename of a file that was emptied for a new log start. Its first bytes then look bad.
        // No synced record lies behind them, so the log ends there instead of getting a hole.
        let is_all_unsynced = self.page_cache_lost && trusted_end <= self.log_start;
        let trusted_end = if is_all_unsynced { Offset::ZERO } else { trusted_end };
        let known = Known {
            begin: self.cut_of(base).begin(),
            index: &index,
            trusted_end,
            page_cache_lost: self.page_cache_lost,
        };
        let (epochs, producers, transactions) =
            (&mut self.epochs, &mut self.producers, &mut self.transactions);
        let scanned = scan_segment(file, &known, &mut |header, trust| {
            max_timestamp_ms = max_timestamp_ms.max(header.max_timestamp_ms);
            // A batch may begin before the known end and reach beyond it. Its state from the checkpoint was
            // dropped above.
            if trust == Trust::Verified && header.end_offset() > known_end {
                if let Some(epoch) = header.leader_epoch {
                    epochs.wrote(epoch, header.base_offset);
                }
                producers.record(header);
                transactions.record(header, env.wall_ms);
            }
        })?;
        Ok((scanned, max_timestamp_ms))
    }

    fn finish(
        self,
        env: &mut Env<'_>,
        partition: PartitionId,
        checkpoint: SlotFile,
    ) -> Result<Opened, DiskError> {
        let mut active = self.active.expect("the last of at least one segment is the active one");
        let mut sealed = self.sealed;
        let mut later_ms = active.last_append_ms;
        for segment in sealed.iter_mut().rev() {
            if segment.last_append_ms == TIME_UNKNOWN {
                // A segment without a file or a seal is at least as old as the segment behind it.
                segment.last_append_ms = later_ms;
            }
            later_ms = segment.last_append_ms;
        }
        let first = sealed.front().map_or(active.base_offset, |s| s.base_offset);
        let log_start = self.log_start;
        // The checkpoint knows the decision only for the log start that it contains.
        let trimmed_by = self.known.as_ref().filter(|c| c.log_start == log_start).and_then(|c| c.trimmed_by);
        let mut must_roll = self.must_roll;
        let has_gap = active.end_offset < log_start;
        if has_gap {
            // The log was about to restart at its new start. The next trim completes this.
            active.end_offset = log_start;
            must_roll = true;
        }
        let log_end = active.end_offset;
        let high_watermark =
            self.known.as_ref().map_or(log_start, |c| c.high_watermark).clamp(log_start, log_end);
        let durable_end = self.known.as_ref().map_or(first, |c| c.durable_end).min(log_end);
        let mut epochs = self.epochs;
        epochs.truncate_above(log_end);
        let mut transactions = self.transactions;
        transactions.commit_to(high_watermark);
        // The checkpoint has seen the batches that are missing below its end, unless it knew no transaction.
        let seen_to =
            self.known.as_ref().filter(|c| c.transactions.is_used()).map_or(log_start, |_| self.known_end);
        if transactions.is_used() && self.holes.iter().any(|hole| hole.to > seen_to) {
            transactions.has_missed();
        }
        let mut producers = self.producers;
        if let Some(end) = self.holes.iter().map(|hole| hole.to).max().filter(|end| *end > self.known_end) {
            producers.miss_before(end);
        }
        let mut log = PartitionLog::from_recovery(RecoveredLog {
            id: partition,
            dir: self.dir,
            settings: LogSettings::default(),
            offsets: Offsets::new(log_start, high_watermark, log_end, durable_end),
            trimmed_by,
            sealed,
            cut: self.known.as_ref().and_then(|known| known.cut),
            holes: self.holes,
            active,
            epochs,
            producers,
            producers_max: self.producers_max,
            transactions,
            checkpoint,
            cleaning: self.known.as_ref().and_then(|known| known.cleaning),
            must_roll,
            has_traces: self.has_traces,
        });
        if self.rebuild {
            log.rebuild_producers(env, &self.lost)?;
        } else if let Some(known) = self.known.as_ref().filter(|known| known.producers.fills_checkpoint()) {
            log.find_recent_producers(env, known.active.last_append_ms)?;
        }
        let was_open = log.is_open();
        log.restore_transactions(env)?;
        if !was_open {
            log.close_file();
        }
        if self.cut_bytes > 0 {
            // Otherwise the next power loss could bring the old tail back in place of records that are
            // appended from now on.
            log.sync_cut(env)?;
        }
        let damaged = log.lacks().map(|hole| (hole.from, hole.to)).collect();
        let (cut_bytes, lost_end) = (self.cut_bytes, self.lost_end);
        Ok(Opened { log, cut_bytes, lost_end, damaged, unknown_entries: 0 })
    }
}
