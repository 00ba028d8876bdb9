//! A whole cluster stops. One node gets an old copy of its directory or loses its logs, and starts first.

use std::path::Path;

use plimsoll_client::TopicConfig;
use plimsoll_host::process::Server;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{FlushPolicy, SpuState};

use super::controllers::copy;
use super::damaged_disks::health;
use super::recorded::Recorded;
use super::{PATIENCE, started};

const TOPICS: [(&str, FlushPolicy, u32); 4] = [
    ("os-1", FlushPolicy::Os, 1),
    ("os-2", FlushPolicy::Os, 2),
    ("ack-1", FlushPolicy::Ack, 1),
    ("ack-2", FlushPolicy::Ack, 2),
];

async fn stop(server: &mut Server) {
    server.terminate();
    assert!(server.ended_within(PATIENCE).await.expect("a status").is_some_and(|status| status.success()));
}

/// `damage` gets the directory of node 1, and a copy of it that has the first 100 records.
async fn nothing_is_served_before_the_others_are_back(damage: impl FnOnce(&Path, &Path)) {
    let (mut cluster, client) = started(1, 3).await;
    let mut topics = Vec::new();
    for (name, flush, min_in_sync) in TOPICS {
        let config = TopicConfig {
            partitions: 1,
            replicas: 3,
            min_in_sync,
            flush: flush.into(),
            ..TopicConfig::default()
        };
        client.admin().create_topic(name, config).await.expect("created");
        let topic = Recorded::of(&client, name).await;
        topic.produce(0, 100).await;
        topics.push(topic);
    }
    let (folder, backup) = (cluster.data(1).to_owned(), cluster.data(1).with_extension("backup"));
    cluster.spu(1).pause();
    copy(&folder, &backup);
    cluster.spu(1).go_on();
    for topic in &topics {
        topic.produce(100, 1000).await;
    }
    let partitions = |image: &MetadataImage| {
        TOPICS.map(|(name, ..)| image.topic_by_name(name).expect("there").partitions[0].clone())
    };
    assert!(
        client.wait_metadata(PATIENCE, |image| partitions(image).iter().all(|p| p.in_sync.len() == 3)).await
    );
    for spu in [3, 2] {
        stop(cluster.spu(spu)).await;
        assert!(
            client
                .wait_metadata(PATIENCE, |image| image.spus[&SpuId(spu)].state() == SpuState::Offline)
                .await
        );
    }
    let run = client.metadata().spus[&SpuId(1)].incarnation;
    stop(cluster.spu(1)).await;
    cluster.controller(1).kill();

    damage(&folder, &backup);
    cluster.controller(1).start().expect("starts");
    cluster.spu(1).start().expect("starts");
    assert!(client.wait_metadata(PATIENCE, |image| image.spus[&SpuId(1)].incarnation > run).await);
    assert_eq!(partitions(&client.metadata()).map(|p| p.leader), [0; 4], "{}", cluster.logs());
    health(&cluster, 11, &["PARTITION_NO_LEADER", "os-1/0"]).await;

    for spu in [3, 2] {
        cluster.spu(spu).start().expect("starts");
    }
    assert!(
        client.wait_metadata(PATIENCE, |image| partitions(image).iter().all(|p| p.in_sync.len() == 3)).await
    );
    for topic in topics {
        topic.produce(1100, 10).await;
        assert_eq!(topic.consume().await, (0..1110).collect::<Vec<u32>>());
        topic.judge().await;
    }
}

#[tokio::test]
async fn a_restarted_controller_knows_an_old_directory() {
    nothing_is_served_before_the_others_are_back(|folder, backup| {
        std::fs::remove_dir_all(folder).expect("removed");
        copy(backup, folder);
    })
    .await;
}

#[tokio::test]
async fn a_node_without_its_logs_waits_for_the_others() {
    nothing_is_served_before_the_others_are_back(|folder, _| {
        for log in std::fs::read_dir(folder.join("partitions")).expect("a folder") {
            std::fs::remove_dir_all(log.expect("an entry").path()).expect("removed");
        }
    })
    .await;
}
