//! The log of one partition: append, read, trim, truncate, sync, checkpoint.
//!
//! A log knows nothing of other logs, of the disk level or of leaders; [`crate::volume`] does.
//!
//! [`PartitionLog`] keeps the order between its parts: the segments, their durability, the epochs, the producers, the
//! transactions and the checkpoint. Each part has private state and its own rules.

mod append;
mod checkpoint;
mod checkpointer;
pub(crate) mod cleaning;
mod cut;
mod damaged_files;
mod durability;
mod epochs;
mod error;
mod head;
mod holes;
mod jobs;
mod limits;
mod lost_markers;
mod markers;
mod pace;
mod persist;
mod placed;
mod producers;
mod removal;
mod repair;
mod replay;
mod segments;
mod set_aside;
mod settings;
mod times;
mod transaction_view;
mod transactions;
mod trimmed_by;
mod view;
mod write_back;

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_proto::buffer_pool::BufferPool;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

pub(crate) use append::AppendFailure;
pub(crate) use checkpoint::{Checkpoint, MAGIC as CHECKPOINT_MAGIC};
use checkpointer::Checkpointer;
use cleaning::state::CleaningState;
pub(crate) use cleaning::state::Progress;
pub use cleaning::{Cleaned, CleaningBounds, CleaningHold, CleaningPolicy, CleaningView, CleaningViolation};
pub(crate) use damaged_files::DamagedFiles;
use durability::Durability;
pub(crate) use epochs::Epochs;
pub use error::{AppendError, ReadError};
use head::Head;
pub(crate) use head::HeadSearch;
pub(crate) use holes::{Hole, Holes};
pub(crate) use jobs::{CheckpointFile, Cuts, LogJob};
pub(crate) use limits::{Fit, Overrun};
pub use lost_markers::LostMarkers;
use pace::RollPace;
pub(crate) use placed::PlacedBatch;
pub use producers::PRODUCER_MEMORY_BYTES;
pub(crate) use producers::Producers;
pub(crate) use removal::{Removal, remove_partition_files};
pub(crate) use segments::Segments;
pub(crate) use segments::cold::ColdRead;
pub use segments::range::{BatchesOrRange, ReadRange};
use segments::read::Reader;
pub(crate) use segments::read::Rechecked;
pub(crate) use segments::replace::REST_NAME;
use segments::shorten::Start;
pub(crate) use segments::shorten::load_indexes;
pub use set_aside::SetAside;
pub(crate) use set_aside::copy_tail;
pub use settings::{FlushPolicy, LogSettings, OnPressure, Tiering};
pub use times::Copied;
pub(crate) use times::UNKNOWN as TIME_UNKNOWN;
pub use transaction_view::{CommittedRead, KnownProducer, TransactionView};
pub(crate) use transactions::Transactions;
pub use transactions::{AbortedTransaction, OpenTransaction};
pub use trimmed_by::TrimmedBy;
pub use view::{Appended, LogView, Offsets};
pub(crate) use write_back::FileRange;
use write_back::Unwritten;

use crate::fs::{Disk, DiskError};
use crate::segment::{ActiveSegment, Cut, PooledSegments, ReadHandles, SealedSegment};
use crate::slots::SlotFile;
use crate::space::SpareFiles;

/// Everything outside the log that an operation needs.
pub(crate) struct Env<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) handles: &'a mut ReadHandles,
    pub(crate) buffers: &'a BufferPool,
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
    pub(crate) pool: Option<&'a mut PooledSegments>,
    /// Collects files for a job to remove.
    pub(crate) removals: &'a mut Vec<Removal>,
}

#[derive(Clone)]
pub(crate) struct PartitionLog {
    settings: LogSettings,
    log_start: Offset,
    /// The decision that last moved the log start, if it was recorded.
    trimmed_by: Option<TrimmedBy>,
    high_watermark: Offset,
    segments: Segments,
    durability: Durability,
    epochs: Epochs,
    producers: Producers,
    producers_max: usize,
    transactions: Transactions,
    checkpoint: Checkpointer,
    cleaning: CleaningState,
    head: Head,
    pace: RollPace,
    unwritten: Unwritten,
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
    pub(crate) transactions: Transactions,
    pub(crate) checkpoint: SlotFile,
    pub(crate) cleaning: Option<Progress>,
    pub(crate) must_roll: bool,
    /// The directory has traces, which the next checkpoint must remove.
    pub(crate) has_traces: bool,
}

impl PartitionLog {
    pub(crate) fn from_recovery(parts: RecoveredLog) -> Self {
        let segments = Segments::new(
            (parts.id, parts.dir),
            (parts.sealed, parts.active),
            (parts.cut, parts.holes),
            parts.must_roll,
        );
        assert_eq!(segments.end(), parts.offsets.log_end(), "the active segment ends where the log ends");
        Self {
            settings: parts.settings.in_force(),
            log_start: parts.offsets.log_start(),
            trimmed_by: parts.trimmed_by,
            high_watermark: parts.offsets.high_watermark(),
            segments,
            durability: Durability::up_to(parts.offsets.durable_end()),
            epochs: parts.epochs,
            producers: parts.producers,
            producers_max: parts.producers_max,
            transactions: parts.transactions,
            checkpoint: Checkpointer::new(parts.checkpoint, parts.offsets.log_start(), parts.has_traces),
            cleaning: CleaningState::recovered(parts.cleaning, parts.offsets.log_end()),
            head: Head::UNFREED,
            pace: RollPace::NEW,
            unwritten: Unwritten::default(),
        }
    }

    pub(crate) fn log_end(&self) -> Offset {
        self.segments.end()
    }

    fn start(&self) -> Start {
        Start { offset: self.log_start, leaves_traces: self.checkpoint.lacks_start() }
    }

    /// The offsets, with their invariant asserted.
    pub(crate) fn offsets(&self) -> Offsets {
        Offsets::new(self.log_start, self.high_watermark, self.log_end(), self.durability.end())
    }

    pub(crate) fn trimmed_by(&self) -> Option<TrimmedBy> {
        self.trimmed_by
    }

    pub(crate) fn producers(&self) -> &Producers {
        &self.producers
    }

    /// Gives each producer without a known time that of its segment, or the present if its records are deleted.
    pub(crate) fn bound_producer_times(&mut self, now_ms: u64) {
        let appended_ms = |end| self.segments.appended_ms(end).filter(|_| end > self.log_start);
        self.producers.bound_times(now_ms, appended_ms);
    }

    /// Lets the state of the producers give way. Returns the bytes of memory that this frees.
    pub(crate) fn reduce_producers(&mut self, reduce: impl FnOnce(&mut Producers)) -> usize {
        let before = self.producers.memory_bytes();
        reduce(&mut self.producers);
        let freed = before - self.producers.memory_bytes();
        self.checkpoint.outdate_if(freed > 0);
        freed
    }

    pub(crate) fn settings(&self) -> &LogSettings {
        &self.settings
    }

    pub(crate) fn configure(&mut self, settings: LogSettings) {
        self.settings = settings.in_force();
    }

    pub(crate) fn view(&self) -> LogView {
        let offsets = self.offsets();
        LogView {
            log_start: offsets.log_start(),
            high_watermark: offsets.high_watermark(),
            log_end: offsets.log_end(),
            durable_end: offsets.durable_end(),
            last_epoch: self.epochs.last(),
            bytes: self.segments.record_bytes(),
            preallocated_bytes: self.preallocated(),
            segments: self.segments.sealed().len() + 1,
            sync_failed: self.durability.failure().is_some(),
            damaged: self.lacks().any(|hole| !hole.lost),
        }
    }

    /// Moves the high watermark forward, at most to the log end.
    pub(crate) fn set_high_watermark(&mut self, to: Offset) {
        let to = to.min(self.log_end());
        if to > self.high_watermark {
            self.high_watermark = to;
            self.transactions.commit_to(to);
            self.checkpoint.outdate();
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
        let is_new = self.epochs.begin(epoch, self.log_end())?;
        self.checkpoint.outdate_if(is_new);
        Ok(())
    }

    pub(crate) fn segments(&self) -> &Segments {
        &self.segments
    }

    pub(crate) fn reader(&mut self) -> Reader<'_> {
        Reader::new(&mut self.segments, self.log_start)
    }

    pub(crate) fn overrun(&self) -> Overrun<'_> {
        Overrun {
            segments: &self.segments,
            settings: &self.settings,
            log_start: self.log_start,
            high_watermark: self.high_watermark,
        }
    }

    pub(crate) fn cleaning(&self) -> &CleaningState {
        &self.cleaning
    }

    pub(crate) fn pace(&self) -> &RollPace {
        &self.pace
    }

    /// Corrects append times that lie after `now_ms`.
    pub(crate) fn bound_times(&mut self, now_ms: u64) {
        self.transactions.bound_times(now_ms);
        let is_changed = self.segments.bound_times(now_ms);
        self.checkpoint.outdate_if(is_changed);
    }
}

/// Space, open files and the page cache.
impl PartitionLog {
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.segments.disk_bytes()
    }

    pub(crate) fn preallocated(&self) -> u64 {
        self.segments.preallocated()
    }

    /// True if less than an eighth of the active segment is free.
    pub(crate) fn is_about_to_roll(&self, capacity_bytes: u64) -> bool {
        self.segments.active().size > self.settings.effective_segment_bytes(capacity_bytes) / 8 * 7
    }

    /// True if the log's file for appending is open.
    pub(crate) fn is_open(&self) -> bool {
        self.segments.active().is_open()
    }

    /// Closes the file for appending; the next append opens it again.
    pub(crate) fn close_file(&mut self) {
        self.segments.close_file();
    }

    /// Frees unused preallocation. Needs no space.
    pub(crate) fn give_back(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.segments.give_back(env.disk)
    }

    /// Frees what an idle log does not need: unused preallocation, its open file, and the in-memory index if
    /// the index files hold it. Needs no space.
    pub(crate) fn rest(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        if self.holds_needless_room() {
            self.segments.release_room();
        }
        self.give_back(env)?;
        self.segments.persist_index(env.disk)?;
        self.close_file();
        Ok(())
    }

    /// As [`Unwritten::take`].
    pub(crate) fn take_unwritten(&mut self, least: u64, into: &mut Vec<FileRange>) {
        self.unwritten.take(&self.segments, least, into);
    }

    /// Adds the segments that the page cache can forget.
    pub(crate) fn cold(&self, is_hot: impl Fn(Offset) -> bool, into: &mut Vec<FileRange>) {
        if self.durability.is_sound(&self.segments) {
            write_back::cold(&self.segments, self.durability.end(), is_hot, into);
        }
    }

    /// Returns the work for a job if this read would wait for the device.
    pub(crate) fn cold_read(&mut self, env: &mut Env<'_>, from: Offset, bytes: u64) -> Option<ColdRead> {
        (from >= self.log_start).then(|| segments::cold::cold_read(&mut self.segments, env, from, bytes))?
    }

    /// Returns the work with which a job prepares a search by time.
    pub(crate) fn cold_search(&self, timestamp_ms: i64) -> Option<ColdRead> {
        segments::cold::cold_search(&self.segments, timestamp_ms)
    }
}
