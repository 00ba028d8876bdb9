//! The rules of an idempotent producer: sequences, retries and new epochs. Pure.
//!
//! | after | Java | librdkafka |
//! |---|---|---|
//! | an error that may pass | repeats one batch at a time | waits for all answers, then repeats all batches |
//! | a gap behind a failed batch | repeats the batch | takes a new epoch for all partitions |
//! | a gap at its oldest batch | takes a new epoch for this partition | ends |
//! | `UNKNOWN_PRODUCER_ID` | the same as after a gap | takes a new epoch for all partitions |
//!
//! A new epoch numbers all open batches again, so a log no longer recognises their retries. A transactional producer aborts instead.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use plimsoll_history::{Answer, Promise};
use plimsoll_proto::batch::{ProducerSequence, Sequence};
use plimsoll_proto::ids::{Offset, ProducerEpoch, ProducerId};

use crate::simulation::kafka::client::BACKOFF;
use crate::simulation::kafka::library::Library;

/// `max.in.flight.requests.per.connection`.
const WINDOW: usize = 5;
const BATCH_RECORDS_MAX: usize = 50;

/// A producer id with its epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::simulation::kafka) struct Identity {
    pub(in crate::simulation::kafka) id: i64,
    pub(in crate::simulation::kafka) epoch: i16,
}

/// The settings that change the rules.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) library: Library,
    pub(super) is_transactional: bool,
    /// `delivery.timeout.ms`, if it is shorter than the faults. Only for Java: librdkafka may store records twice then.
    pub(super) deadline: Option<Duration>,
}

/// A batch to send.
pub(super) struct Outgoing {
    pub(super) number: u64,
    pub(super) sequence: ProducerSequence,
    pub(super) values: Vec<String>,
}

/// The result of one attempt.
#[derive(Clone, Copy, Debug)]
pub(super) enum Attempt {
    Written(Offset),
    Refused { code: Code, names_new_leader: bool },
    Unanswered,
}

/// The final answer about a record.
pub(in crate::simulation::kafka) struct Delivery {
    pub(in crate::simulation::kafka) index: i32,
    pub(in crate::simulation::kafka) value: String,
    pub(in crate::simulation::kafka) answer: Answer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    InFlight,
    /// It stays in the window until the batches before it have their answers.
    Written,
}

struct Batch {
    number: u64,
    created_at: Duration,
    values: Vec<String>,
    /// `None` until it is sent. It takes more records so long.
    sequence: Option<Sequence>,
    stage: Stage,
    may_be_written: bool,
}

#[derive(Default)]
struct Partition {
    batches: VecDeque<Batch>,
    identity: Identity,
    next: Option<Sequence>,
    /// After a failure: nothing is sent before this time, and before all batches in flight have their answers.
    resumes_at: Option<Duration>,
    /// A batch with a sequence was given up, and no later one has shown that the log has it.
    has_gap: bool,
    wants_epoch: bool,
}

impl Partition {
    fn is_drained(&self) -> bool {
        self.batches.iter().all(|batch| batch.stage != Stage::InFlight)
    }

    fn has_sequences(&self) -> bool {
        self.batches.iter().any(|batch| batch.sequence.is_some())
    }

    fn begin_anew(&mut self, identity: Identity) {
        self.batches.retain(|batch| batch.stage != Stage::Written);
        self.batches.iter_mut().for_each(|batch| batch.sequence = None);
        *self = Self {
            batches: std::mem::take(&mut self.batches),
            identity,
            resumes_at: self.resumes_at,
            ..Self::default()
        };
    }
}

/// The open batches of one producer.
pub(super) struct Sequencer {
    rules: Rules,
    identity: Identity,
    partitions: BTreeMap<i32, Partition>,
    batches_made: u64,
    deliveries: Vec<Delivery>,
    failure: Option<Code>,
}

impl Sequencer {
    pub(super) fn new(rules: Rules, identity: Identity) -> Self {
        Self {
            rules,
            identity,
            partitions: BTreeMap::new(),
            batches_made: 0,
            deliveries: Vec::new(),
            failure: None,
        }
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity
    }

    /// The code that has ended the producer or its transaction.
    pub(super) fn failure(&self) -> Option<Code> {
        self.failure
    }

    /// True if every record has its answer.
    pub(super) fn is_idle(&self) -> bool {
        self.partitions.values().all(|partition| partition.batches.is_empty())
    }

    pub(super) fn take_deliveries(&mut self) -> Vec<Delivery> {
        std::mem::take(&mut self.deliveries)
    }

    /// Drops all batches, and begins at sequence 0 with the identity that a coordinator has given.
    pub(super) fn restart(&mut self, identity: Identity) {
        *self = Self { batches_made: self.batches_made, ..Self::new(self.rules, identity) };
    }

    pub(super) fn push(&mut self, index: i32, value: String, now: Duration) {
        let identity = self.identity;
        let batches = &mut self
            .partitions
            .entry(index)
            .or_insert_with(|| Partition { identity, ..Partition::default() })
            .batches;
        let is_open = |last: &&mut Batch| last.sequence.is_none() && last.values.len() < BATCH_RECORDS_MAX;
        if let Some(last) = batches.back_mut().filter(is_open) {
            return last.values.push(value);
        }
        self.batches_made += 1;
        batches.push_back(Batch {
            number: self.batches_made,
            created_at: now,
            values: vec![value],
            sequence: None,
            stage: Stage::Waiting,
            may_be_written: false,
        });
    }

    /// Gives up late batches, and takes a new epoch if one is due. Returns true if [`Self::send_next`] has a batch.
    pub(super) fn advance(&mut self, index: i32, now: Duration) -> bool {
        self.expire(index, now);
        self.take_due_epoch(index);
        self.next_position(index, now).is_some()
    }

    pub(super) fn send_next(&mut self, index: i32, now: Duration) -> Option<Outgoing> {
        let position = self.next_position(index, now)?;
        let partition = self.partitions.get_mut(&index)?;
        partition.resumes_at = None;
        let batch = &mut partition.batches[position];
        let next = partition.next.get_or_insert(Sequence::ZERO);
        let records = u32::try_from(batch.values.len()).expect("a small batch");
        let base = *batch.sequence.get_or_insert_with(|| std::mem::replace(next, next.advance(records)));
        batch.stage = Stage::InFlight;
        let Identity { id, epoch } = partition.identity;
        let sequence = ProducerSequence { id: ProducerId(id), epoch: ProducerEpoch(epoch), base };
        Some(Outgoing { number: batch.number, sequence, values: batch.values.clone() })
    }

    fn next_position(&self, index: i32, now: Duration) -> Option<usize> {
        let partition = self.partitions.get(&index)?;
        let awaits_epoch = match self.rules.library {
            Library::Java => partition.wants_epoch,
            Library::Librdkafka => self.partitions.values().any(|any| any.wants_epoch),
        };
        let rests = partition.resumes_at.is_some_and(|at| now < at || !partition.is_drained());
        if self.failure.is_some() || awaits_epoch || rests {
            return None;
        }
        let position =
            partition.batches.iter().take(WINDOW).position(|batch| batch.stage == Stage::Waiting)?;
        let may_go = match partition.batches[position].sequence {
            Some(_) => self.rules.library == Library::Librdkafka || partition.is_drained(),
            None => !partition.has_gap && partition.identity == self.identity,
        };
        may_go.then_some(position)
    }

    pub(super) fn on_attempt(&mut self, index: i32, number: u64, attempt: Attempt, now: Duration) {
        let Some(partition) = self.partitions.get_mut(&index) else { return };
        let Some(position) = partition.batches.iter().position(|batch| batch.number == number) else {
            return;
        };
        let batch = &mut partition.batches[position];
        batch.stage = Stage::Waiting;
        match attempt {
            Attempt::Written(first) => {
                batch.stage = Stage::Written;
                for (value, offset) in batch.values.iter().cloned().zip(first.get()..) {
                    let offset = Offset::new(offset).expect("a small offset");
                    let answer = Answer::Acked { offset, promise: Promise::Replicated };
                    self.deliveries.push(Delivery { index, value, answer });
                }
                partition.has_gap = false;
                self.drop_oldest(index, |_| false);
            }
            Attempt::Unanswered => {
                batch.may_be_written = true;
                partition.resumes_at = Some(now + BACKOFF);
            }
            Attempt::Refused { code, names_new_leader } => {
                batch.may_be_written |=
                    matches!(code, Code::RequestTimedOut | Code::NotEnoughReplicasAfterAppend);
                partition.resumes_at = Some(if names_new_leader { now } else { now + BACKOFF });
                match self.rules.reaction(code, position == 0) {
                    Reaction::Repeat => {}
                    Reaction::NewEpoch => partition.wants_epoch = true,
                    Reaction::Fail => self.failure = self.failure.or(Some(code)),
                }
            }
        }
    }

    fn expire(&mut self, index: i32, now: Duration) {
        let Some(deadline) = self.rules.deadline else { return };
        self.drop_oldest(index, |oldest| {
            oldest.stage != Stage::InFlight && now >= oldest.created_at + deadline
        });
    }

    /// Drops the oldest batches as long as they are written, or over. Those that are over are given up.
    fn drop_oldest(&mut self, index: i32, is_over: impl Fn(&Batch) -> bool) {
        let Some(partition) = self.partitions.get_mut(&index) else { return };
        while let Some(oldest) = partition.batches.pop_front() {
            if oldest.stage != Stage::Written && !is_over(&oldest) {
                return partition.batches.push_front(oldest);
            }
            if oldest.stage == Stage::Written {
                partition.has_gap = false;
                continue;
            }
            partition.has_gap |= oldest.sequence.is_some();
            let answer = if oldest.may_be_written { Answer::Unknown } else { Answer::Refused };
            self.deliveries.extend(oldest.values.into_iter().map(|value| Delivery { index, value, answer }));
        }
    }

    fn take_due_epoch(&mut self, index: i32) {
        let next = Identity { epoch: self.identity.epoch + 1, ..self.identity };
        if self.rules.library == Library::Librdkafka {
            let all = || self.partitions.values();
            if all().any(|partition| partition.wants_epoch) && all().all(Partition::is_drained) {
                self.identity = next;
                self.partitions.values_mut().for_each(|partition| partition.begin_anew(next));
            }
            return;
        }
        let Some(partition) = self.partitions.get(&index).filter(|partition| partition.is_drained()) else {
            return;
        };
        if partition.wants_epoch || (partition.has_gap && !partition.has_sequences()) {
            self.identity = next;
            if partition.has_gap {
                // Java repeats these, too. A late copy of an earlier attempt then makes a duplicate, also in Apache Kafka.
                let doubtful = partition
                    .batches
                    .iter()
                    .rev()
                    .find(|batch| batch.may_be_written)
                    .map(|batch| batch.number);
                self.drop_oldest(index, |oldest| Some(oldest.number) <= doubtful);
            }
        } else if partition.identity == self.identity || partition.has_sequences() {
            return;
        }
        let identity = self.identity;
        self.partitions.entry(index).and_modify(|partition| partition.begin_anew(identity));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    Repeat,
    NewEpoch,
    Fail,
}

impl Rules {
    fn reaction(self, code: Code, is_oldest: bool) -> Reaction {
        let new_epoch = if self.is_transactional { Reaction::Fail } else { Reaction::NewEpoch };
        match (code, self.library, is_oldest) {
            (Code::OutOfOrderSequenceNumber | Code::UnknownProducerId, Library::Java, false) => {
                Reaction::Repeat
            }
            (Code::OutOfOrderSequenceNumber, Library::Librdkafka, true) => Reaction::Fail,
            (Code::OutOfOrderSequenceNumber | Code::UnknownProducerId, ..) => new_epoch,
            (Code::ConcurrentTransactions, ..) => Reaction::Repeat,
            _ if code.is_retriable() => Reaction::Repeat,
            _ => Reaction::Fail,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATER: Duration = Duration::from_secs(1);

    fn refused(code: Code) -> Attempt {
        Attempt::Refused { code, names_new_leader: false }
    }

    /// Two batches of partition 0 and one of partition 1 are in flight, and fail. The second one meets a gap.
    fn after_a_gap(library: Library, deadline: Option<Duration>) -> Sequencer {
        let mut sequencer =
            Sequencer::new(Rules { library, is_transactional: false, deadline }, Identity::default());
        let numbers = [0, 0, 1].map(|index| {
            sequencer.push(index, format!("to {index}"), Duration::ZERO);
            (index, sequencer.send_next(index, Duration::ZERO).unwrap().number)
        });
        let attempts = [
            refused(Code::NotLeaderOrFollower),
            refused(Code::OutOfOrderSequenceNumber),
            Attempt::Unanswered,
        ];
        for ((index, number), attempt) in numbers.into_iter().zip(attempts) {
            sequencer.on_attempt(index, number, attempt, Duration::ZERO);
        }
        sequencer
    }

    /// The epoch and the sequence of each batch that goes out now.
    fn sent(sequencer: &mut Sequencer, index: i32) -> Vec<(i16, i32)> {
        sequencer.advance(index, LATER);
        let batches = std::iter::from_fn(|| sequencer.send_next(index, LATER));
        batches.map(|batch| (batch.sequence.epoch.0, batch.sequence.base.to_i32())).collect()
    }

    #[test]
    fn after_a_gap_librdkafka_numbers_all_partitions_again_and_java_repeats_one_batch() {
        for (library, expected) in [
            (Library::Librdkafka, [vec![(1, 0), (1, 1)], vec![(1, 0)]]),
            (Library::Java, [vec![(0, 0)], vec![(0, 0)]]),
        ] {
            let mut sequencer = after_a_gap(library, None);
            assert_eq!([0, 1].map(|index| sent(&mut sequencer, index)), expected, "{library:?}");
        }
    }

    #[test]
    fn java_takes_a_new_epoch_after_it_has_given_up_and_tells_what_may_be_written() {
        let mut sequencer = after_a_gap(Library::Java, Some(LATER));
        sequencer.push(0, "later".to_owned(), LATER);
        assert_eq!([0, 1].map(|index| sent(&mut sequencer, index)), [vec![(1, 0)], vec![]]);
        let answers: Vec<_> = sequencer.take_deliveries().iter().map(|delivery| delivery.answer).collect();
        assert_eq!(answers, [Answer::Refused, Answer::Refused, Answer::Unknown]);
    }
}
