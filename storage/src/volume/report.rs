//! Reports of a volume to its owner: on opening, on ticks, on request.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ClusterId, Offset, PartitionId, SpuId, VolumeId};

use crate::fs::{DiskError, FailureCause};
use crate::space::{Borrowed, Drill, MarksInvalid, ReclaimReason, Want};

/// Reason why a volume can't be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Another process uses the directory. Exit code 5.
    #[error("{directory} is in use by another process")]
    Locked {
        /// The directory, for people.
        directory: String,
    },
    /// The directory belongs to another cluster or node. Exit code 5.
    #[error("{directory} belongs to SPU {found_spu} of cluster {found_cluster}, volume {volume}")]
    ForeignIdentity {
        /// The directory, for people.
        directory: String,
        /// The cluster that owns the directory.
        found_cluster: ClusterId,
        /// The node that owns the directory.
        found_spu: SpuId,
        /// The volume's own identity.
        volume: VolumeId,
    },
    /// The directory's identity file is damaged, or of a newer version.
    #[error("{directory}: the identity file is {why}")]
    BadIdentity {
        /// The directory, for people.
        directory: String,
        /// Description of the problem.
        why: &'static str,
    },
    /// The directory has a feature level that this build does not support. Exit code 7.
    #[error(
        "{directory} is at feature level {level}, but this version supports only level {}; install a newer version",
        FeatureLevel::NEWEST
    )]
    NewerLevel {
        /// The directory, for people.
        directory: String,
        /// Level of the directory.
        level: FeatureLevel,
    },
    /// The configured marks do not fit this volume. Exit code 7.
    #[error("{directory}: {invalid}")]
    Marks {
        /// The directory, for people.
        directory: String,
        /// The wrong marks, and the reason.
        invalid: MarksInvalid,
    },
    /// The disk returned an error.
    #[error("{directory}: {error}")]
    Disk {
        /// The directory, for people.
        directory: String,
        /// The error of the disk.
        error: DiskError,
    },
}

/// Findings of opening a volume.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct OpenReport {
    /// The directory was fresh.
    pub created: bool,
    /// The last run closed the volume in order.
    pub clean: bool,
    /// The page cache of the last run is lost. That run did not end in order, and since then the machine
    /// booted or the filesystem was mounted again. Logs without `flush = ack` may have lost acknowledged
    /// records. Also true if the device failed.
    pub page_cache_lost: bool,
    /// This open or an earlier one found the page cache lost, and [`RunNotes::loss_told`](crate::volume::RunNotes::loss_told) was not called
    /// since. So the loss is not forgotten if a start could not report it to the controllers.
    pub loss_untold: bool,
    /// The device failed in the last run. Data that no sync covers counts as lost, as if the page cache were
    /// gone. It is rewritten before a sync covers it.
    pub device_failed: bool,
    /// Torn tails that were cut. All of them lay beyond the durable end.
    pub cut: Vec<TailCut>,
    /// Logs that once ended further on: the bytes behind their end were damaged, or a file is missing.
    pub lost_ends: Vec<PartitionId>,
    /// Offset ranges to be fetched from other replicas.
    pub damaged: Vec<DamagedRange>,
    /// Partition directories that could not be opened. They are not changed.
    pub failed: Vec<(PartitionId, DiskError)>,
    /// Number of directory entries that do not belong to the volume. They are not changed.
    pub unknown_entries: u64,
}

/// A tail that recovery cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailCut {
    /// The partition.
    pub partition: PartitionId,
    /// New end of the log.
    pub log_end: Offset,
    /// Bytes that were cut.
    pub bytes: u64,
}

/// Offsets that can't be read here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    /// The partition.
    pub partition: PartitionId,
    /// First offset that can't be read.
    pub from: Offset,
    /// Offset behind the last one that can't be read.
    pub to: Offset,
}

/// Something that happened to a volume. Each event is reported once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeEvent {
    /// A segment was deleted: an audit event.
    Reclaimed {
        /// The partition.
        partition: PartitionId,
        /// First offset of the segment.
        from: Offset,
        /// Offset behind the last one of the segment.
        to: Offset,
        /// Bytes freed.
        bytes: u64,
        /// The reason that allowed the deletion.
        reason: ReclaimReason,
    },
    /// A follower needs room, and only its leader may delete these records.
    TrimWanted {
        /// The partition.
        partition: PartitionId,
        /// Offset at which the log should start.
        to: Offset,
    },
    /// The volume has enough free space to leave ReadOnly, but the operation that had failed still fails when
    /// it is repeated.
    CanaryFailed {
        /// The error of the disk.
        error: DiskError,
    },
    /// The volume failed; it takes no more writes.
    Failed {
        /// Cause of the failure.
        cause: FailureCause,
    },
    /// A read found damage.
    Damaged(DamagedRange),
}

/// Limits that replication sets for deletions, by partition. Without an entry, a partition is only trimmed by
/// retention, up to its high watermark.
pub type ReplicaGuards = BTreeMap<PartitionId, ReplicaGuard>;

/// See [`ReplicaGuards`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ReplicaGuard {
    /// This replica leads. Only the leader may trim unexpired data under pressure.
    pub leads: bool,
    /// This replica follows, and can ask its leader to trim. Its share of a reclaim becomes a
    /// [`VolumeEvent::TrimWanted`].
    pub asks_leader: bool,
    /// Records at or beyond this offset must stay, because fewer than `min_in_sync` replicas have them.
    /// `None` means that the high watermark is the limit.
    pub replicated_to: Option<Offset>,
    /// Lowest offset of the groups that were active in the last 24 h. Trimming under pressure stops there.
    pub group_floor: Option<Offset>,
}

/// Figures of a volume, for heartbeats and operators. In bytes unless named otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeFacts {
    /// Size of the filesystem, or the byte limit.
    pub capacity_bytes: u64,
    /// Bytes free for records, including the volume's own unused preallocation.
    pub free_bytes: u64,
    /// Bytes that logs occupy, without their unused preallocation.
    pub used_bytes: u64,
    /// All inodes of the filesystem. `None` if the filesystem does not report them.
    pub total_inodes: Option<u64>,
    /// Free inodes. `None` if the filesystem does not report them.
    pub free_inodes: Option<u64>,
    /// The volume's own preallocation that is not written yet.
    pub preallocated_bytes: u64,
    /// Bytes of removed files that are not free yet.
    pub pending_bytes: u64,
    /// Size of the physical reserve.
    pub reserve_bytes: u64,
    /// The level.
    pub level: DiskLevel,
    /// The cause, if the level is neither Normal nor Failed.
    pub cause: Option<DiskCause>,
    /// The cause, if the level is Failed.
    pub failure: Option<FailureCause>,
    /// Time at which this level began, on the caller's clock.
    pub since: Duration,
    /// Time until the disk is full at the present rate. `None` if it is not filling.
    pub time_to_full: Option<Duration>,
    /// Bytes per second by which all writers together reduce the free space. Negative if it grows.
    pub fill_bytes_per_s: i64,
    /// End of the hold that prevents fast changes of the level back and forth, on the caller's clock.
    pub hold_until: Option<Duration>,
    /// Allocation does not reserve space on this filesystem.
    pub unreserved: bool,
    /// The last sample is missing, late or impossible, so the figures are old.
    pub stale: bool,
    /// The drill that is running. `free_bytes` is the pretended value then.
    pub drill: Option<Drill>,
    /// Amount by which the mark of ReadOnly is lowered.
    pub borrowed: Option<Borrowed>,
    /// Bytes that the last reclaim under pressure wanted but was not allowed to free.
    pub reclaim_missing_bytes: u64,
    /// The room that is missing to leave ReadOnly. `None` at the other levels.
    pub recovery_missing: Option<Want>,
    /// Number of samples of the free space that were impossible and had no effect.
    pub samples_rejected: u64,
}
