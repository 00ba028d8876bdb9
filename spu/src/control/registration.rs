//! Registration: this run of the node gets its incarnation number from the controllers.

use std::time::Duration;

use futures::stream;
use plimsoll_host::retry::Backoff;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ClusterId, Incarnation, VolumeId};
use plimsoll_proto::parts::cut_registration;
use plimsoll_proto::v1::{self, Reason};
use tokio::sync::{mpsc, watch};

use super::controllers::{CallError, Controllers};
use super::link::{ControlSettings, Fatal};
use crate::runtime::NodeHandle;

const CALL_LIMIT: Duration = Duration::from_secs(5);
/// If a registration held for this long, the next attempt starts with the shortest pause again.
const SETTLED_AFTER: Duration = Duration::from_secs(30);
/// Longest delay of the first heartbeat by a slow disk.
const RECORDED_MAX: Duration = Duration::from_millis(500);
const KIND: &str = "the node can't register with the controllers";

/// Registers the node, and registers it again whenever its incarnation is reported as stale. Ends only when
/// the node must stop.
pub(super) async fn run(
    controllers: Controllers,
    node: NodeHandle,
    settings: ControlSettings,
    registered: watch::Sender<Option<Incarnation>>,
    mut stale: mpsc::Receiver<Incarnation>,
    fatal: watch::Sender<Option<Fatal>>,
) {
    let host = controllers.host().clone();
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2), &host.random);
    let mut nonce = host.random.id16();
    let mut ever = false;
    let mut former = Incarnation(0);
    loop {
        let (incarnation, old) = match register(&controllers, &node, &settings, nonce, former).await {
            Ok(registered) => registered,
            Err(error) => {
                if let Some(reason) = fatal_reason(&error, settings.cluster_id)
                    && !ever
                {
                    fatal.send_replace(Some(reason));
                    return;
                }
                if is_stale(&error) {
                    nonce = host.random.id16();
                }
                controllers.trouble("node", KIND, &error.to_string());
                host.clock.sleep(backoff.next_pause()).await;
                continue;
            }
        };
        ever = true;
        controllers.works_again("node", KIND);
        tracing::info!(
            spu = settings.spu_id.0,
            incarnation = incarnation.0,
            "the node has registered with the controllers"
        );
        node.control().run_accepted(nonce, &old);
        node.control().set_incarnation(settings.cluster_id, incarnation);
        // The first heartbeat may make the node online. By then no other node may take its new directories for empty ones.
        node.control().fresh_volume_facts(RECORDED_MAX).await;
        former = incarnation;
        registered.send_replace(Some(incarnation));
        let since = host.clock.now();
        if !told_stale(&mut stale, incarnation).await {
            return;
        }
        registered.send_replace(None);
        if host.clock.now().saturating_sub(since) > SETTLED_AFTER {
            backoff.reset();
        }
        controllers.complain(
            "node",
            "the registration of this node is no longer valid; the node registers again",
            &incarnation.to_string(),
        );
        host.clock.sleep(backoff.next_pause()).await;
        nonce = host.random.id16();
    }
}

/// Waits until the incarnation `current` is reported as stale. Ignores late reports about older incarnations.
/// Returns `false` when all senders are gone.
async fn told_stale(stale: &mut mpsc::Receiver<Incarnation>, current: Incarnation) -> bool {
    while let Some(told) = stale.recv().await {
        if told == current {
            return true;
        }
    }
    false
}

async fn register(
    controllers: &Controllers,
    node: &NodeHandle,
    settings: &ControlSettings,
    nonce: [u8; 16],
    former: Incarnation,
) -> Result<(Incarnation, Vec<VolumeId>), CallError> {
    node.control().announce_run(nonce).await;
    let request = v1::RegisterRequest {
        cluster_id: settings.cluster_id.to_bytes(),
        spu_id: settings.spu_id.0,
        start_nonce: bytes::Bytes::copy_from_slice(&nonce),
        address: settings.advertise.clone(),
        moved_from: settings.moved_from.clone(),
        rack: settings.rack.clone(),
        kafka_address: settings.kafka_address.clone(),
        kafka_listeners: settings.kafka_listeners.clone(),
        volumes: node.volume_facts(),
        replicas: node.control().replica_reports(),
        protocol_min: FeatureLevel::OLDEST.to_wire(),
        protocol_max: FeatureLevel::NEWEST.to_wire(),
        join_token: settings.join_token.as_ref().map_or_else(String::new, |token| token.expose().to_owned()),
        former_incarnation: former.0,
        object_store: node.remote().tier().map(|tier| tier.store.url().to_owned()).unwrap_or_default(),
    };
    let parts = cut_registration(request);
    let answer = controllers
        .call(CALL_LIMIT, |mut client| {
            let mut parts = parts.clone();
            async move {
                match parts.pop() {
                    // A controller of an older version knows only this call.
                    Some(whole) if parts.is_empty() => client.register(whole).await,
                    last => client.register_in_parts(stream::iter(parts.into_iter().chain(last))).await,
                }
            }
        })
        .await?;
    let old = answer.old_volumes.iter().filter_map(|id| VolumeId::from_slice(id).ok()).collect();
    Ok((Incarnation(answer.incarnation), old))
}

fn is_stale(error: &CallError) -> bool {
    match error {
        CallError::Refused(detail) => detail.reason() == Reason::StaleIncarnation,
        CallError::NoLeader { .. } => false,
    }
}

fn fatal_reason(error: &CallError, cluster_id: ClusterId) -> Option<Fatal> {
    let CallError::Refused(detail) = error else { return None };
    match detail.reason() {
        Reason::WrongCluster => {
            Some(Fatal::OtherCluster { ours: cluster_id, message: detail.message.clone() })
        }
        Reason::WrongJoinToken => Some(Fatal::WrongJoinToken { message: detail.message.clone() }),
        Reason::UnsupportedProtocol => Some(Fatal::UnsupportedProtocol { message: detail.message.clone() }),
        _ => None,
    }
}
