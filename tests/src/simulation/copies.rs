//! Reads every replica of a partition, and at the end of a run compares them with a fresh copy on a new node.
//!
//! A replica may answer from its checkpoint, although its records tell something else. A fresh copy has only the records.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use plimsoll_client::{ConsumedRecord, OnTrimmed, StartAt};
use plimsoll_history::{Held, Payload};
use plimsoll_proto::compaction::is_cleaned;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId};
use plimsoll_proto::v1::{ListOffsetsResponse, PartitionInfo};

use super::faults::Node;
use super::observer::{COMPARED, Observer, Problem};
use super::{growth, ledger, memory};

/// Number of the storage node that starts for the fresh copies.
pub(super) const NEW_SPU: u8 = 4;
/// Longest time for each step. A node or a volume may still be held back.
const STEP_MAX: Duration = Duration::from_secs(45);
const AGAIN: Duration = Duration::from_millis(100);

/// A replica as a reader of committed records sees it.
pub(super) struct ReplicaContent {
    pub(super) spu: SpuId,
    pub(super) ends: ListOffsetsResponse,
    pub(super) records: Vec<ConsumedRecord>,
}

impl ReplicaContent {
    /// The replica for the history checker, if its records have no keys.
    pub(super) fn held(&self, partition: PartitionId, leader: u32) -> Result<Held, Problem> {
        let records =
            self.records.iter().map(|record| (record.offset, Payload::of(None, record.value.as_deref())));
        Ok(Held {
            spu: self.spu,
            partition,
            leader: self.spu.0 == leader,
            log_start: Offset::new(self.ends.log_start)?,
            high_watermark: Offset::new(self.ends.high_watermark)?,
            records: records.collect(),
        })
    }
}

/// Reads all replicas of a partition that gets no more records, once they are in sync and no transaction is open.
pub(super) async fn read_all(
    observer: &Observer,
    topic: &str,
    index: u32,
) -> Result<Vec<ReplicaContent>, Problem> {
    retry(observer, &format!("read {topic}/{index}"), async || {
        let (partition, info) = observer.partition_of(topic, index)?;
        let mut copies = Vec::new();
        for ends in settled_ends(observer, partition, &info).await? {
            let (spu, mut records) = (SpuId(ends.spu_id), Vec::new());
            let reader = observer.client.consumer(topic).partitions([index]).replica(spu).read_committed();
            let reader =
                reader.start(StartAt::Offset(Offset::new(ends.log_start)?)).on_trimmed(OnTrimmed::Fail);
            let mut reader = reader.until_end().build().await?;
            while let Some(record) = reader.next().await {
                records.push(record?);
            }
            copies.push(ReplicaContent { spu, ends, records });
        }
        Ok(copies)
    })
    .await
}

async fn settled_ends(
    observer: &Observer,
    partition: PartitionId,
    info: &PartitionInfo,
) -> Result<Vec<ListOffsetsResponse>, Problem> {
    if info.reassignment.is_some() || info.in_sync.len() < info.replicas.len() {
        return Err(format!(
            "only {:?} are in sync; {}",
            info.in_sync,
            observer.told.borrow().machines.lacking()
        )
        .into());
    }
    let ask = async |spu: &u32| observer.client.node(SpuId(*spu)).offsets(partition).await;
    let all = try_join_all(info.in_sync.iter().map(ask)).await?;
    let end = all.iter().map(|ends| ends.log_end).max();
    match all.iter().find(|ends| ends.last_stable_offset != end) {
        Some(behind) => Err(format!("committed reads do not reach {end:?}: {behind:?}").into()),
        None => Ok(all),
    }
}

/// Repeats a step until it succeeds. Returns its last error if that takes too long.
pub(super) async fn retry<T>(
    observer: &Observer,
    what: &str,
    step: impl AsyncFn() -> Result<T, Problem>,
) -> Result<T, Problem> {
    let (clock, mut why) = (&observer.host.clock, Problem::from("it hangs"));
    let repeating = Box::pin(async {
        loop {
            match step().await {
                Ok(done) => return done,
                Err(error) => why = error,
            }
            clock.sleep(AGAIN).await;
        }
    });
    let result = clock.timeout(STEP_MAX, repeating).await;
    result.map_err(|_| format!("the observer can't {what}: {why}").into())
}

/// Copies each partition to a new node, from the node whose disk was damaged if there is one. All replicas must then agree.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    memory::prepare(observer);
    growth::add_node(observer, NEW_SPU).await?;
    let image = observer.client.metadata();
    let topics = COMPARED.iter().filter_map(|name| image.topic_by_name(name));
    let partitions = topics.flat_map(|topic| topic.partitions.iter().map(move |info| (topic, info.index)));
    let compared = try_join_all(partitions.map(|(topic, index)| async move {
        let (name, source) = (format!("{}/{index}", topic.name), source(observer, &topic.name));
        retry(observer, &format!("copy {name}"), async || copy(observer, &topic.name, index, source).await)
            .await?;
        let copies = read_all(observer, &topic.name, index).await?;
        compare(&copies, topic.config.is_some_and(|config| is_cleaned(&config)))
            .map_err(|why| Problem::from(format!("{name}, copied from s{source} to s{NEW_SPU}: {why}")))
    }));
    observer.line(format!("fresh copies of {} partitions agree", compared.await?.len()));
    Ok(())
}

fn source(observer: &Observer, topic: &str) -> SpuId {
    let told = observer.told.borrow();
    match told.harm.flipped.filter(|_| topic == ledger::TOPIC).or(told.harm.spoiled) {
        Some(Node::Spu(n)) => SpuId(n.into()),
        _ => SpuId(1 + u32::try_from(told.seed % 3).expect("small")),
    }
}

/// Takes the next step towards a copy on the new node. Fails until that copy is in sync.
async fn copy(observer: &Observer, topic: &str, index: u32, source: SpuId) -> Result<(), Problem> {
    let ((_, info), admin) = (observer.partition_of(topic, index)?, observer.client.admin());
    if info.in_sync.contains(&NEW_SPU.into()) {
        return Ok(());
    }
    if info.reassignment.is_none() && info.leader != source.0 {
        admin.elect_leader(topic, index, Some(source), false, false).await?;
    } else if info.reassignment.is_none() {
        let mut replicas: Vec<SpuId> = (1..=u32::from(NEW_SPU)).map(SpuId).collect();
        replicas.sort_by_key(|spu| *spu != source);
        admin.reassign(topic, index, replicas, false).await?;
    }
    Err(format!("s{} leads, and {:?} are in sync", info.leader, info.in_sync).into())
}

fn compare(copies: &[ReplicaContent], is_compacted: bool) -> Result<(), String> {
    let start = copies.iter().map(|copy| copy.ends.log_start).max().unwrap_or(0);
    let (fresh, old): (Vec<_>, Vec<_>) = copies.iter().partition(|copy| copy.spu.0 == u32::from(NEW_SPU));
    let fresh = fresh.first().ok_or("the fresh copy is gone")?;
    if old.iter().all(|copy| copy.ends.log_start < start) {
        return Err(format!("only the fresh copy lacks the records before {start}"));
    }
    let fresh_records = counting(fresh, start, is_compacted);
    for copy in old {
        let records = counting(copy, start, is_compacted);
        let differs = |offset: &&Offset| {
            let [one, other] =
                [&records, &fresh_records].map(|all| all.get(*offset).map(|it| (&it.key, &it.value)));
            one != other
        };
        if let Some(offset) = records.keys().chain(fresh_records.keys()).find(differs) {
            return Err(format!("the fresh copy differs from s{} at offset {offset}", copy.spu));
        }
    }
    Ok(())
}

/// The records from `start` on that every replica must have. In a compacted topic these are the last values.
pub(super) fn counting(
    copy: &ReplicaContent,
    start: u64,
    is_compacted: bool,
) -> BTreeMap<Offset, &ConsumedRecord> {
    let last: BTreeMap<_, _> = copy.records.iter().map(|record| (&record.key, record.offset)).collect();
    let is_live = |record: &ConsumedRecord| record.value.is_some() && last[&record.key] == record.offset;
    let kept = copy.records.iter().filter(|it| it.offset.get() >= start && (!is_compacted || is_live(it)));
    kept.map(|record| (record.offset, record)).collect()
}
