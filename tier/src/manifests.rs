//! The manifests and pages that a node has read lately.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use futures::{FutureExt as _, TryFutureExt as _};
use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::v1::RemoteLog;

use crate::cache::{Cache, Loads};
use crate::manifest::{Entry, Manifest};
use crate::names::{self, Origin};
use crate::suspects::Suspects;
use crate::{Store, StoreError};

/// Each takes about 100 KiB.
const KEPT: u64 = 128;

pub(crate) struct Manifests {
    store: Store,
    cluster: ClusterId,
    cache: Cache<String, Manifest>,
    pub(crate) suspects: Suspects,
}

impl Manifests {
    pub(crate) fn new(store: Store, cluster: ClusterId, loads: Loads) -> Self {
        Self {
            cache: Cache::new(KEPT, store.host().clock.clone(), loads),
            store,
            cluster,
            suspects: Suspects::default(),
        }
    }

    /// False for an object of the cluster from whose back-up this one was restored. That cluster may have deleted it.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        names::is_of(self.store.folder_of(self.cluster), name)
    }

    /// True if the log still has the manifest from the back-up.
    pub(crate) fn is_inherited(&self, log: &RemoteLog) -> bool {
        names::is_inherited(self.store.folder_of(self.cluster), log)
    }

    /// The manifest of a log. Unless it [is our own](Self::is_own), it may list records behind the end of the log.
    pub(crate) async fn of(&self, log: &RemoteLog) -> Result<Arc<Manifest>, StoreError> {
        if log.manifest.is_empty() { Ok(Arc::default()) } else { self.named(&log.manifest).await }
    }

    /// A manifest or a page.
    pub(crate) async fn named(&self, name: &String) -> Result<Arc<Manifest>, StoreError> {
        let load = || {
            let suspects = self.suspects.clone();
            load(self.store.clone(), name.clone(), self.is_own(name))
                .inspect_err(move |error| suspects.note(error))
        };
        let manifest = self.cache.get(name, 1, load).await;
        self.cache.spend(name);
        manifest
    }

    /// A manifest or a page, if it is in memory.
    pub(crate) fn remembered(&self, name: &String) -> Option<Arc<Manifest>> {
        self.cache.find(name, |key| key == name)?.1.ended().now_or_never()?.ok()
    }

    /// Keeps a manifest that this node has written, in the place of the one before it.
    pub(crate) fn replace(&self, former: &String, name: &String, manifest: Manifest) {
        self.cache.forget(former);
        self.cache.begin(name, (1, 0), || async { Ok(manifest) });
        self.cache.spend(name);
    }

    /// Frees the memory of the pages among objects that no log lists any more.
    pub(crate) fn forget(&self, unlisted: &[String]) {
        unlisted.iter().for_each(|name| self.cache.forget(name));
    }
}

async fn load(store: Store, name: String, is_own: bool) -> Result<Manifest, StoreError> {
    match read(&store, &name).await {
        Err(StoreError::NotFound(_)) if !is_own => successor(&store, &name).await,
        read => read,
    }
}

pub(crate) async fn read(store: &Store, name: &str) -> Result<Manifest, StoreError> {
    Manifest::from_bytes(&store.get(name, None).await?).ok_or_else(|| store.damaged(name))
}

/// The original cluster went on after the back-up. It has replaced this manifest, or has moved the objects of this page into
/// its manifest. Returns the objects that are left.
async fn successor(store: &Store, name: &str) -> Result<Manifest, StoreError> {
    let version = |name: &str| Origin::of(name).map(|origin| origin.version);
    store.verify().await?;
    let mut later = store.list(name.rsplit_once('/').map_or(name, |(folder, _)| folder)).await?;
    // A directory that is not mounted looks empty.
    store.verify().await?;
    later.retain(|other| other.ends_with(names::MANIFEST) && version(other) >= version(name));
    // The newest one may never be committed, so the one that has kept the most records comes first.
    later.sort_by_key(|other| {
        (names::offsets(other).map(|offsets| offsets.start), Reverse(Origin::of(other)))
    });
    for other in later {
        if name.ends_with(names::PAGE) {
            let manifest = read(store, &other).await?;
            if manifest.entries.iter().all(|entry| entry.name != name) {
                return objects_among(store, manifest, names::offsets(name).unwrap_or_default()).await;
            }
        } else if version(&other) > version(name) {
            return read(store, &other).await;
        }
    }
    Ok(Manifest::default())
}

/// The objects of a manifest that have some of these offsets, as a page.
async fn objects_among(
    store: &Store,
    manifest: Manifest,
    offsets: Range<u64>,
) -> Result<Manifest, StoreError> {
    let overlaps =
        |entry: &Entry| entry.blocks.iter().any(|it| it.from < offsets.end && it.to > offsets.start);
    let (mut entries, mut open) = (Vec::new(), manifest.entries);
    while let Some(entry) = open.pop() {
        match (overlaps(&entry), entry.is_page) {
            (true, true) => open.extend(read(store, &entry.name).await?.entries),
            (true, false) => entries.push(entry),
            (false, _) => {}
        }
    }
    entries.reverse();
    Ok(Manifest::of(entries))
}
