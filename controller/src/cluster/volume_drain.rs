//! The drain of one volume. The entry only marks it; the planner moves its replicas
//! (`docs/design/placement.md#drained-disks`).

use std::sync::Arc;

use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;

/// Begins or ends the drain. Its end cancels the moves that only this drain needed.
pub(super) fn apply(applying: &mut Applying<'_>, change: &v1::SetVolumeDrain) -> Result<Effect, Mismatch> {
    let spu_id = SpuId(change.spu_id);
    let volume_id = VolumeId::from_slice(&change.volume_id).map_err(|_| Mismatch::Malformed)?;
    let spu = applying.state.spu(spu_id).ok_or(Mismatch::UnknownSpu)?;
    let volume = spu.volumes.get(&volume_id).ok_or(Mismatch::UnknownVolume)?;
    expect(volume.is_drained != change.is_drained, Mismatch::Unchanged)?;
    let keeps_another = spu.volumes.iter().any(|(id, other)| *id != volume_id && !other.is_drained);
    expect(keeps_another || !change.is_drained, Mismatch::LastVolume)?;

    if let Some(spu) = applying.state.spus.for_change().get_mut(&spu_id)
        && let Some(volume) = Arc::make_mut(spu).volumes.get_mut(&volume_id)
    {
        volume.is_drained = change.is_drained;
    }
    applying.touched.spus.insert(spu_id);
    applying.event(v1::ClusterEvent {
        kind: "volume_drain".to_owned(),
        spu_id: spu_id.0,
        volume_id: volume_id.to_bytes(),
        from: name(!change.is_drained).to_owned(),
        to: name(change.is_drained).to_owned(),
        reason: "an operator asked for it".to_owned(),
        ..Default::default()
    });
    if !applying.state.spus().is_drained(spu_id, volume_id) {
        let place = (spu_id, volume_id);
        applying.call_drains_off(|_, moving| moving.from.contains(&place) && !moving.to.contains(&place));
    }
    Ok(Effect::Done)
}

fn name(is_drained: bool) -> &'static str {
    if is_drained { "draining" } else { "serving" }
}
