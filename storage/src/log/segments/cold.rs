//! Finds reads that would wait for the device, and brings their bytes into the page cache on another thread.
//!
//! Errors are ignored here. The read that follows meets them, too, and reports them.

use plimsoll_proto::ids::Offset;

use super::Segments;
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::log::Env;
use crate::segment::{FileKind, INDEX_ENTRIES, IndexKind, SparseIndex, load_index, path_of};

/// The end of a log was just written, so its readers skip the check.
const HOT_BYTES: u64 = 1 << 20;
/// A read takes a whole batch, however few bytes it asks for.
const READ_BYTES_MIN: u64 = 256 << 10;
const STEP_BYTES: usize = 128 << 10;

/// A read from one segment.
pub(crate) struct ColdRead {
    dir: String,
    base: Offset,
    size: u64,
    from: Offset,
    bytes: u64,
    /// Position at which the read begins to look for `from`. `None` if the index is not loaded.
    begin: Option<u64>,
    /// For a search in a sealed segment: its time index tells `from`.
    timestamp_ms: Option<i64>,
}

impl ColdRead {
    fn begin_by(&self, index: &SparseIndex) -> u64 {
        index.floor(self.from.get()).map_or(0, |(_, position)| position)
    }

    fn end(&self, begin: u64) -> u64 {
        begin.saturating_add(self.bytes).saturating_add(self.size / INDEX_ENTRIES).min(self.size)
    }

    fn open(&self, disk: &dyn Disk, kind: FileKind) -> Result<Box<dyn DiskFile>, DiskError> {
        disk.open(&path_of(&self.dir, self.base, kind), OpenMode::Read)
    }

    /// Blocks for as long as the disk takes.
    pub(crate) fn run(&mut self, disk: &dyn Disk) {
        if let Some(timestamp_ms) = self.timestamp_ms {
            let times = load_index(disk, &self.dir, self.base, FileKind::TimeIndex, IndexKind::Times);
            self.from = offset_before(&times.unwrap_or_default(), timestamp_ms).unwrap_or(self.base);
        }
        let index = || load_index(disk, &self.dir, self.base, FileKind::Index, IndexKind::Offsets);
        let begin = self.begin.unwrap_or_else(|| self.begin_by(&index().unwrap_or_default()));
        let Ok(file) = self.open(disk, FileKind::Log) else { return };
        let mut unused = vec![0; STEP_BYTES];
        let _ = (begin..self.end(begin))
            .step_by(STEP_BYTES)
            .try_for_each(|at| file.read_at(&mut unused, at).map(drop));
    }
}

/// Returns the last offset that a time index has before this time.
pub(super) fn offset_before(times: &SparseIndex, timestamp_ms: i64) -> Option<Offset> {
    let (_, offset) = times.floor(u64::try_from(timestamp_ms.saturating_sub(1)).ok()?)?;
    Offset::new(offset).ok()
}

/// Returns the reads with which a search by time begins. `None` if all records are earlier.
pub(in crate::log) fn cold_search(segments: &Segments, timestamp_ms: i64) -> Option<ColdRead> {
    let read = |base, size| {
        let (dir, bytes) = (segments.dir().to_owned(), READ_BYTES_MIN);
        ColdRead { dir, base, size, from: base, bytes, begin: None, timestamp_ms: None }
    };
    if let Some(sealed) = segments.sealed.iter().find(|sealed| sealed.max_timestamp_ms >= timestamp_ms) {
        return Some(ColdRead {
            timestamp_ms: Some(timestamp_ms),
            ..read(sealed.base_offset, sealed.size_bytes)
        });
    }
    let active = &segments.active;
    let mut read = read(active.base_offset, active.size);
    read.from = offset_before(&active.times, timestamp_ms).unwrap_or(read.from);
    read.begin = Some(read.begin_by(&active.index));
    (active.max_timestamp_ms >= timestamp_ms).then_some(read)
}

/// Returns the work for a job if the page cache lacks the beginning or the end of this read.
pub(in crate::log) fn cold_read(
    segments: &mut Segments,
    env: &mut Env<'_>,
    from: Offset,
    bytes: u64,
) -> Option<ColdRead> {
    if from >= segments.end() || segments.holes.covering(from).is_some() {
        return None;
    }
    let sealed = segments.sealed.get(segments.sealed.partition_point(|s| s.end_offset <= from));
    let (base, size, is_open) = match sealed {
        Some(s) => (s.base_offset, s.size_bytes, env.handles.is_used_since(segments.id, s.base_offset, 0)),
        None => (segments.active.base_offset, segments.active.size, segments.active.is_open()),
    };
    let bytes = bytes.max(READ_BYTES_MIN);
    let read =
        ColdRead { dir: segments.dir().to_owned(), base, size, from, bytes, begin: None, timestamp_ms: None };
    if !is_open && !read.open(env.disk, FileKind::Index).ok()?.is_cached(0) {
        return Some(read);
    }
    let has = |file: &dyn DiskFile, begin| {
        file.is_cached(begin) && file.is_cached(read.end(begin).saturating_sub(1))
    };
    let (begin, is_cached) = if sealed.is_some() {
        let reader = env.handles.get(env.disk, segments.id, segments.dir.path(), base).ok()?;
        let begin = read.begin_by(&reader.index);
        (begin, has(&*reader.file, begin))
    } else {
        let file = segments.active.file(env.disk, segments.dir.path()).ok()?;
        let begin = read.begin_by(&segments.active.index);
        (begin, (is_open && size.saturating_sub(begin) <= HOT_BYTES) || has(&*file, begin))
    };
    (!is_cached).then_some(ColdRead { begin: Some(begin), ..read })
}
