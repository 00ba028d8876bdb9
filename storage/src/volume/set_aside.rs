//! Records that replicas have moved out of their logs, until an operator removes them.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::disk::{DiskLevel, WriteClass};
use plimsoll_proto::ids::{Offset, PartitionId};

use super::Volume;
use super::errands::Work;
use crate::fs::{Disk, DiskError};
use crate::log::{Env, PartitionLog, SetAside};

/// Pause between two looks at the files.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The records that one volume has set aside.
pub(super) struct KeptRecords {
    all: BTreeSet<SetAside>,
    /// `None` while an errand looks at the files.
    look_at: Option<Duration>,
}

impl KeptRecords {
    pub(super) fn open(disk: &dyn Disk) -> Result<Self, DiskError> {
        Ok(Self { all: SetAside::find_all(disk)?.into_iter().collect(), look_at: Some(Duration::ZERO) })
    }

    pub(super) fn add(&mut self, records: Option<SetAside>) {
        self.all.extend(records);
    }

    /// Takes the result of a look.
    pub(super) fn forget(&mut self, removed: &[SetAside], now: Duration) {
        self.all.retain(|records| !removed.contains(records));
        self.look_at = Some(now + LOOK_EVERY);
    }
}

/// Truncates a log only after it has copied the records. `kept` gets the copy, also if the truncation fails.
pub(super) fn copy_and_truncate(
    log: &mut PartitionLog,
    env: &mut Env<'_>,
    (to, room_bytes): (Offset, u64),
    kept: &mut Option<SetAside>,
) -> Result<(), DiskError> {
    *kept = log.copy_tail(env, to, room_bytes)?;
    if kept.is_some() { log.truncate_tail(env, to) } else { Ok(()) }
}

impl Volume {
    /// As [`Volume::truncate_tail`], but first copies the records into a directory of their own. Does nothing while the
    /// volume has no room for them; [`Volume::log`] tells that. Not for offsets areas.
    ///
    /// # Errors
    /// The error of the disk. Each record is still in the log, or durable in the copy.
    pub fn set_aside(&mut self, partition: &PartitionId, to: Offset) -> Result<(), DiskError> {
        let (room_bytes, mut kept) = (self.room_to_set_aside(), None);
        if room_bytes == 0 {
            return Ok(());
        }
        let result =
            self.with_log(partition, |log, env| copy_and_truncate(log, env, (to, room_bytes), &mut kept));
        self.kept.add(kept);
        let result = result.unwrap_or(Err(DiskError::NotFound { operation: "set aside" }));
        if let Err(error) = &result {
            self.note_failure(error, 0);
        }
        result
    }

    /// All records that are set aside here.
    pub fn records_set_aside(&self) -> impl Iterator<Item = &SetAside> {
        self.kept.all.iter()
    }

    /// A copy must not make the volume read-only.
    pub(super) fn room_to_set_aside(&mut self) -> u64 {
        if self.check_room(WriteClass::FollowerCatchUp, 1, Duration::MAX).is_err() {
            return 0;
        }
        self.sensor.view().facts.free_bytes.saturating_sub(self.marks().bytes(DiskLevel::ReadOnly).enter)
    }

    /// Lets an errand find out which records an operator has removed.
    pub(super) fn look_for_removed(&mut self) {
        let now = self.time.now;
        if !self.kept.all.is_empty() && self.kept.look_at.take_if(|at| *at <= now).is_some() {
            self.errands.waiting.push(Work::FindRemoved(self.kept.all.iter().copied().collect()));
        }
    }
}
