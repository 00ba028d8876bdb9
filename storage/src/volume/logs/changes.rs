//! The changes of a log that its owner may ask a job for.

use bytes::Bytes;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::exclusive::{Effect, lend};
use super::{Logs, set_aside, trim};
use crate::log::cleaning::changes::start_afresh;
use crate::log::{Env, PartitionLog, TrimmedBy};
use crate::volume::context::Context;

/// A change of a log that takes long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogChange {
    /// Truncates a log so that it ends here, or at the start of the batch that contains this offset. The high watermark and the
    /// durable end fall with it. The caller must know that this is allowed. Needs no space. After an error, the log is never
    /// shorter than requested.
    Truncate(Offset),
    /// As `Truncate`, but first copies the records into a directory of their own. Does nothing while the volume has no room for
    /// them. Not for offset stores. After an error, each record is still in the log, or durable in the copy.
    SetAside(Offset),
    /// As [`trim_head`](crate::volume::Volume::trim_head). It takes long only if no record stays.
    Trim(Offset),
    /// Skips the offsets up to here, which no copy has. The log continues there.
    Skip(Offset),
    /// As `Trim`. If no record stays, the log learns from another copy which producers wrote before. So it recognises their retries.
    Restart {
        /// The new log start.
        at: Offset,
        /// From [`producers_at_start`](crate::log::TransactionView::producers_at_start). Empty if the copy has not told them.
        producers: Bytes,
    },
    /// Removes all records of a log, so that it can be copied again. Needs no space. After an error or a crash, the log has some
    /// of its first records, and its old `dropped_to`.
    Afresh {
        /// The new log start, unless the old one is higher.
        at: Offset,
        /// The `dropped_to` of the copy from which the records will come.
        dropped_to: Offset,
    },
    /// As [`sync`](crate::volume::Volume::sync), for an offset store that takes no records until then.
    Sync,
}

/// Starts the job for a log that may be lent. Returns false if the change needs none, or can't have one.
pub(crate) fn begin(logs: &mut Logs, partition: &PartitionId, change: LogChange, cx: &mut Context) -> bool {
    match change {
        LogChange::Truncate(to) => {
            let truncate = move |log: &mut PartitionLog, env: &mut Env<'_>| log.truncate_tail(env, to);
            lend(logs, partition, Effect::ChangesRecords, truncate, cx);
            true
        }
        LogChange::Skip(to) => {
            let skip = move |log: &mut PartitionLog, env: &mut Env<'_>| log.skip(env, to);
            lend(logs, partition, Effect::ChangesRecords, skip, cx);
            true
        }
        LogChange::Afresh { at, dropped_to } => {
            let empty =
                move |log: &mut PartitionLog, env: &mut Env<'_>| start_afresh(log, env, at, dropped_to);
            lend(logs, partition, Effect::ChangesRecords, empty, cx);
            true
        }
        LogChange::SetAside(to) => set_aside::begin(logs, partition, to, cx),
        LogChange::Trim(to) => trim::begin_to_empty(logs, partition, (to, TrimmedBy::OtherCopy), &[], cx),
        LogChange::Restart { at, producers } => trim::begin_restart(logs, partition, (at, producers), cx),
        LogChange::Sync => false,
    }
}
