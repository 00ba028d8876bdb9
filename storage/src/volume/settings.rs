//! Settings for opening a volume.

use std::time::Duration;

use plimsoll_proto::ids::{ClusterId, SpuId, VolumeId};
use plimsoll_proto::numbers::saturate;

use crate::space::MarkSettings;

/// Each volume may keep at least this many files of each kind open, however many volumes there are.
const OPEN_FILES_MIN: usize = 8;
/// Each volume may have at least this many bytes in the page cache that its device lacks.
const DIRTY_BYTES_MIN: u64 = 4 << 20;
const KEY_MAP_BYTES_MIN: usize = 4 << 20;

/// Settings of one volume. The identities are required: a directory of another cluster or node is refused.
#[derive(Clone, Debug)]
pub struct VolumeSettings {
    /// The cluster that the directory must belong to.
    pub cluster_id: ClusterId,
    /// The node that the directory must belong to.
    pub spu_id: SpuId,
    /// Identity for a fresh directory. The caller creates it at random.
    pub new_volume_id: VolumeId,
    /// Bytes that this volume may use, even if the filesystem has more. Default none.
    pub byte_limit: Option<u64>,
    /// Thresholds of the disk levels.
    pub marks: MarkSettings,
    /// Bytes kept for later write classes; default max(1 % of capacity, 2 MiB).
    pub reserve_bytes: Option<u64>,
    /// Time between two retention runs over all logs, which retry what has failed. A log that passes a limit does not
    /// wait for them. Default 5 minutes.
    pub retention_interval: Duration,
    /// Time between two checkpoints of a log that changes. Default 10 s.
    pub checkpoint_interval: Duration,
    /// A log gets its next checkpoint earlier when it has grown by this many bytes, because the start after a crash
    /// verifies all later records. Default 256 MiB.
    pub checkpoint_bytes: u64,
    /// Bytes of records that the page cache may hold before the device gets them. Default 64 MiB, which the volumes of a
    /// node share ([`Self::one_of`]).
    pub dirty_bytes_max: u64,
    /// Number of logs that keep a file open for appending. Beyond it, the least recently used files are
    /// closed. Default 256, which the volumes of a node share ([`Self::one_of`]).
    pub open_logs_max: usize,
    /// Number of open files for reading sealed segments. Default 128, which the volumes share likewise.
    pub read_handles_max: usize,
    /// The owner of the volume writes smaller batches itself, and does reads of less than four times this size. Default 8 KiB.
    pub small_batch_bytes: usize,
    /// Memory for the idempotent producers of all logs, in units of [`PRODUCER_MEMORY_BYTES`](crate::log::PRODUCER_MEMORY_BYTES).
    /// Default 400,000, which the volumes share likewise.
    pub producers_max: usize,
    /// Memory for the keys of one cleaning pass, in bytes. A key takes about 30 bytes more than its length. A log with more dirty
    /// keys needs several passes. Default 96 MiB, which the volumes share likewise.
    pub key_map_bytes_max: usize,
}

impl VolumeSettings {
    /// The default of `small_batch_bytes`.
    pub const SMALL_BATCH_BYTES: usize = 8 << 10;

    /// Defaults for everything but the identities.
    pub fn new(cluster_id: ClusterId, spu_id: SpuId, new_volume_id: VolumeId) -> Self {
        Self {
            cluster_id,
            spu_id,
            new_volume_id,
            byte_limit: None,
            marks: MarkSettings::default(),
            reserve_bytes: None,
            retention_interval: Duration::from_secs(5 * 60),
            checkpoint_interval: Duration::from_secs(10),
            checkpoint_bytes: 256 << 20,
            dirty_bytes_max: 64 << 20,
            open_logs_max: 256,
            read_handles_max: 128,
            small_batch_bytes: Self::SMALL_BATCH_BYTES,
            producers_max: 400_000,
            key_map_bytes_max: 96 << 20,
        }
    }

    /// Adapts the settings to a process with this many volumes: they share the number of open files, and the
    /// page cache. Each has a fixed part, so that a slow disk delays no other one.
    #[must_use]
    pub fn one_of(mut self, volumes: usize) -> Self {
        let share = |files: usize| (files / volumes.max(1)).max(OPEN_FILES_MIN);
        self.open_logs_max = share(self.open_logs_max);
        self.read_handles_max = share(self.read_handles_max);
        self.producers_max /= volumes.max(1);
        self.key_map_bytes_max = (self.key_map_bytes_max / volumes.max(1)).max(KEY_MAP_BYTES_MIN);
        let volumes = saturate::<u64>(volumes.max(1));
        self.dirty_bytes_max = (self.dirty_bytes_max / volumes).max(DIRTY_BYTES_MIN);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volumes_of_a_node_share_the_page_cache() {
        let settings = VolumeSettings::new(ClusterId([1; 16]), SpuId(1), VolumeId([2; 16]));
        let mib = [1, 2, 16, 40].map(|volumes| settings.clone().one_of(volumes).dirty_bytes_max >> 20);
        assert_eq!(mib, [64, 32, 4, 4]);
    }
}
