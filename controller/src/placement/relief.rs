//! Takes replicas off volumes that are below their floors, or will be.

use std::cmp::Reverse;

use super::draft::{Departure, StepAim};
use super::layout::VolumeIndex;
use super::plan::Planning;
use super::volume::{Condition, Volume};

/// One replica that frees up to a quarter too much is better than several smaller ones: each move costs a handover.
const OVERSHOOT_ONE_IN: u64 = 4;
/// A replica counts as a grower if most of its expected size is still to come.
const GROWER_FACTOR: u64 = 2;

/// A replica that would help its volume by leaving. Among replicas of one size, followers are the last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    /// Bytes by which it lowers the lack.
    gain: u64,
    follows: bool,
    departure: Departure,
}

pub(super) fn relieve(planning: &mut Planning<'_>) {
    let layout = &planning.draft.layout;
    let acts_early = !planning.aims.is_asked;
    let mildest = if acts_early { Condition::Near } else { Condition::Tight };
    let mut short = layout.volumes_where(|volume| (mildest..=Condition::Full).contains(&volume.condition));
    short.sort_by_key(|volume| Reverse(layout[*volume].condition));
    let lack = |volume: &Volume| volume.lack.saturating_sub(volume.leaving);
    for from in short {
        let volume = &planning.draft.layout[from];
        let would_trim = volume.stored.trimmable > 0 && !volume.is_drilled;
        let aim = if acts_early && would_trim { StepAim::SpareRecords } else { StepAim::Relief };
        free(planning, from, aim, lack);
        withhold_rest(planning, from, aim, lack(&planning.draft.layout[from]));
    }
}

pub(super) fn foresee(planning: &mut Planning<'_>) {
    let is_known = |volume: &Volume| volume.readiness.is_some() && volume.usable > 1;
    for from in
        planning.draft.layout.volumes_where(|volume| volume.condition == Condition::Sound && is_known(volume))
    {
        free(planning, from, StepAim::Forecast, |volume| {
            volume.excess_with(0).saturating_sub(volume.stored.trimmable)
        });
    }
}

/// Moves replicas off a volume until its `lack` is 0, with few bytes more than that.
pub(super) fn free(
    planning: &mut Planning<'_>,
    from: VolumeIndex,
    aim: StepAim,
    lack: impl Fn(&Volume) -> u64,
) {
    if lack(&planning.draft.layout[from]) == 0 {
        return;
    }
    let most_room = planning.most_room();
    let mut offers = offers(planning, from, aim);
    offers.retain(|offer| {
        let fits_somewhere = Some(planning.draft.layout[offer.departure.partition].size.bytes) <= most_room;
        fits_somewhere
            && !planning.draft.layout[offer.departure.partition].is_moving
            && planning.may_leave(offer.departure, aim).is_ok()
    });
    while let lack @ 1.. = lack(&planning.draft.layout[from])
        && !offers.is_empty()
    {
        let offer = offers.remove(best_offer(&offers, lack));
        // An operator gets one move for each volume, so the other partitions stay free for the next volume.
        if planning.try_step(offer.departure, aim) && planning.aims.is_asked {
            return;
        }
    }
}

/// Lists the replicas that would have to leave for the `lack` that remains.
fn withhold_rest(planning: &mut Planning<'_>, from: VolumeIndex, aim: StepAim, mut lack: u64) {
    let mut offers = if lack > 0 { offers(planning, from, aim) } else { Vec::new() };
    while lack > 0 && !offers.is_empty() {
        let offer = offers.remove(best_offer(&offers, lack));
        planning.withhold(offer.departure, aim);
        lack = lack.saturating_sub(offer.gain);
    }
}

/// The replicas whose leaving serves the aim, the smallest gain first.
fn offers(planning: &Planning<'_>, from: VolumeIndex, aim: StepAim) -> Vec<Offer> {
    let volume = &planning.draft.layout[from];
    // A replica without bytes frees nothing, but on another volume it takes records again.
    let hinders_all =
        matches!(aim, StepAim::SpareRecords | StepAim::Relief) && volume.condition >= Condition::Tight;
    // If the growth to come would not even fit on the empty volume, moving its present records only makes the use uneven.
    let needs_growers = aim == StepAim::Forecast && volume.excess_with(0) > volume.bytes;
    let offer = |departure: Departure| {
        let partition = &planning.draft.layout[departure.partition];
        let gain = if aim == StepAim::Forecast { partition.size.expected } else { partition.bytes_on(from) };
        if needs_growers && partition.size.expected < GROWER_FACTOR * partition.size.bytes {
            return None;
        }
        let helps = !partition.is_offset_store && (gain > 0 || hinders_all);
        helps.then_some(Offer { gain, follows: partition.leader != Some(volume.place.0), departure })
    };
    let mut offers: Vec<Offer> = planning.draft.replicas_on(from).filter_map(offer).collect();
    offers.sort_unstable();
    offers
}

/// The position of the next replica to move: the smallest one that covers the lack, if it does so closely or if the smaller
/// ones together do not. Otherwise the largest of the smaller ones. The `offers` are sorted and not empty.
fn best_offer(offers: &[Offer], lack: u64) -> usize {
    let (smaller, larger) = offers.split_at(offers.partition_point(|offer| offer.gain < lack));
    let smaller_ones_cover =
        || smaller.iter().fold(0_u64, |sum, offer| sum.saturating_add(offer.gain)) >= lack;
    match larger.first() {
        Some(next) if next.gain - lack <= lack / OVERSHOOT_ONE_IN || !smaller_ones_cover() => {
            offers.partition_point(|offer| offer.gain <= next.gain) - 1
        }
        Some(_) | None => smaller.len() - 1,
    }
}
