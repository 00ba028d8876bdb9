//! Replicas move between two volumes of one node while producers write, and the node crashes meanwhile.
//!
//! One topic has its only replica there. Both sync every record, so no crash may take an acknowledged one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use plimsoll_client::{FlushPolicy, Offset, Record, SpuId, StartAt, TopicConfig, VolumeId};
use plimsoll_host::Random;
use plimsoll_storage::fs::memory::PowerLoss;

use super::copies::{NEW_SPU, retry};
use super::faults::{Fault, Node};
use super::features::Feature;
use super::growth;
use super::observer::{Observer, Problem};
use super::placed::create_on;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x7265_6c6f_6361_7465;
pub(super) const NODE: SpuId = SpuId(NEW_SPU as u32);
/// Each topic with its number of replicas.
const TOPICS: [(&str, u32); 2] = [("lone", 1), ("trio", 3)];
const ROUNDS: usize = 3;
/// Most moves end within this time.
pub(super) const CRASH_WITHIN: Duration = Duration::from_millis(400);
/// Time in which the driver injects a fault.
const INJECTED: Duration = Duration::from_millis(5);

/// The acknowledged values of a topic, by offset.
pub(super) type Acknowledged = RefCell<BTreeMap<Offset, String>>;

/// Runs the phase, if the run has it.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    if !observer.has(Feature::Relocations) {
        return Ok(());
    }
    let random = Random::seeded(observer.told.borrow().seed ^ APART);
    growth::add_volumes(observer, &[NEW_SPU]).await?;
    for (topic, replicas) in TOPICS {
        Box::pin(create(observer, &random, topic, replicas)).await?;
    }
    let (acknowledged, is_over) = (TOPICS.map(|_| Acknowledged::default()), Cell::new(false));
    let writers = TOPICS
        .iter()
        .zip(&acknowledged)
        .map(|((topic, _), acked)| Box::pin(write(observer, topic, acked, &is_over)));
    let moving = async {
        let moved = Box::pin(move_and_crash(observer, &random)).await;
        is_over.set(true);
        moved
    };
    tokio::try_join!(moving, try_join_all(writers))?;
    for ((topic, _), acked) in TOPICS.iter().zip(acknowledged) {
        Box::pin(check(observer, topic, &acked.into_inner())).await?;
        observer.client.admin().delete_topic(*topic).await?;
    }
    Ok(())
}

/// The node leads the topic in some runs, and follows in others.
pub(super) async fn create(
    observer: &Observer,
    random: &Random,
    topic: &str,
    replicas: u32,
) -> Result<(), Problem> {
    let config = TopicConfig { flush: FlushPolicy::Ack.into(), ..Default::default() };
    let mut nodes: Vec<u8> = [NEW_SPU].into_iter().chain(1..u8::try_from(replicas)?).collect();
    nodes.rotate_left(usize::from(random.below(2) == 0 && replicas > 1));
    create_on(observer, topic, config, &nodes).await
}

async fn write(
    observer: &Observer,
    topic: &str,
    acknowledged: &Acknowledged,
    is_over: &Cell<bool>,
) -> Result<(), Problem> {
    let producer = observer.client.producer(topic).deadline(Duration::from_secs(120)).build().await?;
    while !is_over.get() {
        let value = format!("{:.<2000}", acknowledged.borrow().len());
        let delivered = producer.send(Record::new(value.clone())).await?.await?;
        let offset = delivered.offset.ok_or_else(|| format!("{topic} has acknowledged no offset"))?;
        if acknowledged.borrow_mut().insert(offset, value).is_some() {
            return Err(format!("{topic} has acknowledged offset {offset} twice").into());
        }
        observer.host.clock.sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn move_and_crash(observer: &Observer, random: &Random) -> Result<(), Problem> {
    // A node that comes back too often is held, so only one round has a crash.
    let crashes_in = random.below(ROUNDS as u64);
    for round in 0..ROUNDS as u64 {
        let targets = TOPICS.map(|(topic, _)| other_volume(observer, topic));
        let moves = TOPICS
            .iter()
            .zip(targets)
            .map(async |((topic, _), target)| relocate(observer, topic, target?).await);
        let crash = async {
            if round == crashes_in {
                observer.host.clock.sleep(random.jitter(CRASH_WITHIN)).await;
                crash(observer, random).await;
            }
        };
        let (moved, ()) = tokio::join!(join_all(moves.map(Box::pin)), crash);
        moved.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

fn other_volume(observer: &Observer, topic: &str) -> Result<VolumeId, Problem> {
    let (image, (_, info)) = (observer.client.metadata(), observer.partition_of(topic, 0)?);
    let mut volumes = image.spus.get(&NODE).ok_or("the node is gone")?.volumes.iter();
    let other =
        volumes.find(|volume| info.replicas.iter().all(|replica| replica.volume_id != volume.volume_id));
    Ok(VolumeId::from_slice(&other.ok_or("the node has one volume")?.volume_id)?)
}

pub(super) async fn relocate(observer: &Observer, topic: &str, volume: VolumeId) -> Result<(), Problem> {
    retry(observer, &format!("relocate {topic}"), async || {
        let (_, info) = observer.partition_of(topic, 0)?;
        if info.reassignment.is_none()
            && info.replicas.iter().any(|replica| replica.volume_id == volume.to_bytes())
        {
            return Ok(());
        }
        observer.client.admin().moves().relocate(topic, 0, NODE, volume, false).await?;
        Err(format!("it is {info:?}").into())
    })
    .await
}

pub(super) async fn crash(observer: &Observer, random: &Random) {
    let node = Node::Spu(NEW_SPU);
    observer.told.borrow_mut().wanted.faults.push_back(Fault::Kill(node));
    observer.host.clock.sleep(INJECTED).await;
    let mut told = observer.told.borrow_mut();
    if random.below(3) > 0 {
        told.line(observer.host.clock.now(), format!("{node} loses its power"));
        [&told.truth.disks()[&node], &told.machines.second_disks[&node]].into_iter().for_each(|disk| {
            disk.power_loss(PowerLoss::LosesAllUnsynced);
        });
    }
    told.wanted.restarts += 1;
    told.wanted.faults.push_back(Fault::Start(node));
}

/// Fails unless the replica of this node has exactly the acknowledged records.
async fn compare(
    observer: &Observer,
    topic: &str,
    spu: SpuId,
    acknowledged: &BTreeMap<Offset, String>,
) -> Result<(), Problem> {
    let reader = observer.client.consumer(topic).replica(spu).start(StartAt::Earliest);
    let mut reader = reader.until_end().build().await?;
    let mut found = BTreeMap::new();
    while let Some(record) = reader.next().await {
        let record = record?;
        found.insert(record.offset, String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned());
    }
    if found != *acknowledged {
        return Err(
            format!("it has {} records, but {} were acknowledged", found.len(), acknowledged.len()).into()
        );
    }
    Ok(())
}

/// Runs `work` while a producer writes to each topic. Then every replica must have the acknowledged records, and the topics
/// are deleted.
pub(super) async fn beside_writers(
    observer: &Observer,
    topics: [&str; 2],
    work: impl AsyncFnOnce(&[Acknowledged; 2]) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let acknowledged = topics.map(|_| Acknowledged::default());
    let is_over = Cell::new(false);
    let writers = topics
        .iter()
        .zip(&acknowledged)
        .map(|(topic, acked)| Box::pin(write(observer, topic, acked, &is_over)));
    let working = async {
        let result = Box::pin(work(&acknowledged)).await;
        is_over.set(true);
        result
    };
    tokio::try_join!(working, try_join_all(writers))?;
    for (topic, acked) in topics.into_iter().zip(acknowledged.map(RefCell::into_inner)) {
        retry(observer, &format!("find the records of {topic}"), async || {
            for replica in observer.partition_of(topic, 0)?.1.replicas {
                compare(observer, topic, SpuId(replica.spu_id), &acked).await?;
            }
            Ok(())
        })
        .await?;
        observer.client.admin().delete_topic(topic).await?;
    }
    Ok(())
}

/// The replica of the node must have every acknowledged record, and the node must have no second log.
async fn check(
    observer: &Observer,
    topic: &str,
    acknowledged: &BTreeMap<Offset, String>,
) -> Result<(), Problem> {
    retry(observer, &format!("find the records of {topic}"), async || {
        compare(observer, topic, NODE, acknowledged).await?;
        let (topic_id, told) =
            (observer.partition_of(topic, 0)?.0.topic_id.to_bytes(), observer.told.borrow());
        let reports = told
            .machines
            .nodes
            .get(&Node::Spu(NEW_SPU))
            .ok_or("the node is down")?
            .control()
            .replica_reports();
        match reports.iter().filter(|report| report.topic_id == topic_id).count() {
            1 => Ok(()),
            logs => Err(format!("the node has {logs} logs").into()),
        }
    })
    .await?;
    observer.line(format!("{topic} has its {} records after {ROUNDS} relocations", acknowledged.len()));
    Ok(())
}
