//! Evens out the use of the volumes: first their bytes, then their numbers of replicas.
//!
//! A step for bytes brings a volume nearer to a band around the mean use, and takes none out of it. A step for numbers keeps
//! both volumes in the inner half of the band. So no step undoes another one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::TopicId;

use super::draft::Aim;
use super::plan::Planning;
use super::volume::Volume;

/// Most steps in one plan. Only one of them runs at a time.
const STEPS_MAX: usize = 256;
/// A volume that is used completely, in the unit of [`Volume::share`].
const WHOLE: u128 = 1 << 32;

/// The uses that count as even: the mean, and a tenth of a volume to each side.
#[derive(Clone, Copy)]
struct Band {
    mean: u128,
    width: u128,
}

impl Band {
    fn of<'a>(volumes: impl Iterator<Item = &'a Volume>) -> Self {
        let add = |(expected, usable), it: &Volume| {
            (expected + u128::from(it.expected), usable + u128::from(it.usable))
        };
        let (expected, usable) = volumes.fold((0, 0), add);
        let mean = (expected << 32) / usable.max(1);
        Self { mean, width: mean.max(WHOLE) / 10 }
    }

    fn has(self, used: u128) -> bool {
        used.abs_diff(self.mean) <= self.width
    }

    fn inner_half(self) -> Self {
        Self { width: self.width / 2, ..self }
    }

    /// Bytes between the use of the volume and the mean.
    fn distance(self, volume: &Volume) -> u64 {
        let bytes = used(volume).abs_diff(self.mean).saturating_mul(volume.usable.into()) >> 32;
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }
}

fn used(volume: &Volume) -> u128 {
    volume.share(volume.expected)
}

/// The uses of the source and the target after a step of this size.
fn used_after([source, target]: [&Volume; 2], bytes: u64) -> [u128; 2] {
    [source.share(source.expected.saturating_sub(bytes)), target.share(target.expected.saturating_add(bytes))]
}

/// The measure by which volumes are ordered.
type Load = fn(&Volume) -> u128;
/// Chooses the partition for a step between two volumes.
type Choice = fn(&Planning<'_>, Band, usize, usize) -> Option<usize>;

pub(super) fn balance(planning: &mut Planning<'_>) {
    let draft = &planning.draft;
    let mut ready: Vec<usize> = (0..draft.held.len()).filter(|at| draft.volume(*at).is_ready()).collect();
    let band = Band::of(ready.iter().map(|at| draft.volume(*at)));
    let rules: [(Load, Choice); 2] =
        [(used, for_bytes), (|volume| volume.share(volume.replicas << 20), for_numbers)];
    for (load, choose) in rules {
        let mut barren = BTreeSet::new();
        while planning.draft.plan.steps.len() < STEPS_MAX {
            ready.sort_by_key(|at| load(planning.draft.volume(*at)));
            let mut pairs =
                (0..ready.len()).flat_map(|low| (low + 1..ready.len()).rev().map(move |high| (high, low)));
            let step = pairs.find_map(|(high, low)| {
                let pair = Some((ready[high], ready[low])).filter(|pair| !barren.contains(pair))?;
                let part = choose(planning, band, pair.0, pair.1);
                barren.extend(part.is_none().then_some(pair));
                Some((part?, pair))
            });
            let Some((part, (from, to))) = step else { break };
            planning.draft.step(part, from, to, Aim::Balance);
        }
    }
}

/// The partitions on the source that may go to the target.
fn movable<'a>(
    planning: &'a Planning<'_>,
    from: usize,
    to: usize,
    suits: impl Fn(u64) -> bool + 'a,
) -> impl Iterator<Item = usize> {
    planning.draft.held[from].iter().copied().filter(move |at| {
        let part = planning.draft.part(*at);
        planning.is_at_rest(part)
            && !part.in_reserve
            && suits(part.expected)
            && planning.allows(*at, &planning.draft.others(*at, from), from, to, Aim::Balance)
    })
}

/// Takes the partition that comes nearest to evening out one of the two volumes.
fn for_bytes(planning: &Planning<'_>, band: Band, from: usize, to: usize) -> Option<usize> {
    let volumes @ [source, target] = [from, to].map(|at| planning.draft.volume(at));
    if used(source) <= band.mean
        || used(target) >= band.mean
        || (band.has(used(source)) && band.has(used(target)))
    {
        return None;
    }
    // If one large replica causes the difference, the small ones beside it can't make up for it.
    let least = (source.expected / source.replicas.max(1) / 4).max(1);
    let suits = |bytes| {
        let [source_after, target_after] = used_after(volumes, bytes);
        bytes >= least
            && source_after + band.width >= band.mean
            && target_after <= band.mean + band.width
            && keeps_room(target, bytes)
    };
    let wanted = band.distance(source).min(band.distance(target));
    movable(planning, from, to, suits).min_by_key(|at| planning.draft.part(*at).expected.abs_diff(wanted))
}

/// Takes a partition of the topic that is spread most unevenly over the two volumes. So a new node gets a part of each topic.
fn for_numbers(planning: &Planning<'_>, band: Band, from: usize, to: usize) -> Option<usize> {
    let draft = &planning.draft;
    let volumes @ [source, target] = [from, to].map(|at| draft.volume(at));
    // Both products are numbers of replicas for each usable byte.
    let [many, few] = [target.usable, source.usable]
        .map(|other| move |replicas: u64| u128::from(replicas) * u128::from(other));
    let is_uneven = source.replicas > 0
        && 4 * few(target.replicas) < 3 * many(source.replicas)
        && few(target.replicas + 1) <= many(source.replicas - 1) + many(source.replicas - 1) / 16;
    if !is_uneven || !volumes.into_iter().all(|volume| band.has(used(volume))) {
        return None;
    }
    let mut surplus = BTreeMap::<TopicId, i64>::new();
    for (volume, sign) in [(from, 1), (to, -1)] {
        draft.held[volume]
            .iter()
            .for_each(|at| *surplus.entry(draft.part(*at).id.topic_id).or_default() += sign);
    }
    let suits = |bytes| {
        used_after(volumes, bytes).into_iter().all(|used| band.inner_half().has(used))
            && keeps_room(target, bytes)
    };
    movable(planning, from, to, suits).min_by_key(|at| Reverse(surplus[&draft.part(*at).id.topic_id]))
}

/// False if the step would give the target more than it can hold, although it had less. The forecast would undo it.
fn keeps_room(target: &Volume, bytes: u64) -> bool {
    target.has_lasting_room(bytes) || !target.has_lasting_room(0)
}
