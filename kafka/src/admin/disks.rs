//! DescribeLogDirs: the disks of this node, with their sizes and the partitions on them.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{DiskLevel, LogSize, LogsOfTopic, VolumeFacts};

use crate::broker::Broker;
use crate::wire::text::{signed, signed_long, text, topic as name_of};

/// First version with the sizes of the disks.
const SIZES: i16 = 4;

/// Sizes of logs by the name of their topic.
pub(crate) type Logs = BTreeMap<String, Vec<LogSize>>;

pub(crate) async fn describe(
    broker: &Broker,
    request: DescribeLogDirsRequest,
    version: i16,
) -> DescribeLogDirsResponse {
    let mut results = Vec::new();
    for volume in broker.node.volume_facts() {
        let mut logs = logs(broker, &volume).await;
        if let Some(wanted) = &request.topics {
            logs.retain(|name, logs| {
                let of_topic = wanted.iter().filter(|topic| **topic.topic == **name);
                let indexes: BTreeSet<i32> = of_topic.flat_map(|topic| &topic.partitions).copied().collect();
                logs.retain(|log| indexes.contains(&signed(log.partition)));
                !logs.is_empty()
            });
        }
        results.push(response(&volume, logs, version));
    }
    DescribeLogDirsResponse::default().with_results(results)
}

/// Moves logs between the disks of this node. The controllers do that, so only a log that is in its place already
/// gets a yes.
pub(crate) async fn alter(
    broker: &Broker,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let volumes = broker.node.volume_facts();
    let mut results = Vec::new();
    for dir in request.dirs {
        let logs = match volumes.iter().find(|volume| *volume.path == *dir.path) {
            Some(volume) => Some(logs(broker, volume).await),
            None => None,
        };
        for topic in dir.topics {
            let code = |index: i32| match &logs {
                None => Code::LogDirNotFound.code(),
                Some(logs) if has(logs, &topic.name, index) => 0,
                Some(_) => Code::InvalidRequest.code(),
            };
            let one = |index| {
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(code(index))
            };
            let partitions = topic.partitions.iter().copied().map(one).collect();
            let answer = AlterReplicaLogDirTopicResult::default().with_topic_name(topic.name);
            results.push(answer.with_partitions(partitions));
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

fn has(logs: &Logs, topic: &str, index: i32) -> bool {
    logs.get(topic).is_some_and(|logs| logs.iter().any(|log| signed(log.partition) == index))
}

/// Logs of a volume. If it does not answer, those that were read until then.
async fn logs(broker: &Broker, volume: &VolumeFacts) -> Logs {
    let (mut logs, mut after) = (Logs::new(), None);
    let image = broker.image();
    loop {
        let Ok(part) = broker.node.orders().logs(&volume.volume_id, None, after).await else { return logs };
        after = part.topics.last().and_then(last);
        for topic in part.topics {
            let known = TopicId::from_slice(&topic.topic_id).ok().and_then(|id| image.topics.get(&id));
            if let Some(known) = known.filter(|known| !is_internal(&known.name)) {
                logs.entry(known.name.clone()).or_default().extend(topic.logs);
            }
        }
        if !part.more || after.is_none() {
            return logs;
        }
    }
}

fn last(topic: &LogsOfTopic) -> Option<PartitionId> {
    let topic_id = TopicId::from_slice(&topic.topic_id).ok()?;
    Some(PartitionId { topic_id, index: topic.logs.last()?.partition })
}

/// The answer for one volume.
pub(crate) fn response(volume: &VolumeFacts, logs: Logs, version: i16) -> DescribeLogDirsResult {
    let partition = |log: LogSize| {
        DescribeLogDirsPartition::default()
            .with_partition_index(signed(log.partition))
            .with_partition_size(signed_long(log.bytes))
    };
    let topic = |(name, logs): (String, Vec<LogSize>)| {
        let partitions = logs.into_iter().map(partition).collect();
        DescribeLogDirsTopic::default().with_name(name_of(name)).with_partitions(partitions)
    };
    let failed = volume.level() == DiskLevel::Failed;
    let answer = DescribeLogDirsResult::default()
        .with_error_code(if failed { Code::KafkaStorageError.code() } else { 0 })
        .with_log_dir(text(volume.path.clone()))
        .with_topics(logs.into_iter().map(topic).collect());
    if version < SIZES {
        return answer;
    }
    answer
        .with_total_bytes(signed_long(volume.capacity_bytes))
        .with_usable_bytes(signed_long(volume.free_bytes))
}
