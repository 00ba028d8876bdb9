//! DeleteRecords: deletes the records before an offset, for good.

use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_records_request::DeleteRecordsPartition;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use plimsoll_proto::action::Action;
use plimsoll_proto::ids::Offset;
use plimsoll_proto::v1::Outcome;

use crate::admin::settings::is_compacted;
use crate::broker::Broker;
use crate::wire::codes;
use crate::wire::text::signed_long;

/// Stands for the end of the committed records.
const ALL: i64 = -1;
/// Longest time that a client may give.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn answer(broker: &Broker, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)).min(TIMEOUT_MAX);
    let topics = request.topics.into_iter().map(|topic| async move {
        let partitions = topic.partitions.iter().map(|asked| one(broker, &topic.name, asked, timeout));
        let partitions = join_all(partitions).await;
        DeleteRecordsTopicResult::default().with_name(topic.name.clone()).with_partitions(partitions)
    });
    DeleteRecordsResponse::default().with_topics(join_all(topics).await)
}

async fn one(
    broker: &Broker,
    topic: &str,
    asked: &DeleteRecordsPartition,
    timeout: Duration,
) -> DeleteRecordsPartitionResult {
    let answer = DeleteRecordsPartitionResult::default().with_partition_index(asked.partition_index);
    match delete(broker, topic, asked, timeout).await {
        Ok(log_start) => answer.with_low_watermark(signed_long(log_start.get())),
        Err(code) => answer.with_error_code(code).with_low_watermark(-1),
    }
}

/// Returns the new start of the log. An error is the code for the client.
async fn delete(
    broker: &Broker,
    topic: &str,
    asked: &DeleteRecordsPartition,
    timeout: Duration,
) -> Result<Offset, i16> {
    let image = broker.image();
    let (partition, info, _) = super::find(&image, topic, asked.partition_index)
        .map_err(|detail| codes::data(&detail, broker.me()))?;
    if info.config.as_ref().is_some_and(is_compacted) || info.is_mirrored() {
        return Err(Code::PolicyViolation.code());
    }
    let to = match asked.offset {
        ALL => None,
        offset => {
            let offset = u64::try_from(offset).ok().and_then(|offset| Offset::new(offset).ok());
            Some(offset.ok_or(Code::OffsetOutOfRange.code())?)
        }
    };
    let deleted = broker.node.delete_records(partition, to, timeout).await;
    let what = match &deleted {
        Ok(start) => Some(format!("before offset {start}")),
        Err(detail) if detail.outcome() == Outcome::NotWritten => None,
        Err(_) => Some(format!("asked for offset {}; the outcome is unknown", asked.offset)),
    };
    if let Some(what) = what {
        let event = Action::RecordsDeleted.in_partition(partition, what);
        broker.node.actions().note_routine(&crate::actor::current(), event, broker.host.clock.now());
    }
    // A deletion can be repeated, so an unknown outcome needs none of the special codes that a producer gets.
    deleted.map_err(|mut detail| {
        detail.set_outcome(Outcome::NotWritten);
        super::fetch::code(&detail, broker.me())
    })
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::delete_records_request::DeleteRecordsTopic;
    use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    use kafka_protocol::messages::{ApiKey, ListOffsetsRequest, ResponseKind};

    use super::*;
    use crate::testing::{TOPIC, TestBroker, Wire};
    use crate::tests::sample;
    use crate::wire::text;

    /// Code and new start of the log.
    async fn delete(wire: &mut Wire, name: &str, offset: i64) -> (i16, i64) {
        let partition = DeleteRecordsPartition::default().with_offset(offset);
        let topic =
            DeleteRecordsTopic::default().with_name(text::topic(name)).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_timeout_ms(5000).with_topics(vec![topic]);
        match wire.ask(ApiKey::DeleteRecords, 2, &request.into()).await {
            ResponseKind::DeleteRecords(answer) => {
                let one = &answer.topics[0].partitions[0];
                (one.error_code, one.low_watermark)
            }
            other => panic!("{other:?}"),
        }
    }

    async fn earliest(wire: &mut Wire) -> i64 {
        let partition = ListOffsetsPartition::default().with_timestamp(-2);
        let topic =
            ListOffsetsTopic::default().with_name(text::topic(TOPIC)).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_topics(vec![topic]);
        match wire.ask(ApiKey::ListOffsets, 7, &request.into()).await {
            ResponseKind::ListOffsets(answer) => answer.topics[0].partitions[0].offset,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn records_before_the_offset_are_gone_for_good() {
        let broker = TestBroker::start().await;
        let mut wire = broker.connect();
        for _ in 0..3 {
            wire.ask(ApiKey::Produce, 9, &sample(ApiKey::Produce, 9).expect("a request")).await;
        }
        for (offset, expected) in [(2, (0, 2)), (1, (0, 2)), (4, (1, -1)), (-2, (1, -1))] {
            assert_eq!(delete(&mut wire, TOPIC, offset).await, expected, "{offset}");
        }
        assert_eq!(delete(&mut wire, "missing", 0).await, (3, -1));
        assert_eq!(delete(&mut wire, "__offsets", 0).await, (3, -1), "the system's own topic");
        assert_eq!(earliest(&mut wire).await, 2);

        let broker = broker.restart().await;
        let mut wire = broker.connect();
        assert_eq!(earliest(&mut wire).await, 2);
        assert_eq!(delete(&mut wire, TOPIC, ALL).await, (0, 3));
        assert_eq!(earliest(&mut wire).await, 3);
    }
}
