//! Applies the [rules for floods](crate::room) to a volume: stops and slows topics, and tells others of it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1;

use super::replica::Role;
use super::usage::{is_at_limit, space};
use super::{State, holds, spill};
use crate::replica::Leader;
use crate::room::{
    ExpectedGrowth, GrowthAccount, Prospects, Runaways, SLOWING_MAX, VolumeSpace, WriteBudget,
};
use crate::runtime::convert::millis;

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
    pub(crate) fn with_stopped(stopped: BTreeMap<TopicId, u64>) -> Self {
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
    pub(crate) fn show(&self, account: &GrowthAccount, facts: &mut v1::VolumeFacts, now: Duration) {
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
}

/// Must be called when a topic has grown by `grown_bytes`, or a move has added records.
pub(super) fn on_growth(state: &mut State, topic: TopicId, grown_bytes: u64) {
    let space = space(state);
    let now = state.now();
    if state.floods.budget.charge(topic, grown_bytes, space, now) {
        review_budget(state);
    }
    if Runaways::is_due(state.usage.account(), space) {
        review_stops(state);
    }
}

/// Ends the stops and the slowing that have no reason any more, and looks for floods.
pub(crate) fn tick(state: &mut State) {
    review_stops(state);
    review_budget(state);
    let mut topics = std::mem::take(&mut state.floods.stopped_on_followers);
    topics.retain(|topic| leaders_of(state, *topic).any(|leader| leader.stopped_follower().is_some()));
    state.floods.stopped_on_followers = topics;
}

/// True if the next batch of a log that is led here should wait for the budget.
pub(crate) fn waits_for_budget(state: &State, topic: TopicId, leader: &Leader) -> bool {
    state.floods.budget.delays(topic, state.now()) && (state.floods.is_room_coming || leader.has_successor())
}

/// Bytes that the volume takes until its next stop, if it grows like this and deletions add `freeable_bytes` to its room.
pub(crate) fn bytes_until_stop(state: &State, freeable_bytes: u64, expected: ExpectedGrowth) -> Option<f64> {
    let space = space(state);
    let space = VolumeSpace { free_bytes: space.free_bytes + freeable_bytes, ..space };
    let runaways = Some(&state.floods.runaways).filter(|_| may_stop(state))?;
    runaways.bytes_until_stop(state.usage.account(), space, expected)
}

/// A drill only pretends that room is short. Below the feature level, no controller would raise the alert.
fn may_stop(state: &State) -> bool {
    let level = state.volume.feature_level().max(state.context.image().feature_level);
    state.volume.facts().drill.is_none() && level.has(Feature::RunawayTopics)
}

impl Prospects for State {
    fn needs_room(&self, topic: TopicId) -> bool {
        self.usage.account().logs_of(topic).any(|log| !is_at_limit(self, &log, 0))
    }

    fn can_free(&self, bytes: u64, floods: &BTreeSet<TopicId>) -> bool {
        let is_leaving = |log: &PartitionId| floods.contains(&log.topic_id) && spill::is_uploading(self, log);
        self.volume.facts().pending_bytes + holds::freeable_bytes(self, is_leaving) >= bytes
    }
}

fn review_stops(state: &mut State) {
    let space = space(state);
    let judged = if may_stop(state) { space } else { VolumeSpace { slow_below: 0, ..space } };
    let facts = state.volume.facts();
    state.usage.account_mut().set_usable(space.free_bytes + facts.used_bytes + facts.pending_bytes, space);
    let growth = state.usage.account_mut().take_growth();
    let mut runaways = std::mem::take(&mut state.floods.runaways);
    let before = runaways.stopped().clone();
    runaways.review(state.usage.account(), &growth, judged, state);
    state.floods.runaways = runaways;
    if *state.floods.runaways.stopped() != before {
        announce_stops(state, &before, Stop { at: state.now(), room_bytes: space.room() });
    }
    if let Err(error) = state.volume.store_stopped_topics(state.floods.runaways.stopped()) {
        state.context.report_disk_error("the node can't store which topics it has stopped", &error);
    }
}

/// Logs new stops, and lets the followers of all changed topics tell their leaders.
fn announce_stops(state: &mut State, before: &BTreeMap<TopicId, u64>, stop: Stop) {
    let image = state.context.image();
    let before: BTreeSet<TopicId> = before.keys().copied().collect();
    let after: BTreeSet<TopicId> = state.floods.runaways.stopped().keys().copied().collect();
    state.floods.stops.retain(|topic, _| after.contains(topic));
    state.floods.stops.extend(after.difference(&before).map(|topic| (*topic, stop)));
    // A flood through many topics gets one line.
    let mut names = after.difference(&before).filter_map(|topic| image.topics.get(topic));
    if let Some(first) = names.next() {
        let what = "a topic fills the volume, and is refused so that the others keep the last room";
        let advice = match names.count() {
            0 => "limit the topic, or make room".to_owned(),
            more => format!("limit this topic and {more} more (see `plimsoll cluster health`), or make room"),
        };
        state.context.report(first.name.clone(), what, &advice);
    }
    tell_leaders(state, &before, &after);
}

fn review_budget(state: &mut State) {
    let slowed =
        |budget: &WriteBudget| budget.slowing().map(|slowing| slowing.topics.clone()).unwrap_or_default();
    let mut budget = std::mem::take(&mut state.floods.budget);
    let before = slowed(&budget);
    let mut has_help = false;
    budget.review(state.usage.account(), space(state), state.now(), |topics| {
        has_help = is_room_coming(state);
        has_help || can_go_on_elsewhere(state, topics)
    });
    state.floods.is_room_coming = has_help;
    let after = slowed(&budget);
    state.floods.budget = budget;
    if after != before {
        tell_leaders(state, &before, &after);
    }
}

/// True if a partition of these topics can go on without this volume, once the other nodes know of the shortage.
fn can_go_on_elsewhere(state: &State, topics: &BTreeSet<TopicId>) -> bool {
    let can_leave = |partition: PartitionId| match state.replicas.get(&partition).map(|replica| &replica.role)
    {
        Some(Role::Leads(leader)) => leader.has_successor(),
        // Its leader must hear of a stop before the records in flight have taken the last room.
        Some(Role::Follows(_)) => true,
        Some(Role::Idle) | None => false,
    };
    topics.iter().flat_map(|topic| state.usage.account().logs_of(*topic)).any(can_leave)
}

/// True while deletions or a move are about to free room.
fn is_room_coming(state: &State) -> bool {
    let image = state.context.image();
    let is_here = |replica: &v1::ReplicaAssignment| replica.volume_id == state.context.place.volume.0[..];
    let is_leaving = |partition: &PartitionId| {
        let moving = image.partition(partition).and_then(|info| info.reassignment.as_ref());
        moving.is_some_and(|moving| !moving.to.iter().any(is_here))
    };
    state.floods.runaways.awaits_reclaim()
        || state.volume.is_freeing()
        || state.replicas.keys().any(is_leaving)
}

/// Lets the followers of the topics that are in only one of these sets report their room again.
fn tell_leaders(state: &mut State, before: &BTreeSet<TopicId>, after: &BTreeSet<TopicId>) {
    for topic in before.symmetric_difference(after) {
        state.usage.account().logs_of(*topic).for_each(|log| state.volume.watchlist().note_change(log));
    }
    state.context.shared.wake_fetchers();
}

fn leaders_of(state: &State, topic: TopicId) -> impl Iterator<Item = &Leader> {
    state.usage.account().logs_of(topic).filter_map(|log| match &state.replicas.get(&log)?.role {
        Role::Leads(leader) => Some(&**leader),
        Role::Follows(_) | Role::Idle => None,
    })
}
