//! The order in which a worker takes metadata and requests.

use plimsoll_proto::ids::LeaderEpoch;
use plimsoll_proto::v1::Acks;
use tokio::task::LocalSet;

use crate::runtime::testing::{
    LIMIT, PARTITION, TestCluster, batch, config, job, produce, produce_when_led, simulated,
};
use crate::runtime::{FetchFrom, FetchJob, ProduceResult, VolumeTuning};

#[tokio::test(start_paused = true)]
async fn no_request_overtakes_the_metadata_that_the_node_has() {
    let test = async {
        let mut cluster =
            TestCluster::on(simulated(), 1, 64 << 20, config(1, 1), VolumeTuning::default()).await;
        produce_when_led(cluster.node(1), job(1, Acks::All, batch(b"first"))).await;
        // The worker takes one of its ready queues by chance.
        for epoch in 2..100 {
            cluster.lead(1);
            if epoch % 2 == 0 {
                let answer = produce(cluster.node(1), job(epoch, Acks::All, batch(b"x"))).await;
                assert!(matches!(answer, ProduceResult::Ack(_)), "{answer:?}");
            } else {
                let fetch = FetchJob {
                    partition: PARTITION,
                    from: FetchFrom::Earliest,
                    bytes_max: 1 << 20,
                    any_replica: false,
                    leader_epoch: Some(LeaderEpoch(epoch)),
                    read_committed: false,
                    wait_max: LIMIT,
                };
                cluster.node(1).handle.fetch(fetch).await.unwrap();
            }
        }
    };
    LocalSet::new().run_until(test).await;
}
