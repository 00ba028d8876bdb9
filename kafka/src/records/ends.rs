//! ListOffsets: the first offset, the end, or the first record after a time.

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ApiKey, ListOffsetsRequest, ListOffsetsResponse};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_spu::runtime::ListOffsetsJob;

use super::{READ_COMMITTED, epochs, times};
use crate::broker::Broker;
use crate::offsets_view::{self, Feed};
use crate::wire::codes;
use crate::wire::text::{signed, signed_long};

/// Times with a meaning of their own.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const LARGEST_TIME: i64 = -3;
/// The first offset on the disk of the leader, and the last one in the object store.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// The first offset that waits for its upload.
const EARLIEST_PENDING: i64 = -6;

/// True if this version of the request knows the time.
fn is_known(timestamp: i64, version: i16) -> bool {
    match timestamp {
        EARLIEST.. => true,
        LARGEST_TIME => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING => version >= 11,
        _ => false,
    }
}

/// An offset with the time and epoch of its record, -1 where they are not known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) leader_epoch: i32,
}

const NOTHING: Found = Found { offset: -1, timestamp: -1, leader_epoch: -1 };

pub(crate) async fn answer(
    broker: &Broker,
    request: ListOffsetsRequest,
    version: i16,
) -> ListOffsetsResponse {
    let read_committed = request.isolation_level == READ_COMMITTED;
    let topics = request.topics.into_iter().map(|topic| async move {
        let partitions =
            topic.partitions.iter().map(|asked| one(broker, &topic.name, asked, read_committed, version));
        let partitions = join_all(partitions).await;
        ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions)
    });
    ListOffsetsResponse::default().with_topics(join_all(topics).await)
}

async fn one(
    broker: &Broker,
    topic: &str,
    asked: &ListOffsetsPartition,
    read_committed: bool,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (index, me) = (asked.partition_index, broker.me());
    let image = broker.image();
    let found = match super::find_in_epoch(&image, me, topic, index, asked.current_leader_epoch) {
        Ok(_) if !is_known(asked.timestamp, version) => Err(Code::UnsupportedVersion.code()),
        Ok((partition, _)) => find(broker, partition, asked.timestamp, read_committed)
            .await
            .map_err(|detail| codes::data(&detail, me)),
        Err(code) => Err(code),
    };
    response(index, found, version)
}

/// The answer for one partition; an error is the code for the client.
pub(crate) fn response(index: i32, found: Result<Found, i16>, version: i16) -> ListOffsetsPartitionResponse {
    let answer = ListOffsetsPartitionResponse::default().with_partition_index(index);
    match found {
        Ok(found) => {
            let answer = answer.with_offset(found.offset).with_timestamp(found.timestamp);
            if version >= 4 { answer.with_leader_epoch(found.leader_epoch) } else { answer }
        }
        Err(code) => answer
            .with_error_code(codes::for_version(ApiKey::ListOffsets, version, code))
            .with_offset(-1)
            .with_timestamp(-1),
    }
}

async fn find(
    broker: &Broker,
    partition: PartitionId,
    timestamp: i64,
    read_committed: bool,
) -> Result<Found, ErrorDetail> {
    if offsets_view::has(broker, partition) {
        return broker.offsets_view.look(broker, partition, |feed| find_in_view(feed, timestamp)).await;
    }
    let time = (timestamp >= 0).then_some(timestamp);
    let job = ListOffsetsJob { partition, any_replica: false, timestamp_ms: time };
    let (ends, latest) = match read_committed {
        true => broker.node.transactions().stable_offsets(job).await?,
        false => broker.node.list_offsets(job).await.map(|ends| (ends, ends.high_watermark))?,
    };
    let found = match timestamp {
        LATEST => Some((latest, -1)),
        EARLIEST => Some((ends.log_start, -1)),
        EARLIEST_LOCAL => Some((ends.remote.map_or(0, |remote| remote.local_start).max(ends.log_start), -1)),
        LATEST_TIERED => {
            ends.remote.filter(|remote| remote.end > ends.log_start).map(|remote| (remote.end - 1, -1))
        }
        EARLIEST_PENDING => ends.remote.map(|remote| (remote.end.max(ends.log_start), -1)),
        LARGEST_TIME => {
            times::newest(broker, partition).await?.filter(|(offset, _)| !read_committed || *offset < latest)
        }
        _ => match ends.offset_at_timestamp {
            Some(offset) => Some((offset, times::of_record(broker, partition, offset).await?)),
            None => None,
        },
    };
    let Some((offset, timestamp)) = found else {
        return Ok(NOTHING);
    };
    // The offset is the answer, even if its batch can't be read now.
    let of_record = match offset < ends.high_watermark {
        true => epochs::epoch_at(broker, partition, offset).await.ok().flatten(),
        false => None,
    };
    let leader_epoch = signed(of_record.map_or(ends.leader_epoch, |(epoch, ..)| epoch));
    Ok(Found { offset: signed_long(offset), timestamp, leader_epoch })
}

fn find_in_view(feed: &Feed, timestamp: i64) -> Found {
    let found = match timestamp {
        LATEST => Some((feed.offsets().end, -1)),
        EARLIEST | EARLIEST_LOCAL => Some((feed.offsets().start, -1)),
        LARGEST_TIME => feed.times().max_by_key(|(_, time)| *time),
        0.. => feed.times().find(|(_, time)| *time >= timestamp),
        _ => None,
    };
    let leader_epoch = signed(feed.epoch().0);
    found.map_or(NOTHING, |(offset, timestamp)| Found {
        offset: signed_long(offset),
        timestamp,
        leader_epoch,
    })
}
