//! A controller that has fallen behind still sends bookmarks. The node must leave it for a controller that
//! knows a leader.

use std::sync::Arc;

use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use tokio::sync::watch;

use super::fake_controller::{Does, FakeController};
use crate::control::controllers::Controllers;
use crate::control::metadata::run;
use crate::control::testing::settings;
use crate::runtime::testing::{CLUSTER, LIMIT, PARTITION, TestCluster, config};

/// A controller that was not configured; nothing listens there.
const LATE: &str = "127.0.0.1:1";

fn update(image: &MetadataImage, leader: u64) -> v1::MetadataUpdate {
    v1::MetadataUpdate {
        cluster_id: CLUSTER.to_bytes(),
        version: image.version.0,
        full: true,
        spus: image.spus.values().cloned().collect(),
        topics: image.topics.values().cloned().collect(),
        controller_leader: leader,
        controllers: vec![v1::ControllerInfo { controller_id: 9, address: LATE.to_owned() }],
        ..v1::MetadataUpdate::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_without_a_leader_is_left_for_one_that_knows_more() {
    let cluster = TestCluster::new(2, 64 << 20, config(2, 1)).await;
    let host = cluster.host.clone();
    let (mut old, mut new) = (cluster.image.clone(), cluster.image.clone());
    (old.version.0, new.version.0) = (5000, 5001);
    let topic = new.topics.get_mut(&PARTITION.topic_id).expect("the topic is there");
    (topic.partitions[0].leader, topic.partitions[0].leader_epoch) = (2, 2);
    // Both are cut off at first, because the node may begin with either.
    let (mut addresses, mut fakes) = (Vec::new(), Vec::new());
    for _ in 0..2 {
        let (fake, address, server) = FakeController::start(&host, Does::Point(String::new())).await;
        fake.serve(update(&old, 0));
        addresses.push(address);
        fakes.push((fake, server));
    }
    let (images, mut seen) = watch::channel(Arc::new(MetadataImage::empty()));
    let node = cluster.node(1).handle.clone();
    let controllers = Controllers::new(host.clone(), addresses);
    let watching = run(controllers.clone(), node.clone(), settings(), images);
    let _watching = host.tasks.spawn("metadata watch", watching);
    let older = seen.wait_for(|image| image.version == old.version);
    drop(host.clock.timeout(LIMIT, older).await.expect("the first answers").expect("the watch goes on"));
    let (other, _) = fakes.iter().find(|(fake, _)| !fake.is_watched()).expect("it watches only one");
    other.serve(update(&new, 7));
    let newer = seen.wait_for(|image| image.topics == new.topics);
    drop(host.clock.timeout(LIMIT, newer).await.expect("it goes elsewhere").expect("the watch goes on"));
    assert_eq!(node.metadata().partition(&PARTITION).map(|info| info.leader), Some(2), "and acts by it");
    assert!(controllers.in_order().contains(&LATE.to_owned()), "it learns of controllers that came later");
}
