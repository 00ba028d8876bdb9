//! Gives a batch another compression. Its records and the other fields of its header stay as they are.

use bytes::{Bytes, BytesMut};

use super::codec::{self, Compression};
use super::error::BatchError;
use super::header::{
    ATTRIBUTES_AT, BatchHeader, COMPRESSION_MASK, CRC_AT, HEADER_BYTES, LENGTH_AT, LENGTH_OVERHEAD, crc_of,
    put,
};
use super::verify::Limits;

/// Returns the whole `batch` with the compression `to`.
///
/// # Errors
/// `TooLarge` if the result has more than `bytes_max` bytes. Any other error if the batch is damaged.
pub fn recompressed(batch: &[u8], to: Compression, bytes_max: usize) -> Result<Bytes, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let (head, packed) = batch.split_at(HEADER_BYTES);
    let plain_bytes_max = Limits::CLIENT.plain_bytes_max;
    // Content that can't fit is refused before it is copied.
    let plain_bytes_max =
        if to == Compression::None { plain_bytes_max.min(bytes_max) } else { plain_bytes_max };
    let records =
        codec::with_content(header.compression, packed, plain_bytes_max, |plain| codec::compress(to, plain))?;
    let bytes = HEADER_BYTES + records.len();
    let Some(length) = i32::try_from(bytes - LENGTH_OVERHEAD).ok().filter(|_| bytes <= bytes_max) else {
        return Err(BatchError::TooLarge { bytes: bytes as u64, limit: bytes_max as u64 });
    };
    let mut out = BytesMut::with_capacity(bytes);
    out.extend_from_slice(head);
    out.extend_from_slice(&records);
    let attributes = i16::from_be_bytes([head[ATTRIBUTES_AT], head[ATTRIBUTES_AT + 1]]);
    put(&mut out, ATTRIBUTES_AT, (attributes & !COMPRESSION_MASK | to.bits()).to_be_bytes());
    put(&mut out, LENGTH_AT, length.to_be_bytes());
    let crc = crc_of(&out);
    put(&mut out, CRC_AT, crc.to_be_bytes());
    Ok(out.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{
        BatchBuilder, CheckedBatch, NewRecord, ProducerSequence, Sequence, TopicRules, records, verify,
    };
    use crate::ids::{ProducerEpoch, ProducerId};

    const ALL: [Compression; 5] =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

    fn batch(compression: Compression) -> Bytes {
        let mut builder = BatchBuilder::new(compression);
        let producer = ProducerSequence { id: ProducerId(7), epoch: ProducerEpoch(2), base: Sequence::ZERO };
        builder.set_producer(Some(producer)).set_transactional(true);
        for timestamp_ms in 0..50 {
            let headers = [("h", Some(&b"v"[..]))];
            builder
                .push(&NewRecord {
                    key: Some(b"k"),
                    value: Some(&[b'x'; 100]),
                    headers: &headers,
                    timestamp_ms,
                })
                .expect("a small record");
        }
        builder.build_shared().expect("a batch")
    }

    fn rules(to: Compression) -> TopicRules {
        TopicRules { compression: Some(to), ..TopicRules::of(None, 0) }
    }

    #[test]
    fn only_the_compression_changes() {
        let content =
            |batch: &Bytes| records(batch, &Limits::CLIENT).unwrap().map(Result::unwrap).collect::<Vec<_>>();
        for (from, to) in ALL.into_iter().flat_map(|from| ALL.map(|to| (from, to))) {
            let sent = batch(from);
            let stored = CheckedBatch::for_topic(sent.clone(), rules(to)).unwrap();
            let header = verify(stored.bytes(), &Limits::CLIENT).unwrap();
            let expected = BatchHeader {
                compression: to,
                crc: header.crc,
                size_bytes: header.size_bytes,
                ..BatchHeader::parse(&sent).unwrap()
            };
            assert_eq!((header, *stored.header()), (expected, expected), "{from:?} to {to:?}");
            assert_eq!(content(stored.bytes()), content(&sent));
            assert_eq!(stored.size() < 2000, to != Compression::None);
            assert_eq!(stored.bytes().as_ptr() == sent.as_ptr(), from == to, "no needless work");
        }
    }

    #[test]
    fn the_limit_for_batches_applies_before_and_after() {
        for (from, to) in [(Compression::Zstd, Compression::None), (Compression::None, Compression::Zstd)] {
            let checked =
                CheckedBatch::for_topic(batch(from), TopicRules { batch_bytes_max: 2000, ..rules(to) });
            assert!(matches!(checked, Err(BatchError::TooLarge { limit: 2000, .. })), "{checked:?}");
        }
    }
}
