//! Storage nodes that start with an empty directory in place of a volume. Either the disk is not mounted, or
//! it is lost.

use std::path::Path;

use anyhow::ensure;
use plimsoll_client::Client;
use plimsoll_host::process::{self, Server};
use plimsoll_tests::{LocalCluster, eventually};
use serde_json::Value;

use super::recorded::Recorded;
use super::{PATIENCE, create, json, limit, replicas, started};

/// Moves a directory. For the node, this looks like `umount` and `mount`.
#[expect(clippy::disallowed_methods, reason = "what the host does to a data directory")]
fn mv(from: &Path, to: &Path) {
    std::fs::rename(from, to).expect("moved");
}

/// Waits until every partition has three in-sync copies. With `away`, waits until no in-sync set contains
/// this node.
async fn settled(cluster: &LocalCluster, client: &Client, away: Option<u32>) {
    let settled = client.wait_metadata(PATIENCE, |image| {
        let mut all = image.topic_by_name("t").expect("there").partitions.iter();
        all.all(|partition| match away {
            None => partition.in_sync.len() == 3,
            Some(spu) => !partition.in_sync.contains(&spu) && partition.leader != 0,
        })
    });
    assert!(settled.await, "{away:?}: {:?}\n{}", client.metadata().topics, cluster.logs());
}

async fn missing(cluster: &LocalCluster, spu: u32) {
    let told = eventually(limit(), "the missing volume is told", || async {
        let ended = cluster.command(&["cluster", "health"]).await?;
        let next = format!("plimsoll disk replace --spu {spu} --dry-run");
        ensure!(ended.stdout.contains("is not mounted") && ended.stdout.contains(&next), "{}", ended.stdout);
        Ok(())
    });
    told.await.unwrap_or_else(|error| panic!("{error:#}\n{}", cluster.logs()));
}

fn entries(folder: &Path) -> usize {
    std::fs::read_dir(folder).expect("a folder").count()
}

#[tokio::test]
async fn an_empty_directory_takes_nothing_until_the_disk_is_back_or_said_to_be_new() {
    let (mut cluster, client) = started(1, 3).await;
    create(&client, "t", 3, 3).await;
    let t = Recorded::of(&client, "t").await;
    t.produce(0, 500).await;
    let lost = replicas(&client, "t", 0)[0];
    let folder = cluster.data(lost).to_owned();
    let aside = folder.with_extension("aside");

    // The disk is not mounted.
    cluster.spu(lost).kill();
    mv(&folder, &aside);
    std::fs::create_dir(&folder).expect("made");
    cluster.spu(lost).start().expect("starts");
    let process = cluster.spu(lost).pid();
    missing(&cluster, lost).await;
    settled(&cluster, &client, Some(lost)).await;
    t.produce(500, 500).await;
    create(&client, "u", 3, 2).await;
    assert!((0..3).all(|index| !replicas(&client, "u", index).contains(&lost)), "it takes no new replicas");
    assert_eq!(entries(&folder), 0, "nothing was stored there");

    // The disk is mounted again. The node must recover without any other action.
    std::fs::remove_dir(&folder).expect("it is empty");
    mv(&aside, &folder);
    settled(&cluster, &client, None).await;
    assert_eq!(cluster.spu(lost).pid(), process);
    cluster.check_alive().expect("the node was not started by anybody");
    assert_eq!(t.consume().await, (0..1000).collect::<Vec<u32>>());

    // The disk is lost for good.
    cluster.spu(lost).kill();
    std::fs::remove_dir_all(&folder).expect("removed");
    std::fs::create_dir(&folder).expect("made");
    cluster.spu(lost).start().expect("starts");
    missing(&cluster, lost).await;
    settled(&cluster, &client, Some(lost)).await;
    let id = lost.to_string();
    let planned = json(&cluster, &["disk", "replace", "--spu", &id, "--dry-run"]).await;
    let image = client.metadata();
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let held = partitions.filter(|partition| partition.replicas.iter().any(|at| at.spu_id == lost)).count();
    assert_eq!((&planned["replicas"], &planned["given_up"]), (&held.into(), &Value::Array(Vec::new())));
    assert!(planned["undo"].is_null(), "{planned}");
    assert_eq!(entries(&folder), 0, "a dry run changes nothing");
    json(&cluster, &["disk", "replace", "--spu", &id]).await;
    settled(&cluster, &client, None).await;
    t.produce(1000, 100).await;
    assert_eq!(t.consume().await, (0..1100).collect::<Vec<u32>>());
    t.judge().await;
    let again = cluster.command(&["disk", "replace", "--spu", &id]).await.expect("it runs");
    assert_eq!(again.code, Some(4), "nothing is missing any more: {}", again.stderr);
}

#[tokio::test]
async fn a_node_serves_its_other_volume_and_a_missing_one_stays_known() {
    let (cluster, client) = started(1, 1).await;
    let [first, second] = ["first", "second"].map(|name| cluster.scratch().folder(name).expect("a folder"));
    let listen = process::free_address().expect("a free port");
    let mut arguments: Vec<String> =
        ["spu", "run", "--id", "2", "--byte-limit", "256MiB", "--listen", &listen]
            .map(str::to_owned)
            .to_vec();
    for folder in [&first, &second] {
        arguments.extend(["--data-dir".to_owned(), folder.display().to_string()]);
    }
    arguments.extend(cluster.members());
    let log = cluster.scratch().root().join("logs").join("spu-of-two.log");
    let mut node = Server::new("spu-of-two", &process::find_binary().expect("built"), arguments, log.clone());
    node.start().expect("starts");
    // Waits until both volumes have these committed states.
    let states = async |wanted: [&str; 2]| {
        let seen = eventually(limit(), "both volumes are in their states", || async {
            let disks = json(&cluster, &["disk"]).await;
            let state = |folder: &Path| {
                let volumes = disks["volumes"].as_array().into_iter().flatten();
                let mut there =
                    volumes.filter(|volume| volume["path"] == folder.display().to_string().as_str());
                there.next().map(|volume| volume["volume_state"].clone()).unwrap_or_default()
            };
            let found = [state(&first), state(&second)];
            ensure!(found == wanted, "{found:?}");
            Ok(())
        });
        let told = || std::fs::read_to_string(&log).unwrap_or_default();
        seen.await.unwrap_or_else(|error| panic!("{error:#}\n{}", told()));
    };
    states(["writable", "writable"]).await;
    let aside = second.with_extension("aside");
    node.kill();
    mv(&second, &aside);
    std::fs::create_dir(&second).expect("made");
    // The volume has no replica. So only the reports of its node prevent the cluster from forgetting it.
    for _ in 0..2 {
        node.kill();
        node.start().expect("starts");
        states(["writable", "failed"]).await;
        missing(&cluster, 2).await;
    }
    let online = client.wait_metadata(PATIENCE, |image| {
        image.spus.values().all(|spu| spu.state() == plimsoll_proto::v1::SpuState::Online)
    });
    assert!(online.await);
    create(&client, "t", 4, 2).await;
    let t = Recorded::of(&client, "t").await;
    t.produce(0, 100).await;
    assert_eq!(entries(&second), 0, "nothing was stored there");
    std::fs::remove_dir(&second).expect("it is empty");
    mv(&aside, &second);
    states(["writable", "writable"]).await;
    assert_eq!(t.consume().await, (0..100).collect::<Vec<u32>>());
    t.judge().await;
}
