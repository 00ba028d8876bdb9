//! Features for any gRPC client: health checks, reflection, compression, and messages over the size limit.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_chaos::hammer::batch_of;
use plimsoll_client::{Client, Record, TopicConfig};
use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::v1::admin_client::AdminClient;
use plimsoll_proto::v1::spu_client::SpuClient;
use plimsoll_proto::v1::{self, produce_response};
use plimsoll_tests::{Layout, LocalCluster};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};
use tonic_reflection::pb::v1alpha;

const LIMIT: Duration = Duration::from_secs(20);
const LAYOUT: Layout = Layout { controllers: 1, spus: 1, disk_bytes: None };
/// Size of a message that is too large for a storage node.
const OVER_LIMIT_BYTES: usize = 73 << 20;

async fn started() -> (LocalCluster, Client) {
    let mut cluster = LocalCluster::start(LAYOUT).expect("a cluster starts");
    let client = cluster.online().await.expect("online");
    (cluster, client)
}

fn channel(address: &str) -> Channel {
    Host::real().network.channel(address, &ChannelOptions::default()).expect("an address")
}

/// Lists the services with the older version of the reflection protocol. Its messages are the same, but its
/// name differs, and some tools know only this version.
async fn services_by_v1alpha(address: &str) -> Vec<String> {
    let request = v1alpha::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(
            v1alpha::server_reflection_request::MessageRequest::ListServices(String::new()),
        ),
    };
    let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel(address));
    let answers = client.server_reflection_info(tokio_stream::iter([request])).await.expect("a stream");
    let answer = answers.into_inner().message().await.expect("no error").expect("an answer");
    match answer.message_response {
        Some(v1alpha::server_reflection_response::MessageResponse::ListServicesResponse(listed)) => {
            listed.service.into_iter().map(|service| service.name).collect()
        }
        other => panic!("{address}: {other:?}"),
    }
}

async fn ask(channel: Channel, request: MessageRequest) -> MessageResponse {
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(request) };
    let mut answers = ServerReflectionClient::new(channel)
        .server_reflection_info(tokio_stream::iter([request]))
        .await
        .expect("a stream")
        .into_inner();
    let ServerReflectionResponse { message_response, .. } =
        answers.message().await.expect("no error").expect("an answer");
    message_response.expect("a response")
}

#[tokio::test]
async fn reflection_names_every_service_and_describes_it() {
    let (cluster, _client) = started().await;
    let spu = (cluster.spu_address(1), "plimsoll.v1.Spu", "plimsoll.v1.ProduceRequest");
    let controller =
        (cluster.controller_addresses()[0].as_str(), "plimsoll.v1.Admin", "plimsoll.v1.CreateTopicRequest");
    for (address, service, message) in [spu, controller] {
        let listed = ask(channel(address), MessageRequest::ListServices(String::new())).await;
        let MessageResponse::ListServicesResponse(listed) = listed else { panic!("{address}: {listed:?}") };
        let names: Vec<_> = listed.service.iter().map(|service| service.name.as_str()).collect();
        for name in [service, "grpc.health.v1.Health"] {
            assert!(names.contains(&name), "{name} is not among {names:?}");
        }
        // Each version of the reflection service lists only itself, so these entries differ.
        let others = |names: Vec<&str>| -> Vec<String> {
            names
                .into_iter()
                .filter(|name| !name.starts_with("grpc.reflection."))
                .map(str::to_owned)
                .collect()
        };
        let by_v1alpha = services_by_v1alpha(address).await;
        assert_eq!(others(by_v1alpha.iter().map(AsRef::as_ref).collect()), others(names));
        for symbol in [service, message] {
            let found = ask(channel(address), MessageRequest::FileContainingSymbol(symbol.to_owned())).await;
            let MessageResponse::FileDescriptorResponse(files) = found else { panic!("{symbol}: {found:?}") };
            assert!(!files.file_descriptor_proto.is_empty(), "{symbol}");
        }
    }
}

#[tokio::test]
async fn health_has_a_service_for_producing_and_one_for_fetching() {
    let (cluster, _client) = started().await;
    let mut spu = HealthClient::new(channel(cluster.spu_address(1)));
    for service in ["", "plimsoll.produce", "plimsoll.fetch", "plimsoll.v1.Spu", "plimsoll.v1.Group"] {
        let answer = spu.check(HealthCheckRequest { service: service.to_owned() }).await.expect("known");
        assert_eq!(answer.into_inner().status(), ServingStatus::Serving, "{service}");
    }
    let unknown = spu.check(HealthCheckRequest { service: "plimsoll.nonsense".to_owned() }).await;
    assert_eq!(unknown.expect_err("unknown").code(), Code::NotFound);
    let controller = HealthClient::new(channel(&cluster.controller_addresses()[0]));
    for (mut server, service, status) in [
        (spu.clone(), "plimsoll.v1.Spu", ServingStatus::Serving),
        // An unknown service is no error here, because it may be added later.
        (spu, "plimsoll.nonsense", ServingStatus::ServiceUnknown),
        (controller, "plimsoll.v1.Admin", ServingStatus::Serving),
    ] {
        let watched =
            server.watch(HealthCheckRequest { service: service.to_owned() }).await.expect("no error");
        let first = watched.into_inner().message().await.expect("no error").expect("the status now");
        assert_eq!(first.status(), status, "{service}");
    }
}

/// Clients in other languages can compress each message as a whole.
#[tokio::test]
async fn requests_compressed_by_grpc_are_read() {
    let (cluster, _client) = started().await;
    let admin = AdminClient::new(channel(&cluster.controller_addresses()[0]));
    let mut admin = admin.send_compressed(CompressionEncoding::Gzip);
    let config = TopicConfig { partitions: 1, replicas: 1, min_in_sync: 1, ..TopicConfig::default() };
    let request =
        v1::CreateTopicRequest { name: "t".repeat(200), config: Some(config), ..Default::default() };
    let created = admin.create_topic(request).await.expect("created").into_inner();
    let mut spu = SpuClient::new(channel(cluster.spu_address(1))).send_compressed(CompressionEncoding::Gzip);
    let request =
        v1::ListOffsetsRequest { topic_id: created.topic_id, any_replica: true, ..Default::default() };
    match spu.list_offsets(request).await {
        Ok(_) => {}
        // The node may not know the topic yet.
        Err(status) => assert!(v1::ErrorDetail::from_status(&status).is_some(), "{status:?}"),
    }

    // Some kilobytes that grow beyond the limit are refused before they have taken the memory.
    let long =
        v1::CreateTopicRequest { name: "t".repeat(OVER_LIMIT_BYTES), config: None, ..Default::default() };
    let refused = admin.create_topic(long).await.expect_err("it grows too much");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{}", refused.message());
    let long = v1::ListOffsetsRequest { topic_id: vec![0; OVER_LIMIT_BYTES].into(), ..Default::default() };
    let refused = spu.list_offsets(long).await.expect_err("it grows too much");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{}", refused.message());
}

#[tokio::test]
async fn a_small_request_with_too_many_entries_is_refused() {
    let (cluster, _client) = started().await;
    let groups = v1::group_client::GroupClient::new(channel(cluster.spu_address(1)));
    let mut groups = groups.send_compressed(CompressionEncoding::Gzip);
    for (entries, is_too_many) in [(1 << 20, false), ((1 << 20) + 1, true)] {
        let offsets = vec![v1::CommittedOffset::default(); entries];
        let request = v1::CommitOffsetsRequest { offsets, ..Default::default() };
        let refused = groups.commit_offsets(request).await.expect_err("it names no group");
        assert_eq!(refused.message().contains("more than 1,048,576 entries"), is_too_many, "{refused:?}");
    }
}

#[tokio::test]
async fn a_message_over_the_limit_ends_its_own_stream_only() {
    let (mut cluster, client) = started().await;
    let config = TopicConfig { partitions: 1, replicas: 1, min_in_sync: 1, ..TopicConfig::default() };
    client.admin().create_topic("t", config).await.expect("created");
    // After this delivery, the node knows that it is the leader. The SDK retries until then.
    let producer = client.producer("t").build().await.expect("a producer");
    let delivery = producer.send(Record::new("first")).await.expect("room");
    delivery.await.expect("delivered");
    let topic = client.admin().describe_topic("t").await.expect("described");
    let request = |batch: Bytes| v1::ProduceRequest {
        request_id: 1,
        topic_id: topic.topic_id.clone(),
        partition: 0,
        leader_epoch: topic.partitions[0].leader_epoch,
        acks: v1::Acks::All.into(),
        timeout_ms: 5000,
        batch,
        ..Default::default()
    };
    let good = || request(batch_of(b"value", 1).expect("a batch"));

    // Both streams share one connection.
    let mut spu = SpuClient::new(channel(cluster.spu_address(1)));
    let (requests, outgoing) = mpsc::channel(1);
    requests.send(good()).await.expect("room");
    let mut answers = spu.produce(ReceiverStream::new(outgoing)).await.expect("a stream").into_inner();
    let acked = |answer: Option<v1::ProduceResponse>| match answer.and_then(|answer| answer.result) {
        Some(produce_response::Result::Ack(ack)) => ack.base_offset,
        other => panic!("not acknowledged: {other:?}"),
    };
    assert_eq!(acked(answers.message().await.expect("answered")), 1);

    let too_long = request(vec![0; OVER_LIMIT_BYTES].into());
    let refused = match spu.clone().produce(tokio_stream::iter([too_long])).await {
        Ok(answers) => answers.into_inner().message().await.expect_err("over the limit"),
        Err(status) => status,
    };
    assert_eq!(refused.code(), Code::OutOfRange, "{refused:?}");

    requests.send(good()).await.expect("the other stream is open");
    let answer = Host::real().clock.timeout(LIMIT, answers.message()).await.expect("in time");
    assert_eq!(acked(answer.expect("the other stream goes on")), 2, "nothing of the long one was appended");
    cluster.check_alive().expect("alive");
}
