//! The gRPC service for producers and consumers.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_host::memory::MemoryParts;
use plimsoll_host::net::framed::{Messages, grpc};
use plimsoll_host::{Host, Permit, TaskGroup};
use plimsoll_proto::topic::MESSAGE_BYTES_MAX;
use plimsoll_proto::v1::{self, Operation};
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

use super::mirror::MirrorService;
use super::{fetch, produce, request, trim};
use crate::runtime::{AllowedTopics, NodeHandle};

/// Limits of produce and fetch streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionSettings {
    /// Most bytes of produce requests in flight on one stream, if the node has the memory. Default 32 MiB.
    pub stream_bytes_max: usize,
    /// Largest size of the batches in one message of a fetch stream, in bytes. Default 1 MiB.
    pub fetch_bytes_max: usize,
    /// Pause after which a fetch stream without new records sends an empty message. Default 1 s.
    pub fetch_heartbeat: Duration,
}

impl Default for SessionSettings {
    fn default() -> Self {
        Self { stream_bytes_max: 32 << 20, fetch_bytes_max: 1 << 20, fetch_heartbeat: Duration::from_secs(1) }
    }
}

/// Serves `plimsoll.v1.Spu`.
#[derive(Clone)]
pub struct SpuService {
    host: Host,
    node: NodeHandle,
    settings: SessionSettings,
    stopping: watch::Receiver<bool>,
}

impl SpuService {
    /// A service on `node`. When `stopping` becomes true, every stream sends its remaining answers and ends.
    pub fn new(
        host: Host,
        node: NodeHandle,
        settings: SessionSettings,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        Self { host, node, settings, stopping }
    }

    pub(crate) fn for_mirrors(&self) -> MirrorService {
        MirrorService { node: self.node.clone() }
    }

    pub(crate) fn memory(&self) -> &MemoryParts {
        self.node.memory()
    }

    /// Serves a produce stream, whichever kind of connection carries it.
    pub(crate) fn open_produce(
        &self,
        task_group: TaskGroup,
        permit: Permit,
        requests: Messages<v1::ProduceRequest>,
    ) -> produce::Answers {
        // The requests that were taken still get their answers.
        let requests = permit.while_logged_in(requests);
        produce::open(
            &self.host,
            task_group,
            self.node.clone(),
            AllowedTopics::new(self.node.clone(), permit, Operation::Produce),
            self.settings.stream_bytes_max.min(self.memory().connection_bytes_max),
            self.stopping.clone(),
            requests,
        )
    }

    /// Serves a fetch stream, whichever kind of connection carries it.
    pub(crate) fn open_fetch(
        &self,
        task_group: TaskGroup,
        permit: Permit,
        requests: Messages<v1::FetchRequest>,
    ) -> Messages<v1::FetchResponse> {
        permit.while_logged_in(Box::pin(fetch::open(
            self.host.clone(),
            task_group,
            self.node.clone(),
            AllowedTopics::new(self.node.clone(), permit.clone(), Operation::Consume),
            self.settings.fetch_bytes_max,
            self.settings.fetch_heartbeat,
            self.stopping.clone(),
            requests,
        )))
    }
}

#[tonic::async_trait]
impl v1::spu_server::Spu for SpuService {
    type ProduceStream = produce::Answers;

    async fn produce(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let permit = Permit::of(&request)?;
        let requests =
            grpc::requests(request.extensions(), self.memory().requests.clone(), MESSAGE_BYTES_MAX);
        Ok(Response::new(self.open_produce(TaskGroup::default(), permit, requests)))
    }

    type FetchStream = Messages<v1::FetchResponse>;

    async fn fetch(
        &self,
        request: Request<Streaming<v1::FetchRequest>>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let permit = Permit::of(&request)?;
        let origin = request.extensions().get().cloned();
        let answers = self.open_fetch(TaskGroup::default(), permit, Box::pin(request.into_inner()));
        Ok(grpc::respond(
            stream::empty().boxed(),
            origin,
            &self.host.tasks,
            self.memory().answers.clone(),
            answers,
        ))
    }

    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        let job = request::list_offsets(request.get_ref())?;
        let permit = Permit::of(&request)?;
        self.node.check_topic(&permit, Operation::Describe, job.partition.topic_id)?;
        if request.get_ref().read_committed {
            return Ok(Response::new(self.node.transactions().stable_offsets(job).await?.0));
        }
        Ok(Response::new(self.node.list_offsets(job).await?))
    }

    async fn delete_records(
        &self,
        request: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        let permit = Permit::of(&request)?;
        Ok(Response::new(trim::delete_records(&self.node, &permit, request.into_inner()).await?))
    }

    async fn list_read_offsets(
        &self,
        request: Request<v1::ListReadOffsetsRequest>,
    ) -> Result<Response<v1::ListReadOffsetsResponse>, Status> {
        let permit = Permit::of(&request)?;
        Ok(Response::new(trim::list_read_offsets(&self.node, &permit, request.into_inner()).await?))
    }
}
