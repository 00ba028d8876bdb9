//! Followers that lack room, and the ways in which a partition gets out of that (`docs/design/holds.md`).

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, SpuId};
use plimsoll_proto::v1::ReplicaRoom;

use super::{Leader, Progress};

impl Leader {
    /// Notes the room that a follower has for this partition.
    pub fn on_room(&mut self, spu: SpuId, room: ReplicaRoom) {
        self.followers.entry(spu).and_modify(|progress| progress.room = room);
    }

    /// A follower for which the high watermark waits, and that has this room.
    pub fn member_with(&self, room: ReplicaRoom) -> Option<SpuId> {
        self.followers.iter().find(|(spu, it)| it.room == room && self.counts(**spu)).map(|(spu, _)| *spu)
    }

    /// A follower whose volume refuses this topic.
    pub fn stopped_follower(&self) -> Option<SpuId> {
        self.term.other_nodes().find(|spu| self.is_stopped(*spu))
    }

    /// True if the partition could go on without this leader, because enough followers in sync have room.
    pub fn has_successor(&self) -> bool {
        let has_room = |(spu, progress): &(&SpuId, &Progress)| {
            self.term.in_sync.contains(spu) && progress.level < DiskLevel::ReadOnly && !self.is_stopped(**spu)
        };
        self.followers.iter().filter(has_room).count() >= self.term.min_in_sync.max(1)
    }

    /// False for a follower that must get no records, because its volume refuses this topic. It still gets the uncommitted
    /// ones if they wait for it.
    pub fn serves(&self, spu: SpuId) -> bool {
        let can_commit = || !self.acknowledges() && !self.lacks(spu);
        !self.is_stopped(spu) || self.counts(spu) || can_commit()
    }

    /// True if the volume of a follower in sync is short of room, also for this topic alone.
    pub fn has_pressed_member(&self) -> bool {
        self.has_throttled_member() || self.member_with(ReplicaRoom::Short).is_some()
    }

    /// True for a follower outside the in-sync set that does not catch up, because it is silent or has no room.
    pub fn is_left_behind(&self, spu: SpuId, now: Duration) -> bool {
        let fetched = self.followers.get(&spu).and_then(|progress| progress.fetched);
        let heard_at = fetched.map_or(self.term_since, |fetch| fetch.at);
        !self.counts(spu) && (self.is_full(spu) || now.saturating_sub(heard_at) > self.lag_max)
    }

    /// True if the volume of this follower refuses the topic.
    pub fn is_stopped(&self, spu: SpuId) -> bool {
        self.followers.get(&spu).is_some_and(|progress| progress.room == ReplicaRoom::Stopped)
    }

    /// End of the records that count as committed although the in-sync set is too small: those that every replica has,
    /// once a follower is full. No election can lose them. Retention can then free room for the next ones.
    pub(super) fn end_on_all_replicas(&self) -> Option<Offset> {
        let is_locked = self.followers.keys().any(|spu| self.is_full(*spu));
        if !is_locked || self.followers.len() + 1 < self.term.min_in_sync {
            return None;
        }
        let end_of =
            |progress: &Progress| Some(self.counted_end(progress.fetched.filter(|it| !it.incomplete)?.ends));
        self.followers.values().map(end_of).try_fold(self.own_counted_end(), |all, end| Some(all.min(end?)))
    }
}
