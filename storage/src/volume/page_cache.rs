//! Keeps the volume's share of the page cache small.
//!
//! ```text
//!   appended -----> write-back begins -----> durable -----> forgotten, if memory is short
//!             every 8 MiB             a sync
//! ```
//!
//! This is advice only. No record counts as durable because of it, and a sync reports all errors as before. The
//! device may make the caller wait, so other threads give the advice.

use std::collections::VecDeque;
use std::time::Duration;

use super::Volume;
use super::errands::Advice;
use crate::log::FileRange;
use crate::segment::BLOCK_BYTES;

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
pub(super) struct PageCache {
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
    pub(super) fn after(written_total: u64) -> Self {
        Self { begun: written_total, ..Self::default() }
    }
}

impl Volume {
    /// Bytes of records, at most, that the device has not been given yet.
    pub fn unwritten_bytes(&self) -> u64 {
        self.new_bytes() + self.page_cache.in_round + self.page_cache.left
    }

    /// Bytes that were appended since the last round began.
    fn new_bytes(&self) -> u64 {
        if self.errands.wanted {
            self.accounts.written_total.saturating_sub(self.page_cache.begun)
        } else {
            0
        }
    }

    /// Tells if the page cache may take more records.
    pub fn backlog(&self) -> Backlog {
        let most = self.settings.dirty_bytes_max;
        // The rest is for the next batch, and for the last block of each log.
        let room = (most - most / ROUNDS).checked_sub(self.unwritten_bytes());
        // Bytes that earlier rounds left out say nothing about the speed of the device.
        let behind = self.new_bytes() + self.page_cache.in_round.min(self.page_cache.new_in_round);
        match room {
            None => Backlog::Full,
            Some(room_bytes) if behind > most / 2 => Backlog::Large { room_bytes },
            Some(_) => Backlog::Small,
        }
    }

    /// True if a round is running, or began within the last second.
    pub(super) fn writes_back(&self) -> bool {
        let is_recent = |at| self.time.now.saturating_sub(at) < Duration::from_secs(1);
        self.page_cache.writing || self.page_cache.begun_at.is_some_and(is_recent)
    }

    /// Begins to write new records to the device, if there are enough.
    pub(super) fn begin_write_back(&mut self) {
        let (new, most) = (self.new_bytes(), self.settings.dirty_bytes_max);
        let cache = &mut self.page_cache;
        if !self.errands.wanted || cache.writing || new < most / ROUNDS {
            return;
        }
        let waiting = cache.left + new;
        let takes_all = waiting >= most / 2;
        let mut ranges = Vec::new();
        for entry in self.logs.values_mut() {
            entry.log.take_unwritten(if takes_all { BLOCK_BYTES } else { LEAST_BYTES }, &mut ranges);
        }
        let mut rest = bytes_of(&ranges);
        let taken = if takes_all { waiting } else { rest.min(waiting) };
        (cache.begun, cache.new_in_round) = (self.accounts.written_total, new);
        (cache.in_round, cache.left) = (taken, waiting - taken);
        (cache.writing, cache.begun_at) = (true, Some(self.time.now));
        // After a start, the ranges also cover old records, and may be far larger than `most`.
        for ranges in in_steps(ranges, (most.max(rest) / STEPS).max(BLOCK_BYTES)) {
            rest -= bytes_of(&ranges);
            let in_flight = &mut self.page_cache.in_flight;
            in_flight.extend(ranges.last().cloned());
            let after = if in_flight.len() > STEPS_IN_FLIGHT { in_flight.pop_front() } else { None };
            self.begin_advice(Advice::Write { after, ranges, rest });
        }
    }

    /// Lets the page cache forget durable records that nobody has read since the last call. Call this while
    /// memory is short. Does nothing without errands.
    pub fn forget_cold(&mut self) {
        if !self.errands.wanted || self.page_cache.forgetting {
            return;
        }
        let (handles, since) = (&self.handles, self.page_cache.hot_since);
        let mut ranges = Vec::new();
        for (partition, entry) in &self.logs {
            if ranges.len() < FORGET_MAX {
                entry.log.cold(|base| handles.is_used_since(*partition, base, since), &mut ranges);
            }
        }
        self.page_cache.hot_since = self.handles.uses();
        if !ranges.is_empty() {
            self.page_cache.forgetting = true;
            self.begin_advice(Advice::Forget { ranges });
        }
    }

    pub(super) fn advised(&mut self, advice: &Advice) {
        match advice {
            Advice::Write { rest, .. } => {
                self.page_cache.in_round = self.page_cache.in_round.min(*rest);
                self.page_cache.writing = *rest > 0;
            }
            Advice::Forget { .. } => self.page_cache.forgetting = false,
        }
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
