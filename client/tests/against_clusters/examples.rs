//! Runs the examples that users read, unchanged.

use futures::StreamExt;

use super::full_disks::{fill, give_back, use_space};
use super::{TOPIC, cluster};

#[path = "../../examples/consumer_group.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod consumer_group;
#[path = "../../examples/exactly_once.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod exactly_once;
#[path = "../../examples/first_steps.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod first_steps;
#[path = "../../examples/full_disk.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod full_disk;
#[path = "../../examples/producer.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod producer;
#[path = "../../examples/worker.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod worker;

#[tokio::test]
async fn the_producer_delivers_everything() {
    let Some((cluster, _client)) = cluster(1, 3).await else { return };
    // The first program must also work when it runs again.
    for records in [3, 6] {
        let read = first_steps::run(cluster.controller_addresses()).await;
        assert_eq!(read.expect("no error"), records);
    }
    let acknowledged = producer::run(cluster.controller_addresses(), TOPIC, 5000).await;
    assert_eq!(acknowledged.expect("no error"), 5000);
}

#[tokio::test]
async fn the_application_on_a_full_disk_leaves_samples_out_and_loses_no_order() {
    let Some((mut cluster, client)) = cluster(1, 1).await else { return };
    use_space(&client).await;
    let mut health = client.watch_health();
    let running = full_disk::run(cluster.controller_addresses(), TOPIC, 500);
    let filling = async {
        let level = async |health: &mut plimsoll_client::HealthWatch, full: usize| {
            while health.next().await.expect("it never ends").full_volumes().count() != full {}
        };
        level(&mut health, 0).await;
        fill(&mut cluster, 1);
        level(&mut health, 1).await;
        // The application must have time to notice the full disk too.
        plimsoll_host::Host::real().clock.sleep(std::time::Duration::from_secs(2)).await;
        give_back(&mut cluster, 1);
    };
    let (report, ()) = tokio::join!(running, filling);
    let report = report.expect("no error");
    assert_eq!(report.orders, 500, "{report:?}");
    assert!(report.alarms >= 1 && report.left_out > 0 && report.samples > 0, "{report:?}");
}

#[tokio::test]
async fn the_members_of_a_group_read_everything_once() {
    let Some((cluster, client)) = cluster(1, 4).await else { return };
    for partition in 0..4 {
        super::fill(&client, partition, 250).await;
    }
    let first = consumer_group::run(cluster.controller_addresses(), "billing", TOPIC, 400).await;
    assert_eq!(first.expect("no error"), 400);
    // The first run committed the records that it had processed.
    let rest = consumer_group::run(cluster.controller_addresses(), "billing", TOPIC, 600).await;
    assert_eq!(rest.expect("no error"), 600);
    let committed = client.group("billing").committed().await.expect("no error");
    assert_eq!(committed.values().map(|offset| offset.get()).sum::<u64>(), 1000);
}

#[tokio::test]
async fn two_runs_of_the_copy_write_each_record_once() {
    let Some((cluster, client)) = cluster(1, 1).await else { return };
    super::fill(&client, 0, 250).await;
    let config = plimsoll_client::TopicConfig { partitions: 1, replicas: 1, ..Default::default() };
    client.admin().create_topic("capitals", config).await.expect("a topic");
    for count in [130, 120] {
        let copied = exactly_once::run(cluster.controller_addresses(), "id", TOPIC, "capitals", count).await;
        copied.expect("no error");
    }
    let mut reader = client.consumer("capitals").read_committed().build().await.expect("a consumer");
    for number in 0..250 {
        assert_eq!(super::next(&mut reader).await, format!("V{number}"));
    }
}

#[tokio::test]
async fn two_runs_of_a_worker_work_the_queue_off() {
    let Some((cluster, client)) = cluster(1, 1).await else { return };
    super::fill(&client, 0, 250).await;
    for (count, start) in [(130, 130), (120, 250)] {
        worker::run(cluster.controller_addresses(), "mailers", TOPIC, count).await.expect("no error");
        let starts = client.group("mailers").committed().await.expect("no error");
        assert_eq!(Vec::from_iter(starts.values().map(|offset| offset.get())), [start]);
    }
}
