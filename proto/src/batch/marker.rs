//! The marker that ends a transaction in a partition (`docs/design/transactions.md#markers`).
//!
//! A marker is a control batch as in Apache Kafka, with one record and one offset:
//!
//! ```text
//!   key:   version 2 (0), type 2 (0 = abort, 1 = commit)
//!   value: version 2 (0), number of the transaction 4
//! ```
//!
//! Kafka's base sequence is -1 here, and its clients ignore the field. Plimsoll writes `number * 2 + type` into it. So
//! the header tells everything about a marker, and earlier versions of the SDK, which refuse a negative sequence, skip it.

use bytes::Bytes;

use super::build::{BatchBuilder, NewRecord};
use super::codec::Compression;
use super::header::{BatchHeader, ProducerSequence, Sequence};
use crate::ids::{ProducerEpoch, ProducerId};

/// A marker keeps the number of its transaction modulo this.
const NUMBERS: u32 = 1 << 30;

/// The end of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Readers of committed records drop its records.
    Abort,
    /// Its records count.
    Commit,
}

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker {
    /// The producer of the transaction.
    pub producer: ProducerId,
    /// The epoch of the transaction, or a higher one. The log refuses lower epochs from then on.
    pub epoch: ProducerEpoch,
    /// Commit or abort.
    pub decision: Decision,
    /// Counts the transactions of the producer id, from 1. Only the low 30 bits are stored.
    pub number: u32,
}

impl Marker {
    /// Size of every marker in bytes.
    pub const BYTES: u64 = 78;

    /// Reads a marker from its header. `None` for any other batch.
    pub fn of(header: &BatchHeader) -> Option<Self> {
        let producer = header.producer.filter(|_| header.control && header.transactional)?;
        let field = producer.base.to_i32().cast_unsigned();
        let decision = if field % 2 == 1 { Decision::Commit } else { Decision::Abort };
        Some(Self { producer: producer.id, epoch: producer.epoch, decision, number: field / 2 })
    }

    /// Builds the batch, without an offset and a leader epoch.
    pub fn encode(&self, timestamp_ms: i64) -> Bytes {
        let (number, commits) = (self.number % NUMBERS, u8::from(self.decision == Decision::Commit));
        let (key, value) = ([0, 0, 0, commits], [&[0, 0][..], &number.to_be_bytes()].concat());
        let base = Sequence::ZERO.advance(number * 2 + u32::from(commits));
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(Some(ProducerSequence { id: self.producer, epoch: self.epoch, base }));
        builder.set_control();
        let record = NewRecord { key: Some(&key), value: Some(&value), headers: &[], timestamp_ms };
        builder.push(&record).and_then(|()| builder.build_shared()).expect("one small record makes a batch")
    }

    /// The number of the transaction that its coordinator counts as `serial`.
    pub fn number_of(serial: u64) -> u32 {
        u32::try_from(serial % u64::from(NUMBERS)).expect("the remainder has 30 bits")
    }

    /// True if the transaction with the number `later` began after the one with the number `earlier`. Numbers wrap around.
    pub fn is_after(later: u32, earlier: u32) -> bool {
        (1..NUMBERS / 2).contains(&(later.wrapping_sub(earlier) % NUMBERS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{CheckedBatch, Limits, TopicRules, records, verify};

    const MARKER: Marker = Marker {
        producer: ProducerId(7),
        epoch: ProducerEpoch(3),
        decision: Decision::Commit,
        number: 0x0102,
    };

    #[test]
    fn the_header_and_the_record_tell_the_same() {
        for (decision, kind) in [(Decision::Abort, 0), (Decision::Commit, 1)] {
            let marker = Marker { decision, ..MARKER };
            let bytes = marker.encode(1_700_000_000_000);
            assert_eq!(u64::try_from(bytes.len()), Ok(Marker::BYTES));
            assert_eq!(Marker::of(&verify(&bytes, &Limits::REPLICA).unwrap()), Some(marker));
            let record = records(&bytes, &Limits::REPLICA).unwrap().next().unwrap().unwrap();
            assert_eq!(record.key.unwrap(), [0, 0, 0, kind][..]);
            assert_eq!(record.value.unwrap(), [0, 0, 0, 0, 1, 2][..]);
        }
    }

    #[test]
    fn numbers_wrap_around() {
        let stored =
            |number| Marker::of(&BatchHeader::parse(&Marker { number, ..MARKER }.encode(0)).unwrap());
        let last = i32::MAX.cast_unsigned();
        assert!(Marker::is_after(0, stored(last).unwrap().number));
        assert!(Marker::is_after(last, stored(last - 1).unwrap().number));
        assert!(!Marker::is_after(last, stored(last).unwrap().number));
        assert!(!Marker::is_after(4, 5));
    }

    #[test]
    fn a_client_may_send_records_of_a_transaction_but_no_marker() {
        let rules = TopicRules::of(None, 0);
        assert!(CheckedBatch::for_topic(MARKER.encode(0), rules).is_err());
        let batch = |producer| {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.set_producer(producer).set_transactional(true).push(&NewRecord::default()).unwrap();
            builder.build_shared().unwrap()
        };
        let producer = ProducerSequence { id: MARKER.producer, epoch: MARKER.epoch, base: Sequence::ZERO };
        let checked = CheckedBatch::for_topic(batch(Some(producer)), rules).unwrap();
        assert!(checked.header().transactional && Marker::of(checked.header()).is_none());
        assert!(CheckedBatch::for_topic(batch(None), rules).is_err(), "it has no producer");
    }
}
