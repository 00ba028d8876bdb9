//! Appends that need no free space, because their log holds room for markers. Also finds transactions that a log does not know.

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::PartitionId;

use super::exclusive::{Effect, lend, may_lend};
use super::{Logs, append};
use crate::log::{AppendError, AppendFailure, Appended, Env, PartitionLog};
use crate::volume::context::Context;

/// Does a write of `bytes` at every disk level, unless the volume has failed.
pub(crate) fn append_when_full(
    logs: &mut Logs,
    (partition, bytes): (&PartitionId, u64),
    write: impl FnOnce(&mut PartitionLog, &mut Env<'_>) -> Result<Appended, AppendFailure>,
    cx: &mut Context,
) -> Result<Appended, AppendError> {
    cx.check_open(bytes)?;
    let result = logs.with(partition, cx, write).ok_or(AppendError::NotFound)?;
    append::end(logs, partition, bytes, result, cx)
}

/// Appends the first batches of a leader, as many as the log takes on a full disk. `None` if it takes none.
pub(crate) fn follow_when_full(
    logs: &mut Logs,
    partition: &PartitionId,
    (batches, headers): (&[u8], &[BatchHeader]),
    appended_ms: u64,
    cx: &mut Context,
) -> Option<Result<Appended, AppendError>> {
    let headers = &headers[..logs.get(partition)?.log().takes_when_full(headers)];
    let batches = &batches[..headers.iter().map(|header| header.size_bytes).sum()];
    let write = |log: &mut PartitionLog, env: &mut Env<'_>| {
        env.wall_ms = appended_ms;
        log.append_as_follower(env, batches, headers)
    };
    (!headers.is_empty()).then(|| append_when_full(logs, (partition, append::bytes_of(batches)), write, cx))
}

/// Lets one log read its transactions again, for example because it was repaired.
pub(crate) fn read_unknown(logs: &mut Logs, cx: &mut Context) {
    for partition in logs.select(1, |entry| entry.log().transactions().wants_reading()) {
        if may_lend(logs, &partition, cx) {
            lend(logs, &partition, Effect::Prepares, PartitionLog::restore_transactions, cx);
        } else {
            let read = logs.change(&partition, cx, "read", PartitionLog::restore_transactions);
            cx.upkeep_done(read);
        }
    }
}
