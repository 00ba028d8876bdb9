//! The recorded facts of a run. The driver and all hosts share them, because they run in one thread.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use plimsoll_history::{Event, Regained};
use plimsoll_host::WallSteps;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionId, SpuId, TopicId};
use plimsoll_spu::runtime::NodeHandle;
use plimsoll_storage::fs::memory::MemoryDisk;

use super::faults::{Disturbed, Fault, Node};
use super::features::Features;
use super::groups::Progress;
use super::object_store::ObjectStore;
use super::observer::PARTITIONS;
use super::timeline::Seen;
use super::transactions::{Recorded, Transacted};
use super::truth::Truth;

/// After a fault of a process or a link, it takes this long until connections are open again and leaders are
/// known.
const SETTLED: Duration = Duration::from_secs(1);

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

/// The recorded facts of a run.
#[derive(Default)]
pub(super) struct RunFacts {
    pub(super) phase: Phase,
    pub(super) lines: Vec<String>,
    /// True if lines are printed at once. This is the only output of a run that hangs.
    pub(super) aloud: bool,
    pub(super) events: Vec<Event>,
    /// Violations that the history checker can't detect: hangs, servers that ended, refusals without a
    /// reason.
    pub(super) broken: Vec<String>,
    pub(super) acked: u64,
    /// For each acknowledged record: the time of the answer, and the time since the record was sent.
    pub(super) took: Vec<(Duration, Duration)>,
    pub(super) unknown: u64,
    pub(super) refused: BTreeMap<&'static str, u64>,
    /// Number of producers that have all their answers.
    pub(super) drained: usize,
    /// Ends of the partitions after all copies were read back.
    pub(super) ends: BTreeMap<u32, Offset>,
    /// True if the topic exists. Set by the observer.
    pub(super) topic_exists: bool,
    pub(super) topic: Option<TopicId>,
    /// The committed offsets, as computed from outside.
    pub(super) truth: Truth,
    /// The course of the run, from which its situations follow.
    pub(super) seen: Seen,
    /// Running storage nodes, to read the state of their volumes.
    pub(super) nodes: BTreeMap<Node, NodeHandle>,
    /// The nodes that acknowledged records, by partition and leader epoch.
    led: BTreeSet<(PartitionId, LeaderEpoch, SpuId)>,
    /// Time at which the last fault was undone.
    pub(super) healed_at: Option<Duration>,
    regained: BTreeSet<(PartitionId, Regained)>,
    /// End of the last hold of a volume or a node. The cluster holds them back by design if they came back
    /// too often.
    pub(super) held_until: Option<Duration>,
    /// Time after the faults at which all copies were in sync again.
    pub(super) whole_at: Option<Duration>,
    /// Current disturbances other than full disks, and the time at which the last disturbance changed.
    pub(super) disturbed: BTreeSet<Disturbed>,
    pub(super) disturbed_at: Duration,
    /// True if a task of a server should panic.
    pub(super) plant_panic: bool,
    /// True if every partition has its full in-sync set, as far as the observer knows.
    pub(super) whole: bool,
    /// Storage nodes that lead a partition, as far as the observer knows.
    pub(super) leaders: BTreeSet<Node>,
    /// Incarnation of each storage node, as far as the observer knows.
    pub(super) incarnations: BTreeMap<Node, u64>,
    /// True if the observer should delete the second topic.
    pub(super) delete_topic: bool,
    /// Requests that the operators still have to send, in order.
    pub(super) asked: VecDeque<Fault>,
    /// True if this run has operators.
    pub(super) operated: bool,
    /// True if replicas leave a volume after it was short of space for a moment.
    pub(super) relieved: bool,
    /// True if this run has a consumer group.
    pub(super) grouped: bool,
    /// True if wall clocks are set in this run, and retention by age is active.
    pub(super) clocked: bool,
    pub(super) seed: u64,
    pub(super) features: Features,
    /// The topic of the [ledger](super::ledger), if this run has one.
    pub(super) ledger: Option<TopicId>,
    /// The storage node in whose ledger bits have flipped.
    pub(super) flipped: Option<Node>,
    /// The storage node whose disk was damaged last. Without `flush = ack`, all other disks keep their data from then on.
    pub(super) spoiled: Option<Node>,
    /// A further storage node that should start.
    pub(super) wanted_node: Option<u8>,
    /// The disks that storage nodes got in addition. They use them from their next start on.
    pub(super) second_disks: BTreeMap<Node, MemoryDisk>,
    /// Number of restarts that the observer has asked for.
    pub(super) restarts: u64,
    /// Faults that the observer asks for, after those of the plan.
    pub(super) wanted_faults: VecDeque<Fault>,
    /// The object store, if the topics of this run have remote storage.
    pub(super) object_store: Option<ObjectStore>,
    /// Number of records written to the topic with short retention.
    pub(super) brief: u64,
    /// Wall clock of each server's machine. It survives a restart of the process.
    pub(super) wall_clocks: BTreeMap<Node, WallSteps>,
    /// True if allocation reserves no space on the disks of this run.
    pub(super) copy_on_write: bool,
    pub(super) transacted: Transacted,
    pub(super) transactions: Recorded,
    /// Progress of the consumer group.
    pub(super) group: Progress,
    /// Number of hosts whose group members have left for good.
    pub(super) members_left: usize,
    /// True while an operator waits for an answer.
    pub(super) operating: bool,
    /// Servers that ended by themselves and were not started again.
    pub(super) ended: BTreeSet<Node>,
    /// Servers with failed syncs since the start of their process.
    pub(super) damaged: BTreeSet<Node>,
    /// Controllers with damaged disks. They may refuse to start.
    pub(super) may_refuse: BTreeSet<Node>,
    /// Time from the end of the last fault until all copies were in sync and every partition acknowledged
    /// records again.
    pub(super) healed_after: Duration,
}

/// A shared handle to the recorded facts.
pub(super) type Shared = Rc<RefCell<RunFacts>>;

impl RunFacts {
    pub(super) fn line(&mut self, at: Duration, what: impl std::fmt::Display) {
        let line = format!("{:>9} us  {what}", at.as_micros());
        if self.aloud {
            println!("{line}");
        }
        self.lines.push(line);
    }

    /// Returns the wall clock of a server's machine.
    pub(super) fn wall_clock(&self, node: Node) -> WallSteps {
        self.wall_clocks.get(&node).cloned().unwrap_or_default()
    }

    /// Returns the partitions of the main topic. Empty until the topic exists.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        let topic = self.topic;
        (0..PARTITIONS).filter_map(move |index| topic.map(|topic_id| PartitionId { topic_id, index }))
    }

    /// Computes the committed offset from all disks, and records it if it changed.
    pub(super) fn look_at_committed(&mut self, partition: PartitionId) {
        let follow = self.nodes.values().map(NodeHandle::metadata).collect();
        if let (high_watermark, true) = self.truth.committed(partition, follow) {
            self.events.push(Event::Committed { partition, high_watermark });
        }
    }

    /// Records the log ends of a machine before it loses its power.
    pub(super) fn loses_power(&mut self, node: Node) {
        let (Node::Spu(n), Some(run)) = (node, self.incarnations.get(&node).copied()) else { return };
        for partition in self.partitions() {
            self.truth.loses_power(SpuId(n.into()), Incarnation(run), partition);
        }
    }

    /// Records that a storage node acknowledged records in this epoch.
    pub(super) fn acknowledged_by(&mut self, partition: PartitionId, epoch: LeaderEpoch, spu: SpuId) {
        if self.led.insert((partition, epoch, spu)) {
            self.events.push(Event::Led { partition, epoch, spu, incarnation: None });
        }
    }

    /// True if there was no disturbance since then and shortly before. Full disks do not count as
    /// disturbances.
    pub(super) fn undisturbed_since(&self, since: Duration) -> bool {
        self.disturbed.is_empty() && since >= self.disturbed_at + SETTLED
    }

    /// Records that every fault is undone.
    pub(super) fn healed(&mut self, at: Duration) {
        self.healed_at = Some(at);
        for partition in self.partitions() {
            self.events.push(Event::Healed { partition, at });
        }
    }

    /// Lists the replicas that storage nodes report as damaged or stopped.
    pub(super) fn lacking(&self) -> String {
        let facts = self
            .nodes
            .iter()
            .flat_map(|(node, handle)| handle.volume_facts().into_iter().map(move |facts| (node, facts)));
        let named = |(node, facts): (&Node, plimsoll_proto::v1::VolumeFacts)| {
            let damaged = facts.damaged_replicas.iter().map(|replica| format!("{node} {replica:?} "));
            let stopped = facts.stopped_replicas.iter().map(|replica| format!("{node} {replica:?} "));
            damaged.chain(stopped).collect::<String>()
        };
        facts.map(named).collect()
    }

    /// Records that a partition works again after the faults. `since` is the start of the operation that
    /// proves it.
    pub(super) fn regained(&mut self, partition: PartitionId, what: Regained, since: Duration, at: Duration) {
        let after_the_faults = self.healed_at.is_some_and(|healed| since >= healed);
        if after_the_faults && self.regained.insert((partition, what)) {
            self.events.push(Event::Regained { partition, what, at });
        }
    }

    /// Records that a volume or a node is held back until this time.
    pub(super) fn held_back(&mut self, until: Duration) {
        self.held_until = Some(self.held_until.unwrap_or_default().max(until));
    }

    pub(super) fn broken(&mut self, at: Duration, what: impl std::fmt::Display) {
        self.line(at, format!("BROKEN: {what}"));
        self.broken.push(what.to_string());
    }
}
