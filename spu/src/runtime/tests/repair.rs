//! Damaged copies in a cluster: elections, in-sync sets, answers to readers, and the repair.

use std::time::Duration;

use plimsoll_proto::ids::Offset;
use plimsoll_proto::v1::{self, Acks, MendingStop, Reason, ScrubbedFile, ScrubbedState, VolumeFacts};
use plimsoll_storage::fs::memory::MemoryDisk;
use plimsoll_storage::fs::{Disk, OpenMode};

use crate::runtime::testing::{
    LIMIT, PARTITION, TestCluster, TestNode, batch, config, job, logs_of, partition, produce_when_led, read,
    restart, simulated, values,
};
use crate::runtime::{
    ControlRequest, FetchFrom, FetchJob, Lacking, ProduceJob, ProduceResult, RepairAnswer, VolumeTuning,
};

const RECORDS: u64 = 40;

/// Three complete copies of some committed records.
async fn filled() -> TestCluster {
    let mut config = config(3, 2);
    config.segment_bytes = 64 << 10;
    let cluster = TestCluster::new(3, 64 << 20, config).await;
    for n in 0..RECORDS {
        let value = format!("{n:08}-{}", "x".repeat(4000));
        let answer = produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(value.as_bytes()))).await;
        assert!(!matches!(answer, crate::runtime::ProduceResult::Error(_)), "{answer:?}");
    }
    cluster.replicate_until(|| (1..=3).all(|id| high_watermark(cluster.node(id)) == RECORDS)).await;
    cluster
}

fn high_watermark(node: &TestNode) -> u64 {
    node.handle.control().replica_reports().first().map_or(0, |report| report.high_watermark)
}

fn logs(disk: &MemoryDisk) -> Vec<String> {
    logs_of(disk, PARTITION)
}

/// Does the work of the repairers: asks the other copies for the records that a node lacks, until it has all.
async fn repair(cluster: &TestCluster, id: usize) -> Vec<Lacking> {
    let node = cluster.node(id);
    let mut asked = Vec::new();
    let until = cluster.host.clock.now() + LIMIT;
    loop {
        assert!(cluster.host.clock.now() < until, "it was not healed in time");
        let facts = node.handle.volume_facts().remove(0);
        if facts.replicas_damaged == 0 && !asked.is_empty() {
            return asked;
        }
        let Ok(Some(lacking)) = node.handle.repair().lacking(node.volume).await else { continue };
        let found = ask(cluster, &lacking).await;
        node.handle.repair().found(node.volume, lacking.clone(), found).await;
        asked.push(lacking);
    }
}

async fn ask(cluster: &TestCluster, lacking: &Lacking) -> RepairAnswer {
    for (spu, address) in &lacking.others {
        assert_eq!(address.as_deref(), Some(format!("node-{spu}:1").as_str()));
        let other = cluster.node(usize::try_from(spu.0).expect("small"));
        let answer = other
            .handle
            .repair()
            .read_copy(lacking.partition, lacking.from, 10_000)
            .await
            .expect("it has one");
        if !answer.batches.is_empty() {
            return RepairAnswer::Batches(answer.batches.into());
        }
    }
    RepairAnswer::Nowhere(None)
}

/// Waits until the figures for the node's heartbeats meet a condition.
async fn facts_until(node: &TestNode, told: impl Fn(&VolumeFacts) -> bool) {
    let host = plimsoll_host::Host::real();
    let until = host.clock.now() + LIMIT;
    while !told(&node.handle.volume_facts()[0]) {
        assert!(host.clock.now() < until, "{:?}", node.handle.volume_facts());
        host.clock.sleep(Duration::from_millis(5)).await;
    }
}

async fn all(node: &TestNode) -> Vec<String> {
    let mut from = Offset::ZERO;
    let mut all = Vec::new();
    let clock = plimsoll_host::Clock::real();
    while from.get() < RECORDS {
        assert!(clock.now() < LIMIT, "the node serves nothing from offset {from} on");
        let fetched = read(node, FetchFrom::Offset(from), true).await.expect("it can be read");
        all.extend(values(&fetched));
        from = fetched.next_offset;
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_lost_a_file_gets_it_again_and_counts_only_then() {
    let mut cluster = filled().await;
    let whole = all(cluster.node(1)).await;
    restart(&mut cluster, 2, |disk| disk.remove_file(&logs(disk)[0]).expect("it was there")).await;
    cluster.publish();
    // The leader proposes to remove the follower from the set, although the follower has the end of the log.
    let until = cluster.host.clock.now() + LIMIT;
    let proposed = loop {
        assert!(cluster.host.clock.now() < until, "the leader proposes no other set");
        cluster.replicate_round().await;
        let node = &mut cluster.nodes[0];
        let next = cluster.host.clock.timeout(Duration::from_millis(50), node.requests.recv()).await;
        if let Ok(Some(ControlRequest::ChangeInSync(change))) = next {
            break change.in_sync.iter().map(|(spu, _)| spu.0).collect::<Vec<_>>();
        }
    };
    assert_eq!(proposed, [1, 3]);
    let refused = read(cluster.node(2), FetchFrom::Earliest, true).await.expect_err("it lacks the beginning");
    assert_eq!(refused.reason(), Reason::VolumeFailed, "which a consumer tries again");
    let asked = repair(&cluster, 2).await;
    assert_eq!(asked[0].from, Offset::ZERO);
    assert_eq!(all(cluster.node(2)).await, whole);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_deletes_what_a_damaged_leader_lacks() {
    let mut cluster = filled().await;
    let whole = all(cluster.node(2)).await;
    restart(&mut cluster, 1, |disk| disk.remove_file(&logs(disk)[0]).expect("it was there")).await;
    cluster.change(|partition| {
        partition.leader_incarnation = 11;
        partition.leader_epoch += 1;
    });
    for _ in 0..20 {
        cluster.replicate_round().await;
    }
    for id in [2, 3] {
        assert_eq!(all(cluster.node(id)).await, whole, "node {id} keeps everything");
    }
    facts_until(cluster.node(1), |facts| facts.damaged_replicas.iter().any(|at| at.leads && !at.lost)).await;
    repair(&cluster, 1).await;
    cluster.replicate_until(|| high_watermark(cluster.node(1)) == RECORDS).await;
    assert_eq!(all(cluster.node(1)).await, whole);
}

/// Reads so often that the node has certainly applied the last metadata before the last read.
async fn does_not_lead(node: &TestNode) {
    for _ in 0..100 {
        match read(node, FetchFrom::Latest, false).await {
            Err(refused) => assert_eq!(refused.reason(), Reason::NoLeader, "{refused:?}"),
            Ok(fetched) => panic!("it leads: {fetched:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_was_made_anew_does_not_lead() {
    let mut cluster = filled().await;
    let whole = all(cluster.node(2)).await;
    restart(&mut cluster, 1, |disk| {
        let dir = format!("partitions/{PARTITION}");
        for entry in disk.list(&dir).expect("a directory") {
            disk.remove_file(&format!("{dir}/{}", entry.name)).expect("it was there");
        }
        disk.remove_dir(&dir).expect("it is empty");
    })
    .await;
    cluster.change(|partition| {
        partition.leader_incarnation = 11;
        partition.leader_epoch += 1;
    });
    does_not_lead(cluster.node(1)).await;
    // Another node leads, and the new copy catches up like any follower.
    cluster.lead(2);
    cluster.replicate_until(|| high_watermark(cluster.node(1)) == RECORDS).await;
    assert_eq!(all(cluster.node(1)).await, whole);
    cluster.change(|partition| {
        (partition.leader, partition.leader_incarnation) = (1, 11);
        partition.leader_epoch += 1;
    });
    let next = job(
        cluster.image.partition(&PARTITION).expect("it is there").leader_epoch,
        Acks::Leader,
        batch(b"n"),
    );
    let answer = produce_when_led(cluster.node(1), next).await;
    assert!(!matches!(answer, crate::runtime::ProduceResult::Error(_)), "now it may lead: {answer:?}");
}

/// The controllers knew that the directory is old when they made this node the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_that_leads_since_no_other_is_whole_is_not_called_damaged() {
    let cluster = filled().await;
    let node = cluster.node(1);
    let nonce = [3; 16];
    node.handle.control().run_accepted(nonce, &[node.volume]);
    // The worker does this after the call above. So it has published the effects of that call by then.
    node.handle.control().announce_run(nonce).await;
    assert_eq!(node.handle.volume_facts()[0].damaged_replicas, []);
}

/// After a power loss, the controllers may name an old copy as leader if its topic syncs every record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_does_not_lead_even_if_the_metadata_overtakes_the_message_to_its_worker() {
    let mut cluster = filled().await;
    restart(&mut cluster, 1, |_| {}).await;
    let node = cluster.node(1);
    node.handle.shared().old_volumes.send_modify(|volumes| volumes.extend([node.volume]));
    cluster.change(|partition| {
        partition.leader_incarnation = 11;
        partition.leader_epoch += 1;
    });
    does_not_lead(cluster.node(1)).await;
}

/// After a power loss of all machines, every log may have been longer before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_old_copies_leads_when_nobody_else_takes_over() {
    let mut cluster = filled().await;
    let nonce = [3; 16];
    for id in [1, 2] {
        restart(&mut cluster, id, |_| {}).await;
        let node = cluster.node(usize::try_from(id).expect("small"));
        node.handle.control().run_accepted(nonce, &[node.volume]);
        node.handle.control().announce_run(nonce).await;
        assert_eq!(node.handle.volume_facts()[0].replicas_damaged, 1, "the controllers look for another one");
    }
    cluster.change(|partition| {
        partition.in_sync = vec![1, 2];
        partition.leader_incarnation = 11;
        partition.leader_epoch += 1;
    });
    does_not_lead(cluster.node(1)).await;
    let epoch = cluster.image.partition(&PARTITION).expect("it is there").leader_epoch;
    let answer = produce_when_led(cluster.node(1), job(epoch, Acks::Leader, batch(b"n"))).await;
    assert!(!matches!(answer, crate::runtime::ProduceResult::Error(_)), "{answer:?}");
}

/// Waits until the running scrub has ended. Returns for each finding: the file, true if it was gone, the
/// number of offsets, the state.
async fn scrubbed(node: &TestNode) -> Vec<(ScrubbedFile, bool, u64, ScrubbedState)> {
    let until = plimsoll_host::Host::real().clock.now() + LIMIT;
    loop {
        let told = node.handle.orders().scrub(&node.volume.0, true).await.expect("a volume of the node");
        if !told.running {
            assert_eq!((told.number, told.read_bytes), (1, told.total_bytes));
            let found = told.found.iter().map(|at| (at.file(), at.gone, at.to - at.from, at.state()));
            return found.collect();
        }
        assert!(plimsoll_host::Host::real().clock.now() < until, "{told:?}");
    }
}

/// Files of a running node are damaged, and nobody reads them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_finds_what_nobody_has_read_and_other_copies_fill_it() {
    let cluster = filled().await;
    let whole = all(cluster.node(1)).await;
    let node = cluster.node(3);
    let logs = logs(&node.disk);
    let [first, second, .., last] = &logs[..] else { panic!("{logs:?}") };
    let write = |path: &str, at| {
        let file = node.disk.open(path, OpenMode::Write).expect("it is there");
        file.write_at(&[0x55; 64], at).expect("it is written");
    };
    node.disk.remove_file(first).expect("it was there");
    // This damages a record, but no header.
    write(last, 2000);
    write(&second.replace(".log", ".index"), 0);
    assert_eq!(node.handle.volume_facts()[0].replicas_damaged, 0);
    let asked = node.handle.orders().scrub(&node.volume.0, false).await.expect("a volume of the node");
    assert_eq!((asked.number, asked.running, asked.found_total), (1, true, 0));
    let found = scrubbed(node).await;
    let [gone, index, bad] = found[..] else { panic!("{found:?}") };
    assert_eq!((gone.0, gone.1, gone.3), (ScrubbedFile::Segment, true, ScrubbedState::Damaged));
    assert!(gone.2 > 1, "all of its offsets: {gone:?}");
    assert_eq!(index, (ScrubbedFile::Index, false, 0, ScrubbedState::Mended));
    assert_eq!(bad, (ScrubbedFile::Segment, false, 1, ScrubbedState::Damaged));
    let lacking = |facts: &VolumeFacts| facts.damaged_replicas.iter().map(|at| at.lacking_records).sum();
    facts_until(node, |facts| (facts.replicas_damaged, lacking(facts)) == (1, gone.2 + 1)).await;
    repair(&cluster, 3).await;
    assert_eq!(all(cluster.node(3)).await, whole);
    assert!(scrubbed(node).await.iter().all(|found| found.3 == ScrubbedState::Mended));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_is_told_why_a_copy_is_not_filled() {
    let mut cluster = filled().await;
    restart(&mut cluster, 3, |disk| disk.remove_file(&logs(disk)[0]).expect("it was there")).await;
    cluster.publish();
    let node = cluster.node(3);
    let lacking = loop {
        if let Ok(Some(lacking)) = node.handle.repair().lacking(node.volume).await {
            break lacking;
        }
    };
    node.handle.repair().found(node.volume, lacking.clone(), RepairAnswer::Unanswered).await;
    let stops = |why| move |facts: &VolumeFacts| facts.damaged_replicas.iter().any(|at| at.stop() == why);
    facts_until(node, stops(MendingStop::NoAnswer)).await;
    node.disk.take_all_bytes();
    let found = ask(&cluster, &lacking).await;
    node.handle.repair().found(node.volume, lacking, found).await;
    facts_until(node, stops(MendingStop::NoRoom)).await;
}

/// The disk of a copy is not mounted, or gives errors. This must not look as if the copy lacked the records, or
/// they would be declared lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_can_not_be_read_is_not_taken_for_one_without_the_records() {
    let mut cluster = filled().await;
    let asked = async |cluster: &TestCluster, id: usize| {
        let answer = cluster.node(id).handle.repair().read_copy(PARTITION, Offset::ZERO, 1000).await;
        answer.map(|found| !found.batches.is_empty()).map_err(|refused| refused.reason())
    };
    assert_eq!(asked(&cluster, 3).await, Ok(true));
    cluster.node(3).disk.set_vanished(true);
    assert_eq!(asked(&cluster, 3).await, Err(Reason::VolumeFailed));
    // The replica is on a volume that this run of the node does not have.
    cluster.change(|partition| partition.replicas[1].volume_id = vec![5; 16].into());
    assert_eq!(asked(&cluster, 2).await, Err(Reason::VolumeFailed));
    cluster.change(|partition| drop(partition.replicas.remove(1)));
    assert_eq!(asked(&cluster, 2).await, Err(Reason::UnknownPartition), "it has no replica");
}

/// All copies lack the same range. A reader is told to continue behind it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_that_no_copy_has_is_told_and_left_out() {
    let mut cluster = filled().await;
    for id in 1..=3 {
        restart(&mut cluster, id, |disk| disk.remove_file(&logs(disk)[1]).expect("it was there")).await;
    }
    cluster.change(|partition| {
        partition.leader_incarnation = 11;
        partition.leader_epoch += 1;
    });
    let node = cluster.node(1);
    let lacking = loop {
        if let Ok(Some(lacking)) = node.handle.repair().lacking(node.volume).await {
            break lacking;
        }
    };
    assert_eq!(ask(&cluster, &lacking).await, RepairAnswer::Nowhere(None));
    node.handle.repair().found(node.volume, lacking.clone(), RepairAnswer::Nowhere(None)).await;
    let told = read(node, FetchFrom::Offset(lacking.from), true).await.expect_err("nobody has it");
    assert!(told.lost && told.reason() == Reason::OffsetTrimmed, "{told:?}");
    assert_eq!(told.log_start, lacking.to.get(), "where to go on");
    let behind = read(node, FetchFrom::Offset(lacking.to), true).await.expect("it goes on");
    assert!(!behind.batches.is_empty());
    let lost = lacking.to.get() - lacking.from.get();
    facts_until(node, |facts| facts.lost_records_total == lost && facts.damaged_replicas[0].lost).await;
}

/// Consumers met the damage of three replicas, one after another. Nobody has read the fourth one.
#[tokio::test(start_paused = true)]
async fn the_records_that_a_reader_has_waited_for_longest_are_fetched_first() {
    let test = async {
        let host = simulated();
        let mut cluster = TestCluster::on(host, 1, 1 << 30, config(1, 1), VolumeTuning::default()).await;
        let topic = cluster.image.topics.get_mut(&PARTITION.topic_id).expect("it is there");
        let first = topic.partitions[0].clone();
        topic.partitions.extend((1..4).map(|index| v1::PartitionInfo { index, ..first.clone() }));
        cluster.publish();
        for index in 0..4 {
            let job = ProduceJob { partition: partition(index), ..job(1, Acks::Leader, batch(b"value")) };
            let answer = produce_when_led(cluster.node(1), job).await;
            assert!(matches!(answer, ProduceResult::Ack(_)), "{answer:?}");
        }
        restart(&mut cluster, 1, |disk| {
            let logs = (0..4).flat_map(|index| logs_of(disk, partition(index)));
            logs.for_each(|log| disk.remove_file(&log).expect("it was there"));
        })
        .await;
        let topic = cluster.image.topics.get_mut(&PARTITION.topic_id).expect("it is there");
        for partition in &mut topic.partitions {
            partition.leader_incarnation = 11;
            partition.leader_epoch += 1;
            partition.partition_epoch += 1;
        }
        cluster.publish();

        let node = cluster.node(1);
        for index in [3, 1, 2] {
            let job = FetchJob {
                partition: partition(index),
                from: FetchFrom::Offset(Offset::ZERO),
                bytes_max: 1,
                any_replica: true,
                leader_epoch: None,
                read_committed: false,
                wait_max: Duration::ZERO,
            };
            let refused = node.handle.fetch(job).await.expect_err("the record is missing");
            assert_eq!(refused.reason(), Reason::VolumeFailed, "{refused:?}");
            // Only simulated time passes.
            cluster.host.clock.sleep(Duration::from_secs(1)).await;
        }
        let mut order = Vec::new();
        for _ in 0..4 {
            let lacking =
                node.handle.repair().lacking(node.volume).await.expect("it runs").expect("a damaged replica");
            order.push(lacking.partition.index);
            node.handle.repair().found(node.volume, lacking, RepairAnswer::Unanswered).await;
        }
        assert_eq!(order, [3, 1, 2, 0]);
    };
    tokio::task::LocalSet::new().run_until(Box::pin(test)).await;
}
