//! The entries and states of feature levels that this release does not run at (`docs/design/feature-levels.md`).
//!
//! A journal may hold such entries after its snapshot. Each must have exactly the effect that it had when it was written:
//! storage nodes have acted on that, and other controllers start from a later snapshot.
//!
//! ```text
//! old entry --> translate --> refuse what its level refused --> today's rules --> undo what its level did not store
//! ```
//!
//! No controller has proposed a kind of entry that its level lacked, so these need no check.

use std::sync::Arc;

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::topic::with_given_compression;
use plimsoll_proto::v1::{self, backup_entry::Step, entry::Change};

use super::apply::{Applying, Effect, expect, partition_id};
use super::{ClusterState, Mismatch};
use crate::election::Rules;

impl ClusterState {
    /// True if the cluster is below the lowest level that this release runs at.
    pub fn awaits_migration(&self) -> bool {
        self.feature_level < FeatureLevel::OLDEST
    }
}

/// Below level 9, a running move did not decide which slow replica left the in-sync set first. This is the one difference
/// that can't be undone after an entry, so the election asks for it.
pub fn ignores_moves_in_dismissals(state: &ClusterState) -> bool {
    state.feature_level.to_wire() < 9
}

/// Applies an entry to a state that awaits its migration.
pub(super) fn replay(applying: &mut Applying<'_>, change: &Change) -> Result<Effect, Mismatch> {
    let before = applying.state.clone();
    let change = translated(before.feature_level.to_wire(), change.clone());
    expect(!was_refused(&before, &change).unwrap_or(false), Mismatch::OtherState)?;
    let effect = applying.change(&change)?;
    if applying.state.awaits_migration() {
        undo_later_rules(applying, &before, &change);
    } else {
        begin_compression(applying);
    }
    Ok(effect)
}

/// Removes the fields that the level ignored.
fn translated(level: u32, mut change: Change) -> Change {
    match &mut change {
        Change::ChangeRemote(request) if level < 7 => request.claim = None,
        Change::ChangeMirrors(request) => {
            request.reports.iter_mut().for_each(|report| report.moved_ms = None)
        }
        _ => {}
    }
    change
}

/// True if the entry had no effect at its level. `None` if today's rules refuse it anyway.
fn was_refused(state: &ClusterState, change: &Change) -> Option<bool> {
    let level = state.feature_level.to_wire();
    let place =
        |at: &v1::ReplicaAssignment| Some((SpuId(at.spu_id), VolumeId::from_slice(&at.volume_id).ok()?));
    let find = |topic_id: &[u8], index| {
        let id = partition_id(topic_id, index).ok()?;
        Some((&state.topic(id.topic_id)?.config, state.partition(id)?))
    };
    Some(match change {
        // A new replica could not wait for a node that was full or down.
        Change::CreateTopic(v1::CreateTopicEntry { partitions, .. })
        | Change::AddPartitions(v1::AddPartitionsEntry { partitions, .. })
            if level < 2 =>
        {
            let mut places = partitions.iter().flat_map(|new| &new.replicas).filter_map(place);
            places.any(|(spu, volume)| !state.takes_part(spu, volume))
        }
        // A full replica could not join a set that was too small.
        Change::SetInSync(set) if level < 5 => {
            let (config, partition) = find(&set.topic_id, set.partition)?;
            let members = set.in_sync.iter().filter_map(|member| partition.replica(SpuId(member.spu_id)));
            let mut joining = members.filter(|replica| !partition.in_sync.contains(&replica.spu));
            joining.any(|replica| !Rules::from(config).takes_writes(state, replica.spu, replica.volume))
        }
        // A move could not lower the minimum. Before that, it could neither change a running move nor stay within a node.
        Change::StartReassignment(start) if level < 10 => {
            let (config, partition) = find(&start.topic_id, start.partition)?;
            let stays_within =
                |place: (SpuId, VolumeId)| partition.is_on(place.0) && !partition.has_log_at(place);
            let heals =
                partition.reassignment.is_some() || start.to.iter().filter_map(place).any(stays_within);
            saturate::<u32>(start.to.len()) < config.min_in_sync || (level < 9 && heals)
        }
        Change::FinishReassignment(finish) if level < 9 => {
            let (config, partition) = find(&finish.topic_id, finish.partition)?;
            !state.has_enough(config.min_in_sync, partition)
        }
        // A recovered record could have had a producer id of this cluster.
        Change::ChangeBackup(v1::BackupEntry { step: Some(Step::Begin(_)) }) => {
            state.object_store.as_ref()?.recovering_from.is_empty() && state.next_producer_id != 1
        }
        _ => false,
    })
}

/// Takes back what today's rules have stored, and those of the level did not.
fn undo_later_rules(applying: &mut Applying<'_>, before: &ClusterState, change: &Change) {
    let level = before.feature_level.to_wire();
    let state = &mut *applying.state;
    for id in &applying.touched.topics {
        let Some(topic) = state.topics.get_mut(id).map(Arc::make_mut) else { continue };
        for partition in &mut topic.partitions {
            partition.former.retain(|_| level >= 2);
            partition.is_placed_by_hand &= level >= 9;
        }
        match (change, before.topic(*id)) {
            // A given `compression.type` was only stored.
            (Change::CreateTopic(created), _) => topic.config = created.config.unwrap_or_default(),
            // The minimum did not follow the number of replicas.
            (Change::StartReassignment(_) | Change::AddReplicas(_), Some(former)) if level < 10 => {
                topic.kafka_settings.clone_from(&former.kafka_settings);
                topic.inherited.clone_from(&former.inherited);
            }
            // The number of replicas did not follow the moves.
            (Change::FinishReassignment(_), Some(former)) if level < 2 => {
                topic.config = former.config;
                applying.events.retain(|event| event.kind != "topic_altered");
            }
            _ => {}
        }
    }
    if let Change::AllocateProducerIds(block) = change {
        state.next_producer_id = before.next_producer_id.saturating_add(block.count.into());
    }
    if let Some(store) = &mut state.object_store {
        store.awaits_recovery = false;
        store.recovered_from.clear();
        store.emptied_stores.clear();
    }
    applying.events.retain(|event| event.kind != "volume_removed");
    (0..).zip(&mut applying.events).for_each(|(ordinal, event)| event.ordinal = ordinal);
}

/// Lets the `compression.type` act that Kafka clients have given below level 15.
fn begin_compression(applying: &mut Applying<'_>) {
    let changed = applying.state.topics.iter().filter_map(|(id, topic)| {
        let config = with_given_compression(topic.config, &topic.kafka_settings);
        (config != topic.config).then_some((*id, config))
    });
    for (id, config) in changed.collect::<Vec<_>>() {
        applying.store_config(id, config);
    }
}
