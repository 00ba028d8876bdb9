//! Consumer offsets as the [`crate::group`] module uses them. Ordinary replication commits them. A read
//! returns only after everything that it has read is committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, Acks, ErrorDetail, Reason, produce_response};
use plimsoll_storage::log::{AppendError, Appended, LogView};
use plimsoll_storage::offsets::{Change, GroupOffsets, OffsetsError};
use tokio::sync::oneshot;

use crate::runtime::handle::NodeHandle;
use crate::runtime::job::ProduceResult;
use crate::runtime::refusal;
use crate::runtime::replica::{AckToken, Role};
use crate::runtime::work::{Shared, Work};
use crate::runtime::worker::Worker;

/// Largest number of keys of a group that one log entry deletes. Each key has the name of the group, and the entry must fit
/// an area that can't grow.
pub fn keys_deleted_at_once(group: &str) -> usize {
    (6400 / group.len().max(200)).max(1)
}

/// Largest number of changes that wait for the in-sync set.
const WAITING_MAX: usize = 16_384;

/// A partition of the internal topic that this node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LedOffsets {
    /// The partition.
    pub partition: PartitionId,
    /// The epoch in which it leads.
    pub leader_epoch: LeaderEpoch,
}

#[derive(Debug)]
pub(in crate::runtime) struct StoreOffsets {
    pub(in crate::runtime) led: LedOffsets,
    pub(in crate::runtime) changes: Vec<Change>,
    /// Expected state of a group, and of some of its offsets. If the stored state differs, nothing is changed.
    pub(in crate::runtime) seen: Option<(String, GroupOffsets)>,
    pub(in crate::runtime) deadline: Duration,
    pub(in crate::runtime) reply: oneshot::Sender<ProduceResult>,
}

#[derive(Debug)]
pub(in crate::runtime) struct ReadOffsets {
    pub(in crate::runtime) led: LedOffsets,
    /// `None` for all groups.
    pub(in crate::runtime) group: Option<String>,
    pub(in crate::runtime) deadline: Duration,
    pub(in crate::runtime) reply: oneshot::Sender<Groups>,
    pub(in crate::runtime) committed: oneshot::Sender<ProduceResult>,
}

/// Groups by name.
pub(in crate::runtime) type Groups = BTreeMap<String, Arc<GroupOffsets>>;

/// For each partition, the lowest offset that an active group still has to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupFloors {
    /// Has an entry for each partition in which an active group has committed an offset.
    pub floors: BTreeMap<PartitionId, Offset>,
    /// True if there may be groups that this node does not know. In topics with the policy `Trim`, disk
    /// pressure then trims no records that retention keeps.
    pub unknown: bool,
}

impl Default for GroupFloors {
    fn default() -> Self {
        Self { floors: BTreeMap::new(), unknown: true }
    }
}

impl GroupFloors {
    /// Returns the floor of a partition. `groups` is false if the cluster never had a group.
    pub(in crate::runtime) fn floor(
        &self,
        partition: &PartitionId,
        groups: bool,
        log: Option<LogView>,
    ) -> Option<Offset> {
        if !groups {
            return None;
        }
        if self.unknown {
            return log.map(|log| log.log_start);
        }
        self.floors.get(partition).copied()
    }
}

impl Worker {
    pub(in crate::runtime) fn on_store_offsets(&mut self, work: StoreOffsets) {
        self.store_or_hold(work, self.now());
    }

    /// Appends the changes of a request that `arrived` at this time, or holds it until the area has room.
    pub(super) fn store_or_hold(&mut self, work: StoreOffsets, arrived: Duration) {
        let checked = self.leads_offsets(&work.led).and_then(|()| self.check_seen(&work));
        let stored = match checked {
            // Sending fails if the caller no longer waits. The same applies below.
            Err(detail) => return drop(work.reply.send(produce_response::Result::Error(detail))),
            // An earlier commit must not overwrite a later one.
            Ok(()) if self.pending.offsets.holds_earlier(&work) => Err(OffsetsError::Busy),
            Ok(()) => self.store_offsets(&work.led, &work.changes),
        };
        match stored {
            Ok(Appended { base_offset: base, end_offset: end, .. }) => {
                let token = AckToken {
                    base,
                    end,
                    duplicate: false,
                    append_time_ms: None,
                    stopwatch: None,
                    reply: work.reply,
                };
                self.await_offsets(work.led.partition, work.deadline, token);
            }
            Err(OffsetsError::Busy) if self.pending.offsets.may_hold(&work, arrived, self.now()) => {
                self.pending.offsets.hold(work, arrived);
            }
            Err(error) => drop(work.reply.send(produce_response::Result::Error(self.offsets_error(&error)))),
        }
    }

    /// Checks that a group still has the state that the caller has seen.
    fn check_seen(&self, work: &StoreOffsets) -> Result<(), ErrorDetail> {
        let Some((group, seen)) = &work.seen else { return Ok(()) };
        let kept = self.volume.offsets(&work.led.partition).and_then(|table| table.group(group));
        let is_same = |kept: &GroupOffsets| {
            kept.group == seen.group
                && seen.offsets.iter().all(|(partition, value)| kept.offsets.get(partition) == Some(value))
        };
        if kept.is_some_and(is_same) {
            return Ok(());
        }
        let message = format!("group {group} has changed in the meantime; try again");
        Err(ErrorDetail::not_written(Reason::ExpectationFailed, message))
    }

    fn await_offsets(&mut self, partition: PartitionId, deadline: Duration, token: AckToken) {
        self.pending.dirty.insert(partition);
        self.pending.waited_on.insert(partition);
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        replica.waiting_acks.push(token.end, deadline, token);
    }

    /// Checks that this replica leads in that epoch and may still commit.
    pub(super) fn leads_offsets(&self, led: &LedOffsets) -> Result<(), ErrorDetail> {
        let image = self.shared.image();
        let hint = || Shared::hint(&image, &led.partition);
        let not_leader = || refusal::not_leader(&led.partition, hint(), self.shared.spu);
        let replica = self.replicas.get(&led.partition).ok_or_else(not_leader)?;
        let Role::Leads(leader) = &replica.role else { return Err(not_leader()) };
        let epoch = leader.term().epoch;
        if epoch != led.leader_epoch {
            return Err(refusal::stale_epoch(led.leader_epoch.0, epoch.0, hint()));
        }
        if replica.waiting_acks.len() >= WAITING_MAX {
            return Err(refusal::busy("commits wait for the in-sync replicas"));
        }
        let lease_runs = self.shared.lease.borrow().runs(self.now());
        // A commit needs enough in-sync members and also a running lease. Without the lease, another node may
        // lead by now.
        leader.admit(Acks::All, lease_runs).map_err(refusal::produce_refusal)?;
        if !lease_runs {
            return Err(refusal::produce_refusal(crate::replica::ProduceRefusal::LeaseRanOut));
        }
        Ok(())
    }

    fn store_offsets(&mut self, led: &LedOffsets, changes: &[Change]) -> Result<Appended, OffsetsError> {
        self.lead_offsets_growth(led);
        let (now, wall_ms) = (self.now(), self.cluster_ms());
        let stored = self.volume.commit_offsets(&led.partition, changes, led.leader_epoch, now, wall_ms);
        if stored.is_err() {
            self.check_failed();
            // A snapshot may have been appended before the refusal.
            self.pending.dirty.insert(led.partition);
        }
        stored
    }

    fn offsets_error(&self, error: &OffsetsError) -> ErrorDetail {
        match error {
            OffsetsError::Full { limit_bytes, .. } => {
                let mut detail = ErrorDetail::not_written(
                    Reason::OffsetsFull,
                    format!(
                        "{error}, and it can't grow; delete groups that are not needed, or see `plimsoll cluster health`"
                    ),
                );
                detail.limit = *limit_bytes;
                detail
            }
            OffsetsError::TooLarge { limit_bytes, .. } => {
                let mut detail = ErrorDetail::not_written(Reason::RecordTooLarge, error.to_string());
                detail.limit = *limit_bytes;
                detail
            }
            OffsetsError::Busy => refusal::busy("commits; the log of offsets waits for its followers"),
            OffsetsError::Fenced { .. } => {
                ErrorDetail::not_written(Reason::NotPartitionOwner, error.to_string())
            }
            OffsetsError::Append(AppendError::NotFound) => {
                ErrorDetail::not_written(Reason::NoLeader, "the node has not created the log of offsets yet")
                    .retry_after(Duration::from_millis(200))
            }
            OffsetsError::Append(error) => self.place.append_error(error, &self.volume.facts()),
        }
    }

    pub(in crate::runtime) fn on_read_offsets(&mut self, work: ReadOffsets) {
        let ReadOffsets { led, group, deadline, reply, committed } = work;
        if let Err(detail) = self.leads_offsets(&led) {
            return drop(committed.send(produce_response::Result::Error(detail)));
        }
        let (Some(table), Some(log)) = (self.volume.offsets(&led.partition), self.volume.log(&led.partition))
        else {
            let detail = self.offsets_error(&OffsetsError::Append(AppendError::NotFound));
            return drop(committed.send(produce_response::Result::Error(detail)));
        };
        let groups: Groups = match &group {
            None => table.groups().clone(),
            Some(name) => {
                table.groups().get(name).map(|kept| (name.clone(), kept.clone())).into_iter().collect()
            }
        };
        drop(reply.send(groups));
        // The answer counts once everything that was read is committed.
        let end = log.log_end;
        let token = AckToken {
            base: end,
            end,
            duplicate: false,
            append_time_ms: None,
            stopwatch: None,
            reply: committed,
        };
        let reached = match self.replicas.get(&led.partition).map(|replica| &replica.role) {
            Some(Role::Leads(leader)) => leader.high_watermark() >= end,
            Some(Role::Idle | Role::Follows(_)) | None => false,
        };
        if reached {
            self.acknowledge(&led.partition, token, v1::AckMeaning::Synced, 1);
        } else {
            self.await_offsets(led.partition, deadline, token);
        }
    }

    /// Called after the high watermark has moved. Removes entries that a committed snapshot supersedes.
    pub(in crate::runtime) fn volume_settles_offsets(&mut self, partition: &PartitionId) {
        if let Err(error) = self.volume.settle_offsets(partition) {
            self.report_disk_error("the node can't delete old offsets", &error);
        }
    }
}

impl NodeHandle {
    /// Partitions of the internal topic that this run of the node leads.
    pub fn led_offsets(&self) -> Vec<LedOffsets> {
        let image = self.metadata();
        let (me, incarnation) = self.identity();
        let mine = |info: &&v1::PartitionInfo| {
            info.leader == me.0 && Incarnation(info.leader_incarnation) == incarnation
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
        &self,
        led: LedOffsets,
        changes: Vec<Change>,
        timeout: Duration,
    ) -> Result<(), ErrorDetail> {
        self.store_if(led, changes, None, timeout).await
    }

    /// Deletes the offsets in `seen`, if they and the state of the group are still as seen. With `ends_group`, also
    /// deletes that state. If a member joins or commits in the meantime, the offsets stay. Of more offsets than one
    /// log entry can delete, some may be gone then.
    ///
    /// # Errors
    /// As [`NodeHandle::store_offsets`]; `EXPECTATION_FAILED` if the group has changed.
    pub async fn expire_offsets(
        &self,
        led: LedOffsets,
        group: String,
        mut seen: GroupOffsets,
        ends_group: bool,
        timeout: Duration,
    ) -> Result<(), ErrorDetail> {
        loop {
            let part = std::iter::from_fn(|| seen.offsets.pop_first()).take(keys_deleted_at_once(&group));
            let part = GroupOffsets { group: seen.group, members: None, offsets: part.collect() };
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
            self.store_if(led, changes, Some((group.clone(), part)), timeout).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    async fn store_if(
        &self,
        led: LedOffsets,
        changes: Vec<Change>,
        seen: Option<(String, GroupOffsets)>,
        timeout: Duration,
    ) -> Result<(), ErrorDetail> {
        let door = self.offsets_door(&led.partition)?;
        let (reply, answer) = oneshot::channel();
        let deadline = self.clock().now() + timeout;
        let work = Work::StoreOffsets(StoreOffsets { led, changes, seen, deadline, reply });
        // The changes may be in the worker's queue. Without its answer, their outcome is unknown.
        match self.ask(door, work, answer, timeout).await {
            Ok(result) => committed(result),
            Err(detail) => Err(ErrorDetail { outcome: v1::Outcome::Unknown.into(), ..detail }),
        }
    }

    /// Returns the stored state of one group, or of all groups. All of it is committed. Cancel safe.
    ///
    /// # Errors
    /// [`ErrorDetail`].
    pub async fn read_offsets(
        &self,
        led: LedOffsets,
        group: Option<String>,
        timeout: Duration,
    ) -> Result<BTreeMap<String, GroupOffsets>, ErrorDetail> {
        let door = self.offsets_door(&led.partition)?;
        let (reply, groups) = oneshot::channel();
        let (sender, answer) = oneshot::channel();
        let deadline = self.clock().now() + timeout;
        let work = Work::ReadOffsets(ReadOffsets { led, group, deadline, reply, committed: sender });
        let result = self.ask(door, work, answer, timeout).await.and_then(committed);
        // A read changes nothing, so its outcome is never unknown.
        result.map_err(|detail| ErrorDetail { outcome: v1::Outcome::NotWritten.into(), ..detail })?;
        let groups = groups.await.map_err(|_| refusal::shutting_down())?;
        // Copied here, so that the thread of the volume does not spend the time.
        Ok(groups.into_iter().map(|(name, kept)| (name, Arc::unwrap_or_clone(kept))).collect())
    }

    /// Sets the lowest offsets that active groups still have to read. In topics with the policy `Trim`, disk
    /// pressure trims no records from there on.
    pub fn set_group_floors(&self, floors: GroupFloors) {
        self.shared().group_floors.send_replace(floors);
    }

    /// Topics that disk pressure may trim and that have a replica on this node.
    pub fn trimmed_topics(&self) -> Vec<TopicId> {
        let image: Arc<MetadataImage> = self.metadata();
        let me = self.identity().0;
        let trimmed = |topic: &&v1::TopicInfo| {
            topic.config.as_ref().is_some_and(pressure_trims)
                && topic.partitions.iter().any(|p| p.replicas.iter().any(|r| r.spu_id == me.0))
        };
        let id = |topic: &v1::TopicInfo| TopicId::from_slice(&topic.topic_id).ok();
        image.topics.values().filter(trimmed).filter_map(id).collect()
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

    #[test]
    fn without_an_answer_of_the_coordinators_pressure_trims_nothing() {
        let partition = PartitionId { topic_id: TopicId([1; 16]), index: 0 };
        let at = |offset| Offset::new(offset).expect("a small offset");
        let log = LogView {
            log_start: at(5),
            high_watermark: at(9),
            log_end: at(9),
            durable_end: at(9),
            last_epoch: None,
            bytes: 0,
            preallocated_bytes: 0,
            segments: 1,
            sync_failed: false,
            damaged: false,
        };
        let mut floors = GroupFloors::default();
        assert_eq!(floors.floor(&partition, true, Some(log)), Some(at(5)));
        assert_eq!(floors.floor(&partition, false, Some(log)), None, "no group was ever used");
        floors.unknown = false;
        assert_eq!(floors.floor(&partition, true, Some(log)), None, "nobody reads it");
        floors.floors.insert(partition, at(7));
        assert_eq!(floors.floor(&partition, true, Some(log)), Some(at(7)));
    }
}
