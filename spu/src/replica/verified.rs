//! The transactions that leaders have verified with their coordinators.
//!
//! A batch that opens a transaction behind its marker would leave it open for ever. So a leader asks first, and sees every
//! marker that comes meanwhile:
//!
//! ```text
//!   first batch --> Asking --answer--> Verified --marker--> (nothing)
//!                     |  ^
//!                     +--+ marker: the answer counts only for a later transaction
//! ```

use std::collections::BTreeMap;

use plimsoll_proto::batch::Marker;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, ProducerEpoch, ProducerId};

/// The sender of a batch, and the leadership under which it came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writer {
    /// The partition of the batch.
    pub partition: PartitionId,
    /// Epoch of its leader.
    pub leader_epoch: LeaderEpoch,
    /// The producer.
    pub producer: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
}

impl Writer {
    fn key(&self) -> (PartitionId, ProducerId) {
        (self.partition, self.producer)
    }
}

/// The way of a batch.
#[derive(Debug, PartialEq, Eq)]
pub enum Passage {
    /// Append it now.
    Free,
    /// It waits for the answer to an earlier question.
    Held,
    /// It waits, and the caller must ask the coordinator.
    Ask,
    /// A higher epoch of its producer was verified.
    Fenced,
}

#[derive(Debug)]
enum Stage {
    Asking {
        /// Number of the latest transaction whose marker has come since the question.
        ended: Option<u32>,
    },
    Verified {
        number: u32,
    },
}

/// See the module.
#[derive(Debug, Default)]
pub struct Verified(BTreeMap<(PartitionId, ProducerId), (Writer, Stage)>);

impl Verified {
    /// Judges a batch of a transaction. `is_known` is true if the log has that transaction open, or has the batch already.
    pub fn on_batch(&mut self, writer: Writer, is_known: bool) -> Passage {
        match self.0.get(&writer.key()) {
            Some((_, Stage::Asking { .. })) => Passage::Held,
            _ if is_known => Passage::Free,
            Some((verified, _)) if *verified == writer => Passage::Free,
            Some((verified, _)) if verified.epoch > writer.epoch => Passage::Fenced,
            Some(_) | None => {
                self.0.insert(writer.key(), (writer, Stage::Asking { ended: None }));
                Passage::Ask
            }
        }
    }

    /// Takes the answer to [`Passage::Ask`]: the number of the transaction, or `None` for a refusal. Returns whether it is
    /// verified. Each batch that has waited must pass [`Self::on_batch`] again before it is appended.
    pub fn on_answer(&mut self, writer: Writer, number: Option<u32>) -> bool {
        let Some((_, Stage::Asking { ended })) = self.0.remove(&writer.key()) else { return false };
        let number = number.filter(|number| ended.is_none_or(|ended| Marker::is_after(*number, ended)));
        self.0.extend(number.map(|number| (writer.key(), (writer, Stage::Verified { number }))));
        number.is_some()
    }

    /// Takes a marker, whether or not it will be written. Returns false if a later transaction of its producer was verified.
    pub fn on_marker(&mut self, partition: PartitionId, marker: &Marker) -> bool {
        let key = (partition, marker.producer);
        match self.0.get_mut(&key) {
            Some((_, Stage::Asking { ended })) => {
                let later = ended.filter(|ended| Marker::is_after(*ended, marker.number));
                *ended = later.or(Some(marker.number));
            }
            Some((writer, Stage::Verified { number })) => {
                if marker.epoch <= writer.epoch && Marker::is_after(*number, marker.number) {
                    return false;
                }
                self.0.remove(&key);
            }
            None => {}
        }
        true
    }

    /// Forgets the verified transactions of leaderships that have ended.
    pub fn retain_led(&mut self, leads: impl Fn(&Writer) -> bool) {
        self.0.retain(|_, (writer, stage)| matches!(stage, Stage::Asking { .. }) || leads(writer));
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::batch::Decision;
    use plimsoll_proto::ids::TopicId;

    use super::*;

    const WRITER: Writer = Writer {
        partition: PartitionId { topic_id: TopicId([1; 16]), index: 0 },
        leader_epoch: LeaderEpoch(1),
        producer: ProducerId(7),
        epoch: ProducerEpoch(2),
    };

    fn on_marker(verified: &mut Verified, epoch: i16, number: u32) -> bool {
        let marker = Marker {
            producer: WRITER.producer,
            epoch: ProducerEpoch(epoch),
            decision: Decision::Abort,
            number,
        };
        verified.on_marker(WRITER.partition, &marker)
    }

    #[test]
    fn only_a_marker_of_this_transaction_or_a_later_one_spoils_an_answer() {
        for (markers, holds) in
            [(&[][..], true), (&[4], true), (&[5], false), (&[5, 4], false), (&[6], false)]
        {
            let mut verified = Verified::default();
            assert_eq!(verified.on_batch(WRITER, false), Passage::Ask);
            assert_eq!(verified.on_batch(WRITER, true), Passage::Held);
            assert!(markers.iter().all(|number| on_marker(&mut verified, 2, *number)));
            assert_eq!(verified.on_answer(WRITER, Some(5)), holds, "{markers:?}");
            let expected = if holds { Passage::Free } else { Passage::Ask };
            assert_eq!(verified.on_batch(WRITER, false), expected, "{markers:?}");
        }
    }

    #[test]
    fn an_answer_holds_for_one_transaction_one_epoch_and_one_leadership() {
        let with_answer = || {
            let mut verified = Verified::default();
            verified.on_batch(WRITER, false);
            verified.on_answer(WRITER, Some(5));
            verified
        };
        for (writer, expected) in [
            (Writer { leader_epoch: LeaderEpoch(3), ..WRITER }, Passage::Ask),
            (Writer { epoch: ProducerEpoch(3), ..WRITER }, Passage::Ask),
            (Writer { epoch: ProducerEpoch(1), ..WRITER }, Passage::Fenced),
        ] {
            assert_eq!(with_answer().on_batch(writer, false), expected);
        }
        for (epoch, number, ends) in [(2, 4, false), (2, 5, true), (3, 0, true)] {
            let mut verified = with_answer();
            assert_eq!(on_marker(&mut verified, epoch, number), ends);
            assert_eq!(verified.on_batch(WRITER, false), if ends { Passage::Ask } else { Passage::Free });
        }
    }
}
