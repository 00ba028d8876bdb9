//! Gives the batches of a cleaned log the shapes that Apache Kafka sends.
//!
//! Our logs keep a batch without records in the place of removed ones. Kafka leaves their offsets out, and some clients panic at
//! such batches or stop advancing. So an answer has one only at the end of a log, where nothing else takes a reader to that end.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{BatchHeader, first_batch, iter_batches, last_record_up_to};
use plimsoll_proto::ids::Offset;
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_spu::runtime::{FetchFrom, FetchJob, Fetched};

use super::reading::fetch;
use crate::broker::Broker;

/// First version of Fetch whose clients can take an answer with only an empty batch. The reader of kafka-go, which sends version
/// 10, goes back to offset 1 after it.
pub(super) const EMPTY_BATCH: i16 = 11;
/// Most batches that are searched for the last record of a log.
const STEPS_BACK_MAX: usize = 4096;

/// Removes the batches without records from the result of `job`. If no other is left, goes on behind them.
pub(super) async fn only_records(
    broker: &Broker,
    job: FetchJob,
    mut fetched: Fetched,
    takes_empty_batch: bool,
) -> Result<Fetched, ErrorDetail> {
    while has_empty_batch(&fetched.batches) {
        let (mut records, mut last) = (BytesMut::new(), None);
        for (header, batch) in iter_batches(&fetched.batches).map_while(Result::ok) {
            match header.record_count {
                0 => last = Some((header, batch)),
                _ => records.extend_from_slice(&batch),
            }
        }
        let Some((header, empty)) = last.filter(|_| records.is_empty()) else {
            return Ok(Fetched { batches: broker.node.memory().answers.hold(records.freeze()), ..fetched });
        };
        let next = FetchJob { from: FetchFrom::Offset(fetched.next_offset), wait_max: Duration::ZERO, ..job };
        let behind = fetch(broker, next).await?;
        if behind.lacking_bytes > 0 {
            return Ok(behind);
        }
        if behind.batches.is_empty() {
            let instead = if takes_empty_batch { None } else { last_record(broker, job, &header).await };
            return Ok(Fetched { batches: instead.unwrap_or(empty), ..fetched });
        }
        fetched = behind;
    }
    Ok(fetched)
}

pub(super) fn has_empty_batch(mut rest: &[u8]) -> bool {
    while let Ok(header) = first_batch(rest) {
        if header.record_count == 0 {
            return true;
        }
        rest = &rest[header.size_bytes..];
    }
    false
}

/// The last record before the offset that the client asked for, in a batch that ends with `end`. The client skips that record,
/// and goes on behind the batch.
async fn last_record(broker: &Broker, job: FetchJob, end: &BatchHeader) -> Option<Bytes> {
    let FetchFrom::Offset(mut before) = job.from else { return None };
    for _ in 0..STEPS_BACK_MAX {
        let from = FetchFrom::Offset(Offset::new(before.get().checked_sub(1)?).ok()?);
        let one = FetchJob { from, bytes_max: 1, wait_max: Duration::ZERO, ..job };
        let batch = broker.node.peek(one).await.ok()?.batches;
        let header = first_batch(&batch).ok()?;
        if header.record_count > 0 && !header.control {
            let _content = broker.node.admit_content(&batch).await;
            return last_record_up_to(&batch, end).ok().map(Bytes::from);
        }
        before = header.base_offset;
    }
    None
}
