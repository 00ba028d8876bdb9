//! Offsets that are past their time, with and without a retention that an operator has set.

use std::time::Duration;

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::v1;
use plimsoll_storage::offsets::{Change, OffsetValue};
use tokio::task::LocalSet;

use super::GroupService;
use crate::runtime::testing::{LIMIT, PARTITION, TestCluster, config, simulated};
use crate::runtime::{LedOffsets, NodeHandle, TimeHeard, VolumeTuning};

const READ: PartitionId = PartitionId { topic_id: TopicId([1; 16]), index: 0 };
const STORE: LedOffsets = LedOffsets { partition: PARTITION, leader_epoch: LeaderEpoch(1) };
const DAY: Duration = Duration::from_secs(24 * 3600);
const DAY_MS: u64 = 24 * 3_600_000;
const NOW_MS: u64 = 1_700_000_000_000;

/// One node whose store can't grow beyond 256 KiB of keys.
struct Rig {
    cluster: TestCluster,
    service: GroupService,
}

impl Rig {
    /// Stores the offset 5 for each group, committed so many days ago. Then starts the coordinator.
    async fn start(retention: Option<Duration>, groups: &[(&str, u64)]) -> Self {
        let config = v1::TopicConfig { offsets_area_bytes: 1 << 20, ..config(1, 1) };
        let mut cluster = TestCluster::on(simulated(), 1, 16 << 20, config, VolumeTuning::default()).await;
        let topic = cluster.image.topics[&PARTITION.topic_id].clone();
        cluster
            .image
            .topics
            .insert(PARTITION.topic_id, v1::TopicInfo { name: OFFSETS_TOPIC.to_owned(), ..topic });
        let read = v1::TopicInfo {
            name: "t".to_owned(),
            topic_id: READ.topic_id.to_bytes(),
            partitions: vec![v1::PartitionInfo::default()],
            ..Default::default()
        };
        cluster.image.topics.insert(READ.topic_id, read);
        cluster.publish();
        let node = cluster.node(1).handle.clone();
        node.control().hear_time(TimeHeard::Agreed(NOW_MS));
        for (group, days) in groups {
            commit(&node, group, *days).await;
        }
        Self { service: GroupService::new(cluster.host.clone(), node, retention), cluster }
    }

    fn node(&self) -> &NodeHandle {
        &self.cluster.node(1).handle
    }

    /// The groups that are stored, the groups whose lag counts, and the group that holds unread records.
    async fn state(&self) -> Option<[Vec<String>; 3]> {
        let stored = self.node().offsets().read_offsets(STORE, None, LIMIT).await.ok()?;
        let mut counted = Vec::new();
        let commits = self.node().offsets().commits();
        commits.each(&self.cluster.image, SpuId(1), |commit| counted.push(commit.group.to_string()));
        let asked = v1::GroupFloorsRequest {
            cluster_id: self.node().cluster_id().to_bytes(),
            kept_topic_ids: vec![READ.topic_id.to_bytes()],
            ..Default::default()
        };
        let floors = self.service.floors(asked).await.ok().filter(|floors| !floors.partitions.is_empty())?;
        Some([stored.into_keys().collect(), counted, floors.groups])
    }

    async fn until(&self, expected: [&[&str]; 3]) {
        let until = self.node().clock().now() + 3 * LIMIT;
        loop {
            pause(self.node()).await;
            let state = self.state().await;
            if state.as_ref().is_some_and(|state| state.iter().zip(expected).all(|(is, should)| is == should))
            {
                return;
            }
            assert!(self.node().clock().now() < until, "{state:?}");
        }
    }
}

async fn pause(node: &NodeHandle) {
    node.control().heartbeat_answered(node.clock().now());
    node.clock().sleep(Duration::from_millis(50)).await;
}

async fn commit(node: &NodeHandle, group: &str, days_ago: u64) {
    let value = OffsetValue {
        offset: Offset::new(5).expect("small"),
        leader_epoch: LeaderEpoch(0),
        owner_epoch: 0,
        committed_ms: NOW_MS - days_ago * DAY_MS,
        metadata: "x".repeat(32_000),
    };
    let change = Change::Offset { group: group.to_owned(), partition: READ, value: Some(value) };
    let until = node.clock().now() + LIMIT;
    while let Err(refused) = node.offsets().store_offsets(STORE, vec![change.clone()], LIMIT).await {
        assert!(node.clock().now() < until, "{refused:?}");
        pause(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_offset_stays_but_counts_for_nothing_until_its_group_returns() {
    let test = async {
        let rig = Rig::start(None, &[("away", 8), ("recent", 6)]).await;
        rig.until([&["away", "recent"], &["recent"], &["recent"]]).await;
        commit(rig.node(), "away", 0).await;
        rig.until([&["away", "recent"], &["away", "recent"], &["away"]]).await;
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_time_that_an_operator_has_set_deletes_the_offset() {
    let test = async {
        let rig = Rig::start(Some(7 * DAY), &[("away", 8), ("recent", 6)]).await;
        rig.until([&["recent"], &["recent"], &["recent"]]).await;
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_needs_room_deletes_the_oldest_dormant_offsets() {
    let test = async {
        let rig = Rig::start(None, &[("a", 9), ("b", 30), ("c", 8), ("d", 20), ("e", 6)]).await;
        rig.until([&["a", "b", "c", "d", "e"], &["e"], &["e"]]).await;
        commit(rig.node(), "f", 0).await;
        rig.until([&["a", "c", "e", "f"], &["e", "f"], &["e"]]).await;
    };
    LocalSet::new().run_until(test).await;
}
