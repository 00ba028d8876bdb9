//! A cluster of three nodes loses its controller while producers write. A new controller takes over what is left.
//!
//! The seed picks what else is lost: nothing, a page cache, one to three disks, or the bucket. It also picks whether there is a store and a
//! back-up, which node is behind, and whether a node is killed during the recovery. Every acknowledged record that a disk or the
//! store still has must come back at its offset, unless the command counts it as given up. A group must get each such job of a topic that
//! deletes as it is read.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use plimsoll_advice::old_disks::left_behind;
use plimsoll_client::{Client, Record, RecoverRequest, SpuId, SpuState, StartAt, TopicConfig};
use plimsoll_controller::Controller;
use plimsoll_controller::raft_runtime::RaftSettings;
use plimsoll_controller::session::SessionSettings;
use plimsoll_host::{Host, Random};
use plimsoll_proto::ids::{ClusterId, ControllerId, PartitionId, TopicId};
use plimsoll_spu::{Spu, SpuSettings};
use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use plimsoll_storage::inspect::{Seen, find_logs, with_newest_segments};

use super::copies::retry;
use super::object_store::ObjectStore;
use super::observer::{Observer, Problem};
use super::{servers, tiered};

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6164_6f70_7469_6f6e;
const NODES: [u8; 3] = [1, 2, 3];
/// Each controller takes one port, and its nodes the next three.
const OLD_PORT: u16 = 7101;
const NEW_PORT: u16 = 7111;
const PLAIN: &str = "plain";
const REMOTE: &str = "remote";
const JOBS: &str = "jobs";
/// The catalog may not have this topic yet.
const LATE: &str = "late";
const GROUP: &str = "workers";
const SEGMENT_BYTES: u64 = 64 << 10;
const RECORD_BYTES: usize = 8 << 10;
const INTERVAL: Duration = Duration::from_secs(5);
const PACE: Duration = Duration::from_millis(250);
const CALL_MAX: Duration = Duration::from_secs(3);
/// The store has its faults meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(120);

type Place = (PartitionId, u64);

/// The loss besides that of the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AlsoLost {
    Nothing,
    /// The page cache of one node.
    Power,
    Disks(usize),
    Bucket,
}

/// One controller and the nodes that run. Dropping a server kills it.
struct Servers {
    host: Host,
    port: u16,
    client: Client,
    controller: Option<Controller>,
    nodes: BTreeMap<u8, Spu>,
    disks: BTreeMap<u8, MemoryDisk>,
    store: Option<ObjectStore>,
    former: Option<ClusterId>,
}

fn disk() -> MemoryDisk {
    MemoryDisk::new(MemoryDiskSettings::plain(4 * servers::disk_bytes()))
}

impl Servers {
    async fn start(
        host: &Host,
        port: u16,
        disks: BTreeMap<u8, MemoryDisk>,
        store: Option<ObjectStore>,
        former: Option<ClusterId>,
    ) -> Result<Self, Problem> {
        let address = format!("observer:{port}");
        let raft = RaftSettings::new(ControllerId(1), [(ControllerId(1), address.clone())].into());
        let controller =
            servers::start_controller(host.clone(), raft, SessionSettings::default(), disk(), port).await?;
        let client = Client::builder().controllers([address]).host(host.clone()).build().await?;
        let nodes = BTreeMap::new();
        let mut servers = Self {
            host: host.clone(),
            port,
            client,
            controller: Some(controller),
            nodes,
            disks,
            store,
            former,
        };
        for id in NODES {
            servers.start_node(id).await?;
        }
        let online = |state| state == SpuState::Online;
        let is_up = servers.client.wait_metadata(WAIT_MAX, |image| {
            image.spus.values().filter(|spu| online(spu.state())).count() == NODES.len()
        });
        if is_up.await { Ok(servers) } else { Err("its nodes do not come online".into()) }
    }

    /// Kills the node first, if it runs.
    async fn start_node(&mut self, id: u8) -> Result<(), Problem> {
        self.nodes.remove(&id);
        let port = self.port + u16::from(id);
        let settings = SpuSettings {
            id: id.into(),
            data_dirs: vec!["/adopted".into()],
            listen: format!("0.0.0.0:{port}"),
            advertise: Some(format!("observer:{port}")),
            controllers: vec![format!("observer:{}", self.port)],
            former_cluster: self.former.map(|former| former.to_string()),
            ..SpuSettings::default()
        };
        let until = self.host.clock.now() + CALL_MAX;
        while !self.nodes.contains_key(&id) {
            // The tasks of the dropped node may still have its port and its disk.
            self.host.clock.sleep(PACE).await;
            let store = self.store.as_ref().map(|store| store.seen_by(id, &self.host));
            let disk = Arc::new(self.disks[&id].clone());
            match Spu::start_with_store(self.host.clone(), settings.clone(), vec![disk], store).await {
                Ok(node) => drop(self.nodes.insert(id, node)),
                Err(error) if self.host.clock.now() > until => return Err(error.into()),
                Err(_) => {}
            }
        }
        Ok(())
    }
}

struct Adoption<'a> {
    observer: &'a Observer,
    random: Random,
    acknowledged: RefCell<BTreeMap<Place, Bytes>>,
    /// The jobs that the group has got, in either cluster.
    done: RefCell<BTreeSet<Bytes>>,
}

pub(super) async fn run(observer: &Observer) -> Result<(), Problem> {
    let random = Random::seeded(observer.told.borrow().seed ^ APART);
    let adoption = Adoption { observer, random, acknowledged: RefCell::default(), done: RefCell::default() };
    Box::pin(adoption.run()).await.map_err(|why| format!("around the loss of a controller: {why}").into())
}

impl Adoption<'_> {
    fn pick<T: Copy>(&self, all: &[T]) -> T {
        all[usize::try_from(self.random.below(all.len() as u64)).unwrap_or(0)]
    }

    async fn run(&self) -> Result<(), Problem> {
        use AlsoLost::{Bucket, Disks, Nothing, Power};
        let host = &self.observer.host;
        let store = (self.random.below(5) > 0).then(|| ObjectStore::new(self.random.next_u64()));
        let disks = NODES.map(|id| (id, disk())).into();
        let mut old = Box::pin(Servers::start(host, OLD_PORT, disks, store, None)).await?;
        let client = old.client.clone();
        let topics = Box::pin(self.fill(&old)).await?;
        let also = match old.store {
            Some(_) => self.pick(&[Nothing, Power, Disks(1), Disks(2), Disks(3), Bucket]),
            None => self.pick(&[Nothing, Power, Disks(1), Disks(2)]),
        };
        let writers = join_all(topics.iter().chain(&[LATE]).map(|topic| self.write(&client, topic)));
        tokio::select! {
            biased;
            struck = Box::pin(self.strike(&mut old, also)) => struck?,
            _ = Box::pin(writers) => {}
            () = Box::pin(self.work(&client, JOBS)) => {}
        }
        let mut by_chance = NODES;
        by_chance.rotate_left(self.pick(&[0, 1, 2]));
        let lost = &by_chance[..if let Disks(count) = also { count } else { 0 }];
        let uploaded_to = uploaded_to(&old);
        let former = Some(client.cluster_id());
        let jobs = client.topic_id(JOBS).ok_or("no jobs")?;
        let Servers { mut disks, mut store, nodes, .. } = old;
        drop((nodes, client));
        host.clock.sleep(PACE).await;

        disks.extend(lost.iter().map(|id| (*id, disk())));
        if also == Power {
            disks[&by_chance[0]].power_loss(PowerLoss::Tears { seed: self.random.next_u64() });
        }
        let mut survived = self.survivors(also, &disks, &uploaded_to)?;
        let has_catalog = store.is_some() && also != Bucket;
        if also == Bucket {
            store = store.map(|_| ObjectStore::new(self.random.next_u64()));
        }
        self.observer.line(format!(
            "a controller is lost, and {also:?}; {} records survive; catalog: {has_catalog}",
            survived.len()
        ));
        let mut new = Box::pin(Servers::start(host, NEW_PORT, disks, store, former)).await?;
        if also == Bucket {
            let count = async || Ok(left_behind(&new.client, SpuId(1)).await?);
            let counted =
                Box::pin(retry(self.observer, "count the records that are given up", count)).await?;
            for (partition, offsets) in counted.into_iter().filter(|(it, _)| it.topic_id != jobs) {
                self.observer.line(format!("a recovery counts {offsets:?} of {partition} as given up"));
                survived.retain(|place, _| place.0 != partition || !offsets.contains(&place.1));
            }
        }
        Box::pin(self.recover(&mut new, has_catalog, lost, jobs)).await?;
        Box::pin(self.judge(&new.client, &survived, jobs)).await?;
        self.observer.line("a new controller has every record that has survived");
        Ok(())
    }

    /// Creates the topics, and returns their names.
    async fn fill(&self, old: &Servers) -> Result<Vec<&'static str>, Problem> {
        let admin = old.client.admin();
        let plain = TopicConfig {
            partitions: 2,
            replicas: 3,
            segment_bytes: SEGMENT_BYTES,
            batch_bytes_max: 32 << 10,
            ..Default::default()
        };
        admin.create_topic(PLAIN, plain).await?;
        admin
            .create_topic(JOBS, TopicConfig { keeps_unread: true, retention_bytes: SEGMENT_BYTES, ..plain })
            .await?;
        let Some(store) = &old.store else { return Ok(vec![PLAIN, JOBS]) };
        let has_store = || old.client.metadata().object_store.is_some();
        self.observer.wait_for("a second cluster has its store", WAIT_MAX, has_store).await?;
        admin.create_topic(REMOTE, tiered::config(plain)).await?;
        if self.random.below(2) == 0 {
            let begin = async || Ok(admin.configure_object_store(None, Some(INTERVAL), false).await?);
            retry(self.observer, "begin a third back-up", begin).await?;
        }
        let has_catalog = || store.bucket().has_text("catalog/", REMOTE);
        self.observer.wait_for("the store has a catalog", WAIT_MAX, has_catalog).await?;
        Ok(vec![PLAIN, JOBS, REMOTE])
    }

    /// Never returns.
    async fn write(&self, client: &Client, topic: &str) {
        let clock = &self.observer.host.clock;
        let write_on = async || -> Result<(), Problem> {
            let topic_id = client.topic_id(topic).ok_or("no topic")?;
            let producer = client.producer(topic).deadline(CALL_MAX).build().await?;
            loop {
                let index = self.pick(&[0, 1]);
                let value = Bytes::from(format!("{:RECORD_BYTES$}", self.random.next_u64()));
                let offset = producer.send(Record::new(value.clone()).partition(index)).await?.await?.offset;
                let place = offset.map(|offset| (PartitionId { topic_id, index }, offset.get()));
                self.acknowledged.borrow_mut().extend(place.map(|place| (place, value)));
                clock.sleep(self.random.jitter(PACE)).await;
            }
        };
        loop {
            drop(Box::pin(write_on()).await);
            clock.sleep(PACE).await;
        }
    }

    /// Does the jobs at least once. Never returns.
    async fn work(&self, client: &Client, topic: &str) {
        let clock = &self.observer.host.clock;
        let work_on = async || -> Result<(), Problem> {
            let member = client.group(GROUP).topics([topic]).start(StartAt::Earliest).auto_commit(None);
            let mut member = clock.timeout(CALL_MAX, member.session_timeout(CALL_MAX).build()).await??;
            loop {
                let job =
                    clock.timeout(3 * CALL_MAX, member.next()).await?.ok_or("the member has ended")??.record;
                self.done.borrow_mut().extend(job.value);
                clock.timeout(CALL_MAX, member.commit()).await??;
                clock.sleep(self.random.jitter(PACE)).await;
            }
        };
        loop {
            drop(Box::pin(work_on()).await);
            clock.sleep(PACE).await;
        }
    }

    /// Makes the logs differ, and kills the controller. The producers go on without it for a while.
    async fn strike(&self, old: &mut Servers, also: AlsoLost) -> Result<(), Problem> {
        let clock = &self.observer.host.clock;
        for _ in 0..=self.random.below(3) {
            clock.sleep(self.random.jitter(2 * INTERVAL)).await;
            old.start_node(self.pick(&NODES)).await?;
        }
        clock.sleep(INTERVAL + self.random.jitter(INTERVAL)).await;
        let late = TopicConfig { partitions: 2, replicas: 3, ..Default::default() };
        old.client.admin().create_topic(LATE, late).await?;
        if self.random.below(2) == 0 {
            old.nodes.remove(&self.pick(&NODES));
            self.observer.line(format!("a node of the second cluster falls behind, before {also:?} is lost"));
        }
        clock.sleep(self.random.jitter(INTERVAL)).await;
        old.controller = None;
        clock.sleep(self.random.jitter(INTERVAL)).await;
        Ok(())
    }

    /// The acknowledged records that are left anywhere. Reads the files of the disks, and trusts no node about them.
    fn survivors(
        &self,
        also: AlsoLost,
        disks: &BTreeMap<u8, MemoryDisk>,
        uploaded_to: &BTreeMap<PartitionId, u64>,
    ) -> Result<BTreeMap<Place, Bytes>, Problem> {
        let files = Files::of(disks)?;
        let mut survived = self.acknowledged.borrow().clone();
        survived.retain(|place @ (partition, offset), value| {
            let is_uploaded = uploaded_to.get(partition).is_some_and(|end| offset < end);
            match also {
                // Each record was on two disks.
                AlsoLost::Nothing | AlsoLost::Power | AlsoLost::Disks(0 | 1) => true,
                AlsoLost::Disks(_) => is_uploaded || files.records.contains(&(*place, value.clone())),
                AlsoLost::Bucket => !is_uploaded || files.records.contains(&(*place, value.clone())),
            }
        });
        Ok(survived)
    }

    async fn recover(
        &self,
        new: &mut Servers,
        has_catalog: bool,
        lost: &[u8],
        jobs: TopicId,
    ) -> Result<(), Problem> {
        let client = new.client.clone();
        let node = client.node(SpuId(self.pick(&NODES).into()));
        let mut request =
            RecoverRequest { disks_only: true, names: vec![format!("{jobs}={JOBS}")], ..Default::default() };
        if has_catalog {
            request = RecoverRequest { take_over: true, fences_running: true, ..Default::default() };
            let has_store = || client.metadata().object_store.is_some();
            self.observer.wait_for("a new controller knows the store", WAIT_MAX, has_store).await?;
        }
        if has_catalog && !lost.is_empty() {
            let is_refused = async || match node.recover(request.clone()).await {
                Err(error) if error.to_string().contains("--lost-nodes") => Ok(()),
                other => Err(format!("it gets {other:?}").into()),
            };
            retry(self.observer, "be asked for the lost nodes", is_refused).await?;
            request.lost_spus = lost.iter().copied().map(u32::from).collect();
        }
        let order =
            retry(self.observer, "take over the disks", async || Ok(node.recover(request.clone()).await?));
        let kill = async {
            if self.random.below(2) == 0 {
                client.wait_metadata(WAIT_MAX, |image| !image.topics.is_empty()).await;
                self.observer.line("a node is killed while a new controller takes over");
                new.start_node(self.pick(&NODES)).await?;
            }
            Ok(())
        };
        tokio::try_join!(Box::pin(order), Box::pin(kill)).map(drop)
    }

    async fn judge(
        &self,
        client: &Client,
        survived: &BTreeMap<Place, Bytes>,
        jobs: TopicId,
    ) -> Result<(), Problem> {
        let is_whole = || {
            let image = client.metadata();
            let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
            image.topics.contains_key(&jobs)
                && partitions.all(|info| info.in_sync.len() == info.replicas.len())
        };
        self.observer.wait_for("all adopted replicas are in sync", WAIT_MAX, is_whole).await?;
        let mut found = BTreeMap::new();
        let image = client.metadata();
        for id in survived.keys().map(|(partition, _)| partition.topic_id).collect::<BTreeSet<_>>() {
            let name = &image.topics.get(&id).ok_or_else(|| format!("the topic {id} is missing"))?.name;
            found.extend(
                retry(self.observer, "read an adopted topic", async || records(client, id, name).await)
                    .await?,
            );
        }
        let is_missing =
            |(place, value): &(&Place, &Bytes)| place.0.topic_id != jobs && found.get(*place) != Some(*value);
        let missing = Vec::from_iter(survived.iter().filter(is_missing).map(|(place, _)| place));
        if !missing.is_empty() {
            return Err(format!("these records have survived, but are not back: {missing:?}").into());
        }
        let undone = || {
            let is_undone = |(place, value): &(&Place, &Bytes)| {
                place.0.topic_id == jobs && !self.done.borrow().contains(*value)
            };
            Vec::from_iter(survived.iter().filter(is_undone).map(|(place, _)| place))
        };
        let all_done =
            self.observer.wait_for("the group has done all jobs", WAIT_MAX, || undone().is_empty());
        let write = async || {
            let producer = client.producer(&image.topics[&jobs].name).deadline(CALL_MAX).build().await?;
            Ok(producer.send(Record::new("new")).await?.await.map(drop)?)
        };
        let goes_on = async {
            all_done.await.map_err(|why| format!("{why}: {:?}", undone()))?;
            retry(self.observer, "write to an adopted topic", write).await
        };
        // The topic may be full until the group has committed its last jobs.
        tokio::select! {
            biased;
            result = Box::pin(goes_on) => result,
            () = Box::pin(self.work(client, &image.topics[&jobs].name)) => Err("the group has stopped".into()),
        }
    }
}

async fn records(client: &Client, topic_id: TopicId, topic: &str) -> Result<BTreeMap<Place, Bytes>, Problem> {
    let mut reader = client.consumer(topic).start(StartAt::Earliest).until_end().build().await?;
    let mut records = BTreeMap::new();
    while let Some(record) = reader.next().await {
        let record = record?;
        let place = (PartitionId { topic_id, index: record.partition }, record.offset.get());
        records.insert(place, record.value.unwrap_or_default());
    }
    Ok(records)
}

/// The end of the records that the store has of each partition. Leaves out the topic that the catalog may lack.
fn uploaded_to(old: &Servers) -> BTreeMap<PartitionId, u64> {
    let mut ends = BTreeMap::new();
    for image in old.nodes.values().map(|spu| spu.node().metadata()) {
        for (id, topic) in image.topics.iter().filter(|(_, topic)| topic.name != LATE) {
            for info in &topic.partitions {
                let end = ends.entry(PartitionId { topic_id: *id, index: info.index }).or_default();
                *end = info.remote.as_ref().map_or(0, |log| log.end).max(*end);
            }
        }
    }
    ends
}

/// The content of some disks.
#[derive(Default)]
struct Files {
    records: BTreeSet<(Place, Bytes)>,
}

impl Files {
    fn of(disks: &BTreeMap<u8, MemoryDisk>) -> Result<Self, Problem> {
        let mut files = Self::default();
        for disk in disks.values() {
            let disk = with_newest_segments(Arc::new(disk.clone()))?;
            for log in find_logs(disk.as_ref())? {
                let Some(partition) = log.partition.filter(|_| !log.is_store) else { continue };
                let start = log.verify(disk.as_ref())?.log_start;
                log.walk(disk.as_ref(), |seen| {
                    if let Seen::Batch(batch) = seen {
                        let records = batch.records().into_iter().flatten().flatten();
                        // A segment may begin with records that its log has deleted.
                        let records = records.filter(|it| it.offset >= start);
                        let found =
                            records.map(|it| ((partition, it.offset.get()), it.value.unwrap_or_default()));
                        files.records.extend(found);
                    }
                    ControlFlow::Continue(())
                })?;
            }
        }
        Ok(files)
    }
}
