//! Large batches of producers, which jobs write side by side.
//!
//! ```text
//!   +---------------+------------+--------------+--------+
//!   | the log       | in a job   | queued       |        |     the allocated blocks of the active segment
//!   +---------------+------------+--------------+--------+
//!                   ^ the log ends here until the job has ended
//! ```
//!
//! A log has one write at a time, which takes the batches that have queued up. Only a batch that nothing but the disk can
//! refuse is queued. Reads and syncs go on meanwhile. Any other use of the log [finishes](finish) its queue first.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::batch::CheckedBatch;
use plimsoll_proto::disk::{DiskLevel, WriteClass};
use plimsoll_proto::ids::{LeaderEpoch, PartitionId};
use plimsoll_proto::numbers::saturate;

use super::{Logs, append};
use crate::fs::{Disk, DiskError, DiskFile};
use crate::log::{AppendError, Appended, PlacedBatch};
use crate::volume::Volume;
use crate::volume::context::Context;
use crate::volume::handoff::{Handoff, Work};
use crate::volume::jobs::{JobKind, Task};

/// Number of jobs that run side by side.
pub(in crate::volume) const LANES: usize = 4;
/// Beyond this many queued bytes, the thread of the volume writes further batches itself. That slows the producers down.
const QUEUED_BYTES_MAX: u64 = 16 << 20;
/// Largest number of batches in one write.
const BATCHES_MAX: usize = 64;
/// The thread of the volume writes the queues itself while they hold less than this many small batches. That is quicker than
/// waking another thread.
const SMALL_BATCHES_A_JOB: u64 = 8;
/// A further lane is woken only for this many bytes.
const LANE_BYTES_MIN: u64 = 512 << 10;

/// The result for a queued batch.
pub type QueuedResult = (PartitionId, Result<Appended, AppendError>);

#[derive(Default)]
pub(crate) struct Writes {
    /// No queue is empty.
    queues: BTreeMap<PartitionId, Queue>,
    /// The logs that wait for a lane, the longest first. Some may have been finished since.
    waiting: VecDeque<PartitionId>,
    bytes: u64,
    /// For each lane, the beginning of its job in flight.
    in_flight: [Option<Duration>; LANES],
    last_lane: usize,
    pub(in crate::volume) results: Vec<QueuedResult>,
}

#[derive(Default)]
struct Queue {
    /// A write has the first ones.
    batches: Vec<PlacedBatch>,
    write: Option<Handoff<Write>>,
}

struct Write {
    file: Arc<dyn DiskFile>,
    batches: Vec<PlacedBatch>,
}

impl Work for Write {
    fn run(&mut self, _: &dyn Disk) -> Result<(), DiskError> {
        let pieces: Vec<&[u8]> = self.batches.iter().flat_map(PlacedBatch::pieces).collect();
        self.file.write_pieces(&pieces, self.batches[0].position)
    }
}

fn size(batches: &[PlacedBatch]) -> u64 {
    batches.iter().map(PlacedBatch::size).sum()
}

impl Writes {
    /// The batches that will follow the end of a log.
    pub(super) fn of(&self, partition: &PartitionId) -> &[PlacedBatch] {
        self.queues.get(partition).map_or(&[], |queue| &queue.batches)
    }

    pub(super) fn bytes_of(&self, partition: &PartitionId) -> u64 {
        size(self.of(partition))
    }

    /// Size of all queues.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn in_flight_since(&self) -> Option<Duration> {
        self.in_flight.into_iter().flatten().min()
    }
}

/// Returns false if the batch must take the ordinary way. Near the marks of the disk, all batches do.
pub(crate) fn queue(
    logs: &mut Logs,
    partition: &PartitionId,
    (batch, epoch): (&CheckedBatch, LeaderEpoch),
    cx: &mut Context,
) -> bool {
    let bytes = logs.writes.bytes + batch.size();
    let has_room = cx.space.level() == DiskLevel::Normal
        && cx.space.free_bytes().saturating_sub(bytes) > cx.space.marks().bytes(DiskLevel::Reclaim).enter
        && bytes <= QUEUED_BYTES_MAX
        && cx.check_room(WriteClass::Produce, bytes, Duration::ZERO).is_ok();
    let Some(entry) = logs.get(partition).filter(|entry| has_room && !entry.is_lent()) else { return false };
    let at = (cx.time.now(), cx.time.ms(), cx.space.capacity_bytes());
    let Some(placed) = entry.log().place(logs.writes.of(partition), batch, epoch, at) else { return false };
    let Writes { queues, waiting, .. } = &mut logs.writes;
    let queue = queues.entry(*partition).or_insert_with(|| {
        waiting.push_back(*partition);
        Queue::default()
    });
    queue.batches.push(placed);
    logs.writes.bytes = bytes;
    true
}

/// Writes the queues on this thread if they are too small for a job.
pub(crate) fn finish_small(logs: &mut Logs, cx: &mut Context) {
    let small_bytes = saturate::<u64>(cx.settings.small_batch_bytes);
    if logs.writes.bytes < SMALL_BATCHES_A_JOB * small_bytes && logs.writes.in_flight_since().is_none() {
        finish_all(logs, cx);
    }
}

/// Divides the waiting logs among the free lanes.
pub(crate) fn begin(logs: &mut Logs, cx: &mut Context) {
    for _ in 0..LANES {
        if logs.writes.waiting.is_empty() {
            return;
        }
        let lane = (logs.writes.last_lane + 1) % LANES;
        logs.writes.last_lane = lane;
        if logs.writes.in_flight[lane].is_some() {
            continue;
        }
        let share = (logs.writes.bytes / saturate::<u64>(LANES)).max(LANE_BYTES_MIN);
        let mut writes = Vec::new();
        let mut bytes = 0;
        while bytes < share
            && let Some(partition) = logs.writes.waiting.pop_front()
        {
            bytes += logs.writes.bytes_of(&partition);
            writes.extend(begin_write(logs, &partition, cx).map(|write| (partition, write)));
        }
        if !writes.is_empty() {
            logs.writes.in_flight[lane] = Some(cx.time.now());
            cx.jobs.push(WriteAll { lane, writes });
        }
    }
}

/// `None` if the log has no queue or has a write already, or if the volume has failed.
fn begin_write(logs: &mut Logs, partition: &PartitionId, cx: &mut Context) -> Option<Handoff<Write>> {
    let queue = logs.writes.queues.get_mut(partition).filter(|queue| queue.write.is_none())?;
    if let Err(error) = cx.check_open(size(&queue.batches)) {
        refuse(&mut logs.writes, partition, &error);
        return None;
    }
    let file = logs.entries.get(partition).and_then(|entry| entry.log().segments().active().shared_file());
    let file = file.expect("a log with a queue stays open");
    let batches = queue.batches.iter().take(BATCHES_MAX).cloned().collect();
    let (ours, of_job) = Handoff::pair(Write { file, batches });
    queue.write = Some(ours);
    Some(of_job)
}

/// Waits for the write of a log, or does it here. Then moves the end of the log.
fn end_write(logs: &mut Logs, partition: &PartitionId, cx: &mut Context) {
    let Some(write) = logs.writes.queues.get_mut(partition).and_then(|queue| queue.write.take()) else {
        return;
    };
    let (Write { file, batches }, result) = write.take_back(cx.disk.as_ref());
    let bytes = size(&batches);
    let ended = logs.update(partition, cx, |entry, env| {
        entry.log_mut().expect("no job borrows a log with a queue").end_write(env, &*file, &batches, result)
    });
    let ended = ended.expect("a log with a queue exists");
    // A sync may have failed meanwhile. Nothing is acknowledged after that.
    let appended = append::end(logs, partition, bytes, ended, cx).and_then(|all| match cx.check_open(0) {
        Err(AppendError::VolumeFailed { cause, .. }) => {
            Err(AppendError::VolumeFailed { cause, written: true })
        }
        Ok(()) | Err(_) => Ok(all),
    });
    let writes = &mut logs.writes;
    let log_end = match appended {
        Ok(all) => all.log_end,
        Err(error) => return refuse(writes, partition, &error),
    };
    writes.results.extend(batches.iter().map(|batch| (*partition, Ok(batch.appended(log_end)))));
    writes.bytes -= bytes;
    let queue = writes.queues.get_mut(partition).expect("it had the write");
    queue.batches.drain(..batches.len());
    if queue.batches.is_empty() {
        writes.queues.remove(partition);
    } else {
        writes.waiting.push_back(*partition);
    }
}

/// Gives up the whole queue of a log, because each batch has its place behind those before it.
fn refuse(writes: &mut Writes, partition: &PartitionId, error: &AppendError) {
    let batches = writes.queues.remove(partition).unwrap_or_default().batches;
    writes.bytes -= size(&batches);
    writes.results.extend(batches.iter().map(|_| (*partition, Err(error.clone()))));
}

/// Returns when each queued batch of the log has its result.
pub(crate) fn finish(logs: &mut Logs, partition: &PartitionId, cx: &mut Context) {
    while logs.writes.queues.contains_key(partition) {
        begin_write(logs, partition, cx);
        end_write(logs, partition, cx);
    }
}

pub(crate) fn finish_all(logs: &mut Logs, cx: &mut Context) {
    while let Some(partition) = logs.writes.queues.keys().next().copied() {
        finish(logs, &partition, cx);
    }
    logs.writes.waiting.clear();
}

struct WriteAll {
    lane: usize,
    writes: Vec<(PartitionId, Handoff<Write>)>,
}

impl Task for WriteAll {
    fn kind(&self) -> JobKind {
        JobKind::Write
    }

    fn lane(&self) -> usize {
        self.lane
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.writes.iter().for_each(|(_, write)| write.run(disk));
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let logs = &mut volume.partitions.logs;
        logs.writes.in_flight[self.lane] = None;
        for (partition, of_job) in self.writes {
            let ours = logs.writes.queues.get(&partition).and_then(|queue| queue.write.as_ref());
            if ours.is_some_and(|ours| ours.is_paired_with(&of_job)) {
                end_write(logs, &partition, &mut volume.cx);
            }
        }
        result
    }
}
