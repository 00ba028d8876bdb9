//! Compacted partitions with several replicas: no deleted key comes back, and no last value is lost. Time is simulated.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::{
    BatchBuilder, Compression, Decision, Limits, Marker, NewRecord, ProducerSequence, Sequence, iter_batches,
    records,
};
use plimsoll_proto::ids::{LeaderEpoch, ProducerEpoch, ProducerId};
use plimsoll_proto::v1::{self, Acks, CleaningWait, Reason};
use plimsoll_storage::fs::Disk as _;
use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings};
use tokio::sync::mpsc;

use crate::replica::{cleaned_from_wire, may_copy};
use crate::runtime::testing::{
    PARTITION, TestCluster, config, job, logs_of, produce_when_led, read, restart, simulated,
};
use crate::runtime::{
    Ending, FetchFrom, ProduceJob, ProduceResult, RepairAnswer, TimeHeard, TransactionName, Verification,
    VolumeTuning,
};

const DISK_BYTES: u64 = 16 << 20;
const STEP: Duration = Duration::from_millis(50);
const DELETE_RETENTION_MS: u64 = 500;
/// Ten times as long as a tombstone stays.
const LONG_STEPS: u32 = 100;

/// Three nodes, of which some may be away.
struct World {
    cluster: TestCluster,
    present: Vec<usize>,
}

/// Runs a test on a topic that is cleaned soon after each write.
async fn simulate(test: impl AsyncFnOnce(World)) {
    let config = v1::TopicConfig {
        cleanup_policy: v1::CleanupPolicy::Compact.into(),
        delete_retention_ms: Some(DELETE_RETENTION_MS),
        max_compaction_lag_ms: 100,
        ..config(3, 1)
    };
    let run = async {
        let mut cluster = TestCluster::on(simulated(), 3, DISK_BYTES, config, VolumeTuning::default()).await;
        cluster.publish();
        test(World { cluster, present: vec![1, 2, 3] }).await;
    };
    tokio::task::LocalSet::new().run_until(run).await;
}

/// A batch with `a=1` as a value and `a` as a tombstone.
fn keyed(text: &str, producer: Option<ProducerSequence>) -> Bytes {
    keyed_builder(text, producer).build_shared().unwrap()
}

fn keyed_builder(text: &str, producer: Option<ProducerSequence>) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None);
    for record in text.split(' ') {
        let (key, value) =
            record.split_once('=').map_or((record, None), |(key, value)| (key, Some(value.as_bytes())));
        builder
            .push(&NewRecord { key: Some(key.as_bytes()), value, timestamp_ms: 5, ..NewRecord::default() })
            .unwrap();
    }
    builder.set_producer(producer);
    builder
}

impl World {
    async fn steps(&self, count: u32) {
        let clock = &self.cluster.host.clock;
        for _ in 0..count {
            for id in &self.present {
                let control = self.cluster.node(*id).handle.control();
                control.heartbeat_answered(clock.now());
                control.hear_time(TimeHeard::Agreed(clock.wall_ms()));
                self.cluster.replicate_by(*id).await;
            }
            clock.sleep(STEP).await;
        }
    }

    async fn produce(&self, batch: Bytes) -> ProduceResult {
        let info = self.cluster.image.partition(&PARTITION).unwrap();
        let leader = self.cluster.node(usize::try_from(info.leader).unwrap());
        let answer = produce_when_led(leader, job(info.leader_epoch, Acks::Leader, batch)).await;
        self.steps(3).await;
        answer
    }

    async fn write(&self, text: &str) {
        let answer = self.produce(keyed(text, None)).await;
        assert!(matches!(answer, ProduceResult::Ack(_)), "{answer:?}");
    }

    /// Writes the one record of a producer's transaction with this number. Node 1 leads, and the test is the coordinator.
    async fn begin(
        &self,
        questions: &mut mpsc::Receiver<Verification>,
        (id, number): (i64, u16),
        text: &str,
    ) {
        let base = Sequence::from_i32(i32::from(number) - 1).unwrap();
        let mut batch =
            keyed_builder(text, Some(ProducerSequence { id: ProducerId(id), epoch: ProducerEpoch(0), base }));
        batch.set_transactional(true);
        let transaction = Some(TransactionName { id: "id".into(), adds_partition: true });
        let job = ProduceJob { transaction, ..job(1, Acks::All, batch.build_shared().unwrap()) };
        let answer = self.cluster.node(1).handle.produce(job).await;
        questions.recv().await.unwrap().answer.send(Ok(number.into())).unwrap();
        self.steps(5).await;
        assert!(matches!(answer.await, Ok(ProduceResult::Ack(_))));
    }

    async fn end(&self, (id, number): (i64, u32), decision: Decision) {
        let marker = Marker { producer: ProducerId(id), epoch: ProducerEpoch(0), decision, number };
        let transactions = self.cluster.node(1).handle.transactions();
        let ended = transactions.end((PARTITION, LeaderEpoch(1)), Ending::Decided(marker), 40 * STEP);
        assert_eq!(tokio::join!(ended, self.steps(10)).0, Ok(None));
    }

    /// The committed records and markers of a replica, in the form of [`keyed`]. `None` if it can't be read.
    async fn held(&self, id: usize) -> Option<String> {
        let (mut from, mut held) = (FetchFrom::Earliest, Vec::new());
        let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        loop {
            let fetched = read(self.cluster.node(id), from, true).await.ok()?;
            if fetched.batches.is_empty() {
                return Some(held.join(" "));
            }
            for batch in iter_batches(&fetched.batches) {
                let (header, batch) = batch.unwrap();
                for record in records(&batch, &Limits::REPLICA).unwrap().map(Result::unwrap) {
                    if let Some(marker) = Marker::of(&header) {
                        held.push(format!("{:?}", marker.decision).to_uppercase());
                        continue;
                    }
                    let parts: Vec<String> = record.key.into_iter().chain(record.value).map(text).collect();
                    held.push(parts.join("="));
                }
            }
            from = FetchFrom::Offset(fetched.next_offset);
        }
    }

    /// Replicates until these replicas hold exactly these records.
    async fn until_held(&self, ids: &[usize], wanted: &str) {
        for id in ids {
            for step in 0.. {
                let held = self.held(*id).await;
                if held.as_deref() == Some(wanted) {
                    break;
                }
                assert!(step < 10 * LONG_STEPS, "node {id} holds {held:?}, not {wanted}");
                self.steps(1).await;
            }
        }
    }

    fn in_sync(&mut self, ids: &[u32]) {
        self.cluster.change(|partition| partition.in_sync = ids.to_vec());
    }

    /// Starts node 3 again outside the in-sync set.
    async fn restart_third(&mut self, damage: impl FnOnce(&MemoryDisk)) {
        restart(&mut self.cluster, 3, damage).await;
        self.in_sync(&[1, 2]);
    }

    fn third_leads(&mut self) {
        let incarnation = self.cluster.node(3).handle.identity().1;
        self.cluster.change(|partition| {
            (partition.leader, partition.leader_incarnation) = (3, incarnation.0);
            (partition.leader_epoch, partition.in_sync) = (partition.leader_epoch + 1, vec![1, 2, 3]);
        });
    }

    fn cleaning(&self, id: usize) -> v1::VolumeCleaning {
        self.cluster.node(id).handle.volume_facts().remove(0).cleaning.unwrap()
    }

    fn holders(&self) -> Vec<u32> {
        self.cleaning(1).held.iter().map(|log| log.cleaning.unwrap().tombstones_held_by).collect()
    }

    /// Repairs node 3 once from node `source`, if its records fit. Returns whether they did.
    async fn repair_third(&self, source: usize) -> bool {
        let node = self.cluster.node(3);
        let lacking = node.handle.repair().lacking(node.volume).await.unwrap().unwrap();
        let copy = self
            .cluster
            .node(source)
            .handle
            .repair()
            .read_copy(PARTITION, lacking.from, 1 << 20)
            .await
            .unwrap();
        let fits = may_copy(lacking.cleaned, cleaned_from_wire(copy.cleaned), lacking.from);
        if fits {
            node.handle
                .repair()
                .found(node.volume, lacking, RepairAnswer::Batches(copy.batches.into()))
                .await;
        }
        fits
    }
}

#[tokio::test(start_paused = true)]
async fn a_tombstone_waits_for_a_replica_that_is_away_or_full() {
    for is_full in [false, true] {
        simulate(async |mut world| {
            world.write("a=1 b=2").await;
            world.until_held(&[1, 2, 3], "a=1 b=2").await;
            if is_full {
                world.cluster.node(3).disk.take_all_bytes();
            } else {
                world.present = vec![1, 2];
            }
            world.steps(LONG_STEPS).await;
            world.in_sync(&[1, 2]);
            world.write("a b=3").await;
            world.steps(LONG_STEPS).await;
            for (id, held) in [(1, "a b=3"), (2, "a b=3"), (3, "a=1 b=2")] {
                assert_eq!(world.held(id).await.unwrap(), held, "node {id}, full: {is_full}");
            }
            assert_eq!(world.holders(), [3]);

            world.cluster.node(3).disk.release();
            world.present = vec![1, 2, 3];
            world.until_held(&[1, 2, 3], "b=3").await;
            world.steps(10).await;
            assert!(world.holders().is_empty());
            world.third_leads();
            world.write("c=4").await;
            world.until_held(&[3, 1, 2], "b=3 c=4").await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_disk_stops_waiting_for_a_dead_replica_and_the_deleted_key_stays_away() {
    simulate(async |mut world| {
        world.write("a=1 b=2").await;
        world.until_held(&[1, 2, 3], "a=1 b=2").await;
        world.present = vec![1, 2];
        world.steps(LONG_STEPS).await;
        world.in_sync(&[1, 2]);
        world.write("a b=3").await;
        world.steps(LONG_STEPS).await;
        assert_eq!(world.held(1).await.unwrap(), "a b=3");

        let disk = &world.cluster.node(1).disk;
        disk.take_bytes(disk.available_bytes() - DISK_BYTES * 13 / 100);
        world.until_held(&[1, 2], "b=3").await;
        world.present = vec![1, 2, 3];
        world.until_held(&[3], "b=3").await;
        world.third_leads();
        world.write("c=4").await;
        world.until_held(&[3, 1, 2], "b=3 c=4").await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_is_full_of_deleted_keys_copies_afresh_unless_it_is_needed() {
    for is_needed in [false, true] {
        simulate(async |mut world| {
            let value = "v".repeat(100_000);
            for key in 0..40 {
                world.write(&format!("{key}={value}")).await;
            }
            world.steps(LONG_STEPS).await;
            world.cluster.node(3).disk.take_all_bytes();
            world.steps(LONG_STEPS).await;
            if !is_needed {
                world.in_sync(&[1, 2]);
            }
            for key in 0..40 {
                world.write(&format!("{key}")).await;
            }
            world.write("a=1").await;
            world.steps(2 * LONG_STEPS).await;
            if is_needed {
                assert_eq!(world.held(3).await.unwrap().len(), 40 * 100_003 + 29, "a member keeps its log");
            } else {
                world.until_held(&[1, 2, 3], "a=1").await;
            }
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn markers_wait_for_a_replica_that_has_only_their_records() {
    simulate(async |mut world| {
        let mut questions = world.cluster.node(1).handle.transactions().verifications().unwrap();
        world.write("a=0").await;
        world.begin(&mut questions, (1, 1), "a=1").await;
        world.begin(&mut questions, (2, 1), "c=aborted").await;
        world.present = vec![1, 2];
        world.steps(LONG_STEPS).await;
        world.in_sync(&[1, 2]);
        // The markers of the last five batches of a producer always stay.
        for (id, decision, text) in [(1, Decision::Commit, "a=2"), (2, Decision::Abort, "b=2")] {
            world.end((id, 1), decision).await;
            for number in 2..=6 {
                world.begin(&mut questions, (id, number), text).await;
                world.end((id, number.into()), Decision::Commit).await;
            }
        }
        for _ in 0..3 {
            world.write("d=3").await;
            world.steps(LONG_STEPS).await;
        }
        let [a, b] = ["a=2", "b=2"].map(|record| format!("{}{record} COMMIT", "COMMIT ".repeat(4)));
        assert_eq!(world.held(1).await.unwrap(), format!("COMMIT {a} ABORT {b} d=3"));

        world.present = vec![1, 2, 3];
        world.steps(LONG_STEPS).await;
        world.third_leads();
        for _ in 0..3 {
            world.write("d=4").await;
            world.steps(LONG_STEPS).await;
        }
        world.until_held(&[3, 1, 2], &format!("{a} {b} d=4")).await;
        let fetched = read(world.cluster.node(3), FetchFrom::Earliest, false).await.unwrap();
        assert_eq!(fetched.last_stable_offset, fetched.high_watermark, "no transaction stays open");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_restored_directory_that_missed_a_tombstone_starts_afresh() {
    simulate(async |mut world| {
        world.write("a=1 b=2").await;
        let backup = world.cluster.node(3).disk.copy();
        world.write("a").await;
        world.until_held(&[1, 2, 3], "b=2").await;

        restart(&mut world.cluster, 3, |disk| disk.put_back(&backup)).await;
        world.cluster.publish();
        world.steps(LONG_STEPS).await;
        let state = world.cluster.node(3).handle.replication().replica_state(&PARTITION).await.unwrap();
        assert_eq!(state.log_end, 2, "a member of the in-sync set keeps its log, and gets nothing behind it");

        world.in_sync(&[1, 2]);
        world.write("c=3").await;
        world.until_held(&[3], "b=2 c=3").await;
        world.third_leads();
        world.write("d=4").await;
        world.until_held(&[3, 1, 2], "b=2 c=3 d=4").await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_reaches_the_end_behind_removed_batches_and_knows_their_producer() {
    simulate(async |mut world| {
        let sent = |text, base| {
            let base = Sequence::from_i32(base).unwrap();
            keyed(text, Some(ProducerSequence { id: ProducerId(7), epoch: ProducerEpoch(0), base }))
        };
        world.produce(sent("a=1 b=2", 0)).await;
        world.produce(sent("a=3 b=4", 2)).await;
        world.write("a=5").await;
        world.write("b").await;
        world.until_held(&[1, 2, 3], "a=5").await;

        let empty = MemoryDisk::new(MemoryDiskSettings::plain(DISK_BYTES)).copy();
        world.restart_third(|disk| disk.put_back(&empty)).await;
        let volume_id = world.cluster.node(3).volume.to_bytes();
        world.cluster.change(|partition| partition.replicas[2].volume_id = volume_id);
        world.until_held(&[3], "a=5").await;
        world.steps(3).await;
        let state = world.cluster.node(3).handle.replication().replica_state(&PARTITION).await.unwrap();
        assert_eq!((state.log_start, state.log_end), (0, 6));

        world.third_leads();
        for (batch, wanted) in [(sent("a=3 b=4", 2), (2, true)), (sent("c=6", 4), (6, false))] {
            let ProduceResult::Ack(ack) = world.produce(batch).await else { panic!("{wanted:?} is refused") };
            assert_eq!((ack.base_offset, ack.duplicate), wanted);
        }
        world.until_held(&[3, 1, 2], "a=5 c=6").await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_cleaned_log_that_lost_a_file_is_damaged_and_takes_no_deleted_value_from_an_old_copy() {
    simulate(async |mut world| {
        world.write("a=1 b=2").await;
        let backup = world.cluster.node(2).disk.copy();
        world.write("a").await;
        world.until_held(&[1, 2, 3], "b=2").await;
        world.write("c=3").await;

        world.present = vec![1, 3];
        restart(&mut world.cluster, 2, |disk| disk.put_back(&backup)).await;
        world.restart_third(|disk| disk.remove_file(&logs_of(disk, PARTITION)[0]).unwrap()).await;
        world.steps(3).await;
        assert_eq!(world.held(3).await, None);
        assert!(!world.repair_third(2).await);
        assert!(world.repair_third(1).await);
        world.until_held(&[3], "b=2 c=3").await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_full_volume_keeps_live_keys_and_does_not_blame_a_few() {
    simulate(async |world| {
        world.write("a=1 b=2 a=3").await;
        world.cluster.node(1).disk.take_all_bytes();
        world.steps(LONG_STEPS).await;
        let ProduceResult::Error(refusal) = world.produce(keyed("c=4", None)).await else {
            panic!("it has no room")
        };
        assert_eq!(refusal.reason(), Reason::DiskFull);
        assert!(!refusal.message.contains("keys"), "a few bytes are no cause: {}", refusal.message);
        assert_eq!(world.cleaning(1).waits_for(), CleaningWait::Records);
        assert_eq!(world.held(1).await.unwrap(), "b=2 a=3");
    })
    .await;
}
