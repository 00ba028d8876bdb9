//! Moves the last records of a log into a directory of their own, where they stay until an operator removes them.

use std::time::Duration;

use plimsoll_proto::disk::{DiskLevel, WriteClass};
use plimsoll_proto::ids::{Offset, PartitionId};

use super::Logs;
use super::exclusive::{Effect, LogTask, lend};
use crate::fs::DiskError;
use crate::log::{AppendError, Env, PartitionLog, SetAside, copy_tail};
use crate::volume::context::Context;

/// Does it on this thread. Does nothing while the volume has no room.
pub(crate) fn now(
    logs: &mut Logs,
    partition: &PartitionId,
    to: Offset,
    cx: &mut Context,
) -> Result<(), DiskError> {
    let Some(mut task) = CopyAndTruncate::if_room(to, cx) else { return Ok(()) };
    let result = logs.change(partition, cx, "set aside", |log, env| task.run(log, env));
    task.end(result, cx)
}

/// Starts the job for a log that may be lent. Returns false while the volume has no room.
pub(super) fn begin(logs: &mut Logs, partition: &PartitionId, to: Offset, cx: &mut Context) -> bool {
    let Some(task) = CopyAndTruncate::if_room(to, cx) else { return false };
    lend(logs, partition, Effect::ChangesRecords, task, cx);
    true
}

pub(crate) struct CopyAndTruncate {
    to: Offset,
    room_bytes: u64,
    /// Set once the copy exists, also if the truncation then fails.
    copy: Option<SetAside>,
}

impl CopyAndTruncate {
    pub(crate) fn new(to: Offset, room_bytes: u64) -> Self {
        Self { to, room_bytes, copy: None }
    }

    /// A copy must not make the volume read-only.
    fn if_room(to: Offset, cx: &mut Context) -> Option<Self> {
        cx.check_room(WriteClass::FollowerCatchUp, 1, Duration::MAX).ok()?;
        let mark = cx.space.marks().bytes(DiskLevel::ReadOnly).enter;
        let room_bytes = cx.space.view().facts.free_bytes.saturating_sub(mark);
        (room_bytes > 0).then(|| Self::new(to, room_bytes))
    }

    fn end(self, result: Result<(), DiskError>, cx: &mut Context) -> Result<(), DiskError> {
        cx.kept.add_set_aside(self.copy);
        cx.reported(result)
    }
}

impl LogTask for CopyAndTruncate {
    fn run(&mut self, log: &mut PartitionLog, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.copy = copy_tail(log, env, self.to, self.room_bytes)?;
        if self.copy.is_some() { log.truncate_tail(env, self.to) } else { Ok(()) }
    }

    fn finish(
        self: Box<Self>,
        result: Result<(), DiskError>,
        _: (&PartitionId, &mut Logs),
        cx: &mut Context,
    ) -> Result<(), AppendError> {
        self.end(result, cx).map_err(AppendError::Temporary)
    }
}
