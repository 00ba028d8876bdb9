//! Compares two versions of the metadata. After a restart, thousands of in-sync sets change, a few in each version.

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;

/// Returns the partitions that differ. `None` if none does, or if nodes, topics or the places of replicas differ, too.
pub(super) fn changed_partitions(before: &MetadataImage, after: &MetadataImage) -> Option<Vec<PartitionId>> {
    if (&before.spus, before.feature_level, &before.object_store, before.topics.len())
        != (&after.spus, after.feature_level, &after.object_store, after.topics.len())
    {
        return None;
    }
    let mut changed = Vec::new();
    for (id, topic) in &after.topics {
        let old = before.topics.get(id)?;
        if (old.shown_config(), old.is_mirrored(), old.was_not_synced, old.partitions.len())
            != (topic.shown_config(), topic.is_mirrored(), topic.was_not_synced, topic.partitions.len())
        {
            return None;
        }
        for (old, new) in old.partitions.iter().zip(&topic.partitions).filter(|(old, new)| old != new) {
            if (&old.replicas, &old.reassignment) != (&new.replicas, &new.reassignment) {
                return None;
            }
            changed.push(PartitionId { topic_id: *id, index: new.index });
        }
    }
    Some(changed).filter(|changed| !changed.is_empty())
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::{SpuId, TopicId};
    use plimsoll_proto::v1;

    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);

    fn topic(image: &mut MetadataImage) -> &mut v1::TopicInfo {
        image.topics.get_mut(&TOPIC).unwrap()
    }

    #[test]
    fn only_a_change_of_roles_spares_the_other_replicas() {
        let mut before = MetadataImage::empty();
        let partitions = (0..3).map(|index| v1::PartitionInfo { index, ..Default::default() }).collect();
        before.topics.insert(TOPIC, v1::TopicInfo { partitions, ..Default::default() });
        assert_eq!(changed_partitions(&before, &before), None);
        let mut after = before.clone();
        topic(&mut after).partitions[1].in_sync.push(2);
        assert_eq!(
            changed_partitions(&before, &after),
            Some(vec![PartitionId { topic_id: TOPIC, index: 1 }])
        );

        let wider: [fn(&mut MetadataImage); 5] = [
            |image| drop(image.spus.insert(SpuId(1), v1::SpuInfo::default())),
            |image| drop(image.topics.insert(TopicId([2; 16]), v1::TopicInfo::default())),
            |image| topic(image).config = Some(v1::TopicConfig::default()),
            |image| topic(image).partitions.push(v1::PartitionInfo::default()),
            |image| topic(image).partitions[2].replicas.push(v1::ReplicaAssignment::default()),
        ];
        for (number, change) in wider.iter().enumerate() {
            let mut after = after.clone();
            change(&mut after);
            assert_eq!(changed_partitions(&before, &after), None, "change {number}");
        }
    }
}
