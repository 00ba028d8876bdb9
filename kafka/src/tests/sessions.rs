//! Fetch sessions: the work for idle partitions, and the ends of a session. The oracle compares their answers with Apache Kafka's.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse, RequestKind, ResponseKind};
use plimsoll_proto::access::{Access, Caller};
use plimsoll_proto::v1;

use super::{batch, sample};
use crate::records::session::{Allowed, FetchSession};
use crate::testing::{TOPIC, TOPIC_ID, TestBroker, Wire};
use crate::wire::text::topic;

const PARTITIONS: i32 = 50;
const LONG_MS: i32 = 60_000;

struct Consumer {
    wire: Wire,
    id: i32,
    epoch: i32,
}

impl Consumer {
    /// Begins a session at the start of all partitions.
    async fn new(broker: &TestBroker) -> Self {
        let mut consumer = Self { wire: broker.connect(), id: 0, epoch: 0 };
        let all: Vec<_> = (0..PARTITIONS).map(|index| (index, 0)).collect();
        let answer = consumer.fetch(request(&all)).await;
        assert_eq!(news(&answer).len(), all.len());
        consumer.id = answer.session_id;
        consumer
    }

    async fn fetch(&mut self, request: FetchRequest) -> FetchResponse {
        let request = request.with_session_id(self.id).with_session_epoch(self.epoch).into();
        self.epoch += 1;
        let (clock, asking) = (plimsoll_host::Clock::real(), self.wire.ask(ApiKey::Fetch, 12, &request));
        match clock.timeout(Duration::from_secs(30), asking).await.expect("the fetch waits too long") {
            ResponseKind::Fetch(answer) => answer,
            other => panic!("{other:?}"),
        }
    }
}

/// A request for these partitions and offsets that does not wait.
fn request(positions: &[(i32, i64)]) -> FetchRequest {
    let asked = |(index, offset): &(i32, i64)| {
        FetchPartition::default()
            .with_partition(*index)
            .with_fetch_offset(*offset)
            .with_partition_max_bytes(1 << 20)
    };
    let topic =
        FetchTopic::default().with_topic(topic(TOPIC)).with_partitions(positions.iter().map(asked).collect());
    FetchRequest::default().with_min_bytes(1).with_topics(vec![topic])
}

/// The partitions of an answer, each with its error code and its number of batches.
fn news(answer: &FetchResponse) -> Vec<(i32, i16, usize)> {
    assert_eq!(answer.error_code, 0);
    let all = answer.responses.iter().flat_map(|topic| &topic.partitions);
    all.map(|it| {
        (it.partition_index, it.error_code, it.records.as_ref().map_or(0, |it| it.len() / batch().len()))
    })
    .collect()
}

async fn start() -> TestBroker {
    let broker = TestBroker::start().await;
    broker.change(|image| {
        let partitions = &mut image.topics.get_mut(&TOPIC_ID).unwrap().partitions;
        let first = partitions[0].clone();
        *partitions = (0..PARTITIONS.unsigned_abs())
            .map(|index| v1::PartitionInfo { index, ..first.clone() })
            .collect();
    });
    let (mut consumer, clock) =
        (Consumer { wire: broker.connect(), id: 0, epoch: 0 }, &broker.broker.host.clock);
    let is_led = async {
        while news(&consumer.fetch(request(&[(PARTITIONS - 1, 0)])).await)[0].1 != 0 {
            consumer.epoch = 0;
        }
    };
    clock.timeout(Duration::from_secs(30), is_led).await.expect("the node creates the logs");
    broker
}

async fn write(broker: &TestBroker, index: i32) {
    let Some(RequestKind::Produce(mut produce)) = sample(ApiKey::Produce, 9) else { panic!("no sample") };
    produce.topic_data[0].partition_data[0].index = index;
    broker.connect().ask(ApiKey::Produce, 9, &produce.into()).await;
}

#[tokio::test]
async fn a_session_reads_and_tells_only_the_partitions_with_news() {
    let broker = start().await;
    let mut consumer = Consumer::new(&broker).await;
    let (answer, ()) =
        futures::join!(consumer.fetch(request(&[]).with_max_wait_ms(LONG_MS)), write(&broker, 7));
    assert_eq!(news(&answer), [(7, 0, 1)]);
    assert_eq!(news(&consumer.fetch(request(&[])).await), [(7, 0, 1)], "the client has not moved on");
    assert_eq!(news(&consumer.fetch(request(&[(7, 1)])).await), []);

    let forgotten = ForgottenTopic::default().with_topic(topic(TOPIC)).with_partitions(vec![8]);
    consumer.fetch(request(&[]).with_forgotten_topics_data(vec![forgotten])).await;
    write(&broker, 8).await;
    let two_batches = 2 * i32::try_from(batch().len()).unwrap();
    let reading = consumer.fetch(request(&[]).with_max_wait_ms(LONG_MS).with_min_bytes(two_batches));
    let (answer, (), ()) = futures::join!(reading, write(&broker, 9), write(&broker, 10));
    assert_eq!(news(&answer), [(9, 0, 1), (10, 0, 1)]);
    consumer.fetch(request(&[(9, 1), (10, 1)])).await;

    // A node that has stopped refuses each read, so its answer shows which partitions it has read.
    let session = FetchSession::default();
    let ask = async |request| {
        let allowed = Allowed { caller: Caller::Trusted, access: broker.broker.image().access.clone() };
        match session.clone().answer(&broker.broker, allowed, request, 12).await.response {
            Some(ResponseKind::Fetch(answer)) => answer,
            other => panic!("{other:?}"),
        }
    };
    let id = ask(request(&[(1, 0), (2, 0), (3, 0)]).with_session_epoch(0)).await.session_id;
    broker.broker.node.shut_down().await;
    let answer = ask(request(&[(1, 0), (2, 1)]).with_session_id(id).with_session_epoch(1)).await;
    assert!(matches!(news(&answer)[..], [(2, 1.., 0)]), "{answer:?}");
}

#[tokio::test]
async fn partitions_take_turns_if_an_answer_has_room_for_one() {
    let broker = start().await;
    let mut consumer = Consumer::new(&broker).await;
    for index in [1, 1, 2, 2] {
        write(&broker, index).await;
    }
    let (mut moved, mut order) = (Vec::new(), Vec::new());
    for round in 0..4 {
        let answer = consumer.fetch(request(&moved).with_max_bytes(1).with_max_wait_ms(LONG_MS)).await;
        let (index, ..) = news(&answer).into_iter().find(|(_, _, batches)| *batches == 1).unwrap();
        moved = vec![(index, round / 2 + 1)];
        order.push(index);
    }
    assert_eq!(order, [1, 2, 1, 2]);
}

#[tokio::test]
async fn a_waiting_session_learns_that_the_leader_has_moved_and_each_answer_repeats_that() {
    let broker = start().await;
    let mut consumer = Consumer::new(&broker).await;
    let moving = async {
        broker.change(|image| {
            let partition = &mut image.topics.get_mut(&TOPIC_ID).unwrap().partitions[3];
            (partition.leader, partition.leader_epoch) = (2, 2);
        });
    };
    let (answer, ()) = futures::join!(consumer.fetch(request(&[]).with_max_wait_ms(LONG_MS)), moving);
    let expected = [(3, Code::NotLeaderOrFollower.code(), 0)];
    assert_eq!(news(&answer), expected);
    assert_eq!(news(&consumer.fetch(request(&[]).with_max_wait_ms(LONG_MS)).await), expected);
}

#[tokio::test]
async fn a_session_ends_with_new_permissions_and_is_of_no_use_on_another_connection() {
    let broker = start().await;
    let mut consumer = Consumer::new(&broker).await;
    let mut other = Consumer { wire: broker.connect(), id: consumer.id, epoch: 1 };
    assert_eq!(other.fetch(request(&[])).await.error_code, Code::FetchSessionIdNotFound.code());
    assert_eq!(consumer.fetch(request(&[])).await.error_code, 0);
    broker.change(|image| image.access = Arc::new(Access::clone(&image.access)));
    assert_eq!(consumer.fetch(request(&[])).await.error_code, Code::FetchSessionIdNotFound.code());
}

#[tokio::test]
async fn without_memory_for_sessions_a_consumer_gets_full_answers() {
    let broker = start().await;
    let mut first = Consumer::new(&broker).await;
    let part = &broker.broker.node.memory().connections;
    let _rest: Vec<_> = std::iter::from_fn(|| part.try_take(400)).collect();
    assert_eq!(Consumer::new(&broker).await.id, 0);
    let grown = first.fetch(request(&[(PARTITIONS, 0)])).await;
    assert_eq!(grown.error_code, Code::FetchSessionIdNotFound.code());
    assert_ne!(Consumer::new(&broker).await.id, 0, "the first session has given its memory back");
}

#[tokio::test]
async fn after_a_full_answer_a_session_reads_only_the_next_partitions_and_each_gets_its_turn() {
    let broker = start().await;
    let mut consumer = Consumer::new(&broker).await;
    for turn in 0..PARTITIONS {
        for index in (0..PARTITIONS).filter(|_| turn < 2) {
            write(&broker, index).await;
        }
        let news = news(&consumer.fetch(request(&[]).with_max_bytes(1)).await);
        assert_eq!(news[0], (turn, 0, 1));
        assert!(turn == 0 || news.len() <= 17, "{news:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_requests_run_on_the_thread_of_their_volume_and_others_leave_it() {
    let (broker, produce) = (start().await, sample(ApiKey::Produce, 9).unwrap());
    let partition = plimsoll_proto::ids::PartitionId { topic_id: TOPIC_ID, index: 0 };
    let (target, mut wire) = (broker.broker.node.migration_target_of(&partition).unwrap(), broker.connect());
    let large_answer = request(&[(0, 0)]).into();
    for (api, heavy) in
        [(ApiKey::Metadata, sample(ApiKey::Metadata, 12).unwrap()), (ApiKey::Fetch, large_answer)]
    {
        for count in (0..).take_while(|count| *count < 200 || target.groups() == 0) {
            assert!(count < 10_000, "the connection does not migrate");
            wire.ask(ApiKey::Produce, 9, &produce).await;
        }
        wire.ask(api, 12, &heavy).await;
        assert_eq!(target.groups(), 0);
    }
}
