//! The difference between the machine's wall clock and cluster time, saved for the next start.
//!
//! Cluster time continues steadily when somebody sets the clocks. After a restart of all nodes nobody knows
//! it any more. The nodes then calculate it: wall clock minus the difference saved here. The file `clock`
//! (two slots, see `log::slots`) holds the difference in milliseconds, as an i64. The file is created when
//! there is a difference to save. If there is no room for it, the volume tries again later.

use std::time::Duration;

use super::Volume;
use super::note::{Note, Subject};
use crate::fs::{Disk, DiskError};
use crate::slots::SlotFile;

const MAGIC: [u8; 4] = *b"PLCK";
const FILE: &str = "clock";
/// Smaller differences are normal drift and are not saved.
const NOTED_FROM_MS: u64 = 60_000;
/// Pause after a failed write of the note.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct ClockNote {
    pub(super) note: Note,
    ahead_ms: i64,
    again_at: Duration,
}

impl ClockNote {
    /// Reads the note. If it is missing or damaged, the clock counts as right.
    ///
    /// # Errors
    /// The error of the disk, which says nothing about the file. Without the note, a wrong clock would count
    /// as right, and records could be deleted too early.
    pub(super) fn open(disk: &dyn Disk) -> Result<Self, DiskError> {
        let (slots, payload) = SlotFile::open_or_absent(disk, FILE, MAGIC)?;
        let noted = payload.and_then(|payload| payload.try_into().ok());
        Ok(Self {
            note: Note::new(slots),
            ahead_ms: noted.map_or(0, i64::from_be_bytes),
            again_at: Duration::ZERO,
        })
    }

    /// Takes the content that is durable now; `None` after a failed write.
    pub(super) fn written(&mut self, payload: Option<Vec<u8>>, now: Duration) {
        match payload.and_then(|payload| payload.try_into().ok()) {
            Some(bytes) => self.ahead_ms = i64::from_be_bytes(bytes),
            None => self.again_at = now.saturating_add(PAUSE),
        }
    }
}

impl Volume {
    /// Milliseconds by which the wall clock was ahead of cluster time, as last saved.
    pub fn clock_ahead_ms(&self) -> i64 {
        self.clock_note.ahead_ms
    }

    /// Notes that the wall clock is ahead of cluster time by `ahead_ms` at `now`. The value is written only
    /// if it has changed by more than drift.
    pub fn note_clock(&mut self, now: Duration, ahead_ms: i64) {
        let ClockNote { note, ahead_ms: noted_ms, again_at } = &self.clock_note;
        if noted_ms.abs_diff(ahead_ms) < NOTED_FROM_MS || now < *again_at || note.is_busy {
            return;
        }
        self.time.now = self.time.now.max(now);
        let written = self.write_note(Subject::Clock, ahead_ms.to_be_bytes().to_vec());
        if let Err(error @ DiskError::VolumeFailed { .. }) = written {
            self.note_failure(&error, 0);
        }
    }
}
