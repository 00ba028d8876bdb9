//! Volumes that are drained, and volumes that their nodes no longer have.

use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::v1::{self, SpuDuty, entry::Change};

use crate::cluster::testing::{Cluster, TOPIC, topic, volume, volume_drain};
use crate::cluster::{Applied, ClusterState, Mismatch};

/// The second volume of node 1. Its first one has the replica.
const SPARE: u32 = 8;

/// Four nodes, and a partition on the first three.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_topic();
    cluster.join(4);
    cluster.restart_with(1, &[1, SPARE]);
    cluster
}

/// Starts to move the replica of node 1 to this node and volume.
fn start(cluster: &Cluster, spu: u32, id: u32) -> Change {
    let place = |(spu_id, id)| v1::ReplicaAssignment { spu_id, volume_id: volume(id).to_bytes() };
    Change::StartReassignment(v1::StartReassignment {
        topic_id: TOPIC.to_bytes(),
        partition_epoch: cluster.p().partition_epoch.0,
        to: [(spu, id), (2, 2), (3, 3)].map(place).into(),
        cause: v1::MoveCause::Drain.into(),
        ..Default::default()
    })
}

fn move_to_fourth_node(cluster: &mut Cluster) {
    cluster.done(start(cluster, 4, 4));
    let members = [cluster.set(), vec![4]].concat();
    cluster.done(Change::SetInSync(cluster.in_sync(&members)));
    let partition_epoch = cluster.p().partition_epoch.0;
    let finish = v1::FinishReassignment { topic_id: TOPIC.to_bytes(), partition: 0, partition_epoch };
    cluster.done(Change::FinishReassignment(finish));
}

fn removal(cluster: &Cluster, id: u32) -> Change {
    let incarnation = cluster.incarnation(1);
    Change::RemoveVolume(v1::RemoveVolume { spu_id: 1, volume_id: volume(id).to_bytes(), incarnation })
}

fn kinds(applied: Applied) -> Vec<String> {
    applied.events.into_iter().map(|event| event.kind).collect()
}

#[test]
fn a_drain_marks_one_volume_and_outlasts_restarts_and_snapshots() {
    let mut cluster = cluster();
    assert_eq!(kinds(cluster.apply(volume_drain(1, 1, true))), ["volume_drain"]);
    assert_eq!(cluster.refused(volume_drain(1, 1, true)), Mismatch::Unchanged);
    // In the second run the disk is missing.
    for volumes in [&[1, SPARE][..], &[SPARE], &[1, SPARE]] {
        cluster.restart_with(1, volumes);
        let restored = ClusterState::decode_snapshot(&cluster.state.records().snapshot()).unwrap();
        assert!(restored.spus().is_drained(SpuId(1), volume(1)));
        assert!(!restored.spus().is_drained(SpuId(1), volume(SPARE)));
    }
    cluster.done(volume_drain(1, 1, false));
    assert!(!cluster.state.spus().is_drained(SpuId(1), volume(1)));
}

#[test]
fn no_entry_puts_a_log_on_a_drained_volume() {
    let mut cluster = cluster();
    cluster.done(volume_drain(1, SPARE, true));
    assert_eq!(cluster.refused(start(&cluster, 1, SPARE)), Mismatch::PlacementChanged);
    cluster.done(volume_drain(1, SPARE, false));
    cluster.done(volume_drain(1, 1, true));
    assert_eq!(cluster.refused(topic("new", TopicId([1; 16]), &[&[1, 2]], 1)), Mismatch::PlacementChanged);
    cluster.done(start(&cluster, 1, SPARE));
}

#[test]
fn the_last_volume_and_unknown_ones_are_refused() {
    let mut cluster = cluster();
    cluster.done(volume_drain(1, 1, true));
    for (spu, id, expected) in [
        (1, SPARE, Mismatch::LastVolume),
        (2, 2, Mismatch::LastVolume),
        (1, 2, Mismatch::UnknownVolume),
        (9, 1, Mismatch::UnknownSpu),
    ] {
        assert_eq!(cluster.refused(volume_drain(spu, id, true)), expected);
    }
}

#[test]
fn a_node_that_is_left_with_drained_volumes_does_not_count_for_new_topics() {
    let mut cluster = cluster();
    cluster.done(volume_drain(1, 1, true));
    assert_eq!(cluster.state.members(), 4);
    cluster.restart_with(1, &[1]);
    let infos = Vec::from_iter(cluster.state.spus().iter().map(|(id, spu)| spu.to_info(*id)));
    assert_eq!([cluster.state.members(), plimsoll_proto::copies::members(&infos)], [3, 3]);
}

#[test]
fn the_end_of_a_drain_cancels_its_moves_within_the_node_and_to_others() {
    for (spu, id) in [(1, SPARE), (4, 4)] {
        let mut cluster = cluster();
        cluster.done(volume_drain(1, 1, true));
        cluster.done(start(&cluster, spu, id));
        assert_eq!(
            kinds(cluster.apply(volume_drain(1, 1, false))),
            ["volume_drain", "reassignment_cancelled"]
        );
        assert_eq!(cluster.state.logs_on(SpuId(spu), volume(id)), 0);
    }
}

#[test]
fn a_move_goes_on_until_both_its_volume_and_its_node_serve_again() {
    for is_node_first in [true, false] {
        let mut cluster = cluster();
        cluster.done(volume_drain(1, 1, true));
        cluster.done(cluster.duty(1, SpuDuty::Serving, SpuDuty::Draining));
        cluster.done(start(&cluster, 4, 4));
        let mut ends = [volume_drain(1, 1, false), cluster.duty(1, SpuDuty::Draining, SpuDuty::Serving)];
        ends.rotate_left(usize::from(is_node_first));
        let goes_on = ends.map(|end| {
            cluster.done(end);
            cluster.p().reassignment.is_some()
        });
        assert_eq!(goes_on, [true, false]);
    }
}

#[test]
fn an_emptied_volume_is_taken_out_without_an_alert() {
    let mut cluster = cluster();
    cluster.done(volume_drain(1, 1, true));
    move_to_fourth_node(&mut cluster);
    assert_eq!(kinds(cluster.restart_with(1, &[SPARE])), ["spu_registered", "volume_removed"]);
    assert_eq!(cluster.state.alerts().all(), []);
}

#[test]
fn a_volume_that_was_taken_out_early_is_forgotten_only_after_its_last_replica() {
    let mut cluster = cluster();
    cluster.restart_with(1, &[SPARE]);
    assert_eq!(cluster.state.alerts().all()[0].code, "VOLUME_FAILED");
    assert_eq!(cluster.refused(removal(&cluster, 1)), Mismatch::HoldsReplicas);
    assert_eq!(cluster.refused(removal(&cluster, SPARE)), Mismatch::OtherState, "it is in use");
    move_to_fourth_node(&mut cluster);

    let late = removal(&cluster, 1);
    let mut mounted_again = cluster.clone();
    mounted_again.restart_with(1, &[1, SPARE]);
    assert_eq!(mounted_again.refused(late), Mismatch::StaleIncarnation);

    let applied = cluster.apply(removal(&cluster, 1));
    assert!(applied.touched.spus.contains(&SpuId(1)));
    assert_eq!(kinds(applied), ["volume_removed"]);
    assert_eq!(cluster.state.alerts().all(), []);
}
