//! The volumes that a registration declares, although an empty directory may be in the place of a disk.

use crate::cluster::ClusterState;
use crate::placement;
use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

/// Removes the missing volumes from a registration and returns them.
pub(crate) fn taken_out(request: &mut v1::RegisterRequest) -> Vec<v1::VolumeFacts> {
    let (missing, there) =
        std::mem::take(&mut request.volumes).into_iter().partition(|volume| volume.missing);
    request.volumes = there;
    missing
}

/// Returns the volumes to declare in a registration: the present ones, and missing ones without replicas. The
/// state would forget the latter otherwise, and at its next start the node would take the empty directory for
/// a new volume.
pub(crate) fn declared(
    state: &ClusterState,
    spu: SpuId,
    there: Vec<v1::VolumeFacts>,
    missing: &[v1::VolumeFacts],
) -> Vec<v1::VolumeDeclared> {
    let load = placement::load(state);
    let would_be_forgotten = |volume: &&v1::VolumeFacts| {
        let id = VolumeId::from_slice(&volume.volume_id).ok();
        id.is_some_and(|id| state.spus().volume(spu, id).is_some() && !load.contains_key(&(spu, id)))
    };
    there
        .into_iter()
        .chain(missing.iter().filter(would_be_forgotten).cloned())
        .map(|volume| v1::VolumeDeclared { volume_id: volume.volume_id, path: volume.path })
        .collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::{Cluster, registration, volume};

    #[test]
    fn a_missing_volume_is_declared_only_when_it_would_be_forgotten() {
        let mut cluster = Cluster::with_topic();
        let more = |id| v1::VolumeDeclared { volume_id: volume(id).to_bytes(), path: format!("/d{id}") };
        let mut first = registration(1, 2);
        first.volumes.push(more(8));
        cluster.done(Change::RegisterSpu(first));
        // Volume 1 of node 1 holds a replica, volume 8 holds none, and volume 9 was never registered.
        for (there, missing, expected) in [(1, 8, &[1, 8][..]), (8, 1, &[8]), (1, 9, &[1])] {
            let facts = |id, missing| v1::VolumeFacts {
                volume_id: volume(id).to_bytes(),
                missing,
                ..Default::default()
            };
            let volumes = vec![facts(missing, true), facts(there, false)];
            let mut request = v1::RegisterRequest { spu_id: 1, volumes, ..Default::default() };
            let missing = taken_out(&mut request);
            let declared = declared(&cluster.state, SpuId(1), request.volumes, &missing);
            let ids: Vec<u8> = declared.iter().map(|volume| volume.volume_id[0]).collect();
            assert_eq!(ids, expected, "{missing:?}");
        }
    }
}
