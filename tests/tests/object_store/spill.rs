//! Remote storage comes by itself, pauses, and ends.

use anyhow::{Result, ensure};
use plimsoll_client::{OnFull, OnPressure, Record, StartAt, TopicConfig};
use plimsoll_tests::{Layout, Scratch, eventually, skip};

use crate::rig::{PATIENCE, Rig, config, layout, numbers};
use crate::store::Store;

pub(crate) async fn ten_times_the_disks_fit_without_any_setting_of_a_topic(store: Store) -> Result<()> {
    /// Of 512 KiB, for each of two topics.
    const RECORDS: u64 = 640;
    let small = Layout { disk_bytes: Some(64 << 20), ..layout(2) };
    let started = Rig::cluster(Scratch::new()?, small, &store.flags());
    let Ok(cluster) =
        started.inspect_err(|error| skip("ten_times_the_disks_fit_without_any_setting_of_a_topic", error))
    else {
        return Ok(());
    };
    let plain = TopicConfig::default();
    let rig = Rig::of(cluster, Some(plain)).await?;
    rig.says(&["cluster", "object-store", "--spill", "on"], "spill off -> on").await?;
    let admin = rig.client.admin();
    admin
        .create_topic("trims", TopicConfig { on_pressure: OnPressure::TrimPastGroups.into(), ..plain })
        .await?;
    admin.create_topic("stays", TopicConfig { never_spills: true, ..plain }).await?;
    let write = async |topic: &str, count: u64| {
        let producer = rig.client.producer(topic).on_full(OnFull::Fail).build().await?;
        for number in 0..count {
            producer.send(Record::new(number.to_string()).header("fill", vec![0; 512 << 10])).await?.await?;
        }
        let read = numbers(rig.client.consumer(topic).start(StartAt::Earliest)).await?;
        ensure!(read.iter().copied().eq(0..count), "{topic} has {read:?}");
        Ok(())
    };
    write("stays", 40).await?;
    tokio::try_join!(write("t", RECORDS), write("trims", RECORDS))?;
    ensure!(admin.describe_topic("stays").await?.config.is_some_and(|config| !config.remote_storage));
    Ok(())
}

pub(crate) async fn uploads_pause_and_remote_storage_ends_as_the_dry_run_says(store: Store) -> Result<()> {
    let rig = Rig::start(&store, 2, config(2)).await?;
    rig.produce(0..100).await?;
    rig.evicted(100).await?;
    rig.says(&["topic", "alter", "t", "--uploads", "paused"], "uploads on -> paused").await?;
    // The nodes know of the pause when they know of a later topic.
    rig.client.admin().create_topic("later", TopicConfig { partitions: 2, ..config(2) }).await?;
    numbers(rig.client.consumer("later")).await?;
    rig.produce(100..400).await?;
    rig.has(0..400).await?;
    rig.says(&["topic", "alter", "t", "--no-remote-storage", "--dry-run"], "up to 100 of its 400 records")
        .await?;
    rig.says(&["topic", "alter", "t", "--no-remote-storage"], "up to 100 of its 400 records").await?;
    let is_empty = || async {
        ensure!(rig.objects(&store).await?.is_empty());
        Ok(())
    };
    eventually(PATIENCE, "the objects are deleted", is_empty).await?;
    rig.has(100..400).await?;

    rig.says(&["topic", "alter", "t", "--remote-storage", "--local-retention", "1s"], "remote-storage")
        .await?;
    rig.evicted(400).await?;
    rig.has(100..400).await
}
