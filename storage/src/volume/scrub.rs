//! The segments that a scrub reads, and the handling of its findings.

use plimsoll_proto::ids::{Offset, PartitionId};

use super::{DamagedRange, Volume};
use crate::fs::DiskError;
use crate::log::{ReadError, Rechecked};
use crate::recovery::dir_of;
use crate::scrub::{GoOn, NewIndexes, SegmentToScrub, SmallFiles, Suspected, write_indexes};

impl Volume {
    /// The current segments, log by log, oldest first.
    pub fn segments_to_scrub(&self) -> Vec<SegmentToScrub> {
        let of_log = |(partition, entry): (&PartitionId, &super::Entry)| {
            let partition = *partition;
            let sealed =
                entry.log.sealed().iter().filter(|segment| !segment.missing && segment.size_bytes > 0);
            let sealed = sealed.map(move |segment| SegmentToScrub {
                partition,
                base_offset: segment.base_offset,
                end_offset: segment.end_offset,
                size_bytes: segment.size_bytes,
                cut: entry.log.cut_of(segment.base_offset),
                last_append_ms: segment.last_append_ms,
                is_active: false,
            });
            let active = Some(entry.log.active()).filter(|active| !active.is_absent());
            let active = active.map(|active| SegmentToScrub {
                partition,
                base_offset: active.base_offset,
                end_offset: active.end_offset,
                size_bytes: active.size,
                cut: entry.log.cut_of(active.base_offset),
                last_append_ms: active.last_append_ms,
                is_active: true,
            });
            sealed.chain(active).collect::<Vec<_>>()
        };
        self.logs.iter().flat_map(of_log).collect()
    }

    /// Checks a finding: a scrub saw no good batch at `offset`, or could not read `bytes` there. Damage is
    /// also reported as an event, like damage that a reader finds.
    pub fn suspect(&mut self, partition: &PartitionId, offset: Offset, bytes: usize) -> Suspected {
        match self.with_log(partition, |log, env| log.recheck(env, offset, bytes)) {
            Some(Ok(Rechecked { damaged, go_on })) => {
                let damage = damaged.map(|(from, to)| self.damaged_now(partition, from, to));
                Suspected { damage, go_on: go_on.map(GoOn) }
            }
            Some(Err(error)) => {
                self.note_failure(&error, 0);
                Suspected::default()
            }
            None => Suspected::default(),
        }
    }

    /// Checks a finding: a scrub did not find the file of this segment. Its records are damaged, unless the
    /// log itself has removed the segment. Damage is also reported as an event.
    pub fn suspect_gone(&mut self, segment: &SegmentToScrub) -> Option<DamagedRange> {
        // If the whole directory is gone, the volume has failed. Its logs must not note holes then.
        if let Err(error) = self.disk.space() {
            self.note_failure(&error, 0);
            return None;
        }
        match self.with_log(&segment.partition, |log, env| log.recheck_file(env, segment.base_offset))? {
            Ok(hole) => hole.map(|hole| self.damaged_now(&segment.partition, hole.from, hole.to)),
            Err(error) => {
                self.note_failure(&error, 0);
                None
            }
        }
    }

    fn damaged_now(&mut self, partition: &PartitionId, from: Offset, to: Offset) -> DamagedRange {
        // Records that no copy has were reported before.
        if !self.is_lost(partition, from) {
            self.note_read::<()>(partition, &Err(ReadError::Damaged { from, to }));
        }
        DamagedRange { partition: *partition, from, to }
    }

    /// Rewrites the indexes of a sealed segment. Returns false if the segment has changed since the scrub
    /// read it.
    ///
    /// # Errors
    /// The error of the disk. Indexes are only hints: without them reads take longer.
    pub fn reindex(&mut self, segment: &SegmentToScrub, new: NewIndexes) -> Result<bool, DiskError> {
        self.finish_rework(&segment.partition);
        let same = self.segments_to_scrub().contains(segment);
        if same {
            self.handles.close(segment.partition, segment.base_offset);
            let dir = dir_of(segment.partition);
            write_indexes(self.disk.as_ref(), &dir, segment.base_offset, new)?;
        }
        Ok(same)
    }

    /// Reads and checks the checkpoint of a log, or all of an offsets area. A bad checkpoint is written
    /// again. For a bad area see [`Volume::renew_offsets`].
    pub fn scrub_small_files(&mut self, partition: &PartitionId) -> SmallFiles {
        let disk = self.disk.as_ref();
        // If the whole directory is gone, nothing may be written there. A log in a rework waits for the next scrub.
        if disk.space().is_err() || self.is_reworked(partition) {
            return SmallFiles::default();
        }
        if let Some(entry) = self.areas.get_mut(partition) {
            // The scrub may replace the file, which an errand must not be extending.
            let is_growing = entry.growth.bytes_in_flight() > 0;
            return if is_growing { SmallFiles::default() } else { entry.area.scrub(disk) };
        }
        let good = self.logs.get_mut(partition).is_none_or(|entry| entry.log.scrub_checkpoint(disk));
        SmallFiles { checkpoint: !good, ..SmallFiles::default() }
    }

    /// Replaces bad parts in the file of an offsets area with the state in memory. This happens with the next
    /// commit.
    pub fn renew_offsets(&mut self, partition: &PartitionId) {
        if let Some(entry) = self.area_mut(partition) {
            entry.area.renew();
        }
    }
}
