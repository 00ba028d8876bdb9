//! Checks the index files of a segment against its batches.

use std::collections::BTreeMap;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::Offset;

use crate::segment::{IndexContents, IndexKind, Seal};

/// Facts about the batches of one segment, for checking its indexes. The size is limited by the number of
/// index entries.
#[derive(Debug, Default)]
pub(super) struct Batches {
    /// Positions in the offset index, and the offset of the batch that really begins there.
    positions: BTreeMap<u64, Option<Offset>>,
    /// Offsets in the time index, and the greatest timestamp up to there.
    times: BTreeMap<u64, Option<i64>>,
    max_timestamp_ms: Option<i64>,
    /// The batches before this position are deleted. If there are any, the greatest timestamps can't be checked.
    begin: u64,
}

impl Batches {
    /// Prepares to collect the facts that these index entries refer to.
    pub(super) fn asked_by(offsets: &IndexContents, times: &IndexContents, begin: u64) -> Self {
        let positions = offsets.entries.iter().map(|&(_, position)| (position, None)).collect();
        let times = times.entries.iter().map(|&(_, offset)| (offset, None)).collect();
        Self { positions, times, max_timestamp_ms: None, begin }
    }

    pub(super) fn see(&mut self, position: u64, header: &BatchHeader) {
        let max = self.max_timestamp_ms.map_or(header.max_timestamp_ms, |t| t.max(header.max_timestamp_ms));
        self.max_timestamp_ms = Some(max);
        if let Some(found) = self.positions.get_mut(&position) {
            *found = Some(header.base_offset);
        }
        if let Some(found) = self.times.get_mut(&header.base_offset.get()) {
            *found = Some(max);
        }
    }

    /// Describes the error if the seal is wrong.
    pub(super) fn judge_seal(&self, seal: &Seal, end_offset: Offset, size: u64) -> Option<String> {
        if (seal.end_offset, seal.size_bytes) != (end_offset, size) {
            return Some(format!(
                "the seal says {} bytes up to offset {}, but the log has {size} up to {end_offset}",
                seal.size_bytes, seal.end_offset
            ));
        }
        match self.max_timestamp_ms {
            // After a truncation the greatest timestamp may be that of a batch that is gone. A search only begins earlier then.
            Some(max) if max > seal.max_timestamp_ms => Some(format!(
                "the greatest timestamp is {} in the seal, but {max} in the log",
                seal.max_timestamp_ms
            )),
            _ => None,
        }
    }

    /// Checks the first `count` entries, and describes the first wrong one.
    pub(super) fn judge(&self, kind: IndexKind, contents: &IndexContents, count: usize) -> Option<String> {
        let mut before: Option<(u64, u64)> = None;
        for (number, &(key, value)) in contents.entries.iter().take(count).enumerate() {
            if before.is_some_and(|(k, v)| k >= key || v >= value) {
                return Some(format!("entry {number} is not in order"));
            }
            before = Some((key, value));
            let fits = match kind {
                IndexKind::Offsets if value < self.begin => true,
                IndexKind::Times if self.begin > 0 => true,
                IndexKind::Offsets => {
                    self.positions.get(&value).copied().flatten().is_some_and(|offset| offset.get() == key)
                }
                IndexKind::Times => {
                    let max = self.times.get(&value).copied().flatten();
                    max.is_some_and(|max| i128::from(max) <= i128::from(key))
                }
            };
            if !fits {
                return Some(format!("entry {number} ({key} at {value}) does not match the log"));
            }
        }
        None
    }
}
