//! Opens the streams that carry records: on a framed connection if possible, otherwise over gRPC.

use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use plimsoll_host::net::framed::{Messages, Opened};
use plimsoll_host::{Host, Shortcut};
use plimsoll_proto::methods;
use plimsoll_proto::v1::spu_client::SpuClient;
use plimsoll_proto::v1::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use crate::connections::MESSAGE_BYTES_MAX;
use crate::login::{Channel, Login};

/// A client for one long-lived stream to a storage node. Keep it as long as the stream is open.
#[derive(Debug)]
pub(crate) struct SpuStream {
    pub(crate) spu: SpuClient<Channel>,
    pub(crate) address: String,
    pub(crate) login: Login,
    /// The right to one of the framed connections to this node.
    pub(crate) framed: Option<OwnedSemaphorePermit>,
    /// Counts the stream on its channel.
    pub(crate) _open: Arc<()>,
}

impl SpuStream {
    /// Takes no request before it is connected. On a framed connection, the shortcut leads to the task that takes them.
    pub(crate) async fn produce(
        &mut self,
        host: &Host,
        requests: impl Stream<Item = ProduceRequest> + Send + 'static,
    ) -> Result<(Messages<ProduceResponse>, Shortcut), Status> {
        Ok(match self.open_framed(host, methods::PRODUCE).await? {
            Some(call) => {
                let (answers, shortcut) = call.start(&host.tasks, requests, MESSAGE_BYTES_MAX);
                (answers.boxed(), shortcut)
            }
            None => (self.spu.produce(requests).await?.into_inner().boxed(), Shortcut::default()),
        })
    }

    pub(crate) async fn fetch(
        &mut self,
        host: &Host,
        requests: impl Stream<Item = FetchRequest> + Send + 'static,
    ) -> Result<Messages<FetchResponse>, Status> {
        Ok(match self.open_framed(host, methods::FETCH).await? {
            Some(call) => call.start(&host.tasks, requests, MESSAGE_BYTES_MAX).0.boxed(),
            None => self.spu.fetch(requests).await?.into_inner().boxed(),
        })
    }

    /// The stream keeps its right if the node declines. So further streams to that node do not ask, too.
    async fn open_framed(&self, host: &Host, path: &str) -> Result<Option<Opened>, Status> {
        if self.framed.is_none() {
            return Ok(None);
        }
        let header = self.login.authorization();
        host.network
            .open_framed(&self.address, path, header.as_ref().map_or(&[], |it| it.as_encoded_bytes()))
            .await
    }
}
