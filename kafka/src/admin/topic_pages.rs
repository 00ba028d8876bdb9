//! DescribeTopicPartitions: the partitions of topics, one page in each answer.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition as Partition,
    DescribeTopicPartitionsResponseTopic as Topic,
};
use kafka_protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use plimsoll_proto::access::Resource;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::PartitionInfo;

use crate::broker::Broker;
use crate::client::Sight;
use crate::visible::{self, CONSUMER_OFFSETS};
use crate::wire::text::{self, signed};
use crate::{metadata, operations};

/// Most partitions in one answer, as in Apache Kafka.
const PARTITIONS_MAX: usize = 2000;

pub(crate) fn describe(
    broker: &Broker,
    sight: &Sight,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let (image, mut answer) = (broker.image(), DescribeTopicPartitionsResponse::default());
    let mut names: BTreeSet<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
    let (first, index) =
        request.cursor.as_ref().map_or(("", 0), |it| (it.topic_name.as_str(), it.partition_index));
    let is_named = request.cursor.is_none() || names.is_empty() || names.contains(first);
    let (Ok(index), true) = (usize::try_from(index), is_named) else {
        return answer.with_topics(names.iter().map(|name| refused(name, Code::InvalidRequest)).collect());
    };
    if names.is_empty() {
        names.extend(
            image.topics.values().filter_map(visible::name_of).filter(|it| sight.has(Resource::Topic(it))),
        );
    }
    let mut left = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, PARTITIONS_MAX);
    for name in names.range(first..).copied() {
        let cursor = |index| Cursor::default().with_topic_name(text::topic(name)).with_partition_index(index);
        if left == 0 {
            return answer.with_next_cursor(Some(cursor(0)));
        }
        if !sight.has(Resource::Topic(name)) {
            answer.topics.push(refused(name, Code::TopicAuthorizationFailed));
            continue;
        }
        let topic = Topic::default()
            .with_name(Some(text::topic(name)))
            .with_is_internal(name == CONSUMER_OFFSETS)
            .with_topic_authorized_operations(operations::on_topic(sight, name));
        let Some(known) = visible::by_name(&image, name) else {
            answer.topics.push(topic.with_error_code(metadata::code_of_missing(name).code()));
            continue;
        };
        let mut rest = known.partitions.iter().skip(if name == first { index } else { 0 });
        let page: Vec<_> = rest.by_ref().take(left).map(|it| partition(broker, &image, it)).collect();
        left -= page.len();
        answer.topics.push(topic.with_topic_id(visible::id_of(known)).with_partitions(page));
        if let Some(next) = rest.next() {
            return answer.with_next_cursor(Some(cursor(signed(next.index))));
        }
    }
    answer
}

fn refused(name: &str, code: Code) -> Topic {
    Topic::default().with_name(Some(text::topic(name))).with_error_code(code.code())
}

/// A partition without a leader has no error here.
fn partition(broker: &Broker, image: &MetadataImage, known: &PartitionInfo) -> Partition {
    let shown = metadata::one_partition(image, &broker.advertised, known, i16::MAX);
    Partition::default()
        .with_partition_index(shown.partition_index)
        .with_leader_id(shown.leader_id)
        .with_leader_epoch(shown.leader_epoch)
        .with_replica_nodes(shown.replica_nodes)
        .with_isr_nodes(shown.isr_nodes)
        .with_eligible_leader_replicas(Some(
            known.eligible.iter().map(|id| text::broker(SpuId(*id))).collect(),
        ))
        .with_last_known_elr(Some(Vec::new()))
        .with_offline_replicas(shown.offline_replicas)
}
