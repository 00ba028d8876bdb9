//! The metrics of remote storage.

use std::ops::RangeBounds;

use anyhow::{Context as _, Result, ensure};
use plimsoll_host::process::free_address;
use plimsoll_tests::pages::{get, sample};
use plimsoll_tests::{Scratch, eventually};

use crate::rig::{PATIENCE, Rig, config, layout};
use crate::store::Store;

/// Waits until the only sample of a metric lies in a range.
async fn reaches(address: &str, metric: &str, range: impl RangeBounds<f64>) -> Result<()> {
    let look = || async {
        let page = get(address.parse()?, "/metrics").await?;
        let mut names = page.lines().filter_map(|line| Some(line.rsplit_once(' ')?.0));
        let value = sample(&page, names.find(|name| name.starts_with(metric)).context("no sample")?)?;
        ensure!(range.contains(&value), "it is {value}");
        Ok(())
    };
    eventually(PATIENCE, metric, look).await
}

/// The 600 records take a little more than 600,000 bytes.
pub(crate) async fn they_follow_the_records_into_the_store_and_back(mut store: Store) -> Result<()> {
    let address = free_address()?;
    let flags = [store.flags(), vec![format!("--http-listen={address}")]].concat();
    let rig = Rig::of(Rig::cluster(Scratch::new()?, layout(1), &flags)?, Some(config(1))).await?;
    store.stop()?;
    rig.produce(0..600).await?;
    reaches(&address, "plimsoll_tiered_local_bytes", 6e5..7e5).await?;
    reaches(&address, "plimsoll_upload_behind_bytes", 5e5..7e5).await?;
    reaches(&address, "plimsoll_upload_behind_seconds", 1.0..1000.0).await?;
    reaches(&address, "plimsoll_object_store_errors_total", 1.0..).await?;
    reaches(&address, "plimsoll_tiered_remote_bytes", 0.0..=0.0).await?;

    store.go_on().await?;
    rig.evicted(600).await?;
    reaches(&address, "plimsoll_tiered_remote_bytes", 6e5..7e5).await?;
    reaches(&address, "plimsoll_object_store_uploaded_bytes_total", 6e5..7e5).await?;
    for metric in
        ["plimsoll_tiered_local_bytes", "plimsoll_upload_behind_bytes", "plimsoll_upload_behind_seconds"]
    {
        reaches(&address, metric, 0.0..=0.0).await?;
    }
    reaches(&address, "plimsoll_object_store_downloaded_bytes_total", ..1e4).await?;
    rig.has(0..600).await?;
    reaches(&address, "plimsoll_object_store_downloaded_bytes_total", 6e5..7e5).await
}
