//! Records of producers and consumers, and the offsets of consumer groups, in the replicas of one volume.

pub(in crate::runtime) mod append;
mod flush;
pub(in crate::runtime) mod offsets;
mod offsets_growth;
mod pace;
pub(in crate::runtime) mod read;

use std::collections::BTreeSet;

use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::v1::ReplicaPosition;
use tokio::sync::oneshot;

use self::append::Held;
use self::offsets_growth::OffsetsGrowth;
use self::pace::Pace;
use super::work::Work;

/// Requests for records that a worker has not answered yet, and the logs that they changed.
#[derive(Default)]
pub(in crate::runtime) struct Pending {
    pub(in crate::runtime) held: Held,
    pace: Pace,
    pub(in crate::runtime) offsets: OffsetsGrowth,
    /// Requests that wait for a job.
    pub(in crate::runtime) postponed: Vec<Work>,
    /// Logs that jobs create. Requests of clients for them wait.
    pub(in crate::runtime) creating: BTreeSet<PartitionId>,
    /// Fetchers that wait for their positions, each with its leader.
    pub(in crate::runtime) fetchers: Vec<(SpuId, oneshot::Sender<Vec<ReplicaPosition>>)>,
    /// Logs with new records, or with records that need a sync, since the end of the last turn.
    pub(in crate::runtime) dirty: BTreeSet<PartitionId>,
    /// Partitions with waiting consumers or producers. A turn checks the deadlines of no others.
    pub(in crate::runtime) waited_on: BTreeSet<PartitionId>,
    /// Number of fetches that wait for new records.
    pub(in crate::runtime) waiters: usize,
}
