//! A leader starts on an old copy of its directory, and the controllers do not know that.

use plimsoll_proto::v1::{self, Acks};

use crate::runtime::testing::{
    LIMIT, PARTITION, TestCluster, batch, config, job, produce, produce_when_led, read, restart, sequenced,
    values,
};
use crate::runtime::{ControlRequest, FetchFrom, ProduceResult};

/// Node 2 has two records, but does not know that the second one is committed. Node 1 leads again with only the first.
async fn led_by_an_old_copy(change: fn(&mut v1::PartitionInfo)) -> TestCluster {
    let mut cluster = TestCluster::paused(2, 64 << 20, config(2, 2)).await;
    produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"a"))).await;
    let old = cluster.node(1).disk.copy();
    produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"b"))).await;
    assert!(replicate_to(&cluster, 2).await.high_watermark < 2);
    restart(&mut cluster, 1, |disk| disk.put_back(&old)).await;
    cluster.change(|partition| {
        (partition.leader_incarnation, partition.leader_epoch) = (11, 2);
        change(partition);
    });
    cluster
}

/// Lets node 2 fetch until its log has this end.
async fn replicate_to(cluster: &TestCluster, log_end: u64) -> v1::StandingResponse {
    let until = cluster.host.clock.now() + LIMIT;
    loop {
        let standing = cluster.node(2).handle.replication().replica_state(&PARTITION).await.unwrap();
        if standing.log_end == log_end {
            return standing;
        }
        assert!(cluster.host.clock.now() < until, "{standing:?}");
        cluster.replicate_by(2).await;
    }
}

fn leave(partition: &mut v1::PartitionInfo) {
    partition.in_sync = vec![1];
}

fn stay_eligible(partition: &mut v1::PartitionInfo) {
    (partition.in_sync, partition.eligible) = (vec![1], vec![2]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_complete_follower_keeps_its_records_while_it_may_take_over() {
    for change in [|_: &mut v1::PartitionInfo| {}, stay_eligible] {
        let mut cluster = led_by_an_old_copy(change).await;
        let stopped = || cluster.node(2).handle.volume_facts().remove(0).stopped_replicas;
        cluster.replicate_until(|| !stopped().is_empty()).await;
        assert_eq!((stopped()[0].leader_epoch, stopped()[0].cut_to), (2, 1));
        replicate_to(&cluster, 2).await;
        commit_without_node_2(&mut cluster).await;
        fetch_until(&cluster, 2, |now| now.last_epoch == 2).await;
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_consumer_behind_the_end_of_an_old_copy_is_told_to_try_again() {
    let cluster = led_by_an_old_copy(|_| {}).await;
    cluster.replicate_until(|| !cluster.node(2).handle.volume_facts()[0].stopped_replicas.is_empty()).await;
    let behind = FetchFrom::Offset(plimsoll_proto::ids::Offset::new(2).unwrap());
    let refusal = read(cluster.node(1), behind, false).await.unwrap_err();
    assert_eq!(refusal.reason(), v1::Reason::NoLeader, "{}", refusal.message);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_producer_whose_earlier_batches_an_old_copy_lacks_is_told_to_try_again() {
    let cluster = led_by_an_old_copy(|_| {}).await;
    cluster.replicate_until(|| !cluster.node(2).handle.volume_facts()[0].stopped_replicas.is_empty()).await;
    let result = produce(cluster.node(1), job(2, Acks::All, sequenced(5, b"c"))).await;
    let ProduceResult::Error(refusal) = result else { panic!("{result:?}") };
    assert_eq!(refusal.reason(), v1::Reason::NoLeader, "{}", refusal.message);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_follower_outside_of_the_set_joins_it_and_keeps_its_records() {
    let lose_records = |partition: &mut v1::PartitionInfo| {
        stay_eligible(partition);
        partition.incomplete = vec![2];
    };
    for change in [leave, lose_records] {
        let mut cluster = led_by_an_old_copy(change).await;
        let until = cluster.host.clock.now() + LIMIT;
        let proposal = loop {
            assert!(cluster.host.clock.now() < until, "the leader proposes nothing");
            cluster.replicate_by(2).await;
            if let Ok(ControlRequest::ChangeInSync(proposal)) = cluster.nodes[0].requests.try_recv() {
                break proposal;
            }
        };
        assert_eq!(proposal.reason, "has more records than the restarted leader: spu 2");
        cluster
            .change(|now| (now.in_sync, now.eligible, now.incomplete) = (vec![1, 2], Vec::new(), Vec::new()));
        let stopped = || cluster.node(2).handle.volume_facts().remove(0).stopped_replicas;
        cluster.replicate_until(|| !stopped().is_empty()).await;
        assert_eq!(cluster.node(2).handle.replication().replica_state(&PARTITION).await.unwrap().log_end, 2);
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_copy_that_has_more_than_its_leader_no_longer_calls_itself_damaged() {
    let cluster = led_by_an_old_copy(|_| {}).await;
    let facts = || cluster.node(2).handle.volume_facts().remove(0);
    cluster.node(2).handle.control().run_accepted([2; 16], &[cluster.node(2).volume]);
    let before = cluster.node(2).handle.control().fresh_volume_facts(LIMIT).await.remove(0);
    assert_eq!(before.damaged_replicas.len(), 1, "the controllers took the directory for an old one");
    cluster.replicate_until(|| !facts().stopped_replicas.is_empty()).await;
    assert_eq!(facts().damaged_replicas, [], "the controllers would move its lead to a shorter log");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_copy_of_an_old_copy_makes_way_for_a_longer_log_too() {
    for has_restarted in [true, false] {
        let mut cluster = TestCluster::paused(3, 64 << 20, config(3, 2)).await;
        write(&cluster, 1, 1, "a").await;
        let old = cluster.node(1).disk.copy();
        write(&cluster, 1, 1, "b").await;
        replicate_to(&cluster, 2).await;
        restart(&mut cluster, 1, |disk| disk.put_back(&old)).await;
        if has_restarted {
            kill(&mut cluster, 3).await;
        }
        let in_sync = if has_restarted { vec![1, 2, 3] } else { vec![1, 2] };
        cluster.change(|now| (now.leader_incarnation, now.leader_epoch, now.in_sync) = (11, 2, in_sync));
        fetch_until(&cluster, 3, |now| now.log_end == 1).await;
        cluster.change(|now| {
            (now.leader, now.leader_epoch, now.in_sync) = (3, 3, vec![2, 3]);
            now.leader_incarnation = 30 + u64::from(has_restarted);
        });
        let stopped = || cluster.node(2).handle.volume_facts().remove(0).stopped_replicas;
        cluster.replicate_until(|| stopped().iter().any(|stop| stop.leader_epoch == 3)).await;
        assert_eq!(cluster.node(2).handle.replication().replica_state(&PARTITION).await.unwrap().log_end, 2);
    }
}

/// Lets node 1 commit a record alone.
async fn commit_without_node_2(cluster: &mut TestCluster) {
    cluster.image.topics.get_mut(&PARTITION.topic_id).unwrap().config = Some(config(2, 1));
    cluster.change(|partition| (partition.in_sync, partition.eligible) = (vec![1], Vec::new()));
    write(cluster, 1, 2, "c").await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_follower_does_not_wait_for_a_leader_that_has_committed_without_it() {
    let mut cluster = led_by_an_old_copy(leave).await;
    commit_without_node_2(&mut cluster).await;
    fetch_until(&cluster, 2, |now| now.last_epoch == 2).await;
    cluster.replicate_until(|| set_aside(&cluster, 2) == [(1, 2)]).await;
}

/// Ranges of offsets that a node has set aside.
fn set_aside(cluster: &TestCluster, id: usize) -> Vec<(u64, u64)> {
    let facts = cluster.node(id).handle.volume_facts().remove(0);
    facts.set_aside.iter().map(|kept| (kept.from, kept.to)).collect()
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn records_are_set_aside_for_a_leader_that_has_only_caught_up_with_an_old_copy() {
    let mut cluster = TestCluster::paused(3, 64 << 20, config(3, 1)).await;
    write(&cluster, 1, 1, "a").await;
    let old = cluster.node(1).disk.copy();
    write(&cluster, 1, 1, "b").await;
    fetch_until(&cluster, 2, |now| now.log_end == 2).await;
    restart(&mut cluster, 1, |disk| disk.put_back(&old)).await;
    cluster.change(|now| (now.leader_incarnation, now.leader_epoch, now.in_sync) = (11, 2, vec![1]));
    write(&cluster, 1, 2, "another history").await;
    fetch_until(&cluster, 3, |now| now.high_watermark == 2).await;
    cluster.lead(3);
    fetch_until(&cluster, 2, |now| now.last_epoch == 2).await;
    cluster.replicate_until(|| set_aside(&cluster, 2) == [(1, 2)]).await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_full_follower_keeps_its_records_and_still_follows_the_high_watermark() {
    let mut cluster = led_by_an_old_copy(leave).await;
    cluster.node(2).disk.take_all_bytes();
    let level = |cluster: &TestCluster| cluster.node(2).handle.volume_facts().remove(0).level();
    commit_without_node_2(&mut cluster).await;
    write(&cluster, 1, 2, "d").await;
    fetch_until(&cluster, 2, |now| now.high_watermark > 0).await;
    cluster.replicate_until(|| level(&cluster) == v1::DiskLevel::ReadOnly).await;
    cluster.replicate_by(2).await;
    let kept = cluster.node(2).handle.replication().replica_state(&PARTITION).await.unwrap();
    assert_eq!((kept.high_watermark, kept.log_end, kept.last_epoch), (1, 2, 1));
    cluster.node(2).disk.release();
    fetch_until(&cluster, 2, |now| now.high_watermark == 3).await;
    assert_eq!(values(&read(cluster.node(2), FetchFrom::Earliest, true).await.unwrap()), ["a", "c", "d"]);
    cluster.replicate_until(|| set_aside(&cluster, 2) == [(1, 2)]).await;
}

async fn kill(cluster: &mut TestCluster, id: u32) {
    let running = cluster.node(usize::try_from(id).unwrap()).disk.copy();
    restart(cluster, id, |disk| disk.put_back(&running)).await;
}

/// Lets one node fetch until its replica meets a condition.
async fn fetch_until(cluster: &TestCluster, id: usize, is_done: impl Fn(&v1::StandingResponse) -> bool) {
    let until = cluster.host.clock.now() + LIMIT;
    while !is_done(&cluster.node(id).handle.replication().replica_state(&PARTITION).await.unwrap()) {
        assert!(
            cluster.host.clock.now() < until,
            "{:?}",
            cluster.node(id).handle.replication().replica_state(&PARTITION).await
        );
        cluster.replicate_by(id).await;
    }
}

async fn write(cluster: &TestCluster, id: usize, epoch: u32, value: &str) {
    produce_when_led(cluster.node(id), job(epoch, Acks::Leader, batch(value.as_bytes()))).await;
}

/// Waits until node 2 refuses to truncate to offset 1. Returns its committed records.
async fn kept_by_node_2(cluster: &TestCluster) -> Vec<String> {
    let stopped = || cluster.node(2).handle.volume_facts().remove(0).stopped_replicas;
    cluster.replicate_until(|| !stopped().is_empty()).await;
    assert_eq!((stopped()[0].cut_to, stopped()[0].high_watermark), (1, 2));
    values(&read(cluster.node(2), FetchFrom::Earliest, true).await.unwrap())
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_killed_follower_keeps_committed_records_although_the_set_went_on_without_it() {
    let mut cluster = TestCluster::paused(2, 64 << 20, config(2, 1)).await;
    write(&cluster, 1, 1, "a").await;
    let old = cluster.node(1).disk.copy();
    write(&cluster, 1, 1, "b").await;
    fetch_until(&cluster, 2, |now| now.high_watermark == 2).await;
    kill(&mut cluster, 2).await;
    restart(&mut cluster, 1, |disk| disk.put_back(&old)).await;
    cluster.change(|partition| {
        (partition.leader_incarnation, partition.leader_epoch, partition.in_sync) = (11, 2, vec![1]);
    });
    write(&cluster, 1, 2, "another history").await;
    assert_eq!(kept_by_node_2(&cluster).await, ["a", "b"]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_killed_leader_keeps_what_it_acknowledged_although_an_old_copy_has_other_records() {
    let mut cluster = TestCluster::paused(2, 64 << 20, config(2, 2)).await;
    write(&cluster, 1, 1, "a").await;
    fetch_until(&cluster, 2, |now| now.log_end == 1).await;
    write(&cluster, 1, 1, "never committed").await;
    let old = cluster.node(1).disk.copy();
    cluster.lead(2);
    write(&cluster, 2, 2, "b").await;
    fetch_until(&cluster, 1, |now| now.high_watermark == 2).await;
    kill(&mut cluster, 2).await;
    restart(&mut cluster, 1, |disk| disk.put_back(&old)).await;
    cluster.change(|partition| {
        (partition.leader, partition.leader_incarnation, partition.leader_epoch) = (1, 11, 3)
    });
    assert_eq!(kept_by_node_2(&cluster).await, ["a", "b"]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn an_old_copy_is_not_proven_by_the_low_high_watermark_of_a_new_leader() {
    // The disks are large enough for four uncommitted batches.
    let mut cluster = TestCluster::paused(3, 256 << 20, config(3, 2)).await;
    let large = "v".repeat(700_000);
    for _ in 0..4 {
        write(&cluster, 1, 1, &large).await;
    }
    fetch_until(&cluster, 2, |now| now.log_end == 4).await;
    kill(&mut cluster, 3).await;
    cluster.lead(2);
    fetch_until(&cluster, 3, |now| now.log_end > 0).await;
    cluster.change(|partition| {
        (partition.leader, partition.leader_incarnation, partition.leader_epoch) = (3, 31, 3)
    });
    let stopped = || cluster.node(2).handle.volume_facts().remove(0).stopped_replicas;
    cluster.replicate_until(|| !stopped().is_empty()).await;
    assert_eq!(cluster.node(2).handle.replication().replica_state(&PARTITION).await.unwrap().log_end, 4);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_log_that_needs_two_truncations_takes_no_high_watermark_after_the_first() {
    // A job truncates the log, except on a full volume.
    for is_full in [false, true] {
        truncates_twice(is_full).await;
    }
}

async fn truncates_twice(is_full: bool) {
    let mut cluster = TestCluster::paused(2, 64 << 20, config(2, 1)).await;
    write(&cluster, 1, 1, "a").await;
    fetch_until(&cluster, 2, |now| now.log_end == 1).await;
    for (leader, epoch, value) in [(1, 1, "lost"), (2, 2, "b"), (1, 3, "lost"), (2, 4, "c")] {
        if epoch > 1 {
            cluster.lead(leader);
        }
        write(&cluster, usize::try_from(leader).unwrap(), epoch, value).await;
        if is_full && epoch == 3 {
            cluster.node(1).disk.take_all_bytes();
            let lost = || produce(cluster.node(1), job(epoch, Acks::Leader, batch(&[b'x'; 4000])));
            while matches!(lost().await, ProduceResult::Ack(_)) {}
        }
    }
    cluster.change(|partition| partition.in_sync = vec![2]);
    fetch_until(&cluster, 2, |now| now.high_watermark == 3).await;
    fetch_until(&cluster, 1, |now| now.log_end <= 2).await;
    cluster.node(1).disk.release();
    fetch_until(&cluster, 1, |now| now.high_watermark == 3).await;
    assert_eq!(values(&read(cluster.node(1), FetchFrom::Earliest, true).await.unwrap()), ["a", "b", "c"]);
    let kept = plimsoll_storage::fs::Disk::list(&cluster.node(1).disk, "set-aside");
    assert!(kept.is_err(), "no node has restarted, so the records were never committed");
}
