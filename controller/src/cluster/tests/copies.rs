//! Topics get all their replicas whatever is full or down, and can get more.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, DiskLevel, SpuDuty, SpuState, VolumeState, entry::Change};

use crate::cluster::testing::{Cluster, TOPIC, volume};
use crate::cluster::{ClusterState, Mismatch, Partition, with_defaults};
use crate::placement::testing::layout;
use crate::placement::{self, Facts, NoPlacement};

/// Makes a cluster with one node for each letter: room, tight, full, down, stalled, broken disk, cordoned.
fn cluster(nodes: &str) -> (Cluster, Facts) {
    let (mut cluster, mut facts) = (Cluster::of(nodes.len().try_into().unwrap()), Facts::new());
    for (spu, node) in (1..).zip(nodes.chars()) {
        let level = if node == 't' { DiskLevel::Throttle } else { DiskLevel::Normal };
        let reported = v1::VolumeFacts { level: level.into(), free_bytes: 1000, ..Default::default() };
        facts.insert((SpuId(spu), volume(spu)), reported);
        match node {
            'f' => cluster.fill(spu),
            'd' => cluster.offline(spu),
            's' => drop(cluster.done(cluster.volume_state(spu, VolumeState::Writable, VolumeState::Stalled))),
            'b' => drop(cluster.done(cluster.volume_state(spu, VolumeState::Writable, VolumeState::Failed))),
            'c' => drop(cluster.done(cluster.duty(spu, SpuDuty::Serving, SpuDuty::Cordoned))),
            _ => {}
        }
    }
    (cluster, facts)
}

/// Creates a topic that leaves the number of replicas to the cluster.
fn create(cluster: &mut Cluster, facts: &Facts) -> Result<(), NoPlacement> {
    let config = with_defaults(v1::TopicConfig::default(), cluster.state.members()).unwrap();
    let partitions = placement::assign(layout(cluster, facts), &config, 1)?;
    let (topic_id, name) = (TOPIC.to_bytes(), "t".to_owned());
    cluster.done(Change::CreateTopic(v1::CreateTopicEntry {
        topic_id,
        name,
        config: Some(config),
        partitions,
        ..Default::default()
    }));
    Ok(())
}

fn nodes(partition: &Partition) -> Vec<u32> {
    partition.replicas.iter().map(|replica| replica.spu.0).collect()
}

#[test]
fn chosen_nodes_get_the_replicas_in_their_order_if_one_can_lead() {
    let (cluster, facts) = cluster("rrfdc");
    let placed = |spu_ids: &[u32]| {
        let placed = placement::assign_to(
            layout(&cluster, &facts),
            &Default::default(),
            &[v1::PartitionNodes { spu_ids: spu_ids.to_vec() }],
        );
        placed.ok().map(|placed| placed[0].replicas.iter().map(|replica| replica.spu_id).collect::<Vec<_>>())
    };
    for possible in [&[2, 1][..], &[4, 3, 2]] {
        assert_eq!(placed(possible).as_deref(), Some(possible));
    }
    for impossible in [[3, 4], [1, 5], [1, 9]] {
        assert_eq!(placed(&impossible), None, "{impossible:?}");
    }
}

fn raise(cluster: &Cluster, facts: &Facts, total: u32) -> Change {
    let added =
        placement::additions(layout(cluster, facts), TOPIC, cluster.state.topic(TOPIC).unwrap(), total);
    Change::AddReplicas(v1::AddReplicasEntry { topic_id: TOPIC.to_bytes(), total, added: added.unwrap() })
}

fn stored(cluster: &Cluster) -> u32 {
    cluster.state.topic(TOPIC).unwrap().config.replicas
}

#[test]
fn a_topic_gets_the_default_whatever_is_full_or_down() {
    for (given, replicas, in_sync) in [
        ("rrr", &[1, 2, 3][..], &[1, 2, 3][..]),
        ("frr", &[2, 3, 1], &[2, 3]),
        ("ffr", &[3, 1, 2], &[3]),
        ("drr", &[2, 3, 1], &[2, 3]),
        ("dfr", &[3, 2, 1], &[3]),
        ("bsr", &[3, 2, 1], &[3]),
        ("trf", &[2, 1, 3], &[1, 2]),
        ("ttt", &[1, 2, 3], &[1, 2, 3]),
        ("dr", &[2, 1], &[2]),
        ("ftrrr", &[3, 4, 5], &[3, 4, 5]),
        ("bdftr", &[5, 4, 3], &[4, 5]),
        ("cdrr", &[3, 4, 2], &[3, 4]),
        ("crr", &[2, 3], &[2, 3]),
    ] {
        let (mut cluster, facts) = cluster(given);
        create(&mut cluster, &facts).unwrap();
        assert_eq!((&nodes(cluster.p())[..], &cluster.set()[..]), (replicas, in_sync), "{given}");
        assert_eq!(cluster.leader(), replicas[0], "{given}");
        assert!(cluster.p().eligible.is_empty(), "{given}");
    }
}

#[test]
fn a_topic_needs_one_volume_that_takes_writes() {
    for given in ["fff", "fdb", "ffc"] {
        let (mut cluster, facts) = cluster(given);
        assert_eq!(create(&mut cluster, &facts).unwrap_err().available, 0, "{given}");
    }
}

#[test]
fn a_waiting_replica_leads_only_after_it_has_caught_up() {
    let (mut cluster, facts) = cluster("rfd");
    create(&mut cluster, &facts).unwrap();
    assert_eq!(cluster.refused(Change::SetInSync(cluster.in_sync(&[1, 3]))), Mismatch::IneligibleMember);
    cluster.offline(1);
    cluster.empty(2);
    cluster.register_as(3, 2, &[]);
    cluster.done(cluster.spu_state(3, SpuState::Joining, SpuState::Online));
    assert_eq!((cluster.leader(), cluster.set()), (1, vec![1]), "only node 1 may have records");
    cluster.register_as(1, 2, &[]);
    cluster.done(Change::SetInSync(cluster.in_sync(&[1, 2, 3])));
    cluster.fill(1);
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn added_partitions_get_all_replicas() {
    let (mut cluster, facts) = cluster("rrr");
    create(&mut cluster, &facts).unwrap();
    cluster.fill(1);
    cluster.offline(2);
    let partitions = placement::assign(
        layout(&cluster, &facts),
        &v1::TopicConfig { replicas: 3, ..Default::default() },
        2,
    )
    .unwrap();
    cluster.done(Change::AddPartitions(v1::AddPartitionsEntry {
        topic_id: TOPIC.to_bytes(),
        expected: 1,
        partitions,
    }));
    for partition in &cluster.state.topic(TOPIC).unwrap().partitions[1..] {
        assert_eq!((nodes(partition), partition.in_sync.len()), (vec![3, 1, 2], 1));
    }
}

#[test]
fn added_replicas_begin_outside_the_set_and_the_number_follows() {
    let (mut cluster, facts) = cluster("rfd");
    cluster.create_topic("t", TOPIC, &[&[1], &[1]], 1);
    let (before, change, stale) =
        (cluster.p().clone(), raise(&cluster, &facts, 3), raise(&cluster, &facts, 2));
    cluster.done(change.clone());
    let topic = cluster.state.topic(TOPIC).unwrap();
    assert_eq!((topic.config.replicas, topic.config.min_in_sync), (3, 1));
    assert!(topic.partitions.iter().all(|partition| nodes(partition) == [1, 2, 3]));
    assert_eq!((cluster.leader(), cluster.set()), (1, vec![1]));
    assert!(
        cluster.p().leader_epoch > before.leader_epoch
            && cluster.p().partition_epoch > before.partition_epoch
    );
    assert_eq!(ClusterState::decode_snapshot(&cluster.state.records().snapshot()).unwrap(), cluster.state);
    assert_eq!(cluster.refused(change), Mismatch::OtherConfig);
    assert_eq!(cluster.refused(stale), Mismatch::OtherConfig);
    assert_eq!(cluster.refused(raise(&cluster, &facts, 3)), Mismatch::Unchanged);
    assert!(
        placement::additions(layout(&cluster, &facts), TOPIC, cluster.state.topic(TOPIC).unwrap(), 4)
            .is_err()
    );
}

fn start_move(cluster: &mut Cluster, to: &[u32]) {
    let place = |spu: &u32| v1::ReplicaAssignment { spu_id: *spu, volume_id: volume(*spu).to_bytes() };
    cluster.done(Change::StartReassignment(v1::StartReassignment {
        topic_id: TOPIC.to_bytes(),
        partition: 0,
        partition_epoch: cluster.p().partition_epoch.0,
        to: to.iter().map(place).collect(),
        cause: v1::MoveCause::Asked.into(),
    }));
}

fn move_to(cluster: &mut Cluster, to: &[u32]) {
    start_move(cluster, to);
    cluster.done(Change::SetInSync(cluster.in_sync(to)));
    let (topic_id, partition_epoch) = (TOPIC.to_bytes(), cluster.p().partition_epoch.0);
    cluster.done(Change::FinishReassignment(v1::FinishReassignment {
        topic_id,
        partition: 0,
        partition_epoch,
    }));
}

#[test]
fn the_number_follows_moves_once_all_partitions_agree() {
    for (partitions, expected) in [(&[&[1][..]][..], 2), (&[&[1], &[2]], 1)] {
        let (mut cluster, facts) = cluster("rrr");
        cluster.create_topic("t", TOPIC, partitions, 1);
        move_to(&mut cluster, &[1, 2]);
        assert_eq!(stored(&cluster), expected);
        cluster.done(raise(&cluster, &facts, 3));
        assert!(cluster.state.partitions().all(|(_, _, partition)| partition.replicas.len() == 3));
    }
}

#[test]
fn a_partition_that_moves_gets_no_further_replicas() {
    let (mut cluster, facts) = cluster("rrr");
    cluster.create_topic("t", TOPIC, &[&[1]], 1);
    let planned = raise(&cluster, &facts, 3);
    start_move(&mut cluster, &[2]);
    assert_eq!(cluster.refused(planned), Mismatch::MoveUnderWay);
}
