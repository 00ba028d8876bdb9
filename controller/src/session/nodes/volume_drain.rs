//! Requests to drain one volume, or to end its drain.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};

use crate::cluster::{ClusterState, Mismatch, Outcome, rules_of};
use crate::placement;
use crate::session::shared::Shared;
use crate::session::{answer, request};

/// A repeated request changes nothing, and tells the progress.
pub(crate) async fn set(
    shared: &Shared,
    request: v1::DrainVolumeRequest,
) -> Result<v1::DrainVolumeResponse, ErrorDetail> {
    let view = shared.current().await?;
    let spu = SpuId(request.spu_id);
    let volume = request::volume_id(&request.volume_id)?;
    let Some(was_drained) = view.state.spus().volume(spu, volume).map(|volume| volume.is_drained) else {
        return Err(answer::invalid(format!("storage node {spu} has no volume {volume}")));
    };
    let is_drained = !request.cancel;
    let change = Change::SetVolumeDrain(v1::SetVolumeDrain {
        spu_id: spu.0,
        volume_id: request.volume_id,
        is_drained,
    });
    let after = preview(&view.state, change.clone())?;
    let mut version = view.state.version().0;
    if !request.dry_run && was_drained != is_drained {
        let proposed = shared.propose(change).await?;
        accept(&proposed.applied)?;
        version = proposed.index;
    }
    let shortfall = if is_drained { shortfall(shared, &after, spu) } else { v1::Shortfall::default() };
    Ok(v1::DrainVolumeResponse {
        version,
        was_drained,
        replicas: saturate::<u32>(after.logs_on(spu, volume)),
        unplaced_replicas: shortfall.replicas,
        missing_bytes: shortfall.missing_bytes,
    })
}

/// Applies the change to a copy of the state, so that a dry run has the checks of the entry.
fn preview(state: &ClusterState, change: Change) -> Result<ClusterState, ErrorDetail> {
    let entry =
        v1::Entry { rules: rules_of(state.feature_level()), change: Some(change), ..Default::default() };
    let mut after = state.clone();
    accept(&after.apply(state.version().0.saturating_add(1), &entry).outcome)?;
    Ok(after)
}

fn accept(outcome: &Outcome) -> Result<(), ErrorDetail> {
    match outcome {
        Outcome::Changed(_) | Outcome::NoOp(Mismatch::Unchanged) => Ok(()),
        Outcome::NoOp(mismatch) => Err(answer::mismatch(*mismatch)),
    }
}

/// The replicas on drained volumes of this node for which the planner finds no place.
fn shortfall(shared: &Shared, state: &ClusterState, spu: SpuId) -> v1::Shortfall {
    let is_drained = |(node, volume)| node == spu && state.spus().is_drained(node, volume);
    let preview = placement::preview_drain(state, shared.layout(state), &shared.settings.moves, is_drained);
    let mut shortfalls = preview.summary.unwrap_or_default().shortfalls.into_iter();
    shortfalls
        .find(|shortfall| shortfall.spu_id == spu.0 && shortfall.cause() == v1::MoveCause::Drain)
        .unwrap_or_default()
}
