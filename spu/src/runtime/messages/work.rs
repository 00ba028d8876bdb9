//! Requests to a worker, and their answers.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::v1::{self, ErrorDetail};
use plimsoll_storage::log::{KnownProducer, ReadRange};
use plimsoll_storage::offsets::{Change, GroupOffsets, StoredTransactions};
use plimsoll_storage::scrub::{NewIndexes, SegmentToScrub, Suspected};
use plimsoll_storage::volume::JobDone;
use tokio::sync::oneshot;

use super::watcher::Watcher;
use crate::runtime::request::{
    Ending, FetchJob, Fetched, Lacking, LedOffsets, ListOffsetsJob, ProduceJob, ProduceResult, RepairAnswer,
    Unmarked,
};

pub(crate) type Reply<T> = oneshot::Sender<Result<T, ErrorDetail>>;

/// A batch in the queue of a worker.
#[derive(Debug)]
pub(crate) struct QueuedProduce {
    pub(crate) job: ProduceJob,
    /// End of its wait for the in-sync set.
    pub(crate) deadline: Duration,
    /// Time from which a delay by the volume counts.
    pub(crate) asked_at: Duration,
    /// Notified when the volume no longer holds the batch back. Only set if the volume slows producers down.
    pub(crate) admitted: Option<oneshot::Sender<()>>,
    /// The handle has already refused the batch with this error. The batch is queued only because it may be
    /// in the log already.
    pub(crate) refused: Option<Box<v1::ErrorDetail>>,
    pub(crate) reply: oneshot::Sender<ProduceResult>,
    /// Counts the bytes that another compression has added to the batch.
    pub(crate) _expansion: Option<plimsoll_host::memory::Share>,
}

/// All other requests to a worker.
#[derive(Debug)]
pub(crate) enum Work {
    Fetch {
        job: FetchJob,
        copier: Copier,
        deadline: Duration,
        reply: Reply<Found>,
    },
    /// Fetches from several partitions, without a wait. Those behind the first `bytes_max` tell only their ends.
    Offer {
        jobs: Vec<FetchJob>,
        bytes_max: usize,
        reply: oneshot::Sender<Vec<Offered>>,
    },
    ListOffsets {
        job: ListOffsetsJob,
        reply: oneshot::Sender<Result<v1::ListOffsetsResponse, v1::ErrorDetail>>,
    },
    /// Changes the partitions of whose changes a consumer is told.
    Subscribe {
        watcher: Weak<Watcher>,
        added: Vec<PartitionId>,
        removed: Vec<PartitionId>,
    },
    /// Finds the end of the records of a leader epoch, if the log remembers it.
    EpochEnd {
        partition: PartitionId,
        epoch: LeaderEpoch,
        reply: oneshot::Sender<Result<Option<Offset>, ErrorDetail>>,
    },
    /// Deletes the records before `to`, or all committed ones.
    DeleteRecords {
        partition: PartitionId,
        to: Option<Offset>,
        reply: oneshot::Sender<Result<Deletion, v1::ErrorDetail>>,
    },
    /// Ends a transaction in a partition that this node leads.
    Marker(MarkerWork),
    /// Asks for the producers of a partition. This node must lead it, unless any replica may answer.
    Producers {
        partition: PartitionId,
        any_replica: bool,
        reply: Reply<Vec<KnownProducer>>,
    },
    /// A follower fetches from replicas that this node leads.
    Replicate(ReplicateWork),
    /// A controller is about to move leaderships of this volume.
    HandOver(Announced),
    /// Asks for the positions of the replicas that follow `leader`.
    Positions {
        leader: SpuId,
        /// True for a new stream. Otherwise the answer lacks the positions that the leader keeps.
        all: bool,
        reply: oneshot::Sender<Vec<v1::ReplicaPosition>>,
    },
    /// Asks for the state of one replica. The answer is `None` if the volume does not hold it.
    ReplicaState {
        partition: PartitionId,
        reply: oneshot::Sender<Option<v1::StandingResponse>>,
    },
    /// Brings the answers of `leader` to the positions `asked`.
    Replicated {
        leader: SpuId,
        asked: Vec<v1::ReplicaPosition>,
        answers: Vec<v1::ReplicaBatches>,
        reply: oneshot::Sender<()>,
    },
    /// Asks for records that a replica lacks, and for the nodes that may have them.
    Lacking {
        reply: oneshot::Sender<Option<Lacking>>,
    },
    /// Brings the answer of the other copies.
    RepairAnswer {
        lacking: Lacking,
        found: RepairAnswer,
        reply: oneshot::Sender<()>,
    },
    /// Another copy lacks records that this one may have.
    ReadCopy {
        partition: PartitionId,
        from: Offset,
        bytes_max: usize,
        reply: oneshot::Sender<Result<v1::ReadCopyResponse, v1::ErrorDetail>>,
    },
    /// A question or finding of the scrub.
    Scrub(ScrubRequest),
    /// Asks for the state of a led partition, for its next upload.
    UploadState {
        partition: PartitionId,
        reply: oneshot::Sender<Option<plimsoll_tier::Local>>,
    },
    /// Reads records of a led partition for their upload.
    ReadUpload {
        partition: PartitionId,
        offsets: std::ops::Range<Offset>,
        reply: oneshot::Sender<plimsoll_tier::Piece>,
    },
    /// Takes a step of the refill of a replica that is to lead in this epoch.
    Refill {
        partition: PartitionId,
        epoch: plimsoll_proto::ids::LeaderEpoch,
        read: Option<crate::runtime::request::CopyRead>,
        reply: oneshot::Sender<crate::runtime::request::RefillStep>,
    },
    /// An order of an operator.
    Order(Order),
    /// The node is about to ask for a registration.
    RunAnnounced {
        nonce: plimsoll_storage::volume::RunNonce,
        reply: oneshot::Sender<()>,
    },
    /// Replies when the directory has stored the registration.
    RunStored {
        reply: oneshot::Sender<()>,
    },
    /// The node is about to tell the controllers how much its logs hold.
    Report {
        reply: oneshot::Sender<()>,
    },
    /// The registration was accepted. If `is_old` is true, the directory is an older copy of itself.
    RunAccepted {
        nonce: plimsoll_storage::volume::RunNonce,
    },
    /// Changes an offset store that this node leads. Acknowledged like a produce with acks=all.
    StoreOffsets(StoreOffsets),
    /// Reads an offset store that this node leads. A second answer comes when everything in it is committed.
    ReadOffsets(ReadOffsets),
    /// The result of a job of the volume.
    JobDone(Box<JobDone>),
    /// The worker syncs, marks the stop as clean, and ends.
    Stop {
        reply: oneshot::Sender<()>,
    },
}

/// The thread that copies the records of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Copier {
    /// The thread of the caller, unless the read is small.
    Caller,
    Worker,
    /// The caller has waited for the memory of the answer, and holds it.
    WorkerWithMemory,
}

/// The answer of a worker to a fetch.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) fetched: Fetched,
    /// If this is set, `fetched` still lacks the records.
    pub(crate) range: Option<Box<ReadRange>>,
}

impl From<Fetched> for Found {
    fn from(fetched: Fetched) -> Self {
        Self { fetched, range: None }
    }
}

/// The answer for one partition of [`Work::Offer`].
#[derive(Debug)]
pub(crate) enum Offered {
    Found(Found),
    Refused(Box<ErrorDetail>),
    /// It has records, but they find no room.
    Ends(Fetched),
    /// It waits for a job. Ask again with [`Work::Fetch`].
    Later,
}

/// State of a client's order to delete records.
#[derive(Debug)]
pub(crate) enum Deletion {
    /// The log of the leader has this `start` now. The members of the in-sync set in `awaited` have not synced the deletion yet.
    Done { start: Offset, awaited: Vec<SpuId> },
    /// The volume must finish a job first. Ask again for this offset.
    Later(Offset),
}

#[derive(Debug)]
pub(crate) struct MarkerWork {
    pub(crate) partition: PartitionId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) ending: Ending,
    /// End of the wait for the in-sync set.
    pub(crate) deadline: Duration,
    pub(crate) reply: Reply<Option<Unmarked>>,
    /// Gets a second answer when the last marker of the producer is committed.
    pub(crate) committed: oneshot::Sender<ProduceResult>,
}

#[derive(Debug)]
pub(crate) struct ReplicateWork {
    pub(crate) spu: SpuId,
    pub(crate) incarnation: Incarnation,
    pub(crate) positions: Vec<FollowerPosition>,
    pub(crate) bytes_max: usize,
    /// True if the follower allows the leader to keep positions.
    pub(crate) may_keep: bool,
    /// True if the leader keeps positions of this follower. Producers of these partitions would wait for it.
    pub(crate) has_kept: bool,
    /// Is told when a partition changes that has nothing to send now.
    pub(crate) watcher: Arc<Watcher>,
    pub(crate) reply: oneshot::Sender<ReplicateAnswer>,
}

#[derive(Clone, Debug)]
pub(crate) struct FollowerPosition {
    pub(crate) partition: PartitionId,
    pub(crate) position: v1::ReplicaPosition,
    /// True if an earlier fetch has told it. It then only says which records to send, and counts as no progress.
    pub(crate) is_kept: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ReplicateAnswer {
    pub(crate) partitions: Vec<v1::ReplicaBatches>,
    /// True if the answer should be sent now, without waiting for more records.
    pub(crate) ready: bool,
}

type GroupTest = dyn Fn(Option<&GroupOffsets>) -> bool + Send + Sync;

/// A test of the stored state of a group.
pub(crate) struct Condition {
    pub(crate) group: String,
    pub(crate) holds: Box<GroupTest>,
}

impl std::fmt::Debug for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Condition").field("group", &self.group).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(crate) struct StoreOffsets {
    pub(crate) led: LedOffsets,
    pub(crate) changes: Vec<Change>,
    /// Nothing is changed unless this holds.
    pub(crate) condition: Option<Condition>,
    pub(crate) deadline: Duration,
    pub(crate) reply: oneshot::Sender<ProduceResult>,
}

#[derive(Debug)]
pub(crate) struct ReadOffsets {
    pub(crate) led: LedOffsets,
    pub(crate) wanted: Wanted,
    pub(crate) deadline: Duration,
    pub(crate) committed: oneshot::Sender<ProduceResult>,
}

/// A part of an offset store, and its receiver.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// One group, or all.
    Groups(Option<String>, oneshot::Sender<Groups>),
    Transactions(oneshot::Sender<StoredTransactions>),
}

/// Groups by name.
pub(crate) type Groups = BTreeMap<String, Arc<GroupOffsets>>;

/// The moves that one call has announced for one volume.
#[derive(Debug)]
pub(crate) struct Announced {
    pub(crate) waiting: Vec<v1::PlannedMove>,
    pub(crate) behind: Vec<v1::PlannedMove>,
    pub(crate) is_urgent: bool,
    pub(crate) since: Duration,
    /// Gets the moves whose successors lack records.
    pub(crate) reply: oneshot::Sender<Vec<v1::PlannedMove>>,
}

/// An order for a volume's worker.
#[derive(Debug)]
pub(crate) enum Order {
    /// Plans a reclaim. With `execute`, also carries it out.
    Reclaim { target_free_bytes: u64, execute: bool, reply: Reply<v1::PlanReclaimResponse> },
    /// Begins the dry run of other settings for a topic.
    Retention {
        topic: TopicId,
        config: Box<v1::TopicConfig>,
        floors: BTreeMap<PartitionId, Offset>,
        reply: Reply<BegunDryRun>,
    },
    /// Returns the sizes of logs.
    Logs { topic: Option<TopicId>, after: Option<PartitionId>, reply: Reply<v1::ListLogsResponse> },
    /// Returns the clients that have lately offered most to a topic.
    Writers { topic: TopicId, reply: Reply<Vec<v1::TopicWriter>> },
    /// Lowers the mark of ReadOnly. With 0 bytes, restores it.
    Borrow { bytes: u64, ttl: Duration, dry_run: bool, reply: Reply<v1::BorrowResponse> },
    /// Starts a scrub, unless one is running, and returns its progress.
    Scrub { only_tell: bool, reply: Reply<v1::ScrubResponse> },
    /// Begins a drill. Without a level, ends it.
    Drill { level: Option<DiskLevel>, ttl: Duration, dry_run: bool, reply: Reply<v1::DrillResponse> },
}

/// The parts of a dry run that read, and that the worker therefore leaves to its caller.
#[derive(Debug)]
pub(crate) struct BegunDryRun {
    /// By partition, if the topic would lose its remote storage.
    pub(crate) evicted: BTreeMap<u32, v1::RemoteSize>,
    pub(crate) local: plimsoll_storage::volume::RetentionPreview,
    /// The uploaded logs that are led here, by their index, with the supposed limits.
    pub(crate) uploaded: std::collections::BTreeMap<u32, plimsoll_tier::Local>,
}

/// Questions and findings of the scrub thread, for the worker.
#[derive(Debug)]
pub(crate) enum ScrubRequest {
    /// Asks for the time until the next scrub.
    DueIn { interval: Duration, reply: oneshot::Sender<Duration> },
    /// Begins a scrub, and asks for the files to read.
    Plan { reply: oneshot::Sender<Plan> },
    /// There is no good batch at this offset, or the disk could not read `bytes` there.
    Bad { partition: PartitionId, offset: Offset, bytes: usize, reply: oneshot::Sender<Suspected> },
    /// The file of this segment is missing.
    Gone { segment: SegmentToScrub },
    /// The indexes of a segment are bad. `new` holds good ones.
    Indexes { segment: SegmentToScrub, new: Box<NewIndexes> },
    /// Asks the worker to check the small files of a log.
    SmallFiles { partition: PartitionId, reply: oneshot::Sender<()> },
    /// The scrub has read everything.
    Ended,
}

/// The files that a scrub reads.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) number: u64,
    pub(crate) segments: Vec<SegmentToScrub>,
    pub(crate) partitions: Vec<PartitionId>,
}
