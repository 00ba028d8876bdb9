//! Times of single records. Only these requests look into a batch.

use plimsoll_proto::batch::{Limits, iter_batches, records};
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_spu::runtime::ListOffsetsJob;

use crate::broker::Broker;

/// Returns the time of a record in milliseconds since 1970, or -1 if the record is gone.
pub(super) async fn of_record(
    broker: &Broker,
    partition: PartitionId,
    offset: u64,
) -> Result<i64, ErrorDetail> {
    let Ok(offset) = Offset::new(offset) else { return Ok(-1) };
    let batches = super::reading::batch_at(broker, partition, offset).await?;
    let _content = broker.node.admit_content(&batches).await;
    let batch = iter_batches(&batches).find_map(Result::ok).map(|(_, batch)| batch);
    let all = batch.and_then(|batch| records(&batch, &Limits::default()).ok());
    let found =
        all.and_then(|mut all| all.find_map(|record| record.ok().filter(|record| record.offset == offset)));
    Ok(found.map_or(-1, |record| record.timestamp_ms))
}

/// Returns the first record with the largest time, as offset and time. `None` if the partition is empty.
pub(super) async fn newest(
    broker: &Broker,
    partition: PartitionId,
) -> Result<Option<(u64, i64)>, ErrorDetail> {
    let (mut known, mut beyond) = (None, i64::MAX);
    loop {
        // Halves the range each time: about sixty searches in the index by time.
        let from = known.map_or(0, |(_, time): (u64, i64)| time);
        let middle = from + (beyond - from) / 2;
        let time = if known.is_none() { 0 } else { middle };
        if known.is_some() && middle == from {
            return Ok(known);
        }
        let job = ListOffsetsJob { partition, any_replica: false, timestamp_ms: Some(time) };
        match broker.node.list_offsets(job).await?.offset_at_timestamp {
            Some(offset) => known = Some((offset, of_record(broker, partition, offset).await?.max(time))),
            None if known.is_none() => return Ok(None),
            None => beyond = middle,
        }
    }
}
