//! Consumer offsets as the [`crate::group`] module uses them. Ordinary replication commits them. A read
//! returns only after everything that it has read is committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::Offset;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::{self, ErrorDetail, produce_response};
use plimsoll_storage::offsets::{Change, GroupOffsets, OffsetValue, PendingOffsets, StoredTransactions};
use tokio::sync::oneshot;

use super::{NodeHandle, lowering};
use crate::runtime::messages::work::Condition;
use crate::runtime::messages::work::{ReadOffsets, StoreOffsets, Wanted, Work};
use crate::runtime::meter::commits::Commits;
use crate::runtime::refusal;
use crate::runtime::request::{LedOffsets, ProduceResult};
use crate::runtime::shared::floors::GroupFloors;

/// Largest number of keys of a group that one log entry deletes. Each key has the name of the group, and the entry must fit
/// a store that can't grow.
fn keys_deleted_at_once(group: &str) -> usize {
    (6400 / group.len().max(200)).max(1)
}

/// Offsets with the longest texts must fit the smallest store, too.
const LOWERED_AT_ONCE: usize = 4;

/// A node, for the coordinators of consumer groups and of transactions.
#[derive(Clone, Copy)]
pub struct OffsetsHandle<'a> {
    pub(super) node: &'a NodeHandle,
}

impl<'a> OffsetsHandle<'a> {
    /// Partitions of the internal topic that this run of the node leads, except those that wait for the back-up.
    pub fn led_offsets(self) -> Vec<LedOffsets> {
        let image = self.node.metadata();
        let (me, incarnation) = self.node.identity();
        let mine = |info: &&v1::PartitionInfo| {
            let waits = image.object_store.as_ref().is_some_and(|store| store.lacks_groups(info.index));
            info.leader == me.0 && Incarnation(info.leader_incarnation) == incarnation && !waits
        };
        let Some(topic) = image.topic_by_name(OFFSETS_TOPIC) else { return Vec::new() };
        let Ok(topic_id) = TopicId::from_slice(&topic.topic_id) else { return Vec::new() };
        let led = |info: &v1::PartitionInfo| LedOffsets {
            partition: PartitionId { topic_id, index: info.index },
            leader_epoch: LeaderEpoch(info.leader_epoch),
        };
        topic.partitions.iter().filter(mine).map(led).collect()
    }

    /// Commits changes. Returns when every in-sync replica has synced them. Cancel safe, but a cancelled call
    /// may still take effect.
    ///
    /// # Errors
    /// [`ErrorDetail`]. Its outcome tells whether the changes may have been written.
    pub async fn store_offsets(
        self,
        led: LedOffsets,
        changes: Vec<Change>,
        timeout: Duration,
    ) -> Result<(), ErrorDetail> {
        self.store_if(led, changes, None, timeout).await
    }

    /// Deletes the offsets of a group in these partitions, also the `pending` ones.
    ///
    /// # Errors
    /// As [`Self::store_offsets`]. Some of the offsets may be deleted.
    pub(crate) async fn delete_offsets(
        self,
        led: LedOffsets,
        group: &str,
        partitions: &[PartitionId],
        pending: &PendingOffsets,
        timeout: Duration,
    ) -> Result<(), ErrorDetail> {
        let changes_per_key = if pending.partitions().next().is_some() { 2 } else { 1 };
        for part in partitions.chunks(keys_deleted_at_once(group).div_ceil(changes_per_key)) {
            self.store_offsets(led, pending.deletion(group, part), timeout).await?;
        }
        Ok(())
    }

    /// Deletes the offsets in `seen`, if they and the state of the group are still as seen. With `ends_group`, also
    /// deletes that state. If a member joins or commits in the meantime, the offsets stay. Of more offsets than one
    /// log entry can delete, some may be gone then.
    ///
    /// # Errors
    /// As [`Self::store_offsets`]; `EXPECTATION_FAILED` if the group has changed.
    pub async fn expire_offsets(
        self,
        led: LedOffsets,
        group: String,
        mut seen: GroupOffsets,
        ends_group: bool,
        timeout: Duration,
    ) -> Result<(), ErrorDetail> {
        loop {
            let part = std::iter::from_fn(|| seen.offsets.pop_first()).take(keys_deleted_at_once(&group));
            let part = GroupOffsets { group: seen.group, offsets: part.collect(), ..GroupOffsets::default() };
            let offset = |partition: &PartitionId| Change::Offset {
                group: group.clone(),
                partition: *partition,
                value: None,
            };
            let mut changes: Vec<Change> = part.offsets.keys().map(offset).collect();
            let has_room = changes.len() < keys_deleted_at_once(&group);
            let is_last = seen.offsets.is_empty() && (has_room || !ends_group);
            if ends_group && is_last {
                changes.push(Change::Group { group: group.clone(), value: None });
            }
            let is_same = move |kept: &GroupOffsets| {
                kept.group == part.group
                    && part
                        .offsets
                        .iter()
                        .all(|(partition, value)| kept.offsets.get(partition) == Some(value))
            };
            let condition =
                Condition { group: group.clone(), holds: Box::new(move |kept| kept.is_some_and(&is_same)) };
            self.store_if(led, changes, Some(condition), timeout).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// As [`Self::store_offsets`]; `EXPECTATION_FAILED` unless the condition holds.
    pub(crate) async fn store_if(
        self,
        led: LedOffsets,
        mut changes: Vec<Change>,
        condition: Option<Condition>,
        timeout: Duration,
    ) -> Result<(), ErrorDetail> {
        self.with_notes(|own, image| {
            changes.iter_mut().for_each(|change| lowering::keep_new(own, image, change))
        });
        let worker = self.node.worker_of(&led.partition)?;
        let (reply, answer) = oneshot::channel();
        let deadline = self.node.clock().now() + timeout;
        let work = Work::StoreOffsets(StoreOffsets { led, changes, condition, deadline, reply });
        // The changes may be in the worker's queue. Without its answer, their outcome is unknown.
        match self.node.ask(worker, work, answer, timeout).await {
            Ok(result) => committed(result),
            Err(detail) => Err(ErrorDetail { outcome: v1::Outcome::Unknown.into(), ..detail }),
        }
    }

    /// Returns the stored state of one group, or of all groups. All of it is committed. Cancel safe.
    ///
    /// # Errors
    /// [`ErrorDetail`].
    pub async fn read_offsets(
        self,
        led: LedOffsets,
        group: Option<String>,
        timeout: Duration,
    ) -> Result<BTreeMap<String, GroupOffsets>, ErrorDetail> {
        let groups = self.read_groups(led, group, timeout).await?;
        // Copied here, so that the thread of the volume does not spend the time.
        Ok(groups.into_iter().map(|(name, kept)| (name, Arc::unwrap_or_clone(kept))).collect())
    }

    /// As [`Self::read_offsets`] for all groups, without a copy. A group that has not changed is the same as in the last answer.
    ///
    /// # Errors
    /// [`ErrorDetail`].
    pub async fn share_offsets(
        self,
        led: LedOffsets,
        timeout: Duration,
    ) -> Result<BTreeMap<String, Arc<GroupOffsets>>, ErrorDetail> {
        self.read_groups(led, None, timeout).await
    }

    /// First lowers the offsets that lie beyond the end of a shortened log, so that no caller sees them.
    async fn read_groups(
        self,
        led: LedOffsets,
        group: Option<String>,
        timeout: Duration,
    ) -> Result<BTreeMap<String, Arc<GroupOffsets>>, ErrorDetail> {
        loop {
            let groups = self.read(led, |reply| Wanted::Groups(group.clone(), reply), timeout).await?;
            let mut is_current = true;
            for (name, stored) in &groups {
                let outdated = self.with_notes(|own, image| lowering::outdated(own, image, stored));
                for part in outdated.chunks(keys_deleted_at_once(name).min(LOWERED_AT_ONCE)) {
                    is_current = false;
                    Box::pin(self.lower(led, name, part.to_vec(), timeout)).await?;
                }
            }
            if is_current {
                return Ok(groups);
            }
        }
    }

    /// A note leaves the node's own ones when the metadata has it. So the metadata is read second.
    fn with_notes<T>(self, look: impl FnOnce(&lowering::OwnNotes, &MetadataImage) -> T) -> T {
        let own = self.node.shared().shortened.lock().ignore_poison();
        look(&own, &self.node.metadata())
    }

    /// Replaces stored values by lower ones, unless the group has committed meanwhile.
    async fn lower(
        self,
        led: LedOffsets,
        group: &str,
        values: Vec<(PartitionId, OffsetValue, OffsetValue)>,
        timeout: Duration,
    ) -> Result<(), ErrorDetail> {
        let change = |(partition, _, new): &(PartitionId, OffsetValue, OffsetValue)| Change::Offset {
            group: group.to_owned(),
            partition: *partition,
            value: Some(new.clone()),
        };
        let changes = values.iter().map(change).collect();
        let is_same = move |kept: &GroupOffsets| {
            values.iter().all(|(partition, seen, _)| kept.offsets.get(partition) == Some(seen))
        };
        let condition =
            Condition { group: group.to_owned(), holds: Box::new(move |kept| kept.is_some_and(&is_same)) };
        match self.store_if(led, changes, Some(condition), timeout).await {
            Err(detail) if detail.reason() != v1::Reason::ExpectationFailed => {
                Err(ErrorDetail { outcome: v1::Outcome::NotWritten.into(), ..detail })
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// As [`Self::read_offsets`], for all transactional ids.
    pub(crate) async fn read_transactions(
        self,
        led: LedOffsets,
        timeout: Duration,
    ) -> Result<StoredTransactions, ErrorDetail> {
        self.read(led, Wanted::Transactions, timeout).await
    }

    async fn read<T>(
        self,
        led: LedOffsets,
        wanted: impl FnOnce(oneshot::Sender<T>) -> Wanted,
        timeout: Duration,
    ) -> Result<T, ErrorDetail> {
        let worker = self.node.worker_of(&led.partition)?;
        let (reply, read) = oneshot::channel();
        let (sender, answer) = oneshot::channel();
        let deadline = self.node.clock().now() + timeout;
        let work = Work::ReadOffsets(ReadOffsets { led, wanted: wanted(reply), deadline, committed: sender });
        let result = self.node.ask(worker, work, answer, timeout).await.and_then(committed);
        // A read changes nothing, so its outcome is never unknown.
        result.map_err(|detail| ErrorDetail { outcome: v1::Outcome::NotWritten.into(), ..detail })?;
        read.await.map_err(|_| refusal::shutting_down())
    }

    /// True while the controllers can't have replaced this node for its silence.
    pub(crate) fn has_lease(self) -> bool {
        self.node.shared().lease.borrow().runs(self.node.clock().now())
    }

    /// Sets the lowest offsets that active groups still have to read. In topics with the policy `Trim`, disk
    /// pressure trims no records from there on.
    pub fn set_group_floors(self, floors: GroupFloors) {
        self.node.shared().group_floors.send_modify(|kept| kept.replace(floors));
    }

    /// Sets [`GroupFloors::is_cut_off`].
    pub(crate) fn doubt_group_floors(self, is_cut_off: bool) {
        self.node.shared().group_floors.send_modify(|kept| kept.is_cut_off = is_cut_off);
    }

    /// Protects the records from this offset on at once.
    pub(crate) fn lower_group_floor(self, partition: PartitionId, offset: Offset) {
        self.node.shared().group_floors.send_modify(|kept| kept.lower(partition, offset));
    }

    /// Must be called before the node asks the coordinators. Their answers then include all floors that were lowered so far.
    pub(crate) fn expect_group_floors(self) {
        self.node
            .shared()
            .group_floors
            .send_if_modified(|kept| !std::mem::take(&mut kept.lowered).is_empty());
    }

    /// End of the records of a leader epoch in this node's replica. `None` if the log does not remember it.
    /// A restarted leader refuses until its followers have confirmed its log.
    pub(crate) async fn epoch_end(
        self,
        partition: PartitionId,
        epoch: LeaderEpoch,
    ) -> Result<Option<Offset>, ErrorDetail> {
        let (reply, answer) = oneshot::channel();
        self.node
            .ask(
                self.node.worker_of(&partition)?,
                Work::EpochEnd { partition, epoch, reply },
                answer,
                Duration::ZERO,
            )
            .await?
    }

    /// Topics that disk pressure may trim and that have a replica on this node.
    pub fn trimmed_topics(self) -> Vec<TopicId> {
        self.topics_here(|config| pressure_trims(config) && !config.keeps_unread)
    }

    /// Topics that keep unread records and that have a replica on this node, each with the groups that it names.
    pub(crate) fn kept_topics(self) -> BTreeMap<TopicId, String> {
        let image = self.node.metadata();
        let named = |id| Some((id, image.topics.get(&id)?.named_groups().to_owned()));
        self.topics_here(|config| config.keeps_unread).into_iter().filter_map(named).collect()
    }

    /// True if one of them has been near its limit since the last call.
    pub(crate) fn take_wish_for_floors(self) -> bool {
        self.node.shared().wants_floors.swap(false, std::sync::atomic::Ordering::Relaxed)
    }

    fn topics_here(self, is_wanted: fn(&v1::TopicConfig) -> bool) -> Vec<TopicId> {
        let image: Arc<MetadataImage> = self.node.metadata();
        let me = self.node.identity().0;
        let is_here = |topic: &&v1::TopicInfo| {
            topic.config.as_ref().is_some_and(is_wanted)
                && topic.partitions.iter().any(|p| p.replicas.iter().any(|r| r.spu_id == me.0))
        };
        let id = |topic: &v1::TopicInfo| TopicId::from_slice(&topic.topic_id).ok();
        image.topics.values().filter(is_here).filter_map(id).collect()
    }

    /// The offsets from which this node computes lags.
    pub fn commits(self) -> &'a Commits {
        &self.node.shared().meter.commits
    }
}

/// Returns whether the floors of the groups matter for a topic. With `Trim` they limit reclaim. With
/// `TrimPastGroups` they only show in a reclaim plan which records the groups would lose.
fn pressure_trims(config: &v1::TopicConfig) -> bool {
    matches!(config.on_pressure(), v1::OnPressure::Trim | v1::OnPressure::TrimPastGroups)
}

fn committed(result: ProduceResult) -> Result<(), ErrorDetail> {
    match result {
        produce_response::Result::Ack(_) => Ok(()),
        produce_response::Result::Error(detail) => Err(detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_groups_have_read_is_asked_of_every_topic_that_pressure_trims() {
        use v1::OnPressure::{Refuse, Trim, TrimPastGroups, Unspecified};
        let asked = [Unspecified, Refuse, Trim, TrimPastGroups].map(|policy| {
            pressure_trims(&v1::TopicConfig { on_pressure: policy.into(), ..Default::default() })
        });
        assert_eq!(asked, [false, false, true, true]);
    }
}
