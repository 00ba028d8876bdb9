//! The work of a leader for one partition, in rounds: expire, upload, write the manifest, commit, delete.

mod edit;
mod led;
mod object;
mod rebuild;
mod repair;
mod size;

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt as _};
use plimsoll_proto::ids::{ClusterId, LeaderEpoch, PartitionId};
use plimsoll_proto::v1::RemoteLog;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, mpsc};

use crate::invariants::{self, Commit};
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;
use crate::names::{self, Origin};
use crate::suspects::PartitionSuspects;
use crate::{Claims, Retention, Store, Sweeper, Violation};
use edit::Edit;
pub use led::{BLOCK_BYTES, CopySource, Led, Local, Piece};
use object::Object;
use repair::Repair;
use size::ObjectSize;

/// Objects that a node has in memory, for all its partitions.
const OBJECTS_AT_ONCE: usize = 6;
/// A round begins no object after this time, because nothing is evicted before its commit.
const ROUND: Duration = Duration::from_secs(1);
/// Pause after a round that could do nothing.
const STUCK_PAUSE: Duration = Duration::from_secs(1);
/// Expiry does not wait for a round that takes longer.
const ROUND_OVERDUE: Duration = Duration::from_secs(3);
/// Objects stay this long after their commit, for the readers whose metadata is older.
const GRACE: Duration = Duration::from_secs(2);
/// Commits whose objects wait for their deletion. A sweep finds those of further ones.
const DELETIONS_QUEUED: usize = 256;

/// Uploads for all partitions that a node leads.
pub struct Uploader {
    store: Store,
    cluster: ClusterId,
    pub(crate) manifests: Arc<Manifests>,
    sweeper: Sweeper,
    claims: Arc<Claims>,
    memory: Semaphore,
    object_size: ObjectSize,
}

/// The objects that a commit has made useless. `None` if nothing was committed.
type Outcome = Result<Option<Vec<String>>, Violation>;

/// The commit that a round works for.
struct WantedCommit {
    folder: String,
    origin: Origin,
}

impl Uploader {
    pub(crate) fn new(
        store: Store,
        cluster: ClusterId,
        manifests: Arc<Manifests>,
        sweeper: Sweeper,
        claims: Arc<Claims>,
    ) -> Self {
        Self {
            store,
            cluster,
            manifests,
            sweeper,
            claims,
            memory: Semaphore::new(OBJECTS_AT_ONCE),
            object_size: ObjectSize::new(),
        }
    }

    /// A dry run: the first offset that these limits keep of an uploaded log, and the bytes before it. `None` if the manifest
    /// can't be read.
    pub async fn expiry_under(&self, log: &RemoteLog, retention: Retention) -> Option<(u64, u64)> {
        let edit = Edit::begin(&self.manifests, log, retention).await.ok()?;
        Some((edit.start, log.bytes.saturating_sub(edit.manifest.sum().map_or(0, |kept| kept.bytes))))
    }

    /// Works for one partition, and retries whatever fails. Never returns; drop it when the epoch ends. That is safe at
    /// any moment. A violated rule [stops](Store::stopped_job) all work for the partition.
    pub async fn run(&self, partition: PartitionId, epoch: LeaderEpoch, led: &impl Led) {
        let ((unlisted, queued), sweep_soon) = (mpsc::channel(DELETIONS_QUEUED), Notify::new());
        let work = futures::future::try_join3(
            self.rounds(partition, epoch, led, unlisted, &sweep_soon),
            self.delete(queued).map(Ok),
            Box::pin(self.sweep(partition, epoch, led, &sweep_soon)),
        );
        if let Err(violation) = work.await {
            self.store.stop_job(&format!("uploads and expiry of {partition}"), violation).await;
        }
    }

    async fn rounds(
        &self,
        partition: PartitionId,
        epoch: LeaderEpoch,
        led: &impl Led,
        unlisted: mpsc::Sender<Vec<String>>,
        sweep_soon: &Notify,
    ) -> Result<(), Violation> {
        // The objects of a former leader, or of a round that was given up, are useless only after the next commit.
        let mut may_have_orphans = true;
        let own = self.store.folder_of(self.cluster);
        let folder = names::folder(own, &partition);
        let aim_after = |log: &RemoteLog| WantedCommit {
            folder: folder.clone(),
            origin: Origin { version: log.version + 1, epoch },
        };
        let suspects = self.manifests.suspects.of(folder.clone());
        loop {
            if suspects.any().now_or_never().is_some() {
                // One answer of the store proves no loss.
                self.store.host().clock.sleep(STUCK_PAUSE).await;
                let Some(log) = led.committed() else { continue };
                let aim = aim_after(&log);
                let repair = Box::pin(Repair::new(self, led, &aim, log, suspects.take()).run());
                if self.beside_expiry(led, &aim, repair).await? {
                    sweep_soon.notify_one();
                }
            }
            let Some(local) = led.state().await.filter(|local| local.is_due(own)) else {
                futures::future::select(Box::pin(led.woken()), Box::pin(suspects.any())).await;
                continue;
            };
            let aim = aim_after(&local.remote);
            let outcome = if local.needs_fresh_copy(own) {
                may_have_orphans = true;
                self.beside_expiry(led, &aim, Box::pin(self.copy_afresh(led, &aim, local))).await?
            } else {
                self.beside_expiry(led, &aim, Box::pin(self.round(led, &aim, local, &suspects))).await?
            };
            let Some(names) = outcome else {
                may_have_orphans = true;
                self.store.host().clock.sleep(STUCK_PAUSE).await;
                continue;
            };
            may_have_orphans |= unlisted.try_send(names).is_err();
            if std::mem::take(&mut may_have_orphans) {
                sweep_soon.notify_one();
            }
        }
    }

    async fn beside_expiry<T>(
        &self,
        led: &impl Led,
        aim: &WantedCommit,
        work: impl Future<Output = Result<T, Violation>>,
    ) -> Result<T, Violation> {
        tokio::select! {
            biased;
            outcome = work => outcome,
            Err(violation) = Box::pin(self.expire_in_place(led, aim)) => Err(violation),
        }
    }

    /// Waits until the node may write to the store.
    async fn admitted(&self) {
        self.store.persist(|| self.store.verify()).await;
        self.store.persist(|| self.claims.confirm()).await;
    }

    async fn round(
        &self,
        led: &impl Led,
        aim: &WantedCommit,
        local: Local,
        suspects: &PartitionSuspects,
    ) -> Outcome {
        let before = &local.remote;
        self.admitted().await;
        let mut edit = tokio::select! {
            biased;
            edit = self.store.persist_job(|| Edit::begin(&self.manifests, before, local.retention)) => edit?,
            () = suspects.any() => return Ok(None),
        };
        if self.manifests.is_inherited(before) {
            // The original may have deleted the objects of records that this restored cluster has on its disks.
            let to = edit.manifest.sum().map_or(before.end, |listed| listed.from);
            let Some((objects, _)) = self.upload_all(led, aim, edit.start.max(local.start), to).await else {
                return Ok(None);
            };
            edit.manifest.entries.splice(..0, objects);
        }
        let (objects, last_epoch) = self.upload(led, aim, local.from(), local.due_to).await;
        let may_lack_tombstones =
            local.copy.is_some() && source(led).await.is_none_or(|now| now.dropped_to > local.from());
        if may_lack_tombstones || (objects.is_empty() && !edit.is_changed) {
            return Ok(None);
        }
        let end = objects.last().map_or(before.end, Entry::to);
        self.extend(aim, &mut edit.manifest, objects).await;
        let last_epoch = last_epoch.map_or(before.last_epoch, |epoch| epoch.0);
        self.commit(led, aim, before, edit, RemoteLog { end, last_epoch, ..before.clone() }).await
    }

    /// Replaces the copy of a log in one commit, so that the back-up never lacks a key.
    async fn copy_afresh(&self, led: &impl Led, aim: &WantedCommit, local: Local) -> Outcome {
        let (before, dropped_to) = (&local.remote, local.copy.unwrap_or_default().dropped_to);
        self.admitted().await;
        let (mut edit, mut next) = (Edit::anew(before), RemoteLog { dropped_to, ..before.clone() });
        let (mut from, mut to) = (local.start.max(before.start), local.settled_to);
        while from < to {
            let Some((objects, last_epoch)) = self.upload_all(led, aim, from, to).await else {
                return Ok(None);
            };
            next.end = objects.last().map_or(0, Entry::to).max(next.end);
            next.last_epoch = last_epoch.map_or(next.last_epoch, |epoch| epoch.0);
            self.extend(aim, &mut edit.manifest, objects).await;
            // Meanwhile cleaning may have dropped the tombstone of a copied value, or a value that a later record replaces.
            match led.state().await.and_then(|now| Some((now.copy?, now.settled_to))) {
                Some((now, settled_to)) if now.dropped_to == dropped_to && now.replaced_to <= settled_to => {
                    (from, to) = (to, if now.replaced_when_read > to { settled_to } else { to });
                }
                _ => return Ok(None),
            }
        }
        self.commit(led, aim, before, edit, next).await
    }

    /// Adds entries to a manifest, and writes the pages that they fill.
    async fn extend(&self, aim: &WantedCommit, manifest: &mut Manifest, entries: Vec<Entry>) {
        for entry in entries {
            manifest.entries.push(entry);
            while let Some(page) = manifest.take_page() {
                manifest.entries.push(Entry::page(self.write(aim, &page, names::PAGE).await, &page));
            }
        }
    }

    /// Writes the manifest, and commits it. `next` has the fields that do not follow from the manifest.
    async fn commit(
        &self,
        led: &impl Led,
        aim: &WantedCommit,
        before: &RemoteLog,
        mut edit: Edit,
        next: RemoteLog,
    ) -> Outcome {
        let (store, version) = (&self.store, aim.origin.version);
        let mut next = edit.manifest.describe(RemoteLog {
            start: edit.start,
            version,
            manifest: String::new(),
            recovered_epoch: 0,
            ..next
        });
        let is_empty = edit.manifest.entries.is_empty();
        if !is_empty {
            edit.manifest.log = Some(next.clone());
            next.manifest = self.write(aim, &edit.manifest, names::MANIFEST).await;
        }
        // No retry: if a directory was not mounted for a moment, the objects may lie below its mount point.
        if store.verify().await.is_err() {
            return Ok(None);
        }
        edit.unlisted.push(before.manifest.clone());
        edit.unlisted.retain(|name| self.manifests.is_own(name));
        Commit {
            folder: &aim.folder,
            before,
            next: &next,
            manifest: &edit.manifest,
            unlisted: &edit.unlisted,
        }
        .check()?;
        store.persist(|| self.claims.confirm()).await;
        if !is_empty {
            self.manifests.replace(&before.manifest, &next.manifest, edit.manifest);
        }
        Ok(led
            .commit(next)
            .await
            .then_some(edit.unlisted)
            .inspect(|unlisted| self.manifests.forget(unlisted)))
    }

    /// Expires records while a round is stuck. It writes no manifest, so it also frees a store that is full. The manifest
    /// then lists deleted objects, but only before the start of the log. Cancel safe: a later round deletes the same objects.
    async fn expire_in_place(&self, led: &impl Led, aim: &WantedCommit) -> Result<(), Violation> {
        let (store, mut deleted_to) = (&self.store, 0);
        loop {
            store.host().clock.sleep(ROUND_OVERDUE).await;
            let Some(local) = led.state().await.filter(|local| local.retention.is_due(&local.remote)) else {
                continue;
            };
            let edit =
                store.persist_job(|| Edit::begin(&self.manifests, &local.remote, local.retention)).await?;
            // The next round needs the pages.
            let mut expired = edit.unlisted;
            expired.retain(|name| name.ends_with(names::RECORDS) && self.manifests.is_own(name));
            if expired.is_empty() || edit.start <= deleted_to {
                continue;
            }
            invariants::expired(&aim.folder, &expired, edit.start)?;
            store.persist(|| self.claims.confirm()).await;
            led.commit_start(edit.start).await;
            store.host().clock.sleep(GRACE).await;
            store.persist(|| self.claims.delete(&expired)).await;
            deleted_to = edit.start;
        }
    }

    /// As [`Self::upload`], for all these records. `None` if some can't be read now.
    async fn upload_all(
        &self,
        led: &impl Led,
        aim: &WantedCommit,
        mut from: u64,
        to: u64,
    ) -> Option<(Vec<Entry>, Option<LeaderEpoch>)> {
        let (mut all, mut last_epoch) = (Vec::new(), None);
        while from < to {
            let (objects, epoch) = self.upload(led, aim, from, to).await;
            last_epoch = epoch.or(last_epoch);
            from = match objects.last() {
                Some(last) => last.to(),
                None => match led.read(from, to).await {
                    Piece::Gone(next) if next > from => next,
                    Piece::Gone(_) | Piece::Batches { .. } | Piece::Later => return None,
                },
            };
            all.extend(objects);
        }
        Some((all, last_epoch))
    }

    /// Uploads the first of these records. Returns their objects in order, and the epoch of the last record.
    async fn upload(
        &self,
        led: &impl Led,
        aim: &WantedCommit,
        mut from: u64,
        to: u64,
    ) -> (Vec<Entry>, Option<LeaderEpoch>) {
        let clock = &self.store.host().clock;
        let (mut puts, mut objects, mut last_epoch) = (FuturesOrdered::new(), Vec::new(), None);
        let mut ends_at = None;
        while from < to && ends_at.is_none_or(|at| clock.now() < at) {
            let mut gathering = Box::pin(self.gather(led, from, to)).fuse();
            let (object, memory) = loop {
                futures::select_biased! {
                    put = puts.select_next_some() => objects.push(put),
                    gathered = gathering => break gathered,
                }
            };
            let Some(object) = object else { break };
            ends_at.get_or_insert(clock.now() + ROUND);
            (from, last_epoch) = (object.offsets().end, object.last_epoch());
            puts.push_back(self.put(aim, object, memory));
        }
        while let Some(put) = puts.next().await {
            objects.push(put);
        }
        (objects, last_epoch)
    }

    async fn gather(
        &self,
        led: &impl Led,
        from: u64,
        to: u64,
    ) -> (Option<Object>, Option<SemaphorePermit<'_>>) {
        let memory = self.memory.acquire().await.ok();
        (Object::gather(led, from, to, self.object_size.bytes()).await, memory)
    }

    async fn put(&self, aim: &WantedCommit, object: Object, _memory: Option<SemaphorePermit<'_>>) -> Entry {
        let name = aim.origin.name(
            &aim.folder,
            object.offsets(),
            self.store.host().random.next_u64(),
            names::RECORDS,
        );
        let clock = &self.store.host().clock;
        let began = clock.now();
        self.store.persist(|| self.store.put(&name, object.parts())).await;
        self.object_size.note(object.bytes(), clock.now().saturating_sub(began));
        object.into_entry(name)
    }

    /// Writes a manifest or a page, and returns its name.
    async fn write(&self, aim: &WantedCommit, manifest: &Manifest, kind: &str) -> String {
        let (sum, bytes) = (manifest.sum().unwrap_or_default(), manifest.to_bytes());
        let name = aim.origin.name(&aim.folder, sum.from..sum.to, self.store.host().random.next_u64(), kind);
        self.store.persist(|| self.store.put(&name, vec![bytes.clone()])).await;
        name
    }

    async fn delete(&self, mut queued: mpsc::Receiver<Vec<String>>) {
        let mut commits = Vec::new();
        while queued.recv_many(&mut commits, DELETIONS_QUEUED).await > 0 {
            self.store.host().clock.sleep(GRACE).await;
            let names = std::mem::take(&mut commits).concat();
            self.store.persist(|| self.claims.delete(&names)).await;
        }
    }

    async fn sweep(
        &self,
        partition: PartitionId,
        epoch: LeaderEpoch,
        led: &impl Led,
        soon: &Notify,
    ) -> Result<(), Violation> {
        let (clock, mut pause) = (&self.store.host().clock, Sweeper::FIRST_PAUSE);
        loop {
            if clock.timeout(pause, soon.notified()).await.is_ok() {
                pause = Sweeper::FIRST_PAUSE;
                continue;
            }
            self.sweeper.partition(partition, epoch, || led.committed()).await?;
            pause = Sweeper::pause_after(pause);
        }
    }
}

async fn source(led: &impl Led) -> Option<CopySource> {
    led.state().await?.copy
}
