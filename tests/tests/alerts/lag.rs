//! The lag of groups in a cluster that has more nodes than replicas.

use anyhow::ensure;
use plimsoll_advice::groups::describe;
use plimsoll_advice::lags::{self, Unread};
use plimsoll_client::{Offset, PartitionId, Record, TopicConfig};
use plimsoll_tests::pages::get;
use plimsoll_tests::{Layout, LocalCluster, eventually};

use super::PATIENCE;
use super::endpoint::{ANY_PORT, addresses};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_unread_record_is_in_the_lag_of_exactly_one_node() -> anyhow::Result<()> {
    const PARTITIONS: u32 = 3;
    let layout = Layout { controllers: 1, spus: 3, disk_bytes: None };
    let mut cluster = LocalCluster::start_with(layout, &ANY_PORT, &ANY_PORT)?;
    let client = cluster.online().await?;
    // Each node lacks one of the partitions.
    let config = TopicConfig { partitions: PARTITIONS, replicas: 2, ..Default::default() };
    client.admin().create_topic("orders", config).await?;
    let producer = client.producer("orders").build().await?;
    let produce = async |each: u32| {
        for number in 0..each * PARTITIONS {
            producer.send(Record::new("a record").partition(number % PARTITIONS)).await?.await?;
        }
        anyhow::Ok(())
    };
    produce(1).await?;
    let read = cluster.command(&["consume", "orders", "--group", "billing", "--until-end"]).await?;
    ensure!(read.code == Some(0), "{read:?}");
    produce(10).await?;
    let (endpoints, clock) = (addresses(&mut cluster, layout).await?, plimsoll_host::Clock::real());
    eventually(PATIENCE, "the whole lag", || async {
        clock.sleep(std::time::Duration::from_millis(200)).await;
        let mut lags = Vec::new();
        for endpoint in &endpoints {
            let page = get(*endpoint, "/metrics").await?;
            let lag = page
                .lines()
                .find_map(|line| line.strip_prefix("plimsoll_group_lag_records{group=\"billing\"} "));
            lags.extend(lag.map(str::parse::<u32>).transpose()?);
        }
        ensure!(lags.len() > 1 && lags.iter().sum::<u32>() == 10 * PARTITIONS, "{lags:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_without_a_commit_count_for_the_nodes_and_for_the_group_alike() -> anyhow::Result<()> {
    let mut cluster =
        LocalCluster::start_with(Layout { controllers: 1, spus: 1, disk_bytes: None }, &ANY_PORT, &ANY_PORT)?;
    let (client, host) = (cluster.online().await?, plimsoll_host::Host::real());
    let topic_id =
        client.admin().create_topic("orders", TopicConfig { partitions: 3, ..Default::default() }).await?;
    let producer = client.producer("orders").build().await?;
    for number in 0..30 {
        producer.send(Record::new("a record").partition(number % 3)).await?.await?;
    }
    client.group("partly").reset([(PartitionId { topic_id, index: 0 }, Offset::new(4)?)].into()).await?;
    let _member = client.group("never").topics(["orders"]).auto_commit(None).build().await?;
    eventually(PATIENCE, "both lags", || async {
        let lags = lags::ask(&client, &host).await;
        for (group, records) in [("partly", 26), ("never", 30)] {
            let counted = [lags.of_group(group).unread(), describe(&client, &host, group).await?.unread()];
            ensure!(counted == [Unread::Exactly(records); 2], "{group}: {counted:?}");
        }
        Ok(())
    })
    .await
}
