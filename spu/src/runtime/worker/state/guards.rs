//! The records that other copies or consumer groups still need. No reclaim passes them.

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::PartitionId;
use plimsoll_storage::volume::{ReplicaGuard, ReplicaGuards};

use super::State;
use super::arrivals::may_ask_for_trims;
use super::replica::Role;

pub(crate) fn guards(state: &State) -> ReplicaGuards {
    let guard = guard(state);
    state.replicas.iter().map(|(partition, replica)| (*partition, guard(partition, &replica.role))).collect()
}

/// The guards that the upkeep of the volume needs at `now`.
pub(crate) fn guards_of_tick(state: &State, now: std::time::Duration) -> ReplicaGuards {
    let Some(logs) = state.volume.reclaims_at(now) else { return guards(state) };
    let guard = guard(state);
    logs.iter().filter_map(|id| Some((*id, guard(id, &state.replicas.get(id)?.role)))).collect()
}

/// Returns the function that gives the guard of one replica.
pub(crate) fn guard(state: &State) -> impl Fn(&PartitionId, &Role) -> ReplicaGuard {
    let (floors, now) = (state.context.shared.group_floors.borrow(), state.now());
    let groups = state.context.image().topic_by_name(OFFSETS_TOPIC).is_some();
    move |partition, role| {
        let group_floor = floors.floor(partition, groups, state.volume.log(partition));
        match role {
            _ if super::spill::spares(state, partition, now) => ReplicaGuard::default(),
            Role::Leads(leader) => ReplicaGuard {
                leads: true,
                asks_leader: false,
                replicated_to: Some(leader.replicated_to()),
                group_floor,
            },
            Role::Follows(follower) => ReplicaGuard {
                asks_leader: follower.stopped.is_none()
                    && may_ask_for_trims(state, partition)
                    && follower.trim.is_none_or(|request| !request.is_overdue(now)),
                group_floor,
                ..ReplicaGuard::default()
            },
            Role::Idle => ReplicaGuard::default(),
        }
    }
}
