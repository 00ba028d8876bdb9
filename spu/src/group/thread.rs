//! The thread that owns all coordinators of this node. It has its own thread, on which nothing else runs.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use plimsoll_host::Host;
use plimsoll_proto::group::{OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::{Change, GroupOffsets, GroupValue};
use tokio::sync::{mpsc, oneshot};

use super::coordinator::{Command, CommitOrder, Coordinator};
use super::description::KafkaGroup;
use super::expiry::{Expiry, Reading, last_commit_ms, report_release};
use super::group::{Heartbeat, Ticket, Told};
use super::kafka_requests::{KafkaJob, Waiting};
use super::membership_log::Written;
use super::named::{holds_records, is_named};
use crate::calls::Peers;
use crate::runtime::{LedOffsets, NodeHandle};

/// Largest number of jobs that wait for the thread.
const QUEUE: usize = 4096;
/// Longest pause between two turns.
const TICK: Duration = Duration::from_millis(100);
/// Longest pause when this node coordinates no group.
const IDLE: Duration = Duration::from_secs(1);
/// Timeout of writing a note, and of reading the log at a takeover. Then the thread tries again.
const STORE_MAX: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(100);
/// Largest number of groups of one partition whose offsets are being deleted at the same time.
const EXPIRED_AT_ONCE: usize = 32;
/// Pause before the next check, if one could not finish.
const LOOK_AGAIN: Duration = Duration::from_secs(5);
/// Pause between two reports of the members to the meter of lags.
const REPORT_EVERY: Duration = Duration::from_secs(5);

type Reply<T> = oneshot::Sender<Result<T, ErrorDetail>>;

/// Requests to the thread.
pub(super) enum Job {
    Heartbeat {
        group: String,
        beat: Heartbeat,
        received_at: Duration,
        reply: Reply<Told>,
    },
    /// Checks whether these offsets may be committed. Returns since which epoch each partition has its owner.
    MayCommit {
        group: String,
        member_id: String,
        order: CommitOrder,
        partitions: BTreeSet<PartitionId>,
        reply: Reply<(LedOffsets, BTreeMap<PartitionId, u64>)>,
    },
    /// Checks that the group has no members.
    Idle {
        group: String,
        reply: Reply<LedOffsets>,
    },
    /// Finds the topics that the group reads.
    Reading {
        group: String,
        reply: Reply<(LedOffsets, Reading)>,
    },
    /// Finds the partition here that coordinates the group.
    Led {
        group: String,
        reply: Reply<LedOffsets>,
    },
    /// Lists all partitions that are coordinated here, with the member counts of their groups.
    Members {
        reply: oneshot::Sender<Vec<(LedOffsets, BTreeMap<String, usize>)>>,
    },
    Describe {
        group: String,
        reply: Reply<(LedOffsets, Option<Described>)>,
    },
    /// A request about a share group.
    Queue {
        group: String,
        work: QueueWork,
    },
    /// Lists the partitions that are coordinated here and have share groups.
    WithQueues {
        reply: oneshot::Sender<Vec<LedOffsets>>,
    },
    /// A request of a Kafka client.
    Kafka {
        group: String,
        job: KafkaJob,
    },
    /// Lists all partitions that are coordinated here, with the groups that are in memory. Fails unless all are ready.
    KafkaGroups {
        reply: Reply<Vec<(LedOffsets, BTreeMap<String, KafkaGroup>)>>,
    },
}

type QueueWork = Box<dyn FnOnce(Result<(LedOffsets, &mut Coordinator), ErrorDetail>) + Send>;
pub(super) type Described = (u64, Vec<v1::GroupMember>);
type Kept = BTreeMap<String, GroupOffsets>;

/// Result of a task that ran beside the thread.
enum Done {
    TookOver(LedOffsets, Result<Kept, ErrorDetail>),
    Noted(LedOffsets, String, Result<Written, ErrorDetail>),
    /// Stored offsets, and the time before which unused groups are dead.
    Looked(LedOffsets, u64, Result<BTreeMap<String, Arc<GroupOffsets>>, ErrorDetail>),
    /// For each group that had offsets to delete, the result.
    Expired(LedOffsets, Vec<Result<(), ErrorDetail>>),
}

struct Led {
    led: LedOffsets,
    /// `None` while the log of the partition is being read.
    coordinator: Option<Coordinator>,
    /// True from the beginning of a check for expired offsets until its deletions have ended.
    is_expiring: bool,
}

pub(super) struct GroupThread {
    pub(super) host: Host,
    pub(super) node: NodeHandle,
    led: BTreeMap<PartitionId, Led>,
    seen: Option<(u64, u64)>,
    /// The metadata of `seen`.
    image: Arc<MetadataImage>,
    held: BTreeMap<Ticket, oneshot::Sender<Result<Told, ErrorDetail>>>,
    /// Held requests of Kafka clients.
    pub(super) waiting: Waiting,
    /// Time of the next search for held requests whose clients have gone.
    forget_gone_at: Duration,
    report_members_at: Duration,
    next_ticket: Ticket,
    under_way: FuturesUnordered<BoxFuture<'static, Done>>,
    expiry: Expiry,
}

/// Starts the thread. It ends when all senders are dropped, or when the node stops.
pub(super) fn start(
    host: &Host,
    node: &NodeHandle,
    offsets_retention: Option<Duration>,
) -> mpsc::Sender<Job> {
    let (jobs, queue) = mpsc::channel(QUEUE);
    let thread = GroupThread {
        host: host.clone(),
        node: node.clone(),
        led: BTreeMap::new(),
        seen: None,
        image: node.metadata(),
        held: BTreeMap::new(),
        waiting: Waiting::default(),
        forget_gone_at: Duration::ZERO,
        report_members_at: Duration::ZERO,
        next_ticket: 0,
        under_way: FuturesUnordered::new(),
        expiry: Expiry::new(offsets_retention, host.clock.now()),
    };
    host.tasks.spawn_thread("groups", move || Box::pin(thread.run(queue)));
    jobs
}

impl GroupThread {
    async fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        let clock = self.host.clock.clone();
        let mut stopping = self.node.stopping();
        loop {
            let deadline = self.next_deadline();
            tokio::select! {
                job = queue.recv() => match job {
                    Some(job) => {
                        self.follow_metadata();
                        self.take(job);
                    }
                    None => return,
                },
                Some(done) = self.under_way.next(), if !self.under_way.is_empty() => self.done(done),
                () = clock.sleep_until(deadline) => {}
                _ = stopping.wait_for(|stopping| *stopping) => return,
            }
            self.follow_metadata();
            self.tick();
        }
    }

    fn next_deadline(&self) -> Duration {
        let now = self.host.clock.now();
        let due = self.led.values().filter_map(|led| led.coordinator.as_ref()?.next_deadline()).min();
        let tick = if self.led.is_empty() { IDLE } else { TICK };
        due.map_or(now + tick, |due| due.clamp(now, now + tick))
    }

    /// Takes over the partitions that this node leads now, and releases the others.
    fn follow_metadata(&mut self) {
        let version = (self.node.metadata().version.0, self.node.identity().1.0);
        if self.seen == Some(version) {
            return;
        }
        self.seen = Some(version);
        let before = std::mem::replace(&mut self.image, self.node.metadata());
        self.expiry.follow(&before, &self.image, self.host.clock.now());
        let led: BTreeMap<PartitionId, LedOffsets> =
            self.node.offsets().led_offsets().into_iter().map(|led| (led.partition, led)).collect();
        let (stay, gone) = std::mem::take(&mut self.led)
            .into_iter()
            .partition(|(partition, kept)| led.get(partition) == Some(&kept.led));
        self.led = stay;
        self.let_go(gone);
        for coordinator in self.led.values_mut().filter_map(|here| here.coordinator.as_mut()) {
            coordinator.visit_all(self.host.clock.now());
        }
        for (partition, led) in led {
            if let Entry::Vacant(vacant) = self.led.entry(partition) {
                vacant.insert(Led { led, coordinator: None, is_expiring: false });
                self.read_log(led, Duration::ZERO);
            }
        }
    }

    /// Members whose heartbeats are held here are told at once where their group is coordinated now. If they
    /// heard nothing, their sessions would expire.
    fn let_go(&mut self, gone: BTreeMap<PartitionId, Led>) {
        let image = self.node.metadata();
        let (me, _) = self.node.identity();
        for (partition, Led { coordinator, .. }) in gone {
            let (held, waiting) = coordinator.map(Coordinator::let_go).unwrap_or_default();
            waiting.into_iter().for_each(|answer| self.waiting.answer(answer));
            for ticket in held {
                if let Some(reply) = self.held.remove(&ticket) {
                    drop(reply.send(Err(elsewhere(&image, &partition, me, "group"))));
                }
            }
        }
    }

    fn read_log(&mut self, led: LedOffsets, pause: Duration) {
        let (node, clock) = (self.node.clone(), self.host.clock.clone());
        self.under_way.push(Box::pin(async move {
            clock.sleep(pause).await;
            Done::TookOver(led, node.offsets().read_offsets(led, None, STORE_MAX).await)
        }));
    }

    fn done(&mut self, done: Done) {
        let now = self.host.clock.now();
        let image = self.node.metadata();
        match done {
            Done::TookOver(led, kept) => {
                let Some(here) = self.led.get_mut(&led.partition).filter(|here| here.led == led) else {
                    return;
                };
                match kept {
                    Ok(kept) => {
                        tracing::debug!(partition = %led.partition, groups = kept.len(), "this node coordinates consumer groups");
                        here.coordinator = Some(Coordinator::new(led.leader_epoch.0, &kept, now));
                        // The former coordinator may have left offsets of deleted topics, and dormant ones.
                        self.expiry.look_by(now);
                    }
                    Err(detail) => {
                        tracing::debug!(partition = %led.partition, why = detail.message, "this node can't coordinate consumer groups yet");
                        self.read_log(led, RETRY);
                    }
                }
            }
            Done::Noted(led, group, result) => {
                let here = self.led.get_mut(&led.partition).filter(|here| here.led == led);
                let Some(coordinator) = here.and_then(|here| here.coordinator.as_mut()) else { return };
                let commands = coordinator.noted(&group, result, now, &image);
                self.obey(led, commands);
            }
            Done::Looked(led, before_ms, Ok(kept)) => self.expire(led, before_ms, kept),
            Done::Looked(led, _, Err(detail)) => self.end_check(led, &[Err(detail)]),
            Done::Expired(led, results) => self.end_check(led, &results),
        }
    }

    /// Reads the stored offsets to find those that shall go, if a check is due.
    fn look_for_expired(&mut self, now: Duration) {
        if self.led.keys().any(|store| self.node.offsets().commits().needs_room(*store)) {
            self.expiry.look_by(now + LOOK_AGAIN);
        }
        let Some(before_ms) = self.expiry.look(now, self.node.cluster_ms()) else { return };
        for here in self.led.values_mut().filter(|here| here.coordinator.is_some()) {
            if std::mem::replace(&mut here.is_expiring, true) {
                self.expiry.look_by(now + LOOK_AGAIN);
                continue;
            }
            let (led, node) = (here.led, self.node.clone());
            self.under_way.push(Box::pin(async move {
                Done::Looked(led, before_ms, node.offsets().share_offsets(led, STORE_MAX).await)
            }));
        }
    }

    fn expire(&mut self, led: LedOffsets, before_ms: u64, stored: BTreeMap<String, Arc<GroupOffsets>>) {
        let here = self.led.get_mut(&led.partition).filter(|here| here.led == led);
        let Some(coordinator) = here.and_then(|here| here.coordinator.as_mut()) else { return };
        let mut kept: Kept = stored.iter().map(|(name, group)| (name.clone(), (**group).clone())).collect();
        coordinator.queues.follow(&kept);
        let mut dead: BTreeSet<String> = coordinator.dead(&kept, before_ms).into_iter().collect();
        let image = self.node.metadata();
        dead.retain(|group| !kept[group].offsets.keys().any(|partition| is_named(&image, group, partition)));
        for (group, seen) in kept.iter_mut().filter(|(group, _)| !dead.contains(*group)) {
            self.expiry.pick(seen, &coordinator.reading(group), &image, before_ms);
            seen.offsets.retain(|partition, _| !is_named(&image, group, partition));
        }
        let commits = self.node.offsets().commits();
        let last_commits = kept.values().filter_map(|seen| last_commit_ms(seen, &image)).collect();
        let dormant_from_ms = self.expiry.dormant_from_ms(last_commits, commits.needs_room(led.partition));
        let mut dormant = BTreeMap::new();
        let mut deletions = Vec::new();
        let peers = Peers::new(self.host.clone(), self.node.clone());
        for (group, mut seen) in kept {
            let mut released = seen.offsets.clone();
            released.retain(|partition, value| {
                holds_records(&image, &group, partition)
                    && !commits.is_dormant(led.partition, &group, partition, value)
            });
            let (node, mut is_dead) = (self.node.clone(), dead.contains(&group));
            if last_commit_ms(&seen, &image) >= Some(dormant_from_ms) {
                let old = if is_dead { stored[&group].clone() } else { Arc::new(seen.clone()) };
                dormant.insert(group.clone(), old);
                seen.offsets.retain(|partition, _| !image.topics.contains_key(&partition.topic_id));
                is_dead = false;
            }
            let expires = is_dead || !seen.offsets.is_empty();
            let pending = std::mem::take(&mut seen.pending);
            let orphans = self.expiry.orphans(&pending, &image, before_ms);
            if expires || !orphans.is_empty() || !released.is_empty() {
                let peers = peers.clone();
                let deletion: BoxFuture<'static, _> = Box::pin(async move {
                    if expires {
                        node.offsets().expire_offsets(led, group.clone(), seen, is_dead, STORE_MAX).await?;
                    }
                    report_release(&node, &peers, &group, released).await;
                    node.offsets().delete_offsets(led, &group, &orphans, &pending, STORE_MAX).await
                });
                deletions.push(deletion);
            }
        }
        commits.set_dormant(led.partition, dormant);
        let results = futures::stream::iter(deletions).buffer_unordered(EXPIRED_AT_ONCE).collect();
        self.under_way.push(Box::pin(results.map(move |results| Done::Expired(led, results))));
    }

    fn end_check(&mut self, led: LedOffsets, results: &[Result<(), ErrorDetail>]) {
        if let Some(here) = self.led.get_mut(&led.partition).filter(|here| here.led == led) {
            here.is_expiring = false;
        }
        let groups = results.iter().filter(|result| result.is_ok()).count();
        if groups > 0 {
            tracing::info!(groups, "offsets have expired, or their topics are deleted");
        }
        if let Some(detail) = results.iter().find_map(|result| result.as_ref().err()) {
            tracing::debug!(why = detail.message, "the node could not delete all expired offsets");
            self.expiry.look_by(self.host.clock.now() + LOOK_AGAIN);
        }
    }

    fn tick(&mut self) {
        let now = self.host.clock.now();
        let image = self.node.metadata();
        self.look_for_expired(now);
        let mut all = Vec::new();
        for here in self.led.values_mut() {
            if let Some(coordinator) = &mut here.coordinator {
                all.push((here.led, coordinator.tick(now, &image)));
            }
        }
        for (led, commands) in all {
            self.obey(led, commands);
        }
        if now >= self.forget_gone_at {
            self.forget_gone_at = now + IDLE;
            self.held.retain(|_, reply| !reply.is_closed());
            self.waiting.forget_gone();
        }
        if now >= self.report_members_at {
            self.report_members_at = now + REPORT_EVERY;
            self.report_members();
        }
    }

    fn report_members(&self) {
        let (commits, now_ms) = (self.node.offsets().commits(), self.node.noted_ms());
        for (store, here) in &self.led {
            let Some(coordinator) = &here.coordinator else { continue };
            for (group, epoch) in coordinator.epochs() {
                let topics = if let Reading::Topics(topics) = coordinator.reading(group) {
                    Some(topics)
                } else {
                    None
                };
                commits.see_members(*store, group, topics, epoch, now_ms);
            }
        }
    }

    pub(super) fn obey(&mut self, led: LedOffsets, commands: Vec<Command>) {
        for command in commands {
            match command {
                Command::Answer(ticket, answer) => {
                    if let Some(reply) = self.held.remove(&ticket) {
                        // The send fails if the member has gone. Then it needs no answer.
                        drop(reply.send(answer.map_err(|detail| *detail)));
                    }
                }
                Command::Kafka(answer) => self.waiting.answer(answer),
                Command::Note(group, value, members) => {
                    let node = self.node.clone();
                    let value = GroupValue { changed_ms: self.node.noted_ms(), ..value };
                    self.under_way.push(Box::pin(async move {
                        let result = write_note(&node, led, &group, value, members).await;
                        Done::Noted(led, group, result)
                    }));
                }
            }
        }
    }

    /// The coordinator of a group, or an error that names the node that coordinates it.
    pub(super) fn coordinator(&mut self, group: &str) -> Result<(LedOffsets, &mut Coordinator), ErrorDetail> {
        let image = self.node.metadata();
        let partition = partition_of(&image, group)?;
        let (me, _) = self.node.identity();
        match self.led.get_mut(&partition) {
            Some(Led { led, coordinator: Some(coordinator), .. }) => Ok((*led, coordinator)),
            Some(_) => Err(not_ready()),
            None => Err(elsewhere(&image, &partition, me, "group")),
        }
    }

    /// Checks that each partition has its coordinator, if clients see this node as its leader.
    fn check_all_ready(&self) -> Result<(), ErrorDetail> {
        let (me, _) = self.node.identity();
        let partitions = self.image.topic_by_name(OFFSETS_TOPIC).map_or(&[][..], |topic| &topic.partitions);
        let named = partitions.iter().filter(|info| info.leader == me.0).count();
        let ready = self.led.values().filter(|here| here.coordinator.is_some()).count();
        if ready < named { Err(not_ready()) } else { Ok(()) }
    }

    pub(super) fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        self.next_ticket
    }

    fn take(&mut self, job: Job) {
        let now = self.host.clock.now();
        match job {
            Job::Heartbeat { group, beat, received_at, reply } => {
                let image = self.node.metadata();
                let ticket = self.ticket();
                match self.coordinator(&group) {
                    Ok((led, coordinator)) => {
                        let commands =
                            coordinator.heartbeat(&group, beat, ticket, received_at.min(now), &image);
                        self.held.insert(ticket, reply);
                        self.obey(led, commands);
                    }
                    // The caller may have gone, here and below.
                    Err(detail) => drop(reply.send(Err(detail))),
                }
            }
            Job::MayCommit { group, member_id, order, partitions, reply } => {
                let may = self.coordinator(&group).and_then(|(led, coordinator)| {
                    Ok((led, coordinator.may_commit(&group, &member_id, order, &partitions)?))
                });
                drop(reply.send(may));
            }
            Job::Idle { group, reply } => {
                let idle = self
                    .coordinator(&group)
                    .and_then(|(led, coordinator)| coordinator.check_idle(&group).map(|()| led));
                drop(reply.send(idle));
            }
            Job::Reading { group, reply } => {
                let reading =
                    self.coordinator(&group).map(|(led, coordinator)| match coordinator.check_idle(&group) {
                        Ok(()) => (led, Reading::Nothing),
                        Err(_) => (led, coordinator.reading(&group)),
                    });
                drop(reply.send(reading));
            }
            Job::Led { group, reply } => drop(reply.send(self.coordinator(&group).map(|(led, _)| led))),
            Job::Members { reply } => {
                let members = |here: &Led| {
                    let members = here.coordinator.as_ref()?.members();
                    Some((here.led, members.into_iter().map(|(group, n)| (group.to_owned(), n)).collect()))
                };
                drop(reply.send(self.led.values().filter_map(members).collect()));
            }
            Job::Describe { group, reply } => {
                let image = self.node.metadata();
                let described = self
                    .coordinator(&group)
                    .map(|(led, coordinator)| (led, coordinator.describe(&group, now, &image)));
                drop(reply.send(described));
            }
            Job::Queue { group, work } => work(self.coordinator(&group)),
            Job::WithQueues { reply } => {
                let has_queues = |here: &&Led| {
                    here.coordinator.as_ref().is_some_and(|it| it.queues.counts().next().is_some())
                };
                drop(reply.send(self.led.values().filter(has_queues).map(|here| here.led).collect()));
            }
            Job::Kafka { group, job } => self.take_kafka(&group, job),
            Job::KafkaGroups { reply } => {
                let groups = |here: &Led| {
                    let coordinator = here.coordinator.as_ref()?;
                    let one =
                        |name: &str| Some((name.to_owned(), coordinator.describe_kafka(name, &self.image)?));
                    Some((here.led, coordinator.members().into_keys().filter_map(one).collect()))
                };
                drop(
                    reply.send(
                        self.check_all_ready().map(|()| self.led.values().filter_map(groups).collect()),
                    ),
                );
            }
        }
    }
}

fn not_ready() -> ErrorDetail {
    ErrorDetail::not_written(Reason::NoLeader, "the new coordinator of the group is not ready yet")
        .retry_after(RETRY)
}

/// Writes the note of a group, with its members if there is room. A note alone deletes the stored members.
async fn write_note(
    node: &NodeHandle,
    led: LedOffsets,
    group: &str,
    value: GroupValue,
    members: Option<Bytes>,
) -> Result<Written, ErrorDetail> {
    let note = || Change::Group { group: group.to_owned(), value: Some(value) };
    let Some(members) = members else {
        return node.offsets().store_offsets(led, vec![note()], STORE_MAX).await.map(|()| Written::All);
    };
    let members = Change::Members { group: group.to_owned(), value: members };
    match node.offsets().store_offsets(led, vec![note(), members], STORE_MAX).await {
        Err(detail) if matches!(detail.reason(), Reason::OffsetsFull | Reason::RecordTooLarge) => {
            node.offsets().store_offsets(led, vec![note()], STORE_MAX).await?;
            tracing::warn!(
                group,
                why = detail.message,
                "the store of offsets has no room for the members of a group; it will rebalance if its coordinator moves"
            );
            Ok(Written::WithoutMembers)
        }
        stored => stored.map(|()| Written::All),
    }
}

/// The partition of the internal topic that a group or a transactional id belongs to.
pub(crate) fn partition_of(image: &MetadataImage, group: &str) -> Result<PartitionId, ErrorDetail> {
    let none = || {
        ErrorDetail::not_written(Reason::UnknownTopic, format!("topic '{OFFSETS_TOPIC}' does not exist yet"))
    };
    let topic = image.topic_by_name(OFFSETS_TOPIC).ok_or_else(none)?;
    let topic_id = TopicId::from_slice(&topic.topic_id).map_err(|_| none())?;
    let partitions = saturate::<u32>(topic.partitions.len());
    Ok(PartitionId { topic_id, index: coordinator_partition(group, partitions) })
}

/// The refusal of a node that does not coordinate the `subject`.
pub(crate) fn elsewhere(
    image: &MetadataImage,
    partition: &PartitionId,
    me: SpuId,
    subject: &str,
) -> ErrorDetail {
    let leader = image.partition(partition).filter(|info| info.leader != 0 && info.leader != me.0);
    match leader {
        Some(info) => {
            let hint = v1::LeaderHint {
                spu_id: info.leader,
                address: image.address(SpuId(info.leader)).unwrap_or_default().to_owned(),
                leader_epoch: info.leader_epoch,
            };
            ErrorDetail::not_written(
                Reason::NotLeader,
                format!("SPU {} coordinates the {subject}", info.leader),
            )
            .led_by(Some(hint))
        }
        None if image.object_store.as_ref().is_some_and(|store| store.lacks_groups(partition.index)) => {
            let why =
                format!("no node coordinates the {subject} until the groups have come back from the back-up");
            ErrorDetail::not_written(Reason::NoLeader, why)
        }
        None => ErrorDetail::not_written(Reason::NoLeader, format!("no node coordinates the {subject} now")),
    }
    .retry_after(RETRY)
}
