//! Brings back the partitions that full volumes have stopped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::draft::{Departure, StepAim};
use super::layout::{PartitionIndex, VolumeIndex};
use super::plan::Planning;
use super::relief::free;
use super::rules::Candidate;
use super::volume::Condition;

/// One plan tries to make room for this many partitions, and on this many volumes for each. More would delay the plan.
const MAKE_ROOM_MAX: usize = 8;

/// Brings stopped partitions back, the cheapest first. Their steps also free the full volumes, so later ones may need none.
/// Returns false if a partition still lacks room after them.
pub(super) fn end_outages(planning: &mut Planning<'_>) -> bool {
    let layout = &planning.draft.layout;
    let mut stopped: Vec<_> =
        layout.partition_indexes().filter(|partition| lacking(planning, *partition) > 0).collect();
    stopped.retain(|partition| layout[*partition].can_be_copied);
    stopped.sort_by_cached_key(|partition| {
        layout[*partition].size.bytes.saturating_mul(lacking(planning, *partition) as u64)
    });
    let open = layout.volumes().iter().filter(|volume| volume.has_room_under_pressure(0));
    let most_room = open.map(|volume| volume.room_under_pressure).max();
    for partition in &stopped {
        if Some(planning.draft.layout[*partition].size.least_room()) <= most_room {
            move_off_full_volumes(planning, *partition);
        }
    }
    // A partition that fits nowhere also comes back if others leave its volumes.
    let mut tried = BTreeSet::new();
    for partition in &stopped {
        for from in needed_volumes(planning, *partition) {
            if tried.insert(from) {
                free(planning, from, StepAim::Outage, |volume| {
                    volume.lack_to_write.saturating_sub(volume.leaving)
                });
            }
        }
    }
    stopped.retain(|partition| !needed_volumes(planning, *partition).is_empty());
    let is_still = planning.draft.layout.partitions().iter().all(|partition| !partition.is_moving);
    if is_still {
        let _has_steps = stopped.iter().take(MAKE_ROOM_MAX).any(|partition| make_room(planning, *partition));
    }
    for partition in stopped.iter().copied() {
        for from in needed_volumes(planning, partition) {
            planning.withhold(Departure { partition, from }, StepAim::Outage);
        }
    }
    stopped.is_empty()
}

fn lacking(planning: &Planning<'_>, partition: PartitionIndex) -> usize {
    planning.lacking_copies(&planning.draft.layout[partition])
}

/// The full volumes that stop this partition: first those that are nearest to having room, and then those of followers.
fn full_volumes(planning: &Planning<'_>, partition: PartitionIndex) -> Vec<VolumeIndex> {
    let layout = &planning.draft.layout;
    let partition = &layout[partition];
    if partition.is_offset_store {
        return Vec::new();
    }
    let is_full = |volume: &VolumeIndex| {
        let volume = &layout[*volume];
        !volume.will_take_writes() && volume.condition != Condition::Away && !volume.is_drilled
    };
    let mut volumes: Vec<VolumeIndex> = partition.volumes().filter(is_full).collect();
    volumes.sort_by_key(|volume| {
        let volume = &layout[*volume];
        (volume.lack_to_write.saturating_sub(volume.leaving), partition.leader == Some(volume.place.0))
    });
    volumes
}

/// As many of the full volumes as the partition lacks replicas.
fn needed_volumes(planning: &Planning<'_>, partition: PartitionIndex) -> Vec<VolumeIndex> {
    let mut volumes = full_volumes(planning, partition);
    volumes.truncate(lacking(planning, partition));
    volumes
}

/// Moves replicas of a stopped partition until enough can be written.
fn move_off_full_volumes(planning: &mut Planning<'_>, partition: PartitionIndex) {
    for from in full_volumes(planning, partition) {
        if lacking(planning, partition) > 0 && !planning.draft.layout[from].will_take_writes() {
            planning.try_step(Departure { partition, from }, StepAim::Outage);
        }
    }
}

/// Clears so much room on one volume that it can take a replica from a volume that stops the partition. It prefers the
/// volume that lacks least. Each step lowers that lack, so the next plan goes on with the same volume.
fn make_room(planning: &mut Planning<'_>, stopped: PartitionIndex) -> bool {
    let mut lacks: Vec<_> = lacks_of_room(planning, stopped).into_iter().collect();
    lacks.sort_by_key(|(_, lack)| *lack);
    let steps = lacks
        .into_iter()
        .take(MAKE_ROOM_MAX)
        .find_map(|(volume, lack)| steps_that_free(planning, volume, lack));
    let Some(steps) = steps else { return false };
    for (departure, to) in steps {
        planning.draft.step(departure, to, StepAim::MakeRoom);
    }
    true
}

/// For each volume, the bytes that it lacks to take the smallest replica that would help the stopped partition by leaving.
fn lacks_of_room(planning: &Planning<'_>, stopped: PartitionIndex) -> BTreeMap<VolumeIndex, u64> {
    let layout = &planning.draft.layout;
    let own = full_volumes(planning, stopped).into_iter().map(|from| Departure { partition: stopped, from });
    let neighbours =
        needed_volumes(planning, stopped).into_iter().flat_map(|from| planning.draft.replicas_on(from));
    let neighbours = neighbours.filter(|departure| frees_room(planning, *departure));
    let open = layout.volumes_where(|volume| volume.condition <= Condition::Tight);
    let mut lacks = BTreeMap::new();
    for departure in own.chain(neighbours) {
        let others = planning.draft.others(departure);
        let bytes = layout[departure.partition].size.bytes;
        for to in open.iter().copied().filter(|to| planning.is_other_place(departure, &others, *to)) {
            if !layout[to].shares_space_with(&layout[departure.from]) {
                let lack = bytes.saturating_add(layout[to].lack).saturating_sub(layout[to].room);
                lacks.entry(to).and_modify(|least: &mut u64| *least = lack.min(*least)).or_insert(lack);
            }
        }
    }
    lacks
}

fn frees_room(planning: &Planning<'_>, departure: Departure) -> bool {
    !planning.draft.layout[departure.partition].is_offset_store
        && planning.draft.freed_by(departure) > 0
        && planning.may_leave(departure, StepAim::MakeRoom).is_ok()
}

/// Steps that together free `lack` bytes on a volume. `None` if there are not enough.
fn steps_that_free(
    planning: &Planning<'_>,
    from: VolumeIndex,
    mut lack: u64,
) -> Option<Vec<(Departure, VolumeIndex)>> {
    let draft = &planning.draft;
    let most_room = planning.most_room()?;
    let mut departures: Vec<_> =
        draft.replicas_on(from).filter(|departure| frees_room(planning, *departure)).collect();
    departures.retain(|departure| draft.layout[departure.partition].size.bytes <= most_room);
    departures.sort_by_cached_key(|departure| {
        (draft.layout[departure.partition].is_placed_by_hand, Reverse(draft.freed_by(*departure)))
    });
    let mut taken = draft.layout.per_volume(0_u64);
    let mut steps = Vec::new();
    for departure in departures {
        if lack == 0 {
            break;
        }
        let others = &draft.others(departure);
        let size = draft.layout[departure.partition].size;
        let is_allowed = |to: &VolumeIndex| {
            draft.layout[*to].has_room(taken[*to].saturating_add(size.bytes))
                && planning
                    .may_arrive(Candidate { departure, others, to: *to, aim: StepAim::MakeRoom })
                    .is_ok()
        };
        if let Some(to) = draft.choose(others, size, draft.layout.volume_indexes().filter(is_allowed)) {
            taken[to] += size.bytes;
            lack = lack.saturating_sub(draft.freed_by(departure));
            steps.push((departure, to));
        }
    }
    (lack == 0).then_some(steps)
}
