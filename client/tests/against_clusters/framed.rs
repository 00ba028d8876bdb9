//! Records travel on framed connections, over gRPC, or on both at once.

use std::collections::BTreeSet;
use std::path::PathBuf;

use plimsoll_client::{Client, Record};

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
