//! An object store in memory. While the faults of a run last, it is slow, fails, and loses answers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_host::{Clock, Host, Random};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::saturate;
use plimsoll_tier::{Objects, Store, StoreError};

use super::faults::{FIRST, LAST};

/// The store keeps one [`Mood`] for this time. Four spells in a row are the same in some runs.
const SPELL: Duration = Duration::from_millis(1500);
/// Longest time between the start of a request and its effect, and between that and the answer.
const DELAY_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mood {
    Well,
    Slow,
    /// Refuses half of the requests.
    Failing,
    /// Carries out all requests, and answers half of them with an error.
    LosingAnswers,
    /// Answers each request with an error at once, and carries out the writes later.
    Late,
    Down,
}

/// The content of the store. It outlives the nodes.
#[derive(Default)]
pub(super) struct Bucket {
    objects: BTreeMap<String, Bytes>,
    /// The names of all objects since the bucket was last lost, also of deleted ones.
    written: BTreeSet<String>,
    /// Writes that are on their way, by the time of their effect. They arrive even if their sender is killed.
    arriving: Vec<(Duration, String, Bytes)>,
    /// Number of requests that got an error.
    pub(super) failed: u64,
    /// True while the store is down for a reason other than its mood.
    pub(super) is_stopped: bool,
    /// Objects that were written twice with different bytes.
    pub(super) overwritten: Vec<String>,
}

impl Bucket {
    pub(super) fn lose(&mut self, name: &str) {
        self.objects.remove(name);
    }

    pub(super) fn lose_all(&mut self) {
        self.objects.clear();
        self.written.clear();
    }

    /// True if this record has been uploaded since the bucket was last lost.
    pub(super) fn has_had(&self, partition: PartitionId, offset: u64) -> bool {
        let folder = format!("/{}/{}/", partition.topic_id, partition.index);
        let offsets = |name: &String| {
            let mut numbers = name.strip_suffix(".records")?.split_once(&folder)?.1.split('-').skip(2);
            Some(numbers.next()?.parse::<u64>().ok()?..numbers.next()?.parse().ok()?)
        };
        self.written.iter().filter_map(offsets).any(|offsets| offsets.contains(&offset))
    }

    /// True if an object with this part in its name contains the text.
    pub(super) fn has_text(&self, part: &str, text: &str) -> bool {
        self.objects
            .iter()
            .any(|(name, bytes)| name.contains(part) && String::from_utf8_lossy(bytes).contains(text))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.objects.keys()
    }
}

/// The store of a run.
#[derive(Clone)]
pub(super) struct ObjectStore {
    seed: u64,
    bucket: Arc<Mutex<Bucket>>,
}

impl ObjectStore {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, bucket: Arc::default() }
    }

    /// The content at this moment.
    pub(super) fn bucket(&self) -> MutexGuard<'_, Bucket> {
        let mut guard = self.bucket.lock().ignore_poison();
        let bucket = &mut *guard;
        for (_, name, bytes) in bucket.arriving.extract_if(.., |(at, ..)| *at <= now()) {
            bucket.written.insert(name.clone());
            if bucket.objects.insert(name.clone(), bytes.clone()).is_some_and(|former| former != bytes) {
                bucket.overwritten.push(name);
            }
        }
        guard
    }

    /// The store as a storage node reaches it.
    pub(super) fn seen_by(&self, spu: u8, host: &Host) -> Store {
        let random = Random::seeded(host.random.next_u64());
        let way = Way { store: self.clone(), spu, clock: host.clock.clone(), random };
        Store::new(host.clone(), "s3://simulated".to_owned(), Arc::new(way))
    }

    /// A spell concerns all nodes, or only one.
    fn mood(&self, spu: u8) -> Mood {
        use Mood::{Down, Failing, Late, LosingAnswers, Slow, Well};
        let length = if self.seed.is_multiple_of(3) { 4 * SPELL } else { SPELL };
        let spell = u64::try_from(now().as_millis() / length.as_millis()).unwrap_or(0);
        let random = Random::seeded(self.seed.rotate_left(17) ^ spell);
        let moods = [Well, Well, Well, Slow, Failing, LosingAnswers, Late, Down];
        let (mood, only) = (moods[usize::try_from(random.below(8)).unwrap_or(0)], random.below(8));
        let is_concerned = !(1..=3).contains(&only) || only == u64::from(spu);
        if self.bucket().is_stopped {
            return Down;
        }
        if is_concerned && (FIRST..LAST).contains(&now()) { mood } else { Well }
    }
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

struct Way {
    store: ObjectStore,
    spu: u8,
    clock: Clock,
    random: Random,
}

impl Way {
    /// `written` is the object that the request writes. `effect` does everything else.
    async fn request<T>(
        &self,
        written: Option<(&str, Bytes)>,
        effect: impl FnOnce(&mut Bucket) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let (mood, is_unlucky) = (self.store.mood(self.spu), self.random.below(2) == 0);
        let delay = |is_long| self.random.jitter(if is_long { DELAY_MAX } else { Duration::from_millis(20) });
        let (there, back) = (delay(matches!(mood, Mood::Slow | Mood::Late)), delay(mood == Mood::Slow));
        let is_refused = mood == Mood::Down || (mood == Mood::Failing && is_unlucky);
        if let Some((name, bytes)) = written.filter(|_| !is_refused) {
            self.store.bucket().arriving.push((now() + there, name.to_owned(), bytes));
        }
        let mut answer = None;
        if !is_refused && mood != Mood::Late {
            self.clock.sleep(there + Duration::from_millis(1)).await;
            answer = Some(effect(&mut self.store.bucket()))
                .filter(|_| !(mood == Mood::LosingAnswers && is_unlucky));
        }
        self.clock.sleep(back).await;
        answer.unwrap_or_else(|| {
            self.store.bucket().failed += 1;
            Err(StoreError::Failed(format!("the store is {mood:?}")))
        })
    }
}

#[async_trait::async_trait]
impl Objects for Way {
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        self.request(Some((name, parts.concat().into())), |_| Ok(())).await
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let read = |bucket: &mut Bucket| {
            let bytes = bucket.objects.get(name).ok_or_else(|| StoreError::NotFound(name.to_owned()))?;
            let at = |position| saturate::<usize>(position).min(bytes.len());
            Ok(range.map_or_else(|| bytes.clone(), |range| bytes.slice(at(range.start)..at(range.end))))
        };
        self.request(None, read).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let within = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let child =
            |name: &String| Some(format!("{within}{}", name.strip_prefix(&within)?.split('/').next()?));
        let list = |bucket: &mut Bucket| {
            Ok(Vec::from_iter(bucket.names().filter_map(child).collect::<BTreeSet<_>>()))
        };
        self.request(None, list).await
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let delete = |bucket: &mut Bucket| {
            bucket.objects.retain(|name, _| !names.contains(name));
            Ok(())
        };
        self.request(None, delete).await
    }
}
