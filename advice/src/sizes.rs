//! Sizes of topics. The controllers don't know them, so this asks the storage nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_client::{
    Cleaning, Client, ConsumeError, ListOffsetsResponse, LogSize, LogsOfTopic, NodeError, PartitionId, SpuId,
    StartAt, TopicId,
};
use plimsoll_host::Host;
use plimsoll_proto::v1::SpuState;

/// Timeout for each node. Replicas of a node that does not answer in time are not counted.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// One replica and its place.
#[derive(Clone, Debug)]
pub struct Copy {
    pub spu: SpuId,
    pub volume_id: Bytes,
    log: LogSize,
}

/// Answers of the storage nodes.
#[derive(Clone, Debug, Default)]
pub struct Sizes {
    copies: BTreeMap<PartitionId, Vec<Copy>>,
    /// Nodes that did not answer.
    silent: BTreeSet<SpuId>,
    /// Nodes that refused, each with its reason.
    refused: BTreeMap<SpuId, String>,
}

/// Size and offsets of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub log_start: u64,
    pub high_watermark: u64,
    pub log_end: u64,
    /// Size of the batches in one copy.
    pub bytes: u64,
    /// Size of all known copies, including preallocated space.
    pub disk_bytes: u64,
    /// Bytes per second that are written to one copy.
    pub fill_bytes_per_s: u64,
    /// Absent unless the topic is compacted.
    pub cleaning: Option<Cleaning>,
    /// Absent unless the topic has remote storage.
    pub remote: Option<plimsoll_client::RemoteSize>,
}

impl Copy {
    pub fn disk_bytes(&self) -> u64 {
        self.log.bytes.saturating_add(self.log.preallocated_bytes)
    }

    /// Bytes per second that are written to this copy.
    pub fn fill_bytes_per_s(&self) -> u64 {
        self.log.fill_bytes_per_s
    }

    /// Time of its oldest record in milliseconds since 1970, if known.
    pub fn oldest_ms(&self) -> Option<u64> {
        Some(self.log.oldest_ms).filter(|ms| *ms > 0)
    }
}

/// Asks every node at the same time, about all topics or one. Works even if no controller leads.
pub async fn ask(client: &Client, host: &Host, topic: Option<TopicId>) -> Sizes {
    let image = client.metadata();
    let volumes = image.spus.iter().flat_map(|(spu, info)| {
        let lives = info.state() != SpuState::Offline;
        info.volumes.iter().map(move |volume| (*spu, volume.volume_id.clone(), lives))
    });
    let asked = volumes.map(|(spu, volume_id, lives)| async move {
        let logs = async {
            let node = client.node(spu);
            let asked = node.logs(volume_id.clone(), topic);
            if lives { host.clock.timeout(ANSWER_MAX, asked).await.ok() } else { None }
        };
        (spu, logs.await, volume_id)
    });
    let mut sizes = Sizes::default();
    for (spu, logs, volume_id) in futures::future::join_all(asked).await {
        match logs {
            Some(Ok(logs)) => sizes.add(spu, &volume_id, logs),
            Some(Err(NodeError::Refused { refusal, .. })) => {
                drop(sizes.refused.insert(spu, refusal.to_string()))
            }
            Some(Err(_)) | None => drop(sizes.silent.insert(spu)),
        }
    }
    sizes
}

/// Reads a whole topic to count its records. The nodes know only offsets, and compaction and the markers of transactions
/// leave offsets without a record.
pub async fn count_records(client: &Client, topic: &str) -> Result<u64, ConsumeError> {
    let mut consumer = client.consumer(topic).start(StartAt::Earliest).until_fixed_end().build().await?;
    let mut records = 0;
    while consumer.next().await.transpose()?.is_some() {
        records += 1;
    }
    Ok(records)
}

impl Sizes {
    fn add(&mut self, spu: SpuId, volume_id: &Bytes, topics: Vec<LogsOfTopic>) {
        for topic in topics {
            let Ok(topic_id) = TopicId::from_slice(&topic.topic_id) else { continue };
            for log in topic.logs {
                let partition = PartitionId { topic_id, index: log.partition };
                let copy = Copy { spu, volume_id: volume_id.clone(), log };
                self.copies.entry(partition).or_default().push(copy);
            }
        }
    }

    /// The ends of a partition, if this node has answered as its leader.
    pub(crate) fn ends_at(&self, partition: PartitionId, leader: SpuId) -> Option<ListOffsetsResponse> {
        let mut copies = self.copies.get(&partition)?.iter();
        let copy = copies.find(|copy| copy.spu == leader && copy.log.records_end.is_some())?;
        let LogSize { log_start, high_watermark, records_end, .. } = copy.log;
        Some(ListOffsetsResponse { log_start, high_watermark, records_end, ..Default::default() })
    }

    /// Size of a partition according to its leader. If the leader did not answer, according to the copy with
    /// the highest high watermark. `None` if no copy is known.
    pub fn of(&self, partition: PartitionId, leader: Option<SpuId>) -> Option<Size> {
        let copies = self.copies.get(&partition)?;
        let rank = |copy: &&Copy| (Some(copy.spu) == leader, copy.log.high_watermark);
        let log = &copies.iter().max_by_key(rank)?.log;
        Some(Size {
            log_start: log.log_start,
            high_watermark: log.high_watermark,
            log_end: log.log_end,
            bytes: log.bytes.saturating_add(log.remote.map_or(0, |remote| remote.evicted_bytes)),
            fill_bytes_per_s: log.fill_bytes_per_s,
            cleaning: log.cleaning,
            remote: log.remote,
            disk_bytes: copies.iter().map(Copy::disk_bytes).sum(),
        })
    }

    /// All known copies.
    pub fn copies(&self) -> impl Iterator<Item = (PartitionId, &Copy)> {
        self.copies.iter().flat_map(|(partition, copies)| copies.iter().map(|copy| (*partition, copy)))
    }

    /// Names the `concerned` nodes whose copies are not counted. Empty if all are counted.
    pub fn missing(&self, concerned: impl Fn(SpuId) -> bool) -> String {
        let silent: Vec<String> =
            self.silent.iter().filter(|spu| concerned(**spu)).map(ToString::to_string).collect();
        let refused = self.refused.iter().filter(|(spu, _)| concerned(**spu));
        let refused: String = refused
            .map(|(spu, why)| format!("spu {spu} does not tell the sizes of all its replicas: {why}\n"))
            .collect();
        refused
            + &match silent.as_slice() {
                [] => String::new(),
                [one] => format!("spu {one} does not answer: its replicas are not counted\n"),
                many => format!("spus {} do not answer: their replicas are not counted\n", many.join(", ")),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_as_its_leader_has_it_and_takes_room_on_every_disk() {
        let topic_id = TopicId([7; 16]);
        let log = |high_watermark, bytes| LogSize {
            partition: 3,
            bytes,
            preallocated_bytes: 1,
            log_start: 2,
            high_watermark,
            log_end: 9,
            ..LogSize::default()
        };
        let logs = |log| vec![LogsOfTopic { topic_id: topic_id.to_bytes(), logs: vec![log] }];
        let mut sizes = Sizes::default();
        sizes.add(SpuId(1), &Bytes::from_static(b"a"), logs(log(5, 100)));
        sizes.add(SpuId(2), &Bytes::from_static(b"b"), logs(log(8, 200)));
        let partition = PartitionId { topic_id, index: 3 };
        let known = |leader| {
            sizes.of(partition, leader).map(|size| (size.high_watermark, size.bytes, size.disk_bytes))
        };
        assert_eq!(known(Some(SpuId(1))), Some((5, 100, 302)));
        assert_eq!(known(None), Some((8, 200, 302)), "the one that knows most");
        assert_eq!(sizes.of(PartitionId { index: 0, ..partition }, None), None);
        assert_eq!(sizes.ends_at(partition, SpuId(1)), None, "it has not answered as the leader");
        sizes.add(SpuId(6), &Bytes::from_static(b"c"), logs(LogSize { records_end: Some(6), ..log(7, 0) }));
        assert_eq!(sizes.ends_at(partition, SpuId(6)).and_then(|ends| ends.records_end), Some(6));
        assert_eq!(sizes.ends_at(partition, SpuId(2)), None, "a former leader does not count");
        sizes.silent.extend([SpuId(3), SpuId(4)]);
        assert!(sizes.missing(|_| true).starts_with("spus 3, 4 do not answer"));
        assert!(sizes.missing(|spu| spu == SpuId(4)).starts_with("spu 4 does not answer"));
        sizes.refused.insert(SpuId(5), "no permission".to_owned());
        let refused = sizes.missing(|spu| spu == SpuId(5));
        assert_eq!(refused, "spu 5 does not tell the sizes of all its replicas: no permission\n");
        assert_eq!(sizes.missing(|_| false), "");
    }
}
