//! Of two clusters with the same id, only one changes objects (`docs/design/object-store.md#claims`).
//!
//! ```text
//!   original   claim 7 --back-up--> claim 8 --> claim 9      commits each claim, then writes it into the store
//!   copy       claim 7                                       finds claim 9 there: uploads, deletes and claims nothing
//! ```

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::v1::StoreClaim;
use tokio::sync::{Mutex, Notify, watch};

use crate::{Store, StoreError, names};

/// A snapshot of a running cluster has an outdated claim after this time.
const RENEW_AFTER: Duration = Duration::from_secs(60);
/// All work of a node shares one listing for this time.
const LISTING_LASTS: Duration = Duration::from_secs(2);
/// A take-over skips this many generations, so that it also beats the claims that the old cluster is about to write.
const GENERATIONS_SKIPPED: u64 = 1000;
/// Pause after the controllers did not answer.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The controllers, which commit the claims of a cluster.
pub trait ClaimRegistry: Sync {
    /// Proposes `next`, if it is given. Returns the claim that the leading controller has then, with generation 0 if it has
    /// none. `None` if it does not answer.
    fn exchange(&self, next: Option<StoreClaim>) -> impl Future<Output = Option<StoreClaim>> + Send;
}

/// The claims in the store, at the time `at`.
struct Listing {
    at: Duration,
    claims: Vec<StoreClaim>,
}

/// The right of a node to upload and to delete.
pub struct Claims {
    store: Store,
    cluster: ClusterId,
    committed: watch::Sender<StoreClaim>,
    listing: Mutex<Option<Listing>>,
    /// Work waits because the store has an unknown claim. Only the controllers know if the metadata is just old.
    doubt: Notify,
}

impl Claims {
    pub(crate) fn new(store: Store, cluster: ClusterId) -> Self {
        Self {
            store,
            cluster,
            committed: watch::Sender::default(),
            listing: Mutex::default(),
            doubt: Notify::new(),
        }
    }

    /// Takes a claim that the cluster has committed, of any age.
    pub fn follow(&self, claim: StoreClaim) {
        self.committed.send_if_modified(|known| {
            let is_newer = claim.generation > known.generation;
            if is_newer {
                *known = claim;
            }
            is_newer
        });
    }

    /// Renews the claim at once, and then whenever no node has done so for a minute. If another cluster holds the store,
    /// [`Store::fault`] says so. Never returns. Cancel safe.
    pub async fn keep(&self, registry: &impl ClaimRegistry) {
        let host = self.store.host();
        let (mut known, mut renew_at) = (None, Duration::ZERO);
        loop {
            let Some(held) = self.store.persist(|| self.publish(registry)).await else {
                host.clock.sleep(ASK_AGAIN).await;
                continue;
            };
            if known.replace(held).is_some_and(|before| before != held) {
                renew_at = host.clock.now() + RENEW_AFTER;
            }
            let left = renew_at.saturating_sub(host.clock.now());
            if left.is_zero() {
                let next = StoreClaim { generation: held.generation + 1, random: host.random.next_u64() };
                let is_answered = registry.exchange(Some(next)).await.is_some();
                renew_at = host.clock.now() + if is_answered { RENEW_AFTER } else { ASK_AGAIN };
            } else {
                let _ = host.clock.timeout(left, self.doubt.notified()).await;
            }
        }
    }

    /// Returns when the store has no claim of another cluster. Writes nothing, so a full store can still be emptied.
    pub(crate) async fn confirm(&self) -> Result<(), StoreError> {
        let (clock, mut committed) = (&self.store.host().clock, self.committed.subscribe());
        loop {
            let listed = self.recent_listing().await?;
            if rival(&listed, *committed.borrow_and_update()).is_none() {
                return Ok(());
            }
            self.doubt.notify_one();
            let _ = clock.timeout(LISTING_LASTS, committed.changed()).await;
        }
    }

    /// Deletes objects, after [`Self::confirm`].
    pub(crate) async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        if !names.is_empty() {
            self.confirm().await?;
        }
        self.store.delete(names).await
    }

    /// Stops all changes of the cluster that holds this folder. Returns the claim that the new holder must commit.
    pub(crate) async fn fence(&self, folder: ClusterId) -> Result<StoreClaim, StoreError> {
        let (host, listed) = (self.store.host(), self.store.list_few(&names::claims(folder)).await?);
        let generations =
            listed.iter().filter_map(|name| names::claim_in(name)).map(|claim| claim.generation);
        let generation = generations.fold(self.generation(), u64::max).saturating_add(GENERATIONS_SKIPPED);
        let claim = StoreClaim { generation, random: host.random.next_u64() };
        self.write(folder, claim).await?;
        host.clock.sleep(LISTING_LASTS + ASK_AGAIN).await;
        Ok(claim)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.committed.borrow().generation
    }

    async fn write(&self, folder: ClusterId, claim: StoreClaim) -> Result<(), StoreError> {
        let text = Bytes::from_static(b"This object keeps copies of the cluster out. Do not delete it.\n");
        self.store.put(&names::claim(folder, claim), vec![text]).await
    }

    /// Brings the committed claim into the store, and returns it. `None` if the controllers do not answer.
    async fn publish(&self, registry: &impl ClaimRegistry) -> Result<Option<StoreClaim>, StoreError> {
        self.store.verify().await?;
        // In this order, the controllers know every listed claim of their own cluster.
        let listed = self.list().await?;
        let Some(committed) = registry.exchange(None).await else { return Ok(None) };
        self.follow(committed);
        let refusal = rival(&listed, committed).map(|rival| {
            StoreError::Failed(format!(
                "another cluster with this id has used the store since this one was copied (claim {}, here {}); \
                 this copy uploads and deletes nothing; stop it, and run `plimsoll cluster restore` on its directories; \
                 if another cluster has taken over with `plimsoll cluster recover`, stop this one for good",
                rival.generation, committed.generation
            ))
        });
        self.store.note_rival(refusal.clone());
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        if committed.generation > 0 && !listed.contains(&committed) {
            self.write(self.store.folder_of(self.cluster), committed).await?;
            // The claim before it stays: a listing that runs now may miss the new one.
            let old = listed.into_iter().filter(|claim| claim.generation + 1 < committed.generation);
            self.store
                .delete(&Vec::from_iter(
                    old.map(|claim| names::claim(self.store.folder_of(self.cluster), claim)),
                ))
                .await?;
        }
        Ok(Some(committed))
    }

    async fn recent_listing(&self) -> Result<Vec<StoreClaim>, StoreError> {
        let (clock, mut listing) = (&self.store.host().clock, self.listing.lock().await);
        if let Some(recent) = listing.as_ref().filter(|listing| clock.now() < listing.at + LISTING_LASTS) {
            return Ok(recent.claims.clone());
        }
        let claims = self.list().await?;
        *listing = Some(Listing { at: clock.now(), claims: claims.clone() });
        Ok(claims)
    }

    async fn list(&self) -> Result<Vec<StoreClaim>, StoreError> {
        let folder = names::claims(self.store.folder_of(self.cluster));
        let mut listed = self.store.list_few(&folder).await?;
        if listed.is_empty() && self.committed.borrow().generation > 0 {
            // A directory that is not mounted looks empty.
            self.store.verify().await?;
            listed = self.store.list_few(&folder).await?;
        }
        Ok(listed.iter().filter_map(|name| names::claim_in(name)).collect())
    }
}

/// The listed claim that beats the committed one. Within a generation the first writer wins. If both clusters have
/// written, the random number decides.
fn rival(listed: &[StoreClaim], committed: StoreClaim) -> Option<StoreClaim> {
    let best = listed.iter().copied().max_by_key(|claim| (claim.generation, claim.random))?;
    (best != committed && best.generation >= committed.generation).then_some(best)
}
