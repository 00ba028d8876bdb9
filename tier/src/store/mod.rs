//! The object store of a node: time limits, retries, and the fault that the node reports.

mod azure;
mod dialect;
mod directory;
mod faults;
mod google;
mod http;
mod keys;
mod library;
mod object_file;
mod pace;
mod s3;
mod settings;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use plimsoll_host::Host;
use plimsoll_host::retry::Backoff;
use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::{ObjectStoreInfo, StoreFaultKind};
use tokio::sync::{Notify, Semaphore};

use crate::invariants::JobError;
use crate::{Violation, names, size};
use faults::Faults;
use pace::Pace;
pub use settings::{Bucket, StorePlace, StoreSettings};

const MARKER_TEXT: &[u8] = b"A Plimsoll cluster keeps records here. Do not delete this object.\n";
const MARKER_MAX: Duration = Duration::from_secs(5);
const GET_MAX: Duration = Duration::from_secs(20);
/// A store counts as full when work has failed for this long, while each reading of the marker has succeeded.
const FULL_AFTER: Duration = Duration::from_secs(20);
/// Also for downloads of records: up to 64 MiB of them share the link.
const WRITE_MAX: Duration = Duration::from_secs(60);
/// A list takes one request for each 1,000 objects.
const LIST_MAX: Duration = Duration::from_secs(600);
/// Longest pause before a retry.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Pause between two readings of the marker. They find a fault while nothing is uploaded.
const WATCH_PAUSE: Duration = Duration::from_secs(5);
/// The same while the store is away. Full disks wait for its return, and only one task of a node asks so often.
const WATCH_PAUSE_AWAY: Duration = Duration::from_millis(200);
/// Most objects in one request to delete, as in S3.
const DELETES_MAX: usize = 1000;
/// Most requests in flight for the marker, and again for all other work but downloads.
const REQUESTS_AT_ONCE: usize = 48;
/// Most names in one part of a listing.
pub(crate) const LISTED_MAX: usize = if cfg!(test) { 100 } else { 10_000 };
/// Most characters of the store's own words in an error.
const WORDS_MAX: usize = 600;

/// A failed request. A write may still have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store has no object with this name.
    #[error("the object store has no object {0}")]
    NotFound(String),
    /// The object with this name is not what was written.
    #[error("the object {0} is damaged")]
    Damaged(String),
    /// Any other failure, for people. A retry may work.
    #[error("{0}")]
    Failed(String),
}

impl StoreError {
    /// The name of the object, if the store has answered that it is missing or damaged.
    pub(crate) fn lost_object(&self) -> Option<&str> {
        match self {
            Self::NotFound(name) | Self::Damaged(name) => Some(name),
            Self::Failed(_) => None,
        }
    }

    /// A failure in the words of the store, on one line.
    fn failed(why: impl ToString) -> Self {
        let words = why.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        Self::Failed(words.chars().filter(|it| !it.is_control()).take(WORDS_MAX).collect())
    }
}

/// The operations of a store. Names are relative, with `/` between folders. No call needs a time limit of its own.
#[async_trait::async_trait]
pub trait Objects: Send + Sync {
    /// Writes the parts as one object, all or nothing. The object is durable when this returns.
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError>;
    /// Reads an object, or a range of it.
    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError>;
    /// The whole names of the objects and folders directly in a folder, in any order. The empty name is the root.
    async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError>;
    /// The first `most` objects of a folder whose whole names sort behind `after`.
    async fn list_after(&self, folder: &str, after: &str, most: usize) -> Result<Vec<String>, StoreError> {
        let mut names = self.list(folder).await?;
        // Some stores list a folder as an object within itself.
        names.retain(|name| **name > *after && name != folder);
        names.sort_unstable();
        names.truncate(most);
        Ok(names)
    }
    /// Deletes objects. A name without an object is no error.
    async fn delete(&self, names: &[String]) -> Result<(), StoreError>;
}

/// The requests of a node since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes in successful writes.
    pub uploaded_bytes: u64,
    /// Bytes in successful reads.
    pub downloaded_bytes: u64,
    /// Requests that failed, and objects that were damaged.
    pub errors: u64,
}

/// A store. Clones share its state.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

/// The store that the cluster has recorded, and what the node has seen of its marker.
#[derive(Clone)]
struct RecordedPlace {
    url: String,
    marker: String,
    /// The last answer of the store was that it lacks the marker.
    lacks_marker: bool,
    /// Time of the last reading that failed.
    failed_at: Duration,
    /// Set while the last comparison of the claims has shown that another cluster holds the store.
    rival: Option<StoreError>,
}

struct Inner {
    host: Host,
    url: String,
    objects: Arc<dyn Objects>,
    /// The store of the cluster, once the metadata names it.
    recorded: Mutex<Option<RecordedPlace>>,
    taken_over: OnceLock<ClusterId>,
    is_read_only: AtomicBool,
    awaits_recovery: AtomicBool,
    /// For new work while other work fails. It does not wait behind the retries, because it may be of a kind that works.
    first_attempts: Pace,
    retries: Pace,
    downloads: Pace,
    marker_slots: Semaphore,
    slots: Semaphore,
    faults: Faults<StoreError>,
    stopped_jobs: Faults<String>,
    /// Ends the pauses of all retries.
    returned: Notify,
    uploaded_bytes: AtomicU64,
    downloaded_bytes: AtomicU64,
    errors: AtomicU64,
}

impl Store {
    /// The store at `url`, which `objects` reaches.
    pub fn new(host: Host, url: String, objects: Arc<dyn Objects>) -> Self {
        Self(Arc::new(Inner {
            host,
            url,
            objects,
            recorded: Mutex::default(),
            taken_over: OnceLock::new(),
            is_read_only: AtomicBool::new(false),
            awaits_recovery: AtomicBool::new(false),
            first_attempts: Pace::new(REQUESTS_AT_ONCE),
            retries: Pace::new(REQUESTS_AT_ONCE),
            downloads: Pace::new(REQUESTS_AT_ONCE),
            marker_slots: Semaphore::new(REQUESTS_AT_ONCE),
            slots: Semaphore::new(REQUESTS_AT_ONCE),
            faults: Faults::new(),
            stopped_jobs: Faults::new(),
            returned: Notify::new(),
            uploaded_bytes: AtomicU64::new(0),
            downloaded_bytes: AtomicU64::new(0),
            errors: AtomicU64::new(0),
        }))
    }

    /// The place, in the form in which nodes compare it.
    pub fn url(&self) -> &str {
        &self.0.url
    }

    /// The operations without time limits and retries.
    pub fn objects(&self) -> &dyn Objects {
        &*self.0.objects
    }

    /// The requests so far.
    pub fn traffic(&self) -> Traffic {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let Inner { uploaded_bytes, downloaded_bytes, errors, .. } = &*self.0;
        Traffic {
            uploaded_bytes: of(uploaded_bytes),
            downloaded_bytes: of(downloaded_bytes),
            errors: of(errors),
        }
    }

    /// The error of the work that has been failing for longest, and that time. `None` if no work is being retried.
    ///
    /// The claim of another cluster takes the place of that error. Work waits behind it, and keeps errors that are long past.
    pub fn fault(&self) -> Option<(Duration, StoreError)> {
        let (since, error) = self.0.faults.oldest()?;
        let rival = self.recorded().and_then(|place| place.rival);
        Some((self.0.host.clock.now().saturating_sub(since), rival.unwrap_or(error)))
    }

    pub(crate) fn note_rival(&self, rival: Option<StoreError>) {
        if let Some(place) = self.0.recorded.lock().ignore_poison().as_mut() {
            place.rival = rival;
        }
    }

    /// The cause of the fault, as far as the marker tells it.
    pub fn fault_kind(&self) -> StoreFaultKind {
        let Some(place) = self.recorded() else { return StoreFaultKind::Unspecified };
        let answers_for = self.0.host.clock.now().saturating_sub(place.failed_at);
        if place.lacks_marker {
            StoreFaultKind::NoMarker
        } else if self.fault().is_some_and(|(age, _)| age.min(answers_for) >= FULL_AFTER) {
            StoreFaultKind::Full
        } else {
            StoreFaultKind::Unspecified
        }
    }

    /// The job that a violated rule has stopped first, and that rule, for people.
    pub fn stopped_job(&self) -> Option<String> {
        self.0.stopped_jobs.oldest().map(|(_, words)| words)
    }

    /// Takes the place of a job that must not go on. Never returns. [`Store::stopped_job`] names the job until this is dropped.
    pub async fn stop_job(&self, job: &str, violation: Violation) {
        let stopped = self.0.stopped_jobs.begin(self.0.host.clock.now());
        stopped.note(format!("{job}: {violation}"));
        std::future::pending::<()>().await;
    }

    /// Reads the marker from time to time. When the store is back after a fault, the retries go on at once. Never returns.
    pub async fn watch(&self) {
        loop {
            let mut attempts = 0_u64;
            let verify = || {
                attempts += 1;
                self.read_marker()
            };
            self.retry(WATCH_PAUSE_AWAY, None, verify).await;
            if attempts > 1 {
                self.0.returned.notify_waiters();
            }
            self.0.host.clock.sleep(WATCH_PAUSE).await;
        }
    }

    /// Writes a new marker, and returns the record that makes this place the store of the cluster. Retries until it works.
    /// A node that only reads takes the marker of another cluster.
    pub async fn offer(&self, cluster: ClusterId) -> ObjectStoreInfo {
        let url = self.0.url.clone();
        let awaits_recovery = self.awaits_recovery();
        if self.is_read_only() {
            let marker = self.persist(|| self.any_marker()).await;
            return ObjectStoreInfo {
                url,
                marker,
                is_read_only: true,
                awaits_recovery,
                ..Default::default()
            };
        }
        let marker = names::marker(cluster, self.0.host.random.next_u64());
        self.persist(|| self.put(&marker, vec![Bytes::from_static(MARKER_TEXT)])).await;
        ObjectStoreInfo { url, marker, awaits_recovery, ..Default::default() }
    }

    async fn any_marker(&self) -> Result<String, StoreError> {
        for cluster in self.folders().await? {
            for name in self.list(&cluster.to_string()).await? {
                if names::is_marker(&name) && self.get(&name, None).await? == MARKER_TEXT {
                    return Ok(name);
                }
            }
        }
        Err(StoreError::failed(format!("the node only reads, but no cluster has written to {}", self.0.url)))
    }

    /// The clusters that have a folder here.
    pub(crate) async fn folders(&self) -> Result<Vec<ClusterId>, StoreError> {
        Ok(self.list_few("").await?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// The folder in which this cluster writes and deletes.
    pub(crate) fn folder_of(&self, cluster: ClusterId) -> ClusterId {
        self.0.taken_over.get().copied().unwrap_or(cluster)
    }

    /// From now on, each write and each deletion fails without a request.
    pub fn forbid_changes(&self) {
        self.0.is_read_only.store(true, Ordering::Relaxed);
    }

    /// A new cluster that records this store turns its clients away until it is recovered.
    pub fn await_recovery(&self) {
        self.0.awaits_recovery.store(true, Ordering::Relaxed);
    }

    /// True after [`Self::await_recovery`].
    pub fn awaits_recovery(&self) -> bool {
        self.0.awaits_recovery.load(Ordering::Relaxed)
    }

    /// True after [`Self::forbid_changes`].
    pub fn is_read_only(&self) -> bool {
        self.0.is_read_only.load(Ordering::Relaxed)
    }

    /// Takes the store that the cluster has recorded. Its place never changes, but a fresh start gives it another marker.
    pub fn follow(&self, recorded: &ObjectStoreInfo) {
        let mut known = self.0.recorded.lock().ignore_poison();
        if known.as_ref().is_none_or(|known| known.marker != recorded.marker) {
            *known = Some(RecordedPlace {
                url: recorded.url.clone(),
                marker: recorded.marker.clone(),
                lacks_marker: false,
                failed_at: self.0.host.clock.now(),
                rival: None,
            });
        }
        if let Ok(folder) = ClusterId::from_slice(&recorded.folder) {
            self.0.taken_over.get_or_init(|| folder);
        }
        if recorded.is_read_only {
            self.forbid_changes();
        }
    }

    /// Checks that this is the place that the cluster has recorded, and that it answers.
    ///
    /// # Errors
    /// [`StoreError::Failed`], with the remedy if the place is another one.
    pub async fn verify(&self) -> Result<(), StoreError> {
        let _slot = self.0.marker_slots.acquire().await;
        self.read_marker().await
    }

    fn recorded(&self) -> Option<RecordedPlace> {
        self.0.recorded.lock().ignore_poison().clone().filter(|place| !place.marker.is_empty())
    }

    async fn read_marker(&self) -> Result<(), StoreError> {
        let RecordedPlace { url: theirs, marker, .. } = self
            .recorded()
            .ok_or_else(|| StoreError::failed("the cluster has recorded no object store yet"))?;
        let ours = &self.0.url;
        if *ours != theirs {
            return Err(StoreError::failed(format!("the node names {ours}, but the cluster uses {theirs}")));
        }
        let is_there = match self.limited(MARKER_MAX, self.0.objects.get(&marker, None)).await {
            Err(StoreError::NotFound(_)) => Ok(false),
            // A marker that somebody has made by hand says nothing about the other objects.
            answer => answer.map(|text| text == MARKER_TEXT),
        };
        if let Some(place) = self.0.recorded.lock().ignore_poison().as_mut().filter(|it| it.marker == marker)
        {
            place.lacks_marker = is_there.as_ref().map_or(place.lacks_marker, |is_there| !is_there);
            if is_there != Ok(true) {
                place.failed_at = self.0.host.clock.now();
            }
        }
        is_there?.then_some(()).ok_or_else(|| {
            StoreError::failed(format!(
                "{ours} lacks the marker {marker}; check that it is mounted, and that all nodes reach the same place; \
                 if its content is lost, run `plimsoll cluster object-store --start-afresh`"
            ))
        })
    }

    /// Writes, reads, lists and deletes a small object, and looks for the marker of the cluster.
    ///
    /// # Errors
    /// The step that failed, with its error.
    pub async fn check(&self, cluster: ClusterId) -> Result<(), String> {
        let step = |what: &'static str| move |error: StoreError| format!("{what}: {error}");
        if self.recorded().is_some() {
            self.verify().await.map_err(step("reading the marker"))?;
        }
        if self.is_read_only() {
            return self.any_marker().await.map(drop).map_err(step("listing"));
        }
        let (folder, name) = names::probe(cluster, self.0.host.random.next_u64());
        let text = Bytes::from(name.clone());
        self.put(&name, vec![text.clone()]).await.map_err(step("writing"))?;
        let (read, listed) = (self.get(&name, None).await, self.list(&folder).await);
        self.delete(std::slice::from_ref(&name)).await.map_err(step("deleting"))?;
        let is_same = read.map_err(step("reading"))? == text;
        let is_listed = listed.map_err(step("listing"))?.contains(&name);
        if is_same && is_listed { Ok(()) } else { Err("the store does not show what was written".to_owned()) }
    }

    /// Repeats work until it succeeds. Meanwhile [`Store::fault`] tells its error. Cancel safe.
    pub async fn persist<T, F>(&self, work: impl FnMut() -> F) -> T
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        if self.fault().is_some() {
            self.0.first_attempts.turn(&self.0.host.clock).await;
        }
        self.retry(RETRY_PAUSE_MAX, Some(&self.0.retries), work).await
    }

    /// As [`Store::persist`], but a violated rule ends the retries.
    pub(crate) async fn persist_job<T, F>(&self, mut job: impl FnMut() -> F) -> Result<T, Violation>
    where
        F: Future<Output = Result<T, JobError>>,
    {
        let sort = |result| match result {
            Ok(done) => Ok(Ok(done)),
            Err(JobError::Violation(violation)) => Ok(Err(violation)),
            Err(JobError::Store(error)) => Err(error),
        };
        self.persist(|| job().map(sort)).await
    }

    async fn retry<T, F>(&self, pause_max: Duration, pace: Option<&Pace>, mut work: impl FnMut() -> F) -> T
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let Host { clock, random, .. } = &self.0.host;
        let mut pauses = Backoff::new(Duration::from_millis(50), pause_max, random);
        let mut fault = None;
        loop {
            let (began, returned) = (clock.now(), self.0.returned.notified());
            match work().await {
                Ok(done) => {
                    self.0.first_attempts.succeeded();
                    // Work that never failed says nothing about the requests that do, such as writes to a full bucket.
                    if fault.is_some() {
                        self.0.retries.succeeded();
                    }
                    return done;
                }
                Err(error) => fault.get_or_insert_with(|| self.0.faults.begin(began)).note(error),
            }
            let _ = clock.timeout(pauses.next_pause(), returned).await;
            if let Some(pace) = pace {
                pace.turn(clock).await;
            }
        }
    }

    pub(crate) fn host(&self) -> &Host {
        &self.0.host
    }

    pub(crate) async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let bytes = parts.iter().map(Bytes::len).sum();
        self.change(self.0.objects.put(name, parts)).await?;
        self.0.uploaded_bytes.fetch_add(size(bytes), Ordering::Relaxed);
        Ok(())
    }

    pub(crate) async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let limit = if name.ends_with(names::RECORDS) { WRITE_MAX } else { GET_MAX };
        self.0.downloads.turn(&self.0.host.clock).await;
        let answer = self.limited(limit, self.0.objects.get(name, range)).await;
        if !matches!(answer, Err(StoreError::Failed(_))) {
            self.0.downloads.succeeded();
        }
        let bytes = answer?;
        self.0.downloaded_bytes.fetch_add(size(bytes.len()), Ordering::Relaxed);
        Ok(bytes)
    }

    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        self.queued(LIST_MAX, self.0.objects.list(folder)).await
    }

    /// A part of a listing, in order. It is the last one if it has fewer than [`LISTED_MAX`] names.
    pub(crate) async fn list_after(&self, folder: &str, after: &str) -> Result<Vec<String>, StoreError> {
        let mut names = self.queued(WRITE_MAX, self.0.objects.list_after(folder, after, LISTED_MAX)).await?;
        names.sort_unstable();
        Ok(names)
    }

    /// The names behind `after` that are `wanted`, in order.
    pub(crate) async fn find(
        &self,
        folder: &str,
        mut after: String,
        wanted: impl Fn(&String) -> bool,
    ) -> Result<Vec<String>, StoreError> {
        let mut found = Vec::new();
        loop {
            let part = self.list_after(folder, &after).await?;
            let next = part.get(LISTED_MAX - 1).cloned();
            found.extend(part.into_iter().filter(&wanted));
            let Some(next) = next else { return Ok(found) };
            after = next;
        }
    }

    /// As [`Store::list`], for a folder that one request can list.
    pub(crate) async fn list_few(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        self.queued(GET_MAX, self.0.objects.list(folder)).await
    }

    pub(crate) async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        for some in names.chunks(DELETES_MAX) {
            self.change(self.0.objects.delete(some)).await?;
        }
        Ok(())
    }

    /// Counts an object that failed its check.
    pub(crate) fn damaged(&self, name: &str) -> StoreError {
        self.0.errors.fetch_add(1, Ordering::Relaxed);
        StoreError::Damaged(name.to_owned())
    }

    async fn change(&self, request: impl Future<Output = Result<(), StoreError>>) -> Result<(), StoreError> {
        if self.is_read_only() {
            return Err(StoreError::failed("the node has object_store_read_only, and changes no object"));
        }
        self.queued(WRITE_MAX, request).await
    }

    async fn queued<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let _slot = self.0.slots.acquire().await;
        self.limited(limit, request).await
    }

    async fn limited<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let silent =
            |_| Err(StoreError::failed(format!("{} did not answer in {} s", self.0.url, limit.as_secs())));
        let answer = self.0.host.clock.timeout(limit, request).await.unwrap_or_else(silent);
        self.0.errors.fetch_add(answer.is_err().into(), Ordering::Relaxed);
        answer
    }
}
