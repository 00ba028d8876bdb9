//! Moves of replicas: new ones are added and catch up, and only then the old ones leave.

use plimsoll_proto::ids::{LeaderEpoch, PartitionEpoch, SpuId};
use plimsoll_proto::v1::{self, SpuState, VolumeState, entry::Change};

use crate::cluster::testing::{Cluster, TOPIC, registration, volume};
use crate::cluster::{Mismatch, MoveCause};

fn start(cluster: &Cluster, to: &[u32]) -> Change {
    start_because(cluster, to, MoveCause::Asked)
}

fn start_because(cluster: &Cluster, to: &[u32], cause: MoveCause) -> Change {
    Change::StartReassignment(v1::StartReassignment {
        topic_id: TOPIC.to_bytes(),
        partition: 0,
        partition_epoch: cluster.p().partition_epoch.0,
        to: to
            .iter()
            .map(|spu| v1::ReplicaAssignment { spu_id: *spu, volume_id: volume(*spu).to_bytes() })
            .collect(),
        cause: cause.to_wire().into(),
    })
}

fn finish(cluster: &Cluster) -> Change {
    Change::FinishReassignment(v1::FinishReassignment {
        topic_id: TOPIC.to_bytes(),
        partition: 0,
        partition_epoch: cluster.p().partition_epoch.0,
    })
}

fn cancel(cluster: &Cluster) -> Change {
    Change::CancelReassignment(v1::CancelReassignment {
        topic_id: TOPIC.to_bytes(),
        partition: 0,
        partition_epoch: cluster.p().partition_epoch.0,
        reason: "test".to_owned(),
    })
}

fn replicas(cluster: &Cluster) -> Vec<u32> {
    cluster.p().replicas.iter().map(|replica| replica.spu.0).collect()
}

/// Nodes 1 to 5, and a topic on nodes 1, 2 and 3 with `min_in_sync` 2.
fn five() -> Cluster {
    let mut cluster = Cluster::of(5);
    cluster.create_topic("t", TOPIC, &[&[1, 2, 3]], 2);
    cluster
}

fn join(cluster: &mut Cluster, members: &[u32]) {
    let set = cluster.in_sync(members);
    cluster.done(Change::SetInSync(set));
}

#[test]
fn old_replicas_go_when_all_new_ones_are_in_sync() {
    let mut cluster = five();
    cluster.done(start(&cluster, &[4, 5, 3]));
    assert_eq!(replicas(&cluster), [1, 2, 3, 4, 5]);
    assert_eq!((cluster.set(), cluster.leader()), (vec![1, 2, 3], 1));
    assert_eq!(cluster.refused(finish(&cluster)), Mismatch::NotInSyncYet);
    join(&mut cluster, &[1, 2, 3, 4]);
    assert_eq!(cluster.refused(finish(&cluster)), Mismatch::NotInSyncYet);
    join(&mut cluster, &[1, 2, 3, 4, 5]);
    let epoch = cluster.p().leader_epoch;
    let applied = cluster.apply(finish(&cluster));
    assert_eq!(replicas(&cluster), [4, 5, 3]);
    assert_eq!((cluster.set(), cluster.leader()), (vec![3, 4, 5], 4), "a member leads");
    assert!(cluster.p().reassignment.is_none() && cluster.p().leader_epoch > epoch);
    let kinds: Vec<&str> = applied.events.iter().map(|event| event.kind.as_str()).collect();
    assert_eq!(kinds, ["reassignment_finished", "leader_changed", "in_sync_changed"]);
    assert_eq!(cluster.refused(finish(&cluster)), Mismatch::NoMove);
}

#[test]
fn adding_replicas_begins_a_leader_epoch_and_their_order_alone_does_not() {
    let mut cluster = five();
    let before = cluster.p().clone();
    cluster.done(start(&cluster, &[1, 2, 4]));
    assert_eq!(cluster.p().leader_epoch, LeaderEpoch(before.leader_epoch.0 + 1));
    assert_eq!(cluster.p().partition_epoch, PartitionEpoch(before.partition_epoch.0 + 1));
    let mut cluster = five();
    cluster.done(start(&cluster, &[3, 2, 1]));
    assert_eq!(cluster.p().leader_epoch, before.leader_epoch);
    cluster.done(finish(&cluster));
    assert_eq!(replicas(&cluster), [3, 2, 1]);
    assert_eq!(cluster.leader(), 1, "who leads well goes on");
}

#[test]
fn a_move_is_checked_before_it_begins() {
    let mut cluster = five();
    assert_eq!(cluster.refused(start(&cluster, &[1, 2, 3])), Mismatch::Unchanged);
    assert_eq!(cluster.refused(start(&cluster, &[])), Mismatch::Malformed);
    assert_eq!(cluster.refused(start(&cluster, &[4, 4])), Mismatch::Malformed);
    assert_eq!(cluster.refused(start(&cluster, &[4, 9])), Mismatch::PlacementChanged);
    cluster.fill(4);
    assert_eq!(cluster.refused(start(&cluster, &[4, 5])), Mismatch::PlacementChanged);
    cluster.empty(4);
    let stale = start(&cluster, &[4, 5]);
    join(&mut cluster, &[1, 2]);
    assert_eq!(cluster.refused(stale), Mismatch::StalePartitionEpoch);
    cluster.done(start(&cluster, &[4, 5]));
    assert_eq!(cluster.refused(start(&cluster, &[1, 2])), Mismatch::MoveUnderWay);
}

#[test]
fn a_move_waits_for_targets_that_can_be_written() {
    let mut cluster = five();
    cluster.done(start(&cluster, &[4, 5]));
    join(&mut cluster, &[1, 4, 5]);
    // A replica on a full volume leaves the set only if enough others remain. They would not, so the move
    // does not finish.
    cluster.fill(5);
    assert_eq!(cluster.refused(finish(&cluster)), Mismatch::NotInSyncYet);
    assert_eq!(replicas(&cluster), [1, 2, 3, 4, 5]);
}

#[test]
fn a_move_called_off_leaves_what_was_there() {
    let mut cluster = five();
    cluster.done(start(&cluster, &[4, 5, 3]));
    join(&mut cluster, &[1, 2, 3, 4]);
    cluster.done(cancel(&cluster));
    assert_eq!((replicas(&cluster), cluster.set(), cluster.leader()), (vec![1, 2, 3], vec![1, 2, 3], 1));
    assert_eq!(cluster.refused(cancel(&cluster)), Mismatch::NoMove);
}

#[test]
fn a_move_is_not_called_off_when_only_new_ones_live() {
    let mut cluster = five();
    cluster.done(start(&cluster, &[4, 5]));
    join(&mut cluster, &[1, 4]);
    cluster.offline(1);
    assert_eq!((cluster.set(), cluster.leader()), (vec![4], 4));
    assert_eq!(cluster.refused(cancel(&cluster)), Mismatch::LastCopy);
}

#[test]
fn a_failed_target_does_not_take_the_partition_with_it() {
    let mut cluster = five();
    cluster.done(start(&cluster, &[4, 5]));
    join(&mut cluster, &[1, 2, 3, 4, 5]);
    cluster.done(cluster.volume_state(4, VolumeState::Writable, VolumeState::Failed));
    assert_eq!(cluster.refused(finish(&cluster)), Mismatch::NotInSyncYet);
    assert_eq!((cluster.set(), cluster.leader()), (vec![1, 2, 3, 5], 1));
    cluster.done(cluster.spu_state(5, SpuState::Online, SpuState::Offline));
    assert_eq!(cluster.set(), [1, 2, 3]);
    cluster.done(cancel(&cluster));
    assert_eq!(replicas(&cluster), [1, 2, 3]);
}

#[test]
fn a_drain_that_is_called_off_calls_its_moves_off() {
    let mut cluster = five();
    cluster.done(cluster.duty(1, v1::SpuDuty::Serving, v1::SpuDuty::Draining));
    assert_eq!(cluster.leader(), 2, "leaderships go first");
    cluster.done(start_because(&cluster, &[4, 2, 3], MoveCause::Drain));
    join(&mut cluster, &[1, 2, 3, 4]);
    cluster.done(cluster.duty(1, v1::SpuDuty::Draining, v1::SpuDuty::Serving));
    assert_eq!((replicas(&cluster), cluster.set()), (vec![1, 2, 3], vec![1, 2, 3]));
    // A move that an operator asked for goes on when a drain is cancelled.
    cluster.done(start(&cluster, &[4, 2, 3]));
    cluster.done(cluster.duty(1, v1::SpuDuty::Serving, v1::SpuDuty::Draining));
    cluster.done(cluster.duty(1, v1::SpuDuty::Draining, v1::SpuDuty::Serving));
    assert_eq!(replicas(&cluster), [1, 2, 3, 4]);
}

#[test]
fn a_replica_is_replaced_although_the_others_are_full_or_behind() {
    let mut cluster = five();
    (1..=3).for_each(|spu| cluster.fill(spu));
    let (had, [stays, leaves]) = (cluster.set().len(), [cluster.set()[0], cluster.set()[1]]);
    let behind = 6 - stays - leaves;
    cluster.done(start_because(&cluster, &[stays, 4, behind], MoveCause::Relief));
    assert_eq!(cluster.refused(finish(&cluster)), Mismatch::NotInSyncYet);
    join(&mut cluster, &[stays, leaves, 4]);
    cluster.done(finish(&cluster));
    assert_eq!((replicas(&cluster), cluster.leader()), (vec![stays, 4, behind], 4));
    assert!(cluster.set().len() + cluster.p().eligible.len() >= had, "{:?}", cluster.p());
}

/// Three nodes with the topic. Node `spu` has a second volume, number 9, and its replica moves there.
fn relocating(spu: u32) -> Cluster {
    let mut cluster = Cluster::of(3);
    let mut registration = registration(spu, 2);
    registration
        .volumes
        .push(v1::VolumeDeclared { volume_id: volume(9).to_bytes(), path: "/second".to_owned() });
    cluster.done(Change::RegisterSpu(registration));
    cluster.done(cluster.spu_state(spu, SpuState::Joining, SpuState::Online));
    cluster.create_topic("t", TOPIC, &[&[1, 2, 3]], 2);
    let Change::StartReassignment(mut change) = start(&cluster, &[1, 2, 3]) else { panic!("a move") };
    change.to[spu as usize - 1].volume_id = volume(9).to_bytes();
    cluster.done(Change::StartReassignment(change));
    cluster
}

fn with_future(cluster: &Cluster, spu: u32) -> v1::SetInSync {
    let mut change = cluster.in_sync(&[1, 2, 3]);
    change
        .in_sync
        .push(v1::InSyncMember { spu_id: SpuId(spu).twin().0, incarnation: cluster.incarnation(spu) });
    change
}

#[test]
fn a_future_replica_takes_over_in_one_entry_and_the_set_stays_whole() {
    for spu in [1, 2] {
        let mut cluster = relocating(spu);
        let (on, epoch) =
            (|cluster: &Cluster| cluster.p().replica(SpuId(spu)).unwrap().volume, cluster.p().leader_epoch);
        assert_eq!((on(&cluster), cluster.refused(finish(&cluster))), (volume(spu), Mismatch::NotInSyncYet));
        let change = Change::SetInSync(with_future(&cluster, spu));
        let handovers =
            cluster.state.planned_moves(&v1::Entry { change: Some(change.clone()), ..Default::default() });
        assert_eq!(
            handovers.first().map(|it| it.to),
            (spu == 1).then(|| SpuId(1).twin()),
            "only a leader hands over"
        );
        cluster.done(change);
        assert_eq!((on(&cluster), cluster.set(), cluster.leader()), (volume(9), vec![1, 2, 3], 1));
        assert!(cluster.p().leader_epoch > epoch);
        let mut cancelled = cluster.clone();
        cancelled.done(cancel(&cancelled));
        assert_eq!(on(&cancelled), volume(9), "the old log is gone");
        cluster.done(finish(&cluster));
        assert!(cluster.p().is_placed_by_hand && !cancelled.p().is_placed_by_hand);
    }
}

#[test]
fn a_full_leader_hands_over_to_the_new_log_of_its_successor() {
    let mut cluster = relocating(2);
    for spu in [3, 2, 1] {
        cluster.fill(spu);
    }
    let mut change = with_future(&cluster, 2);
    change.in_sync.retain(|member| member.spu_id != 3);
    let entry = v1::Entry { change: Some(Change::SetInSync(change)), ..Default::default() };
    let handovers: Vec<_> = cluster.state.planned_moves(&entry).iter().map(|it| (it.from, it.to)).collect();
    assert_eq!(handovers, [(SpuId(1), SpuId(2).twin())]);
}

#[test]
fn a_future_replica_of_a_former_run_or_of_a_cancelled_move_takes_nothing_over() {
    let mut cluster = relocating(2);
    let mut stale = with_future(&cluster, 2);
    stale.in_sync[3].incarnation -= 1;
    assert_eq!(cluster.refused(Change::SetInSync(stale)), Mismatch::StaleIncarnation);
    let late = with_future(&cluster, 2);
    cluster.done(cancel(&cluster));
    assert_eq!(cluster.refused(Change::SetInSync(late)), Mismatch::StalePartitionEpoch);
    assert_eq!(cluster.refused(Change::SetInSync(with_future(&cluster, 2))), Mismatch::IneligibleMember);
}

/// The minimum that acts, and the one that is due.
fn minimums(cluster: &Cluster) -> (u32, Option<u32>) {
    let topic = cluster.state.topic(TOPIC).expect("the topic");
    (topic.config.min_in_sync, topic.due_minimum())
}

#[test]
fn the_usual_minimum_follows_the_replicas_and_returns_after_a_cancelled_move() {
    let mut cluster = five();
    cluster.done(start(&cluster, &[1, 2]));
    assert_eq!(minimums(&cluster), (2, None));
    cluster.done(finish(&cluster));
    assert_eq!(minimums(&cluster), (2, Some(1)));

    let mut cluster = five();
    cluster.done(start(&cluster, &[1]));
    assert_eq!(minimums(&cluster), (1, None));
    cluster.done(cancel(&cluster));
    assert_eq!(minimums(&cluster), (1, Some(2)));
    join(&mut cluster, &[1]);
    assert_eq!(minimums(&cluster), (1, None), "a higher one would stop producers");
}

#[test]
fn a_chosen_minimum_stays_even_if_it_becomes_the_usual_one() {
    let mut cluster = Cluster::of(3);
    cluster.create_topic("t", TOPIC, &[&[1, 2]], 2);
    for replicas in [&[1, 2, 3][..], &[1, 2]] {
        assert_eq!(cluster.refused(start(&cluster, &[1])), Mismatch::Malformed);
        cluster.done(start(&cluster, replicas));
        join(&mut cluster, replicas);
        cluster.done(finish(&cluster));
        assert_eq!(minimums(&cluster), (2, None));
    }
}
