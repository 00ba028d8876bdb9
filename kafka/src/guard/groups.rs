//! Permissions for consumer groups and their offsets.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestTopic, OffsetFetchRequestTopics};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    DeleteGroupsRequest, DescribeGroupsRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest,
    OffsetFetchResponse, ResponseKind, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::access::Resource;

use super::{Check, GROUP, Guarded, TOPIC, Verdict, add, change, take};
use crate::groups::coordinator::{self, Found};
use crate::groups::members;

/// First version of FindCoordinator that can ask for several groups.
const SEVERAL_KEYS: i16 = 4;
/// First version of OffsetFetch that can ask for several groups.
const SEVERAL_GROUPS: i16 = 8;

impl Guarded for FindCoordinatorRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let version = check.version;
        let is_id = self.key_type == coordinator::TRANSACTIONAL_ID;
        let refused = |key: StrBytes| -> (StrBytes, Found) {
            match is_id {
                true => (
                    key,
                    Err((
                        Code::TransactionalIdAuthorizationFailed,
                        "the user may not see this transactional id",
                    )),
                ),
                false => (key, Err((Code::GroupAuthorizationFailed, "the user may not see this group"))),
            }
        };
        let mut may = |key: &str| if is_id { check.transactional_id(key) } else { check.group(key) };
        if version >= SEVERAL_KEYS {
            let keys = take(&mut self.coordinator_keys, |key| may(key));
            let answer = coordinator::response(keys.into_iter().map(refused).collect(), version);
            add!(FindCoordinator.coordinators, answer.coordinators)
        } else if may(&self.key) {
            Ok(None)
        } else {
            Err(coordinator::response(vec![refused(self.key.clone())], version).into())
        }
    }
}

impl Guarded for JoinGroupRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.group(&self.group_id) {
            return Ok(None);
        }
        Err(members::refused_join(GROUP, self.member_id.clone(), check.version).into())
    }
}

impl Guarded for SyncGroupRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.group(&self.group_id) {
            return Ok(None);
        }
        Err(SyncGroupResponse::default().with_error_code(GROUP).into())
    }
}

impl Guarded for HeartbeatRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.group(&self.group_id) {
            return Ok(None);
        }
        Err(HeartbeatResponse::default().with_error_code(GROUP).into())
    }
}

impl Guarded for LeaveGroupRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.group(&self.group_id) {
            return Ok(None);
        }
        Err(LeaveGroupResponse::default().with_error_code(GROUP).into())
    }
}

impl Guarded for ConsumerGroupHeartbeatRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let code = if !check.group(&self.group_id) {
            GROUP
        } else if !self.subscribed_topic_names.iter().flatten().all(|topic| check.reads(topic)) {
            TOPIC
        } else {
            return Ok(None);
        };
        Err(ConsumerGroupHeartbeatResponse::default().with_error_code(code).into())
    }
}

impl Guarded for ListGroupsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let sight = check.client.sight();
        change(move |answer| {
            if let ResponseKind::ListGroups(answer) = answer {
                answer.groups.retain(|group| sight.has(Resource::Group(&group.group_id)));
            }
        })
    }
}

impl Guarded for DescribeGroupsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.groups, |group| check.group(group));
        let one = |group: GroupId| DescribedGroup::default().with_group_id(group).with_error_code(GROUP);
        add!(DescribeGroups.groups, refused.into_iter().map(one).collect())
    }
}

impl Guarded for ConsumerGroupDescribeRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.group_ids, |group| check.group(group));
        let one =
            |group: GroupId| DescribedConsumerGroup::default().with_group_id(group).with_error_code(GROUP);
        add!(ConsumerGroupDescribe.groups, refused.into_iter().map(one).collect())
    }
}

impl Guarded for DeleteGroupsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.groups_names, |group| check.group(group));
        let one =
            |group: GroupId| DeletableGroupResult::default().with_group_id(group).with_error_code(GROUP);
        add!(DeleteGroups.results, refused.into_iter().map(one).collect())
    }
}

impl Guarded for OffsetCommitRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = |topic: &OffsetCommitRequestTopic, code: i16| {
            let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
            let answer = OffsetCommitResponsePartition::default().with_error_code(code);
            let partitions = indexes.map(|index| answer.clone().with_partition_index(index)).collect();
            OffsetCommitResponseTopic::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions)
        };
        if !check.group(&self.group_id) {
            let topics = self.topics.iter().map(|topic| refused(topic, GROUP)).collect();
            return Err(OffsetCommitResponse::default().with_topics(topics).into());
        }
        // Committed offsets can hold back the deletion of records, so only readers have some.
        let topics = take(&mut self.topics, |topic| check.reads(&topic.name));
        add!(OffsetCommit.topics, topics.iter().map(|topic| refused(topic, TOPIC)).collect())
    }
}

impl Guarded for OffsetDeleteRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if !check.group(&self.group_id) {
            return Err(OffsetDeleteResponse::default().with_error_code(GROUP).into());
        }
        let refused = take(&mut self.topics, |topic| check.sees(&topic.name));
        let topic = |topic: OffsetDeleteRequestTopic| {
            let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
            let answer = OffsetDeleteResponsePartition::default().with_error_code(TOPIC);
            let partitions = indexes.map(|index| answer.clone().with_partition_index(index)).collect();
            OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions)
        };
        add!(OffsetDelete.topics, refused.into_iter().map(topic).collect())
    }
}

impl Guarded for OffsetFetchRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.version >= SEVERAL_GROUPS { of_groups(self, check) } else { of_one_group(self, check) }
    }
}

fn of_one_group(request: &mut OffsetFetchRequest, check: &mut Check<'_>) -> Verdict {
    let refused = |topic: &OffsetFetchRequestTopic, code: i16| {
        let answer = OffsetFetchResponsePartition::default().with_error_code(code).with_committed_offset(-1);
        let indexes = topic.partition_indexes.iter();
        let partitions = indexes.map(|index| answer.clone().with_partition_index(*index)).collect();
        OffsetFetchResponseTopic::default().with_name(topic.name.clone()).with_partitions(partitions)
    };
    if !check.group(&request.group_id) {
        let topics = request.topics.iter().flatten().map(|topic| refused(topic, GROUP)).collect();
        let answer = OffsetFetchResponse::default().with_topics(topics);
        // Version 1 has no code for the whole answer.
        return Err(if check.version >= 2 { answer.with_error_code(GROUP) } else { answer }.into());
    }
    let unseen = request.topics.as_mut().map(|topics| take(topics, |topic| check.sees(&topic.name)));
    let unseen: Vec<_> = unseen.iter().flatten().map(|topic| refused(topic, TOPIC)).collect();
    let sight = check.client.sight();
    change(move |answer| {
        if let ResponseKind::OffsetFetch(answer) = answer {
            // A client that asks for all topics gets those that it may see.
            answer.topics.retain(|topic| sight.has(Resource::Topic(&topic.name)));
            answer.topics.extend(unseen);
        }
    })
}

fn of_groups(request: &mut OffsetFetchRequest, check: &mut Check<'_>) -> Verdict {
    let refused = take(&mut request.groups, |group| check.group(&group.group_id));
    let refused = refused.into_iter().map(|group| {
        OffsetFetchResponseGroup::default().with_group_id(group.group_id).with_error_code(GROUP)
    });
    let refused: Vec<_> = refused.collect();
    let unseen = |topic: &OffsetFetchRequestTopics| {
        let answer =
            OffsetFetchResponsePartitions::default().with_error_code(TOPIC).with_committed_offset(-1);
        let indexes = topic.partition_indexes.iter();
        let partitions = indexes.map(|index| answer.clone().with_partition_index(*index)).collect();
        OffsetFetchResponseTopics::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions)
    };
    // For each group that is left, in the order of the answer.
    let mut unseen_of: Vec<Vec<_>> = Vec::with_capacity(request.groups.len());
    for group in &mut request.groups {
        let topics = group.topics.as_mut().map(|topics| take(topics, |topic| check.sees(&topic.name)));
        unseen_of.push(topics.iter().flatten().map(unseen).collect());
    }
    let sight = check.client.sight();
    change(move |answer| {
        if let ResponseKind::OffsetFetch(answer) = answer {
            for (group, unseen) in answer.groups.iter_mut().zip(unseen_of) {
                group.topics.retain(|topic| topic.name.is_empty() || sight.has(Resource::Topic(&topic.name)));
                group.topics.extend(unseen);
            }
            answer.groups.extend(refused);
        }
    })
}
