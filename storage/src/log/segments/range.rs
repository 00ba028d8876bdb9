//! Reads whole batches from a range of a segment file, and checks them. Any thread can do that.
//!
//! ```text
//!   the owner of the log:   finds the range ------------------------------- reads again, and declares damage
//!   another thread:                         \__ copies, checks __ fails __/
//! ```

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use plimsoll_proto::batch::{self, BatchHeader, Limits};
use plimsoll_proto::buffer_pool::BufferPool;
use plimsoll_proto::ids::Offset;
use plimsoll_proto::locks::IgnorePoison as _;

use crate::fs::DiskFile;
use crate::segment::Expect;

/// Each read takes at least this many bytes from the disk, so that a header is never cut.
const BUFFER_BYTES_MIN: usize = 4 * 1024;
const HINTS: usize = 4;

/// The places where the last reads ended. Followers and consumers continue there without a lookup. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hints(Arc<Mutex<Places>>);

#[derive(Debug, Default)]
struct Places {
    ends: [Option<Expect>; HINTS],
    next: usize,
    /// Counts how often the places in the files have changed.
    changes: u64,
}

impl Hints {
    fn lock(&self) -> MutexGuard<'_, Places> {
        self.0.lock().ignore_poison()
    }

    /// Must be called before other batches take the place of those in a file. Reads that are under way then fail.
    pub(crate) fn clear(&self) {
        let mut places = self.lock();
        *places = Places { changes: places.changes + 1, ..Places::default() };
    }

    pub(super) fn find(&self, offset: Offset) -> Option<Expect> {
        self.lock().ends.into_iter().flatten().find(|end| end.offset == offset)
    }

    pub(super) fn note(&self, span: &Span, end: Expect) {
        self.lock().note(span, end);
    }
}

impl Places {
    /// A reader has moved from the start of `span` to `end`.
    fn note(&mut self, span: &Span, end: Expect) {
        let is_start = |hint: Expect| hint.offset == span.start.offset;
        let own = self.ends.iter().position(|hint| hint.is_some_and(is_start));
        let at = own.unwrap_or_else(|| {
            self.next = (self.next + 1) % HINTS;
            self.next
        });
        self.ends[at] = (span.is_active || end.offset < span.end_offset).then_some(end);
    }
}

/// The batches of one segment from some batch on, and the limits of a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) start: Expect,
    /// Bytes from `start` to the end of the segment.
    pub(super) left: usize,
    pub(super) end_offset: Offset,
    pub(super) is_active: bool,
    /// No batch may end beyond this offset.
    pub(super) limit: Offset,
    /// Only the first batch may exceed this size.
    pub(super) max_bytes: usize,
}

impl Span {
    fn first_read_bytes(&self) -> usize {
        self.max_bytes.max(BUFFER_BYTES_MIN).min(self.left)
    }

    /// Returns the good batches at the start, and the place behind them. `None` if the first batch is bad.
    ///
    /// `read` gets a number of bytes. It returns a buffer with those from the start on, and how many it has found.
    pub(super) fn read<E>(
        &self,
        buffers: &BufferPool,
        mut read: impl FnMut(usize) -> Result<(Vec<u8>, usize), E>,
    ) -> Result<Option<(Bytes, Expect)>, E> {
        let (mut buffer, mut have) = read(self.first_read_bytes())?;
        let mut end = self.start;
        let mut cut = 0usize;
        let mut good = true;
        while end.offset < self.limit {
            let Ok(header) = BatchHeader::parse(&buffer[cut..have]) else {
                good = false;
                break;
            };
            let next = cut.saturating_add(header.size_bytes);
            good = header.base_offset == end.offset
                && header.end_offset() <= self.end_offset
                && next <= self.left;
            if !good || header.end_offset() > self.limit || (cut > 0 && next > self.max_bytes.min(have)) {
                break;
            }
            if next > have {
                // A single batch that is larger than `max_bytes` is read as a whole.
                (buffer, have) = read(next)?;
            }
            // Readers get exactly the bytes that were written, or an error.
            good = have >= next && batch::verify(&buffer[cut..next], &Limits::REPLICA).is_ok();
            if !good {
                break;
            }
            cut = next;
            end = Expect {
                position: end.position + u64::try_from(header.size_bytes).expect("fits the file"),
                offset: header.end_offset(),
                epoch: header.leader_epoch.unwrap_or_default(),
            };
        }
        Ok((cut > 0 || good).then(|| (buffers.share_prefix(buffer, cut), end)))
    }
}

/// The result of a read that another thread may finish.
#[derive(Debug)]
pub enum BatchesOrRange {
    /// The read is done.
    Batches(Bytes),
    /// The batches are still in their file.
    Range(Box<ReadRange>),
}

/// A read that the owner of a log leaves to another thread. It keeps no file open, so it never keeps space from being freed.
#[derive(Debug)]
pub struct ReadRange {
    file: Weak<dyn DiskFile>,
    span: Span,
    hints: Hints,
    changes: u64,
    buffers: BufferPool,
}

impl ReadRange {
    pub(super) fn new(file: &Arc<dyn DiskFile>, span: Span, hints: &Hints, buffers: &BufferPool) -> Self {
        let changes = hints.lock().changes;
        Self { file: Arc::downgrade(file), span, hints: hints.clone(), changes, buffers: buffers.clone() }
    }

    /// Size of the range. The result may be smaller, or a single larger batch.
    pub fn bytes(&self) -> usize {
        self.span.first_read_bytes()
    }

    /// Returns the batches, and the offset behind them. Never waits for the device. Asks `admit` before it takes memory.
    ///
    /// `None` if only [`Volume::read`](crate::volume::Volume::read) can answer: the page cache lacks the bytes, they are bad, the
    /// log has changed, or there was no memory.
    pub fn read(self, mut admit: impl FnMut(usize) -> bool) -> Option<(Bytes, Offset)> {
        let file = self.file.upgrade()?;
        let read = |bytes| {
            let mut buffer = admit(bytes).then(|| self.buffers.take_initialized(bytes)).ok_or(())?;
            let have = file.read_cached(&mut buffer[..bytes], self.span.start.position).ok_or(())?;
            Ok::<_, ()>((buffer, have))
        };
        let (batches, end) = self.span.read(&self.buffers, read).ok()??;
        let mut places = self.hints.lock();
        if places.changes != self.changes {
            return None;
        }
        places.note(&self.span, end);
        Some((batches, end.offset))
    }
}
