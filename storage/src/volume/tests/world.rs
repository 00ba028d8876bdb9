//! A volume on a memory disk, and the records that it has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{
    BatchBuilder, Compression, Limits, NewRecord, ProducerSequence, Sequence, iter_batches, records,
};
use plimsoll_proto::ids::{
    ClusterId, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, SpuId, TopicId, VolumeId,
};

use super::transactions;
use crate::fs::SharedDisk;
use crate::log::{AppendError, Appended, LogSettings, ReadError};
use crate::volume::{Driver, JobOrder, OpenReport, VolumeSettings};

pub(super) const WALL_MS: u64 = 1_700_000_000_000;

pub(super) fn partition(index: u32) -> PartitionId {
    PartitionId { topic_id: TopicId([7; 16]), index }
}

pub(super) fn offset(n: u64) -> Offset {
    Offset::new(n).unwrap()
}

pub(super) fn settings() -> VolumeSettings {
    VolumeSettings::new(ClusterId([1; 16]), SpuId(3), VolumeId([2; 16]))
}

pub(super) fn open(disk: SharedDisk, now: Duration) -> (Driver, OpenReport) {
    Driver::open(disk, settings(), now, WALL_MS).unwrap()
}

/// One batch of one record per value.
pub(super) fn batch(values: &[&[u8]], producer: Option<(i64, i16, i32)>) -> BytesMut {
    let mut builder = BatchBuilder::new(Compression::None);
    for (i, value) in values.iter().enumerate() {
        let timestamp_ms = i64::try_from(i).unwrap() + 1000;
        builder.push(&NewRecord { value: Some(value), timestamp_ms, ..NewRecord::default() }).unwrap();
    }
    builder.set_producer(producer.map(|(id, epoch, base)| ProducerSequence {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
        base: Sequence::from_i32(base).unwrap(),
    }));
    builder.build().unwrap()
}

/// All records from the log start to `limit` or to the log end.
pub(super) fn read_all(
    volume: &mut Driver,
    partition: &PartitionId,
    limit: Option<Offset>,
) -> Vec<(u64, Bytes)> {
    let view = volume.log(partition).unwrap();
    let limit = limit.unwrap_or(view.log_end);
    let mut from = view.log_start;
    let mut all = Vec::new();
    while from < limit {
        let bytes = volume.read(partition, from, limit, 64 * 1024).unwrap();
        assert!(!bytes.is_empty(), "a read below the limit gives something at {from}");
        for item in iter_batches(&bytes) {
            let (header, bytes) = item.unwrap();
            for record in records(&bytes, &Limits::REPLICA).unwrap() {
                let record = record.unwrap();
                if record.offset >= from {
                    all.push((record.offset.get(), record.value.unwrap()));
                }
            }
            from = header.end_offset();
        }
    }
    all
}

/// Requests to a volume and their results.
#[derive(Clone, Debug, Default)]
pub(super) struct Promises {
    /// All acknowledged values, by partition and offset.
    pub(super) acked: BTreeMap<PartitionId, BTreeMap<u64, Vec<u8>>>,
    /// Refused values. They must never be readable.
    pub(super) refused: BTreeSet<Vec<u8>>,
    /// True if partition 0 may have transactions.
    has_transactions: bool,
    next: u64,
}

impl Promises {
    /// Returns a new value of `bytes` that was never used before.
    pub(super) fn value(&mut self, bytes: usize) -> Vec<u8> {
        self.next += 1;
        let mut value = format!("value-{:08}-", self.next).into_bytes();
        value.resize(bytes.max(value.len()), b'x');
        value
    }

    /// Appends one record and notes the result.
    pub(super) fn produce(
        &mut self,
        volume: &mut Driver,
        partition: &PartitionId,
        bytes: usize,
        now: Duration,
    ) -> Result<Appended, AppendError> {
        let value = self.value(bytes);
        let result = volume.append_as_leader(partition, batch(&[&value], None), LeaderEpoch(1), now, WALL_MS);
        match &result {
            Ok(appended) => {
                self.acked.entry(*partition).or_default().insert(appended.base_offset.get(), value);
            }
            Err(AppendError::VolumeFailed { written: true, .. }) => {}
            Err(_) => {
                self.refused.insert(value);
            }
        }
        result
    }

    /// Appends one record to the transaction of a producer in partition 0, and notes the result.
    pub(super) fn send(&mut self, volume: &mut Driver, id: i64, bytes: usize) {
        self.has_transactions = true;
        let value = self.value(bytes);
        match transactions::send(volume, id, &value) {
            Ok(at) => drop(self.acked.entry(partition(0)).or_default().insert(at.base_offset.get(), value)),
            Err(AppendError::VolumeFailed { written: true, .. }) => {}
            Err(_) => drop(self.refused.insert(value)),
        }
    }

    pub(super) fn cut(&mut self, partition: &PartitionId, to: u64) {
        if let Some(acked) = self.acked.get_mut(partition) {
            for (_, value) in acked.split_off(&to) {
                self.refused.insert(value);
            }
        }
    }

    /// Forgets the records from `to` on: they may be gone.
    pub(super) fn forget(&mut self, partition: &PartitionId, to: u64) {
        if let Some(acked) = self.acked.get_mut(partition) {
            acked.split_off(&to);
        }
    }

    /// Checks that all acknowledged records from the log start on can be read, that no refused one can, and
    /// that the offsets are consistent.
    pub(super) fn check(&self, volume: &mut Driver, what: &str) {
        if self.has_transactions {
            transactions::check(volume, what);
        }
        for partition in volume.partitions() {
            let view = volume.log(&partition).unwrap();
            assert!(view.log_start <= view.high_watermark && view.high_watermark <= view.log_end, "{what}");
            assert!(view.durable_end <= view.log_end, "{what}");
            let found: BTreeMap<u64, Bytes> = read_all(volume, &partition, None).into_iter().collect();
            let start = view.log_start.get();
            for (at, value) in &found {
                assert!(!self.refused.contains(&value[..]), "{what}: refused value at {at} of {partition}");
            }
            if let Some(acked) = self.acked.get(&partition) {
                for (at, value) in acked.range(start..) {
                    assert_eq!(
                        found.get(at).map(|v| &v[..]),
                        Some(&value[..]),
                        "{what}: offset {at} of {partition}"
                    );
                }
            }
            let expected: Vec<u64> = (start..view.log_end.get()).collect();
            let offsets: Vec<u64> = found.keys().copied().collect();
            assert_eq!(offsets, expected, "{what}: offsets are without gap");
        }
    }
}

/// Segments so small that a few kilobytes fill them.
pub(super) fn small_segments() -> LogSettings {
    LogSettings { segment_bytes_max: 64 * 1024, retention_age_max: None, ..LogSettings::default() }
}

pub(super) fn shared(disk: &crate::fs::memory::MemoryDisk) -> SharedDisk {
    Arc::new(disk.clone())
}

pub(super) fn trimmed(result: Result<Bytes, ReadError>) -> Option<Offset> {
    match result {
        Err(ReadError::OffsetTrimmed { log_start, .. }) => Some(log_start),
        _ => None,
    }
}

/// True if `scripts/prove` asked for all repetitions.
pub(super) fn in_full() -> bool {
    std::env::var_os("PLIMSOLL_PROVE_FULL").is_some()
}

/// The orders of jobs that a proof tries. The quick run tries only every `step`th call of the later ones. With `ByOwner` the
/// calls do their own work, as in a server whose volume is full.
pub(super) fn orders() -> [(JobOrder, usize); 4] {
    let step = if in_full() { 1 } else { 7 };
    [
        (JobOrder::AtOnce, 1),
        (JobOrder::Late, step),
        (JobOrder::Seeded(seed().unwrap_or(42)), step),
        (JobOrder::ByOwner, step),
    ]
}

/// The seed to replay, if there is one.
pub(super) fn seed() -> Option<u64> {
    std::env::var("PLIMSOLL_SEED").ok()?.parse().ok()
}
