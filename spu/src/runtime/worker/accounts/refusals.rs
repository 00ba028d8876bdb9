//! Applies the [rule for the last room](LastRoom) to a volume, stores what it needs after a restart, and tells others of it.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_host::config::ByteSize;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::v1;
use plimsoll_storage::volume::Volume;

use super::holds;
use super::spill::Spill;
use super::usage::{ReachedLimits, Usage, space};
use crate::replica::Leader;
use crate::room::{Exceptions, GrowthAccount, LastRoom};
use crate::runtime::worker::logs::LocalLogs;

/// Time in which other nodes hear of a refusal. The leaders name the topic's clients, and the controllers move leaderships.
const KNOWN_WITHIN: Duration = Duration::from_secs(3);
/// The smallest sizes are stored at most this often, unless the level or a refusal changes.
const STORE_EVERY: Duration = Duration::from_secs(10);

/// The refusal of one topic.
#[derive(Debug)]
struct Refused {
    since: Duration,
    /// The figures for people, as of the last review.
    reason: String,
}

/// The topics that one volume refuses.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    rule: LastRoom,
    refused: BTreeMap<TopicId, Refused>,
    /// The reasons of the followers that refuse a log which is led here.
    on_followers: BTreeMap<(PartitionId, SpuId), String>,
    store_at: Duration,
}

/// Events.
impl Refusals {
    /// Goes on with the sizes that the volume has stored.
    pub(super) fn of(volume: &Volume) -> Self {
        Self { rule: LastRoom::with_sizes(volume.smallest_sizes().clone()), ..Self::default() }
    }

    pub(crate) fn note_on_follower(&mut self, partition: PartitionId, follower: SpuId, reason: &str) {
        self.on_followers.insert((partition, follower), reason.to_owned());
    }

    pub(super) fn forget_ended_on_followers(&mut self, logs: &LocalLogs) {
        self.on_followers.retain(|(partition, follower), _| {
            logs.leader(partition).is_some_and(|leader| leader.is_stopped(*follower))
        });
    }

    /// Ends and begins refusals. Returns the topics whose refusal or figures have changed.
    pub(super) fn review(
        &mut self,
        logs: &mut LocalLogs,
        usage: &mut Usage,
        spill: &Spill,
    ) -> BTreeSet<TopicId> {
        let was_short = self.rule.is_short();
        let (account, limits) = usage.account_and_limits();
        let exceptions = VolumeExceptions { logs, limits, spill, freeable_bytes: OnceCell::new() };
        self.rule.review(account, space(logs.volume()), &exceptions);

        let mut before = std::mem::take(&mut self.refused);
        let mut changed = BTreeSet::new();
        let mut begun = Vec::new();
        for &topic in self.rule.refused() {
            let reason = self.reason(logs, account, topic);
            let former = before.remove(&topic);
            changed.extend(former.as_ref().is_none_or(|former| former.reason != reason).then_some(topic));
            begun.extend(former.is_none().then_some(topic));
            let since = former.map_or(logs.now(), |former| former.since);
            self.refused.insert(topic, Refused { since, reason });
        }
        changed.extend(before.into_keys());
        self.log_begun(logs, &begun);
        if was_short != self.rule.is_short() || !begun.is_empty() || logs.now() >= self.store_at {
            self.store_sizes(logs, account);
        }
        changed
    }

    fn reason(&self, logs: &LocalLogs, account: &GrowthAccount, topic: TopicId) -> String {
        let space = space(logs.volume());
        format!(
            "it has grown by {}, and {} of room are left; it takes records again with {} more",
            ByteSize(self.rule.growth_of(account, topic)),
            ByteSize(space.room()),
            ByteSize::at_least(self.rule.missing_bytes(account, space, topic))
        )
    }

    /// Many topics that are refused at once get one line.
    fn log_begun(&self, logs: &LocalLogs, begun: &[TopicId]) {
        let image = logs.context().image();
        if let Some((id, topic)) = begun.first().and_then(|id| image.topics.get_key_value(id)) {
            let what = "the volume is short of room, and refuses a topic";
            logs.context().report(topic.name.clone(), what, &self.refused[id].reason);
        }
    }

    fn store_sizes(&mut self, logs: &mut LocalLogs, account: &GrowthAccount) {
        self.store_at = logs.now() + STORE_EVERY;
        // Version 0.3 would refuse each topic of the list.
        let most =
            if logs.volume().feature_level() > FeatureLevel::OLDEST { Volume::SMALLEST_SIZES_MAX } else { 0 };
        if let Err(error) = logs.volume_mut().store_smallest_sizes(&self.rule.smallest_sizes(account, most)) {
            logs.context().report_disk_error("the node can't store the sizes of its topics", &error);
        }
    }
}

/// Questions.
impl Refusals {
    pub(crate) fn rule(&self) -> &LastRoom {
        &self.rule
    }

    /// The figures for people, if the volume refuses this topic.
    pub(crate) fn reason_of(&self, topic: TopicId) -> Option<&str> {
        self.refused.get(&topic).map(|refused| refused.reason.as_str())
    }

    /// The same for a follower. Empty if it has told none.
    pub(crate) fn reason_on_follower(&self, partition: PartitionId, follower: SpuId) -> &str {
        self.on_followers.get(&(partition, follower)).map_or("", String::as_str)
    }

    /// True in the first seconds of a refusal, in which other nodes may not know of it.
    pub(crate) fn is_new(&self, topic: TopicId, now: Duration) -> bool {
        self.refused.get(&topic).is_some_and(|refused| now < refused.since + KNOWN_WITHIN)
    }

    /// The bytes with which all refused topics take records again, and that in words. `None` if no topic is refused.
    pub(crate) fn recovery(&self, logs: &LocalLogs, account: &GrowthAccount) -> Option<(u64, String)> {
        let missing = |topic: &TopicId| self.rule.missing_bytes(account, space(logs.volume()), *topic);
        let bytes = self.refused.keys().map(missing).max()?;
        let topics = match self.refused.len() {
            1 => "a topic, which takes".to_owned(),
            count => format!("{count} topics, each of which takes"),
        };
        Some((bytes, format!("refuses {topics} records again with {} more", ByteSize::at_least(bytes))))
    }

    /// Adds the refused topics and their clients to the facts of the volume.
    pub(super) fn show(&self, logs: &LocalLogs, account: &GrowthAccount, facts: &mut v1::VolumeFacts) {
        // The controllers move only the leaderships of the listed topics.
        let can_move =
            |topic| account.logs_of(topic).filter_map(|log| logs.leader(&log)).any(Leader::has_successor);
        let mut refused: Vec<TopicId> = self.refused.keys().copied().collect();
        refused.sort_by_cached_key(|topic| Reverse((can_move(*topic), account.bytes_of(*topic))));
        refused.truncate(v1::VolumeFacts::RUNAWAYS_MAX);
        let runaway = |topic: &TopicId| v1::RunawayTopic {
            topic_id: topic.to_bytes(),
            bytes: account.bytes_of(*topic),
            is_new: self.is_new(*topic, logs.now()),
            reason: self.refused[topic].reason.clone(),
        };
        facts.runaways = refused.iter().map(runaway).collect();
        if facts.recovery.is_empty() {
            facts.recovery = self.recovery(logs, account).map(|(_, words)| words).unwrap_or_default();
        }

        let mut seen = BTreeSet::new();
        let named = refused.into_iter().chain(self.on_followers.keys().map(|(log, _)| log.topic_id));
        facts.clients = named
            .filter(|topic| seen.insert(*topic))
            .map(|topic| v1::TopicClients { topic_id: topic.to_bytes(), clients: account.clients_of(topic) })
            .filter(|named| !named.clients.is_empty())
            .take(v1::VolumeFacts::RUNAWAYS_MAX)
            .collect();
    }
}

/// Answers the questions of the rule.
struct VolumeExceptions<'a> {
    logs: &'a LocalLogs,
    limits: &'a ReachedLimits,
    spill: &'a Spill,
    freeable_bytes: OnceCell<u64>,
}

impl Exceptions for VolumeExceptions<'_> {
    fn is_at_limit(&self, log: PartitionId) -> bool {
        self.limits.is_reached(self.logs, &log, 0)
    }

    fn freeable_bytes(&self) -> u64 {
        let count =
            || self.logs.volume().facts().pending_bytes + holds::freeable_bytes(self.logs, self.spill);
        *self.freeable_bytes.get_or_init(count)
    }
}
