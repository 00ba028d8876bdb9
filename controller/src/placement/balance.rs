//! Plans moves that even out the numbers of replicas, above all after a node was added. Pure.
//!
//! Each move lowers a difference of at least two replicas, so the moves come to an end. A replica never goes to a volume with less
//! free space, because relief would soon move it back.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use plimsoll_proto::ids::{SpuId, TopicId};

use super::{Facts, Move, Target, targets};
use crate::cluster::{ClusterState, MoveCause, Partition};

/// Plans one move from a volume with many replicas to one with few. `None` if no move would help.
pub fn balance(state: &ClusterState, facts: &Facts) -> Option<Move> {
    let (mut fullest, _) = targets(state, facts);
    fullest.sort_by_key(|target| Reverse(target.replicas));
    let pairs = fullest.iter().rev().flat_map(|to| fullest.iter().map(move |from| (from, to)));
    let mut uneven = pairs.filter(|(from, to)| from.replicas >= to.replicas + 2 && to.weight >= from.weight);
    uneven.find_map(|(from, to)| between(state, from, to))
}

/// Takes a partition of the topic that is spread most unevenly over the two volumes. So a new node gets a part of each topic.
fn between(state: &ClusterState, from: &Target, to: &Target) -> Option<Move> {
    let is_on = |partition: &Partition, target: &Target| {
        partition.replica(target.spu).is_some_and(|replica| replica.volume == target.volume)
    };
    let mut surplus = BTreeMap::<TopicId, i64>::new();
    for (id, _, partition) in state.partitions() {
        *surplus.entry(id.topic_id).or_default() +=
            i64::from(is_on(partition, from)) - i64::from(is_on(partition, to));
    }
    let movable = state.partitions().filter(|(_, _, partition)| {
        is_on(partition, from)
            && !partition.is_on(to.spu)
            && is_calm(partition)
            && keeps_racks(state, partition, from, to)
    });
    let (id, _, partition) = movable.min_by_key(|(id, ..)| Reverse(surplus[&id.topic_id]))?;
    let places = partition.places();
    let moved =
        places.iter().map(|place| if place.0 == from.spu { (to.spu, to.volume) } else { *place }).collect();
    // The operator has asked for these moves with a setting.
    Some(Move { partition: id, from: places, to: moved, cause: MoveCause::Asked })
}

fn is_calm(partition: &Partition) -> bool {
    partition.reassignment.is_none() && partition.in_sync.len() == partition.replicas.len()
}

/// True if the partition is on as many racks after the move as before.
fn keeps_racks(state: &ClusterState, partition: &Partition, from: &Target, to: &Target) -> bool {
    let is_in = |spu: SpuId, rack: &str| state.spu(spu).is_some_and(|spu| spu.rack == rack);
    let is_taken = |rack: &str| {
        let mut staying = partition.replicas.iter().filter(|replica| replica.spu != from.spu);
        !rack.is_empty() && staying.any(|replica| is_in(replica.spu, rack))
    };
    !is_taken(&to.rack) || is_taken(&from.rack)
}
