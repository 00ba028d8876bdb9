//! Syncs for which acknowledgements wait.
//!
//! One errand syncs all logs that wait, and the next errand those that got records in the meantime.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::errands::{Finished, Work};
use crate::fs::{Disk, DiskError};
use crate::log::LogErrand;

/// Largest number of logs in one errand. Each takes two file handles.
const LOGS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Flushes {
    wanted: BTreeSet<PartitionId>,
    /// The next errand begins behind this log, so that each gets its turn.
    last: Option<PartitionId>,
    /// Beginning of the errand in flight.
    in_flight: Option<Duration>,
}

/// The share of one log in an errand.
pub(super) struct Flush {
    partition: PartitionId,
    /// `None` if there was nothing to sync, or if only the owner can sync the log.
    errand: Option<LogErrand>,
    /// All records were durable when the errand began. Later ones wait for the next errand.
    was_durable: bool,
    result: Result<(), DiskError>,
}

/// Gives all records to the device first. A filesystem with a journal then commits them together, with the first sync.
pub(super) fn run(flushes: &mut [Flush], disk: &dyn Disk) {
    if flushes.len() > 1 {
        flushes.iter().filter_map(|flush| flush.errand.as_ref()).for_each(LogErrand::start_write);
    }
    for Flush { errand, result, .. } in flushes {
        if let Some(errand) = errand {
            *result = errand.run(disk);
        }
    }
}

impl Volume {
    /// Lets an errand make all records of a log durable. [`Volume::take_finished`] tells when more of them are. Returns
    /// false if the caller must use [`Volume::sync`] instead.
    pub fn sync_soon(&mut self, partition: &PartitionId) -> bool {
        let elsewhere = self.errands.wanted && self.log(partition).is_some_and(|log| !log.sync_failed);
        if elsewhere {
            self.flushes.wanted.insert(*partition);
        }
        elsewhere
    }

    /// Time since which acknowledgements wait for the present errand.
    pub fn flushes_since(&self) -> Option<Duration> {
        self.flushes.in_flight
    }

    pub(super) fn begin_flushes(&mut self) {
        let Flushes { wanted, last, in_flight } = &self.flushes;
        if in_flight.is_some() {
            return;
        }
        let is_later = |partition: &&PartitionId| Some(**partition) > *last;
        let in_turn =
            wanted.iter().filter(is_later).chain(wanted.iter().filter(|partition| !is_later(partition)));
        let is_free = |partition: &&PartitionId| {
            !self.is_reworked(partition)
                && self.logs.get(partition).is_none_or(|entry| !entry.log.is_being_synced())
        };
        let mut flushes = Vec::new();
        for partition in in_turn.filter(is_free).take(LOGS_MAX).copied().collect::<Vec<_>>() {
            self.flushes.wanted.remove(&partition);
            self.flushes.last = Some(partition);
            let errand = match self.areas.get(&partition) {
                Some(entry) => entry.area.begin_flush(self.disk.as_ref()),
                None => self.with_log(&partition, |log, env| log.begin_flush(env)).flatten(),
            };
            let was_durable = self.log(&partition).is_some_and(|log| log.durable_end == log.log_end);
            flushes.push(Flush { partition, errand, was_durable, result: Ok(()) });
        }
        if !flushes.is_empty() {
            self.flushes.in_flight = Some(self.time.now);
            self.errands.waiting.push(Work::Flush(flushes));
        }
    }

    pub(super) fn end_flushes(&mut self, flushes: Vec<Flush>) {
        self.flushes.in_flight = None;
        for Flush { partition, errand, was_durable, result } in flushes {
            let has_synced = errand.is_some() || was_durable;
            match (errand, self.logs.get_mut(&partition), self.areas.get_mut(&partition)) {
                (Some(errand), Some(entry), _) => entry.end_errand(errand, result.clone()),
                (Some(errand), None, Some(entry)) => entry.end_errand(errand, result.clone()),
                (None, ..) | (_, None, None) => {}
            }
            if let Err(error @ DiskError::VolumeFailed { .. }) = &result {
                self.note_failure(error, 0);
            }
            let Some(log) = self.log(&partition) else { continue };
            let is_synced = result.is_ok() && !log.sync_failed && has_synced;
            let finished = if is_synced { Finished::Synced } else { Finished::NotSynced };
            self.errands.finished.push(finished(partition));
        }
    }
}
