//! The gRPC service for transactions.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use plimsoll_host::{Host, Permit, Task};
use plimsoll_proto::access::{Resource, Scope};
use plimsoll_proto::action::Action;
use plimsoll_proto::batch::Decision;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::transaction::{Producer, check_id};
use plimsoll_proto::v1::transaction_server::Transaction;
use plimsoll_proto::v1::{self, ErrorDetail, Operation, Reason};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::driver::{ProducerIds, Surroundings};
use super::entry::Participant;
use super::participants::{Participants, invalid};
use super::rules::End;
use super::transactions::{Coordinators, OffsetCommit, Transactions};
use crate::calls::Peers;
use crate::group::{self, Committer, GroupError, GroupParticipant, Groups};
use crate::runtime::{NodeHandle, Verification};

/// Pause between two looks at the metadata. Each request looks, too.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Serves `plimsoll.v1.Transaction`. While it lives, it coordinates transactional ids: those whose partition of the
/// offsets topic this node leads.
#[derive(Clone)]
pub struct TransactionService {
    node: NodeHandle,
    groups: Groups,
    participants: Participants,
    transactions: Transactions,
    _running: Arc<(Arc<Coordinators>, [Task; 2])>,
}

impl TransactionService {
    /// Starts to follow the metadata.
    pub fn new(host: Host, node: NodeHandle, groups: Groups, producer_ids: ProducerIds) -> Self {
        let peers = Peers::new(host.clone(), node.clone());
        let of_groups = GroupParticipant::new(node.clone(), groups.clone());
        let participants = Participants::new(host.clone(), node.clone(), peers.clone(), of_groups.clone());
        let around = Surroundings {
            host: host.clone(),
            node: node.clone(),
            participants: participants.clone(),
            producer_ids,
        };
        let coordinators = Arc::new(Coordinators::new(around));
        let transactions = Transactions::new(&coordinators, peers, of_groups);
        let following =
            host.tasks.spawn("transaction coordinators", follow(host.clone(), Arc::downgrade(&coordinators)));
        let questions = node.transactions().verifications();
        let verifying = host.tasks.spawn("verifications", verify(transactions.clone(), questions));
        Self {
            node,
            groups,
            participants,
            transactions,
            _running: Arc::new((coordinators, [following, verifying])),
        }
    }

    /// The transactions that this service coordinates.
    pub fn transactions(&self) -> Transactions {
        self.transactions.clone()
    }

    /// Leaves out the topics and the groups that the caller may not see.
    fn only_seen(&self, scope: &Scope, info: &mut v1::TransactionInfo) {
        info.partitions.retain(|topic| self.node.is_seen(scope, &topic.topic_id));
        info.groups.retain(|group| scope.allows(Operation::Describe, Resource::Group(group)));
    }
}

/// Passes the questions of this node's leaders on to the coordinators. The workers limit their number.
async fn verify(transactions: Transactions, questions: Option<mpsc::Receiver<Verification>>) {
    let (Some(questions), transactions) = (questions, &transactions) else { return };
    let ask = |Verification { transaction, producer, partition, answer }| async move {
        let verified =
            transactions.verify(&transaction.id, producer, partition, transaction.adds_partition).await;
        // Sending fails if the worker has ended.
        drop(answer.send(verified));
    };
    ReceiverStream::new(questions).for_each_concurrent(None, ask).await;
}

async fn follow(host: Host, coordinators: Weak<Coordinators>) {
    while coordinators.upgrade().map(|coordinators| coordinators.follow_metadata()).is_some() {
        host.clock.sleep(LOOK_AGAIN).await;
    }
}

/// Checks a permission on the id that a request names, before anything that could tell if the id exists.
fn named<R>(request: Request<R>, operation: Operation, id: fn(&R) -> &str) -> Result<(Permit, R), Status> {
    let permit = Permit::of(&request)?;
    let request = request.into_inner();
    check_id(id(&request)).map_err(invalid)?;
    permit.check(operation, Resource::TransactionalId(id(&request)))?;
    Ok((permit, request))
}

fn producer(wire: Option<v1::TransactionProducer>) -> Result<Producer, ErrorDetail> {
    Producer::from_wire(wire).map_err(invalid)
}

#[tonic::async_trait]
impl Transaction for TransactionService {
    async fn init_transactions(
        &self,
        request: Request<v1::InitTransactionsRequest>,
    ) -> Result<Response<v1::InitTransactionsResponse>, Status> {
        let (_, asked) = named(request, Operation::Produce, |asked| &asked.transactional_id)?;
        let current = asked.current.map(|current| producer(Some(current))).transpose()?;
        let given = self.transactions.init(&asked.transactional_id, asked.timeout_ms, current).await?;
        Ok(Response::new(v1::InitTransactionsResponse { producer: Some(given.to_wire()) }))
    }

    async fn add_to_transaction(
        &self,
        request: Request<v1::AddToTransactionRequest>,
    ) -> Result<Response<v1::AddToTransactionResponse>, Status> {
        let (permit, asked) = named(request, Operation::Produce, |asked| &asked.transactional_id)?;
        let partitions = group::partitions(&asked.partitions)?;
        for partition in &partitions {
            self.node.check_topic(&permit, Operation::Produce, partition.topic_id)?;
        }
        let participants = partitions.into_iter().map(Participant::Partition).collect();
        self.transactions.add(&asked.transactional_id, producer(asked.producer)?, participants, None).await?;
        Ok(Response::new(v1::AddToTransactionResponse {}))
    }

    async fn commit_transaction_offsets(
        &self,
        request: Request<v1::CommitTransactionOffsetsRequest>,
    ) -> Result<Response<v1::CommitTransactionOffsetsResponse>, Status> {
        let (permit, asked) = named(request, Operation::Produce, |asked| &asked.transactional_id)?;
        group::named(&permit, Operation::Group, &asked.group)?;
        group::may_commit(&self.node, &permit, &asked.offsets)?;
        let committer = match asked.member_id {
            id if id.is_empty() => Committer::Anyone,
            id => Committer::Sdk { id, epoch: asked.member_epoch },
        };
        let (producer, group, offsets) = (producer(asked.producer)?, asked.group, asked.offsets);
        let commit = OffsetCommit { producer, group, committer, offsets, adds: true };
        match self.transactions.commit_offsets(&asked.transactional_id, commit).await {
            Ok(()) => Ok(Response::new(v1::CommitTransactionOffsetsResponse {})),
            Err(GroupError::Node(detail)) => Err(detail.to_status()),
            Err(GroupError::Refused(_)) => {
                Err(ErrorDetail::not_written(Reason::UnknownMember, "the group refuses the member").into())
            }
        }
    }

    async fn end_transaction(
        &self,
        request: Request<v1::EndTransactionRequest>,
    ) -> Result<Response<v1::EndTransactionResponse>, Status> {
        let (_, asked) = named(request, Operation::Produce, |asked| &asked.transactional_id)?;
        let decision = if asked.commit { Decision::Commit } else { Decision::Abort };
        let end = End { producer: producer(asked.producer)?, decision, keeps_epoch_on: None };
        let next = self.transactions.end(&asked.transactional_id, end).await?;
        Ok(Response::new(v1::EndTransactionResponse { producer: Some(next.to_wire()) }))
    }

    async fn fetch_stable_offsets(
        &self,
        request: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        let permit = Permit::of(&request)?;
        let asked = request.into_inner();
        group::named(&permit, Operation::Describe, &asked.group)?;
        let (mut fetched, pending) = self.groups.fetch_with_pending(asked).await?;
        let scope = permit.scope();
        if let Some(partition) =
            pending.iter().find(|partition| self.node.is_seen(&scope, &partition.topic_id.0))
        {
            let why = format!("a transaction may still change the offset in partition {partition}");
            return Err(ErrorDetail::not_written(Reason::OffsetsPending, why)
                .retry_after(Duration::from_millis(100))
                .into());
        }
        group::show(&self.node, &scope, &mut fetched.offsets);
        Ok(Response::new(fetched))
    }

    async fn list_transactions(
        &self,
        request: Request<v1::ListTransactionsRequest>,
    ) -> Result<Response<v1::ListTransactionsResponse>, Status> {
        let scope = Permit::of(&request)?.scope();
        let mut listed = self.transactions.list(request.into_inner().only_open).await?;
        listed.transactions.retain(|info| {
            scope.allows(Operation::Describe, Resource::TransactionalId(&info.transactional_id))
        });
        listed.transactions.iter_mut().for_each(|info| self.only_seen(&scope, info));
        Ok(Response::new(listed))
    }

    async fn describe_transaction(
        &self,
        request: Request<v1::DescribeTransactionRequest>,
    ) -> Result<Response<v1::TransactionInfo>, Status> {
        let (permit, asked) = named(request, Operation::Describe, |asked| &asked.transactional_id)?;
        let mut info = self.transactions.describe(&asked.transactional_id).await?;
        self.only_seen(&permit.scope(), &mut info);
        Ok(Response::new(info))
    }

    async fn abort_transaction(
        &self,
        request: Request<v1::AbortTransactionRequest>,
    ) -> Result<Response<v1::AbortTransactionResponse>, Status> {
        let (permit, asked) = named(request, Operation::Produce, |asked| &asked.transactional_id)?;
        let aborted = self.transactions.abort(&asked.transactional_id).await?;
        if aborted {
            self.node
                .actions()
                .note(&permit.actor(), Action::TransactionAborted.event(asked.transactional_id));
        }
        Ok(Response::new(v1::AbortTransactionResponse { aborted }))
    }

    async fn verify_transaction(
        &self,
        request: Request<v1::VerifyTransactionRequest>,
    ) -> Result<Response<v1::VerifyTransactionResponse>, Status> {
        let asked = request.into_inner();
        self.node.check_cluster(&asked.cluster_id)?;
        let participant = if asked.group.is_empty() {
            let topic_id = TopicId::from_slice(&asked.topic_id).map_err(invalid)?;
            Participant::Partition(PartitionId { topic_id, index: asked.partition })
        } else {
            Participant::Group(asked.group)
        };
        let (id, producer) = (&asked.transactional_id, producer(asked.producer)?);
        let serial = self.transactions.verify_here(id, producer, participant, asked.adds).await?;
        Ok(Response::new(v1::VerifyTransactionResponse { serial }))
    }

    async fn write_markers(
        &self,
        request: Request<v1::WriteMarkersRequest>,
    ) -> Result<Response<v1::WriteMarkersResponse>, Status> {
        Ok(Response::new(self.participants.write_markers(request.into_inner()).await?))
    }
}
