//! Transactions from end to end: lost answers, late requests, coordinators that move, and a full store.

use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{self as m, ApiKey, RequestKind, ResponseKind, TransactionalId};
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, ProducerSequence, Sequence};
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{ProducerEpoch, ProducerId, TopicId};
use plimsoll_proto::v1;
use plimsoll_spu::group::{JoinRequest, KafkaMember, SyncRequest};

use super::{group, sample};
use crate::testing::{TOPIC, TestBroker, Wire};
use crate::wire::text::{text, topic};

/// Id and epoch.
type Producer = (i64, i16);

/// A producer that no coordinator knows.
pub(crate) const STRANGER: Producer = (1, 0);
const HOUR_MS: i32 = 3_600_000;

pub(crate) fn id() -> TransactionalId {
    TransactionalId(text("id"))
}

pub(crate) fn init(timeout_ms: i32) -> m::InitProducerIdRequest {
    m::InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(timeout_ms)
}

pub(crate) fn add_partitions((producer, epoch): Producer, topics: &[&str]) -> m::AddPartitionsToTxnRequest {
    let one =
        |name: &&str| AddPartitionsToTxnTopic::default().with_name(topic(*name)).with_partitions(vec![0]);
    m::AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id())
        .with_v3_and_below_producer_id(producer.into())
        .with_v3_and_below_producer_epoch(epoch)
        .with_v3_and_below_topics(topics.iter().map(one).collect())
}

pub(crate) fn add_offsets((producer, epoch): Producer) -> m::AddOffsetsToTxnRequest {
    let request = m::AddOffsetsToTxnRequest::default().with_transactional_id(id()).with_group_id(group());
    request.with_producer_id(producer.into()).with_producer_epoch(epoch)
}

pub(crate) fn offset_commit((producer, epoch): Producer, offset: i64) -> m::TxnOffsetCommitRequest {
    // Without the epoch, a restart would lower an offset that lies beyond the end of the log.
    let partitions = vec![
        TxnOffsetCommitRequestPartition::default()
            .with_committed_offset(offset)
            .with_committed_leader_epoch(1),
    ];
    let topics = vec![
        TxnOffsetCommitRequestTopic::default()
            .with_topic_id(crate::testing::TOPIC_UUID)
            .with_name(topic(TOPIC))
            .with_partitions(partitions),
    ];
    let request = m::TxnOffsetCommitRequest::default().with_transactional_id(id()).with_group_id(group());
    request.with_producer_id(producer.into()).with_producer_epoch(epoch).with_topics(topics)
}

pub(crate) fn end((producer, epoch): Producer, commit: bool) -> m::EndTxnRequest {
    let request = m::EndTxnRequest::default().with_transactional_id(id()).with_committed(commit);
    request.with_producer_id(producer.into()).with_producer_epoch(epoch)
}

fn produce((producer, epoch): Producer, sequence: i32) -> m::ProduceRequest {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord { value: Some(b"x"), ..NewRecord::default() }).expect("a record");
    let base = Sequence::from_i32(sequence).expect("not negative");
    builder.set_producer(Some(ProducerSequence {
        id: ProducerId(producer),
        epoch: ProducerEpoch(epoch),
        base,
    }));
    builder.set_transactional(true);
    let data = PartitionProduceData::default().with_records(Some(builder.build_shared().expect("a batch")));
    let topics = vec![TopicProduceData::default().with_name(topic(TOPIC)).with_partition_data(vec![data])];
    m::ProduceRequest::default().with_transactional_id(Some(id())).with_acks(-1).with_topic_data(topics)
}

async fn with_transactions(broker: TestBroker) -> TestBroker {
    until(&broker, async || broker.broker.transactions.list(true).await.is_ok()).await;
    broker
}

async fn until(broker: &TestBroker, mut is_done: impl AsyncFnMut() -> bool) {
    let clock = &broker.broker.host.clock;
    let limit = clock.now() + Duration::from_secs(20);
    while !is_done().await {
        assert!(clock.now() < limit, "the condition was not met in time");
        broker.broker.node.control().heartbeat_answered(clock.now());
        clock.sleep(Duration::from_millis(5)).await;
    }
}

/// Gives the only partition of a topic a new epoch, with this node as its leader or with none.
fn elect(broker: &TestBroker, name: &str, leader: u32) {
    broker.change(|image| {
        let id = TopicId::from_slice(&image.topic_by_name(name).expect("the topic").topic_id).expect("an id");
        let info = &mut image.topics.get_mut(&id).expect("the topic").partitions[0];
        (info.leader, info.leader_epoch, info.partition_epoch) =
            (leader, info.leader_epoch + 1, info.partition_epoch + 1);
    });
}

impl Wire {
    /// Returns the first code of the answer, and its producer if it has one.
    async fn tell(&mut self, version: i16, request: impl Into<RequestKind>) -> (i16, Producer) {
        let request = request.into();
        let api = match request {
            RequestKind::InitProducerId(_) => ApiKey::InitProducerId,
            RequestKind::AddPartitionsToTxn(_) => ApiKey::AddPartitionsToTxn,
            RequestKind::AddOffsetsToTxn(_) => ApiKey::AddOffsetsToTxn,
            RequestKind::TxnOffsetCommit(_) => ApiKey::TxnOffsetCommit,
            RequestKind::EndTxn(_) => ApiKey::EndTxn,
            _ => ApiKey::Produce,
        };
        let code = match self.ask(api, version, &request).await {
            ResponseKind::InitProducerId(given) => {
                return (given.error_code, (given.producer_id.0, given.producer_epoch));
            }
            ResponseKind::EndTxn(given) => {
                return (given.error_code, (given.producer_id.0, given.producer_epoch));
            }
            ResponseKind::AddPartitionsToTxn(answer) => {
                answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            }
            ResponseKind::AddOffsetsToTxn(answer) => answer.error_code,
            ResponseKind::TxnOffsetCommit(answer) => answer.topics[0].partitions[0].error_code,
            ResponseKind::Produce(answer) => answer.responses[0].partition_responses[0].error_code,
            other => panic!("{other:?}"),
        };
        (code, (-1, -1))
    }

    async fn code(&mut self, version: i16, request: impl Into<RequestKind>) -> i16 {
        self.tell(version, request).await.0
    }

    async fn producer(&mut self, timeout_ms: i32) -> Producer {
        let (code, producer) = self.tell(4, init(timeout_ms)).await;
        assert_eq!(code, 0);
        producer
    }

    /// Begins a transaction with one record and one offset, as librdkafka does.
    async fn begin(&mut self, producer: Producer, sequence: i32, offset: i64) {
        assert_eq!(self.code(0, add_partitions(producer, &[TOPIC])).await, 0);
        assert_eq!(self.code(7, produce(producer, sequence)).await, 0);
        assert_eq!(self.code(0, add_offsets(producer)).await, 0);
        assert_eq!(self.code(3, offset_commit(producer, offset)).await, 0);
    }

    /// The offset of the group, or the code for a reader that needs it stable.
    async fn offset(&mut self) -> Result<i64, i16> {
        let Some(RequestKind::OffsetFetch(request)) = sample(ApiKey::OffsetFetch, 7) else {
            panic!("a request")
        };
        let answer = self.ask(ApiKey::OffsetFetch, 7, &request.with_require_stable(true).into()).await;
        let ResponseKind::OffsetFetch(answer) = answer else { panic!("another answer") };
        let partition = &answer.topics.first().ok_or(answer.error_code)?.partitions[0];
        if partition.error_code == 0 { Ok(partition.committed_offset) } else { Err(partition.error_code) }
    }

    /// The last stable offset, the high watermark, and the number of aborted transactions.
    async fn log(&mut self) -> (i64, i64, usize) {
        let Some(RequestKind::Fetch(request)) = sample(ApiKey::Fetch, 12) else { panic!("a request") };
        let answer = self.ask(ApiKey::Fetch, 12, &request.with_isolation_level(1).into()).await;
        let ResponseKind::Fetch(answer) = answer else { panic!("another answer") };
        let found = &answer.responses[0].partitions[0];
        (found.last_stable_offset, found.high_watermark, found.aborted_transactions.iter().flatten().count())
    }
}

/// Waits until the latest transaction is complete. Returns the offset of the group, and the ends of the log.
async fn result(broker: &TestBroker) -> (Result<i64, i16>, (i64, i64, usize)) {
    let none_is_open = |listed: v1::ListTransactionsResponse| listed.transactions.is_empty();
    until(broker, async || broker.broker.transactions.list(true).await.is_ok_and(none_is_open)).await;
    let mut wire = broker.connect();
    (wire.offset().await, wire.log().await)
}

#[tokio::test]
async fn records_and_offsets_count_together_and_a_lost_answer_can_be_asked_for_again() {
    let broker = with_transactions(TestBroker::start().await).await;
    let mut wire = broker.connect();
    let producer = wire.producer(HOUR_MS).await;
    wire.begin(producer, 0, 5).await;
    assert_eq!((wire.offset().await, wire.log().await), (Err(88), (0, 1, 0)));
    assert_eq!([wire.code(1, end(producer, true)).await, wire.code(1, end(producer, true)).await], [0, 0]);
    assert_eq!(result(&broker).await, (Ok(5), (2, 2, 0)));
    assert_eq!([wire.code(1, end(producer, true)).await, wire.code(1, end(producer, false)).await], [0, 48]);
    // The newest versions add their participants by themselves, and raise the epoch.
    assert_eq!(
        [wire.code(12, produce(producer, 1)).await, wire.code(5, offset_commit(producer, 6)).await],
        [0, 0]
    );
    let next = (0, (producer.0, producer.1 + 1));
    assert_eq!(
        [wire.tell(5, end(producer, false)).await, wire.tell(5, end(producer, false)).await],
        [next; 2]
    );
    assert_eq!(result(&broker).await, (Ok(5), (4, 4, 1)));
    assert_eq!(
        [wire.code(12, produce(producer, 2)).await, wire.code(5, offset_commit(producer, 7)).await],
        [47, 47]
    );
    assert_eq!(
        [wire.code(3, offset_commit(next.1, 7)).await, wire.code(4, offset_commit(next.1, 7)).await],
        [48, 120]
    );
    assert_eq!(result(&broker).await, (Ok(5), (4, 4, 1)));
}

/// KAFKA-17754.
#[tokio::test]
async fn a_late_request_does_not_end_the_next_transaction() {
    for (version, code) in [(1, 15), (5, 90)] {
        let broker = with_transactions(TestBroker::start().await).await;
        let mut given_up = broker.connect();
        let first = given_up.producer(HOUR_MS).await;
        given_up.begin(first, 0, 5).await;
        let mut wire = broker.connect();
        let (ended, next) = wire.tell(version, end(first, true)).await;
        let (next, sequence) = if version == 5 { (next, 0) } else { (first, 1) };
        wire.begin(next, sequence, 6).await;
        assert_eq!([ended, given_up.code(version, end(first, true)).await], [0, code]);
        assert_eq!(wire.code(version, end(next, false)).await, 0);
        assert_eq!(result(&broker).await, (Ok(5), (4, 4, 1)));
    }
}

#[tokio::test]
async fn a_successor_knows_all_participants_and_finishes_a_decided_transaction() {
    let broker = with_transactions(TestBroker::start().await).await;
    let mut wire = broker.connect();
    let producer = wire.producer(HOUR_MS).await;
    assert_eq!(wire.code(12, produce(producer, 0)).await, 0);
    elect(&broker, OFFSETS_TOPIC, 1);
    until(&broker, async || wire.code(5, offset_commit(producer, 5)).await == 0).await;
    // The group gets its marker, but the partition does not.
    elect(&broker, TOPIC, 0);
    assert_eq!(wire.code(1, end(producer, true)).await, 0);
    until(&broker, async || wire.offset().await == Ok(5)).await;
    elect(&broker, OFFSETS_TOPIC, 1);
    let state = async || broker.broker.transactions.describe("id").await.map(|info| info.state());
    until(&broker, async || state().await == Ok(v1::TransactionState::Committing)).await;
    elect(&broker, TOPIC, 1);
    assert_eq!(result(&broker).await, (Ok(5), (2, 2, 0)));
    // The store does not say yet that the transaction is complete. So the next coordinator repeats the markers.
    elect(&broker, OFFSETS_TOPIC, 1);
    assert_eq!(result(&broker).await, (Ok(5), (2, 2, 0)));
}

#[tokio::test]
async fn flink_commits_after_a_restart_with_the_producer_that_it_has_saved() {
    for version in [3, 5] {
        let broker = with_transactions(TestBroker::start().await).await;
        let mut wire = broker.connect();
        let saved = wire.producer(HOUR_MS).await;
        assert_eq!(saved.1, 0, "Flink recognises an unused id by its epoch");
        wire.begin(saved, 0, 5).await;
        let mut broker = broker;
        for _ in 0..2 {
            broker = with_transactions(broker.restart().await).await;
            assert_eq!(broker.connect().code(version, end(saved, true)).await, 0);
            assert_eq!(result(&broker).await, (Ok(5), (2, 2, 0)));
        }
        let mut wire = broker.connect();
        assert!(wire.producer(HOUR_MS).await.1 > 0);
        assert_eq!(
            [wire.code(version, end(saved, true)).await, wire.code(1, end(saved, true)).await],
            [90, 47]
        );
    }
}

#[tokio::test]
async fn a_member_that_was_paused_past_a_rebalance_commits_nothing() {
    let broker = with_transactions(TestBroker::start().await).await;
    let groups = &broker.broker.groups;
    let join = async |id: &str| {
        let join = JoinRequest {
            new_id: id.to_owned(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![("range".to_owned(), Vec::new().into())],
            session: Duration::from_secs(600),
            rebalance: Duration::from_secs(600),
            ..JoinRequest::default()
        };
        let generation = groups.join("g", join).await.expect("it joins").generation;
        let sync = SyncRequest { member_id: id.to_owned(), generation, ..SyncRequest::default() };
        groups.sync("g", sync).await.expect("it leads");
        KafkaMember { id: id.to_owned(), instance_id: None, generation }
    };
    let mut wire = broker.connect();
    let producer = wire.producer(HOUR_MS).await;
    let commit = |id: &str, generation| {
        offset_commit(producer, 5).with_member_id(text(id)).with_generation_id_or_member_epoch(generation)
    };
    let paused = join("paused").await;
    assert_eq!(wire.code(12, produce(producer, 0)).await, 0);
    assert_eq!(wire.code(5, commit("paused", paused.generation)).await, 0);
    groups.leave("g", paused.clone()).await.expect("it is removed");
    let next = join("next").await;
    assert_eq!(wire.offset().await, Err(88), "the new owner waits for the transaction");
    assert_eq!(wire.code(5, commit("paused", paused.generation)).await, 25);
    assert_eq!(wire.code(5, commit("next", next.generation + 1)).await, 22);
    assert_eq!(wire.code(5, end(producer, false)).await, 0);
    assert_eq!(result(&broker).await, (Ok(-1), (2, 2, 1)));
}

#[tokio::test]
async fn a_transaction_that_times_out_is_aborted() {
    let broker = with_transactions(TestBroker::start().await).await;
    let mut wire = broker.connect();
    assert_eq!([wire.code(4, init(0)).await, wire.code(4, init(i32::MAX)).await], [50, 50]);
    let producer = wire.producer(1).await;
    assert_eq!(wire.code(0, add_partitions(producer, &[TOPIC, "missing"])).await, 55);
    assert_eq!(wire.code(0, add_offsets(producer)).await, 0);
    assert_eq!(result(&broker).await.0, Ok(-1));
    assert_eq!([wire.code(3, end(producer, true)).await, wire.code(5, end(producer, true)).await], [90, 48]);
}

#[tokio::test]
async fn a_full_store_refuses_new_work_but_no_ending() {
    let broker = with_transactions(TestBroker::start().await).await;
    let mut wire = broker.connect();
    let producer = wire.producer(HOUR_MS).await;
    wire.begin(producer, 0, 5).await;
    // Offsets may take the room that transactions leave.
    let offset = v1::CommittedOffset { topic_id: vec![1; 16].into(), ..Default::default() };
    for length in [30_000, 1000, 1] {
        for n in 0.. {
            let (name, outsider) =
                (format!("{n:0length$}"), KafkaMember { generation: -1, ..KafkaMember::default() });
            match broker.broker.groups.commit_kafka(&name, outsider, std::slice::from_ref(&offset), &[]).await
            {
                Ok(()) => {}
                Err(error) if crate::wire::codes::group_error(&error) == 28 => break,
                Err(error) => panic!("{error:?}"),
            }
        }
    }
    let other = init(HOUR_MS).with_transactional_id(Some(TransactionalId(text("other"))));
    assert_eq!(wire.code(4, other).await, 15);
    assert_eq!(wire.code(1, end(producer, true)).await, 0);
    let broker = with_transactions(broker.restart().await).await;
    assert_eq!(result(&broker).await, (Ok(5), (2, 2, 0)));
}
