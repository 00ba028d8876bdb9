//! A leader starts on an old copy of its directory, and neither the controllers nor its followers know what was committed.

use plimsoll_proto::v1::{self, Acks};

use super::testing::{LIMIT, PARTITION, TestCluster, batch, config, job, produce_when_led, restart};

/// Node 2 has two records, but does not know that the second one is committed. Node 1 leads again with only the first.
async fn led_by_an_old_copy(change: fn(&mut v1::PartitionInfo)) -> TestCluster {
    let mut cluster = TestCluster::new(2, 64 << 20, config(2, 2)).await;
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
        let standing = cluster.node(2).handle.standing(&PARTITION).await.unwrap();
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_complete_follower_keeps_its_records_while_it_may_take_over() {
    for change in [|_: &mut v1::PartitionInfo| {}, stay_eligible] {
        let mut cluster = led_by_an_old_copy(change).await;
        let stopped = || cluster.node(2).handle.volume_facts().remove(0).stopped_replicas;
        cluster.replicate_until(|| !stopped().is_empty()).await;
        assert_eq!((stopped()[0].leader_epoch, stopped()[0].cut_to), (2, 1));
        replicate_to(&cluster, 2).await;
        cluster.change(|partition| (partition.in_sync, partition.eligible) = (vec![1], Vec::new()));
        replicate_to(&cluster, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_may_not_take_over_does_not_wait_for_it() {
    let lose_records = |partition: &mut v1::PartitionInfo| {
        stay_eligible(partition);
        partition.incomplete = vec![2];
    };
    for change in [leave, lose_records] {
        replicate_to(&led_by_an_old_copy(change).await, 1).await;
    }
}
