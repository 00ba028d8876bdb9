//! The transactions of this node, for the gRPC service, for Kafka clients and for the leaders of partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use plimsoll_host::{Clock, Task};
use plimsoll_proto::group::{check_name, is_internal};
use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::transaction::{Producer, TIMEOUT_MS, check_id};
use plimsoll_proto::v1::transaction_client::TransactionClient;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tokio::sync::{mpsc, oneshot};

use super::coordinator::busy;
use super::driver::{self, Job, Reply, Surroundings};
use super::entry::Participant;
use super::participants::invalid;
use super::rules::{Answer, ConnectionNumber, End, Request};
use crate::calls::{CALL_MAX, Peers};
use crate::group::{Committer, GroupError, GroupParticipant, elsewhere, partition_of};
use crate::runtime::{LedOffsets, NodeHandle};

/// Most jobs that wait for one coordinator.
const QUEUE: usize = 4096;

/// The coordinators that run on this node. Dropping this ends them.
pub(super) struct Coordinators {
    around: Surroundings,
    running: Mutex<BTreeMap<LedOffsets, (mpsc::Sender<Job>, Task)>>,
}

impl Coordinators {
    pub(super) fn new(around: Surroundings) -> Self {
        Self { around, running: Mutex::default() }
    }

    /// Starts and ends coordinators as the metadata says. Returns their queues.
    pub(super) fn follow_metadata(&self) -> BTreeMap<PartitionId, mpsc::Sender<Job>> {
        let Surroundings { host, node, .. } = &self.around;
        let mut running = self.running.lock().ignore_poison();
        let may_run = !*node.stopping().borrow();
        let wanted = if may_run { node.offsets().led_offsets() } else { Vec::new() };
        running.retain(|led, _| wanted.contains(led));
        for led in wanted {
            running.entry(led).or_insert_with(|| {
                let (jobs, queue) = mpsc::channel(QUEUE);
                (jobs, host.tasks.spawn("transactions", driver::run(self.around.clone(), led, queue)))
            });
        }
        running.iter().map(|(led, (jobs, _))| (led.partition, jobs.clone())).collect()
    }
}

/// Offsets that a producer commits in its transaction.
#[derive(Clone, Debug)]
pub struct OffsetCommit {
    /// The producer.
    pub producer: Producer,
    /// The group.
    pub group: String,
    /// The member that has read the records.
    pub committer: Committer,
    /// The offsets.
    pub offsets: Vec<v1::CommittedOffset>,
    /// True if the request also adds the group to the transaction.
    pub adds: bool,
}

/// The transactions that this node coordinates. Cheap to clone.
///
/// Every call ends within a few seconds, and is safe to repeat. A cancelled call may still take effect. Besides the
/// errors that it names, a call fails with `NOT_LEADER` or `NO_LEADER` if this node is not the coordinator, with
/// `COORDINATOR_BUSY`, with `FEATURE_DISABLED`, and with the errors of the offset store.
#[derive(Clone)]
pub struct Transactions {
    clock: Clock,
    node: NodeHandle,
    peers: Peers,
    groups: GroupParticipant,
    /// The coordinators end with the service, however many others hold this.
    coordinators: Weak<Coordinators>,
}

impl Transactions {
    pub(super) fn new(coordinators: &Arc<Coordinators>, peers: Peers, groups: GroupParticipant) -> Self {
        let Surroundings { host, node, .. } = &coordinators.around;
        Self {
            clock: host.clock.clone(),
            node: node.clone(),
            peers,
            groups,
            coordinators: Arc::downgrade(coordinators),
        }
    }

    /// Gives the caller a producer. Aborts the open transaction of the id, and fences its producer. A caller that names
    /// its `current` producer never takes the id from another one.
    ///
    /// # Errors
    /// `PRODUCER_FENCED`. `OFFSETS_FULL` if the store has no room for a new id.
    pub async fn init(
        &self,
        id: &str,
        timeout_ms: u32,
        current: Option<Producer>,
    ) -> Result<Producer, ErrorDetail> {
        if !TIMEOUT_MS.contains(&timeout_ms) {
            return Err(invalid(format!(
                "timeout_ms must be {} to {}",
                TIMEOUT_MS.start(),
                TIMEOUT_MS.end()
            )));
        }
        Ok(self.request(id, Request::Init { timeout_ms, current }).await?.producer)
    }

    /// Begins a transaction, or adds to the open one. Returns its serial number.
    ///
    /// # Errors
    /// `PRODUCER_FENCED`, `UNKNOWN_TRANSACTIONAL_ID`, `UNKNOWN_PARTITION`. `OFFSETS_FULL` if the store has no room.
    pub async fn add(
        &self,
        id: &str,
        producer: Producer,
        participants: BTreeSet<Participant>,
        connection: Option<ConnectionNumber>,
    ) -> Result<u64, ErrorDetail> {
        let image = self.node.metadata();
        for participant in &participants {
            match participant {
                Participant::Group(group) => check_name(group).map_err(invalid)?,
                Participant::Partition(partition) => {
                    let topic =
                        image.topics.get(&partition.topic_id).filter(|topic| !is_internal(&topic.name));
                    if topic.and(image.partition(partition)).is_none() {
                        let why = format!("the coordinator does not know {participant}");
                        return Err(ErrorDetail::not_written(Reason::UnknownPartition, why));
                    }
                }
            }
        }
        Ok(self.request(id, Request::Add { producer, participants, connection }).await?.serial)
    }

    /// Commits or aborts. Returns the producer of the next transaction as soon as the decision is stored. Needs no room.
    ///
    /// # Errors
    /// `PRODUCER_FENCED`, `UNKNOWN_TRANSACTIONAL_ID`, `INVALID_TRANSACTION_STATE`. `EXPECTATION_FAILED` if a later
    /// connection has added to the open transaction.
    pub async fn end(&self, id: &str, end: End) -> Result<Producer, ErrorDetail> {
        Ok(self.request(id, Request::End(end)).await?.producer)
    }

    /// Aborts the open transaction of an id, and fences its producer. Returns false if none was open.
    ///
    /// # Errors
    /// `UNKNOWN_TRANSACTIONAL_ID`.
    pub async fn abort(&self, id: &str) -> Result<bool, ErrorDetail> {
        Ok(self.request(id, Request::Abort).await?.has_changed)
    }

    /// Describes an id.
    ///
    /// # Errors
    /// `UNKNOWN_TRANSACTIONAL_ID`.
    pub async fn describe(&self, id: &str) -> Result<v1::TransactionInfo, ErrorDetail> {
        self.ask(&self.queue_of(id)?, |reply| Job::Describe(id.to_owned(), reply)).await
    }

    /// Lists the ids that this node coordinates, or only those whose transaction is not complete.
    ///
    /// # Errors
    /// [`ErrorDetail`] if one of the coordinators is not ready.
    pub async fn list(&self, only_open: bool) -> Result<v1::ListTransactionsResponse, ErrorDetail> {
        let mut response = v1::ListTransactionsResponse::default();
        for (partition, queue) in self.queues()? {
            response.transactions.extend(self.ask(&queue, |reply| Job::List { only_open, reply }).await?);
            response.partitions.push(partition.index);
        }
        Ok(response)
    }

    /// Asks the coordinator, on any node, whether a partition is part of the producer's open transaction. With `adds`,
    /// makes it so. Returns the serial number of the transaction.
    ///
    /// # Errors
    /// `COORDINATOR_BUSY` for every problem that may pass. Any other error is final. The outcome is always
    /// `NOT_WRITTEN`, for the batch that waits.
    pub async fn verify(
        &self,
        id: &str,
        producer: Producer,
        partition: PartitionId,
        adds: bool,
    ) -> Result<u64, ErrorDetail> {
        self.verify_anywhere(id, producer, Participant::Partition(partition), adds).await
    }

    /// Stores offsets that count only if the transaction commits. This node must coordinate the group.
    ///
    /// # Errors
    /// The refusal of the group, or as [`Transactions::verify`].
    pub async fn commit_offsets(&self, id: &str, commit: OffsetCommit) -> Result<(), GroupError> {
        let OffsetCommit { producer, group, committer, offsets, adds } = commit;
        let verified = Box::pin(self.verify_anywhere(id, producer, Participant::Group(group.clone()), adds));
        self.groups.commit(&group, &committer, &offsets, producer.id, verified).await
    }

    async fn verify_anywhere(
        &self,
        id: &str,
        producer: Producer,
        participant: Participant,
        adds: bool,
    ) -> Result<u64, ErrorDetail> {
        let image = self.node.metadata();
        check_id(id).map_err(invalid)?;
        let store = partition_of(&image, id).ok().and_then(|partition| image.partition(&partition));
        let verified = match store.map(|info| SpuId(info.leader)) {
            Some(leader) if leader != self.node.identity().0 => {
                let mut request = v1::VerifyTransactionRequest {
                    cluster_id: self.node.cluster_id().to_bytes(),
                    transactional_id: id.to_owned(),
                    producer: Some(producer.to_wire()),
                    adds,
                    ..Default::default()
                };
                match participant {
                    Participant::Group(group) => request.group = group,
                    Participant::Partition(partition) => {
                        (request.topic_id, request.partition) =
                            (partition.topic_id.to_bytes(), partition.index);
                    }
                }
                let call = self.peers.call(leader, |channel| async move {
                    TransactionClient::new(channel).verify_transaction(request).await
                });
                call.await.map(|answer| answer.serial)
            }
            Some(_) | None => self.verify_here(id, producer, participant, adds).await,
        };
        verified.map_err(|detail| match detail.reason() {
            Reason::ProducerFenced
            | Reason::InvalidTransactionState
            | Reason::UnknownTransactionalId
            | Reason::InvalidArgument => detail,
            // The client must not take this for a batch that is too large, and split it.
            Reason::RecordTooLarge => {
                ErrorDetail::not_written(Reason::InvalidTransactionState, detail.message)
            }
            _ => {
                let why =
                    format!("the coordinator of the transaction can't confirm it now: {}", detail.message);
                ErrorDetail { outcome: v1::Outcome::NotWritten.into(), ..busy(&why) }
            }
        })
    }

    pub(super) async fn verify_here(
        &self,
        id: &str,
        producer: Producer,
        participant: Participant,
        adds: bool,
    ) -> Result<u64, ErrorDetail> {
        if adds {
            self.add(id, producer, [participant].into(), None).await
        } else {
            Ok(self.request(id, Request::Verify { producer, participant }).await?.serial)
        }
    }

    async fn request(&self, id: &str, request: Request) -> Result<Answer, ErrorDetail> {
        self.ask(&self.queue_of(id)?, |reply| Job::Request(id.to_owned(), request, reply)).await
    }

    fn queues(&self) -> Result<BTreeMap<PartitionId, mpsc::Sender<Job>>, ErrorDetail> {
        let gone = || ErrorDetail::not_written(Reason::ShuttingDown, "the node is shutting down");
        Ok(self.coordinators.upgrade().ok_or_else(gone)?.follow_metadata())
    }

    fn queue_of(&self, id: &str) -> Result<mpsc::Sender<Job>, ErrorDetail> {
        check_id(id).map_err(invalid)?;
        let image = self.node.metadata();
        let partition = partition_of(&image, id)?;
        let me = self.node.identity().0;
        self.queues()?.remove(&partition).ok_or_else(|| elsewhere(&image, &partition, me, "transactional id"))
    }

    async fn ask<T>(
        &self,
        queue: &mpsc::Sender<Job>,
        job: impl FnOnce(Reply<T>) -> Job,
    ) -> Result<T, ErrorDetail> {
        let moved = || {
            let why = "this node has stopped coordinating the transactional id";
            ErrorDetail::unknown(Reason::NotLeader, why).retry_after(Duration::from_millis(100))
        };
        let (reply, answer) = oneshot::channel();
        let job = job(reply);
        let asked = async {
            queue.send(job).await.map_err(|_| moved())?;
            answer.await.map_err(|_| moved())?
        };
        let late = |_| Err(busy("the coordinator waits for the replicas of its store"));
        self.clock.timeout(CALL_MAX, asked).await.unwrap_or_else(late)
    }
}
