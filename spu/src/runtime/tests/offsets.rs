//! Offset stores that grow on several nodes.

use std::time::Duration;

use futures::FutureExt as _;
use plimsoll_proto::ids::{LeaderEpoch, Offset, ProducerId};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::{Change, OffsetValue, TransactionSerial};
use tokio::task::LocalSet;

use crate::runtime::testing::{LIMIT, PARTITION, TestCluster, config, partition, restart, simulated};
use crate::runtime::{LedOffsets, VolumeTuning};

const PAUSE: Duration = Duration::from_millis(10);

async fn cluster() -> TestCluster {
    let flush = v1::FlushPolicy::Ack.into();
    let config = v1::TopicConfig { offsets_area_bytes: 64 << 10, flush, ..config(3, 2) };
    let mut cluster = TestCluster::on(simulated(), 3, 16 << 20, config, VolumeTuning::default()).await;
    cluster.publish();
    replicate_for(&cluster, &[2, 3], Duration::from_secs(1)).await;
    cluster
}

fn changes(group: u32, partitions: u32, to: u64) -> Vec<Change> {
    let value = OffsetValue {
        offset: Offset::new(to).expect("small"),
        leader_epoch: LeaderEpoch(1),
        owner_epoch: 1,
        committed_ms: 1,
        metadata: String::new(),
    };
    let change = |index| Change::Offset {
        group: format!("g{group}"),
        partition: partition(index),
        value: Some(value.clone()),
    };
    (0..partitions).map(change).collect()
}

async fn replicate_for(cluster: &TestCluster, followers: &[usize], time: Duration) {
    let (clock, until) = (&cluster.host.clock, cluster.host.clock.now() + time);
    while clock.now() < until {
        cluster.nodes.iter().for_each(|node| node.handle.control().heartbeat_answered(clock.now()));
        for id in followers {
            cluster.replicate_by(*id).await;
        }
        clock.sleep(PAUSE).await;
    }
}

/// Runs `work` while these followers fetch.
async fn fetching<T>(cluster: &TestCluster, followers: &[usize], work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        if let Some(done) = work.as_mut().now_or_never() {
            return done;
        }
        replicate_for(cluster, followers, PAUSE).await;
    }
}

/// The node that leads, and its epoch.
fn leader(cluster: &TestCluster) -> (&crate::runtime::NodeHandle, LedOffsets) {
    let info = cluster.image.partition(&PARTITION).expect("it is there");
    let led = LedOffsets { partition: PARTITION, leader_epoch: LeaderEpoch(info.leader_epoch) };
    (&cluster.node(usize::try_from(info.leader).expect("small")).handle, led)
}

async fn commit(cluster: &TestCluster, followers: &[usize], group: u32, to: u64) -> Result<(), ErrorDetail> {
    let (node, led) = leader(cluster);
    fetching(cluster, followers, node.offsets().store_offsets(led, changes(group, 50, to), LIMIT)).await
}

fn percent(cluster: &TestCluster, id: usize) -> u64 {
    let facts = &cluster.node(id).handle.volume_facts()[0];
    facts.offsets_bytes * 100 / facts.offsets_limit_bytes
}

#[tokio::test(start_paused = true)]
async fn a_full_follower_stops_only_new_groups_and_only_while_it_is_full() {
    let test = async {
        let mut cluster = cluster().await;
        for group in 0..20 {
            commit(&cluster, &[2, 3], group, 1).await.expect("the area grows");
        }
        cluster.node(3).disk.set_greedy(true);
        let mut groups = 20;
        let refused = loop {
            match commit(&cluster, &[2, 3], groups, 1).await {
                Ok(()) => groups += 1,
                Err(refused) => break refused,
            }
        };
        assert_eq!(refused.reason(), Reason::OffsetsFull);
        assert!(percent(&cluster, 3) >= 80 && percent(&cluster, 1) < 80, "the full node names itself");
        for (id, followers) in [(1, [2, 3]), (3, [1, 2])] {
            cluster.lead(id);
            replicate_for(&cluster, &followers, Duration::from_secs(1)).await;
            for n in 0..5 * groups {
                commit(&cluster, &followers, n % groups, n.into()).await.expect("a known group");
            }
        }
        cluster.node(3).disk.set_greedy(false);
        cluster.node(3).disk.release();
        replicate_for(&cluster, &[1, 2], Duration::from_secs(10)).await;
        commit(&cluster, &[1, 2], groups, 1).await.expect("there is room again");
        assert!(percent(&cluster, 3) < 80);
    };
    Box::pin(LocalSet::new().run_until(test)).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_was_away_grows_and_catches_up() {
    let test = async {
        let mut cluster = cluster().await;
        replicate_for(&cluster, &[2], Duration::from_secs(6)).await;
        cluster.change(|partition| partition.in_sync = vec![1, 2]);
        for group in 0..60 {
            commit(&cluster, &[2], group, 1).await.expect("two copies grow");
        }
        replicate_for(&cluster, &[2, 3], Duration::from_secs(2)).await;
        cluster.change(|partition| partition.in_sync = vec![1, 2, 3]);
        commit(&cluster, &[2, 3], 60, 1).await.expect("three copies store it");
        cluster.lead(3);
        replicate_for(&cluster, &[1, 2], Duration::from_secs(1)).await;
        let (node, led) = leader(&cluster);
        let kept = fetching(&cluster, &[1, 2], node.offsets().read_offsets(led, None, LIMIT)).await;
        assert_eq!(kept.expect("it leads").len(), 61);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_waits_for_growth_is_not_overtaken_by_a_later_one_of_its_group() {
    let test = async {
        let cluster = cluster().await;
        let (node, led) = leader(&cluster);
        let large = node.offsets().store_offsets(led, changes(0, 1000, 1), LIMIT);
        let small = node.offsets().store_offsets(led, changes(0, 1, 2), LIMIT);
        fetching(&cluster, &[2, 3], futures::future::try_join(large, small)).await.expect("both");
        let kept = fetching(&cluster, &[2, 3], node.offsets().read_offsets(led, None, LIMIT))
            .await
            .expect("it leads");
        let offsets = &kept["g0"].offsets;
        assert_eq!((offsets.len(), offsets[&partition(0)].offset.get()), (1000, 2));
    };
    Box::pin(LocalSet::new().run_until(test)).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_pending_offsets_do_not_return_at_the_next_coordinator() {
    let test = async {
        let mut cluster = cluster().await;
        let (group, transaction) =
            ("g".repeat(200), TransactionSerial { producer: ProducerId(7), serial: 1 });
        let Change::Offset { value: Some(value), .. } = &changes(0, 1, 7)[0] else { panic!("an offset") };
        let partitions: Vec<_> = (0..50).map(partition).collect();
        let offsets = partitions.iter().map(|partition| (*partition, value.clone())).collect();
        let (node, led) = leader(&cluster);
        let deleting = async {
            let pending = Change::Pending { group: group.clone(), transaction, offsets };
            node.offsets().store_offsets(led, vec![pending], LIMIT).await?;
            let kept = node.offsets().read_offsets(led, None, LIMIT).await?;
            node.offsets().delete_offsets(led, &group, &partitions, &kept[&group].pending, LIMIT).await
        };
        fetching(&cluster, &[2, 3], deleting).await.expect("they are deleted");
        cluster.lead(3);
        replicate_for(&cluster, &[1, 2], Duration::from_secs(1)).await;
        let (node, led) = leader(&cluster);
        let committing = async {
            node.offsets()
                .store_offsets(led, vec![Change::End { group, transaction, commit: true }], LIMIT)
                .await?;
            node.offsets().read_offsets(led, None, LIMIT).await
        };
        assert!(fetching(&cluster, &[1, 2], committing).await.expect("it commits").is_empty());
    };
    LocalSet::new().run_until(Box::pin(test)).await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_tells_nothing_before_its_followers_have_compared_their_logs() {
    let test = async {
        let mut cluster = cluster().await;
        commit(&cluster, &[2, 3], 0, 1).await.expect("all are in sync");
        restart(&mut cluster, 1, |_| {}).await;
        cluster.change(|it| (it.leader_incarnation, it.leader_epoch) = (11, 2));
        let (node, led) = leader(&cluster);
        for (followers, refusal) in [(&[2][..], Some(Reason::NoLeader)), (&[2, 3], None)] {
            replicate_for(&cluster, followers, Duration::from_secs(1)).await;
            let read = node.offsets().read_offsets(led, None, LIMIT).await.err();
            let end = node.offsets().epoch_end(PARTITION, LeaderEpoch(1)).await.err();
            assert_eq!([read, end].map(|it| it.map(|detail| detail.reason())), [refusal; 2]);
        }
    };
    LocalSet::new().run_until(test).await;
}
