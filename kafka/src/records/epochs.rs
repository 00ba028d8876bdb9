//! OffsetForLeaderEpoch: the end of the records of a leader's epoch. Clients find out with it whether records that
//! they have read are gone.

use futures::future::join_all;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use plimsoll_proto::batch::first_batch;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_spu::runtime::ListOffsetsJob;

use crate::broker::Broker;
use crate::offsets_view;
use crate::wire::codes;
use crate::wire::text::{signed, signed_long};

pub(crate) async fn answer(
    broker: &Broker,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.into_iter().map(|topic| async move {
        let partitions = topic.partitions.iter().map(|asked| one(broker, &topic.topic, asked));
        let partitions = join_all(partitions).await;
        OffsetForLeaderTopicResult::default().with_topic(topic.topic.clone()).with_partitions(partitions)
    });
    OffsetForLeaderEpochResponse::default().with_topics(join_all(topics).await)
}

async fn one(broker: &Broker, topic: &str, asked: &OffsetForLeaderPartition) -> EpochEndOffset {
    let answer = EpochEndOffset::default().with_partition(asked.partition);
    let (image, me) = (broker.image(), broker.me());
    let partition = match super::find_in_epoch(&image, me, topic, asked.partition, asked.current_leader_epoch)
    {
        Ok((partition, _)) => partition,
        Err(code) => return answer.with_error_code(code),
    };
    match find(broker, partition, asked.leader_epoch).await {
        Ok(Some((epoch, end))) => answer.with_leader_epoch(signed(epoch)).with_end_offset(signed_long(end)),
        Ok(None) => answer,
        Err(detail) => answer.with_error_code(codes::data(&detail, me)),
    }
}

/// Returns the latest epoch up to the given one that has records, and the end of its records.
async fn find(
    broker: &Broker,
    partition: PartitionId,
    epoch: i32,
) -> Result<Option<(u32, u64)>, ErrorDetail> {
    let Ok(wanted) = u32::try_from(epoch) else { return Ok(None) };
    if offsets_view::has(broker, partition) {
        return broker
            .offsets_view
            .look(broker, partition, |feed| Some((wanted, feed.end_of(LeaderEpoch(wanted))?)))
            .await;
    }
    let job = ListOffsetsJob { partition, any_replica: false, timestamp_ms: None };
    let ends = broker.node.list_offsets(job).await?;
    if wanted > ends.leader_epoch {
        return Ok(None);
    }
    if wanted == ends.leader_epoch {
        return Ok(Some((wanted, ends.high_watermark)));
    }
    // Epochs only grow along the log. So the search halves it until it finds the first batch of a later epoch.
    let (mut epoch, mut from, mut to) = (wanted, ends.log_start, ends.high_watermark);
    // Consumers of recent records must get their answer without the object store.
    let image = broker.image();
    let remote = plimsoll_proto::remote::log_of(&image, &partition);
    if let Some(remote) = remote.filter(|it| it.last_epoch <= wanted && from < it.end && it.end <= to) {
        (epoch, from) = (remote.last_epoch, remote.end);
    }
    let mut local_start =
        ends.remote.map(|remote| remote.local_start).filter(|start| from < *start && *start < to);
    while from < to {
        let middle = local_start.take().unwrap_or(from + (to - from) / 2);
        let Some((found, first, next)) = epoch_at(broker, partition, middle).await? else { break };
        if found > wanted {
            to = first.clamp(from, middle);
        } else {
            (epoch, from) = (found, next.max(middle + 1));
        }
    }
    Ok(Some((epoch, from.min(ends.high_watermark))))
}

/// Epoch, first offset and end of the batch with this offset, or of the next one if that batch is lost.
pub(super) async fn epoch_at(
    broker: &Broker,
    partition: PartitionId,
    offset: u64,
) -> Result<Option<(u32, u64, u64)>, ErrorDetail> {
    let Ok(offset) = Offset::new(offset) else { return Ok(None) };
    let batches = super::reading::batch_at(broker, partition, offset).await?;
    let header = first_batch(&batches).ok();
    Ok(header.map(|header| {
        let LeaderEpoch(epoch) = header.leader_epoch.unwrap_or_default();
        (epoch, header.base_offset.get(), header.end_offset().get())
    }))
}
