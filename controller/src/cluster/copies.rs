//! The number of replicas of a topic: replicas that wait for room or for their node, and added replicas.

use std::sync::Arc;

use plimsoll_proto::ids::{LeaderEpoch, PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::REPLICAS_MAX;
use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;
use super::partition::{Partition, Replica};
use super::state::ClusterState;
use crate::election;

impl ClusterState {
    /// Number of nodes that get new replicas, as [`plimsoll_proto::copies::members`] counts them in metadata.
    pub fn members(&self) -> u32 {
        let serving = self.spus.values().filter(|spu| spu.gets_replicas()).count();
        saturate::<u32>(serving)
    }

    /// True if a replica of a new partition on this volume begins in the in-sync set.
    pub fn takes_part(&self, spu: SpuId, volume: VolumeId) -> bool {
        self.spus().state(spu).is_live() && self.spus().is_writable(spu, volume)
    }

    /// True if an entry may assign a replica to this volume, whether it can take part or must wait.
    pub fn may_assign(&self, spu: SpuId, volume: VolumeId) -> bool {
        self.spus().volume(spu, volume).is_some() && !self.spus().has_own_drain(spu, volume)
    }

    /// Checks the places of new replicas of one partition.
    pub(super) fn new_replicas(&self, places: &[v1::ReplicaAssignment]) -> Result<Vec<Replica>, Mismatch> {
        let mut replicas: Vec<Replica> = Vec::new();
        for place in places {
            let spu = SpuId(place.spu_id);
            let volume = VolumeId::from_slice(&place.volume_id).map_err(|_| Mismatch::Malformed)?;
            expect(self.may_assign(spu, volume), Mismatch::PlacementChanged)?;
            expect(replicas.iter().all(|other| other.spu != spu), Mismatch::Malformed)?;
            replicas.push(Replica { spu, volume, cache_lost: None });
        }
        Ok(replicas)
    }

    /// Returns the partition with the replicas that it lacks to have `total`.
    fn with_added(
        &self,
        partition: &Partition,
        added: &[v1::ReplicaAssignment],
        total: u32,
    ) -> Result<Partition, Mismatch> {
        expect(added.len() == partition.lacks(total), Mismatch::OtherConfig)?;
        if added.is_empty() {
            return Ok(partition.clone());
        }
        expect(partition.reassignment.is_none(), Mismatch::MoveUnderWay)?;
        let added = self.new_replicas(added)?;
        expect(added.iter().all(|replica| !partition.is_on(replica.spu)), Mismatch::PlacementChanged)?;
        let mut next = partition.clone();
        next.replicas.extend(added);
        let mut next = election::raise_epochs(partition, next);
        // As for a move: the leader must forget what it knew of an earlier replica on the same node.
        next.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
        Ok(next)
    }
}

impl Partition {
    /// Number of replicas that the partition lacks to have `total`, once a move that is under way has ended.
    pub fn lacks(&self, total: u32) -> usize {
        let has = self.reassignment.as_ref().map_or(self.replicas.len(), |moving| moving.to.len());
        saturate::<usize>(total).saturating_sub(has)
    }
}

impl Applying<'_> {
    /// Adds replicas outside the in-sync sets. Leaders, sets and `min_in_sync` stay, so producers go on.
    pub(super) fn add_replicas(&mut self, change: &v1::AddReplicasEntry) -> Result<Effect, Mismatch> {
        let topic_id = TopicId::from_slice(&change.topic_id).map_err(|_| Mismatch::Malformed)?;
        expect(change.total <= REPLICAS_MAX, Mismatch::Malformed)?;
        let topic = self.state.topic(topic_id).ok_or(Mismatch::UnknownPartition)?;
        expect(change.total >= topic.config.replicas, Mismatch::OtherConfig)?;
        expect(change.added.len() == topic.partitions.len(), Mismatch::OtherConfig)?;
        let mut grown = Vec::new();
        for (index, (before, added)) in (0..).zip(topic.partitions.iter().zip(&change.added)) {
            let after = self.state.with_added(before, &added.replicas, change.total)?;
            grown.extend((after != *before).then_some((PartitionId { topic_id, index }, after)));
        }
        expect(!grown.is_empty() || change.total > topic.config.replicas, Mismatch::Unchanged)?;
        for (id, after) in grown {
            self.store_partition(id, after, "replicas added");
        }
        self.prepare_minimum(topic_id, change.total);
        self.store_replicas(topic_id, change.total);
        Ok(Effect::Done)
    }

    /// Updates the topic's number of replicas when moves have given all its partitions the same other number.
    pub(super) fn follow_partitions(&mut self, id: TopicId) {
        let Some(topic) = self.state.topic(id) else { return };
        let count = |partition: &Partition| {
            u32::try_from(partition.replicas.len()).ok().filter(|_| partition.reassignment.is_none())
        };
        let Some(first) = topic.partitions.first().and_then(count) else { return };
        if first != topic.config.replicas
            && first >= topic.config.min_in_sync
            && topic.partitions.iter().all(|partition| count(partition) == Some(first))
        {
            self.store_replicas(id, first);
        }
    }

    fn store_replicas(&mut self, id: TopicId, replicas: u32) {
        let Some(topic) = self.state.topics.get_mut(&id) else { return };
        let topic = Arc::make_mut(topic);
        let before = std::mem::replace(&mut topic.config.replicas, replicas);
        let name = topic.name.clone();
        self.touched.topics.insert(id);
        self.event(v1::ClusterEvent {
            kind: "topic_altered".to_owned(),
            topic_id: id.to_bytes(),
            from: name,
            to: format!("replicas {before} -> {replicas}"),
            ..Default::default()
        });
    }
}
