//! A planned move loses no record that was acknowledged with `acks = leader`, even if the successor hangs.

use futures::StreamExt as _;
use plimsoll_client::{Acks, Client, Record, SpuDuty, SpuId, StartAt};
use plimsoll_proto::v1::PartitionInfo;

use super::full_disks::{fill, use_space};
use super::{LIMIT, TOPIC, cluster, text};

const RECORDS: usize = 10;

#[derive(Clone, Copy, PartialEq)]
enum Cause {
    FullDisk,
    Stop,
    Drain,
    Reassignment,
}

async fn until(client: &Client, mut holds: impl FnMut(&PartitionInfo) -> bool + Send) {
    let seen = client.wait_metadata(LIMIT, |image| {
        image.topic_by_name(TOPIC).is_some_and(|topic| holds(&topic.partitions[0]))
    });
    assert!(seen.await, "{:?}", client.admin().describe_topic(TOPIC).await);
}

async fn loses_nothing(cause: Cause, nodes: u32) {
    let Some((mut cluster, client)) = cluster(nodes, 1).await else { return };
    if cause == Cause::FullDisk {
        use_space(&client).await;
    }
    let mut replicas = Vec::new();
    until(&client, |now| {
        replicas = now.replicas.iter().map(|replica| replica.spu_id).collect();
        now.in_sync.len() == replicas.len() && now.leader == replicas[0]
    })
    .await;
    let (leader, successor) = (replicas[0], replicas[1]);
    let producer = client.producer(TOPIC).acks(Acks::Leader).build().await.expect("a producer");
    cluster.spu(successor).pause();
    let values: Vec<String> = (0..RECORDS).map(|number| format!("v{number}")).collect();
    for value in &values {
        producer.send(Record::new(value.clone())).await.expect("accepted").await.expect("acknowledged");
    }

    let admin = client.admin();
    let decided = || until(&client, |now| now.leader != leader || !now.in_sync.contains(&successor));
    match cause {
        Cause::FullDisk => fill(&mut cluster, leader),
        // The node goes on stopping, and waits for its follower.
        Cause::Stop => tokio::select! {
            _ = cluster.spu(leader).stop(LIMIT) => {}
            () = decided() => {}
        },
        Cause::Drain => {
            admin.set_spu_duty(SpuId(leader), SpuDuty::Draining, false).await.expect("a drain");
        }
        Cause::Reassignment => {
            let to = replicas[1..].iter().copied().map(SpuId).collect();
            admin.reassign(TOPIC, 0, to, false).await.expect("a move");
        }
    }
    decided().await;
    cluster.spu(successor).resume();
    until(&client, |now| ![0, leader].contains(&now.leader)).await;

    let last = StartAt::Last(u64::try_from(RECORDS).expect("few"));
    let consumer = client.consumer(TOPIC).start(last).until_end().build().await.expect("a consumer");
    let stored: Vec<String> = consumer.map(|record| text(&record.expect("no error"))).collect().await;
    assert!(
        stored == values,
        "{} records, the last of {:?} bytes",
        stored.len(),
        stored.last().map(String::len)
    );
}

#[tokio::test]
async fn a_full_disk_hands_over_to_the_follower_that_has_every_record() {
    loses_nothing(Cause::FullDisk, 3).await;
}

#[tokio::test]
async fn a_full_disk_keeps_the_lead_until_its_only_follower_has_every_record() {
    loses_nothing(Cause::FullDisk, 2).await;
}

#[tokio::test]
async fn a_stopping_node_waits_until_its_only_follower_has_every_record() {
    loses_nothing(Cause::Stop, 2).await;
}

#[tokio::test]
async fn a_drained_node_hands_over_to_the_follower_that_has_every_record() {
    loses_nothing(Cause::Drain, 3).await;
}

#[tokio::test]
async fn a_reassignment_ends_when_the_new_leader_has_every_record() {
    loses_nothing(Cause::Reassignment, 3).await;
}
