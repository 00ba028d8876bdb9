//! A share group at its coordinator: its members, and the stored state of its partitions (`docs/design/groups.md#queues`).

use plimsoll_proto::ids::{LeaderEpoch, Offset, TopicId};
use plimsoll_proto::queue::{OffsetMetadata as _, QueueState, first_partitions_key};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::{Change, GroupOffsets, OffsetValue};
use tokio::sync::oneshot;

use super::coordinator::Coordinator;
use super::thread::Job;
use super::{ConsumerTold, GroupError, Groups, Refusal, WorkerBeat, added_partitions, floors, request};
use crate::runtime::{Condition, LedOffsets};

/// The store refuses commits of consumers and mirrors for such a key.
pub(crate) const OWNER_EPOCH: u64 = u64::MAX;

/// See the module. Each call may be refused because another node coordinates the group.
#[derive(Clone, Copy)]
pub struct ShareGroup<'a> {
    groups: &'a Groups,
    name: &'a str,
}

impl<'a> ShareGroup<'a> {
    /// The group need not exist.
    pub fn new(groups: &'a Groups, name: &'a str) -> Self {
        Self { groups, name }
    }

    async fn ask<T: Send + 'static>(
        self,
        work: impl FnOnce(&mut Coordinator, &str) -> T + Send + 'static,
    ) -> Result<(LedOffsets, T), ErrorDetail> {
        let ((reply, answer), name) = (oneshot::channel(), self.name.to_owned());
        let job = Job::Queue {
            group: name.clone(),
            work: Box::new(move |found| {
                drop(reply.send(found.map(|(led, coordinator)| (led, work(coordinator, &name)))))
            }),
        };
        self.groups.ask(job, answer).await?
    }

    /// True if the name is that of a share group.
    ///
    /// # Errors
    /// [`ErrorDetail`].
    pub async fn exists(self) -> Result<bool, ErrorDetail> {
        Ok(self.ask(|coordinator, name| coordinator.queues.has(name)).await?.1)
    }

    pub(super) async fn forget(self) -> Result<(), ErrorDetail> {
        self.ask(|coordinator, name| coordinator.queues.remove(name)).await.map(drop)
    }

    /// Makes the name that of a share group, unless consumers use it.
    pub(super) async fn declare(self) -> Result<(), GroupError> {
        request::name(self.name)?;
        if self.ask(|coordinator, name| coordinator.queues.note_change(name)).await?.1 {
            return Ok(());
        }
        let has_commits =
            self.groups.kept(self.name).await?.1.is_some_and(|kept| kept.has_offsets() && !kept.is_queue());
        let declared = self.ask(move |coordinator, name| {
            let has_consumers = !coordinator.queues.has(name) && coordinator.check_idle(name).is_err();
            if has_commits || has_consumers { Err(Refusal::OtherType) } else { coordinator.queues.add(name) }
        });
        Ok(declared.await?.1?)
    }

    /// A worker joins, stays or leaves.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn beat(self, beat: WorkerBeat) -> Result<ConsumerTold, GroupError> {
        request::name(self.name)?;
        request::worker(&beat)?;
        if beat.epoch == 0 {
            self.declare().await?;
        }
        let (now, image) = (self.groups.node.clock().now(), self.groups.node.metadata());
        Ok(self.ask(move |coordinator, name| coordinator.queues.beat(name, beat, now, &image)).await?.1?)
    }

    /// Sets the start offsets of a group without members, and forgets all deliveries. A leader with the old state can't save it.
    ///
    /// # Errors
    /// [`GroupError`]; `GROUP_ACTIVE` while it has members.
    pub async fn reset(self, offsets: &[v1::CommittedOffset]) -> Result<(), GroupError> {
        let (node, commits) = (&self.groups.node, request::commits_of_any_kind(offsets)?);
        request::commit_size(self.name, offsets.len())?;
        self.declare().await?;
        let led = self.groups.idle(self.name).await?;
        let owner = node.host().random.next_u64();
        let changes = commits.into_iter().map(|(partition, commit)| {
            let state =
                commit.queue_state().map_or_else(|| QueueState::new(owner), |state| state.owned_by(owner));
            let value = OffsetValue {
                metadata: state.to_string(),
                leader_epoch: Default::default(),
                ..commit.stored(OWNER_EPOCH, node.noted_ms())
            };
            Change::Offset { group: self.name.to_owned(), partition, value: Some(value) }
        });
        Ok(floors::store(node, led, changes.collect(), request::timeout(0)).await?)
    }

    /// Returns the number of partitions that a topic had when the group began it. If it begins now, that is `partitions`.
    pub(crate) async fn begin(self, topic_id: TopicId, partitions: u32) -> Result<u32, ErrorDetail> {
        let node = &self.groups.node;
        let key = first_partitions_key(topic_id);
        loop {
            let (led, kept) = self.groups.kept(self.name).await?;
            let kept = kept.unwrap_or_default();
            let first = added_partitions::first_partitions(&kept, topic_id).unwrap_or(partitions);
            if kept.offsets.contains_key(&key) {
                return Ok(first);
            }
            if self.ask(|coordinator, name| coordinator.queues.count(name)).await?.1 == 0 {
                return Err(without_member());
            }
            let count = Offset::new(first.into()).expect("32 bits fit into an offset");
            let value = Some(fresh_state(count, node.noted_ms()));
            let change = Change::Offset { group: self.name.to_owned(), partition: key, value };
            let is_new = move |kept: &GroupOffsets| !kept.offsets.contains_key(&key);
            let condition = Condition {
                group: self.name.to_owned(),
                holds: Box::new(move |kept| kept.is_none_or(is_new)),
            };
            match node.offsets().store_if(led, vec![change], Some(condition), request::timeout(0)).await {
                // The leader of another partition came first.
                Err(detail) if detail.reason() == Reason::ExpectationFailed => {}
                stored => return stored.map(|()| first),
            }
        }
    }

    /// Stores the state that the leader of a partition sends; see [`v1::SaveQueueRequest`].
    pub(crate) async fn save(
        self,
        state: v1::CommittedOffset,
        replaces: Option<String>,
    ) -> Result<(), ErrorDetail> {
        let (node, takes_over) = (&self.groups.node, replaces.is_some());
        let (partition, commit) = request::commits_of_any_kind(&[state])?.pop_first().expect("one offset");
        let (led, members) = self.ask(|coordinator, name| coordinator.queues.count(name)).await?;
        if members == 0 && replaces.as_deref() == Some("") {
            return Err(without_member());
        }
        let mut value = commit.stored(OWNER_EPOCH, node.noted_ms());
        // A leader saves for as long as its dead letters wait. That must not let a group without workers hold records for ever.
        if members == 0 {
            let kept = self.groups.kept(self.name).await?.1.unwrap_or_default();
            value.committed_ms =
                kept.offsets.get(&partition).map_or(value.committed_ms, |old| old.committed_ms);
        }
        let change = Change::Offset { group: self.name.to_owned(), partition, value: Some(value.clone()) };
        let condition = Condition {
            group: self.name.to_owned(),
            holds: Box::new(move |kept| {
                may_replace(kept.and_then(|it| it.offsets.get(&partition)), &value, replaces.as_deref())
            }),
        };
        node.offsets().store_if(led, vec![change], Some(condition), request::timeout(0)).await?;
        if takes_over {
            Box::pin(floors::announce(node, self.name, &[(partition, commit.offset)])).await;
        }
        Ok(())
    }
}

fn without_member() -> ErrorDetail {
    ErrorDetail::not_written(Reason::ExpectationFailed, "only a member can begin a queue")
}

/// The stored value of a queue that has delivered nothing yet.
pub(super) fn fresh_state(offset: Offset, committed_ms: u64) -> OffsetValue {
    let metadata = QueueState::new(0).to_string();
    OffsetValue { offset, leader_epoch: LeaderEpoch(0), owner_epoch: OWNER_EPOCH, committed_ms, metadata }
}

/// True unless the write is late, or comes from an owner that was replaced.
fn may_replace(kept: Option<&OffsetValue>, new: &OffsetValue, replaces: Option<&str>) -> bool {
    let Some(kept) = kept else { return replaces == Some("") };
    match (kept.queue_state(), new.queue_state()) {
        (Some(old), Some(new)) if new.has_owner_of(&old) => !new.is_before(&old),
        (Some(_), Some(_)) => replaces == Some(&kept.metadata) && kept.leader_epoch <= new.leader_epoch,
        (None, _) | (_, None) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(epoch: u32, owner: u64, sequence: u64) -> OffsetValue {
        let next = |state: QueueState, _| state.next(100, Vec::new(), Default::default());
        let metadata = (0..sequence).fold(QueueState::new(owner), next).to_string();
        OffsetValue {
            offset: Offset::ZERO,
            leader_epoch: LeaderEpoch(epoch),
            owner_epoch: 0,
            committed_ms: 0,
            metadata,
        }
    }

    #[test]
    fn a_late_write_changes_nothing() {
        let (kept, earlier) = (value(5, 1, 7), value(5, 1, 6));
        for (case, new, replaces, expected) in [
            ("the next write", value(5, 1, 8), None, true),
            ("an overtaken write", earlier.clone(), None, false),
            ("a former owner", value(5, 2, 99), None, false),
            ("a new leader", value(6, 2, 1), Some(&*kept.metadata), true),
            ("a new leader that has missed a write", value(6, 2, 1), Some(&*earlier.metadata), false),
            ("a former leader that reads again", value(4, 2, 1), Some(&*kept.metadata), false),
        ] {
            assert_eq!(may_replace(Some(&kept), &new, replaces), expected, "{case}");
        }
        assert!(
            may_replace(None, &kept, Some("")) && !may_replace(None, &kept, None),
            "a deleted state stays away"
        );
    }
}
