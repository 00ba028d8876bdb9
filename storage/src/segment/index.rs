//! Sparse indexes, in memory and in their files.
//!
//! ```text
//!   0     4   6   8        16   20            28  32                                  96
//!   +-----+---+---+--------+----+-------------+---+-----------------------------------+--------+--------+--
//!   |magic|ver| 0 | base   | 0  |      0      |CRC| seal: zeros until sealed          | entry  | entry  |
//!   |     |   |   | offset |    |             |   |                                   | 8 + 8  | 8 + 8  |
//!   +-----+---+---+--------+----+-------------+---+-----------------------------------+--------+--------+--
//!   seal: magic 4, entries 4, end offset 8, log bytes 8, max timestamp 8, last append 8, entries CRC 4, CRC 4
//! ```
//!
//! All integers are big-endian. Everything up to the entries lies in the first block, which is allocated when
//! the file is made, so that sealing needs no space.

use plimsoll_proto::ids::Offset;
use plimsoll_proto::numbers::saturate;

use super::{BLOCK_BYTES, FileKind, INDEX_ENTRIES, path_of, whole_blocks};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};

const VERSION: u16 = 1;
const HEADER_BYTES: usize = 32;
const SEAL_BYTES: usize = 48;
const ENTRIES_AT: u64 = 96;
const ENTRY_BYTES: usize = 16;
const SEAL_MAGIC: [u8; 4] = *b"SEAL";
/// Largest number of entries that is read from a file.
const ENTRIES_MAX: u64 = 1 << 20;

/// Kind of an index file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum IndexKind {
    Offsets,
    Times,
}

impl IndexKind {
    fn magic(self) -> [u8; 4] {
        match self {
            Self::Offsets => *b"PLOX",
            Self::Times => *b"PLTX",
        }
    }
}

/// Facts about a segment after its last append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Seal {
    pub(crate) end_offset: Offset,
    pub(crate) size_bytes: u64,
    pub(crate) max_timestamp_ms: i64,
    pub(crate) last_append_ms: u64,
}

/// Takes an index file for absent if it is missing, or if the device can't read it.
///
/// # Errors
/// All other errors, such as too many open files. They pass by themselves and say nothing about the file.
/// Behind damage, only the index tells which records of a segment are still good, and only the seal tells that a
/// next segment existed.
pub(crate) fn if_readable<T>(found: Result<T, DiskError>) -> Result<Option<T>, DiskError> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(DiskError::NotFound { .. } | DiskError::VolumeFailed { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Entries in ascending order of both numbers.
#[derive(Clone, Debug, Default)]
pub(crate) struct SparseIndex {
    entries: Vec<(u64, u64)>,
    /// Number of entries that the file holds.
    persisted: usize,
    /// Number of entries that the file will hold when a job has written them. A cut ends this.
    being_persisted: Option<usize>,
}

/// Entries that an index file does not hold yet.
pub(crate) struct NewEntries {
    at: u64,
    bytes: Vec<u8>,
}

impl SparseIndex {
    /// Appends an entry unless it would break the order.
    pub(crate) fn push(&mut self, key: u64, value: u64) {
        if self.entries.last().is_none_or(|&(k, v)| k < key && v < value) {
            self.entries.push((key, value));
        }
    }

    /// The entry with the greatest key at or below `key`.
    pub(crate) fn floor(&self, key: u64) -> Option<(u64, u64)> {
        let behind = self.entries.partition_point(|&(k, _)| k <= key);
        behind.checked_sub(1).map(|at| self.entries[at])
    }

    /// The first entry whose value is at or beyond `value`.
    pub(crate) fn at_or_behind(&self, value: u64) -> Option<(u64, u64)> {
        self.entries.get(self.entries.partition_point(|&(_, v)| v < value)).copied()
    }

    /// The last entry that has at most this key and at most this value.
    pub(crate) fn up_to(&self, key: u64, value: u64) -> Option<(u64, u64)> {
        let behind = self.entries.partition_point(|&(k, v)| k <= key && v <= value);
        behind.checked_sub(1).map(|at| self.entries[at])
    }

    /// The greatest key.
    pub(crate) fn last_key(&self) -> Option<u64> {
        self.entries.last().map(|&(key, _)| key)
    }

    /// True if the index file holds all entries.
    pub(crate) fn is_persisted(&self) -> bool {
        self.persisted == self.entries.len()
    }

    /// Drops entries whose value is at or beyond `value`.
    pub(crate) fn cut_values(&mut self, value: u64) {
        let keep = self.entries.partition_point(|&(_, v)| v < value);
        self.entries.truncate(keep);
        self.persisted = self.persisted.min(keep);
        self.being_persisted = None;
    }

    /// The entries whose value is at or beyond `value`, with their values lowered by `by`.
    pub(crate) fn tail(&self, value: u64, by: u64) -> Self {
        let entries = self.entries.iter().filter(|&&(_, v)| v >= value).map(|&(k, v)| (k, v - by));
        Self { entries: entries.collect(), ..Self::default() }
    }

    fn new_entries(&self) -> Option<NewEntries> {
        let bytes: Vec<u8> = self.entries[self.persisted..].iter().copied().flat_map(encode_entry).collect();
        (!bytes.is_empty()).then(|| NewEntries { at: ENTRIES_AT + entry_bytes(self.persisted), bytes })
    }

    /// Returns the entries for a job to write.
    pub(crate) fn begin_persist(&mut self) -> Option<NewEntries> {
        self.being_persisted = Some(self.entries.len());
        self.new_entries()
    }

    /// Notes that the job has written them.
    pub(crate) fn end_persist(&mut self) {
        self.persisted = self.persisted.max(self.being_persisted.take().unwrap_or(0));
    }

    fn crc(&self) -> u32 {
        self.entries.iter().fold(0, |crc, entry| crc32c::crc32c_append(crc, &encode_entry(*entry)))
    }
}

/// See [`IndexFile::contents`].
pub(crate) struct IndexContents {
    /// No whole header was ever written, or a power loss destroyed it.
    pub(crate) is_blank: bool,
    pub(crate) header_fits: bool,
    /// Entries in the order of the file.
    pub(crate) entries: Vec<(u64, u64)>,
    /// A valid seal, the number of entries that it covers, and true if their checksum is right.
    pub(crate) seal: Option<(Seal, usize, bool)>,
}

/// One index file, opened for one task.
pub(crate) struct IndexFile {
    file: Box<dyn DiskFile>,
    kind: IndexKind,
    base_offset: Offset,
}

impl IndexFile {
    /// The blocks that the index of a full segment of this size takes at most.
    pub(super) fn bytes_max(segment_bytes: u64) -> u64 {
        let entries = (segment_bytes / BLOCK_BYTES).min(INDEX_ENTRIES);
        whole_blocks(ENTRIES_AT + entry_bytes(saturate::<usize>(entries)))
    }

    pub(crate) fn new(file: Box<dyn DiskFile>, kind: IndexKind, base_offset: Offset) -> Self {
        Self { file, kind, base_offset }
    }

    /// Allocates the first block and writes the header.
    pub(crate) fn format(&self) -> Result<(), DiskError> {
        self.file.allocate(0, BLOCK_BYTES)?;
        self.write_header()
    }

    /// Empties the file and gives it this base offset. Needs no space.
    pub(crate) fn empty(&self) -> Result<(), DiskError> {
        self.file.set_len(ENTRIES_AT)?;
        self.write_header()
    }

    /// Writes the header with this base offset.
    pub(crate) fn write_header(&self) -> Result<(), DiskError> {
        let mut block = [0u8; HEADER_BYTES + SEAL_BYTES + 16];
        block[..HEADER_BYTES].copy_from_slice(&self.header());
        self.file.write_at(&block, 0)
    }

    fn header(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0u8; HEADER_BYTES];
        header[..4].copy_from_slice(&self.kind.magic());
        header[4..6].copy_from_slice(&VERSION.to_be_bytes());
        header[8..16].copy_from_slice(&self.base_offset.get().to_be_bytes());
        let crc = crc32c::crc32c(&header[..28]);
        header[28..32].copy_from_slice(&crc.to_be_bytes());
        header
    }

    /// True if a wrong header is only a torn one: the beginning of the right header, followed by zeros. Also
    /// true for a header with another base offset, from before the file was renamed.
    fn header_torn(&self, bytes: &[u8]) -> bool {
        if bytes[..4] == self.kind.magic() && bytes[28..32] == crc32c::crc32c(&bytes[..28]).to_be_bytes() {
            return true;
        }
        let rest = bytes.iter().zip(self.header()).skip_while(|(found, expected)| *found == expected);
        rest.clone().count() > 0 && rest.into_iter().all(|(found, _)| *found == 0)
    }

    /// Writes the entries that the file does not hold yet.
    pub(crate) fn persist(&self, index: &mut SparseIndex) -> Result<(), DiskError> {
        index.new_entries().iter().try_for_each(|new| self.write_entries(new))?;
        index.persisted = index.entries.len();
        Ok(())
    }

    /// Allocates the blocks of the entries, and writes them.
    pub(crate) fn write_entries(&self, NewEntries { at, bytes }: &NewEntries) -> Result<(), DiskError> {
        let length = u64::try_from(bytes.len()).expect("entries are few");
        if at + length > BLOCK_BYTES {
            self.file.allocate(*at, length)?;
        }
        self.file.write_at(bytes, *at)
    }

    /// Marks the segment as sealed. Overwrites bytes of the first block only.
    pub(crate) fn seal(&self, index: &SparseIndex, seal: &Seal) -> Result<(), DiskError> {
        let mut out = [0u8; SEAL_BYTES];
        let count = u32::try_from(index.persisted).unwrap_or(0);
        out[..4].copy_from_slice(&SEAL_MAGIC);
        out[4..8].copy_from_slice(&count.to_be_bytes());
        out[8..16].copy_from_slice(&seal.end_offset.get().to_be_bytes());
        out[16..24].copy_from_slice(&seal.size_bytes.to_be_bytes());
        out[24..32].copy_from_slice(&seal.max_timestamp_ms.to_be_bytes());
        out[32..40].copy_from_slice(&seal.last_append_ms.to_be_bytes());
        out[40..44].copy_from_slice(&index.crc().to_be_bytes());
        let crc = crc32c::crc32c(&out[..44]);
        out[44..48].copy_from_slice(&crc.to_be_bytes());
        self.file.write_at(&out, u64::try_from(HEADER_BYTES).expect("small"))
    }

    /// Gives the file these entries and this seal. Leaves the entries out if there is no room for them.
    pub(crate) fn replace(&self, index: &SparseIndex, seal: &Seal) -> Result<(), DiskError> {
        let mut index = SparseIndex { entries: index.entries.clone(), ..SparseIndex::default() };
        self.empty()?;
        match self.persist(&mut index) {
            Err(DiskError::OutOfSpace { .. }) => {
                self.empty().and_then(|()| self.seal(&SparseIndex::default(), seal))
            }
            written => written.and_then(|()| self.seal(&index, seal)),
        }
    }

    pub(crate) fn sync(&self) -> Result<(), DiskError> {
        self.file.sync_data()
    }

    /// Removes the entries that `index` no longer has. Needs no space.
    pub(crate) fn cut_to(&self, index: &SparseIndex) -> Result<(), DiskError> {
        let end = ENTRIES_AT + entry_bytes(index.persisted);
        if self.file.len()? > end { self.file.set_len(end) } else { Ok(()) }
    }

    /// Removes the seal, because the segment is about to change.
    pub(crate) fn unseal(&self) -> Result<(), DiskError> {
        self.file.write_at(&[0; SEAL_BYTES], u64::try_from(HEADER_BYTES).expect("small"))
    }

    /// The seal, if there is a valid one.
    pub(crate) fn read_seal(&self) -> Result<Option<Seal>, DiskError> {
        let mut bytes = [0u8; HEADER_BYTES + SEAL_BYTES];
        if self.file.read_at(&mut bytes, 0)? < bytes.len() || !self.header_fits(&bytes) {
            return Ok(None);
        }
        let seal = &bytes[HEADER_BYTES..];
        if seal[..4] != SEAL_MAGIC || crc32c::crc32c(&seal[..44]).to_be_bytes() != seal[44..48] {
            return Ok(None);
        }
        let number = |at: usize| u64::from_be_bytes(seal[at..at + 8].try_into().expect("eight bytes"));
        let Ok(end_offset) = Offset::new(number(8)) else { return Ok(None) };
        Ok(Some(Seal {
            end_offset,
            size_bytes: number(16),
            max_timestamp_ms: number(24).cast_signed(),
            last_append_ms: number(32),
        }))
    }

    /// Loads the entries up to the first one that is out of order. A foreign, cut or damaged file gives fewer
    /// entries or none.
    pub(crate) fn load(&self) -> Result<SparseIndex, DiskError> {
        let mut head = [0u8; HEADER_BYTES + SEAL_BYTES];
        let mut index = SparseIndex::default();
        if self.file.read_at(&mut head, 0)? < head.len() || !self.header_fits(&head) {
            return Ok(index);
        }
        let bytes = self.file.len()?.saturating_sub(ENTRIES_AT);
        let count = (bytes / entry_bytes(1)).min(ENTRIES_MAX);
        let mut buffer = vec![0u8; usize::try_from(count).expect("bounded above") * ENTRY_BYTES];
        let have = self.file.read_at(&mut buffer, ENTRIES_AT)?;
        for entry in buffer[..have].chunks_exact(ENTRY_BYTES) {
            let before = index.entries.len();
            let (key, value) = entry.split_at(8);
            index.push(
                u64::from_be_bytes(key.try_into().expect("eight bytes")),
                u64::from_be_bytes(value.try_into().expect("eight bytes")),
            );
            if index.entries.len() == before {
                break;
            }
        }
        index.persisted = index.entries.len();
        Ok(index)
    }

    /// The content of the file as it is, for inspection. Nothing in it is trusted.
    pub(crate) fn contents(&self) -> Result<IndexContents, DiskError> {
        let mut head = [0u8; HEADER_BYTES + SEAL_BYTES];
        let have = self.file.read_at(&mut head, 0)?;
        let len = self.file.len()?;
        let mut found = IndexContents {
            is_blank: have < head.len() || !self.header_fits(&head) && self.header_torn(&head),
            header_fits: have == head.len() && self.header_fits(&head),
            entries: Vec::new(),
            seal: None,
        };
        if !found.header_fits {
            return Ok(found);
        }
        let count = (len.saturating_sub(ENTRIES_AT) / entry_bytes(1)).min(ENTRIES_MAX);
        let mut buffer = vec![0u8; usize::try_from(count).expect("bounded above") * ENTRY_BYTES];
        let have = self.file.read_at(&mut buffer, ENTRIES_AT)?;
        let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("eight bytes"));
        found.entries =
            buffer[..have].chunks_exact(ENTRY_BYTES).map(|e| (number(&e[..8]), number(&e[8..]))).collect();
        if let Some(seal) = self.read_seal()? {
            let sealed = &head[HEADER_BYTES..];
            let count = u32::from_be_bytes(sealed[4..8].try_into().expect("four bytes"));
            let count = saturate::<usize>(count);
            let crc = found
                .entries
                .iter()
                .take(count)
                .fold(0, |crc, entry| crc32c::crc32c_append(crc, &encode_entry(*entry)));
            let whole = count <= found.entries.len() && crc.to_be_bytes() == sealed[40..44];
            found.seal = Some((seal, count, whole));
        }
        Ok(found)
    }

    fn header_fits(&self, bytes: &[u8]) -> bool {
        bytes[..4] == self.kind.magic()
            && bytes[4..6] == VERSION.to_be_bytes()
            && bytes[8..16] == self.base_offset.get().to_be_bytes()
            && bytes[28..32] == crc32c::crc32c(&bytes[..28]).to_be_bytes()
    }
}

fn entry_bytes(count: usize) -> u64 {
    u64::try_from(count * ENTRY_BYTES).expect("entries are few")
}

fn encode_entry((key, value): (u64, u64)) -> [u8; ENTRY_BYTES] {
    let mut out = [0u8; ENTRY_BYTES];
    out[..8].copy_from_slice(&key.to_be_bytes());
    out[8..].copy_from_slice(&value.to_be_bytes());
    out
}

/// Opens an index file for writing. `None` if there is none: a missing index only costs time.
pub(crate) fn open_index(
    disk: &dyn Disk,
    dir: &str,
    base_offset: Offset,
    kind: FileKind,
    index: IndexKind,
) -> Result<Option<IndexFile>, DiskError> {
    match disk.open(&path_of(dir, base_offset, kind), OpenMode::Write) {
        Ok(file) => Ok(Some(IndexFile::new(file, index, base_offset))),
        Err(DiskError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the entries of an index file. Empty if there is no file.
pub(crate) fn load_index(
    disk: &dyn Disk,
    dir: &str,
    base_offset: Offset,
    kind: FileKind,
    index: IndexKind,
) -> Result<SparseIndex, DiskError> {
    match disk.open(&path_of(dir, base_offset, kind), OpenMode::Read) {
        Ok(file) => IndexFile::new(file, index, base_offset).load(),
        Err(DiskError::NotFound { .. }) => Ok(SparseIndex::default()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floor_finds_the_entry_at_or_below() {
        let mut index = SparseIndex::default();
        for (key, value) in [(10, 1), (20, 2), (30, 3)] {
            index.push(key, value);
        }
        index.push(30, 9);
        index.push(40, 3);
        for (key, found) in [(9, None), (10, Some((10, 1))), (29, Some((20, 2))), (99, Some((30, 3)))] {
            assert_eq!(index.floor(key), found, "{key}");
        }
        index.cut_values(2);
        assert_eq!(index.floor(99), Some((10, 1)));
    }
}
