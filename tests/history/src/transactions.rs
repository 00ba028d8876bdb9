//! The checker for transactions. It has a history of its own, because its readers skip offsets by design.
//!
//! ```text
//! producer:  Wrote, Wrote, ... --> AskedToCommit --> Committed | Aborted | (no answer)
//! consumer:  Read, Read, ...   --> ReadAll
//! observer:  Consumed
//! ```
//!
//! All consumers read committed records only. Every record of every transaction must be different.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{Offset, PartitionId};

use crate::event::Payload;

/// A record that a program read, and from which it made outputs.
pub type Input = (PartitionId, Offset);

/// A recorded event. Events are in the order in which the recorder saw them. Any numbers identify transactions and consumers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    /// A producer is about to send a record.
    Wrote {
        /// The transaction.
        transaction: u64,
        /// Target of the record.
        partition: PartitionId,
        /// The record.
        payload: Payload,
        /// The record that it was made from. An input must have one output in a partition at most.
        input: Option<Input>,
    },
    /// The producer is about to commit this transaction.
    AskedToCommit(u64),
    /// The commit of this transaction was acknowledged.
    Committed(u64),
    /// The producer was told that this transaction did not commit.
    Aborted(u64),
    /// A consumer received a record.
    Read {
        /// The consumer.
        consumer: u64,
        /// The record.
        payload: Payload,
    },
    /// This consumer has read every partition from its start to its end, after all transactions had ended.
    ReadAll(u64),
    /// The committed offset of the program's group is past this input.
    Consumed(Input),
}

/// A broken promise of transactions.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Anomaly {
    /// A consumer got a record of a transaction that was aborted, or was still open.
    #[error("aborted read: consumer {consumer} read from transaction {transaction}, which had not committed")]
    AbortedRead {
        /// The consumer.
        consumer: u64,
        /// The transaction.
        transaction: u64,
    },
    /// Some records of a transaction were read, but a consumer that read everything lacks some.
    #[error(
        "torn transaction: consumer {consumer} got {read} of {written} records of transaction {transaction}"
    )]
    Torn {
        /// The consumer.
        consumer: u64,
        /// The transaction.
        transaction: u64,
        /// Number of its records that the consumer got.
        read: usize,
        /// Number of its records.
        written: usize,
    },
    /// The offset of an input was committed without its outputs.
    #[error("torn transaction: {} of {} counts as consumed, and consumer {consumer} got no output", input.1, input.0)]
    NoOutput {
        /// The consumer.
        consumer: u64,
        /// The input.
        input: Input,
    },
    /// A commit was acknowledged, and no consumer got any of its records.
    #[error("lost commit: transaction {transaction} was acknowledged and is not there")]
    LostCommit {
        /// The transaction.
        transaction: u64,
    },
    /// A consumer got one record twice, or two outputs of one input in one partition.
    #[error("doubled output: consumer {consumer} got the same output from transactions {first} and {second}")]
    DoubledOutput {
        /// The consumer.
        consumer: u64,
        /// The transaction of the first output.
        first: u64,
        /// The transaction of the second output.
        second: u64,
    },
    /// A consumer got a record that no producer wrote, such as a marker.
    #[error("phantom: consumer {consumer} read {payload:?}, which was never sent")]
    Phantom {
        /// The consumer.
        consumer: u64,
        /// The record.
        payload: Payload,
    },
}

/// Checks a history. The result is empty if no promise was broken.
pub fn check(events: &[Event]) -> Vec<Anomaly> {
    let mut checker = Checker::default();
    events.iter().for_each(|event| checker.take(*event));
    checker.check_transactions();
    checker.check_inputs();
    checker.found.dedup();
    checker.found
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    Asked,
    Committed,
    Aborted,
}

#[derive(Default)]
struct Transaction {
    state: State,
    records: Vec<Payload>,
    readers: BTreeSet<u64>,
}

#[derive(Clone, Copy)]
struct Written {
    transaction: u64,
    partition: PartitionId,
    input: Option<Input>,
}

#[derive(Default)]
struct Consumer {
    records: BTreeSet<Payload>,
    /// For each input, the transaction of its output in each partition.
    outputs: BTreeMap<Input, BTreeMap<PartitionId, u64>>,
    has_read_all: bool,
}

#[derive(Default)]
struct Checker {
    transactions: BTreeMap<u64, Transaction>,
    written: BTreeMap<Payload, Written>,
    consumers: BTreeMap<u64, Consumer>,
    consumed: BTreeSet<Input>,
    found: Vec<Anomaly>,
}

impl Checker {
    fn take(&mut self, event: Event) {
        match event {
            Event::Wrote { transaction, partition, payload, input } => {
                self.transaction(transaction).records.push(payload);
                self.written.insert(payload, Written { transaction, partition, input });
            }
            Event::AskedToCommit(transaction) => self.transaction(transaction).state = State::Asked,
            Event::Committed(transaction) => self.transaction(transaction).state = State::Committed,
            Event::Aborted(transaction) => self.transaction(transaction).state = State::Aborted,
            Event::Read { consumer, payload } => self.read(consumer, payload),
            Event::ReadAll(consumer) => self.consumers.entry(consumer).or_default().has_read_all = true,
            Event::Consumed(input) => drop(self.consumed.insert(input)),
        }
    }

    fn transaction(&mut self, number: u64) -> &mut Transaction {
        self.transactions.entry(number).or_default()
    }

    fn read(&mut self, consumer: u64, payload: Payload) {
        let Some(Written { transaction, partition, input }) = self.written.get(&payload).copied() else {
            return self.found.push(Anomaly::Phantom { consumer, payload });
        };
        let known = self.transaction(transaction);
        if known.state == State::Open {
            return self.found.push(Anomaly::AbortedRead { consumer, transaction });
        }
        known.readers.insert(consumer);
        let seen = self.consumers.entry(consumer).or_default();
        let again = (!seen.records.insert(payload)).then_some(transaction);
        let other =
            input.and_then(|input| seen.outputs.entry(input).or_default().insert(partition, transaction));
        if let Some(first) = again.or(other) {
            self.found.push(Anomaly::DoubledOutput { consumer, first, second: transaction });
        }
    }

    fn check_transactions(&mut self) {
        let complete: Vec<_> = self.consumers.iter().filter(|(_, seen)| seen.has_read_all).collect();
        for (&transaction, Transaction { state, records, readers }) in &self.transactions {
            if *state == State::Aborted {
                self.found
                    .extend(readers.iter().map(|&consumer| Anomaly::AbortedRead { consumer, transaction }));
            } else if !readers.is_empty() {
                for &(&consumer, seen) in &complete {
                    let read = records.iter().filter(|record| seen.records.contains(record)).count();
                    if read < records.len() {
                        self.found.push(Anomaly::Torn {
                            consumer,
                            transaction,
                            read,
                            written: records.len(),
                        });
                    }
                }
            } else if *state == State::Committed && !records.is_empty() && !complete.is_empty() {
                self.found.push(Anomaly::LostCommit { transaction });
            }
        }
    }

    fn check_inputs(&mut self) {
        for (&consumer, seen) in self.consumers.iter().filter(|(_, seen)| seen.has_read_all) {
            let missing = self.consumed.iter().filter(|input| !seen.outputs.contains_key(input));
            self.found.extend(missing.map(|&input| Anomaly::NoOutput { consumer, input }));
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

    use super::Event::{Aborted, AskedToCommit, Committed, Consumed, ReadAll};
    use super::*;

    fn partition(index: u32) -> PartitionId {
        PartitionId { topic_id: TopicId([1; 16]), index }
    }

    fn input() -> Input {
        (partition(9), Offset::ZERO)
    }

    /// The output of a transaction in a partition.
    fn payload(transaction: u64, index: u32) -> Payload {
        Payload(u128::from(transaction * 10 + u64::from(index)))
    }

    fn read(consumer: u64, transaction: u64, index: u32) -> Event {
        Event::Read { consumer, payload: payload(transaction, index) }
    }

    /// Checks events that follow these: the transactions 1 and 2 each write the outputs of one input to two partitions.
    fn found(events: &[Event]) -> Vec<Anomaly> {
        let wrote = [(1, 0), (1, 1), (2, 0), (2, 1)].map(|(transaction, index)| Event::Wrote {
            transaction,
            partition: partition(index),
            payload: payload(transaction, index),
            input: Some(input()),
        });
        check(&[&wrote, events].concat())
    }

    #[test]
    fn a_commit_without_an_answer_may_count_or_not() {
        let whole = [read(7, 1, 0), read(7, 1, 1), ReadAll(7), Consumed(input())];
        assert_eq!(found(&[&[AskedToCommit(1), AskedToCommit(2)], &whole[..]].concat()), []);
        assert_eq!(found(&[&[AskedToCommit(1), Committed(1), Aborted(2)], &whole[..]].concat()), []);
        assert_eq!(found(&[AskedToCommit(1), Committed(1), read(7, 1, 0)]), [], "it has not read all");
    }

    #[test]
    fn each_anomaly_is_found() {
        let (consumer, transaction, asked) = (7, 1, AskedToCommit(1));
        let aborted = Anomaly::AbortedRead { consumer, transaction };
        let torn = |read| Anomaly::Torn { consumer, transaction, read, written: 2 };
        let doubled = |second| Anomaly::DoubledOutput { consumer, first: 1, second };
        for (events, anomaly) in [
            (vec![read(7, 1, 0), asked, Committed(1)], aborted.clone()),
            (vec![asked, read(7, 1, 0), Aborted(1)], aborted),
            (vec![asked, read(7, 1, 0), ReadAll(7)], torn(1)),
            (vec![asked, read(8, 1, 0), read(8, 1, 1), ReadAll(7)], torn(0)),
            (vec![ReadAll(7), Consumed(input())], Anomaly::NoOutput { consumer, input: input() }),
            (vec![asked, Committed(1), ReadAll(7)], Anomaly::LostCommit { transaction }),
            (vec![asked, read(7, 1, 0), read(7, 1, 0)], doubled(1)),
            (vec![asked, AskedToCommit(2), read(7, 1, 0), read(7, 2, 0)], doubled(2)),
            (vec![read(7, 3, 0)], Anomaly::Phantom { consumer, payload: payload(3, 0) }),
        ] {
            assert_eq!(found(&events), [anomaly], "{events:?}");
        }
    }
}
