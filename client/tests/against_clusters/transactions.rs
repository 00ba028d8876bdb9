//! Transactions, and readers of committed records.

use std::time::Duration;

use plimsoll_client::{
    Client, GroupConsumer, Offset, PartitionId, Reason, Record, StartAt, TransactionErrorKind,
    TransactionalProducer,
};
use plimsoll_host::Host;

use super::{LIMIT, TOPIC, cluster, fill, next, text};

async fn writing(client: &Client, id: &str, value: &str) -> TransactionalProducer {
    let mut producer = client.transactional_producer(id).build().await.expect("a producer");
    write(&mut producer, value).await;
    producer
}

async fn write(producer: &mut TransactionalProducer, value: &str) {
    producer.send(TOPIC, Record::new(value.to_owned()).partition(0)).await.expect("accepted");
    producer.flush().await.expect("written");
}

/// Reads to the end that the topic has now.
async fn all(settings: plimsoll_client::ConsumerBuilder) -> Vec<String> {
    let mut consumer = settings.until_end().build().await.expect("a consumer");
    let (mut gaps, mut values) = (consumer.gaps(), Vec::new());
    while let Some(record) = consumer.next().await {
        values.push(text(&record.expect("no error")));
    }
    assert!(gaps.try_recv().is_err() && consumer.trimmed_records() == 0, "a marker is no gap");
    values
}

#[tokio::test]
async fn a_reader_of_committed_records_waits_for_open_transactions_and_skips_aborted_ones() {
    let Some((_cluster, client)) = cluster(1, 1).await else { return };
    let committed = || client.consumer(TOPIC).read_committed();
    let mut first = writing(&client, "first", "aborted").await;
    let mut second = writing(&client, "second", "one").await;
    second.commit().await.expect("committed");
    assert_eq!(all(committed()).await, [""; 0]);
    assert_eq!(all(client.consumer(TOPIC)).await, ["aborted", "one"]);

    first.abort().await.expect("aborted");
    write(&mut first, "two").await;
    first.commit().await.expect("committed");
    let mut reader = committed().build().await.expect("a consumer");
    assert_eq!([next(&mut reader).await, next(&mut reader).await], ["one", "two"]);
    // Three records and three markers.
    let passing = async {
        while reader.position(0) != Offset::new(6).ok() {
            let more = Host::real().clock.timeout(Duration::from_millis(20), reader.next()).await;
            assert!(more.is_err(), "{more:?}");
        }
    };
    Host::real().clock.timeout(LIMIT, passing).await.expect("the position passes the last marker");
    assert_eq!(all(committed().start(StartAt::Last(1))).await, ["two"]);
}

#[tokio::test]
async fn a_new_producer_fences_the_old_one_and_a_failed_record_spoils_its_transaction() {
    let Some((_cluster, client)) = cluster(1, 1).await else { return };
    let mut old = writing(&client, "id", "fenced").await;
    let mut new = writing(&client, "id", "spoiled").await;
    let error = old.commit().await.expect_err("it is fenced");
    assert_eq!((error.kind(), error.reason()), (TransactionErrorKind::Fatal, Some(Reason::ProducerFenced)));

    let error = new.send(TOPIC, Record::new("nowhere").partition(7)).await.expect_err("no such partition");
    assert_eq!(error.kind(), TransactionErrorKind::Abort);
    assert_eq!(new.commit().await.expect_err("a record is missing").kind(), TransactionErrorKind::Abort);
    new.abort().await.expect("aborted");
    write(&mut new, "whole").await;
    new.commit().await.expect("committed");
    let mut reader = client.consumer(TOPIC).read_committed().build().await.expect("a consumer");
    assert_eq!(next(&mut reader).await, "whole");
}

async fn next_of(member: &mut GroupConsumer) -> String {
    let next = Host::real().clock.timeout(LIMIT, member.next()).await.expect("in time");
    text(&next.expect("more to come").expect("no error").record)
}

#[tokio::test]
async fn offsets_count_with_their_transaction_and_an_abort_reads_the_records_again() {
    let Some((_cluster, client)) = cluster(1, 1).await else { return };
    fill(&client, 0, 3).await;
    let settings = client.group("g").topics([TOPIC]).read_committed();
    let mut member = settings.clone().auto_commit(None).build().await.expect("a member");
    let mut producer = client.transactional_producer("id").build().await.expect("a producer");
    assert_eq!(next_of(&mut member).await, "v0");
    producer.commit_with(&mut member).await.expect("committed");
    assert_eq!([next_of(&mut member).await, next_of(&mut member).await], ["v1", "v2"]);
    producer.abort_with(&mut member).await.expect("aborted");
    assert_eq!(next_of(&mut member).await, "v1");
    member.close().await.expect("left");

    let mut automatic = settings.build().await.expect("a member");
    assert_eq!(next_of(&mut automatic).await, "v1");
    let partition = PartitionId { topic_id: client.topic_id(TOPIC).expect("known"), index: 0 };
    assert_eq!(automatic.lag().await.expect("no error")[&partition], 1);
    let error = producer.commit_with(&mut automatic).await.expect_err("it commits by itself");
    assert_eq!(error.kind(), TransactionErrorKind::Fatal);
}
