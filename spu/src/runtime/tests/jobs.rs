//! Appends go on while other topics of their volume wait for the disk.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use plimsoll_host::Host;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::v1::{self, AckMeaning, Acks, Outcome};
use plimsoll_storage::fs::{Disk, OpenMode};
use tokio::sync::oneshot::Receiver;
use tokio::task::unconstrained;

use crate::peer::tests::serve;
use crate::runtime::testing::{
    LIMIT, PARTITION, TestCluster, batch, chosen_flush, config, job, logs_of, produce_when_led, read, values,
};
use crate::runtime::{
    FetchFrom, FetchJob, ListOffsetsJob, ProduceJob, ProduceResult, RepairAnswer, VolumeTuning,
};

/// The first topic has `flush = ack`. This one has `flush = os`.
pub(super) const OTHER: PartitionId = PartitionId { topic_id: TopicId([0xb1; 16]), index: 0 };
pub(super) const NEW: PartitionId = PartitionId { topic_id: TopicId([0xb2; 16]), index: 0 };

pub(super) fn add_topic(cluster: &mut TestCluster, partition: PartitionId) {
    let mut topic = cluster.image.topics[&PARTITION.topic_id].clone();
    (topic.topic_id, topic.name) = (partition.topic_id.to_bytes(), partition.to_string());
    topic.config.as_mut().unwrap().set_flush(v1::FlushPolicy::Os);
    topic.kafka_settings = chosen_flush(&topic.config.unwrap());
    cluster.image.topics.insert(partition.topic_id, topic);
    cluster.publish();
}

/// Adds a topic while node 1 can't sync, and returns when requests wait for its log.
pub(super) async fn begin_topic(cluster: &mut TestCluster, partition: PartitionId) {
    add_topic(cluster, partition);
    let (clock, handle) = (&cluster.host.clock, &cluster.node(1).handle);
    let until = clock.now() + LIMIT;
    loop {
        let job = ListOffsetsJob { partition, timestamp_ms: None, any_replica: false };
        // Tokio's budget must not hide an answer.
        let mut listed = pin!(unconstrained(handle.list_offsets(job)));
        if (&mut listed).now_or_never().is_none() {
            // The thread takes this request after the other one.
            assert!(
                !handle.replication().replica_state(&partition).await.unwrap().held,
                "its files are not durable yet"
            );
            if listed.now_or_never().is_none() {
                return;
            }
        }
        assert!(clock.now() < until, "requests for the new log do not wait");
    }
}

pub(super) async fn two_topics(nodes: u32) -> TestCluster {
    let synced = v1::TopicConfig { flush: v1::FlushPolicy::Ack.into(), ..config(nodes, nodes) };
    let mut cluster = TestCluster::new(nodes, 256 << 20, synced).await;
    add_topic(&mut cluster, OTHER);
    goes_on(&cluster, OTHER).await;
    cluster
}

pub(super) async fn answer(cluster: &TestCluster, mut waiting: Receiver<ProduceResult>) -> ProduceResult {
    let until = cluster.host.clock.now() + LIMIT;
    loop {
        cluster.replicate_round().await;
        if let Ok(answer) = cluster.host.clock.timeout(Duration::from_millis(1), &mut waiting).await {
            return answer.unwrap();
        }
        assert!(cluster.host.clock.now() < until, "no answer");
    }
}

/// A record reaches all replicas of this partition.
pub(super) async fn goes_on(cluster: &TestCluster, partition: PartitionId) {
    let to = |acks| ProduceJob { partition, ..job(1, acks, batch(b"x")) };
    cluster.host.clock.timeout(LIMIT, produce_when_led(cluster.node(1), to(Acks::Leader))).await.unwrap();
    let answer = answer(cluster, cluster.node(1).handle.produce(to(Acks::All)).await).await;
    assert!(matches!(answer, ProduceResult::Ack(_)), "{answer:?}");
}

pub(super) fn one_batch(from: FetchFrom) -> FetchJob {
    FetchJob {
        partition: OTHER,
        from,
        bytes_max: 1,
        any_replica: false,
        leader_epoch: None,
        read_committed: false,
        wait_max: 2 * LIMIT,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_sync_delays_only_the_records_that_need_it() {
    for (acks, slow_node) in [(Acks::Leader, 1), (Acks::All, 1), (Acks::All, 2)] {
        let cluster = two_topics(2).await;
        let held = cluster.node(slow_node).disk.hold_syncs();
        let mut waiting = cluster.node(1).handle.produce(job(1, acks, batch(b"synced"))).await;
        goes_on(&cluster, OTHER).await;
        goes_on(&cluster, OTHER).await;
        assert!(waiting.try_recv().is_err(), "{acks:?}: acknowledged before node {slow_node} synced");
        assert!(read(cluster.node(1), FetchFrom::Earliest, false).await.unwrap().batches.is_empty());
        held.set(()).unwrap();
        let answer = answer(&cluster, waiting).await;
        assert!(
            matches!(&answer, ProduceResult::Ack(ack) if ack.meaning() == AckMeaning::Synced),
            "{answer:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_that_fails_or_outlasts_its_leader_acknowledges_nothing() {
    for (acks, fails) in [(Acks::Leader, true), (Acks::All, true), (Acks::Leader, false), (Acks::All, false)]
    {
        let mut cluster = two_topics(2).await;
        let held = cluster.node(1).disk.hold_syncs();
        let waiting = cluster.node(1).handle.produce(job(1, acks, batch(b"synced"))).await;
        goes_on(&cluster, OTHER).await;
        if fails {
            cluster.node(1).disk.set_sync_fails(true);
            held.set(()).unwrap();
        } else {
            cluster.lead(2);
        }
        let answer = cluster.host.clock.timeout(LIMIT, waiting).await.unwrap().unwrap();
        assert!(
            matches!(&answer, ProduceResult::Error(why) if why.outcome() == Outcome::Unknown),
            "{answer:?}"
        );
        held.get_or_init(|| ());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_whose_last_block_was_dropped_delays_no_other_and_keeps_its_order() {
    for slow_node in [1, 2] {
        let mut cluster = TestCluster::new(2, 256 << 20, config(2, 2)).await;
        add_topic(&mut cluster, OTHER);
        goes_on(&cluster, PARTITION).await;
        let (clock, disk) = (&cluster.host.clock, &cluster.node(slow_node).disk);
        disk.drop_pages();
        clock.sleep(Duration::from_secs(1)).await;
        cluster.node(1).handle.control().heartbeat_answered(clock.now());
        goes_on(&cluster, OTHER).await;
        let held = disk.hold_syncs();
        let mut waiting = Vec::new();
        for value in [b"a", b"b", b"c"] {
            waiting.push(cluster.node(1).handle.produce(job(1, Acks::All, batch(value))).await);
        }
        for _ in 0..5 {
            clock.timeout(LIMIT, goes_on(&cluster, OTHER)).await.expect("the other log goes on");
        }
        assert!(waiting[0].try_recv().is_err(), "node {slow_node} has not read the block yet");
        held.set(()).unwrap();
        for waiting in waiting {
            assert!(matches!(answer(&cluster, waiting).await, ProduceResult::Ack(_)));
        }
        let all = read(cluster.node(1), FetchFrom::Earliest, false).await.unwrap();
        assert_eq!(values(&all), ["x", "x", "a", "b", "c"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_topic_delays_no_other() {
    let mut cluster = two_topics(1).await;
    let held = cluster.node(1).disk.hold_syncs();
    begin_topic(&mut cluster, NEW).await;
    for _ in 0..20 {
        goes_on(&cluster, OTHER).await;
    }
    assert!(
        !cluster.node(1).handle.replication().replica_state(&NEW).await.unwrap().held,
        "its files are not durable yet"
    );
    held.set(()).unwrap();
    goes_on(&cluster, NEW).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_catches_up_delays_no_other_and_claims_only_synced_records() {
    let flush = v1::FlushPolicy::Ack.into();
    let synced = v1::TopicConfig { flush, segment_bytes: 16 << 20, ..config(2, 1) };
    let mut cluster = TestCluster::new(2, 1 << 30, synced).await;
    add_topic(&mut cluster, OTHER);
    goes_on(&cluster, OTHER).await;
    for acks in [Acks::Leader; 5].into_iter().chain([Acks::All]) {
        if acks == Acks::All {
            // The follower is behind by now, so the leader does not propose it again.
            cluster.change(|partition| partition.in_sync = vec![1]);
        }
        let answer = produce_when_led(cluster.node(1), job(1, acks, batch(&vec![b'v'; 500_000]))).await;
        assert!(matches!(answer, ProduceResult::Ack(_)), "{answer:?}");
    }
    let (clock, follower) = (&cluster.host.clock, cluster.node(2));
    let ends_after = async |is_done: fn(&v1::StandingResponse) -> bool| loop {
        cluster.replicate_by(2).await;
        let standing = follower.handle.replication().replica_state(&PARTITION).await.unwrap();
        if is_done(&standing) {
            return (standing.high_watermark, standing.durable_end);
        }
    };
    let held = follower.disk.hold_syncs();
    assert_eq!(clock.timeout(LIMIT, ends_after(|now| now.log_end == 6)).await.unwrap(), (0, 0));
    held.set(()).unwrap();
    assert_eq!(clock.timeout(LIMIT, ends_after(|now| now.high_watermark == 6)).await.unwrap(), (6, 6));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_truncates_its_log_delays_no_other_and_fetches_afterwards() {
    let mut cluster = TestCluster::new(2, 256 << 20, config(2, 2)).await;
    add_topic(&mut cluster, OTHER);
    goes_on(&cluster, OTHER).await;
    goes_on(&cluster, PARTITION).await;
    produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"never committed"))).await;
    let held = cluster.node(1).disk.hold_syncs();
    cluster.lead(2);
    produce_when_led(cluster.node(2), job(2, Acks::Leader, batch(b"new"))).await;
    let mut waiting = cluster.node(2).handle.produce(job(2, Acks::All, batch(b"last"))).await;
    for _ in 0..10 {
        goes_on(&cluster, OTHER).await;
    }
    assert!(waiting.try_recv().is_err(), "acknowledged before the truncation was durable");
    held.set(()).unwrap();
    assert!(matches!(answer(&cluster, waiting).await, ProduceResult::Ack(_)));
    cluster.replicate_round().await;
    assert_eq!(
        values(&read(cluster.node(1), FetchFrom::Earliest, true).await.unwrap()),
        ["x", "x", "new", "last"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_delays_no_other_log_and_its_readers_wait_for_it() {
    let mut cluster = TestCluster::new(2, 256 << 20, config(2, 2)).await;
    add_topic(&mut cluster, OTHER);
    goes_on(&cluster, PARTITION).await;
    goes_on(&cluster, OTHER).await;
    let (clock, node) = (&cluster.host.clock, cluster.node(1));
    let segment = node.disk.open(&logs_of(&node.disk, PARTITION)[0], OpenMode::Write).unwrap();
    segment.write_at(b"rot", 62).unwrap();
    read(node, FetchFrom::Earliest, false).await.unwrap_err();
    let lacking = node.handle.repair().lacking(node.volume).await.unwrap().unwrap();
    let copy = cluster.node(2).handle.repair().read_copy(PARTITION, lacking.from, 10_000).await.unwrap();
    let held = node.disk.hold_syncs();
    let mut mended =
        pin!(node.handle.repair().found(node.volume, lacking, RepairAnswer::Batches(copy.batches.into())));
    let mut fetched =
        pin!(node.handle.fetch(FetchJob { partition: PARTITION, ..one_batch(FetchFrom::Earliest) }));
    clock.timeout(Duration::from_millis(1), &mut mended).await.unwrap_err();
    clock.timeout(Duration::from_millis(1), &mut fetched).await.unwrap_err();
    for _ in 0..10 {
        goes_on(&cluster, OTHER).await;
    }
    clock.timeout(Duration::from_millis(1), &mut mended).await.unwrap_err();
    held.set(()).unwrap();
    clock.timeout(LIMIT, mended).await.unwrap();
    assert_eq!(values(&clock.timeout(LIMIT, fetched).await.unwrap().unwrap()), ["x"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_during_a_truncation_delays_no_other_log() {
    let mut cluster = TestCluster::new(2, 256 << 20, config(2, 2)).await;
    add_topic(&mut cluster, OTHER);
    goes_on(&cluster, OTHER).await;
    goes_on(&cluster, PARTITION).await;
    produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"never committed"))).await;
    let held = cluster.node(1).disk.hold_syncs();
    cluster.lead(2);
    produce_when_led(cluster.node(2), job(2, Acks::Leader, batch(b"never committed"))).await;
    for leader in [None, Some(1)] {
        leader.into_iter().for_each(|id| cluster.lead(id));
        for _ in 0..10 {
            goes_on(&cluster, OTHER).await;
        }
    }
    held.set(()).unwrap();
    let answer = produce_when_led(cluster.node(1), job(3, Acks::Leader, batch(b"new"))).await;
    assert!(matches!(&answer, ProduceResult::Ack(ack) if ack.base_offset == 2), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_requests_for_a_log_that_is_being_emptied_wait_without_delaying_another() {
    let mut cluster = TestCluster::new(1, 256 << 20, config(1, 1)).await;
    add_topic(&mut cluster, OTHER);
    goes_on(&cluster, PARTITION).await;
    goes_on(&cluster, OTHER).await;
    let (clock, node, short) = (&cluster.host.clock, cluster.node(1), Duration::from_millis(1));
    let held = node.disk.hold_syncs();
    let mut deleted = pin!(node.handle.delete_records(PARTITION, None, LIMIT));
    clock.timeout(short, &mut deleted).await.unwrap_err();
    // This answer comes behind the order.
    clock.timeout(LIMIT, node.handle.replication().replica_state(&PARTITION)).await.unwrap().unwrap();
    let mut waiting = Vec::new();
    for value in [b"a", b"b", b"c"] {
        waiting.push(node.handle.produce(job(1, Acks::All, batch(value))).await);
    }
    let mut copied = pin!(node.handle.repair().read_copy(PARTITION, Offset::ZERO, 10_000));
    let mut fetched = pin!(read(node, FetchFrom::Offset(Offset::ZERO), false));
    clock.timeout(short, &mut copied).await.unwrap_err();
    clock.timeout(short, &mut fetched).await.unwrap_err();
    goes_on(&cluster, OTHER).await;
    held.set(()).unwrap();
    // On a busy machine the callers may have given up by now.
    let gave_up = |why: v1::ErrorDetail| why.reason() == v1::Reason::VolumeFailed;
    assert!(
        deleted.await.map_or_else(gave_up, |start| start.get() == 2),
        "only the records from before the order"
    );
    assert!(copied.await.map_or_else(gave_up, |copy| copy.log_start == 2));
    assert!(fetched.await.is_err_and(|why| why.reason() == v1::Reason::OffsetTrimmed || gave_up(why)));
    for answer in waiting {
        assert!(matches!(answer.await, Ok(ProduceResult::Ack(_))));
    }
    assert_eq!(values(&read(node, FetchFrom::Earliest, false).await.unwrap()), ["a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registration_waits_for_its_note_and_appends_do_not() {
    let cluster = two_topics(1).await;
    let (clock, node) = (&cluster.host.clock, cluster.node(1));
    let held = node.disk.hold_syncs();
    let mut announced = pin!(node.handle.control().announce_run([2; 16]));
    clock.timeout(Duration::from_millis(50), &mut announced).await.unwrap_err();
    node.handle.control().run_accepted([2; 16], &[]);
    goes_on(&cluster, OTHER).await;
    held.set(()).unwrap();
    announced.await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_by_time_delays_no_append() {
    let cluster = two_topics(1).await;
    let (clock, node) = (&cluster.host.clock, cluster.node(1));
    node.disk.set_cold();
    let held = node.disk.hold_syncs();
    let job = ListOffsetsJob { partition: OTHER, timestamp_ms: Some(0), any_replica: false };
    let mut found = pin!(node.handle.list_offsets(job));
    clock.timeout(Duration::from_millis(1), &mut found).await.unwrap_err();
    goes_on(&cluster, OTHER).await;
    held.set(()).unwrap();
    assert_eq!(node.handle.list_offsets(job).await.unwrap().offset_at_timestamp, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_scrub_delays_no_append() {
    let cluster = two_topics(1).await;
    let (clock, node) = (&cluster.host.clock, cluster.node(1));
    let held = node.disk.hold_syncs();
    let scrubs = async {
        // The second scrub ends while the note of the first one is not durable.
        for _ in 0..2 {
            node.handle.orders().scrub(&node.volume.0, false).await.unwrap();
            while node.handle.orders().scrub(&node.volume.0, true).await.unwrap().running {
                clock.sleep(Duration::from_millis(1)).await;
            }
        }
    };
    clock.timeout(LIMIT, scrubs).await.unwrap();
    node.handle.control().heartbeat_answered(clock.now());
    goes_on(&cluster, OTHER).await;
    held.set(()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_and_consumers_get_records_that_the_page_cache_lacks() {
    let cluster = two_topics(2).await;
    cluster.node(1).disk.set_cold();
    for _ in 0..6 {
        let large = ProduceJob { partition: OTHER, ..job(1, Acks::Leader, batch(&vec![b'v'; 500_000])) };
        produce_when_led(cluster.node(1), large).await;
    }
    goes_on(&cluster, OTHER).await;
    let job = one_batch(FetchFrom::Offset(Offset::new(1).unwrap()));
    let fetched = cluster.host.clock.timeout(LIMIT, cluster.node(1).handle.fetch(job)).await.unwrap();
    assert_eq!(values(&fetched.unwrap()), ["x"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_read_of_old_records_delays_no_append() {
    for (from, wait_max) in
        [(FetchFrom::Earliest, 2 * LIMIT), (FetchFrom::Offset(Offset::ZERO), Duration::ZERO)]
    {
        let cluster = two_topics(1).await;
        let (clock, node) = (&cluster.host.clock, cluster.node(1));
        for _ in 0..6 {
            let large = ProduceJob { partition: OTHER, ..job(1, Acks::Leader, batch(&vec![b'v'; 500_000])) };
            produce_when_led(node, large).await;
        }
        node.disk.set_cold();
        let held = node.disk.hold_syncs();
        let mut fetched = pin!(node.handle.fetch(FetchJob { wait_max, ..one_batch(from) }));
        clock.timeout(Duration::from_millis(1), &mut fetched).await.unwrap_err();
        goes_on(&cluster, OTHER).await;
        held.set(()).unwrap();
        assert_eq!(values(&clock.timeout(LIMIT, fetched).await.unwrap().unwrap()), ["x"], "{from:?}");
    }
}

/// A leader holds a fetch for half a second. If the follower waited for that each time, the test would take 100 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reports_a_sync_while_its_fetch_waits() {
    let mut cluster = two_topics(2).await;
    let _servers = serve(&mut cluster).await;
    let (clock, leader) = (&cluster.host.clock, cluster.node(1));
    let rounds = async {
        for _ in 0..200 {
            leader.handle.control().heartbeat_answered(clock.now());
            produce_when_led(leader, ProduceJob { partition: OTHER, ..job(1, Acks::All, batch(b"x")) }).await;
            let held = cluster.node(2).disk.hold_syncs();
            let waiting = leader.handle.produce(job(1, Acks::All, batch(b"synced"))).await;
            clock.sleep(Duration::from_millis(2)).await;
            held.set(()).unwrap();
            assert!(matches!(waiting.await, Ok(ProduceResult::Ack(_))));
        }
    };
    clock.timeout(2 * LIMIT, rounds).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_and_followers_take_no_more_than_the_page_cache_may_hold() {
    for slow_node in [1, 2] {
        let tuning = VolumeTuning { dirty_bytes_max: 16 << 20, ..VolumeTuning::default() };
        let cluster = TestCluster::on(Host::real(), 2, 1 << 30, config(2, 2), tuning).await;
        goes_on(&cluster, PARTITION).await;
        let (clock, held) = (&cluster.host.clock, cluster.node(slow_node).disk.hold_syncs());
        let half_mib = job(1, Acks::Leader, batch(&vec![b'v'; 512 << 10]));
        for _ in 0..48 {
            drop(cluster.node(1).handle.produce(half_mib.clone()).await);
        }
        let (until, mut before, mut batches) = (clock.now() + LIMIT, 0, 0);
        // A log without a limit also passes through these sizes, so it must have stopped growing.
        while batches < 28 || batches > before {
            before = batches;
            assert!(clock.now() < until, "node {slow_node} has only {batches}");
            clock.timeout(Duration::from_secs(1), cluster.replicate_until(|| false)).await.unwrap_err();
            batches =
                cluster.node(slow_node).handle.replication().replica_state(&PARTITION).await.unwrap().log_end
                    - 2;
        }
        assert!(batches < 32, "node {slow_node} has {batches}");
        held.set(()).unwrap();
        cluster.node(1).handle.control().heartbeat_answered(clock.now());
        goes_on(&cluster, PARTITION).await;
    }
}

/// The test demands a least time, which a busy machine can't make it miss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_that_waited_for_a_new_log_keep_the_pace_of_a_slow_disk() {
    let tuning = VolumeTuning { dirty_bytes_max: 16 << 20, ..VolumeTuning::default() };
    let mut cluster = TestCluster::on(Host::real(), 1, 1 << 30, config(1, 1), tuning).await;
    goes_on(&cluster, PARTITION).await;
    let (clock, handle) = (cluster.host.clock.clone(), cluster.node(1).handle.clone());
    let half_mib = job(1, Acks::Leader, batch(&vec![b'v'; 512 << 10]));
    // Write-back stands still, with more than half of the limit before it.
    let write_back = cluster.node(1).disk.hold_write_back();
    for _ in 0..17 {
        produce_when_led(cluster.node(1), half_mib.clone()).await;
    }
    let creation = cluster.node(1).disk.hold_syncs();
    begin_topic(&mut cluster, NEW).await;
    let mut waiting = Vec::new();
    for _ in 0..8 {
        waiting.push(handle.produce(ProduceJob { partition: NEW, ..half_mib.clone() }).await);
    }
    // The thread takes batches in order, so it holds all eight when it answers this one.
    produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"x"))).await;
    handle.control().heartbeat_answered(clock.now());
    let released_at = clock.now();
    creation.set(()).unwrap();
    for answer in waiting {
        let answer = clock.timeout(LIMIT, answer).await.unwrap().unwrap();
        assert!(matches!(answer, ProduceResult::Ack(_)), "{answer:?}");
    }
    // Seven of them cost at least 25 ms each before the last one may go.
    let took = clock.now().saturating_sub(released_at);
    write_back.set(()).unwrap();
    assert!(took >= Duration::from_millis(170), "{took:?}");
}
