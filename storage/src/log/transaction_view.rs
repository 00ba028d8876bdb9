//! Answers questions about the transactions of a log, from their state, the producers and the holes.

use bytes::Bytes;
use plimsoll_proto::batch::{BatchHeader, Marker, Sequence, iter_batches};
use plimsoll_proto::ids::{Offset, ProducerEpoch, ProducerId};

use super::checkpoint::encode_producers;
use super::transactions::{AbortedTransaction, OpenTransaction, Seen};
use super::{AppendError, LostMarkers, PartitionLog};

/// A producer that a log remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownProducer {
    /// Its id.
    pub id: ProducerId,
    /// The log refuses lower epochs.
    pub epoch: ProducerEpoch,
    /// Sequence of its last record in this epoch.
    pub last_sequence: Option<Sequence>,
    /// Number of the transaction that its last marker has ended.
    pub last_number: Option<u32>,
    /// Its open transaction.
    pub open: Option<OpenTransaction>,
}

/// The first batches of a read, as far as readers of committed records can get them in one answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedRead {
    /// Whole batches.
    pub batches: Bytes,
    /// The transactions among them that such a reader must drop.
    pub aborted: Vec<AbortedTransaction>,
    /// True if the [markers of all these batches are lost](super::LostMarkers). `aborted` then names each batch.
    pub is_undecided: bool,
}

/// The transactions of a log at one moment.
#[derive(Clone, Copy)]
pub struct TransactionView<'a>(pub(super) &'a PartitionLog);

impl<'a> TransactionView<'a> {
    /// False while records are missing that may begin or end a transaction. No other answer counts then. If no copy has
    /// these records, the log goes on with what it knows.
    pub fn is_certain(self) -> bool {
        match self.0.transactions.seen() {
            Seen::NoTransaction | Seen::All => true,
            Seen::AllBut(lacked) => lacked == self.lacking() && !self.awaits_repair(),
            Seen::Unknown => false,
        }
    }

    /// False if no batch can be aborted or undecided, so that [`Self::committed_read`] changes nothing.
    pub fn is_used(self) -> bool {
        self.0.transactions.is_used() || self.0.transactions.lost_markers().is_some()
    }

    /// True if reading the log would tell more than is known.
    pub(crate) fn wants_reading(self) -> bool {
        !self.is_certain() && (self.0.transactions.seen() == Seen::Unknown || !self.awaits_repair())
    }

    fn awaits_repair(self) -> bool {
        self.0.lacks().any(|hole| !hole.lost)
    }

    pub(super) fn lacking(self) -> u64 {
        self.0.lacks().map(|hole| hole.to.get() - hole.from.get()).sum()
    }

    /// The last stable offset at this high watermark. `None` unless [`Self::is_certain`].
    ///
    /// A marker counts as soon as it is appended, because the coordinator has stored its decision before. So readers go on
    /// even while the marker can't be committed.
    pub fn stable_end(self, high_watermark: Offset) -> Option<Offset> {
        self.is_certain().then(|| self.0.transactions.stable_end(high_watermark).max(self.0.log_start))
    }

    /// Every transaction that begins below this offset has a committed marker. Compaction and uploads stay below it.
    pub fn settled_end(self) -> Offset {
        let log = self.0;
        let end = self.is_certain().then(|| log.transactions.settled_end(log.high_watermark));
        end.unwrap_or(Offset::ZERO).max(log.log_start)
    }

    /// This high watermark without the markers directly before it. It may lie below the log start.
    pub fn records_end(self, high_watermark: Offset) -> Offset {
        self.0.transactions.records_end(high_watermark)
    }

    /// The aborted transactions that have a batch or their marker among these whole batches, in the order of their first offsets.
    pub fn aborted_among(self, batches: &Bytes) -> Vec<AbortedTransaction> {
        if !self.0.transactions.is_used() {
            return Vec::new();
        }
        let headers = iter_batches(batches).filter_map(Result::ok);
        let mut aborted: Vec<_> =
            headers.filter_map(|(header, _)| self.0.transactions.aborted_with(&header)).collect();
        aborted.sort_unstable_by_key(|transaction| transaction.first_offset);
        aborted.dedup();
        aborted
    }

    /// Shortens a read so that undecided batches stand alone. A Kafka client would otherwise drop later batches of their
    /// producer, too, because no marker follows.
    pub fn committed_read(self, mut batches: Bytes) -> CommittedRead {
        let transactions = &self.0.transactions;
        if transactions.lost_markers().is_some() {
            let mut headers: Vec<_> = iter_batches(&batches).flatten().map(|(header, _)| header).collect();
            let is_undecided = headers.first().is_some_and(|first| transactions.is_undecided(first));
            headers.truncate(
                headers.iter().take_while(|it| transactions.is_undecided(it) == is_undecided).count(),
            );
            batches.truncate(headers.iter().map(|header| header.size_bytes).sum());
            if is_undecided {
                let hidden = |header: &BatchHeader| {
                    let (first_offset, marker_offset) = (header.base_offset, header.end_offset());
                    Some(AbortedTransaction { producer: header.producer?.id, first_offset, marker_offset })
                };
                return CommittedRead {
                    batches,
                    aborted: headers.iter().filter_map(hidden).collect(),
                    is_undecided,
                };
            }
        }
        CommittedRead { aborted: self.aborted_among(&batches), batches, is_undecided: false }
    }

    /// The first offsets of the transactions whose outcome is not known, because their markers may be lost.
    pub fn undecided(self) -> impl Iterator<Item = Offset> + 'a {
        self.0.transactions.lost_markers().into_iter().flat_map(LostMarkers::undecided)
    }

    /// True if a power loss could take a batch or a marker of a transaction. The unsynced records do not count then.
    pub fn awaits_sync(self) -> bool {
        let durable_end = self.0.durability.end();
        durable_end < self.0.log_end() && self.0.transactions.reaches(durable_end)
    }

    /// The open transaction of a producer, unless it may have ended in a hole. Its next marker here would decide it.
    pub fn certainly_open(self, producer: ProducerId) -> Option<OpenTransaction> {
        let lost = self.0.transactions.lost_markers();
        self.open_of(producer)
            .filter(|open| !lost.is_some_and(|it| it.may_have_ended(producer, open.end_offset)))
    }

    /// All open transactions.
    pub fn open(self) -> impl Iterator<Item = OpenTransaction> + 'a {
        self.0.transactions.open().values().copied()
    }

    /// The open transaction of a producer.
    pub fn open_of(self, producer: ProducerId) -> Option<OpenTransaction> {
        self.0.transactions.open().get(&producer).copied()
    }

    /// True if the producer has written in a transaction that has no marker yet, even if those records are deleted here.
    /// Another copy may still have them, so the marker must be written.
    pub fn awaits_marker(self, producer: ProducerId) -> bool {
        self.open_of(producer).is_some()
            || self.0.producers.get(producer).is_some_and(|it| it.is_in_transaction)
    }

    /// All producers that the log remembers, with or without transactions.
    pub fn producers(self) -> impl Iterator<Item = KnownProducer> + 'a {
        self.0.producers.iter().map(move |(id, producer)| {
            let epoch = producer.latest_epoch();
            let last = producer.batches.back().filter(|_| producer.epoch == epoch);
            KnownProducer {
                id,
                epoch,
                last_sequence: last.map(|last| last.base_sequence.advance(last.records.saturating_sub(1))),
                last_number: producer.marker.map(|marker| marker.number),
                open: self.open_of(id),
            }
        })
    }

    /// The state of the producers at the log start, for a copy that [restarts](crate::volume::LogChange::Restart) there.
    pub fn producers_at_start(self) -> Bytes {
        self.producers_at(self.0.log_start)
    }

    /// True if the log has missed batches, and should ask its leader for their producers.
    pub fn lacks_producers(self) -> bool {
        self.0.producers.knowledge().asks_leader()
    }

    /// The state of the producers for a copy that ends at `end`.
    pub fn producers_at(self, end: Offset) -> Bytes {
        let mut encoded = Vec::new();
        encode_producers(&mut encoded, &self.0.producers.before(end));
        encoded.into()
    }

    /// True if the log has seen the end of this transaction or of a later one, or a higher epoch of its producer.
    pub fn is_over(self, producer: ProducerId, epoch: ProducerEpoch, number: u32) -> bool {
        self.0.producers.get(producer).is_some_and(|known| {
            let ended = known.marker.filter(|last| epoch <= last.epoch);
            epoch < known.latest_epoch() || ended.is_some_and(|last| !Marker::is_after(number, last.number))
        })
    }

    /// End of the last marker of a producer.
    pub fn marker_end(self, producer: ProducerId) -> Option<Offset> {
        Some(self.0.producers.get(producer)?.marker?.end_offset)
    }

    /// Checks that the batch of a producer does not mix with an open transaction that it does not belong to.
    pub(super) fn admit(self, header: &BatchHeader) -> Result<(), AppendError> {
        if header.transactional && !self.is_certain() {
            return Err(AppendError::TransactionsUnknown);
        }
        match header.producer.and_then(|batch| Some((batch, self.certainly_open(batch.id)?))) {
            Some((batch, open)) if !header.transactional || batch.epoch != open.epoch => {
                Err(AppendError::TransactionOpen { first_offset: open.first_offset })
            }
            Some(_) | None => Ok(()),
        }
    }
}
