//! A producer repeats a batch that is already in the log, while the leader accepts no new batches.
//! NOT_WRITTEN would be wrong for the old batch.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::CheckedBatch;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::Incarnation;
use plimsoll_proto::v1::{self, Acks, ErrorDetail, Outcome, Reason};
use plimsoll_storage::fs::{Disk, OpenMode};

use crate::runtime::testing::{
    CLUSTER, LIMIT, PARTITION, TestCluster, batch, config, job, logs_of, produce, produce_when_led,
    sequenced, start,
};
use crate::runtime::{ProduceJob, ProduceResult, RepairAnswer};

const LARGE: &[u8] = &[b'x'; 4000];

fn short(acks: Acks, batch: Bytes) -> ProduceJob {
    ProduceJob { timeout: Duration::from_millis(10), ..job(1, acks, batch) }
}

#[track_caller]
fn refused(answer: ProduceResult, reason: Reason, outcome: Outcome) -> ErrorDetail {
    let ProduceResult::Error(detail) = answer else { panic!("acknowledged: {answer:?}") };
    assert_eq!((detail.reason(), detail.outcome()), (reason, outcome), "{detail:?}");
    detail
}

#[track_caller]
fn repeated(answer: &ProduceResult, meaning: v1::AckMeaning) {
    let ProduceResult::Ack(ack) = answer else { panic!("refused: {answer:?}") };
    assert_eq!((ack.base_offset, ack.duplicate, ack.meaning()), (1, true, meaning));
}

/// Two nodes, both in sync, with "a" at offset 0. At offset 1 is a producer's batch that was not
/// acknowledged, because node 2 has not fetched it.
async fn appended_without_an_answer(min_in_sync: u32) -> TestCluster {
    let cluster = TestCluster::paused(2, 64 << 20, config(2, min_in_sync)).await;
    drop(produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"a"))).await);
    let answer = produce(cluster.node(1), short(Acks::All, sequenced(0, b"b"))).await;
    refused(answer, Reason::TimedOut, Outcome::Unknown);
    cluster
}

async fn log_end(cluster: &TestCluster, node: usize) -> u64 {
    cluster.node(node).handle.replication().replica_state(&PARTITION).await.expect("it stands").log_end
}

/// Fills the disk of node 1 until a produce is refused.
async fn fill(cluster: &TestCluster) {
    cluster.node(1).disk.take_all_bytes();
    let until = cluster.host.clock.now() + LIMIT;
    loop {
        if let ProduceResult::Error(detail) =
            produce(cluster.node(1), short(Acks::Leader, batch(LARGE))).await
            && detail.reason() == Reason::DiskFull
        {
            return;
        }
        assert!(cluster.host.clock.now() < until, "it is full");
    }
}

/// Waits for an answer while the followers fetch.
async fn answered(cluster: &TestCluster, job: ProduceJob) -> ProduceResult {
    let mut answer = cluster.node(1).handle.produce(job).await;
    let mut done = None;
    cluster
        .replicate_until(|| {
            done = done.take().or_else(|| answer.try_recv().ok());
            done.is_some()
        })
        .await;
    done.expect("answered")
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn below_the_minimum_it_is_neither_acknowledged_by_all_nor_called_unwritten() {
    let mut cluster = appended_without_an_answer(2).await;
    cluster.change(|partition| partition.in_sync = vec![1]);
    // Until the node knows the smaller set, the answer waits for a member that does not fetch.
    let below = |answer: &ProduceResult| matches!(answer, ProduceResult::Error(detail) if detail.reason() == Reason::NotEnoughInSync);
    while !below(&produce(cluster.node(1), short(Acks::All, batch(b"x"))).await) {}
    let before = log_end(&cluster, 1).await;
    for _ in 0..3 {
        let again = produce(cluster.node(1), job(1, Acks::All, sequenced(0, b"b"))).await;
        refused(again, Reason::NotEnoughInSync, Outcome::Unknown);
        let next = produce(cluster.node(1), job(1, Acks::All, sequenced(1, b"c"))).await;
        refused(next, Reason::NotEnoughInSync, Outcome::NotWritten);
    }
    assert_eq!(log_end(&cluster, 1).await, before);
    // The leader has the batch, and acks=leader asks for nothing more.
    let by_leader = produce(cluster.node(1), job(1, Acks::Leader, sequenced(0, b"b"))).await;
    repeated(&by_leader, v1::AckMeaning::Leader);

    cluster.change(|partition| partition.in_sync = vec![1, 2]);
    let again = loop {
        let again = answered(&cluster, job(1, Acks::All, sequenced(0, b"b"))).await;
        if !below(&again) {
            break again;
        }
    };
    repeated(&again, v1::AckMeaning::Replicated);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn on_a_full_disk_it_is_acknowledged_once_every_member_has_it() {
    let mut cluster = appended_without_an_answer(1).await;
    fill(&cluster).await;
    // The controllers commit the new state of the volume.
    let spu = cluster.image.spus.values_mut().next().expect("the node");
    spu.volumes[0].state = v1::VolumeState::WriteOffline.into();
    cluster.publish();
    let waiting = produce(cluster.node(1), short(Acks::All, sequenced(0, b"b"))).await;
    refused(waiting, Reason::TimedOut, Outcome::Unknown);
    let next = produce(cluster.node(1), job(1, Acks::All, sequenced(1, b"c"))).await;
    let next = refused(next, Reason::DiskFull, Outcome::NotWritten);
    assert!(next.disk.is_some_and(|disk| disk.needed_bytes > 0), "it says as much as any refusal");

    repeated(&answered(&cluster, job(1, Acks::All, sequenced(0, b"b"))).await, v1::AckMeaning::Replicated);
    // The batch is committed now. So every repetition is acknowledged at once.
    for _ in 0..3 {
        let again = produce(cluster.node(1), job(1, Acks::All, sequenced(0, b"b"))).await;
        repeated(&again, v1::AckMeaning::Replicated);
    }
    // If a repetition was damaged on its way, it does not pass the check.
    let mut damaged = BytesMut::from(sequenced(0, b"b"));
    *damaged.last_mut().expect("bytes") ^= 1;
    assert!(CheckedBatch::new(damaged.freeze(), 1 << 20).is_err());
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn whoever_does_not_lead_in_that_epoch_says_unknown() {
    let cluster = appended_without_an_answer(1).await;
    let stale = |base| ProduceJob {
        leader_epoch: plimsoll_proto::ids::LeaderEpoch(9),
        ..job(1, Acks::All, sequenced(base, b"b"))
    };
    refused(produce(cluster.node(1), stale(0)).await, Reason::StaleLeaderEpoch, Outcome::Unknown);
    refused(produce(cluster.node(1), stale(1)).await, Reason::StaleLeaderEpoch, Outcome::NotWritten);

    let until = cluster.host.clock.now() + LIMIT;
    let to_follower = |base| job(1, Acks::All, sequenced(base, b"b"));
    refused(produce(cluster.node(2), to_follower(0)).await, Reason::NotLeader, Outcome::NotWritten);
    while log_end(&cluster, 2).await < 2 {
        assert!(cluster.host.clock.now() < until, "the follower copies");
        cluster.replicate_round().await;
    }
    let detail = refused(produce(cluster.node(2), to_follower(0)).await, Reason::NotLeader, Outcome::Unknown);
    assert!(detail.appended_before);
    assert_eq!(detail.leader.map(|leader| leader.spu_id), Some(1));
    refused(produce(cluster.node(2), to_follower(1)).await, Reason::NotLeader, Outcome::NotWritten);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn without_a_lease_it_is_not_acknowledged_however_well_it_is_kept() {
    let mut cluster = appended_without_an_answer(1).await;
    let until = cluster.host.clock.now() + LIMIT;
    while log_end(&cluster, 2).await < 2 {
        assert!(cluster.host.clock.now() < until, "the follower copies");
        cluster.replicate_round().await;
    }
    // A new run leads without a lease, because no controller has answered its heartbeats yet.
    let disk = cluster.node(1).disk.clone();
    cluster.node(1).handle.shut_down().await;
    cluster.nodes[0] = start(&cluster.host, 1, &disk).await;
    cluster.node(1).handle.control().set_incarnation(CLUSTER, Incarnation(11));
    cluster.image.spus.get_mut(&plimsoll_proto::ids::SpuId(1)).expect("there").incarnation = 11;
    cluster.change(|partition| {
        (partition.leader_epoch, partition.leader_incarnation) = (2, 11);
        partition.in_sync = vec![1];
    });
    let first = loop {
        // The node does not know yet that it leads.
        match produce(cluster.node(1), job(2, Acks::All, batch(b"c"))).await {
            ProduceResult::Error(detail) => assert_eq!(detail.outcome(), Outcome::NotWritten, "{detail:?}"),
            ProduceResult::Ack(ack) => break ack,
        }
    };
    assert_eq!(first.base_offset, 2, "acks=all goes by the epoch");
    for acks in [Acks::Leader, Acks::None] {
        let again = produce(cluster.node(1), job(2, acks, sequenced(0, b"b"))).await;
        refused(again, Reason::NoLeader, Outcome::Unknown);
        let next = produce(cluster.node(1), job(2, acks, sequenced(1, b"d"))).await;
        refused(next, Reason::NoLeader, Outcome::NotWritten);
    }
    cluster.node(1).disk.take_all_bytes();
    while !matches!(
        produce(cluster.node(1), job(2, Acks::All, batch(LARGE))).await,
        ProduceResult::Error(detail) if detail.reason() == Reason::DiskFull
    ) {
        assert!(cluster.host.clock.now() < until + LIMIT, "it is full");
    }
    while cluster.node(1).handle.level_of(&PARTITION) != Some(DiskLevel::ReadOnly) {
        assert!(cluster.host.clock.now() < until + LIMIT, "the worker shows it");
        cluster.let_time_pass().await;
    }
    for acks in [Acks::All, Acks::Leader] {
        let again = produce(cluster.node(1), job(2, acks, sequenced(0, b"b"))).await;
        refused(again, Reason::DiskFull, Outcome::Unknown);
    }
    cluster.node(1).handle.control().heartbeat_answered(cluster.host.clock.now());
    repeated(
        &produce(cluster.node(1), job(2, Acks::All, sequenced(0, b"b"))).await,
        v1::AckMeaning::Replicated,
    );
}

/// One node whose device has failed in the sync of this batch. The answer to the batch was UNKNOWN.
pub(super) async fn failed_after(appended: Bytes) -> TestCluster {
    for _ in 0..10 {
        let flush = v1::TopicConfig { flush: v1::FlushPolicy::Ack.into(), ..config(1, 1) };
        let cluster = TestCluster::paused(1, 64 << 20, flush).await;
        let first = produce_when_led(cluster.node(1), job(1, Acks::All, batch(b"a"))).await;
        assert!(
            matches!(&first, ProduceResult::Ack(ack) if ack.meaning() == v1::AckMeaning::Synced),
            "{first:?}"
        );
        let disk = &cluster.node(1).disk;
        let stored = || {
            let mut bytes = [0; 4096];
            disk.open(&logs_of(disk, PARTITION)[0], OpenMode::Read).unwrap().read_at(&mut bytes, 0).unwrap();
            bytes
        };
        let before = stored();
        disk.set_sync_fails(true);
        let lost = produce(cluster.node(1), job(1, Acks::All, appended.clone())).await;
        if stored() != before {
            refused(lost, Reason::VolumeFailed, Outcome::Unknown);
            return cluster;
        }
        // Rarely, a sync of upkeep finds the failure before the batch comes.
        refused(lost, Reason::VolumeFailed, Outcome::NotWritten);
    }
    panic!("the batch was never appended");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn on_a_failed_device_it_is_unknown() {
    let cluster = failed_after(sequenced(0, b"b")).await;
    cluster.node(1).disk.set_sync_fails(false);
    for acks in [Acks::All, Acks::Leader] {
        let again = produce(cluster.node(1), job(1, acks, sequenced(0, b"b"))).await;
        refused(again, Reason::VolumeFailed, Outcome::Unknown);
        let next = produce(cluster.node(1), job(1, acks, sequenced(1, b"c"))).await;
        refused(next, Reason::VolumeFailed, Outcome::NotWritten);
    }
}

/// The leader had the batch before it was elected again. Its disk damaged the batch before a follower copied it,
/// so all replicas skip its offset.
#[tokio::test(flavor = "local", start_paused = true)]
async fn a_batch_that_no_replica_has_any_more_is_not_acknowledged() {
    let mut cluster = appended_without_an_answer(1).await;
    drop(produce(cluster.node(1), job(1, Acks::Leader, sequenced(1, b"c"))).await);
    cluster.lead(1);
    drop(produce_when_led(cluster.node(1), job(2, Acks::Leader, sequenced(2, b"d"))).await);
    let waiting = cluster.node(1).handle.produce(job(2, Acks::All, sequenced(0, b"b"))).await;

    let (node, first) = (cluster.node(1), batch(b"a").len());
    let file = node.disk.open(&logs_of(&node.disk, PARTITION)[0], OpenMode::Write).expect("it is there");
    let last_byte = first + sequenced(0, b"b").len() - 1;
    file.write_at(&[0x55], u64::try_from(last_byte).expect("small")).expect("it is written");
    cluster.replicate_until(|| node.handle.volume_facts()[0].replicas_damaged > 0).await;
    let lacking =
        node.handle.repair().lacking(node.volume).await.expect("it runs").expect("the follower met it");
    assert_eq!((lacking.from.get(), lacking.to.get()), (1, 2));
    node.handle.repair().found(node.volume, lacking, RepairAnswer::Nowhere(None)).await;
    let committed =
        || node.handle.control().replica_reports().iter().any(|report| report.high_watermark == 4);
    cluster.replicate_until(committed).await;

    let waiting = waiting.await.expect("every produce is answered");
    for answer in [waiting, produce(node, job(2, Acks::All, sequenced(0, b"b"))).await] {
        let detail = refused(answer, Reason::VolumeFailed, Outcome::Unknown);
        assert!(detail.retry_after_ms > 0, "another replica may come back with the batch: {detail:?}");
    }
    let next = produce(node, job(2, Acks::All, sequenced(1, b"c"))).await;
    assert!(matches!(next, ProduceResult::Ack(_)), "the batch behind it is whole: {next:?}");
}
