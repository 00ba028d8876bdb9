//! Elections after a power loss that nobody noticed before other replicas left the in-sync set.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, VolumeState, entry::Change};

use crate::cluster::Mismatch;
use crate::cluster::testing::{Cluster, TOPIC, topic};
use crate::election::longest_log;

fn cluster_of(replicas: &[u32], min_in_sync: u32) -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.create_topic("t", TOPIC, &[replicas], min_in_sync);
    cluster
}

fn former(cluster: &Cluster) -> Vec<u32> {
    cluster.p().former.iter().map(|spu| spu.0).collect()
}

/// The winner if these nodes answer with (node, last epoch, log end); 0 if the partition waits.
fn winner(cluster: &Cluster, answers: &[(u32, u32, u64)]) -> u32 {
    let standing = |&(spu_id, last_epoch, log_end): &(u32, u32, u64)| v1::StandingResponse {
        spu_id,
        incarnation: cluster.incarnation(spu_id),
        held: true,
        last_epoch,
        log_end,
        ..Default::default()
    };
    let standings: Vec<_> = answers.iter().map(standing).collect();
    longest_log(&cluster.state, cluster.p(), &standings).map_or(0, |SpuId(spu)| spu)
}

#[test]
fn a_leader_without_its_page_cache_waits_for_a_member_that_left_for_whatever_reason() {
    let ways: [fn(&mut Cluster); 4] = [
        |cluster| cluster.fill(2),
        |cluster| cluster.offline(2),
        |cluster| {
            cluster.done(Change::SetInSync(cluster.in_sync(&[1])));
        },
        |cluster| {
            cluster.done(cluster.volume_state(2, VolumeState::Writable, VolumeState::Stalled));
            cluster.done(cluster.volume_state(2, VolumeState::Stalled, VolumeState::Writable));
        },
    ];
    for leave in ways {
        let mut cluster = cluster_of(&[1, 2], 1);
        leave(&mut cluster);
        assert_eq!((cluster.set(), former(&cluster)), (vec![1], vec![2]));
        cluster.register_as(1, 2, &[(1, 400)]);
        assert_eq!((cluster.leader(), winner(&cluster, &[])), (0, 0));
        cluster.register_as(2, 2, &[]);
        assert_eq!(cluster.leader(), 0, "the leader may have committed more without it");
        assert_eq!(winner(&cluster, &[(2, 1, 500)]), 2);
        assert_eq!(winner(&cluster, &[(2, 1, 300)]), 1);
    }
}

#[test]
fn two_members_without_their_page_caches_wait_for_the_third() {
    let mut cluster = cluster_of(&[1, 2, 3], 2);
    cluster.fill(3);
    cluster.register_as(1, 2, &[(1, 400)]);
    cluster.register_as(2, 2, &[(1, 450)]);
    assert_eq!((cluster.leader(), winner(&cluster, &[(3, 1, 500)])), (0, 3));
}

#[test]
fn a_former_member_that_lost_its_page_cache_too_needs_no_question() {
    let mut cluster = cluster_of(&[1, 2], 1);
    cluster.offline(2);
    cluster.register_as(1, 2, &[(1, 400)]);
    cluster.register_as(2, 2, &[(1, 450)]);
    assert_eq!((cluster.leader(), cluster.set(), former(&cluster)), (2, vec![2], vec![]));
}

/// Node 1 ends with a record of a later epoch that was never committed.
#[test]
fn replicas_that_left_before_an_intact_one_neither_win_nor_delay_the_election() {
    let mut cluster = cluster_of(&[1, 2, 3], 1);
    cluster.offline(1);
    cluster.fill(3);
    assert_eq!((cluster.leader(), former(&cluster)), (2, vec![3, 1]));
    cluster.register_as(2, 2, &[(1, 400)]);
    assert_eq!(winner(&cluster, &[(3, 1, 500)]), 3);
    cluster.register_as(1, 2, &[]);
    assert_eq!(winner(&cluster, &[(3, 1, 500), (1, 2, 450)]), 3);
    assert_eq!(winner(&cluster, &[(1, 2, 450)]), 0);
}

#[test]
fn nobody_waits_for_a_replica_that_the_leader_has_outlived() {
    let mut cluster = cluster_of(&[1, 2], 1);
    let early = cluster.in_sync(&[1]);
    cluster.offline(2);
    assert_eq!(cluster.refused(Change::SetInSync(early)), Mismatch::StalePartitionEpoch);
    let fence = cluster.state.fence(&cluster.in_sync(&[1])).unwrap();
    cluster.done(Change::SetInSync(fence));
    assert_eq!(former(&cluster), [2], "a controller has made this entry, not the leader");
    cluster.confirm();
    cluster.register_as(1, 2, &[(1, 400)]);
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn an_operator_ends_the_wait() {
    let mut cluster = cluster_of(&[1, 2], 1);
    cluster.offline(2);
    let leader_incarnation = cluster.register_as(1, 2, &[(1, 400)]);
    cluster.done(Change::ForceLeader(v1::ForceLeader {
        topic_id: TOPIC.to_bytes(),
        partition_epoch: cluster.p().partition_epoch.0,
        leader: 1,
        leader_incarnation,
        ..Default::default()
    }));
    assert_eq!((cluster.leader(), former(&cluster)), (1, vec![]));
}

#[test]
fn there_are_no_former_members_with_synced_records() {
    let mut synced = Cluster::of(2);
    let Change::CreateTopic(mut entry) = topic("t", TOPIC, &[&[1, 2]], 1) else {
        unreachable!("a topic is created by such an entry")
    };
    entry.config.as_mut().unwrap().set_flush(v1::FlushPolicy::Ack);
    synced.done(Change::CreateTopic(entry));
    synced.offline(2);
    assert!(former(&synced).is_empty());
    synced.register_as(1, 2, &[(1, 400)]);
    assert_eq!(synced.leader(), 1);
}
