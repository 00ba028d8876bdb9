//! Calls about free space, reclaim and the page cache.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::disk::WriteClass;
use plimsoll_proto::ids::{Offset, PartitionId};

use crate::space::{LevelView, Observation, ReclaimPlan, Verdict, Want};
use crate::volume::cleaner::schedule;
use crate::volume::retention::{self, followers};
use crate::volume::{
    Backlog, Measured, ReplicaGuard, ReplicaGuards, RetentionView, SpaceAccounts, SpaceSampler, Volume,
    VolumeEvent, VolumeFacts,
};

/// The disk level.
impl Volume {
    /// Takes the result of sampling the disk's space. The owner takes samples on a thread of its own; `now` is
    /// the time of the answer. If a canary is due, it runs in this call and blocks for one small sync.
    pub fn observe(&mut self, observation: Observation, now: Duration) -> Vec<VolumeEvent> {
        self.cx.time.set_now(now);
        self.call(|volume| volume.cx.observe(observation));
        self.take_events()
    }

    /// Like [`Volume::observe`], for a sample that another thread took while this volume went on writing. A
    /// late sample is dropped: one that was requested before the volume took a sample itself, entered or left
    /// ReadOnly, or was rebuilt.
    pub fn observe_measured(&mut self, measured: Measured, now: Duration) -> Vec<VolumeEvent> {
        self.call(|volume| volume.cx.observe_measured(measured, now));
        self.take_events()
    }

    /// Returns a sampler for [`Volume::observe_measured`]. It may be used on any thread.
    pub fn sampler(&self) -> SpaceSampler {
        self.cx.space.sampler(&self.cx.disk)
    }

    /// The level and its figures.
    pub fn level(&self) -> LevelView {
        self.cx.space.view()
    }

    /// Judges a batch of `bytes` that has `waited` so far: append it, hold it, or refuse it. An append asks this itself.
    pub fn admit(&self, class: WriteClass, bytes: u64, waited: Duration) -> Verdict {
        self.cx.space.admit(class, bytes, waited)
    }

    /// The free space, and the marks by which it is judged.
    pub fn space(&self) -> &SpaceAccounts {
        &self.cx.space
    }

    /// The space, for an operator's change of its limit or its marks.
    pub fn space_mut(&mut self) -> &mut SpaceAccounts {
        &mut self.cx.space
    }

    /// Figures for heartbeats and operators.
    pub fn facts(&self) -> VolumeFacts {
        self.cx.space.facts(self.retention.missing_bytes())
    }
}

/// Retention and reclaim.
impl Volume {
    /// The logs in which a tick at `now` may delete records. It needs only their guards. `None` stands for all logs.
    pub fn reclaims_at(&self, now: Duration) -> Option<&BTreeSet<PartitionId>> {
        self.retention.scope(now)
    }

    /// Questions about the records that retention keeps, or would delete.
    pub fn retention(&self) -> RetentionView<'_> {
        RetentionView::new(&self.partitions.logs, &self.cx)
    }

    /// Returns the plan of a reclaim for `want` without carrying it out.
    pub fn reclaim_plan(&self, want: Want, guards: &ReplicaGuards) -> ReclaimPlan {
        retention::plan(want, &self.partitions.logs, guards, &self.cx)
    }

    /// Reclaims space for `want` with the next tick, by order of an operator. Also cleans all compacted logs.
    pub fn reclaim_now(&mut self, want: Want) {
        schedule::order_all(&mut self.partitions.logs);
        self.retention.order(want);
    }

    /// While `delays` is true, the disk level deletes no unexpired records, and asks no leader for that. Limits, eviction,
    /// cleaning, an operator's order and the trims for followers go on. The caller must bound the delay.
    pub fn delay_trims(&mut self, delays: bool) {
        self.retention.delay_trims(delays);
    }

    /// Deletes the records before `to` because a follower needs the room, as far as the topic and `guard` allow it. The
    /// follower knows that these records are at least `age` old. If an exclusive job empties the log, its start moves afterwards.
    ///
    /// The follower judges the age because its segments end elsewhere. A segment here may also hold younger records.
    pub fn trim_for_follower(
        &mut self,
        partition: &PartitionId,
        (to, age): (Offset, Duration),
        guard: ReplicaGuard,
    ) {
        self.on_logs(|logs, cx| followers::trim_for(logs, partition, (to, age), guard, cx));
    }
}

/// The page cache.
impl Volume {
    /// Bytes of records, at most, that the device has not been given yet.
    pub fn unwritten_bytes(&self) -> u64 {
        self.page_cache.unwritten_bytes(&self.cx)
    }

    /// Tells if the page cache may take more records.
    pub fn backlog(&self) -> Backlog {
        self.page_cache.backlog(self.partitions.logs.writes.bytes(), &self.cx)
    }

    /// Lets the page cache forget durable records that nobody has read since the last call. Call this while memory is short.
    pub fn forget_cold(&mut self) {
        self.page_cache.forget_cold(&self.partitions.logs, &mut self.cx);
    }
}
