//! Removal of volumes that their nodes no longer have (`docs/design/placement.md#drained-disks`).

use std::sync::Arc;

use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;
use super::node::Spu;

/// Forgets the volume, which ends its alert. A volume with a replica stays: it may have the only copy of records.
pub(super) fn apply(applying: &mut Applying<'_>, change: &v1::RemoveVolume) -> Result<Effect, Mismatch> {
    let spu_id = SpuId(change.spu_id);
    let volume_id = VolumeId::from_slice(&change.volume_id).map_err(|_| Mismatch::Malformed)?;
    let before = applying.spu(spu_id, change.incarnation)?.clone();
    let volume = before.volumes.get(&volume_id).ok_or(Mismatch::UnknownVolume)?;
    expect(volume.is_undeclared(), Mismatch::OtherState)?;
    expect(!applying.state.has_logs_on(spu_id, volume_id), Mismatch::HoldsReplicas)?;
    expect(before.volumes.len() > 1, Mismatch::LastVolume)?;

    if let Some(spu) = applying.state.spus.for_change().get_mut(&spu_id) {
        Arc::make_mut(spu).volumes.remove(&volume_id);
    }
    applying.touched.spus.insert(spu_id);
    tell_removed(applying, spu_id, &before);
    Ok(Effect::Done)
}

/// Adds an event for each volume that the node had `before` this entry, and has no longer.
pub(super) fn tell_removed(applying: &mut Applying<'_>, spu_id: SpuId, before: &Spu) {
    for (volume_id, volume) in &before.volumes {
        if applying.state.spus().volume(spu_id, *volume_id).is_none() {
            applying.event(v1::ClusterEvent {
                kind: "volume_removed".to_owned(),
                spu_id: spu_id.0,
                volume_id: volume_id.to_bytes(),
                from: volume.path.clone(),
                reason: "it holds no replica, and its node no longer uses it".to_owned(),
                ..Default::default()
            });
        }
    }
}
