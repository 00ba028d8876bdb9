//! Consensus as one controller sees it.

use plimsoll_host::metrics::{Family, Sheet, gauge};

use crate::cluster::SpuState;
use crate::raft_runtime::{DiskRoom, JournalState, PeerStatus, View};

const TERM: Family = gauge("plimsoll_raft_term", &[], "Current term. It grows with each election.");
const APPLIED: Family =
    gauge("plimsoll_raft_applied_index", &[], "Last entry that this controller has applied.");
const COMMITTED: Family = gauge(
    "plimsoll_raft_committed_index",
    &[],
    "Last entry that is on the disks of a majority. Only the leading controller knows it.",
);
const LEADS: Family = gauge("plimsoll_raft_leads", &[], "1 if this controller leads.");
const HAS_LEADER: Family =
    gauge("plimsoll_raft_has_leader", &[], "1 if this controller knows the leading controller.");
const REACHABLE: Family = gauge(
    "plimsoll_raft_peer_reachable",
    &["controller"],
    "1 if this controller received a message from the other controller within the last two seconds.",
);
const JOURNAL: Family = gauge("plimsoll_raft_journal_healthy", &[], "1 if the journal accepts entries.");
const ROOM: Family = gauge("plimsoll_controller_disk_room", &[], "1 if the disk has room for more topics.");
const SPUS: Family = gauge("plimsoll_spus", &["state"], "Storage nodes, by committed state.");
const ONLINE: Family = gauge(
    "plimsoll_spu_online",
    &["spu"],
    "For each storage node of the cluster: 0 if it is offline, else 1.",
);
const CLUSTER: Family = gauge(
    "plimsoll_cluster_info",
    &["cluster_id"],
    "Always 1. The id is the label `cluster` of the alerts that the controllers send.",
);

const STATES: [SpuState; 5] =
    [SpuState::Joining, SpuState::Online, SpuState::Suspect, SpuState::Draining, SpuState::Offline];

/// Writes the families; without a view, they have no samples.
pub(super) fn write_raft(view: Option<&View>, sheet: &mut Sheet<'_>) {
    let mut one = |family: &Family, value: fn(&View) -> Option<u64>| {
        sheet.family(family, |rows| view.and_then(value).into_iter().for_each(|value| rows.add(&[], value)));
    };
    one(&TERM, |view| Some(view.term));
    one(&APPLIED, |view| Some(view.applied_index));
    one(&COMMITTED, |view| committed(&view.peers));
    one(&LEADS, |view| Some(view.is_leader.into()));
    one(&HAS_LEADER, |view| Some(view.leader.is_some().into()));
    one(&JOURNAL, |view| Some((view.journal == JournalState::Healthy).into()));
    one(&ROOM, |view| Some((view.disk == DiskRoom::Ample).into()));
    sheet.family(&REACHABLE, |rows| {
        for peer in view.iter().flat_map(|view| &view.peers) {
            rows.add(&[&peer.id.to_string()], peer.reachable);
        }
    });
    sheet.family(&CLUSTER, |rows| {
        view.and_then(|view| view.cluster_id).into_iter().for_each(|id| rows.add(&[&id.to_string()], 1_u32));
    });
    sheet.family(&ONLINE, |rows| {
        for (id, spu) in view.iter().flat_map(|view| view.state.spus()) {
            rows.add(&[&id.to_string()], spu.state != SpuState::Offline);
        }
    });
    sheet.family(&SPUS, |rows| {
        for (view, state) in view.into_iter().flat_map(|view| STATES.map(|state| (view, state))) {
            let nodes = view.state.spus().values().filter(|spu| spu.state == state).count();
            rows.add(&[&state.to_string()], nodes);
        }
    });
}

/// The highest entry that more than half of the controllers have; `None` if this one does not lead.
fn committed(peers: &[PeerStatus]) -> Option<u64> {
    let mut matched: Vec<u64> = peers.iter().map(|peer| peer.matched).collect::<Option<_>>()?;
    matched.sort_unstable_by_key(|index| std::cmp::Reverse(*index));
    matched.get(matched.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::ControllerId;

    use super::*;

    #[test]
    fn an_entry_is_committed_when_a_majority_has_it() {
        let committed_of = |matched: &[Option<u64>]| {
            let peer = |matched: &Option<u64>| PeerStatus {
                id: ControllerId(1),
                address: String::new(),
                reachable: true,
                matched: *matched,
                disk_full: false,
            };
            committed(&matched.iter().map(peer).collect::<Vec<_>>())
        };
        assert_eq!(committed_of(&[Some(7)]), Some(7));
        assert_eq!(committed_of(&[Some(9), Some(3), Some(7)]), Some(7));
        assert_eq!(committed_of(&[Some(9), Some(3), Some(7), Some(8)]), Some(7));
        assert_eq!(committed_of(&[None, Some(3), None]), None);
        assert_eq!(committed_of(&[]), None);
    }
}
