//! The size limit of a whole topic, and the warnings about limits.

#![allow(clippy::unwrap_used, reason = "a test")]

use plimsoll_client::{Client, Record};
use plimsoll_host::Host;
use plimsoll_host::process::{ServerPlan, Servers};
use serde_json::{Value, json};

use crate::process::cluster::Cluster;
use crate::process::{WAIT_MAX, block_on};

const MIB: u64 = 1 << 20;

/// One controller, and storage nodes of 64 MiB.
fn start(name: &str, spus: u32) -> Cluster<Servers> {
    let spu = ServerPlan::with(["--byte-limit", "64MiB", "--retention-check-interval", "1s"]);
    Cluster::of_servers(name, 1, spu.times(spus))
}

impl Cluster<Servers> {
    fn write(&self, partition: u32, bytes: u64) {
        block_on(async {
            let client = Client::builder().controllers([&self.controller]).build().await.unwrap();
            let producer = client.producer("t").build().await.unwrap();
            for _ in 0..bytes / (32 << 10) {
                let record = Record::new(vec![b'.'; 32 << 10]).partition(partition);
                producer.send(record).await.unwrap().await.unwrap();
            }
        });
    }

    /// Waits until the partitions have about these sizes.
    fn until_sizes(&self, wanted: &[u64]) {
        let clock = Host::real().clock;
        let until = clock.now() + WAIT_MAX;
        loop {
            let (described, _) = self.succeeds("topic describe t");
            let partitions = described["topic"]["partitions"].as_array().unwrap();
            let sizes: Vec<u64> =
                partitions.iter().map(|found| found["bytes"].as_u64().unwrap_or(u64::MAX)).collect();
            let pairs = || sizes.iter().zip(wanted);
            assert!(
                pairs().all(|(size, wanted)| *size >= wanted / 10 * 9),
                "too much is gone: {sizes:?}, wanted {wanted:?}"
            );
            if pairs().all(|(size, wanted)| *size <= wanted / 10 * 13) {
                return;
            }
            assert!(clock.now() < until, "{sizes:?}, wanted {wanted:?}");
        }
    }
}

#[test]
fn partitions_on_several_nodes_share_the_limit_of_their_topic() {
    let cluster = start("topic-limit", 3);
    cluster.succeeds("topic create t --partitions 3 --replicas 1 --retention-topic-bytes 6MiB --segment-bytes 256KiB --batch-bytes-max 64KiB");
    cluster.write(0, 12 * MIB);
    cluster.until_sizes(&[6 * MIB, 0, 0]);
    cluster.write(1, 6 * MIB);
    cluster.until_sizes(&[3 * MIB, 3 * MIB, 0]);
    cluster.succeeds("topic add-partitions t --to 5");
    cluster.write(4, 6 * MIB);
    cluster.until_sizes(&[2 * MIB, 2 * MIB, 0, 0, 2 * MIB]);

    let (lowered, _) = cluster.succeeds("retention set t --topic-bytes 3MiB");
    let lost = lowered["loss"]["bytes"].as_u64().unwrap();
    assert!((2 * MIB..5 * MIB).contains(&lost), "{lowered:#}");
    assert!(lowered["undo"].as_str().unwrap().contains("--retention-topic-bytes 6291456"), "{lowered:#}");
    cluster.until_sizes(&[MIB, MIB, 0, 0, MIB]);
    assert!(cluster.run("topic describe t").1.contains("kept 3MiB in all"));
    assert_eq!(cluster.succeeds("retention show t").0["topics"][0]["retention_topic_bytes"], json!(3 * MIB));
}

#[test]
fn limits_that_do_not_fit_and_topics_without_one_are_named() {
    let cluster = start("topic-limit-sums", 1);
    let warns = |line: &str| cluster.succeeds(line).1;
    let doctor = |name: &str| {
        let report: Value = serde_json::from_str(&cluster.run("doctor -o json").1).unwrap();
        let found = report["checks"].as_array().unwrap().iter().find(|check| check["check"] == name);
        found.map(|check| format!("{} {}", check["result"], check["found"])).unwrap_or_default()
    };
    assert_eq!(warns("topic create a --partitions 4 --retention-topic-bytes 40MiB"), "");
    assert!(doctor("size limits").contains("PASS") && doctor("no limit").is_empty());
    assert!(warns("topic create b --partitions 3 --retention-bytes 10MiB").contains("add up to 70MiB"));
    assert!(doctor("size limits").contains("(a 40MiB, b 30MiB)"));
    assert_eq!(warns("topic alter b --retention-bytes 5MiB"), "");
    assert!(warns("topic alter a --retention-topic-bytes 1GiB --dry-run").contains("a 1GiB"));
    assert!(warns("topic add-partitions b --to 8").contains("add up to 80MiB"));
    assert!(warns("topic create c").contains("topic c has no limit"));
    assert!(warns("topic alter a --retention-topic-bytes forever").contains("topic a has no limit"));
    assert!(doctor("no limit").starts_with("\"WARN\" \"topics a, c"));
}
