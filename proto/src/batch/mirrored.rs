//! Batches of another cluster, on their way into a mirrored topic (`docs/design/mirror.md`).

use bytes::Bytes;

use super::header::{MAGIC, MAGIC_AT, PRODUCER_AT, crc_of, put};
use super::{BatchError, BatchHeader, HEADER_BYTES, Limits, legacy, records, thin};
use crate::ids::Offset;

/// A batch of another cluster with a correct CRC.
#[derive(Clone, Debug)]
pub struct ForeignBatch {
    /// Its header, without the producer.
    pub header: BatchHeader,
    /// Id of its producer in that cluster.
    pub producer_id: i64,
    bytes: Bytes,
}

impl ForeignBatch {
    /// Takes the first batch out of `bytes`. `None` if it is incomplete, as the last one of a fetch may be. Messages in the
    /// formats before Kafka 0.11 become batches.
    ///
    /// # Errors
    /// A [`BatchError`] of the header or the CRC; `TooLarge` beyond `bytes_max`.
    pub fn split(bytes: &mut Bytes, bytes_max: usize) -> Result<Option<Self>, BatchError> {
        // A message of an older format may be shorter than a header.
        match bytes.get(MAGIC_AT).map(|byte| byte.cast_signed()) {
            None | Some(MAGIC) => {}
            Some(0 | 1) => {
                let Some(mut converted) = legacy::split(bytes, bytes_max)? else { return Ok(None) };
                return Self::split(&mut converted, bytes_max);
            }
            Some(magic) => return Err(BatchError::Magic { magic }),
        }
        let Some(mut head) = bytes.first_chunk::<HEADER_BYTES>().copied() else { return Ok(None) };
        let producer_id = i64::from_be_bytes(*head[PRODUCER_AT..].first_chunk().expect("within the header"));
        // Kafka's markers have a producer, but no sequence.
        put(&mut head, PRODUCER_AT, (-1_i64).to_be_bytes());
        let header = BatchHeader::parse(&head)?;
        if header.size_bytes > bytes_max {
            return Err(BatchError::TooLarge { bytes: header.size_bytes as u64, limit: bytes_max as u64 });
        }
        if bytes.len() < header.size_bytes {
            return Ok(None);
        }
        if header.record_count > header.offset_count() {
            return Err(BatchError::Header {
                field: "record_count",
                why: "is more than the batch has offsets",
            });
        }
        let bytes = bytes.split_to(header.size_bytes);
        match crc_of(&bytes) {
            found if found == header.crc => Ok(Some(Self { header, producer_id, bytes })),
            found => Err(BatchError::Checksum { expected: header.crc, found }),
        }
    }

    /// True for the marker of an aborted transaction.
    ///
    /// # Errors
    /// A [`BatchError`] if the marker can't be read.
    pub fn is_abort(&self) -> Result<bool, BatchError> {
        if !self.header.control {
            return Ok(false);
        }
        let mut own = Vec::new();
        self.write(self.header.base_offset, &mut own)?;
        let key = records(&own.into(), &Limits::REPLICA)?.next().transpose()?.and_then(|record| record.key);
        Ok(key.is_some_and(|key| key.get(2..4) == Some(&[0, 0])))
    }

    /// Appends the batch without its producer, its transaction and its deadline. Leaves out the offsets before `from`, which
    /// must lie within the batch.
    ///
    /// # Errors
    /// A [`BatchError`] if records that must be cut can't be read. `out` is unchanged then.
    pub fn write(&self, from: Offset, out: &mut Vec<u8>) -> Result<(), BatchError> {
        let at = out.len();
        out.extend_from_slice(&self.bytes);
        let own = BatchHeader { transactional: false, has_deadline: false, ..self.header };
        thin::finish(&own, &mut out[at..]).inspect_err(|_| out.truncate(at))?;
        if from > own.base_offset {
            let whole = out.split_off(at);
            out.extend(thin::tail(&whole, from)?);
        }
        Ok(())
    }
}
