//! Requests to cordon or drain a node, to take it offline, or to put it back into service.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};

use crate::cluster::{Duty, Mismatch, Outcome};
use crate::session::answer;
use crate::session::shared::Shared;

/// Attempts when the node restarts or another request changes its duty in between.
const ATTEMPTS: u32 = 5;

pub(crate) async fn set(
    shared: &Shared,
    request: v1::SetSpuDutyRequest,
) -> Result<v1::SetSpuDutyResponse, ErrorDetail> {
    let wanted = Duty::from_wire(request.duty)
        .ok_or_else(|| answer::invalid("this controller does not know the duty"))?;
    let spu_id = SpuId(request.spu_id);
    for _ in 0..ATTEMPTS {
        let view = shared.current().await?;
        let Some(spu) = view.state.spu(spu_id) else {
            return Err(answer::invalid(format!("storage node {spu_id} does not exist")));
        };
        let before = spu.duty;
        if before == wanted {
            let version = view.state.version().0;
            return Ok(v1::SetSpuDutyResponse { version, before: before.to_wire().into() });
        }
        let change = v1::SetSpuDuty {
            spu_id: spu_id.0,
            incarnation: spu.incarnation.0,
            expected: before.to_wire().into(),
            wanted: wanted.to_wire().into(),
            reason: format!("an operator asked for: {wanted}"),
            force: request.force,
        };
        let proposed = shared.propose(Change::SetSpuDuty(change)).await?;
        match proposed.applied {
            Outcome::Changed(_) => {
                let version = proposed.index;
                return Ok(v1::SetSpuDutyResponse { version, before: before.to_wire().into() });
            }
            Outcome::NoOp(Mismatch::OtherState | Mismatch::StaleIncarnation) => {}
            Outcome::NoOp(Mismatch::LastCopy) => {
                let text = format!(
                    "storage node {spu_id} has the only live in-sync replica of a partition; drain the node first, or use --force"
                );
                return Err(ErrorDetail::not_written(Reason::ExpectationFailed, text));
            }
            Outcome::NoOp(mismatch) => return Err(answer::mismatch(mismatch)),
        }
    }
    Err(ErrorDetail::not_written(
        Reason::ExpectationFailed,
        "the state of the storage node kept changing; try again",
    ))
}
