//! Reads the log for a worker, and locks the records that it finds.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::{BatchHeader, Thinning, iter_batches};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{ErrorDetail, LockedRecords, Reason};

use super::state::{Queue, QueueMemory};
use super::window::Grant;
use crate::runtime::{FetchJob, Fetched, NodeHandle};

/// Most reads of one partition for one answer. Released records may lie far apart.
const READS_MAX: usize = 8;
/// Longest wait for memory. Only an answer without records waits, because others would hold memory meanwhile.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(1);

/// Takes what a read at `from` tells about the log. Returns false if the queue must wait.
pub(super) fn note(
    state: &mut QueueMemory,
    from: u64,
    job: &FetchJob,
    read: &Result<Fetched, ErrorDetail>,
) -> bool {
    match read {
        Ok(fetched) if !fetched.batches.is_empty() => {
            state.readable_to =
                if job.read_committed { fetched.last_stable_offset } else { fetched.high_watermark }.get();
            state.window.pass(0..fetched.log_start.get());
        }
        Err(detail) if detail.reason() == Reason::OffsetTrimmed && detail.log_start > from => {
            state.window.pass(if detail.lost { from } else { 0 }..detail.log_start);
        }
        Ok(_) | Err(_) => {
            state.readable_to = state.readable_to.min(from);
            return false;
        }
    }
    true
}

/// `None` if the partition has nothing for this answer. Only the first batch may exceed `bytes_max`.
pub(super) async fn lock(
    node: &NodeHandle,
    queue: &Queue,
    grant: &mut Grant,
    bytes_max: usize,
    holds_records: bool,
) -> Option<LockedRecords> {
    let mut record_bytes = queue.reading.lock().await;
    let (mut batches, mut ranges, mut bytes, mut read_to) = (Vec::<Bytes>::new(), Vec::new(), 0, 0);
    for _ in 0..READS_MAX {
        let next = queue.look(|state| state.window.next().filter(|_| state.signals.has_records));
        let Some(from) = next.filter(|from| *from >= read_to && grant.left() > 0 && bytes < bytes_max) else {
            break;
        };
        let wanted = saturate::<usize>(grant.left()).saturating_mul(*record_bytes);
        let job = FetchJob {
            bytes_max: wanted.min(bytes_max - bytes),
            ..queue.read_at(from, &node.metadata().settings)
        };
        let mut read = node.peek(job).await;
        if read.as_ref().is_ok_and(|fetched| fetched.lacking_bytes > 0) {
            if holds_records || bytes > 0 {
                break;
            }
            read = node.peek(FetchJob { wait_max: MEMORY_WAIT_MAX, ..job }).await;
        }
        let _content = match &read {
            Ok(fetched) if has_thinned(&fetched.batches) => node.admit_content(&fetched.batches).await,
            Ok(_) | Err(_) => None,
        };
        let now = node.clock().now();
        queue.change(|state| {
            note(state, from, &job, &read);
            let Ok(fetched) = &read else { return };
            read_to = from;
            // Neighbours stay one slice, so most answers need no copy.
            let (mut begin, mut end) = (0, 0);
            for (header, batch) in iter_batches(&fetched.batches).map_while(Result::ok) {
                let before = ranges.last().copied();
                for run in records_in(&header, &batch, fetched) {
                    state.window.pass(read_to..run.start);
                    read_to = read_to.max(run.end);
                    state.window.lock(run, grant, now, &mut ranges);
                }
                state.window.pass(read_to..header.end_offset().get());
                read_to = header.end_offset().get();
                end += batch.len();
                if ranges.last().copied() == before {
                    begin = end;
                } else {
                    *record_bytes = batch.len().div_ceil(header.record_count as usize);
                    bytes += batch.len();
                    batches.pop_if(|_| begin + batch.len() < end);
                    batches.push(fetched.batches.slice(begin..end));
                }
                if grant.left() == 0 {
                    break;
                }
            }
        });
    }
    let batches = if batches.len() > 1 {
        node.memory().answers.hold(batches.concat().into())
    } else {
        batches.pop()?
    };
    Some(LockedRecords {
        topic_id: queue.partition.topic_id.to_bytes(),
        partition: queue.partition.index,
        batches,
        ranges,
    })
}

/// True if only the content of a batch tells which of its offsets have records.
fn has_thinned(batches: &Bytes) -> bool {
    iter_batches(batches)
        .map_while(Result::ok)
        .any(|(header, _)| header.record_count != header.offset_count())
}

/// The offsets of a batch that have a record for workers.
fn records_in(header: &BatchHeader, batch: &[u8], fetched: &Fetched) -> Vec<Range<u64>> {
    let producer = header.producer.filter(|_| header.transactional).map(|producer| producer.id);
    let mut aborted = fetched.aborted.iter().filter(|it| Some(it.producer) == producer);
    let mut runs = Vec::<Range<u64>>::new();
    if header.control
        || header.record_count == 0
        || aborted.any(|it| (it.first_offset..=it.marker_offset).contains(&header.base_offset))
    {
        return runs;
    }
    let add = |record: &plimsoll_proto::batch::KeyedRecord<'_>| match runs.last_mut() {
        Some(last) if last.end == record.offset.get() => last.end += 1,
        Some(_) | None => runs.push(record.offset.get()..record.offset.get() + 1),
    };
    if header.record_count == header.offset_count()
        || Thinning::open(batch).and_then(|it| it.for_each(add)).is_err()
    {
        runs.clear();
        runs.push(header.base_offset.get()..header.end_offset().get());
    }
    runs
}
