//! Keeps the volume's share of the page cache small.
//!
//! ```text
//!   appended -----> write-back begins -----> durable -----> forgotten, if memory is short
//!             every 8 MiB             a sync
//! ```
//!
//! This is advice only. No record counts as durable because of it, and a sync reports all errors as before. The
//! device may make the caller wait, so jobs give the advice.

use std::collections::VecDeque;
use std::time::Duration;

use super::Logs;
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::log::FileRange;
use crate::segment::BLOCK_BYTES;
use crate::volume::Volume;
use crate::volume::context::Context;
use crate::volume::jobs::{JobKind, Task};

/// Write-back begins whenever all logs together have appended this part of `dirty_bytes_max`.
const ROUNDS: u64 = 8;
/// A round goes in steps of this part of `dirty_bytes_max`. On a slow device, each step makes room for producers.
const STEPS: u64 = 16;
/// Steps that the device may have at once. The kernel would queue hundreds of MiB. If the device then slows down, it holds
/// the next step back until all of them are written, and changes of files wait behind them.
const STEPS_IN_FLIGHT: usize = 4;
/// A log with fewer new bytes waits for a later round. Otherwise the device would write the same blocks often.
const LEAST_BYTES: u64 = 64 << 10;
/// Largest number of files that are forgotten at once.
const FORGET_MAX: usize = 4096;

/// Distance between the appends and the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backlog {
    /// The device keeps up.
    Small,
    /// Half of the allowed bytes wait for the device. Producers should slow down.
    Large {
        /// Bytes that may come before the backlog is full.
        room_bytes: u64,
    },
    /// Producers must wait.
    Full,
}

/// Progress of the advice.
#[derive(Debug, Default)]
pub(crate) struct PageCache {
    /// The volume's count of written bytes when the last round began.
    begun: u64,
    /// Bytes that were appended between the last two rounds.
    new_in_round: u64,
    /// Bytes of the running round that the device has not been given yet.
    in_round: u64,
    /// Bytes before `begun` that wait for a later round.
    left: u64,
    /// Last range of each step that the device may still have, oldest first.
    in_flight: VecDeque<FileRange>,
    begun_at: Option<Duration>,
    writing: bool,
    forgetting: bool,
    /// Reads since this one make a segment hot.
    hot_since: u64,
}

impl PageCache {
    /// For a volume that has already written `written_total` bytes.
    pub(crate) fn after(written_total: u64) -> Self {
        Self { begun: written_total, ..Self::default() }
    }

    /// Bytes of records, at most, that the device has not been given yet.
    pub(crate) fn unwritten_bytes(&self, cx: &Context) -> u64 {
        self.new_bytes(cx) + self.in_round + self.left
    }

    /// Bytes that were appended since the last round began.
    fn new_bytes(&self, cx: &Context) -> u64 {
        cx.space.written_total().saturating_sub(self.begun)
    }

    /// `queued_bytes` are on their way into the page cache.
    pub(crate) fn backlog(&self, queued_bytes: u64, cx: &Context) -> Backlog {
        let most = cx.settings.dirty_bytes_max;
        // The rest is for the next batch, and for the last block of each log.
        let room = (most - most / ROUNDS).checked_sub(self.unwritten_bytes(cx) + queued_bytes);
        // Bytes that earlier rounds left out say nothing about the speed of the device.
        let behind = queued_bytes + self.new_bytes(cx) + self.in_round.min(self.new_in_round);
        match room {
            None => Backlog::Full,
            Some(room_bytes) if behind > most / 2 => Backlog::Large { room_bytes },
            Some(_) => Backlog::Small,
        }
    }

    /// True if a round is running, or began within the last second.
    pub(crate) fn writes_back(&self, now: Duration) -> bool {
        self.writing || self.begun_at.is_some_and(|at| now.saturating_sub(at) < Duration::from_secs(1))
    }

    /// Begins to write new records to the device, if there are enough.
    pub(crate) fn begin_write_back(&mut self, logs: &mut Logs, cx: &mut Context) {
        let (new, most) = (self.new_bytes(cx), cx.settings.dirty_bytes_max);
        if self.writing || new < most / ROUNDS {
            return;
        }
        let waiting = self.left + new;
        let takes_all = waiting >= most / 2;
        let mut ranges = Vec::new();
        if takes_all {
            logs.entries_mut().for_each(|entry| entry.take_unwritten(BLOCK_BYTES, &mut ranges));
        } else {
            for partition in logs.watchlist.partitions() {
                logs.entries.entry(partition).and_modify(|it| it.take_unwritten(LEAST_BYTES, &mut ranges));
            }
        }
        let mut rest = bytes_of(&ranges);
        let taken = if takes_all { waiting } else { rest.min(waiting) };
        (self.begun, self.new_in_round) = (cx.space.written_total(), new);
        (self.in_round, self.left) = (taken, waiting - taken);
        (self.writing, self.begun_at) = (true, Some(cx.time.now()));
        // After a start, the ranges also cover old records, and may be far larger than `most`.
        for ranges in in_steps(ranges, (most.max(rest) / STEPS).max(BLOCK_BYTES)) {
            rest -= bytes_of(&ranges);
            self.in_flight.extend(ranges.last().cloned());
            let after =
                if self.in_flight.len() > STEPS_IN_FLIGHT { self.in_flight.pop_front() } else { None };
            cx.jobs.push(WriteBack { after, ranges, rest });
        }
    }

    /// Lets the page cache forget durable records that nobody has read since the last call.
    pub(crate) fn forget_cold(&mut self, logs: &Logs, cx: &mut Context) {
        if self.forgetting {
            return;
        }
        let mut ranges = Vec::new();
        for (partition, entry) in logs.iter() {
            if ranges.len() < FORGET_MAX {
                entry
                    .log()
                    .cold(|base| logs.handles.is_used_since(*partition, base, self.hot_since), &mut ranges);
            }
        }
        self.hot_since = logs.handles.uses();
        if !ranges.is_empty() {
            self.forgetting = true;
            cx.jobs.push(Forget(ranges));
        }
    }
}

/// Writes new records to the device, once it has written the range `after`.
struct WriteBack {
    after: Option<FileRange>,
    ranges: Vec<FileRange>,
    /// Bytes of the later steps of the same round.
    rest: u64,
}

impl Task for WriteBack {
    fn kind(&self) -> JobKind {
        JobKind::Advise
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        advise(disk, self.after.as_slice(), |file, from, len| file.wait_for_write(from, len));
        advise(disk, &self.ranges, |file, from, len| file.start_write(from, len));
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let cache = &mut volume.page_cache;
        (cache.in_round, cache.writing) = (cache.in_round.min(self.rest), self.rest > 0);
        result
    }
}

struct Forget(Vec<FileRange>);

impl Task for Forget {
    fn kind(&self) -> JobKind {
        JobKind::Advise
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        advise(disk, &self.0, |file, from, len| file.forget(from, len));
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        volume.page_cache.forgetting = false;
        result
    }
}

fn advise(disk: &dyn Disk, ranges: &[FileRange], call: fn(&dyn DiskFile, u64, u64)) {
    for FileRange { path, from, to } in ranges {
        // The file may be gone by now.
        let Ok(file) = disk.open(path, OpenMode::Read) else { continue };
        call(file.as_ref(), *from, to.saturating_sub(*from));
    }
}

fn bytes_of(ranges: &[FileRange]) -> u64 {
    ranges.iter().map(|range| range.to.saturating_sub(range.from)).sum()
}

/// Cuts ranges into steps of `step_bytes`. The last step has the rest, and is empty only if there are no bytes.
fn in_steps(ranges: Vec<FileRange>, step_bytes: u64) -> Vec<Vec<FileRange>> {
    let (mut steps, mut step, mut room) = (Vec::new(), Vec::new(), step_bytes);
    for FileRange { path, mut from, to } in ranges {
        while from < to {
            if room == 0 {
                steps.push(std::mem::take(&mut step));
                room = step_bytes;
            }
            let bytes = room.min(to - from);
            step.push(FileRange { path: path.clone(), from, to: from + bytes });
            (from, room) = (from + bytes, room - bytes);
        }
    }
    steps.push(step);
    steps
}
