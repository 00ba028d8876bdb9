//! The logs that a former cluster has left on the disks, and the places of their replicas (`docs/design/recovery.md`).
//!
//! ```text
//!   node 1   epoch 3, ends at 900    follows: it sets 800 to 899 aside
//!   node 2   epoch 4, ends at 850    in sync: the latest epoch wins, and then the longest log
//!   node 3   epoch 4, ends at 820    follows
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_host::ChannelOptions;
use plimsoll_proto::backup::EPOCHS_SKIPPED;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, peer_client::PeerClient};

use crate::cluster::{ClusterState, Spu, VolumeState, with_defaults};
use crate::session::shared::Shared;
use crate::session::topics::lifecycle;
use crate::session::{answer, request};

/// The node that asks waits 3 s for the controller.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// True if a node brings logs into a cluster that has never had their topics, and has no topic of its own.
pub(crate) fn has_former_logs(state: &ClusterState, reports: &[v1::ReplicaReport]) -> bool {
    let is_foreign =
        |report: &v1::ReplicaReport| state.deleted_topics().all(|id| id.0[..] != report.topic_id[..]);
    state.feature_level().has(Feature::Adoption)
        && state.topics().is_empty()
        && reports.iter().any(is_foreign)
}

/// Refuses a new node with logs of partitions that a recovery has placed without it. The node would delete them. It may have
/// joined this cluster in time, and then have taken long to open its logs.
pub(crate) fn refuse_late(state: &ClusterState, node: &v1::RegisterRequest) -> Result<(), ErrorDetail> {
    let was_recovered = |report: &v1::ReplicaReport| {
        let id =
            PartitionId { topic_id: TopicId::from_slice(&report.topic_id).ok()?, index: report.partition };
        (state.partition(id)?.remote.as_ref()?.recovered_epoch > 0).then_some(id)
    };
    let is_new = state.spu(SpuId(node.spu_id)).is_none();
    match node.replicas.iter().filter(|_| is_new).find_map(was_recovered) {
        None => Ok(()),
        Some(id) => Err(answer::invalid(format!(
            "the recovery has placed {id} without this node; save its records with `plimsoll log export`, and empty its directories"
        ))),
    }
}

#[derive(Debug)]
struct FormerLog {
    spu: SpuId,
    report: v1::ReplicaReport,
}

/// The logs of the topics that the cluster does not have, by topic and partition.
#[derive(Debug, Default)]
pub(crate) struct FormerLogs(BTreeMap<TopicId, BTreeMap<u32, Vec<FormerLog>>>);

impl FormerLogs {
    /// Asks all nodes about one topic, or about all if `topic_id` is empty. Fails unless every log is known: its node deletes a
    /// log that the placement leaves out.
    pub(crate) async fn ask(
        shared: &Shared,
        state: &ClusterState,
        topic_id: Bytes,
    ) -> Result<Self, ErrorDetail> {
        let mut logs = Self::default();
        if !state.is_adopting() {
            return Ok(logs);
        }
        let cluster_id = state.cluster_id().map_or_else(Bytes::new, |id| id.to_bytes());
        let request = v1::LogsRequest { cluster_id, topic_id };
        let asked = state.spus().iter().map(|(id, spu)| logs_of(shared, *id, spu, request.clone()));
        for log in futures::future::try_join_all(asked).await?.into_iter().flatten() {
            logs.add(state, log)?;
        }
        Ok(logs)
    }

    fn add(&mut self, state: &ClusterState, log: FormerLog) -> Result<(), ErrorDetail> {
        let (topic_id, index) = (request::topic_id(&log.report.topic_id)?, log.report.partition);
        if state.topic(topic_id).is_some() {
            return Ok(());
        }
        if log.report.is_unopened() {
            return Err(answer::invalid(format!(
                "storage node {} can't open the log {topic_id}-{index}; repair that folder or move it away, and restart the node",
                log.spu
            )));
        }
        self.0.entry(topic_id).or_default().entry(index).or_default().push(log);
        Ok(())
    }

    /// The topics, with settings that delete nothing. The offsets come last, because coordinators take a topic that they do not
    /// know for a deleted one.
    pub(crate) fn topics(&self) -> Result<Vec<v1::FoundTopic>, ErrorDetail> {
        let mut found = Vec::new();
        for (id, partitions) in &self.0 {
            let reports = || partitions.values().flatten().map(|log| &log.report);
            let area_bytes = reports().map(|report| report.area_bytes).min().unwrap_or(0);
            let (name, mut config) = match area_bytes {
                0 => (format!("recovered-{id}"), v1::TopicConfig::default()),
                _ => (
                    OFFSETS_TOPIC.to_owned(),
                    lifecycle::offsets_config(area_bytes.min(*lifecycle::AREA_BYTES.end())),
                ),
            };
            let nodes = |logs: &Vec<FormerLog>| logs.iter().map(|log| log.spu).collect::<BTreeSet<_>>().len();
            config.replicas = saturate(partitions.values().map(nodes).max().unwrap_or(0));
            config.partitions =
                partitions.keys().map(|index| index.saturating_add(1)).fold(config.partitions, u32::max);
            let config = with_defaults(config, config.replicas)
                .map_err(|error| answer::invalid(format!("{name}: {error}")))?;
            let largest = |logs: &Vec<FormerLog>| logs.iter().map(|log| log.report.bytes).max();
            found.push(v1::FoundTopic {
                topic_id: id.to_bytes(),
                name,
                config: Some(config),
                partitions: partitions.keys().copied().collect(),
                bytes: partitions.values().filter_map(largest).sum(),
                first_appended_ms: reports().filter_map(|report| report.first_appended_ms).min(),
            });
        }
        found.sort_by_key(|topic| topic.name == OFFSETS_TOPIC);
        Ok(found)
    }

    /// True if the disks have all replicas of a topic.
    pub(crate) fn covers(&self, entry: &v1::CreateTopicEntry) -> bool {
        let config = entry.config.unwrap_or_default();
        (0..config.partitions)
            .all(|index| self.ranked(entry, index).len() >= saturate::<usize>(config.replicas))
    }

    /// Puts the replicas where their logs are. The planned places remain for the replicas that have no log.
    pub(crate) fn keep_in_place(&self, entry: &mut v1::CreateTopicEntry) -> Result<(), ErrorDetail> {
        let config = entry.config.unwrap_or_default();
        let mut planned = std::mem::take(&mut entry.partitions).into_iter();
        for index in 0..config.partitions {
            let logs = self.ranked(entry, index);
            let place = |(_, log): &(Rank, &FormerLog)| v1::ReplicaAssignment {
                spu_id: log.spu.0,
                volume_id: log.report.volume_id.clone(),
            };
            let mut replicas: Vec<_> = logs.iter().map(place).collect();
            let others = planned.next().unwrap_or_default().replicas.into_iter();
            replicas.extend(others.filter(|other| logs.iter().all(|(_, log)| log.spu.0 != other.spu_id)));
            replicas.truncate(saturate(config.replicas));
            entry.partitions.push(v1::PartitionPlacement { replicas, ..Default::default() });

            let best = logs.iter().take_while(|(rank, _)| *rank == logs[0].0);
            entry.best_logs.push(v1::PartitionNodes { spu_ids: best.map(|(_, log)| log.spu.0).collect() });

            let known_epoch = logs.iter().map(|(_, log)| log.report.known_epoch).max().unwrap_or(0);
            let remote = entry.recovered.get_mut(saturate::<usize>(index));
            let remote = remote.ok_or_else(|| answer::invalid("each partition needs a log"))?;
            remote.recovered_epoch = remote.recovered_epoch.max(known_epoch.saturating_add(EPOCHS_SKIPPED));
        }
        Ok(())
    }

    /// The best log of each node, and the best of all first. Equal logs take turns, which spreads the leaders.
    fn ranked(&self, entry: &v1::CreateTopicEntry, index: u32) -> Vec<(Rank, &FormerLog)> {
        let of_topic = TopicId::from_slice(&entry.topic_id).ok().and_then(|id| self.0.get(&id));
        let Some(logs) = of_topic.and_then(|partitions| partitions.get(&index)) else { return Vec::new() };
        let with_records = || logs.iter().map(|log| &log.report).filter(|report| report.last_epoch > 0);
        let rank = |own: &v1::ReplicaReport| {
            // A leader commits older records, too, even if it writes none. Logs that end in one epoch continue each other, so
            // they share the epochs that they know. If a log has deleted all its records, only its end counts.
            let is_emptied = own.last_epoch == 0 && own.log_end > 0;
            let alike = with_records().filter(|other| is_emptied || other.last_epoch == own.last_epoch);
            let (known_epoch, last_epoch) =
                alike.map(|other| (other.known_epoch, other.last_epoch)).max().unwrap_or_default();
            Rank { known_epoch, last_epoch, log_end: own.log_end }
        };
        let mut ranked: Vec<_> = logs.iter().map(|log| (rank(&log.report), log)).collect();
        let turn = saturate::<usize>(index) + usize::from(entry.topic_id[0]);
        ranked.rotate_left(turn % logs.len());
        ranked.sort_by_key(|(rank, _)| Reverse(*rank));
        // A node has two logs of a replica that was moving between its volumes.
        let mut nodes = BTreeSet::new();
        ranked.retain(|(_, log)| nodes.insert(log.spu));
        ranked
    }
}

/// The order of the fields is the order of the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    known_epoch: u32,
    last_epoch: u32,
    log_end: u64,
}

async fn logs_of(
    shared: &Shared,
    id: SpuId,
    spu: &Spu,
    request: v1::LogsRequest,
) -> Result<Vec<FormerLog>, ErrorDetail> {
    if let Some(volume) =
        spu.volumes.values().find(|volume| matches!(volume.state, VolumeState::Failed { .. }))
    {
        return Err(answer::invalid(format!(
            "{} of storage node {id} has failed; repair it, or start the node without it",
            volume.path
        )));
    }
    let asked = async {
        let channel = shared.host.network.channel(&spu.address, &ChannelOptions::default()).ok()?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(usize::MAX);
        shared.host.clock.timeout(ANSWER_MAX, client.logs(request)).await.ok()?.ok()
    };
    let logs = asked.await.filter(|_| spu.state.is_live()).ok_or_else(|| {
        let why = format!("storage node {id} does not tell its logs; start it, or remove it for good (`plimsoll spu remove {id}`)");
        ErrorDetail::not_written(Reason::NoPlacement, why)
    })?;
    Ok(logs.into_inner().logs.into_iter().map(|report| FormerLog { spu: id, report }).collect())
}

#[cfg(test)]
#[path = "adoption_tests.rs"]
mod tests;
