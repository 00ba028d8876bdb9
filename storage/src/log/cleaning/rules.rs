//! Decides what stays of each batch. Nothing here reads the disk.
//!
//! [`Rules`] first learn from all batches of a pass, in order. After that they judge each batch by itself, so segments can be
//! rewritten in any order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use plimsoll_proto::batch::{
    self, BatchError, BatchHeader, Compression, HEADER_BYTES, KeyedRecord, Marker, Thinning,
};
use plimsoll_proto::ids::{Offset, ProducerId};

use super::audit::{Audit, Removal};
use super::key_map::KeyMap;
use super::state::{Deadline, Waiting};
use crate::log::{Producers, Transactions};

/// A pass follows this many producers besides those that the log remembers.
const FORGOTTEN_PRODUCERS_MAX: usize = 50_000;
/// Largest number of markers that one pass drops.
const MARKERS_MAX: usize = 1 << 20;
/// Bytes by which a record usually grows when its batch gets a deadline.
const DEADLINE_BYTES: usize = 5;

/// The limits for tombstones and markers in one pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tombstones {
    pub(super) drop_below: Offset,
    pub(super) now_ms: u64,
    /// Deadline for those that have none yet.
    pub(super) deadline_ms: i64,
}

/// The last batch and the last marker of a producer within a pass.
#[derive(Clone, Copy, Debug, Default)]
struct LastBatch {
    base_offset: Option<Offset>,
    marker_offset: Option<Offset>,
    /// The next marker ends a transaction of which a batch is left, if only its header.
    is_in_transaction: bool,
    has_records: bool,
    /// The log remembers the producer, or a copy would take an earlier batch for the last one.
    is_needed: bool,
}

pub(super) struct Rules {
    /// The records whose keys are in the map. The end falls if the map becomes full.
    mapped: Range<Offset>,
    keys: KeyMap,
    tombstones: Tombstones,
    /// Base offsets of the batches by which the log recognises a retry.
    latest: BTreeSet<Offset>,
    /// The latest batches may be uncommitted. After their truncation, these tell the next sequence.
    last_batches: BTreeMap<ProducerId, LastBatch>,
    last_batches_max: usize,
    transactions: Transactions,
    /// Offsets of the markers of whose transactions an earlier pass has left no batch, ascending.
    bare_markers: Vec<Offset>,
}

/// The result of cleaning for one batch.
pub(super) enum Fate<'a> {
    Stays,
    /// Its offsets become a part of a gap.
    Goes,
    /// Only its header stays, for the state of its producer.
    Emptied,
    Thinned {
        batch: Thinning<'a>,
        keep: Vec<bool>,
        deadline_ms: Option<i64>,
    },
}

pub(super) struct Verdict<'a> {
    pub(super) fate: Fate<'a>,
    /// Size of what stays. An estimate for a thinned batch, and 0 for a gap.
    pub(super) bytes: usize,
    /// Offset behind the last tombstone or marker that is dropped.
    pub(super) dropped_to: Offset,
    pub(super) waiting: Waiting,
}

impl Verdict<'_> {
    fn of(fate: Fate<'_>, bytes: usize) -> Verdict<'_> {
        Verdict { fate, bytes, dropped_to: Offset::ZERO, waiting: Waiting::default() }
    }

    pub(super) fn changes(&self, header: &BatchHeader) -> bool {
        !matches!(self.fate, Fate::Stays) && !header.is_gap()
    }

    /// Appends what stays of the batch, unless that is a gap.
    pub(super) fn write(
        self,
        header: &BatchHeader,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), BatchError> {
        match self.fate {
            Fate::Stays => out.extend_from_slice(bytes),
            Fate::Goes => {}
            Fate::Emptied => out.extend_from_slice(&batch::emptied(header)?),
            Fate::Thinned { batch, keep, deadline_ms } => {
                let mut keep = keep.into_iter();
                batch.write(|_| keep.next().expect("each record was judged"), deadline_ms, out)?;
            }
        }
        Ok(())
    }
}

impl Rules {
    pub(super) fn new(
        mapped: Range<Offset>,
        keys: KeyMap,
        tombstones: Tombstones,
        producers: &Producers,
        transactions: Transactions,
    ) -> Self {
        let batches = producers.iter().flat_map(|(_, producer)| &producer.batches);
        let needed = LastBatch { is_needed: true, ..LastBatch::default() };
        let last_batches: BTreeMap<_, _> = producers.iter().map(|(id, _)| (id, needed)).collect();
        Self {
            mapped,
            keys,
            tombstones,
            latest: batches.map(|batch| batch.base_offset).collect(),
            last_batches_max: last_batches.len() + FORGOTTEN_PRODUCERS_MAX,
            last_batches,
            transactions,
            bare_markers: Vec::new(),
        }
    }

    /// Records from this offset on replace nothing, and stay.
    pub(super) fn end(&self) -> Offset {
        self.mapped.end
    }

    /// Notes that the pass can't read all batches from this offset on. They may have the records of any later marker, or a value
    /// of any later tombstone.
    pub(super) fn leave_out(&mut self, from: Offset) {
        self.tombstones.drop_below = self.tombstones.drop_below.min(from);
    }

    /// The audit of a survey that begins at `start`.
    pub(super) fn audit(&self, start: Offset) -> Audit {
        Audit::new(start, self.mapped.clone(), super::wide(self.keys.key_count()))
    }

    pub(super) fn removal(&self, header: &BatchHeader, verdict: &Verdict<'_>) -> Removal {
        let kept_records = match &verdict.fate {
            Fate::Stays => header.record_count,
            Fate::Goes | Fate::Emptied => 0,
            Fate::Thinned { keep, .. } => keep.iter().copied().map(u32::from).sum(),
        };
        let is_aborted = self.transactions.aborted_with(header).is_some();
        Removal { kept_records, is_aborted, drops: verdict.dropped_to > Offset::ZERO }
    }

    /// Takes the next batch of the log. Returns the number of bytes that it has looked at.
    pub(super) fn learn(&mut self, header: &BatchHeader, bytes: &[u8]) -> usize {
        self.learn_producer(header);
        if header.control
            || self.transactions.is_undecided(header)
            || self.transactions.aborted_with(header).is_some()
        {
            return bytes.len();
        }
        let batch = (header.end_offset() > self.mapped.start).then(|| Thinning::open(bytes));
        let Some(Ok(batch)) = batch else { return bytes.len() };
        // A leader has checked the records. If they can't be read nevertheless, the batch stays as it is.
        let _ = batch.for_each(|record| {
            if let Some(key) = record.key.filter(|_| self.mapped.contains(&record.offset))
                && !self.keys.put(key, record.offset)
            {
                self.mapped.end = record.offset;
            }
        });
        batch.plain_bytes().max(bytes.len())
    }

    fn learn_producer(&mut self, header: &BatchHeader) {
        let Some(id) = header.producer.map(|producer| producer.id) else { return };
        if self.last_batches.len() >= self.last_batches_max && !self.last_batches.contains_key(&id) {
            return;
        }
        let last = self.last_batches.entry(id).or_default();
        if Marker::of(header).is_some() {
            if !last.is_in_transaction && self.bare_markers.len() < MARKERS_MAX {
                self.bare_markers.push(header.base_offset);
            }
            (last.marker_offset, last.is_in_transaction) = (Some(header.base_offset), false);
        } else {
            last.is_needed |= last.has_records;
            last.is_in_transaction |= header.transactional;
            (last.base_offset, last.has_records) = (Some(header.base_offset), header.record_count > 0);
        }
    }

    pub(super) fn judge<'a>(&self, header: &BatchHeader, bytes: &'a [u8]) -> Verdict<'a> {
        let stays = || Verdict::of(Fate::Stays, bytes.len());
        if header.base_offset >= self.end() {
            stays()
        } else if header.control && header.producer.is_none() {
            // A mirrored marker ends nothing. The last one takes readers to the end of the log.
            if header.end_offset() < self.end() { Verdict::of(Fate::Goes, 0) } else { stays() }
        } else if header.control {
            self.judge_marker(header)
        } else if header.record_count == 0 || self.transactions.aborted_with(header).is_some() {
            self.without_records(header)
        } else {
            Thinning::open(bytes)
                .and_then(|batch| self.judge_records(header, batch))
                .unwrap_or_else(|_| stays())
        }
    }

    /// The last marker of a producer stays, because a copy learns its epoch from it.
    fn judge_marker<'a>(&self, header: &BatchHeader) -> Verdict<'a> {
        let (offset, stays) = (header.base_offset, Verdict::of(Fate::Stays, header.size_bytes));
        let last = header.producer.and_then(|producer| self.last_batches.get(&producer.id));
        let is_last = last
            .is_some_and(|last| (last.is_needed || last.has_records) && last.marker_offset == Some(offset));
        if is_last || self.bare_markers.binary_search(&offset).is_err() {
            stays
        } else if offset < self.tombstones.drop_below {
            Verdict { dropped_to: header.end_offset(), ..Verdict::of(Fate::Goes, 0) }
        } else {
            Verdict { waiting: self.marker_from(offset), ..stays }
        }
    }

    /// A later pass may drop a marker at this offset or behind it.
    fn marker_from(&self, offset: Offset) -> Waiting {
        Waiting { tombstone: None, marker: Some(Deadline { at_ms: self.tombstones.deadline_ms, offset }) }
    }

    fn without_records<'a>(&self, header: &BatchHeader) -> Verdict<'a> {
        let is_last = |last: &LastBatch| last.is_needed && last.base_offset == Some(header.base_offset);
        let is_needed = header.producer.is_some_and(|producer| {
            self.latest.contains(&header.base_offset)
                || self.last_batches.get(&producer.id).is_some_and(is_last)
        });
        match (is_needed, header.record_count) {
            (false, _) if header.transactional => {
                Verdict { waiting: self.marker_from(header.base_offset), ..Verdict::of(Fate::Goes, 0) }
            }
            (false, _) => Verdict::of(Fate::Goes, 0),
            (true, 0) => Verdict::of(Fate::Stays, HEADER_BYTES),
            (true, _) => Verdict::of(Fate::Emptied, HEADER_BYTES),
        }
    }

    fn judge_records<'a>(
        &self,
        header: &BatchHeader,
        batch: Thinning<'a>,
    ) -> Result<Verdict<'a>, BatchError> {
        let (mut keep, mut kept, mut kept_bytes) = (Vec::new(), 0, 0);
        let (mut dropped_to, mut first_tombstone) = (Offset::ZERO, None);
        batch.for_each(|record| {
            let is_replaced = record.key.is_some_and(|key| self.keys.has_later(key, record.offset));
            let is_over = !is_replaced && self.is_over(header, record);
            keep.push(!is_replaced && !is_over);
            if is_over {
                dropped_to = record.offset.checked_add(1).unwrap_or(Offset::MAX);
            } else if !is_replaced {
                (kept, kept_bytes) = (kept + 1, kept_bytes + record.bytes);
                first_tombstone = first_tombstone.or(record.is_tombstone.then_some(record.offset));
            }
        })?;
        if kept == 0 {
            return Ok(Verdict { dropped_to, ..self.without_records(header) });
        }
        let wants_deadline =
            first_tombstone.is_some() && !header.has_deadline && header.end_offset() <= self.end();
        let deadline_ms =
            Some(self.tombstones.deadline_ms).filter(|at_ms| wants_deadline && batch.takes_deadline(*at_ms));
        let waits = first_tombstone.zip(deadline_ms.or(header.deadline_ms()));
        let waiting =
            Waiting { tombstone: waits.map(|(offset, at_ms)| Deadline { at_ms, offset }), marker: None };
        if kept == keep.len() && deadline_ms.is_none() {
            return Ok(Verdict { waiting, ..Verdict::of(Fate::Stays, header.size_bytes) });
        }
        let plain_bytes = kept_bytes + if deadline_ms.is_some() { kept * DEADLINE_BYTES } else { 0 };
        let bytes = match header.compression {
            Compression::None => HEADER_BYTES + plain_bytes,
            // Fewer records compress worse.
            _ => {
                HEADER_BYTES
                    + header.size_bytes.min(2 * header.size_bytes * plain_bytes / batch.plain_bytes())
            }
        };
        Ok(Verdict { fate: Fate::Thinned { batch, keep, deadline_ms }, bytes, dropped_to, waiting })
    }

    /// True for a tombstone that may be dropped.
    fn is_over(&self, header: &BatchHeader, record: &KeyedRecord<'_>) -> bool {
        let Tombstones { drop_below, now_ms, .. } = self.tombstones;
        record.is_tombstone
            && record.offset < drop_below
            && header
                .deadline_ms()
                .is_some_and(|at_ms| Deadline { at_ms, offset: record.offset }.is_over(now_ms))
    }
}
