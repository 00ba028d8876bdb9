//! Requests of share groups, for tests and the fuzzer.

use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as AlteredTopic;
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as DeletedTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as AskedGroup, DescribeShareGroupOffsetsRequestTopic as AskedTopic,
};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::FetchTopic;
use kafka_protocol::messages::{self as m, ApiKey, GroupId, RequestKind};
use uuid::Uuid;

use crate::wire::text::{text, topic};

/// Each acknowledgement closes the session of a fetch with the same member.
pub(crate) fn sample(api: ApiKey, name: &str, id: Uuid) -> Option<RequestKind> {
    let (group, member) = (GroupId(text("queue")), text("worker"));
    Some(match api {
        ApiKey::ShareGroupHeartbeat => {
            let request = m::ShareGroupHeartbeatRequest::default().with_group_id(GroupId(text("workers")));
            request.with_member_id(member).with_subscribed_topic_names(Some(vec![topic(name)])).into()
        }
        ApiKey::ShareGroupDescribe => m::ShareGroupDescribeRequest::default()
            .with_group_ids(vec![GroupId(text("workers")), group])
            .into(),
        ApiKey::ShareFetch => {
            let topics =
                vec![FetchTopic::default().with_topic_id(id).with_partitions(vec![Default::default()])];
            m::ShareFetchRequest::default()
                .with_group_id(Some(group))
                .with_member_id(Some(member))
                .with_topics(topics)
                .into()
        }
        ApiKey::ShareAcknowledge => {
            let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
            let partitions = vec![AcknowledgePartition::default().with_acknowledgement_batches(vec![batch])];
            let topics = vec![AcknowledgeTopic::default().with_topic_id(id).with_partitions(partitions)];
            let request =
                m::ShareAcknowledgeRequest::default().with_group_id(Some(group)).with_member_id(Some(member));
            request.with_share_session_epoch(-1).with_topics(topics).into()
        }
        ApiKey::DescribeShareGroupOffsets => {
            let topics = vec![AskedTopic::default().with_topic_name(topic(name)).with_partitions(vec![0])];
            let groups = vec![AskedGroup::default().with_group_id(group).with_topics(Some(topics))];
            m::DescribeShareGroupOffsetsRequest::default().with_groups(groups).into()
        }
        ApiKey::AlterShareGroupOffsets => {
            let topics = vec![
                AlteredTopic::default()
                    .with_topic_name(topic(name))
                    .with_partitions(vec![Default::default()]),
            ];
            m::AlterShareGroupOffsetsRequest::default().with_group_id(group).with_topics(topics).into()
        }
        ApiKey::DeleteShareGroupOffsets => {
            let topics = vec![DeletedTopic::default().with_topic_name(topic(name))];
            m::DeleteShareGroupOffsetsRequest::default().with_group_id(group).with_topics(topics).into()
        }
        _ => return None,
    })
}
