//! Latest reports of nodes to the leading controller. They are its present view and never part of the cluster
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1;

use crate::cluster::ClusterState;
use crate::decisions::cluster_time::ClockHeard;
use crate::decisions::heard::Heard;
use crate::decisions::memory::MemoryReport;
use crate::decisions::topic_sizes::{Report, TopicSizes};
use crate::placement::{Facts, Sizes};
use crate::session::leading::reach::LinkFaults;

/// Another process that tried to register as a live node.
#[derive(Clone, Debug)]
struct Rival {
    address: String,
    at: Duration,
}

/// A node that can't register because none of its volumes is mounted.
#[derive(Clone, Debug)]
struct Waiting {
    /// Time of its last attempt.
    at: Duration,
    /// The volumes that are missing.
    volumes: Vec<v1::VolumeFacts>,
}

/// Reports of all nodes; clones share them. The locks are held only for short accesses, never across an
/// await.
#[derive(Clone, Debug, Default)]
pub(super) struct FactsTable {
    heard: Arc<Mutex<BTreeMap<SpuId, Heard>>>,
    waiting: Arc<Mutex<BTreeMap<SpuId, Waiting>>>,
    rivals: Arc<Mutex<BTreeMap<SpuId, Rival>>>,
    links: Arc<Mutex<BTreeMap<SpuId, LinkFaults>>>,
    topic_sizes: Arc<Mutex<TopicSizes>>,
    log_sizes: Arc<Mutex<Sizes>>,
}

impl FactsTable {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<SpuId, Heard>> {
        self.heard.lock().ignore_poison()
    }

    /// Forgets all heartbeats: a new leading controller uses only reports that it received itself.
    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    /// Notes that the heartbeat stream of a run has ended.
    pub(super) fn closed(&self, spu: SpuId, incarnation: Incarnation) {
        if let Some(heard) = self.lock().get_mut(&spu).filter(|heard| heard.incarnation == incarnation) {
            heard.is_open = false;
        }
    }

    /// Takes the volumes of a run from another message than a heartbeat.
    pub(super) fn refresh(&self, spu: SpuId, incarnation: Incarnation, volumes: Vec<v1::VolumeFacts>) {
        if let Some(heard) = self.lock().get_mut(&spu).filter(|heard| heard.incarnation == incarnation) {
            heard.volumes = volumes;
        }
    }

    /// Notes the sizes of topics in a heartbeat, and returns the shares for its answer.
    pub(super) fn shares(
        &self,
        state: &ClusterState,
        report: Report<'_>,
        now: Duration,
    ) -> Vec<v1::TopicShare> {
        self.topic_sizes.lock().ignore_poison().exchange(state, report, now)
    }

    /// The sizes of all logs. They outlast a term, because nodes repeat them only once a minute.
    pub(super) fn sizes(&self) -> Sizes {
        self.log_sizes.lock().ignore_poison().clone()
    }

    pub(super) fn change_sizes(&self, change: impl FnOnce(&mut Sizes)) {
        change(&mut self.log_sizes.lock().ignore_poison());
    }

    /// The nodes with a heartbeat since `since`, each with the leaders that it can't reach.
    pub(super) fn unreachable_leaders(&self, since: Duration) -> BTreeMap<SpuId, Vec<SpuId>> {
        let named = |heard: &Heard| {
            heard.process.iter().flat_map(|it| &it.unreachable_leaders).copied().map(SpuId).collect()
        };
        self.lock()
            .iter()
            .filter(|(_, heard)| heard.at >= since && heard.is_open)
            .map(|(spu, heard)| (*spu, named(heard)))
            .collect()
    }

    pub(super) fn note_links(&self, links: BTreeMap<SpuId, LinkFaults>) {
        *self.links.lock().ignore_poison() = links;
    }

    pub(super) fn links(&self, spu: SpuId) -> LinkFaults {
        self.links.lock().ignore_poison().get(&spu).cloned().unwrap_or_default()
    }

    pub(super) fn note_rival(&self, spu: SpuId, address: String, at: Duration) {
        self.rivals.lock().ignore_poison().insert(spu, Rival { address, at });
    }

    /// Address of another process that tried to register as this node since `since`.
    pub(super) fn rival(&self, spu: SpuId, since: Duration) -> Option<String> {
        let rivals = self.rivals.lock().ignore_poison();
        rivals.get(&spu).filter(|rival| rival.at >= since).map(|rival| rival.address.clone())
    }

    /// Replicas that lack records which another replica may have, with their nodes, as reported since
    /// `since`.
    pub(super) fn damaged(&self, since: Duration) -> BTreeMap<PartitionId, BTreeSet<SpuId>> {
        let mut damaged: BTreeMap<PartitionId, BTreeSet<SpuId>> = BTreeMap::new();
        for (spu, heard) in self.lock().iter().filter(|(_, heard)| heard.at >= since) {
            let named = heard.volumes.iter().flat_map(|volume| &volume.damaged_replicas);
            for replica in named.filter(|replica| !replica.lost) {
                if let Ok(topic_id) = TopicId::from_slice(&replica.topic_id) {
                    let partition = PartitionId { topic_id, index: replica.partition };
                    damaged.entry(partition).or_default().insert(*spu);
                }
            }
        }
        damaged
    }

    /// Replicas that refuse to follow the leader of the given epoch, as reported since `since`.
    pub(super) fn stopped(&self, since: Duration) -> BTreeMap<PartitionId, BTreeMap<SpuId, LeaderEpoch>> {
        let mut stopped: BTreeMap<PartitionId, BTreeMap<SpuId, LeaderEpoch>> = BTreeMap::new();
        for (spu, heard) in self.lock().iter().filter(|(_, heard)| heard.at >= since) {
            for replica in heard.volumes.iter().flat_map(|volume| &volume.stopped_replicas) {
                if let Ok(topic_id) = TopicId::from_slice(&replica.topic_id) {
                    let partition = PartitionId { topic_id, index: replica.partition };
                    stopped.entry(partition).or_default().insert(*spu, LeaderEpoch(replica.leader_epoch));
                }
            }
        }
        stopped
    }

    /// True if this node may have committed records that the leader of the given epoch lacks: its replica refuses to
    /// follow that leader, or this controller has not heard from the node since it leads.
    pub(super) fn may_have_more(&self, spu: SpuId, partition: PartitionId, epoch: LeaderEpoch) -> bool {
        self.get(spu).is_none_or(|heard| {
            heard.volumes.iter().flat_map(|volume| &volume.stopped_replicas).any(|replica| {
                replica.topic_id == partition.topic_id.to_bytes()
                    && (replica.partition, replica.leader_epoch) == (partition.index, epoch.0)
            })
        })
    }

    pub(super) fn put(&self, spu: SpuId, heard: Heard) {
        let at = heard.at;
        let before = self.lock().insert(spu, heard);
        before.into_iter().for_each(|before| crate::metrics::heard_after(at.saturating_sub(before.at)));
    }

    pub(super) fn wait(&self, spu: SpuId, at: Duration, volumes: Vec<v1::VolumeFacts>) {
        self.waiting.lock().ignore_poison().insert(spu, Waiting { at, volumes });
    }

    /// Volumes that the node waits for, if it tried to register since `since` and has not succeeded.
    pub(super) fn waiting(&self, spu: SpuId, since: Duration) -> Option<Vec<v1::VolumeFacts>> {
        let asked = self.waiting.lock().ignore_poison().get(&spu).cloned();
        let Waiting { at, volumes } = asked.filter(|asked| asked.at >= since)?;
        self.get(spu).is_none_or(|heard| heard.at < at).then_some(volumes)
    }

    pub(super) fn get(&self, spu: SpuId) -> Option<Heard> {
        self.lock().get(&spu).cloned()
    }

    /// The memory of a node, as its last heartbeat tells it.
    pub(super) fn memory(&self, spu: SpuId) -> Option<MemoryReport> {
        let all = self.lock();
        let heard = all.get(&spu)?;
        let is_critical = heard.process.as_ref()?.memory() == v1::MemoryLevel::Critical;
        Some(MemoryReport { incarnation: heard.incarnation, at: heard.at, is_critical })
    }

    /// A connected node that has too little memory for a batch of `bytes`.
    pub(super) fn too_small_for(&self, bytes: u32) -> Option<SpuId> {
        let lacks = |process: &v1::ProcessFacts| (1..bytes).contains(&process.batch_bytes_max);
        let all = self.lock();
        all.iter().find(|(_, heard)| heard.is_open && heard.process.iter().any(lacks)).map(|(spu, _)| *spu)
    }

    /// Nodes with a heartbeat since `since`, the latest first.
    pub(super) fn heard_since(&self, since: Duration) -> Vec<SpuId> {
        let heard = self.lock();
        let mut recent: Vec<_> =
            heard.iter().filter(|(_, h)| h.at >= since).map(|(spu, h)| (h.at, *spu)).collect();
        recent.sort_by(|a, b| b.cmp(a));
        recent.into_iter().map(|(_, spu)| spu).collect()
    }

    /// Times that nodes reported since `since`.
    pub(super) fn clocks(&self, since: Duration) -> BTreeMap<SpuId, ClockHeard> {
        let heard = self.lock();
        heard.iter().filter(|(_, heard)| heard.at >= since).map(|(spu, heard)| (*spu, heard.clock)).collect()
    }

    /// Facts of every volume, as reported since `since`.
    pub(super) fn volumes(&self, since: Duration) -> Facts {
        let heard = self.lock();
        let recent = heard.iter().filter(|(_, heard)| heard.at >= since);
        recent
            .flat_map(|(spu, heard)| heard.volumes.iter().map(move |facts| (*spu, facts)))
            .filter_map(|(spu, facts)| {
                Some(((spu, VolumeId::from_slice(&facts.volume_id).ok()?), facts.clone()))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_have_more_until_it_is_heard_and_while_it_refuses_to_follow() {
        let (facts, spu) = (FactsTable::default(), SpuId(2));
        let partition = PartitionId { topic_id: TopicId([1; 16]), index: 3 };
        let more = |epoch| facts.may_have_more(spu, partition, LeaderEpoch(epoch));
        let hear = |stopped_replicas| {
            let volumes = vec![v1::VolumeFacts { stopped_replicas, ..Default::default() }];
            let clock = ClockHeard::default();
            let (incarnation, at) = (Incarnation(5), Duration::ZERO);
            let heard =
                Heard { incarnation, at, volumes, clock, process: None, is_open: true, encrypted: false };
            facts.put(spu, heard);
        };
        assert!(more(7), "nobody knows");
        hear(Vec::new());
        assert!(!more(7));
        let topic_id = partition.topic_id.to_bytes();
        hear(vec![v1::StoppedReplica { topic_id, partition: 3, leader_epoch: 7, ..Default::default() }]);
        assert!(more(7));
        assert!(!more(8), "that was another leader");
    }
}
