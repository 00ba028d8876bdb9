//! One volume as the planner counts it.
//!
//! ```text
//! free  0     read-only   throttle    reclaim     its exit
//!       |---------|-----------|----------|-----------|-----------|-- evictable --|-- trimmable --|
//!                                                  floor <---------- room ------->
//!                                                        <---------- room under pressure -------->
//! ```

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::v1::{DiskCause, VolumeFacts};

use super::targets::{Readiness, readiness};
use super::{Facts, NodeVolume};
use crate::cluster::{ClusterState, VolumeState};

/// A volume that would be full within this time should get few new replicas.
const FILLS_SOON_MS: u64 = 3_600_000;
/// So its load counts this many times. It still gets some, because the burst may end.
const FILLS_SOON_WEIGHT: u128 = 4;
/// An operator's move leaves this part of the way from the reclaim mark to the floor. The target stops copying at half of it.
const OPERATOR_LEAVES_ONE_IN: u64 = 8;
/// Larger figures of a node are nonsense, and sums of them could overflow.
pub(super) const BYTES_MAX: u64 = 1 << 56;
/// All usable bytes of a volume, in the unit of [`Volume::share`].
pub(super) const WHOLE: u128 = 1 << 32;

/// The effect of a volume on the replicas that it holds, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Condition {
    /// It has room, or nothing is known against it.
    Sound,
    /// It is at level reclaim, and below the floor.
    Near,
    /// It is at level throttle.
    Tight,
    /// It refuses producers.
    Full,
    /// Its node is offline, or it has failed or stalled.
    Away,
}

impl Condition {
    fn of(state: &ClusterState, (spu, id): NodeVolume, facts: &VolumeFacts) -> Self {
        let is_below_floor = facts.free_bytes < floor(facts);
        let is_drilled = facts.drill_ms > 0;
        match (state.spus().volume(spu, id).map(|volume| &volume.state), facts.level().known()) {
            _ if !state.spus().state(spu).is_live() => Self::Away,
            (None | Some(VolumeState::Failed { .. } | VolumeState::Stalled { .. }), _) => Self::Away,
            (Some(VolumeState::WriteOffline { .. }), _) | (_, Some(DiskLevel::ReadOnly)) => Self::Full,
            (_, Some(DiskLevel::Throttle)) if is_below_floor || floor(facts) == 0 || is_drilled => {
                Self::Tight
            }
            (_, Some(DiskLevel::Reclaim)) if is_below_floor && !is_drilled => Self::Near,
            _ => Self::Sound,
        }
    }
}

/// The bytes of all logs on a volume.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stored {
    pub(super) bytes: u64,
    /// The part that is in the object store, too.
    pub(super) evictable: u64,
    /// The part that pressure may delete for good.
    pub(super) trimmable: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Volume {
    pub(super) place: NodeVolume,
    /// Number of its rack. A node without a rack has a number of its own.
    pub(super) rack: usize,
    pub(super) readiness: Option<Readiness>,
    pub(super) condition: Condition,
    pub(super) is_drained: bool,
    /// True if an operator lets it pretend to be short of room.
    pub(super) is_drilled: bool,
    pub(super) stored: Stored,
    /// Bytes that pressure would free for a new replica. 0 if that would not help the volume.
    pub(super) freeable: u64,
    /// Bytes that it can take above its floor without a trim, after those that are on their way.
    pub(super) room: u64,
    /// The same if pressure frees all that it may.
    pub(super) room_under_pressure: u64,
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
    /// Bytes that its replicas take, once all moves have ended. They count for even use.
    pub(super) bytes: u64,
    /// Bytes that these replicas are expected to take. They count for safety.
    pub(super) expected: u64,
    pub(super) replicas: u64,
    pub(super) leaders: u64,
    space: FreeSpace,
    fills_soon: bool,
}

/// The facts that tell whether two volumes have the same free space.
#[derive(Clone, Debug)]
struct FreeSpace {
    /// Empty if it is not known.
    filesystem: String,
    bytes: u64,
    /// Two reports of the same space come at different times, so they may differ by this much.
    tolerance: u64,
}

impl Volume {
    /// A volume whose replicas are not counted yet, except for their `stored` bytes.
    pub(super) fn of(
        state: &ClusterState,
        facts: &Facts,
        place: NodeVolume,
        rack: usize,
        stored: Stored,
    ) -> Self {
        let unknown = VolumeFacts::default();
        let known = facts.get(&place).filter(|facts| !facts.unknown).unwrap_or(&unknown);
        let free = known.free_bytes.min(BYTES_MAX);
        let floor = floor(known);
        let mark = known.reclaim_enter_bytes.min(floor);
        let condition = Condition::of(state, place, known);
        // Nobody can count how many replicas must leave then. So they leave until the volume reports room.
        let is_uncounted = matches!(condition, Condition::Tight | Condition::Full)
            && known.level().known() >= Some(DiskLevel::Throttle)
            && known.cause() != DiskCause::Hold
            && (free >= floor || matches!(known.cause(), DiskCause::Inodes | DiskCause::Quota));
        let lack = |mark: u64, free: u64| if is_uncounted { u64::MAX } else { mark.saturating_sub(free) };
        let pressure_helps = condition <= Condition::Tight
            && known.drill_ms == 0
            && !matches!(known.cause(), DiskCause::Inodes | DiskCause::Quota);
        let freeable = if pressure_helps { known.freeable_bytes.min(BYTES_MAX) } else { 0 };
        let evictable = stored.evictable.min(freeable);
        let above_floor = free.saturating_sub(floor);
        Self {
            place,
            rack,
            readiness: readiness(state, facts, place),
            condition,
            is_drained: state.spus().is_drained(place.0, place.1),
            is_drilled: known.drill_ms > 0,
            stored: Stored { evictable, ..stored },
            freeable,
            room: (free + evictable).saturating_sub(floor),
            room_under_pressure: (free + freeable).saturating_sub(floor),
            margin: free.min(floor).saturating_sub(mark + (floor - mark) / OPERATOR_LEAVES_ONE_IN),
            lack: lack(floor, free + evictable),
            lack_to_write: if condition == Condition::Full {
                lack(known.read_only_exit_bytes, free)
            } else {
                0
            },
            leaving: 0,
            usable: stored.bytes.saturating_add(above_floor).saturating_sub(lack(floor, free)).max(1),
            bytes: 0,
            expected: 0,
            replicas: 0,
            leaders: 0,
            space: FreeSpace { filesystem: known.filesystem.clone(), bytes: free, tolerance: floor - mark },
            fills_soon: (1..FILLS_SOON_MS).contains(&known.time_to_full_ms),
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.readiness == Some(Readiness::Ready)
    }

    /// True if the volume could be the target of a move, at least with more room.
    pub(super) fn is_in_service(&self) -> bool {
        self.readiness.is_some_and(|readiness| readiness <= Readiness::Full)
    }

    /// True if a replica of this size fits without a trim.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        self.is_ready() && self.condition <= Condition::Near && self.lack == 0 && self.room >= bytes
    }

    /// True if these bytes fit after a trim. A volume that trims is often at the level reclaim, so it need not be ready.
    pub(super) fn has_room_under_pressure(&self, bytes: u64) -> bool {
        let trims =
            self.freeable > 0 && self.readiness.is_some_and(|readiness| readiness <= Readiness::Tight);
        self.has_room(bytes) || (trims && self.room_under_pressure >= bytes.max(1))
    }

    /// The room that it needs in addition, if a rebuild or a drain should bring this replica here. The first such replica also
    /// needs the bytes that are missing to the floor.
    pub(super) fn missing_for(&self, size: ReplicaSize, is_first: bool) -> u64 {
        let (needed, room) = if self.freeable > 0 {
            (size.least_room(), self.room_under_pressure)
        } else {
            (size.bytes, self.room)
        };
        let lack = self.lack.saturating_sub(self.freeable - self.stored.evictable);
        if is_first { lack.saturating_add(needed).saturating_sub(room) } else { needed }
    }

    /// True if the volume takes writes, at the latest when the planned moves have ended.
    pub(super) fn will_take_writes(&self) -> bool {
        self.condition != Condition::Away && self.leaving >= self.lack_to_write
    }

    /// True if a move between the two volumes frees nothing. Volumes with byte limits have their own free space, although
    /// they are on one filesystem.
    pub(super) fn shares_space_with(&self, other: &Self) -> bool {
        !self.space.filesystem.is_empty()
            && self.space.filesystem == other.space.filesystem
            && self.space.bytes.abs_diff(other.space.bytes) <= self.space.tolerance
    }

    /// Bytes by which the expected sizes of its replicas and `added` bytes exceed the volume.
    pub(super) fn excess_with(&self, added: u64) -> u64 {
        self.expected.saturating_add(added).saturating_sub(self.usable)
    }

    /// True if its replicas and this one would stay above the floor when they have grown as expected.
    pub(super) fn has_lasting_room(&self, expected: u64) -> bool {
        self.excess_with(expected) == 0
    }

    /// The part of its usable bytes that these bytes are. [`WHOLE`] stands for all.
    pub(super) fn share(&self, bytes: u64) -> u128 {
        u128::from(bytes) * WHOLE / u128::from(self.usable)
    }

    /// Its load with one more replica. Each replica counts with `nominal` bytes more, because it also costs work.
    ///
    /// While the expected sizes fit, they count, so that room stays for later limits. Beyond that they tell nothing about
    /// the use, and real sizes count.
    pub(super) fn load_with(&self, size: ReplicaSize, nominal: u64) -> u128 {
        let bytes = match self.has_lasting_room(size.expected) {
            true => self.expected.saturating_add(size.expected),
            false => self.bytes.saturating_add(size.bytes),
        };
        let bytes = bytes.saturating_add(nominal.saturating_mul(self.replicas + 1));
        self.share(bytes) * if self.fills_soon { FILLS_SOON_WEIGHT } else { 1 }
    }

    /// Counts a replica that will be here. `arrived` of its bytes are here already.
    pub(super) fn receive(&mut self, size: ReplicaSize, arrived: u64) {
        self.replicas += 1;
        self.bytes = self.bytes.saturating_add(size.bytes);
        self.expected = self.expected.saturating_add(size.expected);
        self.room = self.room.saturating_sub(size.bytes.saturating_sub(arrived));
        self.room_under_pressure =
            self.room_under_pressure.saturating_sub(size.held().saturating_sub(arrived));
    }
}

/// The size of a replica.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaSize {
    /// Bytes that a move copies.
    pub(super) bytes: u64,
    /// The part of them that pressure may free.
    pub(super) freeable: u64,
    /// Its size limit, or else its size in an hour. Evictable records do not count.
    pub(super) expected: u64,
}

impl ReplicaSize {
    /// The size of a new replica that begins with these bytes.
    pub(super) fn holding(self, bytes: u64) -> Self {
        let bytes = bytes.min(BYTES_MAX);
        Self { bytes, expected: self.expected.max(bytes), ..self }
    }

    /// The bytes that no pressure frees.
    fn held(self) -> u64 {
        self.bytes.saturating_sub(self.freeable)
    }

    /// The room under pressure that a target needs. A trim shortens all copies, so a small target must not cost most records.
    pub(super) fn least_room(self) -> u64 {
        self.held().max(self.bytes.div_ceil(2))
    }
}

/// The free bytes at which the level reclaim ends. No plan takes a volume below them for good.
fn floor(facts: &VolumeFacts) -> u64 {
    facts.reclaim_exit().min(BYTES_MAX)
}
