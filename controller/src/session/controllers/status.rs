//! Cluster status as the leading controller sees it.

use std::time::Duration;

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::VolumeId;
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::v1;

use crate::cluster::{Growth, footprint};
use crate::decisions::losses;
use crate::placement;
use crate::raft_runtime::{JournalState, View};
use crate::session::clocks;
use crate::session::nodes::missing;
use crate::session::partitions::move_plan;
use crate::session::shared::Shared;

pub(crate) fn status(shared: &Shared, view: &View) -> v1::ClusterStatusResponse {
    let state = &view.state;
    let counts = state.counts();
    v1::ClusterStatusResponse {
        cluster_id: state.cluster_id().map(|id| id.to_bytes()).unwrap_or_default(),
        leader: view.leader.map_or(0, |leader| leader.0),
        term: view.term,
        mirror: crate::cluster::mirrors::summary(state),
        object_store: crate::cluster::object_store(state).cloned(),
        is_adopting: state.is_adopting(),
        applied_index: view.applied_index,
        controllers: view.peers.iter().map(|peer| controller(shared, view, peer)).collect(),
        spus: spus(shared, view),
        topics: saturate::<u32>(state.topics().len()),
        partitions: counts.partitions,
        partitions_without_leader: counts.without_leader,
        partitions_under_replicated: counts.under_replicated,
        partitions_below_min_in_sync: counts.below_min_in_sync,
        metadata_bytes: footprint(state),
        metadata_bytes_max: view.budget.footprint_max(Growth::Expansion),
        moves: move_plan::summary(shared, state),
        losses: losses::recent(state, clocks::date_ms(shared)),
        stale: false,
        no_quorum: false,
        enforcement: state.access().enforcement().into(),
        answered_by: shared.id.0,
        clock_ahead_ms: clocks::ahead_ms(shared, shared.host.clock.wall_ms()),
        feature_level: state.feature_level().to_wire(),
        feature_level_max: FeatureLevel::NEWEST.to_wire(),
    }
}

/// Cluster status as a controller sees it that does not lead.
pub(crate) fn stale(shared: &Shared, view: &View) -> v1::ClusterStatusResponse {
    v1::ClusterStatusResponse { stale: true, no_quorum: view.leader.is_none(), ..status(shared, view) }
}

fn controller(shared: &Shared, view: &View, peer: &crate::raft_runtime::PeerStatus) -> v1::ControllerStatus {
    let is_self = peer.id == shared.id;
    v1::ControllerStatus {
        controller_id: peer.id.0,
        address: peer.address.clone(),
        leader: view.leader == Some(peer.id),
        reachable: peer.reachable || is_self,
        applied_index: if is_self { view.applied_index } else { peer.matched.unwrap_or(0) },
        disk_full: peer.disk_full,
        failure: match &view.journal {
            JournalState::Failed(why) if is_self => why.clone(),
            JournalState::OutOfRoom if is_self => {
                "its journal accepts no entries, because its disk is full".to_owned()
            }
            JournalState::Failed(_) | JournalState::OutOfRoom | JournalState::Healthy => String::new(),
        },
        process: is_self.then(|| own_process(shared)),
    }
}

fn own_process(shared: &Shared) -> v1::ProcessFacts {
    let files = plimsoll_host::OpenFiles::of(&shared.host).unwrap_or_default();
    v1::ProcessFacts {
        open_files: files.open,
        open_files_max: files.most.unwrap_or(0),
        refuses_connections: files.refuses_connections,
        refusing_setting: files.refusing_setting.unwrap_or_default().to_owned(),
        feature_level_max: FeatureLevel::NEWEST.to_wire(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        certificate: shared.host.network.tls().and_then(|tls| tls.end(shared.host.clock.wall_ms())),
        login_faults: shared.gate.login_faults(),
        ..Default::default()
    }
}

fn spus(shared: &Shared, view: &View) -> Vec<v1::SpuStatus> {
    let now = shared.host.clock.now();
    let age = |at: Duration| millis(now.saturating_sub(at)).max(1);
    let loads = placement::load(&view.state);
    view.state
        .spus()
        .iter()
        .map(|(id, spu)| {
            let heard = shared.facts.get(*id).filter(|heard| heard.incarnation == spu.incarnation);
            let heartbeat_age_ms = heard.as_ref().map_or(0, |heard| age(heard.at));
            let wall_ms = heard.as_ref().and_then(|heard| heard.clock.wall_at(now));
            let clock_ahead_ms = wall_ms.map_or(0, |wall_ms| clocks::ahead_ms(shared, wall_ms));
            let waited_for = missing::waited_for(shared, *id);
            let (reported, process) = heard.map(|heard| (heard.volumes, heard.process)).unzip();
            let mut volumes = waited_for.or(reported).unwrap_or_default();
            for facts in &mut volumes {
                // Take these numbers from the committed state: the report of the node may be old.
                let load = VolumeId::from_slice(&facts.volume_id).ok().and_then(|v| loads.get(&(*id, v)));
                (facts.replicas, facts.leaders) = load.copied().unwrap_or_default();
            }
            let links = Some(shared.facts.links(*id)).filter(|_| view.is_leader).unwrap_or_default();
            v1::SpuStatus {
                info: Some(spu.to_info(*id)),
                heartbeat_age_ms,
                volumes,
                clock_ahead_ms,
                process: process.flatten(),
                unreached_by: links.unreached_by.iter().map(|spu| spu.0).collect(),
                unreached_wait_ms: millis(links.wait),
            }
        })
        .collect()
}
