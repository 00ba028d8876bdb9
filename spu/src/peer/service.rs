//! The service that other storage nodes call.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_host::net::framed::{Messages, grpc};
use plimsoll_host::{ChannelOptions, Host, Probe, Task, TaskGroup};
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::peer_client::PeerClient;
use plimsoll_proto::v1::{self, peer_server::Peer};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::fetchers::keep_fetchers;
use super::repairer::repair_volume;
use crate::migration;
use crate::runtime::{FollowerSession, NodeHandle, Side, Transfer};

/// Timeout for probing another node.
const PROBE_MAX: Duration = Duration::from_secs(1);
/// Longest time for which a ping waits for metadata. The controller that asks waits no longer.
const METADATA_WAIT_MAX: Duration = Duration::from_secs(2);
/// Largest answer to a damaged copy, in bytes, even if it asks for more.
const COPY_BYTES_MAX: usize = 16 << 20;
/// Number of fetches that are read ahead on one stream, and of answers that wait to be sent.
const READ_AHEAD: usize = 1;

/// Serves `plimsoll.v1.Peer`. While it lives, it also runs the fetchers and repairers with which this node
/// copies from others.
pub struct PeerService {
    host: Host,
    node: NodeHandle,
    _fetchers: Task,
    _repairers: Vec<Task>,
}

impl PeerService {
    /// Creates the service, and starts the fetchers and repairers of `node`.
    pub fn new(host: Host, node: NodeHandle) -> Self {
        let fetchers = host.tasks.spawn("fetchers", keep_fetchers(host.clone(), node.clone()));
        let repair = |volume| host.tasks.spawn("repairer", repair_volume(host.clone(), node.clone(), volume));
        let repairers = node.repair().volumes().into_iter().map(repair).collect();
        Self { host, node, _fetchers: fetchers, _repairers: repairers }
    }

    /// Serves the stream of a follower, whichever kind of connection carries it.
    pub(crate) fn open_replicate(
        &self,
        task_group: TaskGroup,
        requests: Messages<v1::ReplicateRequest>,
    ) -> Responses {
        let (responses, outbound) = mpsc::channel(READ_AHEAD);
        let serve =
            serve_follower(self.host.clone(), self.node.clone(), task_group.clone(), requests, responses);
        self.host.tasks.spawn("peer stream", task_group.run(serve)).detach();
        Box::pin(ReceiverStream::new(outbound))
    }
}

type Responses = Messages<v1::ReplicateResponse>;

#[tonic::async_trait]
impl Peer for PeerService {
    type ReplicateStream = Responses;

    async fn replicate(
        &self,
        request: Request<Streaming<v1::ReplicateRequest>>,
    ) -> Result<Response<Responses>, Status> {
        let origin = request.extensions().get().cloned();
        let answers = self.open_replicate(TaskGroup::default(), Box::pin(request.into_inner()));
        Ok(grpc::respond(
            stream::empty().boxed(),
            origin,
            &self.host.tasks,
            self.node.memory().replication.clone(),
            answers,
        ))
    }

    async fn standing(
        &self,
        request: Request<v1::StandingRequest>,
    ) -> Result<Response<v1::StandingResponse>, Status> {
        let request = request.into_inner();
        self.node.check_cluster(&request.cluster_id)?;
        let topic_id = TopicId::from_slice(&request.topic_id)
            .map_err(|error| v1::ErrorDetail::not_written(v1::Reason::InvalidArgument, error.to_string()))?;
        let partition = PartitionId { topic_id, index: request.partition };
        Ok(Response::new(self.node.replication().replica_state(&partition).await?))
    }

    async fn logs(&self, request: Request<v1::LogsRequest>) -> Result<Response<v1::LogsResponse>, Status> {
        let request = request.into_inner();
        self.node.check_cluster(&request.cluster_id)?;
        let volumes = self.node.control().reports_by_volume();
        let is_wanted =
            |log: &&v1::ReplicaReport| request.topic_id.is_empty() || log.topic_id == request.topic_id;
        let logs = volumes.iter().flat_map(|logs| logs.iter()).filter(is_wanted).cloned().collect();
        Ok(Response::new(v1::LogsResponse { logs }))
    }

    async fn read_copy(
        &self,
        request: Request<v1::ReadCopyRequest>,
    ) -> Result<Response<v1::ReadCopyResponse>, Status> {
        let request = request.into_inner();
        self.node.check_cluster(&request.cluster_id)?;
        let invalid = |why: String| v1::ErrorDetail::not_written(v1::Reason::InvalidArgument, why);
        let topic_id = TopicId::from_slice(&request.topic_id).map_err(|error| invalid(error.to_string()))?;
        let from = Offset::new(request.from).map_err(|error| invalid(error.to_string()))?;
        let partition = PartitionId { topic_id, index: request.partition };
        let bytes_max = saturate::<usize>(request.bytes_max).min(COPY_BYTES_MAX);
        Ok(Response::new(self.node.repair().read_copy(partition, from, bytes_max).await?))
    }

    async fn prepare_moves(
        &self,
        request: Request<v1::PrepareMovesRequest>,
    ) -> Result<Response<v1::PrepareMovesResponse>, Status> {
        let request = request.into_inner();
        self.node.check_cluster(&request.cluster_id)?;
        let behind = self.node.replication().prepare_moves(request.moves, request.urgent).await;
        Ok(Response::new(v1::PrepareMovesResponse { behind }))
    }

    async fn ping(&self, request: Request<v1::PingRequest>) -> Result<Response<v1::PingResponse>, Status> {
        let request = request.into_inner();
        // A node of another cluster can't tell whether a node of this cluster is reachable.
        self.node.check_cluster(&request.cluster_id)?;
        let (spu, incarnation) = self.node.identity();
        let mut response = v1::PingResponse {
            spu_id: spu.0,
            incarnation: incarnation.0,
            feature_level_min: FeatureLevel::OLDEST.to_wire(),
            ..v1::PingResponse::default()
        };
        let known = self.node.control().await_version(request.metadata_version);
        if self.host.clock.timeout(METADATA_WAIT_MAX, known).await.is_ok() {
            response.metadata_version = request.metadata_version;
        }
        if !request.probe_address.is_empty() {
            let probed = self.host.network.probe(&request.probe_address, PROBE_MAX).await;
            response.probe_refused = probed == Probe::Refused;
            // An open port does not prove that a node answers there, so ping it.
            response.probe_reached =
                probed == Probe::Reached && self.pings(&request.probe_address, request.cluster_id).await;
        }
        Ok(Response::new(response))
    }
}

impl PeerService {
    async fn pings(&self, address: &str, cluster_id: bytes::Bytes) -> bool {
        let Ok(channel) = self.host.network.channel(address, &ChannelOptions::default()) else {
            return false;
        };
        let mut client = PeerClient::new(channel);
        let asked = client.ping(v1::PingRequest { cluster_id, ..Default::default() });
        matches!(self.host.clock.timeout(PROBE_MAX, asked).await, Ok(Ok(_)))
    }
}

/// Answers a follower's fetches in order. If a fetch arrives while another one waits for data, that wait ends
/// at once: the follower has new positions.
async fn serve_follower(
    host: Host,
    node: NodeHandle,
    task_group: TaskGroup,
    mut inbound: Messages<v1::ReplicateRequest>,
    responses: mpsc::Sender<Result<v1::ReplicateResponse, Status>>,
) {
    let (count, arrived) = watch::channel(0u64);
    let (queue, mut queued) = mpsc::channel(READ_AHEAD);
    let reader = host.tasks.spawn(
        "peer requests",
        task_group.clone().run(async move {
            while let Ok(Some(request)) = inbound.try_next().await {
                count.send_modify(|count| *count += 1);
                if queue.send(request).await.is_err() {
                    return;
                }
            }
        }),
    );
    let mut stopping = node.stopping();
    let (mut taken, mut session) = (0, FollowerSession::default());
    let throttle = node.replication_throttle(Side::Leader);
    while let Some(mut request) = queued.recv().await {
        let follower = SpuId(request.spu_id);
        throttle.pause(&Transfer::now(&node, follower), &mut request.positions);
        taken += 1;
        let mut arrived = arrived.clone();
        let next_arrived = async move {
            if arrived.wait_for(|count| *count > taken).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let response = tokio::select! {
            response = node.replication().replicate_until(&mut session, request, next_arrived) => response,
            () = responses.closed() => break,
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        migration::replicated(&task_group, &node, &response).await;
        throttle.count(&Transfer::now(&node, follower), &response.partitions);
        if responses.send(Ok(response)).await.is_err() {
            break;
        }
    }
    drop(reader);
}
