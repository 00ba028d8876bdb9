//! Records travel on framed connections, over gRPC, or on both at once.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use plimsoll_client::{Client, Record};
use plimsoll_host::Host;
use tokio::sync::oneshot;

use super::{TOPIC, cluster, next};

/// More than the framed connections of a client.
const PARTITIONS: u32 = 12;

/// Number of connections from this process to a port of the loopback interface (proc(5)).
fn connections_to(address: &str) -> usize {
    let port: u16 = address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    let files = std::fs::read_dir("/proc/self/fd").expect("Linux");
    let own: BTreeSet<PathBuf> = files.filter_map(|file| file.ok()?.path().read_link().ok()).collect();
    // One reading may leave out rows while other processes connect.
    let table = [(); 3].map(|()| std::fs::read_to_string("/proc/net/tcp").expect("Linux")).concat();
    let rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
    let to_port = rows.filter(|row| row[2].ends_with(&format!(":{port:04X}")));
    let sockets: BTreeSet<PathBuf> = to_port.map(|row| format!("socket:[{}]", row[9]).into()).collect();
    sockets.intersection(&own).count()
}

#[tokio::test]
async fn a_producer_needs_one_connection_and_a_consumer_uses_grpc_beyond_the_framed_ones() {
    for (framed, connections) in [(true, 8 + 1), (false, 1)] {
        let Some((mut cluster, _)) = cluster(1, PARTITIONS).await else { return };
        let address = cluster.spu(1).address().to_owned();
        let before = connections_to(&address);
        let settings = Client::builder().controllers(cluster.controller_addresses()).framed(framed);
        let client = settings.build().await.expect("a client");
        let producer = client.producer(TOPIC).build().await.expect("a producer");
        let mut sent = BTreeSet::new();
        for number in 0..10 * PARTITIONS {
            let value = format!("{number} ").repeat(usize::try_from(number * 100).expect("small"));
            let record = Record::new(value.clone()).partition(number % PARTITIONS);
            drop(producer.send(record).await.expect("accepted"));
            sent.insert(value);
        }
        producer.flush().await;
        assert_eq!(connections_to(&address) - before, 1, "{framed}");

        let mut consumer = client.consumer(TOPIC).build().await.expect("a consumer");
        while !sent.is_empty() {
            assert!(sent.remove(&next(&mut consumer).await), "each record comes once");
        }
        assert_eq!(connections_to(&address) - before, connections, "{framed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_main_thread_sends_a_single_record_without_help_from_the_runtime() {
    let Some((cluster, _)) = cluster(1, 1).await else { return };
    let (Host { tasks, .. }, controllers) = (Host::real(), cluster.controller_addresses());
    let producer = cluster.client().producer(TOPIC).build().await.expect("a producer");
    producer.send(Record::new("first")).await.expect("accepted").await.expect("acknowledged");

    let (arrived, (tell, is_blocked)) = (Arc::new(OnceLock::new()), oneshot::channel());
    let until = Arc::clone(&arrived);
    let _blocking = tasks.spawn("blocks the only worker", async move {
        tell.send(()).expect("the test waits");
        until.wait();
    });
    is_blocked.await.expect("it runs");
    let delivery = producer.send(Record::new("second")).await.expect("accepted");
    let (tell, told) = oneshot::channel();
    let reading = async move {
        let client = Client::builder().controllers(controllers).build().await.expect("a client");
        let mut consumer = client.consumer(TOPIC).build().await.expect("a consumer");
        drop(tell.send([next(&mut consumer).await, next(&mut consumer).await]));
    };
    tasks.spawn_thread("consumer", move || Box::pin(reading));
    let read = told.await;
    arrived.get_or_init(|| ());
    assert_eq!(read.expect("the record has left"), ["first", "second"]);
    delivery.await.expect("acknowledged");
}
