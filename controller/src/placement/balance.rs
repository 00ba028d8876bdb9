//! Evens out the use of the volumes: first their real bytes, then their numbers of replicas.
//!
//! A step for bytes brings a volume nearer to a band around the mean use, and takes none out of it. A step for numbers takes
//! no volume towards the edge of the band, except within its inner half, or it evens out two volumes below the band.
//! So no step undoes another one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::TopicId;
use plimsoll_proto::numbers::saturate;

use super::draft::{Departure, StepAim};
use super::layout::VolumeIndex;
use super::plan::Planning;
use super::rules::Candidate;
use super::volume::{Volume, WHOLE};

/// Most steps in one plan. Only one of them runs at a time.
const STEPS_MAX: usize = 256;
/// The band reaches a tenth of a volume to each side of the mean. Smaller differences are not worth a copy.
const BAND_ONE_IN: u128 = 10;
/// A step for bytes moves at least a quarter of the average replica of its source. If one large replica causes the
/// difference, the small ones beside it can't make up for it.
const SMALLEST_ONE_IN: u64 = 4;
/// Numbers count as uneven if the target has a quarter fewer replicas for its size than the source.
const UNEVEN_ONE_IN: u128 = 4;
/// Afterwards the target may have a sixteenth more than the source, because volumes of one size never report equal room.
const OVERSHOOT_ONE_IN: u128 = 16;
/// Replicas count as this many bytes when volumes are ordered by their numbers, so that the division keeps its precision.
const BYTES_PER_REPLICA: u64 = 1 << 20;

/// The uses that count as even, in the unit of [`Volume::share`].
#[derive(Clone, Copy)]
struct Band {
    mean: u128,
    width: u128,
}

impl Band {
    fn of<'a>(volumes: impl Iterator<Item = &'a Volume>) -> Self {
        let mut bytes = 0_u128;
        let mut usable = 0_u128;
        for volume in volumes {
            bytes += u128::from(volume.bytes);
            usable += u128::from(volume.usable);
        }
        let mean = bytes * WHOLE / usable.max(1);
        Self { mean, width: mean.max(WHOLE) / BAND_ONE_IN }
    }

    fn top(self) -> u128 {
        self.mean + self.width
    }

    fn bottom(self) -> u128 {
        self.mean.saturating_sub(self.width)
    }

    fn has(self, used: u128) -> bool {
        used.abs_diff(self.mean) <= self.width
    }

    /// True if a use ends in the inner half of the band, or no farther from the mean than it began.
    fn stays_even(self, before: u128, after: u128) -> bool {
        after.abs_diff(self.mean) <= before.abs_diff(self.mean).max(self.width / 2)
    }

    /// Bytes between the use of the volume and the mean.
    fn distance(self, volume: &Volume) -> u64 {
        let bytes = used(volume).abs_diff(self.mean).saturating_mul(volume.usable.into()) / WHOLE;
        saturate::<u64>(bytes)
    }
}

/// The two volumes of a step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    from: VolumeIndex,
    to: VolumeIndex,
}

/// Chooses the replica for a step.
type Choice = fn(&Planning<'_>, Band, Route) -> Option<Departure>;

pub(super) fn balance(planning: &mut Planning<'_>) {
    even_out(planning, used, for_bytes);
    even_out(planning, |volume| volume.share(volume.replicas * BYTES_PER_REPLICA), for_numbers);
}

/// Plans steps from the volumes with the highest `load` to those with the lowest, while `choose` finds replicas.
fn even_out(planning: &mut Planning<'_>, load: fn(&Volume) -> u128, choose: Choice) {
    let mut ready = planning.draft.layout.volumes_where(Volume::is_ready);
    let band = Band::of(ready.iter().map(|volume| &planning.draft.layout[*volume]));
    let mut exhausted = BTreeSet::new();
    while planning.draft.plan.steps.len() < STEPS_MAX {
        ready.sort_by_key(|volume| load(&planning.draft.layout[*volume]));
        let step = routes(&ready).find_map(|route| {
            if exhausted.contains(&route) {
                return None;
            }
            let departure = choose(planning, band, route);
            if departure.is_none() {
                exhausted.insert(route);
            }
            Some((departure?, route.to))
        });
        let Some((departure, to)) = step else { break };
        planning.draft.step(departure, to, StepAim::Balance);
    }
}

/// All ways down the `rising` volumes, those to the lowest volume first.
fn routes(rising: &[VolumeIndex]) -> impl Iterator<Item = Route> {
    rising.iter().enumerate().flat_map(|(position, to)| {
        rising[position + 1..].iter().rev().map(|from| Route { from: *from, to: *to })
    })
}

fn used(volume: &Volume) -> u128 {
    volume.share(volume.bytes)
}

fn used_without(source: &Volume, bytes: u64) -> u128 {
    source.share(source.bytes.saturating_sub(bytes))
}

fn used_with(target: &Volume, bytes: u64) -> u128 {
    target.share(target.bytes.saturating_add(bytes))
}

/// The replicas that may take the route, and whose size `suits`.
fn movable<'a>(
    planning: &'a Planning<'_>,
    route: Route,
    suits: impl Fn(u64) -> bool + 'a,
) -> impl Iterator<Item = Departure> {
    let aim = StepAim::Balance;
    planning.draft.replicas_on(route.from).filter(move |departure| {
        let departure = *departure;
        let partition = &planning.draft.layout[departure.partition];
        !partition.is_offset_store
            && suits(partition.size.bytes)
            && planning.may_leave(departure, aim).is_ok()
            && planning
                .may_arrive(Candidate {
                    departure,
                    others: &planning.draft.others(departure),
                    to: route.to,
                    aim,
                })
                .is_ok()
    })
}

/// Takes the replica that comes nearest to evening out one of the two volumes.
fn for_bytes(planning: &Planning<'_>, band: Band, route: Route) -> Option<Departure> {
    let layout = &planning.draft.layout;
    let source = &layout[route.from];
    let target = &layout[route.to];
    let crosses_mean = used(source) > band.mean && used(target) < band.mean;
    let are_even = band.has(used(source)) && band.has(used(target));
    if !crosses_mean || are_even || source.shares_space_with(target) {
        return None;
    }
    let least = (source.bytes / source.replicas.max(1) / SMALLEST_ONE_IN).max(1);
    let suits = |bytes| {
        bytes >= least
            && used_without(source, bytes) >= band.bottom()
            && used_with(target, bytes) <= band.top()
    };
    let wanted = band.distance(source).min(band.distance(target));
    movable(planning, route, suits)
        .min_by_key(|departure| layout[departure.partition].size.bytes.abs_diff(wanted))
}

/// Takes a replica of the topic that is spread most unevenly over the two volumes. So a new node gets a part of each topic.
fn for_numbers(planning: &Planning<'_>, band: Band, route: Route) -> Option<Departure> {
    let draft = &planning.draft;
    let source = &draft.layout[route.from];
    let target = &draft.layout[route.to];
    // Two nodes on one filesystem still share the work. Two volumes of one node there share nothing.
    let is_one_disk = source.place.0 == target.place.0 && source.shares_space_with(target);
    let are_in_band = band.has(used(source)) && band.has(used(target));
    // A few large replicas may hold the mean far above all other volumes. No step for bytes begins at those.
    let are_below_band = used(source).max(used(target)) < band.bottom();
    if is_one_disk || !(are_in_band || are_below_band) || !are_numbers_uneven(source, target) {
        return None;
    }
    let topic_of = |departure: Departure| draft.layout[departure.partition].id.topic_id;
    let mut surplus = BTreeMap::<TopicId, i64>::new();
    draft.replicas_on(route.from).for_each(|replica| *surplus.entry(topic_of(replica)).or_default() += 1);
    draft.replicas_on(route.to).for_each(|replica| *surplus.entry(topic_of(replica)).or_default() -= 1);
    let suits = |bytes| {
        let source_after = used_without(source, bytes);
        let target_after = used_with(target, bytes);
        match are_below_band {
            true => target_after <= source_after,
            false => {
                band.stays_even(used(source), source_after) && band.stays_even(used(target), target_after)
            }
        }
    };
    movable(planning, route, suits).min_by_key(|departure| Reverse(surplus[&topic_of(*departure)]))
}

/// True if the source has clearly more replicas for its size than the target, and one step does not turn that around.
fn are_numbers_uneven(source: &Volume, target: &Volume) -> bool {
    // Replicas for each usable byte, multiplied by the sizes of both volumes.
    let on_source = |replicas: u64| u128::from(replicas) * u128::from(target.usable);
    let on_target = |replicas: u64| u128::from(replicas) * u128::from(source.usable);
    let Some(staying) = source.replicas.checked_sub(1) else { return false };
    UNEVEN_ONE_IN * on_target(target.replicas) < (UNEVEN_ONE_IN - 1) * on_source(source.replicas)
        && on_target(target.replicas + 1) <= on_source(staying) + on_source(staying) / OVERSHOOT_ONE_IN
}
