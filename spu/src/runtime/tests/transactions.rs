//! Transactions in one partition. The tests play the coordinator.

use std::time::Duration;

use futures::FutureExt as _;
use plimsoll_proto::batch::{
    BatchBuilder, Compression, Decision, Marker, NewRecord, ProducerSequence, Sequence,
};
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, SpuId};
use plimsoll_proto::v1::{self, Acks, ErrorDetail, Reason};
use plimsoll_storage::fs::{Disk as _, OpenMode};
use tokio::sync::{mpsc, oneshot};
use tokio::task::LocalSet;

use crate::markers;
use crate::runtime::testing::{PARTITION, TestCluster, config, job, logs_of, restart, simulated};
use crate::runtime::{
    ControlRequest, Ending, FetchFrom, FetchJob, Fetched, ListOffsetsJob, NodeHandle, ProduceJob,
    ProduceResult, RepairAnswer, TimeHeard, TransactionName, Unmarked, Verification, VolumeTuning,
};

const STEP: Duration = Duration::from_millis(50);

struct Setup {
    cluster: TestCluster,
    /// The questions of each node.
    questions: Vec<mpsc::Receiver<Verification>>,
}

fn marker(id: i64, epoch: i16, decision: Decision, number: u32) -> Marker {
    Marker { producer: ProducerId(id), epoch: ProducerEpoch(epoch), decision, number }
}

/// A batch with one record, whose time is `timestamp_ms`.
fn batch_of((id, epoch, base): (i64, i16, i32), timestamp_ms: i64) -> ProduceJob {
    let base = Sequence::from_i32(base).unwrap();
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(Some(ProducerSequence { id: ProducerId(id), epoch: ProducerEpoch(epoch), base }));
    builder.set_transactional(true).push(&NewRecord { timestamp_ms, ..NewRecord::default() }).unwrap();
    let transaction = Some(TransactionName { id: "id".into(), adds_partition: true });
    ProduceJob { transaction, ..job(1, Acks::All, builder.build_shared().unwrap()) }
}

fn outcome(result: ProduceResult) -> Result<u64, Reason> {
    match result {
        ProduceResult::Ack(ack) => Ok(ack.base_offset),
        ProduceResult::Error(detail) => {
            assert_eq!(detail.outcome(), v1::Outcome::NotWritten, "{}", detail.message);
            Err(detail.reason())
        }
    }
}

impl Setup {
    async fn new(replicas: u32, min_in_sync: u32) -> Self {
        let config = config(replicas, min_in_sync);
        let mut cluster =
            TestCluster::on(simulated(), replicas, 64 << 20, config, VolumeTuning::default()).await;
        cluster.publish();
        let questions = cluster.nodes.iter().map(|node| node.handle.transactions().verifications().unwrap());
        let setup = Self { questions: questions.collect(), cluster };
        setup.cluster.host.clock.sleep(STEP).await;
        setup
    }

    fn led(&self) -> (usize, LeaderEpoch) {
        let info = self.cluster.image.partition(&PARTITION).unwrap();
        (usize::try_from(info.leader).unwrap(), LeaderEpoch(info.leader_epoch))
    }

    fn leader(&self) -> &NodeHandle {
        &self.cluster.node(self.led().0).handle
    }

    /// Replicates until `work` is done.
    async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let replicating = async {
            for _ in 0..400 {
                self.cluster.replicate_round().await;
                self.cluster.host.clock.sleep(STEP).await;
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            () = replicating => panic!("the work has not ended"),
        }
    }

    async fn send(&self, sequence: (i64, i16, i32)) -> oneshot::Receiver<ProduceResult> {
        let job = ProduceJob { leader_epoch: self.led().1, ..batch_of(sequence, 1000 * sequence.0) };
        self.leader().produce(job).await
    }

    async fn question(&mut self) -> Verification {
        let at = self.led().0 - 1;
        self.cluster.host.clock.timeout(100 * STEP, self.questions[at].recv()).await.unwrap().unwrap()
    }

    async fn answered(&self, answer: oneshot::Receiver<ProduceResult>) -> Result<u64, Reason> {
        outcome(self.run(answer).await.unwrap())
    }

    /// Sends the first batch of a transaction, which the coordinator confirms.
    async fn begin(&mut self, sequence: (i64, i16, i32), serial: u64) -> Result<u64, Reason> {
        let answer = self.send(sequence).await;
        self.question().await.answer.send(Ok(serial)).unwrap();
        self.answered(answer).await
    }

    /// Without replication, unless the caller adds it.
    async fn ending(&self, marker: Marker) -> Result<Option<Unmarked>, Reason> {
        let ended =
            self.leader().transactions().end((PARTITION, self.led().1), Ending::Decided(marker), 40 * STEP);
        ended.await.map_err(|detail| detail.reason())
    }

    async fn end(&self, marker: Marker) {
        assert_eq!(self.run(self.ending(marker)).await, Ok(None));
    }

    async fn fetch(&self, from: FetchFrom, bytes_max: usize, wait_max: Duration) -> Fetched {
        self.try_fetch(from, bytes_max, wait_max).await.unwrap()
    }

    async fn try_fetch(
        &self,
        from: FetchFrom,
        bytes_max: usize,
        wait_max: Duration,
    ) -> Result<Fetched, ErrorDetail> {
        let (any_replica, leader_epoch, read_committed) = (false, None, true);
        let job = FetchJob {
            partition: PARTITION,
            from,
            bytes_max,
            any_replica,
            leader_epoch,
            read_committed,
            wait_max,
        };
        self.leader().fetch(job).await
    }

    /// The end of one read from the start, and the first offsets of the aborted transactions in it.
    async fn read(&self) -> (u64, Vec<u64>) {
        let fetched = self.fetch(FetchFrom::Earliest, 1 << 20, Duration::ZERO).await;
        assert_eq!(fetched.next_offset, fetched.last_stable_offset);
        (
            fetched.next_offset.get(),
            fetched.aborted.iter().map(|aborted| aborted.first_offset.get()).collect(),
        )
    }

    async fn ends(&self, timestamp_ms: Option<i64>) -> v1::ListOffsetsResponse {
        let job = ListOffsetsJob { partition: PARTITION, any_replica: false, timestamp_ms };
        self.leader().transactions().stable_offsets(job).await.unwrap().0
    }

    /// Fills all disks, and waits until all nodes know it.
    async fn fill(&self) {
        self.cluster.nodes.iter().for_each(|node| node.disk.set_greedy(true));
        self.run(self.cluster.host.clock.sleep(40 * STEP)).await;
        assert!(
            self.cluster
                .nodes
                .iter()
                .all(|node| node.handle.level_of(&PARTITION) == Some(DiskLevel::ReadOnly))
        );
    }
}

macro_rules! simulation {
    ($(#[$doc:meta])* async fn $name:ident() $body:block) => {
        $(#[$doc])*
        #[tokio::test(start_paused = true)]
        async fn $name() {
            LocalSet::new().run_until(async $body).await;
        }
    };
}

simulation! {
    async fn readers_stop_at_an_open_transaction_and_go_on_at_its_marker() {
        let mut setup = Setup::new(2, 2).await;
        assert_eq!(setup.begin((1, 0, 0), 1).await, Ok(0));
        assert_eq!(setup.begin((2, 0, 0), 1).await, Ok(1));
        assert_eq!(setup.answered(setup.send((1, 0, 1)).await).await, Ok(2), "nobody asks again");
        setup.end(marker(1, 0, Decision::Abort, 1)).await;
        assert_eq!(setup.read().await, (1, vec![0]));
        assert_eq!(setup.fetch(FetchFrom::Latest, 1, Duration::ZERO).await.next_offset.get(), 1);
        for (timestamp_ms, found) in [(1000, Some(0)), (2000, None)] {
            assert_eq!(setup.ends(Some(timestamp_ms)).await.offset_at_timestamp, found);
        }
        let waiting = setup.fetch(FetchFrom::Offset(Offset::new(1).unwrap()), 1, 200 * STEP);
        let (fetched, ()) = tokio::join!(waiting, setup.end(marker(2, 0, Decision::Commit, 1)));
        assert_eq!((fetched.next_offset.get(), fetched.aborted), (2, vec![]));
        // A read that begins within an aborted transaction gets it, too, however small it is.
        let within = setup.fetch(FetchFrom::Offset(fetched.next_offset), 1, Duration::ZERO).await;
        assert_eq!((within.next_offset.get(), within.aborted.len()), (3, 1));
        let ends = setup.ends(Some(2000)).await;
        assert_eq!((ends.offset_at_timestamp, ends.last_stable_offset, ends.records_end), (Some(1), Some(5), Some(3)));
    }
}

simulation! {
    /// KAFKA-14884.
    async fn no_batch_opens_a_transaction_behind_its_marker() {
        let mut setup = Setup::new(2, 2).await;
        let refusal = ErrorDetail::not_written(Reason::InvalidTransactionState, "it has ended");
        assert_eq!(setup.begin((1, 0, 0), 1).await, Ok(0));
        setup.end(marker(1, 0, Decision::Abort, 1)).await;
        let late = setup.send((1, 0, 1)).await;
        setup.question().await.answer.send(Err(refusal)).unwrap();
        assert_eq!(setup.answered(late).await, Err(Reason::InvalidTransactionState));
        assert_eq!(setup.begin((1, 0, 1), 1).await, Err(Reason::InvalidTransactionState), "an outdated coordinator");

        // The abort comes between the check and the append. The second time, a full disk leaves it without a marker.
        for (serial, is_full) in [(2, false), (3, true)] {
            let answer = setup.send((1, 0, 1)).await;
            let question = setup.question().await;
            if is_full {
                setup.fill().await;
            }
            let unmarked = setup.run(setup.ending(marker(1, 0, Decision::Abort, serial))).await.unwrap();
            assert_eq!(unmarked.is_some(), is_full);
            question.answer.send(Ok(serial.into())).unwrap();
            assert_eq!(setup.answered(answer).await, Err(Reason::InvalidTransactionState));
        }
        assert_eq!(setup.read().await, (3, vec![0]));
    }
}

simulation! {
    /// KAFKA-16386 and KAFKA-14904.
    async fn a_silent_coordinator_refuses_the_first_batch_and_the_second_does_not_overtake_it() {
        let mut setup = Setup::new(1, 1).await;
        let (first, second) = (setup.send((1, 0, 0)).await, setup.send((1, 0, 1)).await);
        let question = setup.question().await;
        let plain = setup.leader().produce(job(1, Acks::All, crate::runtime::testing::batch(b"x"))).await;
        assert_eq!(setup.answered(plain).await, Ok(0), "other producers do not wait");
        drop(question);
        assert_eq!(setup.answered(first).await, Err(Reason::CoordinatorBusy));
        assert_eq!(setup.answered(second).await, Err(Reason::CoordinatorBusy));
        assert_eq!(setup.begin((1, 0, 2), 1).await, Err(Reason::OutOfOrderSequence));
        for base in 0..3 {
            assert_eq!(setup.answered(setup.send((1, 0, base)).await).await, Ok(u64::try_from(base).unwrap() + 1));
        }
        for bad in [
            ProduceJob { transaction: None, ..batch_of((1, 0, 3), 0) },
            ProduceJob { acks: Acks::Leader, ..batch_of((1, 0, 3), 0) },
        ] {
            assert_eq!(setup.answered(setup.leader().produce(bad).await).await, Err(Reason::InvalidArgument));
        }
    }
}

simulation! {
    /// KAFKA-19999 and Redpanda 3232.
    async fn markers_may_be_repeated_and_those_of_an_old_epoch_come_first() {
        let mut setup = Setup::new(3, 2).await;
        assert_eq!(setup.begin((1, 0, 0), 1).await, Ok(0));
        // The batch of the next epoch waits for the coordinator, which waits for the marker.
        let next = setup.send((1, 1, 0)).await;
        let question = setup.question().await;
        let abort = marker(1, 1, Decision::Abort, 1);
        assert_eq!(setup.ending(abort).await, Err(Reason::TimedOut), "no follower has it");
        setup.end(abort).await;
        question.answer.send(Ok(2)).unwrap();
        assert_eq!(setup.answered(next).await, Ok(2));
        for leader in [1, 2] {
            setup.cluster.lead(leader);
            setup.run(setup.cluster.host.clock.sleep(4 * STEP)).await;
            setup.end(abort).await;
            assert_eq!(setup.read().await, (2, vec![0]));
        }
        assert_eq!(setup.answered(setup.send((1, 1, 1)).await).await, Ok(3), "the new leader knows the transaction");
        let commit = marker(1, 2, Decision::Commit, 2);
        let delayed = markers::write(&setup.cluster.host, setup.leader(), PARTITION, LeaderEpoch(1), commit).await;
        assert_eq!(delayed.unwrap_err().reason(), Reason::StaleLeaderEpoch);

        // A marker that only the leader has is lost with it, and written again.
        assert_eq!(setup.ending(commit).await, Err(Reason::TimedOut));
        setup.cluster.lead(3);
        setup.run(setup.cluster.host.clock.sleep(4 * STEP)).await;
        assert_eq!(setup.read().await, (2, vec![0]));
        setup.end(commit).await;
        setup.cluster.lead(2);
        setup.run(setup.cluster.host.clock.sleep(4 * STEP)).await;
        assert_eq!(setup.read().await, (5, vec![0]));
    }
}

simulation! {
    async fn transactions_end_on_full_disks_also_after_a_follower_has_restarted_and_left_the_set() {
        let mut setup = Setup::new(2, 2).await;
        for id in 0..3 {
            assert_eq!(setup.begin((id, 0, 0), 1).await, Ok(id.cast_unsigned()));
        }
        setup.fill().await;
        assert_eq!(setup.answered(setup.send((0, 0, 1)).await).await, Err(Reason::DiskFull));
        setup.end(marker(0, 0, Decision::Commit, 1)).await;
        setup.end(marker(1, 1, Decision::Abort, 1)).await;
        assert_eq!(setup.read().await, (2, vec![1]));
        let unmarked = setup.run(setup.ending(marker(9, 0, Decision::Abort, 1))).await.unwrap().unwrap();
        assert_eq!(unmarked.members, [SpuId(2)]);
        let standing = async |setup: &Setup| setup.cluster.node(2).handle.replication().replica_state(&PARTITION).await.unwrap();
        assert!(unmarked.is_confirmed_by(SpuId(2), LeaderEpoch(1), &standing(&setup).await));

        restart(&mut setup.cluster, 2, |_| {}).await;
        setup.cluster.change(|partition| partition.in_sync = vec![1]);
        while setup.cluster.nodes[0].requests.try_recv().is_ok() {}
        let last = marker(2, 1, Decision::Abort, 1);
        assert_eq!(setup.run(setup.ending(last)).await, Err(Reason::TimedOut));
        assert_eq!(setup.read().await, (6, vec![1, 2]), "every replica has the marker, so readers go on");
        assert_eq!(setup.ending(marker(9, 0, Decision::Abort, 1)).await, Err(Reason::NotEnoughInSync));
        let requests = std::iter::from_fn(|| setup.cluster.nodes[0].requests.recv().now_or_never().flatten());
        let mut sizes = requests.filter_map(|request| match request {
            ControlRequest::ChangeInSync(change) => Some(change.in_sync.len()),
            ControlRequest::ChangeVolume(_) | ControlRequest::RegisterAgain(_) => None,
        });
        assert_eq!(sizes.next(), Some(2));
        drop(sizes);
        setup.cluster.change(|partition| partition.in_sync = vec![1, 2]);
        setup.end(last).await;
        assert_eq!(setup.read().await, (6, vec![1, 2]));

        setup.cluster.lead(2);
        assert!(!unmarked.is_confirmed_by(SpuId(2), LeaderEpoch(1), &standing(&setup).await));
    }
}

simulation! {
    async fn a_transaction_ends_without_a_marker_only_after_each_member_has_dropped_its_uncommitted_batch() {
        let mut setup = Setup::new(2, 2).await;
        let _unanswered = setup.send((1, 0, 0)).await;
        setup.question().await.answer.send(Ok(1)).unwrap();
        setup.cluster.host.clock.sleep(STEP).await;
        setup.cluster.nodes.iter().for_each(|node| node.disk.set_greedy(true));
        setup.cluster.lead(2);
        setup.cluster.host.clock.sleep(40 * STEP).await;
        let former_end = async |setup: &Setup| setup.cluster.node(1).handle.replication().replica_state(&PARTITION).await.unwrap().log_end;
        assert_eq!(former_end(&setup).await, 1);

        let abort = marker(1, 1, Decision::Abort, 1);
        assert_eq!(setup.ending(abort).await, Err(Reason::NotEnoughInSync));
        setup.run(setup.cluster.host.clock.sleep(4 * STEP)).await;
        assert!(setup.ending(abort).await.unwrap().is_some());
        assert_eq!(former_end(&setup).await, 0);
    }
}

simulation! {
    async fn a_transaction_that_hangs_is_reported_and_an_operator_aborts_it() {
        let mut setup = Setup::new(1, 1).await;
        setup.leader().control().hear_time(TimeHeard::Agreed(setup.cluster.host.clock.wall_ms()));
        assert_eq!(setup.begin((1, 4, 0), 1).await, Ok(0));
        assert_eq!(setup.begin((2, 0, 0), 1).await, Ok(1));
        let reported = async |setup: &Setup, seconds| {
            setup.cluster.host.clock.sleep(Duration::from_secs(seconds)).await;
            setup.leader().volume_facts().remove(0).open_transactions
        };
        assert_eq!(reported(&setup, 6).await, []);
        let [open] = &reported(&setup, 10).await[..] else { panic!("one for each partition") };
        assert_eq!((open.producer_id, open.producer_epoch, open.first_offset, open.held_offsets), (1, 4, 0, 2));
        let abort = async |offset| markers::abort(setup.leader(), PARTITION, Offset::new(offset).unwrap()).await;
        assert_eq!(abort(2).await.unwrap_err().reason(), Reason::InvalidTransactionState);
        assert_eq!(abort(0).await, Ok(ProducerId(1)));
        assert_eq!(setup.read().await, (1, vec![0]));
        assert_eq!(reported(&setup, 6).await[0].producer_id, 2);
        assert!(setup.begin((1, 4, 1), 1).await.is_err(), "its producer is fenced");
    }
}

simulation! {
    async fn batches_and_markers_of_transactions_count_only_when_every_member_has_synced_them() {
        let mut setup = Setup::new(2, 2).await;
        let synced_to = async |setup: &Setup, end: u64| {
            for node in &setup.cluster.nodes {
                assert_eq!(node.handle.replication().replica_state(&PARTITION).await.unwrap().durable_end, end);
            }
        };
        assert_eq!(setup.begin((1, 0, 0), 1).await, Ok(0));
        synced_to(&setup, 1).await;
        setup.end(marker(1, 0, Decision::Abort, 1)).await;
        synced_to(&setup, 2).await;
        let plain = setup.leader().produce(job(1, Acks::All, crate::runtime::testing::batch(b"x"))).await;
        assert_eq!(setup.answered(plain).await, Ok(2));
        synced_to(&setup, 2).await;

        setup.cluster.node(2).disk.set_sync_fails(true);
        let unsynced = setup.run(setup.ending(marker(1, 0, Decision::Abort, 2))).await;
        assert_eq!(unsynced, Err(Reason::TimedOut));
    }
}

simulation! {
    async fn the_marker_of_a_later_transaction_does_not_decide_one_that_has_lost_its_own() {
        // The second producer keeps its epoch at the end of a transaction.
        for (marker_epoch, sends) in [(2, false), (1, true)] {
            let mut setup = Setup::new(1, 1).await;
            assert_eq!(setup.begin((1, 0, 0), 1).await, Ok(0));
            if sends {
                assert!(setup.begin((1, 1, 0), 2).await.is_err());
            }
            for number in [2, 2, 3] {
                let ended = setup.ending(marker(1, marker_epoch, Decision::Commit, number)).await;
                assert!(ended.unwrap().is_some(), "no marker is written");
            }
            assert_eq!(setup.read().await, (0, vec![]));
            assert!(setup.begin((1, 2, 0), 4).await.is_err());
            assert_eq!(markers::abort(setup.leader(), PARTITION, Offset::ZERO).await, Ok(ProducerId(1)));
            assert_eq!(setup.read().await, (2, vec![0]));
        }
    }
}

simulation! {
    async fn an_only_copy_with_damaged_markers_tells_readers_and_operators_what_it_does_not_know() {
        let mut setup = Setup::new(1, 1).await;
        for (number, decision) in (1..).zip([Decision::Abort, Decision::Commit, Decision::Commit, Decision::Abort]) {
            // An index entry follows, at which reading goes on behind damage.
            let plain = job(1, Acks::All, crate::runtime::testing::batch(&vec![7; 40_000]));
            setup.answered(setup.leader().produce(plain).await).await.unwrap();
            setup.begin((1, 0, i32::try_from(number).unwrap() - 1), u64::from(number)).await.unwrap();
            setup.end(marker(1, 0, decision, number)).await;
        }
        restart(&mut setup.cluster, 1, |disk| {
            let file = disk.open(&logs_of(disk, PARTITION)[0], OpenMode::Write).unwrap();
            let transaction_bytes = file.len().unwrap() / 4;
            [1, 3].into_iter().for_each(|number| file.write_at(&[1], number * transaction_bytes - 1).unwrap());
            disk.remove_file(&format!("partitions/{PARTITION}/checkpoint")).unwrap();
        })
        .await;
        setup.cluster.change(|partition| (partition.leader_epoch, partition.leader_incarnation) = (2, 11));
        let (node, clock) = (setup.cluster.node(1), &setup.cluster.host.clock);
        for marker_offset in [2, 8] {
            clock.sleep(10 * STEP).await;
            let lacking = node.handle.repair().lacking(node.volume).await.unwrap().expect("no range waits for a lost one");
            assert_eq!(lacking.from.get(), marker_offset);
            node.handle.repair().found(node.volume, lacking, RepairAnswer::Nowhere(None)).await;
        }
        clock.sleep(40 * STEP).await;
        let read = async |at| setup.try_fetch(FetchFrom::Offset(Offset::new(at).unwrap()), 1 << 20, Duration::ZERO).await;
        for at in [1, 7] {
            let told = read(at).await.unwrap_err();
            assert!(told.lost && told.log_start == at + 1 && told.message.contains("outcome is unknown"), "{told:?}");
        }
        for (at, expected) in [(4, (7, 0)), (10, (12, 1))] {
            let fetched = read(at).await.unwrap();
            assert_eq!((fetched.next_offset.get(), fetched.aborted.len()), expected);
        }
        assert_eq!(node.handle.volume_facts()[0].damaged_replicas[0].undecided_transactions, 2);
    }
}
