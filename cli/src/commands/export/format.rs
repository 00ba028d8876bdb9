//! The format of an export. All integers are big-endian.
//!
//! ```text
//! "PLEXPORT", version u16, then blocks: one head, any number of blocks with records, one end
//! block:  kind u8 | length u32 | CRC-32C u32 | content
//! ```
//!
//! The checksum of a block continues that of the block before it. So a reader notices a block that is missing, doubled or
//! out of place, before it returns a record of the next one.

use std::io::{self, Write};

use bytes::{Buf as _, BufMut as _, Bytes};
use plimsoll_client::{ConsumedRecord, LeaderEpoch, Offset};
use plimsoll_proto::batch::RecordHeader;
use plimsoll_proto::numbers::saturate;
use tokio::io::{AsyncRead, AsyncReadExt as _};

const MAGIC: &[u8; 8] = b"PLEXPORT";
const VERSION: u16 = 1;
const HEAD: u8 = 1;
const RECORDS: u8 = 2;
const END: u8 = 3;
/// Kind, length and checksum.
const BLOCK_HEADER_BYTES: usize = 9;
/// A writer ends a block at this size.
const BLOCK_BYTES: usize = 256 << 10;
/// A record has at most 64 MiB in a batch, and here up to four times as much if it consists of empty headers.
const BLOCK_BYTES_MAX: u32 = 257 << 20;
/// The length of a key or value that is null.
const NULL: u32 = u32::MAX;

/// The first block of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// Partitions of the topic. Every record has a lower partition number.
    pub(super) partitions: u32,
    /// Name of the topic. Empty if the records are from the files of a log.
    pub(super) topic: String,
}

/// Records and bytes of an export so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(super) records: u64,
    pub(super) bytes: u64,
}

/// Writes an export. Without [`Writer::finish`], readers take it for one that was cut off.
pub(super) struct Writer<W> {
    out: W,
    /// Room for the header of the open block, then its content.
    block: Vec<u8>,
    crc: u32,
    amount: Amount,
}

impl<W: Write> Writer<W> {
    pub(super) fn begin(mut out: W, head: &Head) -> io::Result<Self> {
        let opening = [&MAGIC[..], &VERSION.to_be_bytes()].concat();
        out.write_all(&opening)?;
        let amount = Amount { records: 0, bytes: wide(opening.len()) };
        let mut writer = Self { out, block: vec![0; BLOCK_HEADER_BYTES], crc: 0, amount };
        writer.block.put_u32(head.partitions);
        writer.block.put_slice(head.topic.as_bytes());
        writer.end_block(HEAD)?;
        Ok(writer)
    }

    pub(super) fn push(&mut self, record: &ConsumedRecord) -> io::Result<()> {
        let block = &mut self.block;
        block.put_u32(record.partition);
        block.put_u64(record.offset.get());
        block.put_i64(record.timestamp_ms);
        put_part(block, record.key.as_ref())?;
        put_part(block, record.value.as_ref())?;
        block.put_u32(length(record.headers.len())?);
        for (key, value) in &record.headers {
            put_part(block, Some(key))?;
            put_part(block, value.as_ref())?;
        }
        self.amount.records += 1;
        if self.block.len() >= BLOCK_BYTES { self.end_block(RECORDS) } else { Ok(()) }
    }

    pub(super) fn amount(&self) -> Amount {
        self.amount
    }

    pub(super) fn finish(mut self) -> io::Result<(W, Amount)> {
        if self.block.len() > BLOCK_HEADER_BYTES {
            self.end_block(RECORDS)?;
        }
        self.block.put_u64(self.amount.records);
        self.end_block(END)?;
        Ok((self.out, self.amount))
    }

    fn end_block(&mut self, kind: u8) -> io::Result<()> {
        let (mut header, content) = self.block.split_at_mut(BLOCK_HEADER_BYTES);
        let length = length(content.len())?;
        self.crc = checksum(self.crc, kind, length, content);
        header.put_u8(kind);
        header.put_u32(length);
        header.put_u32(self.crc);
        self.out.write_all(&self.block)?;
        self.amount.bytes += wide(self.block.len());
        self.block.truncate(BLOCK_HEADER_BYTES);
        Ok(())
    }
}

fn put_part(block: &mut Vec<u8>, part: Option<&Bytes>) -> io::Result<()> {
    block.put_u32(part.map_or(Ok(NULL), |part| length(part.len()))?);
    block.put_slice(part.map_or(&[][..], |part| &part[..]));
    Ok(())
}

fn length(bytes: usize) -> io::Result<u32> {
    let fits = u32::try_from(bytes).ok().filter(|bytes| *bytes <= BLOCK_BYTES_MAX);
    fits.ok_or_else(|| io::Error::other("a record is too large for an export"))
}

fn wide(bytes: usize) -> u64 {
    saturate::<u64>(bytes)
}

fn checksum(before: u32, kind: u8, length: u32, content: &[u8]) -> u32 {
    [&[kind][..], &length.to_be_bytes()[..], content].into_iter().fold(before, crc32c::crc32c_append)
}

/// Reason why the input is not a whole export. The message follows the name of the input.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("is not an export of `plimsoll topic export` or `plimsoll log export`")]
    NoExport,
    #[error("is an export in format {0}; import it with a newer version of plimsoll")]
    Version(u16),
    #[error("is cut off: it ends at byte {at}, before the end of the export")]
    Cut { at: u64 },
    #[error("is damaged at byte {at}: {why}")]
    Damaged { at: u64, why: &'static str },
    #[error("can't be read: {0}")]
    Io(#[from] io::Error),
}

/// Reads an export. Returns only records of blocks whose checksum is right.
pub(super) struct Reader<R> {
    input: R,
    head: Head,
    /// Records of the current block that were not returned yet.
    rest: Bytes,
    /// Position of the current block.
    block_at: u64,
    crc: u32,
    amount: Amount,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) async fn begin(input: R) -> Result<Self, ReadError> {
        let head = Head { partitions: 0, topic: String::new() };
        let mut reader =
            Self { input, head, rest: Bytes::new(), block_at: 0, crc: 0, amount: Amount::default() };
        let magic = reader.up_to(wide(MAGIC.len())).await?;
        if !MAGIC.starts_with(&magic) {
            return Err(ReadError::NoExport);
        }
        let version = reader.exactly(2).await?.get_u16();
        if version != VERSION {
            return Err(ReadError::Version(version));
        }
        let (kind, mut content) = reader.block().await?;
        let partitions = content.try_get_u32().ok().filter(|_| kind == HEAD);
        let (Some(partitions), Ok(topic)) = (partitions, String::from_utf8(content.to_vec())) else {
            return Err(reader.damaged("the first block is no head"));
        };
        reader.head = Head { partitions, topic };
        Ok(reader)
    }

    pub(super) fn head(&self) -> &Head {
        &self.head
    }

    pub(super) fn amount(&self) -> Amount {
        self.amount
    }

    /// The next record. `None` at the end of a whole export; don't call it again then. Not cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<ConsumedRecord>, ReadError> {
        while self.rest.is_empty() {
            match self.block().await? {
                (RECORDS, content) => self.rest = content,
                (END, content) => return self.end(&content).await.map(|()| None),
                _ => return Err(self.damaged("the block is of an unknown kind")),
            }
        }
        let record = take_record(&mut self.rest).filter(|record| record.partition < self.head.partitions);
        self.amount.records += 1;
        record.map(Some).ok_or_else(|| self.damaged("a record in the block is malformed"))
    }

    async fn end(&mut self, content: &[u8]) -> Result<(), ReadError> {
        if content != self.amount.records.to_be_bytes() {
            return Err(self.damaged("the end names another number of records"));
        }
        // Of two exports in one file, the second one would be left out without a word.
        self.block_at = self.amount.bytes;
        if self.up_to(1).await?.is_empty() {
            Ok(())
        } else {
            Err(self.damaged("bytes follow the end of the export"))
        }
    }

    async fn block(&mut self) -> Result<(u8, Bytes), ReadError> {
        self.block_at = self.amount.bytes;
        let mut header = self.exactly(wide(BLOCK_HEADER_BYTES)).await?;
        let (kind, length, crc) = (header.get_u8(), header.get_u32(), header.get_u32());
        if length > BLOCK_BYTES_MAX {
            return Err(self.damaged("the block is longer than any export has"));
        }
        let content = self.exactly(length.into()).await?;
        self.crc = checksum(self.crc, kind, length, &content);
        if self.crc == crc {
            Ok((kind, content))
        } else {
            Err(self.damaged("the checksum of the block is wrong"))
        }
    }

    async fn exactly(&mut self, bytes: u64) -> Result<Bytes, ReadError> {
        let read = self.up_to(bytes).await?;
        if wide(read.len()) == bytes { Ok(read) } else { Err(ReadError::Cut { at: self.amount.bytes }) }
    }

    /// Returns fewer bytes only at the end of the input. A wrong length takes no more memory than the input has bytes.
    async fn up_to(&mut self, bytes: u64) -> io::Result<Bytes> {
        let mut read = Vec::with_capacity(saturate::<usize>(bytes).min(2 * BLOCK_BYTES));
        (&mut self.input).take(bytes).read_to_end(&mut read).await?;
        self.amount.bytes += wide(read.len());
        Ok(read.into())
    }

    fn damaged(&self, why: &'static str) -> ReadError {
        ReadError::Damaged { at: self.block_at, why }
    }
}

fn take_record(block: &mut Bytes) -> Option<ConsumedRecord> {
    let mut record = ConsumedRecord {
        partition: block.try_get_u32().ok()?,
        offset: Offset::new(block.try_get_u64().ok()?).ok()?,
        timestamp_ms: block.try_get_i64().ok()?,
        key: take_part(block).ok()?,
        value: take_part(block).ok()?,
        headers: Vec::new(),
        leader_epoch: LeaderEpoch(0),
    };
    // An export of an earlier version may have more headers than a record may have.
    let count = block.try_get_u32().ok()?;
    for number in 0..count {
        let header = (take_part(block).ok()??, take_part(block).ok()?);
        if number < RecordHeader::kept_of(count) {
            record.headers.push(header);
        }
    }
    record.headers.extend(RecordHeader::counting_omitted(count).map(|header| (header.key, header.value)));
    Some(record)
}

/// A length that reaches beyond its block.
struct Malformed;

fn take_part(block: &mut Bytes) -> Result<Option<Bytes>, Malformed> {
    match block.try_get_u32().map_err(|_| Malformed)? {
        NULL => Ok(None),
        length => {
            let length = usize::try_from(length).ok().filter(|length| *length <= block.len());
            Ok(Some(block.split_to(length.ok_or(Malformed)?)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: Option<&'static [u8]>, value: Option<Vec<u8>>) -> ConsumedRecord {
        ConsumedRecord {
            partition: 1,
            offset: Offset::new(7).unwrap(),
            key: key.map(Bytes::from_static),
            value: value.map(Bytes::from),
            headers: Vec::new(),
            timestamp_ms: -1,
            leader_epoch: LeaderEpoch(0),
        }
    }

    fn written(records: &[ConsumedRecord]) -> Vec<u8> {
        let mut writer = Writer::begin(Vec::new(), &Head { partitions: 2, topic: "t".to_owned() }).unwrap();
        records.iter().for_each(|record| writer.push(record).unwrap());
        let (bytes, amount) = writer.finish().unwrap();
        assert_eq!(amount, Amount { records: wide(records.len()), bytes: wide(bytes.len()) });
        bytes
    }

    async fn read(bytes: &[u8]) -> Result<Vec<ConsumedRecord>, ReadError> {
        let (mut reader, mut records) = (Reader::begin(bytes).await?, Vec::new());
        while let Some(record) = reader.next().await? {
            records.push(record);
        }
        Ok(records)
    }

    fn odd_records() -> Vec<ConsumedRecord> {
        let headers = vec![(Bytes::from_static(b"\xff"), None), (Bytes::new(), Some(Bytes::new()))];
        let odd = ConsumedRecord { headers, ..record(Some(b""), Some(b"\x08\x96\x01\xff\n".to_vec())) };
        vec![record(None, None), odd, record(Some(b"\0"), Some(Vec::new()))]
    }

    #[tokio::test]
    async fn records_come_back_as_they_were() {
        let large =
            [odd_records(), vec![record(None, Some(vec![9; 3 * BLOCK_BYTES]))], odd_records()].concat();
        for records in [Vec::new(), odd_records(), large] {
            assert_eq!(read(&written(&records)).await.unwrap(), records);
        }
    }

    /// Files of this version must stay readable. The checksums are from another implementation.
    #[test]
    fn the_bytes_are_those_of_the_documentation() {
        let expected = "504c4558504f52540001\
            0100000005e409245c0000000274\
            0200000022acfb5c6f000000010000000000000007ffffffffffffffffffffffff00000002686900000000\
            0300000008e90296070000000000000001";
        assert_eq!(crate::words::hex(&written(&[record(None, Some(b"hi".to_vec()))])), expected);
    }

    #[tokio::test]
    async fn every_cut_and_every_wrong_bit_is_noticed() {
        let whole = written(&odd_records());
        for at in 0..whole.len() {
            assert!(matches!(read(&whole[..at]).await, Err(ReadError::Cut { .. })), "cut at {at}");
            for bit in 0..8 {
                let mut damaged = whole.clone();
                damaged[at] ^= 1 << bit;
                assert!(read(&damaged).await.is_err(), "bit {bit} of byte {at}");
            }
        }
        assert!(matches!(read(b"{\"value\": \"text\"}").await, Err(ReadError::NoExport)));
        assert!(matches!(read(&[&whole[..], &whole].concat()).await, Err(ReadError::Damaged { .. })));
    }

    #[tokio::test]
    async fn blocks_that_are_missing_doubled_or_swapped_are_noticed() {
        let whole = written(&[1, 2].map(|byte| record(None, Some(vec![byte; BLOCK_BYTES]))));
        let (head, rest) = whole.split_at(written(&[]).len() - BLOCK_HEADER_BYTES - 8);
        let (blocks, end) = rest.split_at(rest.len() - BLOCK_HEADER_BYTES - 8);
        let (first, second) = blocks.split_at(blocks.len() / 2);
        assert!(read(&[head, first, second, end].concat()).await.is_ok());
        for blocks in [&[second][..], &[first, first], &[second, first]] {
            let read = read(&[head, &blocks.concat(), end].concat()).await;
            assert!(matches!(read, Err(ReadError::Damaged { .. })), "{} blocks", blocks.len());
        }
    }
}
