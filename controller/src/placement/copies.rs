//! Places the replicas of new partitions, and added replicas.
//!
//! Nodes with room come first. If there are too few, the remaining replicas go to the other nodes that serve, and wait there.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::Facts;
use super::draft::Draft;
use super::layout::{Layout, VolumeIndex};
use super::targets::{NoPlacement, Readiness, readiness};
use super::volume::{ReplicaSize, Volume};
use crate::cluster::{ClusterState, Topic};

/// Places all replicas of new partitions of a topic. The first replica of each partition leads.
///
/// # Errors
/// [`NoPlacement`] if fewer nodes than replicas are [`assignable`], or if no volume takes writes, so that none could lead.
pub fn assign(
    layout: Layout,
    config: &v1::TopicConfig,
    partitions: u32,
) -> Result<Vec<v1::PartitionPlacement>, NoPlacement> {
    let empty = vec![(*config, 0); saturate::<usize>(partitions)];
    assign_sized(layout, &empty).map(|assigned| assigned.partitions)
}

/// The places of new partitions.
#[derive(Clone, PartialEq, Debug)]
pub struct Assigned {
    /// In the order of the request.
    pub partitions: Vec<v1::PartitionPlacement>,
    /// False if a replica is on a volume without room for it.
    pub fits: bool,
}

/// As [`assign`], for partitions of any topics, each with the bytes that it begins with. The largest one is placed first.
///
/// # Errors
/// As [`assign`].
pub fn assign_sized(layout: Layout, partitions: &[(v1::TopicConfig, u64)]) -> Result<Assigned, NoPlacement> {
    let can_lead = layout.volumes().iter().any(|volume| can_lead(volume.readiness));
    let available = if can_lead { nodes(&layout) } else { 0 };
    let mut replicas = partitions.iter().map(|(config, _)| config.replicas);
    if let Some(wanted) = replicas.find(|wanted| !(1..=available).contains(wanted)) {
        return Err(NoPlacement { wanted, available, excluded: layout.excluded });
    }
    let mut draft = Draft::of(layout);
    let mut assigned =
        Assigned { partitions: vec![v1::PartitionPlacement::default(); partitions.len()], fits: true };
    let mut by_size: Vec<_> = partitions.iter().zip(&mut assigned.partitions).collect();
    by_size.sort_by_key(|((_, bytes), _)| Reverse(*bytes));
    for ((config, bytes), place) in by_size {
        let (size, mut chosen) = (draft.layout.size_of_new(config).holding(*bytes), Vec::new());
        for _ in 0..config.replicas {
            if !add(&mut draft, &mut chosen, size, |volume| *bytes == 0 || volume.has_room(*bytes)) {
                assigned.fits = false;
                add(&mut draft, &mut chosen, size, |_| true);
            }
        }
        // A leadership costs processor time and network, not disk space. So leaderships are spread by the number of replicas.
        chosen.sort_by_key(|index| {
            let volume = &draft.layout[*index];
            let led = (u128::from(volume.leaders + 1) << 64) / u128::from(volume.replicas);
            (volume.readiness, led, volume.load_with(ReplicaSize::default(), draft.layout.nominal), *index)
        });
        if let Some(leader) = chosen.first() {
            draft.layout[*leader].leaders += 1;
        }
        *place = placement(&draft, &chosen);
    }
    Ok(assigned)
}

/// Places new partitions on chosen nodes, each replica on the best volume of its node.
///
/// # Errors
/// [`NoPlacement`] if a node may get no replica, or if no node of a partition takes writes, so that none could lead.
pub fn assign_to(
    layout: Layout,
    config: &v1::TopicConfig,
    nodes: &[v1::PartitionNodes],
) -> Result<Vec<v1::PartitionPlacement>, NoPlacement> {
    let size = layout.size_of_new(config);
    let mut draft = Draft::of(layout);
    let mut placed = Vec::with_capacity(nodes.len());
    for v1::PartitionNodes { spu_ids } in nodes {
        let mut chosen = Vec::new();
        for spu_id in spu_ids {
            add(&mut draft, &mut chosen, size, |volume| volume.place.0.0 == *spu_id);
        }
        let has_leader = chosen.iter().any(|volume| can_lead(draft.layout[*volume].readiness));
        if chosen.len() < spu_ids.len() || !has_leader {
            return Err(NoPlacement {
                wanted: count(spu_ids.len()),
                available: if has_leader { count(chosen.len()) } else { 0 },
                excluded: draft
                    .layout
                    .excluded
                    .into_iter()
                    .filter(|volume| spu_ids.contains(&volume.spu.0))
                    .collect(),
            });
        }
        placed.push(v1::PartitionPlacement { is_by_hand: true, ..placement(&draft, &chosen) });
    }
    Ok(placed)
}

/// Most replicas that a new partition can get now.
pub fn assignable(state: &ClusterState, facts: &Facts) -> u32 {
    let may_get = |spu, volume| readiness(state, facts, (spu, volume)).is_some();
    count(
        state
            .spus()
            .iter()
            .filter(|(spu, node)| node.volumes.keys().any(|volume| may_get(**spu, *volume)))
            .count(),
    )
}

/// For each partition of the topic, places the replicas that it lacks to have `total`.
///
/// # Errors
/// [`NoPlacement`] if too few nodes serve.
pub fn additions(
    layout: Layout,
    topic_id: TopicId,
    topic: &Topic,
    total: u32,
) -> Result<Vec<v1::PartitionPlacement>, NoPlacement> {
    let mut draft = Draft::of(layout);
    added_to(&mut draft, topic_id, topic, total, true).ok_or_else(|| NoPlacement {
        wanted: total,
        available: nodes(&draft.layout),
        excluded: draft.layout.excluded,
    })
}

/// As [`additions`], but only if all partitions can be copied now, to volumes with room for them.
pub fn additions_with_room(
    layout: Layout,
    topic_id: TopicId,
    topic: &Topic,
    total: u32,
) -> Option<Vec<v1::PartitionPlacement>> {
    let mut of_topic = layout.partitions().iter().filter(|partition| partition.id.topic_id == topic_id);
    if !of_topic.all(|partition| partition.can_be_copied && !partition.is_moving) {
        return None;
    }
    added_to(&mut Draft::of(layout), topic_id, topic, total, false)
}

fn added_to(
    draft: &mut Draft,
    topic_id: TopicId,
    topic: &Topic,
    total: u32,
    may_wait: bool,
) -> Option<Vec<v1::PartitionPlacement>> {
    let mut placed = Vec::new();
    for (index, partition) in (0..).zip(&topic.partitions) {
        let size = draft.layout.size_of(PartitionId { topic_id, index });
        let mut chosen: Vec<VolumeIndex> =
            partition.places().into_iter().filter_map(|place| draft.layout.index_of(place)).collect();
        let had = chosen.len();
        for _ in 0..partition.lacks(total) {
            let fits = |volume: &Volume| volume.has_room(size.bytes);
            if !(add(draft, &mut chosen, size, fits) || (may_wait && add(draft, &mut chosen, size, |_| true)))
            {
                return None;
            }
        }
        placed.push(placement(draft, &chosen[had..]));
    }
    Some(placed)
}

/// Adds the best `allowed` volume to the `chosen` ones, if there is one.
fn add(
    draft: &mut Draft,
    chosen: &mut Vec<VolumeIndex>,
    size: ReplicaSize,
    allowed: impl Fn(&Volume) -> bool,
) -> bool {
    let candidates = draft.layout.volume_indexes().filter(|volume| allowed(&draft.layout[*volume]));
    let Some(best) = draft.choose(chosen, size, candidates) else { return false };
    draft.add(best, chosen, size);
    chosen.push(best);
    true
}

fn can_lead(readiness: Option<Readiness>) -> bool {
    readiness.is_some_and(|readiness| readiness <= Readiness::Tight)
}

/// Number of nodes that may get a replica.
fn nodes(layout: &Layout) -> u32 {
    let open = layout.volumes().iter().filter(|volume| volume.readiness.is_some());
    count(open.map(|volume| volume.place.0).collect::<BTreeSet<_>>().len())
}

fn count(number: usize) -> u32 {
    saturate::<u32>(number)
}

fn placement(draft: &Draft, volumes: &[VolumeIndex]) -> v1::PartitionPlacement {
    let places: Vec<_> = volumes.iter().map(|volume| draft.layout[*volume].place).collect();
    v1::PartitionPlacement { replicas: crate::cluster::assignments(&places), is_by_hand: false }
}
