//! Before the controller proposes an entry that moves leaderships on purpose, the leaders hand over their logs
//! (`docs/design/replication.md#handovers`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_host::ChannelOptions;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change, peer_client::PeerClient};

use crate::cluster::{ClusterState, PlannedMove};
use crate::session::shared::Shared;

/// Longest delay of an entry. Leaders answer within 1.5 s, and a full volume must have new leaders within 2 s.
const WAIT_MAX: Duration = Duration::from_millis(1600);

/// Decides about an entry if a successor does not get all acknowledged records in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Urgency {
    /// The entry is not proposed. Its proposer tries again, or tells the operator.
    CanWait,
    /// The leader removes that successor from the in-sync set, and the entry is proposed.
    Urgent,
}

impl Urgency {
    /// An entry about one partition can wait. An entry about a node or a volume states a fact, and is urgent. Only a lack of
    /// memory can wait, too: such a node may be slow to answer, but it still has its records and serves its followers.
    pub(crate) fn of(change: &Change) -> Self {
        match change {
            Change::MoveLeader(_)
            | Change::ForceLeader(_)
            | Change::SetInSync(_)
            | Change::SetSpuMemory(_)
            | Change::StartReassignment(_)
            | Change::FinishReassignment(_)
            | Change::CancelReassignment(_) => Self::CanWait,
            _ => Self::Urgent,
        }
    }
}

/// Waits until the successors of all leaders that `entry` would replace have the acknowledged records.
///
/// # Errors
/// EXPECTATION_FAILED if the entry can wait and a successor lacks records.
pub(crate) async fn prepare(shared: &Shared, entry: &v1::Entry, urgency: Urgency) -> Result<(), ErrorDetail> {
    let deadline = shared.host.clock.now().saturating_add(WAIT_MAX);
    let (mut asked, mut behind) = (BTreeSet::new(), BTreeSet::new());
    // The state changes during a handover, so the entry may then choose other successors, or move other partitions.
    let at_risk: Vec<PlannedMove> = loop {
        let state = shared.leading()?.state.clone();
        let planned = state.planned_moves(entry);
        let new: Vec<_> = planned.iter().copied().filter(|one| !asked.contains(one)).collect();
        if new.is_empty() || shared.host.clock.now() >= deadline {
            break planned.into_iter().filter(|one| behind.contains(one) || !asked.contains(one)).collect();
        }
        behind.extend(Box::pin(ask_leaders(shared, &state, &new, urgency, deadline)).await);
        asked.extend(new);
    };
    let Some(PlannedMove { partition, from, to, .. }) = at_risk.first() else { return Ok(()) };
    if urgency == Urgency::CanWait {
        let text = format!(
            "SPU {from} still leads partition {partition}: it could not hand over its last records to SPU {to} in time; try again"
        );
        return Err(ErrorDetail::not_written(Reason::ExpectationFailed, text));
    }
    tracing::warn!(
        partitions = at_risk.len(), first = %partition, %from, %to,
        "leaderships move without a complete handover; records that were acknowledged with acks=leader may be lost"
    );
    Ok(())
}

/// Asks all leaders at the same time. Returns the moves whose successors may lack records.
async fn ask_leaders(
    shared: &Shared,
    state: &ClusterState,
    moves: &[PlannedMove],
    urgency: Urgency,
    deadline: Duration,
) -> Vec<PlannedMove> {
    let mut by_leader = BTreeMap::<SpuId, Vec<PlannedMove>>::new();
    for one in moves {
        by_leader.entry(one.from).or_default().push(*one);
    }
    let asked = by_leader.into_iter().map(|(leader, moves)| async move {
        let left = deadline.saturating_sub(shared.host.clock.now());
        let answer = shared.host.clock.timeout(left, ask(shared, state, leader, &moves, urgency)).await;
        // A leader whose process has gone can't hand over anything. A silent one may only be slow.
        answer.map_or(moves, Option::unwrap_or_default)
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}

/// Returns the moves whose successors lack records; `None` if the call failed.
async fn ask(
    shared: &Shared,
    state: &ClusterState,
    leader: SpuId,
    moves: &[PlannedMove],
    urgency: Urgency,
) -> Option<Vec<PlannedMove>> {
    let to_wire = |one: &PlannedMove| v1::PlannedMove {
        topic_id: one.partition.topic_id.to_bytes(),
        partition: one.partition.index,
        leader_epoch: one.epoch.0,
        successor: one.to.0,
    };
    let request = v1::PrepareMovesRequest {
        cluster_id: state.cluster_id().map_or_else(Bytes::new, |id| id.to_bytes()),
        moves: moves.iter().map(to_wire).collect(),
        urgent: urgency == Urgency::Urgent,
    };
    let channel =
        shared.host.network.channel(&state.spu(leader)?.address, &ChannelOptions::default()).ok()?;
    let answer = PeerClient::new(channel).prepare_moves(request).await;
    let answer = answer.inspect_err(|status| tracing::debug!(%leader, %status, "a leader did not hand over"));
    let behind: BTreeSet<_> =
        answer.ok()?.into_inner().behind.into_iter().map(|one| (one.topic_id, one.partition)).collect();
    let is_behind =
        |one: &PlannedMove| behind.contains(&(one.partition.topic_id.to_bytes(), one.partition.index));
    Some(moves.iter().copied().filter(is_behind).collect())
}
