//! Moves of replicas that operators request.

use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};

use super::replan::{self, Failed};
use crate::cluster::{ClusterState, MoveCause, Outcome, REPLICAS_MAX, assignments};
use crate::placement::{self, Move, NodeVolume};
use crate::session::shared::Shared;
use crate::session::topics::lifecycle;
use crate::session::{answer, request};

/// Moves one partition. The request may also ask for the plan only, or cancel a running move.
pub(crate) async fn reassign(
    shared: &Shared,
    request: v1::ReassignRequest,
) -> Result<v1::ReassignResponse, ErrorDetail> {
    replan::while_outdated(|| attempt(shared, &request)).await
}

async fn attempt(shared: &Shared, request: &v1::ReassignRequest) -> Result<v1::ReassignResponse, Failed> {
    let name = lifecycle::name(&request.topic)?;
    let view = shared.current().await?;
    let (topic_id, topic) =
        view.state.topic_by_name(name.as_str()).ok_or_else(|| lifecycle::unknown(&name))?;
    let id = PartitionId { topic_id, index: request.partition };
    if view.state.partition(id).is_none() {
        let text = format!("partition {name}/{} does not exist", request.partition);
        return Err(ErrorDetail::not_written(Reason::UnknownPartition, text).into());
    }
    if request.cancel {
        let version = cancel(shared, &view.state, id).await?;
        return Ok(v1::ReassignResponse { r#move: None, version });
    }
    if request.release {
        return Ok(v1::ReassignResponse {
            r#move: None,
            version: release(shared, &view.state, id, request.dry_run).await?,
        });
    }
    let (state, layout) = (&view.state, shared.layout(&view.state));
    let fewest =
        if request.may_lower_minimum { state.fewest_replicas(topic) } else { topic.config.min_in_sync };
    let planned = match &request.volume {
        Some(volume) => placement::relocate(state, layout, id, other_volume(state, id, volume, &request.to)?),
        None => placement::reassign(state, layout, id, &wanted(&request.to, fewest)?),
    };
    let planned = planned.map_err(|error| {
        ErrorDetail::not_written(Reason::NoPlacement, error.to_string())
            .retry_after(shared.settings.facts_fresh)
    })?;
    let version = view.state.version().0;
    let Some(planned) = planned else { return Ok(v1::ReassignResponse { r#move: None, version }) };
    let shown = to_wire(&view.state, &planned);
    if request.dry_run {
        return Ok(v1::ReassignResponse { r#move: Some(shown), version });
    }
    let change = start(shared, &view.state, &planned)
        .ok_or_else(|| answer::invalid("the partition was deleted in the meantime"))?;
    let version = replan::change(shared, change).await?;
    Ok(v1::ReassignResponse { r#move: Some(shown), version })
}

fn wanted(to: &[u32], min_in_sync: u32) -> Result<Vec<SpuId>, ErrorDetail> {
    let to: Vec<SpuId> = to.iter().copied().map(SpuId).collect();
    let count = saturate::<u32>(to.len());
    let twice = (0..to.len()).any(|at| to[..at].contains(&to[at]));
    if twice || !(min_in_sync.max(1)..=REPLICAS_MAX).contains(&count) {
        return Err(answer::invalid(format!(
            "name each storage node only once, and at least {min_in_sync} of them (min_in_sync of the topic)"
        )));
    }
    Ok(to)
}

/// Checks the request for a move within a node.
fn other_volume(
    state: &ClusterState,
    id: PartitionId,
    wanted: &v1::ReplicaAssignment,
    to: &[u32],
) -> Result<NodeVolume, ErrorDetail> {
    let (spu, volume) = (SpuId(wanted.spu_id), request::volume_id(&wanted.volume_id)?);
    let stays = state.partition(id).is_some_and(|partition| {
        partition
            .reassignment
            .as_ref()
            .map_or(partition.is_on(spu), |moving| moving.to.iter().any(|(other, _)| *other == spu))
    });
    match (to.is_empty(), state.spus().volume(spu, volume), stays) {
        (false, ..) => Err(answer::invalid("name either nodes or a volume")),
        (_, None, _) => Err(answer::invalid(format!("storage node {spu} has no such volume"))),
        (.., false) => Err(answer::invalid(format!("storage node {spu} has no replica of this partition"))),
        _ => Ok((spu, volume)),
    }
}

async fn release(
    shared: &Shared,
    state: &ClusterState,
    id: PartitionId,
    dry_run: bool,
) -> Result<u64, ErrorDetail> {
    if dry_run || state.partition(id).is_none_or(|partition| !partition.is_placed_by_hand) {
        return Ok(state.version().0);
    }
    let change = v1::ReleasePartition { topic_id: id.topic_id.to_bytes(), partition: id.index };
    Ok(shared.propose(Change::ReleasePartition(change)).await?.index)
}

async fn cancel(shared: &Shared, state: &ClusterState, id: PartitionId) -> Result<u64, Failed> {
    let partition = state.partition(id).filter(|partition| partition.reassignment.is_some());
    let Some(partition) = partition else {
        let text = "the partition is not being moved";
        return Err(ErrorDetail::not_written(Reason::ExpectationFailed, text).into());
    };
    if partition.reassignment.as_ref().is_some_and(|moving| moving.cause > MoveCause::Drain) {
        shared.hold_moves();
    }
    let change = v1::CancelReassignment {
        topic_id: id.topic_id.to_bytes(),
        partition: id.index,
        partition_epoch: partition.partition_epoch.0,
        reason: "an operator cancelled it".to_owned(),
    };
    replan::change(shared, Change::CancelReassignment(change)).await
}

/// Cancels a move that relieves a volume. Returns the new version and the way back; `None` if the move has ended.
async fn cancel_relief(shared: &Shared, id: PartitionId) -> Result<Option<(u64, v1::PartitionMove)>, Failed> {
    let state = shared.raft.view().state.clone();
    let moving = state.partition(id).and_then(|partition| partition.reassignment.clone());
    let Some(moving) = moving.filter(|moving| moving.cause == MoveCause::Relief) else { return Ok(None) };
    let back = Move { partition: id, from: moving.to, to: moving.from, cause: moving.cause };
    Ok(Some((cancel(shared, &state, id).await?, to_wire(&state, &back))))
}

/// Moves replicas off volumes that are short of room. The request may also ask for the plan only, or cancel
/// running moves.
pub(crate) async fn relieve(
    shared: &Shared,
    request: v1::RelieveRequest,
) -> Result<v1::RelieveResponse, ErrorDetail> {
    let view = shared.current().await?;
    let mut version = view.state.version().0;
    let mut moves = Vec::new();
    if request.cancel {
        shared.hold_moves();
        let relieving: Vec<PartitionId> = view
            .state
            .partitions()
            .filter(|(_, _, p)| p.reassignment.as_ref().is_some_and(|m| m.cause == MoveCause::Relief))
            .map(|(id, _, _)| id)
            .collect();
        for id in relieving {
            if let Some((cancelled, back)) = replan::while_outdated(|| cancel_relief(shared, id)).await? {
                version = cancelled;
                moves.push(back);
            }
        }
        return Ok(v1::RelieveResponse { moves, version });
    }
    for planned in placement::reliefs(&view.state, shared.layout(&view.state)) {
        if !request.dry_run {
            let state = shared.raft.view().state.clone();
            let Some(change) = start(shared, &state, &planned) else { continue };
            let proposed = shared.propose(change).await?;
            version = proposed.index;
            if !matches!(proposed.applied, Outcome::Changed(_)) {
                continue;
            }
        }
        moves.push(to_wire(&view.state, &planned));
    }
    Ok(v1::RelieveResponse { moves, version })
}

/// Returns the entry that begins a move; `None` if the partition was deleted.
pub(crate) fn start(shared: &Shared, state: &ClusterState, planned: &Move) -> Option<Change> {
    let partition = state.partition(planned.partition)?;
    // The sizes of former logs at these places would count as progress.
    let new = planned.to.iter().filter(|place| !partition.has_log_at(**place));
    shared.facts.change_sizes(|sizes| new.for_each(|place| sizes.forget(planned.partition, *place)));
    Some(Change::StartReassignment(v1::StartReassignment {
        topic_id: planned.partition.topic_id.to_bytes(),
        partition: planned.partition.index,
        partition_epoch: partition.partition_epoch.0,
        to: assignments(&planned.to),
        cause: planned.cause.to_wire().into(),
    }))
}

fn to_wire(state: &ClusterState, planned: &Move) -> v1::PartitionMove {
    v1::PartitionMove {
        topic_id: planned.partition.topic_id.to_bytes(),
        topic: state.topic(planned.partition.topic_id).map(|topic| topic.name.clone()).unwrap_or_default(),
        partition: planned.partition.index,
        from: assignments(&planned.from),
        to: assignments(&planned.to),
        cause: planned.cause.to_wire().into(),
    }
}
