//! Leaderships and nodes that lack memory.

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::v1::{self, SpuDuty, entry::Change};

use crate::cluster::testing::{Cluster, TOPIC};
use crate::cluster::{ClusterState, Mismatch, RULES_VERSION};
use crate::election::next_leader_moves;

fn lack(cluster: &mut Cluster, spu: u32) {
    cluster.done(cluster.memory(spu, true));
}

/// The nodes to which leaderships would return now.
fn returns(cluster: &Cluster) -> Vec<u32> {
    let levels = super::leadership::reports(DiskLevel::Normal);
    next_leader_moves(&cluster.state, &levels, &Default::default(), |_| true)
        .iter()
        .map(|next| next.to.0)
        .collect()
}

#[test]
fn one_entry_hands_the_leaderships_over_and_the_node_stays_in_sync() {
    let mut cluster = Cluster::with_topic();
    let change = cluster.memory(1, true);
    let entry = v1::Entry { rules: RULES_VERSION, change: Some(change.clone()), ..Default::default() };
    let planned =
        Vec::from_iter(cluster.state.planned_moves(&entry).iter().map(|one| (one.from.0, one.to.0)));
    assert_eq!(planned, [(1, 2)], "the leader is asked to hand over its log");

    let kinds = Vec::from_iter(cluster.apply(change.clone()).events.into_iter().map(|event| event.kind));
    assert_eq!(kinds, ["spu_memory", "leader_changed"]);
    assert_eq!(cluster.leader(), 2);
    assert_eq!(cluster.set(), [1, 2, 3]);
    assert_eq!(cluster.refused(change), Mismatch::Unchanged);
}

#[test]
fn the_leadership_returns_only_when_the_memory_is_back() {
    let mut cluster = Cluster::with_topic();
    lack(&mut cluster, 1);
    assert!(returns(&cluster).is_empty());
    let late_return = Change::MoveLeader(v1::MoveLeader {
        topic_id: TOPIC.to_bytes(),
        partition_epoch: cluster.p().partition_epoch.0,
        leader: 1,
        leader_incarnation: cluster.incarnation(1),
        ..Default::default()
    });
    assert_eq!(cluster.refused(late_return.clone()), Mismatch::IneligibleLeader);
    cluster.done(cluster.memory(1, false));
    assert_eq!(returns(&cluster), [1]);
    cluster.done(late_return);
}

#[test]
fn failovers_drains_and_new_topics_pass_the_node_over() {
    let events: [fn(&mut Cluster); 3] = [
        |cluster| cluster.offline(1),
        |cluster| cluster.fill(1),
        |cluster| drop(cluster.apply(cluster.duty(1, SpuDuty::Serving, SpuDuty::Draining))),
    ];
    for event in events {
        let mut cluster = Cluster::with_topic();
        lack(&mut cluster, 2);
        event(&mut cluster);
        assert_eq!(cluster.leader(), 3);
    }
    let mut cluster = Cluster::of(3);
    lack(&mut cluster, 1);
    let topic_id = TopicId([1; 16]);
    cluster.create_topic("new", topic_id, &[&[1, 2, 3]], 2);
    let partition = cluster.state.partition(PartitionId { topic_id, index: 0 }).unwrap();
    assert_eq!(partition.leader_spu(), Some(SpuId(2)));
}

#[test]
fn the_node_leads_while_no_other_replica_can() {
    let mut cluster = Cluster::with_topic();
    cluster.done(Change::SetInSync(cluster.in_sync(&[1, 2])));
    lack(&mut cluster, 2);
    lack(&mut cluster, 1);
    assert_eq!(cluster.leader(), 1, "its only in-sync follower lacks memory, too");
    cluster.offline(1);
    assert_eq!(cluster.leader(), 2, "it can still serve reads");
    cluster.done(Change::SetInSync(cluster.in_sync(&[2, 3])));
    assert_eq!(cluster.leader(), 3, "a successor has caught up");
}

#[test]
fn the_mark_outlasts_a_restart_and_a_snapshot_and_a_late_entry_changes_nothing() {
    let mut cluster = Cluster::with_topic();
    lack(&mut cluster, 1);
    let late = cluster.memory(1, false);
    cluster.restart_with(1, &[1]);
    assert_eq!(cluster.refused(late), Mismatch::StaleIncarnation);
    assert!(
        ClusterState::decode_snapshot(&cluster.state.records().snapshot())
            .unwrap()
            .spus()
            .lacks_memory(SpuId(1))
    );
}
