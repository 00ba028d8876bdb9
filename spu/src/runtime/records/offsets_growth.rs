//! The leader's part in the growth of offset stores: the sizes of the followers, and the commits that wait for room
//! (`docs/rfcs/0026-offsets-that-grow.md`).

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::v1::{ErrorDetail, produce_response};
use plimsoll_storage::offsets::{Change, StoreRoom, StoreSize};

use super::offsets::{LedOffsets, StoreOffsets};
use crate::runtime::replica::Role;
use crate::runtime::worker::Worker;

/// Pause between two looks at the sizes and at the held commits.
const TICK: Duration = Duration::from_millis(50);
/// A follower fetches twice a second. Its size counts for this long after a fetch.
const HEARD_WITHIN: Duration = Duration::from_secs(5);
/// Longest time for which a commit waits for room. Then the client is told to try again.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// Largest number of commits that wait for room.
const HELD_MAX: usize = 1024;

/// State of one volume; see the module.
#[derive(Debug, Default)]
pub(in crate::runtime) struct OffsetsGrowth {
    /// Sizes of followers, with the time of their last fetch.
    sizes: BTreeMap<(PartitionId, SpuId), (StoreSize, Duration)>,
    /// Commits with the time of their arrival, oldest first.
    held: Vec<(StoreOffsets, Duration)>,
    ticked_at: Duration,
}

impl OffsetsGrowth {
    /// Takes the size that a follower reports.
    pub(in crate::runtime) fn heard(
        &mut self,
        partition: PartitionId,
        spu: SpuId,
        size: StoreSize,
        now: Duration,
    ) {
        self.sizes.insert((partition, spu), (size, now));
    }

    /// Returns the least size of the followers that a growth must wait for: those that commits wait for, and those that
    /// may soon join them. `followers` tells for each whether commits wait for it.
    fn least(
        &self,
        partition: PartitionId,
        followers: impl Iterator<Item = (SpuId, bool)>,
        needed_bytes: u64,
    ) -> StoreSize {
        let size = |(spu, counts): (SpuId, bool)| match self.sizes.get(&(partition, spu)) {
            Some((size, _)) => (counts || size.bytes >= needed_bytes).then_some(*size),
            // It fetches soon, or leaves the in-sync set.
            None => counts.then_some(StoreSize { bytes: 0, ..StoreSize::UNLIMITED }),
        };
        followers.filter_map(size).fold(StoreSize::UNLIMITED, StoreSize::least)
    }

    /// True if a commit of the same group waits.
    pub(super) fn holds_earlier(&self, work: &StoreOffsets) -> bool {
        let group = work.changes.first().map(Change::group);
        self.held.iter().any(|(held, _)| held.changes.first().map(Change::group) == group)
    }

    pub(super) fn may_hold(&self, work: &StoreOffsets, arrived: Duration, now: Duration) -> bool {
        // The caller must get the refusal before its own timeout, which would leave the outcome unknown.
        let wait = HOLD_MAX.min(work.deadline.saturating_sub(arrived) / 2);
        self.held.len() < HELD_MAX && now < arrived + wait
    }

    pub(super) fn hold(&mut self, work: StoreOffsets, arrived: Duration) {
        self.held.push((work, arrived));
    }

    pub(in crate::runtime) fn refuse_held(&mut self, why: &ErrorDetail) {
        for (work, _) in self.held.drain(..) {
            // Sending fails if the caller no longer waits.
            drop(work.reply.send(produce_response::Result::Error(why.clone())));
        }
    }
}

impl Worker {
    /// Lets the areas that this volume leads grow, and tries the held commits again.
    pub(in crate::runtime) fn tick_offsets(&mut self, now: Duration) {
        let growth = &mut self.pending.offsets;
        if now < growth.ticked_at + TICK {
            return;
        }
        growth.ticked_at = now;
        growth.sizes.retain(|_, (_, at)| now.saturating_sub(*at) < HEARD_WITHIN);
        let held = std::mem::take(&mut growth.held);
        let led = |(partition, _): (PartitionId, StoreRoom)| {
            let Role::Leads(leader) = &self.replicas.get(&partition)?.role else { return None };
            let led = LedOffsets { partition, leader_epoch: leader.term().epoch };
            (!self.volume.is_lent(&partition) && self.leads_offsets(&led).is_ok()).then_some(led)
        };
        for led in self.volume.offsets_rooms().filter_map(led).collect::<Vec<_>>() {
            self.lead_offsets_growth(&led);
        }
        for (work, arrived) in held {
            self.store_or_hold(work, arrived);
        }
    }

    /// Tells the volume the sizes of the followers, so that it can decide about the size of the area.
    pub(super) fn lead_offsets_growth(&mut self, led: &LedOffsets) {
        let role = self.replicas.get(&led.partition).map(|replica| &replica.role);
        let (Some(Role::Leads(leader)), Some(room)) = (role, self.volume.offsets_room(&led.partition)) else {
            return;
        };
        let followers = leader.term().peers.keys().map(|spu| (*spu, leader.counts(*spu)));
        let least = self.pending.offsets.least(led.partition, followers, room.needed_bytes);
        match self.volume.lead_offsets_growth(&led.partition, least, led.leader_epoch, self.cluster_ms()) {
            Ok(true) => self.pending.dirty.extend([led.partition]),
            Ok(false) => {}
            // The next call tries again.
            Err(_) => self.check_failed(),
        }
    }

    /// For the fullest area of this volume, the bytes that its keys take and their limit.
    pub(in crate::runtime) fn fullest_offsets(&self) -> (u64, u64) {
        let all = self.volume.offsets_rooms().map(|(_, room)| (room.keys_bytes, room.keys_limit_bytes));
        all.max_by_key(|(bytes, limit)| bytes.saturating_mul(1000) / limit.max(&1)).unwrap_or_default()
    }
}
