//! Messages and shared state between the handle of a node and its workers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_host::memory::Assessment;
use plimsoll_host::{OpenFiles, Seats};
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{ClusterId, Incarnation, Offset, PartitionId, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::space::Verdict;
use plimsoll_storage::volume::JobDone;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::cluster_time::ClusterTime;
use super::disk::missing::MissingVolume;
use super::job::{FetchJob, Fetched, ListOffsetsJob, ProduceJob, ProduceResult};
use super::metrics::{Meter, NodeMeter, Survey};
use super::records::offsets::{GroupFloors, ReadOffsets, StoreOffsets};
use super::refusal::Place;
use super::topic_limit::SizeExchange;
use crate::replica::Lease;

/// A batch in the queue of a worker.
#[derive(Debug)]
pub(super) struct QueuedProduce {
    pub(super) job: ProduceJob,
    /// End of its wait for the in-sync set.
    pub(super) deadline: Duration,
    /// Time from which a delay by the volume counts.
    pub(super) asked_at: Duration,
    /// Notified when the volume no longer holds the batch back. Only set if the volume slows producers down.
    pub(super) admitted: Option<oneshot::Sender<()>>,
    /// The handle has already refused the batch with this error. The batch is queued only because it may be
    /// in the log already.
    pub(super) refused: Option<Box<v1::ErrorDetail>>,
    pub(super) reply: oneshot::Sender<ProduceResult>,
}

/// State of a client's order to delete records.
#[derive(Debug)]
pub(super) enum Deletion {
    /// The log starts here now.
    Done(Offset),
    /// The volume must finish a job first. Ask again for this offset.
    Later(Offset),
}

/// All other requests to a worker.
#[derive(Debug)]
pub(super) enum Work {
    Fetch {
        job: FetchJob,
        deadline: Duration,
        reply: oneshot::Sender<Result<Fetched, v1::ErrorDetail>>,
    },
    ListOffsets {
        job: ListOffsetsJob,
        reply: oneshot::Sender<Result<v1::ListOffsetsResponse, v1::ErrorDetail>>,
    },
    /// Deletes the records before `to`, or all committed ones.
    DeleteRecords {
        partition: PartitionId,
        to: Option<Offset>,
        reply: oneshot::Sender<Result<Deletion, v1::ErrorDetail>>,
    },
    /// A follower fetches from replicas that this node leads.
    Replicate(ReplicateWork),
    /// A controller is about to move leaderships of this volume.
    HandOver(super::copies::handover::Announced),
    /// Asks for the positions of the replicas that follow `leader`.
    Positions {
        leader: SpuId,
        reply: oneshot::Sender<Vec<v1::ReplicaPosition>>,
    },
    /// Asks for the state of one replica. The answer is `None` if the volume does not hold it.
    Standing {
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
        reply: oneshot::Sender<Option<super::Lacking>>,
    },
    /// Brings the answer of the other copies.
    Found {
        lacking: super::Lacking,
        found: super::Found,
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
    Scrub(super::copies::scrub::Ask),
    /// An order of an operator.
    Order(super::disk::orders::Order),
    /// The node is about to ask for a registration.
    RunAnnounced {
        nonce: plimsoll_storage::volume::RunNonce,
        reply: oneshot::Sender<()>,
    },
    /// Replies when the note of a registration is durable.
    RunNoted {
        reply: oneshot::Sender<()>,
    },
    /// The node is about to tell the controllers how much its logs hold.
    Report {
        reply: oneshot::Sender<()>,
    },
    /// The registration was accepted. If `is_old` is true, the directory is an older copy of itself.
    RunAccepted {
        nonce: plimsoll_storage::volume::RunNonce,
        is_old: bool,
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

#[derive(Debug)]
pub(super) struct ReplicateWork {
    pub(super) spu: SpuId,
    pub(super) incarnation: Incarnation,
    pub(super) positions: Vec<(PartitionId, v1::ReplicaPosition)>,
    pub(super) bytes_max: usize,
    /// If there is nothing to send now, the worker notifies this when a log grows.
    pub(super) grown: Arc<Notify>,
    pub(super) reply: oneshot::Sender<ReplicateAnswer>,
}

#[derive(Debug, Default)]
pub(super) struct ReplicateAnswer {
    pub(super) partitions: Vec<v1::ReplicaBatches>,
    /// True if the answer should be sent now, without waiting for more records.
    pub(super) ready: bool,
}

/// State that all parts of the node share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) spu: SpuId,
    pub(super) cluster_id: ClusterId,
    /// Volumes that the node can't use, because only an empty directory exists.
    pub(super) missing: Vec<MissingVolume>,
    pub(super) routes: watch::Sender<Arc<Routes>>,
    pub(super) identity: watch::Sender<Option<Identity>>,
    pub(super) lease: watch::Sender<Lease>,
    /// Its receivers are notified when the time becomes known or is set again, but not of small corrections.
    pub(super) time: watch::Sender<ClusterTime>,
    /// The lowest offsets that active groups still have to read.
    pub(super) group_floors: watch::Sender<GroupFloors>,
    /// Grows whenever a worker has applied metadata. The replicas may then follow other leaders.
    pub(super) following: watch::Sender<u64>,
    /// Changes when a job has synced a follower. Its leader waits to hear that.
    pub(super) followers_synced: watch::Sender<()>,
    pub(super) stopping: watch::Sender<bool>,
    pub(super) memory: watch::Sender<Assessment>,
    /// Zeros while they are not known.
    pub(super) open_files: watch::Sender<OpenFiles>,
    pub(super) readiness: super::metrics::Readiness,
    pub(super) meter: NodeMeter,
    pub(super) quotas: super::quotas::QuotaUse,
    pub(super) topic_sizes: SizeExchange,
}

/// The current registration of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) cluster_id: ClusterId,
    pub(super) incarnation: Incarnation,
}

/// The metadata, and the volume of each replica on this node.
#[derive(Debug)]
pub(super) struct Routes {
    pub(super) image: Arc<MetadataImage>,
    pub(super) by_partition: BTreeMap<PartitionId, VolumeId>,
}

impl Shared {
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        self.routes.borrow().image.clone()
    }

    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.identity.borrow().map(|identity| identity.incarnation)
    }

    /// The leader of a partition according to `image`; `None` if it has no leader.
    pub(super) fn hint(image: &MetadataImage, partition: &PartitionId) -> Option<v1::LeaderHint> {
        let info = image.partition(partition).filter(|info| info.leader != 0)?;
        Some(v1::LeaderHint {
            spu_id: info.leader,
            address: image.address(SpuId(info.leader)).unwrap_or_default().to_owned(),
            leader_epoch: info.leader_epoch,
        })
    }
}

/// The queues of a worker, and the state that it publishes.
#[derive(Clone, Debug)]
pub(super) struct VolumeDoor {
    pub(super) id: VolumeId,
    pub(super) place: Place,
    pub(super) produce: mpsc::Sender<QueuedProduce>,
    pub(super) work: mpsc::Sender<Work>,
    pub(super) view: watch::Receiver<Arc<VolumeView>>,
    pub(super) pulse: Pulse,
    pub(super) seats: Seats,
}

/// Figures that stay current even while the worker is stuck.
#[derive(Clone, Debug, Default)]
pub(super) struct Pulse {
    /// End of the worker's last turn, in milliseconds on the host's clock.
    turned_ms: Arc<AtomicU64>,
    meter: Arc<Meter>,
}

impl Pulse {
    pub(super) fn beat(&self, now: Duration) {
        self.turned_ms.store(millis(now), Ordering::Relaxed);
    }

    pub(super) fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(Duration::from_millis(self.turned_ms.load(Ordering::Relaxed)))
    }

    pub(super) fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Number of batches that were refused because of the disk.
    pub(super) fn refused(&self) -> u64 {
        self.meter.refused.of(v1::Reason::DiskFull) + self.meter.refused.of(v1::Reason::VolumeFailed)
    }
}

/// State of a volume, as its worker publishes it.
#[derive(Clone, Debug)]
pub(super) struct VolumeView {
    pub(super) facts: v1::VolumeFacts,
    pub(super) level: DiskLevel,
    pub(super) gate: Gate,
    pub(super) replicas: Arc<Vec<v1::ReplicaReport>>,
    pub(super) survey: Arc<Survey>,
    pub(super) reserve_bytes: u64,
    /// Bytes of records that the disk was not asked to write yet.
    pub(super) unwritten_bytes: u64,
    /// True while so many records wait for the disk that producers slow down.
    pub(super) is_behind: bool,
    pub(super) samples_rejected: u64,
    /// Time of the last answer to the question for the free space.
    pub(super) sampled_at: Duration,
}

impl VolumeView {
    /// Returns whether the published state already agrees with `level` and `verdict`.
    pub(super) fn shows(&self, level: DiskLevel, verdict: &Verdict) -> bool {
        let gate = match verdict {
            Verdict::Accept => matches!(self.gate, Gate::Open),
            Verdict::Delay { .. } => matches!(self.gate, Gate::Slow),
            Verdict::Refuse(_) => matches!(self.gate, Gate::Shut { .. }),
        };
        gate && self.level == level
    }
}

/// Decides about a batch before it is queued.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Gate {
    Open,
    /// The worker holds batches back for a while. The session waits before it queues the next batch of a partition.
    Slow,
    /// Refuse the batch with this error, after adding the details of the request.
    Shut {
        detail: Box<v1::ErrorDetail>,
        hold_until: Option<Duration>,
    },
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Converts an offset from a message. A value beyond the last possible offset becomes that offset.
pub(super) fn offset(value: u64) -> Offset {
    Offset::new(value).unwrap_or(Offset::MAX)
}

/// Returns the partition that a message names. `None` if the topic id has the wrong length.
pub(super) fn partition_of(topic_id: &[u8], index: u32) -> Option<PartitionId> {
    let topic_id = plimsoll_proto::ids::TopicId::from_slice(topic_id).ok()?;
    Some(PartitionId { topic_id, index })
}
