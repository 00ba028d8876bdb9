//! Finds one page of records, within limits. Dropping the future ends the search.
//!
//! ```text
//!   forward:    log start |......[ searched ->   ]..........| end       the oldest matches first
//!   backward:   log start |..[ step 3 ->  ][ 2 ->][1>]......| end       the newest first
//!                            ^ the next page ends here
//! ```
//!
//! A log can be read only forward, and its offsets may have no records. So a backward search takes steps that double, until
//! it has a page.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_advice::place::Place;
use plimsoll_client::{Client, Consumer, Offset, PartitionId, StartAt, TopicId};
use plimsoll_host::Host;
use plimsoll_proto::numbers::saturate;
use plimsoll_schema::{Decoder, Warnings};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::filter::Filter;
use super::payload::Excerpt;
use crate::problem::Problem;
use crate::session::{Answer, in_time};

pub(super) const PAGE_RECORDS: usize = 50;
const EXCERPT_BYTES: usize = 2048;
/// Limits of one search, which its partitions share.
const RECORDS_MAX: u64 = 100_000;
const BYTES_MAX: u64 = 64 << 20;
const TIME_MAX: Duration = Duration::from_secs(5);
const PARTITIONS_AT_ONCE: usize = 8;
const SEARCHES_AT_ONCE: usize = 4;
/// A live view that nobody has watched for this long begins anew, because compaction may have removed its records.
const WATCHED: Duration = Duration::from_secs(20);

/// Limits the searches and downloads of all users together, and so their memory and their load on the nodes.
#[derive(Clone)]
pub(crate) struct Searches(Arc<Semaphore>);

impl Default for Searches {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SEARCHES_AT_ONCE)))
    }
}

impl Searches {
    pub(super) async fn turn(&self, host: &Host) -> Answer<OwnedSemaphorePermit> {
        let turn = host.clock.timeout(2 * TIME_MAX, self.0.clone().acquire_owned()).await;
        turn.ok().and_then(Result::ok).ok_or_else(|| Problem::unavailable("Too many searches are running."))
    }
}

/// The partitions to search, each with the offset at which the search goes on. `None` stands for the start of its course.
pub(super) type Cursor = BTreeMap<u32, Option<u64>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    Forward(Place),
    /// From the end, for a page of this many records.
    Backward(usize),
    /// Backward, again and again.
    Live,
}

impl Course {
    pub(super) fn is_backward(self) -> bool {
        !matches!(self, Self::Forward(_))
    }

    pub(super) fn page_records(self) -> usize {
        match self {
            Self::Backward(records) => records.min(PAGE_RECORDS),
            Self::Forward(_) | Self::Live => PAGE_RECORDS,
        }
    }
}

pub(super) struct Search {
    pub(super) client: Client,
    pub(super) host: Host,
    pub(super) topic: String,
    pub(super) topic_id: TopicId,
    pub(super) cursor: Cursor,
    pub(super) course: Course,
    pub(super) filter: Filter,
    pub(super) decoder: Option<Decoder>,
}

#[derive(Default)]
pub(crate) struct Results {
    pub(super) records: Vec<Excerpt>,
    pub(super) searched: u64,
    /// The partitions that have more.
    pub(super) rest: Cursor,
    /// Partitions that did not answer, or not in time.
    pub(super) silent: Vec<u32>,
    /// True if a live view has left out records that it could not search in time.
    pub(super) has_skipped: bool,
    pub(super) warnings: Warnings,
    /// Ends of the searched ranges. A live view goes on there.
    ends: BTreeMap<u32, u64>,
    began: Duration,
}

/// The result in one partition.
#[derive(Default)]
struct Part {
    partition: u32,
    /// All matches in `range`, the oldest first.
    found: VecDeque<Excerpt>,
    range: Range<u64>,
    log: Range<u64>,
    /// Time of the record up to which the search has come.
    reached_ms: Option<i64>,
    searched: u64,
    searched_bytes: u64,
    warnings: Warnings,
}

impl Part {
    /// Nothing is searched yet.
    fn at(partition: u32, log: Range<u64>, offset: u64) -> Self {
        Self { partition, log, range: offset..offset, ..Self::default() }
    }

    fn prepend(&mut self, mut older: Self) {
        older.found.append(&mut self.found);
        self.found = older.found;
        self.range.start = older.range.start;
        self.reached_ms = older.reached_ms.or(self.reached_ms);
        self.searched += older.searched;
        self.searched_bytes += older.searched_bytes;
        for error in older.warnings.all() {
            self.warnings.add(error.clone());
        }
    }

    /// The place of the next page, unless the log ends there.
    fn rest(&self, course: Course) -> Option<u64> {
        if course.is_backward() {
            Some(self.found.back().map_or(self.range.start, |it| it.offset + 1))
                .filter(|at| *at > self.log.start)
        } else {
            Some(self.found.front().map_or(self.range.end, |it| it.offset)).filter(|at| *at < self.log.end)
        }
    }

    /// The time of the next match, the lowest first. Without a match, the time of the records that are not searched yet: the
    /// later matches of other partitions must wait for the next page.
    fn rank(&self, course: Course) -> Option<i128> {
        let next = if course.is_backward() { self.found.back() } else { self.found.front() };
        let unsearched_ms = self.reached_ms.filter(|_| course != Course::Live && self.rest(course).is_some());
        let ms = i128::from(next.map(|it| it.timestamp_ms).or(unsearched_ms)?);
        Some(if course.is_backward() { -ms } else { ms })
    }
}

/// Logs the end of a search, also if the browser has left.
struct Ending(&'static str);

impl Drop for Ending {
    fn drop(&mut self) {
        tracing::debug!("a search {}", self.0);
    }
}

/// A consumer of one partition from an offset to its present end.
pub(super) async fn consumer(client: &Client, topic: &str, partition: u32, from: u64) -> Answer<Consumer> {
    let start = StartAt::Offset(Offset::new(from).map_err(|_| Problem::wrong("No offset is this large."))?);
    let settings = client.consumer(topic).partitions([partition]).start(start);
    Ok(settings.until_fixed_end().prefetch_bytes(2 << 20).build().await?)
}

impl Search {
    /// With `before`, it searches only the records that have come since, and keeps the earlier matches.
    pub(super) async fn run(&self, searches: &Searches, before: Option<&Results>) -> Answer<Results> {
        let _turn = searches.turn(&self.host).await?;
        tracing::debug!("a search begins");
        let mut ending = Ending("was dropped");
        let results = self.all(before).await;
        ending.0 = "has ended";
        results
    }

    async fn all(&self, before: Option<&Results>) -> Answer<Results> {
        let began = self.host.clock.now();
        let before = before.filter(|before| began.saturating_sub(before.began) < WATCHED);
        let seen = before.map(|before| before.ends.clone()).unwrap_or_default();
        let mut kept = before.map(|before| before.records.clone()).unwrap_or_default();
        let mut floors = seen.clone();
        // Read one record again. Then the node checks the permission even while no new record comes.
        if let Some(probe) = kept.first() {
            floors.entry(probe.partition).and_modify(|floor| *floor = floor.saturating_sub(1));
        }
        let floors = &floors;
        let read = |(partition, offset): (u32, Option<u64>)| async move {
            let floor = floors.get(&partition).copied().unwrap_or(0);
            (partition, offset, self.part(partition, offset, floor, began + TIME_MAX).await)
        };
        let mut answers = stream::iter(self.cursor.clone()).map(read).buffer_unordered(PARTITIONS_AT_ONCE);
        let mut parts = Vec::new();
        let mut results = Results { ends: seen.clone(), began, ..Results::default() };
        while let Some((partition, offset, answer)) = answers.next().await {
            match answer {
                Ok(part) => parts.push(part),
                // The next page tries it again, at the same place.
                Err(problem) if problem.may_pass() => drop(results.rest.insert(partition, offset)),
                Err(problem) => return Err(problem),
            }
        }
        results.silent = results.rest.keys().copied().collect();
        parts.sort_by_key(|part| part.partition);
        for part in &mut parts {
            let seen = seen.get(&part.partition).copied();
            part.found.retain(|record| seen.is_none_or(|seen| record.offset >= seen));
            kept.retain(|record| record.partition != part.partition || record.offset >= part.log.start);
            results.has_skipped |= seen.is_some_and(|seen| seen.max(part.log.start) < part.range.start);
            results.ends.insert(part.partition, part.range.end);
            results.searched += part.searched;
            for error in part.warnings.all() {
                results.warnings.add(error.clone());
            }
        }
        results.records = take_page(&mut parts, self.course);
        results.records.extend(kept);
        results.records.truncate(PAGE_RECORDS);
        let rests = parts.iter().filter_map(|part| Some((part.partition, Some(part.rest(self.course)?))));
        results.rest.extend(rests);
        Ok(results)
    }

    /// A backward search does not go below `floor`.
    async fn part(&self, partition: u32, offset: Option<u64>, floor: u64, until: Duration) -> Answer<Part> {
        let clock = &self.host.clock;
        let late = || Problem::unavailable("The time of the search has passed.");
        if clock.now() >= until {
            return Err(late());
        }
        let time = match self.course {
            Course::Forward(place) if offset.is_none() => place.time_ms(clock.wall_ms()),
            _ => None,
        };
        let id = PartitionId { topic_id: self.topic_id, index: partition };
        let ends = in_time(self.host.clone(), self.client.partition_ends(id, time)).await?;
        let log = ends.log_start..ends.records_end.unwrap_or(ends.high_watermark).max(ends.log_start);
        let start = match self.course {
            Course::Forward(Place::Earliest) => log.start,
            Course::Forward(Place::Offset(offset)) => offset.get(),
            _ => ends.offset_at_timestamp.unwrap_or(log.end),
        };
        let mut part = Part::at(partition, log.clone(), offset.unwrap_or(start).clamp(log.start, log.end));
        let search = async {
            if !self.course.is_backward() {
                return self.scan(&mut part, log.end).await;
            }
            let offset_bytes = ends.bytes.checked_div(log.end - log.start).unwrap_or(0).max(1);
            let step = (self.share(BYTES_MAX) / offset_bytes).clamp(1, saturate(PAGE_RECORDS));
            self.step_back(&mut part, floor.max(log.start), step).await
        };
        let searched = clock.timeout(until.saturating_sub(clock.now()), search).await;
        match searched {
            Ok(searched) => searched.map(|()| part),
            Err(_) if part.range.is_empty() => Err(late()),
            Err(_) => Ok(part),
        }
    }

    /// One partition's share of a limit.
    fn share(&self, limit: u64) -> u64 {
        limit / saturate::<u64>(self.cursor.len().max(1))
    }

    fn has_enough(&self, part: &Part) -> bool {
        part.found.len() >= self.course.page_records()
            || part.searched >= self.share(RECORDS_MAX)
            || part.searched_bytes >= self.share(BYTES_MAX)
    }

    /// Extends the range of `part` downward. Cancel safe: the newest records of a step come last, so only whole steps count.
    async fn step_back(&self, part: &mut Part, floor: u64, mut step: u64) -> Answer<()> {
        while part.range.start > floor && !self.has_enough(part) {
            let start = part.range.start.saturating_sub(step).max(floor);
            let mut older = Part::at(part.partition, part.log.clone(), start);
            self.scan(&mut older, part.range.start).await?;
            part.prepend(older);
            step = step.saturating_mul(2);
        }
        Ok(())
    }

    /// Extends the range of `part` up to `end`. Cancel safe.
    async fn scan(&self, part: &mut Part, end: u64) -> Answer<()> {
        if part.range.end >= end {
            return Ok(());
        }
        let mut consumer =
            Box::pin(consumer(&self.client, &self.topic, part.partition, part.range.end)).await?;
        let is_backward = self.course.is_backward();
        while part.range.end < end && (is_backward || !self.has_enough(part)) {
            let Some(mut record) =
                consumer.next().await.transpose()?.filter(|record| record.offset.get() < end)
            else {
                part.range.end = end;
                break;
            };
            for error in super::decode(self.decoder.as_ref(), &mut record).await {
                part.warnings.add(error);
            }
            // Decoding takes time. This lets the limit of time act, and other pages be served.
            tokio::task::consume_budget().await;
            if !is_backward || part.searched == 0 {
                part.reached_ms = Some(record.timestamp_ms);
            }
            part.range.end = record.offset.get() + 1;
            part.searched += 1;
            let headers = record.headers.iter().flat_map(|(key, value)| [Some(key), value.as_ref()]);
            let all = headers.chain([record.key.as_ref(), record.value.as_ref()]).flatten();
            part.searched_bytes += all.map(|bytes| bytes.len() as u64).sum::<u64>();
            if self.filter.matches(&record) {
                part.found.push_back(Excerpt::new(&record, EXCERPT_BYTES));
            }
            if part.found.len() > PAGE_RECORDS {
                part.range.start = part.found.pop_front().map_or(0, |dropped| dropped.offset + 1);
            }
        }
        Ok(())
    }
}

/// Takes a page from all partitions by time, keeping the order of each.
fn take_page(parts: &mut [Part], course: Course) -> Vec<Excerpt> {
    let next = || {
        let ranked = parts.iter_mut().filter_map(|part| Some((part.rank(course)?, part)));
        let (_, part) = ranked.min_by_key(|(rank, part)| (*rank, part.found.is_empty()))?;
        if course.is_backward() { part.found.pop_back() } else { part.found.pop_front() }
    };
    std::iter::from_fn(next).take(course.page_records()).collect()
}
