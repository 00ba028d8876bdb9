//! The observer. It runs on a host without faults, waits until the cluster has recovered, and reads all
//! copies back.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{FutureExt as _, OptionFuture, try_join_all};
use plimsoll_client::{AdminError, Client, Record, StartAt};
use plimsoll_history::{Event, Held, Payload, Regained};
use plimsoll_host::Host;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{FlushPolicy, PartitionInfo, TopicConfig, TopicInfo};

use super::compacted::{self, Compacted};
use super::faults::{LAST, Node};
use super::features::Feature;
use super::ledger::{self, Ledger};
use super::recovery::Recovery;
use super::servers::{EPOCH_MS, controllers};
use super::side_topics::{self, SideTopic};
use super::told::{Phase, RunFacts, Shared};
use super::transactions::{OUTPUT, Transacted};
use super::{
    adoption, aftermath, aging, clocks, copies, disaster, disk_drain, groups, kafka, kept, memory, mirrors,
    operators, queues, relocations, tiered, transactions, upgrade, witness,
};

/// The main topic. The producers write to it during the whole run.
pub(super) const TOPIC: &str = "t";
/// A second topic. A fault deletes it.
pub(super) const DOOMED: &str = "doomed";
/// The topics whose replicas must agree at the end, as far as a run has them.
pub(super) const COMPARED: [&str; 10] = [
    TOPIC,
    OUTPUT,
    compacted::TOPIC,
    ledger::TOPIC,
    side_topics::PLAIN,
    side_topics::LIMITED,
    mirrors::INBOUND,
    queues::LETTERS,
    kafka::INPUT,
    kafka::OUTPUT,
];
pub(super) const PARTITIONS: u32 = 2;
/// Number of replicas that must have a record before it is acknowledged.
pub(super) const MIN_IN_SYNC: usize = 2;
const REPLICAS: usize = 3;
/// Smaller than the smallest segment.
pub(super) const BATCH_BYTES_MAX: u32 = 48 << 10;
/// Number of the producer that tests each partition after the faults.
const PROBE: u64 = 99;
/// Number of producers whose last answers the observer waits for.
const PRODUCERS: usize = super::producers::COUNT;

/// Longest time for the cluster to form.
const FORM_MAX: Duration = Duration::from_secs(20);
/// Longest time after the faults until all copies are in sync and every partition acknowledges records. Most
/// of it is for the hold of a volume or a node that failed several times. Without a hold, the history checker
/// allows less time.
const HEAL_MAX: Duration = Duration::from_secs(45);
/// Longest time until the producers have all their answers. No fault is left at this point.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// Longest time for reading back all copies.
const READ_MAX: Duration = Duration::from_secs(20);
/// Reason in the event of a node that came back too often and was online only after a hold.
const HELD_NODE: &str = "joined after a hold";
/// Pause before the observer reads a copy again that is behind its leader.
const READ_AGAIN: Duration = Duration::from_millis(100);
/// Longest time after the faults until a topic is deleted.
const DELETE_MAX: Duration = Duration::from_secs(30);

pub(super) type Problem = Box<dyn std::error::Error>;

/// The state of the cluster as far as the observer knows it. The injector decides by it which data a node may lose.
#[derive(Default)]
pub(super) struct Observed {
    /// True if every partition has its full in-sync set.
    pub(super) whole: bool,
    /// Storage nodes that lead a partition of the main topic.
    pub(super) leaders: BTreeSet<Node>,
    pub(super) incarnations: BTreeMap<Node, u64>,
    /// The topic of the [ledger](super::ledger), if this run has one.
    pub(super) ledger: Option<TopicId>,
}

/// Connects to the cluster. Retries until the cluster answers.
pub(super) async fn connect(host: &Host) -> Result<Client, Problem> {
    loop {
        let built = Client::builder().controllers(controllers()).host(host.clone()).build().await;
        match built {
            Ok(client) => return Ok(client),
            Err(error) if host.clock.now() > FORM_MAX => return Err(error.into()),
            Err(_) => host.clock.sleep(Duration::from_millis(100)).await,
        }
    }
}

pub(super) struct Observer {
    pub(super) host: Host,
    pub(super) client: Client,
    topic: TopicId,
    pub(super) told: Shared,
}

/// Creates the topics, watches the run, and judges it at the end.
pub(super) async fn observe(
    host: Host,
    told: Shared,
    flush: FlushPolicy,
    segment_bytes: u64,
) -> Result<(), Problem> {
    let client = connect(&host).await?;
    let plain = TopicConfig {
        partitions: PARTITIONS,
        replicas: 3,
        min_in_sync: u32::try_from(MIN_IN_SYNC).expect("small"),
        flush: flush.into(),
        flush_interval_ms: if flush == FlushPolicy::Interval { 50 } else { 0 },
        segment_bytes,
        batch_bytes_max: BATCH_BYTES_MAX,
        // Longer than any run. If retention deletes a record by mistake, the record is missing when the
        // copies are read back.
        retention_ms: if told.borrow().plan.clocked { clocks::LONG_MS } else { 0 },
        ..TopicConfig::default()
    };
    let config =
        if told.borrow().plan.features.has(Feature::ObjectStore) { tiered::config(plain) } else { plain };
    let admin = client.admin().timeout(FORM_MAX);
    let topic = admin.create_topic(TOPIC, config).await?;
    let doomed = admin.create_topic(DOOMED, tiered::doomed(config)).await?;
    let further = further_topics(&told.borrow(), &plain, &config);
    for (name, config) in further {
        let id = admin.create_topic(name, config).await?;
        if name == ledger::TOPIC {
            told.borrow_mut().observed.ledger = Some(id);
        }
    }
    {
        let mut told = told.borrow_mut();
        told.main.id = Some(topic);
        told.line(host.clock.now(), format!("topic created, {flush:?}"));
    }
    let observer = Observer { host, client, topic, told };
    tokio::select! {
        biased;
        result = Box::pin(run_phases(&observer, doomed)) => result,
        untruth = Box::pin(witness::watch(&observer)) => Err(untruth),
    }
}

async fn run_phases(observer: &Observer, doomed: TopicId) -> Result<(), Problem> {
    let compacted = Compacted::of(observer);
    let recovery = Recovery::of(observer);
    let (ledger, side_topics) = (Ledger::of(observer), SideTopic::all(observer));
    let is_still = Cell::new(false);
    let brief_records = Cell::new(0);
    let writers = async {
        observer.wait_until_healed().await?;
        upgrade::await_level(&observer.host, &observer.told, FeatureLevel::NEWEST).await;
        observer.drain().await?;
        observer.read_back().await?;
        groups::judge(observer).await?;
        Box::pin(transactions::judge(observer)).await?;
        clocks::judge(observer, brief_records.get()).await?;
        if let Some(compacted) = &compacted {
            compacted.judge().await?;
        }
        if let Some(ledger) = &ledger {
            ledger.judge().await?;
        }
        try_join_all(side_topics.iter().map(SideTopic::judge)).await?;
        is_still.set(true);
        Ok(())
    };
    let mirrors = observer.has(Feature::Mirrors).then(|| mirrors::run(observer, &is_still).boxed_local());
    let queues = observer.has(Feature::Queues).then(|| queues::run(observer, &is_still).boxed_local());
    let growing = observer.has(Feature::Queues).then(|| queues::growing::run(observer).boxed_local());
    let kafka = observer.has(Feature::Kafka).then(|| kafka::judge(observer).boxed_local());
    let aging = observer.has(Feature::Aging).then(|| aging::run(observer).boxed_local());
    let kept = observer.has(Feature::Kept).then(|| kept::run(observer).boxed_local());
    let disaster = observer.has(Feature::Disaster).then(|| disaster::run(observer).boxed_local());
    let adoption = observer.has(Feature::Adoption).then(|| adoption::run(observer).boxed_local());
    let always = [writers.boxed_local(), upgrade::finalise(observer).boxed_local()];
    let run =
        async {
            try_join_all(always.into_iter().chain(
                [mirrors, queues, growing, kafka, aging, kept, disaster, adoption].into_iter().flatten(),
            ))
            .await?;
            Box::pin(tiered::judge(observer, doomed)).await?;
            observer.committed_events().await?;
            aftermath::prepare(observer).await?;
            copies::judge(observer).await?;
            OptionFuture::from(recovery.as_ref().map(|it| Box::pin(it.judge()))).await.unwrap_or(Ok(()))
        };
    tokio::select! {
        biased;
        result = run => result,
        result = observer.delete_when_asked() => result,
        result = transactions::watch_full_disks(observer) => result,
        result = Box::pin(tiered::work(observer)) => result,
        () = operators::operate(observer) => Ok(()),
        () = observer.watch() => Ok(()),
        () = groups::watch(observer) => Ok(()),
        () = clocks::produce(observer, &brief_records) => Ok(()),
        Some(result) = OptionFuture::from(compacted.as_ref().map(Compacted::work)) => result,
        Some(Err(problem)) = OptionFuture::from(recovery.as_ref().map(|it| Box::pin(it.work()))) => Err(problem),
        Some(()) = OptionFuture::from(ledger.as_ref().map(Ledger::work)) => Ok(()),
        Err(problem) = try_join_all(side_topics.iter().map(SideTopic::work)) => Err(problem),
    }?;
    Box::pin(memory::judge(observer)).await?;
    Box::pin(relocations::judge(observer)).await?;
    Box::pin(disk_drain::judge(observer)).await?;
    Box::pin(witness::trials::judge(observer)).await?;
    Box::pin(queues::trials::judge(observer)).await?;
    Box::pin(memory::parts_return(observer)).await?;
    witness::settle(observer).await?;
    aftermath::judge(observer).await
}

/// The topics that the parts of this run need. `main` is `plain` with the remote storage of the run.
fn further_topics(
    told: &RunFacts,
    plain: &TopicConfig,
    main: &TopicConfig,
) -> Vec<(&'static str, TopicConfig)> {
    let has = |feature| told.plan.features.has(feature);
    let flush = if has(Feature::Blackout) { FlushPolicy::Os.into() } else { main.flush };
    let topics = [
        (has(Feature::Compacted), compacted::TOPIC, compacted::config(plain)),
        (told.plan.transacted != Transacted::No, OUTPUT, TopicConfig { flush, ..*main }),
        (told.plan.clocked, clocks::BRIEF, clocks::brief(plain)),
        (has(Feature::Ledger), ledger::TOPIC, ledger::config(plain)),
        (has(Feature::Queues), queues::LETTERS, TopicConfig { partitions: 1, ..*plain }),
        (has(Feature::Queues), queues::growing::TOPIC, TopicConfig { partitions: 1, ..*plain }),
        (
            has(Feature::Kafka),
            kafka::INPUT,
            TopicConfig { partitions: kafka::INPUTS.end.cast_unsigned(), ..*plain },
        ),
        (has(Feature::Kafka), kafka::OUTPUT, TopicConfig { flush, ..*plain }),
        (has(Feature::Aging), aging::TOPIC, aging::config(plain)),
        (has(Feature::Kept), kept::TOPIC, kept::config(plain, told.seed)),
    ];
    let beside = side_topics::TOPICS
        .map(|(name, feature, limit)| (has(feature), name, side_topics::config(plain, limit)));
    topics
        .into_iter()
        .chain(beside)
        .filter_map(|(is_used, name, config)| is_used.then_some((name, config)))
        .collect()
}

impl Observer {
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.told.borrow().plan.features.has(feature)
    }

    /// A partition as the observer's metadata has it.
    pub(super) fn partition_of(
        &self,
        topic: &str,
        index: u32,
    ) -> Result<(PartitionId, PartitionInfo), Problem> {
        let partition = PartitionId { topic_id: self.client.topic_id(topic).ok_or("no such topic")?, index };
        Ok((partition, self.client.metadata().partition(&partition).ok_or("no such partition")?.clone()))
    }

    pub(super) async fn wait_for(
        &self,
        what: &str,
        limit: Duration,
        holds: impl Fn() -> bool,
    ) -> Result<(), Problem> {
        let until = self.host.clock.now() + limit;
        while !holds() {
            if self.host.clock.now() > until {
                return Err(format!("it takes over {limit:?} until {what}").into());
            }
            self.host.clock.sleep(READ_AGAIN).await;
        }
        Ok(())
    }

    pub(super) fn line(&self, what: impl std::fmt::Display) {
        self.told.borrow_mut().line(self.host.clock.now(), what);
    }

    fn event(&self, event: Event) {
        self.told.borrow_mut().main.events.push(event);
    }

    fn partition(&self, index: u32) -> PartitionId {
        PartitionId { topic_id: self.topic, index }
    }

    /// Follows the metadata. Records the leaders, and the facts that the injector needs.
    async fn watch(&self) {
        let mut images = self.client.watch_metadata();
        let mut before = String::new();
        loop {
            let image = images.borrow_and_update().clone();
            let now = self.note(&image);
            // A replica may return to its in-sync set before the witness looks again.
            witness::note_troubles(self);
            if now != before {
                self.line(format!("metadata {now}"));
                before = now;
            }
            if images.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    fn note(&self, image: &MetadataImage) -> String {
        let mut shown = String::new();
        let mut told = self.told.borrow_mut();
        for (spu, info) in &image.spus {
            if let Ok(n) = u8::try_from(spu.0) {
                told.observed.incarnations.insert(Node::Spu(n), info.incarnation);
            }
            shown.push_str(&format!("{spu}:{:?}/{} ", info.state(), info.incarnation));
        }
        told.observed.whole = whole(image);
        let Some(topic) = image.topic_by_name(TOPIC) else { return shown };
        let leaders = topic.partitions.iter().filter_map(|info| u8::try_from(info.leader).ok());
        told.observed.leaders = leaders.map(Node::Spu).collect();
        for info in &topic.partitions {
            shown.push_str(&format!(
                "p{} leader {} epoch {} in sync {:?} ",
                info.index, info.leader, info.leader_epoch, info.in_sync
            ));
            if info.leader != 0 {
                told.main.events.push(Event::Led {
                    partition: self.partition(info.index),
                    epoch: LeaderEpoch(info.leader_epoch),
                    spu: SpuId(info.leader),
                    incarnation: Some(Incarnation(info.leader_incarnation)),
                });
            }
        }
        for topic in COMPARED[1..].iter().filter_map(|name| image.topic_by_name(name)) {
            for PartitionInfo { index, leader, leader_epoch, in_sync, .. } in &topic.partitions {
                shown.push_str(&format!("{}/{index} {leader}@{leader_epoch} {in_sync:?} ", topic.name));
            }
        }
        shown
    }

    /// Checks liveness. After the faults, every partition must have its full in-sync set and acknowledge a
    /// record.
    async fn wait_until_healed(&self) -> Result<(), Problem> {
        self.host.clock.sleep_until(LAST).await;
        while self.told.borrow().phase < Phase::Liveness {
            self.host.clock.sleep(Duration::from_millis(10)).await;
        }
        operators::restore(self).await?;
        if !self.client.wait_metadata(HEAL_MAX, whole).await {
            let image = self.client.metadata();
            let state = self.note(&image);
            let lacking = self.told.borrow().machines.lacking();
            return Err(format!("not whole again after the faults: {state}{lacking}").into());
        }
        self.line("whole again");
        {
            let at = self.host.clock.now();
            let mut told = self.told.borrow_mut();
            told.healing.whole_at = Some(at);
            told.main.partitions().for_each(|partition| told.regained(partition, Regained::FullSet, at, at));
        }
        let producer = self.client.producer(TOPIC).deadline(HEAL_MAX).build().await?;
        for index in 0..PARTITIONS {
            let value = format!("probe {index}");
            let (partition, payload) = (self.partition(index), Payload::of(None, Some(value.as_bytes())));
            self.event(Event::Sent { producer: PROBE, partition, payload });
            let sent_at = self.host.clock.now();
            let delivered = producer.send(Record::new(value).partition(index)).await?.await;
            let delivered = delivered.map_err(|error| format!("after the faults: {error}"))?;
            super::producers::acked(&self.told, partition, payload, delivered.offset);
            let at = self.host.clock.now();
            self.told.borrow_mut().regained(partition, Regained::Acknowledges, sent_at, at);
        }
        producer.close().await;
        let mut told = self.told.borrow_mut();
        told.healing.took = self.host.clock.now().saturating_sub(LAST);
        let at = self.host.clock.now();
        told.line(at, "acknowledged again");
        Ok(())
    }

    /// Waits until every record has its answer.
    async fn drain(&self) -> Result<(), Problem> {
        self.told.borrow_mut().phase = Phase::Drain;
        let until = self.host.clock.now() + DRAIN_MAX;
        while self.told.borrow().answers.drained < PRODUCERS {
            if self.host.clock.now() > until {
                return Err("producers still wait for answers although nothing is in the way".into());
            }
            self.host.clock.sleep(Duration::from_millis(20)).await;
        }
        // Records without an acknowledgement may still be committed now, and the in-sync sets may still
        // change.
        let until = self.host.clock.now() + HEAL_MAX;
        while !self.has_whole_and_current_metadata() {
            if self.host.clock.now() > until {
                return Err("not whole when everything was answered".into());
            }
            self.host.clock.sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// The observer's controller may lag behind the others. A former leader would then tell an old end of its log.
    fn has_whole_and_current_metadata(&self) -> bool {
        let (image, newest) = (self.client.metadata(), self.told.borrow().truth.newest());
        let is_current = |partition: PartitionId| {
            let decided = newest.as_ref().and_then(|view| view.state.partition(partition));
            image.partition(&partition).map(|it| it.leader_epoch) >= decided.map(|it| it.leader_epoch.0)
        };
        whole(&image) && (0..PARTITIONS).map(|index| self.partition(index)).all(is_current)
    }

    async fn read_back(&self) -> Result<(), Problem> {
        let reading = async {
            let image = self.client.metadata();
            let topic = image.topic_by_name(TOPIC).ok_or("the topic is gone")?;
            for info in &topic.partitions {
                // The leader is read last, so it has at least the records that the other copies had. Copies
                // that had fewer are read again below.
                let mut copies = info.in_sync.clone();
                copies.sort_by_key(|spu| (*spu == info.leader, *spu));
                let mut all = Vec::new();
                for spu in copies {
                    all.push(self.held(info.index, spu, spu == info.leader).await?);
                }
                let end = all.last().map_or(Offset::ZERO, |leader| leader.high_watermark);
                self.told.borrow_mut().main.ends.insert(info.index, end);
                for held in all {
                    let held = self.held_up_to(end, held, info.index).await?;
                    self.event(Event::Held(held));
                }
            }
            Ok::<(), Problem>(())
        };
        match self.host.clock.timeout(READ_MAX, reading).await {
            Ok(read) => read?,
            Err(_) => {
                return Err("reading back hangs, or a copy in sync never gives what its leader gives".into());
            }
        }
        self.told.borrow_mut().phase = Phase::Done;
        Ok(())
    }

    /// Reads a copy again until it reaches `end`. An in-sync copy has all committed records of its leader,
    /// but it may learn a little later that they are committed.
    async fn held_up_to(&self, end: Offset, mut held: Held, index: u32) -> Result<Held, Problem> {
        while held.high_watermark < end {
            let (spu, has) = (held.spu, held.high_watermark);
            self.line(format!("partition {index} on s{spu} ends at {has}, its leader at {end}"));
            self.host.clock.sleep(READ_AGAIN).await;
            held = self.held(index, spu.0, false).await?;
        }
        Ok(held)
    }

    async fn held(&self, index: u32, spu: u32, leader: bool) -> Result<Held, Problem> {
        let consumer = self.client.consumer(TOPIC).partitions([index]).replica(SpuId(spu));
        let mut consumer = consumer.start(StartAt::Earliest).until_end().build().await?;
        let mut records = Vec::new();
        while let Some(record) = consumer.next().await {
            let record = record?;
            records.push((record.offset, Payload::of(record.key.as_deref(), record.value.as_deref())));
        }
        let high_watermark = records.last().and_then(|(offset, _)| offset.checked_add(1)).unwrap_or_default();
        self.line(format!("partition {index} on s{spu}: {} records", records.len()));
        let log_start = Offset::ZERO;
        Ok(Held {
            spu: SpuId(spu),
            partition: self.partition(index),
            leader,
            log_start,
            high_watermark,
            records,
        })
    }

    /// Deletes the second topic when a fault asks for it. The deletion needs a majority of controllers, but
    /// no disk space.
    async fn delete_when_asked(&self) -> Result<(), Problem> {
        while !self.told.borrow().orders.delete_topic {
            self.host.clock.sleep(Duration::from_millis(20)).await;
        }
        let limit = LAST.saturating_sub(self.host.clock.now()) + DELETE_MAX;
        match self.client.admin().timeout(limit).delete_topic(DOOMED).await {
            Ok(()) => self.line("topic deleted"),
            // The first answer was lost, and the client repeated the call.
            Err(AdminError::Refused(refusal)) if refusal.reason_name() == "UNKNOWN_TOPIC" => {
                self.line("topic was deleted");
            }
            Err(error) => return Err(format!("the topic can't be deleted: {error}").into()),
        }
        std::future::pending().await
    }

    async fn committed_events(&self) -> Result<(), Problem> {
        for event in self.client.admin().list_events(0, 10_000).await? {
            if event.kind == "spu_state" && event.reason == HELD_NODE {
                self.told
                    .borrow_mut()
                    .healing
                    .held_back(Duration::from_millis(event.time_ms.saturating_sub(EPOCH_MS)));
            }
            self.line(format!(
                "entry {}.{} {} spu {} partition {}: {} -> {} ({})",
                event.index,
                event.ordinal,
                event.kind,
                event.spu_id,
                event.partition,
                event.from,
                event.to,
                event.reason
            ));
        }
        Ok(())
    }
}

fn whole(image: &MetadataImage) -> bool {
    let is_whole = |topic: &TopicInfo| {
        topic.partitions.iter().all(|p| {
            p.in_sync.len() == REPLICAS
                && p.replicas.len() == REPLICAS
                && p.reassignment.is_none()
                && p.leader != 0
        })
    };
    image.topic_by_name(TOPIC).is_some()
        && COMPARED.iter().filter_map(|name| image.topic_by_name(name)).all(is_whole)
}
