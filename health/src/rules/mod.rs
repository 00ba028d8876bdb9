//! The conditions of the codes. Each rule reads the reports of the servers, and adds what it finds.

mod audit;
mod blocked;
mod compaction;
mod controllers;
mod copies;
mod few_copies;
mod filling;
mod hidden;
mod holds;
mod kept;
mod links;
mod logins;
mod mirror;
mod moves;
mod nodes;
mod object_store;
mod offsets;
mod partitions;
mod plaintext;
mod process;
mod queues;
mod recovery;
#[cfg(test)]
mod tests;
mod transactions;
mod users;
mod volumes;

use std::collections::BTreeSet;

pub use controllers::take_own_answer;
pub use nodes::{OFFLINE_STALLED, OFFLINE_UNHEARD};
use plimsoll_proto::v1::{
    AlertReceiver, ClusterEvent, ClusterStatusResponse, SpuState, SpuStatus, TopicInfo, VolumeFacts,
};

use crate::Subject;
use crate::finding::{Finding, Occurrences};

/// If a node was silent for longer than this, its figures are old.
const STALE_MS: u64 = 5_000;

/// All reports that are judged.
#[derive(Debug)]
pub struct Picture<'a> {
    pub status: &'a ClusterStatusResponse,
    pub topics: &'a [TopicInfo],
    /// Events, to find out since when a problem exists. May be empty.
    pub events: &'a [ClusterEvent],
    /// The receivers of notifications. May be empty.
    pub receivers: &'a [AlertReceiver],
    /// True if the controllers were asked over encrypted connections.
    pub encrypted: bool,
    /// Milliseconds since 1970.
    pub now_ms: u64,
}

impl Picture<'_> {
    /// Time of the last matching event.
    fn since(&self, concerns: impl Fn(&ClusterEvent) -> bool) -> Option<u64> {
        self.events.iter().rev().find(|event| concerns(event)).map(|event| event.time_ms)
    }

    /// The volumes of the live nodes, each with the id of its node. The last report of a dead node says nothing about its
    /// present state.
    fn volumes(&self) -> impl Iterator<Item = (u32, &VolumeFacts)> {
        self.status.spus.iter().flat_map(|spu| {
            let live = spu.info.iter().filter(|info| info.state() != SpuState::Offline);
            live.flat_map(|info| spu.volumes.iter().map(|facts| (info.spu_id, facts)))
        })
    }
}

/// Returns all findings, the worst first.
pub fn findings(picture: &Picture<'_>) -> Vec<Finding> {
    occurrences(picture).findings()
}

pub(crate) fn occurrences(picture: &Picture<'_>) -> Occurrences {
    let mut found = Occurrences::default();
    plaintext::look(picture, &mut found);
    audit::look(picture, &mut found);
    controllers::look(picture, &mut found);
    mirror::look(picture, &mut found);
    recovery::look(picture, &mut found);
    copies::lost(picture, &mut found);
    object_store::look_at_content(picture, &mut found);
    picture.status.spus.iter().for_each(|spu| look_at_node(picture, spu, &mut found));
    object_store::unread_objects(picture, &mut found);
    holds::runaways(picture, &mut found);
    kept::look(picture, &mut found);
    partitions::look(picture, &mut found);
    hidden::look(picture, &mut found);
    few_copies::look(picture, &mut found);
    moves::look(picture, &mut found);
    moves::racks(picture, &mut found);
    compaction::not_started(picture, &mut found);
    users::groups(picture, &mut found);
    queues::look(picture, &mut found);
    users::receivers(picture, &mut found);
    found
}

fn look_at_node(picture: &Picture<'_>, spu: &SpuStatus, found: &mut Occurrences) {
    nodes::look(picture, spu, found);
    links::look(spu, found);
    object_store::look(spu, found);
    let Some(info) = spu.info.as_ref().filter(|info| !nodes::is_emptied(picture, info)) else { return };
    for known in &info.volumes {
        let facts = spu.volumes.iter().find(|facts| facts.volume_id == known.volume_id);
        volumes::look(picture, spu, known, facts, found);
        // The last report of a dead node says nothing about its present state.
        if let Some(facts) = facts.filter(|_| info.state() != SpuState::Offline) {
            copies::stopped(picture, info.spu_id, facts, found);
            copies::damaged(picture, info.spu_id, facts, found);
            copies::set_aside(picture, info.spu_id, facts, found);
            offsets::look(info.spu_id, facts, found);
            compaction::stopped(picture, info.spu_id, facts, found);
            transactions::undecided(picture, info.spu_id, facts, found);
            transactions::look(picture, facts, found);
        }
    }
}

/// The servers and volumes whose facts are missing or old.
pub(crate) fn unheard(picture: &Picture<'_>) -> BTreeSet<Subject> {
    let controllers = picture.status.controllers.iter().filter(|controller| controller.process.is_none());
    let controllers = controllers.map(|controller| Subject::Controller(controller.controller_id));
    let nodes = picture.status.spus.iter().filter_map(|spu| {
        let info = spu.info.as_ref().filter(|info| !nodes::is_emptied(picture, info))?;
        // The age is 0 if the leading controller has had no heartbeat at all.
        let is_heard = info.state() != SpuState::Offline && (1..=STALE_MS).contains(&spu.heartbeat_age_ms);
        (!is_heard).then_some(Subject::Node(info.spu_id))
    });
    let volumes = picture.volumes().filter(|(_, facts)| facts.unknown || facts.missing);
    controllers.chain(nodes).chain(volumes.map(|(spu, facts)| Subject::of_volume(spu, facts))).collect()
}
