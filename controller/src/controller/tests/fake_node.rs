//! A fake storage node for controllers: it only reports its id and the position of its replica.

use plimsoll_host::ServerOptions;
use plimsoll_proto::v1::peer_server::{Peer, PeerServer};
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status, Streaming};

use super::*;

pub(super) struct FakeNode {
    pub(super) id: u32,
    /// Report about its replica; `None` while the node does not answer.
    pub(super) standing: watch::Receiver<Option<v1::StandingResponse>>,
    /// While this channel is open, the node sends its id and a handle for each question. It answers when the
    /// handle is dropped.
    pub(super) asked: mpsc::Sender<(u32, oneshot::Sender<()>)>,
    /// The version of its metadata. A ping waits for a later one while this channel is open.
    pub(super) version: watch::Receiver<u64>,
}

impl FakeNode {
    /// A node without a replica.
    pub(super) fn of(id: u32) -> Self {
        Self {
            id,
            standing: watch::channel(None).1,
            asked: mpsc::channel(1).0,
            version: watch::channel(u64::MAX).1,
        }
    }

    /// Serves on a free port. Returns the address, and a task that ends the node when it is dropped.
    pub(super) async fn serve(self, host: &Host) -> (String, Task) {
        let listener = host.network.bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = plimsoll_host::server(&ServerOptions::default())
            .add_service(PeerServer::new(self))
            .serve_with_incoming(listener.into_incoming());
        (address, host.tasks.spawn("fake node", async move { drop(server.await) }))
    }
}

#[tonic::async_trait]
impl Peer for FakeNode {
    type ReplicateStream = futures::stream::Empty<Result<v1::ReplicateResponse, Status>>;

    async fn replicate(
        &self,
        _: Request<Streaming<v1::ReplicateRequest>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        Err(Status::unimplemented("nobody follows here"))
    }

    async fn logs(&self, _: Request<v1::LogsRequest>) -> Result<Response<v1::LogsResponse>, Status> {
        Err(Status::unimplemented("it has no disks of a former cluster"))
    }

    async fn read_copy(
        &self,
        _: Request<v1::ReadCopyRequest>,
    ) -> Result<Response<v1::ReadCopyResponse>, Status> {
        Err(Status::unimplemented("not asked by controllers"))
    }

    async fn prepare_moves(
        &self,
        _: Request<v1::PrepareMovesRequest>,
    ) -> Result<Response<v1::PrepareMovesResponse>, Status> {
        Ok(Response::new(v1::PrepareMovesResponse::default()))
    }

    async fn ping(&self, request: Request<v1::PingRequest>) -> Result<Response<v1::PingResponse>, Status> {
        let wanted = request.get_ref().metadata_version;
        let is_reached = self.version.clone().wait_for(|version| *version >= wanted).await.is_ok();
        let metadata_version = if is_reached { wanted } else { 0 };
        Ok(Response::new(v1::PingResponse { spu_id: self.id, metadata_version, ..Default::default() }))
    }

    async fn standing(
        &self,
        _: Request<v1::StandingRequest>,
    ) -> Result<Response<v1::StandingResponse>, Status> {
        let (handle, dropped) = oneshot::channel();
        drop(self.asked.send((self.id, handle)).await);
        dropped.await.unwrap_err();
        self.standing.borrow().map(Response::new).ok_or_else(|| Status::unavailable("stopped"))
    }
}
