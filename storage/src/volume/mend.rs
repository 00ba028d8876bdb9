//! Damaged ranges of this volume's logs, and filling them from other copies.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::disk::{DiskLevel, WriteClass};
use plimsoll_proto::ids::{Offset, PartitionId};

use super::errands::Work;
use super::write::verified_headers;
use super::{DamagedRange, Volume};
use crate::fs::DiskError;
use crate::log::{AppendError, Appended, Copied, Hole};

impl Volume {
    /// Ranges of a log that are damaged or missing here, oldest first.
    pub fn damaged<'a>(&'a self, partition: &'a PartitionId) -> impl Iterator<Item = DamagedRange> + 'a {
        self.logs.get(partition).into_iter().flat_map(move |entry| {
            let log_start = entry.log.offsets().log_start();
            let range = move |hole: &Hole| (hole.from.max(log_start), hole.to);
            entry.log.lacks().map(range).map(move |(from, to)| DamagedRange {
                partition: *partition,
                from,
                to,
            })
        })
    }

    /// True if no copy has the record at `offset`, as noted by [`Volume::give_up`].
    pub fn is_lost(&self, partition: &PartitionId, offset: Offset) -> bool {
        let hole = self.logs.get(partition).and_then(|entry| entry.log.hole_at(offset));
        hole.is_some_and(|hole| hole.lost)
    }

    /// Writes batches of another copy to the beginning of the damaged range that they belong to. Their CRCs,
    /// offsets and leader epochs must match. They are durable when this returns. Within an existing file this
    /// needs no space.
    ///
    /// # Errors
    /// `NotContiguous` if no damaged range begins there. `StaleEpoch` if the other copy has a different
    /// history.
    pub fn mend(
        &mut self,
        partition: &PartitionId,
        copied: impl Into<Copied>,
        now: Duration,
    ) -> Result<Appended, AppendError> {
        let copied = copied.into();
        let batches = &copied.batches;
        self.time.now = now;
        let headers = verified_headers(batches)?;
        self.finish_rework(partition);
        let takes = self.mend_takes(partition, batches, &headers);
        let mut aside = std::mem::take(&mut self.aside);
        aside.bytes_max = self.aside_bytes_max();
        let mended = self.append(partition, WriteClass::FollowerCatchUp, takes, Duration::MAX, |log, env| {
            log.mend(env, &mut aside, &copied, &headers)
        });
        self.aside = aside;
        mended
    }

    /// Bytes of free space that a repair with these batches takes.
    pub(super) fn mend_takes(
        &self,
        partition: &PartitionId,
        batches: &Bytes,
        headers: &[BatchHeader],
    ) -> usize {
        let in_file = self.logs.get(partition).zip(headers.first()).is_some_and(|(entry, first)| {
            entry.log.is_hole_in_file(first.base_offset.max(entry.log.offsets().log_start()))
        });
        if in_file { 0 } else { batches.len() }
    }

    pub(super) fn aside_bytes_max(&self) -> u64 {
        if self.keeps_aside() { self.extra_max() } else { 0 }
    }

    /// True while the volume has room for the old bytes of damaged logs.
    fn keeps_aside(&self) -> bool {
        self.sensor.view().level == DiskLevel::Normal
    }

    /// Removes the old bytes of logs that are whole again or deleted. If room is short, removes all of them.
    pub(super) fn clear_aside(&mut self) {
        let mut aside = std::mem::take(&mut self.aside);
        let lacks =
            |partition: &PartitionId| self.is_unread(partition) || self.damaged(partition).next().is_some();
        let stays = |partition: &PartitionId| self.keeps_aside() && lacks(partition);
        if self.errands.wanted && self.sensor.view().level < DiskLevel::ReadOnly {
            let paths = aside.give_away(stays);
            self.errands.waiting.extend(paths.into_iter().map(Work::Unlink));
        } else {
            aside.retain(self.disk.as_ref(), stays);
        }
        self.aside = aside;
    }

    /// Notes that no copy has the records from `from`, where a damaged range begins, up to `to`. Readers are
    /// then told to continue behind them. With `lost` false, a copy has them after all. The note is lost when
    /// the process ends.
    ///
    /// Returns false if the end of the range must be mended first.
    pub fn give_up(&mut self, partition: &PartitionId, from: Offset, to: Offset, lost: bool) -> bool {
        self.with_log(partition, |log, _| log.set_lost(from, to, lost)).unwrap_or(true)
    }

    /// Reads the damaged range at `offset` once more, before anybody declares it lost. Returns true if its
    /// records are there.
    pub fn reread(&mut self, partition: &PartitionId, offset: Offset) -> bool {
        match self.with_log(partition, |log, env| log.reread(env, offset)) {
            Some(Ok(is_there)) => is_there,
            Some(Err(error)) => {
                self.note_failure(&error, 0);
                false
            }
            None => false,
        }
    }

    /// Skips the offsets up to `to`, which no copy has. The log continues there.
    ///
    /// # Errors
    /// The error of the disk. Nothing changed then.
    pub fn skip(&mut self, partition: &PartitionId, to: Offset) -> Result<(), DiskError> {
        let skipped = self.with_log(partition, |log, env| log.skip(env, to));
        skipped.unwrap_or(Err(DiskError::NotFound { operation: "skip" }))
    }
}
