//! Finds the topics that fill a volume and should get remote storage (`docs/design/object-store.md#spilling`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::remote::{SPILLING_TOPICS_MAX, may_spill};
use plimsoll_storage::log::LogSettings;

use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::remote::STALLED_AFTER;

/// The active segments of tiered logs can't be evicted, and take up to this part of a volume.
const MARGIN_SHARE: u64 = 16;

/// The topics that wait for their remote storage.
#[derive(Debug, Default)]
pub(crate) struct Spill {
    /// False also while the store fails.
    is_on: bool,
    /// Each with the start of its wait.
    wanted: BTreeMap<TopicId, Duration>,
}

impl Spill {
    /// True while producers and trims should wait for the controllers.
    pub(crate) fn is_awaited(&self, topic: TopicId, now: Duration) -> bool {
        self.is_on && self.wanted.get(&topic).is_some_and(|since| now < *since + STALLED_AFTER)
    }

    /// Chooses the topics again, and returns those for the next heartbeat.
    pub(crate) fn review(&mut self, logs: &LocalLogs, image: &MetadataImage, now: Duration) -> Vec<TopicId> {
        let store = image.object_store.as_ref().filter(|store| store.spills);
        let mut chosen = Vec::new();
        if let Some(lacking_bytes) = store.and_then(|_| lack(logs)) {
            chosen = choose(logs, image, lacking_bytes);
            // A topic stays named when another one overtakes it. Otherwise its producers would go on.
            let largest = BTreeSet::from_iter(chosen.clone());
            chosen.extend(self.wanted.keys().filter(|id| !largest.contains(id) && can_spill(image, **id)));
        }
        let since = |topic| self.wanted.get(topic).copied().unwrap_or(now);
        let wanted = chosen.iter().map(|topic| (*topic, since(topic))).collect();
        *self = Self { is_on: store.is_some_and(|store| store.fault.is_none()), wanted };
        chosen.truncate(SPILLING_TOPICS_MAX);
        chosen
    }

    /// Names the topics that have grown most, because they outrun the uploads of the largest ones. This can't wait for the next review.
    pub(super) fn name_too(&mut self, logs: &LocalLogs, grown_most: impl FnOnce() -> Vec<TopicId>) {
        if self.is_on {
            let image = logs.context().image();
            for topic in grown_most().into_iter().filter(|topic| can_spill(&image, *topic)) {
                self.wanted.entry(topic).or_insert(logs.now());
            }
        }
    }

    /// True while the records that a full disk would trim are on their way to the store.
    pub(super) fn spares(&self, logs: &LocalLogs, partition: &PartitionId, now: Duration) -> bool {
        if !self.is_on {
            return false;
        }
        let uploads_since = logs.tiered().progress(partition).and_then(|progress| progress.waits_since);
        match uploads_since.or(self.wanted.get(&partition.topic_id).copied()) {
            Some(since) => now < since + STALLED_AFTER,
            // A fast producer reaches the marks between two reviews.
            None => {
                (DiskLevel::Reclaim..DiskLevel::ReadOnly).contains(&logs.volume().level().level)
                    && can_upload(logs, partition)
            }
        }
    }
}

/// The free bytes below which topics spill.
fn goal_bytes(logs: &LocalLogs) -> u64 {
    let marks = logs.volume().space().marks();
    marks.close_fit_bytes() / 4 * 5 + marks.base_bytes() / MARGIN_SHARE
}

/// The bytes by which the volume stays below its goal after the deletions that are under way, if it does.
fn lack(logs: &LocalLogs) -> Option<u64> {
    let facts = logs.volume().facts();
    let lacking_bytes = goal_bytes(logs).saturating_sub(facts.free_bytes + facts.pending_bytes);
    // A drill only pretends that room is short.
    (lacking_bytes > 0 && facts.drill.is_none()).then_some(lacking_bytes)
}

fn can_spill(image: &MetadataImage, topic: TopicId) -> bool {
    let topic = image.topics.get(&topic);
    topic.is_some_and(|topic| topic.config.is_some_and(|config| may_spill(&config, &topic.kafka_settings)))
}

/// The largest topics, until their eviction would cover the lack.
fn choose(logs: &LocalLogs, image: &MetadataImage, lacking_bytes: u64) -> Vec<TopicId> {
    let mut room = 0;
    let mut sizes = BTreeMap::<TopicId, u64>::new();
    for partition in logs.replicas().keys() {
        *sizes.entry(partition.topic_id).or_default() +=
            logs.volume().log(partition).map_or(0, |log| log.bytes);
    }
    let mut candidates = Vec::new();
    for (id, bytes) in sizes {
        let Some((topic, config)) = image.topics.get(&id).and_then(|topic| Some((topic, topic.config?)))
        else {
            continue;
        };
        if config.remote_storage && !config.uploads_paused {
            room += bytes;
        } else if bytes >= LogSettings::SEGMENT_BYTES_MIN && may_spill(&config, &topic.kafka_settings) {
            candidates.push((Reverse(bytes), id));
        }
    }
    candidates.sort_unstable();
    let needed = candidates.into_iter().take_while(|(Reverse(bytes), _)| {
        room += bytes;
        room - bytes < lacking_bytes
    });
    needed.map(|(_, id)| id).collect()
}

fn can_upload(logs: &LocalLogs, partition: &PartitionId) -> bool {
    let image = logs.context().image();
    let Some(topic) = image.topics.get(&partition.topic_id) else { return false };
    let config = topic.config.unwrap_or_default();
    if config.remote_storage { !config.uploads_paused } else { may_spill(&config, &topic.kafka_settings) }
}
