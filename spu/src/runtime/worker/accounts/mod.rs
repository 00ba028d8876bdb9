//! The accounts of a volume's room: which topics take it, which are held back, and what no reclaim may free.

pub(crate) mod arrivals;
pub(crate) mod cleaning;
pub(crate) mod floods;
pub(crate) mod guards;
pub(crate) mod holds;
pub(crate) mod kept;
pub(crate) mod spill;
pub(crate) mod usage;

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{self, ErrorDetail, ReplicaRoom};
use plimsoll_storage::space::Refusal;
use plimsoll_storage::volume::Volume;

use self::cleaning::CleaningSummary;
use self::floods::Floods;
use self::holds::HoldSummary;
use self::kept::KeptTopics;
use self::spill::Spill;
use self::usage::{Usage, space};
use super::logs::LocalLogs;
use super::logs::remote::name_failure;
use crate::room::Runaways;

/// The accounts of one volume. Each has private state.
pub(crate) struct RoomAccounts {
    pub(crate) usage: Usage,
    pub(crate) floods: Floods,
    pub(crate) kept: KeptTopics,
    pub(crate) spill: Spill,
    holds: HoldSummary,
    cleaning: CleaningSummary,
}

impl RoomAccounts {
    /// Goes on with the topics that the volume has stored as stopped.
    pub(crate) fn new(volume: &Volume) -> Self {
        Self {
            usage: Usage::default(),
            floods: Floods::with_stopped(volume.stopped_topics().clone()),
            kept: KeptTopics::default(),
            spill: Spill::default(),
            holds: HoldSummary::default(),
            cleaning: CleaningSummary::default(),
        }
    }

    /// Takes all logs of a volume that was just opened.
    pub(crate) fn adopt_all(&mut self, logs: &mut LocalLogs) {
        self.usage = Usage::default();
        for partition in logs.volume.partitions() {
            logs.adopt(partition);
            self.note(logs, partition);
        }
    }

    /// Must be called when a log may have changed, and after each append.
    pub(crate) fn note(&mut self, logs: &mut LocalLogs, partition: PartitionId) {
        let Some(grown_bytes) = self.usage.note(logs, partition) else { return };
        let space = space(&logs.volume);
        if self.floods.charge(partition.topic_id, grown_bytes, space, logs.now()) {
            self.review_budget(logs);
        }
        if Runaways::is_due(self.usage.account(), space) {
            self.review_stops(logs);
        }
    }

    /// Ends the stops and the slowing that have no reason any more, looks for floods, and renews the summary of the holds.
    pub(crate) fn tick(&mut self, logs: &mut LocalLogs, now: Duration) {
        self.review_stops(logs);
        self.review_budget(logs);
        self.floods.forget_ended_stops_on_followers(logs, self.usage.account());
        self.holds.renew(logs, &self.spill, now);
        self.cleaning.renew(&logs.volume, &logs.replicas, now);
    }

    /// True if the volume refuses the next batch of a log, because its topic fills the volume.
    pub(crate) fn is_stopped(&self, logs: &LocalLogs, partition: &PartitionId, batch_bytes: u64) -> bool {
        self.floods.stops(partition.topic_id) && !self.usage.is_at_limit(logs, partition, batch_bytes)
    }

    /// The room that a follower reports to its leader.
    pub(crate) fn room_of_follower(&self, logs: &LocalLogs, partition: &PartitionId) -> ReplicaRoom {
        if self.is_stopped(logs, partition, 0) {
            ReplicaRoom::Stopped
        } else if self.floods.slows(partition.topic_id) || self.usage.is_ahead(&logs.volume, partition) {
            ReplicaRoom::Short
        } else {
            ReplicaRoom::Enough
        }
    }

    /// Converts a refusal into the error that producers get: DISK_FULL or VOLUME_FAILED.
    pub(crate) fn refused(&self, logs: &LocalLogs, refusal: Refusal) -> ErrorDetail {
        let facts = logs.volume.facts();
        match refusal {
            Refusal::Failed(_) => logs.context.place.failed(&facts),
            Refusal::Full(shortage) => {
                let retry_after = logs.volume.level().retry_after(logs.now());
                let mut detail = logs.context.place.disk_full(&facts, shortage.cause, shortage.needed_bytes);
                detail.message += &self.holds.in_words(facts.capacity_bytes);
                if let Some(cleaning) = self.cleaning.facts() {
                    let (bytes, wait) = (cleaning.bytes, cleaning.waits_for().in_words());
                    detail.message += &format!("; compacted topics take {bytes} bytes: {wait}");
                }
                name_failure(logs, detail).retry_after(retry_after)
            }
        }
    }

    /// Fills in the fields about the topics that take or hold the room.
    pub(crate) fn show(&self, facts: &mut v1::VolumeFacts, now: Duration) {
        facts.cleaning = self.cleaning.facts().cloned();
        facts.holds = self.holds.largest().to_vec();
        facts.held_topics = self.kept.held().to_vec();
        self.floods.show(self.usage.account(), facts, now);
    }

    fn review_stops(&mut self, logs: &mut LocalLogs) {
        let changed = self.floods.review_stops(logs, &mut self.usage, &self.spill);
        self.spill.name_floods(logs, || self.floods.leading(self.usage.account()));
        self.tell_leaders(logs, changed);
        if let Err(error) = logs.volume.store_stopped_topics(self.floods.stopped()) {
            logs.context.report_disk_error("the node can't store which topics it has stopped", &error);
        }
    }

    fn review_budget(&mut self, logs: &mut LocalLogs) {
        let changed = self.floods.review_budget(logs, self.usage.account());
        self.tell_leaders(logs, changed);
    }

    /// Lets the followers of these topics report their room again.
    fn tell_leaders(&self, logs: &mut LocalLogs, topics: BTreeSet<TopicId>) {
        if topics.is_empty() {
            return;
        }
        for topic in topics {
            self.usage.account().logs_of(topic).for_each(|log| logs.volume.watchlist().note_change(log));
        }
        logs.context.shared.wake_fetchers();
    }
}
