//! Applies the [rules for floods](crate::room) to a volume: stops and slows topics, and tells others of it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;

use super::holds;
use super::spill::Spill;
use super::usage::{Usage, space};
use crate::replica::Leader;
use crate::room::{
    ExpectedGrowth, GrowthAccount, Prospects, Runaways, SLOWING_MAX, VolumeSpace, WriteBudget,
};
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::replica::Role;

/// Time in which the leaders of a stopped topic hear of the stop, and name its clients in a heartbeat.
const CLIENTS_NAMED_WITHIN: Duration = Duration::from_secs(2);

/// The moment at which a topic was stopped.
#[derive(Clone, Copy, Debug)]
struct Stop {
    at: Duration,
    room_bytes: u64,
}

/// The topics that one volume stops or slows.
#[derive(Debug, Default)]
pub(crate) struct Floods {
    runaways: Runaways,
    budget: WriteBudget,
    /// The stops of this run.
    stops: BTreeMap<TopicId, Stop>,
    /// Topics that are led here, and that a follower has stopped.
    stopped_on_followers: BTreeSet<TopicId>,
    /// As of the last review of the budget that found growth ahead of it.
    is_room_coming: bool,
}

impl Floods {
    /// Goes on with the topics that the volume has stored as stopped.
    pub(super) fn with_stopped(stopped: BTreeMap<TopicId, u64>) -> Self {
        Self { runaways: Runaways::with_stopped(stopped), ..Self::default() }
    }

    pub(crate) fn note_stop_on_follower(&mut self, topic: TopicId) {
        self.stopped_on_followers.insert(topic);
    }

    pub(crate) fn stops(&self, topic: TopicId) -> bool {
        self.runaways.stopped().contains_key(&topic)
    }

    pub(crate) fn slows(&self, topic: TopicId) -> bool {
        self.budget.slows(topic)
    }

    /// True if a stopped topic may still wait for its leaders to move, and go on slowly meanwhile. That time is bounded as
    /// any slowing is, and the topic gets at most half of the room that was left.
    pub(crate) fn awaits_handover(&self, topic: TopicId, space: VolumeSpace, now: Duration) -> bool {
        let stop = self.stops.get(&topic);
        stop.is_some_and(|stop| now < stop.at + SLOWING_MAX && space.room() > stop.room_bytes / 2)
    }

    /// Adds the stopped and the slowed topics to the facts of the volume.
    pub(super) fn show(&self, account: &GrowthAccount, facts: &mut v1::VolumeFacts, now: Duration) {
        let mut stopped: Vec<TopicId> = self.runaways.stopped().keys().copied().collect();
        stopped.sort_by_key(|topic| Reverse(account.bytes_of(*topic)));
        stopped.truncate(v1::VolumeFacts::RUNAWAYS_MAX);
        let runaway = |topic: &TopicId| v1::RunawayTopic {
            topic_id: topic.to_bytes(),
            bytes: account.bytes_of(*topic),
            is_new: self.stops.get(topic).is_some_and(|stop| now < stop.at + CLIENTS_NAMED_WITHIN),
        };
        facts.runaways = stopped.iter().map(runaway).collect();

        let slowed = self.budget.slowing().into_iter().flat_map(|slowing| &slowing.topics);
        let slowed = slowed.take(v1::VolumeFacts::RUNAWAYS_MAX);
        facts.slowing = self.budget.slowing().map(|slowing| v1::VolumeSlowing {
            topic_ids: slowed.clone().map(|topic| topic.to_bytes()).collect(),
            bytes_per_s: slowing.bytes_per_s,
            before_bytes_per_s: slowing.before_bytes_per_s,
            left_ms: millis(slowing.ends_at.saturating_sub(now)),
        });

        let mut seen = BTreeSet::new();
        let named = stopped.iter().chain(&self.stopped_on_followers).chain(slowed);
        facts.clients = named
            .filter(|topic| seen.insert(**topic))
            .map(|topic| v1::TopicClients { topic_id: topic.to_bytes(), clients: account.clients_of(*topic) })
            .filter(|named| !named.clients.is_empty())
            .take(v1::VolumeFacts::RUNAWAYS_MAX)
            .collect();
    }

    /// The stopped topics, each with its size at the stop.
    pub(super) fn stopped(&self) -> &BTreeMap<TopicId, u64> {
        self.runaways.stopped()
    }

    /// See [`Runaways::leading`].
    pub(super) fn leading(&self, account: &GrowthAccount) -> BTreeSet<TopicId> {
        self.runaways.leading(account)
    }

    /// Counts the growth of a topic. Returns true if a review of the budget is due.
    pub(super) fn charge(
        &mut self,
        topic: TopicId,
        grown_bytes: u64,
        space: VolumeSpace,
        now: Duration,
    ) -> bool {
        self.budget.charge(topic, grown_bytes, space, now)
    }

    /// True if the next batch of a log that is led here should wait for the budget.
    pub(crate) fn waits_for_budget(&self, topic: TopicId, leader: &Leader, now: Duration) -> bool {
        self.budget.delays(topic, now) && (self.is_room_coming || leader.has_successor())
    }

    /// Bytes that the volume takes until its next stop, if it grows like this and deletions add `freeable_bytes` to its room.
    pub(crate) fn bytes_until_stop(
        &self,
        logs: &LocalLogs,
        account: &GrowthAccount,
        freeable_bytes: u64,
        expected: ExpectedGrowth,
    ) -> Option<f64> {
        let space = space(&logs.volume);
        let space = VolumeSpace { free_bytes: space.free_bytes + freeable_bytes, ..space };
        may_stop(logs).then(|| self.runaways.bytes_until_stop(account, space, expected))?
    }

    pub(super) fn forget_ended_stops_on_followers(&mut self, logs: &LocalLogs, account: &GrowthAccount) {
        self.stopped_on_followers.retain(|topic| {
            let mut leaders = account.logs_of(*topic).filter_map(|log| logs.leader(&log));
            leaders.any(|leader| leader.stopped_follower().is_some())
        });
    }

    /// Ends and begins stops. Returns the topics that have changed.
    pub(super) fn review_stops(
        &mut self,
        logs: &LocalLogs,
        usage: &mut Usage,
        spill: &Spill,
    ) -> BTreeSet<TopicId> {
        let space = space(&logs.volume);
        let judged = if may_stop(logs) { space } else { VolumeSpace { slow_below: 0, ..space } };
        let facts = logs.volume.facts();
        usage.account_mut().set_usable(space.free_bytes + facts.used_bytes + facts.pending_bytes, space);
        let growth = usage.account_mut().take_growth();
        let before: BTreeSet<TopicId> = self.stopped().keys().copied().collect();
        self.runaways.review(usage.account(), &growth, judged, &VolumeProspects { logs, usage, spill });
        let after: BTreeSet<TopicId> = self.stopped().keys().copied().collect();
        if after != before {
            let stop = Stop { at: logs.now(), room_bytes: space.room() };
            self.stops.retain(|topic, _| after.contains(topic));
            self.stops.extend(after.difference(&before).map(|topic| (*topic, stop)));
            log_stops(logs, after.difference(&before));
        }
        &before ^ &after
    }

    /// Ends and begins the slowing. Returns the topics that have changed.
    pub(super) fn review_budget(&mut self, logs: &LocalLogs, account: &GrowthAccount) -> BTreeSet<TopicId> {
        let slowed =
            |budget: &WriteBudget| budget.slowing().map(|slowing| slowing.topics.clone()).unwrap_or_default();
        let before = slowed(&self.budget);
        let mut has_help = false;
        self.budget.review(account, space(&logs.volume), logs.now(), |topics| {
            has_help = self.runaways.awaits_reclaim() || is_room_coming(logs);
            has_help || can_go_on_elsewhere(logs, account, topics)
        });
        self.is_room_coming = has_help;
        &before ^ &slowed(&self.budget)
    }
}

/// A drill only pretends that room is short.
fn may_stop(logs: &LocalLogs) -> bool {
    logs.volume.facts().drill.is_none()
}

/// Answers the questions of the rule for floods.
struct VolumeProspects<'a> {
    logs: &'a LocalLogs,
    usage: &'a Usage,
    spill: &'a Spill,
}

impl Prospects for VolumeProspects<'_> {
    fn needs_room(&self, topic: TopicId) -> bool {
        self.usage.account().logs_of(topic).any(|log| !self.usage.is_at_limit(self.logs, &log, 0))
    }

    fn can_free(&self, bytes: u64, floods: &BTreeSet<TopicId>) -> bool {
        let is_leaving =
            |log: &PartitionId| floods.contains(&log.topic_id) && self.spill.is_uploading(self.logs, log);
        self.logs.volume.facts().pending_bytes + holds::freeable_bytes(self.logs, self.spill, is_leaving)
            >= bytes
    }
}

/// A flood through many topics gets one line.
fn log_stops<'a>(logs: &LocalLogs, stopped: impl Iterator<Item = &'a TopicId>) {
    let image = logs.context.image();
    let mut topics = stopped.filter_map(|topic| image.topics.get(topic));
    if let Some(first) = topics.next() {
        let what = "a topic fills the volume, and is refused so that the others keep the last room";
        let advice = match topics.count() {
            0 => "limit the topic, or make room".to_owned(),
            more => format!("limit this topic and {more} more (see `plimsoll cluster health`), or make room"),
        };
        logs.context.report(first.name.clone(), what, &advice);
    }
}

/// True if a partition of these topics can go on without this volume, once the other nodes know of the shortage.
fn can_go_on_elsewhere(logs: &LocalLogs, account: &GrowthAccount, topics: &BTreeSet<TopicId>) -> bool {
    let can_leave = |partition: PartitionId| match logs.replicas.get(&partition).map(|replica| &replica.role)
    {
        Some(Role::Leads(leader)) => leader.has_successor(),
        // Its leader must hear of a stop before the records in flight have taken the last room.
        Some(Role::Follows(_)) => true,
        Some(Role::Idle) | None => false,
    };
    topics.iter().flat_map(|topic| account.logs_of(*topic)).any(can_leave)
}

/// True while deletions or a move are about to free room.
fn is_room_coming(logs: &LocalLogs) -> bool {
    let image = logs.context.image();
    let is_here = |replica: &v1::ReplicaAssignment| replica.volume_id == logs.context.place.volume.0[..];
    let is_leaving = |partition: &PartitionId| {
        let moving = image.partition(partition).and_then(|info| info.reassignment.as_ref());
        moving.is_some_and(|moving| !moving.to.iter().any(is_here))
    };
    logs.volume.space().is_freeing() || logs.replicas.keys().any(is_leaving)
}
