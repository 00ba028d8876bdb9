//! Uncommitted records have a bound, and a volume that is short of room refuses the topics that grow much. Time is simulated.

use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{self, Acks, DiskLevel, ErrorDetail, Reason, SpaceHold};
use prost::Message as _;

use crate::room::ClientNames;
use crate::runtime::testing::{
    PARTITION, TestCluster, batch, config, job, produce_when_led, restart, simulated,
};
use crate::runtime::{ProduceJob, ProduceResult, VolumeTuning};

const DISK_BYTES: u64 = 64 << 20;
const RECORD_BYTES: usize = 128 << 10;
/// Number of such records that would fill a disk.
const DISK_RECORDS: u64 = 512;
const BLOCK_BYTES: u64 = 4096;
const STEP: Duration = Duration::from_millis(50);
/// The partition of a second topic, which has the same replicas.
const SMALL: PartitionId = PartitionId { topic_id: TopicId([8; 16]), index: 0 };

/// Node 1 leads. The other nodes fetch only while they are present.
struct World {
    cluster: TestCluster,
    followers_fetch: bool,
}

fn simulate(config: v1::TopicConfig, test: impl AsyncFnOnce(World)) -> impl Future<Output = ()> {
    let run = async move {
        let tuning = VolumeTuning::default();
        let mut cluster = TestCluster::on(simulated(), config.replicas, DISK_BYTES, config, tuning).await;
        let first = cluster.image.topics[&PARTITION.topic_id].clone();
        let small = v1::TopicInfo { topic_id: SMALL.topic_id.to_bytes(), name: "small".to_owned(), ..first };
        cluster.image.topics.insert(SMALL.topic_id, small);
        // A directory stores the sizes of its topics behind its level.
        cluster.image.feature_level = plimsoll_proto::feature::FeatureLevel::NEWEST;
        cluster.publish();
        let world = World { cluster, followers_fetch: true };
        world.steps(4).await;
        test(world).await;
    };
    Box::pin(async { tokio::task::LocalSet::new().run_until(run).await })
}

impl World {
    async fn steps(&self, count: u32) {
        let clock = &self.cluster.host.clock;
        for _ in 0..count {
            if self.followers_fetch {
                self.cluster.replicate_round().await;
            }
            self.cluster.nodes.iter().for_each(|node| node.handle.control().heartbeat_answered(clock.now()));
            clock.sleep(STEP).await;
        }
    }

    /// Writes one record with `acks=1`, while time passes.
    async fn write(&self, partition: PartitionId, bytes: usize) -> Result<(), ErrorDetail> {
        let epoch = self.cluster.image.partition(&partition).unwrap().leader_epoch;
        let client = Some(ClientNames::default().of("shop", "app", None));
        let job = ProduceJob {
            partition,
            client,
            timeout: 40 * STEP,
            ..job(epoch, Acks::Leader, batch(&vec![7; bytes]))
        };
        let answer = tokio::select! {
            biased;
            answer = produce_when_led(self.cluster.node(1), job) => answer,
            () = self.steps(200) => panic!("the batch gets no answer"),
        };
        self.steps(1).await;
        match answer {
            ProduceResult::Ack(_) => Ok(()),
            ProduceResult::Error(detail) => Err(detail),
        }
    }

    /// Writes to the first topic until it is refused. Returns the number of its records, and the refusal.
    async fn flood(&self) -> (u64, ErrorDetail) {
        for taken in 0..DISK_RECORDS {
            if let Err(detail) = self.write(PARTITION, RECORD_BYTES).await {
                return (taken, detail);
            }
        }
        panic!("the flood is never refused");
    }

    fn facts(&self, id: usize) -> v1::VolumeFacts {
        self.cluster.node(id).handle.volume_facts().remove(0)
    }

    fn limit(&mut self, retention_bytes: u64) {
        let topic = self.cluster.image.topics.get_mut(&PARTITION.topic_id).unwrap();
        topic.config.get_or_insert_default().retention_bytes = retention_bytes;
        self.cluster.publish();
    }
}

#[tokio::test(start_paused = true)]
async fn producers_wait_for_absent_followers_and_go_on_when_they_are_back() {
    for (in_sync, reason) in [(vec![1, 2, 3], Reason::Throttled), (vec![1], Reason::NotEnoughInSync)] {
        simulate(v1::TopicConfig { retention_bytes: 1 << 20, ..config(3, 2) }, async |mut world| {
            world.followers_fetch = false;
            world.cluster.change(|partition| partition.in_sync = in_sync);
            let (taken, refusal) = world.flood().await;
            assert_eq!((taken, refusal.reason()), (DISK_RECORDS / 32, reason), "{}", refusal.message);
            assert_eq!(world.write(SMALL, 100).await, Ok(()));

            world.followers_fetch = true;
            world.steps(20).await;
            world.cluster.change(|partition| partition.in_sync = vec![1, 2, 3]);
            for _ in 0..DISK_RECORDS / 8 {
                assert_eq!(world.write(PARTITION, RECORD_BYTES).await, Ok(()));
            }
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_spills_and_waits_although_the_upload_of_a_larger_topic_would_make_the_room() {
    simulate(config(1, 1), async |mut world| {
        for _ in 0..DISK_RECORDS / 2 {
            assert_eq!(world.write(SMALL, RECORD_BYTES).await, Ok(()));
        }
        world.cluster.image.object_store = Some(v1::ObjectStoreInfo { spills: true, ..Default::default() });
        world.cluster.publish();
        let clock = &world.cluster.host.clock;
        while let Ok(written) = clock.timeout(100 * STEP, world.write(PARTITION, RECORD_BYTES)).await {
            assert_eq!(written, Ok(()));
        }
        let facts = world.facts(1);
        assert!(
            facts.free_bytes > facts.read_only_enter_bytes.midpoint(facts.throttle_enter_bytes),
            "{facts:?}"
        );
        let named = facts.remote.unwrap().spilling_topic_ids;
        assert_eq!(named, [SMALL.topic_id.to_bytes(), PARTITION.topic_id.to_bytes()]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_stops_only_its_topic_also_where_it_fills_a_follower() {
    for fullest in [1, 2] {
        simulate(config(2, 2), async |mut world| {
            world.cluster.node(fullest).disk.take_bytes(DISK_BYTES / 4);
            world.steps(40).await;
            let (_, refusal) = world.flood().await;
            let disk = refusal.disk.clone().unwrap_or_default();
            let blamed = (refusal.reason(), disk.topic.as_str(), usize::try_from(disk.spu_id).unwrap());
            assert_eq!(blamed, (Reason::DiskFull, "t", fullest), "{}", refusal.message);
            for _ in 0..100 {
                assert_eq!(world.write(SMALL, 1000).await, Ok(()));
            }
            let client = "an unknown address (user 'shop', client id 'app')";
            assert!(refusal.message.contains(client), "{}", refusal.message);
            assert_eq!(world.facts(1).clients[0].clients, [client]);
            let facts = world.facts(fullest);
            assert_eq!(facts.level(), DiskLevel::Throttle);
            let [runaway] = &facts.runaways[..] else { panic!("{:?}", facts.runaways) };
            assert_eq!(runaway.topic_id, PARTITION.topic_id.to_bytes());
            assert_eq!(
                (&facts.holds[0].topic_id, facts.holds[0].hold()),
                (&runaway.topic_id, SpaceHold::Retention)
            );

            world.limit(4 << 20);
            world.steps(40).await;
            assert_eq!(world.write(PARTITION, RECORD_BYTES).await, Ok(()));
            assert_eq!(world.facts(fullest).runaways, []);
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_at_its_limit_goes_on_for_ever_beside_a_flood() {
    simulate(config(1, 1), async |mut world| {
        let small = world.cluster.image.topics.get_mut(&SMALL.topic_id).unwrap();
        small.config.get_or_insert_default().retention_bytes = 1 << 20;
        world.cluster.publish();
        for _ in 0..10 {
            assert_eq!(world.write(SMALL, RECORD_BYTES).await, Ok(()));
        }
        world.flood().await;
        for _ in 0..2 * DISK_RECORDS {
            assert_eq!(world.write(SMALL, RECORD_BYTES).await, Ok(()));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn no_topic_is_blamed_for_the_files_of_another_program() {
    simulate(config(1, 1), async |world| {
        while world.facts(1).level() != DiskLevel::ReadOnly {
            assert_eq!(world.facts(1).runaways, []);
            world.cluster.node(1).disk.take_bytes(DISK_BYTES / 200);
            world.write(PARTITION, 1000).await.ok();
        }
        let refusal = world.write(PARTITION, 1000).await.unwrap_err();
        assert_eq!((refusal.reason(), refusal.disk.unwrap().topic), (Reason::DiskFull, String::new()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_a_flood_does_not_keep_a_follower_read_only() {
    simulate(config(2, 1), async |mut world| {
        world.followers_fetch = false;
        world.cluster.change(|partition| partition.in_sync = vec![1]);
        for _ in 0..DISK_RECORDS / 4 {
            assert_eq!(world.write(PARTITION, RECORD_BYTES).await, Ok(()));
        }
        // A volume that was full too often is held back. So its follower has the time to take the new room.
        let disk = world.cluster.node(2).disk.clone();
        for _ in 0..20 {
            disk.take_all_bytes();
            world.steps(30).await;
            disk.release();
            disk.take_bytes(DISK_BYTES * 3 / 4);
            world.steps(30).await;
            if world.facts(2).hold_ms > 0 {
                break;
            }
        }
        let held = world.facts(2);
        assert!(held.hold_ms > 0, "{held:?}");
        world.followers_fetch = true;
        world.steps(60).await;
        assert!(
            world.facts(2).used_bytes > held.used_bytes + DISK_BYTES / 20,
            "the follower uses spare room"
        );

        // The first hold lasts for 200 steps.
        world.steps(240).await;
        let facts = world.facts(2);
        assert_eq!((facts.level(), facts.runaways.len()), (DiskLevel::Throttle, 1), "{facts:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_out_of_sync_drops_the_batches_that_were_in_flight_at_its_refusal() {
    simulate(config(2, 1), async |mut world| {
        world.cluster.change(|partition| partition.in_sync = vec![1]);
        world.cluster.node(2).disk.take_bytes(DISK_BYTES * 3 / 4);
        for _ in 0..DISK_RECORDS / 4 {
            assert_eq!(world.write(PARTITION, RECORD_BYTES).await, Ok(()));
        }
        world.followers_fetch = false;
        world.steps(40).await;
        let before = world.facts(2);
        assert_eq!((before.level(), before.runaways.len()), (DiskLevel::Throttle, 1), "{before:?}");

        let follower = world.cluster.node(2).handle.replication();
        let following = &follower.following()[0];
        let mut positions = follower.positions(following).await.unwrap();
        positions.iter_mut().for_each(|position| position.set_room(v1::ReplicaRoom::Enough));
        let request = v1::ReplicateRequest {
            cluster_id: world.cluster.node(2).handle.cluster_id().to_bytes(),
            spu_id: 2,
            incarnation: 20,
            bytes_max: 1 << 20,
            positions: positions.clone(),
            ..Default::default()
        };
        let answers = world.cluster.node(1).handle.replication().replicate(request).await.partitions;
        assert!(answers.iter().any(|answer| answer.encoded_len() > RECORD_BYTES));
        follower.replicated(following, positions, answers).await;
        world.steps(40).await;
        assert_eq!(world.facts(2).used_bytes, before.used_bytes);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_former_run_of_a_follower_stops_no_topic() {
    simulate(config(2, 2), async |mut world| {
        world.followers_fetch = false;
        let follower = world.cluster.node(2).handle.replication();
        let mut positions = follower.positions(&follower.following()[0]).await.unwrap();
        positions.iter_mut().for_each(|position| position.set_room(v1::ReplicaRoom::Stopped));
        for (incarnation, takes_records) in [(19, true), (20, false)] {
            let request = v1::ReplicateRequest {
                cluster_id: world.cluster.node(2).handle.cluster_id().to_bytes(),
                spu_id: 2,
                incarnation,
                positions: positions.clone(),
                ..Default::default()
            };
            world.cluster.node(1).handle.replication().replicate(request).await;
            assert_eq!(world.write(PARTITION, 1).await.is_ok(), takes_records, "incarnation {incarnation}");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_outlasts_a_restart_of_the_node() {
    simulate(config(1, 1), async |mut world| {
        world.flood().await;
        restart(&mut world.cluster, 1, |_| {}).await;
        world.steps(4).await;
        assert_eq!(world.facts(1).runaways.len(), 1, "also before the node has metadata");
        let incarnation = world.cluster.node(1).handle.identity().1;
        for log in [PARTITION, SMALL] {
            let partition = &mut world.cluster.image.topics.get_mut(&log.topic_id).unwrap().partitions[0];
            partition.leader_incarnation = incarnation.0;
            partition.leader_epoch += 1;
        }
        world.cluster.publish();
        world.steps(4).await;
        assert_eq!(world.write(PARTITION, 1).await.unwrap_err().reason(), Reason::DiskFull);
        assert_eq!(world.write(SMALL, RECORD_BYTES).await, Ok(()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_topic_goes_on_with_the_amount_that_the_refusal_names_and_not_with_less() {
    for fullest in [1, 2] {
        simulate(config(2, 2), async |world| {
            let disk = &world.cluster.node(fullest).disk;
            disk.take_bytes(DISK_BYTES * 3 / 4);
            world.steps(40).await;
            world.flood().await;
            world.steps(40).await;
            let facts = world.facts(fullest);
            let quarter = (facts.throttle_enter_bytes - facts.read_only_enter_bytes) / 4;
            let room = facts.free_bytes - facts.read_only_enter_bytes;
            assert!(room.abs_diff(quarter) <= 2 * RECORD_BYTES as u64, "{facts:?}");

            let message = world.write(PARTITION, 1).await.unwrap_err().message;
            let (_, named) = message.split_once("takes records again with ").expect(&message);
            let named = named.split(' ').next().unwrap();
            assert!(message.contains(&facts.runaways[0].reason), "{message}");
            assert_eq!(
                facts.recovery,
                format!("refuses a topic, which takes records again with {named} more")
            );
            let named: plimsoll_host::config::ByteSize = named.parse().unwrap();
            disk.release_bytes(named.0 - 2 * BLOCK_BYTES);
            world.steps(40).await;
            assert_eq!(world.write(PARTITION, 1).await.unwrap_err().reason(), Reason::DiskFull);
            disk.release_bytes(3 * BLOCK_BYTES);
            world.steps(40).await;
            assert_eq!(world.write(PARTITION, 1).await, Ok(()));
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_level_throttle_delays_no_writer() {
    simulate(config(2, 1), async |world| {
        let other_bytes = world.facts(1).free_bytes - DISK_BYTES * 98 / 1000;
        world.cluster.node(1).disk.take_bytes(other_bytes);
        world.steps(40).await;
        assert_eq!(world.facts(1).level(), DiskLevel::Throttle);
        let clock = &world.cluster.host.clock;
        let began = clock.now();
        for _ in 0..100 {
            assert_eq!(world.write(PARTITION, 6000).await, Ok(()));
        }
        assert!(clock.now() - began <= 110 * STEP);
    })
    .await;
}
