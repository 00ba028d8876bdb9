//! Measures the logs of a volume for its [forecast](crate::forecast).

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1;
use plimsoll_storage::log::OnPressure;

use crate::forecast::{Forecaster, TopicLoad, VolumeLoad};
use crate::runtime::worker::state::State;
use crate::runtime::worker::state::guards::guard;
use crate::runtime::worker::state::replica::Replica;

/// The forecast of one volume, and the sizes at the last look.
#[derive(Debug, Default)]
pub(super) struct Forecasting {
    forecaster: Forecaster,
    /// Only logs with records.
    kept: BTreeMap<PartitionId, f64>,
    others: Option<f64>,
    /// Only logs of which pressure may free something.
    freeable: BTreeMap<PartitionId, u64>,
}

impl Forecasting {
    /// Takes a look that comes `since` after the last one. Call it before the survey resets the written bytes.
    pub(super) fn look(&mut self, state: &State, since: Duration) -> v1::VolumeForecast {
        let facts = state.volume.facts();
        let ours = facts.used_bytes + facts.preallocated_bytes + facts.pending_bytes;
        let others =
            facts.drill.is_none().then_some(facts.capacity_bytes as f64 - (facts.free_bytes + ours) as f64);
        let before = std::mem::replace(&mut self.others, others);
        let (topics, freeable) = self.measure(state);
        let room = |level| {
            (facts.free_bytes + freeable).saturating_sub(state.volume.marks().bytes(level).enter) as f64
        };
        let load = VolumeLoad {
            topics,
            others_grown: others.zip(before).map_or(0.0, |(now, before)| now - before),
            room: [DiskLevel::Reclaim, DiskLevel::Throttle, DiskLevel::ReadOnly].map(room),
        };
        self.forecaster.observe(&load, since);
        // A drill only pretends that room is short.
        if facts.drill.is_some() { v1::VolumeForecast::default() } else { self.forecaster.forecast(&load) }
    }

    /// The bytes of each log that pressure may trim or evict, as of the last look.
    pub(super) fn freeable(&self) -> &BTreeMap<PartitionId, u64> {
        &self.freeable
    }

    /// Also returns the bytes that pressure would free.
    fn measure(&mut self, state: &State) -> (BTreeMap<TopicId, TopicLoad>, u64) {
        let (before, guard) = (std::mem::take(&mut self.kept), guard(state));
        let (mut topics, mut spare, mut freeable) = (BTreeMap::new(), BTreeMap::new(), 0);
        self.freeable.clear();
        for (partition, replica) in state.replicas.iter().filter(|(id, _)| !state.volume.is_offset_store(id))
        {
            let Some(log) = state.volume.log(partition).filter(|log| log.log_end.get() > 0) else { continue };
            let settings = &replica.settings;
            let shrinks = settings.cleaning.is_some()
                || settings.tiering.is_some()
                || settings.on_pressure != OnPressure::Refuse;
            let account = shrinks
                .then(|| state.volume.retention().sealed_account(*partition, guard(partition, &replica.role)))
                .flatten();
            freeable += account.as_ref().map_or(0, |account| account.freeable_bytes);
            if let Some(account) = account.as_ref().filter(|account| account.freeable_bytes > 0) {
                self.freeable.insert(*partition, account.freeable_bytes);
            }
            let kept = account.map_or(log.bytes, |account| account.held_bytes.values().sum()) as f64;
            self.kept.insert(*partition, kept);

            // A move ends before it takes the volume to a mark.
            let written =
                if replica.arrival == v1::Arrival::None { replica.tracked.stored_bytes as f64 } else { 0.0 };
            let grown = kept - before.get(partition).copied().unwrap_or(0.0);
            let is_limited = settings.retention_bytes_max.is_some() || settings.retention_age_max.is_some();
            let load = TopicLoad {
                kept,
                // The account of a log that shrinks grows by whole segments.
                grown: if shrinks && written > 0.0 { grown } else { grown.min(written) },
                written: (is_limited && !shrinks).then_some(written),
                ..limits(state, partition, replica)
            };
            topics.entry(partition.topic_id).or_insert(TopicLoad::EMPTY).add(load);
            let least = spare.entry(partition.topic_id).or_insert(f64::INFINITY);
            *least = least.min(load.kept_max - log.bytes as f64);
        }
        let image = state.context.image();
        for (id, topic) in &mut topics {
            let config = image.topics.get(id).and_then(|info| info.config).unwrap_or_default();
            topic.kept_max = topic.kept_max.min(part_of_topic_limit(&config, topic.kept, spare[id]));
        }
        (topics, freeable)
    }
}

fn limits(state: &State, partition: &PartitionId, replica: &Replica) -> TopicLoad {
    let retention_s = replica.settings.retention_age_max.map_or(f64::INFINITY, |age| age.as_secs_f64());
    let oldest_ms =
        state.volume.log(partition).and_then(|log| state.volume.appended_ms(partition, log.log_start));
    let age = Duration::from_millis(oldest_ms.map_or(0, |ms| state.context.cluster_ms().saturating_sub(ms)));
    TopicLoad {
        kept_max: replica.settings.retention_bytes_max.map_or(f64::INFINITY, |bytes| bytes as f64),
        retention_s,
        expires_in_s: (retention_s - age.as_secs_f64()).max(0.0),
        ..TopicLoad::EMPTY
    }
}

/// The part of a whole topic's limit that this volume gets if all partitions go on as before. The largest log here may still
/// take `spare`, which is all that the topic has left.
fn part_of_topic_limit(config: &v1::TopicConfig, kept_here: f64, spare: f64) -> f64 {
    let limit = config.retention_topic_bytes as f64;
    match (config.retention_topic_bytes, config.retention_bytes) {
        (0, _) => f64::INFINITY,
        (_, 0) => limit * kept_here / (limit - spare.max(0.0)).max(kept_here).max(1.0),
        _ => limit,
    }
}
