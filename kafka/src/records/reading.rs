//! Reads the partitions of one Fetch within its limits, and waits for enough records.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use plimsoll_proto::ids::Offset;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{ErrorDetail, Reason};
use plimsoll_spu::runtime::{FetchFrom, FetchJob, Fetched, Offer};

use super::cleaned;
use crate::broker::Broker;
use crate::offsets_view;

/// No partition gets more than an equal share among this many, so that a busy one does not keep the others from being read.
const SHARES_MAX: usize = 16;
/// Smallest share of a partition in a large answer. Many small reads cost more than few large ones.
const SHARE_BYTES_MIN: usize = 256 << 10;
/// A wait asks for at least this much. If no more has come, its records go into the answer without another read.
const WAIT_BYTES_MIN: usize = 16 << 10;
/// Longest wait for memory. After that the answer has no records, and the client asks again.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(1);
/// Longest wait for a single batch from the object store.
const DOWNLOAD_WAIT_MAX: Duration = Duration::from_secs(4);

/// The limits of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Only the first batch of the answer may exceed this size.
    pub(super) bytes_max: usize,
    /// The answer waits for this many bytes, but not beyond the deadline.
    pub(super) bytes_min: usize,
    pub(super) deadline: Duration,
    /// True if the client can take a batch without records.
    pub(super) takes_empty_batch: bool,
}

/// One partition of the request.
struct Part {
    /// Its `bytes_max` is the limit of the client for this partition.
    job: FetchJob,
    result: Result<Fetched, ErrorDetail>,
    /// False if `result` has all that the partition had when it was last asked.
    needs_read: bool,
    takes_empty_batch: bool,
}

impl Part {
    fn size(&self) -> usize {
        self.result.as_ref().map_or(0, |fetched| fetched.batches.len())
    }

    /// True if the log has more records than the result. Those in the object store count only once they are downloaded, so
    /// the request waits for them as it does for new ones.
    fn has_more(&self) -> bool {
        let end = |read: &Fetched| {
            if self.job.read_committed { read.last_stable_offset } else { read.high_watermark }
        };
        self.needs_read
            || self.result.as_ref().is_ok_and(|read| read.next_offset < end(read) && self.size() > 0)
    }

    fn lacks_memory(&self) -> bool {
        self.result.as_ref().is_ok_and(|fetched| fetched.lacking_bytes > 0)
    }

    /// Bytes that count towards the minimum. As in Apache Kafka, a backlog counts up to the limit of its partition.
    fn available(&self) -> usize {
        if self.has_more() { self.job.bytes_max.max(self.size()) } else { self.size() }
    }

    /// Leaves the records for a later read.
    fn put_back(&mut self) {
        if let Ok(fetched) = &mut self.result
            && !fetched.batches.is_empty()
        {
            (fetched.batches, fetched.aborted, self.needs_read) = (Bytes::new(), Vec::new(), true);
        }
    }
}

/// Returns a result for each job. Answers when enough bytes are there, when a
/// partition has an error, or at the deadline.
pub(super) async fn read(
    broker: &Broker,
    jobs: impl Iterator<Item = FetchJob>,
    bounds: Bounds,
) -> Vec<Result<Fetched, ErrorDetail>> {
    let mut parts: Vec<Part> = jobs
        .map(|job| Part {
            job,
            result: Ok(Fetched::default()),
            needs_read: true,
            takes_empty_batch: bounds.takes_empty_batch,
        })
        .collect();
    read_within(broker, &mut parts, bounds.bytes_max).await;
    let available = parts.iter().map(Part::available).fold(0, usize::saturating_add);
    let is_due = parts.iter().any(|part| part.result.is_err() || part.needs_read || part.lacks_memory());
    if !is_due && available < bounds.bytes_min && broker.host.clock.now() < bounds.deadline {
        let ends: Vec<Option<FetchJob>> = parts.iter().map(behind).collect();
        // A client may wait for a minute. Its records take no memory meanwhile.
        parts.iter_mut().for_each(Part::put_back);
        wait(broker, &mut parts, ends, bounds.bytes_min - available, bounds.deadline).await;
        if parts.iter().any(Part::has_more) || parts.iter().map(Part::size).sum::<usize>() > bounds.bytes_max
        {
            parts.iter_mut().for_each(Part::put_back);
            read_within(broker, &mut parts, bounds.bytes_max).await;
        }
    }
    // Only an answer without records waits for memory, because others would hold memory meanwhile. It gets one partition.
    if parts.iter().all(|part| part.size() == 0)
        && let Some(part) = parts.iter_mut().find(|part| part.lacks_memory())
    {
        part.job.wait_max = MEMORY_WAIT_MAX;
        let job = FetchJob { bytes_max: part.job.bytes_max.min(bounds.bytes_max), ..part.job };
        Box::pin(read_one(broker, part, job, Offer::default())).await;
    }
    parts.into_iter().map(|part| part.result).collect()
}

/// Reads the partitions that need it, in the order of the request, up to `limit` bytes.
async fn read_within(broker: &Broker, parts: &mut [Part], limit: usize) {
    // A single partition needs one message anyway, so it saves the lists of an offer.
    if let [part @ Part { needs_read: true, .. }] = parts {
        let job = FetchJob { bytes_max: part.job.bytes_max.min(limit), ..part.job };
        return read_one(broker, part, job, Offer::default()).await;
    }
    let parts: Vec<&mut Part> = parts.iter_mut().filter(|part| part.needs_read).collect();
    let share = limit / parts.len().clamp(1, SHARES_MAX);
    let share_min = if limit >= SHARES_MAX * SHARE_BYTES_MIN { SHARE_BYTES_MIN } else { 1 };
    let job_of = |part: &&mut Part| FetchJob { bytes_max: part.job.bytes_max.min(share), ..part.job };
    // The view of offsets is no log of a volume.
    let with_kind = |job: FetchJob| (job, !offsets_view::has(broker, job.partition));
    let jobs: Vec<(FetchJob, bool)> = parts.iter().map(job_of).map(with_kind).collect();
    let of_logs: Vec<FetchJob> = jobs.iter().filter(|(_, is_log)| *is_log).map(|(job, _)| *job).collect();
    let mut offers = broker.node.offers(&of_logs, limit).await.into_iter();
    let mut taken = 0;
    let mut is_full = false;
    for (part, (job, is_log)) in parts.into_iter().zip(jobs) {
        let offer = is_log.then(|| offers.next()).flatten().unwrap_or_default();
        if taken > 0 && (is_full || offer.lacks_room()) {
            part.result = match offer.ends() {
                Some(ends) => Ok(ends),
                None => Box::pin(fetch(broker, FetchJob { from: FetchFrom::Latest, ..job })).await,
            };
            continue;
        }
        read_one(broker, part, job, offer).await;
        if taken > 0 && taken + part.size() > limit {
            part.put_back();
            is_full = true;
        }
        taken += part.size();
        is_full |= taken > 0 && taken + share_min > limit;
    }
}

async fn read_one(broker: &Broker, part: &mut Part, job: FetchJob, offer: Offer) {
    let first = accept(broker, job, offer).await;
    part.result = match first {
        Ok(fetched) if cleaned::has_empty_batch(&fetched.batches) => {
            Box::pin(cleaned::only_records(broker, job, fetched, part.takes_empty_batch)).await
        }
        other => other,
    };
    part.needs_read = false;
}

/// The job that waits for new records of a partition. `None` if the client's limit lets no more into this answer.
fn behind(part: &Part) -> Option<FetchJob> {
    let fetched = part.result.as_ref().ok().filter(|_| !part.has_more())?;
    let bytes_max = part.job.bytes_max.saturating_sub(part.size());
    (bytes_max > 0 || part.size() == 0).then_some(FetchJob {
        from: FetchFrom::Offset(fetched.next_offset),
        bytes_max,
        ..part.job
    })
}

/// Waits until `missing` more bytes have come, and marks the partitions that got them. Each new record is counted once.
/// Only records that end the wait are kept, so none takes memory during it.
async fn wait(
    broker: &Broker,
    parts: &mut [Part],
    ends: Vec<Option<FetchJob>>,
    mut missing: usize,
    deadline: Duration,
) {
    let clock = &broker.host.clock;
    let next = |index: usize, job: FetchJob, missing: usize| async move {
        let wait_max = deadline.saturating_sub(clock.now());
        let bytes_max = job.bytes_max.min(missing.max(WAIT_BYTES_MIN));
        (index, job, fetch(broker, FetchJob { bytes_max, wait_max, ..job }).await)
    };
    let waits = ends.into_iter().enumerate().filter_map(|(index, job)| Some(next(index, job?, missing)));
    let mut waiting: FuturesUnordered<_> = waits.collect();
    loop {
        // When enough has come, the partitions that have answered meanwhile still go into this answer.
        let woken = if missing > 0 { waiting.next().await } else { waiting.next().now_or_never().flatten() };
        let Some((index, job, result)) = woken else { break };
        match result {
            // The volume has no place for another waiter. The client gets this partition with its next request.
            Err(detail) if detail.reason() == Reason::MemoryPressure => {}
            Err(_) => (parts[index].needs_read, missing) = (true, 0),
            Ok(fetched) if fetched.batches.is_empty() => {}
            Ok(fetched) => {
                let size = fetched.batches.len();
                missing = missing.saturating_sub(size);
                let part = &mut parts[index];
                if missing == 0 && !part.needs_read && !cleaned::has_empty_batch(&fetched.batches) {
                    part.result = Ok(fetched);
                    continue;
                }
                part.needs_read = true;
                if missing > 0 && size < job.bytes_max {
                    let from = FetchFrom::Offset(fetched.next_offset);
                    waiting.push(next(
                        index,
                        FetchJob { from, bytes_max: job.bytes_max - size, ..job },
                        missing,
                    ));
                }
            }
        }
    }
    if missing > 0 {
        clock.sleep_until(deadline).await;
    }
}

/// Reads as [`plimsoll_spu::runtime::NodeHandle::peek`], but goes on behind records that no replica has any more.
///
/// Consumers take the gap for one that compaction left. "Out of range" would send them to the start or to the end of the
/// log, so that they repeat or skip records that are whole.
pub(super) async fn fetch(broker: &Broker, job: FetchJob) -> Result<Fetched, ErrorDetail> {
    accept(broker, job, Offer::default()).await
}

async fn accept(broker: &Broker, mut job: FetchJob, mut offer: Offer) -> Result<Fetched, ErrorDetail> {
    if offsets_view::has(broker, job.partition) {
        let fetched = Box::pin(broker.offsets_view.fetch(broker, job)).await?;
        let memory = broker.node.memory().answers.take(fetched.batches.len()).await;
        return Ok(Fetched { batches: memory.attach(fetched.batches), ..fetched });
    }
    loop {
        let result = broker.node.accept(job, std::mem::take(&mut offer)).await;
        let Some(behind) = result.as_ref().err().and_then(|detail| behind_loss(job.from, detail)) else {
            return result;
        };
        let why = format!("records of partition {} before offset {behind} are lost", job.partition);
        broker.complain(&job.partition.to_string(), "clients skip lost records", &why);
        job.from = FetchFrom::Offset(behind);
    }
}

/// Reads the batch with a committed offset, or the next one if that is lost. Waits for it if it is in the object store.
pub(super) async fn batch_at(
    broker: &Broker,
    partition: PartitionId,
    offset: Offset,
) -> Result<Bytes, ErrorDetail> {
    let job = FetchJob {
        partition,
        from: FetchFrom::Offset(offset),
        bytes_max: 1,
        any_replica: false,
        leader_epoch: None,
        read_committed: false,
        wait_max: Duration::ZERO,
    };
    let mut fetched = fetch(broker, job).await?;
    if fetched.awaits_download(false) {
        fetched = fetch(broker, FetchJob { wait_max: DOWNLOAD_WAIT_MAX, ..job }).await?;
    }
    if fetched.awaits_download(false) {
        return Err(ErrorDetail::not_written(Reason::VolumeFailed, "the object store is slow"));
    }
    Ok(fetched.batches)
}

/// The first offset behind lost records, if the read began in them.
fn behind_loss(from: FetchFrom, detail: &ErrorDetail) -> Option<Offset> {
    let FetchFrom::Offset(from) = from else { return None };
    Offset::new(detail.log_start).ok().filter(|behind| detail.lost && *behind > from)
}
