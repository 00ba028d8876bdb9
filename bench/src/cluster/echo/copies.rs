//! An echo with followers. It passes each batch on, and answers when they all have answered.

use std::fs::File;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _};
use plimsoll_host::Host;
use plimsoll_host::net::framed::Messages;
use plimsoll_proto::{methods, v1};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{IN_FLIGHT, MESSAGE_BYTES_MAX, open_framed};
use crate::cluster::ours::Result;

/// Streams to the followers, and their answers.
#[derive(Default)]
pub(super) struct Followers {
    requests: Vec<mpsc::Sender<v1::ProduceRequest>>,
    answers: Vec<Messages<v1::ProduceResponse>>,
}

impl Followers {
    pub(super) async fn open(addresses: &[String]) -> Result<Self> {
        let mut followers = Self::default();
        for address in addresses {
            let (requests, outgoing) = mpsc::channel(IN_FLIGHT as usize);
            let call = open_framed(address, methods::PRODUCE).await?;
            let started = call.start(&Host::real().tasks, ReceiverStream::new(outgoing), MESSAGE_BYTES_MAX);
            followers.requests.push(requests);
            followers.answers.push(Box::pin(started.0));
        }
        Ok(followers)
    }

    /// Gives each request to the followers and to `own`. The batch comes from memory, so nothing is read back.
    pub(super) fn copy(
        self,
        requests: Messages<v1::ProduceRequest>,
        own: impl FnOnce(Messages<v1::ProduceRequest>) -> Messages<v1::ProduceResponse>,
    ) -> Messages<v1::ProduceResponse> {
        let requests = self.requests.into_iter().fold(requests, |requests, follower| {
            let pass_on = move |request: v1::ProduceRequest| {
                let follower = follower.clone();
                async move {
                    // If the follower is gone, its answers end.
                    drop(follower.send(request.clone()).await);
                    Ok(request)
                }
            };
            requests.and_then(pass_on).boxed()
        });
        let both = |own: Messages<_>, copy| {
            own.zip(copy).map(|(own, copy)| tonic::Result::<_>::and(copy, own)).boxed()
        };
        self.answers.into_iter().fold(own(requests), both)
    }
}

/// Starts a thread that writes the file to the disk each time it gets a message. Nobody waits for it.
pub(super) fn write_back(file: Arc<File>) -> mpsc::Sender<()> {
    let (ask, mut asked) = mpsc::channel(1);
    let writing = async move {
        while asked.recv().await.is_some() {
            if let Err(error) = file.sync_data() {
                eprintln!("the file of the echo: {error}");
            }
        }
    };
    drop(Host::real().tasks.spawn_thread("write-back", move || Box::pin(writing)));
    ask
}
