//! Probes of storage nodes: from this controller, or from another controller on request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_host::config::Secret;
use plimsoll_host::{ChannelOptions, Host, Probe};
use plimsoll_proto::ids::{ClusterId, ControllerId, Incarnation, SpuId};
use plimsoll_proto::v1::admin_client::AdminClient;
use plimsoll_proto::v1::peer_client::PeerClient;
use plimsoll_proto::v1::raft_peer_client::RaftPeerClient;
use plimsoll_proto::v1::{self, ErrorDetail, ProbeSight, Reason};
use tokio::sync::Semaphore;

use super::handle::View;
use super::peers::with_token;
use crate::liveness::Sight;

/// Time limit of a probe for another controller.
const LOOK_MAX: Duration = Duration::from_secs(1);
const STATUS_MAX: Duration = Duration::from_secs(1);
/// Most probes for other controllers at the same time. Further ones are refused; their callers ignore this
/// controller as a witness.
const LOOKS_MAX: usize = 64;

/// Sends probes from this controller. Clones share the limit of probes for others.
#[derive(Clone, Debug)]
pub struct Vantage {
    host: Host,
    own: ControllerId,
    token: Option<Secret>,
    looks: Arc<Semaphore>,
}

/// One run of a storage node, and its cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) spu: SpuId,
    pub(crate) incarnation: Incarnation,
}

impl Vantage {
    /// Creates the prober. `token` is the shared secret of the controllers.
    pub(super) fn new(host: Host, own: ControllerId, token: Option<Secret>) -> Self {
        Self { host, own, token, looks: Arc::new(Semaphore::new(LOOKS_MAX)) }
    }

    /// Probes a node at `address` from here, on a new connection. Cancel safe.
    pub(crate) async fn look(&self, run: Run, address: &str, limit: Duration) -> Sight {
        let asked = self.ping(run.cluster_id, address, "", limit);
        let (answer, port) = futures::future::join(asked, self.host.network.probe(address, limit)).await;
        match (answer, port) {
            (Some(answer), _) if answer.spu_id == run.spu.0 => Sight::Answered,
            (_, Probe::Refused) => Sight::Refused,
            (_, Probe::Reached | Probe::Silent) => Sight::Silent,
        }
    }

    /// Pings the node at `address`. With a `probe_address`, that node also probes the other address. `None`
    /// without an answer in time. Cancel safe.
    pub(crate) async fn ping(
        &self,
        cluster_id: Option<ClusterId>,
        address: &str,
        probe_address: &str,
        limit: Duration,
    ) -> Option<v1::PingResponse> {
        let channel = self.host.network.channel(address, &ChannelOptions::default()).ok()?;
        let request = v1::PingRequest {
            cluster_id: bytes(cluster_id),
            probe_address: probe_address.to_owned(),
            ..Default::default()
        };
        let mut client = PeerClient::new(channel);
        let answer = self.host.clock.timeout(limit, client.ping(request)).await;
        answer.ok()?.ok().map(tonic::Response::into_inner)
    }

    /// Asks the controller at `address` to probe that run. `None` if it is no witness: it did not answer in
    /// time, or does not know this run. Cancel safe.
    pub(crate) async fn ask(&self, run: Run, address: &str, limit: Duration) -> Option<Sight> {
        let channel = self.host.network.channel(address, &ChannelOptions::default()).ok()?;
        let request = v1::ProbeRequest {
            cluster_id: bytes(run.cluster_id),
            from: self.own.0,
            spu_id: run.spu.0,
            incarnation: run.incarnation.0,
        };
        let mut client = RaftPeerClient::new(channel);
        let asked = client.probe(with_token(request, self.token.as_ref()));
        let answer = self.host.clock.timeout(limit, asked).await.ok()?.ok()?;
        match answer.into_inner().sight() {
            ProbeSight::Answered => Some(Sight::Answered),
            ProbeSight::Refused => Some(Sight::Refused),
            ProbeSight::Silent => Some(Sight::Silent),
            ProbeSight::Unspecified => None,
        }
    }

    /// Probes a node for another controller. The caller has checked that controller. Only addresses
    /// registered in `view` are dialled.
    ///
    /// # Errors
    /// `STALE_INCARNATION` if that run is not the registered one, `MEMORY_PRESSURE` beyond the limit of
    /// probes. For both, the asking controller ignores this one as a witness.
    pub(super) async fn look_for(
        &self,
        view: &View,
        request: &v1::ProbeRequest,
    ) -> Result<ProbeSight, ErrorDetail> {
        let (spu, incarnation) = (SpuId(request.spu_id), Incarnation(request.incarnation));
        let Some(record) = view.state.spu(spu).filter(|record| record.incarnation == incarnation) else {
            let text = format!("this controller does not know incarnation {incarnation} of SPU {spu}");
            return Err(ErrorDetail::not_written(Reason::StaleIncarnation, text));
        };
        let Ok(_place) = self.looks.try_acquire() else {
            let text = format!("this controller already probes {LOOKS_MAX} SPUs for other controllers");
            return Err(ErrorDetail::not_written(Reason::MemoryPressure, text));
        };
        let run = Run { cluster_id: view.state.cluster_id(), spu, incarnation };
        Ok(match self.look(run, &record.address, LOOK_MAX).await {
            Sight::Answered => ProbeSight::Answered,
            Sight::Refused => ProbeSight::Refused,
            Sight::Silent => ProbeSight::Silent,
        })
    }
}

/// The status as another controller sees it. `None` if it does not answer in time.
pub(crate) async fn status_of(host: &Host, address: &str) -> Option<v1::ClusterStatusResponse> {
    let mut admin = AdminClient::new(host.network.channel(address, &ChannelOptions::default()).ok()?);
    let asked = admin.cluster_status(v1::ClusterStatusRequest { stale: true });
    Some(host.clock.timeout(STATUS_MAX, asked).await.ok()?.ok()?.into_inner())
}

fn bytes(cluster_id: Option<ClusterId>) -> Bytes {
    cluster_id.map_or_else(Bytes::new, ClusterId::to_bytes)
}
