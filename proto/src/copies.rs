//! The number of copies that topics get and have (`docs/design/placement.md#new-replicas`).

use crate::numbers::saturate;
use crate::v1::{SpuDuty, SpuInfo, TopicInfo};

/// Default number of replicas in a cluster with at least as many storage nodes.
pub const DEFAULT_MAX: u32 = 3;

/// The key among the inherited defaults of a topic whose creator gave no number of replicas.
pub const LEFT_TO_CLUSTER: &str = "replicas";

/// Replicas of a topic that leaves the number to a cluster with this many [`members`].
pub fn default_replicas(members: u32) -> u32 {
    members.clamp(1, DEFAULT_MAX)
}

/// Number of nodes that get new replicas, even while they are full or down. Only an operator takes a node out of this
/// count: by a cordon, a drain, `spu offline` or its removal.
pub fn members<'a>(spus: impl IntoIterator<Item = &'a SpuInfo>) -> u32 {
    let is_drained =
        |spu: &SpuInfo| !spu.volumes.is_empty() && spu.volumes.iter().all(|volume| volume.is_drained);
    let serving = spus.into_iter().filter(|spu| spu.duty() == SpuDuty::Serving && !is_drained(spu)).count();
    saturate::<u32>(serving)
}

/// Lowest number of replicas of the topic's partitions, present or added later. A partition that moves counts with the
/// replicas that it will have.
pub fn fewest(topic: &TopicInfo) -> u32 {
    let counts = topic.partitions.iter().map(|partition| {
        let replicas = partition.reassignment.as_ref().map_or(&partition.replicas, |moving| &moving.to);
        saturate::<u32>(replicas.len())
    });
    counts.chain(topic.config.map(|config| config.replicas)).min().unwrap_or(0)
}
