//! The records of a queue, and a worker's answers to them.

use std::time::Duration;

use plimsoll_proto::batch::{self, BatchError, Limits};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1;

use crate::ConsumedRecord;

/// A record that is locked for one [`Worker`](crate::Worker).
///
/// ```
/// fn is_retry(job: &plimsoll_client::Job) -> bool {
///     job.deliveries > 1
/// }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Job {
    /// The topic's id and the partition.
    pub partition: PartitionId,
    /// The record.
    pub record: ConsumedRecord,
    /// 1 for the first delivery.
    pub deliveries: u32,
    /// After this time without an answer, another worker gets the record.
    pub lock: Duration,
}

/// A worker's answer to a [`Job`].
///
/// ```
/// use plimsoll_client::Verdict;
///
/// let verdict = if "12".parse::<u32>().is_ok() { Verdict::Accept } else { Verdict::Reject };
/// assert_eq!(verdict, Verdict::Accept);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The record is done.
    Accept,
    /// The record is delivered again, up to the limit of the group.
    Release,
    /// The record is not delivered again. It becomes a dead letter, if the group has a topic for them.
    Reject,
    /// The worker needs more time. Its lock begins anew.
    Renew,
}

impl Verdict {
    pub(super) fn to_wire(self) -> v1::Settlement {
        match self {
            Self::Accept => v1::Settlement::Accept,
            Self::Release => v1::Settlement::Release,
            Self::Reject => v1::Settlement::Reject,
            Self::Renew => v1::Settlement::Renew,
        }
    }
}

pub(super) fn decode(
    partition: PartitionId,
    locked: &v1::LockedRecords,
    lock: Duration,
) -> Result<Vec<Job>, BatchError> {
    let mut jobs = Vec::new();
    for found in batch::iter_batches(&locked.batches) {
        let bytes = found?.1;
        let leader_epoch = batch::verify(&bytes, &Limits::REPLICA)?.leader_epoch.unwrap_or_default();
        for record in batch::records(&bytes, &Limits::REPLICA)? {
            let batch::Record { offset, timestamp_ms, key, value, headers } = record?;
            let next = locked.ranges.get(locked.ranges.partition_point(|range| range.to <= offset.get()));
            let Some(range) = next.filter(|range| range.from <= offset.get()) else { continue };
            let headers = headers.into_iter().map(|header| (header.key, header.value)).collect();
            let record = ConsumedRecord {
                partition: partition.index,
                offset,
                key,
                value,
                headers,
                timestamp_ms,
                leader_epoch,
            };
            jobs.push(Job { partition, record, deliveries: range.deliveries, lock });
        }
    }
    Ok(jobs)
}
