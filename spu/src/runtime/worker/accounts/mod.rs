//! The accounts of a volume's room: which topics take it, which are held back, and what no reclaim may free.

pub(crate) mod arrivals;
pub(crate) mod cleaning;
pub(crate) mod guards;
pub(crate) mod holds;
pub(crate) mod kept;
pub(crate) mod refusals;
pub(crate) mod spill;
pub(crate) mod usage;

use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, ErrorDetail, ReplicaRoom};
use plimsoll_storage::log::OnPressure;
use plimsoll_storage::space::Refusal;

use self::cleaning::CleaningSummary;
use self::holds::HoldSummary;
use self::kept::KeptTopics;
use self::refusals::Refusals;
use self::spill::Spill;
use self::usage::{Usage, space};
use super::logs::LocalLogs;
use super::logs::remote::name_failure;

/// The batches in flight to a follower can take this much. With less room, they could take the volume to the read-only mark.
const IN_FLIGHT_BYTES: u64 = 64 << 20;

/// The accounts of one volume. Each has private state.
#[derive(Default)]
pub(crate) struct RoomAccounts {
    pub(crate) usage: Usage,
    pub(crate) refusals: Refusals,
    pub(crate) kept: KeptTopics,
    pub(crate) spill: Spill,
    holds: HoldSummary,
    cleaning: CleaningSummary,
}

impl RoomAccounts {
    /// Takes all logs of a volume that was just opened.
    pub(crate) fn adopt_all(&mut self, logs: &mut LocalLogs) {
        self.usage = Usage::default();
        self.refusals = Refusals::of(logs.volume());
        for partition in logs.volume().partitions() {
            logs.adopt(partition);
            self.usage.note(logs, partition);
        }
        self.review_refusals(logs);
    }

    /// Must be called when a log may have changed, and after each append.
    pub(crate) fn note(&mut self, logs: &mut LocalLogs, partition: PartitionId) {
        self.usage.note(logs, partition);
        if self.refusals.rule().is_due(self.usage.account()) {
            self.review_refusals(logs);
        }
    }

    /// Ends and begins the refusals of topics, and renews the summary of the holds.
    pub(crate) fn tick(&mut self, logs: &mut LocalLogs, now: Duration) {
        self.review_refusals(logs);
        self.refusals.forget_ended_on_followers(logs);
        self.holds.renew(logs, &self.spill, now);
        self.cleaning.renew(logs.volume(), logs.replicas(), now);
    }

    /// The reason, if the volume refuses the next batch of a log because of the growth of its topic.
    pub(crate) fn refusal_of(
        &self,
        logs: &LocalLogs,
        partition: &PartitionId,
        batch_bytes: u64,
    ) -> Option<&str> {
        let reason = self.refusals.reason_of(partition.topic_id)?;
        (!self.usage.limits().is_reached(logs, partition, batch_bytes)).then_some(reason)
    }

    /// The room that a follower reports to its leader.
    pub(crate) fn room_of_follower(&self, logs: &LocalLogs, partition: &PartitionId) -> ReplicaRoom {
        let is_nearly_full = || {
            let space = space(logs.volume());
            space.free_bytes < space.throttle.exit
                && space.room() < IN_FLIGHT_BYTES
                && !space.is_read_only
                && !logs.volume().is_offset_store(partition)
                // A follower that asks for trims waits for them instead.
                && logs.replicas().get(partition).is_some_and(|replica| replica.settings.on_pressure == OnPressure::Refuse)
        };
        if self.refusal_of(logs, partition, 0).is_some() {
            ReplicaRoom::Stopped
        } else if is_nearly_full() || self.usage.is_ahead(logs.volume(), partition) {
            ReplicaRoom::Short
        } else {
            ReplicaRoom::Enough
        }
    }

    /// Converts a refusal into the error that producers get: DISK_FULL or VOLUME_FAILED.
    pub(crate) fn refused(&self, logs: &LocalLogs, refusal: Refusal) -> ErrorDetail {
        let facts = logs.volume().facts();
        match refusal {
            Refusal::Failed(_) => logs.context().place.failed(&facts),
            Refusal::Full(shortage) => {
                let retry_after = logs.volume().level().retry_after(logs.now());
                let mut detail =
                    logs.context().place.disk_full(&facts, shortage.cause, shortage.needed_bytes);
                detail.message += &self.holds.in_words(facts.capacity_bytes);
                name_failure(logs, detail).retry_after(retry_after)
            }
        }
    }

    /// Fills in the fields about the topics that take or hold the room.
    pub(crate) fn show(&self, logs: &LocalLogs, facts: &mut v1::VolumeFacts) {
        facts.cleaning = self.cleaning.facts().cloned();
        facts.holds = self.holds.largest().to_vec();
        facts.held_topics = self.kept.held().to_vec();
        self.refusals.show(logs, self.usage.account(), facts);
    }

    fn review_refusals(&mut self, logs: &mut LocalLogs) {
        let changed = self.refusals.review(logs, &mut self.usage, &self.spill);
        let account = self.usage.account();
        self.spill.name_too(logs, || self.refusals.rule().grown_most(account, space(logs.volume())));
        if changed.is_empty() {
            return;
        }
        // The followers of these topics report their room again.
        for log in changed.into_iter().flat_map(|topic| account.logs_of(topic)) {
            logs.volume_mut().watchlist().note_change(log);
        }
        logs.context().shared.wake_fetchers();
    }
}
