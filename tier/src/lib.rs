//! Records in an object store: uploading them, reading them, and deleting their objects (`docs/design/object-store.md`).
//!
//! This crate knows no local disk and no controller. A storage node gives it both through [`Led`].
//!
//! ```text
//!   store <- names <- manifest <- cache <- manifests <- { reader | backup | sweep <- upload }
//!           claims, invariants, suspects <- { sweep, upload }
//! ```
//!
//! Start at [`Tier`], and at [`StoreSettings::open`] for its store.

mod backup;
mod cache;
mod claims;
mod group_versions;
mod invariants;
mod manifest;
mod manifests;
mod names;
mod reader;
mod retention;
mod store;
mod suspects;
mod sweep;
#[cfg(test)]
mod tests;
mod upload;

use std::sync::Arc;

use plimsoll_proto::ids::ClusterId;

pub use backup::{Backups, SignsOfLife};
pub use claims::{ClaimRegistry, Claims};
pub use group_versions::BEFORE_ALL_GROUPS_MS;
pub use invariants::{Violation, evictable_to};
pub use reader::{ReadError, Reader, Records, Wanted};
pub use retention::Retention;
pub use store::{Bucket, Objects, Store, StoreError, StorePlace, StoreSettings, Traffic};
pub use sweep::{Sweeper, TopicIds};
pub use upload::{BLOCK_BYTES, CopySource, Led, Local, Piece, Uploader};

/// The users of the object store in one node. They share their limits of memory.
pub struct Tier {
    /// The store itself.
    pub store: Store,
    /// Keeps a copy of the cluster from changing its objects.
    pub claims: Arc<Claims>,
    /// Serves consumers.
    pub reader: Reader,
    /// Runs for each partition that the node leads.
    pub uploader: Uploader,
    /// Deletes the objects of deleted topics.
    pub sweeper: Sweeper,
    /// Keeps topics and groups for a recovery.
    pub backups: Backups,
}

impl Tier {
    /// Returns the parts, and a future that does their downloads. Nothing is read unless it runs. It checks every byte, so
    /// run it beside the uploads, on a thread that serves no client.
    pub fn new(store: Store, cluster: ClusterId) -> (Arc<Self>, impl Future<Output = ()> + Send + use<>) {
        let (loads, loading) = cache::loads();
        let manifests = Arc::new(manifests::Manifests::new(store.clone(), cluster, loads.clone()));
        let claims = Arc::new(Claims::new(store.clone(), cluster));
        let sweeper = Sweeper::new(store.clone(), cluster, manifests.clone(), claims.clone());
        let tier = Self {
            backups: Backups::new(store.clone(), claims.clone()),
            reader: Reader::new(store.clone(), manifests.clone(), loads),
            uploader: Uploader::new(store.clone(), cluster, manifests, sweeper.clone(), claims.clone()),
            claims,
            sweeper,
            store,
        };
        (Arc::new(tier), loading)
    }
}

impl std::fmt::Debug for Tier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tier({})", self.store.url())
    }
}

fn size(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("usize is at most 64 bits")
}
