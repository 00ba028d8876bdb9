//! Three nodes with as many replicas as a node supports. Each step ends when every partition has taken one more record.

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::Client;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::SpuState;

use super::{
    BYTE_LIMIT, CLOCK, STEP_MAX, create_many, node_pids, seconds_since, three_nodes, until_in_sync,
    write_to_each,
};
use crate::cluster::ours::Result;
use crate::cluster::processes::{RESIDENT_OWN, memory_mib};

pub(super) async fn run(replicas: u32) -> Result<()> {
    let (clock, mut cluster) = (CLOCK.clone(), three_nodes().await?);
    let client = &cluster.client().clone();
    let step =
        |name: &str, began| figure(&format!("scale_limit_{name}_s"), &[seconds_since(began)], Bar::None);

    let began = clock.now();
    let topics = create_many(client, "many", replicas).await?;
    step("create_and_write", began);
    until_in_sync(client).await?;
    let began = clock.now();
    write_to_each(client, &topics).await?;
    step("write_to_each", began);
    let memory = node_pids(&mut cluster).map(|pid| memory_mib(pid, RESIDENT_OWN));
    figure("scale_limit_node_mib", &memory.into_iter().collect::<Result<Vec<_>>>()?, Bar::None);
    figure(
        "scale_limit_controller_mib",
        &[memory_mib(cluster.controller(1).pid(), RESIDENT_OWN)?],
        Bar::None,
    );

    let began = clock.now();
    cluster.spu(1).kill();
    until_replaced(client, 1).await?;
    step("failover_leaders", began);
    write_to_each(client, &topics).await?;
    step("failover_written", began);

    let began = clock.now();
    cluster.spu(1).start()?;
    let is_back = client.wait_metadata(STEP_MAX, |image| {
        image.spus.get(&SpuId(1)).is_some_and(|node| node.state() != SpuState::Offline)
    });
    is_back.await.then_some(()).ok_or("the node does not start in time")?;
    step("start_registered", began);
    until_in_sync(client).await?;
    step("start_in_sync", began);

    // The logs of the node take more than this limit.
    let began = clock.now();
    cluster.set_byte_limit(2, (u64::from(replicas) << 10).max(16 << 20))?;
    until_replaced(client, 2).await?;
    step("full_disk_leaders", began);
    write_to_each(client, &topics).await?;
    step("full_disk_written", began);
    let began = clock.now();
    cluster.set_byte_limit(2, BYTE_LIMIT)?;
    until_in_sync(client).await?;
    step("room_again_in_sync", began);
    Ok(())
}

/// Waits until other nodes lead all partitions of users.
async fn until_replaced(client: &Client, node: u32) -> Result<()> {
    let replaced = client.wait_metadata(STEP_MAX, |image| {
        let topics = image.topics.values().filter(|topic| topic.name.starts_with("many"));
        topics.flat_map(|topic| &topic.partitions).all(|partition| ![0, node].contains(&partition.leader))
    });
    if replaced.await { Ok(()) } else { Err(format!("node {node} is not replaced in time").into()) }
}
