//! Shows operators the plan of moves, and lets them pause it.

use plimsoll_proto::access::Scope;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};

use crate::cluster::{ClusterState, Mismatch, Outcome, moves_are_paused};
use crate::placement;
use crate::session::answer;
use crate::session::shared::Shared;

pub(crate) async fn list(
    shared: &Shared,
    scope: &Scope,
    request: v1::ListMovesRequest,
) -> Result<v1::ListMovesResponse, ErrorDetail> {
    let state = &shared.current().await?.state;
    let mut outlook = match request.drained_spu_id {
        0 => {
            let mut published = shared.outlook.subscribe();
            let first = published.wait_for(Option::is_some);
            let first = shared.host.clock.timeout(shared.settings.read_timeout, first).await;
            let outlook = first.ok().and_then(|it| it.ok()?.as_deref().cloned());
            outlook
                .ok_or_else(|| answer::no_quorum("this controller was just elected and has no plan yet"))?
        }
        spu => of_drain(shared, state, SpuId(spu)),
    };
    outlook.moves.retain(|status| scope.sees(&status.topic));
    outlook.withheld.retain(|status| scope.sees(&status.topic));
    outlook.summary.get_or_insert_default().is_paused = moves_are_paused(state);
    Ok(outlook)
}

/// The summary of the last plan; `None` before the first.
pub(crate) fn summary(shared: &Shared, state: &ClusterState) -> Option<v1::MoveSummary> {
    let summary = shared.outlook.borrow().as_ref()?.summary.clone()?;
    Some(v1::MoveSummary { is_paused: moves_are_paused(state), ..summary })
}

/// The steps that would empty a node.
fn of_drain(shared: &Shared, state: &ClusterState, spu: SpuId) -> v1::ListMovesResponse {
    placement::preview_drain(state, shared.layout(state), &shared.settings.moves, |(node, _)| node == spu)
}

pub(crate) async fn pause(
    shared: &Shared,
    request: v1::PauseMovesRequest,
) -> Result<v1::PauseMovesResponse, ErrorDetail> {
    let proposed = shared.propose(Change::PauseMoves(request)).await?;
    let was_paused = match proposed.applied {
        Outcome::Changed(_) => !request.is_paused,
        Outcome::NoOp(Mismatch::Unchanged) => request.is_paused,
        Outcome::NoOp(mismatch) => return Err(answer::mismatch(mismatch)),
    };
    if !request.is_paused {
        shared.end_hold_of_moves();
    }
    Ok(v1::PauseMovesResponse { was_paused, version: proposed.index })
}
