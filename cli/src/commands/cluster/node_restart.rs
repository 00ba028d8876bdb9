//! Decides if one storage node may restart, for `plimsoll cluster upgrade --check --spu` and `take-turn`. Pure.

use std::collections::BTreeMap;

use plimsoll_client::{ClusterStatusResponse, TopicInfo};
use plimsoll_proto::v1::{PartitionInfo, ReplicaAssignment, SpuState, SpuStatus, VolumeState};

use crate::words;

/// Findings against the restart of a node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Obstacles {
    /// Conditions that must end first.
    pub(super) reasons: Vec<String>,
    /// Effects of the restart that only free space or more replicas would avoid.
    pub(super) warnings: Vec<String>,
    /// Partitions that take records now, but not without the node, because another replica is on a full disk.
    pub(super) need_room_first: u32,
}

/// State of another replica of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Other {
    InSync,
    /// It can't catch up until somebody makes room. That may need the very restart that is asked about.
    Full,
    Behind,
    /// Its node is in this state.
    Away(SpuState),
}

impl Obstacles {
    /// Looks at the partitions that rely on the node. `None` if there is no such node.
    pub(super) fn of_node(spu: u32, status: &ClusterStatusResponse, topics: &[TopicInfo]) -> Option<Self> {
        let nodes: BTreeMap<u32, &SpuStatus> =
            status.spus.iter().filter_map(|node| Some((node.info.as_ref()?.spu_id, node))).collect();
        if nodes.get(&spu)?.info.as_ref()?.state() == SpuState::Offline {
            return Some(Self::default());
        }
        let mut awaited: BTreeMap<(u32, Other), u32> = BTreeMap::new();
        let (mut paused, mut need_room_first) = (0, 0);
        for topic in topics {
            let config = topic.config.unwrap_or_default();
            for partition in topic.partitions.iter().filter(|partition| partition.in_sync.contains(&spu)) {
                let (mut left, mut is_any_full, mut counts_now) = (0, false, true);
                for replica in partition.replicas.iter().filter(|replica| !is_arriving(partition, replica)) {
                    match other(nodes.get(&replica.spu_id).copied(), topic, partition, replica) {
                        own if replica.spu_id == spu => counts_now = own != Other::Full,
                        Other::InSync => left += 1,
                        Other::Full => is_any_full = true,
                        missing => *awaited.entry((replica.spu_id, missing)).or_default() += 1,
                    }
                }
                paused += u32::from(left < config.min_in_sync.max(1));
                need_room_first +=
                    u32::from(is_any_full && counts_now && left + 1 == config.min_in_sync.max(1));
            }
        }
        let reason = |((other, why), count): ((u32, Other), u32)| match why {
            Other::Away(state) => {
                format!("spu {other} is {}; shared partitions: {count}", words::spu_state(state))
            }
            _ => format!("spu {other} is not in sync; shared partitions: {count}"),
        };
        let reasons: Vec<String> = awaited.into_iter().map(reason).collect();
        let warning = format!(
            "partitions that take no records with acks=all until it is back, because their other replicas are too few or on full disks: {paused}"
        );
        let warnings = Vec::from_iter((paused > 0 && reasons.is_empty()).then_some(warning));
        Some(Self { reasons, warnings, need_room_first })
    }
}

/// True if a move adds this replica, and it is not in sync yet. The partition does not rely on it.
fn is_arriving(partition: &PartitionInfo, replica: &ReplicaAssignment) -> bool {
    let is_added = partition.reassignment.as_ref().is_some_and(|moving| !moving.from.contains(replica));
    is_added && !partition.in_sync.contains(&replica.spu_id)
}

fn other(
    status: Option<&SpuStatus>,
    topic: &TopicInfo,
    partition: &PartitionInfo,
    replica: &ReplicaAssignment,
) -> Other {
    let Some(SpuStatus { info: Some(node), volumes, .. }) = status else {
        return Other::Away(SpuState::Offline);
    };
    // The offsets of groups are written on full disks, too.
    let needs_room = topic.config.unwrap_or_default().offsets_area_bytes == 0;
    let is_refused = replica.is_refused(&topic.topic_id, volumes);
    let volume = node.volumes.iter().find(|volume| volume.volume_id == replica.volume_id);
    let is_full = is_refused || volume.is_some_and(|volume| volume.state() == VolumeState::WriteOffline);
    let is_in_sync = partition.in_sync.contains(&replica.spu_id);
    match node.state() {
        SpuState::Online => {}
        SpuState::Draining if node.duty() == plimsoll_proto::v1::SpuDuty::Draining => {}
        state => return Other::Away(state),
    }
    match (is_full, is_in_sync) {
        (true, true) if !needs_room => Other::InSync,
        (true, _) => Other::Full,
        (false, true) => Other::InSync,
        (false, false) => Other::Behind,
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{RunawayTopic, SpuInfo, TopicConfig, VolumeFacts, VolumeInfo};

    use super::*;

    #[test]
    fn a_node_does_not_wait_for_a_replica_whose_disk_refuses_the_topic() {
        let node = |spu_id, runaways| SpuStatus {
            info: Some(SpuInfo { spu_id, state: SpuState::Online.into(), ..Default::default() }),
            volumes: vec![VolumeFacts { runaways, ..Default::default() }],
            ..Default::default()
        };
        let replicas = [1, 2].map(|spu_id| ReplicaAssignment { spu_id, ..Default::default() }).to_vec();
        let partitions = vec![PartitionInfo { replicas, in_sync: vec![1], ..Default::default() }];
        let topics = [TopicInfo { partitions, ..Default::default() }];
        for (runaways, reasons) in [(vec![], 1), (vec![RunawayTopic::default()], 0)] {
            let status = ClusterStatusResponse {
                spus: vec![node(1, vec![]), node(2, runaways)],
                ..Default::default()
            };
            assert_eq!(
                Obstacles::of_node(1, &status, &topics).map(|found| found.reasons.len()),
                Some(reasons)
            );
        }
    }

    #[test]
    fn a_node_waits_for_the_other_replicas_unless_their_disks_are_full() {
        use SpuState::{Joining, Offline, Online};
        use VolumeState::{Failed, Writable, WriteOffline};
        // State and volume of node 3, the in-sync set, the node to restart, and the numbers of reasons and warnings.
        for (state, volume, in_sync, spu, expected) in [
            (Online, Writable, &[1, 2, 3][..], 1, Some((0, 0))),
            (Joining, Writable, &[1, 2, 3], 1, Some((1, 0))),
            (Online, Writable, &[1, 2], 1, Some((1, 0))),
            (Online, Failed, &[1, 2], 1, Some((1, 0))),
            (Offline, WriteOffline, &[1, 2], 1, Some((1, 0))),
            (Online, WriteOffline, &[1, 2], 1, Some((0, 1))),
            (Online, WriteOffline, &[1, 2], 3, Some((0, 0))),
            (Offline, Writable, &[3], 3, Some((0, 0))),
            (Online, Writable, &[1, 2, 3], 4, None),
        ] {
            let node = |spu_id| {
                let (state, volume) = if spu_id == 3 { (state, volume) } else { (Online, Writable) };
                let volumes = vec![VolumeInfo { state: volume.into(), ..Default::default() }];
                let info = SpuInfo { spu_id, state: state.into(), volumes, ..Default::default() };
                SpuStatus { info: Some(info), ..Default::default() }
            };
            let status = ClusterStatusResponse { spus: [1, 2, 3].map(node).to_vec(), ..Default::default() };
            let replicas =
                [1, 2, 3].map(|spu_id| ReplicaAssignment { spu_id, ..Default::default() }).to_vec();
            let topic = TopicInfo {
                config: Some(TopicConfig { min_in_sync: 2, ..Default::default() }),
                partitions: vec![PartitionInfo { replicas, in_sync: in_sync.to_vec(), ..Default::default() }],
                ..Default::default()
            };
            let found = Obstacles::of_node(spu, &status, &[topic]);
            let counts = found.as_ref().map(|found| (found.reasons.len(), found.warnings.len()));
            assert_eq!(counts, expected, "{state:?} {volume:?} {in_sync:?} {spu}: {found:?}");
        }
    }
}
