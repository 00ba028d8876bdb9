//! Takes a pass through its turns. Jobs do all that can be slow, and the log stays in use.
//!
//! ```text
//!   job:      step ... step            prepare          settle   step ...          save
//!   volume:                 announce            switch                     record         end
//! ```

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::schedule::Outcome;
use crate::fs::{Disk, DiskError};
use crate::log::cleaning::changes;
use crate::log::cleaning::pass::{Pass, Rewrite, Step};
use crate::log::cleaning::swap::PendingSwap;
use crate::log::cleaning::workspace::Workspace;
use crate::volume::context::Context;
use crate::volume::logs::{Logs, scrub};

/// Pause before a swap that has failed is tried again.
const SETTLE_PAUSE: Duration = Duration::from_millis(200);

/// The next thing to do.
enum Turn {
    /// A job works on the pass, and may allocate these bytes.
    Step(u64),
    /// The volume looks at the result.
    Stepped(Step),
    /// A job prepares the switch.
    Prepare(Box<Rewrite>),
    Switch(Box<Rewrite>),
    /// A job completes the swap.
    Settle(PendingSwap),
    /// The swap has failed, and waits since this time.
    Unsettled(PendingSwap, Option<Duration>),
    /// The swap has freed room.
    Settled,
    /// A job syncs the checkpoint with the result.
    Save(Outcome),
    Saved(Outcome),
    End(Outcome),
}

/// The thread that has to go on with a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Job,
    /// The volume, when the log is free.
    Later,
    End(Outcome),
}

pub(super) struct Run {
    pub(super) partition: PartitionId,
    pub(super) pass: Pass,
    pub(super) workspace: Workspace,
    turn: Turn,
    /// Bytes that the pending swap frees.
    freeing: u64,
}

fn after_error(error: &DiskError) -> Turn {
    Turn::End(if matches!(error, DiskError::OutOfSpace { .. }) {
        Outcome::NoRoom
    } else {
        Outcome::Incomplete
    })
}

/// Free bytes that a step may take. While producers may write, it leaves them half of what they have left.
fn free_bytes(cx: &Context) -> u64 {
    let is_open = cx.space.level() < DiskLevel::ReadOnly;
    let mark = if is_open { cx.space.marks().bytes(DiskLevel::ReadOnly).enter } else { 0 };
    cx.space.free_bytes().saturating_sub(mark) / 2
}

impl Run {
    pub(super) fn new(partition: PartitionId, pass: Pass, workspace: Workspace, logs: &Logs) -> Self {
        // A repair that has failed may have left a swap.
        let swap =
            logs.get(&partition).map(|entry| entry.log().cleaning().swap()).filter(|swap| swap.is_pending());
        let turn = swap.map_or(Turn::Stepped(Step::More), |swap| Turn::Settle(swap.clone()));
        Self { partition, pass, workspace, turn, freeing: 0 }
    }

    fn take_turn(&mut self) -> Turn {
        std::mem::replace(&mut self.turn, Turn::End(Outcome::Void))
    }

    /// Does the turn of a job. Blocks for as long as the disk takes.
    pub(super) fn work(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        let next = match self.take_turn() {
            Turn::Step(free_bytes) => {
                self.pass.step(disk, &mut self.workspace, free_bytes).map(Turn::Stepped)
            }
            Turn::Prepare(mut rewrite) => {
                self.pass.prepare(disk, &mut rewrite).map(|()| Turn::Switch(rewrite))
            }
            Turn::Save(outcome) => self.pass.sync_checkpoint(disk).map(|()| Turn::Saved(outcome)),
            Turn::Settle(swap) => {
                let result = swap.finish(disk);
                self.turn = if result.is_ok() { Turn::Settled } else { Turn::Unsettled(swap, None) };
                return result;
            }
            _ => unreachable!("a job gets only the turns of a job"),
        };
        self.turn = next.inspect_err(|error| self.turn = after_error(error))?;
        Ok(())
    }

    /// Does the turns of the volume.
    pub(super) fn go_on(&mut self, logs: &mut Logs, cx: &mut Context) -> Next {
        loop {
            match self.turn {
                Turn::Step(_) | Turn::Prepare(_) | Turn::Settle(_) | Turn::Save(_) => return Next::Job,
                Turn::End(outcome) => return Next::End(outcome),
                _ if self.must_wait(logs, cx) => return Next::Later,
                _ => {}
            }
            self.turn = match self.take_turn() {
                Turn::Unsettled(swap, Some(_)) => Turn::Settle(swap),
                Turn::Unsettled(swap, None) => {
                    self.swap_tried(false, logs, cx);
                    Turn::Unsettled(swap, Some(cx.time.now()))
                }
                Turn::Settled => {
                    self.swap_tried(true, logs, cx);
                    cx.has_freed();
                    Turn::Stepped(Step::More)
                }
                _ if !self.holds(logs) => Turn::End(Outcome::Void),
                turn => self.change_log(turn, logs, cx).unwrap_or_else(|error| {
                    cx.upkeep_done(Err(error.clone()));
                    after_error(&error)
                }),
            };
        }
    }

    /// A swap that has failed promises no room, because it may need room itself: for a new name.
    fn swap_tried(&mut self, is_done: bool, logs: &mut Logs, cx: &mut Context) {
        cx.space.end_freeing(std::mem::take(&mut self.freeing), 0);
        if let Some(entry) = logs.get_mut(&self.partition).filter(|entry| self.pass.is_of(entry.log())) {
            entry.cleaning.set_lacks_room(!is_done);
        }
    }

    fn holds(&self, logs: &Logs) -> bool {
        logs.get(&self.partition)
            .is_some_and(|entry| self.pass.is_of(entry.log()) && self.pass.holds_for(entry.log()))
    }

    fn must_wait(&self, logs: &Logs, cx: &Context) -> bool {
        let entry = logs.get(&self.partition);
        match &self.turn {
            Turn::Unsettled(_, since) => since.is_some_and(|since| cx.time.now() < since + SETTLE_PAUSE),
            Turn::Settled | Turn::Stepped(Step::More | Step::NoRoom) => false,
            Turn::Switch(rewrite) => entry.is_some_and(|entry| {
                entry.is_lent() || entry.is_being_trimmed() || changes::must_wait(entry.log(), rewrite)
            }),
            _ => entry.is_some_and(|entry| entry.is_locked()),
        }
    }

    /// Does a turn for which the log is there and free.
    fn change_log(&mut self, turn: Turn, logs: &mut Logs, cx: &mut Context) -> Result<Turn, DiskError> {
        let partition = self.partition;
        Ok(match turn {
            Turn::Stepped(Step::More) => Turn::Step(free_bytes(cx)),
            Turn::Stepped(Step::Unreadable { base, offset }) => {
                self.suspect(base, offset, logs, cx);
                Turn::Stepped(Step::More)
            }
            Turn::Stepped(Step::NoRoom) => match cx.space.reserve().spares() {
                Some(spares) => match self.workspace.take_spares(cx.disk.as_ref(), spares)? {
                    true => {
                        self.pass.try_again();
                        Turn::Stepped(Step::More)
                    }
                    false => Turn::End(Outcome::NoRoom),
                },
                None => Turn::End(Outcome::NoRoom),
            },
            Turn::Stepped(Step::Written(rewrite)) | Turn::Switch(rewrite)
                if !self.may_drop(&rewrite, logs) =>
            {
                Turn::End(Outcome::Void)
            }
            Turn::Stepped(Step::Violation(violation)) => Turn::End(Outcome::Stopped(violation)),
            Turn::Stepped(Step::Written(rewrite)) => {
                if let Some(Err(violation)) =
                    logs.get(&partition).map(|it| changes::check(it.log(), &rewrite))
                {
                    return Ok(Turn::End(Outcome::Stopped(violation)));
                }
                logs.change(&partition, cx, "clean", |log, env| changes::announce(log, env, &rewrite))?;
                Turn::Prepare(rewrite)
            }
            Turn::Switch(mut rewrite) => self.switch(&mut rewrite, logs, cx)?,
            Turn::Stepped(Step::Done) => {
                let is_whole =
                    logs.change(&partition, cx, "clean", |log, env| changes::record(log, env, &self.pass))?;
                Turn::Save(if is_whole { Outcome::Done } else { Outcome::Incomplete })
            }
            Turn::Saved(outcome) => {
                logs.here(&partition).into_iter().for_each(|log| changes::recorded(log, &self.pass));
                Turn::End(outcome)
            }
            _ => unreachable!("the other turns need no log"),
        })
    }

    /// False if the bound for tombstones has fallen since the pass began.
    fn may_drop(&self, rewrite: &Rewrite, logs: &Logs) -> bool {
        logs.get(&self.partition)
            .is_some_and(|entry| rewrite.dropped_to <= entry.cleaning.bounds().drop_below)
    }

    fn switch(
        &mut self,
        rewrite: &mut Rewrite,
        logs: &mut Logs,
        cx: &mut Context,
    ) -> Result<Turn, DiskError> {
        let (swap, freed) = logs.change(&self.partition, cx, "clean", |log, env| {
            let before = log.disk_bytes();
            changes::switch(log, env, (&mut self.pass, &mut self.workspace), rewrite)?;
            Ok((log.cleaning().swap().clone(), before.saturating_sub(log.disk_bytes())))
        })?;
        if let Some(entry) = logs.get_mut(&self.partition) {
            entry.cleaning.count_freed(freed);
        }
        self.freeing = freed;
        cx.space.begin_freeing(freed);
        Ok(Turn::Settle(swap))
    }

    /// Lets the log check a place that the pass could not read, as for a scrub.
    fn suspect(&self, base: Offset, offset: Offset, logs: &mut Logs, cx: &mut Context) {
        let is_meant = |segment: &crate::scrub::SegmentToScrub| segment.base_offset == base;
        let segment = logs
            .get(&self.partition)
            .and_then(|entry| scrub::segments_of(self.partition, entry).find(is_meant));
        if segment.is_some_and(|segment| scrub::recheck_file(logs, &segment, cx).is_none()) {
            scrub::recheck(logs, &self.partition, offset, 1, cx);
        }
    }
}
