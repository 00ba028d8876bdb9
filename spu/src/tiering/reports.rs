//! Tells the controllers about uploads, about the place of the store, and whether the node can use it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use plimsoll_host::Host;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::remote::CHANGES_MAX;
use plimsoll_proto::v1::{self, ChangeRemoteRequest, SpuState};
use plimsoll_tier::{ClaimRegistry, Store, Tier};
use tokio::sync::mpsc;

use super::Images;
use crate::control::Controllers;
use crate::runtime::NodeHandle;

/// A shorter fault is not reported. Stores refuse single requests all the time.
const LASTING: Duration = Duration::from_secs(3);
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// After a start, the node knows no fault before it has tried for this time.
const SURE_AFTER: Duration = Duration::from_secs(8);

#[derive(Clone)]
pub(super) struct Reports {
    pub(super) host: Host,
    pub(super) node: NodeHandle,
    pub(super) controllers: Controllers,
    pub(super) images: Images,
}

impl Reports {
    /// Sends the changes that have queued up during the last request in the next one.
    pub(super) async fn send_changes(self, mut queued: mpsc::Receiver<v1::RemoteChange>) {
        let mut changes = Vec::new();
        while queued.recv_many(&mut changes, CHANGES_MAX).await > 0 {
            self.send(ChangeRemoteRequest { changes: std::mem::take(&mut changes), ..Default::default() })
                .await;
        }
    }

    pub(super) async fn watch_store(self) {
        let mut images = self.images.clone();
        match self.node.remote().tier() {
            Some(tier) => {
                futures::join!(self.keep_verified(tier, images), self.report(Some(&tier.store)));
            }
            None if images.wait_for(|image| image.object_store.is_some()).await.is_ok() => {
                self.report(None).await;
            }
            None => {}
        }
    }

    /// Watches the marker of the store and its claims. Writes a marker first, and again whenever the store starts afresh.
    async fn keep_verified(&self, tier: &Tier, mut images: Images) {
        let store = &tier.store;
        // Only the metadata tells whether the cluster has a store already.
        if images.wait_for(|image| image.version.0 > 0).await.is_err() {
            return;
        }
        loop {
            let recorded = images.borrow_and_update().object_store.clone();
            recorded.iter().for_each(|recorded| store.follow(recorded));
            let marker = recorded.as_ref().map(|it| &it.marker);
            let is_other =
                |image: &Arc<MetadataImage>| image.object_store.as_ref().map(|it| &it.marker) != marker;
            let changed = async { images.wait_for(is_other).await.is_ok() };
            let work = async {
                let Some(recorded) = recorded.as_ref().filter(|it| !it.marker.is_empty()) else {
                    return self.offer(store).await;
                };
                let claims = (!recorded.is_read_only).then(|| Box::pin(tier.claims.keep(self)));
                futures::join!(store.watch(), OptionFuture::from(claims));
            };
            let goes_on = tokio::select! {
                biased;
                goes_on = changed => goes_on,
                () = work => false,
            };
            if !goes_on {
                return;
            }
        }
    }

    /// Writes a marker, and asks the controllers to record it. Never returns.
    async fn offer(&self, store: &Store) {
        let offer = store.offer(self.node.cluster_id()).await;
        loop {
            self.send(ChangeRemoteRequest { store: Some(offer.clone()), ..Default::default() }).await;
            self.host.clock.sleep(LOOK_AGAIN).await;
        }
    }

    /// Keeps the workers, the log and the controllers informed.
    async fn report(&self, store: Option<&Store>) {
        let sure_at = self.host.clock.now() + SURE_AFTER;
        let mut has_failed = false;
        loop {
            self.host.clock.sleep(LOOK_AGAIN).await;
            let (before, fault) = (self.node.remote().failure(), store.and_then(Store::fault));
            // A fault ends when no work fails any more, however young that work is.
            let fault = fault.filter(|(age, _)| *age >= LASTING || before.is_some());
            self.node.remote().set_failure(fault.map(|(_, error)| error.to_string()));
            let failure = self.node.remote().failure();
            match (before, &failure) {
                (None, Some(error)) => {
                    tracing::warn!("the node can't use the object store, and keeps trying: {error}");
                }
                (Some(_), None) => tracing::info!("the node can use the object store again"),
                (None, None) | (Some(_), Some(_)) => {}
            }
            has_failed |= failure.is_some();
            let may_tell_kind = self.image().feature_level.has(Feature::FreshStore);
            let kind = store.filter(|_| may_tell_kind).map(Store::fault_kind).unwrap_or_default();
            if (has_failed || self.host.clock.now() >= sure_at) && self.is_news(failure.is_some(), kind) {
                self.send(ChangeRemoteRequest {
                    failure: Some(failure.unwrap_or_default()),
                    fault_kind: kind.into(),
                    ..Default::default()
                })
                .await;
            }
        }
    }

    /// True if the metadata is wrong about this node, or still names one that is offline.
    fn is_news(&self, fails: bool, kind: v1::StoreFaultKind) -> bool {
        let image = self.node.metadata();
        let Some(store) = &image.object_store else { return false };
        let named = store.fault.as_ref().map_or(&[][..], |fault| &fault.spu_ids);
        let is_live =
            |id: &u32| image.spus.values().any(|spu| spu.spu_id == *id && spu.state() != SpuState::Offline);
        let me = self.node.identity().0.0;
        let has_other_kind =
            named.first() == Some(&me) && store.fault.as_ref().is_some_and(|it| it.kind() != kind);
        named.contains(&me) != fails || has_other_kind || !named.iter().all(is_live)
    }

    /// Sends a step once. Returns when the metadata of this node shows it.
    pub(super) async fn change_backup(
        &self,
        step: v1::change_backup_request::Step,
    ) -> Result<v1::ChangeBackupResponse, v1::ErrorDetail> {
        let ((spu, incarnation), cluster_id) = (self.node.identity(), self.node.cluster_id().to_bytes());
        let request = v1::ChangeBackupRequest {
            cluster_id,
            spu_id: spu.0,
            incarnation: incarnation.0,
            step: Some(step),
        };
        let answer = self.controllers.change_backup(request).await?;
        self.node.control().await_version(answer.version).await;
        Ok(answer)
    }

    pub(super) fn image(&self) -> Arc<MetadataImage> {
        self.images.borrow().clone()
    }

    async fn send(&self, request: ChangeRemoteRequest) -> Option<v1::ChangeRemoteResponse> {
        let ((spu, incarnation), cluster_id) = (self.node.identity(), self.node.cluster_id().to_bytes());
        let request =
            ChangeRemoteRequest { cluster_id, spu_id: spu.0, incarnation: incarnation.0, ..request };
        self.controllers.change_remote(request).await
    }
}

impl ClaimRegistry for Reports {
    async fn exchange(&self, next: Option<v1::StoreClaim>) -> Option<v1::StoreClaim> {
        let answer = self.send(ChangeRemoteRequest { claim: next, ..Default::default() }).await?;
        Some(answer.claim.unwrap_or_default())
    }
}
