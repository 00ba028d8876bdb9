//! Disks that lose files and change bytes while their nodes run. The damage must be found, reported and
//! repaired.

use std::path::PathBuf;

use anyhow::ensure;
use plimsoll_chaos::nemesis::damage::{Damage, Segment};
use plimsoll_client::{Client, TopicConfig};
use plimsoll_proto::ids::PartitionId;
use plimsoll_tests::{LocalCluster, eventually};
use serde_json::Value;

use super::recorded::Recorded;
use super::{json, limit, replicas, started};

/// Returns the directory of a node's copy of the topic.
fn copy(cluster: &LocalCluster, client: &Client, spu: u32) -> PathBuf {
    let topic_id = client.topic_id("t").expect("the topic is there");
    let id = PartitionId { topic_id, index: 0 };
    cluster.data(spu).join("partitions").join(id.to_string())
}

/// Waits until `cluster health` ends with this exit code and prints each of the words.
pub(super) async fn health(cluster: &LocalCluster, code: i32, words: &[&str]) {
    let told = eventually(limit(), "the health of the cluster", || async {
        let ended = cluster.command(&["cluster", "health", "-o", "wide"]).await?;
        let all = words.iter().all(|word| ended.stdout.contains(word));
        ensure!(ended.code == Some(code) && all, "{words:?} with {code}: {ended:?}");
        Ok(())
    });
    told.await.unwrap_or_else(|error| panic!("{error:#}\n{}", cluster.logs()));
}

/// Scrubs all volumes. Returns the findings with their nodes.
async fn scrub(cluster: &LocalCluster) -> Vec<(u64, Value)> {
    let ended = cluster.command(&["disk", "scrub", "-o", "json"]).await.expect("it runs");
    let told: Value = serde_json::from_str(&ended.stdout).expect("JSON");
    let volumes = told["volumes"].as_array().expect("volumes");
    let found = volumes.iter().flat_map(|volume| {
        let spu = volume["spu"].as_u64().expect("a node");
        volume["found"].as_array().into_iter().flatten().map(move |finding| (spu, finding.clone()))
    });
    let found: Vec<_> = found.collect();
    assert_eq!(ended.code, Some(i32::from(!found.is_empty())), "{}{told:#}", ended.stderr);
    found
}

#[tokio::test]
async fn a_bad_disk_is_found_by_a_scrub_named_by_health_and_healed() {
    let (mut cluster, client) = started(1, 3).await;
    let config = TopicConfig {
        partitions: 1,
        replicas: 3,
        min_in_sync: 1,
        segment_bytes: 64 << 10,
        batch_bytes_max: 16 << 10,
        ..TopicConfig::default()
    };
    client.admin().create_topic("t", config).await.expect("created");
    let t = Recorded::of(&client, "t").await;
    t.produce_of(0, 500, 1000).await;
    health(&cluster, 0, &["OK"]).await;
    assert_eq!(scrub(&cluster).await, []);

    // Damages the copies of the followers, because no client reads them. Only the scrub can find the damage.
    let leader = client.metadata().topic_by_name("t").expect("there").partitions[0].leader;
    let all = replicas(&client, "t", 0);
    let followers: Vec<u32> = all.into_iter().filter(|spu| *spu != leader).collect();
    Damage::Garbled(Segment::Middle)
        .strike(&copy(&cluster, &client, followers[0]))
        .expect("bytes are flipped");
    Damage::Lost(Segment::First).strike(&copy(&cluster, &client, followers[1])).expect("a file is removed");
    let found = scrub(&cluster).await;
    let found: Vec<_> = found
        .iter()
        .map(|(spu, found)| (*spu, found["topic"].as_str(), found["gone"].as_bool(), found["state"].as_str()))
        .collect();
    let mut expected = [(followers[0], false), (followers[1], true)]
        .map(|(spu, gone)| (u64::from(spu), Some("t"), Some(gone), Some("mended")));
    expected.sort_unstable();
    assert_eq!(found, expected);
    health(&cluster, 0, &["OK"]).await;
    // Checks that all copies have the same records again.
    t.judge().await;
    let counted = eventually(limit(), "what was mended is counted", || async {
        let metrics = json(&cluster, &["cluster", "metrics"]).await;
        let mended = metrics["volumes"].as_array().into_iter().flatten();
        let mended = mended.filter(|volume| volume["mended_bytes_total"].as_u64() > Some(0)).count();
        ensure!(mended == 2, "{metrics:#}");
        Ok(())
    });
    counted.await.expect("in time");

    // This damage can't be repaired while the other nodes are down.
    let alone = followers[0];
    let others = [leader, followers[1]];
    others.iter().for_each(|spu| cluster.spu(*spu).kill());
    Damage::Lost(Segment::Middle).strike(&copy(&cluster, &client, alone)).expect("a file is removed");
    json(&cluster, &["disk", "scrub", "--spu", &alone.to_string(), "--no-wait"]).await;
    let damaged = format!("t/0 on spu {alone}: t/0 lacks ");
    health(&cluster, 11, &["REPLICA_DAMAGED", &damaged, "does not answer"]).await;
    for spu in others {
        cluster.spu(spu).start().expect("starts");
    }
    health(&cluster, 0, &["OK"]).await;
    assert_eq!(scrub(&cluster).await, []);
    assert_eq!(t.consume().await, (0..500).collect::<Vec<u32>>());
    t.judge().await;
}
