//! Finds the topics that fill a volume and should get remote storage (`docs/rfcs/0057-spilling.md`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::remote::{SPILLING_TOPICS_MAX, may_spill};
use plimsoll_storage::log::LogSettings;

use super::State;
use super::remote::STALLED_AFTER;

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

/// True while producers and trims should wait for the controllers.
pub(crate) fn is_awaited(state: &State, topic: TopicId) -> bool {
    state.spill.is_on
        && state.spill.wanted.get(&topic).is_some_and(|since| state.now() < *since + STALLED_AFTER)
}

/// Chooses the topics again, and returns those for the next heartbeat.
pub(crate) fn review(state: &mut State, image: &MetadataImage, now: Duration) -> Vec<TopicId> {
    let store = image.object_store.as_ref().filter(|store| store.spills);
    let mut chosen = if store.is_some() { choose(state, image) } else { Vec::new() };
    let since = |topic| state.spill.wanted.get(topic).copied().unwrap_or(now);
    let wanted = chosen.iter().map(|topic| (*topic, since(topic))).collect();
    state.spill = Spill { is_on: store.is_some_and(|store| store.fault.is_none()), wanted };
    chosen.truncate(SPILLING_TOPICS_MAX);
    chosen
}

/// The largest topics, until their eviction would give the volume its room.
fn choose(state: &State, image: &MetadataImage) -> Vec<TopicId> {
    let facts = state.volume.facts();
    let marks = state.volume.marks();
    let goal = marks.close_fit_bytes() / 4 * 5 + marks.base_bytes() / MARGIN_SHARE;
    let mut room = facts.free_bytes + facts.pending_bytes;
    // A drill only pretends that room is short.
    if room >= goal || facts.drill.is_some() {
        return Vec::new();
    }
    let mut sizes = BTreeMap::<TopicId, u64>::new();
    for partition in state.replicas.keys() {
        *sizes.entry(partition.topic_id).or_default() +=
            state.volume.log(partition).map_or(0, |log| log.bytes);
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
        room - bytes < goal
    });
    needed.map(|(_, id)| id).collect()
}

/// True while the records that a full disk would trim are on their way to the store.
pub(super) fn spares(state: &State, partition: &PartitionId, now: Duration) -> bool {
    if !state.spill.is_on {
        return false;
    }
    let uploads_since = state.tiered.logs.get(partition).and_then(|progress| progress.waits_since);
    match uploads_since.or(state.spill.wanted.get(&partition.topic_id).copied()) {
        Some(since) => now < since + STALLED_AFTER,
        // A fast producer reaches the marks between two reviews.
        None => {
            (DiskLevel::Reclaim..DiskLevel::ReadOnly).contains(&state.volume.level().level)
                && can_upload(state, partition)
        }
    }
}

/// True while the store takes the records of a log, or is about to. The volume can soon evict them.
pub(super) fn is_uploading(state: &State, partition: &PartitionId) -> bool {
    let now = state.now();
    let waits_since = state.tiered.logs.get(partition).and_then(|progress| progress.waits_since);
    let makes_progress = waits_since.is_some_and(|since| now < since + STALLED_AFTER);
    state.context.shared.remote.failure.borrow().is_none()
        && (makes_progress || spares(state, partition, now))
}

fn can_upload(state: &State, partition: &PartitionId) -> bool {
    let image = state.context.image();
    let Some(topic) = image.topics.get(&partition.topic_id) else { return false };
    let config = topic.config.unwrap_or_default();
    if config.remote_storage { !config.uploads_paused } else { may_spill(&config, &topic.kafka_settings) }
}
