//! DescribeLogDirs and AlterReplicaLogDirs: the disks of this node, with their sizes and the partitions on them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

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
use plimsoll_proto::v1::{
    DiskLevel, LogSize, LogsOfTopic, Reason, ReassignRequest, ReplicaAssignment, VolumeFacts,
};

use crate::broker::Broker;
use crate::records::find;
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
        let mut result = response(&volume, logs, version);
        mark_future_logs(broker, &volume, &mut result);
        results.push(result);
    }
    DescribeLogDirsResponse::default().with_results(results)
}

fn mark_future_logs(broker: &Broker, volume: &VolumeFacts, result: &mut DescribeLogDirsResult) {
    let (image, me) = (broker.image(), broker.node.identity().0);
    for topic in &mut result.topics {
        for log in &mut topic.partitions {
            let future = find(&image, &topic.name, log.partition_index)
                .ok()
                .and_then(|(.., info)| info.future_volume(me));
            log.is_future_key = future.is_some_and(|future| future.0[..] == volume.volume_id[..]);
        }
    }
}

/// Moves logs between the disks of this node.
pub(crate) async fn alter(
    broker: &Broker,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let (volumes, mut results) = (broker.node.volume_facts(), Vec::new());
    for dir in request.dirs {
        let volume = volumes.iter().find(|volume| Path::new(&volume.path) == Path::new(&*dir.path));
        for topic in dir.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for index in topic.partitions {
                let code =
                    relocate(broker, volume, &topic.name, index).await.err().map_or(0, |code| code.code());
                partitions.push(
                    AlterReplicaLogDirPartitionResult::default()
                        .with_partition_index(index)
                        .with_error_code(code),
                );
            }
            results.push(
                AlterReplicaLogDirTopicResult::default()
                    .with_topic_name(topic.name)
                    .with_partitions(partitions),
            );
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

async fn relocate(
    broker: &Broker,
    volume: Option<&VolumeFacts>,
    topic: &str,
    index: i32,
) -> Result<(), Code> {
    let (image, me) = (broker.image(), broker.node.identity().0);
    let volume = volume.ok_or(Code::LogDirNotFound)?;
    // Kafka's tool asks again after this error, until a reassignment has given this node the replica.
    let (partition, _, info) = find(&image, topic, index).map_err(|_| Code::ReplicaNotAvailable)?;
    let replicas = info.reassignment.as_ref().map_or(&info.replicas, |moving| &moving.to);
    let own = replicas.iter().find(|replica| replica.spu_id == me.0).ok_or(Code::ReplicaNotAvailable)?;
    if own.volume_id == volume.volume_id {
        return Ok(());
    }
    let volume = Some(ReplicaAssignment { spu_id: me.0, volume_id: volume.volume_id.clone() });
    let request =
        ReassignRequest { topic: topic.to_owned(), partition: partition.index, volume, ..Default::default() };
    super::moves::reassign(broker, request).await.map_err(|detail| match detail.reason() {
        Reason::NoPlacement => Code::KafkaStorageError,
        _ => Code::ReplicaNotAvailable,
    })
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
