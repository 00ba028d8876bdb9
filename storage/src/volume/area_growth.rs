//! Growth of offsets areas. It takes only room that the volume can spare, and no commit of a known key depends on it.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId};

use super::Volume;
use super::areas::AreaEntry;
use super::errands::Work;
use crate::fs::DiskError;
use crate::log::AppendError;
use crate::offsets::{AreaRoom, AreaSize, Extension, OffsetsError};

/// Bytes that one errand adds. Flushes of the volume wait for it.
const STEP_BYTES: u64 = 2 << 20;
/// Pause after the disk has refused a step.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// State of the extensions of one area.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Growth {
    #[default]
    Idle,
    /// An errand adds this many bytes.
    Extending { bytes: u64 },
    /// The area counts as unable to grow.
    Refused { until: Duration },
}

impl Growth {
    fn is_refused(self, now: Duration) -> bool {
        matches!(self, Self::Refused { until } if now < until)
    }

    pub(super) fn bytes_in_flight(self) -> u64 {
        if let Self::Extending { bytes } = self { bytes } else { 0 }
    }
}

impl Volume {
    /// Size and use of an offsets area.
    pub fn offsets_room(&self, partition: &PartitionId) -> Option<AreaRoom> {
        self.areas.get(partition).map(|entry| self.room_of(entry))
    }

    /// All offsets areas, with their sizes and use.
    pub fn offsets_rooms(&self) -> impl Iterator<Item = (PartitionId, AreaRoom)> + '_ {
        self.areas.iter().map(|(partition, entry)| (*partition, self.room_of(entry)))
    }

    /// Lets the copy of a follower grow to the size that its leader wants, as far as the volume has room.
    pub fn follow_offsets_growth(&mut self, partition: &PartitionId, wanted_bytes: u64) {
        if let Some(entry) = self.areas.get_mut(partition) {
            entry.area.want(wanted_bytes);
        }
    }

    /// Decides about the size of an area as the leader of `epoch`. Call it regularly, and before each commit. `followers`
    /// is the least size of the other copies that count. When all have grown, appends a snapshot and returns true.
    ///
    /// # Errors
    /// As [`Volume::commit_offsets`]. The next call tries again.
    pub fn lead_offsets_growth(
        &mut self,
        partition: &PartitionId,
        followers: AreaSize,
        epoch: LeaderEpoch,
        wall_ms: u64,
    ) -> Result<bool, OffsetsError> {
        self.check_open(0)?;
        self.area_mut(partition).ok_or(AppendError::NotFound)?;
        let own = self.offsets_room(partition).ok_or(AppendError::NotFound)?.size;
        let entry = self.areas.get_mut(partition).ok_or(AppendError::NotFound)?;
        entry
            .area
            .lead_growth(own.least(followers), epoch, wall_ms)
            .map_err(|failure| self.area_refused(failure))
    }

    /// The areas of a volume fill alike, so each one may count on an equal part of the room.
    fn room_of(&self, entry: &AreaEntry) -> AreaRoom {
        let areas = u64::try_from(self.areas.len()).unwrap_or(u64::MAX);
        let free_bytes = if entry.growth.is_refused(self.time.now) { 0 } else { self.spare_bytes() / areas };
        entry.area.room(free_bytes, self.sensor.view().capacity_bytes)
    }

    /// Bytes that areas may take without delaying producers.
    fn spare_bytes(&self) -> u64 {
        let view = self.sensor.view();
        if !view.known || view.level >= DiskLevel::ReadOnly || !self.run_noted {
            return 0;
        }
        view.facts.free_bytes.saturating_sub(self.marks().bytes(DiskLevel::Throttle).enter + 1)
    }

    /// Begins the next step for each area that is smaller than it should be.
    pub(super) fn grow_areas(&mut self) {
        let level = self.feature_level();
        self.areas.values_mut().for_each(|entry| entry.area.set_feature_level(level));
        let lacking = self.areas.iter().filter(|(_, entry)| entry.area.lacking_bytes() > 0);
        for partition in lacking.map(|(partition, _)| *partition).collect::<Vec<_>>() {
            self.extend_area(&partition);
        }
    }

    fn extend_area(&mut self, partition: &PartitionId) {
        let in_flight: u64 = self.areas.values().map(|entry| entry.growth.bytes_in_flight()).sum();
        let (now, spare_bytes) = (self.time.now, self.spare_bytes().saturating_sub(in_flight));
        let Some(entry) = self.areas.get_mut(partition) else { return };
        let waits =
            entry.away.is_some() || entry.growth.bytes_in_flight() > 0 || entry.growth.is_refused(now);
        if waits || entry.area.lacking_bytes() > spare_bytes {
            return;
        }
        let bytes = entry.area.lacking_bytes().min(STEP_BYTES);
        let begun = entry.area.begin_extension(self.disk.as_ref(), bytes);
        let result = match begun {
            Ok(None) => return,
            Ok(Some(extension)) if self.errands.wanted => {
                entry.growth = Growth::Extending { bytes };
                return self.errands.waiting.push(Work::Extend(extension));
            }
            Ok(Some(extension)) => {
                let result = extension.run();
                self.end_extension(extension, result.clone());
                result
            }
            Err(error) => {
                entry.growth = Growth::Refused { until: now + REFUSED_PAUSE };
                Err(error)
            }
        };
        match result {
            // Growth waits for space, and for the scrub to restore a removed file.
            Ok(()) | Err(DiskError::OutOfSpace { .. } | DiskError::NotFound { .. }) => {}
            Err(error) => self.note_failure(&error, 0),
        }
    }

    pub(super) fn end_extension(&mut self, extension: Extension, result: Result<(), DiskError>) {
        let entry = self.areas.get_mut(&extension.partition);
        let Some(entry) = entry.filter(|entry| extension.is_of(&entry.area)) else { return };
        let until = self.time.now + REFUSED_PAUSE;
        entry.growth = if result.is_ok() { Growth::Idle } else { Growth::Refused { until } };
        entry.area.end_extension(&extension, &result);
        if result.is_ok() {
            self.accounts.used_bytes += extension.bytes();
        }
        if let Some(away) = &mut entry.away {
            away.extended.push((extension, result));
        }
        self.look_again();
    }
}
