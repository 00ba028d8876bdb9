//! Connections to each node, shared by all producers, consumers and calls of a client.
//!
//! Calls and the first streams to a node share one connection. A server limits the number of streams on a
//! connection, and unread streams can hold up the others on it. Therefore every [`STREAMS_PER_CHANNEL_MAX`]
//! streams get another connection, which closes with the last of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_host::{ChannelOptions, HandshakeError, Network, STREAMS_PER_CHANNEL_MAX};
use plimsoll_proto::invalid::Invalid;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::metadata_client::MetadataClient;
use plimsoll_proto::v1::spu_client::SpuClient;
use tokio::sync::Semaphore;

use crate::login::{Channel, Login};
use crate::services::{
    AdminService, GroupService, MirrorService, QueueService, SpuService, TransactionService, VolumesService,
};
use crate::streams::SpuStream;

/// Largest message accepted from a server. A batch larger than the credit arrives as a whole.
pub(crate) const MESSAGE_BYTES_MAX: usize = plimsoll_proto::topic::MESSAGE_BYTES_MAX;
/// Largest number of framed connections to one node. Further streams use gRPC.
const FRAMED_MAX: usize = 8;

/// Channels by `host:port`. A channel connects on first use and reconnects by itself.
#[derive(Clone, Debug)]
pub(crate) struct Connections {
    network: Network,
    login: Login,
    nodes: Arc<Mutex<BTreeMap<String, Vec<Shared>>>>,
    /// The unused framed connections, by node.
    framed: Arc<Mutex<BTreeMap<String, Arc<Semaphore>>>>,
    framed_max: usize,
}

/// Longest wait for an answer to a short call. Connecting may take 3 s. This limit is longer, because only
/// the error of a failed connection names the address.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(4);

/// Longest wait for the reason of a closed connection.
const OBJECTION_MAX: Duration = Duration::from_secs(1);

/// One connection. Each open stream on it holds a clone of `streams`.
#[derive(Debug)]
struct Shared {
    channel: Channel,
    streams: Arc<()>,
}

impl Connections {
    pub(crate) fn new(network: Network, login: Login) -> Self {
        Self { network, login, nodes: Arc::default(), framed: Arc::default(), framed_max: FRAMED_MAX }
    }

    /// Allows or forbids framed connections.
    pub(crate) fn framed(self, allowed: bool) -> Self {
        Self { framed_max: if allowed { FRAMED_MAX } else { 0 }, ..self }
    }

    /// Connections of their own, with the same login.
    pub(crate) fn separate(&self) -> Self {
        Self { nodes: Arc::default(), ..self.clone() }
    }

    /// Asks a controller that closed a connection if TLS is the reason.
    pub(crate) async fn objection(&self, authority: &str) -> Option<HandshakeError> {
        self.network.objection(authority, OBJECTION_MAX).await
    }

    /// Returns a connection with fewer than `streams_max` streams, and a token that counts as one more
    /// stream.
    fn share(&self, authority: &str, streams_max: usize) -> Result<(Channel, Arc<()>), Invalid> {
        let mut nodes = self.nodes.lock().ignore_poison();
        let open = |shared: &Shared| Arc::strong_count(&shared.streams) - 1;
        if let Some(node) = nodes.get_mut(authority) {
            // The first connection stays open for calls.
            let mut first = true;
            node.retain(|shared| std::mem::take(&mut first) || open(shared) > 0);
            if let Some(shared) = node.iter().find(|shared| open(shared) < streams_max) {
                return Ok((shared.channel.clone(), Arc::clone(&shared.streams)));
            }
        }
        let channel = self.network.channel(authority, &ChannelOptions::default())?;
        let channel = Channel::new(channel, self.login.clone());
        let streams = Arc::new(());
        let shared = Shared { channel: channel.clone(), streams: Arc::clone(&streams) };
        nodes.entry(authority.to_owned()).or_default().push(shared);
        Ok((channel, streams))
    }

    /// Returns a channel for short calls. They do not count as streams.
    fn channel(&self, authority: &str) -> Result<Channel, Invalid> {
        self.share(authority, usize::MAX).map(|(channel, _)| channel)
    }

    pub(crate) fn spu(&self, authority: &str) -> Result<SpuService, Invalid> {
        self.channel(authority).map(SpuService::new)
    }

    /// Returns a client for a stream that stays open.
    pub(crate) fn spu_stream(&self, authority: &str) -> Result<SpuStream, Invalid> {
        let (channel, open) = self.share(authority, STREAMS_PER_CHANNEL_MAX)?;
        let spu = SpuClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut nodes = self.framed.lock().ignore_poison();
        let unused =
            nodes.entry(authority.to_owned()).or_insert_with(|| Semaphore::new(self.framed_max).into());
        let framed = Arc::clone(unused).try_acquire_owned().ok();
        Ok(SpuStream { spu, address: authority.to_owned(), login: self.login.clone(), framed, _open: open })
    }

    pub(crate) fn volumes(&self, authority: &str) -> Result<VolumesService, Invalid> {
        self.channel(authority).map(VolumesService::new)
    }

    pub(crate) fn group(&self, authority: &str) -> Result<GroupService, Invalid> {
        self.channel(authority).map(GroupService::new)
    }

    pub(crate) fn mirror(&self, authority: &str) -> Result<MirrorService, Invalid> {
        self.channel(authority).map(MirrorService::new)
    }

    pub(crate) fn queue(&self, authority: &str) -> Result<QueueService, Invalid> {
        self.channel(authority).map(QueueService::new)
    }

    pub(crate) fn transaction(&self, authority: &str) -> Result<TransactionService, Invalid> {
        self.channel(authority).map(TransactionService::new)
    }

    pub(crate) fn admin(&self, authority: &str) -> Result<AdminService, Invalid> {
        self.channel(authority).map(AdminService::new)
    }

    pub(crate) fn metadata(&self, authority: &str) -> Result<MetadataClient<Channel>, Invalid> {
        Ok(MetadataClient::new(self.channel(authority)?).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_few_streams_to_a_node_get_framed_connections() {
        let connections = Connections::new(Network::real(), Login::default());
        let framed = |node| connections.spu_stream(node).expect("an authority").framed;
        let mut taken: Vec<_> = std::iter::from_fn(|| framed("n:1")).take(99).collect();
        assert_eq!(taken.len(), FRAMED_MAX);
        assert!(framed("n:2").is_some());
        drop(taken.pop());
        assert!(framed("n:1").is_some());
    }

    #[tokio::test]
    async fn streams_get_further_connections_as_they_need_them() {
        let connections = Connections::new(Network::real(), Login::default());
        let count = || connections.nodes.lock().expect("nobody panicked").get("n:1").map_or(0, Vec::len);
        let open = || connections.spu_stream("n:1").expect("an authority");
        connections.spu("n:1").expect("an authority");
        let mut streams: Vec<_> = (0..STREAMS_PER_CHANNEL_MAX).map(|_| open()).collect();
        assert_eq!(count(), 1);
        streams.extend((0..=STREAMS_PER_CHANNEL_MAX).map(|_| open()));
        assert_eq!(count(), 3);
        // Connections with a free place are used first.
        streams.remove(0);
        streams.push(open());
        connections.spu("n:1").expect("an authority");
        assert_eq!(count(), 3);
        streams.clear();
        connections.spu("n:1").expect("an authority");
        assert_eq!(count(), 1, "calls keep theirs");
    }
}
