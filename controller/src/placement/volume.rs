//! One volume as the planner counts it.
//!
//! ```text
//! free  0     read-only   throttle    reclaim     its exit
//!       |---------|-----------|----------|-----------|---------------------|
//!                                                  floor <----- room ----->
//! ```

use std::collections::BTreeSet;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1::{DiskCause, VolumeFacts};

use super::targets::{Readiness, readiness};
use super::{Facts, Place};
use crate::cluster::{ClusterState, VolumeState};

/// A volume that would be full within this time counts as four times as loaded.
const FILLS_SOON_MS: u64 = 3_600_000;
/// Larger figures of a node are nonsense, and sums of them could overflow.
pub(super) const BYTES_MAX: u64 = 1 << 56;

/// The effect of a volume on the replicas that it holds, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Condition {
    /// It has room, or nothing is known against it.
    Sound,
    /// It is at level reclaim, and below the floor.
    Near,
    /// It delays producers.
    Tight,
    /// It refuses producers.
    Full,
    /// Its node is offline, or it has failed or stalled.
    Away,
}

#[derive(Clone, Debug)]
pub(super) struct Volume {
    pub(super) place: Place,
    /// Number of its rack. A node without a rack has a number of its own.
    pub(super) rack: usize,
    pub(super) readiness: Option<Readiness>,
    pub(super) condition: Condition,
    pub(super) is_drained: bool,
    /// True if an operator lets it pretend to be short of room.
    pub(super) is_drilled: bool,
    /// The topics that it refuses although it takes others.
    pub(super) stopped: BTreeSet<TopicId>,
    /// Bytes that it can take above its floor, after those that are on their way.
    pub(super) room: u64,
    /// Bytes below its floor that an operator's move may take, too. They end shortly before the reclaim mark.
    pub(super) margin: u64,
    /// Bytes that must leave until it is above its floor.
    pub(super) lack: u64,
    /// Bytes that must leave until it takes writes again.
    pub(super) lack_to_write: u64,
    /// Bytes that moves will free. They count as room only when they have gone.
    pub(super) leaving: u64,
    /// Bytes that all its replicas together may take. At least 1.
    pub(super) usable: u64,
    /// Bytes that its replicas are expected to take, once all moves have ended.
    pub(super) expected: u64,
    pub(super) replicas: u64,
    pub(super) leaders: u64,
    fills_soon: bool,
}

impl Volume {
    /// A volume without its replicas.
    pub(super) fn of(state: &ClusterState, facts: &Facts, place: Place, rack: usize) -> Self {
        let unknown = VolumeFacts::default();
        let reported = facts.get(&place).filter(|facts| !facts.unknown);
        let known = reported.unwrap_or(&unknown);
        let (free, floor) = (known.free_bytes.min(BYTES_MAX), floor(known));
        let mark = known.reclaim_enter_bytes.min(floor);
        let condition = match (state.volume(place.0, place.1).map(|it| &it.state), known.level().known()) {
            _ if !state.spu_state(place.0).is_live() => Condition::Away,
            (None | Some(VolumeState::Failed { .. } | VolumeState::Stalled { .. }), _) => Condition::Away,
            (Some(VolumeState::WriteOffline { .. }), _) | (_, Some(DiskLevel::ReadOnly)) => Condition::Full,
            (_, Some(DiskLevel::Throttle)) if free < floor || floor == 0 || known.drill_ms > 0 => {
                Condition::Tight
            }
            (_, Some(DiskLevel::Reclaim)) if free < floor && known.drill_ms == 0 => Condition::Near,
            _ => Condition::Sound,
        };
        // Nobody can count how many replicas must leave then. So they leave until the volume reports room.
        let is_uncounted = matches!(condition, Condition::Tight | Condition::Full)
            && known.level().known() >= Some(DiskLevel::Throttle)
            && known.cause() != DiskCause::Hold
            && (free >= floor || matches!(known.cause(), DiskCause::Inodes | DiskCause::Quota));
        let lack_below = |mark: u64| if is_uncounted { u64::MAX } else { mark.saturating_sub(free) };
        Self {
            place,
            rack,
            readiness: readiness(state, facts, place),
            condition,
            is_drained: state.is_drained(place.0, place.1),
            is_drilled: known.drill_ms > 0,
            stopped: known.runaways.iter().filter_map(|it| TopicId::from_slice(&it.topic_id).ok()).collect(),
            room: free.saturating_sub(floor),
            margin: free.min(floor).saturating_sub(mark + (floor - mark) / 8),
            lack: lack_below(floor),
            lack_to_write: if condition == Condition::Full {
                lack_below(known.read_only_exit_bytes)
            } else {
                0
            },
            leaving: 0,
            usable: 1,
            expected: 0,
            replicas: 0,
            leaders: 0,
            fills_soon: (1..FILLS_SOON_MS).contains(&known.time_to_full_ms),
        }
    }

    /// Sets `usable`, once the size of all logs on the volume is known.
    pub(super) fn holds(&mut self, stored: u64) {
        self.usable = stored.saturating_add(self.room).saturating_sub(self.lack).max(1);
    }

    pub(super) fn is_ready(&self) -> bool {
        self.readiness == Some(Readiness::Ready)
    }

    /// True if the replicas of this topic can be written here, at the latest when the planned moves have ended.
    pub(super) fn will_take(&self, topic: TopicId) -> bool {
        let is_stopped = self.stopped.contains(&topic) && self.leaving < self.lack;
        self.condition != Condition::Away && self.leaving >= self.lack_to_write && !is_stopped
    }

    /// True if its replicas and this one would stay above the floor when they have grown as expected.
    pub(super) fn has_lasting_room(&self, expected: u64) -> bool {
        self.expected.saturating_add(expected) <= self.usable
    }

    /// The part of its usable bytes that these bytes are, in 2^-32.
    pub(super) fn share(&self, bytes: u64) -> u128 {
        (u128::from(bytes) << 32) / u128::from(self.usable)
    }

    /// Its load with one more replica. Each replica counts with `nominal` bytes more, because it also costs work.
    pub(super) fn load_with(&self, expected: u64, nominal: u64) -> u128 {
        let bytes =
            self.expected.saturating_add(expected).saturating_add(nominal.saturating_mul(self.replicas + 1));
        self.share(bytes) * if self.fills_soon { 4 } else { 1 }
    }
}

/// The free bytes at which the level reclaim ends. No plan takes a volume below them.
fn floor(facts: &VolumeFacts) -> u64 {
    let exit = facts.read_only_exit_bytes.saturating_sub(facts.read_only_enter_bytes);
    facts.reclaim_enter_bytes.saturating_add(exit).min(BYTES_MAX)
}
