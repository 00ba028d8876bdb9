//! A consumer against a node with prepared answers.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_host::Host;
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, stamp};
use plimsoll_proto::ids::{LeaderEpoch, Offset, SpuId};
use plimsoll_proto::v1::fetch_response::Result as Answer;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use super::{Consumer, ConsumerEvent, Gap, OnTrimmed, StartAt};
use crate::error::ConsumeError;
use crate::mock::MockCluster;
use crate::{Acks, Record};

const LIMIT: Duration = Duration::from_secs(60);

/// Records with the values `v{base}`, `v{base + 1}` and so on.
fn batches(base: u64, count: u64) -> Answer {
    let mut builder = BatchBuilder::new(Compression::None);
    for offset in base..base + count {
        let value = format!("v{offset}");
        let record = NewRecord { value: Some(value.as_bytes()), ..Default::default() };
        builder.push(&record).expect("a small record fits");
    }
    let mut bytes = builder.build().expect("a batch with records can be built").to_vec();
    stamp(&mut bytes, Offset::new(base).expect("small"), LeaderEpoch(1)).expect("a whole header");
    Answer::Batches(v1::FetchBatches {
        batches: Bytes::from(bytes),
        high_watermark: base + count,
        log_start: 0,
        next_offset: base + count,
        ..v1::FetchBatches::default()
    })
}

/// The refusal of a newly elected leader: its log contains the offset, but it does not know yet which records
/// are committed.
fn not_available(log_end: u64) -> ErrorDetail {
    let mut detail = ErrorDetail::not_written(Reason::OffsetNotAvailable, "not confirmed yet")
        .retry_after(Duration::from_millis(200));
    (detail.requested_offset, detail.log_end) = (3, log_end);
    detail
}

async fn values(consumer: &mut Consumer, count: u64) -> Vec<String> {
    let mut values = Vec::new();
    for _ in 0..count {
        let next = Host::real().clock.timeout(LIMIT, consumer.next()).await.expect("in time");
        let record = next.expect("more to come").expect("no error");
        values.push(String::from_utf8(record.value.expect("a value").to_vec()).expect("text"));
    }
    values
}

#[tokio::test]
async fn a_leader_that_does_not_know_yet_what_is_committed_is_asked_again() {
    let cluster = MockCluster::start(&["t"]).await;
    // The leader changes after the first batch.
    let refused = || Answer::Error(not_available(9));
    cluster.fetches([
        Answer::Error(not_available(9)),
        batches(0, 3),
        refused(),
        refused(),
        refused(),
        batches(3, 2),
    ]);
    let builder = cluster.client.consumer("t").start(StartAt::Offset(Offset::ZERO));
    // With this setting, missing records would end the consumer at once.
    let mut consumer = builder.on_trimmed(OnTrimmed::Fail).build().await.expect("built");
    assert_eq!(values(&mut consumer, 3).await, ["v0", "v1", "v2"]);
    // The stream of the former leader is still open. The seek replaces it, as if it had ended.
    consumer.seek(0, StartAt::Offset(Offset::new(3).expect("small"))).expect("it is read");
    assert_eq!(values(&mut consumer, 2).await, ["v3", "v4"]);
    assert_eq!(consumer.trimmed_records(), 0);
}

/// The topic needs more streams than one connection may have.
#[tokio::test]
async fn every_partition_of_a_large_topic_is_read_and_written() {
    const PARTITIONS: u32 = 1100;
    let cluster = MockCluster::start(&["t"]).await;
    cluster.grow(PARTITIONS);
    let client = &cluster.client;
    let limit = Host::real().clock;
    let grown = |image: &crate::MetadataImage| {
        image.topic_by_name("t").is_some_and(|topic| topic.partitions.len() == 1100)
    };
    assert!(client.wait_metadata(LIMIT, grown).await);
    cluster.fetches([batches(0, 1)]);
    let mut consumer = client.consumer("t").build().await.expect("built");
    let mut read = std::collections::BTreeSet::new();
    for _ in 0..PARTITIONS {
        let next = limit.timeout(LIMIT, consumer.next()).await;
        let next = next.unwrap_or_else(|_| panic!("only {} partitions are read", read.len()));
        read.insert(next.expect("more to come").expect("no error").partition);
    }
    assert_eq!(read.len(), 1100);
    // The consumer's streams are still open.
    let producer = client.producer("t").idempotent(false).acks(Acks::Leader).build().await.expect("built");
    let mut deliveries = Vec::new();
    for partition in 0..PARTITIONS {
        deliveries.push(producer.send(Record::new("v").partition(partition)).await.expect("accepted"));
    }
    let all = futures::future::try_join_all(deliveries);
    let delivered = limit.timeout(LIMIT, all).await.expect("every partition is written");
    assert_eq!(delivered.expect("acknowledged").len(), 1100);
}

#[tokio::test]
async fn ends_that_are_not_confirmed_yet_are_asked_for_again() {
    let cluster = MockCluster::start(&["t"]).await;
    let ends = || v1::ListOffsetsResponse { high_watermark: 5, log_end: 5, ..Default::default() };
    let refused = || Err(not_available(5));
    for start in [StartAt::Last(2), StartAt::Earliest] {
        let first = if start == StartAt::Earliest { batches(0, 5) } else { batches(3, 2) };
        cluster.fetches([first]);
        // The first answers are for the end offset, the others for the start offset.
        cluster.ends([refused(), refused(), Ok(ends()), refused(), Ok(ends())]);
        let builder = cluster.client.consumer("t").start(start).until_end();
        let mut consumer = builder.build().await.expect("built");
        let expected = if start == StartAt::Earliest { 5 } else { 2 };
        assert_eq!(values(&mut consumer, expected).await.last().map(String::as_str), Some("v4"));
        assert!(consumer.next().await.is_none());
    }
}

#[tokio::test]
async fn trimmed_records_are_told_whatever_the_policy() {
    let mut trimmed = ErrorDetail::not_written(Reason::OffsetTrimmed, "trimmed");
    (trimmed.log_start, trimmed.log_end) = (5, 9);
    let offset = |offset| Offset::new(offset).expect("small");
    for (policy, next) in
        [(OnTrimmed::Earliest, Some(5)), (OnTrimmed::Latest, Some(9)), (OnTrimmed::Fail, None)]
    {
        let cluster = MockCluster::start(&["t"]).await;
        cluster.fetches([Answer::Error(trimmed.clone()), batches(next.unwrap_or(5), 2)]);
        let builder = cluster.client.consumer("t").start(StartAt::Offset(Offset::ZERO));
        let mut consumer = builder.on_trimmed(policy).build().await.expect("built");
        let mut events = consumer.events();
        match next {
            Some(next) => {
                assert_eq!(values(&mut consumer, 1).await, [format!("v{next}")], "{policy:?}");
                assert_eq!(consumer.trimmed_records(), next);
                let told = std::iter::from_fn(|| events.try_recv().ok());
                let lost = ConsumerEvent::Trimmed { partition: 0, from: Offset::ZERO, to: offset(next) };
                assert!(told.into_iter().any(|event| event == lost), "{policy:?}");
            }
            None => {
                let ended = Host::real().clock.timeout(LIMIT, consumer.next()).await.expect("in time");
                let error = ended.expect("an error").expect_err("records are missing");
                let told = matches!(error, ConsumeError::Trimmed { partition: 0, requested, log_start }
                    if (requested, log_start) == (Offset::ZERO, offset(5)));
                assert!(told, "{error}");
                assert!(consumer.next().await.is_none());
            }
        }
    }
}

/// The leader's refusal when no copy has the offsets `from` to `to` any more.
fn lost(from: u64, to: u64, log_end: u64) -> Answer {
    let mut detail = ErrorDetail::not_written(Reason::OffsetTrimmed, "they are lost on all replicas");
    (detail.requested_offset, detail.log_start, detail.log_end, detail.lost) = (from, to, log_end, true);
    Answer::Error(detail)
}

#[tokio::test]
async fn lost_records_are_told_from_trimmed_ones_when_reading_gets_there() {
    let offset = |offset| Offset::new(offset).expect("small");
    for (start, policy, from, to) in [
        (StartAt::Offset(Offset::ZERO), OnTrimmed::Earliest, 0, 5),
        (StartAt::Offset(Offset::ZERO), OnTrimmed::Latest, 0, 9),
        // The log begins with lost records.
        (StartAt::Earliest, OnTrimmed::Earliest, 2, 5),
    ] {
        let cluster = MockCluster::start(&["t"]).await;
        cluster.fetches([lost(from, 5, 9), batches(to, 2)]);
        let builder = cluster.client.consumer("t").start(start).on_trimmed(policy);
        let mut consumer = builder.build().await.expect("built");
        let (mut events, mut gaps) = (consumer.events(), consumer.gaps());
        // Programs that only know trimmed records still get this event.
        let trimmed = ConsumerEvent::Trimmed { partition: 0, from: offset(from), to: offset(to) };
        let told = async { while events.recv().await.expect("the consumer is there") != trimmed {} };
        Host::real().clock.timeout(LIMIT, told).await.expect("in time");
        assert_eq!(consumer.trimmed_records(), to - from);
        // The consumer read ahead, but has not delivered the records before the gap.
        assert_eq!((consumer.lost_records(), gaps.try_recv().ok()), (0, None));

        assert_eq!(values(&mut consumer, 1).await, [format!("v{to}")], "{policy:?}");
        assert_eq!(consumer.lost_records(), 5 - from);
        let (from, to) = (offset(from), offset(to));
        let gap = Gap { topic: "t".into(), partition: 0, from, to, lost_records: consumer.lost_records() };
        assert_eq!((gaps.try_recv().ok(), gaps.try_recv().ok()), (Some(gap), None));
    }
}

#[tokio::test]
async fn a_consumer_that_must_not_miss_anything_ends_where_records_are_lost() {
    let cluster = MockCluster::start(&["t"]).await;
    cluster.fetches([lost(0, 5, 9)]);
    let mut consumer = cluster.client.consumer("t").on_trimmed(OnTrimmed::Fail).build().await.expect("built");
    let ended = Host::real().clock.timeout(LIMIT, consumer.next()).await.expect("in time");
    let error = ended.expect("an error").expect_err("records are missing");
    assert!(error.is_lost() && error.to_string().contains("lost on all replicas"), "{error}");
    assert_eq!(error.refusal().map(|refusal| refusal.detail().log_start), Some(5));
    assert!(!error.is_retryable());
}

/// Missing records at the end count as read, so the consumer does not wait for them.
#[tokio::test]
async fn a_consumer_comes_to_its_end_past_what_is_lost_or_trimmed() {
    for is_lost in [true, false] {
        let cluster = MockCluster::start(&["t"]).await;
        let ends = v1::ListOffsetsResponse { high_watermark: 9, log_end: 12, ..Default::default() };
        cluster.ends([Ok(ends)]);
        let Answer::Error(mut detail) = lost(0, 12, 12) else { panic!("an error") };
        detail.lost = is_lost;
        cluster.fetches([Answer::Error(detail)]);
        let builder = cluster.client.consumer("t").start(StartAt::Offset(Offset::ZERO)).until_end();
        let mut consumer = builder.build().await.expect("built");
        let ended = Host::real().clock.timeout(LIMIT, consumer.next()).await.expect("in time");
        assert!(ended.is_none());
        assert_eq!(consumer.position(0).map(Offset::get), Some(12));
        // Records after the end offset do not count: the consumer was not going to read them.
        assert_eq!(consumer.lost_records(), if is_lost { 9 } else { 0 });
    }
}

#[tokio::test]
async fn a_node_that_names_a_newer_leader_is_followed_there() {
    let mut cluster = MockCluster::start(&["t"]).await;
    let address = cluster.another_node([batches(0, 3)]).await;
    let hint = v1::LeaderHint { spu_id: 2, address, leader_epoch: 5 };
    let elsewhere = ErrorDetail::not_written(Reason::NotLeader, "it leads no more").led_by(Some(hint));
    cluster.fetches([Answer::Error(elsewhere)]);
    let mut consumer = cluster.client.consumer("t").build().await.expect("built");
    assert_eq!(values(&mut consumer, 3).await, ["v0", "v1", "v2"]);
    // The metadata does not contain this node.
    let image = cluster.client.metadata();
    assert!(image.topic_by_name("t").is_some_and(|topic| topic.partitions[0].leader == 1));
}

#[tokio::test]
async fn a_copy_that_is_not_there_is_told() {
    let cluster = MockCluster::start(&["t"]).await;
    let mut consumer = cluster.client.consumer("t").replica(SpuId(9)).build().await.expect("built");
    let next = Host::real().clock.timeout(LIMIT, consumer.next()).await.expect("in time");
    let error = next.expect("an error").expect_err("there is nothing to read");
    assert_eq!(error.reason(), Some(Reason::UnknownPartition));
    assert!(error.to_string().contains("spu 9 has no copy of the partition; copies are on spu 1"), "{error}");
}

/// All configured controllers are gone, and a leader moves.
#[tokio::test]
async fn controllers_that_were_replaced_are_followed() {
    let mut cluster = MockCluster::start(&["t"]).await;
    for partitions in [2, 3] {
        cluster.replace_controller().await;
        cluster.grow(partitions);
        let grown = |image: &crate::MetadataImage| {
            image.topic_by_name("t").is_some_and(|topic| topic.partitions.len() == partitions as usize)
        };
        assert!(cluster.client.wait_metadata(LIMIT, grown).await, "after {partitions}");
    }
}
