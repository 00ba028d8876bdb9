//! Moves that begin by themselves, moves within a node, and the commands that steer them.

use anyhow::ensure;
use plimsoll_client::Client;
use plimsoll_proto::ids::SpuId;
use plimsoll_tests::{Layout, LocalCluster, Scratch, eventually};
use serde_json::json;

use super::recorded::Recorded;
use super::{PATIENCE, create, json, limit, refused, replicas, walk};

/// The directory that holds the only replica of `t/0`, unless it moves.
fn directory(client: &Client) -> Option<String> {
    let image = client.metadata();
    let partition = image.topic_by_name("t")?.partitions.first().filter(|it| it.reassignment.is_none())?;
    let volumes = &image.spus[&SpuId(1)].volumes;
    volumes.iter().find(|it| it.volume_id == partition.replicas[0].volume_id).map(|it| it.path.clone())
}

async fn arrives(cluster: &LocalCluster, client: &Client, to: &str, from: &str) {
    let arrived = eventually(limit(), "the replica moves, and its old files go", || async {
        ensure!(directory(client).as_deref() == Some(to), "it is in {:?}", directory(client));
        let mut left = walk(from.as_ref());
        left.retain(|path| path.extension().is_some_and(|it| it == "log"));
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    });
    arrived.await.unwrap_or_else(|error| panic!("{error:#}\n{}", cluster.logs()));
}

#[tokio::test]
async fn a_replica_changes_its_volume_while_it_is_in_use() {
    let scratch = Scratch::new().expect("a folder");
    let second = scratch.folder("second").expect("a folder").display().to_string();
    let layout = Layout { controllers: 1, spus: 1, disk_bytes: None };
    let mut cluster =
        LocalCluster::start_in(scratch, layout, &[], &["--data-dir", &second]).expect("a cluster starts");
    let client = cluster.online().await.expect("online");
    create(&client, "t", 1, 1).await;
    let t = Recorded::of(&client, "t").await;
    t.produce(0, 500).await;
    let from = directory(&client).expect("it is placed");
    let to = if from == second { cluster.data(1).display().to_string() } else { second };

    let relocate = ["partition", "relocate", "t/0", "--spu", "1", "--volume"];
    let unknown = cluster.command(&[&relocate[..], &["/nowhere"]].concat()).await.expect("it runs");
    refused(&unknown, 4, &from);
    json(&cluster, &[&relocate[..], &[&to, "--dry-run"]].concat()).await;
    assert_eq!(directory(&client).as_ref(), Some(&from), "a dry run changes nothing");
    let moved = json(&cluster, &[&relocate[..], &[&to]].concat()).await;
    t.produce(500, 500).await;
    arrives(&cluster, &client, &to, &from).await;

    let is_by_hand = async || {
        json(&cluster, &["partition", "list", "t"]).await["partitions"][0]["placed_by_hand"].as_bool()
    };
    assert_eq!(is_by_hand().await, Some(true));
    json(&cluster, &["partition", "release", "t/0"]).await;
    assert_eq!(is_by_hand().await, Some(false));

    // The node is killed during the way back, or soon after it.
    let undo: Vec<&str> = moved["undo"].as_str().expect("a command").split(' ').skip(1).collect();
    json(&cluster, &undo).await;
    cluster.spu(1).kill();
    cluster.spu(1).start().expect("it starts");
    arrives(&cluster, &client, &from, &to).await;
    t.produce(1000, 100).await;
    assert_eq!(t.consume().await, (0..1100).collect::<Vec<u32>>());
    t.judge().await;
}

#[tokio::test]
async fn the_copies_of_a_dead_node_are_rebuilt_unless_moves_are_paused() {
    let layout = Layout { controllers: 1, spus: 4, disk_bytes: None };
    let mut cluster =
        LocalCluster::start_with(layout, &["--rebuild-after", "1s"], &[]).expect("a cluster starts");
    let client = cluster.online().await.expect("online");
    create(&client, "t", 1, 3).await;
    let t = Recorded::of(&client, "t").await;
    t.produce(0, 500).await;
    json(&cluster, &["partition", "pause-moves"]).await;
    let before = replicas(&client, "t", 0);
    cluster.spu(before[2]).kill();

    let planned = eventually(limit(), "the rebuild is planned", || async {
        let plan = json(&cluster, &["partition", "moves"]).await;
        ensure!(plan["moves"][0]["cause"] == "rebuild", "{plan}");
        Ok(plan)
    });
    let plan = planned.await.expect("an operator sees what would move");
    assert_eq!(plan["paused"], json!(true));
    assert_eq!(replicas(&client, "t", 0), before);
    let health = cluster.command(&["cluster", "health"]).await.expect("it runs").stdout;
    assert!(health.contains("MOVES_PAUSED") && health.contains("partition resume-moves"), "{health}");

    json(&cluster, &["partition", "resume-moves"]).await;
    let whole = client.wait_metadata(PATIENCE, |image| {
        let partition = &image.topic_by_name("t").expect("there").partitions[0];
        partition.in_sync.len() == 3 && partition.replicas.iter().all(|replica| replica.spu_id != before[2])
    });
    assert!(whole.await, "{}", cluster.logs());
    assert_eq!(t.consume().await, (0..500).collect::<Vec<u32>>());
    t.judge().await;
}
