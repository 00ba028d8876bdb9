//! Permissions for share groups. A session remembers its topics, so the answers themselves refuse topics. Here they are only counted.

use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup as OffsetsOfGroup;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{self as m, GroupId, ResponseKind};
use plimsoll_proto::ids::TopicId;

use super::{Check, GROUP, Guarded, TOPIC, Verdict, add, take};

fn unless_allowed(
    check: &mut Check<'_>,
    group: Option<&GroupId>,
    refusal: impl Into<ResponseKind>,
) -> Verdict {
    if check.group(group.map_or("", |group| group.as_str())) { Ok(None) } else { Err(refusal.into()) }
}

impl Guarded for m::ShareGroupHeartbeatRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refusal = |code| m::ShareGroupHeartbeatResponse::default().with_error_code(code);
        unless_allowed(check, Some(&self.group_id), refusal(GROUP))?;
        if self.subscribed_topic_names.iter().flatten().all(|topic| check.reads(topic)) {
            Ok(None)
        } else {
            Err(refusal(TOPIC).into())
        }
    }
}

impl Guarded for m::ShareGroupDescribeRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.group_ids, |group| check.group(group));
        let one = |group| DescribedGroup::default().with_group_id(group).with_error_code(GROUP);
        add!(ShareGroupDescribe.groups, refused.into_iter().map(one).collect())
    }
}

impl Guarded for m::ShareFetchRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let image = check.view.image.clone();
        for topic in self.topics.iter().filter_map(|it| image.topics.get(&TopicId(*it.topic_id.as_bytes()))) {
            check.reads(&topic.name);
        }
        unless_allowed(check, self.group_id.as_ref(), m::ShareFetchResponse::default().with_error_code(GROUP))
    }
}

impl Guarded for m::ShareAcknowledgeRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        unless_allowed(
            check,
            self.group_id.as_ref(),
            m::ShareAcknowledgeResponse::default().with_error_code(GROUP),
        )
    }
}

impl Guarded for m::DescribeShareGroupOffsetsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.groups, |group| check.group(&group.group_id));
        let one = |group| OffsetsOfGroup::default().with_group_id(group).with_error_code(GROUP);
        add!(DescribeShareGroupOffsets.groups, refused.into_iter().map(|it| one(it.group_id)).collect())
    }
}

impl Guarded for m::AlterShareGroupOffsetsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        for topic in &self.topics {
            check.reads(&topic.topic_name);
        }
        unless_allowed(
            check,
            Some(&self.group_id),
            m::AlterShareGroupOffsetsResponse::default().with_error_code(GROUP),
        )
    }
}

impl Guarded for m::DeleteShareGroupOffsetsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        for topic in &self.topics {
            check.reads(&topic.topic_name);
        }
        unless_allowed(
            check,
            Some(&self.group_id),
            m::DeleteShareGroupOffsetsResponse::default().with_error_code(GROUP),
        )
    }
}
