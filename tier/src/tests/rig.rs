//! A partition and a store in memory, on a clock that moves only when everything waits.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_host::{Clock, Host, Random, Task};
use plimsoll_proto::batch::{BatchBuilder, Compression, RecordParts, iter_batches, stamp};
use plimsoll_proto::ids::{ClusterId, LeaderEpoch, Offset, PartitionId, TopicId};
use plimsoll_proto::v1::{AbortedTransaction, RemoteLog, StoreClaim};

use crate::{
    ClaimRegistry, CopySource, Led, Local, Objects, Piece, ReadError, Retention, Store, StoreError, Tier,
    TopicIds, Wanted,
};

pub(super) const PARTITION: PartitionId = PartitionId { topic_id: TopicId([7; 16]), index: 0 };
/// The partition gives this many records, each a batch, for one block.
pub(super) const BLOCK_RECORDS: u64 = 2;

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Bytes>,
    /// Writes take effect, but their answer is an error.
    pub(super) loses_answers: bool,
    pub(super) is_down: bool,
    /// The store refuses writes while it has this many objects.
    pub(super) objects_max: Option<usize>,
    /// The size of each range that was read.
    pub(super) downloads: Vec<u64>,
    pub(super) log: RemoteLog,
    pub(super) epoch: u32,
    /// The offsets on the disk of the leader.
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) retention: Retention,
    pub(super) copy: Option<CopySource>,
    /// Makes each record this much larger. Readers can't compare such records.
    pub(super) padding: usize,
    pub(super) requests: u64,
    pub(super) puts: u64,
}

/// The store, the disk of the leader, and the controllers. Each step of them takes 2 ms, and has its effect in the middle.
pub(super) struct World {
    pub(super) host: Host,
    state: Mutex<State>,
}

impl World {
    pub(super) fn new() -> Arc<Self> {
        let host = Host { clock: Clock::simulated(0), random: Random::seeded(1), ..Host::real() };
        Arc::new(Self { host, state: Mutex::default() })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panics with the lock")
    }

    async fn step<T>(&self, effect: impl FnOnce(&mut State) -> T) -> T {
        self.host.clock.sleep(Duration::from_millis(1)).await;
        let result = effect(&mut self.state());
        self.host.clock.sleep(Duration::from_millis(1)).await;
        result
    }

    async fn request<T>(
        &self,
        effect: impl FnOnce(&mut State) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.state().requests += 1;
        self.step(
            |state| if state.is_down { Err(StoreError::Failed("503".to_owned())) } else { effect(state) },
        )
        .await
    }

    /// A node of this cluster that has just started.
    pub(super) async fn node(self: &Arc<Self>, cluster: u8) -> Node {
        let store = Store::new(self.host.clone(), "s3://b".to_owned(), self.clone());
        store.follow(&store.offer(ClusterId([cluster; 16])).await);
        let (tier, loading) = Tier::new(store, ClusterId([cluster; 16]));
        Node { tier, world: self.clone(), _loading: self.host.tasks.spawn("loading", loading) }
    }

    /// The names of all objects but the markers and the claims.
    pub(super) fn names(&self) -> BTreeSet<String> {
        self.state()
            .objects
            .keys()
            .filter(|name| !name.contains("marker") && !name.contains("claims"))
            .cloned()
            .collect()
    }

    /// The objects that the committed log needs. Panics if the store lacks one.
    pub(super) fn needed(&self) -> BTreeSet<String> {
        let (state, mut needed) = (self.state(), BTreeSet::new());
        let mut open = Vec::from_iter(Some(state.log.manifest.clone()).filter(|name| !name.is_empty()));
        while let Some(name) = open.pop() {
            let bytes = state.objects.get(&name).unwrap_or_else(|| panic!("{name} is listed, but deleted"));
            let listed = crate::manifest::Manifest::from_bytes(bytes).unwrap_or_default();
            open.extend(listed.entries.into_iter().map(|entry| entry.name));
            needed.insert(name);
        }
        needed
    }
}

#[async_trait::async_trait]
impl Objects for World {
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        self.request(|state| {
            if state.objects_max.is_some_and(|max| state.objects.len() >= max) {
                return Err(StoreError::Failed("403".to_owned()));
            }
            state.puts += 1;
            let bytes = Bytes::from(parts.concat());
            let former = state.objects.insert(name.to_owned(), bytes.clone());
            assert!(former.as_ref().is_none_or(|former| *former == bytes), "{name} got other bytes");
            if state.loses_answers && former.is_none() {
                Err(StoreError::Failed("500".to_owned()))
            } else {
                Ok(())
            }
        })
        .await
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        self.request(|state| {
            state.downloads.extend(range.as_ref().map(|range| range.end - range.start));
            let bytes = state.objects.get(name).ok_or_else(|| StoreError::NotFound(name.to_owned()))?;
            let at = |position| usize::try_from(position).expect("a small object").min(bytes.len());
            Ok(range.map_or_else(|| bytes.clone(), |range| bytes.slice(at(range.start)..at(range.end))))
        })
        .await
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let child =
            |name: &String| Some(format!("{folder}/{}", name.strip_prefix(folder)?.split('/').nth(1)?));
        self.request(|state| {
            Ok(Vec::from_iter(state.objects.keys().filter_map(child).collect::<BTreeSet<_>>()))
        })
        .await
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.request(|state| {
            state.objects.retain(|name, _| !names.contains(name));
            Ok(())
        })
        .await
    }
}

/// The batch at an offset. Its timestamp and its append time are ten times the offset.
pub(super) fn batch(offset: u64) -> Bytes {
    padded(offset, 0)
}

fn padded(offset: u64, padding: usize) -> Bytes {
    let value = [&offset.to_be_bytes()[..], &vec![0; padding]].concat();
    let mut builder = BatchBuilder::new(Compression::None);
    let timestamp_ms = i64::try_from(offset * 10).expect("a small offset");
    let record = RecordParts::<&[u8]> { value: Some(&value), timestamp_ms, ..RecordParts::default() };
    builder.push(&record).expect("a small record");
    let mut bytes = builder.build().expect("a batch");
    stamp(&mut bytes, Offset::new(offset).expect("an offset"), LeaderEpoch(1)).expect("a batch");
    bytes.freeze()
}

struct Leader<'a>(&'a World, u32);

impl Led for Leader<'_> {
    fn committed(&self) -> Option<RemoteLog> {
        Some(self.0.state().log.clone())
    }

    async fn woken(&self) {
        self.0.host.clock.sleep(Duration::from_secs(1)).await;
    }

    async fn state(&self) -> Option<Local> {
        let state = self.0.state();
        Some(Local {
            remote: state.log.clone(),
            start: state.start,
            due_to: state.end,
            settled_to: state.end,
            copy: state.copy,
            retention: state.retention,
        })
    }

    async fn read(&self, from: u64, to: u64) -> Piece {
        let padding = self.0.state().padding;
        let batches = (from..to.min(from + BLOCK_RECORDS))
            .map(|offset| padded(offset, padding))
            .collect::<Vec<_>>()
            .concat()
            .into();
        Piece::Batches { batches, aborted: self.0.state().aborted.clone(), appended_ms: Some(from * 10) }
    }

    async fn commit_start(&self, start: u64) {
        let apply =
            |state: &mut State| (state.epoch == self.1).then(|| state.log.start = state.log.start.max(start));
        if self.0.step(apply).await.is_none() {
            std::future::pending::<()>().await;
        }
    }

    async fn commit(&self, next: RemoteLog) -> bool {
        let apply = |state: &mut State| {
            let is_next = state.epoch == self.1 && state.log.version + 1 == next.version;
            is_next.then(|| state.log = RemoteLog { start: state.log.start.max(next.start), ..next })
        };
        if self.0.step(apply).await.is_none() {
            std::future::pending::<()>().await;
        }
        true
    }
}

/// The controllers of one cluster, with their claim.
#[derive(Default)]
pub(super) struct Registry(Mutex<StoreClaim>);

impl Registry {
    pub(super) fn claim(&self) -> MutexGuard<'_, StoreClaim> {
        self.0.lock().expect("no test panics with the lock")
    }

    pub(super) fn backed_up(&self) -> Self {
        Self(Mutex::new(*self.claim()))
    }
}

impl ClaimRegistry for Registry {
    async fn exchange(&self, next: Option<StoreClaim>) -> Option<StoreClaim> {
        let mut claim = self.claim();
        *claim = next.filter(|next| next.generation == claim.generation + 1).unwrap_or(*claim);
        Some(*claim)
    }
}

/// Metadata in which the topic is deleted.
pub(super) fn deleted() -> TopicIds {
    TopicIds { deleted: [PARTITION.topic_id].into(), ..TopicIds::default() }
}

pub(super) struct Node {
    pub(super) tier: Arc<Tier>,
    world: Arc<World>,
    _loading: Task,
}

impl Node {
    /// Is elected at once, and works when the future runs.
    pub(super) fn elected(&self) -> impl Future<Output = ()> {
        self.world.state().epoch += 1;
        let leader = Leader(&self.world, self.world.state().epoch);
        async move { self.tier.uploader.run(PARTITION, LeaderEpoch(leader.1), &leader).await }
    }

    /// Is elected, and is killed after this time.
    pub(super) async fn lead_for(&self, time: Duration) {
        assert!(self.world.host.clock.timeout(time, Box::pin(self.elected())).await.is_err());
    }

    /// Does the work for this time. Returns the stopped job or the fault that the node reports at the end.
    pub(super) async fn report_after(&self, time: Duration, work: impl Future) -> Option<String> {
        let mut work = Box::pin(work);
        assert!(self.world.host.clock.timeout(time, &mut work).await.is_err());
        self.tier.store.stopped_job().or(self.tier.store.fault().map(|(_, error)| error.to_string()))
    }

    /// Reads a whole log, and compares each batch with the original. Returns the gaps.
    pub(super) async fn read_all(&self, log: &RemoteLog) -> Result<Vec<Range<u64>>, StoreError> {
        let (mut from, mut gaps) = (log.start, Vec::new());
        while from < log.end {
            match self
                .tier
                .reader
                .read(PARTITION, log, Wanted { from, limit: log.end, bytes_max: 1 << 20 })
                .await
            {
                Ok(records) => {
                    assert!(!records.batches.is_empty());
                    for read in iter_batches(&records.batches) {
                        assert_eq!(read.expect("a batch").1, batch(from));
                        from += 1;
                    }
                    assert_eq!(records.next_offset, from);
                }
                Err(ReadError::Gap { to }) => gaps.push(std::mem::replace(&mut from, to)..to),
                Err(ReadError::Store(error)) => return Err(error),
            }
        }
        Ok(gaps)
    }
}
