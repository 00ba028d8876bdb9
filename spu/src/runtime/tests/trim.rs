//! Followers whose disks fill before that of their leader, in topics that allow trimming. Time is simulated.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::v1::{self, Acks, DiskLevel, OnPressure};
use plimsoll_storage::fs::memory::MemoryDisk;

use crate::runtime::testing::{
    PARTITION, TestCluster, batch, config, job, partition, produce_when_led, restart, simulated,
};
use crate::runtime::{GroupFloors, ProduceJob, ProduceResult, VolumeTuning};

const DISK_BYTES: u64 = 32 << 20;
const RECORD_BYTES: usize = 128 << 10;
/// These records take a quarter of a disk.
const RECORDS: u64 = 64;
const STEP: Duration = Duration::from_millis(50);
/// Nothing replicates while a record is written, so a longer wait would never end.
const PRODUCE_WAIT_MAX: Duration = Duration::from_millis(1500);

fn trimmed(replicas: u32, min_in_sync: u32) -> v1::TopicConfig {
    v1::TopicConfig { on_pressure: OnPressure::Trim.into(), ..config(replicas, min_in_sync) }
}

async fn start(config: v1::TopicConfig) -> TestCluster {
    TestCluster::on(simulated(), config.replicas, DISK_BYTES, config, VolumeTuning::default()).await
}

async fn steps(cluster: &TestCluster, count: u32) {
    for _ in 0..count {
        cluster.replicate_round().await;
        for node in &cluster.nodes {
            node.handle.control().heartbeat_answered(cluster.host.clock.now());
        }
        cluster.host.clock.sleep(STEP).await;
    }
}

/// Writes records through node `leader`, one in each step. None may be refused.
async fn write(cluster: &TestCluster, (leader, partition): (usize, PartitionId), count: u64) {
    let epoch = cluster.image.partition(&partition).unwrap().leader_epoch;
    for n in 0..count {
        let job = ProduceJob { partition, ..job(epoch, Acks::Leader, batch(&vec![7; RECORD_BYTES])) };
        let produced =
            cluster.host.clock.timeout(PRODUCE_WAIT_MAX, produce_when_led(cluster.node(leader), job));
        let Ok(answer) = produced.await else { panic!("record {n} waits: {:?}", facts(cluster, 2)) };
        assert!(matches!(answer, ProduceResult::Ack(_)), "record {n}: {answer:?}");
        steps(cluster, 1).await;
    }
    steps(cluster, 2).await;
}

async fn ends(cluster: &TestCluster, id: usize, partition: PartitionId) -> (u64, u64) {
    let standing = cluster.node(id).handle.replication().replica_state(&partition).await.unwrap();
    (standing.log_start, standing.log_end)
}

fn facts(cluster: &TestCluster, id: usize) -> v1::VolumeFacts {
    cluster.node(id).handle.volume_facts().remove(0)
}

/// Replicates until every volume is normal. One that has changed its level often keeps it for up to ten minutes.
async fn all_become_normal(cluster: &TestCluster) {
    steps(cluster, 40).await;
    let levels = || (1..=cluster.nodes.len()).map(|id| facts(cluster, id).level()).collect::<Vec<_>>();
    for _ in 0..65 {
        if levels().iter().all(|level| *level == DiskLevel::Normal) {
            return;
        }
        cluster.host.clock.sleep(Duration::from_secs(10)).await;
        steps(cluster, 4).await;
    }
    panic!("{:?}", levels());
}

fn fill(disk: &MemoryDisk) {
    disk.take_all_bytes();
}

fn simulate(test: impl Future<Output = ()>) -> impl Future<Output = ()> {
    Box::pin(async {
        tokio::task::LocalSet::new().run_until(test).await;
    })
}

#[tokio::test(start_paused = true)]
async fn producers_go_on_while_the_followers_have_less_room_than_the_leader() {
    simulate(async {
        let cluster = start(trimmed(3, 2)).await;
        cluster.node(2).disk.take_bytes(DISK_BYTES / 4);
        cluster.node(3).disk.take_bytes(DISK_BYTES / 2);
        write(&cluster, (1, PARTITION), 5 * RECORDS).await;
        all_become_normal(&cluster).await;
        let (start, end) = ends(&cluster, 1, PARTITION).await;
        assert!(end - start > RECORDS / 2, "only {start} to {end} is left");
        for id in [2, 3] {
            assert_eq!(ends(&cluster, id, PARTITION).await, (start, 5 * RECORDS));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_starts_on_a_full_disk_outside_of_the_set_catches_up() {
    simulate(async {
        let mut cluster = start(trimmed(2, 1)).await;
        write(&cluster, (1, PARTITION), 2 * RECORDS).await;
        restart(&mut cluster, 2, fill).await;
        cluster.change(|partition| partition.in_sync = vec![1]);
        write(&cluster, (1, PARTITION), RECORDS).await;
        all_become_normal(&cluster).await;
        let (start, end) = ends(&cluster, 1, PARTITION).await;
        assert!((1..end).contains(&start), "{start} to {end}");
        assert_eq!(ends(&cluster, 2, PARTITION).await, (start, 3 * RECORDS));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_full_follower_gets_no_trim_that_the_topic_forbids_or_that_would_not_help() {
    let young = v1::TopicConfig { min_retention_ms: 3_600_000, ..trimmed(2, 1) };
    for (config, records) in [(config(2, 1), RECORDS), (young, RECORDS), (trimmed(2, 1), 2)] {
        simulate(async {
            let cluster = start(config).await;
            write(&cluster, (1, PARTITION), records).await;
            fill(&cluster.node(2).disk);
            steps(&cluster, 100).await;
            assert_eq!(facts(&cluster, 2).level(), DiskLevel::ReadOnly);
            assert!(facts(&cluster, 2).reclaim_missing_bytes > 0);
            for id in [1, 2] {
                assert_eq!(ends(&cluster, id, PARTITION).await, (0, records), "{config:?}");
            }
        })
        .await;
    }
}

/// Sends node 1 a fetch of node 2 that asks for a trim. Returns the start of the leader's log.
async fn ask(cluster: &TestCluster, trim_to: u64, trim_age_ms: u64) -> u64 {
    let follower = &cluster.node(2).handle;
    let position =
        follower.replication().positions(&follower.replication().following()[0]).await.unwrap().remove(0);
    let request = v1::ReplicateRequest {
        cluster_id: follower.cluster_id().to_bytes(),
        spu_id: 2,
        incarnation: 20,
        positions: vec![v1::ReplicaPosition { trim_to, trim_age_ms, ..position }],
        ..Default::default()
    };
    cluster.node(1).handle.replication().replicate(request).await;
    steps(cluster, 2).await;
    ends(cluster, 1, PARTITION).await.0
}

fn set_floor(cluster: &TestCluster, id: usize, floor: u64) {
    let floors = BTreeMap::from([(PARTITION, Offset::new(floor).unwrap())]);
    let offsets = cluster.node(id).handle.offsets();
    offsets.set_group_floors(GroupFloors {
        floors,
        topics: offsets.trimmed_topics().into_iter().collect(),
        ..GroupFloors::default()
    });
}

fn add_groups(cluster: &mut TestCluster) {
    let id = TopicId([1; 16]);
    let topic =
        v1::TopicInfo { topic_id: id.to_bytes(), name: OFFSETS_TOPIC.to_owned(), ..Default::default() };
    cluster.image.topics.insert(id, topic);
    cluster.publish();
}

#[tokio::test(start_paused = true)]
async fn the_leader_applies_its_own_guards_to_a_request() {
    simulate(async {
        let cluster = start(config(2, 1)).await;
        write(&cluster, (1, PARTITION), 4).await;
        assert_eq!(ask(&cluster, 2, 0).await, 0, "the topic allows no trim");

        let mut cluster = start(v1::TopicConfig { min_retention_ms: 1000, ..trimmed(3, 3) }).await;
        write(&cluster, (1, PARTITION), 20).await;
        assert_eq!(ask(&cluster, 2, 999).await, 0, "too young");
        assert_eq!(ask(&cluster, 2, 1000).await, 2);
        add_groups(&mut cluster);
        assert_eq!(ask(&cluster, 10, 1000).await, 2, "no coordinator has answered");
        set_floor(&cluster, 1, 5);
        assert_eq!(ask(&cluster, 10, 1000).await, 5, "a group has not read the rest");
        set_floor(&cluster, 1, 99);
        cluster.change(|partition| partition.in_sync = vec![1, 2]);
        write(&cluster, (1, PARTITION), 4).await;
        assert_eq!(ask(&cluster, u64::MAX, 1000).await, 20, "a set below its minimum has committed no more");
    })
    .await;
}

/// Adds partition 1, which node 2 leads, and writes to both partitions. Then the disk of node 2 fills.
async fn full_with_both_roles(prepare: fn(&mut TestCluster)) -> (u64, u64) {
    let mut cluster = start(trimmed(2, 1)).await;
    let topic = cluster.image.topics.get_mut(&PARTITION.topic_id).unwrap();
    let second =
        v1::PartitionInfo { index: 1, leader: 2, leader_incarnation: 20, ..topic.partitions[0].clone() };
    topic.partitions.push(second);
    cluster.publish();
    write(&cluster, (1, PARTITION), RECORDS).await;
    write(&cluster, (2, partition(1)), RECORDS).await;
    prepare(&mut cluster);
    fill(&cluster.node(2).disk);
    all_become_normal(&cluster).await;
    (ends(&cluster, 1, PARTITION).await.0, ends(&cluster, 1, partition(1)).await.0)
}

#[tokio::test(start_paused = true)]
async fn a_volume_takes_evenly_from_the_partitions_that_it_leads_and_follows() {
    simulate(async {
        let (followed, led) = full_with_both_roles(|_| {}).await;
        assert!(followed > 0 && followed.abs_diff(led) <= 16, "{followed} and {led}");
        assert!(followed + led <= RECORDS + 8, "a fifth of the disk was enough: {followed} and {led}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_volume_takes_from_other_partitions_if_a_leader_does_not_trim() {
    simulate(async {
        let only_the_leader_knows_a_group = |cluster: &mut TestCluster| {
            add_groups(cluster);
            set_floor(cluster, 1, 0);
            set_floor(cluster, 2, RECORDS);
        };
        let (followed, led) = full_with_both_roles(only_the_leader_knows_a_group).await;
        assert!(followed == 0 && led > RECORDS / 2, "{followed} and {led}");
    })
    .await;
}

fn assignments(cluster: &TestCluster, nodes: &[u32]) -> Vec<v1::ReplicaAssignment> {
    let assignment = |id: &u32| v1::ReplicaAssignment {
        spu_id: *id,
        volume_id: cluster.node(*id as usize).volume.to_bytes(),
    };
    nodes.iter().map(assignment).collect()
}

/// Three nodes. Only the first two have the partition.
async fn with_a_spare_node(config: v1::TopicConfig) -> TestCluster {
    let mut cluster = TestCluster::on(simulated(), 3, DISK_BYTES, config, VolumeTuning::default()).await;
    cluster.image.spus.values_mut().for_each(|node| node.set_duty(v1::SpuDuty::Serving));
    cluster.change(|partition| {
        partition.replicas.truncate(2);
        partition.in_sync.truncate(2);
    });
    steps(&cluster, 4).await;
    cluster
}

/// Begins to move the replica of node 2 to node 3.
fn begin_move(cluster: &mut TestCluster, cause: v1::MoveCause) {
    let [from, to, all] = [&[1, 2][..], &[1, 3], &[1, 2, 3]].map(|nodes| assignments(cluster, nodes));
    cluster.change(|partition| {
        partition.replicas = all;
        partition.leader_epoch += 1;
        partition.reassignment = Some(v1::Reassignment { from, to, cause: cause.into(), since_index: 1 });
    });
}

#[tokio::test(start_paused = true)]
async fn only_a_move_that_cannot_wait_makes_its_target_trim() {
    for (cause, is_outage, trims) in [
        (v1::MoveCause::Rebuild, false, true),
        (v1::MoveCause::Drain, false, true),
        (v1::MoveCause::Relief, true, true),
        (v1::MoveCause::Relief, false, false),
        (v1::MoveCause::Balance, false, false),
    ] {
        simulate(async {
            let mut cluster = with_a_spare_node(trimmed(2, 2)).await;
            write(&cluster, (1, PARTITION), 2 * RECORDS).await;
            cluster.node(3).disk.take_bytes(DISK_BYTES * 2 / 5);
            if is_outage {
                let source = cluster.image.spus.get_mut(&SpuId(2)).unwrap();
                source.volumes[0].set_state(v1::VolumeState::WriteOffline);
            }
            begin_move(&mut cluster, cause);
            steps(&cluster, 200).await;
            let (start, _) = ends(&cluster, 1, PARTITION).await;
            let (_, copied_to) = ends(&cluster, 3, PARTITION).await;
            assert_eq!(
                (start > 0, copied_to == 2 * RECORDS),
                (trims, trims),
                "{cause:?}: {start}, {copied_to}"
            );
            assert!(start < RECORDS, "{cause:?} has trimmed up to {start}");
            if !trims {
                cluster.node(3).disk.take_bytes(DISK_BYTES / 20);
                steps(&cluster, 200).await;
                assert_eq!(ends(&cluster, 1, PARTITION).await.0, 0, "{cause:?}: pressure on the target");
            }
        })
        .await;
    }
}

/// Returns the start of another log on the target of a move for balance that does not fit.
async fn start_beside_a_move_for_balance() -> u64 {
    let mut cluster = with_a_spare_node(trimmed(2, 1)).await;
    let replicas = assignments(&cluster, &[3]);
    let topic = cluster.image.topics.get_mut(&PARTITION.topic_id).unwrap();
    let first = topic.partitions[0].clone();
    let other = v1::PartitionInfo {
        index: 1,
        leader: 3,
        leader_incarnation: 30,
        replicas,
        in_sync: vec![3],
        ..first
    };
    topic.partitions.push(other);
    cluster.publish();
    write(&cluster, (1, PARTITION), 2 * RECORDS).await;
    write(&cluster, (3, partition(1)), RECORDS).await;
    cluster.node(3).disk.take_bytes(DISK_BYTES * 3 / 20);
    steps(&cluster, 40).await;
    begin_move(&mut cluster, v1::MoveCause::Balance);
    steps(&cluster, 200).await;
    assert!(ends(&cluster, 3, PARTITION).await.1 > RECORDS, "the copy has not come near the mark");
    ends(&cluster, 3, partition(1)).await.0
}

#[tokio::test(start_paused = true)]
async fn a_move_for_balance_trims_no_other_log_of_its_target() {
    simulate(async {
        assert_eq!(start_beside_a_move_for_balance().await, 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_passes_the_reclaim_mark_if_no_early_mark_causes_pressure() {
    simulate(async {
        let mut cluster = with_a_spare_node(trimmed(2, 2)).await;
        write(&cluster, (1, PARTITION), 2 * RECORDS).await;
        cluster.node(3).disk.take_bytes(DISK_BYTES * 2 / 5);
        begin_move(&mut cluster, v1::MoveCause::Rebuild);
        steps(&cluster, 200).await;
        let (start, end) = ends(&cluster, 3, PARTITION).await;
        assert!(start > 0 && end == 2 * RECORDS, "the target has {start} to {end}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_stops_before_the_reclaim_mark_if_pressure_can_free_nothing() {
    simulate(async {
        let mut cluster = with_a_spare_node(config(2, 1)).await;
        write(&cluster, (1, PARTITION), 2 * RECORDS).await;
        cluster.node(3).disk.take_bytes(DISK_BYTES * 2 / 5);
        begin_move(&mut cluster, v1::MoveCause::Rebuild);
        steps(&cluster, 200).await;
        let target = facts(&cluster, 3);
        assert!(
            target.used_bytes > DISK_BYTES / 4 && target.free_bytes > target.reclaim_enter_bytes,
            "{target:?}"
        );
    })
    .await;
}

/// Another program leaves 7 % of the disk of node 2.
async fn squeezed_follower(min_in_sync: u32) -> TestCluster {
    let cluster = with_a_spare_node(trimmed(2, min_in_sync)).await;
    write(&cluster, (1, PARTITION), RECORDS).await;
    steps(&cluster, 40).await;
    cluster.node(2).disk.take_bytes(facts(&cluster, 2).free_bytes - DISK_BYTES * 7 / 100);
    steps(&cluster, 60).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_foreign_file_on_a_follower_trims_nothing_while_a_move_can_make_room() {
    simulate(async {
        let mut cluster = squeezed_follower(1).await;
        begin_move(&mut cluster, v1::MoveCause::Relief);
        steps(&cluster, 300).await;
        write(&cluster, (1, PARTITION), 1).await;
        assert_eq!(ends(&cluster, 3, PARTITION).await, (0, RECORDS + 1));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_trims_if_no_move_comes_and_at_once_if_producers_need_it() {
    simulate(async {
        let cluster = squeezed_follower(1).await;
        assert_eq!(ends(&cluster, 1, PARTITION).await.0, 0);
        steps(&cluster, 100).await;
        assert_ne!(ends(&cluster, 1, PARTITION).await.0, 0);

        let cluster = squeezed_follower(2).await;
        assert_ne!(ends(&cluster, 1, PARTITION).await.0, 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn producers_go_on_while_a_move_off_a_filling_follower_makes_no_progress() {
    simulate(async {
        let mut cluster = with_a_spare_node(trimmed(2, 2)).await;
        // The target has no room for these. With an empty log it would be in sync at once.
        write(&cluster, (1, PARTITION), RECORDS / 4).await;
        cluster.node(2).disk.take_bytes(DISK_BYTES / 2);
        cluster.node(3).disk.take_bytes(DISK_BYTES * 4 / 5);
        begin_move(&mut cluster, v1::MoveCause::Relief);
        steps(&cluster, 4).await;
        write(&cluster, (1, PARTITION), 4 * RECORDS).await;
        assert_eq!(ends(&cluster, 2, PARTITION).await.1, 4 * RECORDS + RECORDS / 4);
    })
    .await;
}
