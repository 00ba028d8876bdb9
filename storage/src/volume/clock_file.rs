//! The difference between the machine's wall clock and cluster time, saved for the next start.
//!
//! Cluster time continues steadily when somebody sets the clocks. After a restart of all nodes nobody knows
//! it any more. The nodes then calculate it: wall clock minus the difference saved here. The file `clock`
//! (two slots, see [`crate::slots`]) holds the difference in milliseconds, as an i64. The file is created when
//! there is a difference to save. If there is no room for it, the volume tries again later.

use std::time::Duration;

use super::Volume;
use super::context::Context;
use super::metadata_file::{MetadataFile, Written};
use crate::fs::{Disk, DiskError};
use crate::slots::SlotFile;

const MAGIC: [u8; 4] = *b"PLCK";
const FILE: &str = "clock";
/// Smaller differences are normal drift and are not saved.
const SAVED_FROM_MS: u64 = 60_000;
/// Pause after a failed write.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct ClockFile {
    file: MetadataFile,
    ahead_ms: i64,
    again_at: Duration,
}

impl ClockFile {
    /// Reads the file. If it is missing or damaged, the clock counts as right.
    ///
    /// # Errors
    /// The error of the disk, which says nothing about the file. Without the file, a wrong clock would count
    /// as right, and records could be deleted too early.
    pub(crate) fn open(disk: &dyn Disk) -> Result<Self, DiskError> {
        let (slots, payload) = SlotFile::open_or_absent(disk, FILE, MAGIC)?;
        Ok(Self {
            file: MetadataFile::new(slots, written),
            ahead_ms: payload.as_deref().and_then(decode).unwrap_or(0),
            again_at: Duration::ZERO,
        })
    }

    pub(crate) fn ahead_ms(&self) -> i64 {
        self.ahead_ms
    }

    pub(crate) fn save(&mut self, now: Duration, ahead_ms: i64, cx: &mut Context) {
        if self.ahead_ms.abs_diff(ahead_ms) >= SAVED_FROM_MS && now >= self.again_at && !self.file.is_busy() {
            cx.time.set_now(cx.time.now().max(now));
            self.file.write(ahead_ms.to_be_bytes().to_vec(), &mut cx.jobs);
        }
    }
}

fn decode(payload: &[u8]) -> Option<i64> {
    payload.try_into().ok().map(i64::from_be_bytes)
}

fn written(Volume { clock, cx, .. }: &mut Volume, written: Written) {
    match written.durable.as_deref().and_then(decode) {
        Some(ahead_ms) => clock.ahead_ms = ahead_ms,
        None => clock.again_at = cx.time.now().saturating_add(PAUSE),
    }
    clock.file.written(written, &mut cx.jobs);
}
