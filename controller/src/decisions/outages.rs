//! Finds the begin and the end of each partition's outage, for the events.
//!
//! A partition whose only replica dies keeps its leader, so no entry tells that it is down.

use std::collections::BTreeSet;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::ClusterEvent;

use crate::cluster::{ClusterState, Partition, VolumeState};

pub(crate) const KIND: &str = "partition_state";
/// Most events in one entry. The others follow at the next look.
const EVENTS_MAX: usize = 1000;
const DOWN: &str = "down";
const SERVED: &str = "served";

/// The partitions that are down according to the events. So a new leading controller goes on where the last one stopped.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// Index up to which the events were read.
    seen: u64,
    down: BTreeSet<PartitionId>,
}

impl Outages {
    /// Returns the next events that `state` lacks.
    pub(crate) fn unnoted(&mut self, state: &ClusterState) -> Vec<ClusterEvent> {
        for event in state.events().after(self.seen).filter(|event| event.kind == KIND) {
            let Ok(topic_id) = TopicId::from_slice(&event.topic_id) else { continue };
            let id = PartitionId { topic_id, index: event.partition };
            if event.to == DOWN {
                self.down.insert(id);
            } else {
                self.down.remove(&id);
            }
        }
        self.seen = state.version().0;
        self.down.retain(|id| state.partition(*id).is_some());
        let changes = state.partitions().filter_map(|(id, _, partition)| {
            let outage = outage(state, partition);
            let (from, to) = if outage.is_some() { (SERVED, DOWN) } else { (DOWN, SERVED) };
            (outage.is_some() != self.down.contains(&id)).then(|| ClusterEvent {
                kind: KIND.to_owned(),
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                spu_id: partition.leader_spu().map_or(0, |spu| spu.0),
                from: from.to_owned(),
                to: to.to_owned(),
                reason: outage.unwrap_or_default().to_owned(),
                ..Default::default()
            })
        });
        changes.take(EVENTS_MAX).collect()
    }
}

/// The reason, if no node serves the partition.
fn outage(state: &ClusterState, partition: &Partition) -> Option<&'static str> {
    let Some(leader) = partition.leader_spu().and_then(|spu| partition.replica(spu)) else {
        return Some("no replica may lead");
    };
    match state.spus().volume(leader.spu, leader.volume).map(|volume| &volume.state) {
        Some(VolumeState::Stalled { .. }) => {
            Some("the disk of its leader hangs, and no other replica may lead")
        }
        Some(VolumeState::Failed { .. }) => {
            Some("the disk of its leader has failed, and no other replica may lead")
        }
        _ if state.spus().state(leader.spu).is_live() => None,
        _ => Some("its leader is offline, and no other replica may lead"),
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{self, SpuState, entry::Change};

    use super::*;
    use crate::cluster::testing::Cluster;

    fn note(outages: &mut Outages, cluster: &mut Cluster) -> Vec<String> {
        let events = outages.unnoted(&cluster.state);
        if !events.is_empty() {
            cluster.done(Change::NoteActions(v1::NoteActionsRequest { events: events.clone() }));
        }
        events.into_iter().map(|event| event.to).collect()
    }

    #[test]
    fn an_outage_and_its_end_are_noted_once_by_whichever_controller_leads() {
        let (mut outages, mut cluster) = (Outages::default(), Cluster::with_topic());
        for spu in [1, 2] {
            cluster.done(cluster.spu_state(spu, SpuState::Online, SpuState::Offline));
            assert!(note(&mut outages, &mut cluster).is_empty(), "a failover is no outage");
        }
        cluster.done(cluster.spu_state(3, SpuState::Online, SpuState::Offline));
        assert_eq!(outages.unnoted(&cluster.state).len(), 1, "this proposal fails");
        assert_eq!(note(&mut outages, &mut cluster), [DOWN]);
        assert!(note(&mut outages, &mut cluster).is_empty());

        let mut successor = Outages::default();
        assert!(note(&mut successor, &mut cluster).is_empty());
        cluster.register_as(3, 2, &[]);
        assert_eq!(note(&mut successor, &mut cluster), [SERVED]);
        assert!(note(&mut successor, &mut cluster).is_empty());
    }
}
