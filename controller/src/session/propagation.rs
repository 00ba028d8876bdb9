//! Waits until the other servers know a change (`docs/design/controllers.md#a-change-is-known-when-it-is-answered`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{join, join_all};
use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::admin_client::AdminClient;
use plimsoll_proto::v1::peer_client::PeerClient;
use plimsoll_proto::v1::{self, entry::Change};
use tonic::transport::Channel;

use crate::cluster::SpuState;
use crate::raft_runtime::View;

/// Longest wait for the other servers. The SDK gives a whole call 5 s, and a node that hangs must not use them up.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Pause before a controller that is behind is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(20);

/// The servers that would refuse a client because they do not know a change yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Nodes,
    /// Every controller checks logins and permissions against its own state.
    NodesAndControllers,
}

impl Audience {
    /// `None` if clients do not notice the change, or recover from an old answer by themselves, as with a new leader.
    pub(super) fn of(change: &Change) -> Option<Self> {
        match change {
            Change::SetAccess(_) | Change::PatchAccess(_) => Some(Self::NodesAndControllers),
            Change::CreateTopic(_)
            | Change::DeleteTopic(_)
            | Change::AlterTopic(_)
            | Change::AddPartitions(_)
            | Change::ChangeQuotas(_)
            | Change::ChangeSettings(_)
            | Change::RaiseFeatureLevel(_) => Some(Self::Nodes),
            _ => None,
        }
    }
}

/// Asks other servers how much they know. Clones share one connection to each server.
#[derive(Clone, Debug)]
pub(super) struct Propagation {
    host: Host,
    channels: Arc<Mutex<BTreeMap<String, Channel>>>,
}

impl Propagation {
    pub(super) fn new(host: Host) -> Self {
        Self { host, channels: Arc::default() }
    }

    /// Returns when the audience knows the entry at `index`, or after [`WAIT_MAX`]. Cancel safe.
    pub(super) async fn wait(&self, view: &View, index: u64, audience: Audience) {
        let others = view.peers.iter().filter(|peer| peer.reachable && view.leader != Some(peer.id));
        let controllers: Vec<_> = others
            .filter(|_| audience == Audience::NodesAndControllers)
            .map(|peer| self.host.clock.timeout(WAIT_MAX, self.controller_applies(&peer.address, index)))
            .collect();
        let (behind, _) = join(self.nodes_behind(view, index), join_all(controllers)).await;
        if !behind.is_empty() {
            tracing::debug!(?behind, index, "storage nodes did not confirm a change in time");
        }
    }

    /// Returns the online nodes that do not confirm this version of the metadata within [`WAIT_MAX`]. Cancel safe.
    pub(super) async fn nodes_behind(&self, view: &View, version: u64) -> Vec<SpuId> {
        self.forget_former_servers(view);
        let request = v1::PingRequest {
            cluster_id: view.state.cluster_id().map(|id| id.to_bytes()).unwrap_or_default(),
            metadata_version: version,
            ..Default::default()
        };
        let online = view.state.spus().iter().filter(|(_, node)| node.state == SpuState::Online);
        let (ids, asked): (Vec<SpuId>, Vec<_>) =
            online.map(|(id, node)| (*id, self.confirms(*id, &node.address, request.clone()))).unzip();
        let answers = ids.into_iter().zip(join_all(asked).await);
        answers.filter(|(_, confirmed)| !confirmed).map(|(id, _)| id).collect()
    }

    async fn confirms(&self, id: SpuId, address: &str, request: v1::PingRequest) -> bool {
        let Some(mut node) = self.channel(address).map(PeerClient::new) else { return false };
        let wanted = request.metadata_version;
        let Ok(Ok(answer)) = self.host.clock.timeout(WAIT_MAX, node.ping(request)).await else {
            return false;
        };
        answer.get_ref().spu_id == id.0 && answer.get_ref().metadata_version >= wanted
    }

    /// Returns when the controller has applied the entry at `index`, or fails to answer.
    async fn controller_applies(&self, address: &str, index: u64) {
        let Some(mut controller) = self.channel(address).map(AdminClient::new) else { return };
        while let Ok(status) = controller.cluster_status(v1::ClusterStatusRequest { stale: true }).await
            && status.get_ref().applied_index < index
        {
            self.host.clock.sleep(ASK_AGAIN).await;
        }
    }

    fn channel(&self, address: &str) -> Option<Channel> {
        let mut channels = self.channels.lock().ignore_poison();
        if let Some(channel) = channels.get(address) {
            return Some(channel.clone());
        }
        let channel = self.host.network.channel(address, &ChannelOptions::default()).ok()?;
        channels.insert(address.to_owned(), channel.clone());
        Some(channel)
    }

    fn forget_former_servers(&self, view: &View) {
        let is_node = |address: &str| view.state.spus().values().any(|node| node.address == address);
        let is_controller = |address: &str| view.peers.iter().any(|peer| peer.address == address);
        let mut channels = self.channels.lock().ignore_poison();
        channels.retain(|address, _| is_node(address) || is_controller(address));
    }
}
