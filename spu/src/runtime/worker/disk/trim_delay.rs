//! Delays the trims of a volume while a move can make room instead (`docs/design/retention.md#trims-for-followers`).
//!
//! A trim deletes records on all replicas, and a move deletes none. But no producer may pay for the delay.

use std::time::Duration;

use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;
use plimsoll_storage::log::OnPressure;

use crate::runtime::worker::accounts::arrivals::{may_trim_for, takes_writes};
use crate::runtime::worker::logs::LocalLogs;

/// The controllers need a heartbeat, a plan and an entry to begin a move. If none runs after this time, none will come.
const PLAN_WAIT_MAX: Duration = Duration::from_secs(5);
/// The bound of the whole delay. At the default rate, a move copies 175 GiB in this time.
const DELAY_MAX: Duration = Duration::from_secs(3600);

/// The bytes of a volume at one moment.
#[derive(Clone, Copy, Debug)]
struct Space {
    free: u64,
    /// Of its own logs.
    used: u64,
}

/// A volume that is below the exit of the level reclaim.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    level: DiskLevel,
    space: Space,
    /// Below this free space, its growth may soon get topics refused.
    calm_above: u64,
    read_only_below: u64,
}

/// The replicas of a volume, as the metadata shows them.
#[derive(Clone, Copy, Debug, Default)]
struct Prospects {
    /// True if a topic here allows trimming, another volume could take a replica, and no arriving replica waits for a trim.
    can_move: bool,
    /// True if a move takes a replica away now.
    is_moving: bool,
    /// True if a partition would take no records without this volume.
    is_needed: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    NoPressure,
    Delaying {
        since: Duration,
        /// The last time at which a move ran, or else `since`.
        hope_at: Duration,
    },
    /// The volume trims until it has room again.
    Trimming,
}

/// The delay of one volume.
#[derive(Debug, Default)]
pub(super) struct TrimDelay {
    phase: Phase,
    /// The volume when it last had room.
    before: Option<Space>,
}

impl TrimDelay {
    /// Returns whether the volume should delay its trims. Call it before each tick.
    pub(super) fn review(&mut self, logs: &LocalLogs, now: Duration) -> bool {
        let facts = logs.volume().facts();
        let marks = logs.volume().space().marks();
        let reclaim = marks.bytes(DiskLevel::Reclaim);
        let space = Space { free: facts.free_bytes, used: facts.used_bytes };
        let lacks_bytes =
            facts.drill.is_none() && !matches!(facts.cause, Some(DiskCause::Inodes | DiskCause::Quota));
        if space.free >= reclaim.exit {
            *self = Self { phase: Phase::NoPressure, before: Some(space) };
            false
        } else if lacks_bytes && (DiskLevel::Reclaim..=DiskLevel::ReadOnly).contains(&facts.level) {
            let shortage = Shortage {
                level: facts.level,
                space,
                calm_above: reclaim.enter.midpoint(marks.bytes(DiskLevel::Throttle).enter),
                read_only_below: marks.bytes(DiskLevel::ReadOnly).enter,
            };
            self.delays(shortage, || prospects(logs), now)
        } else {
            false
        }
    }

    fn delays(&mut self, shortage: Shortage, prospects: impl FnOnce() -> Prospects, now: Duration) -> bool {
        let (since, hope_at) = match self.phase {
            Phase::NoPressure => (now, now),
            Phase::Delaying { since, hope_at } => (since, hope_at),
            Phase::Trimming => return false,
        };
        let prospects = prospects();
        let hope_at = if prospects.is_moving { now } else { hope_at };
        let delays = prospects.can_move
            && now.saturating_sub(hope_at) < PLAN_WAIT_MAX
            && now.saturating_sub(since) < DELAY_MAX
            && self.spares_producers(shortage, prospects);
        self.phase = if delays { Phase::Delaying { since, hope_at } } else { Phase::Trimming };
        delays
    }

    /// True if the volume is far from refusing producers, or if other programs have filled it and producers go on without it.
    fn spares_producers(&self, shortage: Shortage, prospects: Prospects) -> bool {
        let Shortage { level, space, calm_above, read_only_below } = shortage;
        if level < DiskLevel::Throttle && space.free >= calm_above {
            return true;
        }
        let Some(before) = self.before else { return false };
        let own_growth = space.used.saturating_sub(before.used);
        let taken_by_others = before.free.saturating_sub(space.free).saturating_sub(own_growth);
        // The other replicas may be just as full. So its own records must not take the volume to the level read-only.
        let stays_as_it_is =
            level == DiskLevel::ReadOnly || own_growth < space.free.saturating_sub(read_only_below);
        !prospects.is_needed && taken_by_others > own_growth && stays_as_it_is
    }
}

fn prospects(logs: &LocalLogs) -> Prospects {
    let image = logs.context().image();
    let me = logs.context().spu();
    let here = v1::ReplicaAssignment { spu_id: me.0, volume_id: logs.context().place.volume.to_bytes() };
    let mut prospects = Prospects::default();
    let mut has_trimmed_topic = false;
    let mut has_target = false;
    let is_open = |volume: &v1::VolumeInfo| {
        volume.state() == v1::VolumeState::Writable && volume.volume_id != here.volume_id
    };
    let is_serving =
        |node: &v1::SpuInfo| node.state() == v1::SpuState::Online && node.duty() == v1::SpuDuty::Serving;
    let open_nodes =
        image.spus.iter().filter(|(_, node)| is_serving(node) && node.volumes.iter().any(is_open));
    let open_nodes: Vec<SpuId> = open_nodes.map(|(spu, _)| *spu).collect();
    for (id, replica) in logs.replicas().iter().filter(|(id, _)| !logs.volume().is_offset_store(id)) {
        let Some(info) = image.partition(id) else { continue };
        if replica.arrival != v1::Arrival::None {
            if may_trim_for(&image, id) {
                return Prospects::default();
            }
            continue;
        }
        let others = || info.replicas.iter().filter(|other| other.spu_id != me.0);
        let working =
            others().filter(|other| info.in_sync.contains(&other.spu_id) && takes_writes(&image, other));
        let config = image.topics.get(&id.topic_id).and_then(|topic| topic.config).unwrap_or_default();
        prospects.is_needed |=
            u32::try_from(working.count()).is_ok_and(|count| count < config.min_in_sync.max(1));
        prospects.is_moving |= info.reassignment.as_ref().is_some_and(|moving| !moving.to.contains(&here));
        has_trimmed_topic |= replica.settings.on_pressure != OnPressure::Refuse;
        has_target = has_target || open_nodes.iter().any(|spu| others().all(|other| other.spu_id != spu.0));
    }
    Prospects { can_move: has_trimmed_topic && (has_target || prospects.is_moving), ..prospects }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVING: Prospects = Prospects { can_move: true, is_moving: true, is_needed: false };

    /// A volume of 1,000 bytes that had 300 free and 500 used.
    fn delay() -> TrimDelay {
        TrimDelay { phase: Phase::NoPressure, before: Some(Space { free: 300, used: 500 }) }
    }

    fn shortage(level: DiskLevel, free: u64, used: u64) -> Shortage {
        Shortage { level, space: Space { free, used }, calm_above: 125, read_only_below: 50 }
    }

    #[test]
    fn no_producer_pays_for_the_delay() {
        let needed = Prospects { is_needed: true, ..MOVING };
        for (what, shortage, prospects, delays) in [
            ("far from throttle", shortage(DiskLevel::Reclaim, 140, 660), needed, true),
            ("near throttle", shortage(DiskLevel::Reclaim, 120, 680), MOVING, false),
            ("a fast producer", shortage(DiskLevel::Throttle, 190, 610), MOVING, false),
            ("a foreign file", shortage(DiskLevel::Throttle, 80, 510), MOVING, true),
            ("a foreign file on a needed copy", shortage(DiskLevel::Throttle, 80, 510), needed, false),
            ("halfway to read-only", shortage(DiskLevel::Throttle, 70, 520), MOVING, false),
            ("read-only", shortage(DiskLevel::ReadOnly, 0, 500), MOVING, true),
            ("no other volume", shortage(DiskLevel::Reclaim, 140, 500), Prospects::default(), false),
        ] {
            assert_eq!(delay().delays(shortage, || prospects, Duration::ZERO), delays, "{what}");
        }
    }

    #[test]
    fn the_delay_has_a_bound_with_a_move_and_without_one_and_does_not_begin_again() {
        let short = shortage(DiskLevel::Reclaim, 140, 500);
        for (is_moving, bound) in [(false, PLAN_WAIT_MAX), (true, DELAY_MAX)] {
            let mut delay = delay();
            let prospects = Prospects { is_moving, ..MOVING };
            let times = [Duration::ZERO, bound - Duration::from_millis(1), bound];
            assert_eq!(times.map(|now| delay.delays(short, || prospects, now)), [true, true, false]);
            assert!(!delay.delays(short, || MOVING, bound));
        }
    }
}
