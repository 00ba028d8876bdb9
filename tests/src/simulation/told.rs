//! The recorded facts of a run. The driver and all hosts share them, because they run in one thread.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use plimsoll_history::{Event, Regained};
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionId, SpuId, TopicId};
use plimsoll_spu::runtime::NodeHandle;

use super::faults::{Fault, Node, Plan};
use super::forgetting::Forgetting;
use super::groups::GroupFacts;
use super::healing::Healing;
use super::injector::Harm;
use super::kafka::KafkaFacts;
use super::object_store::ObjectStore;
use super::observer::{Observed, PARTITIONS};
use super::operators::Orders;
use super::producers::Answers;
use super::servers::Machines;
use super::timeline::Seen;
use super::transactions::Recorded;
use super::truth::Truth;
use super::witness::WitnessFacts;

/// Phase of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// The cluster forms. Then faults begin and end.
    #[default]
    Safety,
    /// The topic exists, the producers are working, and all faults are undone.
    Liveness,
    /// The producers send nothing new and wait for their answers.
    Drain,
    /// All copies were read back.
    Done,
}

/// The recorded facts of a run. Each part belongs to the module of its type.
#[derive(Default)]
pub(super) struct RunFacts {
    pub(super) seed: u64,
    pub(super) plan: Plan,
    pub(super) phase: Phase,
    pub(super) transcript: Transcript,

    pub(super) machines: Machines,
    /// The object store, if the topics of this run have remote storage.
    pub(super) object_store: Option<ObjectStore>,
    pub(super) harm: Harm,
    pub(super) wanted: DriverRequests,
    pub(super) orders: Orders,

    pub(super) observed: Observed,
    /// The committed offsets, as computed from outside.
    pub(super) truth: Truth,
    /// The course of the run, from which its situations follow.
    pub(super) seen: Seen,

    pub(super) main: MainTopic,
    pub(super) answers: Answers,
    pub(super) forgetting: Forgetting,
    pub(super) healing: Healing,
    pub(super) transactions: Recorded,
    pub(super) group: GroupFacts,
    pub(super) kafka: KafkaFacts,
    pub(super) witness: WitnessFacts,
}

/// A shared handle to the recorded facts.
pub(super) type Shared = Rc<RefCell<RunFacts>>;

/// The text of a run.
#[derive(Default)]
pub(super) struct Transcript {
    pub(super) lines: Vec<String>,
    /// True if lines are printed at once. This is the only output of a run that hangs.
    pub(super) aloud: bool,
    /// Violations that the history checker can't detect: hangs, servers that ended, refusals without a reason.
    pub(super) broken: Vec<String>,
}

/// The changes that the observer asks the driver for, after the faults of the plan.
#[derive(Default)]
pub(super) struct DriverRequests {
    /// A further storage node that should start.
    pub(super) node: Option<u8>,
    pub(super) faults: VecDeque<Fault>,
    /// Number of restarts among all these faults.
    pub(super) restarts: u64,
}

/// The history of the main topic.
#[derive(Default)]
pub(super) struct MainTopic {
    /// Known once the observer has created all topics.
    pub(super) id: Option<TopicId>,
    pub(super) events: Vec<Event>,
    /// Ends of the partitions after all copies were read back.
    pub(super) ends: BTreeMap<u32, Offset>,
    /// The nodes that acknowledged records, by partition and leader epoch.
    led: BTreeSet<(PartitionId, LeaderEpoch, SpuId)>,
}

impl MainTopic {
    /// Empty until the topic exists.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        let topic = self.id;
        (0..PARTITIONS).filter_map(move |index| topic.map(|topic_id| PartitionId { topic_id, index }))
    }

    /// Records that a storage node acknowledged records in this epoch.
    pub(super) fn acknowledged_by(&mut self, partition: PartitionId, epoch: LeaderEpoch, spu: SpuId) {
        if self.led.insert((partition, epoch, spu)) {
            self.events.push(Event::Led { partition, epoch, spu, incarnation: None });
        }
    }
}

impl RunFacts {
    pub(super) fn line(&mut self, at: Duration, what: impl std::fmt::Display) {
        let line = format!("{:>9} us  {what}", at.as_micros());
        if self.transcript.aloud {
            println!("{line}");
        }
        self.transcript.lines.push(line);
    }

    pub(super) fn broken(&mut self, at: Duration, what: impl std::fmt::Display) {
        self.line(at, format!("BROKEN: {what}"));
        self.transcript.broken.push(what.to_string());
    }

    /// Computes the committed offset from all disks, and records it if it changed.
    pub(super) fn look_at_committed(&mut self, partition: PartitionId) {
        let follow = self.machines.nodes.values().map(NodeHandle::metadata).collect();
        if let (high_watermark, true) = self.truth.committed(partition, follow) {
            self.main.events.push(Event::Committed { partition, high_watermark });
        }
    }

    /// Records the log ends of a machine before it loses its power.
    pub(super) fn loses_power(&mut self, node: Node) {
        let (Node::Spu(n), Some(run)) = (node, self.observed.incarnations.get(&node).copied()) else {
            return;
        };
        for partition in self.main.partitions() {
            self.truth.loses_power(SpuId(n.into()), Incarnation(run), partition);
        }
    }

    /// Records that every fault is undone.
    pub(super) fn healed(&mut self, at: Duration) {
        self.healing.begin(at);
        for partition in self.main.partitions() {
            self.main.events.push(Event::Healed { partition, at });
        }
    }

    /// Records that a partition works again after the faults. `since` is the start of the operation that
    /// proves it.
    pub(super) fn regained(&mut self, partition: PartitionId, what: Regained, since: Duration, at: Duration) {
        if self.healing.is_first_proof(partition, what, since) {
            self.main.events.push(Event::Regained { partition, what, at });
        }
    }
}
