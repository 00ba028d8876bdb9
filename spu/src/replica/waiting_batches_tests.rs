//! A model of a worker: whatever makes batches wait, and whenever that ends, none overtakes another and none is forgotten.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{PartitionId, ProducerId, TopicId};
use proptest::prelude::*;

use super::WaitReason::{Coordinator, Job, Log, Volume};
use super::{Place, WaitReason, WaitingBatches, WaitingLoad};

#[derive(Clone, Copy, Debug, PartialEq)]
struct Batch {
    number: usize,
    log: u32,
    producer: Option<ProducerId>,
}

#[derive(Clone, Debug)]
enum Step {
    Arrive {
        log: u32,
        producer: Option<ProducerId>,
    },
    SetLog {
        log: u32,
        obstacle: Option<WaitReason>,
    },
    /// The volume takes this many batches more.
    SetRoom(usize),
    Answer {
        log: u32,
        producer: ProducerId,
    },
    EndTransactions,
    Turn,
}

#[derive(Default)]
struct Model {
    queue: WaitingBatches<Batch>,
    obstacles: BTreeMap<u32, WaitReason>,
    room: usize,
    verified: BTreeSet<(u32, ProducerId)>,
    asked: BTreeSet<(u32, ProducerId)>,
    /// The batches that have arrived and are not appended, oldest first.
    open: Vec<Batch>,
    arrivals: usize,
}

fn partition(index: u32) -> PartitionId {
    PartitionId { topic_id: TopicId([1; 16]), index }
}

impl Model {
    fn step(&mut self, step: Step) {
        match step {
            Step::Arrive { log, producer } => {
                self.arrivals += 1;
                let batch = Batch { number: self.arrivals, log, producer };
                self.open.push(batch);
                let place = self.queue.arrive(partition(log), producer, 10);
                self.offer(place, batch);
            }
            Step::SetLog { log, obstacle } => {
                self.obstacles.remove(&log);
                self.obstacles.extend(obstacle.map(|reason| (log, reason)));
            }
            Step::SetRoom(room) => self.room = room,
            Step::Answer { log, producer } if self.asked.remove(&(log, producer)) => {
                self.verified.insert((log, producer));
                let is_own = |batch: &mut Batch| assert_eq!(batch.producer, Some(producer));
                self.queue.wake_producer(partition(log), producer, is_own);
            }
            Step::Answer { .. } => {}
            Step::EndTransactions => self.verified.clear(),
            Step::Turn => self.turn(),
        }
        let loads = [Coordinator, Log, Job, Volume].map(|reason| self.queue.load(reason));
        assert_eq!(loads.iter().map(|load| load.batches).sum::<usize>(), self.open.len());
        assert!(loads.iter().all(|load| load.bytes == 10 * load.batches));
    }

    fn turn(&mut self) {
        self.queue.wake_logs(|reason, first| self.obstacles.get(&first.log) != Some(&reason));
        while let Some((place, batch)) = self.queue.pop() {
            if self.offer(place, batch) == Some(Volume) {
                return;
            }
        }
        // With room, a batch waits only for its own log or its own coordinator.
        let has_reason = |batch: &Batch| self.obstacles.contains_key(&batch.log) || self.is_asked(batch);
        assert!(self.open.iter().all(has_reason), "{:?}", self.open);
    }

    fn offer(&mut self, place: Place, batch: Batch) -> Option<WaitReason> {
        let reason = self.queue.reason_ahead(place).or_else(|| self.append(batch))?;
        self.queue.hold(place, reason, batch);
        Some(reason)
    }

    fn append(&mut self, batch: Batch) -> Option<WaitReason> {
        if let Some(reason) = self.obstacles.get(&batch.log) {
            return Some(*reason);
        }
        if let Some(key) = batch.producer.map(|id| (batch.log, id)).filter(|key| !self.verified.contains(key))
        {
            assert!(self.asked.insert(key), "a coordinator gets one question at a time");
            return Some(Coordinator);
        }
        let Some(room) = self.room.checked_sub(1) else { return Some(Volume) };
        self.room = room;
        for overtaken in self.open.iter().filter(|it| it.log == batch.log && it.number < batch.number) {
            assert!(
                self.is_asked(overtaken) && overtaken.producer != batch.producer,
                "{batch:?} {overtaken:?}"
            );
        }
        self.open.retain(|it| *it != batch);
        None
    }

    fn is_asked(&self, batch: &Batch) -> bool {
        batch.producer.is_some_and(|producer| self.asked.contains(&(batch.log, producer)))
    }
}

fn step() -> impl Strategy<Value = Step> {
    let producer = || prop_oneof![Just(ProducerId(1)), Just(ProducerId(2))];
    let obstacle = proptest::option::of(prop_oneof![Just(Log), Just(Job)]);
    prop_oneof![
        4 => (0..2u32, proptest::option::of(producer())).prop_map(|(log, producer)| Step::Arrive { log, producer }),
        2 => (0..2u32, obstacle).prop_map(|(log, obstacle)| Step::SetLog { log, obstacle }),
        2 => (0..6usize).prop_map(Step::SetRoom),
        2 => (0..2u32, producer()).prop_map(|(log, producer)| Step::Answer { log, producer }),
        1 => Just(Step::EndTransactions),
        3 => Just(Step::Turn),
    ]
}

proptest! {
    #[test]
    fn no_batch_overtakes_another_and_all_go_on_in_the_end(steps in proptest::collection::vec(step(), 0..120)) {
        let mut model = Model::default();
        steps.into_iter().for_each(|step| model.step(step));
        model.obstacles.clear();
        model.room = usize::MAX;
        model.step(Step::Turn);
        for (log, producer) in model.asked.clone() {
            model.step(Step::Answer { log, producer });
        }
        model.step(Step::Turn);
        prop_assert_eq!(model.open, []);
    }
}

#[test]
fn a_stop_gets_the_batches_of_each_log_in_their_order() {
    let mut queue = WaitingBatches::default();
    for (number, log, reason) in [(1, 1, Coordinator), (2, 0, Job), (3, 1, Log), (4, 0, Volume)] {
        let place = queue.arrive(partition(log), None, 10);
        queue.hold(place, reason, number);
    }
    assert_eq!(queue.take_all(), [2, 4, 1, 3]);
    assert_eq!((queue.pop(), queue.load(Volume)), (None, WaitingLoad::default()));
}
