//! The state of a volume, as its worker publishes it.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::v1;
use plimsoll_storage::space::Verdict;

use crate::runtime::meter::survey::Survey;

/// State of a volume, as its worker publishes it.
#[derive(Clone, Debug)]
pub(crate) struct VolumeView {
    pub(crate) facts: v1::VolumeFacts,
    pub(crate) level: DiskLevel,
    pub(crate) gate: Gate,
    pub(crate) replicas: Arc<Vec<v1::ReplicaReport>>,
    pub(crate) survey: Arc<Survey>,
    pub(crate) reserve_bytes: u64,
    /// Bytes of records that the disk was not asked to write yet.
    pub(crate) unwritten_bytes: u64,
    /// True if a new producer has lately found no memory.
    pub(crate) refuses_producers: bool,
    pub(crate) samples_rejected: u64,
    /// Time of the last answer to the question for the free space.
    pub(crate) sampled_at: Duration,
}

impl VolumeView {
    /// Returns whether the published state already agrees with `level` and `verdict`.
    pub(crate) fn shows(&self, level: DiskLevel, verdict: &Verdict) -> bool {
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
pub(crate) enum Gate {
    Open,
    /// The worker holds batches back for a while. The session waits before it queues the next batch of a partition.
    Slow,
    /// Refuse the batch with this error, after adding the details of the request.
    Shut {
        detail: Box<v1::ErrorDetail>,
        hold_until: Option<Duration>,
    },
}
