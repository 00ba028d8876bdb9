//! A small cluster for tests: a controller that serves metadata, and storage nodes that give prepared
//! answers.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use plimsoll_host::{Host, ServerOptions, Task};
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::settings::named_groups;
use plimsoll_proto::v1::fetch_response::Result as Answer;
use plimsoll_proto::v1::metadata_server::{Metadata, MetadataServer};
use plimsoll_proto::v1::spu_server::{Spu, SpuServer};
use plimsoll_proto::v1::{self, ErrorDetail};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::{Request, Response, Status, Streaming};

use crate::client::Client;

type Boxed<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The servers run until this is dropped.
pub(crate) struct MockCluster {
    pub(crate) client: Client,
    updates: watch::Sender<v1::MetadataUpdate>,
    script: Arc<Script>,
    /// Set to true to stop the current controller.
    stopping: watch::Sender<bool>,
    servers: Vec<Task>,
}

/// The prepared answers of the servers, in order. The last answer is repeated.
#[derive(Default)]
struct Script {
    fetches: Mutex<VecDeque<Answer>>,
    ends: Mutex<VecDeque<Result<v1::ListOffsetsResponse, ErrorDetail>>>,
    admin_refusals: Mutex<VecDeque<ErrorDetail>>,
}

fn next<T: Clone>(answers: &Mutex<VecDeque<T>>) -> Option<T> {
    let mut answers = answers.lock().ignore_poison();
    if answers.len() > 1 { answers.pop_front() } else { answers.front().cloned() }
}

impl MockCluster {
    /// Starts a cluster with these topics, each with one partition. It supports neither administrative calls
    /// nor groups.
    pub(crate) async fn start(topics: &[&str]) -> Self {
        let host = Host::real();
        let script = Arc::<Script>::default();
        let (node_address, node) = serve_node(&host, &script).await;
        let spu = v1::SpuInfo {
            spu_id: 1,
            incarnation: 1,
            state: v1::SpuState::Online.into(),
            address: node_address,
            ..Default::default()
        };
        let topics = (1..).zip(topics).map(|(id, name)| topic(id, name, 1)).collect();
        let updates = watch::Sender::new(v1::MetadataUpdate {
            cluster_id: vec![7; 16].into(),
            version: 1,
            full: true,
            spus: vec![spu],
            topics,
            ..Default::default()
        });
        let stopping = watch::Sender::new(false);
        let (address, controller) = serve_controller(&host, &updates, &stopping, &script).await;
        let client = Client::builder().controllers([address]).call_timeout(Duration::from_secs(20));
        let client = client.build().await.expect("it answers");
        Self { client, updates, script, stopping, servers: vec![node, controller] }
    }

    /// Starts another controller, announces it in the metadata, and stops the current one.
    pub(crate) async fn replace_controller(&mut self) {
        let stopping = watch::Sender::new(false);
        let (address, controller) =
            serve_controller(&Host::real(), &self.updates, &stopping, &self.script).await;
        self.servers.push(controller);
        self.updates.send_modify(|update| {
            update.version += 1;
            update.controllers = vec![v1::ControllerInfo { controller_id: 2, address: address.clone() }];
        });
        let told = |image: &crate::MetadataImage| image.controllers.values().any(|known| *known == address);
        assert!(self.client.wait_metadata(Duration::from_secs(20), told).await);
        std::mem::replace(&mut self.stopping, stopping).send_replace(true);
    }

    /// Starts another storage node, which is not in the metadata. Returns its address.
    pub(crate) async fn another_node(&mut self, fetches: impl IntoIterator<Item = Answer>) -> String {
        let script =
            Arc::new(Script { fetches: Mutex::new(fetches.into_iter().collect()), ..Script::default() });
        let (address, node) = serve_node(&Host::real(), &script).await;
        self.servers.push(node);
        address
    }

    /// Prepares the answers of fetch streams: each stream gets one message, and ends after an error.
    pub(crate) fn fetches(&self, answers: impl IntoIterator<Item = Answer>) {
        *self.script.fetches.lock().ignore_poison() = answers.into_iter().collect();
    }

    /// Prepares the answers to requests for the ends of a partition.
    pub(crate) fn ends(
        &self,
        answers: impl IntoIterator<Item = Result<v1::ListOffsetsResponse, ErrorDetail>>,
    ) {
        *self.script.ends.lock().ignore_poison() = answers.into_iter().collect();
    }

    /// Refuses every administrative call with this error.
    pub(crate) fn refuse_admin_calls(&self, refusal: ErrorDetail) {
        *self.script.admin_refusals.lock().ignore_poison() = [refusal].into();
    }

    /// Makes every topic wait for this group.
    pub(crate) fn name_group(&self, group: &str) {
        self.updates.send_modify(|update| {
            update.version += 1;
            for topic in &mut update.topics {
                named_groups::note(&mut topic.kafka_settings, group);
            }
        });
    }

    /// Removes the leaders of all partitions.
    pub(crate) fn lead_nothing(&self) {
        self.updates.send_modify(|update| {
            update.version += 1;
            for partition in update.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.leader = 0;
            }
        });
    }

    /// Raises the number of partitions of the first topic.
    pub(crate) fn grow(&self, partitions: u32) {
        self.updates.send_modify(|update| {
            update.version += 1;
            if let Some(first) = update.topics.first_mut() {
                *first = topic(1, &first.name, partitions);
            }
        });
    }
}

async fn serve_node(host: &Host, script: &Arc<Script>) -> (String, Task) {
    let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let node = plimsoll_host::server(&ServerOptions::default())
        .add_service(SpuServer::new(MockNode(Arc::clone(script))))
        .serve_with_incoming(listener.into_incoming());
    (address, host.tasks.spawn("mock node", async move { drop(node.await) }))
}

async fn serve_controller(
    host: &Host,
    updates: &watch::Sender<v1::MetadataUpdate>,
    stopping: &watch::Sender<bool>,
    script: &Arc<Script>,
) -> (String, Task) {
    let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let controller = plimsoll_host::server(&ServerOptions::default())
        .add_service(MetadataServer::new(MockController(updates.clone(), stopping.subscribe())))
        .add_service(MockAdmin(Arc::clone(script)))
        .serve_with_incoming(listener.into_incoming());
    (address, host.tasks.spawn("mock controller", async move { drop(controller.await) }))
}

fn topic(id: u8, name: &str, partitions: u32) -> v1::TopicInfo {
    let partition = |index| v1::PartitionInfo {
        index,
        replicas: vec![v1::ReplicaAssignment { spu_id: 1, volume_id: vec![1; 16].into() }],
        in_sync: vec![1],
        leader: 1,
        leader_epoch: 1,
        partition_epoch: 1,
        leader_incarnation: 1,
        ..Default::default()
    };
    v1::TopicInfo {
        topic_id: TopicId([id; 16]).to_bytes(),
        name: name.to_owned(),
        config: Some(v1::TopicConfig { partitions, replicas: 1, min_in_sync: 1, ..Default::default() }),
        partitions: (0..partitions).map(partition).collect(),
        ..Default::default()
    }
}

struct MockController(watch::Sender<v1::MetadataUpdate>, watch::Receiver<bool>);

#[tonic::async_trait]
impl Metadata for MockController {
    type WatchStream = Boxed<v1::MetadataUpdate>;

    async fn watch(
        &self,
        _request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let updates = tokio_stream::wrappers::WatchStream::new(self.0.subscribe());
        let mut stopping = self.1.clone();
        if *stopping.borrow() {
            return Err(Status::unavailable("stopped"));
        }
        let stopped = async move { drop(stopping.wait_for(|stopping| *stopping).await) };
        Ok(Response::new(Box::pin(updates.map(Ok).take_until(Box::pin(stopped)))))
    }
}

/// Refuses every administrative call.
#[derive(Clone)]
struct MockAdmin(Arc<Script>);

impl NamedService for MockAdmin {
    const NAME: &'static str = v1::admin_server::SERVICE_NAME;
}

impl Service<http::Request<Body>> for MockAdmin {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _request: http::Request<Body>) -> Self::Future {
        let refusal = next(&self.0.admin_refusals).map(Status::from);
        ready(Ok(refusal.unwrap_or_else(|| Status::unimplemented("no answer is prepared")).into_http()))
    }
}

struct MockNode(Arc<Script>);

#[tonic::async_trait]
impl Spu for MockNode {
    type ProduceStream = Boxed<v1::ProduceResponse>;
    type FetchStream = Boxed<v1::FetchResponse>;

    /// Acknowledges every batch.
    async fn produce(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let acknowledge = |request: Result<v1::ProduceRequest, Status>| {
            let ack = v1::ProduceAck { meaning: v1::AckMeaning::Leader.into(), ..Default::default() };
            Ok(v1::ProduceResponse {
                request_id: request?.request_id,
                spu_id: 1,
                leader_epoch: 1,
                result: Some(v1::produce_response::Result::Ack(ack)),
                ..Default::default()
            })
        };
        Ok(Response::new(Box::pin(request.into_inner().map(acknowledge))))
    }

    async fn fetch(
        &self,
        _request: Request<Streaming<v1::FetchRequest>>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let result = next(&self.0.fetches);
        let ends = matches!(result, Some(Answer::Error(_)));
        let response = v1::FetchResponse { result, spu_id: 1, incarnation: 1, leader_epoch: 1 };
        let first = futures::stream::iter([Ok(response)]);
        Ok(Response::new(if ends {
            Box::pin(first)
        } else {
            Box::pin(first.chain(futures::stream::pending()))
        }))
    }

    async fn delete_records(
        &self,
        _request: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        Err(Status::unimplemented("no test asks this"))
    }

    async fn list_read_offsets(
        &self,
        _request: Request<v1::ListReadOffsetsRequest>,
    ) -> Result<Response<v1::ListReadOffsetsResponse>, Status> {
        Err(Status::unimplemented("no test asks this"))
    }

    async fn list_offsets(
        &self,
        _request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        let answer = next(&self.0.ends).unwrap_or_else(|| Ok(v1::ListOffsetsResponse::default()));
        Ok(Response::new(answer?))
    }
}
