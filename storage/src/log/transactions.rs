//! The transactions of one log: which are open, and which were aborted (`docs/design/transactions.md#markers`).
//!
//! ```text
//!   a1  b1  a2  B  c1  A  c2  d1                 a1: a batch of producer a;  A: its marker
//!   ^              ^   ^
//!   |              |   high watermark
//!   |              last stable offset: c is the oldest transaction without a marker
//!   settled end: the marker of a is not committed yet
//! ```
//!
//! The state follows from the headers of the batches alone. So a checkpoint may leave it out, and the log finds it again.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, BufMut};
use plimsoll_proto::batch::{BatchHeader, Decision, Marker};
use plimsoll_proto::ids::{Offset, ProducerEpoch, ProducerId};
use plimsoll_proto::numbers::saturate;

use super::LostMarkers;

/// A transaction that has records in the log, and no marker yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Its producer.
    pub producer: ProducerId,
    /// Epoch of its batches.
    pub epoch: ProducerEpoch,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// None of its records lies at or behind this offset.
    pub end_offset: Offset,
    /// Cluster time at which this replica saw its first batch. `u64::MAX` while the time is not known.
    pub began_ms: u64,
}

/// A transaction whose records readers of committed records must drop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Its producer.
    pub producer: ProducerId,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub marker_offset: Offset,
}

/// Tells which batches of the log the state has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Seen {
    /// All, and none belongs to a transaction. A checkpoint has no trace of such a state.
    #[default]
    NoTransaction,
    All,
    /// All that could be read while the log lacked this many offsets.
    AllBut(u64),
    /// The log must be read again.
    Unknown,
}

/// A marker at or above the high watermark. A truncation may remove it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Uncommitted {
    offset: Offset,
    ended: Option<OpenTransaction>,
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transactions {
    seen: Seen,
    open: BTreeMap<ProducerId, OpenTransaction>,
    /// In the order of their offsets.
    uncommitted: VecDeque<Uncommitted>,
    /// Start and end of the last committed markers that directly follow each other.
    last_markers: (Offset, Offset),
    /// The first offset of each aborted transaction, by its producer and the offset of its marker.
    aborted: BTreeMap<(ProducerId, Offset), Offset>,
    /// Set if the state comes from a reading of a log with holes. No checkpoint has such a state.
    lost_markers: Option<Box<LostMarkers>>,
}

/// Changes.
impl Transactions {
    /// The state of a log that has had transactions, before anything is known about them.
    pub(crate) fn unknown() -> Self {
        Self { seen: Seen::Unknown, ..Self::default() }
    }

    /// The state before a reading of the whole log.
    pub(super) fn begin_reading() -> Self {
        Self { lost_markers: Some(Box::default()), ..Self::default() }
    }

    /// Takes a hole that a reading has met.
    pub(super) fn record_hole(&mut self, from: Offset) {
        self.lost_markers.iter_mut().for_each(|lost| lost.record_hole(from));
    }

    /// Takes the next batch of the log, at cluster time `now_ms`.
    pub(crate) fn record(&mut self, header: &BatchHeader, now_ms: u64) {
        let Some(batch) = header.producer.filter(|_| header.transactional) else { return };
        if self.seen == Seen::NoTransaction {
            self.seen = Seen::All;
        }
        self.lost_markers.iter_mut().for_each(|lost| lost.record(header));
        let offset = header.base_offset;
        if let Some(marker) = Marker::of(header) {
            let ended = self.open.remove(&batch.id);
            if let Some(ended) = ended.filter(|_| marker.decision == Decision::Abort) {
                self.aborted.insert((batch.id, offset), ended.first_offset);
            }
            self.uncommitted.push_back(Uncommitted { offset, ended });
        } else if header.record_count > 0 {
            let first = OpenTransaction {
                producer: batch.id,
                epoch: batch.epoch,
                first_offset: offset,
                end_offset: offset,
                began_ms: now_ms,
            };
            let open = self.open.entry(batch.id).or_insert(first);
            (open.epoch, open.end_offset) = (batch.epoch, header.end_offset());
        }
    }

    /// Notes that the high watermark has risen.
    pub(crate) fn commit_to(&mut self, high_watermark: Offset) {
        while let Some(marker) = self.uncommitted.front().copied().filter(|it| it.offset < high_watermark) {
            self.uncommitted.pop_front();
            let (from, to) = self.last_markers;
            let end = marker.offset.checked_add(1).expect("the marker lies below the high watermark");
            self.last_markers = (if to == marker.offset { from } else { marker.offset }, end);
        }
    }

    /// Forgets the transactions that have no record at or behind the log start. Reading the log would not find them either.
    pub(crate) fn trim_head(&mut self, log_start: Offset) {
        self.commit_to(log_start);
        self.open.retain(|_, open| open.end_offset > log_start);
        self.aborted.retain(|(_, marker), _| *marker >= log_start);
    }

    /// Undoes the batches from `to` on. If that takes a committed marker, or the log has holes, the state becomes unknown.
    pub(crate) fn truncate_tail(&mut self, to: Offset) {
        if to < self.last_markers.1 || self.lost_markers.is_some() {
            *self = Self::unknown();
        }
        self.open.retain(|_, open| open.first_offset < to);
        while let Some(marker) = self.uncommitted.back().copied().filter(|it| it.offset >= to) {
            self.uncommitted.pop_back();
            if let Some(ended) = marker.ended {
                self.aborted.remove(&(ended.producer, marker.offset));
                self.open.extend((ended.first_offset < to).then_some((ended.producer, ended)));
            }
        }
        self.open.values_mut().for_each(|open| open.end_offset = open.end_offset.min(to));
    }

    /// Notes that cleaning has removed all aborted records below this offset.
    pub(super) fn forget_aborted_below(&mut self, offset: Offset) {
        self.aborted.retain(|(_, marker), _| *marker >= offset);
    }

    /// Notes that the log has batches that the state has not seen.
    pub(crate) fn has_missed(&mut self) {
        self.seen = Seen::Unknown;
    }

    /// Ends a reading of the whole log, which `lacks` this many offsets. Transactions keep the age that they had in `before`.
    pub(super) fn end_reading(&mut self, lacks: u64, before: &Self) {
        self.seen = if lacks == 0 { Seen::All } else { Seen::AllBut(lacks) };
        self.lost_markers.take_if(|_| lacks == 0);
        for open in self.open.values_mut() {
            let same = before.open.get(&open.producer).filter(|it| it.first_offset == open.first_offset);
            open.began_ms = same.map_or(open.began_ms, |same| same.began_ms);
        }
    }

    /// Corrects times that lie after `now_ms`, or were not known.
    pub(super) fn bound_times(&mut self, now_ms: u64) {
        self.open.values_mut().for_each(|open| open.began_ms = open.began_ms.min(now_ms));
    }
}

/// Questions.
impl Transactions {
    pub(super) fn seen(&self) -> Seen {
        self.seen
    }

    /// True if the log has ever had a transaction.
    pub(crate) fn is_used(&self) -> bool {
        self.seen != Seen::NoTransaction
    }

    pub(super) fn open(&self) -> &BTreeMap<ProducerId, OpenTransaction> {
        &self.open
    }

    pub(super) fn lost_markers(&self) -> Option<&LostMarkers> {
        self.lost_markers.as_deref()
    }

    /// True for a batch whose marker may be lost. It counts neither as committed nor as aborted.
    pub(super) fn is_undecided(&self, header: &BatchHeader) -> bool {
        self.lost_markers().is_some_and(|lost| lost.is_undecided(header))
    }

    /// True if a batch or a marker of a transaction may lie at or behind this offset.
    pub(super) fn reaches(&self, offset: Offset) -> bool {
        self.seen == Seen::Unknown
            || !self.has_no_marker_from(offset)
            || self.uncommitted.back().is_some_and(|marker| marker.offset >= offset)
            || self.open.values().any(|open| open.end_offset > offset)
    }

    /// True if no transaction is open, and no truncation of uncommitted batches can open one.
    pub(super) fn is_quiet(&self) -> bool {
        self.open.is_empty() && self.uncommitted.is_empty() && self.seen != Seen::Unknown
    }

    /// True if no committed marker lies at or behind `offset`.
    pub(super) fn has_no_marker_from(&self, offset: Offset) -> bool {
        self.last_markers.1 <= offset
    }

    /// Start of the oldest open transaction, at most the high watermark.
    pub(super) fn stable_end(&self, high_watermark: Offset) -> Offset {
        self.open.values().map(|open| open.first_offset).fold(high_watermark, Offset::min)
    }

    /// Start of the oldest transaction without a committed marker, at most the high watermark.
    pub(super) fn settled_end(&self, high_watermark: Offset) -> Offset {
        let ending = self.uncommitted.iter().filter_map(|marker| Some(marker.ended?.first_offset));
        ending.fold(self.stable_end(high_watermark), Offset::min)
    }

    /// The high watermark without the markers directly before it.
    pub(super) fn records_end(&self, high_watermark: Offset) -> Offset {
        let (from, to) = self.last_markers;
        if to == high_watermark { from } else { high_watermark }
    }

    /// The aborted transaction that a batch or a marker belongs to.
    pub(crate) fn aborted_with(&self, header: &BatchHeader) -> Option<AbortedTransaction> {
        let (producer, offset) = (header.producer.filter(|_| header.transactional)?.id, header.base_offset);
        let next = self.aborted.range((producer, offset)..=(producer, Offset::MAX)).next();
        let (&(_, marker_offset), &first_offset) = next?;
        (first_offset <= offset && !self.is_undecided(header)).then_some(AbortedTransaction {
            producer,
            first_offset,
            marker_offset,
        })
    }

    /// For each of these next batches, the number of transactions that are open behind it.
    pub(super) fn open_after(&self, headers: &[BatchHeader]) -> impl Iterator<Item = u64> {
        let mut count = u64::try_from(self.open.len()).expect("usize is at most 64 bits");
        let mut changed = BTreeMap::new();
        headers.iter().map(move |header| {
            if let Some(batch) = header.producer.filter(|_| header.transactional) {
                let was_open = changed.insert(batch.id, !header.control);
                let was_open = was_open.unwrap_or_else(|| self.open.contains_key(&batch.id));
                count = count + u64::from(!header.control) - u64::from(was_open);
            }
            count
        })
    }
}

/// The part of a checkpoint.
///
/// ```text
///   is known 1, and only if it is: last markers from 8, to 8
///   count 4, { open transaction }*
///   count 4, { offset of an uncommitted marker 8, ends a transaction 1, [ open transaction ] }*
///   count 4, { producer id 8, offset of the abort marker 8, first offset 8 }*
///
///   open transaction: producer id 8, epoch 2, first offset 8, end offset 8, began 8
/// ```
impl Transactions {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let count = |n: usize| saturate::<u32>(n);
        out.put_u8(u8::from(self.seen == Seen::All));
        if self.seen != Seen::All {
            return;
        }
        out.put_u64(self.last_markers.0.get());
        out.put_u64(self.last_markers.1.get());
        out.put_u32(count(self.open.len()));
        self.open.values().for_each(|open| encode_open(open, out));
        out.put_u32(count(self.uncommitted.len()));
        for marker in &self.uncommitted {
            out.put_u64(marker.offset.get());
            out.put_u8(u8::from(marker.ended.is_some()));
            marker.ended.iter().for_each(|ended| encode_open(ended, out));
        }
        out.put_u32(count(self.aborted.len()));
        for ((producer, marker), first) in &self.aborted {
            out.put_i64(producer.0);
            out.put_u64(marker.get());
            out.put_u64(first.get());
        }
    }

    pub(super) fn decode(from: &mut &[u8]) -> Option<Self> {
        if from.try_get_u8().ok()? == 0 {
            return Some(Self::unknown());
        }
        let mut all =
            Self { seen: Seen::All, last_markers: (offset(from)?, offset(from)?), ..Self::default() };
        for _ in 0..from.try_get_u32().ok()? {
            let open = decode_open(from)?;
            all.open.insert(open.producer, open);
        }
        for _ in 0..from.try_get_u32().ok()? {
            let offset = offset(from)?;
            let ended = if from.try_get_u8().ok()? == 0 { None } else { Some(decode_open(from)?) };
            all.uncommitted.push_back(Uncommitted { offset, ended });
        }
        for _ in 0..from.try_get_u32().ok()? {
            all.aborted.insert((ProducerId(from.try_get_i64().ok()?), offset(from)?), offset(from)?);
        }
        Some(all)
    }
}

fn encode_open(open: &OpenTransaction, out: &mut Vec<u8>) {
    out.put_i64(open.producer.0);
    out.put_i16(open.epoch.0);
    [open.first_offset.get(), open.end_offset.get(), open.began_ms].into_iter().for_each(|n| out.put_u64(n));
}

fn decode_open(from: &mut &[u8]) -> Option<OpenTransaction> {
    Some(OpenTransaction {
        producer: ProducerId(from.try_get_i64().ok()?),
        epoch: ProducerEpoch(from.try_get_i16().ok()?),
        first_offset: offset(from)?,
        end_offset: offset(from)?,
        began_ms: from.try_get_u64().ok()?,
    })
}

fn offset(from: &mut &[u8]) -> Option<Offset> {
    Offset::new(from.try_get_u64().ok()?).ok()
}
