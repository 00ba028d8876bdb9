//! Two nodes over real connections. Fetchers copy records, and with acks=all an acknowledged one is in both
//! logs.

use std::time::Duration;

use plimsoll_host::{ChannelOptions, ServerOptions, Task};
use plimsoll_proto::v1::peer_client::PeerClient;
use plimsoll_proto::v1::peer_server::PeerServer;
use plimsoll_proto::v1::{self, Acks, Reason};

use super::PeerService;
use crate::runtime::testing::{
    CLUSTER, LIMIT, TestCluster, batch, config, job, produce, produce_when_led, read, values,
};
use crate::runtime::{FetchFrom, ProduceResult};

/// Serves each node at its own port, and tells all nodes the addresses.
pub(crate) async fn serve(cluster: &mut TestCluster) -> (Vec<Task>, Vec<String>) {
    let (mut servers, mut addresses) = (Vec::new(), Vec::new());
    for at in 0..cluster.nodes.len() {
        let listener = cluster.host.network.bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let service = PeerService::new(cluster.host.clone(), cluster.nodes[at].handle.clone());
        let server = plimsoll_host::server(&ServerOptions::default())
            .layer(plimsoll_host::net::framed::grpc::layer())
            .add_service(PeerServer::new(service))
            .serve_with_incoming(listener.into_incoming());
        servers.push(cluster.host.tasks.spawn("test server", async move { drop(server.await) }));
        let id = plimsoll_proto::ids::SpuId(u32::try_from(at + 1).expect("few nodes"));
        cluster.image.spus.get_mut(&id).expect("registered").address = address.clone();
        addresses.push(address);
    }
    cluster.publish();
    (servers, addresses)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetchers_replicate_and_follow_a_new_leader() {
    let mut cluster = TestCluster::new(2, 64 << 20, config(2, 2)).await;
    let (_servers, _) = serve(&mut cluster).await;
    let clock = cluster.host.clock.clone();
    let produced = async {
        let first = produce_when_led(cluster.node(1), job(1, Acks::All, batch(b"a"))).await;
        let second = produce(cluster.node(1), job(1, Acks::All, batch(b"b"))).await;
        (first, second)
    };
    let (first, second) = clock.timeout(LIMIT, produced).await.expect("the follower fetches");
    for (answer, base) in [(first, 0), (second, 1)] {
        let ProduceResult::Ack(ack) = answer else { panic!("refused: {answer:?}") };
        assert_eq!((ack.base_offset, ack.copies), (base, 2));
    }

    cluster.lead(2);
    let moved = async {
        loop {
            match produce_when_led(cluster.node(2), job(2, Acks::All, batch(b"c"))).await {
                ProduceResult::Ack(ack) => return ack,
                ProduceResult::Error(detail) => assert_eq!(detail.reason(), Reason::NotLeader),
            }
        }
    };
    let moved = clock.timeout(LIMIT, moved).await.expect("the old leader follows");
    assert_eq!((moved.base_offset, moved.copies), (2, 2));
    let all = async {
        loop {
            let held = read(cluster.node(1), FetchFrom::Earliest, true).await.expect("reads of any replica");
            if values(&held) == ["a", "b", "c"] {
                return;
            }
        }
    };
    clock.timeout(LIMIT, all).await.expect("the high watermark reaches the follower");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_are_refused_and_pings_ask_on() {
    let mut cluster = TestCluster::new(2, 64 << 20, config(2, 1)).await;
    let (servers, addresses) = serve(&mut cluster).await;
    let channel =
        cluster.host.network.channel(&addresses[0], &ChannelOptions::default()).expect("a good address");
    let mut client = PeerClient::new(channel);
    let ping = |cluster_id: bytes::Bytes, probe_address: &str| v1::PingRequest {
        cluster_id,
        probe_address: probe_address.to_owned(),
        ..Default::default()
    };
    let refused = client.ping(ping(vec![1; 16].into(), "")).await.expect_err("another cluster");
    let detail = v1::ErrorDetail::from_status(&refused).expect("typed");
    assert_eq!(detail.reason(), Reason::WrongCluster);

    let answer = client.ping(ping(CLUSTER.to_bytes(), &addresses[1])).await.expect("it answers").into_inner();
    assert_eq!((answer.spu_id, answer.incarnation), (1, 10));
    assert!(answer.probe_reached && !answer.probe_refused);
    let nobody = cluster.host.network.bind("127.0.0.1:0").await.expect("a free port");
    let closed = nobody.local_addr().expect("bound").to_string();
    drop(nobody);
    let answer = client.ping(ping(CLUSTER.to_bytes(), &closed)).await.expect("it answers").into_inner();
    assert!(answer.probe_refused && !answer.probe_reached);
    drop(servers);

    let stale = v1::ReplicateRequest {
        cluster_id: CLUSTER.to_bytes(),
        spu_id: 2,
        incarnation: 3,
        ..v1::ReplicateRequest::default()
    };
    let response = cluster.node(1).handle.replication().replicate(stale).await;
    let detail = response.error.expect("refused");
    assert_eq!((detail.reason(), detail.current_incarnation), (Reason::StaleIncarnation, 20));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_ping_confirms_a_version_only_when_the_node_has_it() {
    use plimsoll_proto::v1::peer_server::Peer as _;

    let cluster = TestCluster::paused(1, 64 << 20, config(1, 1)).await;
    let node = cluster.node(1).handle.clone();
    let service = PeerService::new(cluster.host.clone(), node.clone());
    let ping = async |metadata_version| {
        let request =
            v1::PingRequest { cluster_id: CLUSTER.to_bytes(), metadata_version, ..Default::default() };
        service.ping(tonic::Request::new(request)).await.expect("it answers").into_inner().metadata_version
    };
    node.control().hear_version(5000);
    assert_eq!(ping(5000).await, 5000);
    assert_eq!(ping(5001).await, 0, "the wait has a bound");
    let arrives = async {
        cluster.host.clock.sleep(Duration::from_secs(1)).await;
        node.control().hear_version(5002);
    };
    assert_eq!(futures::future::join(ping(5001), arrives).await.0, 5001);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_node_waits_longer_for_records_only_if_a_topic_allows_large_batches() {
    for (batch_mib, expected_s) in [(1, 3), (16, 3), (17, 6), (64, 12)] {
        let large = v1::TopicConfig { batch_bytes_max: batch_mib << 20, segment_bytes: 0, ..config(1, 1) };
        let cluster = TestCluster::paused(1, 64 << 20, large).await;
        let began = cluster.host.clock.now();
        let silence = std::future::pending::<()>();
        assert!(
            super::await_records(&cluster.nodes[0].handle, Duration::from_secs(3), silence).await.is_err()
        );
        assert_eq!((cluster.host.clock.now() - began).as_secs(), expected_s, "{batch_mib} MiB");
    }
}
