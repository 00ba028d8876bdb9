//! A full disk or a dead node never costs a topic its copies.

use std::collections::BTreeMap;

use plimsoll_client::{AckMeaning, Offset, PartitionId, SpuState, VolumeState};
use plimsoll_host::Host;
use plimsoll_proto::group::OFFSETS_TOPIC;

use super::*;

/// Runs a command that must succeed, and returns its notes.
async fn notes(cluster: &LocalCluster, line: &str) -> String {
    let ended = cluster.command(&line.split(' ').collect::<Vec<_>>()).await.expect("it runs");
    assert_eq!(ended.code, Some(0), "{line}: {}{}", ended.stderr, cluster.logs());
    ended.stderr
}

async fn fill(cluster: &LocalCluster, client: &Client, spu: u32) {
    notes(cluster, &format!("disk drill --spu {spu} --ttl 10min")).await;
    let is_full = client.wait_metadata(PATIENCE, |image| {
        image.spus[&SpuId(spu)].volumes.iter().all(|volume| volume.state() == VolumeState::WriteOffline)
    });
    assert!(is_full.await, "{}", cluster.logs());
}

async fn kill(cluster: &mut LocalCluster, client: &Client, spu: u32) {
    cluster.spu(spu).kill();
    assert!(
        client.wait_metadata(PATIENCE, |image| image.spus[&SpuId(spu)].state() == SpuState::Offline).await
    );
}

/// Waits until the topic and each of its partitions have this many replicas, and these are in sync.
async fn has(client: &Client, name: &str, replicas: u32, in_sync: &[u32]) {
    let has = client.wait_metadata(PATIENCE, |image| {
        image.topic_by_name(name).is_some_and(|topic| {
            topic.config.is_some_and(|config| config.replicas == replicas)
                && topic
                    .partitions
                    .iter()
                    .all(|p| u32::try_from(p.replicas.len()) == Ok(replicas) && p.in_sync == in_sync)
        })
    });
    assert!(has.await, "{:?}", client.metadata().topic_by_name(name));
}

/// Commits an offset for partition 0 of the topic `t`, and returns it.
async fn commit(client: &Client, offset: u64) -> BTreeMap<PartitionId, Offset> {
    let partition = PartitionId { topic_id: client.topic_id("t").expect("it exists"), index: 0 };
    let offsets = BTreeMap::from([(partition, Offset::new(offset).expect("small"))]);
    client.group("g").reset(offsets.clone()).await.expect("committed");
    offsets
}

async fn health(cluster: &LocalCluster) -> String {
    cluster.command(&["cluster", "health", "-o", "json"]).await.expect("it runs").stdout
}

#[tokio::test]
async fn replicas_wait_for_a_full_disk_and_a_dead_node_and_join_by_themselves() {
    let (mut cluster, client) = started(1, 3).await;
    fill(&cluster, &client, 2).await;
    kill(&mut cluster, &client, 3).await;

    let said = notes(&cluster, "topic create t --partitions 2").await;
    assert!(said.contains("spu 2, 3 wait") && said.contains("acks=all are refused"), "{said}");
    assert!(notes(&cluster, "topic add-partitions t --to 3").await.contains("spu 2, 3 wait"));
    client.admin().create_topic("default", TopicConfig::default()).await.expect("created");
    create(&client, "three", 1, 3).await;
    for name in ["t", "default", "three"] {
        has(&client, name, 3, &[1]).await;
    }
    // The internal topic needs only its small area, which still fits on the full disk.
    has(&client, OFFSETS_TOPIC, 3, &[1, 2]).await;
    commit(&client, 0).await;

    notes(&cluster, "disk drill --spu 2 --end").await;
    has(&client, "t", 3, &[1, 2]).await;
    let t = Recorded::of(&client, "t").await;
    t.produce(0, 100).await;
    let committed = commit(&client, 7).await;

    cluster.spu(3).start().expect("it starts");
    for name in ["t", "default", "three", OFFSETS_TOPIC] {
        has(&client, name, 3, &[1, 2, 3]).await;
    }
    t.judge().await;
    kill(&mut cluster, &client, 1).await;
    assert_eq!(t.consume().await, (0..100).collect::<Vec<u32>>());
    assert_eq!(client.group("g").committed().await.expect("read"), committed);
}

#[tokio::test]
async fn a_topic_whose_number_nobody_gave_grows_to_three_replicas_when_they_have_room() {
    let (cluster, client) = started(1, 3).await;
    notes(&cluster, "spu cordon 2").await;
    notes(&cluster, "spu cordon 3").await;
    notes(&cluster, "topic create chosen --replicas 1").await;
    notes(&cluster, "topic create t --partitions 2").await;
    has(&client, "t", 1, &[1]).await;
    let t = Recorded::of(&client, "t").await;
    t.produce(0, 100).await;
    let committed = commit(&client, 7).await;

    notes(&cluster, "spu online 2").await;
    has(&client, "t", 2, &[1, 2]).await;
    notes(&cluster, "spu online 3").await;
    has(&client, "t", 3, &[1, 2, 3]).await;
    has(&client, OFFSETS_TOPIC, 3, &[1, 2, 3]).await;
    let needs_two = client.wait_metadata(PATIENCE, |image| {
        image.topic_by_name("t").and_then(|topic| topic.config).is_some_and(|config| config.min_in_sync == 2)
    });
    assert!(needs_two.await);
    has(&client, "chosen", 1, &[1]).await;
    t.judge().await;
    assert_eq!(client.group("g").committed().await.expect("read"), committed);
}

#[tokio::test]
async fn a_single_replica_syncs_unless_somebody_chose_os() {
    let (cluster, client) = started(1, 1).await;
    let has_policy = async |name: &str, policy: &str| {
        let described = json(&cluster, &["topic", "describe", name]).await;
        assert_eq!(described["topic"]["flush"], policy, "{described}");
        let producer = client.producer(name).build().await.expect("built");
        let delivered = producer.send(Record::new("x")).await.expect("accepted").await.expect("acknowledged");
        let meaning = if policy == "os" { AckMeaning::Replicated(1) } else { AckMeaning::Synced(1) };
        assert_eq!(delivered.meaning, meaning, "{name}");
    };
    for (command, name, policy) in [
        ("topic create t", "t", "auto"),
        ("topic alter t --flush os", "t", "os"),
        ("topic alter t --retention 1d", "t", "os"),
        ("topic alter t --flush auto", "t", "auto"),
        ("topic create chosen --flush os", "chosen", "os"),
        ("topic defaults set --flush os", "t", "auto"),
        ("topic create inherited", "inherited", "os"),
        ("topic alter inherited --flush auto", "inherited", "auto"),
        ("topic create own --flush auto", "own", "auto"),
        ("topic defaults set --flush auto", "chosen", "os"),
        ("topic create later", "later", "auto"),
    ] {
        notes(&cluster, command).await;
        has_policy(name, policy).await;
    }
}

#[tokio::test]
async fn a_new_topic_refuses_a_time_that_is_more_than_an_hour_ahead() {
    let (cluster, client) = started(1, 1).await;
    notes(&cluster, "topic create t").await;
    notes(&cluster, "topic create any --timestamp-after-max forever").await;
    let now_ms = Host::real().clock.wall_ms().cast_signed();
    for (name, ahead_minutes, is_taken) in [("t", 50, true), ("t", 70, false), ("any", 70, true)] {
        let producer = client.producer(name).build().await.expect("built");
        let record = Record::new("x").timestamp_ms(now_ms + ahead_minutes * 60_000);
        let answer = producer.send(record).await.expect("accepted").await;
        assert_eq!(answer.is_ok(), is_taken, "{name}, {ahead_minutes}: {answer:?}");
    }
}

#[tokio::test]
async fn a_cluster_gets_its_missing_copies_with_one_command() {
    let layout = Layout { controllers: 1, spus: 3, disk_bytes: None };
    let mut cluster = LocalCluster::start_with(layout, &[], &[]).expect("it starts");
    let client = cluster.online().await.expect("online");
    fill(&cluster, &client, 2).await;
    fill(&cluster, &client, 3).await;
    notes(&cluster, "topic create t --partitions 2 --replicas 1").await;
    let t = Recorded::of(&client, "t").await;
    t.produce(0, 100).await;
    let committed = commit(&client, 7).await;
    // Its small areas still fit on the full disks.
    has(&client, OFFSETS_TOPIC, 3, &[1, 2, 3]).await;
    let found = health(&cluster).await;
    assert!(found.contains("TOPIC_FEW_COPIES"), "{found}");

    notes(&cluster, "disk drill --spu 2 --end").await;
    let planned = json(&cluster, &["topic", "add-replicas", "t", "--dry-run"]).await;
    assert_eq!((planned["topics"][0]["added"].as_u64(), replicas(&client, "t", 0)), (Some(4), vec![1]));
    refused(
        &cluster.command(&["topic", "add-replicas", "t", "--to", "4"]).await.expect("it runs"),
        1,
        "NO_PLACEMENT",
    );
    notes(&cluster, "topic create chosen --replicas 1 --min-in-sync 1").await;
    let said = notes(&cluster, "topic add-replicas --all").await;
    assert!(said.contains("alter chosen --min-in-sync 2") && !said.contains("alter t "), "{said}");
    t.produce(100, 100).await;
    has(&client, "t", 3, &[1, 2]).await;
    assert!(!health(&cluster).await.contains("FEW_COPIES"));

    notes(&cluster, "disk drill --spu 3 --end").await;
    has(&client, "t", 3, &[1, 2, 3]).await;
    has(&client, OFFSETS_TOPIC, 3, &[1, 2, 3]).await;
    let needs_two = client.wait_metadata(PATIENCE, |image| {
        let minimum = |name| Some(image.topic_by_name(name)?.config?.min_in_sync);
        [OFFSETS_TOPIC, "t", "chosen"].map(minimum) == [2, 2, 1].map(Some)
    });
    assert!(needs_two.await);
    t.judge().await;
    kill(&mut cluster, &client, 1).await;
    assert_eq!(t.consume().await, (0..200).collect::<Vec<u32>>());
    assert_eq!(client.group("g").committed().await.expect("read"), committed);
}
