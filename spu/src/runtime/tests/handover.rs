//! A controller announces that node 2 will replace the leader.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use plimsoll_proto::v1::{self, Acks, Outcome, Reason};
use tokio::task::LocalSet;

use crate::runtime::testing::{PARTITION, TestCluster, batch, config, job, produce_when_led, simulated};
use crate::runtime::{ProduceResult, VolumeTuning};

/// Node 1 has acknowledged a record that node 2 lacks, and hands it over.
async fn handed_over() -> TestCluster {
    let cluster = TestCluster::on(simulated(), 2, 64 << 20, config(2, 1), VolumeTuning::default()).await;
    let first = produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"a"))).await;
    assert!(matches!(first, ProduceResult::Ack(_)), "{first:?}");
    let planned = v1::PlannedMove {
        topic_id: PARTITION.topic_id.to_bytes(),
        partition: 0,
        leader_epoch: 1,
        successor: 2,
    };
    let (leader, clock) = (cluster.node(1).handle.clone(), cluster.host.clock.clone());
    let mut prepared = pin!(leader.replication().prepare_moves(vec![planned], true));
    assert!(
        clock.timeout(Duration::from_millis(500), &mut prepared).await.is_err(),
        "node 2 has not fetched"
    );
    let behind = loop {
        cluster.replicate_round().await;
        if let Ok(behind) = clock.timeout(Duration::from_millis(10), &mut prepared).await {
            break behind;
        }
    };
    assert_eq!((behind, log_end(&cluster, 2).await), (Vec::new(), 1));
    cluster
}

async fn log_end(cluster: &TestCluster, id: usize) -> u64 {
    cluster.node(id).handle.replication().replica_state(&PARTITION).await.expect("the volume answers").log_end
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_for_the_move_and_is_then_sent_to_the_new_leader() {
    let test = async {
        let mut cluster = handed_over().await;
        let answer = cluster.node(1).handle.produce(job(1, Acks::Leader, batch(b"b"))).await;
        cluster.host.clock.sleep(Duration::from_millis(100)).await;
        cluster.lead(2);
        let Ok(ProduceResult::Error(refused)) = answer.await else { panic!("the former leader took it") };
        assert_eq!((refused.reason(), refused.outcome()), (Reason::NotLeader, Outcome::NotWritten));
        assert_eq!(refused.leader.map(|leader| leader.spu_id), Some(2));
        assert_eq!(log_end(&cluster, 1).await, 1);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn if_the_move_is_late_a_batch_is_appended_but_waits_for_the_followers() {
    let test = async {
        let cluster = handed_over().await;
        let mut answer = cluster.node(1).handle.produce(job(1, Acks::Leader, batch(b"b"))).await;
        cluster.host.clock.sleep(Duration::from_secs(2)).await;
        assert_eq!(log_end(&cluster, 1).await, 2);
        assert!((&mut answer).now_or_never().is_none(), "node 2 lacks it, and may still be elected");
        let mut result = None;
        cluster
            .replicate_until(|| {
                result = answer.try_recv().ok();
                result.is_some()
            })
            .await;
        assert!(matches!(result, Some(ProduceResult::Ack(ack)) if ack.copies == 2));
    };
    LocalSet::new().run_until(test).await;
}
