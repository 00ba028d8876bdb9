//! Idempotence: the state of each producer that wrote to a log.

mod knowledge;
#[cfg(test)]
mod model_tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use plimsoll_proto::batch::{BatchHeader, IfUnknown, Marker, ProducerSequence, Sequence};
use plimsoll_proto::ids::{Offset, ProducerEpoch, ProducerId};

pub(super) use self::knowledge::ProducerKnowledge;
use self::knowledge::REMEMBERED_MS;
use super::AppendError;
use super::times::{UNKNOWN, since};

/// Number of batches remembered for each producer, to detect duplicates.
pub(crate) const BATCHES_KEPT: usize = 5;
/// A producer may stay one step longer than [`REMEMBERED_MS`].
const STEP_MS: u64 = 3_600_000;
/// A producer may retry for this long after its last batch. Afterwards it is *idle*.
pub(super) const RETRIES_MS: u64 = 10 * 60_000;
/// Memory of one producer in one log, with its place in the map.
pub const PRODUCER_MEMORY_BYTES: usize = 280;
/// The same after it has shrunk to its last batch.
const SHRUNK_MEMORY_BYTES: usize = PRODUCER_MEMORY_BYTES - (BATCHES_KEPT - 1) * size_of::<KeptBatch>();
/// Room for producers in the largest checkpoint, beside all leader epochs.
const STORED_BYTES_MAX: usize = 225 << 10;
/// Bytes of a producer, a batch and a marker in a checkpoint.
const PRODUCER_BYTES: usize = 12;
const BATCH_BYTES: usize = 16;
const MARKER_BYTES: usize = 14;
const LARGEST_STORED_BYTES: usize = PRODUCER_BYTES + BATCHES_KEPT * BATCH_BYTES + MARKER_BYTES;

/// A batch that was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeptBatch {
    pub(crate) base_sequence: Sequence,
    pub(crate) records: u32,
    pub(crate) base_offset: Offset,
}

impl KeptBatch {
    pub(crate) fn next_sequence(&self) -> Sequence {
        self.base_sequence.advance(self.records)
    }

    pub(crate) fn end_offset(&self) -> Offset {
        self.base_offset.checked_add(u64::from(self.records)).unwrap_or(Offset::MAX)
    }
}

/// The last marker of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeptMarker {
    pub(crate) end_offset: Offset,
    pub(crate) epoch: ProducerEpoch,
    /// Number of the transaction that it has ended.
    pub(crate) number: u32,
}

/// The batches of a producer's epoch that came before its kept ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Earlier {
    None,
    /// There may be some. Without a kept batch, the next sequence is unknown.
    Unknown,
    /// No batch is kept, but another copy has told the next sequence.
    EndAt(Sequence),
}

/// State of one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Producer {
    /// Epoch of its batches.
    pub(crate) epoch: ProducerEpoch,
    pub(crate) earlier: Earlier,
    /// Oldest first.
    pub(crate) batches: VecDeque<KeptBatch>,
    pub(crate) marker: Option<KeptMarker>,
    /// Neither its age nor the number of producers makes the log forget it then.
    pub(crate) is_in_transaction: bool,
    /// Cluster time of its last batch or marker. It is not stored, so it is [`UNKNOWN`] after the log was read.
    pub(crate) used_ms: u64,
    pub(crate) is_shrunk: bool,
}

impl Producer {
    pub(crate) fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            earlier: Earlier::None,
            batches: VecDeque::new(),
            marker: None,
            is_in_transaction: false,
            used_ms: UNKNOWN,
            is_shrunk: false,
        }
    }

    /// The log refuses lower epochs.
    pub(crate) fn latest_epoch(&self) -> ProducerEpoch {
        self.marker.map_or(self.epoch, |marker| marker.epoch.max(self.epoch))
    }

    /// The sequence that continues its batches. `None` if the log has seen none, or does not know the last one.
    fn next_sequence(&self) -> Option<Sequence> {
        match (self.batches.back(), self.earlier) {
            (Some(last), _) => Some(last.next_sequence()),
            (None, Earlier::EndAt(next)) => Some(next),
            (None, Earlier::None | Earlier::Unknown) => None,
        }
    }

    fn take_batch(&mut self, batch: ProducerSequence, header: &BatchHeader) {
        if self.epoch != batch.epoch {
            *self = Self { marker: self.marker, ..Self::new(batch.epoch) };
        }
        if self.batches.len() == BATCHES_KEPT {
            self.batches.pop_front();
            self.earlier = Earlier::Unknown;
        } else if self.batches.is_empty() {
            self.earlier = if batch.base == Sequence::ZERO { Earlier::None } else { Earlier::Unknown };
        }
        self.is_shrunk = false;
        self.batches.reserve_exact(1);
        self.batches.push_back(KeptBatch {
            base_sequence: batch.base,
            records: header.offset_count(),
            base_offset: header.base_offset,
        });
    }

    /// Takes the older batches of a state that ends with the same batch. Their records are deleted, but they tell the next
    /// sequence if a truncation takes the newer ones.
    fn adopt_older_batches(&mut self, former: &Self) {
        let mut pairs = former.batches.iter().zip(former.batches.iter().skip(1));
        let has_no_gap = pairs.all(|(older, newer)| older.next_sequence() == newer.base_sequence);
        if has_no_gap
            && self.batches.back() == former.batches.back()
            && self.batches.len() < former.batches.len()
        {
            self.batches.clone_from(&former.batches);
            self.is_shrunk = false;
            self.earlier = former.earlier;
        }
    }

    /// Forgets the batches and the marker that end beyond `to`. Returns true if it had such a marker.
    fn truncate_tail(&mut self, to: Offset) -> bool {
        self.batches.retain(|batch| batch.end_offset() <= to);
        let Some(marker) = self.marker.as_mut().filter(|marker| marker.end_offset > to) else { return false };
        // A transaction begins only after the one before it has ended.
        let number = marker.number.wrapping_sub(1);
        *marker = KeptMarker { end_offset: Offset::ZERO, epoch: self.epoch, number };
        true
    }

    fn is_idle(&self, now_ms: u64) -> bool {
        !self.is_in_transaction && since(self.used_ms, now_ms) >= RETRIES_MS
    }

    fn shrink(&mut self) {
        if self.batches.len() > 1 {
            self.batches = self.batches.split_off(self.batches.len() - 1);
            self.earlier = Earlier::Unknown;
        }
        self.is_shrunk = true;
    }

    fn memory_bytes(&self) -> usize {
        if self.is_shrunk { SHRUNK_MEMORY_BYTES } else { PRODUCER_MEMORY_BYTES }
    }

    fn stored_bytes(&self) -> usize {
        let entries = self.batches.len() + usize::from(matches!(self.earlier, Earlier::EndAt(_)));
        PRODUCER_BYTES + entries * BATCH_BYTES + self.marker.map_or(0, |_| MARKER_BYTES)
    }

    /// End of its last batch or marker.
    fn end_offset(&self) -> Offset {
        let of_batches = self.batches.back().map_or(Offset::ZERO, KeptBatch::end_offset);
        self.marker.map_or(of_batches, |marker| marker.end_offset.max(of_batches))
    }
}

/// Result of checking the sequence of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceCheck {
    /// The batch is the expected next one.
    Next,
    /// The batch is already in the log.
    Duplicate(KeptBatch),
}

/// All producers of a log. A producer is forgotten a day after its last batch, or earlier if its volume needs the memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Producers {
    /// Checkpoints and loans clone a log, and must not double its memory.
    known: Arc<BTreeMap<ProducerId, Producer>>,
    /// The limit of the whole volume. It also holds while this log is read.
    producers_max: usize,
    /// Sum of [`Producer::memory_bytes`].
    memory_bytes: usize,
    /// Cluster time of the last search for producers that are a day old.
    expired_ms: Option<u64>,
    knowledge: ProducerKnowledge,
}

impl Producers {
    pub(crate) fn new(producers_max: usize) -> Self {
        Self::knowing(producers_max, ProducerKnowledge::default())
    }

    /// A state without producers, to which those of a checkpoint are added.
    pub(super) fn knowing(producers_max: usize, knowledge: ProducerKnowledge) -> Self {
        Self {
            known: Arc::default(),
            producers_max: producers_max.max(1),
            memory_bytes: 0,
            expired_ms: None,
            knowledge,
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ProducerId, &Producer)> {
        self.known.iter().map(|(id, producer)| (*id, producer))
    }

    pub(crate) fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.known.get(&id)
    }

    /// Notes which producers have an open transaction, after the log was opened or shortened. A transaction whose records
    /// all lie before `log_start` stays open until its marker comes.
    pub(crate) fn keep_only_open(&mut self, log_start: Offset, is_open: impl Fn(ProducerId) -> bool) {
        for (id, producer) in Arc::make_mut(&mut self.known) {
            let is_deleted = producer.is_in_transaction && producer.end_offset() <= log_start;
            producer.is_in_transaction = is_deleted || is_open(*id);
        }
    }

    /// Number of transactions without a marker whose records all lie before `log_start`.
    pub(crate) fn deleted_transactions(&self, log_start: Offset) -> usize {
        self.known.values().filter(|it| it.is_in_transaction && it.end_offset() <= log_start).count()
    }

    pub(super) fn knowledge(&self) -> ProducerKnowledge {
        self.knowledge
    }

    pub(crate) fn insert(&mut self, id: ProducerId, producer: Producer) {
        self.memory_bytes += producer.memory_bytes();
        let replaced = Arc::make_mut(&mut self.known).insert(id, producer);
        self.memory_bytes -= replaced.map_or(0, |replaced| replaced.memory_bytes());
        self.bound();
    }

    /// Checks the sequence of a producer's batch. Changes nothing.
    pub(crate) fn check(
        &self,
        batch: &ProducerSequence,
        records: u32,
        if_unknown: IfUnknown,
    ) -> Result<SequenceCheck, AppendError> {
        let known = self.known.get(&batch.id);
        if let Some(known) = known.filter(|known| batch.epoch == known.epoch) {
            let same = |kept: &&KeptBatch| kept.base_sequence == batch.base && kept.records == records;
            if let Some(kept) = known.batches.iter().find(same) {
                return Ok(SequenceCheck::Duplicate(*kept));
            }
        }
        if known.is_some_and(|known| batch.epoch < known.latest_epoch()) {
            return Err(AppendError::ProducerFenced);
        }
        // A marker tells nothing about sequences.
        let Some((known, next)) = known.and_then(|known| Some((known, known.next_sequence()?))) else {
            let may_be_forgotten = self.knowledge.may_have_written(batch.id)
                || known.is_some_and(|known| known.earlier != Earlier::None);
            return match (if_unknown, batch.base) {
                (IfUnknown::AcceptAny, _)
                | (IfUnknown::AcceptFirst | IfUnknown::AcceptFirstOrTell, Sequence::ZERO) => {
                    Ok(SequenceCheck::Next)
                }
                (IfUnknown::AcceptFirstOrTell, _) => Err(AppendError::UnknownProducer),
                _ if may_be_forgotten => Err(AppendError::UnknownProducer),
                (IfUnknown::AcceptFirstOfNew, Sequence::ZERO) => Ok(SequenceCheck::Next),
                _ => Err(AppendError::OutOfOrderSequence { expected: Sequence::ZERO }),
            };
        };
        let expected = if batch.epoch == known.epoch { next } else { Sequence::ZERO };
        if batch.base == expected {
            Ok(SequenceCheck::Next)
        } else {
            Err(AppendError::OutOfOrderSequence { expected })
        }
    }

    /// Remembers a batch that was read from the log.
    pub(crate) fn record(&mut self, header: &BatchHeader) {
        self.record_at(header, UNKNOWN);
    }

    /// Remembers a batch that was appended at this cluster time.
    pub(crate) fn record_at(&mut self, header: &BatchHeader, now_ms: u64) {
        let Some(batch) = header.producer else { return };
        let known = Arc::make_mut(&mut self.known).entry(batch.id);
        let known = known.and_modify(|known| self.memory_bytes -= known.memory_bytes());
        let known = known.or_insert_with(|| Producer::new(batch.epoch));
        match Marker::of(header) {
            Some(Marker { epoch, number, .. }) => {
                known.marker = Some(KeptMarker { end_offset: header.end_offset(), epoch, number });
            }
            None => known.take_batch(batch, header),
        }
        known.is_in_transaction = header.transactional && !header.control;
        known.used_ms = now_ms;
        self.memory_bytes += known.memory_bytes();
        self.bound();
    }

    /// Called after an append at cluster time `now_ms`. Forgets the producers that wrote nothing for a day. After the log
    /// was opened, they have one step to come back.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        if now_ms == UNKNOWN || self.expired_ms.is_some_and(|at_ms| since(at_ms, now_ms) < STEP_MS) {
            return;
        }
        self.knowledge.on_append(now_ms, self.known.last_key_value().map(|(id, _)| *id));
        if self.expired_ms.replace(now_ms).is_some() {
            self.forget(|_, producer| since(producer.used_ms, now_ms) >= REMEMBERED_MS);
        }
    }

    /// Lets the state exceed its limit by a sixteenth. So one search for the oldest producers serves many batches.
    fn bound(&mut self) {
        let bytes_max = self.producers_max.saturating_mul(PRODUCER_MEMORY_BYTES);
        if self.memory_bytes > bytes_max.saturating_add(bytes_max / 16) {
            self.keep_latest(bytes_max);
        }
    }

    fn count_bytes(&mut self) {
        self.memory_bytes = self.known.values().map(Producer::memory_bytes).sum();
    }

    /// Forgets batches that end beyond `to`. Returns the producers that have no known batch left. Older
    /// batches of them may still be in the log, so the log must be read again.
    #[must_use]
    pub(crate) fn truncate_tail(&mut self, to: Offset) -> Vec<ProducerId> {
        let mut lost = Vec::new();
        Arc::make_mut(&mut self.known).retain(|id, producer| {
            let had_batches = !producer.batches.is_empty();
            let keeps_marker = !producer.truncate_tail(to);
            if had_batches && producer.batches.is_empty() {
                lost.push(*id);
            }
            if had_batches { !producer.batches.is_empty() } else { keeps_marker }
        });
        self.count_bytes();
        lost
    }

    /// The state for a copy of the log that starts at `start`. The copy learns the rest from its batches.
    pub(crate) fn before(&self, start: Offset) -> Self {
        let mut before = self.clone();
        for producer in Arc::make_mut(&mut before.known).values_mut() {
            let oldest = producer.batches.front().copied().filter(|_| producer.earlier != Earlier::None);
            producer.truncate_tail(start);
            if let Some(oldest) = oldest.filter(|_| producer.batches.is_empty()) {
                // The copy may lead before it gets these batches. The producer then sends them again.
                producer.earlier = Earlier::EndAt(oldest.base_sequence);
            }
            producer.is_in_transaction = false;
        }
        before
    }
}

/// The ways in which the state gives way. `volume::logs::producers` decides when.
impl Producers {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Corrects the times that are unknown or lie in the future. `appended_ms` tells the latest time at which the log can
    /// have got an offset.
    pub(super) fn bound_times(&mut self, now_ms: u64, appended_ms: impl Fn(Offset) -> Option<u64>) {
        for producer in
            Arc::make_mut(&mut self.known).values_mut().filter(|producer| producer.used_ms > now_ms)
        {
            producer.used_ms = appended_ms(producer.end_offset()).map_or(now_ms, |at_ms| at_ms.min(now_ms));
        }
    }

    /// Shrinks each idle producer to its last batch.
    pub(crate) fn shrink_idle(&mut self, now_ms: u64) {
        let known = Arc::make_mut(&mut self.known).values_mut();
        known.filter(|producer| producer.is_idle(now_ms)).for_each(Producer::shrink);
        self.count_bytes();
    }

    /// The time of the last batch of each idle producer, and its memory.
    pub(crate) fn idle(&self, now_ms: u64) -> impl Iterator<Item = (u64, usize)> {
        let idle = self.known.values().filter(move |producer| producer.is_idle(now_ms));
        idle.map(|producer| (producer.used_ms, producer.memory_bytes()))
    }

    /// Forgets the idle producers whose last batch came before cluster time `before_ms`.
    pub(crate) fn forget_idle(&mut self, before_ms: u64, now_ms: u64) {
        self.forget(|_, producer| producer.used_ms < before_ms && producer.is_idle(now_ms));
    }

    /// Forgets the producers with the oldest last batches, idle or not, until the others fit into this memory.
    pub(crate) fn keep_latest(&mut self, bytes_max: usize) {
        let oldest = self.oldest_beyond(bytes_max, Producer::memory_bytes);
        self.forget(|id, _| oldest.contains(&id));
    }

    /// The producers for which a checkpoint has no room.
    pub(super) fn beyond_checkpoint(&self) -> BTreeSet<ProducerId> {
        self.oldest_beyond(STORED_BYTES_MAX, Producer::stored_bytes)
    }

    /// True if the checkpoint with this state may have had no room for further producers.
    pub(crate) fn fills_checkpoint(&self) -> bool {
        self.known.values().map(Producer::stored_bytes).sum::<usize>() + LARGEST_STORED_BYTES
            > STORED_BYTES_MAX
    }

    fn oldest_beyond(&self, bytes_max: usize, size: fn(&Producer) -> usize) -> BTreeSet<ProducerId> {
        let mut bytes: usize = self.known.values().map(size).sum();
        let mut by_age: Vec<_> =
            self.iter().filter(|(_, producer)| bytes > bytes_max && !producer.is_in_transaction).collect();
        by_age.sort_unstable_by_key(|(id, producer)| Reverse((producer.end_offset(), *id)));
        let mut oldest = BTreeSet::new();
        while let Some((id, producer)) = by_age.pop().filter(|_| bytes > bytes_max) {
            bytes -= size(producer);
            oldest.insert(id);
        }
        oldest
    }

    fn forget(&mut self, goes: impl Fn(ProducerId, &Producer) -> bool) {
        Arc::make_mut(&mut self.known).retain(|id, producer| {
            let stays = producer.is_in_transaction || !goes(*id, producer);
            if !stays {
                self.knowledge.on_forgotten(*id);
            }
            stays
        });
        self.count_bytes();
    }
}

/// The ways in which a log misses batches, and learns of them. [`knowledge`] has the drawing.
impl Producers {
    /// Drops all producers, because each may have later batches than the log has seen.
    pub(crate) fn miss_all(&mut self) {
        *self = self.emptied();
        self.knowledge.on_missed();
    }

    /// The log has a hole that ends at `end`. Only a batch behind the hole proves the sequence of its producer.
    pub(crate) fn miss_before(&mut self, end: Offset) {
        for producer in Arc::make_mut(&mut self.known).values_mut() {
            if producer.batches.back().is_none_or(|last| last.base_offset < end) {
                producer.batches.clear();
                producer.earlier = Earlier::Unknown;
            }
        }
        self.knowledge.on_missed();
    }

    /// The log's head is deleted, and a truncation has taken the kept batches of these producers.
    pub(crate) fn miss_unless_found(&mut self, lost: &[ProducerId]) {
        if lost.iter().any(|id| self.known.get(id).is_none_or(|found| found.next_sequence().is_none())) {
            self.knowledge.on_missed();
        }
    }

    /// The state for a checkpoint that has no room for producers. Reading finds all again, unless the head is deleted.
    pub(crate) fn left_out(&self, is_trimmed: bool) -> Self {
        let mut empty = self.emptied();
        if is_trimmed && !self.known.is_empty() {
            empty.knowledge.on_missed();
        }
        empty
    }

    /// The state with which reading the log begins.
    pub(crate) fn emptied(&self) -> Self {
        Self::knowing(self.producers_max, self.knowledge)
    }

    /// Ends the reading: copies the producers and the batches of the former state that it has not found.
    pub(crate) fn adopt_missing(&mut self, former: &Self) {
        for (id, producer) in former.iter() {
            let found = Arc::make_mut(&mut self.known).entry(id).or_insert_with(|| producer.clone());
            found.adopt_older_batches(producer);
        }
        self.count_bytes();
        self.bound();
    }

    /// Takes each producer of which the leader knows later batches, or more. The leader's state must end where this one ends.
    pub(crate) fn complete(&mut self, leader: Self) {
        let extent = |producer: &Producer| {
            let last_end = producer.batches.back().map(KeptBatch::end_offset);
            (last_end, producer.batches.len(), producer.next_sequence().is_some())
        };
        // This comes first, because the insertions may make the log forget producers.
        self.knowledge.on_told(leader.knowledge);
        for (id, mut theirs) in Arc::unwrap_or_clone(leader.known) {
            if let Some(own) = self.known.get(&id) {
                if extent(own) >= extent(&theirs) {
                    continue;
                }
                theirs.is_in_transaction = own.is_in_transaction;
                theirs.marker =
                    theirs.marker.into_iter().chain(own.marker).max_by_key(|marker| marker.end_offset);
            } else if theirs.end_offset() == Offset::ZERO && theirs.earlier == Earlier::None {
                // The producer begins behind the end of this log.
                continue;
            }
            self.insert(id, theirs);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: IfUnknown = IfUnknown::AcceptFirst;

    pub(super) fn batch(id: i64, epoch: i16, base: i32) -> ProducerSequence {
        ProducerSequence {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
            base: Sequence::from_i32(base).unwrap(),
        }
    }

    pub(super) fn header(sequence: ProducerSequence, base_offset: u64, records: u32) -> BatchHeader {
        BatchHeader {
            base_offset: Offset::new(base_offset).unwrap(),
            size_bytes: 100,
            leader_epoch: None,
            crc: 0,
            compression: plimsoll_proto::batch::Compression::None,
            log_append_time: false,
            transactional: false,
            control: false,
            has_deadline: false,
            last_offset_delta: records - 1,
            base_timestamp_ms: 0,
            max_timestamp_ms: 0,
            producer: Some(sequence),
            record_count: records,
        }
    }

    #[test]
    fn sequences_are_told_apart() {
        let mut producers = Producers::new(10);
        for i in 0..7u32 {
            let base = i32::try_from(i * 2).unwrap();
            producers.record(&header(batch(1, 3, base), u64::from(i * 2), 2));
        }
        let expected = |n| Err(AppendError::OutOfOrderSequence { expected: Sequence::from_i32(n).unwrap() });
        let duplicate = |n: u32| {
            Ok(SequenceCheck::Duplicate(KeptBatch {
                base_sequence: Sequence::ZERO.advance(n),
                records: 2,
                base_offset: Offset::new(u64::from(n)).unwrap(),
            }))
        };
        for (name, given, records, wanted) in [
            ("next", batch(1, 3, 14), 2, Ok(SequenceCheck::Next)),
            ("last again", batch(1, 3, 12), 2, duplicate(12)),
            ("fifth last again", batch(1, 3, 4), 2, duplicate(4)),
            ("sixth last again", batch(1, 3, 2), 2, expected(14)),
            ("same start, other length", batch(1, 3, 12), 1, expected(14)),
            ("gap", batch(1, 3, 16), 2, expected(14)),
            ("old epoch", batch(1, 2, 14), 2, Err(AppendError::ProducerFenced)),
            ("new epoch from 0", batch(1, 4, 0), 2, Ok(SequenceCheck::Next)),
            ("new epoch in the middle", batch(1, 4, 5), 2, expected(0)),
            ("unknown from 0", batch(9, 0, 0), 2, Ok(SequenceCheck::Next)),
            ("unknown in the middle", batch(9, 0, 5), 2, expected(0)),
        ] {
            assert_eq!(producers.check(&given, records, FIRST), wanted, "{name}");
        }
    }

    #[test]
    fn the_forgotten_are_not_taken_for_new_ones() {
        let mut producers = Producers::new(1);
        producers.record(&header(batch(1, 0, 0), 0, 1));
        producers.record(&header(batch(2, 0, 0), 1, 1));
        assert_eq!(producers.check(&batch(1, 0, 1), 1, FIRST), Err(AppendError::UnknownProducer));
        assert!(matches!(
            producers.check(&batch(3, 0, 1), 1, FIRST),
            Err(AppendError::OutOfOrderSequence { .. })
        ));
    }

    #[test]
    fn truncation_gives_sequences_back() {
        let mut producers = Producers::new(10);
        for i in 0..3 {
            producers.record(&header(batch(1, 0, i), u64::try_from(i).unwrap(), 1));
        }
        assert!(producers.truncate_tail(Offset::new(2).unwrap()).is_empty());
        assert_eq!(producers.check(&batch(1, 0, 2), 1, FIRST), Ok(SequenceCheck::Next));
        assert_eq!(producers.truncate_tail(Offset::ZERO), [ProducerId(1)]);
        producers.miss_unless_found(&[ProducerId(1)]);
        assert_eq!(producers.check(&batch(1, 0, 1), 1, FIRST), Err(AppendError::UnknownProducer));
    }

    #[test]
    fn reading_the_log_again_keeps_the_batches_before_its_start() {
        let (deleted, readable) = (header(batch(1, 0, 0), 0, 1), header(batch(1, 0, 1), 1, 1));
        let mut former = Producers::new(10);
        former.record(&deleted);
        former.record(&readable);
        let mut found = former.emptied();
        found.record(&readable);
        found.adopt_missing(&former);
        assert!(found.truncate_tail(Offset::new(1).unwrap()).is_empty());
        assert_eq!(found.check(&batch(1, 0, 1), 1, FIRST), Ok(SequenceCheck::Next));
    }

    #[test]
    fn the_caller_chooses_what_an_unknown_producer_may_write() {
        let mut producers = Producers::new(1);
        producers.record(&header(batch(1, 0, 0), 0, 1));
        producers.record(&header(batch(2, 0, 0), 1, 1));
        let (next, unknown) = (Ok(SequenceCheck::Next), Err(AppendError::UnknownProducer));
        let expected = |n| Err(AppendError::OutOfOrderSequence { expected: Sequence::ZERO.advance(n) });
        for (name, given, rule, wanted) in [
            ("retry of a forgotten one", batch(1, 0, 0), IfUnknown::AcceptFirstOfNew, &unknown),
            ("first attempt with an old id", batch(1, 0, 0), FIRST, &next),
            ("retry of a new one", batch(3, 0, 0), IfUnknown::AcceptFirstOfNew, &next),
            ("retry in the middle", batch(3, 0, 5), IfUnknown::AcceptFirstOfNew, &expected(0)),
            ("a forgotten one returns", batch(1, 0, 1), IfUnknown::AcceptAny, &next),
            ("a new one in the middle", batch(3, 0, 5), IfUnknown::AcceptAny, &next),
            ("a known one with a gap", batch(2, 0, 5), IfUnknown::AcceptAny, &expected(1)),
            ("a first attempt at the start", batch(1, 0, 0), IfUnknown::AcceptFirstOrTell, &next),
            ("a first attempt in the middle", batch(3, 0, 5), IfUnknown::AcceptFirstOrTell, &unknown),
            ("a first attempt with a gap", batch(2, 0, 5), IfUnknown::AcceptFirstOrTell, &expected(1)),
        ] {
            assert_eq!(&producers.check(&given, 1, rule), wanted, "{name}");
        }
    }

    #[test]
    fn a_producer_is_remembered_for_a_day() {
        let mut producers = Producers::new(10);
        producers.record_at(&header(batch(1, 0, 0), 0, 1), 0);
        producers.expire(UNKNOWN);
        for hour in 0..=24 {
            assert_eq!(producers.iter().next().unwrap().0, ProducerId(1), "before hour {hour}");
            let hours = u64::try_from(hour).unwrap();
            producers.record_at(&header(batch(2, 0, hour), hours + 1, 1), hours * STEP_MS);
            producers.expire(hours * STEP_MS);
        }
        assert_eq!(producers.check(&batch(1, 0, 1), 1, FIRST), Err(AppendError::UnknownProducer));
        assert_eq!(producers.check(&batch(2, 0, 25), 1, FIRST), Ok(SequenceCheck::Next));
    }

    #[test]
    fn a_checkpoint_has_the_latest_producers_and_shows_if_it_may_lack_others() {
        use crate::log::checkpoint::{decode_producers, encode_producers};
        const BESIDE_PRODUCERS: usize = 200 + 1024 * 12;
        for (batches, count, promised) in [(1, 10_000, 8000), (5, 10_000, 2500), (5, 2000, 2000)] {
            let mut producers = Producers::new(10_000);
            let mut offsets = 0..;
            for id in 1..=count {
                for sequence in 0..batches {
                    producers.record(&header(batch(id, 0, sequence), offsets.next().unwrap(), 1));
                }
            }
            assert_eq!(producers.memory_bytes(), usize::try_from(count).unwrap() * PRODUCER_MEMORY_BYTES);
            let mut bytes = Vec::new();
            encode_producers(&mut bytes, &producers);
            assert!(bytes.len() + BESIDE_PRODUCERS <= crate::slots::PAYLOAD_BYTES_MAX);
            let stored = decode_producers(&mut &bytes[..], 10_000).unwrap();
            assert!((count - promised + 1..=count).all(|id| stored.get(ProducerId(id)).is_some()));
            assert_eq!(stored.fills_checkpoint(), count > promised);
            assert_eq!(stored.knowledge.may_have_written(ProducerId(1)), count > promised);
        }
    }

    #[test]
    fn a_producer_that_a_truncation_has_lost_is_asked_of_the_leader() {
        let mut producers = Producers::new(10);
        producers.record(&header(batch(1, 0, 0), 0, 1));
        for (lost, asks) in [(1, false), (2, true)] {
            producers.miss_unless_found(&[ProducerId(lost)]);
            assert_eq!(producers.knowledge().asks_leader(), asks);
        }
    }
}
