//! Keeps the volume's share of the page cache small.
//!
//! ```text
//!   appended -----> write-back begins -----> durable -----> forgotten, if memory is short
//!             every 8 MiB             a sync
//! ```
//!
//! This is advice only. No record counts as durable because of it, and a sync reports all errors as before. The
//! device may make the caller wait, so other threads give the advice.

use std::time::Duration;

use super::Volume;
use super::errands::Advice;
use crate::segment::BLOCK_BYTES;

/// Write-back begins whenever all logs together have appended this part of `dirty_bytes_max`.
const ROUNDS: u64 = 8;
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
    Large,
    /// Producers must wait.
    Full,
}

/// Progress of the advice. `begun` and `done` are values of the volume's count of written bytes.
#[derive(Debug, Default)]
pub(super) struct PageCache {
    begun: u64,
    done: u64,
    /// Bytes before `begun` and before `done` that wait for a later round.
    left_by_begun: u64,
    left_by_done: u64,
    begun_at: Option<Duration>,
    writing: bool,
    forgetting: bool,
    /// Reads since this one make a segment hot.
    hot_since: u64,
}

impl PageCache {
    /// For a volume that has already written `written_total` bytes.
    pub(super) fn after(written_total: u64) -> Self {
        Self { begun: written_total, done: written_total, ..Self::default() }
    }
}

impl Volume {
    /// Bytes of records, at most, that the device has not been given yet.
    pub fn unwritten_bytes(&self) -> u64 {
        self.behind_bytes() + self.page_cache.left_by_done
    }

    /// Bytes that were appended since the last finished round began.
    fn behind_bytes(&self) -> u64 {
        if self.errands.wanted { self.accounts.written_total.saturating_sub(self.page_cache.done) } else { 0 }
    }

    /// Tells if the page cache may take more records.
    pub fn backlog(&self) -> Backlog {
        let most = self.settings.dirty_bytes_max;
        // The rest is for the next batch, and for the last block of each log.
        if self.unwritten_bytes() > most - most / ROUNDS {
            Backlog::Full
        } else if self.behind_bytes() > most / 2 {
            Backlog::Large
        } else {
            Backlog::Small
        }
    }

    /// True if a round is running, or began within the last second.
    pub(super) fn writes_back(&self) -> bool {
        let is_recent = |at| self.time.now.saturating_sub(at) < Duration::from_secs(1);
        self.page_cache.writing || self.page_cache.begun_at.is_some_and(is_recent)
    }

    /// Begins to write new records to the device, if there are enough.
    pub(super) fn begin_write_back(&mut self) {
        let (total, most) = (self.accounts.written_total, self.settings.dirty_bytes_max);
        let cache = &mut self.page_cache;
        let new = total.saturating_sub(cache.begun);
        if !self.errands.wanted || cache.writing || new < most / ROUNDS {
            return;
        }
        let waiting = cache.left_by_begun + new;
        let takes_all = waiting >= most / 2;
        let mut ranges = Vec::new();
        for entry in self.logs.values_mut() {
            entry.log.take_unwritten(if takes_all { BLOCK_BYTES } else { LEAST_BYTES }, &mut ranges);
        }
        let taken = if takes_all { waiting } else { ranges.iter().map(|range| range.to - range.from).sum() };
        (cache.begun, cache.left_by_begun) = (total, waiting.saturating_sub(taken));
        (cache.writing, cache.begun_at) = (true, Some(self.time.now));
        self.begin_advice(Advice::Write { ranges, total });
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
            Advice::Write { total, .. } => {
                self.page_cache.done = *total;
                self.page_cache.left_by_done = self.page_cache.left_by_begun;
                self.page_cache.writing = false;
            }
            Advice::Forget { .. } => self.page_cache.forgetting = false,
        }
    }
}
