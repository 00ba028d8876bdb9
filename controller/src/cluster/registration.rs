//! Registration of storage nodes. A new run of a node fences its former run.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::v1;

use super::apply::{Applying, Effect, expect, partition_id};
use super::expectation::Mismatch;
use super::node::{Duty, Spu, SpuState, Volume, VolumeState};
use super::partition::{CacheLoss, Partition};
use super::state::ClusterState;
use crate::election;

/// Most volumes of one node.
const VOLUMES_MAX: usize = 64;

/// Failure cause of a volume that has replicas but that its node no longer declares.
pub const NOT_DECLARED: &str = "not declared by its node";

/// A replica that may lack records.
struct Loss {
    log: CacheLoss,
    /// True if more than its page cache is lost.
    is_damaged: bool,
}

impl Applying<'_> {
    /// Registers a run of a node. The index of this entry becomes its incarnation.
    ///
    /// If a live node registers again with the same nonce, this is a repetition and the incarnation stays. A
    /// node that was declared offline gets a new incarnation, even if its process is still the same.
    pub(super) fn register(&mut self, change: &v1::RegisterSpu) -> Result<Effect, Mismatch> {
        expect(change.spu_id != 0 && !change.address.is_empty(), Mismatch::Malformed)?;
        expect(!change.start_nonce.is_empty() && change.start_nonce.len() <= 64, Mismatch::Malformed)?;
        let supports = change.feature_level_max >= self.state.feature_level.to_wire();
        expect(supports || change.feature_level_max == 0, Mismatch::UnknownRules)?;
        let spu_id = SpuId(change.spu_id);
        let declared = declared_volumes(&change.volumes)?;
        let losses = cache_losses(&change.replicas)?;
        let before = self.state.spus.get(&spu_id).cloned();
        if let Some(before) = &before
            && before.start_nonce == change.start_nonce
            && before.state.is_live()
        {
            return Ok(Effect::Registered { incarnation: before.incarnation, new: false });
        }

        let duty = before.as_ref().map_or(Duty::Serving, |before| before.duty);
        expect(duty != Duty::Offline, Mismatch::OutOfService)?;

        let incarnation = Incarnation(self.index);
        let volumes = self.volumes_after(spu_id, declared, before.as_deref());
        let spu = Spu {
            incarnation,
            start_nonce: change.start_nonce.to_vec(),
            state: if duty == Duty::Draining { SpuState::Draining } else { SpuState::Joining },
            address: change.address.clone(),
            rack: change.rack.clone(),
            kafka_address: change.kafka_address.clone(),
            kafka_listeners: change.kafka_listeners.clone(),
            volumes,
            duty,
            lacks_memory: before.as_ref().is_some_and(|before| before.lacks_memory),
            since_index: self.index,
            since_ms: self.time_ms,
            notified: before.as_ref().map_or_else(Vec::new, |before| before.notified.clone()),
            holdings: Vec::new(),
            runaways: before.as_ref().map_or_else(Vec::new, |before| before.runaways.clone()),
        };
        self.state.spus.for_change().insert(spu_id, Arc::new(spu));
        self.touched.spus.insert(spu_id);
        self.state.is_adopting |= change.has_former_logs && self.state.topics.is_empty();
        self.event(v1::ClusterEvent {
            kind: "spu_registered".to_owned(),
            spu_id: spu_id.0,
            from: before.as_ref().map_or_else(String::new, |before| before.incarnation.to_string()),
            to: incarnation.to_string(),
            ..Default::default()
        });
        if let Some(before) = &before {
            super::volume_removal::tell_removed(self, spu_id, before);
        }
        self.doubt_damaged_stores(spu_id, &change.replicas);
        self.readmit(spu_id, incarnation, &losses);
        Ok(Effect::Registered { incarnation, new: true })
    }

    /// An offset store whose last complete replica is damaged needs the groups of the back-up.
    fn doubt_damaged_stores(&mut self, spu: SpuId, reports: &[v1::ReplicaReport]) {
        let was_last_whole =
            |partition: &Partition| partition.is_complete(spu) && !partition.is_whole_without(spu);
        let damaged = reports.iter().filter(|report| report.is_damaged);
        for id in damaged.filter_map(|report| partition_id(&report.topic_id, report.partition).ok()) {
            if self.state.partition(id).is_some_and(was_last_whole) {
                super::backup::doubt_groups(self, id);
            }
        }
    }

    /// Returns the volumes of the node after its registration. Volumes keep their state across runs: a new
    /// incarnation does not clear `write_offline`. A volume that has replicas but was not declared stays as
    /// failed until its node declares it again, or its replicas have moved.
    fn volumes_after(
        &self,
        spu: SpuId,
        declared: BTreeMap<VolumeId, String>,
        before: Option<&Spu>,
    ) -> BTreeMap<VolumeId, Volume> {
        let mut volumes = BTreeMap::new();
        let old = before.map(|before| before.volumes.clone()).unwrap_or_default();
        for (id, path) in declared {
            let kept = old.get(&id).filter(|volume| !volume.is_undeclared());
            let new = (VolumeState::Writable, self.index, self.time_ms);
            let (state, since_index, since_ms) =
                kept.map_or(new, |volume| (volume.state.clone(), volume.since_index, volume.since_ms));
            // A loan ended with the former run. The node's next heartbeat reports that, and a separate entry
            // records it.
            let borrowed_bytes = kept.map_or(0, |volume| volume.borrowed_bytes);
            let is_drained = old.get(&id).is_some_and(|volume| volume.is_drained);
            volumes.insert(id, Volume { path, state, since_index, since_ms, borrowed_bytes, is_drained });
        }
        for (id, volume) in old {
            let holds = || {
                self.state
                    .partitions()
                    .any(|(_, _, p)| p.replica(spu).is_some_and(|replica| replica.volume == id))
            };
            if !volumes.contains_key(&id) && holds() {
                let state = VolumeState::Failed { cause: NOT_DECLARED.to_owned() };
                // The volume was missing before, so this is still the same fault.
                let (since_index, since_ms) = if volume.state == state {
                    (volume.since_index, volume.since_ms)
                } else {
                    (self.index, self.time_ms)
                };
                volumes.insert(id, Volume { state, since_index, since_ms, ..volume });
            }
        }
        volumes
    }

    /// Updates the partitions of a node that registered. The partitions that it leads get a new leader epoch,
    /// which fences the former run. Replicas that lost their page cache are marked. Then in-sync sets and
    /// leaders are settled.
    fn readmit(&mut self, spu: SpuId, incarnation: Incarnation, losses: &BTreeMap<PartitionId, Loss>) {
        let changed: Vec<_> = self
            .state
            .partitions()
            .filter(|(_, _, partition)| partition.is_on(spu))
            .map(|(id, topic, before)| {
                let loss = losses.get(&id).filter(|loss| loss.is_damaged || !topic.is_always_synced());
                let next = match loss {
                    Some(loss)
                        if loss.is_damaged && before.is_complete(spu) && !before.is_whole_without(spu) =>
                    {
                        without_a_whole_copy(self.state, before, (spu, incarnation), loss.log)
                    }
                    _ => readmitted(before, spu, incarnation, loss.map(|loss| loss.log)),
                };
                (id, before, election::settle(self.state, &topic.config, &next))
            })
            .filter(|(_, before, after)| *before != after)
            .map(|(id, before, after)| (id, election::raise_epochs(before, after)))
            .collect();
        for (id, after) in changed {
            self.store_partition(id, after, "registered");
        }
    }
}

/// The last complete replica is damaged, so any other may have more records. If they are all away, the election waits for
/// their logs. Otherwise the damaged replica leads, and gives way to a follower that has more.
fn without_a_whole_copy(
    state: &ClusterState,
    before: &Partition,
    (spu, incarnation): (SpuId, Incarnation),
    log: CacheLoss,
) -> Partition {
    if before.intact_beside(spu).any(|other| state.spus().state(other).is_live()) {
        return readmitted(before, spu, incarnation, None);
    }
    let mut next = readmitted(before, spu, incarnation, Some(log));
    for replica in &mut next.replicas {
        replica.cache_lost.get_or_insert(CacheLoss::AWAITED);
    }
    next
}

fn readmitted(
    before: &Partition,
    spu: SpuId,
    incarnation: Incarnation,
    loss: Option<CacheLoss>,
) -> Partition {
    let mut next = before.clone();
    if let Some(replica) = next.replicas.iter_mut().find(|replica| replica.spu == spu)
        && loss.is_some()
    {
        replica.cache_lost = loss;
    }
    if next.leader_spu() == Some(spu) {
        next.leader = Some((spu, incarnation));
    }
    next
}

fn declared_volumes(volumes: &[v1::VolumeDeclared]) -> Result<BTreeMap<VolumeId, String>, Mismatch> {
    expect((1..=VOLUMES_MAX).contains(&volumes.len()), Mismatch::Malformed)?;
    let mut declared = BTreeMap::new();
    for volume in volumes {
        let id = VolumeId::from_slice(&volume.volume_id).map_err(|_| Mismatch::Malformed)?;
        expect(declared.insert(id, volume.path.clone()).is_none(), Mismatch::Malformed)?;
    }
    Ok(declared)
}

fn cache_losses(reports: &[v1::ReplicaReport]) -> Result<BTreeMap<PartitionId, Loss>, Mismatch> {
    reports
        .iter()
        .filter(|report| report.cache_lost)
        .map(|report| {
            let topic_id = TopicId::from_slice(&report.topic_id).map_err(|_| Mismatch::Malformed)?;
            let log = CacheLoss { last_epoch: LeaderEpoch(report.last_epoch), log_end: report.log_end };
            Ok((
                PartitionId { topic_id, index: report.partition },
                Loss { log, is_damaged: report.is_damaged },
            ))
        })
        .collect()
}
