//! Requests of sessions, peers and the control link to the node, and their results. Requests of the node to
//! the controllers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::{CheckedBatch, Marker};
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionEpoch, PartitionId, SpuId, VolumeId};
use plimsoll_proto::transaction::Producer;
use plimsoll_proto::v1;
use plimsoll_storage::log::{AbortedTransaction, Cleaned, Copied};
use tokio::sync::oneshot;

use crate::room::ClientName;

/// One batch for one partition.
#[derive(Clone, Debug)]
pub struct ProduceJob {
    /// The partition.
    pub partition: PartitionId,
    /// Leader epoch that the client knows. If it is not the current one, the batch is refused.
    pub leader_epoch: LeaderEpoch,
    /// Condition for the acknowledgement.
    pub acks: v1::Acks,
    /// Time that the in-sync set gets to confirm the batch; at most 60 s.
    pub timeout: Duration,
    /// The records.
    pub batch: CheckedBatch,
    /// Needed for a batch of a transaction.
    pub transaction: Option<TransactionName>,
    /// The sender. `None` if the node writes for itself.
    pub client: Option<ClientName>,
}

/// The transaction that a producer names with its batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionName {
    /// The transactional id.
    pub id: Arc<str>,
    /// True if the batch adds its partition to the transaction. Otherwise the producer has done that before.
    pub adds_partition: bool,
}

/// A leader's question to a coordinator, before the first batch of a transaction in a partition.
#[derive(Debug)]
pub struct Verification {
    /// The transaction.
    pub transaction: TransactionName,
    /// The sender of the batch.
    pub producer: Producer,
    /// The partition of the batch.
    pub partition: PartitionId,
    /// Receives the serial of the open transaction, or the refusal for the producer. Batches wait until it is used or dropped.
    pub answer: oneshot::Sender<Result<u64, v1::ErrorDetail>>,
}

/// The end of a transaction in one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ending {
    /// Its coordinator has stored the decision.
    Decided(Marker),
    /// An operator aborts the open transaction that begins here.
    Forced { first_offset: Offset },
}

impl Ending {
    pub(crate) fn not_open(first_offset: Offset) -> v1::ErrorDetail {
        let why = format!("no open transaction begins at offset {first_offset} of this partition");
        v1::ErrorDetail::not_written(v1::Reason::InvalidTransactionState, why)
    }
}

/// A transaction has no records in the leader's log, and there is no room for its marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unmarked {
    /// The other in-sync replicas. Each must confirm the leadership.
    pub(crate) members: Vec<SpuId>,
    /// End of the log, if it may be an old copy. No member may have more then.
    pub(crate) log_end: Option<Offset>,
}

impl Unmarked {
    pub(crate) fn is_confirmed_by(
        &self,
        member: SpuId,
        epoch: LeaderEpoch,
        answer: &v1::StandingResponse,
    ) -> bool {
        answer.spu_id == member.0
            && answer.leader_epoch == epoch.0
            && self.log_end.is_none_or(|end| answer.log_end <= end.get())
    }
}

/// The answer to one produce.
pub type ProduceResult = v1::produce_response::Result;

/// Start of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchFrom {
    /// At this offset.
    Offset(Offset),
    /// At the start of the log.
    Earliest,
    /// At the high watermark, or at the last stable offset for a read of committed records.
    Latest,
}

/// One read of a partition.
#[derive(Clone, Copy, Debug)]
pub struct FetchJob {
    /// The partition.
    pub partition: PartitionId,
    /// Start of the read.
    pub from: FetchFrom,
    /// Wanted size in bytes. If the first batch is larger, it comes whole.
    pub bytes_max: usize,
    /// Read this replica even if it does not lead, up to the high watermark that it knows.
    pub any_replica: bool,
    /// Leader epoch that the client knows. If it is not the current one, the read is refused. `None` if the
    /// client knows no epoch.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Stop at the last stable offset, and list the aborted transactions.
    pub read_committed: bool,
    /// Longest wait for the first record. With zero, the answer comes at once.
    pub wait_max: Duration,
}

/// Result of a fetch. `batches` is empty if no record came within `wait_max`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fetched {
    /// Whole batches in order, all of them below the high watermark.
    pub batches: Bytes,
    /// End of committed records.
    pub high_watermark: Offset,
    /// Start of the oldest open transaction, at most the high watermark.
    pub last_stable_offset: Offset,
    /// With `read_committed`: the aborted transactions that have a batch here.
    pub aborted: Vec<AbortedTransaction>,
    /// First offset in the log.
    pub log_start: Offset,
    /// Offset at which the next fetch continues.
    pub next_offset: Offset,
    /// Leader epoch that this node knows.
    pub leader_epoch: LeaderEpoch,
    /// Size of the next records, if the node had no memory for them. Otherwise 0.
    pub lacking_bytes: usize,
}

impl Fetched {
    /// Number of records for a consumer that asked `from` there. Markers and the offsets that cleaning has emptied are none.
    pub(crate) fn records_from(&self, from: FetchFrom) -> u64 {
        let from = match from {
            FetchFrom::Offset(offset) => offset,
            FetchFrom::Earliest | FetchFrom::Latest => self.log_start,
        };
        let mut rest = &self.batches[..];
        let mut records = 0;
        while let Ok(header) = plimsoll_proto::batch::first_batch(rest) {
            if !header.control {
                records +=
                    header.end_offset().get().saturating_sub(from.get()).min(header.record_count.into());
            }
            rest = &rest[header.size_bytes..];
        }
        records
    }

    /// True if the next records exist, but still wait for the object store or for memory. Ask again, with a wait.
    pub fn awaits_download(&self, read_committed: bool) -> bool {
        let end = if read_committed { self.last_stable_offset } else { self.high_watermark };
        self.batches.is_empty() && self.next_offset < end
    }
}

/// Request for the ends of a partition.
#[derive(Clone, Copy, Debug)]
pub struct ListOffsetsJob {
    /// The partition.
    pub partition: PartitionId,
    /// Answer even if this replica does not lead.
    pub any_replica: bool,
    /// If set, also find the first record at or after this time, in milliseconds since 1970.
    pub timestamp_ms: Option<i64>,
}

/// A partition of the internal topic that this node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LedOffsets {
    /// The partition.
    pub partition: PartitionId,
    /// The epoch in which it leads.
    pub leader_epoch: LeaderEpoch,
}

/// A leader, and a local volume with replicas that follow it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Following {
    /// The leader.
    pub leader: SpuId,
    /// Its address.
    pub address: String,
    /// The local volume.
    pub volume: VolumeId,
}

/// Records that a replica lacks, and the nodes that may have them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lacking {
    /// The partition.
    pub partition: PartitionId,
    /// First missing offset.
    pub from: Offset,
    /// Offset behind the last missing one.
    pub to: Offset,
    /// True if the records are of use only all at once.
    pub whole: bool,
    /// Progress of the replica in cleaning.
    pub cleaned: Cleaned,
    /// The other replicas, the leader first, with their addresses if known.
    pub others: Vec<(SpuId, Option<String>)>,
}

/// Answer of the other copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairAnswer {
    /// Batches from the requested offset on.
    Batches(Copied),
    /// All copies answered. All of them have deleted the records up to this offset by retention.
    Trimmed(Offset),
    /// All copies answered, and none has the record. Holds the next offset that one of them has.
    Nowhere(Option<Offset>),
    /// Not all copies answered.
    Unanswered,
}

/// Request of the node to the leading controller. The control link adds the cluster id and sends it.
#[derive(Debug)]
pub enum ControlRequest {
    /// A leader proposes another in-sync set.
    ChangeInSync(ChangeInSync),
    /// The state of one of the node's volumes should change. The control link repeats the request with
    /// backoff until the change is applied. The node sends it again while the metadata does not show the
    /// wanted state. So a newer request replaces an older one for the same volume.
    ChangeVolume(ChangeVolume),
    /// The node needs a new registration, because a volume failed under this incarnation. The replicas on
    /// that volume are uncertain. The node repeats the request until it has a new registration.
    RegisterAgain(Incarnation),
}

/// See [`ControlRequest::ChangeInSync`].
#[derive(Debug)]
pub struct ChangeInSync {
    /// The partition.
    pub partition: PartitionId,
    /// Incarnation of this node.
    pub incarnation: Incarnation,
    /// Epoch of the proposing leader.
    pub leader_epoch: LeaderEpoch,
    /// Expected version of the partition. With another version, the request changes nothing.
    pub partition_epoch: PartitionEpoch,
    /// The proposed set.
    pub in_sync: Vec<(SpuId, Incarnation)>,
    /// Reason, for the cluster's events.
    pub reason: String,
    /// Receives the result. If it is dropped without one, the result is unknown. The leader then proposes
    /// again, from the same expected version.
    pub answer: oneshot::Sender<v1::ChangeInSyncResponse>,
}

/// See [`ControlRequest::ChangeVolume`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeVolume {
    /// The volume.
    pub volume: VolumeId,
    /// Incarnation of this node.
    pub incarnation: Incarnation,
    /// Committed state of the volume, as the node knows it.
    pub expected: v1::VolumeState,
    /// State that the volume should have.
    pub wanted: v1::VolumeState,
    /// Reason, for the cluster's events.
    pub reason: String,
}

/// The result of a read from the back-up's copy of a log.
#[derive(Debug)]
pub(crate) struct CopyRead {
    pub(crate) from: Offset,
    /// The error is the end of the records that the copy has lost.
    pub(crate) records: Result<plimsoll_tier::Records, Offset>,
}

/// The answer of a replica that may need the records of its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefillStep {
    /// The replica leads.
    Done,
    Read(Offset),
    /// Ask again in a moment.
    Again,
    /// The replica waits for something else, such as room.
    Wait,
}
