//! Changes of the in-sync set, as partition leaders request them.

use std::collections::BTreeSet;

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionEpoch, PartitionId, SpuId};
use plimsoll_proto::v1;

use super::apply::{expect, partition_id};
use super::expectation::Mismatch;
use super::partition::Partition;
use super::state::ClusterState;
use crate::election;

impl ClusterState {
    /// Returns the partition as the entry would leave it. Sessions call this before they propose, so that a
    /// leader that repeats an impossible request costs no entries.
    ///
    /// # Errors
    /// The expectation of the entry that does not hold.
    pub fn with_in_sync(&self, change: &v1::SetInSync) -> Result<(PartitionId, Partition), Mismatch> {
        let id = partition_id(&change.topic_id, change.partition)?;
        let partition = self.partition(id).ok_or(Mismatch::UnknownPartition)?;
        let leader = (SpuId(change.leader), Incarnation(change.leader_incarnation));
        let led =
            partition.leader == Some(leader) && partition.leader_epoch == LeaderEpoch(change.leader_epoch);
        expect(led, Mismatch::StaleLeaderEpoch)?;
        expect(
            partition.partition_epoch == PartitionEpoch(change.partition_epoch),
            Mismatch::StalePartitionEpoch,
        )?;
        let mut next = partition.clone();
        let (future, present): (Vec<_>, Vec<_>) = change
            .in_sync
            .iter()
            .partition(|member| partition.future_volume(SpuId(member.spu_id).twin()).is_some());
        next.in_sync = self.checked_members(self.rules(id), partition, &present)?;
        for member in &future {
            let spu = SpuId(member.spu_id).twin();
            let volume = partition.future_volume(spu).ok_or(Mismatch::IneligibleMember)?;
            expect(
                self.spus().incarnation(spu) == Some(Incarnation(member.incarnation)),
                Mismatch::StaleIncarnation,
            )?;
            expect(self.takes_part(spu, volume) && !change.fence, Mismatch::IneligibleMember)?;
            next.relocate(spu, volume);
            next.in_sync.insert(spu);
        }
        expect(next.in_sync.contains(&leader.0), Mismatch::IneligibleMember)?;
        if change.fence {
            expect(next.in_sync == partition.in_sync, Mismatch::Malformed)?;
            next.partition_epoch = PartitionEpoch(partition.partition_epoch.0.saturating_add(1));
            return Ok((id, next));
        }
        for replica in next.replicas.iter_mut().filter(|replica| next.in_sync.contains(&replica.spu)) {
            replica.cache_lost = None;
        }
        // The leader was alive after these replicas had left, so they have not left a dead leader.
        next.former.clear();
        election::remember_eligible(self.min_in_sync(id), partition, &mut next);
        expect(next != *partition, Mismatch::Unchanged)?;
        let mut next = election::raise_epochs(partition, self.settled(id, &next));
        if !future.is_empty() {
            // The leader must forget what it knew of the old log.
            next.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
        }
        Ok((id, next))
    }

    /// Returns the entry after which `change` can no longer be applied; `None` if `change` can never be
    /// applied anyway.
    ///
    /// Without this entry a copy of `change` that is still in flight could be applied later: an obstacle such
    /// as a full volume may be gone by then.
    pub fn fence(&self, change: &v1::SetInSync) -> Option<v1::SetInSync> {
        let partition = self.partition(partition_id(&change.topic_id, change.partition).ok()?)?;
        let (leader, leader_incarnation) = partition.leader?;
        let current = partition.partition_epoch == PartitionEpoch(change.partition_epoch)
            && leader == SpuId(change.leader)
            && leader_incarnation == Incarnation(change.leader_incarnation);
        let member = |spu: &SpuId| {
            Some(v1::InSyncMember { spu_id: spu.0, incarnation: self.spus().incarnation(*spu)?.0 })
        };
        Some(v1::SetInSync {
            in_sync: partition.in_sync.iter().map(member).collect::<Option<_>>()?,
            leader_epoch: partition.leader_epoch.0,
            reason: "the controllers refused an in-sync set".to_owned(),
            fence: true,
            ..change.clone()
        })
        .filter(|_| current)
    }

    /// Checks the proposed members. Each must be named with its current run. A new member also needs a live
    /// node and a volume that takes writes. A full volume is enough while the set is too small, because it takes markers.
    fn checked_members(
        &self,
        rules: election::Rules,
        partition: &Partition,
        members: &[&v1::InSyncMember],
    ) -> Result<BTreeSet<SpuId>, Mismatch> {
        let is_short = u32::try_from(partition.in_sync.len()).is_ok_and(|count| count < rules.min_in_sync);
        let rules = election::Rules { in_reserve: rules.in_reserve || is_short, ..rules };
        let mut set = BTreeSet::new();
        for member in members {
            let spu = SpuId(member.spu_id);
            let replica = partition.replica(spu).ok_or(Mismatch::IneligibleMember)?;
            let current = self.spus().incarnation(spu).ok_or(Mismatch::UnknownSpu)?;
            expect(current == Incarnation(member.incarnation), Mismatch::StaleIncarnation)?;
            if !partition.in_sync.contains(&spu) {
                let fit = self.spus().state(spu).is_live() && rules.takes_writes(self, spu, replica.volume);
                expect(fit, Mismatch::IneligibleMember)?;
            }
            expect(set.insert(spu), Mismatch::Malformed)?;
        }
        Ok(set)
    }

    /// Settles the partition by the rules of its topic.
    pub(super) fn settled(&self, id: PartitionId, partition: &Partition) -> Partition {
        election::settle(self, self.rules(id), partition)
    }

    fn min_in_sync(&self, id: PartitionId) -> u32 {
        self.rules(id).min_in_sync
    }

    fn rules(&self, id: PartitionId) -> election::Rules {
        self.topic(id.topic_id).map_or(1.into(), |topic| (&topic.config).into())
    }
}
