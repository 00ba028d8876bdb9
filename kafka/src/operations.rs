//! The operations that a client may do, as Kafka reports them: one bit for each of its ACL operations.

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use plimsoll_proto::access::Resource;
use plimsoll_proto::v1::Operation;

use crate::client::Sight;

const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

fn allowed(sight: &Sight, resource: Resource<'_>, table: &[(Operation, i32)]) -> i32 {
    table.iter().filter(|(operation, _)| sight.allows(*operation, resource)).map(|(_, bits)| bits).sum()
}

pub(crate) fn on_cluster(sight: &Sight) -> i32 {
    let table = [
        (Operation::Create, CREATE),
        (Operation::Alter, ALTER),
        (Operation::Describe, DESCRIBE),
        (Operation::Admin, CLUSTER_ACTION),
        (Operation::DescribeConfigs, DESCRIBE_CONFIGS),
        (Operation::AlterConfigs, ALTER_CONFIGS),
    ];
    // Every user gets a producer id.
    allowed(sight, Resource::Cluster, &table) | IDEMPOTENT_WRITE
}

pub(crate) fn on_topic(sight: &Sight, name: &str) -> i32 {
    let table = [
        (Operation::Consume, READ),
        (Operation::Produce, WRITE),
        (Operation::Create, CREATE),
        (Operation::Delete, DELETE),
        (Operation::AddPartitions, ALTER),
        (Operation::Describe, DESCRIBE),
        (Operation::DescribeConfigs, DESCRIBE_CONFIGS),
        (Operation::AlterConfigs, ALTER_CONFIGS),
    ];
    allowed(sight, Resource::Topic(name), &table)
}

/// Adds the operations that a request for metadata asks for.
pub(crate) fn add_to(
    mut answer: MetadataResponse,
    request: &MetadataRequest,
    sight: &Sight,
) -> MetadataResponse {
    if request.include_cluster_authorized_operations {
        answer.cluster_authorized_operations = on_cluster(sight);
    }
    for topic in answer.topics.iter_mut().filter(|_| request.include_topic_authorized_operations) {
        if let Some(name) = &topic.name {
            topic.topic_authorized_operations = on_topic(sight, name);
        }
    }
    answer
}
