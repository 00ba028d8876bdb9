//! A folder for a test, volumes and batches.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, ProducerSequence, Sequence};
use plimsoll_proto::ids::{
    ClusterId, LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, SpuId, TopicId, VolumeId,
};
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::space::MarkSettings;
use plimsoll_storage::space::marks::Mark;
use plimsoll_storage::volume::{Driver, VolumeSettings};

use super::rig::Rig;

pub(crate) const WALL_MS: u64 = 1_700_000_000_000;
pub(crate) const EPOCH: LeaderEpoch = LeaderEpoch(1);
pub(crate) const NOW: Duration = Duration::from_secs(1000);
/// Size of a batch of [`Batches`].
pub(crate) const BATCH_BYTES: usize = 64 << 10;
/// Number of records in such a batch.
pub(crate) const BATCH_RECORDS: u32 = 64;

/// A folder of its own, removed when dropped.
pub(crate) struct Lab {
    path: PathBuf,
    /// The filesystem below it, if it was made for this folder.
    rig: Option<Rig>,
}

impl Lab {
    fn within(top: &Path) -> Self {
        let path = top.join(format!("plimsoll-volumes.{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("the folder can be made");
        Self { path, rig: None }
    }

    /// Creates a folder in memory if it can, so that thousands of syncs take no time.
    pub(crate) fn in_memory() -> Self {
        const ROOM: u64 = 1 << 30;
        let shared = Path::new("/dev/shm");
        let room = rustix::fs::statvfs(shared).map_or(0, |found| found.f_bavail * found.f_frsize);
        if room >= ROOM && is_tmpfs(shared) {
            return Self::within(shared);
        }
        match Rig::image(2048, &["mkfs.ext4", "-qF"], "loop") {
            Ok(rig) => {
                let mut lab = Self::within(&rig.path());
                lab.rig = Some(rig);
                lab
            }
            Err(_) => Self::within(&std::env::temp_dir()),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if self.rig.is_some() {
            // The whole filesystem is removed.
            return;
        }
        // Best effort: a leftover lies in a folder for temporary files.
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

/// The magic number is from linux/magic.h.
fn is_tmpfs(path: &Path) -> bool {
    matches!(rustix::fs::statfs(path).map(|found| found.f_type), Ok(0x0102_1994))
}

/// Opens a volume whose levels do not disturb the test, even on a full machine.
pub(crate) fn open(dir: &Path) -> Driver {
    let disk: SharedDisk = Arc::new(RealDisk::open(dir).expect("the folder of the volume opens"));
    let mark = |percent, mib: u64| Mark { percent, bytes_max: mib << 20 };
    let mut settings = VolumeSettings::new(ClusterId([1; 16]), SpuId(1), VolumeId([2; 16]));
    settings.reserve_bytes = Some(2 << 20);
    settings.marks = MarkSettings {
        reclaim: mark(3, 300),
        throttle: mark(2, 200),
        read_only: mark(1, 100),
        exit: mark(1, 100),
        ..MarkSettings::default()
    };
    let (volume, report) = Driver::open(disk, settings, NOW, WALL_MS).expect("the volume opens");
    assert!(report.failed.is_empty() && report.damaged.is_empty(), "{report:?}");
    volume
}

pub(crate) fn partition(index: u32) -> PartitionId {
    PartitionId { topic_id: TopicId([7; 16]), index }
}

/// Consecutive batches of one idempotent producer.
pub(crate) struct Batches {
    sequence: u32,
    values: Vec<Vec<u8>>,
    idempotent: bool,
}

impl Batches {
    /// Batches of exactly [`BATCH_BYTES`]: [`BATCH_RECORDS`] records of 1 KiB each, including their overhead.
    pub(crate) fn of_64_kib() -> Self {
        let count = usize::try_from(BATCH_RECORDS).expect("few");
        let mut batches = Self { sequence: 0, values: vec![vec![b'v'; 1000]; count], idempotent: true };
        let short = |batches: &Self| BATCH_BYTES - batches.build(0).len();
        while short(&batches) >= count {
            batches.values.iter_mut().for_each(|value| value.push(b'v'));
        }
        let rest = short(&batches);
        batches.values.iter_mut().take(rest).for_each(|value| value.push(b'v'));
        assert_eq!(batches.build(0).len(), BATCH_BYTES);
        batches
    }

    /// Batches with one record of this many bytes.
    pub(crate) fn of_one_record(bytes: usize) -> Self {
        Self { sequence: 0, values: vec![vec![b'v'; bytes]], idempotent: true }
    }

    /// Batches without a producer, so that the same batch can be appended repeatedly.
    pub(crate) fn anonymous(self) -> Self {
        Self { idempotent: false, ..self }
    }

    pub(crate) fn next(&mut self) -> BytesMut {
        let batch = self.build(self.sequence);
        self.sequence += u32::try_from(self.values.len()).expect("few");
        batch
    }

    pub(crate) fn take(&mut self, count: usize) -> Vec<BytesMut> {
        (0..count).map(|_| self.next()).collect()
    }

    fn build(&self, sequence: u32) -> BytesMut {
        let mut builder = BatchBuilder::with_capacity(Compression::None, BATCH_BYTES);
        for value in &self.values {
            let timestamp_ms = i64::try_from(WALL_MS).expect("small") + i64::from(sequence);
            let record = NewRecord { value: Some(value), timestamp_ms, ..NewRecord::default() };
            builder.push(&record).expect("a small record");
        }
        builder.set_producer(self.idempotent.then(|| ProducerSequence {
            id: ProducerId(1),
            epoch: ProducerEpoch(0),
            base: Sequence::ZERO.advance(sequence),
        }));
        builder.build().expect("a batch")
    }
}

pub(crate) fn wide(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("usize is at most 64 bits")
}
