//! Reading: by offset and by timestamp, always whole batches. Damage that a read meets becomes a hole.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{self, BatchHeader, Limits};
use plimsoll_proto::ids::{LeaderEpoch, Offset};
use plimsoll_proto::numbers::saturate;

use super::Segments;
use super::range::{BatchesOrRange, ReadRange, Span};
use crate::fs::{DiskError, DiskFile, OpenMode};
use crate::log::{Env, Hole, Holes, ReadError};
use crate::segment::{
    ActiveSegment, Anchors, Expect, FileKind, IndexFile, IndexKind, SealedSegment, SegmentReader,
    SparseIndex, WalkEnd, WalkedBatch, find_next, path_of, verify_from, walk_headers,
};

impl From<Hole> for ReadError {
    fn from(Hole { from, to, lost, .. }: Hole) -> Self {
        if lost { Self::Lost { from, to } } else { Self::Damaged { from, to } }
    }
}

enum Source {
    Active(Arc<dyn DiskFile>),
    Sealed(Arc<SegmentReader>),
}

impl Source {
    fn shared(&self) -> &Arc<dyn DiskFile> {
        match self {
            Self::Active(file) => file,
            Self::Sealed(reader) => &reader.file,
        }
    }

    fn file(&self) -> &dyn DiskFile {
        &**self.shared()
    }
}

/// One segment, opened for reading.
struct Target {
    source: Source,
    base_offset: Offset,
    end_offset: Offset,
    size: u64,
    is_active: bool,
}

/// Visits batches by their headers from `start` on. Skips known holes.
pub(in crate::log) fn walk_over(
    holes: &Holes,
    file: &dyn DiskFile,
    start: Expect,
    end_position: u64,
    mut visit: impl FnMut(&WalkedBatch) -> ControlFlow<()>,
) -> Result<WalkEnd, DiskError> {
    let mut at = start;
    loop {
        match walk_headers(file, at, end_position, &mut visit)? {
            WalkEnd::Bad(bad) => match holes.behind(bad.offset) {
                Some(next) => at = next,
                None => return Ok(WalkEnd::Bad(bad)),
            },
            good @ WalkEnd::Good(_) => return Ok(good),
        }
    }
}

/// Result of checking a place where a scrub found no good batch. A scrub reads beside the log and may see an outdated state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rechecked {
    /// First damaged offset, and the offset behind the damage. `None` if there is no damage.
    pub(crate) damaged: Option<(Offset, Offset)>,
    /// The place in the same file where good batches continue.
    pub(crate) go_on: Option<Expect>,
}

/// Reads the segments of a log that begins at `log_start`.
pub(crate) struct Reader<'a> {
    segments: &'a mut Segments,
    log_start: Offset,
}

impl<'a> Reader<'a> {
    pub(in crate::log) fn new(segments: &'a mut Segments, log_start: Offset) -> Self {
        Self { segments, log_start }
    }

    /// Reads whole batches, beginning with the batch that contains `from`. No batch ends beyond `limit`.
    /// Returns at most `max_bytes`, or one batch if that is larger. Empty if `from` is at or beyond `limit`.
    pub(crate) fn read(
        &mut self,
        env: &mut Env<'_>,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        let Some((target, span)) = self.span(env, from, limit, max_bytes)? else { return Ok(Bytes::new()) };
        self.copy(env, &target, &span)
    }

    /// As [`Self::read`], but leaves `range_bytes_min` or more to another thread, if the filesystem can read without waiting.
    pub(crate) fn read_or_range(
        &mut self,
        env: &mut Env<'_>,
        (from, limit, max_bytes): (Offset, Offset, usize),
        range_bytes_min: usize,
    ) -> Result<BatchesOrRange, ReadError> {
        let Some((target, span)) = self.span(env, from, limit, max_bytes)? else {
            return Ok(BatchesOrRange::Batches(Bytes::new()));
        };
        if span.left.min(max_bytes) < range_bytes_min || !target.source.file().can_read_cached() {
            return self.copy(env, &target, &span).map(BatchesOrRange::Batches);
        }
        let range = ReadRange::new(target.source.shared(), span, &self.segments.hints, env.buffers);
        Ok(BatchesOrRange::Range(Box::new(range)))
    }

    fn copy(&mut self, env: &Env<'_>, target: &Target, span: &Span) -> Result<Bytes, ReadError> {
        let read = |bytes| {
            let mut buffer = env.buffers.take_initialized(bytes);
            let have = target.source.file().read_at(&mut buffer[..bytes], span.start.position);
            have.map(|have| (buffer, have))
        };
        let Some((batches, end)) = span.read(env.buffers, read)? else {
            return Err(self.damage(target, span.start)?);
        };
        self.segments.hints.note(span, end);
        Ok(batches)
    }

    /// Finds the batches for a read. `None` if there are none.
    fn span(
        &mut self,
        env: &mut Env<'_>,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Result<Option<(Target, Span)>, ReadError> {
        if from < self.log_start {
            return Err(ReadError::OffsetTrimmed { requested: from, log_start: self.log_start });
        }
        if from > self.segments.end() {
            return Err(ReadError::OffsetNotAvailable { requested: from, log_end: self.segments.end() });
        }
        let limit = limit.min(self.segments.end());
        if from >= limit {
            return Ok(None);
        }
        let target = self.target(env, from)?;
        let start = match self.segments.hints.find(from) {
            Some(hint) if hint.position < target.size => hint,
            _ => self.locate(&target, from)?,
        };
        let Target { size, end_offset, is_active, .. } = target;
        let left = saturate::<usize>(size - start.position);
        Ok(Some((target, Span { start, left, end_offset, is_active, limit, max_bytes })))
    }

    /// Most bytes that [`Self::read`] would return. `None` if it would fail.
    pub(crate) fn read_size(&mut self, env: &mut Env<'_>, from: Offset, max_bytes: usize) -> Option<usize> {
        let target = self.target(env, from).ok()?;
        let start = self.locate(&target, from).ok()?;
        let mut header = [0; batch::HEADER_BYTES];
        target.source.file().read_at(&mut header, start.position).ok()?;
        let left = saturate::<usize>(target.size - start.position);
        Some(BatchHeader::parse(&header).ok()?.size_bytes.max(max_bytes).min(left))
    }

    /// Returns the base offset of the batch that contains `at`. If the batch can't be read, returns the start
    /// of the damage.
    pub(crate) fn batch_start(&mut self, env: &mut Env<'_>, at: Offset) -> Result<Offset, DiskError> {
        let located = self.target(env, at).and_then(|target| self.locate(&target, at));
        match located {
            Ok(found) => Ok(found.offset),
            Err(ReadError::Damaged { from, .. } | ReadError::Lost { from, .. }) => Ok(from.min(at)),
            Err(ReadError::Disk(error)) => Err(error),
            Err(
                ReadError::OffsetTrimmed { .. } | ReadError::OffsetNotAvailable { .. } | ReadError::NotFound,
            ) => Ok(at),
        }
    }

    /// Finds the position of the batch that contains `at`, by the headers before it. `None` if they do not
    /// lead there.
    pub(in crate::log) fn batch_with(&mut self, env: &mut Env<'_>, at: Offset) -> Option<Expect> {
        let target = self.target(env, at).ok()?;
        self.locate(&target, at).ok()
    }

    /// First offset at or behind the log start with a timestamp of at least `timestamp_ms`.
    pub(crate) fn offset_at(
        &mut self,
        env: &mut Env<'_>,
        timestamp_ms: i64,
    ) -> Result<Option<Offset>, ReadError> {
        let candidates: Vec<Offset> = self
            .segments
            .sealed
            .iter()
            .map(|s| (s.base_offset, s.max_timestamp_ms))
            .chain([(self.segments.active.base_offset, self.segments.active.max_timestamp_ms)])
            .filter(|(_, max)| *max >= timestamp_ms)
            .map(|(base, _)| base)
            .collect();
        for base in candidates {
            let target = match self.target(env, base) {
                // The timestamps of lost records are unknown.
                Err(ReadError::Lost { .. }) => continue,
                target => target?,
            };
            if let Some(offset) = self.offset_in(env, &target, timestamp_ms)? {
                return Ok(Some(offset));
            }
        }
        Ok(None)
    }

    fn offset_in(
        &mut self,
        env: &mut Env<'_>,
        target: &Target,
        timestamp_ms: i64,
    ) -> Result<Option<Offset>, ReadError> {
        let floor = |times: &SparseIndex| super::cold::offset_before(times, timestamp_ms);
        let from = match target.is_active {
            true => floor(&self.segments.active.times),
            false => env
                .disk
                .open(
                    &path_of(self.segments.dir.path(), target.base_offset, FileKind::TimeIndex),
                    OpenMode::Read,
                )
                .and_then(|file| IndexFile::new(file, IndexKind::Times, target.base_offset).load())
                .ok()
                .and_then(|times| floor(&times)),
        };
        let from = from.unwrap_or(target.base_offset);
        let from = from.clamp(target.base_offset, target.end_offset);
        let start = match self.segments.holes.covering(from) {
            Some(hole) => self.segments.holes.behind(hole.from).ok_or(ReadError::from(hole))?,
            None => self.locate(target, from)?,
        };
        let log_start = self.log_start;
        let mut hit = None;
        let end = walk_over(&self.segments.holes, target.source.file(), start, target.size, |found| {
            if found.header.max_timestamp_ms >= timestamp_ms && found.header.end_offset() > log_start {
                hit = Some(*found);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        match (hit, end) {
            (Some(found), _) => self.record_at(target, &found, timestamp_ms).map(Some),
            (None, WalkEnd::Bad(at)) => Err(self.damage(target, at)?),
            (None, WalkEnd::Good(_)) => Ok(None),
        }
    }

    /// Returns the first record of the batch that reaches the timestamp. If the records can't be decoded,
    /// returns the first record of the batch.
    fn record_at(
        &self,
        target: &Target,
        found: &WalkedBatch,
        timestamp_ms: i64,
    ) -> Result<Offset, ReadError> {
        let mut bytes = BytesMut::zeroed(found.header.size_bytes);
        let have = target.source.file().read_at(&mut bytes, found.position)?;
        bytes.truncate(have);
        let bytes = bytes.freeze();
        let first = batch::records(&bytes, &Limits::REPLICA)
            .ok()
            .and_then(|mut records| records.find_map(|r| r.ok().filter(|r| r.timestamp_ms >= timestamp_ms)));
        Ok(first.map_or(found.header.base_offset, |r| r.offset).max(self.log_start))
    }

    fn target(&mut self, env: &mut Env<'_>, from: Offset) -> Result<Target, ReadError> {
        if let Some(mut hole) = self.segments.holes.covering(from) {
            // Records before the log start are trimmed, not missing.
            hole.from = hole.from.max(self.log_start);
            return Err(hole.into());
        }
        match self.file_with(env, from) {
            Err(DiskError::NotFound { .. }) if from < self.segments.active.base_offset => {
                Err(self.miss_file(from).into())
            }
            target => Ok(target?),
        }
    }

    /// The file that holds `from` was removed while the log was open. Turns its offsets into a hole.
    fn miss_file(&mut self, from: Offset) -> Hole {
        let at = self.segments.sealed.partition_point(|s| s.end_offset <= from);
        let segment = &mut self.segments.sealed[at];
        let begin = segment.base_offset.max(self.log_start);
        *segment = SealedSegment::missing(begin, segment.end_offset, segment.last_append_ms);
        let hole = Hole::new(begin, segment.end_offset, None);
        self.segments.holes.put(hole);
        // The removed file may have been the one that was filling a hole.
        self.segments.growing = None;
        self.segments.hints.clear();
        self.segments.sum_up();
        hole
    }

    fn file_with(&mut self, env: &mut Env<'_>, from: Offset) -> Result<Target, DiskError> {
        if from >= self.segments.active.base_offset {
            return Ok(Target {
                source: Source::Active(self.segments.active.file(env.disk, self.segments.dir.path())?),
                base_offset: self.segments.active.base_offset,
                end_offset: self.segments.active.end_offset,
                size: self.segments.active.size,
                is_active: true,
            });
        }
        let segment = self.segments.sealed[self.segments.sealed.partition_point(|s| s.end_offset <= from)];
        Ok(Target {
            source: Source::Sealed(env.handles.get(
                env.disk,
                self.segments.id,
                self.segments.dir.path(),
                segment.base_offset,
            )?),
            base_offset: segment.base_offset,
            end_offset: segment.end_offset,
            size: segment.size_bytes,
            is_active: false,
        })
    }

    /// Reads the damaged range at `offset` once more, because a device may recover. Returns true if the log
    /// has the records again.
    pub(crate) fn reread(&mut self, env: &mut Env<'_>, offset: Offset) -> Result<bool, DiskError> {
        let Some(hole) =
            self.segments.holes.covering(offset).filter(|hole| self.segments.is_hole_in_file(hole.from))
        else {
            return Ok(false);
        };
        let Some(begin) = self.place_of(env, hole.from)? else { return Ok(false) };
        let target = self.file_with(env, hole.from)?;
        let end = hole.resume.unwrap_or(target.size);
        let end = verify_from(target.source.file(), begin, end, |_| ControlFlow::Continue(()))?;
        let is_good = matches!(end, WalkEnd::Good(at) if at.offset == hole.to);
        if is_good {
            self.segments.holes.fill(hole.from, hole.to);
            self.segments.hints.clear();
        }
        Ok(is_good)
    }

    /// Returns the place in the file where the bad bytes begin that should hold the batch at `from`.
    pub(super) fn place_of(&mut self, env: &mut Env<'_>, from: Offset) -> Result<Option<Expect>, DiskError> {
        let target = self.file_with(env, from)?;
        loop {
            let begin = self.begin_before(&target, from);
            let walked = walk_headers(target.source.file(), begin, target.size, |found| {
                if found.header.base_offset >= from {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
            match walked {
                WalkEnd::Good(at) | WalkEnd::Bad(at) if at.offset == from => return Ok(Some(at)),
                // There are more bad bytes on the way. They are known from now on.
                WalkEnd::Bad(at) if at.offset < from => match self.damage(&target, at)? {
                    ReadError::Damaged { to, .. } if to <= from => {}
                    _ => return Ok(None),
                },
                WalkEnd::Good(_) | WalkEnd::Bad(_) => return Ok(None),
            }
        }
    }

    /// Returns the nearest known place before `from` at which good batches begin.
    fn begin_before(&self, target: &Target, from: Offset) -> Expect {
        let begin = self.segments.cut_of(target.base_offset).begin();
        self.segments.holes.resume_before(target.base_offset, from).unwrap_or(begin)
    }

    fn index_of<'b>(&'b self, target: &'b Target) -> &'b SparseIndex {
        match &target.source {
            Source::Active(_) => &self.segments.active.index,
            Source::Sealed(reader) => &reader.index,
        }
    }

    /// Finds the position of the batch that contains `from`, by the index and a walk from there.
    fn locate(&mut self, target: &Target, from: Offset) -> Result<Expect, ReadError> {
        let begin = self.begin_before(target, from);
        let near = self.index_of(target).floor(from.get()).filter(|&(_, position)| position < target.size);
        let near = near.and_then(|(offset, position)| {
            Some(Expect { position, offset: Offset::new(offset).ok()?, epoch: LeaderEpoch(0) })
        });
        let start = near.filter(|near| near.position > begin.position).unwrap_or(begin);
        let walk = |start: Expect| {
            walk_headers(target.source.file(), start, target.size, |found| {
                if found.header.end_offset() > from {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
        };
        let mut end = walk(start)?;
        if matches!(end, WalkEnd::Bad(_)) && (start.offset, start.position) != (begin.offset, begin.position)
        {
            // The index may be wrong. The log itself decides.
            end = walk(begin)?;
        }
        match end {
            WalkEnd::Good(at) if at.position < target.size || from == target.end_offset => Ok(at),
            WalkEnd::Good(at) | WalkEnd::Bad(at) => match self.damage(target, at)? {
                // There were bad bytes on the way. They are known now.
                ReadError::Damaged { to, .. } if to <= from => self.locate(target, from),
                damage => Err(damage),
            },
        }
    }

    /// Notes the hole that begins with the bad bytes at `bad`.
    fn damage(&mut self, target: &Target, bad: Expect) -> Result<ReadError, DiskError> {
        let anchors = Anchors {
            index: self.index_of(target),
            end_position: target.size,
            end_offset: Some(target.end_offset),
        };
        let next = find_next(target.source.file(), bad, &anchors)?;
        let to = next.map_or(target.end_offset, |next| next.offset);
        let resume = next.map(|next| next.position);
        self.segments.holes.put(Hole::new(bad.offset, to, resume));
        self.segments.hints.clear();
        Ok(ReadError::Damaged { from: bad.offset, to })
    }

    /// Reads `bytes` from `offset` on. Begins at the log start if that is higher, because nobody needs the
    /// records before it.
    pub(crate) fn recheck(
        &mut self,
        env: &mut Env<'_>,
        offset: Offset,
        bytes: usize,
    ) -> Result<Rechecked, DiskError> {
        let from = offset.max(self.log_start);
        let damaged = match self.read(env, from, self.segments.end(), bytes) {
            Err(ReadError::Damaged { from, to } | ReadError::Lost { from, to }) => Some((from, to)),
            Err(ReadError::Disk(error)) => return Err(error),
            // Retention or a new leader has removed the records in the meantime.
            Ok(_)
            | Err(
                ReadError::OffsetTrimmed { .. } | ReadError::OffsetNotAvailable { .. } | ReadError::NotFound,
            ) => None,
        };
        let go_on = match damaged {
            Some((from, _)) => self.segments.holes.behind(from),
            None if offset < from => self.batch_with(env, from),
            None => None,
        };
        // The scrub must move forward, or it would never end.
        Ok(Rechecked { damaged, go_on: go_on.filter(|at| at.offset > offset) })
    }

    /// Checks if the file of the segment that begins at `base` was removed. Its offsets then become a hole.
    /// `None` if the file exists, or if the log no longer has such a segment.
    pub(crate) fn recheck_file(
        &mut self,
        env: &mut Env<'_>,
        base: Offset,
    ) -> Result<Option<Hole>, DiskError> {
        let is_active = self.segments.active.base_offset == base && !self.segments.active.is_absent();
        let is_sealed =
            self.segments.sealed.iter().any(|segment| segment.base_offset == base && !segment.missing);
        if !is_active && !is_sealed {
            return Ok(None);
        }
        match env.disk.open(&path_of(self.segments.dir.path(), base, FileKind::Log), OpenMode::Read) {
            Err(DiskError::NotFound { .. }) => {}
            found => return found.map(|_| None),
        }
        // The log would go on using an open file as if it still existed, until the next start.
        env.handles.close(self.segments.id, base);
        Ok(if is_active { self.miss_active(env) } else { Some(self.miss_file(base.max(self.log_start))) })
    }

    /// The active segment's file was removed. Its records become a hole, and the next append creates a new
    /// file.
    fn miss_active(&mut self, env: &Env<'_>) -> Option<Hole> {
        let (begin, end) =
            (self.segments.active.base_offset.max(self.log_start), self.segments.active.end_offset);
        let last_append_ms = self.segments.active.last_append_ms;
        self.segments.active = ActiveSegment::absent(end, env.wall_ms);
        self.segments.must_roll = true;
        self.segments.hints.clear();
        if begin == end {
            return None;
        }
        self.segments.sealed.push_back(SealedSegment::missing(begin, end, last_append_ms));
        self.segments.sum_up();
        let hole = Hole::new(begin, end, None);
        self.segments.holes.put(hole);
        Some(hole)
    }
}
