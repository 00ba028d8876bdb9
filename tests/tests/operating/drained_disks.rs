//! A disk is taken out of a storage node: after a drain, or before it.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use plimsoll_client::{Client, SpuId, SpuState, VolumeId};
use plimsoll_host::process::{self, Server};
use plimsoll_tests::{LocalCluster, eventually};

use super::recorded::Recorded;
use super::{PATIENCE, create, json, limit, refused, started};

const NODE: SpuId = SpuId(2);

/// A second storage node, with two data directories.
struct NodeWithTwoDisks {
    server: Server,
    listen: String,
    kept: PathBuf,
    removed: PathBuf,
}

impl NodeWithTwoDisks {
    async fn start(cluster: &LocalCluster, client: &Client) -> Self {
        let kept = cluster.scratch().folder("kept").expect("a folder");
        let removed = cluster.scratch().folder("removed").expect("a folder");
        let listen = process::free_address().expect("a free port");
        let server = run(cluster, &listen, &[&kept, &removed]);
        let is_online = client.wait_metadata(PATIENCE, |image| {
            image.spus.get(&NODE).is_some_and(|spu| spu.state() == SpuState::Online)
        });
        assert!(is_online.await, "{}", cluster.logs());
        Self { server, listen, kept, removed }
    }

    async fn restart_without_the_disk(&mut self, cluster: &LocalCluster) {
        self.server.terminate();
        self.server.ended_within(PATIENCE).await.expect("it can be asked").expect("it ends");
        self.server = run(cluster, &self.listen, &[&self.kept]);
    }

    fn removed_path(&self) -> &str {
        self.removed.to_str().expect("a plain path")
    }

    /// The arguments of `plimsoll disk drain` for the disk that is removed.
    fn drain<'a>(&'a self, more: &[&'a str]) -> Vec<&'a str> {
        [&["disk", "drain", "--spu", "2", "--volume", self.removed_path()], more].concat()
    }

    /// Creates the topic `t` with records. The disk that is removed holds at least one of its replicas.
    async fn fill(&self, client: &Client) -> Recorded {
        create(client, "t", 4, 2).await;
        let recorded = Recorded::of(client, "t").await;
        recorded.produce(0, 200).await;
        let image = client.metadata();
        let volume = image.spus[&NODE].volumes.iter().find(|volume| volume.path == self.removed_path());
        let volume = VolumeId::from_slice(&volume.expect("it is registered").volume_id).expect("an id");
        assert!(client.admin().drain_volume(NODE, volume, true).await.expect("a plan").replicas > 0);
        recorded
    }
}

fn run(cluster: &LocalCluster, listen: &str, folders: &[&Path]) -> Server {
    let mut arguments =
        ["spu", "run", "--id", "2", "--byte-limit", "256MiB", "--listen", listen].map(str::to_owned).to_vec();
    for folder in folders {
        arguments.extend(["--data-dir".to_owned(), folder.display().to_string()]);
    }
    arguments.extend(cluster.members());
    let log = cluster.scratch().root().join("logs").join("spu-of-two.log");
    let mut server = Server::new("spu-of-two", &process::find_binary().expect("built"), arguments, log);
    server.start().expect("starts");
    server
}

/// Waits until the cluster knows one volume of the node, and neither health nor an alert names the other one.
async fn forgotten(cluster: &LocalCluster, client: &Client) {
    let is_gone = eventually(limit(), "the volume is forgotten", || async {
        let spu = client.metadata().spus[&NODE].clone();
        ensure!(spu.volumes.len() == 1 && spu.state() == SpuState::Online, "{spu:?}");
        let health = cluster.command(&["cluster", "health", "-o", "wide"]).await?.stdout;
        ensure!(!health.contains("VOLUME_"), "{health}");
        let alerts = client.admin().metrics().await?.alerts;
        ensure!(alerts.is_empty(), "{alerts:?}");
        Ok(())
    });
    is_gone.await.unwrap_or_else(|error| panic!("{error:#}\n{}", cluster.logs()));
}

#[tokio::test]
async fn a_drained_disk_stays_empty_and_is_taken_out_without_a_finding() {
    let (cluster, client) = started(1, 1).await;
    let mut node = NodeWithTwoDisks::start(&cluster, &client).await;
    let recorded = node.fill(&client).await;
    let command = async |arguments: Vec<&str>| cluster.command(&arguments).await.expect("it runs");
    refused(&command(vec!["disk", "drain", "--spu", "1"]).await, 1, "plimsoll spu drain");

    let planned = json(&cluster, &node.drain(&["--dry-run"])).await;
    assert_eq!(planned["unplaced_replicas"], 0, "{planned}");
    refused(&command(node.drain(&["--check"])).await, 1, "is not drained");
    let begun = json(&cluster, &node.drain(&[])).await;
    assert!(begun["undo"].as_str().expect("a command").contains("--cancel"), "{begun}");
    json(&cluster, &node.drain(&["--cancel"])).await;
    refused(&command(node.drain(&["--check"])).await, 1, "is not drained");

    json(&cluster, &node.drain(&["--wait=50s"])).await;
    create(&client, "later", 4, 2).await;
    assert_eq!(json(&cluster, &node.drain(&["--check"])).await["drained"], true);
    let disks = command(vec!["disk"]).await.stdout;
    assert!(disks.contains("drained and empty"), "{disks}");

    node.restart_without_the_disk(&cluster).await;
    forgotten(&cluster, &client).await;
    recorded.produce(200, 100).await;
    assert_eq!(recorded.consume().await, (0..300).collect::<Vec<u32>>());
    recorded.judge().await;
}

#[tokio::test]
async fn a_disk_that_was_taken_out_early_is_forgotten_when_its_replicas_have_moved() {
    let (cluster, client) = started(1, 1).await;
    let mut node = NodeWithTwoDisks::start(&cluster, &client).await;
    let recorded = node.fill(&client).await;
    node.restart_without_the_disk(&cluster).await;
    let has_failed = eventually(limit(), "the volume has failed", || async {
        let health = cluster.command(&["cluster", "health", "-o", "wide"]).await?.stdout;
        ensure!(health.contains("VOLUME_FAILED"), "{health}");
        Ok(())
    });
    has_failed.await.expect("its replicas are missed");

    // The drain only saves the wait for the rebuild.
    json(&cluster, &node.drain(&["--wait=50s"])).await;
    forgotten(&cluster, &client).await;
    assert_eq!(recorded.consume().await, (0..200).collect::<Vec<u32>>());
    recorded.judge().await;
}
