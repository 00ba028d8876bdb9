//! Compacted topics: their settings, the commands that read them, and what the commands say about cleaning.

#![allow(clippy::unwrap_used, reason = "a test")]

use plimsoll_client::{Client, Record, TopicConfig};
use serde_json::{Value, json};

use crate::process::block_on;
use crate::process::cluster::Cluster;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command that must succeed. Returns its output.
fn said(cluster: &Cluster, line: &str) -> String {
    let (code, out, err) = cluster.ask(&words(line));
    assert_eq!(code, 0, "{line}: {out}{err}");
    out
}

async fn client(cluster: &Cluster) -> Client {
    Client::builder().controllers([&cluster.controller]).build().await.unwrap()
}

/// Writes `a=1` as a value and `a` as a tombstone.
fn write(cluster: &Cluster, records: &str) {
    block_on(async {
        let producer = client(cluster).await.producer("t").build().await.unwrap();
        for text in words(records) {
            let record = match text.split_once('=') {
                Some((key, value)) => Record::new(value.to_owned()).key(key.to_owned()),
                None => Record::tombstone(text.to_owned()),
            };
            drop(producer.send(record).await.unwrap());
        }
        producer.close().await;
    });
}

fn cleaning(described: &Value) -> &Value {
    &described["topic"]["partitions"][0]["cleaning"]
}

#[test]
fn every_reader_passes_removed_records_up_to_the_end() {
    let cluster = Cluster::start("compaction-readers");
    let describe = words("topic describe t");
    said(&cluster, "topic create t --cleanup-policy compact --min-compaction-lag 1h --delete-retention 0s");
    write(&cluster, "a=1 b=2 a=3 c=4 b=5 c");
    let (code, _, refusal) = cluster.ask(&words("topic alter t --retention 1s"));
    assert!(code == 1 && refusal.contains("compact,delete"), "{refusal}");
    assert!(cleaning(&cluster.json(&describe))["dirty_bytes"].as_u64().unwrap() > 0);
    assert!(said(&cluster, "disk reclaim --spu 1 --target-free 1MiB --dry-run").contains("t/0 is compacted"));

    let undo = said(&cluster, "topic alter t --min-compaction-lag 0s --max-compaction-lag 1ms -o json");
    assert!(undo.contains("--min-compaction-lag 1h --max-compaction-lag forever"), "{undo}");
    let export = format!("topic export t --file {}", cluster.folder.path("t.export"));
    cluster.wait(&describe, |_| said(&cluster, "consume t --from earliest --until-end") == "3\n5\n");
    let described = cluster.wait(&describe, |described| cleaning(described)["waits_for"] == "records");
    assert_eq!(cleaning(&described)["cleaned_to"], 6);
    assert!(said(&cluster, "topic describe t").contains("partition 0: only live keys are left"));
    assert_eq!(said(&cluster, "consume t --from 3 --until-end"), "5\n");
    assert_eq!(said(&cluster, "consume t --from 5 --until-end"), "");
    assert_eq!(said(&cluster, "consume t --group g --from earliest --until-end"), "3\n5\n");
    said(&cluster, &export);
    said(&cluster, "topic create copy");
    said(&cluster, &export.replace("export t", "import copy"));
    assert_eq!(said(&cluster, "consume copy --from earliest --until-end"), "3\n5\n");
}

#[test]
fn a_topic_of_an_earlier_version_waits_until_its_policy_is_set_again() {
    let cluster = Cluster::start("compaction-earlier");
    let config = TopicConfig { needs_keys: true, min_retention_ms: u64::MAX, ..TopicConfig::default() };
    block_on(async { client(&cluster).await.admin().create_topic("t", config).await }).unwrap();
    let policy = || {
        let topic = &cluster.json(&words("topic describe t"))["topic"];
        json!([topic["cleanup_policy"], topic["is_cleaned"]])
    };
    assert_eq!(policy(), json!(["compact", false]));
    assert_eq!(cluster.ask(&words("retention set t --bytes 1MiB")).0, 1);
    let health = cluster.json(&words("cluster health")).to_string();
    assert!(health.contains("plimsoll topic alter t --cleanup-policy compact --dry-run"), "{health}");
    assert!(said(&cluster, "topic alter t --cleanup-policy compact").contains("cleaning starts"));
    assert_eq!(policy(), json!(["compact", true]));
}
