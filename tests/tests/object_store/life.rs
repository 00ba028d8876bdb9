//! A topic with remote storage while its store works.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use plimsoll_client::{StartAt, TopicConfig};
use plimsoll_host::process::{Server, find_binary, free_address};
use plimsoll_proto::ids::{Offset, SpuId};
use plimsoll_proto::v1::AlterTopicRequest;
use plimsoll_tests::{Scratch, run_to_end};

use crate::rig::{PATIENCE, Rig, SEGMENT_BYTES, config, layout, numbers, record};
use crate::store::{SECRET, Store};

pub(crate) async fn records_move_and_every_reader_finds_them(store: Store) -> Result<()> {
    let mut rig = Rig::start(&store, 3, config(2)).await?;
    let (client, later_ms) =
        (rig.client.clone(), i64::try_from(plimsoll_host::Clock::real().wall_ms())? + 600_000);
    rig.produce(0..300).await?;
    let mut producer = client.transactional_producer("p").build().await?;
    for number in 300..500 {
        producer.send("t", record(number).timestamp_ms(later_ms + i64::try_from(number)?)).await?;
        if number == 399 {
            producer.flush().await?;
            producer.abort().await?;
        }
    }
    producer.commit().await?;
    // Each marker takes an offset.
    rig.evicted(502).await?;

    // A new replica copies nothing, leads, and serves everything.
    let former = rig.info().leader;
    let new = (1..=3).find(|spu| !rig.info().in_sync.contains(spu)).context("a third node")?;
    client.admin().reassign("t", 0, vec![SpuId(former), SpuId(new)], false).await?;
    rig.until("the move", |rig| rig.info().reassignment.is_none() && rig.info().in_sync.contains(&new))
        .await?;
    assert_eq!(client.node(SpuId(new)).offsets(rig.partition).await?.bytes, 0);
    rig.says(&["topic", "describe", "t"], "in the object store").await?;
    rig.says(&["disk"], "in the object store; uploads are up to date").await?;
    rig.says(&["doctor"], "wrote, read, listed and deleted").await?;
    rig.says(&["topic", "alter", "t", "--cleanup-policy", "compact"], "remote storage").await?;
    rig.cluster.spu(former).kill();
    rig.until("the election", |rig| rig.info().leader == new).await?;

    rig.produce(500..510).await?;
    rig.has(0..510).await?;
    let committed = numbers(rig.consumer(StartAt::Earliest).read_committed()).await?;
    assert_eq!(committed, Vec::from_iter((0..300).chain(400..510)));
    let middle = numbers(rig.consumer(StartAt::Offset(Offset::new(350)?)).read_committed());
    assert_eq!(middle.await?, Vec::from_iter(400..510));
    assert_eq!(numbers(rig.consumer(StartAt::TimestampMs(later_ms + 450))).await?, Vec::from_iter(450..510));
    rig.delete(&store).await
}

pub(crate) async fn a_node_that_names_another_place_is_refused(store: Store) -> Result<()> {
    let rig = Rig::start(&store, 1, config(1)).await?;
    let folder = rig.cluster.scratch();
    let (data, listen) = (folder.folder("second")?.display().to_string(), free_address()?);
    let other = format!("file://{}", folder.folder("other")?.display());
    let run = ["spu", "run", "--id", "2", "--data-dir", &data, "--listen", &listen, "--byte-limit", "256MiB"];
    let node = Server::new("second", &find_binary()?, run, folder.root().join("second.log"));
    let mut node = node.with(rig.cluster.members()).with(["--object-store", &other]);
    node.start()?;

    let (ended, told) = (node.ended_within(PATIENCE).await?.and_then(|it| it.code()), node.last_lines(5));
    ensure!(
        ended == Some(7) && told.contains(&other) && told.contains(&store.settings.url),
        "{ended:?}: {told}"
    );
    Ok(())
}

pub(crate) async fn doctor_tests_the_keys_of_the_moment(store: Store) -> Result<()> {
    let rig = Rig::start(&store, 1, config(1)).await?;
    store.set_secret("a-wrong-secret")?;
    let told = rig.says(&["doctor"], "SignatureDoesNotMatch").await? + &rig.cluster.logs();
    ensure!(!told.contains("a-wrong-secret") && !told.contains(SECRET), "{told}");

    store.set_secret(SECRET)?;
    rig.says(&["doctor"], "wrote, read, listed and deleted").await?;
    rig.produce(0..300).await?;
    rig.evicted(300).await?;
    rig.has(0..300).await
}

/// The leaders take turns, and their segments end at different offsets.
pub(crate) async fn the_start_is_readable_after_expiry_and_a_failover(store: Store) -> Result<()> {
    let mut rig =
        Rig::start(&store, 2, TopicConfig { retention_bytes: 4 * SEGMENT_BYTES, ..config(2) }).await?;
    for end in [500, 1000, 1500] {
        let leader = rig.info().leader;
        rig.produce(end - 500..end).await?;
        rig.until("expiry", |rig| rig.log().start > end - 400).await?;
        rig.cluster.spu(leader).kill();
        rig.until("the election", |rig| rig.info().leader == 3 - leader).await?;
        rig.evicted(end).await?;
        rig.until("expiry", |rig| rig.log().bytes < 5 * SEGMENT_BYTES).await?;
        ensure!(rig.log().bytes >= 4 * SEGMENT_BYTES, "{:?}", rig.log());
        rig.has(rig.log().start..end).await?;
        rig.cluster.spu(leader).start()?;
        rig.until("both are in sync", |rig| rig.info().in_sync.len() == 2).await?;
    }
    rig.is_tidy(&store).await
}

pub(crate) async fn uploads_go_on_after_everything_has_expired(store: Store) -> Result<()> {
    let rig = Rig::start(&store, 2, config(2)).await?;
    let keep = |ms| AlterTopicRequest { name: "t".to_owned(), retention_ms: Some(ms), ..Default::default() };
    rig.produce(0..300).await?;
    rig.evicted(300).await?;
    rig.client.admin().alter_topic(keep(1000)).await?;
    rig.until("expiry", |rig| rig.log().start == 300).await?;
    rig.is_tidy(&store).await?;
    rig.has([]).await?;

    rig.client.admin().alter_topic(keep(3_600_000)).await?;
    rig.produce(300..600).await?;
    rig.evicted(600).await?;
    rig.has(300..600).await
}

/// A running cluster whose 300 records are evicted, and a back-up of it.
async fn backed_up(store: &Store) -> Result<(Rig, Scratch)> {
    let mut original = Rig::start(store, 1, config(1)).await?;
    original.produce(0..300).await?;
    original.evicted(300).await?;
    let (folder, backup) = (original.cluster.stop().await?, Scratch::new()?);
    for name in ["controller-1", "spu-1"] {
        ensure!(
            Command::new("cp").arg("-a").arg(folder.root().join(name)).arg(backup.root()).status()?.success()
        );
    }
    original = Rig::of(Rig::cluster(folder, layout(1), &store.flags())?, None).await?;
    Ok((original, backup))
}

pub(crate) async fn a_copy_without_a_restore_leaves_the_original_alone(store: Store) -> Result<()> {
    let (original, mut backup) = backed_up(&store).await?;
    original.produce(300..600).await?;
    original.evicted(600).await?;
    original.is_tidy(&store).await?;
    let (objects, folder) = (original.objects(&store).await?, original.cluster.stop().await?);

    for deletes_topic in [false, true] {
        let copy = Rig::of(Rig::cluster(backup, layout(1), &store.flags())?, None).await?;
        copy.produce(1000..1300).await?;
        if deletes_topic {
            copy.client.admin().delete_topic("t").await?;
        }
        copy.says(&["cluster", "health"], "another cluster with this id").await?;
        assert_eq!(copy.objects(&store).await?, objects);
        backup = copy.cluster.stop().await?;
    }

    let original = Rig::of(Rig::cluster(folder, layout(1), &store.flags())?, None).await?;
    original.has(0..600).await?;
    original.delete(&store).await
}

pub(crate) async fn a_restored_cluster_leaves_the_original_alone(store: Store) -> Result<()> {
    let (original, backup) = backed_up(&store).await?;
    original.produce(300..600).await?;
    original.evicted(600).await?;
    original.is_tidy(&store).await?;
    let objects = original.objects(&store).await?;

    let ended = run_to_end(&["cluster", "restore", &backup.root().display().to_string()], "").await?;
    ensure!(ended.code == Some(0), "{ended:?}");
    let restored = Rig::of(Rig::cluster(backup, layout(1), &store.flags())?, None).await?;
    restored.produce(1000..1300).await?;
    restored.evicted(600).await?;
    restored.has((0..300).chain(1000..1300)).await?;
    restored.delete(&store).await?;

    assert_eq!(original.objects(&store).await?, objects);
    original.has(0..600).await
}
