//! A tiered log whose uploads do not come, or are not what the metadata says.

use std::time::Duration;

use plimsoll_proto::v1::{self, Acks, Reason};
use tokio::task::LocalSet;

use super::jobs::{OTHER, add_topic, goes_on};
use crate::runtime::testing::{CLUSTER, PARTITION, TestCluster, batch, config, job, produce, simulated};
use crate::runtime::{ListOffsetsJob, ProduceResult, VolumeTuning};

const CAPACITY: u64 = 1 << 30;
const VALUE_BYTES: usize = 512 << 10;
/// Records of the tiered log. They fill some segments.
const RECORDS: u64 = 4;

/// One node with a tiered topic and a plain one.
async fn cluster() -> TestCluster {
    let mut cluster = TestCluster::on(simulated(), 1, CAPACITY, config(1, 1), VolumeTuning::default()).await;
    add_topic(&mut cluster, OTHER);
    let tiered = v1::TopicConfig { remote_storage: true, local_retention_bytes: 1, ..config(1, 1) };
    cluster.image.topics.get_mut(&PARTITION.topic_id).unwrap().config = Some(tiered);
    cluster.publish();
    settle(&cluster).await;
    for _ in 0..RECORDS {
        let answer = produce(cluster.node(1), job(1, Acks::All, batch(&vec![0; VALUE_BYTES]))).await;
        assert!(matches!(answer, ProduceResult::Ack(_)), "{answer:?}");
    }
    cluster
}

async fn settle(cluster: &TestCluster) {
    cluster.host.clock.sleep(Duration::from_secs(2)).await;
    cluster.node(1).handle.control().heartbeat_answered(cluster.host.clock.now());
}

#[tokio::test(start_paused = true)]
async fn batches_that_wait_for_an_upload_delay_no_other_topic() {
    let test = async {
        let cluster = cluster().await;
        let (clock, node) = (&cluster.host.clock, cluster.node(1));
        node.disk.take_bytes(node.disk.available_bytes() - CAPACITY / 100 * 23);
        settle(&cluster).await;
        let (began, large, mut answers) = (clock.now(), batch(&vec![0; VALUE_BYTES]), Vec::new());
        for number in 0..80 {
            let (answer, delay) = node.handle.begin_produce(job(1, Acks::All, large.clone())).await;
            assert!(number == 0 || delay.is_some(), "the session holds further batches back");
            answers.push(answer);
            goes_on(&cluster, OTHER).await;
        }
        assert!(clock.now() - began < Duration::from_secs(1), "{:?}", clock.now() - began);
        assert!(answers[0].try_recv().is_err(), "it waits");
        let last = answers[79].try_recv();
        assert!(
            matches!(&last, Ok(ProduceResult::Error(it)) if it.reason() == Reason::Throttled),
            "{last:?}"
        );

        // A failed store ends the wait, and the batches keep their order.
        node.handle.remote().set_failure(Some("503".to_owned()));
        for (answer, offset) in answers.into_iter().take(60).zip(RECORDS..) {
            let answer = answer.await.unwrap();
            assert!(matches!(&answer, ProduceResult::Ack(ack) if ack.base_offset == offset), "{answer:?}");
        }
    };
    LocalSet::new().run_until(Box::pin(test)).await;
}

#[tokio::test(start_paused = true)]
async fn records_without_a_manifest_are_not_evicted() {
    let test = async {
        let mut cluster = cluster().await;
        let good = format!("{CLUSTER}/{}/0/1-1-0-{RECORDS}-0.manifest", PARTITION.topic_id);
        for (manifest, evicts) in [(String::new(), false), (good, true)] {
            let remote = v1::RemoteLog { end: RECORDS, version: 1, manifest, ..Default::default() };
            cluster.change(|info| info.remote = Some(Box::new(remote)));
            settle(&cluster).await;
            goes_on(&cluster, PARTITION).await;

            let handle = &cluster.node(1).handle;
            let job = ListOffsetsJob { partition: PARTITION, timestamp_ms: None, any_replica: false };
            let local_start = handle.list_offsets(job).await.unwrap().remote.unwrap().local_start;
            let stopped_job = handle.volume_facts().remove(0).remote.unwrap().stopped_job;
            assert_eq!((local_start > 0, stopped_job.is_empty()), (evicts, evicts), "{stopped_job}");
        }
    };
    LocalSet::new().run_until(Box::pin(test)).await;
}
