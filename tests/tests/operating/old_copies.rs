//! A whole cluster stops. One node gets an old copy of its directory or loses its logs, and starts first.

use std::path::Path;

use anyhow::ensure;
use plimsoll_client::{Client, Producer, Record, TopicConfig};
use plimsoll_host::process::Server;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{FlushPolicy, SpuState};
use plimsoll_tests::{LocalCluster, eventually, run_to_end};

use super::controllers::copy;
use super::damaged_disks::health;
use super::recorded::Recorded;
use super::{PATIENCE, limit, started};

const TOPICS: [(&str, FlushPolicy, u32); 4] = [
    ("os-1", FlushPolicy::Os, 1),
    ("os-2", FlushPolicy::Os, 2),
    ("ack-1", FlushPolicy::Ack, 1),
    ("ack-2", FlushPolicy::Ack, 2),
];

pub(super) async fn stop(server: &mut Server) {
    server.terminate();
    assert!(server.ended_within(PATIENCE).await.expect("a status").is_some_and(|status| status.success()));
}

/// Waits until each node has a replica of each partition. The controllers add the topic of consumer groups some time after the
/// first topic, and they would notice that a copy of a directory lacks it.
async fn all_replicas_exist(client: &Client) {
    assert!(client.wait_metadata(PATIENCE, |image| image.topic_by_name(OFFSETS_TOPIC).is_some()).await);
    let image = client.metadata();
    let exist = eventually(limit(), "all replicas exist", || async {
        for topic in image.topics.values() {
            for (index, _) in (0..).zip(&topic.partitions) {
                // A dry run asks the nodes. The status of the cluster counts replicas that are only assigned, too.
                let asked = client.admin().elect_leader(&topic.name, index, None, false, true).await?;
                let held = asked.candidates.iter().filter(|replica| replica.answered).count();
                ensure!(held == 3, "{held} nodes have {}/{index}", topic.name);
            }
        }
        Ok(())
    });
    exist.await.expect("the nodes create them");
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
    all_replicas_exist(&client).await;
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

/// Produces one record.
async fn offset_of(producer: &Producer, value: &str) -> u64 {
    let delivery = producer.send(Record::new(value.to_owned())).await.expect("accepted");
    delivery.await.expect("acknowledged").offset.expect("acks=all tells the offset").get()
}

mod long {
    use super::*;

    /// The controller is stopped while the last records are written, so no report counts them. The followers lose their
    /// latest high watermarks, as if they were killed before their next answer.
    #[tokio::test]
    async fn records_that_an_old_copy_has_overwritten_are_set_aside_and_told() {
        let (mut cluster, client) = started(1, 3).await;
        let config = TopicConfig { partitions: 1, replicas: 3, min_in_sync: 1, ..TopicConfig::default() };
        client.admin().create_topic("orders", config).await.expect("created");
        let partition =
            |image: &MetadataImage| image.topic_by_name("orders").expect("there").partitions[0].clone();
        let producer = client.producer("orders").build().await.expect("a producer");
        assert_eq!(offset_of(&producer, "first").await, 0);
        all_replicas_exist(&client).await;
        assert!(client.wait_metadata(PATIENCE, |image| partition(image).in_sync.len() == 3).await);
        let leader = partition(&client.metadata()).leader;
        let followers: Vec<u32> = (1..=3).filter(|spu| *spu != leader).collect();
        let backup = |cluster: &LocalCluster, spu| cluster.data(spu).with_extension("backup");
        cluster.controller(1).kill();
        for spu in 1..=3 {
            cluster.spu(spu).pause();
            copy(cluster.data(spu), &backup(&cluster, spu));
            cluster.spu(spu).go_on();
        }
        assert_eq!(offset_of(&producer, "precious").await, 1);
        (1..=3).for_each(|spu| cluster.spu(spu).kill());
        producer.close().await;
        for spu in 1..=3 {
            let (folder, backup) = (cluster.data(spu).to_owned(), backup(&cluster, spu));
            // A follower keeps only its segments.
            for log in
                std::fs::read_dir(folder.join("partitions")).expect("a folder").filter(|_| spu != leader)
            {
                for file in std::fs::read_dir(log.expect("an entry").path()).expect("a folder") {
                    let file = file.expect("an entry").path();
                    if file.extension().is_some() {
                        std::fs::copy(&file, backup.join(file.strip_prefix(&folder).expect("within")))
                            .expect("copied");
                    }
                }
            }
            std::fs::remove_dir_all(&folder).expect("removed");
            copy(&backup, &folder);
        }

        cluster.controller(1).start().expect("starts");
        cluster.spu(leader).start().expect("starts");
        let is_alone = client.wait_metadata(PATIENCE, |image| partition(image).in_sync == [leader]).await;
        assert!(is_alone, "{}", cluster.logs());
        let producer = client.producer("orders").build().await.expect("a producer");
        assert_eq!(offset_of(&producer, "another history").await, 1);
        followers.iter().for_each(|spu| cluster.spu(*spu).start().expect("starts"));
        assert!(client.wait_metadata(PATIENCE, |image| partition(image).in_sync.len() == 3).await);

        for spu in followers {
            health(&cluster, 10, &["RECORDS_SET_ASIDE", &format!("orders/0 on spu {spu}"), "offsets 1 to 2"])
                .await;
            let mut kept = std::fs::read_dir(cluster.data(spu).join("set-aside")).expect("a folder");
            let kept = kept.next().expect("a directory").expect("an entry").path();
            let dump = run_to_end(&["log", "dump", kept.to_str().expect("text"), "--records"], "")
                .await
                .expect("it runs");
            assert!(dump.code == Some(0) && dump.stdout.contains("value \"precious\""), "{dump:?}");
            std::fs::remove_dir_all(kept).expect("removed");
        }
        health(&cluster, 0, &[]).await;
    }
}
