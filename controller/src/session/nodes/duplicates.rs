//! Keeps a copy of a node's data directories, such as a restored back-up, from taking the place of that node.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, ErrorDetail};

use crate::cluster::ClusterState;
use crate::session::answer;
use crate::session::shared::Shared;

/// Refuses a new process while the registered run answers at its address. Heartbeats alone do not show this: a new leading
/// controller has had none yet, and a copy may advertise the same address.
pub(crate) async fn refuse_beside_live_run(
    shared: &Shared,
    state: &ClusterState,
    request: &v1::RegisterRequest,
) -> Result<(), ErrorDetail> {
    let spu = SpuId(request.spu_id);
    let Some(record) = state.spu(spu).filter(|record| record.state.is_live()) else { return Ok(()) };
    let run = record.incarnation.0;
    if request.start_nonce[..] == record.start_nonce[..] || request.former_incarnation == run {
        return Ok(());
    }
    let answer = shared.vantage.ping(state.cluster_id(), &record.address, "", shared.settings.probe_timeout);
    if answer.await.is_none_or(|answer| (answer.spu_id, answer.incarnation) != (spu.0, run)) {
        return Ok(());
    }
    shared.facts.note_rival(spu, request.address.clone(), shared.host.clock.now());
    Err(answer::invalid(format!(
        "another process runs as SPU {spu} at {}: stop one of the two, or choose another --id; if this one runs on a restored back-up, stop it and run `plimsoll cluster restore`",
        record.address
    )))
}
