//! Faults in topics that the user may not see. They count for the verdict, without their names.

use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{Enforcement, SpuState};

use super::Picture;
use crate::Code;
use crate::finding::{Member, Occurrences};
use crate::words;

/// True if permissions keep some topics from the user.
fn has_hidden(picture: &Picture<'_>) -> bool {
    picture.status.enforcement() == Enforcement::On
        && usize::try_from(picture.status.topics).is_ok_and(|all| all > picture.topics.len())
}

/// Name of a topic. `None` if it was deleted, which a node may not know yet.
pub(super) fn topic(picture: &Picture<'_>, topic_id: &[u8]) -> Option<String> {
    match picture.topics.iter().find(|topic| topic.topic_id == topic_id) {
        Some(topic) => Some(topic.name.clone()),
        None => has_hidden(picture).then(|| words::unlisted(topic_id)),
    }
}

/// Name of a partition, such as "orders/3". `None` if its topic was deleted.
pub(super) fn partition(picture: &Picture<'_>, topic_id: &[u8], index: u32) -> Option<String> {
    topic(picture, topic_id).map(|topic| format!("{topic}/{index}"))
}

/// Adds the partitions that the controllers count as faulty, beyond the visible ones.
pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    if !has_hidden(picture) {
        return;
    }
    let status = picture.status;
    let nodes = || status.spus.iter().filter_map(|spu| spu.info.as_ref());
    let is_live = |id| nodes().any(|node| node.spu_id == id && node.state() != SpuState::Offline);
    let (mut leaderless, mut below_minimum, mut incomplete) = (0, 0, 0);
    for topic in picture.topics {
        let minimum = saturate::<usize>(topic.config.unwrap_or_default().min_in_sync);
        for partition in &topic.partitions {
            leaderless += u32::from(!is_live(partition.leader));
            below_minimum += u32::from(partition.in_sync.len() < minimum);
            incomplete += u32::from(partition.lacks_copy());
        }
    }
    for (code, all, visible, fault) in [
        (Code::PartitionNoLeader, status.partitions_without_leader, leaderless, "no leader"),
        (
            Code::PartitionBelowMinInSync,
            status.partitions_below_min_in_sync,
            below_minimum,
            "too few replicas in sync",
        ),
        (
            Code::PartitionUnderReplicated,
            status.partitions_under_replicated,
            incomplete,
            "a replica out of sync",
        ),
    ] {
        if all > visible {
            let name = "topics that you may not see".to_owned();
            let detail =
                format!("Topics that you may not see have {fault} in {} of their partitions.", all - visible);
            found.add(code, Member { name, detail, since_ms: None }, Vec::new());
        }
    }
}
