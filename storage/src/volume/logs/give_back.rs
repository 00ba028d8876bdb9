//! Frees the unused blocks of idle logs, and of all logs when room gets short. While appends go on, jobs do it for a few
//! logs at a time.

use std::time::Duration;

use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::ids::PartitionId;

use super::exclusive::{Effect, has_room_to_lend, lend, may_lend};
use super::{Entry, Logs};
use crate::fs::{DiskError, unless_full};
use crate::log::{AppendFailure, Env, PartitionLog};
use crate::volume::context::Context;

/// Number of logs that jobs have at a time when room is short. Their appends wait meanwhile.
const LOGS_MAX: usize = 4;
/// Number of idle logs that one tick closes.
const IDLE_A_TICK: usize = 8;
/// If nothing is appended for this long, a log keeps no preallocation. If nothing is read either, it keeps no open file.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// While preallocation may take this much more, nobody misses the blocks of idle logs.
const AMPLE_BYTES: u64 = 512 << 20;

type Free = fn(&mut PartitionLog, &mut Env<'_>) -> Result<(), DiskError>;

/// The logs that still have to free their unused blocks because room is short.
#[derive(Debug, Default)]
pub(crate) struct GiveBack(Vec<PartitionId>);

impl GiveBack {
    pub(crate) fn begin(&mut self, logs: &mut Logs, cx: &mut Context) {
        logs.pool.clear(&mut cx.jobs);
        self.0 = logs.iter().map(|(partition, _)| *partition).collect();
        self.go_on(logs, cx);
    }

    /// Goes on with the logs that are left. A volume that refuses appends does them all now.
    pub(crate) fn go_on(&mut self, logs: &mut Logs, cx: &mut Context) {
        let mut left = std::mem::take(&mut self.0);
        if left.is_empty() || !matches!(cx.space.level(), DiskLevel::Throttle | DiskLevel::ReadOnly) {
            return;
        }
        left.retain(|partition| logs.get(partition).is_some_and(|entry| entry.log().preallocated() > 0));
        for partition in left {
            if has_room_to_lend(cx) && (logs.freeing_blocks >= LOGS_MAX || logs.is_lent(&partition)) {
                self.0.push(partition);
            } else if !free(logs, &partition, PartitionLog::give_back, cx) {
                return self.0.clear();
            }
        }
    }
}

/// Frees blocks in a job if the log can be lent, else on this thread. Returns true if upkeep may continue.
fn free(logs: &mut Logs, partition: &PartitionId, work: Free, cx: &mut Context) -> bool {
    if may_lend(logs, partition, cx) {
        let task = move |log: &mut PartitionLog, env: &mut Env<'_>| unless_full(work(log, env));
        lend(logs, partition, Effect::FreesBlocks, task, cx);
        return true;
    }
    let freed = logs.with(partition, cx, work).unwrap_or(Ok(()));
    cx.upkeep_done(freed)
}

/// `is_disk_busy` is true while the page cache writes back. Freeing blocks would wait for these writes.
pub(crate) fn close_idle_logs(logs: &mut Logs, is_disk_busy: bool, cx: &mut Context) {
    let (extra_max, now) = (cx.space.extra_max(), cx.time.now());
    if (is_disk_busy && extra_max >= AMPLE_BYTES) || logs.freeing_blocks > 0 {
        return;
    }
    // Blocks that are left over in sealed segments must not use up the allowance for preallocation.
    let is_used_up = extra_max < cx.space.usage().preallocated;
    let is_due = |entry: &Entry| {
        let log = entry.log();
        let is_read = entry.read_at.is_some_and(|at| now < at + IDLE_AFTER);
        (entry.idle_for(now) >= IDLE_AFTER
            && (log.preallocated() > 0 || (log.is_open() && !is_read) || log.holds_needless_room()))
            || (is_used_up && log.has_blocks_left_over())
    };
    for partition in logs.select(IDLE_A_TICK, is_due) {
        if !free(logs, &partition, PartitionLog::rest, cx) {
            return;
        }
    }
}

/// Frees all unused blocks now if an append has failed for lack of them, and the volume is not full without them.
/// They count as free space, so the level gives no warning before. Returns true if the append should be repeated.
pub(crate) fn make_room_after(failure: &AppendFailure, logs: &mut Logs, cx: &mut Context) -> bool {
    let AppendFailure::Disk { error, needed_bytes, uncut: false, .. } = failure else { return false };
    let unused = cx.space.usage().preallocated;
    let helps = matches!(error, DiskError::OutOfSpace { cause: DiskCause::Bytes, .. })
        && unused >= *needed_bytes
        && unused + needed_bytes > cx.space.marks().bytes(DiskLevel::ReadOnly).enter;
    if !helps {
        return false;
    }
    logs.pool.clear_now(cx);
    let holding = logs.iter().filter(|(_, entry)| entry.log().preallocated() > 0);
    for partition in holding.map(|(partition, _)| *partition).collect::<Vec<_>>() {
        if let Some(Err(error)) = logs.with(&partition, cx, PartitionLog::give_back) {
            cx.failed(&error);
            return false;
        }
    }
    cx.sample_now();
    true
}
