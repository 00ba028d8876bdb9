//! The room that the state reserves in a journal (`docs/design/controllers.md#space-in-the-journal`).
//!
//! The patterns in this file name every kind of entry and every field of the state. So a new one does not compile until it is
//! counted here.

use std::collections::BTreeMap;

use plimsoll_proto::backup::is_uploaded;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::remote::MANIFEST_NAME_BYTES_MAX;
use plimsoll_proto::v1::ObjectStoreInfo;
use plimsoll_proto::v1::backup_entry::Step;
use plimsoll_proto::v1::entry::Change;
use prost::Message;

use super::{ClusterState, Partition, Replica, Spu, Topic, Volume};

/// The counters, with the most controllers and maintenance windows, and the longest names of an object store.
const COUNTERS: usize = 32 << 10;
/// The tags and lengths around a text or a nested message.
const FRAME: usize = 12;
const DELETED_TOPIC: usize = 32;
/// The numbers of a node, and its nonce.
const NODE: usize = 160;
/// The numbers of a volume, its holding, and a reason of 256 characters.
const VOLUME: usize = 128 + 1024;
/// The key and the id of a topic.
const TOPIC: usize = 64;
/// Tag and length of the defaults that a topic has inherited.
const FIELD_OF_DEFAULTS: usize = 4;
/// The leader, the epochs, the heads of the sets, and the note of a placement by hand.
const PARTITION: usize = 57;
/// A volume, without the id of its node.
const PLACE: usize = 21;
/// The report of a lost page cache, without the id of its node.
const CACHE_LOSS: usize = 23;
const MOVE: usize = 16;
/// A log that is no longer uploaded keeps its version.
const EMPTIED_LOG: usize = 14;
const REMOTE_LOG: usize = 129 + MANIFEST_NAME_BYTES_MAX;

/// The effect that a kind of entry can have on the [`footprint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// None: its room is reserved. The controllers never refuse it for the size of the state.
    Reserved,
    /// It needs room, and keeps the present topics running.
    Upkeep,
    /// It needs room for more topics, partitions, replicas or uploads. The controllers refuse it first.
    Expansion,
}

impl Growth {
    /// Classifies an entry.
    pub fn of(change: &Change) -> Self {
        match change {
            Change::CreateTopic(_) | Change::AddPartitions(_) | Change::AddReplicas(_) => Self::Expansion,
            Change::AlterTopic(alter) => {
                let [was_tiered, is_tiered] =
                    [alter.expected, alter.config].map(|config| config.is_some_and(|it| it.remote_storage));
                if is_tiered && !was_tiered { Self::Expansion } else { Self::Upkeep }
            }
            Change::ChangeBackup(entry) => match entry.step {
                Some(Step::Configure(_) | Step::Begin(_)) => Self::Expansion,
                Some(Step::Finish(_) | Step::Adopted(_) | Step::Users(_)) => Self::Upkeep,
                Some(Step::SavedMs(_) | Step::Saved(_) | Step::IsBehind(_) | Step::Refilled(_)) | None => {
                    Self::Reserved
                }
            },
            Change::ChangeMirrors(change) if super::mirrors::adds_notes(change) => Self::Upkeep,
            Change::RegisterSpu(_)
            | Change::NoteRunaway(_)
            | Change::NoteShortened(_)
            | Change::StartReassignment(_)
            | Change::SetAccess(_)
            | Change::PatchAccess(_)
            | Change::ChangeQuotas(_)
            | Change::ChangeSettings(_)
            | Change::NoteNotified(_) => Self::Upkeep,
            Change::Bootstrap(_)
            | Change::Restore(_)
            | Change::SetSpuState(_)
            | Change::SetVolumeState(_)
            | Change::DeleteTopic(_)
            | Change::SetInSync(_)
            | Change::MoveLeader(_)
            | Change::ForceLeader(_)
            | Change::AllocateProducerIds(_)
            | Change::HandOver(_)
            | Change::SetSpuDuty(_)
            | Change::SetSpuMemory(_)
            | Change::SetVolumeDrain(_)
            | Change::RemoveVolume(_)
            | Change::FinishReassignment(_)
            | Change::CancelReassignment(_)
            | Change::SetControllers(_)
            | Change::PauseMoves(_)
            | Change::ReleasePartition(_)
            | Change::NoteLoan(_)
            | Change::ChangeMirrors(_)
            | Change::IsMirrorBehind(_)
            | Change::NoteActions(_)
            | Change::NoteHoldings(_)
            | Change::RemoveSpu(_)
            | Change::SetMaintenance(_)
            | Change::RaiseFeatureLevel(_)
            | Change::ChangeRemote(_) => Self::Reserved,
        }
    }
}

/// Most bytes of a snapshot without events, after any number of [`Growth::Reserved`] entries.
pub fn footprint(state: &ClusterState) -> u64 {
    let ClusterState {
        spus,
        topics,
        deleted,
        quotas,
        settings,
        access,
        mirrors,
        // A snapshot has no names, and only the events that fit. The notes of dropped events are in `COUNTERS`.
        names: _,
        events: _,
        // These are in `COUNTERS`.
        cluster_id: _,
        version: _,
        next_producer_id: _,
        no_ops: _,
        feature_level: _,
        controllers: _,
        event_counts: _,
        maintenance: _,
        moves_paused: _,
        is_adopting: _,
        object_store,
    } = state;
    let bytes = COUNTERS
        + spus.values().map(|spu| of_node(spu)).sum::<usize>()
        + topics.values().map(|topic| of_topic(topic, object_store.as_ref())).sum::<usize>()
        + deleted.len() * DELETED_TOPIC
        + quotas.to_wire().encoded_len()
        + settings.encoded_len()
        // Each topic counts its own progress.
        + super::mirrors::notes_footprint(mirrors)
        + access.bytes();
    saturate::<u64>(bytes)
}

fn of_node(spu: &Spu) -> usize {
    let Spu {
        address,
        rack,
        kafka_address,
        kafka_listeners,
        volumes,
        notified,
        runaways,
        incarnation: _,
        start_nonce: _,
        state: _,
        duty: _,
        lacks_memory: _,
        since_index: _,
        since_ms: _,
        holdings: _,
    } = spu;
    let of_volume = |volume: &Volume| {
        let Volume { path, state: _, since_index: _, since_ms: _, borrowed_bytes: _, is_drained: _ } = volume;
        VOLUME + path.len()
    };
    NODE + address.len()
        + rack.len()
        + kafka_address.len()
        + of_texts(kafka_listeners)
        + volumes.values().map(of_volume).sum::<usize>()
        + runaways.iter().map(|note| FRAME + note.encoded_len()).sum::<usize>()
        + notified.iter().map(|note| FRAME + note.encoded_len()).sum::<usize>()
}

fn of_topic(topic: &Topic, store: Option<&ObjectStoreInfo>) -> usize {
    let Topic { name, config, kafka_settings, inherited, mirror: _, partitions, was_not_synced: _ } = topic;
    let inherited = inherited.as_ref().map_or(0, |inherited| inherited.encoded_len() + FIELD_OF_DEFAULTS);
    let emptied = if partitions.iter().any(|partition| partition.remote.is_some()) { EMPTIED_LOG } else { 0 };
    let remote = if is_uploaded(store, config) { REMOTE_LOG } else { emptied };
    let of_partitions: usize = partitions.iter().map(|partition| of_partition(partition) + remote).sum();
    TOPIC
        + name.len()
        + config.encoded_len()
        + of_texts(kafka_settings)
        + inherited
        + of_partitions
        + super::mirrors::footprint(topic)
}

fn of_partition(partition: &Partition) -> usize {
    let Partition {
        replicas,
        reassignment,
        shortened,
        in_sync: _,
        eligible: _,
        former: _,
        leader: _,
        leader_epoch: _,
        partition_epoch: _,
        lossy_epoch: _,
        remote: _,
        is_placed_by_hand: _,
    } = partition;
    // The id is in the place, in the report, among the incomplete replicas, and in one of the three sets.
    let of_replica =
        |Replica { spu, volume: _, cache_lost: _ }: &Replica| PLACE + CACHE_LOSS + 4 * of_id(*spu);
    let of_move = reassignment.as_ref().map_or(0, |moving| {
        MOVE + moving.to.iter().chain(&moving.from).map(|(spu, _)| PLACE + of_id(*spu)).sum::<usize>()
    });
    let of_shortened = shortened.as_ref().map_or(0, |log| FRAME + log.encoded_len());
    PARTITION + replicas.iter().map(of_replica).sum::<usize>() + of_move + of_shortened
}

fn of_id(spu: SpuId) -> usize {
    prost::length_delimiter_len(saturate::<usize>(spu.0))
}

fn of_texts(texts: &BTreeMap<String, String>) -> usize {
    texts.iter().map(|(key, value)| FRAME + key.len() + value.len()).sum()
}
