//! The steps that all appends to a log share.

use std::ops::Range;

use bytes::Bytes;
use plimsoll_proto::batch::{self, BatchError, BatchHeader, Limits};
use plimsoll_proto::disk::DiskCause;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::Logs;
use crate::fs::DiskError;
use crate::log::{AppendError, AppendFailure, Appended};
use crate::space::{Repeat, canary};
use crate::volume::context::Context;

pub(crate) fn bytes_of(batches: &[u8]) -> u64 {
    u64::try_from(batches.len()).expect("usize is at most 64 bits")
}

/// Counts the bytes of an append, or turns its failure into an error for the caller.
pub(crate) fn end(
    logs: &mut Logs,
    partition: &PartitionId,
    bytes: u64,
    result: Result<Appended, AppendFailure>,
    cx: &mut Context,
) -> Result<Appended, AppendError> {
    match result {
        Ok(appended) if appended.duplicate => Ok(appended),
        Ok(appended) => {
            cx.space.appended(bytes);
            cx.space.operation_worked();
            if let Some(entry) = logs.get_mut(partition) {
                entry.appended(bytes, cx.time.now());
            }
            Ok(appended)
        }
        Err(AppendFailure::Refused(error)) => Err(error),
        Err(AppendFailure::Disk { error, needed_bytes, file_end, uncut }) => {
            let repeat = match &error {
                // A limit on the file size stops only writes at this position or later, so the canary
                // must write there.
                DiskError::OutOfSpace { cause: DiskCause::Limit, .. } => {
                    Repeat::WriteAt { offset: file_end.saturating_sub(canary::WRITE_BYTES) }
                }
                _ => Repeat::Allocate { bytes: needed_bytes },
            };
            Err(cx.refusal(&error, needed_bytes, repeat, uncut))
        }
    }
}

/// Shortens the gaps that reach over an end of `range`. Each copy of a log joins removed batches in its own way. Leaves all other
/// bytes as they are, also bad ones.
pub(crate) fn fit_gaps(batches: Bytes, range: Range<Offset>) -> Bytes {
    let fitted = |header: &BatchHeader, bytes: &[u8]| {
        let (from, to) = (header.base_offset.max(range.start), header.end_offset().min(range.end));
        let reaches_over = header.is_gap() && (from, to) != (header.base_offset, header.end_offset());
        let epoch =
            header.leader_epoch.filter(|_| reaches_over && batch::verify(bytes, &Limits::REPLICA).is_ok())?;
        batch::gap(from, to, epoch).ok()
    };
    let (mut changed, mut at) = (None, 0);
    while let Ok(header) = batch::first_batch(&batches[at..]) {
        let place = at..at + header.size_bytes;
        if let Some(gap) = fitted(&header, &batches[place.clone()]) {
            changed.get_or_insert_with(|| batches.to_vec())[place].copy_from_slice(&gap);
        }
        at += header.size_bytes;
        if range.end == Offset::MAX {
            break;
        }
    }
    changed.map_or(batches, Bytes::from)
}

/// Verifies batches that a leader has stamped, and returns their headers.
pub(crate) fn verified_headers(batches: &Bytes) -> Result<Vec<BatchHeader>, AppendError> {
    let mut headers = Vec::new();
    for item in batch::iter_batches(batches) {
        let (_, bytes) = item?;
        let header = batch::verify(&bytes, &Limits::REPLICA)?;
        if header.leader_epoch.is_none() {
            let why = BatchError::Header { field: "leader_epoch", why: "is missing in a replicated batch" };
            return Err(AppendError::Corrupt(why));
        }
        headers.push(header);
    }
    if headers.is_empty() {
        return Err(AppendError::Corrupt(BatchError::Truncated { have: 0, need: batch::HEADER_BYTES }));
    }
    Ok(headers)
}
