//! The real troubles of a run, from its faults, its disks and the applied state.

use std::time::Duration;

use plimsoll_history::Trouble;
use plimsoll_proto::copies::default_replicas;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::numbers::saturate;
use plimsoll_storage::fs::memory::MemoryDisk;

use crate::simulation::faults::{Fault, Node};
use crate::simulation::features::Feature;
use crate::simulation::servers::RESERVE_BYTES;
use crate::simulation::told::{Phase, RunFacts};

/// These are short of room below this part of their size: the disks of controllers, disks that are so small that a few records
/// fill them, and disks with copy on write. Those reserve nothing, so their marks are higher by a twentieth.
const SHORT_PART_OF_SMALL: u64 = 4;

/// Each present trouble, with its storage node if it has one.
pub(super) fn present(told: &RunFacts, now: Duration) -> Vec<(Trouble, Option<u32>)> {
    let has = |feature| told.plan.features.has(feature);
    let is_store_stopped = told.object_store.as_ref().is_some_and(|store| store.bucket().is_stopped);
    let anywhere = [
        (Trouble::Outage, !told.harm.undisturbed_since(now) || !told.machines.ended.is_empty()),
        (Trouble::Copies, lacks_copies(told)),
        (Trouble::Store, is_store_stopped || (has(Feature::ObjectStore) && told.phase == Phase::Safety)),
        // These phases stop and break their own parts at any time.
        (Trouble::Store, has(Feature::Recovery)),
        (Trouble::Mirror, has(Feature::Mirrors)),
    ];
    let anywhere = anywhere.into_iter().filter_map(|(trouble, is_present)| is_present.then_some(trouble));
    let anywhere = anywhere.chain(told.witness.lasting.iter().copied()).map(|trouble| (trouble, None));
    let faults = told.plan.faults.iter().filter(|(at, _)| *at <= now);
    let of_faults = faults.filter_map(|(_, fault)| of_fault(*fault, told.phase));
    anywhere.chain(of_faults).chain(short_of_room(told)).collect()
}

/// Damage lasts for good. Other faults count until the driver undoes them all.
fn of_fault(fault: Fault, phase: Phase) -> Option<(Trouble, Option<u32>)> {
    match fault {
        // A leader that restarts may lack records that it acknowledged with acks=leader.
        Fault::Damage(..)
        | Fault::FlipInLedger(..)
        | Fault::PowerLoss(..)
        | Fault::SyncFails(_)
        | Fault::Kill(_) => Some((Trouble::Damage, None)),
        _ if phase != Phase::Safety => None,
        Fault::Fill { node, .. }
        | Fault::NoInodes(node)
        | Fault::SpaceLies(node, _)
        | Fault::SpaceHangs(node) => Some((Trouble::Room, spu(node))),
        Fault::SetClock(..) => Some((Trouble::Clock, None)),
        _ => None,
    }
}

fn short_of_room(told: &RunFacts) -> impl Iterator<Item = (Trouble, Option<u32>)> {
    let disks = told.truth.disks().iter().chain(&told.machines.second_disks);
    let are_small = told.witness.lasting.contains(&Trouble::SmallDisks);
    let is_early = are_small || told.plan.copy_on_write;
    let short_bytes = move |node: Node, capacity: u64| match spu(node) {
        None => capacity / SHORT_PART_OF_SMALL,
        Some(_) if is_early => reclaim_end_bytes(capacity).max(capacity / SHORT_PART_OF_SMALL),
        Some(_) => reclaim_end_bytes(capacity),
    };
    let short = disks
        .filter(move |(node, disk)| disk.available_bytes() < short_bytes(**node, capacity_bytes(disk)))
        .map(|(node, _)| node);
    // A volume that was full too often refuses records for a while, although it has room.
    let nodes = told.machines.nodes.iter();
    let held = nodes.filter(|(_, handle)| handle.volume_facts().iter().any(|facts| facts.hold_ms > 0));
    short.chain(held.map(|(node, _)| node)).map(|node| (Trouble::Room, spu(*node)))
}

/// The free space at which the level reclaim ends: 20 % of the disk. If the reserve exceeds the read-only mark of 5 %, all marks rise
/// by the difference.
fn reclaim_end_bytes(capacity_bytes: u64) -> u64 {
    capacity_bytes / 5 + RESERVE_BYTES.saturating_sub(capacity_bytes / 20)
}

pub(super) fn capacity_bytes(disk: &MemoryDisk) -> u64 {
    let mut bytes = 0;
    disk.resize(|settings| bytes = settings.capacity_bytes);
    bytes
}

fn lacks_copies(told: &RunFacts) -> bool {
    let Some(view) = told.truth.newest() else { return false };
    let nodes = saturate::<u32>(view.state.spus().len());
    view.state.partitions().any(|(_, topic, partition)| {
        let wanted =
            if topic.name == OFFSETS_TOPIC { default_replicas(nodes) } else { topic.config.replicas };
        partition.leader_spu().is_none()
            || u32::try_from(partition.in_sync.len()).is_ok_and(|copies| copies < wanted)
    })
}

fn spu(node: Node) -> Option<u32> {
    if let Node::Spu(number) = node { Some(number.into()) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_raises_the_marks_only_on_a_small_disk() {
        let end_kib = |capacity_mib: u64| reclaim_end_bytes(capacity_mib << 20) >> 10;
        assert_eq!([10, 40, 80].map(end_kib), [3584, 8192, 16_384]);
    }
}
