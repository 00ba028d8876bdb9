//! The manifests and pages that a node has read lately.

use std::sync::Arc;

use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::v1::RemoteLog;

use crate::cache::{Cache, Loads};
use crate::manifest::Manifest;
use crate::names::{self, Origin};
use crate::{Store, StoreError};

/// Each takes about 100 KiB, and 200 bytes more for each page.
const KEPT: u64 = 128;

pub(crate) struct Manifests {
    store: Store,
    cluster: ClusterId,
    cache: Cache<String, Manifest>,
}

impl Manifests {
    pub(crate) fn new(store: Store, cluster: ClusterId, loads: Loads) -> Self {
        Self { cache: Cache::new(KEPT, store.host().clock.clone(), loads), store, cluster }
    }

    /// False for an object of the cluster from whose back-up this one was restored. That cluster may have deleted it.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        names::is_of(self.cluster, name)
    }

    /// The manifest of a log. Unless it [is our own](Self::is_own), it may list records behind the end of the log.
    pub(crate) async fn of(&self, log: &RemoteLog) -> Result<Arc<Manifest>, StoreError> {
        if log.manifest.is_empty() { Ok(Arc::default()) } else { self.named(&log.manifest).await }
    }

    /// A manifest or a page.
    pub(crate) async fn named(&self, name: &String) -> Result<Arc<Manifest>, StoreError> {
        let load = || load(self.store.clone(), name.clone(), self.is_own(name));
        let manifest = self.cache.get(name, 1, load).await;
        self.cache.spend(name);
        manifest
    }

    /// Keeps a manifest that this node has written, in the place of the one before it.
    pub(crate) fn replace(&self, former: &String, name: &String, manifest: Manifest) {
        self.cache.forget(former);
        self.cache.begin(name, (1, 0), || async { Ok(manifest) });
        self.cache.spend(name);
    }
}

async fn load(store: Store, name: String, is_own: bool) -> Result<Manifest, StoreError> {
    match read(&store, &name).await {
        Err(StoreError::NotFound(_)) if !is_own => successor(&store, &name).await,
        read => read,
    }
}

async fn read(store: &Store, name: &str) -> Result<Manifest, StoreError> {
    Manifest::from_bytes(&store.get(name, None).await?).ok_or_else(|| store.damaged(name))
}

/// The original cluster went on after the back-up, and has replaced this manifest. Its latest one lists all that is left.
async fn successor(store: &Store, name: &str) -> Result<Manifest, StoreError> {
    store.verify().await?;
    let Some((folder, _)) = name.rsplit_once('/').filter(|_| name.ends_with(names::MANIFEST)) else {
        return Ok(Manifest::default());
    };
    let manifests = store.list(folder).await?.into_iter().filter(|name| name.ends_with(names::MANIFEST));
    match manifests.max_by_key(|name| Origin::of(name)) {
        Some(latest) => read(store, &latest).await,
        None => Ok(Manifest::default()),
    }
}
