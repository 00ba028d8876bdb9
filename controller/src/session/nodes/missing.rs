//! Volumes that a node names but does not have: an empty directory is in the place of the disk.
//!
//! A node with other volumes registers with those. The replicas on the missing volume stay assigned to it,
//! and the volume counts as failed. A node without any volume can't register, since it could serve nothing.
//! The leading controller remembers the volumes that it waits for and shows them in the cluster status.

use std::time::Duration;

use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};

use crate::cluster::{NOT_DECLARED, VolumeState};
use crate::session::shared::Shared;

/// A waiting node is forgotten if it does not ask for this time. Nodes ask again at least every 2 s.
const WAITING_MAX: Duration = Duration::from_secs(10);

/// Returns the error for a node that has none of its volumes. The cluster status shows the missing volumes
/// from now on.
///
/// Also declares the former run offline, so that its leaderships move. The new process answers probes, so the
/// judge would notice the silence of the former run late.
pub(crate) async fn waits(shared: &Shared, spu: SpuId, missing: Vec<v1::VolumeFacts>) -> ErrorDetail {
    let paths: Vec<&str> = missing.iter().map(|volume| volume.path.as_str()).collect();
    let text = format!(
        "every data directory of the storage node is empty ({}), although it had volumes; mount the disks, or, if they were replaced, run: plimsoll disk replace --spu {spu}",
        paths.join(", ")
    );
    shared.facts.wait(spu, shared.host.clock.now(), missing);
    let state = shared.raft.view().state.clone();
    if let Some(record) = state.spu(spu).filter(|record| record.state.is_live()) {
        let change = v1::SetSpuState {
            spu_id: spu.0,
            incarnation: record.incarnation.0,
            expected: record.state.to_wire().into(),
            wanted: v1::SpuState::Offline.into(),
            reason: "all its data directories are empty".to_owned(),
        };
        if let Err(error) = shared.propose(Change::SetSpuState(change)).await {
            // The node asks again, and so does this function.
            tracing::debug!(%spu, error.message, "the controllers did not commit that a storage node without volumes is offline");
        }
    }
    ErrorDetail::not_written(Reason::VolumeFailed, text).retry_after(Duration::from_secs(1))
}

/// Volumes that a node waits for before it can register.
pub(crate) fn waited_for(shared: &Shared, spu: SpuId) -> Option<Vec<v1::VolumeFacts>> {
    shared.facts.waiting(spu, shared.host.clock.now().saturating_sub(WAITING_MAX))
}

/// Proposes the state failed for missing volumes that were declared, with the same cause as for volumes that
/// are not declared. If that fails, the level that the node reports still keeps new replicas away.
pub(crate) async fn fail(shared: &Shared, spu: SpuId, missing: &[v1::VolumeFacts]) {
    for volume in missing {
        let state = shared.raft.view().state.clone();
        let Some(id) = VolumeId::from_slice(&volume.volume_id).ok() else { continue };
        let (Some(known), Some(incarnation)) = (state.spus().volume(spu, id), state.spus().incarnation(spu))
        else {
            continue;
        };
        if matches!(known.state, VolumeState::Failed { .. }) {
            continue;
        }
        let change = v1::SetVolumeState {
            spu_id: spu.0,
            volume_id: id.to_bytes(),
            incarnation: incarnation.0,
            expected: known.state.to_wire().into(),
            wanted: v1::VolumeState::Failed.into(),
            reason: NOT_DECLARED.to_owned(),
        };
        if let Err(error) = shared.propose(Change::SetVolumeState(change)).await {
            tracing::debug!(%spu, volume = %id, error.message, "the controllers did not commit that a missing volume has failed");
        }
    }
}
