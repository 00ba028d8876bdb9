//! The requests of a transactional producer to its coordinators. Each is repeated until it has a final answer.

use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest,
    InitProducerIdRequest, TopicName, TransactionalId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::client::KafkaClient;
use super::coordinator::{Coordinator, first_error};
use super::library::Library;
use super::member::Member;
use super::producer::{Identity, Producer};
use super::{INPUT, OUTPUT, OUTPUTS};

const TIMEOUT_MS: u16 = 4000;
/// The cluster times of two coordinators differ by less.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(1);
const NO_IDENTITY: Identity = Identity { id: -1, epoch: -1 };

/// The transactions of one producer of [`OUTPUT`].
pub(super) struct Transactor<'a> {
    client: &'a KafkaClient,
    began_at: Duration,
    id: TransactionalId,
    producer: &'a Producer<'a>,
    coordinator: Coordinator<'a>,
}

impl<'a> Transactor<'a> {
    /// Fences earlier producers with this id, and ends their transaction.
    pub(super) async fn start(
        client: &'a KafkaClient,
        id: TransactionalId,
        producer: &'a Producer<'a>,
    ) -> Result<Self, Code> {
        let coordinator = Coordinator::of_transactions(client, id.0.clone());
        let mut transactor = Self { client, began_at: Duration::ZERO, id, producer, coordinator };
        transactor.take_epoch(NO_IDENTITY).await?;
        Ok(transactor)
    }

    async fn take_epoch(&mut self, current: Identity) -> Result<(), Code> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id.clone()))
            .with_transaction_timeout_ms(TIMEOUT_MS.into())
            .with_producer_id(current.id.into())
            .with_producer_epoch(current.epoch);
        let (given, code) = self.coordinator.insist(&request, |answer| answer.error_code).await;
        code.map_or(Ok(()), Err)?;
        self.producer.restart(Identity { id: given.producer_id.0, epoch: given.producer_epoch });
        Ok(())
    }

    /// Call it before the first record of a transaction.
    pub(super) async fn begin(&mut self) -> Result<(), Code> {
        self.began_at = self.client.host.clock.now();
        if self.client.library == Library::Java {
            return Ok(());
        }
        let Identity { id, epoch } = self.producer.identity();
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(TopicName(OUTPUT.into()))
            .with_partitions(OUTPUTS.collect());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(id.into())
            .with_v3_and_below_producer_epoch(epoch)
            .with_v3_and_below_topics(vec![topic]);
        self.coordinator.insist(&request, code_of_partitions).await.1.map_or(Ok(()), Err)
    }

    /// Adds the positions of the member to the transaction.
    pub(super) async fn send_offsets(&mut self, member: &mut Member<'_>) -> Result<(), Code> {
        let Identity { id, epoch } = self.producer.identity();
        let membership = &member.membership;
        if self.client.library == Library::Librdkafka {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.id.clone())
                .with_producer_id(id.into())
                .with_producer_epoch(epoch)
                .with_group_id(membership.group.clone());
            self.coordinator.insist(&request, |answer| answer.error_code).await.1.map_or(Ok(()), Err)?;
        }
        let partitions = member.positions().into_iter().map(|(index, offset)| {
            TxnOffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(offset.get().cast_signed())
        });
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(TopicName(INPUT.into()))
            .with_partitions(partitions.collect());
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
            .with_group_id(membership.group.clone())
            .with_member_id(membership.id.clone())
            .with_generation_id_or_member_epoch(membership.generation.expect("only a member has inputs"))
            .with_topics(vec![topic]);
        member.coordinator.insist(&request, code_of_offsets).await.1.map_or(Ok(()), Err)
    }

    pub(super) fn may_have_timed_out(&self) -> bool {
        self.client.host.clock.now() + CLOCK_ERROR_MAX
            >= self.began_at + Duration::from_millis(TIMEOUT_MS.into())
    }

    pub(super) async fn commit(&mut self) -> Result<(), Code> {
        self.end(true).await
    }

    /// With `drops_records`, the sequences of the producer have gaps. librdkafka then asks for a new epoch (KIP-360).
    pub(super) async fn abort(&mut self, drops_records: bool) -> Result<(), Code> {
        let current = self.producer.identity();
        if drops_records {
            self.producer.restart(current);
        }
        self.end(false).await?;
        if drops_records && self.client.library == Library::Librdkafka {
            self.take_epoch(current).await
        } else {
            Ok(())
        }
    }

    async fn end(&mut self, commits: bool) -> Result<(), Code> {
        let Identity { id, epoch } = self.producer.identity();
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
            .with_committed(commits);
        let (next, code) = self.coordinator.insist(&request, |answer| answer.error_code).await;
        code.map_or(Ok(()), Err)?;
        if self.client.library == Library::Java {
            self.producer.restart(Identity { id: next.producer_id.0, epoch: next.producer_epoch });
        }
        Ok(())
    }
}

fn code_of_partitions(answer: &AddPartitionsToTxnResponse) -> i16 {
    let partitions =
        answer.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
    let codes = partitions.map(|partition| partition.partition_error_code);
    first_error(codes.filter(|code| *code != Code::OperationNotAttempted.code()))
}

fn code_of_offsets(answer: &TxnOffsetCommitResponse) -> i16 {
    first_error(
        answer.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code),
    )
}
