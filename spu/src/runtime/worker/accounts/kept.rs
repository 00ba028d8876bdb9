//! Applies the rule of [`KeptTopic`] to a volume.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{self, ErrorDetail, TopicHolder};
use plimsoll_storage::volume::{Volume, pause_between_walks};

use crate::room::{Fill, KeptTopic, SizeLimits};
use crate::runtime::refusal;
use crate::runtime::shared::floors::Unread;
use crate::runtime::worker::logs::context::Context;
use crate::runtime::worker::logs::replica::{Replica, Replicas, Role};

/// Shortest pause between two measurements. Each looks at every segment of these topics.
const PAUSE: Duration = Duration::from_millis(20);
/// While the coordinators do not answer, all but one part in this many of a log count as unread. The log may then grow by
/// an eighth of its limit, so a restart or a change of coordinators refuses nobody.
const DOUBT_PARTS: u64 = 9;

/// The topics of one volume that keep unread records.
#[derive(Debug, Default)]
pub(crate) struct KeptTopics {
    topics: BTreeMap<TopicId, KeptTopic>,
    /// For heartbeats, as of the last measurement.
    held: Vec<v1::HeldTopic>,
    due: Duration,
}

impl KeptTopics {
    /// Takes the replicas of the volume from new metadata.
    pub(crate) fn assign<'a>(&mut self, replicas: impl Iterator<Item = (PartitionId, &'a v1::TopicConfig)>) {
        let mut before = std::mem::take(&mut self.topics);
        for (PartitionId { topic_id, .. }, config) in replicas.filter(|(_, config)| config.keeps_unread) {
            let topic =
                self.topics.entry(topic_id).or_insert_with(|| before.remove(&topic_id).unwrap_or_default());
            topic.set_limits(SizeLimits {
                partition_bytes: config.retention_bytes,
                topic_bytes: config.retention_topic_bytes,
            });
        }
        self.due = Duration::ZERO;
    }

    /// Measures the unread records, and tells each log how far its limit may delete.
    pub(crate) fn tick(
        &mut self,
        context: &Context,
        volume: &mut Volume,
        replicas: &mut Replicas,
        now: Duration,
    ) {
        if now < self.due {
            return;
        }
        self.held.clear();
        let mut logs = 0;
        for (&topic_id, topic) in &mut self.topics {
            let [first, last] = [0, u32::MAX].map(|index| PartitionId { topic_id, index });
            let mut unread_bytes = BTreeMap::new();
            let mut leads = false;
            for (partition, replica) in replicas.range_mut(first..=last) {
                unread_bytes.insert(partition.index, measure(context, volume, partition, replica));
                leads |= matches!(replica.role, Role::Leads(_));
            }
            logs += unread_bytes.len();
            let told = context.shared.topic_sizes.unread(topic_id, now);
            topic.measured(unread_bytes, told.map(|told| (told.bytes, told.partition)));
            if let Some((fill, is_full)) = topic.concern(now) {
                context.shared.wants_floors.store(true, Ordering::Relaxed);
                let held = v1::HeldTopic { is_full, ..describe(context, topic_id, fill) };
                // Without an answer, the figures say nothing about the groups.
                if leads && (is_full || held.holder() != TopicHolder::Unknown) {
                    self.held.push(held);
                }
            }
        }
        self.held.sort_by_key(|held| !held.is_full);
        self.held.truncate(v1::VolumeFacts::HELD_TOPICS_MAX);
        self.due = now + pause_between_walks(logs, PAUSE);
    }

    pub(crate) fn held(&self) -> &[v1::HeldTopic] {
        &self.held
    }

    /// 0 in a topic that does not keep unread records.
    pub(crate) fn unread_bytes(&self, partition: &PartitionId) -> u64 {
        self.topics.get(&partition.topic_id).map_or(0, |topic| topic.unread_bytes(partition.index))
    }

    /// Must be called for each append, also of a follower.
    pub(crate) fn appended(&mut self, partition: &PartitionId, bytes: u64) {
        if let Some(topic) = self.topics.get_mut(&partition.topic_id) {
            topic.appended(partition.index, bytes);
        }
    }

    pub(crate) fn note_refusal(&mut self, topic: TopicId, now: Duration) {
        if let Some(topic) = self.topics.get_mut(&topic) {
            topic.note_refusal(now);
        }
    }

    /// TOPIC_FULL, if unread records keep this partition from taking a batch.
    pub(crate) fn refusal_of(&self, context: &Context, partition: &PartitionId) -> Option<ErrorDetail> {
        let fill = self.topics.get(&partition.topic_id)?.obstacle(partition.index)?;
        let image = context.image();
        let name = image.topics.get(&partition.topic_id).map_or("", |topic| &topic.name);
        Some(refusal::topic_full(name, describe(context, partition.topic_id, fill)))
    }
}

/// Gives a log the start of its unread records, and returns their size.
fn measure(context: &Context, volume: &mut Volume, partition: &PartitionId, replica: &mut Replica) -> u64 {
    let Unread { from, holder, .. } = unread(context, partition);
    // A log without this setting has not got the settings of its topic yet.
    if replica.settings.unread_from.is_some_and(|before| before != from) {
        replica.settings.unread_from = Some(from);
        volume.configure(partition, replica.settings.clone());
    }
    let bytes = volume.retention().bytes_from(partition, from);
    if holder == TopicHolder::Unknown { bytes - bytes / DOUBT_PARTS } else { bytes }
}

fn unread(context: &Context, partition: &PartitionId) -> Unread {
    let image = context.image();
    let has_groups = image.topic_by_name(OFFSETS_TOPIC).is_some();
    let named = image.topics.get(&partition.topic_id).map_or("", v1::TopicInfo::named_groups);
    context.shared.group_floors.borrow().unread(partition, named, has_groups)
}

fn describe(context: &Context, topic_id: TopicId, fill: Fill) -> v1::HeldTopic {
    let Unread { holder, group, .. } = unread(context, &PartitionId { topic_id, index: fill.partition });
    v1::HeldTopic {
        topic_id: topic_id.to_bytes(),
        partition: (!fill.is_whole_topic).then_some(fill.partition),
        unread_bytes: fill.unread_bytes,
        limit_bytes: fill.limit_bytes,
        is_full: true,
        holder: holder.into(),
        group: group.as_deref().unwrap_or_default().to_owned(),
    }
}
