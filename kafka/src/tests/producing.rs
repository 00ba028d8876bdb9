//! Producers that the log does not know, requests that are too large, and quotas.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse, ResponseKind};
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, ProducerSequence, Sequence};
use plimsoll_proto::ids::{ProducerEpoch, ProducerId};
use plimsoll_proto::quota::Quotas;
use plimsoll_proto::v1::Quota;

use super::sample;
use crate::testing::{TOPIC, TestBroker, Wire};
use crate::wire::text::topic;

/// A batch of this producer with one record of `bytes`.
pub(crate) fn sequenced(id: i64, base: i32, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord { value: Some(&vec![7; bytes]), ..NewRecord::default() }).expect("a record");
    let base = Sequence::from_i32(base).expect("not negative");
    builder.set_producer(Some(ProducerSequence { id: ProducerId(id), epoch: ProducerEpoch(0), base }));
    builder.build_shared().expect("a batch")
}

async fn produce(wire: &mut Wire, version: i16, batches: Vec<Bytes>) -> ProduceResponse {
    let data = batches.into_iter().map(|batch| PartitionProduceData::default().with_records(Some(batch)));
    let topic = TopicProduceData::default().with_name(topic(TOPIC)).with_partition_data(data.collect());
    let request = ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic]).into();
    match wire.ask(ApiKey::Produce, version, &request).await {
        ResponseKind::Produce(answer) => answer,
        other => panic!("{other:?}"),
    }
}

/// The code and the offset for each batch.
fn results(answer: &ProduceResponse) -> Vec<(i16, i64)> {
    answer.responses[0].partition_responses.iter().map(|one| (one.error_code, one.base_offset)).collect()
}

fn set_quota(node: &TestBroker, produce_bytes_per_s: Option<u64>, fetch_bytes_per_s: Option<u64>) {
    let quota =
        Quota { user: None, client_id: Some("test".to_owned()), produce_bytes_per_s, fetch_bytes_per_s };
    node.change(|image| image.quotas = Arc::new(Quotas::default().changed(&[quota]).expect("good")));
}

#[tokio::test]
async fn an_unknown_producer_may_begin_anywhere_but_overtakes_no_refused_batch() {
    let node = TestBroker::start().await;
    let mut wire = node.connect();
    let mut damaged = sequenced(7, 5, 1).to_vec();
    *damaged.last_mut().expect("a record") ^= 1;
    let good = |base| sequenced(7, base, 1);
    for (batches, expected) in [
        (vec![damaged.into(), good(6)], vec![(2, -1), (6, -1)]),
        // It was on its way before the client saw the refusal.
        (vec![good(7)], vec![(6, -1)]),
        (vec![good(5), good(6), good(7)], vec![(0, 0), (0, 1), (0, 2)]),
        (vec![good(5)], vec![(0, 0)]),
        (vec![good(9)], vec![(45, -1)]),
    ] {
        assert_eq!(results(&produce(&mut wire, 9, batches).await), expected);
    }
}

#[tokio::test]
async fn a_batch_does_not_overtake_those_that_went_to_the_former_leader() {
    let node = TestBroker::start().await;
    let mut wire = node.connect();
    let new = |base| sequenced(7, base, 1);
    let forgotten = |base| sequenced(8, base, 1);
    for (batches, expected) in [
        (vec![new(2)], vec![(6, -1)]),
        (vec![new(0), new(1), new(2)], vec![(0, 0), (0, 1), (0, 2)]),
        (vec![forgotten(51)], vec![(6, -1)]),
        (vec![forgotten(50), forgotten(51)], vec![(6, -1), (6, -1)]),
        (vec![forgotten(50), forgotten(51)], vec![(0, 3), (0, 4)]),
    ] {
        assert_eq!(results(&produce(&mut wire, 9, batches).await), expected);
    }
}

#[tokio::test]
async fn batches_behind_a_refused_one_are_told_to_retry_and_not_of_a_gap() {
    let node = TestBroker::start().await;
    let mut wire = node.connect();
    let (good, too_large) = (|base| sequenced(7, base, 1), |base| sequenced(7, base, 2 << 20));
    for (batches, expected) in [
        (vec![good(0), too_large(1), good(2)], vec![(0, 0), (10, -1), (6, -1)]),
        (vec![good(3)], vec![(6, -1)]),
        (vec![good(1), good(2), good(3)], vec![(0, 1), (0, 2), (0, 3)]),
        (vec![too_large(4), good(5)], vec![(10, -1), (6, -1)]),
        // The client has given up the refused batch, so the gap is real.
        (vec![good(5)], vec![(45, -1)]),
    ] {
        assert_eq!(results(&produce(&mut wire, 9, batches).await), expected);
    }
}

#[tokio::test]
async fn a_request_far_above_the_limit_gets_an_answer_for_each_batch() {
    let node = TestBroker::start().await;
    let mut wire = node.connect();
    let huge = sequenced(1, 0, 69 << 20);
    for (offset, version) in [(0, 3), (1, 9)] {
        let answer = produce(&mut wire, version, vec![huge.clone(), sequenced(2 + offset, 0, 1)]).await;
        assert_eq!(results(&answer), [(10, -1), (0, offset)], "version {version}");
    }
    // The first batch leaves no room for the second one, which the topic allows.
    let batches = vec![sequenced(5, 0, 131 << 19), sequenced(6, 0, 900_000), sequenced(7, 0, 2 << 20)];
    assert_eq!(results(&produce(&mut wire, 9, batches).await), [(10, -1), (6, -1), (10, -1)]);
}

#[tokio::test]
async fn a_producer_over_its_quota_is_told_and_waits_until_the_quota_is_gone() {
    let node = TestBroker::start().await;
    let (mut wire, clock) = (node.connect(), &node.broker.host.clock);
    assert_eq!(produce(&mut wire, 9, vec![sequenced(1, 0, 100_000)]).await.throttle_time_ms, 0);
    set_quota(&node, Some(1000), None);
    let over = produce(&mut wire, 9, vec![sequenced(1, 1, 100_000)]).await;
    assert_eq!(results(&over), [(0, 1)]);
    assert!((80_000..100_000).contains(&over.throttle_time_ms), "{}", over.throttle_time_ms);
    let mut next = std::pin::pin!(produce(&mut wire, 9, vec![sequenced(1, 2, 1)]));
    assert!(clock.timeout(Duration::from_millis(200), &mut next).await.is_err());
    set_quota(&node, None, None);
    let next = clock.timeout(Duration::from_secs(20), next).await.expect("the pause ends early");
    assert_eq!((results(&next), next.throttle_time_ms), (vec![(0, 2)], 0));
}

#[tokio::test]
async fn a_consumer_over_its_quota_is_told_and_waits() {
    let node = TestBroker::start().await;
    let (mut wire, clock) = (node.connect(), &node.broker.host.clock);
    produce(&mut wire, 9, vec![sequenced(1, 0, 130_000), sequenced(1, 1, 130_000)]).await;
    set_quota(&node, None, Some(100_000));
    let (request, began) = (sample(ApiKey::Fetch, 12).expect("a request"), clock.now());
    for _ in 0..2 {
        let ResponseKind::Fetch(answer) = wire.ask(ApiKey::Fetch, 12, &request).await else {
            panic!("no fetch")
        };
        let bytes = answer.responses[0].partitions[0].records.as_ref().map_or(0, Bytes::len);
        assert!(
            bytes / 130_000 == 1 && answer.throttle_time_ms >= 300,
            "{bytes} {}",
            answer.throttle_time_ms
        );
    }
    assert!(clock.now() - began >= Duration::from_millis(300));
}
