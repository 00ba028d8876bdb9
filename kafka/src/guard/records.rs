//! Permissions for records: Produce, Fetch, DeleteRecords and the offsets of partitions.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_records_request::DeleteRecordsTopic;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use kafka_protocol::messages::list_offsets_request::ListOffsetsTopic;
use kafka_protocol::messages::list_offsets_response::ListOffsetsTopicResponse;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderTopic;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DescribeProducersRequest, FetchRequest, ListOffsetsRequest,
    OffsetForLeaderEpochRequest, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::access::Resource;

use super::{CLUSTER, Check, Guarded, TOPIC, Verdict, add, take};
use crate::records::session::{NEW_SESSION, WITHOUT_SESSION};
use crate::records::{READ_COMMITTED, ends, fetch, open};
use crate::wire::{Produce, Records, TopicRef};

impl Guarded for Produce {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let may_use = |id: &StrBytes| check.client.may(check.operation, Resource::TransactionalId(id));
        let is_allowed = self.transactional_id.as_ref().is_none_or(may_use);
        let code = if is_allowed { TOPIC } else { Code::TransactionalIdAuthorizationFailed.code() };
        let refused = take(&mut self.topics, |(topic, _)| is_allowed && check.topic(&topic.name));
        let partition = |records: &Records| {
            let answer = PartitionProduceResponse::default().with_index(records.partition);
            answer.with_error_code(code).with_base_offset(-1)
        };
        let topic = |(topic, all): (TopicRef, Vec<Records>)| {
            let partitions = all.iter().map(partition).collect();
            TopicProduceResponse::default()
                .with_name(topic.name)
                .with_topic_id(topic.id)
                .with_partition_responses(partitions)
        };
        add!(Produce.responses, refused.into_iter().map(topic).collect())
    }
}

impl Guarded for FetchRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.topics, |topic| check.topic(&topic.topic));
        if refused.is_empty() {
            return Ok(None);
        }
        // As with every other error of a partition, the client learns of it at once.
        self.max_wait_ms = 0;
        // A session would lack these topics, and so would not repeat the error. No session has the id 0.
        match self.session_epoch {
            NEW_SESSION | WITHOUT_SESSION => self.session_epoch = WITHOUT_SESSION,
            _ => self.session_id = 0,
        }
        let topics = refused.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| (asked.partition, Err(TOPIC)));
            let partitions = partitions.collect();
            (TopicRef::new(&topic.topic, topic.topic_id), partitions)
        });
        let committed_only = self.isolation_level == READ_COMMITTED;
        let refused = fetch::response(topics.collect(), committed_only, check.version);
        add!(Fetch.responses, refused.responses)
    }
}

impl Guarded for ListOffsetsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.topics, |topic| check.topic(&topic.name));
        let topic = |topic: ListOffsetsTopic| {
            let indexes = topic.partitions.iter().map(|asked| asked.partition_index);
            let partitions = indexes.map(|index| ends::response(index, Err(TOPIC), check.version)).collect();
            ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions)
        };
        add!(ListOffsets.topics, refused.into_iter().map(topic).collect())
    }
}

impl Guarded for OffsetForLeaderEpochRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.topics, |topic| check.topic(&topic.topic));
        let topic = |topic: OffsetForLeaderTopic| {
            let indexes = topic.partitions.iter().map(|asked| asked.partition);
            let partition = |index| EpochEndOffset::default().with_partition(index).with_error_code(TOPIC);
            let partitions = indexes.map(partition).collect();
            OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
        };
        add!(OffsetForLeaderEpoch.topics, refused.into_iter().map(topic).collect())
    }
}

impl Guarded for DeleteRecordsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.topics, |topic| check.topic(&topic.name));
        let partition = |index| {
            let answer = DeleteRecordsPartitionResult::default().with_partition_index(index);
            answer.with_error_code(TOPIC).with_low_watermark(-1)
        };
        let topic = |topic: DeleteRecordsTopic| {
            let indexes = topic.partitions.iter().map(|asked| asked.partition_index);
            let partitions = indexes.map(partition).collect();
            DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions)
        };
        add!(DeleteRecords.topics, refused.into_iter().map(topic).collect())
    }
}

impl Guarded for DescribeProducersRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.topics, |topic| check.topic(&topic.name));
        let partition =
            |index| PartitionResponse::default().with_partition_index(index).with_error_code(TOPIC);
        let topic = |topic: TopicRequest| {
            let partitions = topic.partition_indexes.into_iter().map(partition).collect();
            TopicResponse::default().with_name(topic.name).with_partitions(partitions)
        };
        add!(DescribeProducers.topics, refused.into_iter().map(topic).collect())
    }
}

impl Guarded for WriteTxnMarkersRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = if check.cluster() { Vec::new() } else { std::mem::take(&mut self.markers) };
        let refused = refused.iter().map(|marker| open::result(marker, std::iter::repeat(CLUSTER)));
        add!(WriteTxnMarkers.markers, refused.collect())
    }
}
