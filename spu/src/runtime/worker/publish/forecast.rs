//! Measures the logs of a volume for its [forecast](crate::forecast).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1;
use plimsoll_storage::log::OnPressure;

use crate::forecast::{Forecaster, Outlook, TopicLoad, VolumeLoad};
use crate::room::VolumeSpace;
use crate::runtime::worker::accounts::RoomAccounts;
use crate::runtime::worker::accounts::guards::guard;
use crate::runtime::worker::accounts::spill::Spill;
use crate::runtime::worker::accounts::usage::space;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::replica::Replica;

/// The forecast of one volume, and the sizes at the last look.
#[derive(Debug, Default)]
pub(super) struct Forecasting {
    forecaster: Forecaster,
    /// Only logs that also shrink by other means than their limits. The growth account can't tell what they keep.
    kept: BTreeMap<PartitionId, f64>,
    others: Option<f64>,
    /// Only logs of which pressure may free something.
    freeable: BTreeMap<PartitionId, u64>,
}

impl Forecasting {
    /// Takes a look that comes `since` after the last one. Call it before the survey resets the written bytes.
    pub(super) fn look(&mut self, logs: &LocalLogs, accounts: &mut RoomAccounts, since: Duration) -> Outlook {
        let facts = logs.volume().facts();
        let ours = facts.used_bytes + facts.preallocated_bytes + facts.pending_bytes;
        let others =
            facts.drill.is_none().then_some(facts.capacity_bytes as f64 - (facts.free_bytes + ours) as f64);
        let before = std::mem::replace(&mut self.others, others);
        let topics = self.measure(logs, accounts);
        let freeable: u64 = self.freeable.values().sum();
        let room = |level| {
            (facts.free_bytes + freeable).saturating_sub(logs.volume().space().marks().bytes(level).enter)
                as f64
        };
        let load = VolumeLoad {
            topics,
            others_grown: others.zip(before).map_or(0.0, |(now, before)| now - before),
            room: [DiskLevel::Reclaim, DiskLevel::Throttle, DiskLevel::ReadOnly].map(room),
        };
        self.forecaster.observe(&load, since);
        // A drill only pretends that room is short.
        if facts.drill.is_some() {
            return Outlook::default();
        }
        self.forecaster.outlook(&load, |expected| {
            let space = VolumeSpace { free_bytes: facts.free_bytes + freeable, ..space(logs.volume()) };
            accounts.refusals.rule().bytes_until_refusal(accounts.usage.account(), space, &expected)
        })
    }

    /// The bytes of each log that pressure may trim or evict, as of the last look.
    pub(super) fn freeable(&self) -> &BTreeMap<PartitionId, u64> {
        &self.freeable
    }

    /// Returns the topics with records. Renews the bytes that pressure may free.
    fn measure(&mut self, logs: &LocalLogs, accounts: &mut RoomAccounts) -> BTreeMap<TopicId, TopicLoad> {
        let kept_before = std::mem::take(&mut self.kept);
        self.freeable.clear();
        let mut topics = BTreeMap::new();
        let mut spare = BTreeMap::new();
        for (partition, replica) in
            logs.replicas().iter().filter(|(id, _)| !logs.volume().is_offset_store(id))
        {
            let Some(log) = logs.volume().log(partition).filter(|log| log.log_end.get() > 0) else {
                continue;
            };
            // A move ends before it takes the volume to a mark.
            let written =
                if replica.arrival == v1::Arrival::None { replica.tracked.stored_bytes as f64 } else { 0.0 };
            let mut load = TopicLoad { kept: log.bytes as f64, ..limits(logs, partition, replica) };
            if shrinks(replica) {
                load.kept =
                    self.measure_kept(logs, &accounts.spill, *partition, replica).unwrap_or(load.kept);
                self.kept.insert(*partition, load.kept);
                // The account of such a log grows by whole segments.
                let grown = load.kept - kept_before.get(partition).copied().unwrap_or(0.0);
                load.grown = if written > 0.0 { grown } else { grown.min(0.0) };
            } else if load.kept_max.is_finite() || load.retention_s.is_finite() {
                load.written = Some(written);
            }
            topics.entry(partition.topic_id).or_insert(TopicLoad::EMPTY).add(load);
            let least = spare.entry(partition.topic_id).or_insert(f64::INFINITY);
            *least = least.min(load.kept_max - log.bytes as f64);
        }
        let image = logs.context().image();
        let shrinking: BTreeSet<TopicId> = self.kept.keys().map(|partition| partition.topic_id).collect();
        for (id, topic) in &mut topics {
            let change = accounts.usage.account_mut().take_change(*id);
            if !shrinking.contains(id) {
                topic.grown = change as f64;
            }
            let config = image.topics.get(id).and_then(|info| info.acting_config()).unwrap_or_default();
            topic.kept_max = topic.kept_max.min(part_of_topic_limit(&config, topic.kept, spare[id]));
            if accounts.refusals.reason_of(*id).is_some() {
                topic.kept_max = topic.kept;
            }
        }
        topics
    }

    /// Returns the bytes of a log that no reclaim can free, and notes the others.
    fn measure_kept(
        &mut self,
        logs: &LocalLogs,
        spill: &Spill,
        partition: PartitionId,
        replica: &Replica,
    ) -> Option<f64> {
        let account = logs
            .volume()
            .retention()
            .sealed_account(partition, guard(logs, spill)(&partition, &replica.role))?;
        if account.freeable_bytes > 0 {
            self.freeable.insert(partition, account.freeable_bytes);
        }
        Some(account.held_bytes.values().sum::<u64>() as f64)
    }
}

/// True if cleaning, uploads or pressure may free the records of this log.
fn shrinks(replica: &Replica) -> bool {
    let settings = &replica.settings;
    settings.cleaning.is_some() || settings.tiering.is_some() || settings.on_pressure != OnPressure::Refuse
}

fn limits(logs: &LocalLogs, partition: &PartitionId, replica: &Replica) -> TopicLoad {
    let retention_s = replica.settings.retention_age_max.map_or(f64::INFINITY, |age| age.as_secs_f64());
    let oldest_ms =
        logs.volume().log(partition).and_then(|log| logs.volume().appended_ms(partition, log.log_start));
    let age = Duration::from_millis(oldest_ms.map_or(0, |ms| logs.context().cluster_ms().saturating_sub(ms)));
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
