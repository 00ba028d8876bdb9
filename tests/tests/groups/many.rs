//! The store of offsets: it grows with the groups, and forgets offsets that no group needs.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use plimsoll_client::{Client, Offset, PartitionId};
use plimsoll_tests::{Layout, LocalCluster, eventually, skip};

use super::{LIMIT, may_not, partitions_of, spread, topic};

async fn at_start(client: &Client, topic: &str) -> BTreeMap<PartitionId, Offset> {
    partitions_of(client, topic).await.into_iter().map(|partition| (partition, Offset::ZERO)).collect()
}

async fn has_groups(client: &Client, count: usize) -> anyhow::Result<()> {
    let listed = || async {
        let groups = client.list_groups().await?.len();
        ensure!(groups == count, "{groups} groups");
        Ok(())
    };
    eventually(LIMIT, "the number of groups", listed).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_go_with_their_topic() -> anyhow::Result<()> {
    let (_cluster, client) = super::cluster(1, None).await?;
    topic(&client, "goes", 40, 1).await?;
    topic(&client, "stays", 1, 1).await?;
    let (goes, stays) = (at_start(&client, "goes").await, at_start(&client, "stays").await);
    for group in 0..150 {
        client.group(format!("g{group}")).reset(goes.clone()).await?;
    }
    client.group("g0").reset(stays.clone()).await?;
    client.admin().delete_topic("goes").await?;
    has_groups(&client, 1).await?;
    let only_the_other = || async {
        ensure!(client.group("g0").committed().await? == stays);
        Ok(())
    };
    eventually(LIMIT, "the offsets of the other topic stay", only_the_other).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_group_loses_only_the_offsets_of_a_topic_that_it_no_longer_reads() -> anyhow::Result<()> {
    let layout = Layout { controllers: 1, spus: 1, disk_bytes: None };
    let mut cluster = LocalCluster::start_with(layout, &[], &["--offsets-retention", "3s"])?;
    let client = cluster.online().await?;
    topic(&client, "old", 1, 1).await?;
    topic(&client, "new", 1, 1).await?;
    let (mut both, read) = (at_start(&client, "old").await, at_start(&client, "new").await);
    both.extend(read.clone());
    client.group("g").reset(both).await?;
    let mut members = [client.group("g").topics(["new"]).auto_commit(None).build().await?];
    spread(&mut members, 1).await?;
    let only_read = || async {
        let committed = client.group("g").committed().await?;
        ensure!(committed == read, "{committed:?}");
        Ok(())
    };
    eventually(LIMIT, "the offset of the former topic expires", only_read).await
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn ten_thousand_groups_fit_a_gibibyte() -> anyhow::Result<()> {
        let layout = Layout { controllers: 1, spus: 1, disk_bytes: Some(1 << 30) };
        let mut cluster = match LocalCluster::start_with(layout, &[], &[]) {
            Err(error) if may_not(&error) => {
                skip("ten_thousand_groups_fit_a_gibibyte", &format!("{error:#}"));
                return Ok(());
            }
            started => started?,
        };
        let client = cluster.online().await?;
        topic(&client, "t", 50, 1).await?;
        let offsets = at_start(&client, "t").await;
        let commit = |n: u32| {
            let (group, offsets) = (client.group(format!("{n:036}")), offsets.clone());
            async move { group.reset(offsets).await }
        };
        let commits = futures::stream::iter(0..10_000).map(commit).buffer_unordered(16);
        commits.try_collect::<()>().await.with_context(|| cluster.logs())?;
        let health = cluster.command(&["cluster", "health", "-o", "wide"]).await?;
        ensure!(!health.stdout.contains("OFFSETS_NEARFULL"), "{health:?}");
        cluster.spu(1).kill();
        cluster.spu(1).start()?;
        has_groups(&client, 10_000).await?;
        Ok(())
    }
}
