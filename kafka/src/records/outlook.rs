//! A refusal by one volume, as a Kafka client should see it: it depends on the other copies of the partition, and on the
//! other volumes of the node.

use std::time::Duration;

use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use super::produce::{Outcomes, Refused};
use crate::broker::Broker;

/// Longest time for which an answer waits for a new leader.
const MOVE_MAX: Duration = Duration::from_secs(2);

/// The metadata of one partition, as one node sees it.
pub(super) struct Outlook<'a> {
    image: &'a MetadataImage,
    me: SpuId,
    topic: &'a v1::TopicInfo,
    partition: &'a v1::PartitionInfo,
}

impl<'a> Outlook<'a> {
    /// `None` if the partition does not exist.
    pub(super) fn of(image: &'a MetadataImage, me: SpuId, topic: &str, index: i32) -> Option<Self> {
        let (_, topic, partition) = super::find(image, topic, index).ok()?;
        Some(Self { image, me, topic, partition })
    }

    /// Changes the refusal so that the client retries if that helps, and pauses only if it has nothing else to send here.
    pub(super) fn adapt(&self, detail: &mut ErrorDetail) {
        if self.is_moving(detail) {
            // Older clients give up after KAFKA_STORAGE_ERROR, but all of them retry after NOT_LEADER_OR_FOLLOWER.
            detail.reason = Reason::NoLeader.into();
        }
        // A client that is asked to pause sends nothing at all to this node.
        let concerns_node = match detail.reason() {
            _ if concerns_one_topic(detail) => false,
            Reason::DiskFull | Reason::VolumeFailed => !self.has_other_volume(),
            reason => reason == Reason::MemoryPressure,
        };
        if !concerns_node {
            detail.retry_after_ms = 0;
        }
    }

    /// True if this volume takes no records, and the leadership moves or has moved to a copy with room.
    fn is_moving(&self, detail: &ErrorDetail) -> bool {
        // A copy that is not in sync may take long to catch up. Producers that asked to fail don't wait for it.
        let waits = !self.topic.config.is_some_and(|config| config.fail_when_full);
        let may_lead = |replica: &v1::ReplicaAssignment| {
            replica.spu_id != self.me.0
                && (waits || self.partition.in_sync.contains(&replica.spu_id))
                && self.has_room(replica)
        };
        matches!(detail.reason(), Reason::DiskFull | Reason::VolumeFailed)
            && !concerns_one_topic(detail)
            && self.partition.replicas.iter().any(may_lead)
    }

    fn has_room(&self, replica: &v1::ReplicaAssignment) -> bool {
        let spu = SpuId(replica.spu_id);
        self.image.spus.get(&spu).is_some_and(|node| node.state() != v1::SpuState::Offline)
            && VolumeId::from_slice(&replica.volume_id)
                .is_ok_and(|volume| self.image.volume_state(spu, volume) == v1::VolumeState::Writable)
    }

    /// True if this node has another volume that takes records.
    fn has_other_volume(&self) -> bool {
        let own = self.partition.replicas.iter().find(|replica| replica.spu_id == self.me.0);
        let mut volumes = self.image.spus.get(&self.me).into_iter().flat_map(|node| &node.volumes);
        volumes.any(|volume| {
            volume.state() == v1::VolumeState::Writable
                && own.is_none_or(|own| own.volume_id != volume.volume_id)
        })
    }

    /// True if the answer should wait for the new leader. It would delay all later answers of its connection, so it
    /// does not wait while the node takes records on another volume.
    fn awaits_leader(&self, detail: &ErrorDetail) -> bool {
        self.partition.leader == self.me.0 && self.is_moving(detail) && !self.has_other_volume()
    }
}

/// True if the volume refuses only the topic that fills it. It stays writable, so the metadata does not show that.
fn concerns_one_topic(detail: &ErrorDetail) -> bool {
    detail.disk.as_ref().is_some_and(|disk| !disk.topic.is_empty())
}

/// Waits for the new leaders of partitions whose volume has just filled. Some clients retry only three times in 300 ms.
pub(super) async fn await_leaders(broker: &Broker, outcomes: &Outcomes, timeout: Duration) {
    let awaits = || {
        outcomes.iter().any(|(topic, all)| {
            all.iter().any(|(index, outcome)| {
                let Err(Refused::ByNode(detail)) = outcome else { return false };
                Outlook::of(&broker.image(), broker.me(), &topic.name, *index)
                    .is_some_and(|outlook| outlook.awaits_leader(detail))
            })
        })
    };
    if awaits() {
        let mut changes = broker.node.following_changes();
        let moved = async { while awaits() && changes.changed().await.is_ok() {} };
        // Without a new leader, the client gets the same code and tries again.
        let _ = broker.host.clock.timeout(MOVE_MAX.min(timeout / 2), moved).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use futures::FutureExt as _;

    use super::*;
    use crate::records::produce::response;
    use crate::testing::{TOPIC, TOPIC_ID, TestBroker};
    use crate::wire::TopicRef;
    use crate::wire::text::text;

    const ME: SpuId = SpuId(1);

    fn volume(id: u8, state: v1::VolumeState) -> v1::VolumeInfo {
        v1::VolumeInfo { volume_id: vec![id; 16].into(), state: state.into(), ..Default::default() }
    }

    /// Node 1 leads, and node 2 is in sync. Each has one volume that is writable according to the controllers.
    fn image() -> MetadataImage {
        let node = |id: u8| {
            let volumes = vec![volume(id, v1::VolumeState::Writable)];
            let state = v1::SpuState::Online.into();
            (SpuId(id.into()), v1::SpuInfo { spu_id: id.into(), state, volumes, ..Default::default() })
        };
        let replica = |id: u8| v1::ReplicaAssignment { spu_id: id.into(), volume_id: vec![id; 16].into() };
        let replicas = vec![replica(1), replica(2)];
        let topic = v1::TopicInfo {
            topic_id: TOPIC_ID.to_bytes(),
            name: TOPIC.to_owned(),
            config: Some(v1::TopicConfig::default()),
            partitions: vec![v1::PartitionInfo {
                leader: 1,
                replicas,
                in_sync: vec![1, 2],
                ..Default::default()
            }],
            ..Default::default()
        };
        let (spus, topics) = ([node(1), node(2)].into(), [(TOPIC_ID, topic)].into());
        MetadataImage { spus, topics, ..MetadataImage::empty() }
    }

    fn node(image: &mut MetadataImage, id: u32) -> &mut v1::SpuInfo {
        image.spus.get_mut(&SpuId(id)).expect("a node of the image")
    }

    fn topic(image: &mut MetadataImage) -> &mut v1::TopicInfo {
        image.topics.get_mut(&TOPIC_ID).expect("the topic")
    }

    type Change = fn(&mut MetadataImage);
    const OTHER_IS_FULL: Change =
        |image| node(image, 2).volumes = vec![volume(2, v1::VolumeState::WriteOffline)];
    const OTHER_IS_OFFLINE: Change = |image| node(image, 2).state = v1::SpuState::Offline.into();
    const OTHER_IS_BEHIND: Change = |image| topic(image).partitions[0].in_sync = vec![1];
    const OTHER_LEADS: Change = |image| topic(image).partitions[0].leader = 2;
    const SECOND_VOLUME: Change = |image| node(image, 1).volumes.push(volume(3, v1::VolumeState::Writable));
    const FAILS: Change =
        |image| topic(image).config = Some(v1::TopicConfig { fail_when_full: true, ..Default::default() });

    #[test]
    fn the_refusal_of_one_topic_does_not_pause_the_client_for_others() {
        let disk = v1::DiskDetail { topic: TOPIC.to_owned(), ..Default::default() };
        let detail = ErrorDetail::not_written(Reason::DiskFull, "").retry_after(Duration::from_secs(1));
        let outcomes = vec![(
            TopicRef::named(text(TOPIC)),
            vec![(0, Err(Refused::ByNode(Box::new(detail.on_disk(disk)))))],
        )];
        let answer = response(&image(), ME, &Default::default(), outcomes, 7);
        assert_eq!((answer.responses[0].partition_responses[0].error_code, answer.throttle_time_ms), (56, 0));
    }

    #[test]
    fn code_pause_and_wait_depend_on_the_other_copies_and_volumes() {
        /// The code, the pause, and whether the answer waits.
        type Told = (i16, i32, bool);
        let cases: [(Reason, &[Change], Told); 12] = [
            (Reason::DiskFull, &[], (6, 0, true)),
            (Reason::VolumeFailed, &[], (6, 0, true)),
            (Reason::DiskFull, &[OTHER_LEADS], (6, 0, false)),
            (Reason::DiskFull, &[OTHER_IS_BEHIND], (6, 0, true)),
            (Reason::DiskFull, &[SECOND_VOLUME], (6, 0, false)),
            (Reason::DiskFull, &[OTHER_IS_FULL], (56, 1000, false)),
            (Reason::DiskFull, &[OTHER_IS_OFFLINE], (56, 1000, false)),
            (Reason::DiskFull, &[OTHER_IS_FULL, SECOND_VOLUME], (56, 0, false)),
            (Reason::DiskFull, &[FAILS], (6, 0, true)),
            (Reason::DiskFull, &[FAILS, OTHER_IS_BEHIND], (44, 0, false)),
            (Reason::NotEnoughInSync, &[OTHER_IS_FULL], (19, 0, false)),
            (Reason::MemoryPressure, &[SECOND_VOLUME], (56, 1000, false)),
        ];
        for (case, (reason, changes, expected)) in cases.into_iter().enumerate() {
            let mut image = image();
            for change in changes {
                change(&mut image);
            }
            let detail = ErrorDetail::not_written(reason, "").retry_after(Duration::from_secs(1));
            let waits = Outlook::of(&image, ME, TOPIC, 0).expect("it exists").awaits_leader(&detail);
            let outcomes =
                vec![(TopicRef::named(text(TOPIC)), vec![(0, Err(Refused::ByNode(Box::new(detail))))])];
            let answer = response(&image, ME, &Default::default(), outcomes, 7);
            let code = answer.responses[0].partition_responses[0].error_code;
            assert_eq!((code, answer.throttle_time_ms, waits), expected, "case {case}");
        }
    }

    #[tokio::test]
    async fn the_answer_waits_until_another_node_leads() {
        let node = TestBroker::start().await;
        let broker = &node.broker;
        let mut now = MetadataImage::clone(&broker.image());
        let other = image();
        now.spus.insert(SpuId(2), other.spus[&SpuId(2)].clone());
        topic(&mut now).partitions[0]
            .replicas
            .push(other.topics[&TOPIC_ID].partitions[0].replicas[1].clone());
        broker.node.control().apply_metadata(Arc::new(now.clone()));
        let full = Refused::ByNode(Box::new(ErrorDetail::not_written(Reason::DiskFull, "")));
        let outcomes = vec![(TopicRef::named(text(TOPIC)), vec![(0, Err(full))])];

        let began = broker.host.clock.now();
        let mut waiting = pin!(await_leaders(broker, &outcomes, Duration::from_secs(30)));
        assert!((&mut waiting).now_or_never().is_none());
        OTHER_LEADS(&mut now);
        broker.node.control().apply_metadata(Arc::new(now));
        waiting.await;
        assert!(broker.host.clock.now() < began + MOVE_MAX, "the metadata ended the wait");
    }
}
