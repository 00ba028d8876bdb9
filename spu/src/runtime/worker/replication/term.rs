//! Reads from the metadata what the leader of a partition must know.

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionEpoch, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, SpuState, VolumeState};

use crate::replica::{Peer, PeerKind, Term};

pub(crate) fn term(
    image: &MetadataImage,
    info: &v1::PartitionInfo,
    config: &v1::TopicConfig,
    me: SpuId,
    flush_ack: bool,
) -> Term {
    let in_reserve = config.offsets_area_bytes > 0;
    let peer = |spu: SpuId, volume: VolumeId, kind| {
        let node = image.spus.get(&spu);
        // A node in the state Joining may not lead yet, but its copies are as good as others.
        let online =
            node.is_some_and(|node| !matches!(node.state(), SpuState::Offline | SpuState::Unspecified));
        let state = image.volume_state(spu, volume);
        let takes_writes =
            state == VolumeState::Writable || (in_reserve && state == VolumeState::WriteOffline);
        Peer {
            incarnation: node.map(|node| Incarnation(node.incarnation)),
            writable: online && takes_writes,
            kind,
        }
    };
    let peers = info.replicas.iter().flat_map(|replica| {
        let (spu, volume) =
            (SpuId(replica.spu_id), VolumeId::from_slice(&replica.volume_id).unwrap_or(VolumeId([0; 16])));
        let is_added = info.arrival(spu, volume) == v1::Arrival::Added;
        let present = (spu != me)
            .then(|| (spu, peer(spu, volume, if is_added { PeerKind::Added } else { PeerKind::Settled })));
        let future = info.future_volume(spu).map(|future| {
            let replaces_complete = (info.in_sync.contains(&spu.0) || info.eligible.contains(&spu.0))
                && image.volume_state(spu, volume) != VolumeState::Failed;
            (spu.twin(), peer(spu, future, PeerKind::Future { replaces_complete }))
        });
        present.into_iter().chain(future)
    });
    Term {
        me,
        epoch: LeaderEpoch(info.leader_epoch),
        partition_epoch: PartitionEpoch(info.partition_epoch),
        in_sync: info.in_sync.iter().map(|spu| SpuId(*spu)).collect(),
        has_former: !info.former.is_empty(),
        peers: peers.collect(),
        min_in_sync: saturate::<usize>(config.min_in_sync).max(1),
        flush_ack,
        syncs_alone: config.flush() == v1::FlushPolicy::Unspecified,
        in_reserve,
    }
}
