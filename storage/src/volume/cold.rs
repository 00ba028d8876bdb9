//! Keeps reads of old records from delaying appends: an errand waits for the device, and the owner reads afterwards.

use std::collections::{BTreeSet, VecDeque};

use plimsoll_proto::ids::{Offset, PartitionId};

use super::Volume;
use super::errands::{Finished, Work};

/// Largest number of reads in errands, and of finished ones that are remembered.
const READS_MAX: usize = 512;

/// The beginning of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sought {
    Offset(Offset),
    TimestampMs(i64),
}

#[derive(Debug, Default)]
pub(super) struct ColdReads {
    in_flight: BTreeSet<(PartitionId, Sought)>,
    /// These reads do not wait again, even if the page cache has already dropped their bytes.
    brought: VecDeque<(PartitionId, Sought)>,
    /// Logs with a read that found all places taken.
    turned_away: BTreeSet<PartitionId>,
}

impl Volume {
    /// Returns true if [`Volume::read`] would wait for the device, and an errand does that instead.
    /// [`Volume::take_finished`] tells when to ask again.
    pub fn read_soon(&mut self, partition: &PartitionId, from: Offset, bytes: usize) -> bool {
        let at = (*partition, Sought::Offset(from));
        if self.cold_reads.in_flight.contains(&at) || self.is_reworked(partition) {
            return true;
        }
        if !self.errands.wanted {
            return false;
        }
        let read = if let Some(entry) = self.areas.get(partition) {
            entry.area.cold_read(from, bytes).map(|read| Work::ReadCommits { at, read })
        } else {
            let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
            let read = self.with_log(partition, |log, env| log.cold_read(env, from, bytes)).flatten();
            read.map(|read| Work::Read { at, read })
        };
        let Some(read) = read.filter(|_| !self.cold_reads.brought.contains(&at)) else { return false };
        self.begin_read(at, read);
        true
    }

    /// As [`Volume::read_soon`], for [`Volume::offset_at`]. An errand prepares every search.
    pub fn search_soon(&mut self, partition: &PartitionId, timestamp_ms: i64) -> bool {
        let at = (*partition, Sought::TimestampMs(timestamp_ms));
        if self.cold_reads.in_flight.contains(&at) || self.is_reworked(partition) {
            return true;
        }
        let brought = self.cold_reads.brought.iter().position(|brought| *brought == at);
        let is_ready = brought.and_then(|index| self.cold_reads.brought.remove(index)).is_some();
        if is_ready || !self.errands.wanted {
            return false;
        }
        let read = self.logs.get(partition).and_then(|entry| entry.log.cold_search(timestamp_ms));
        let Some(read) = read else { return false };
        self.begin_read(at, Work::Read { at, read });
        true
    }

    fn begin_read(&mut self, at: (PartitionId, Sought), read: Work) {
        if self.cold_reads.in_flight.len() < READS_MAX {
            self.cold_reads.in_flight.insert(at);
            self.errands.waiting.push(read);
        } else {
            self.cold_reads.turned_away.insert(at.0);
        }
    }

    pub(super) fn end_read(&mut self, at: (PartitionId, Sought)) {
        let ColdReads { in_flight, brought, turned_away } = &mut self.cold_reads;
        in_flight.remove(&at);
        brought.push_front(at);
        brought.truncate(READS_MAX);
        self.errands.finished.push(Finished::Read(at.0));
        // Waiting for many free places keeps the readers from asking again after each read.
        if in_flight.len() <= READS_MAX / 2 {
            self.errands.finished.extend(std::mem::take(turned_away).into_iter().map(Finished::Read));
        }
    }
}
