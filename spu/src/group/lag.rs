//! Fetches the offsets of groups from their coordinators, for the partitions whose lag this node reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_proto::v1::group_client::GroupClient;
use tonic::transport::Channel;

use crate::runtime::{NodeHandle, lag_counter};

const INTERVAL: Duration = Duration::from_secs(2);
const ASK_MAX: Duration = Duration::from_secs(3);

/// Runs until the node stops. If a coordinator does not answer, its last answer stays.
pub(super) async fn follow(host: Host, node: NodeHandle) {
    let mut stopping = node.stopping();
    let mut channels: BTreeMap<String, Channel> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = host.clock.sleep(INTERVAL) => {}
        }
        let image = node.metadata();
        let wanted = coordinators(&image, node.identity().0);
        node.offsets().commits().retain_fetched(|spu| wanted.contains(spu));
        channels.retain(|address, _| wanted.iter().any(|spu| image.address(*spu) == Some(address)));
        let asked = wanted.iter().filter_map(|spu| {
            let address = image.address(*spu)?;
            if !channels.contains_key(address) {
                channels.insert(
                    address.to_owned(),
                    host.network.channel(address, &ChannelOptions::default()).ok()?,
                );
            }
            Some(fetch(&host, &node, *spu, channels.get(address)?.clone()))
        });
        let asked: Vec<_> = asked.collect();
        futures::future::join_all(asked).await;
    }
}

/// The other coordinators for which this node counts some partition.
fn coordinators(image: &MetadataImage, me: SpuId) -> BTreeSet<SpuId> {
    let Some(offsets) = image.topic_by_name(OFFSETS_TOPIC) else { return BTreeSet::new() };
    let mut found: BTreeSet<SpuId> = offsets.partitions.iter().map(|info| SpuId(info.leader)).collect();
    let topics = image.topics.values().filter(|topic| topic.name != OFFSETS_TOPIC);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    found.retain(|spu| *spu != me && partitions.clone().any(|partition| lag_counter(partition, *spu) == me));
    found
}

async fn fetch(host: &Host, node: &NodeHandle, coordinator: SpuId, channel: Channel) {
    let request =
        v1::GroupCommitsRequest { cluster_id: node.cluster_id().to_bytes(), spu_id: node.identity().0.0 };
    let mut client = GroupClient::new(channel);
    if let Ok(Ok(answer)) = host.clock.timeout(ASK_MAX, client.group_commits(request)).await {
        node.offsets().commits().fetched(coordinator, answer.into_inner());
    }
}
