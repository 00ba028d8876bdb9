//! Creation and deletion of topics.

use std::collections::BTreeSet;

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{LeaderEpoch, PartitionEpoch, TopicId, TopicName};
use plimsoll_proto::topic::{check, with_given_compression};
use plimsoll_proto::v1::{self, FlushPolicy};

use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;
use super::partition::{Partition, Topic};
use crate::election;

impl Applying<'_> {
    pub(super) fn create_topic(&mut self, change: &v1::CreateTopicEntry) -> Result<Effect, Mismatch> {
        let id = TopicId::from_slice(&change.topic_id).map_err(|_| Mismatch::Malformed)?;
        let name = TopicName::new(change.name.clone()).map_err(|_| Mismatch::Malformed)?;
        let config = change.config.ok_or(Mismatch::Malformed)?;
        let config = with_given_compression(config, &change.kafka_settings);
        check(&config).map_err(|_| Mismatch::Malformed)?;
        let taken = self.state.names.contains_key(name.as_str()) || self.state.topics.contains_key(&id);
        expect(!taken, Mismatch::TopicExists)?;
        expect(u32::try_from(change.partitions.len()) == Ok(config.partitions), Mismatch::Malformed)?;
        // A new topic could take the name of one on the disks. A plan that ignores their logs would delete them.
        let adopted = if self.state.is_adopting { change.partitions.len() } else { 0 };
        let is_planned_for_disks = change.best_logs.len() == adopted;
        expect(is_planned_for_disks || name.as_str() == OFFSETS_TOPIC, Mismatch::PlacementChanged)?;
        let mut partitions = Vec::new();
        for (index, placement) in change.partitions.iter().enumerate() {
            let best_logs = change.best_logs.get(index).map_or(&[][..], |nodes| &nodes.spu_ids);
            partitions.push(self.partition_with_logs(&config, placement, best_logs)?);
        }
        for (partition, log) in partitions.iter_mut().zip(&change.recovered) {
            partition.leader_epoch = LeaderEpoch(log.recovered_epoch);
            partition.remote = Some(Box::new(log.clone()));
            if self.state.is_adopting {
                // Nobody knows which records were committed. So followers set aside what their leader lacks, the store
                // wins over the disks, and the offsets of groups fall to the end of the log.
                partition.lossy_epoch = partition.leader_epoch;
            }
        }
        self.event(v1::ClusterEvent {
            kind: "topic_created".to_owned(),
            topic_id: id.to_bytes(),
            to: name.as_str().to_owned(),
            ..Default::default()
        });
        let was_not_synced = config.flush() != FlushPolicy::Ack;
        let (name, kafka_settings) = (name.as_str().to_owned(), change.kafka_settings.clone());
        let inherited = change.inherited.clone();
        let mirror = super::mirrors::begin(self, change);
        self.store_topic(
            id,
            Topic { name, config, kafka_settings, inherited, mirror, partitions, was_not_synced },
        );
        Ok(Effect::Done)
    }

    /// Creates a partition. Its replicas are empty, so all that can take part are in sync, and the first of them
    /// leads. The others join like any replica that has fallen behind.
    pub(super) fn new_partition(
        &self,
        config: &v1::TopicConfig,
        placement: &v1::PartitionPlacement,
    ) -> Result<Partition, Mismatch> {
        self.partition_with_logs(config, placement, &[])
    }

    /// As [`Self::new_partition`]. If some nodes have the `best_logs` of a former cluster, only these are in sync.
    fn partition_with_logs(
        &self,
        config: &v1::TopicConfig,
        placement: &v1::PartitionPlacement,
        best_logs: &[u32],
    ) -> Result<Partition, Mismatch> {
        expect(u32::try_from(placement.replicas.len()) == Ok(config.replicas), Mismatch::Malformed)?;
        let replicas = self.state.new_replicas(&placement.replicas)?;
        let fit = replicas.iter().filter(|replica| match best_logs {
            [] => self.state.takes_part(replica.spu, replica.volume),
            _ => best_logs.contains(&replica.spu.0),
        });
        let in_sync: BTreeSet<_> = fit.map(|replica| replica.spu).collect();
        expect(!in_sync.is_empty(), Mismatch::PlacementChanged)?;
        let partition = Partition {
            replicas,
            in_sync,
            eligible: BTreeSet::new(),
            former: Vec::new(),
            leader: None,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            lossy_epoch: LeaderEpoch(0),
            reassignment: None,
            remote: None,
            shortened: None,
            is_placed_by_hand: placement.is_by_hand,
        };
        let settled = election::settle(self.state, config, &partition);
        Ok(election::raise_epochs(&partition, settled))
    }

    pub(super) fn delete_topic(&mut self, change: &v1::DeleteTopicEntry) -> Result<Effect, Mismatch> {
        let id = TopicId::from_slice(&change.topic_id).map_err(|_| Mismatch::Malformed)?;
        let is_protected = self.state.topic(id).is_some_and(|topic| topic.config.is_protected);
        expect(!is_protected, Mismatch::OtherConfig)?;
        let topic = self.state.topics.remove(&id).ok_or(Mismatch::UnknownPartition)?;
        self.state.names.remove(&topic.name);
        super::mirrors::forget(self, &topic.name);
        self.touched.topics.insert(id);
        self.remember_deleted(id);
        self.event(v1::ClusterEvent {
            kind: "topic_deleted".to_owned(),
            topic_id: id.to_bytes(),
            from: topic.name.clone(),
            ..Default::default()
        });
        Ok(Effect::Done)
    }
}
