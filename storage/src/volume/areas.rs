//! Offsets areas of a volume: logs of another format behind the same calls.
//!
//! Disk levels other than Failed do not restrict commits to them, because an existing area needs no further
//! space.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

use super::area_growth::Growth;
use super::area_rework::AreaAway;
use super::errands::Work;
use super::{DamagedRange, Deleting, OpenReport, Volume};
use crate::fs::{Disk, DiskError};
use crate::log::{AppendError, Appended, LogErrand};
use crate::offsets::{
    AreaFailure, AreaLog, Change, OffsetsError, OffsetsTable, OpenedArea, is_area, open_area,
};
use crate::recovery::dir_of;
use crate::space::Repeat;

/// An area and the state of its upkeep.
pub(super) struct AreaEntry {
    pub(super) area: AreaLog,
    checkpoint_at: Duration,
    /// An errand writes its checkpoint.
    is_busy: bool,
    /// Set during a rework. `area` shows the state from before then.
    pub(super) away: Option<AreaAway>,
    pub(super) growth: Growth,
}

impl AreaEntry {
    fn new(area: AreaLog, checkpoint_at: Duration) -> Self {
        Self { area, checkpoint_at, is_busy: false, away: None, growth: Growth::default() }
    }
}

pub(super) type Areas = BTreeMap<PartitionId, AreaEntry>;

/// Opens the area of a partition. `None` if its directory holds no area. An error is added to the report.
pub(super) fn open_if_area(
    disk: &dyn Disk,
    partition: PartitionId,
    areas: &mut Areas,
    report: &mut OpenReport,
) -> Option<()> {
    match is_area(disk, &dir_of(partition)) {
        Ok(false) => return None,
        Ok(true) => {}
        Err(error) => {
            report.failed.push((partition, error));
            return Some(());
        }
    }
    match open_area(disk, partition, report.device_failed) {
        Ok(None) => {}
        Ok(Some(OpenedArea { area, damaged })) => {
            report.damaged.extend(damaged.map(|(from, to)| DamagedRange { partition, from, to }));
            areas.insert(partition, AreaEntry::new(area, Duration::ZERO));
        }
        Err(error) => report.failed.push((partition, error)),
    }
    Some(())
}

impl Volume {
    /// True if the log is an offsets area.
    pub fn is_offsets_area(&self, partition: &PartitionId) -> bool {
        self.areas.contains_key(partition)
    }

    /// Content of an offsets area, including changes that are not committed yet.
    pub fn offsets(&self, partition: &PartitionId) -> Option<&OffsetsTable> {
        self.areas.get(partition).map(|entry| entry.area.table())
    }

    /// Appends changes to an offsets area as the leader of `epoch`, in one batch. They are durable only after
    /// [`Volume::sync`]. Works at every level but Failed, because no new block is needed.
    ///
    /// # Errors
    /// None of the changes was appended. After `Append(VolumeFailed{written: true})` the outcome is unknown.
    pub fn commit_offsets(
        &mut self,
        partition: &PartitionId,
        changes: &[Change],
        epoch: LeaderEpoch,
        now: Duration,
        wall_ms: u64,
    ) -> Result<Appended, OffsetsError> {
        self.set_time(now, wall_ms);
        self.check_open(0)?;
        let entry = self.area_mut(partition).ok_or(AppendError::NotFound)?;
        match entry.area.commit(changes, epoch, wall_ms) {
            Ok(appended) => {
                self.note_success();
                Ok(appended)
            }
            Err(failure) => Err(self.area_refused(failure)),
        }
    }

    pub(super) fn area_refused(&mut self, failure: AreaFailure) -> OffsetsError {
        match failure {
            AreaFailure::Refused(error) => error,
            AreaFailure::Disk { error, needed_bytes, uncut } => {
                let repeat = Repeat::Allocate { bytes: needed_bytes };
                self.disk_refused(&error, needed_bytes, repeat, uncut).into()
            }
        }
    }

    /// Trims an offsets area to its newest committed snapshot. Only its leader may call this. Returns true if
    /// it has such a snapshot. Needs no space.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn settle_offsets(&mut self, partition: &PartitionId) -> Result<bool, DiskError> {
        let to = self.areas.get(partition).and_then(|entry| entry.area.superseded_to());
        to.and_then(|to| self.trim_area(partition, to, true)).transpose().map(|trimmed| trimmed.is_some())
    }

    /// Notes that a replica that had lost records has caught up.
    pub fn offsets_repaired(&mut self, partition: &PartitionId) {
        if let Some(entry) = self.area_mut(partition) {
            entry.area.repaired();
        }
    }

    pub(super) fn insert_area(&mut self, partition: PartitionId, area: AreaLog) {
        self.accounts.used_bytes += area.disk_bytes();
        self.areas.insert(partition, AreaEntry::new(area, self.time.now));
    }

    pub(super) fn end_area_checkpoint(
        &mut self,
        partition: &PartitionId,
        errand: LogErrand,
        result: Result<(), DiskError>,
    ) {
        if let Some(entry) = self.areas.get_mut(partition) {
            entry.is_busy = false;
            entry.end_errand(errand, result);
        }
    }

    pub(super) fn append_to_area(
        &mut self,
        partition: &PartitionId,
        batches: &Bytes,
    ) -> Result<Appended, AppendError> {
        self.check_open(0)?;
        let entry = self.area_mut(partition).ok_or(AppendError::NotFound)?;
        match entry.area.append_as_follower(batches) {
            Ok(appended) => {
                self.note_success();
                Ok(appended)
            }
            Err(failure) => Err(match self.area_refused(failure) {
                OffsetsError::Append(error) => error,
                // The leader's log fits as soon as this replica follows the leader's log start, and has grown.
                OffsetsError::Busy
                | OffsetsError::Full { .. }
                | OffsetsError::TooLarge { .. }
                | OffsetsError::Fenced { .. } => AppendError::Temporary(DiskError::Exhausted {
                    errno: 0,
                    operation: "append to a full area",
                }),
            }),
        }
    }

    pub(super) fn sync_area(&mut self, partition: &PartitionId) -> Option<Result<Offset, DiskError>> {
        let synced = self.area_mut(partition)?.area.sync();
        Some(self.noted(synced))
    }

    pub(super) fn cut_area(&mut self, partition: &PartitionId, to: Offset) -> Option<Result<(), DiskError>> {
        self.finish_area_rework(partition);
        let cut = self.areas.get_mut(partition)?.area.truncate_tail(self.disk.as_ref(), to);
        Some(self.noted(cut))
    }

    pub(super) fn trim_area(
        &mut self,
        partition: &PartitionId,
        to: Offset,
        leads: bool,
    ) -> Option<Result<u64, DiskError>> {
        if self.areas.get(partition).is_some_and(|entry| entry.away.is_some() && to <= entry.area.log_end()) {
            return Some(Ok(0));
        }
        self.finish_area_rework(partition);
        let entry = self.areas.get_mut(partition)?;
        if self.errands.wanted && ((leads && entry.is_busy) || entry.area.may_trim_beside(to, leads)) {
            // A later call begins the trim if an errand still writes a checkpoint.
            if !std::mem::replace(&mut entry.is_busy, true) {
                let errand = entry.area.begin_trim(to);
                self.errands.waiting.push(Work::Area { partition: *partition, trims: true, errand });
            }
            return Some(Ok(0));
        }
        let trimmed = entry.area.trim_head(self.disk.as_ref(), to);
        Some(self.noted(trimmed).map(|()| 0))
    }

    pub(super) fn noted<T>(&mut self, result: Result<T, DiskError>) -> Result<T, DiskError> {
        if let Err(error) = &result {
            self.note_failure(error, 0);
        }
        result
    }

    /// Marks an area as deleted. Its files are removed like those of any log. Returns their size, if there is such an area.
    pub(super) fn mark_area_deleted(&mut self, partition: &PartitionId) -> Result<Option<u64>, DiskError> {
        self.finish_area_rework(partition);
        let Some(entry) = self.areas.get_mut(partition) else { return Ok(None) };
        let (bytes, wanted) = (entry.area.disk_bytes(), self.errands.wanted);
        let removed_by = wanted.then(|| entry.area.checkpoint_file().clone());
        let marked = if wanted {
            entry.area.begin_removal(self.disk.as_ref()).map(|removal| self.errands.removals.push(removal))
        } else {
            entry.area.mark_deleted(self.disk.as_ref())
        };
        self.noted(marked)?;
        self.areas.remove(partition);
        self.deleting.insert(*partition, Deleting { bytes, removed_by });
        Ok(Some(bytes))
    }

    /// Writes the checkpoints that are due.
    pub(super) fn checkpoint_areas(&mut self) {
        let now = self.time.now;
        let interval = self.settings.checkpoint_interval;
        let mut failure = None;
        for (partition, entry) in &mut self.areas {
            if entry.checkpoint_at <= now && entry.area.is_changed() && !entry.is_busy && entry.away.is_none()
            {
                entry.checkpoint_at = now + interval;
                if self.errands.wanted
                    && let Some(errand) = entry.area.begin_checkpoint()
                {
                    entry.is_busy = true;
                    self.errands.waiting.push(Work::Area { partition: *partition, trims: false, errand });
                    continue;
                }
                failure = entry.area.write_checkpoint(self.disk.as_ref()).err().or(failure);
            }
        }
        if let Some(error) = failure.filter(|error| !matches!(error, DiskError::OutOfSpace { .. })) {
            self.note_failure(&error, 0);
        }
    }

    /// Syncs and checkpoints every area, for an orderly close.
    pub(super) fn close_areas(&mut self) -> Result<(), DiskError> {
        for entry in self.areas.values_mut() {
            entry.area.sync()?;
            if entry.area.is_changed() {
                entry.area.write_checkpoint(self.disk.as_ref())?;
            }
        }
        Ok(())
    }
}
