//! Batches of transactions, readers of committed records, and the requests of Kafka's tool. The tests play the coordinator.

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    ApiKey, DescribeProducersRequest, FetchRequest, ListOffsetsRequest, ProduceRequest, ResponseKind,
    WriteTxnMarkersRequest,
};
use kafka_protocol::records::RecordBatchDecoder;
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, ProducerSequence, Sequence};
use plimsoll_proto::ids::{ProducerEpoch, ProducerId};
use plimsoll_proto::v1::{ErrorDetail, Reason};

use crate::testing::{TOPIC, TestBroker, Wire};
use crate::wire::text::{text, topic};

pub(super) fn describe() -> DescribeProducersRequest {
    let topic = TopicRequest::default().with_name(topic(TOPIC)).with_partition_indexes(vec![0]);
    DescribeProducersRequest::default().with_topics(vec![topic])
}

pub(super) fn abort(id: i64, epoch: i16) -> WriteTxnMarkersRequest {
    let topic = WritableTxnMarkerTopic::default().with_name(topic(TOPIC)).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default().with_producer_id(id.into()).with_producer_epoch(epoch);
    WriteTxnMarkersRequest::default().with_markers(vec![marker.with_topics(vec![topic])])
}

/// A node whose coordinator knows the ids `open`, `ended` and `adds`, and does not answer for others.
async fn node() -> TestBroker {
    let mut questions = None;
    let node = TestBroker::start_with(|node| questions = node.transactions().verifications()).await;
    let mut questions = questions.expect("taken once");
    let coordinator = async move {
        while let Some(question) = questions.recv().await {
            let answer = match (&*question.transaction.id, question.transaction.adds_partition) {
                ("open", _) | ("adds", true) => Ok(1),
                ("ended" | "adds", _) => Err(ErrorDetail::not_written(Reason::InvalidTransactionState, "")),
                _ => continue,
            };
            drop(question.answer.send(answer));
        }
    };
    node.broker.host.tasks.spawn("coordinator", coordinator).detach();
    node
}

/// Sends a record of a producer with epoch 1. Its time is 1,000 times the producer's id. Returns the code and the offset.
async fn produce(
    wire: &mut Wire,
    version: i16,
    name: Option<&'static str>,
    (id, base): (i64, i32),
) -> (i16, i64) {
    let base = Sequence::from_i32(base).expect("not negative");
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(Some(ProducerSequence { id: ProducerId(id), epoch: ProducerEpoch(1), base }));
    builder
        .set_transactional(true)
        .push(&NewRecord { timestamp_ms: 1000 * id, ..NewRecord::default() })
        .expect("small");
    let data = PartitionProduceData::default().with_records(Some(builder.build_shared().expect("a batch")));
    let topic = TopicProduceData::default().with_name(topic(TOPIC)).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic]);
    let request = request.with_transactional_id(name.map(|name| text(name).into())).into();
    let ResponseKind::Produce(answer) = wire.ask(ApiKey::Produce, version, &request).await else { panic!() };
    let answer = &answer.responses[0].partition_responses[0];
    (answer.error_code, answer.base_offset)
}

/// Returns the offsets that Kafka's own codec reads, the last stable offset, and the aborted transactions.
async fn fetch(wire: &mut Wire, isolation_level: i8) -> (Vec<(i64, bool)>, i64, Option<Vec<(i64, i64)>>) {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic(TOPIC)).with_partitions(vec![partition]);
    let request =
        FetchRequest::default().with_isolation_level(isolation_level).with_topics(vec![topic]).into();
    let ResponseKind::Fetch(mut answer) = wire.ask(ApiKey::Fetch, 12, &request).await else { panic!() };
    let answer = answer.responses.remove(0).partitions.remove(0);
    let batches =
        RecordBatchDecoder::decode_all(&mut answer.records.unwrap_or_default()).expect("whole batches");
    let records =
        batches.iter().flat_map(|batch| &batch.records).map(|record| (record.offset, record.control));
    let aborted = answer
        .aborted_transactions
        .map(|all| all.iter().map(|it| (it.producer_id.0, it.first_offset)).collect());
    (records.collect(), answer.last_stable_offset, aborted)
}

async fn offset_at(wire: &mut Wire, isolation_level: i8, timestamp: i64) -> i64 {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(topic(TOPIC)).with_partitions(vec![partition]);
    let request =
        ListOffsetsRequest::default().with_isolation_level(isolation_level).with_topics(vec![topic]).into();
    let ResponseKind::ListOffsets(answer) = wire.ask(ApiKey::ListOffsets, 7, &request).await else {
        panic!()
    };
    answer.topics[0].partitions[0].offset
}

async fn code_of(wire: &mut Wire, request: WriteTxnMarkersRequest) -> i16 {
    let ResponseKind::WriteTxnMarkers(answer) = wire.ask(ApiKey::WriteTxnMarkers, 1, &request.into()).await
    else {
        panic!()
    };
    answer.markers[0].topics[0].partitions[0].error_code
}

#[tokio::test]
async fn a_batch_that_no_coordinator_confirms_gets_the_code_of_its_version_and_no_offset() {
    let node = node().await;
    let mut wire = node.connect();
    for (version, name, base, expected) in [
        (9, None, 0, (53, -1)),
        (10, Some("ended"), 0, (48, -1)),
        (11, Some("ended"), 0, (120, -1)),
        (11, Some("adds"), 0, (120, -1)),
        (9, Some("silent"), 0, (19, -1)),
        // The second batch must not overtake the first.
        (9, Some("open"), 1, (6, -1)),
        (9, Some("open"), 0, (0, 0)),
    ] {
        assert_eq!(produce(&mut wire, version, name, (1, base)).await, expected, "{version} {name:?}");
    }
    assert_eq!(produce(&mut wire, 12, Some("adds"), (2, 0)).await, (0, 1));
}

#[tokio::test]
async fn the_tool_finds_and_aborts_a_transaction_that_holds_readers_back() {
    let node = node().await;
    let mut wire = node.connect();
    for sequence in [(1, 0), (1, 1), (2, 0)] {
        assert_eq!(produce(&mut wire, 9, Some("open"), sequence).await.0, 0);
    }
    assert_eq!(fetch(&mut wire, 1).await, (vec![], 0, Some(vec![])));
    let ResponseKind::DescribeProducers(answer) =
        wire.ask(ApiKey::DescribeProducers, 0, &describe().into()).await
    else {
        panic!()
    };
    let producers = answer.topics[0].partitions[0].active_producers.iter();
    let producers = producers
        .map(|it| (it.producer_id.0, it.producer_epoch, it.last_sequence, it.current_txn_start_offset));
    assert_eq!(producers.collect::<Vec<_>>(), [(1, 1, 1, 0), (2, 1, 0, 2)]);

    let mut commit = abort(1, 1);
    commit.markers[0].transaction_result = true;
    for (request, code) in [(commit, 42), (abort(1, 0), 47), (abort(1, 1), 0), (abort(1, 1), 0)] {
        assert_eq!(code_of(&mut wire, request).await, code);
    }
    let node = node.restart().await;
    let mut wire = node.connect();
    assert_eq!(fetch(&mut wire, 1).await, (vec![(0, false), (1, false)], 2, Some(vec![(1, 0)])));
    assert_eq!(fetch(&mut wire, 0).await, (vec![(0, false), (1, false), (2, false), (3, true)], 2, None));
    for (timestamp, committed, all) in [(-1, 2, 4), (1000, 0, 0), (2000, -1, 2)] {
        let found = (offset_at(&mut wire, 1, timestamp).await, offset_at(&mut wire, 0, timestamp).await);
        assert_eq!(found, (committed, all), "{timestamp}");
    }
}
