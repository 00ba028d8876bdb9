//! Keeps the append to one log from delaying the others. An [exclusive job](super::exclusive) does its slow part first.
//!
//! An append is slow if it needs a new segment and none is ready, or if the page cache has dropped a block that it
//! changes. The job reports only a failure of the device. The append meets all other errors, too, and reports them.

use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::Logs;
use super::exclusive::{Effect, LogTask, lend, may_lend};
use crate::fs::{DiskError, only_failure};
use crate::log::{Env, PartitionLog};
use crate::volume::context::Context;

/// For this long after an append, the page cache very likely has the last block, so the next append skips the check.
const WARM_FOR: Duration = Duration::from_secs(1);

/// Slow work before an append. Each includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Preparation {
    /// Reads the last block of the log, and the indexes of a closed one.
    ReadEnd,
    /// Reads the indexes, for a seal.
    ReadIndexes,
    /// Begins a new segment.
    Roll,
}

impl LogTask for Preparation {
    fn run(&mut self, log: &mut PartitionLog, env: &mut Env<'_>) -> Result<(), DiskError> {
        match self {
            Self::Roll => return only_failure(log.roll_for_append(env)),
            Self::ReadEnd | Self::ReadIndexes => log.segments().warm(env.disk, *self == Self::ReadIndexes),
        }
        Ok(())
    }
}

/// Starts the job if an append of `bytes` would wait for the device. Returns true then.
pub(crate) fn begin(
    logs: &mut Logs,
    partition: &PartitionId,
    bytes: u64,
    appended_ms: u64,
    cx: &mut Context,
) -> bool {
    let needed = needed(logs, partition, bytes, appended_ms, cx);
    let Some(needed) = needed.filter(|_| cx.run.is_written() && may_lend(logs, partition, cx)) else {
        return false;
    };
    if let Some(entry) = logs.get_mut(partition) {
        entry.prepared = Some(needed);
    }
    lend(logs, partition, Effect::Prepares, needed, cx);
    true
}

/// Begins a new segment although no append needs one. A job does it if the log can be lent.
pub(crate) fn roll(logs: &mut Logs, partition: &PartitionId, cx: &mut Context) {
    let roll = |log: &mut PartitionLog, env: &mut Env<'_>| only_failure(log.roll(env));
    if may_lend(logs, partition, cx) {
        lend(logs, partition, Effect::Prepares, roll, cx);
    } else if let Some(rolled) = logs.with(partition, cx, roll) {
        cx.upkeep_done(rolled);
    }
}

fn needed(
    logs: &Logs,
    partition: &PartitionId,
    bytes: u64,
    appended_ms: u64,
    cx: &Context,
) -> Option<Preparation> {
    let (entry, now) = (logs.get(partition)?, cx.time.now());
    let log = entry.log();
    let segment_bytes = log.settings().effective_segment_bytes(cx.space.capacity_bytes());
    let rolls = log.is_roll_due(logs.writes.bytes_of(partition) + bytes, segment_bytes, now, appended_ms);
    let needed = if rolls && !logs.pool.has(segment_bytes) {
        Preparation::Roll
    } else if rolls {
        Preparation::ReadIndexes
    } else if entry.idle_for(now) >= WARM_FOR {
        Preparation::ReadEnd
    } else {
        return None;
    };
    // An append waits only once for each kind of work, even if that has failed.
    let is_new = entry.prepared < Some(needed) && !log.view().sync_failed;
    (is_new && (needed == Preparation::Roll || log.segments().is_cold(cx.disk.as_ref(), rolls)))
        .then_some(needed)
}
