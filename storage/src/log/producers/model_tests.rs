//! A follower copies, skips, truncates, restarts and asks at random. A plain list of all batches judges its answers.

use plimsoll_proto::batch::IfUnknown;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::tests::{batch, header};
use super::*;
use crate::log::checkpoint::{decode_producers, encode_producers};

const PRODUCERS: i64 = 4;

#[derive(Clone, Debug)]
enum Step {
    /// Leader and follower append the next batch of this producer.
    Append(i64),
    /// Only the leader appends it. The follower then continues behind it in this way.
    Pass(i64, Passing),
    /// Both drop their last batches. The follower reads its log again if it must.
    Truncate(usize),
    /// The follower deletes all its records.
    Trim,
    /// The follower starts from a checkpoint. Without room, that has no producers.
    Reopen {
        has_room: bool,
    },
    Ask,
}

#[derive(Clone, Copy, Debug)]
enum Passing {
    RestartsWithProducers,
    RestartsWithoutProducers,
    LeavesHole,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let passing = prop_oneof![
        Just(Passing::RestartsWithProducers),
        Just(Passing::RestartsWithoutProducers),
        Just(Passing::LeavesHole),
    ];
    let step = prop_oneof![
        12 => (1..=PRODUCERS).prop_map(Step::Append),
        2 => (1..=PRODUCERS, passing).prop_map(|(id, how)| Step::Pass(id, how)),
        2 => (1..8usize).prop_map(Step::Truncate),
        1 => Just(Step::Trim),
        2 => any::<bool>().prop_map(|has_room| Step::Reopen { has_room }),
        2 => Just(Step::Ask),
    ];
    proptest::collection::vec(step, 1..60)
}

struct Model {
    producers_max: usize,
    /// Each batch has one record, so its index is its offset.
    log: Vec<ProducerSequence>,
    /// The follower can read the batches from here on.
    readable_from: usize,
    follower: Producers,
}

fn at(offset: usize) -> Offset {
    Offset::new(u64::try_from(offset).unwrap()).unwrap()
}

impl Model {
    fn next_batch(&self, id: i64) -> ProducerSequence {
        let written = self.log.iter().filter(|written| written.id.0 == id).count();
        batch(id, 0, i32::try_from(written).unwrap())
    }

    fn read_log(&self, from: usize, into: &mut Producers) {
        for (offset, written) in self.log.iter().enumerate().skip(from) {
            into.record(&header(*written, at(offset).get(), 1));
        }
    }

    fn stored(&self, producers: &Producers) -> Producers {
        let mut bytes = Vec::new();
        encode_producers(&mut bytes, producers);
        decode_producers(&mut &bytes[..], self.producers_max).unwrap()
    }

    fn told_by_leader(&self) -> Producers {
        let mut leader = Producers::new(self.producers_max);
        self.read_log(0, &mut leader);
        self.stored(&leader.before(at(self.log.len())))
    }

    /// As `PartitionLog::rebuild_producers`.
    fn read_again(&mut self, lost: &[ProducerId]) {
        let mut found = self.follower.emptied();
        self.read_log(self.readable_from, &mut found);
        found.adopt_missing(&self.follower);
        if self.readable_from > 0 {
            found.miss_unless_found(lost);
        }
        self.follower = found;
    }

    fn take(&mut self, step: &Step) {
        match *step {
            Step::Append(id) => {
                self.follower.record(&header(self.next_batch(id), at(self.log.len()).get(), 1));
                self.log.push(self.next_batch(id));
            }
            Step::Pass(id, how) => {
                self.log.push(self.next_batch(id));
                self.readable_from = self.log.len();
                match how {
                    Passing::RestartsWithProducers => self.follower = self.told_by_leader(),
                    Passing::RestartsWithoutProducers => self.follower.miss_all(),
                    Passing::LeavesHole => self.follower.miss_before(at(self.log.len())),
                }
            }
            Step::Truncate(batches) => {
                self.log.truncate(self.log.len().saturating_sub(batches).max(self.readable_from));
                let lost = self.follower.truncate_tail(at(self.log.len()));
                if !lost.is_empty() {
                    self.read_again(&lost);
                }
            }
            Step::Trim => self.readable_from = self.log.len(),
            Step::Reopen { has_room: true } => {
                let asks = self.follower.knowledge().asks_leader();
                self.follower = self.stored(&self.follower);
                assert_eq!(self.follower.knowledge().asks_leader(), asks, "a restart ends no doubt");
            }
            Step::Reopen { has_room: false } => {
                self.follower = self.stored(&self.follower.left_out(self.readable_from > 0));
                self.read_again(&[]);
            }
            Step::Ask if self.follower.knowledge().asks_leader() => {
                self.follower.complete(self.told_by_leader());
                assert!(!self.follower.knowledge().asks_leader());
            }
            Step::Ask => {}
        }
    }

    /// The follower could lead from now on.
    fn check(&self) {
        let answer = |batch: &ProducerSequence| self.follower.check(batch, 1, IfUnknown::AcceptFirstOfNew);
        for (offset, written) in self.log.iter().enumerate() {
            match answer(written) {
                Ok(SequenceCheck::Next) => panic!("{written:?} would be written twice"),
                Ok(SequenceCheck::Duplicate(kept)) => assert_eq!(kept.base_offset, at(offset)),
                Err(_) => {}
            }
        }
        let forgets_none = self.producers_max >= usize::try_from(PRODUCERS).unwrap();
        if forgets_none && !self.follower.knowledge().asks_leader() {
            for id in 1..=PRODUCERS {
                assert_eq!(answer(&self.next_batch(id)), Ok(SequenceCheck::Next), "producer {id}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(99), cases: 2000, ..Default::default() })]

    #[test]
    fn no_retry_is_written_twice_and_a_log_without_doubts_takes_each_next_batch(
        steps in steps(),
        producers_max in prop_oneof![Just(2usize), Just(10)],
    ) {
        let follower = Producers::new(producers_max);
        let mut model = Model { producers_max, log: Vec::new(), readable_from: 0, follower };
        for step in &steps {
            model.take(step);
            model.check();
        }
    }
}
