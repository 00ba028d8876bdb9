//! Fetches the offsets of groups from their coordinators, for the partitions that this node leads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_proto::v1::group_client::GroupClient;
use tonic::transport::Channel;

use crate::runtime::NodeHandle;

const INTERVAL: Duration = Duration::from_secs(2);
const ASK_MAX: Duration = Duration::from_secs(3);
/// With an older answer, a group that commits would seem to have stopped.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(15);

/// Runs until the node stops.
pub(super) async fn follow(host: Host, node: NodeHandle) {
    let mut stopping = node.stopping();
    let mut channels: BTreeMap<String, Channel> = BTreeMap::new();
    let mut answered_at: BTreeMap<SpuId, Duration> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = host.clock.sleep(INTERVAL) => {}
        }
        let image = node.metadata();
        let wanted = coordinators(&image, node.identity().0);
        answered_at.retain(|spu, at| wanted.contains(spu) && host.clock.now() < *at + ANSWER_AGE_MAX);
        node.offsets().commits().retain_fetched(|spu| answered_at.contains_key(spu));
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
        let answered = futures::future::join_all(asked).await.into_iter().flatten();
        answered_at.extend(answered.map(|spu| (spu, host.clock.now())));
    }
}

/// The other coordinators, if this node leads a partition.
fn coordinators(image: &MetadataImage, me: SpuId) -> BTreeSet<SpuId> {
    let topics = image.topics.values().filter(|topic| topic.name != OFFSETS_TOPIC);
    let leads = topics.flat_map(|topic| &topic.partitions).any(|partition| partition.leader == me.0);
    let stores =
        image.topic_by_name(OFFSETS_TOPIC).filter(|_| leads).into_iter().flat_map(|it| &it.partitions);
    stores.map(|store| SpuId(store.leader)).filter(|spu| *spu != me).collect()
}

/// Returns the coordinator if it has answered.
async fn fetch(host: &Host, node: &NodeHandle, coordinator: SpuId, channel: Channel) -> Option<SpuId> {
    let request =
        v1::GroupCommitsRequest { cluster_id: node.cluster_id().to_bytes(), spu_id: node.identity().0.0 };
    let mut client = GroupClient::new(channel);
    let answer = host.clock.timeout(ASK_MAX, client.group_commits(request)).await.ok()?.ok()?;
    node.offsets().commits().fetched(coordinator, answer.into_inner());
    Some(coordinator)
}
