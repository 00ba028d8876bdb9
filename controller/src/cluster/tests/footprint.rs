//! The footprint covers the largest value of each part of the state. The literals name all fields, so that a new one shows here.

use std::sync::Arc;

use plimsoll_proto::ids::{ControllerId, Incarnation, LeaderEpoch, PartitionEpoch, SpuId, TopicId};
use plimsoll_proto::remote::{MANIFEST_NAME_BYTES_MAX, NAME_BYTES_MAX};
use plimsoll_proto::v1;

use crate::cluster::event_log::{DroppedEvents, EventLog};
use crate::cluster::testing::{Cluster, TOPIC, volume};
use crate::cluster::{
    CONTROLLERS_MAX, CacheLoss, ClusterState, MoveCause, Partition, Reassignment, Replica, VolumeState,
    WINDOWS_MAX, footprint,
};

const MAX: u64 = u64::MAX;

fn stored(state: &ClusterState) -> u64 {
    u64::try_from(state.records().snapshot_within(0).len()).unwrap()
}

/// Checks an addition by itself, so that the spare room of other parts can't hide it.
#[track_caller]
fn is_covered(add: impl FnOnce(&mut ClusterState)) {
    let mut state = Cluster::with_topic().state;
    let (stored_before, footprint_before) = (stored(&state), footprint(&state));
    add(&mut state);
    let (added, reserved) = (stored(&state) - stored_before, footprint(&state) - footprint_before);
    assert!(added <= reserved, "{added} bytes are stored, but {reserved} are reserved");
}

fn longest_reason() -> String {
    char::MAX.to_string().repeat(256)
}

fn largest_partition(spus: [SpuId; 3]) -> Partition {
    let (epoch, places) = (LeaderEpoch(u32::MAX), spus.map(|spu| (spu, volume(1))).to_vec());
    let cache_lost = Some(CacheLoss { last_epoch: epoch, log_end: MAX });
    Partition {
        replicas: spus.map(|spu| Replica { spu, volume: volume(1), cache_lost }).into(),
        in_sync: [spus[0]].into(),
        eligible: [spus[1]].into(),
        former: vec![spus[2]],
        leader: Some((spus[0], Incarnation(MAX))),
        leader_epoch: epoch,
        partition_epoch: PartitionEpoch(u32::MAX),
        lossy_epoch: epoch,
        is_placed_by_hand: true,
        shortened: Some(Box::new(v1::ShortenedLog { leader_epoch: u32::MAX, end: MAX, at_ms: MAX })),
        reassignment: Some(Reassignment {
            to: places.clone(),
            from: places,
            cause: MoveCause::Relief,
            since_index: MAX,
        }),
        remote: Some(Box::new(v1::RemoteLog {
            start: MAX,
            end: MAX,
            last_epoch: u32::MAX,
            version: MAX,
            manifest: "m".repeat(MANIFEST_NAME_BYTES_MAX),
            listed_from: MAX,
            bytes: MAX,
            max_timestamp_ms: i64::MIN,
            first_bytes: MAX,
            first_appended_ms: MAX,
            lost_records: MAX,
            dropped_to: MAX,
            recovered_epoch: u32::MAX,
        })),
    }
}

#[test]
fn the_largest_topics_are_covered() {
    for (first_spu, count) in [(1, 1), (1, 1000), (u32::MAX - 2, 1), (u32::MAX - 2, 1000)] {
        let largest = largest_partition([0, 1, 2].map(|place| SpuId(first_spu + place)));
        for partition in [Partition { remote: None, reassignment: None, ..largest.clone() }, largest] {
            is_covered(|state| {
                let mut topic = state.topic(TOPIC).unwrap().clone();
                topic.name = "n".repeat(249);
                topic.config.remote_storage = partition.remote.is_some();
                topic.kafka_settings.insert("k".repeat(200), "v".repeat(200));
                topic.partitions = vec![partition; count];
                state.topics.insert(TopicId([1; 16]), Arc::new(topic));
            });
        }
    }
    is_covered(|state| state.deleted.push_back((MAX, TOPIC)));
}

#[test]
fn the_largest_node_is_covered() {
    is_covered(|state| {
        let mut spu = state.spu(SpuId(1)).unwrap().clone();
        (spu.incarnation, spu.since_index, spu.since_ms) = (Incarnation(MAX), MAX, MAX);
        spu.start_nonce = vec![1; 64];
        for (id, volume) in &mut spu.volumes {
            (volume.since_index, volume.since_ms, volume.borrowed_bytes) = (MAX, MAX, MAX);
            volume.state = VolumeState::Failed { cause: longest_reason() };
            spu.holdings.push(v1::Holding {
                volume_id: id.to_bytes(),
                replicas: u32::MAX,
                log_ends_total: MAX,
            });
        }
        state.spus.for_change().insert(SpuId(u32::MAX), Arc::new(spu));
    });
}

#[test]
fn the_largest_counters_are_covered() {
    let mut state = ClusterState::empty();
    let (topic, reason, name) = ("t".repeat(249), "r".repeat(256), "n".repeat(NAME_BYTES_MAX));
    let window =
        v1::MaintenanceWindow { id: MAX, spu_id: u32::MAX, topic, from_ms: MAX, until_ms: MAX, reason };
    (state.maintenance.since_index, state.maintenance.windows) = (MAX, vec![window; WINDOWS_MAX]);
    let ids = || (0..MAX).rev().map(ControllerId);
    state.controllers.members = ids().take(CONTROLLERS_MAX).map(|id| (id, "a".repeat(256))).collect();
    state.controllers.former = ids().take(500).collect();
    state.event_counts = (0..64).map(|kind| (format!("{kind:32}"), MAX)).collect();
    let newest = Some(v1::DroppedEvent { index: MAX, time_ms: MAX });
    state.events = EventLog::new(Default::default(), DroppedEvents { newest, newest_change: newest });
    let fault = Some(v1::ObjectStoreFault { reason: longest_reason(), ..Default::default() });
    let claim = Some(v1::StoreClaim { generation: MAX, random: MAX });
    state.object_store = Some(v1::ObjectStoreInfo {
        url: name.clone(),
        marker: name,
        fault,
        claim,
        folder: vec![1; 16].into(),
        is_read_only: true,
        spills: true,
        recovering_from: vec![1; 16].into(),
        awaits_recovery: true,
        recovered_from: vec![1; 16].into(),
        remote_from_bytes: MAX,
        keeps_expired_at_ms: MAX,
        emptied_stores: vec![0, 1, 2, 3],
        backup: Some(v1::BackupState {
            interval_ms: MAX,
            since_ms: MAX,
            complete_ms: MAX,
            behind_index: MAX,
            behind_ms: MAX,
            behind_spu_id: u32::MAX,
            records_ms: MAX,
        }),
    });
    assert!(stored(&state) <= footprint(&ClusterState::empty()), "{}", stored(&state));
}

#[test]
fn the_design_note_tells_the_room_of_every_kind_of_entry() {
    let proto = include_str!("../../../../proto/proto/plimsoll/v1/entry.proto");
    let note = include_str!("../../../../docs/design/controllers.md");
    let (changes, _) = proto.split_once("oneof change {").unwrap().1.split_once('}').unwrap();
    let fields = changes.lines().filter(|line| !line.trim().starts_with("//"));
    let kinds: Vec<_> = fields.filter_map(|line| line.split_whitespace().nth(1)).collect();
    assert!(kinds.contains(&"create_topic"));
    for kind in kinds {
        assert!(
            note.contains(&format!("`{kind}`")),
            "decide how much room {kind} needs, and add it to the table"
        );
    }
}
