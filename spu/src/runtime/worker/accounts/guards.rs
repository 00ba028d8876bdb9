//! The records that other copies or consumer groups still need. No reclaim passes them.

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::PartitionId;
use plimsoll_storage::volume::{ReplicaGuard, ReplicaGuards};

use super::spill::Spill;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::replica::Role;

pub(crate) fn guards(logs: &LocalLogs, spill: &Spill) -> ReplicaGuards {
    let guard = guard(logs, spill);
    logs.replicas().iter().map(|(partition, replica)| (*partition, guard(partition, &replica.role))).collect()
}

/// The guards that the upkeep of the volume needs at `now`.
pub(crate) fn guards_of_tick(logs: &LocalLogs, spill: &Spill, now: std::time::Duration) -> ReplicaGuards {
    let Some(reclaimed) = logs.volume().reclaims_at(now) else { return guards(logs, spill) };
    let guard = guard(logs, spill);
    reclaimed.iter().filter_map(|id| Some((*id, guard(id, &logs.replicas().get(id)?.role)))).collect()
}

/// Returns the function that gives the guard of one replica.
pub(crate) fn guard(logs: &LocalLogs, spill: &Spill) -> impl Fn(&PartitionId, &Role) -> ReplicaGuard {
    let (floors, now) = (logs.context().shared.group_floors.borrow(), logs.now());
    let groups = logs.context().image().topic_by_name(OFFSETS_TOPIC).is_some();
    move |partition, role| {
        let group_floor = floors.floor(partition, groups, logs.volume().log(partition));
        match role {
            _ if spill.spares(logs, partition, now) => ReplicaGuard::default(),
            Role::Leads(leader) => ReplicaGuard {
                leads: true,
                asks_leader: false,
                replicated_to: Some(leader.replicated_to()),
                group_floor,
            },
            Role::Follows(follower) => ReplicaGuard {
                asks_leader: follower.stopped.is_none()
                    && logs
                        .replicas()
                        .get(partition)
                        .is_none_or(|replica| !replica.settings.stops_before_reclaim)
                    && follower.trim.is_none_or(|request| !request.is_overdue(now)),
                group_floor,
                ..ReplicaGuard::default()
            },
            Role::Idle => ReplicaGuard::default(),
        }
    }
}
