//! The last phase of a run checks progress: some faults stay for good, producers overfill the disks, and nobody makes room.
//!
//! It begins with a [trial of the last room](last_room).
//!
//! 1. Within [`PROGRESS_MAX`], each partition takes a record if enough nodes [truly have room](oracle), whether they hold it
//!    or not. For a flooded topic without a limit, only the nodes that hold it count. Each replica on such a node is in sync,
//!    unless the node has stopped it with another flood. A topic that a volume refuses waits for `relief_after` first.
//! 2. If partitions still refuse records, an operator may add a node or volumes. The first check then applies again.
//! 3. The planner comes to rest, and no topic was stopped unless it was flooded.
//! 4. If another partition refuses records or serves none, health must name it. An operator follows the advice, which deletes
//!    no more than its dry run says. Then all partitions must take records.

mod events;
mod last_room;
mod oracle;
mod plan;
mod remedies;
mod workloads;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use plimsoll_advice::alter::Alteration;
use plimsoll_advice::health;
use plimsoll_advice::loss::loss;
use plimsoll_advice::moves::MovePlan;
use plimsoll_client::{Acks, Record, StartAt, TransactionalProducer};
use plimsoll_history::{Trouble, Victim};
use plimsoll_proto::v1::{AlterTopicRequest, DiskLevel, SpuState, VolumeFacts};
use plimsoll_storage::fs::memory::MemoryDisk;

use self::events::Events;
use self::oracle::Oracle;
use self::plan::{Added, Keys, MIB, Obstacle, Plan};
use self::remedies::Remedy;
use self::workloads::{CAPPED, CAPPED_BYTES, KEYED, RECORD_BYTES, RUNAWAY, bulky, write};
use super::faults::{Fault, Node};
use super::features::Feature;
use super::growth;
use super::observer::{MIN_IN_SYNC, Observer, Problem};
use super::servers::{disk_bytes, session};
use super::witness;

/// Longest time until a partition with room takes records. The time in which a volume is held back comes on top.
const PROGRESS_MAX: Duration = Duration::from_secs(30);
/// The controllers wait for 39 s while many nodes are silent.
const OFFLINE_WITHIN: Duration = Duration::from_secs(45);
/// Deadline of a record that tests a partition.
const PROBE_MAX: Duration = Duration::from_secs(2);
/// Time in which the nodes notice the new sizes of their disks.
const NOTICED: Duration = Duration::from_millis(1100);
/// Time in which a full disk deletes what a new size limit allows.
const DELETED_WITHIN: Duration = Duration::from_secs(2);
/// Number of the node that an operator may add.
const ADDED_SPU: u8 = 5;
/// Longer than any run.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(900);

/// Creates the topics of this phase. Call it while the cluster has only its first three nodes.
pub(super) async fn prepare(observer: &Observer) -> Result<(), Problem> {
    if observer.has(Feature::Aftermath) {
        for (name, config) in workloads::topics(observer.has(Feature::ObjectStore)) {
            observer.client.admin().create_topic(name, config).await?;
        }
    }
    Ok(())
}

/// Runs the phase, if the run has it.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    if !observer.has(Feature::Aftermath) {
        return Ok(());
    }
    let plan = Plan::draw(observer.told.borrow().seed, observer.has(Feature::ObjectStore));
    observer.line(format!("aftermath: {plan:?}"));
    let mut aftermath = Aftermath { observer, plan: &plan, oracle: Oracle::default() };
    let judged = Box::pin(aftermath.run()).await;
    judged.map_err(|problem| format!("no progress: {problem}; after {plan:?}").into())
}

/// One partition of a user's topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    topic: String,
    index: u32,
}

struct Aftermath<'a> {
    observer: &'a Observer,
    plan: &'a Plan,
    oracle: Oracle,
}

/// The faults and the workloads.
impl Aftermath<'_> {
    async fn run(&mut self) -> Result<(), Problem> {
        self.observer.told.borrow_mut().witness.lasting.insert(Trouble::Room);
        self.observer.client.admin().moves().pause(true).await?;
        Box::pin(last_room::judge(self.observer)).await?;
        // A move that an operator has cancelled holds the others back for longer than a run.
        self.observer.client.admin().moves().pause(false).await?;
        let _abandoned = self.abandon_transaction().await?;
        let events = Events::from_now(self.observer);
        self.observer.told.borrow_mut().witness.lasting.insert(Trouble::SmallDisks);
        let free_bytes = self.begin_faults().await;
        self.flood_limited_topic(free_bytes).await?;
        self.use_keys(free_bytes).await?;
        if self.plan.has_runaway {
            let numbers = (0..overflow(free_bytes)).zip((0..3).cycle());
            let records = numbers.map(|(number, index)| Record::new(bulky(number)).partition(index));
            self.oracle.runaway_bytes =
                write(self.observer, RUNAWAY, Acks::All, records).await?.at_most * (RECORD_BYTES + 100);
        }
        // From now on the disks show whether they are short of room.
        self.observer.told.borrow_mut().witness.lasting.remove(&Trouble::Room);
        self.await_offline().await?;
        let mut refusing = self.await_progress().await?;
        if !refusing.is_empty() && self.plan.added != Added::Nothing {
            self.observer.line(format!("room is added for {refusing:?}"));
            self.add_room().await?;
            refusing = self.await_progress().await?;
        }
        self.observer.line(format!("every partition with room takes records; refusing: {refusing:?}"));
        Events::from_now(self.observer).await_rest().await?;
        events.check_blame().await?;
        witness::await_named(self.observer, async || self.suffering(&refusing).await).await?;
        self.follow_advice(refusing).await?;
        witness::settle(self.observer).await
    }

    async fn abandon_transaction(&self) -> Result<Option<TransactionalProducer>, Problem> {
        if self.plan.obstacle != Obstacle::AbandonedTransaction {
            return Ok(None);
        }
        let producer = self.observer.client.transactional_producer("abandoned").timeout(TRANSACTION_TIMEOUT);
        let mut producer = producer.build().await?;
        producer.send(CAPPED, Record::new("open")).await?;
        producer.flush().await?;
        Ok(Some(producer))
    }

    /// Shrinks the disks, and begins the faults that stay. Returns the free bytes of each disk.
    async fn begin_faults(&mut self) -> [u64; 3] {
        let free_bytes = [1, 2, 3].map(|node| {
            let (disk, spare_bytes) = (self.disk(node), self.plan.spare_bytes[usize::from(node - 1)]);
            let capacity_bytes = oracle::capacity_bytes(disk_bytes() - disk.available_bytes(), spare_bytes);
            disk.resize(|settings| settings.capacity_bytes = capacity_bytes);
            let free_bytes = disk.available_bytes();
            let is_filled = self.plan.filled.contains(&node) && disk.take_all_bytes() > 0;
            self.oracle.spare_bytes.insert(node.into(), if is_filled { 0 } else { spare_bytes });
            free_bytes
        });
        if let Some(node) = self.plan.dead {
            self.inject(Fault::Kill(Node::Spu(node)));
            self.oracle.dead.insert(node.into());
        }
        self.set_store_stopped(self.plan.stops_store);
        self.observer.host.clock.sleep(NOTICED).await;
        free_bytes
    }

    async fn flood_limited_topic(&mut self, free_bytes: [u64; 3]) -> Result<(), Problem> {
        let leader = u8::try_from(self.observer.partition_of(CAPPED, 0)?.1.leader)?;
        let is_alone = self.plan.obstacle == Obstacle::AbsentFollowers && leader != 0;
        let links = Node::SPUS.map(|to| (Node::Spu(leader), to));
        let links = links.iter().copied().filter(|(from, to)| is_alone && from != to);
        links.clone().for_each(|(from, to)| self.inject(Fault::Cut { from, to, both: true }));
        let records = (0..overflow(free_bytes)).map(|number| Record::new(bulky(number)));
        let ack = if is_alone { Acks::Leader } else { Acks::All };
        // An open transaction or absent followers must not keep the topic above its limit.
        self.oracle.kept_bytes = CAPPED_BYTES;
        write(self.observer, CAPPED, ack, records).await?;
        links.for_each(|(from, to)| self.inject(Fault::Heal(from, to)));
        Ok(())
    }

    async fn use_keys(&mut self, free_bytes: [u64; 3]) -> Result<(), Problem> {
        let observer = self.observer;
        match self.plan.keys {
            Keys::Unused => {}
            Keys::Purged => {
                let keys = 0..free_bytes.into_iter().min().unwrap_or(0) / RECORD_BYTES;
                let values = keys.clone().map(|key| Record::new(bulky(key)).key(key.to_string()));
                let live = write(observer, KEYED, Acks::All, values).await?.at_most;
                let tombstones = (0..live).map(|key| Record::tombstone(key.to_string()));
                let deleted = write(observer, KEYED, Acks::All, tombstones).await?.acknowledged;
                self.oracle.kept_bytes += (live - deleted) * (RECORD_BYTES + 100);
            }
            Keys::Fleeting => {
                let tombstones = (0..overflow(free_bytes)).map(|key| Record::tombstone(bulky(key)));
                write(observer, KEYED, Acks::All, tombstones).await?;
            }
        }
        Ok(())
    }

    async fn add_room(&mut self) -> Result<(), Problem> {
        match &self.plan.added {
            Added::Nothing => Ok(()),
            Added::Node => growth::add_node(self.observer, ADDED_SPU).await,
            Added::Volumes(nodes) => {
                self.oracle.enlarged.extend(nodes.iter().copied().map(u32::from));
                growth::add_volumes(self.observer, nodes).await
            }
        }
    }

    fn disk(&self, node: u8) -> MemoryDisk {
        self.observer.told.borrow().truth.disks()[&Node::Spu(node)].clone()
    }

    fn inject(&self, fault: Fault) {
        self.observer.told.borrow_mut().wanted.faults.push_back(fault);
    }

    fn set_store_stopped(&self, is_stopped: bool) {
        if let Some(store) = &self.observer.told.borrow().object_store {
            store.bucket().is_stopped = is_stopped;
        }
    }
}

/// The checks.
impl Aftermath<'_> {
    /// A dead node keeps its place for longer if an earlier phase has just silenced another one.
    async fn await_offline(&self) -> Result<(), Problem> {
        let Some(dead) = self.plan.dead else { return Ok(()) };
        let is_offline = || {
            let image = self.observer.client.metadata();
            image.spus.values().any(|spu| spu.spu_id == u32::from(dead) && spu.state() == SpuState::Offline)
        };
        self.observer.wait_for("the dead node is offline", OFFLINE_WITHIN, is_offline).await
    }

    /// Waits until all partitions with room have taken a record. Returns the others that refuse one.
    async fn await_progress(&self) -> Result<BTreeSet<Target>, Problem> {
        let all = self.targets();
        let (mut refusing, mut until) = (all.clone(), self.now() + PROGRESS_MAX);
        loop {
            refusing = self.probe(refusing).await;
            let objection = |target| {
                let objection = self.objection(target, refusing.contains(target))?;
                Some((self.wait_for_relief(target), objection))
            };
            let stuck = all.iter().filter_map(objection).min_by_key(|(wait, _)| *wait);
            let Some((wait, stuck)) = stuck else { return Ok(refusing) };
            if self.is_over(&mut until) && self.now() > until + wait {
                return Err(format!("{stuck}; {:?}; {}", self.oracle, self.describe().await).into());
            }
        }
    }

    /// Time before a move is owed to this partition. It is 0, unless the partition lacks a replica only because a volume without
    /// room refuses its topic. That is no outage for the planner (`docs/design/placement.md#every-step-is-progress`).
    fn wait_for_relief(&self, Target { topic, index }: &Target) -> Duration {
        let Ok((_, info)) = self.observer.partition_of(topic, *index) else { return Duration::ZERO };
        let holders = info.replicas.iter().map(|replica| replica.spu_id);
        let (with_room, short): (Vec<u32>, Vec<u32>) = holders
            .filter(|node| self.is_writable(*node))
            .partition(|node| self.oracle.has_room(*node, false));
        let is_refused = short.iter().any(|node| self.has_stopped(*node, topic));
        if is_refused && with_room.len() < MIN_IN_SYNC && with_room.len() + short.len() >= MIN_IN_SYNC {
            session(&self.observer.told).moves.relief_after
        } else {
            Duration::ZERO
        }
    }

    /// True if the node runs, and none of its volumes is read-only.
    fn is_writable(&self, node: u32) -> bool {
        let is_read_only = self.volumes_of(node).iter().any(|facts| facts.level() == DiskLevel::ReadOnly);
        !self.oracle.dead.contains(&node) && !is_read_only
    }

    /// The facts that the node reports about its volumes.
    fn volumes_of(&self, node: u32) -> Vec<VolumeFacts> {
        let told = self.observer.told.borrow();
        let handle = u8::try_from(node).ok().and_then(|node| told.machines.nodes.get(&Node::Spu(node)));
        handle.map(|handle| handle.volume_facts()).unwrap_or_default()
    }

    fn targets(&self) -> BTreeSet<Target> {
        let image = self.observer.client.metadata();
        let topics = image.topics.values().filter(|topic| !plimsoll_proto::group::is_internal(&topic.name));
        topics
            .flat_map(|topic| {
                topic.partitions.iter().map(|info| Target { topic: topic.name.clone(), index: info.index })
            })
            .collect()
    }

    /// The partitions that still refuse records, and those that serve no consumer.
    async fn suffering(&self, refusing: &BTreeSet<Target>) -> Vec<Victim> {
        let unserved = self.targets().into_iter().map(async |target| {
            let reader = self.observer.client.consumer(&target.topic).partitions([target.index]);
            let reading = async {
                reader.start(StartAt::Earliest).until_end().build().await.ok()?.next().await.transpose().ok()
            };
            let read = self.observer.host.clock.timeout(PROBE_MAX, Box::pin(reading)).await;
            read.ok().flatten().is_none().then_some(target)
        });
        let (refusing, unserved) = tokio::join!(self.probe(refusing.clone()), join_all(unserved));
        let targets = refusing.into_iter().chain(unserved.into_iter().flatten());
        targets.map(|Target { topic, index }| Victim::Partition(topic, index)).collect()
    }

    /// The volumes and the moves, for the report of a failed run.
    async fn describe(&self) -> String {
        let listed = self.observer.client.admin().moves().list().await.unwrap_or_default();
        let plan = MovePlan::of(&self.observer.client.metadata(), listed);
        let told = self.observer.told.borrow();
        let volumes = told.machines.nodes.iter().flat_map(|(node, handle)| {
            handle.volume_facts().into_iter().map(move |facts| {
                let (level, free, mark) = (facts.level(), facts.free_bytes, facts.throttle_enter_bytes);
                let refused = facts.runaways.iter().map(|topic| (topic.bytes, topic.reason.as_str()));
                let refused: Vec<_> = refused.collect();
                format!("{node:?}: {level:?}, {free} free, throttle at {mark}, refuses {refused:?}")
            })
        });
        format!("{}; {:?}; {plan:?}", told.machines.lacking(), volumes.collect::<Vec<_>>())
    }

    /// The reason why the state of this partition is not as good as its room allows.
    fn objection(&self, Target { topic, index }: &Target, refuses: bool) -> Option<String> {
        let (_, info) = self.observer.partition_of(topic, *index).ok()?;
        let is_runaway = topic == RUNAWAY;
        let with_room: Vec<u32> = if is_runaway || topic == KEYED {
            // These have no limit, and may be stopped as floods. No move is owed only to feed them.
            let holders = info.replicas.iter().map(|replica| replica.spu_id);
            holders.filter(|node| self.oracle.has_room(*node, is_runaway)).collect()
        } else {
            let image = self.observer.client.metadata();
            image.spus.keys().map(|spu| spu.0).filter(|node| self.oracle.has_room_anywhere(*node)).collect()
        };
        if with_room.len() < MIN_IN_SYNC {
            return None;
        }
        if refuses {
            return Some(format!(
                "{topic}/{index} takes no record, although the nodes {with_room:?} have room: {info:?}"
            ));
        }
        let nodes = info.replicas.iter().map(|replica| replica.spu_id);
        let nodes = nodes.filter(|node| !self.has_met_a_side_topic(*node));
        let mut nodes = nodes.filter(|node| !(topic == CAPPED && self.has_met_both_floods(*node)));
        let behind =
            nodes.find(|node| self.oracle.has_room(*node, is_runaway) && !info.in_sync.contains(node))?;
        Some(format!("{topic}/{index} is not in sync on s{behind}, although that has room"))
    }

    /// True if this follower was still copying the limited topic when the runaway topic came, and has stopped both. The rule for floods
    /// counts such a copy as growth (`docs/design/disk-levels.md#the-last-room`).
    fn has_met_both_floods(&self, node: u32) -> bool {
        let is_absent = self.plan.obstacle == Obstacle::AbsentFollowers;
        is_absent && self.has_stopped(node, CAPPED) && self.has_stopped(node, RUNAWAY)
    }

    /// True if the topic of another feature has taken the room that the runaway topic left. The oracle does not know its size.
    fn has_met_a_side_topic(&self, node: u32) -> bool {
        let image = self.observer.client.metadata();
        let names = image.topics.values().map(|topic| topic.name.as_str());
        let mut side_topics = names.filter(|name| ![RUNAWAY, CAPPED, KEYED].contains(name));
        self.has_stopped(node, RUNAWAY)
            && (side_topics.any(|topic| self.has_stopped(node, topic)) || self.is_crowded(node))
    }

    /// True if the node is full, and the quarter of its last room that a flood leaves has less than one new segment for each log.
    fn is_crowded(&self, node: u32) -> bool {
        const NEW_SEGMENT_BYTES: u64 = 12 << 10;
        self.volumes_of(node).iter().any(|facts| {
            let left = facts.throttle_enter_bytes.saturating_sub(facts.read_only_enter_bytes) / 4;
            facts.free_bytes <= facts.read_only_enter_bytes
                && left < u64::from(facts.replicas) * NEW_SEGMENT_BYTES
        })
    }

    fn has_stopped(&self, node: u32, topic: &str) -> bool {
        let Some(topic_id) = self.observer.client.topic_id(topic) else { return false };
        let mut stopped = self.volumes_of(node).into_iter().flat_map(|volume| volume.runaways);
        stopped.any(|runaway| runaway.topic_id == topic_id.to_bytes())
    }

    async fn follow_advice(&self, mut refusing: BTreeSet<Target>) -> Result<(), Problem> {
        let (mut followed, mut until) = (BTreeSet::new(), self.now() + PROGRESS_MAX);
        while !refusing.is_empty() {
            let findings = health::look(&self.observer.client, &self.observer.host).await?.findings;
            for remedy in remedies::advised(&findings) {
                if followed.insert(remedy.clone()) {
                    self.observer.line(format!("health advises {remedy:?}"));
                    self.apply(remedy).await?;
                    until = self.now() + PROGRESS_MAX;
                }
            }
            if self.is_over(&mut until) {
                let summaries: Vec<_> = findings.iter().map(|it| (it.code, &it.summary)).collect();
                return Err(
                    format!("{refusing:?} refuse after {followed:?}; health says {summaries:?}").into()
                );
            }
            refusing = self.probe(refusing).await;
        }
        self.observer.line(format!("every partition takes records after {followed:?}"));
        Ok(())
    }

    async fn apply(&self, remedy: Remedy) -> Result<(), Problem> {
        let takes_no_limit = |name: &str| {
            let config = self.observer.client.metadata().topic_by_name(name).and_then(|topic| topic.config);
            config.is_some_and(|config| config.cleanup_policy() == plimsoll_client::CleanupPolicy::Compact)
        };
        match remedy {
            Remedy::StartNode(node) => self.inject(Fault::Start(Node::Spu(node))),
            Remedy::RemoveOtherFiles(node) => self.disk(node).release(),
            Remedy::RepairStore => self.set_store_stopped(false),
            Remedy::Limit(topic) if takes_no_limit(&topic) => {
                (1..=3).for_each(|node| self.disk(node).resize(|it| it.capacity_bytes += 16 * MIB));
            }
            Remedy::Limit(name) => {
                let retention_bytes = Some(workloads::LIMIT_BYTES / 4);
                let request = AlterTopicRequest { name, retention_bytes, ..Default::default() };
                Box::pin(self.alter_within_dry_run(request)).await?;
            }
        }
        Ok(())
    }

    /// No producer writes meanwhile, so the dry run must count every record that goes.
    async fn alter_within_dry_run(&self, request: AlterTopicRequest) -> Result<(), Problem> {
        let Observer { client, host, .. } = self.observer;
        let topic = request.name.clone();
        let dry_run = Alteration::plan(client, host, request.clone()).await?.run(client, true).await?;
        self.alter_on_full_controllers(request).await?;
        let Some(said) = dry_run.loss.filter(|loss| loss.lost.partitions_unknown == 0) else { return Ok(()) };
        host.clock.sleep(DELETED_WITHIN).await;
        let left = loss(client, host, &topic, None).await;
        let deleted = said.of_records.saturating_sub(left.of_records);
        self.observer.line(format!(
            "the advice has deleted {deleted} records, and its dry run said {}",
            said.lost.records
        ));
        if left.lost.partitions_unknown == 0 && deleted > said.lost.records {
            return Err(format!(
                "the limit for {topic} has deleted {deleted} records, but its dry run said {said:?}"
            )
            .into());
        }
        Ok(())
    }

    /// Controllers may share the full disks of the nodes. The advice must work then, too.
    async fn alter_on_full_controllers(&self, request: AlterTopicRequest) -> Result<(), Problem> {
        let disks = Node::CONTROLLERS.map(|node| self.observer.told.borrow().truth.disks()[&node].clone());
        for disk in &disks {
            disk.take_all_bytes();
        }
        self.observer.host.clock.sleep(NOTICED).await;
        self.observer.client.admin().alter_topic(request).await?;
        disks.iter().for_each(MemoryDisk::release);
        Ok(())
    }

    /// Sends one record to each of these partitions, and returns those that do not acknowledge it.
    async fn probe(&self, targets: BTreeSet<Target>) -> BTreeSet<Target> {
        let takes = async |Target { topic, index }: &Target| {
            let producer = self.observer.client.producer(topic).deadline(PROBE_MAX).build().await?;
            producer.send(Record::new("probe").key("probe").partition(*index)).await?.await?;
            Ok::<(), Problem>(())
        };
        let results = join_all(targets.iter().map(|target| Box::pin(takes(target)))).await;
        self.observer.host.clock.sleep(Duration::from_millis(200)).await;
        targets
            .into_iter()
            .zip(results)
            .filter(|(_, result)| result.is_err())
            .map(|(target, _)| target)
            .collect()
    }

    /// True if the time is over. It begins anew while a volume is held back because it was full too often.
    fn is_over(&self, until: &mut Duration) -> bool {
        let told = self.observer.told.borrow();
        if told.machines.nodes.values().flat_map(|node| node.volume_facts()).any(|facts| facts.hold_ms > 0) {
            *until = self.now() + PROGRESS_MAX;
        }
        self.now() > *until
    }

    fn now(&self) -> Duration {
        self.observer.host.clock.now()
    }
}

/// Number of records that no disk has room for.
fn overflow(free_bytes: [u64; 3]) -> u64 {
    free_bytes.into_iter().max().unwrap_or(0) / RECORD_BYTES * 9 / 8
}
