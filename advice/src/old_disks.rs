//! Counts the records that a recovery without a catalog gives up, although an old disk has them.
//!
//! ```text
//!   node 1                  |-----------|    it has evicted the first records, and the bucket is lost
//!   node 2   |---------|                     it was behind, and deletes these records when it follows node 1
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use plimsoll_client::{Client, NodeError, PartitionId, RecoverRequest, SpuId, TopicId};

/// The offsets that a disk has before the highest start among the logs of their partition. Any of these logs may lead later.
/// Without a catalog, nobody knows whether the others have evicted these records or deleted them.
///
/// # Errors
/// [`NodeError`] if the node `asked` refuses the dry run, or if any node does not list its logs.
pub async fn left_behind(client: &Client, asked: SpuId) -> Result<Vec<(PartitionId, Range<u64>)>, NodeError> {
    // The dry run names the topics that the cluster lacks. It leaves out the offset stores, which have all groups from any start.
    let dry_run = RecoverRequest { disks_only: true, dry_run: true, ..Default::default() };
    let found = client.node(asked).recover(dry_run).await?;
    let topics: BTreeSet<TopicId> = found.unlisted_topics.iter().filter_map(|line| id_in(line)).collect();
    let image = client.metadata();
    let mut logs: BTreeMap<PartitionId, Vec<Range<u64>>> = BTreeMap::new();
    for (id, spu) in image.spus.iter() {
        for volume in &spu.volumes {
            for topic in client.node(*id).logs(volume.volume_id.clone(), None).await? {
                let topic_id = TopicId::from_slice(&topic.topic_id).ok().filter(|id| topics.contains(id));
                let Some(topic_id) = topic_id else { continue };
                for log in topic.logs {
                    let partition = PartitionId { topic_id, index: log.partition };
                    logs.entry(partition).or_default().push(log.log_start..log.log_end);
                }
            }
        }
    }
    let of_partition =
        |(partition, logs)| before_highest_start(logs).into_iter().map(move |it| (partition, it));
    Ok(logs.into_iter().flat_map(of_partition).collect())
}

/// Reads `recovered-ID (SIZE)`.
fn id_in(line: &str) -> Option<TopicId> {
    line.strip_prefix("recovered-")?.split(' ').next()?.parse().ok()
}

/// The result has each offset once, in ascending order.
fn before_highest_start(mut logs: Vec<Range<u64>>) -> Vec<Range<u64>> {
    logs.sort_by_key(|log| log.start);
    let highest = logs.last().map_or(0, |log| log.start);
    let mut merged: Vec<Range<u64>> = Vec::new();
    for held in logs.into_iter().map(|log| log.start..log.end.min(highest)).filter(|held| !held.is_empty()) {
        match merged.last_mut() {
            Some(last) if held.start <= last.end => last.end = last.end.max(held.end),
            Some(_) | None => merged.push(held),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_offset_before_the_highest_start_counts_once() {
        let left = |logs: [Range<u64>; 3]| {
            Vec::from_iter(before_highest_start(logs.to_vec()).into_iter().map(|it| (it.start, it.end)))
        };
        assert!(left([10..90, 10..50, 0..0]).is_empty());
        assert_eq!(left([50..90, 0..70, 20..30]), [(0, 50)]);
        assert_eq!(left([90..90, 0..10, 20..30]), [(0, 10), (20, 30)]);
    }
}
