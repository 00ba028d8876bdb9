//! The work of a leader for one partition, in rounds: expire, upload, write the manifest, commit, delete.

mod edit;
mod object;
mod size;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt as _};
use plimsoll_proto::ids::{ClusterId, LeaderEpoch, PartitionId};
use plimsoll_proto::v1::{AbortedTransaction, RemoteLog};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, mpsc};

use crate::invariants::{self, Commit};
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;
use crate::names::{self, Origin};
use crate::{Claims, Retention, Store, Sweeper, Violation};
use edit::Edit;
use object::Object;
use size::ObjectSize;

/// Size of the batches that [`Led::read`] should return.
pub const BLOCK_BYTES: usize = 1 << 20;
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

/// The state of a led partition.
#[derive(Clone, Debug, PartialEq)]
pub struct Local {
    /// The committed state of the uploaded part.
    pub remote: RemoteLog,
    /// First offset on the disk.
    pub start: u64,
    /// End of the records that should be uploaded. Each transaction that begins before it has a committed marker.
    pub due_to: u64,
    /// The limits.
    pub retention: Retention,
}

impl Local {
    /// True if a round has work.
    pub fn is_due(&self, cluster: ClusterId) -> bool {
        self.from() < self.due_to
            || self.retention.is_due(&self.remote)
            || names::is_inherited(cluster, &self.remote)
    }

    fn from(&self) -> u64 {
        self.remote.covered_to().get().max(self.start)
    }
}

/// The result of [`Led::read`].
#[derive(Clone, Debug)]
pub enum Piece {
    /// Whole batches, the first of which has the offset that was asked for.
    Batches {
        /// The batches.
        batches: Bytes,
        /// The aborted transactions that have a batch or their marker among them.
        aborted: Vec<AbortedTransaction>,
        /// Cluster time from which their age counts, if it is known.
        appended_ms: Option<u64>,
    },
    /// The records before this offset are deleted, or lost on all replicas.
    Gone(u64),
    /// The records can't be read now.
    Later,
}

/// A partition that this node leads in one epoch.
pub trait Led: Sync {
    /// The uploaded part, from the latest metadata. `None` if the topic is gone.
    fn committed(&self) -> Option<RemoteLog>;
    /// Waits until the partition may have work.
    fn woken(&self) -> impl Future<Output = ()> + Send;
    /// `None` if the replica does not lead at the moment.
    fn state(&self) -> impl Future<Output = Option<Local>> + Send;
    /// Reads about [`BLOCK_BYTES`] of the records from `from` to `to`.
    fn read(&self, from: u64, to: u64) -> impl Future<Output = Piece> + Send;
    /// Returns when the metadata has this version of the log. Never returns if the node has lost the lead.
    fn commit(&self, next: RemoteLog) -> impl Future<Output = ()> + Send;
    /// As [`Led::commit`], but only moves the start of the log.
    fn commit_start(&self, start: u64) -> impl Future<Output = ()> + Send;
}

/// Uploads for all partitions that a node leads.
pub struct Uploader {
    store: Store,
    cluster: ClusterId,
    manifests: Arc<Manifests>,
    sweeper: Sweeper,
    claims: Arc<Claims>,
    memory: Semaphore,
    object_size: ObjectSize,
}

/// The commit that a round works for.
struct Aim {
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
        loop {
            let Some(local) = led.state().await.filter(|local| local.is_due(self.cluster)) else {
                led.woken().await;
                continue;
            };
            let origin = Origin { version: local.remote.version + 1, epoch };
            let aim = Aim { folder: names::folder(self.cluster, &partition), origin };
            let (round, expiry) =
                (Box::pin(self.round(led, &aim, local)), Box::pin(self.expire_in_place(led, &aim)));
            let outcome = tokio::select! {
                biased;
                outcome = round => outcome?,
                Err(violation) = expiry => return Err(violation),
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

    /// Returns the objects that the commit has made useless. `None` if nothing was committed.
    async fn round(&self, led: &impl Led, aim: &Aim, local: Local) -> Result<Option<Vec<String>>, Violation> {
        let (store, before) = (&self.store, &local.remote);
        store.persist(|| store.verify()).await;
        store.persist(|| self.claims.confirm()).await;
        let mut edit = store.persist_job(|| Edit::begin(&self.manifests, before, local.retention)).await?;
        if self.manifests.is_inherited(before) {
            let Some(objects) = self.upload_again(led, aim, &local, &edit).await else { return Ok(None) };
            edit.manifest.entries.splice(..0, objects);
        }
        let (objects, last_epoch) = self.upload(led, aim, local.from(), local.due_to).await;
        if objects.is_empty() && !edit.is_changed {
            return Ok(None);
        }
        let end = objects.last().map_or(before.end, Entry::to);
        for object in objects {
            edit.manifest.entries.push(object);
            if let Some(page) = edit.manifest.take_page() {
                let name = self.write(aim, &page, names::PAGE).await;
                edit.manifest.entries.push(Entry { name, blocks: Vec::from_iter(page.sum()), is_page: true });
            }
        }
        let is_empty = edit.manifest.entries.is_empty();
        let name =
            if is_empty { String::new() } else { self.write(aim, &edit.manifest, names::MANIFEST).await };
        // No retry: if a directory was not mounted for a moment, the objects may lie below its mount point.
        if store.verify().await.is_err() {
            return Ok(None);
        }

        let next = edit.manifest.describe(RemoteLog {
            start: edit.start,
            end,
            last_epoch: last_epoch.map_or(before.last_epoch, |epoch| epoch.0),
            version: aim.origin.version,
            manifest: name.clone(),
            ..RemoteLog::default()
        });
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
            self.manifests.replace(&before.manifest, &name, edit.manifest);
        }
        led.commit(next).await;
        Ok(Some(edit.unlisted))
    }

    /// Expires records while a round is stuck. It writes no manifest, so it also frees a store that is full. The manifest
    /// then lists deleted objects, but only before the start of the log. Cancel safe: a later round deletes the same objects.
    async fn expire_in_place(&self, led: &impl Led, aim: &Aim) -> Result<(), Violation> {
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

    /// Uploads the local records of a restored cluster whose objects the original has deleted. Returns their objects, which
    /// come before those of the manifest. `None` if the records can't be read now.
    async fn upload_again(
        &self,
        led: &impl Led,
        aim: &Aim,
        local: &Local,
        edit: &Edit,
    ) -> Option<Vec<Entry>> {
        let to = edit.manifest.sum().map_or(local.remote.end, |listed| listed.from);
        let (mut from, mut all) = (edit.start.max(local.start), Vec::new());
        while from < to {
            let (objects, _) = self.upload(led, aim, from, to).await;
            from = match objects.last() {
                Some(last) => last.to(),
                None => match led.read(from, to).await {
                    Piece::Gone(next) if next > from => next,
                    Piece::Gone(_) | Piece::Batches { .. } | Piece::Later => return None,
                },
            };
            all.extend(objects);
        }
        Some(all)
    }

    /// Uploads the first of these records. Returns their objects in order, and the epoch of the last record.
    async fn upload(
        &self,
        led: &impl Led,
        aim: &Aim,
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

    async fn put(&self, aim: &Aim, object: Object, _memory: Option<SemaphorePermit<'_>>) -> Entry {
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
    async fn write(&self, aim: &Aim, manifest: &Manifest, kind: &str) -> String {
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
            self.store.persist_job(|| self.sweeper.partition(partition, epoch, || led.committed())).await?;
            pause = Sweeper::pause_after(pause);
        }
    }
}
