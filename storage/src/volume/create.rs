//! Creates logs. A new log needs several syncs, so an errand creates it.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::errands::{Finished, Work};
use crate::fs::{Disk, DiskError};
use crate::log::{AppendError, Env, LogSettings, PartitionLog, ReadBuffers};
use crate::offsets::AreaLog;
use crate::recovery;
use crate::segment::ReadHandles;
use crate::space::Repeat;

/// Space that the files of a new log need, in bytes.
const NEW_LOG_BYTES: u64 = 16 * 1024;
const NEW_LOG: Repeat = Repeat::Allocate { bytes: NEW_LOG_BYTES };
/// Largest number of logs in errands.
const IN_FLIGHT_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Creating {
    in_flight: BTreeSet<PartitionId>,
    /// The last attempt failed. The owner makes the next one itself, and gets its error.
    failed: bool,
    /// Logs that wait until an errand has removed the files of a former log with their name.
    behind_removal: BTreeSet<PartitionId>,
}

/// All that is needed to create the files of a log, on any thread.
pub(super) struct NewLog {
    partition: PartitionId,
    settings: LogSettings,
    producers_max: usize,
    capacity_bytes: u64,
    now: Duration,
    wall_ms: u64,
    made: Option<Made>,
}

enum Made {
    Log(Box<PartitionLog>),
    Area(Box<AreaLog>),
}

impl NewLog {
    pub(super) fn make(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        let mut env = Env {
            disk,
            handles: &mut ReadHandles::new(1),
            buffers: &mut ReadBuffers::default(),
            spares: None,
            now: self.now,
            wall_ms: self.wall_ms,
            capacity_bytes: self.capacity_bytes,
            extra_max: 0,
            ahead: None,
            removals: None,
        };
        let (partition, settings) = (self.partition, self.settings.clone());
        self.made = Some(match settings.offsets_area_bytes {
            Some(bytes) => Made::Area(AreaLog::create(disk, partition, bytes)?.into()),
            None => {
                Made::Log(recovery::create_log(&mut env, partition, settings, self.producers_max)?.into())
            }
        });
        Ok(())
    }
}

impl Volume {
    /// Creates a log, durable when this returns. If the log exists already, it gets the new settings. If its
    /// files could not be opened before, tries again and never replaces them.
    ///
    /// # Errors
    /// `OutOfSpace`: no log was created. `VolumeFailed`, `Temporary`. `Later` while an errand creates this log.
    pub fn create_partition(
        &mut self,
        partition: PartitionId,
        settings: LogSettings,
        now: Duration,
    ) -> Result<(), AppendError> {
        if self.logs.contains_key(&partition) {
            self.configure(&partition, settings);
            return Ok(());
        }
        self.time.now = now;
        if self.areas.contains_key(&partition) {
            self.configure(&partition, settings);
            return Ok(());
        }
        if self.creating.in_flight.contains(&partition) {
            return Err(AppendError::Later { retry_after: Duration::ZERO });
        }
        self.check_open(NEW_LOG_BYTES)?;
        if self.deleting.contains_key(&partition) {
            self.finish_deletion(&partition)
                .map_err(|error| self.disk_refused(&error, NEW_LOG_BYTES, NEW_LOG, false))?;
        }
        if self.open_unread(&partition, now)?.is_some() {
            self.configure(&partition, settings);
            return Ok(());
        }
        let bytes = settings.offsets_area_bytes.unwrap_or(NEW_LOG_BYTES);
        let mut new = self.new_log(partition, settings);
        let made = new.make(self.disk.as_ref());
        self.adopt(new);
        made.map_err(|error| self.disk_refused(&error, bytes, Repeat::Allocate { bytes }, false))
    }

    /// Lets an errand create a log, now or at a later call. [`Volume::take_finished`] tells when to look again. Returns
    /// false if the caller must use [`Volume::create_partition`] instead.
    pub fn create_soon(&mut self, partition: PartitionId, settings: &LogSettings) -> bool {
        if self.deleting.get(&partition).is_some_and(|deleting| deleting.removed_by.is_some()) {
            self.creating.behind_removal.insert(partition);
            return true;
        }
        let has_files = self.log(&partition).is_some()
            || self.deleting.contains_key(&partition)
            || self.unread_partitions().contains(&partition);
        let elsewhere = self.errands.wanted
            && !(has_files || self.creating.failed)
            && self.check_open(NEW_LOG_BYTES).is_ok();
        if elsewhere
            && self.creating.in_flight.len() < IN_FLIGHT_MAX
            && self.creating.in_flight.insert(partition)
        {
            let new = self.new_log(partition, settings.clone());
            self.errands.waiting.push(Work::Create(Box::new(new)));
        }
        elsewhere
    }

    /// True while an errand creates this log.
    pub fn is_being_created(&self, partition: &PartitionId) -> bool {
        self.creating.in_flight.contains(partition)
    }

    pub(super) fn end_create(&mut self, new: NewLog) {
        self.creating.in_flight.remove(&new.partition);
        self.adopt(new);
        if self.creating.in_flight.is_empty() {
            self.errands.finished.push(Finished::Created);
        }
    }

    /// Must be called when an errand has removed a whole log, or has failed to.
    pub(super) fn make_way(&mut self, partition: &PartitionId) {
        if self.creating.behind_removal.remove(partition) {
            self.errands.finished.push(Finished::Created);
        }
    }

    fn new_log(&self, partition: PartitionId, settings: LogSettings) -> NewLog {
        NewLog {
            partition,
            settings,
            producers_max: self.settings.producers_max,
            capacity_bytes: self.sensor.marks().shape().capacity_bytes,
            now: self.time.now,
            wall_ms: self.time.ms(),
            made: None,
        }
    }

    fn adopt(&mut self, new: NewLog) {
        self.creating.failed = new.made.is_none();
        match new.made {
            Some(Made::Log(log)) => {
                self.accounts.used_bytes += log.disk_bytes();
                self.insert(new.partition, *log, true);
            }
            Some(Made::Area(area)) => self.insert_area(new.partition, *area),
            None => {}
        }
    }
}
