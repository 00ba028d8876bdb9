//! The contents of objects (`docs/contributing/formats.md`). Pure.
//!
//! ```text
//!   manifest:  [ object | object | page | page | object | object ]      in the order of their offsets
//!                           |        `--> [ object | object | ... ]  or  [ page | page | ... ]
//!                           `--> block, block, ...      block = whole batches, then their aborted transactions
//! ```

use bytes::{BufMut as _, Bytes};
use plimsoll_proto::v1::{AbortedTransaction, RemoteLog};
use prost::Message;

use crate::size;

const MAGIC: &[u8; 5] = b"PLRM\x01";
/// Objects in one page.
pub(crate) const PAGE_OBJECTS: usize = 64;
/// Stands for an append time that the node did not know.
pub(crate) const TIME_UNKNOWN: u64 = u64::MAX;

/// A list of objects. A page has the same form, but only entries.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Manifest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) entries: Vec<Entry>,
    /// The log that was to be committed with this manifest, without the name. A recovery has no other source for it.
    #[prost(message, optional, tag = "2")]
    pub(crate) log: Option<RemoteLog>,
}

/// An object with records, or a page.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Entry {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// For a page, the sum of its objects. Otherwise the blocks that have not expired.
    #[prost(message, repeated, tag = "2")]
    pub(crate) blocks: Vec<Block>,
    #[prost(bool, tag = "3")]
    pub(crate) is_page: bool,
    /// Levels of pages below this page.
    #[prost(uint32, tag = "4")]
    pub(crate) depth: u32,
}

/// The unit of reading and of expiry.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Block {
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) to: u64,
    /// Size of the batches.
    #[prost(uint64, tag = "3")]
    pub(crate) bytes: u64,
    #[prost(sint64, tag = "4")]
    pub(crate) max_timestamp_ms: i64,
    /// Cluster time from which the age counts.
    #[prost(uint64, tag = "5")]
    pub(crate) appended_ms: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) position: u64,
    /// Size of the list of aborted transactions.
    #[prost(uint64, tag = "7")]
    pub(crate) trailer_bytes: u64,
    /// Covers the batches and the list, so also the offsets and epochs that the checksums of batches leave out.
    #[prost(fixed32, tag = "8")]
    pub(crate) crc: u32,
    /// Number of its offsets that a leader has found missing or damaged.
    #[prost(uint64, tag = "9")]
    pub(crate) lost_records: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Trailer {
    #[prost(message, repeated, tag = "1")]
    pub(crate) aborted: Vec<AbortedTransaction>,
}

/// The content of a block.
#[derive(Debug)]
pub(crate) struct Content {
    pub(crate) batches: Bytes,
    pub(crate) appended_ms: u64,
    pub(crate) aborted: Vec<AbortedTransaction>,
}

impl Block {
    /// The bytes of the object that hold this block.
    pub(crate) fn range(&self) -> std::ops::Range<u64> {
        self.position..self.position.saturating_add(self.bytes).saturating_add(self.trailer_bytes)
    }

    /// `None` if these are not the bytes that were written.
    pub(crate) fn open(&self, mut bytes: Bytes) -> Option<Content> {
        let range = self.range();
        if size(bytes.len()) != range.end - range.start || crc32c::crc32c(&bytes) != self.crc {
            return None;
        }
        let batches = bytes.split_to(usize::try_from(self.bytes).ok()?);
        Some(Content {
            batches,
            appended_ms: self.appended_ms,
            aborted: Trailer::decode(bytes).ok()?.aborted,
        })
    }
}

impl Entry {
    pub(crate) fn object(name: String, blocks: Vec<Block>) -> Self {
        Self { name, blocks, is_page: false, depth: 0 }
    }

    pub(crate) fn page(name: String, page: &Manifest) -> Self {
        let depth = page.entries.iter().map(Self::height).max().unwrap_or(0);
        Self { name, blocks: Vec::from_iter(page.sum()), is_page: true, depth }
    }

    fn height(&self) -> u32 {
        self.depth.saturating_add(self.is_page.into())
    }

    pub(crate) fn offsets(&self) -> std::ops::Range<u64> {
        self.blocks.first().map_or(0, |block| block.from)..self.to()
    }

    pub(crate) fn has_lost(&self) -> bool {
        self.blocks.iter().any(|block| block.lost_records > 0)
    }

    /// End of the last record.
    pub(crate) fn to(&self) -> u64 {
        self.blocks.last().map_or(0, |block| block.to)
    }
}

/// A message behind the mark of its format and a checksum.
pub(crate) fn sealed(magic: &[u8], message: &impl Message) -> Bytes {
    let (body, mut bytes) = (message.encode_to_vec(), magic.to_vec());
    bytes.put_u32(crc32c::crc32c(&body));
    bytes.extend(body);
    bytes.into()
}

/// `None` if the bytes are damaged.
pub(crate) fn unsealed<M: Message + Default>(magic: &[u8], bytes: &[u8]) -> Option<M> {
    let (crc, body) = bytes.strip_prefix(magic)?.split_first_chunk()?;
    M::decode(body).ok().filter(|_| crc32c::crc32c(body) == u32::from_be_bytes(*crc))
}

impl Manifest {
    pub(crate) fn of(entries: Vec<Entry>) -> Self {
        Self { entries, log: None }
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        sealed(MAGIC, self)
    }

    /// `None` if the bytes are damaged.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let manifest: Self = unsealed(MAGIC, bytes)?;
        manifest.entries.iter().all(|entry| !entry.blocks.is_empty()).then_some(manifest)
    }

    pub(crate) fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.entries.iter().flat_map(|entry| &entry.blocks)
    }

    /// All records as one block without a place. `None` if there are none.
    pub(crate) fn sum(&self) -> Option<Block> {
        let first = Block { position: 0, trailer_bytes: 0, crc: 0, ..*self.blocks().next()? };
        Some(self.blocks().skip(1).fold(first, |sum, next| Block {
            to: next.to,
            bytes: sum.bytes + next.bytes,
            lost_records: sum.lost_records + next.lost_records,
            max_timestamp_ms: sum.max_timestamp_ms.max(next.max_timestamp_ms),
            ..sum
        }))
    }

    /// Takes out the last objects if they fill a page. The oldest ones stay, because expiry would open their page at once.
    /// With `nests`, pages fill further pages, so the manifest grows only with the logarithm of the objects.
    pub(crate) fn take_page(&mut self) -> Option<Self> {
        let first = self.entries.len().checked_sub(PAGE_OBJECTS).filter(|first| *first >= PAGE_OBJECTS)?;
        let height = self.entries.last()?.height();
        let is_full = self.entries[first..].iter().all(|entry| entry.height() <= height);
        is_full.then(|| Self::of(self.entries.split_off(first)))
    }

    /// Fills in the fields of a log that follow from its manifest.
    pub(crate) fn describe(&self, log: RemoteLog) -> RemoteLog {
        let (first, sum) = (self.blocks().next().copied(), self.sum());
        let start = log.start.max(first.map_or(log.end, |first| first.from));
        let (first, sum) = (first.unwrap_or_default(), sum.unwrap_or_default());
        RemoteLog {
            start,
            listed_from: start,
            bytes: sum.bytes,
            lost_records: sum.lost_records,
            max_timestamp_ms: sum.max_timestamp_ms,
            first_bytes: first.bytes,
            first_appended_ms: first.appended_ms,
            ..log
        }
    }
}
