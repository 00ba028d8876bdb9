//! Reads the keys and values that dead letters copy.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::{self, BatchError, Limits, Thinning};
use plimsoll_proto::queue::DeadRecord;
use plimsoll_proto::v1::{ErrorDetail, Reason};

use super::state::Queue;
use crate::runtime::{FetchJob, NodeHandle};

const READ_MAX: Duration = Duration::from_secs(4);

/// The content of one dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Letter {
    pub(super) record: DeadRecord,
    pub(super) key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
}

impl Letter {
    /// A letter with only its headers.
    pub(super) fn bare(record: DeadRecord) -> Self {
        Self { record, key: None, value: None }
    }

    /// Size of the key and the value.
    pub(super) fn copied_bytes(&self) -> usize {
        self.key.iter().chain(&self.value).map(Bytes::len).sum()
    }
}

/// Reads one batch, and returns the letters for the first of these records: at least one, with copies of at most `bytes_max`
/// together. A record that is deleted or larger than that gets a bare letter.
pub(super) async fn read(
    node: &NodeHandle,
    queue: &Queue,
    dead: &[DeadRecord],
    bytes_max: usize,
) -> Result<Vec<Letter>, ErrorDetail> {
    let first = dead[0];
    let job = queue.read_at(first.offset, &node.metadata().settings);
    let batches = match node.peek(FetchJob { wait_max: READ_MAX, read_committed: false, ..job }).await {
        Err(detail) if detail.reason() == Reason::OffsetTrimmed => return Ok(vec![Letter::bare(first)]),
        read => read?.batches,
    };
    if batches.is_empty() {
        return Err(ErrorDetail::not_written(Reason::OffsetNotAvailable, "the record is not readable yet"));
    }
    let _content = node.admit_content(&batches).await;
    // A batch that can't be decoded stays so. Its records must not hold up the other letters.
    Ok(letters_from(&batches, dead, bytes_max).unwrap_or_else(|_| vec![Letter::bare(first)]))
}

/// Builds no record that does not fit into a letter. A small batch may hold millions of records or headers.
fn letters_from(batch: &[u8], dead: &[DeadRecord], bytes_max: usize) -> Result<Vec<Letter>, BatchError> {
    let batch_end = batch::first_batch(batch)?.end_offset().get();
    let mut covered = dead.partition_point(|record| record.offset < batch_end).max(1);
    let place_of = |offset: u64| dead.binary_search_by_key(&offset, |record| record.offset).ok();
    let mut bytes_left = bytes_max;
    let mut thin = Vec::new();
    let keep = |record: &batch::KeyedRecord<'_>| {
        let Some(place) = place_of(record.offset.get()).filter(|place| *place < covered) else {
            return false;
        };
        let fits = record.bytes <= bytes_left;
        if fits {
            bytes_left -= record.bytes;
        } else if record.bytes <= bytes_max {
            covered = place;
        }
        fits
    };
    Thinning::open(batch)?.write(keep, None, &mut thin)?;

    let mut letters: Vec<Letter> = dead[..covered].iter().copied().map(Letter::bare).collect();
    for record in batch::records(&thin.into(), &Limits::REPLICA)? {
        let record = record?;
        let place = place_of(record.offset.get()).expect("only dead records were kept");
        // A slice would keep the headers in memory, too.
        letters[place].key = record.key.as_deref().map(Bytes::copy_from_slice);
        letters[place].value = record.value.as_deref().map(Bytes::copy_from_slice);
    }
    Ok(letters)
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord};

    use super::*;

    #[test]
    fn only_the_records_that_fit_are_copied() {
        let many = vec![("", None); 100_000];
        let mut builder = BatchBuilder::new(Compression::Gzip);
        for headers in [&[][..], &[], &many, &[], &[]] {
            builder.push(&NewRecord { key: None, value: Some(&[7; 400]), headers, timestamp_ms: 0 }).unwrap();
        }
        let batch = builder.build_shared().unwrap();
        let dead = [0, 2, 3, 4, 5].map(|offset| DeadRecord { offset, deliveries: 1, is_rejected: true });
        let copied = |dead: &[DeadRecord]| -> Vec<(u64, usize)> {
            let letters = letters_from(&batch, dead, 1000).unwrap();
            letters.iter().map(|letter| (letter.record.offset, letter.copied_bytes())).collect()
        };
        assert_eq!(copied(&dead), [(0, 400), (2, 0), (3, 400)]);
        assert_eq!(copied(&dead[1..2]), [(2, 0)]);
        assert_eq!(copied(&dead[3..]), [(4, 400)]);
    }
}
