//! Three replicas and a controller as pure state machines, with messages that are lost, late and out of order. Nodes are killed,
//! lose their power, and start on old copies of their directories.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionEpoch, SpuId};
use plimsoll_proto::v1::PartitionInfo;
use proptest::prelude::*;

use super::{
    Completeness, EpochEnd, Follower, FollowerStep, Leader, LeaderAnswer, LeaderHistory, LogEnds, LogTip,
    MayLead, OwnLog, Peer, Position, ProposalOutcome, ReportedPosition, Term,
};

const NODES: u32 = 3;
const MIN_IN_SYNC: usize = 2;

type Entry = (u32, u64);

#[derive(Clone, Debug)]
struct Meta {
    leader: u32,
    epoch: u32,
    partition_epoch: u32,
    in_sync: BTreeSet<u32>,
    /// Members that left the set when it fell below its minimum.
    eligible: BTreeSet<u32>,
    incarnations: BTreeMap<u32, u64>,
}

impl Meta {
    fn is_complete(&self, id: u32) -> bool {
        self.in_sync.contains(&id) || self.eligible.contains(&id)
    }

    fn elect(&mut self, id: u32) {
        let mut set = self.in_sync.clone();
        set.insert(id);
        self.set(set);
        (self.leader, self.epoch) = (id, self.epoch + 1);
    }

    /// No longer counts a replica as complete, unless no other one is.
    fn distrust(&mut self, id: u32) {
        let Some(other) = self.in_sync.union(&self.eligible).copied().find(|other| *other != id) else {
            return;
        };
        if self.leader == id {
            self.elect(other);
        }
        self.set(self.in_sync.iter().copied().filter(|member| *member != id).collect());
        self.eligible.remove(&id);
    }

    fn set(&mut self, in_sync: BTreeSet<u32>) {
        let before = std::mem::replace(&mut self.in_sync, in_sync);
        self.eligible =
            before.union(&self.eligible).copied().filter(|id| !self.in_sync.contains(id)).collect();
        if self.in_sync.len() >= MIN_IN_SYNC {
            self.eligible.clear();
        }
    }
}

enum Role {
    Idle,
    Leads(Box<Leader>),
    Follows(Follower),
}

struct Node {
    log: Vec<Entry>,
    high_watermark: usize,
    epoch: u32,
    role: Role,
    incarnation: u64,
    completeness: Completeness,
    /// True if its latest metadata counts it as complete.
    counts_as_complete: bool,
    /// An earlier log and high watermark.
    back_up: (Vec<Entry>, usize),
    set_aside: BTreeSet<Record>,
    /// The acknowledged records that it had before a loss of which it knows.
    known_loss: BTreeSet<Record>,
    /// True from the start on an old directory until it has caught up, and has every acknowledged record again.
    is_old: bool,
}

/// An entry with its offset.
type Record = (usize, Entry);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    PowerLoss,
    /// The controllers notice it at the registration.
    OldDirectory,
    /// Nobody notices it.
    HiddenOldDirectory,
}

#[derive(Clone, Debug)]
enum Message {
    Meta {
        to: u32,
        meta: Meta,
    },
    Fetch {
        from: u32,
        to: u32,
        epoch: u32,
        incarnation: u64,
        asked: LogTip,
    },
    Answer {
        from: u32,
        to: u32,
        asked: LogTip,
        content: Content,
        history: LeaderHistory,
    },
    /// The replica leaves the lead to others.
    Yields {
        from: u32,
    },
    /// The replica has more records than its leader of this epoch.
    TakesOver {
        from: u32,
        epoch: u32,
    },
    Propose {
        from: u32,
        epoch: u32,
        expected: u32,
        in_sync: BTreeSet<u32>,
    },
    Outcome {
        to: u32,
        epoch: u32,
        expected: u32,
        applied: bool,
    },
}

#[derive(Clone, Debug)]
enum Content {
    Entries(Vec<Entry>),
    /// With the end of the log with which an unproven leader began.
    Diverging(EpochEnd, Option<LogTip>),
}

struct World {
    now: Duration,
    nodes: BTreeMap<u32, Node>,
    meta: Meta,
    network: Vec<Message>,
    acked: BTreeSet<Record>,
    /// True once an old copy has led. The partition may then go on without records that were acknowledged.
    has_split: bool,
    /// The faults that have cost a node acknowledged records.
    losses: BTreeMap<Fault, usize>,
    next_value: u64,
}

fn at(offset: usize) -> Offset {
    Offset::new(offset as u64).expect("a small offset")
}

fn index(offset: Offset) -> usize {
    usize::try_from(offset.get()).expect("a small offset")
}

/// Largest epoch up to `epoch`, and the end of that epoch.
fn epoch_end(log: &[Entry], epoch: LeaderEpoch) -> Option<EpochEnd> {
    let found = log.iter().map(|(e, _)| *e).filter(|e| *e <= epoch.0).max()?;
    let end = log.iter().rposition(|(e, _)| *e == found)? + 1;
    Some(EpochEnd { epoch: LeaderEpoch(found), end: at(end) })
}

impl Node {
    fn ends(&self) -> LogEnds {
        LogEnds { log_end: at(self.log.len()), durable_end: at(self.log.len()), awaits_sync: false }
    }

    fn has(&self, (offset, entry): &Record) -> bool {
        self.log.get(*offset) == Some(entry)
    }

    fn own_log(&self) -> OwnLog {
        let LogTip { log_end, last_epoch } = end_of(&self.log);
        OwnLog { log_start: Offset::ZERO, high_watermark: at(self.high_watermark), log_end, last_epoch }
    }

    fn is_in_doubt(&self) -> bool {
        self.completeness.may_have_lost_tail() || self.completeness.yields_lead()
    }
}

fn end_of(log: &[Entry]) -> LogTip {
    LogTip { log_end: at(log.len()), last_epoch: log.last().map(|(epoch, _)| LeaderEpoch(*epoch)) }
}

impl World {
    fn new() -> Self {
        let node = || Node {
            log: Vec::new(),
            high_watermark: 0,
            epoch: 0,
            role: Role::Idle,
            incarnation: 1,
            completeness: Completeness::default(),
            counts_as_complete: true,
            back_up: (Vec::new(), 0),
            set_aside: BTreeSet::new(),
            known_loss: BTreeSet::new(),
            is_old: false,
        };
        let meta = Meta {
            leader: 1,
            epoch: 1,
            partition_epoch: 1,
            in_sync: (1..=NODES).collect(),
            eligible: BTreeSet::new(),
            incarnations: (1..=NODES).map(|id| (id, 1)).collect(),
        };
        let nodes = (1..=NODES).map(|id| (id, node())).collect();
        let mut world = Self {
            now: Duration::ZERO,
            nodes,
            meta,
            network: Vec::new(),
            acked: BTreeSet::new(),
            has_split: false,
            losses: BTreeMap::new(),
            next_value: 0,
        };
        world.tell_all();
        world
    }

    fn tell_all(&mut self) {
        for to in 1..=NODES {
            self.network.push(Message::Meta { to, meta: self.meta.clone() });
        }
    }

    fn step(&mut self, (op, a, b): (u8, u8, u8)) {
        self.now += Duration::from_millis(u64::from(b));
        let node = u32::from(a) % NODES + 1;
        match op % 16 {
            0..=2 => self.produce(node),
            3..=5 => self.fetch(node),
            6..=11 if !self.network.is_empty() => {
                let message = self.network.remove(usize::from(b) % self.network.len());
                self.deliver(message);
            }
            12 if !self.network.is_empty() => {
                self.network.remove(usize::from(b) % self.network.len());
            }
            13 => self.tick(node),
            14 if b.is_multiple_of(3) => self.controller(node, a),
            14 if b % 12 == 1 => self.back_up(node),
            14 if b % 12 == 2 => {
                let faults =
                    [Fault::PowerLoss, Fault::PowerLoss, Fault::OldDirectory, Fault::HiddenOldDirectory];
                self.strike(node, faults[usize::from(a / 3) % faults.len()], b / 12);
            }
            15 if b.is_multiple_of(8) => self.restart(node, b),
            15 => self.network.push(Message::Meta { to: node, meta: self.meta.clone() }),
            _ => {}
        }
        self.check();
    }

    fn produce(&mut self, id: u32) {
        let node = self.nodes.get_mut(&id).expect("a node");
        let Role::Leads(leader) = &mut node.role else { return };
        if leader.admit(plimsoll_proto::v1::Acks::All, true).is_ok() {
            node.log.push((node.epoch, self.next_value));
            self.next_value += 1;
            leader.on_own_log(LogEnds {
                log_end: at(node.log.len()),
                durable_end: at(node.log.len()),
                awaits_sync: false,
            });
            self.committed(id);
        }
    }

    fn fetch(&mut self, id: u32) {
        let node = &self.nodes[&id];
        if let Role::Follows(follower) = &node.role
            && follower.stopped.is_none()
        {
            self.network.push(Message::Fetch {
                from: id,
                to: follower.leader.0,
                epoch: node.epoch,
                incarnation: node.incarnation,
                asked: end_of(&node.log),
            });
        }
    }

    fn tick(&mut self, id: u32) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("a node");
        if node.completeness.yields_lead() {
            self.network.push(Message::Yields { from: id });
        }
        if matches!(&node.role, Role::Follows(follower) if follower.stopped.is_some()) {
            self.network.push(Message::TakesOver { from: id, epoch: node.epoch });
        }
        let Role::Leads(leader) = &mut node.role else { return };
        if let Some(proposal) = leader.tick(now) {
            self.network.push(Message::Propose {
                from: id,
                epoch: node.epoch,
                expected: proposal.partition_epoch.0,
                in_sync: proposal.in_sync.iter().map(|spu| spu.0).collect(),
            });
            // If no answer comes, the proposal is sent again, as the runtime does.
            leader.on_proposal(proposal.partition_epoch, ProposalOutcome::Unknown, now);
        }
    }

    /// Elects a member or an eligible replica, or removes one from the set. A full replica is removed only
    /// while enough remain; a replica that is gone is removed at any time.
    fn controller(&mut self, node: u32, how: u8) {
        let complete = self.meta.is_complete(node);
        if how.is_multiple_of(2) && complete {
            let mut set = self.meta.in_sync.clone();
            set.insert(node);
            if how.is_multiple_of(4) {
                set.remove(&self.meta.leader);
                set.insert(node);
            }
            self.meta.set(set);
            self.meta.leader = node;
            self.meta.epoch += 1;
        } else if how.is_multiple_of(5) && node != self.meta.leader {
            let others = self.meta.in_sync.iter().copied().filter(|id| *id != node).collect();
            self.meta.set(others);
        } else if self.meta.in_sync.len() > MIN_IN_SYNC && node != self.meta.leader {
            let others = self.meta.in_sync.iter().copied().filter(|id| *id != node).collect();
            self.meta.set(others);
        }
        self.meta.partition_epoch += 1;
        self.tell_all();
    }

    /// Restarts a killed process: it keeps its log and an older high watermark. A leader leads again only in
    /// a new epoch.
    fn restart(&mut self, id: u32, b: u8) {
        let node = self.nodes.get_mut(&id).expect("a node");
        node.role = Role::Idle;
        node.high_watermark = node.high_watermark.saturating_sub(usize::from(b) % 5);
        node.known_loss.clear();
        node.completeness = Completeness::default();
        node.completeness.on_found();
        node.incarnation += 1;
        if self.meta.leader == id {
            self.meta.epoch += 1;
        } else {
            node.epoch = 0;
        }
        self.meta.incarnations.insert(id, node.incarnation);
        self.meta.partition_epoch += 1;
        self.tell_all();
    }

    fn back_up(&mut self, id: u32) {
        let node = self.nodes.get_mut(&id).expect("a node");
        node.back_up = (node.log.clone(), node.high_watermark);
    }

    /// Restarts a node with fewer records. Replication covers one such fault at a time, so the former one must be over.
    fn strike(&mut self, id: u32, fault: Fault, unsynced: u8) {
        let is_calm = self.nodes.values().all(|node| !node.is_in_doubt() && !node.is_old);
        if !is_calm || self.has_split || self.meta.in_sync.len() < self.nodes.len() {
            return;
        }
        self.restart(id, 0);
        let node = self.nodes.get_mut(&id).expect("a node");
        if fault == Fault::PowerLoss {
            node.log.truncate(node.log.len().saturating_sub(usize::from(unsynced)));
            node.high_watermark = node.high_watermark.min(node.log.len());
        } else {
            (node.log, node.high_watermark) = node.back_up.clone();
            node.is_old = true;
        }
        node.completeness.on_volume_opened(fault == Fault::PowerLoss);
        if fault == Fault::OldDirectory {
            node.completeness.on_old_directory();
        }
        if fault != Fault::HiddenOldDirectory {
            node.known_loss = self.acked.clone();
        }
        *self.losses.entry(fault).or_default() += usize::from(!self.acked.iter().all(|it| node.has(it)));
        // The registration tells the controllers.
        if node.completeness.may_have_lost_tail() {
            self.meta.distrust(id);
        }
        // The connections of the former process are closed.
        self.network
            .retain(|it| !matches!(it, Message::Meta { to, .. } | Message::Answer { to, .. } if *to == id));
        self.tell_all();
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Meta { to, meta } => self.on_meta(to, &meta),
            Message::Fetch { from, to, epoch, incarnation, asked } if self.nodes[&to].epoch == epoch => {
                self.on_fetch(from, to, Incarnation(incarnation), asked);
            }
            Message::Fetch { .. } => {}
            Message::Answer { from, to, asked, content, history } => {
                self.on_answer(from, to, asked, content, history)
            }
            Message::Yields { from } => {
                self.meta.distrust(from);
                self.meta.partition_epoch += 1;
                self.tell_all();
            }
            Message::TakesOver { from, epoch } => {
                if self.meta.epoch == epoch && self.meta.is_complete(from) {
                    self.meta.elect(from);
                    self.meta.partition_epoch += 1;
                    self.tell_all();
                }
            }
            Message::Propose { from, epoch, expected, in_sync } => {
                let applied = self.meta.leader == from
                    && self.meta.epoch == epoch
                    && self.meta.partition_epoch == expected;
                if applied {
                    self.meta.set(in_sync);
                    self.meta.partition_epoch += 1;
                    self.tell_all();
                }
                self.network.push(Message::Outcome { to: from, epoch, expected, applied });
            }
            Message::Outcome { to, epoch, expected, applied } => {
                let now = self.now;
                let node = self.nodes.get_mut(&to).expect("a node");
                if node.epoch == epoch
                    && let Role::Leads(leader) = &mut node.role
                    && applied
                {
                    // The control link deals with late rejections of repeated proposals.
                    leader.on_proposal(PartitionEpoch(expected), ProposalOutcome::Applied, now);
                    self.committed(to);
                }
            }
        }
    }

    fn on_meta(&mut self, to: u32, meta: &Meta) {
        let now = self.now;
        let node = self.nodes.get_mut(&to).expect("a node");
        if meta.epoch < node.epoch {
            return;
        }
        let info = PartitionInfo {
            leader: meta.leader,
            leader_epoch: meta.epoch,
            in_sync: meta.in_sync.iter().copied().collect(),
            eligible: meta.eligible.iter().copied().collect(),
            ..PartitionInfo::default()
        };
        if meta.leader == to && node.completeness.may_lead(SpuId(to), None, &info, now) != MayLead::Yes {
            return;
        }
        node.counts_as_complete = meta.is_complete(to);
        let peer = |id| Peer {
            incarnation: Some(Incarnation(meta.incarnations[&id])),
            writable: true,
            kind: super::PeerKind::Settled,
        };
        let term = Term {
            has_former: false,
            me: SpuId(to),
            epoch: LeaderEpoch(meta.epoch),
            partition_epoch: PartitionEpoch(meta.partition_epoch),
            in_sync: meta.in_sync.iter().map(|spu| SpuId(*spu)).collect(),
            peers: (1..=NODES).filter(|id| *id != to).map(|id| (SpuId(id), peer(id))).collect(),
            min_in_sync: MIN_IN_SYNC,
            in_reserve: false,
            flush_ack: false,
            syncs_alone: false,
        };
        match &mut node.role {
            Role::Leads(leader) if node.epoch == meta.epoch => {
                leader.on_term(term, now);
            }
            Role::Follows(follower) if node.epoch == meta.epoch => {
                if !node.counts_as_complete {
                    follower.yield_to_leader();
                }
            }
            Role::Idle if node.epoch == meta.epoch => {}
            Role::Leads(_) | Role::Follows(_) | Role::Idle => {
                node.epoch = meta.epoch;
                node.completeness.on_step_down();
                node.role = if meta.leader == to {
                    let leader =
                        Leader::new(term, node.ends(), at(node.high_watermark), Duration::from_secs(3), now);
                    let leader = leader.unproven(node.completeness.is_unproven());
                    node.completeness.on_lead(LeaderEpoch(meta.epoch));
                    self.has_split |= node.is_old;
                    Role::Leads(Box::new(leader))
                } else {
                    Role::Follows(Follower::new(SpuId(meta.leader), LeaderEpoch(meta.epoch)))
                };
            }
        }
        self.committed(to);
    }

    fn on_fetch(&mut self, from: u32, to: u32, incarnation: Incarnation, asked: LogTip) {
        let now = self.now;
        let node = self.nodes.get_mut(&to).expect("a node");
        let Role::Leads(leader) = &mut node.role else { return };
        let own = (Offset::ZERO, at(node.log.len()));
        let content = match Position::of(asked.log_end, asked.last_epoch, own, |epoch| {
            epoch_end(&node.log, epoch)
        }) {
            Position::Continues => {
                let ends = LogEnds { log_end: asked.log_end, durable_end: asked.log_end, awaits_sync: false };
                let report =
                    ReportedPosition { incarnation, ends, level: DiskLevel::Normal, incomplete: false };
                if leader.on_fetch(SpuId(from), report, now).is_err() {
                    return;
                }
                Content::Entries(node.log.iter().skip(index(asked.log_end)).take(3).copied().collect())
            }
            Position::Diverging(end) => {
                leader.on_diverging(SpuId(from), now);
                let began = end_of(&node.log[..index(leader.epoch_start())]);
                Content::Diverging(end, node.completeness.is_unproven().then_some(began))
            }
            Position::Trimmed => unreachable!("nothing is trimmed here"),
        };
        let history = LeaderHistory {
            epoch: LeaderEpoch(node.epoch),
            complete_since: node.completeness.complete_since(),
            epoch_start: leader.epoch_start(),
            high_watermark: leader.high_watermark(),
        };
        self.network.push(Message::Answer { from: to, to: from, asked, content, history });
        self.committed(to);
    }

    fn on_answer(&mut self, from: u32, to: u32, asked: LogTip, content: Content, history: LeaderHistory) {
        let node = self.nodes.get_mut(&to).expect("a node");
        let own = node.own_log();
        let Role::Follows(follower) = &mut node.role else { return };
        if node.epoch != history.epoch.0 || follower.leader.0 != from || end_of(&node.log) != asked {
            return;
        }
        node.completeness.on_answer(history);
        let lookup = |epoch| epoch_end(&node.log, epoch);
        let (entries, answer) = match content {
            Content::Entries(entries) if entries.is_empty() => (entries, LeaderAnswer::Batches(Bytes::new())),
            Content::Entries(entries) => (entries, LeaderAnswer::Batches(Bytes::from_static(b"entries"))),
            Content::Diverging(end, began) => {
                let began = began.filter(|_| node.counts_as_complete);
                if began.is_some_and(|began| {
                    follower.doubt_leader(own, (began, history.high_watermark), lookup).is_some()
                }) {
                    node.completeness.on_more_than_leader();
                    return;
                }
                (Vec::new(), LeaderAnswer::Diverging(end))
            }
        };
        let diverged = matches!(answer, LeaderAnswer::Diverging(_));
        let step = follower.on_answer(own, asked, answer, Offset::ZERO, lookup);
        match step.map(|step| follower.protect(step, own, node.completeness.complete_since(), lookup)) {
            Some(FollowerStep::Append(_)) => node.log.extend(entries),
            Some(FollowerStep::TruncateTail(to)) => node.log.truncate(index(to)),
            Some(FollowerStep::SetAside(to)) => {
                node.set_aside.extend((index(to)..).zip(node.log.drain(index(to)..)));
                follower.surplus_from = None;
            }
            Some(FollowerStep::Stop(reason)) => assert!(self.has_split, "node {to} stopped: {reason}"),
            Some(other) => panic!("not expected here: {other:?}"),
            None => {}
        }
        if diverged || follower.stopped.is_some() {
            return;
        }
        let (follower, own) = (follower.clone(), node.own_log());
        for step in follower.after_append(own, history.high_watermark, Offset::ZERO) {
            if let FollowerStep::HighWatermark(to) = step {
                assert!(index(to) > node.high_watermark, "the high watermark only rises");
                node.high_watermark = index(to);
            }
        }
        node.completeness.on_copied(history, Some(own.log_end), || node.counts_as_complete);
        node.completeness.on_counted(own.log_end, node.counts_as_complete);
    }

    /// Counts every record below the leader's high watermark as acknowledged, because consumers may have read it.
    fn committed(&mut self, id: u32) {
        let node = self.nodes.get_mut(&id).expect("a node");
        let Role::Leads(leader) = &node.role else { return };
        let high_watermark = index(leader.high_watermark());
        assert!(high_watermark >= node.high_watermark, "the high watermark never goes back");
        let before = std::mem::replace(&mut node.high_watermark, high_watermark);
        self.acked.extend((before..high_watermark).map(|offset| (offset, node.log[offset])));
    }

    fn check(&mut self) {
        for record in &self.acked {
            let is_kept = self.nodes.values().any(|node| node.has(record) || node.set_aside.contains(record));
            assert!(is_kept, "no node has {record:?} any more");
        }
        if self.has_split {
            return;
        }
        for (id, node) in &mut self.nodes {
            let has_all = self.acked.iter().all(|record| node.has(record));
            node.is_old &= !has_all || node.completeness.is_unproven();
            assert!(
                has_all || node.is_old || !self.meta.is_complete(*id),
                "member {id} lost what was acknowledged"
            );
            let has_recovered = node.known_loss.iter().all(|record| node.has(record));
            assert!(has_recovered || node.is_in_doubt(), "node {id} lacks records, and no longer knows it");
        }
        for (a, one) in &self.nodes {
            for (b, other) in &self.nodes {
                let common = one.high_watermark.min(other.high_watermark);
                assert_eq!(one.log[..common], other.log[..common], "{a} and {b} differ in what is committed");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn what_is_acknowledged_is_never_lost(steps in prop::collection::vec(any::<(u8, u8, u8)>(), 0..600)) {
        let mut world = World::new();
        for step in steps {
            world.step(step);
        }
    }
}

/// The model proves something only if it acknowledges records, changes leaders, and loses acknowledged records in each way.
#[test]
fn the_model_acknowledges_changes_leaders_and_meets_every_fault() {
    let (mut acked, mut epochs, mut splits) = (0, 0, 0);
    let mut losses = BTreeMap::<Fault, usize>::new();
    for seed in 0..80u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) + 1;
        let mut world = World::new();
        for _ in 0..3000 {
            // xorshift64; any source of varied numbers will do.
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            let [op, a, b, calm, ..] = state.to_be_bytes();
            // Most steps only produce, fetch and deliver, so that replicas catch up between the faults.
            world.step(if calm < 160 { (2 + op % 10, a, b % 4) } else { (op, a, b) });
        }
        acked += world.acked.len();
        epochs += world.meta.epoch;
        splits += usize::from(world.has_split);
        world.losses.iter().for_each(|(fault, count)| *losses.entry(*fault).or_default() += count);
    }
    println!("acked={acked} epochs={epochs} losses={losses:?} splits={splits}");
    assert!(acked > 800, "only {acked} were acknowledged");
    assert!(epochs > 800, "only {epochs} elections");
    assert!(losses.len() == 3 && losses.values().all(|count| *count > 5), "{losses:?}");
    assert!(splits > 5, "old copies led only {splits} times");
}

/// The random steps rarely reach this: nobody objects to an old copy, because the controllers have given up the others.
#[test]
fn followers_set_aside_what_an_old_copy_lacks_even_if_they_do_not_know_that_it_is_committed() {
    let settle = |world: &mut World| {
        for _ in 0..4 {
            (1..=NODES).for_each(|id| world.fetch(id));
            while !world.network.is_empty() {
                let message = world.network.remove(0);
                world.deliver(message);
                world.check();
            }
        }
    };
    let mut world = World::new();
    settle(&mut world);
    (0..3).for_each(|_| world.produce(1));
    settle(&mut world);
    assert_eq!(world.acked.len(), 3);
    world.strike(1, Fault::HiddenOldDirectory, 0);
    for follower in [2, 3] {
        world.meta.distrust(follower);
        world.restart(follower, 3);
    }
    world.network.retain(
        |it| matches!(it, Message::Meta { meta, .. } if meta.partition_epoch == world.meta.partition_epoch),
    );
    settle(&mut world);
    assert!(world.nodes.values().all(|node| node.log.is_empty()));
    assert_eq!(world.nodes[&2].set_aside, world.acked);
}
