//! The log of one partition: append, read, trim, truncate, sync, checkpoint.
//!
//! A log knows nothing of other logs, of the disk level or of leaders; [`crate::volume`] does.

mod append;
mod aside;
mod beside;
mod buffers;
mod checkpoint;
mod cold;
mod cut;
mod epochs;
mod error;
mod head;
mod holes;
mod limits;
mod mend;
mod persist;
mod producers;
mod read;
mod recheck;
mod removal;
mod set_aside;
mod settings;
mod times;
mod trimmed_by;
mod unused;
mod view;
mod write_back;

use std::collections::VecDeque;
use std::sync::Weak;
use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

pub(crate) use append::AppendFailure;
pub(crate) use aside::Aside;
pub(crate) use beside::{CheckpointFile, Cuts, LogErrand};
pub(crate) use buffers::ReadBuffers;
pub(crate) use checkpoint::{Checkpoint, MAGIC as CHECKPOINT_MAGIC};
pub(crate) use cold::ColdRead;
pub(crate) use cut::{load_indexes, remove_partition_files};
pub(crate) use epochs::Epochs;
pub use error::{AppendError, ReadError};
use head::Head;
pub(crate) use head::HeadSearch;
pub(crate) use holes::{Hole, Holes};
pub(crate) use limits::Fit;
pub(crate) use producers::Producers;
pub(crate) use recheck::Rechecked;
pub(crate) use removal::Removal;
pub use set_aside::SetAside;
pub use settings::{FlushPolicy, LogSettings, OnPressure};
pub use times::Copied;
pub(crate) use times::{UNKNOWN as TIME_UNKNOWN, last_append_after_crash};
pub use trimmed_by::TrimmedBy;
pub use view::{Appended, LogView, Offsets};
pub(crate) use write_back::FileRange;
use write_back::Unwritten;

use crate::fs::{Disk, DiskFile, FailureCause};
use crate::segment::{ActiveSegment, AheadSegments, Cut, ReadHandles, SealedSegment};
use crate::slots::SlotFile;
use crate::space::SpareFiles;

/// Everything outside the log that an operation needs.
pub(crate) struct Env<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) handles: &'a mut ReadHandles,
    pub(crate) buffers: &'a mut ReadBuffers,
    /// Spare files for a new segment when the disk is full.
    pub(crate) spares: Option<&'a mut SpareFiles>,
    pub(crate) now: Duration,
    /// Cluster time, milliseconds since 1970, or [`TIME_UNKNOWN`].
    pub(crate) wall_ms: u64,
    /// Size of the volume, which bounds segments.
    pub(crate) capacity_bytes: u64,
    /// Bytes that may be preallocated beyond the need.
    pub(crate) extra_max: u64,
    /// Segments that were created in advance.
    pub(crate) ahead: Option<&'a mut AheadSegments>,
    /// Collects files for another thread to remove. If `None`, the log removes files itself, at once.
    pub(crate) removals: Option<&'a mut Vec<Removal>>,
}

impl Env<'_> {
    /// True when another thread does the slow work.
    fn has_help(&self) -> bool {
        self.removals.is_some()
    }
}

/// If segments fill up faster than this, the next segment is created in advance.
const OFTEN: Duration = Duration::from_secs(5);

/// See the module.
#[derive(Clone)]
pub(crate) struct PartitionLog {
    id: PartitionId,
    dir: String,
    settings: LogSettings,
    log_start: Offset,
    /// The decision that last moved the log start, if it was recorded.
    trimmed_by: Option<TrimmedBy>,
    high_watermark: Offset,
    durable_end: Offset,
    sealed: VecDeque<SealedSegment>,
    head: Head,
    sums: Sums,
    active: ActiveSegment,
    epochs: Epochs,
    producers: Producers,
    producers_max: usize,
    checkpoint: CheckpointFile,
    /// The files that another thread is syncing, opened here as well. The kernel reports a device error once
    /// to each file handle that was open before the error. With these handles, a sync on this thread also
    /// gets the error. The errand closes them if it succeeds.
    being_synced: Weak<Vec<Box<dyn DiskFile>>>,
    cuts: Cuts,
    /// Set after a failed sync. Records at or above `durable_end` then no longer count.
    sync_failed: Option<FailureCause>,
    /// Unsynced records below this offset are rewritten before a sync. The device failed in an earlier run,
    /// and the kernel treats pages as clean that never reached the device.
    rewrite_to: Offset,
    /// True if files were created or removed since the last sync of the directory.
    dir_dirty: bool,
    /// Errands need not sync the directory again for segments that begin at or before this offset.
    named_to: Offset,
    /// True if something that belongs into a checkpoint changed since the last one.
    changed: bool,
    /// There was no space for a new segment; the log does not try again before this time.
    roll_again_at: Duration,
    /// Time of the last roll, and how long the segment before it was in use.
    rolled: (Duration, Duration),
    /// Number of segments in a row that were filled quickly.
    filled_quickly: u32,
    /// The active segment has no file of the right name. The next append creates a new segment.
    must_roll: bool,
    hints: read::Hints,
    /// Offsets that should be in the log but can't be read.
    holes: Holes,
    /// The log start moved, but there was no room for a checkpoint that records it.
    start_unnoted: bool,
    /// A new file that fills a hole from its beginning and is not complete yet.
    growing: Option<ActiveSegment>,
    unwritten: Unwritten,
}

/// Totals over the sealed segments, kept so that an append does not have to add them up.
#[derive(Clone, Copy, Debug, Default)]
struct Sums {
    data_bytes: u64,
    disk_bytes: u64,
    unused_bytes: u64,
    /// The first batches of a sealed segment are deleted.
    has_cut: bool,
}

/// The result of recovery, from which a log is built.
pub(crate) struct RecoveredLog {
    pub(crate) id: PartitionId,
    pub(crate) dir: String,
    pub(crate) settings: LogSettings,
    pub(crate) offsets: Offsets,
    pub(crate) trimmed_by: Option<TrimmedBy>,
    pub(crate) sealed: VecDeque<SealedSegment>,
    pub(crate) cut: Option<Cut>,
    pub(crate) holes: Holes,
    pub(crate) active: ActiveSegment,
    pub(crate) epochs: Epochs,
    pub(crate) producers: Producers,
    pub(crate) producers_max: usize,
    pub(crate) checkpoint: SlotFile,
    pub(crate) must_roll: bool,
    /// The directory has traces, which the next checkpoint must remove.
    pub(crate) has_traces: bool,
}

impl PartitionLog {
    pub(crate) fn from_recovery(parts: RecoveredLog) -> Self {
        let mut log = Self {
            id: parts.id,
            head: Head::recovered(parts.cut),
            sums: Sums::default(),
            dir: parts.dir,
            settings: parts.settings,
            log_start: parts.offsets.log_start(),
            trimmed_by: parts.trimmed_by,
            high_watermark: parts.offsets.high_watermark(),
            durable_end: parts.offsets.durable_end(),
            sealed: parts.sealed,
            active: parts.active,
            epochs: parts.epochs,
            producers: parts.producers,
            producers_max: parts.producers_max,
            checkpoint: CheckpointFile::new(parts.checkpoint),
            being_synced: Weak::new(),
            cuts: Cuts::default(),
            sync_failed: None,
            rewrite_to: Offset::ZERO,
            dir_dirty: true,
            named_to: Offset::ZERO,
            changed: true,
            roll_again_at: Duration::ZERO,
            rolled: (Duration::ZERO, Duration::MAX),
            filled_quickly: 0,
            must_roll: parts.must_roll,
            hints: read::Hints::default(),
            holes: parts.holes,
            start_unnoted: parts.has_traces,
            growing: None,
            unwritten: Unwritten::default(),
        };
        log.sum_up();
        assert_eq!(log.log_end(), parts.offsets.log_end(), "the active segment ends where the log ends");
        log
    }

    pub(crate) fn log_end(&self) -> Offset {
        self.active.end_offset
    }

    /// The offsets, with their invariant asserted.
    pub(crate) fn offsets(&self) -> Offsets {
        Offsets::new(self.log_start, self.high_watermark, self.log_end(), self.durable_end)
    }

    pub(crate) fn settings(&self) -> &LogSettings {
        &self.settings
    }

    pub(crate) fn configure(&mut self, settings: LogSettings) {
        self.settings = settings;
    }

    pub(crate) fn view(&self) -> LogView {
        let offsets = self.offsets();
        LogView {
            log_start: offsets.log_start(),
            high_watermark: offsets.high_watermark(),
            log_end: offsets.log_end(),
            durable_end: offsets.durable_end(),
            last_epoch: self.epochs.last(),
            bytes: self.record_bytes(),
            preallocated_bytes: self.preallocated(),
            segments: self.sealed.len() + 1,
            sync_failed: self.sync_failed.is_some(),
            damaged: self.lacks().any(|hole| !hole.lost),
        }
    }

    /// Bytes of the disk that the log occupies, its small files included.
    pub(crate) fn disk_bytes(&self) -> u64 {
        const SMALL_FILES: u64 = SlotFile::DISK_BYTES + 2 * crate::segment::BLOCK_BYTES;
        let freed = self.cut().map_or(0, Cut::freed_bytes);
        (self.sums.disk_bytes + self.active.disk_bytes()).saturating_sub(freed) + SMALL_FILES
    }

    /// Bytes of all batches that the files hold.
    pub(crate) fn record_bytes(&self) -> u64 {
        (self.sums.data_bytes + self.active.size).saturating_sub(self.cut().map_or(0, |cut| cut.position))
    }

    /// Updates the totals. Must be called after each change of the sealed segments.
    fn sum_up(&mut self) {
        self.sums = Sums {
            data_bytes: self.sealed.iter().map(|s| s.size_bytes).sum(),
            disk_bytes: self.sealed.iter().map(SealedSegment::disk_bytes).sum(),
            unused_bytes: self.sealed.iter().map(|s| s.unused_bytes).sum(),
            has_cut: self.sealed.iter().any(|s| !s.missing && self.cut_of(s.base_offset).position > 0),
        };
    }

    pub(crate) fn preallocated(&self) -> u64 {
        self.active.preallocated() + self.sums.unused_bytes
    }

    pub(crate) fn sealed(&self) -> &VecDeque<SealedSegment> {
        &self.sealed
    }

    /// Offsets that should be in the log but can't be read. Damage below the log start does not count.
    pub(crate) fn lacks(&self) -> impl Iterator<Item = &Hole> {
        self.holes.iter().filter(|hole| hole.to > self.log_start)
    }

    /// The hole that contains `offset`.
    pub(crate) fn hole_at(&self, offset: Offset) -> Option<Hole> {
        self.holes.covering(offset)
    }

    pub(crate) fn active(&self) -> &ActiveSegment {
        &self.active
    }

    /// Moves the high watermark forward, at most to the log end.
    pub(crate) fn set_high_watermark(&mut self, to: Offset) {
        let to = to.min(self.log_end());
        if to > self.high_watermark {
            self.high_watermark = to;
            self.changed = true;
        }
    }

    /// The high watermark, and the epoch of the record before it.
    pub(crate) fn committed(&self) -> (Offset, Option<LeaderEpoch>) {
        (self.high_watermark, self.epochs.last_below(self.high_watermark))
    }

    pub(crate) fn epoch_end(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.end(epoch, self.log_end())
    }

    pub(crate) fn note_epoch(&mut self, epoch: LeaderEpoch) -> Result<(), AppendError> {
        self.changed |= self.epochs.begin(epoch, self.log_end())?;
        Ok(())
    }

    /// Must be called if the device failed before this log was opened. Unsynced records are then rewritten
    /// before the next sync.
    pub(crate) fn distrust(&mut self) {
        self.rewrite_to = self.log_end();
    }

    /// True if a sync must rewrite records first.
    pub(crate) fn is_distrusted(&self) -> bool {
        self.durable_end < self.rewrite_to.min(self.log_end())
    }

    /// Returns how long the last segment lasted, and how many segments in a row were filled quickly. `None` if the
    /// log fills them too slowly to have the next ones created in advance.
    pub(crate) fn rolls_quickly(&self, now: Duration) -> Option<(Duration, u32)> {
        let (at, lasted) = self.rolled;
        (lasted < OFTEN && now.saturating_sub(at) < OFTEN).then_some((lasted, self.filled_quickly))
    }

    /// True if less than an eighth of the active segment is free.
    pub(crate) fn is_about_to_roll(&self, capacity_bytes: u64) -> bool {
        self.active.size > self.settings.effective_segment_bytes(capacity_bytes) / 8 * 7
    }

    /// True if the log's file for appending is open.
    pub(crate) fn is_open(&self) -> bool {
        self.active.is_open()
    }

    /// Closes the file for appending; the next append opens it again.
    pub(crate) fn close_file(&mut self) {
        self.active.close();
    }
}
