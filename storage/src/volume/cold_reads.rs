//! Keeps reads of old records from delaying appends: a job waits for the device, and the volume reads afterwards.

use std::collections::{BTreeSet, VecDeque};

use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::numbers::saturate;

use super::Volume;
use super::context::Context;
use super::jobs::{Finished, JobKind, Task};
use super::partitions::Partitions;
use crate::fs::{Disk, DiskError};
use crate::log::ColdRead;
use crate::offsets::ColdCommits;

/// Largest number of reads in jobs, and of finished ones that are remembered.
const READS_MAX: usize = 512;

/// The beginning of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Sought {
    Offset(Offset),
    TimestampMs(i64),
}

#[derive(Debug, Default)]
pub(crate) struct ColdReads {
    in_flight: BTreeSet<(PartitionId, Sought)>,
    /// These reads do not wait again, even if the page cache has already dropped their bytes.
    brought: VecDeque<(PartitionId, Sought)>,
    /// Logs with a read that found all places taken.
    turned_away: BTreeSet<PartitionId>,
}

impl ColdReads {
    /// Returns true if a read must wait for a job.
    pub(crate) fn before_read(
        &mut self,
        (partition, from, bytes): (&PartitionId, Offset, usize),
        partitions: &mut Partitions,
        cx: &mut Context,
    ) -> bool {
        let at = (*partition, Sought::Offset(from));
        if self.in_flight.contains(&at) || partitions.is_lent(partition) {
            return true;
        }
        let source = if let Some(store) = partitions.stores.get(partition) {
            store.cold_read(from, bytes).map(Source::Store)
        } else {
            let bytes = saturate::<u64>(bytes);
            partitions
                .logs
                .reading(partition, cx, |log, env| log.cold_read(env, from, bytes))
                .flatten()
                .map(Source::Log)
        };
        let Some(source) = source.filter(|_| !self.brought.contains(&at)) else { return false };
        self.begin(Read { at, source }, cx);
        true
    }

    /// Returns true if a search by time must wait for a job. A job prepares every search.
    pub(crate) fn before_search(
        &mut self,
        (partition, timestamp_ms): (&PartitionId, i64),
        partitions: &Partitions,
        cx: &mut Context,
    ) -> bool {
        let at = (*partition, Sought::TimestampMs(timestamp_ms));
        if self.in_flight.contains(&at) || partitions.is_lent(partition) {
            return true;
        }
        if let Some(index) = self.brought.iter().position(|brought| *brought == at) {
            self.brought.remove(index);
            return false;
        }
        let read = partitions.logs.get(partition).and_then(|entry| entry.log().cold_search(timestamp_ms));
        let Some(read) = read else { return false };
        self.begin(Read { at, source: Source::Log(read) }, cx);
        true
    }

    fn begin(&mut self, read: Read, cx: &mut Context) {
        if self.in_flight.len() < READS_MAX {
            self.in_flight.insert(read.at);
            cx.jobs.push(read);
        } else {
            self.turned_away.insert(read.at.0);
        }
    }
}

enum Source {
    Log(ColdRead),
    Store(ColdCommits),
}

/// Ignores errors: the read that follows meets them, too.
struct Read {
    at: (PartitionId, Sought),
    source: Source,
}

impl Task for Read {
    fn kind(&self) -> JobKind {
        JobKind::Read
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        match &mut self.source {
            Source::Log(read) => read.run(disk),
            Source::Store(read) => read.run(),
        }
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let (ColdReads { in_flight, brought, turned_away }, jobs) =
            (&mut volume.cold_reads, &mut volume.cx.jobs);
        in_flight.remove(&self.at);
        brought.push_front(self.at);
        brought.truncate(READS_MAX);
        jobs.report(Finished::Read(self.at.0));
        // Waiting for many free places keeps the readers from asking again after each read.
        if in_flight.len() <= READS_MAX / 2 {
            std::mem::take(turned_away)
                .into_iter()
                .for_each(|partition| jobs.report(Finished::Read(partition)));
        }
        result
    }
}
