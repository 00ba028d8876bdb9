//! Follows one running move, and tells when it should be cancelled. The next plan then finds another target.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::PartitionId;

use super::Place;
use super::layout::Layout;
use super::planner::{PlannerSettings, Sight};
use super::volume::Condition;
use crate::cluster::{Duty, MoveCause, Partition, Reassignment};

/// A move that has made no progress for this time takes no place among the running ones, and health reports it.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(30);
/// An automatic move is cancelled after this time without progress, although nothing is known against its target.
const STALL_MAX: Duration = Duration::from_secs(120);
/// Time for which an automatic move waits for a target that is away. The time that it has copied so far comes on top.
const AWAY_MAX: Duration = Duration::from_secs(10);
/// Time for which it waits for a target without room.
const NO_ROOM_MAX: Duration = Duration::from_secs(2);

/// Something that keeps a move from its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    NoSource,
    TargetLeaves(Place),
    TargetAway(Place),
    NoRoom(Place),
    NoProgress,
}

impl Obstacle {
    pub(super) fn in_words(self) -> String {
        match self {
            Self::NoSource => "the partition has no leader that can be copied".to_owned(),
            Self::TargetLeaves((spu, _)) => format!("its target spu {spu} is drained or out of service"),
            Self::TargetAway((spu, _)) => {
                format!("its target spu {spu} is offline, or its volume does not work")
            }
            Self::NoRoom((spu, _)) => format!("its target spu {spu} has no room for the rest"),
            Self::NoProgress => "its new replicas do not get in sync".to_owned(),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Progress {
    /// Index of the entry that began the move.
    pub(super) since_index: u64,
    /// The time at which this controller first saw the move, and the bytes that had arrived by then.
    first_seen: (Duration, u64),
    /// Bytes that all new replicas need, and the part that they have.
    pub(super) bytes: u64,
    pub(super) copied: u64,
    /// Sum of the log ends of the new replicas, and the time of its last change.
    advanced: (u64, Duration),
    /// With the time at which it was first seen.
    obstacle: Option<(Obstacle, Duration)>,
}

/// A running move, with its partition.
pub(super) type Running<'a> = (PartitionId, &'a Partition, &'a Reassignment);

impl Progress {
    /// `before` is the result of the last call for the same move.
    pub(super) fn of(
        sight: &Sight<'_>,
        layout: &Layout,
        (id, partition, moving): Running<'_>,
        before: Option<&Self>,
    ) -> Self {
        let (now, size) = (sight.now, layout.part(id).map_or(0, |part| part.bytes));
        let has = |place| sight.sizes.of(id, place).map_or((0, 0), |log| (log.bytes.min(size), log.log_end));
        let (mut bytes, mut copied, mut ends) = (0_u64, 0_u64, 0_u64);
        for (arrived, log_end) in partition.arriving().map(has) {
            (bytes, copied, ends) = (bytes + size, copied + arrived, ends.wrapping_add(log_end));
        }
        let advanced = before.map(|it| it.advanced).filter(|(then, _)| *then == ends).unwrap_or((ends, now));
        let of_target = |place: Place| {
            let volume = layout.volume(place);
            let lacks_room = sight.facts.get(&place).is_some_and(|facts| {
                !facts.unknown
                    && facts.free_bytes < facts.reclaim_enter_bytes.saturating_add(size - has(place).0)
            });
            match volume.map(|volume| volume.condition) {
                _ if matches!(sight.state.duty(place.0), Duty::Draining | Duty::Offline) => {
                    Some(Obstacle::TargetLeaves(place))
                }
                None | Some(Condition::Away) => Some(Obstacle::TargetAway(place)),
                Some(condition) => {
                    (lacks_room || condition >= Condition::Tight).then_some(Obstacle::NoRoom(place))
                }
            }
        };
        let leader =
            partition.leader_spu().and_then(|spu| layout.volume((spu, partition.replica(spu)?.volume)));
        let has_source = leader.is_some_and(|volume| volume.condition != Condition::Away);
        let mut new = moving.to.iter().filter(|place| !moving.from.contains(place));
        let is_stalled = now.saturating_sub(advanced.1) >= STALLED_AFTER;
        let obstacle = match has_source {
            true => new.find_map(|place| of_target(*place)).or(is_stalled.then_some(Obstacle::NoProgress)),
            false => Some(Obstacle::NoSource),
        };
        let since = |obstacle| {
            before.and_then(|it| it.obstacle).filter(|(was, _)| *was == obstacle).unwrap_or((obstacle, now))
        };
        let first_seen = before.map_or((now, copied), |it| it.first_seen);
        Self {
            since_index: moving.since_index,
            first_seen,
            bytes,
            copied,
            advanced,
            obstacle: obstacle.map(since),
        }
    }

    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle.map(|(obstacle, _)| obstacle)
    }

    /// Time since a new replica last got a record.
    pub(super) fn stalled_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.advanced.1)
    }

    /// Bytes per second since this controller first saw the move. `None` during the first seconds.
    pub(super) fn rate(&self, now: Duration) -> Option<u64> {
        let seconds =
            Some(now.saturating_sub(self.first_seen.0).as_secs()).filter(|seconds| *seconds >= 2)?;
        Some(self.copied.saturating_sub(self.first_seen.1) / seconds)
    }

    /// The reason for which the move should be cancelled now.
    pub(super) fn verdict(
        &self,
        sight: &Sight<'_>,
        settings: &PlannerSettings,
        running: Running<'_>,
    ) -> Option<String> {
        let (_, partition, moving) = running;
        if let Some(reason) = self.is_needless(sight, running) {
            return Some(reason.to_owned());
        }
        let (obstacle, since) = self.obstacle?;
        // An operator has chosen the target, or it may be one of the last replicas with all records.
        let is_dear = |(spu, _): Place| {
            moving.cause == MoveCause::Asked || (partition.eligible.contains(&spu) && partition.is_added(spu))
        };
        let invested = self.advanced.1.saturating_sub(self.first_seen.0);
        let patience = match obstacle {
            Obstacle::NoSource => None,
            Obstacle::TargetLeaves(_) => Some(Duration::ZERO),
            Obstacle::TargetAway(place) | Obstacle::NoRoom(place) if is_dear(place) => {
                Some(settings.rebuild_after)
            }
            Obstacle::TargetAway(_) => Some((AWAY_MAX + invested).min(settings.rebuild_after)),
            Obstacle::NoRoom(_) => Some(NO_ROOM_MAX),
            Obstacle::NoProgress => (moving.cause != MoveCause::Asked).then_some(STALL_MAX - STALLED_AFTER),
        };
        (sight.now.saturating_sub(since) >= patience?).then(|| obstacle.in_words())
    }

    /// The reason why the move is no longer worth its rest.
    fn is_needless(&self, sight: &Sight<'_>, (_, partition, moving): Running<'_>) -> Option<&'static str> {
        let mut leaving = moving.from.iter().filter(|place| !moving.to.contains(place));
        let has_room = |(spu, volume): &Place| {
            let level = sight
                .facts
                .get(&(*spu, *volume))
                .filter(|facts| !facts.unknown)
                .and_then(|facts| facts.level().known());
            level == Some(DiskLevel::Normal) && sight.state.is_writable(*spu, *volume)
        };
        match moving.cause {
            _ if partition.arriving().next().is_none() => None,
            MoveCause::Rebuild => leaving
                .all(|(spu, _)| partition.in_sync.contains(spu))
                .then_some("the old replica is in sync again"),
            MoveCause::Relief => {
                (self.copied < self.bytes / 2 && leaving.all(has_room)).then_some("its volume has room again")
            }
            MoveCause::Asked | MoveCause::Drain | MoveCause::Racks | MoveCause::Balance => None,
        }
    }
}
