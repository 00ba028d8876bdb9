//! A new cluster comes from the object store alone.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use plimsoll_client::{CleanupPolicy, Client, Record, SpuId, StartAt, TopicConfig};
use plimsoll_host::Clock;
use plimsoll_proto::ids::Offset;
use plimsoll_tests::{Scratch, eventually, skip};

use crate::rig::{PATIENCE, Rig, config, layout, numbers, record};
use crate::store::Store;

pub(crate) fn local(replicas: u32) -> TopicConfig {
    TopicConfig { remote_storage: false, local_retention_ms: 0, ..config(replicas) }
}

pub(crate) async fn backed_up(store: &Store, config: TopicConfig) -> Result<Rig> {
    let rig = Rig::start(store, config.replicas, config).await?;
    rig.says(&["cluster", "object-store", "--backup-interval", "5s"], "off -> 5s").await?;
    Ok(rig)
}

/// Waits until the back-up has everything up to now.
pub(crate) async fn is_complete(rig: &Rig) -> Result<()> {
    // Cluster time may differ a little from this clock.
    let now_ms = Clock::real().wall_ms() + 200;
    let complete_ms = |rig: &Rig| Some(rig.client.metadata().object_store.as_ref()?.backup?.complete_ms);
    rig.until("the back-up", |rig| complete_ms(rig) > Some(now_ms)).await
}

/// Starts new servers, and recovers. Also returns the time up to which the command has promised everything.
async fn recovered(store: &Store, spus: u32, takes_over: bool) -> Result<(Rig, u64)> {
    let flag = if takes_over { "--kafka-listen=127.0.0.1:0" } else { "--object-store-read-only" };
    let mut cluster =
        Rig::cluster(Scratch::new()?, layout(spus), &[store.flags(), vec![flag.to_owned()]].concat())?;
    cluster.online().await?;
    let command = |takes_over| {
        &["cluster", "recover", "-o", "json", "--take-over", "--lost-nodes=all"]
            [..4 + 2 * usize::from(takes_over)]
    };
    let wrong = cluster.command(command(!takes_over)).await?;
    ensure!(wrong.stderr.contains("object_store_read_only"), "{}", wrong.stderr);
    // The newest entry of the controllers then changes nothing that nodes see.
    ensure!(cluster.command(&["maintenance", "add", "--all", "--for=1s"]).await?.code == Some(0));
    // Clients of a take-over meet the downloads. A rehearsal waits for them.
    let words = [command(takes_over), if takes_over { &[] } else { &["--wait"] }].concat();
    let ended = cluster.command(&words).await.with_context(|| cluster.logs())?;
    ensure!(ended.stderr.contains("it has everything that is older than"), "{}", ended.stderr);
    let told: serde_json::Value = serde_json::from_str(&ended.stdout).context(ended.stderr.clone())?;
    let rig = Rig::of(cluster, None).await?;
    if !takes_over {
        ensure_all_serve(&rig.client).await?;
    }
    Ok((rig, told["complete_ms"].as_u64().context(ended.stderr)?))
}

/// Asks each leader once.
async fn ensure_all_serve(client: &Client) -> Result<()> {
    for (topic_id, topic) in &client.metadata().topics {
        for info in &topic.partitions {
            let replica =
                info.replicas.iter().find(|replica| replica.spu_id == info.leader).context("no leader")?;
            let listed =
                client.node(SpuId(info.leader)).logs(replica.volume_id.clone(), Some(*topic_id)).await?;
            let log = listed.iter().flat_map(|logs| &logs.logs).find(|log| log.partition == info.index);
            ensure!(
                log.is_some_and(|log| log.records_end.is_some()),
                "{} does not serve: {log:?}",
                topic.name
            );
        }
    }
    Ok(())
}

/// The offset of the last value of each key.
async fn live_keys(client: &Client) -> Result<BTreeMap<Option<Bytes>, Offset>> {
    let (mut consumer, mut keys) =
        (client.consumer("keys").start(StartAt::Earliest).until_end().build().await?, BTreeMap::new());
    while let Some(record) = Clock::real().timeout(PATIENCE, consumer.next()).await?.transpose()? {
        match record.value {
            Some(_) => keys.insert(record.key, record.offset),
            None => keys.remove(&record.key),
        };
    }
    Ok(keys)
}

/// Fills a compacted topic, and waits until cleaning has dropped its tombstone.
async fn write_keys(client: &Client) -> Result<()> {
    let (cleanup_policy, delete_retention_ms) = (CleanupPolicy::Compact.into(), Some(1));
    let compacted =
        TopicConfig { cleanup_policy, delete_retention_ms, max_compaction_lag_ms: 200, ..local(2) };
    client.admin().create_topic("keys", compacted).await?;
    let producer = client.producer("keys").build().await?;
    let values = (0..200).map(|number| record(number).key((number % 20).to_string()));
    for record in [record(0).key("gone"), Record::tombstone("gone")].into_iter().chain(values) {
        producer.send(record).await?.await?;
    }
    eventually(PATIENCE, "cleaning", || numbers(client.consumer("keys").start(StartAt::Earliest)))
        .await
        .map(drop)
}

pub(crate) async fn a_rehearsal_changes_nothing_and_a_take_over_fences_the_old_cluster(
    store: Store,
) -> Result<()> {
    let mut old = Rig::start(&store, 2, config(2)).await?;
    let client = old.client.clone();
    write_keys(&client).await?;
    client.admin().create_topic("plain", local(2)).await?;
    client.admin().change_topic_defaults(&[("retention_ms", Some(1 << 40))], false).await?;
    old.says(&["cluster", "object-store", "--backup-interval", "5s"], "off -> 5s").await?;
    old.produce(0..300).await?;
    for (group, offset) in [("reads", 120), ("ahead", 9999)] {
        client.group(group).reset([(old.partition, Offset::new(offset)?)].into()).await?;
    }
    is_complete(&old).await?;
    // The third transaction stays open, so the uploads end before the markers of the other two.
    let mut producers = Vec::new();
    for number in 300..303 {
        let mut producer =
            client.transactional_producer(number.to_string()).timeout(5 * PATIENCE).build().await?;
        producer.send("t", record(number)).await?;
        producer.send("plain", record(number)).await?;
        producer.flush().await?;
        producers.push(producer);
    }
    producers[0].abort().await?;
    producers[1].commit().await?;
    let plain_end = || Some(client.metadata().topic_by_name("plain")?.partitions[0].remote.as_ref()?.end);
    old.until("the uploads", |old| old.log().end == 302 && plain_end() == Some(2)).await?;
    let keys = live_keys(&client).await?;
    (1..=2).for_each(|spu| old.cluster.spu(spu).kill());

    let has_everything = async |new: &Rig| {
        for (group, offset) in [("reads", 120), ("ahead", 302)] {
            assert_eq!(new.client.group(group).committed().await?[&new.partition].get(), offset);
        }
        new.produce(500..510).await?;
        new.client.producer("plain").build().await?.send(record(500)).await?.await?;
        let committed = |topic| numbers(new.client.consumer(topic).start(StartAt::Earliest).read_committed());
        assert_eq!(committed("t").await?, Vec::from_iter((0..300).chain([301]).chain(500..510)));
        assert_eq!(committed("plain").await?, [301, 500]);
        assert_eq!(live_keys(&new.client).await?, keys);
        assert_eq!(new.client.admin().topic_defaults().await?["retention_ms"], 1 << 40);
        anyhow::Ok(())
    };
    let before = store.everything().await;
    let (rehearsal, _) = recovered(&store, 1, false).await?;
    has_everything(&rehearsal).await.with_context(|| rehearsal.cluster.logs())?;
    rehearsal.client.admin().delete_topic("t").await?;
    rehearsal.says(&["cluster", "recover"], "has ended before").await?;
    assert_eq!(store.everything().await, before);
    drop(rehearsal);

    let (new, _) = recovered(&store, 2, true).await?;
    (1..=2).try_for_each(|spu| old.cluster.spu(spu).start())?;
    client.admin().delete_topic("t").await?;
    old.says(&["cluster", "health"], "another cluster").await?;
    has_everything(&new).await.with_context(|| new.cluster.logs())?;
    is_complete(&new).await?;
    let is_in_sync = |new: &Rig| {
        new.client.metadata().topics.values().flat_map(|it| &it.partitions).all(|it| it.in_sync.len() == 2)
    };
    new.until("all replicas are in sync", is_in_sync).await?;

    // The new cluster now owns the objects of the old one.
    new.client.admin().delete_topic("t").await?;
    new.says(&["cluster", "object-store", "--backup-interval", "off"], "5s -> off").await?;
    let is_empty = || async {
        let left = store.everything().await;
        ensure!(!left.iter().any(|name| name.ends_with("records") || name.contains("groups-")), "{left:#?}");
        Ok(())
    };
    eventually(PATIENCE, "the objects are deleted", is_empty).await?;
    let reader = [store.flags(), vec!["--object-store-read-only".to_owned()]].concat();
    let mut later = Rig::cluster(Scratch::new()?, layout(1), &reader)?;
    later.online().await?;
    crate::losses::says(&later, "cluster recover --dry-run", 0, "but no back-up").await.map(drop)
}

pub(crate) async fn a_late_backup_is_one_alert(store: Store) -> Result<()> {
    let rig = backed_up(&store, TopicConfig { uploads_paused: true, ..config(2) }).await?;
    let alerts_are = async |expected: &[&str]| {
        let alerts = rig.client.admin().metrics().await?.alerts;
        ensure!(alerts.iter().map(|alert| &alert.code).eq(expected), "{alerts:?}");
        Ok(())
    };
    is_complete(&rig).await?;
    rig.produce(0..1).await?;
    rig.says(&["cluster", "health", "-o", "wide"], "BACKUP_BEHIND").await?;
    eventually(PATIENCE, "one alert", || alerts_are(&["BACKUP_BEHIND"])).await?;
    rig.says(&["topic", "alter", "t", "--uploads", "on"], "paused -> on").await?;
    eventually(PATIENCE, "the alert ends", || alerts_are(&[])).await
}

pub(crate) async fn a_leader_that_lacks_records_takes_them_from_the_backup(store: Store) -> Result<()> {
    let mut rig = backed_up(&store, local(2)).await?;
    rig.produce(0..100).await?;
    let (former, next) = (rig.info().leader, 3 - rig.info().leader);
    rig.cluster.spu(next).kill();
    rig.produce(100..400).await?;
    rig.until("the copy", |rig| rig.log().end == 400).await?;
    rig.cluster.spu(former).kill();
    rig.cluster.spu(next).start()?;
    rig.says(&["partition", "elect", "t/0", "--to", &next.to_string(), "--unclean"], "elected SPU").await?;
    rig.produce(400..410).await?;
    rig.has(0..410).await
}

/// Every server is killed and loses its directory while producers write. librdkafka reads the recovered topics.
pub(crate) async fn a_cluster_that_is_lost_under_load_comes_back(store: Store) -> Result<()> {
    let Some(python) = std::env::var_os("PLIMSOLL_KAFKA_PYTHON") else {
        skip(
            "a_cluster_that_is_lost_under_load_comes_back",
            &"PLIMSOLL_KAFKA_PYTHON names no Python with Kafka clients",
        );
        return Ok(());
    };
    let (old, clock) = (backed_up(&store, config(3)).await?, Clock::real());
    let (client, mut acknowledged_ms) = (old.client.clone(), Vec::new());
    client.admin().create_topic("plain", local(3)).await?;
    let load = async {
        let producers = [client.producer("t").build().await?, client.producer("plain").build().await?];
        for offset in 0..100_000_u64 {
            for producer in &producers {
                producer.send(Record::new(offset.to_be_bytes().repeat(500))).await?.await?;
            }
            acknowledged_ms.push(clock.wall_ms());
        }
        anyhow::bail!("the load has ended too early")
    };
    let disaster = async {
        clock.sleep(Duration::from_secs(8)).await;
        is_complete(&old).await?;
        drop(old);
        anyhow::Ok(())
    };
    tokio::select! {
        result = load => result,
        result = disaster => result,
    }?;
    let began = clock.now();
    let (new, complete_ms) = recovered(&store, 3, true).await?;
    let promised = acknowledged_ms.partition_point(|ms| *ms < complete_ms);
    ensure!(promised > 0);
    for topic in ["t", "plain"] {
        let mut reader = tokio::process::Command::new(&python);
        let server = new.client.metadata().spus.values().next().context("a node")?.kafka_address.clone();
        let ended = reader
            .args(["-c", include_str!("../../kafka/reader.py"), &server, topic, &promised.to_string()])
            .output()
            .await?;
        ensure!(ended.status.success(), "{topic}: {}", String::from_utf8_lossy(&ended.stderr));
        println!("{topic}: read {promised} records {:?} after the loss", clock.now().saturating_sub(began));
    }
    Ok(())
}
