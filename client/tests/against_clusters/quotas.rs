use std::time::Duration;

use plimsoll_client::{Client, Quota, Record, StartAt};
use plimsoll_host::Host;

use super::{TOPIC, cluster, next};

#[tokio::test]
async fn a_quota_slows_its_client_down_and_fails_no_record() {
    const RECORD_BYTES: u64 = 50_000;
    let Some((cluster, free)) = cluster(1, 1).await else { return };
    let (clock, limit) = (Host::real().clock, Some(10 * RECORD_BYTES));
    let client_id = Some("slow".to_owned());
    let quota = Quota { user: None, client_id, produce_bytes_per_s: limit, fetch_bytes_per_s: limit };
    free.admin().change_quotas(vec![quota.clone()], true).await.expect("it would work");
    assert_eq!(free.admin().quotas().await.expect("a list"), []);
    free.admin().change_quotas(vec![quota.clone()], false).await.expect("changed");
    assert_eq!(free.admin().quotas().await.expect("a list"), [quota]);

    let slow = Client::builder()
        .controllers(cluster.controller_addresses())
        .client_id("slow")
        .build()
        .await
        .expect("a client");
    let producer =
        slow.producer(TOPIC).batch_bytes(1).deadline(Duration::from_secs(2)).build().await.expect("built");
    let began = clock.now();
    for _ in 0..45 {
        let record = Record::new("x".repeat(RECORD_BYTES.try_into().expect("small")));
        drop(producer.send(record).await.expect("accepted"));
    }
    producer.close().await;
    assert_eq!(producer.stats().acked_records, 45);
    // The first second is free, and the last five batches need not be paid for.
    assert!(clock.now() - began > Duration::from_millis(2500), "{:?}", clock.now() - began);

    let mut consumer = slow.consumer(TOPIC).start(StartAt::Earliest).build().await.expect("a consumer");
    let began = clock.now();
    for _ in 0..35 {
        next(&mut consumer).await;
    }
    assert!(clock.now() - began > Duration::from_millis(1400), "{:?}", clock.now() - began);
}
