//! Decides if a storage node is ready: clients can be served here, and a rolling restart may stop the next server.
//!
//! A node has to catch up once after each registration. It then stays ready while the controllers are away or a replica
//! lags. These faults hit all nodes together, and a load balancer would drop them all although they serve.

use std::sync::atomic::{AtomicU64, Ordering};

use plimsoll_proto::ids::{Incarnation, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{PartitionInfo, SpuDuty, SpuState, TopicInfo, VolumeFacts, VolumeState};

pub(crate) const STOPPING: &str = "the node is stopping";

/// Remembers the incarnation in which the node has caught up.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    caught_up_in: AtomicU64,
}

impl Readiness {
    /// The reason why this run of the node is not ready.
    pub(crate) fn obstacle(
        &self,
        image: &MetadataImage,
        spu: SpuId,
        run: Incarnation,
        volumes: &[VolumeFacts],
    ) -> Option<String> {
        let Some(info) = image.spus.get(&spu).filter(|info| info.incarnation == run.0) else {
            return Some("the metadata does not show this run of the node".to_owned());
        };
        let has_caught_up = self.caught_up_in.load(Ordering::Relaxed) == run.0;
        match info.state() {
            SpuState::Online => {}
            SpuState::Draining if info.duty() == SpuDuty::Draining => {}
            SpuState::Draining => return Some(STOPPING.to_owned()),
            SpuState::Suspect if has_caught_up => {}
            SpuState::Suspect => return Some("the controllers get no heartbeats from the node".to_owned()),
            SpuState::Joining => return Some("the node is joining".to_owned()),
            SpuState::Offline | SpuState::Unspecified => return Some("the node is offline".to_owned()),
        }
        if !has_caught_up {
            let mut behind = 0;
            for topic in image.topics.values() {
                let is_behind =
                    |partition: &&PartitionInfo| is_catching_up(image, topic, partition, spu, volumes);
                behind += topic.partitions.iter().filter(is_behind).count();
            }
            if behind > 0 {
                return Some(format!("replicas that are still catching up: {behind}"));
            }
            self.caught_up_in.store(run.0, Ordering::Relaxed);
        }
        None
    }
}

/// True if the node has a replica that is not in sync, but can get there. Without a leader or without room it can't.
fn is_catching_up(
    image: &MetadataImage,
    topic: &TopicInfo,
    partition: &PartitionInfo,
    spu: SpuId,
    volumes: &[VolumeFacts],
) -> bool {
    let Some(replica) = partition.replicas.iter().find(|replica| replica.spu_id == spu.0) else {
        return false;
    };
    let has_room = VolumeId::from_slice(&replica.volume_id)
        .is_ok_and(|volume| image.volume_state(spu, volume) == VolumeState::Writable);
    let is_refused = replica.is_refused(&topic.topic_id, volumes);
    let has_leader =
        image.spus.get(&SpuId(partition.leader)).is_some_and(|leader| leader.state() != SpuState::Offline);
    has_room && !is_refused && has_leader && !partition.in_sync.contains(&spu.0)
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;
    use plimsoll_proto::v1::{ReplicaAssignment, RunawayTopic, SpuInfo, VolumeInfo};

    use super::*;

    /// Node 1 in its run 5 follows node 2.
    fn image(state: SpuState, volume: VolumeState, leader: u32, in_sync: &[u32]) -> MetadataImage {
        let volume_id = VolumeId([1; 16]).to_bytes();
        let volumes =
            vec![VolumeInfo { volume_id: volume_id.clone(), state: volume.into(), ..Default::default() }];
        let replicas =
            [1, 2].map(|spu_id| ReplicaAssignment { spu_id, volume_id: volume_id.clone() }).to_vec();
        let partitions =
            vec![PartitionInfo { replicas, leader, in_sync: in_sync.to_vec(), ..Default::default() }];
        let mut image = MetadataImage::empty();
        image
            .spus
            .insert(SpuId(1), SpuInfo { incarnation: 5, state: state.into(), volumes, ..Default::default() });
        image.spus.insert(SpuId(2), SpuInfo { state: SpuState::Online.into(), ..Default::default() });
        image.topics.insert(TopicId([2; 16]), TopicInfo { partitions, ..Default::default() });
        image
    }

    #[test]
    fn a_node_does_not_wait_for_a_topic_that_its_volume_refuses() {
        let image = image(SpuState::Online, VolumeState::Writable, 2, &[2]);
        let runaways = vec![RunawayTopic::default()];
        let volume = VolumeFacts { volume_id: VolumeId([1; 16]).to_bytes(), runaways, ..Default::default() };
        assert_eq!(Readiness::default().obstacle(&image, SpuId(1), Incarnation(5), &[volume]), None);
    }

    #[test]
    fn a_node_is_ready_once_it_is_online_and_has_caught_up_as_far_as_it_can() {
        use SpuState::{Draining, Joining, Offline, Online, Suspect};
        use VolumeState::{Writable, WriteOffline};
        let is_ready = |readiness: &Readiness, image: &MetadataImage, run| {
            readiness.obstacle(image, SpuId(1), Incarnation(run), &[]).is_none()
        };
        for (case, image, at_first, after_catching_up) in [
            ("in sync", image(Online, Writable, 2, &[1, 2]), true, true),
            ("joining", image(Joining, Writable, 2, &[1, 2]), false, false),
            ("behind", image(Online, Writable, 2, &[2]), false, true),
            ("full", image(Online, WriteOffline, 2, &[2]), true, true),
            ("no leader", image(Online, Writable, 0, &[2]), true, true),
            ("not heard", image(Suspect, Writable, 2, &[1, 2]), false, true),
            ("handing over", image(Draining, Writable, 2, &[1, 2]), false, false),
            ("offline", image(Offline, Writable, 2, &[1, 2]), false, false),
        ] {
            let readiness = Readiness::default();
            assert_eq!(is_ready(&readiness, &image, 5), at_first, "{case}");
            assert!(is_ready(&readiness, &self::image(Online, Writable, 2, &[1, 2]), 5));
            assert_eq!(is_ready(&readiness, &image, 5), after_catching_up, "{case}");
            assert!(!is_ready(&readiness, &image, 6), "{case}: the metadata is of the run before");
        }
    }
}
