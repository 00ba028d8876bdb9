//! Limits that operators set for the moves which the controllers begin by themselves: a pause, and places chosen by hand.

use plimsoll_proto::v1;

use super::apply::{Applying, expect, partition_id};
use super::{ClusterState, Effect, Mismatch, Partition};
use crate::election;

/// True if the controllers begin no moves by themselves.
pub fn moves_are_paused(state: &ClusterState) -> bool {
    state.moves_paused
}

pub(super) fn pause(applying: &mut Applying<'_>, change: v1::PauseMovesRequest) -> Result<Effect, Mismatch> {
    expect(applying.state.moves_paused != change.is_paused, Mismatch::Unchanged)?;
    applying.state.moves_paused = change.is_paused;
    let (from, to) = if change.is_paused { ("automatic", "paused") } else { ("paused", "automatic") };
    let [kind, from, to, reason] = ["moves_state", from, to, "asked for"].map(str::to_owned);
    applying.event(v1::ClusterEvent { kind, from, to, reason, ..Default::default() });
    Ok(Effect::Done)
}

pub(super) fn release(
    applying: &mut Applying<'_>,
    change: &v1::ReleasePartition,
) -> Result<Effect, Mismatch> {
    let id = partition_id(&change.topic_id, change.partition)?;
    let before = applying.state.partition(id).ok_or(Mismatch::UnknownPartition)?;
    expect(before.is_placed_by_hand, Mismatch::Unchanged)?;
    let after = election::raise_epochs(before, Partition { is_placed_by_hand: false, ..before.clone() });
    applying.store_partition(id, after, "released");
    Ok(Effect::Done)
}
