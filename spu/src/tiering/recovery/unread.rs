//! Counts the records that recovered groups would skip, because the store has neither these records nor their commits.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_proto::backup::groups_time_ms;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::{ClusterId, PartitionId, TopicId};
use plimsoll_proto::numbers::{counted, saturate};
use plimsoll_proto::v1::{self, ErrorDetail};

use super::disks::OldDisks;
use super::steps::Steps;

const AT_ONCE: usize = 16;
/// The refusal names this many pairs of a group and a topic.
const NAMED_MAX: usize = 10;

/// Describes the records between the stored offsets and the starts of their logs. `None` if there are none.
pub(super) async fn skipped(
    steps: &Steps,
    folder: ClusterId,
    catalog: &v1::BackupCatalog,
    disks: &OldDisks,
) -> Result<Option<String>, ErrorDetail> {
    let backups = &steps.tier.backups;
    let records_ms = groups_time_ms(catalog.complete_ms, catalog.records_ms);
    let mut groups = Vec::new();
    for index in steps.read(|| backups.offset_stores(folder)).await? {
        // An offset store on an old disk has later commits, and keeps them.
        if !disks.has_offset_store(index) {
            let saved = steps.read(|| backups.groups(folder, index, records_ms)).await?;
            groups.extend(saved.unwrap_or_default().0.groups);
        }
    }
    let topics: BTreeMap<_, _> = catalog
        .topics
        .iter()
        .filter_map(|topic| Some((TopicId::from_slice(&topic.topic_id).ok()?, topic)))
        .collect();
    let partition_of = |offset: &v1::CommittedOffset| {
        let topic_id = TopicId::from_slice(&offset.topic_id).ok().filter(|id| topics.contains_key(id))?;
        Some(PartitionId { topic_id, index: offset.partition })
    };
    let mut read = BTreeSet::new();
    for group in &groups {
        read.extend(group.offsets.iter().filter_map(partition_of));
    }
    let undoes_trims = steps.reports.image().feature_level.has(Feature::KeptTrims);
    let start_of = |partition: PartitionId| {
        let topic = topics[&partition.topic_id];
        let known = topic.partitions.get(saturate::<usize>(partition.index)).cloned().unwrap_or_default();
        let goes_back = undoes_trims && topic.config.is_some_and(|config| config.remote_storage);
        async move {
            let log = steps.read(|| backups.log(folder, partition, &known)).await?;
            Ok::<_, ErrorDetail>((partition, if goes_back { log.listed_start() } else { log.start }))
        }
    };
    let starts: BTreeMap<_, _> = stream::iter(read).map(start_of).buffered(AT_ONCE).try_collect().await?;

    let mut skipped: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for group in &groups {
        for offset in &group.offsets {
            let Some(partition) = partition_of(offset).filter(|id| offset.offset < starts[id]) else {
                continue;
            };
            let records = skipped.entry((&group.group, &topics[&partition.topic_id].name)).or_default();
            *records = records.saturating_add(starts[&partition] - offset.offset);
        }
    }
    let mut named = Vec::new();
    for ((group, topic), records) in skipped.iter().take(NAMED_MAX) {
        named.push(format!("group {group} would skip {} of {topic}", counted(*records, "record")));
    }
    if skipped.len() > NAMED_MAX {
        named.push(format!("and {} more", skipped.len() - NAMED_MAX));
    }
    Ok((!named.is_empty()).then(|| named.join(", ")))
}
