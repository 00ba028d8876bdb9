//! Functions about nodes and their volumes that several acts need.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use plimsoll_client::{MetadataImage, SpuId, VolumeState};
use plimsoll_proto::v1;

use super::Story;
use crate::copies;
use crate::rig::Space;

/// The number of partitions of all topics that a node leads.
pub(super) fn leaderships(image: &MetadataImage, spu: u32) -> usize {
    image
        .topics
        .values()
        .flat_map(|topic| &topic.partitions)
        .filter(|partition| partition.leader == spu)
        .count()
}

/// True if the node's replicas are in every in-sync set of their partitions.
pub(super) fn all_in_sync(image: &MetadataImage, spu: u32) -> bool {
    image
        .topics
        .values()
        .flat_map(|topic| &topic.partitions)
        .filter(|partition| partition.replicas.iter().any(|replica| replica.spu_id == spu))
        .all(|partition| partition.in_sync.contains(&spu))
}

/// The committed state of a node's only volume.
pub(super) fn volume_state(image: &MetadataImage, spu: u32) -> VolumeState {
    let info = image.spus.get(&SpuId(spu)).and_then(|info| info.volumes.first());
    info.map_or(VolumeState::Unspecified, v1::VolumeInfo::state)
}

impl Story {
    /// Free space below which the node's disk is ReadOnly.
    pub(super) async fn read_only_mark(&self, spu: u32) -> anyhow::Result<u64> {
        let facts = self.run.facts(spu).await?;
        Ok(facts.first().context("the node has reported no volume")?.read_only_enter_bytes)
    }

    /// The space of a node's disk, from its filesystem.
    pub(super) fn space(&self, spu: u32) -> anyhow::Result<Space> {
        self.run.cluster.disk(spu).space()
    }

    /// Log ends of a node's replicas of `flights`; partitions that do not answer are left out.
    pub(super) async fn log_ends(&self, spu: u32) -> anyhow::Result<BTreeMap<u32, u64>> {
        let mut ends = BTreeMap::new();
        for partition in 0..3 {
            if let Ok(found) = copies::offsets(&self.run.client, spu, "flights", partition).await {
                ends.insert(partition, found.log_end);
            }
        }
        Ok(ends)
    }

    /// The first time after `from` at which the volume of `spu` had a new batch and was writable by a
    /// committed entry. A leader shows a new batch by an acknowledgement, a follower by a log end beyond
    /// `baseline`. `None` after `limit`.
    pub(super) async fn first_batch_again(
        &self,
        spu: u32,
        from: Duration,
        baseline: &BTreeMap<u32, u64>,
        limit: Duration,
    ) -> anyhow::Result<Option<Duration>> {
        let deadline = from + limit;
        let mut took: Option<Duration> = None;
        let mut writable: Option<Duration> = None;
        while self.now() < deadline {
            if writable.is_none() && volume_state(&self.run.client.metadata(), spu) == VolumeState::Writable {
                writable = Some(self.now());
            }
            if took.is_none() {
                took = self.run.first_ack(from, |ack| ack.spu == spu);
            }
            if took.is_none() {
                let ends = self.log_ends(spu).await?;
                let moved = ends
                    .iter()
                    .any(|(partition, end)| baseline.get(partition).is_some_and(|before| end > before));
                took = moved.then(|| self.now());
            }
            if let (Some(took), Some(writable)) = (took, writable) {
                return Ok(Some(took.max(writable)));
            }
            self.run.host.clock.sleep(Duration::from_millis(5)).await;
        }
        Ok(None)
    }
}
