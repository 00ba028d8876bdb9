//! Removal of storage nodes that never come back.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};

use crate::cluster::SpuState;
use crate::session::answer;
use crate::session::shared::Shared;

/// Removes a node that is offline and holds no replicas.
pub(crate) async fn remove(
    shared: &Shared,
    request: v1::RemoveSpuRequest,
) -> Result<v1::RemoveSpuResponse, ErrorDetail> {
    let spu_id = SpuId(request.spu_id);
    let view = shared.current().await?;
    let Some(spu) = view.state.spu(spu_id) else {
        return Err(answer::invalid(format!("storage node {spu_id} does not exist")));
    };
    let unmet = |why: String| ErrorDetail::not_written(Reason::ExpectationFailed, why);
    match view.state.replicas_on(spu_id) {
        0 => {}
        held => {
            let replicas = if held == 1 { "replica" } else { "replicas" };
            let why = format!(
                "storage node {spu_id} still has {held} {replicas}; move them to other nodes first with `plimsoll spu drain {spu_id}`"
            );
            return Err(unmet(why));
        }
    }
    if spu.state != SpuState::Offline {
        return Err(unmet(format!("storage node {spu_id} is {}; stop its process first", spu.state)));
    }
    if request.dry_run {
        return Ok(v1::RemoveSpuResponse { version: view.state.version().0 });
    }
    let change = v1::RemoveSpu { spu_id: spu_id.0, incarnation: spu.incarnation.0 };
    let (version, _) = shared.change(Change::RemoveSpu(change)).await?;
    Ok(v1::RemoveSpuResponse { version })
}
