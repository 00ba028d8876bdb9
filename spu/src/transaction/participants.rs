//! Tells the partitions and the groups of a transaction its result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use plimsoll_host::Host;
use plimsoll_host::log_budget::{Key, LogBudget};
use plimsoll_host::retry::Backoff;
use plimsoll_proto::batch::{Decision, Marker};
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::transaction::Producer;
use plimsoll_proto::v1::transaction_client::TransactionClient;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::TransactionSerial;

use super::coordinator::Ending;
use super::entry::Participant;
use crate::calls::Peers;
use crate::group::{GroupParticipant, partition_of};
use crate::runtime::NodeHandle;

const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Shorter delays are not logged: a change of leader takes less time.
const LASTING: Duration = Duration::from_secs(30);

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Participants {
    host: Host,
    node: NodeHandle,
    peers: Peers,
    groups: GroupParticipant,
    log: LogBudget,
}

impl Participants {
    pub(super) fn new(host: Host, node: NodeHandle, peers: Peers, groups: GroupParticipant) -> Self {
        Self { host, node, peers, groups, log: LogBudget::new() }
    }

    /// Returns when every participant has the result for good, or was deleted. Cancel safe.
    pub(super) async fn tell(&self, id: &str, ending: Ending, mut left: BTreeSet<Participant>) {
        let clock = &self.host.clock;
        let (began, mut backoff) = (clock.now(), Backoff::new(PAUSE_FIRST, PAUSE_MAX, &self.host.random));
        loop {
            let image = self.node.metadata();
            let mut failed = Vec::new();
            let requests = by_leader(&image, left).into_iter();
            for result in
                join_all(requests.map(|(leader, some)| self.tell_leader(&image, leader, ending, some))).await
            {
                failed.extend(result);
            }
            let Some((participant, detail)) = failed.first() else { return };
            if clock.now() > began + LASTING
                && let Some(suppressed) =
                    self.log.report(Key::new("transactions", String::new(), "ending"), clock.now())
            {
                tracing::warn!(
                    id,
                    suppressed,
                    "a transaction can't end in {participant}: {}",
                    detail.message
                );
            }
            left = failed.into_iter().map(|(participant, _)| participant).collect();
            clock.sleep(backoff.next_pause()).await;
        }
    }

    /// Makes one attempt. Returns the participants that have not confirmed the result.
    async fn tell_leader(
        &self,
        image: &MetadataImage,
        leader: SpuId,
        ending: Ending,
        participants: Vec<Participant>,
    ) -> Vec<(Participant, ErrorDetail)> {
        let target = |participant: &Participant| match participant {
            Participant::Group(group) => v1::MarkerTarget { group: group.clone(), ..Default::default() },
            Participant::Partition(partition) => v1::MarkerTarget {
                group: String::new(),
                topic_id: partition.topic_id.to_bytes(),
                partition: partition.index,
                leader_epoch: image.partition(partition).map_or(0, |info| info.leader_epoch),
            },
        };
        let request = v1::WriteMarkersRequest {
            cluster_id: self.node.cluster_id().to_bytes(),
            producer: Some(ending.producer.to_wire()),
            serial: ending.serial,
            commit: ending.decision == Decision::Commit,
            targets: participants.iter().map(target).collect(),
        };
        let answer = if leader == self.node.identity().0 {
            self.write_markers(request).await
        } else {
            self.peers
                .call(leader, |channel| async move {
                    TransactionClient::new(channel).write_markers(request).await
                })
                .await
        };
        let failure = |index: u32| match &answer {
            Ok(answer) => answer.failed.get(&index).cloned(),
            Err(detail) => Some(detail.clone()),
        };
        participants
            .into_iter()
            .zip(0..)
            .filter_map(|(participant, index)| Some((participant, failure(index)?)))
            .collect()
    }

    /// Ends a transaction in partitions that this node leads, and in groups that it coordinates.
    pub(super) async fn write_markers(
        &self,
        request: v1::WriteMarkersRequest,
    ) -> Result<v1::WriteMarkersResponse, ErrorDetail> {
        self.node.check_cluster(&request.cluster_id)?;
        let producer = Producer::from_wire(request.producer).map_err(invalid)?;
        let decision = if request.commit { Decision::Commit } else { Decision::Abort };
        let ending = Ending { producer, serial: request.serial, decision };
        let results = join_all(request.targets.iter().map(|target| self.write_marker(target, ending))).await;
        let failed = (0..).zip(results).filter_map(|(index, result)| Some((index, result.err()?)));
        Ok(v1::WriteMarkersResponse { failed: failed.collect() })
    }

    async fn write_marker(&self, target: &v1::MarkerTarget, ending: Ending) -> Result<(), ErrorDetail> {
        let Ending { producer, serial, decision } = ending;
        if !target.group.is_empty() {
            let transaction = TransactionSerial { producer: producer.id, serial };
            return self.groups.end(&target.group, transaction, decision == Decision::Commit).await;
        }
        let topic_id = TopicId::from_slice(&target.topic_id).map_err(invalid)?;
        let partition = PartitionId { topic_id, index: target.partition };
        let number = Marker::number_of(serial);
        let marker = Marker { producer: producer.id, epoch: producer.epoch, decision, number };
        crate::markers::write(&self.host, &self.node, partition, LeaderEpoch(target.leader_epoch), marker)
            .await
    }
}

/// Sorts participants by the node that leads them; 0 stands for none. Partitions of deleted topics are left out: the
/// metadata that makes a node the coordinator has every topic that an earlier coordinator knew.
fn by_leader(
    image: &MetadataImage,
    participants: BTreeSet<Participant>,
) -> BTreeMap<SpuId, Vec<Participant>> {
    let mut sorted: BTreeMap<SpuId, Vec<Participant>> = BTreeMap::new();
    for participant in participants {
        let partition = match &participant {
            Participant::Partition(partition) => Some(*partition),
            Participant::Group(group) => partition_of(image, group).ok(),
        };
        if let Some(info) = partition.and_then(|partition| image.partition(&partition)) {
            sorted.entry(SpuId(info.leader)).or_default().push(participant);
        }
    }
    sorted
}

pub(super) fn invalid(why: impl ToString) -> ErrorDetail {
    ErrorDetail::not_written(Reason::InvalidArgument, why.to_string())
}
