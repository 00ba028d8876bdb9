//! The replicas that a move adds (`docs/design/placement.md#moves-within-a-node`).

use crate::ids::{SpuId, VolumeId};
use crate::v1::{Arrival, PartitionInfo, ReplicaAssignment};

impl SpuId {
    /// The id by which a leader knows the future replica of this node. The twin of a twin is the node again.
    #[must_use]
    pub const fn twin(self) -> Self {
        Self(self.0 ^ (1 << 31))
    }
}

impl PartitionInfo {
    /// The volume to which the replica of this node moves from another volume of the node.
    pub fn future_volume(&self, spu: SpuId) -> Option<VolumeId> {
        let (now, then) = (on(&self.replicas, spu)?, on(&self.reassignment.as_ref()?.to, spu)?);
        VolumeId::from_slice(&then.volume_id).ok().filter(|_| now.volume_id != then.volume_id)
    }

    /// The replicas without those that a running move adds.
    pub fn settled(&self) -> &[ReplicaAssignment] {
        self.reassignment.as_ref().map_or(&self.replicas, |moving| &moving.from)
    }

    /// True if fewer replicas are in sync than the partition has without a running move.
    pub fn lacks_copy(&self) -> bool {
        self.in_sync.len() < self.settled().len()
    }

    /// Tells whether a move is still filling the log on this volume.
    pub fn arrival(&self, spu: SpuId, volume: VolumeId) -> Arrival {
        match &self.reassignment {
            Some(_) if self.future_volume(spu) == Some(volume) => Arrival::Future,
            Some(moving) if on(&moving.from, spu).is_none() && !self.in_sync.contains(&spu.0) => {
                Arrival::Added
            }
            Some(_) | None => Arrival::None,
        }
    }
}

fn on(replicas: &[ReplicaAssignment], spu: SpuId) -> Option<&ReplicaAssignment> {
    replicas.iter().find(|replica| replica.spu_id == spu.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Reassignment;

    #[test]
    fn a_move_fills_added_replicas_until_they_are_in_sync_and_future_ones_until_they_take_over() {
        let volume = |id| VolumeId([id; 16]);
        let places = |places: &[(u32, u8)]| {
            let place = |(spu_id, id): &(u32, u8)| ReplicaAssignment {
                spu_id: *spu_id,
                volume_id: volume(*id).to_bytes(),
            };
            places.iter().map(place).collect()
        };
        let (from, to) = (places(&[(1, 1), (2, 2)]), places(&[(1, 9), (3, 3), (4, 4)]));
        let info = PartitionInfo {
            replicas: places(&[(1, 1), (2, 2), (3, 3), (4, 4)]),
            in_sync: vec![1, 4],
            reassignment: Some(Reassignment { from, to, ..Default::default() }),
            ..Default::default()
        };
        let arrivals =
            [(1, 1), (1, 9), (2, 2), (3, 3), (4, 4)].map(|(spu, id)| info.arrival(SpuId(spu), volume(id)));
        assert_eq!(arrivals, [Arrival::None, Arrival::Future, Arrival::None, Arrival::Added, Arrival::None]);
        assert_eq!([1, 2, 3].map(|spu| info.future_volume(SpuId(spu))), [Some(volume(9)), None, None]);
    }
}
