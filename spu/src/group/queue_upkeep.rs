//! The work that a coordinator does for share groups, also while they have no workers.
//!
//! - An added partition gets its state. Its records then count as backlog, and a full disk spares them.
//! - If dead letters wait, the leader of their partition is asked to load the queue. A new leader does not know of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::mirror::is_mirrored;
use plimsoll_proto::queue::OffsetMetadata as _;
use plimsoll_proto::settings::group::SHARE_DELIVERIES;
use plimsoll_proto::v1::queue_client::QueueClient;
use plimsoll_proto::v1::{self, ErrorDetail};
use plimsoll_storage::offsets::{Change, GroupOffsets};
use tokio::sync::oneshot;

use super::share_group::fresh_state;
use super::thread::Job;
use super::{Groups, added_partitions, by_topic, floors, request};
use crate::calls::Peers;
use crate::runtime::{Condition, LedOffsets, NodeHandle};

const INTERVAL: Duration = Duration::from_secs(2);
/// Most bytes of one log entry, which must fit the smallest store. Each state takes the name of its group and a little more.
const ENTRY_BYTES_MAX: usize = 6400;
const STATE_BYTES: usize = 256;

/// Runs until the node stops. Whatever fails is tried again in the next round.
pub(super) async fn keep(groups: Groups) {
    let node = &groups.node;
    let peers = Peers::new(node.host().clone(), node.clone());
    while !*node.stopping().borrow() {
        node.clock().sleep(INTERVAL).await;
        let (reply, answer) = oneshot::channel();
        for led in groups.ask(Job::WithQueues { reply }, answer).await.unwrap_or_default() {
            let Ok(all) = node.offsets().share_offsets(led, request::timeout(0)).await else { continue };
            let queues = || all.iter().filter(|(_, kept)| kept.is_queue());
            let calls = queues().flat_map(|(group, kept)| resumptions(node, group, kept));
            let resumed = calls.map(|(leader, request)| {
                peers.call(
                    leader,
                    |channel| async move { QueueClient::new(channel).resume_queues(request).await },
                )
            });
            join_all(resumed.collect::<Vec<_>>()).await;
            for (group, kept) in queues() {
                drop(Box::pin(begin_added(node, led, group, kept)).await);
            }
        }
    }
}

/// The request for each leader that has dead letters of this group to write.
fn resumptions(node: &NodeHandle, group: &str, kept: &GroupOffsets) -> Vec<(SpuId, v1::ResumeQueuesRequest)> {
    let image = node.metadata();
    let deliveries_max =
        image.settings.number_of_group(group, SHARE_DELIVERIES).try_into().unwrap_or(u8::MAX);
    let mut by_leader = BTreeMap::<SpuId, BTreeSet<PartitionId>>::new();
    for (partition, value) in &kept.offsets {
        if value.queue_state().is_some_and(|state| state.letters_waiting(deliveries_max) > 0)
            && let Some(info) = image.partition(partition).filter(|info| !image.is_down(info))
        {
            by_leader.entry(SpuId(info.leader)).or_default().insert(*partition);
        }
    }
    let request = |partitions| v1::ResumeQueuesRequest {
        cluster_id: node.cluster_id().to_bytes(),
        group: group.to_owned(),
        partitions: by_topic(&partitions),
    };
    by_leader.into_iter().map(|(leader, partitions)| (leader, request(partitions))).collect()
}

async fn begin_added(
    node: &NodeHandle,
    led: LedOffsets,
    group: &str,
    kept: &GroupOffsets,
) -> Result<(), ErrorDetail> {
    let image = node.metadata();
    // A new partition does not make a silent group count as active.
    let committed_ms = kept.offsets.values().map(|value| value.committed_ms).max().unwrap_or(0);
    let topics: BTreeSet<TopicId> = kept.offsets.keys().map(|partition| partition.topic_id).collect();
    // The states of a mirrored topic come from its source.
    for topic_id in topics.into_iter().filter(|topic_id| !is_mirrored(&image, *topic_id)) {
        let count = image.topics.get(&topic_id).map_or(0, |topic| topic.partitions.len());
        let added = added_partitions::without_state(kept, topic_id, count.try_into().unwrap_or(0));
        let added: Vec<_> = added.map(|index| PartitionId { topic_id, index }).collect();
        let mut last = added_partitions::last_begun(kept, topic_id);
        for part in added.chunks((ENTRY_BYTES_MAX / (group.len() + STATE_BYTES)).max(1)) {
            let change = |partition: &PartitionId| Change::Offset {
                group: group.to_owned(),
                partition: *partition,
                value: Some(fresh_state(Offset::ZERO, committed_ms)),
            };
            // A leader may have begun one of them, or an operator may have deleted the states.
            let is_same = move |kept: &GroupOffsets| added_partitions::last_begun(kept, topic_id) == last;
            let condition =
                Condition { group: group.to_owned(), holds: Box::new(move |kept| kept.is_some_and(is_same)) };
            node.offsets()
                .store_if(led, part.iter().map(change).collect(), Some(condition), request::timeout(0))
                .await?;
            floors::announce(
                node,
                group,
                &part.iter().map(|partition| (*partition, Offset::ZERO)).collect::<Vec<_>>(),
            )
            .await;
            last = part.last().copied();
        }
    }
    Ok(())
}
