//! The cleaner of a volume. It runs one pass at a time, so the volume has one key map and one workspace.
//!
//! It chooses the log with the most dirty bytes among those that are due. It rolls and syncs that log first if necessary: a record
//! replaces another only when it is durable.

mod run;
pub(crate) mod schedule;

use std::cmp::Reverse;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::accounts::Usage;
use super::context::Context;
use super::jobs::{JobKind, Task};
use super::logs::{Entry, Logs, prepare, syncs};
use super::watchlist::pause_between_walks;
use crate::fs::{Disk, DiskError};
use crate::log::cleaning::pass::{Pass, Scope};
use crate::log::cleaning::workspace::Workspace;
use run::{Next, Run};
use schedule::{Aim, Outcome, outlook_of};

/// Shortest time between two looks at all logs, while nothing else happens.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Pause before a sync or the creation of the workspace is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Number of logs that are rolled and synced ahead of their passes.
const AIMS_MAX: usize = 4;

enum State {
    Idle(Workspace),
    /// A job has the workspace.
    InJob,
    Waits(Box<Run>),
}

pub(crate) struct Cleaner {
    state: State,
    /// Bytes that the accounts of the volume have for the workspace.
    counted_bytes: u64,
    look_at: Duration,
    tend_at: Duration,
    /// The logs whose rolls and syncs were begun.
    aimed: Vec<PartitionId>,
}

impl Cleaner {
    pub(crate) fn new() -> Self {
        let (state, never) = (State::Idle(Workspace::default()), Duration::ZERO);
        Self { state, counted_bytes: 0, look_at: never, tend_at: never, aimed: Vec::new() }
    }

    /// Must be called at each tick and after each job.
    pub(crate) fn go_on(&mut self, logs: &mut Logs, cx: &mut Context) {
        if cx.space.level() == DiskLevel::Failed {
            return;
        }
        self.state = match std::mem::replace(&mut self.state, State::InJob) {
            State::Idle(workspace) => self.look(workspace, logs, cx),
            State::InJob => State::InJob,
            State::Waits(run) => self.continue_run(run, logs, cx),
        };
    }

    fn count(&mut self, workspace: &Workspace, cx: &mut Context) {
        let before = std::mem::replace(&mut self.counted_bytes, workspace.bytes());
        cx.space.account(Usage::written(before), Usage::written(self.counted_bytes));
    }

    fn continue_run(&mut self, mut run: Box<Run>, logs: &mut Logs, cx: &mut Context) -> State {
        let next = run.go_on(logs, cx);
        self.count(&run.workspace, cx);
        match next {
            Next::Later => return State::Waits(run),
            Next::Job => cx.jobs.push(PassJob(run)),
            Next::End(outcome) => {
                let Run { partition, pass, workspace, .. } = *run;
                if let Some(entry) = logs.get_mut(&partition).filter(|entry| pass.is_of(entry.log())) {
                    entry.cleaning.end(outcome, cx.time.now());
                }
                self.look_at = cx.time.now();
                self.tend(workspace, Some(pass), true, cx);
            }
        }
        State::InJob
    }

    fn tend(&mut self, workspace: Workspace, ended: Option<Pass>, is_needed: bool, cx: &mut Context) {
        self.tend_at = cx.time.now() + RETRY_AFTER;
        cx.jobs.push(Tend { workspace, ended, capacity_bytes: is_needed.then(|| cx.space.capacity_bytes()) });
    }

    fn look(&mut self, workspace: Workspace, logs: &mut Logs, cx: &mut Context) -> State {
        let now = cx.time.now();
        let is_time = now >= self.look_at && cx.run.is_written();
        if is_time {
            self.look_at = now + pause_between_walks(logs.count(), LOOK_EVERY);
            self.aim(logs, cx);
        }
        self.aimed.retain(|partition| logs.get(partition).is_some_and(|entry| entry.cleaning.aim.is_some()));
        let ready =
            self.aimed.iter().find_map(|partition| Some((*partition, approach(logs, partition, cx)?)));
        if let Some((partition, pass)) = ready {
            return self.continue_run(Box::new(Run::new(partition, pass, workspace, logs)), logs, cx);
        }
        if is_time && now >= self.tend_at {
            let is_needed = logs.entries().any(|entry| matches!(schedule::policy(entry, cx), Some(Ok(_))));
            let is_plain = |entry: &Entry| entry.is_configured() && entry.log().settings().cleaning.is_none();
            let is_missing = is_needed && !workspace.is_ready() && cx.space.level() < DiskLevel::ReadOnly;
            if is_missing || (workspace.may_exist() && logs.entries().all(is_plain)) {
                self.tend(workspace, None, is_needed, cx);
                return State::InJob;
            }
        }
        State::Idle(workspace)
    }

    /// Chooses the logs for the next passes.
    fn aim(&mut self, logs: &mut Logs, cx: &Context) {
        schedule::end_needless_waits(logs, cx);
        let due = |(partition, entry): (&PartitionId, &Entry)| {
            let is_free = entry.cleaning.aim.is_none() && !entry.cleaning.is_paused(cx.time.now());
            let (outlook, to) = is_free.then(|| schedule::due(entry, cx))??;
            Some((Reverse(outlook.sealed_bytes + outlook.active_bytes), *partition, to))
        };
        let mut due: Vec<_> = logs.iter().filter_map(due).collect();
        due.sort_unstable();
        self.aimed.retain(|partition| logs.get(partition).is_some_and(|entry| entry.cleaning.aim.is_some()));
        for (_, partition, to) in due.into_iter().take(AIMS_MAX.saturating_sub(self.aimed.len())) {
            if let Some(entry) = logs.get_mut(&partition) {
                entry.cleaning.aim = Some(Aim { to, has_rolled: false, synced: None });
                self.aimed.push(partition);
            }
        }
    }
}

/// Begins the roll or the next sync that a pass waits for. Returns the pass if it can begin.
fn approach(logs: &mut Logs, partition: &PartitionId, cx: &mut Context) -> Option<Pass> {
    let entry = logs.get_mut(partition).filter(|entry| !entry.is_lent())?;
    let mut aim = entry.cleaning.aim.take()?;
    let (policy, now) = (schedule::policy(entry, cx)?.ok()?, cx.time.now());
    let (log, active) = (entry.log(), entry.log().segments().active());
    let lacks_roll = active.size > 0 && active.base_offset < aim.to;
    if lacks_roll && !aim.has_rolled {
        entry.cleaning.aim = Some(Aim { has_rolled: true, ..aim });
        prepare::roll(logs, partition, cx);
        return approach(logs, partition, cx);
    }
    let (outlook, durable_end) = (outlook_of(entry, &policy, cx), log.offsets().durable_end());
    if durable_end < aim.to.min(outlook.end) && log.has_unsynced_segment(u64::MAX) {
        let is_due = aim.synced.is_none_or(|(end, at)| end != durable_end || now >= at + RETRY_AFTER);
        if is_due && syncs::sync_next_sealed(logs, partition, cx) {
            aim.synced = Some((durable_end, now));
        }
        logs.get_mut(partition)?.cleaning.aim = Some(aim);
        return None;
    }
    let bounds = entry.cleaning.bounds();
    let scope = Scope {
        policy,
        drop_below: bounds.drop_below,
        now_ms: cx.time.ms(),
        capacity_bytes: cx.space.capacity_bytes(),
        key_map_bytes_max: cx.settings.key_map_bytes_max,
    };
    let has_work = outlook.sealed_bytes > 0 || outlook.may_drop(bounds);
    let pass = has_work.then(|| Pass::new(log, &outlook, scope)).flatten();
    match pass {
        Some(_) => entry.cleaning.begin(outlook.sealed_bytes, now),
        None if lacks_roll => entry.cleaning.end(Outcome::NoRoom, now),
        None => {}
    }
    pass
}

/// A file that is gone means that the log was deleted, or that somebody has removed the workspace. The next pass copes with both.
fn unless_gone(result: Result<(), DiskError>) -> Result<(), DiskError> {
    if matches!(result, Err(DiskError::NotFound { .. })) { Ok(()) } else { result }
}

struct PassJob(Box<Run>);

impl Task for PassJob {
    fn kind(&self) -> JobKind {
        JobKind::Clean
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        unless_gone(self.0.work(disk))
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        volume.cleaner.count(&self.0.workspace, &mut volume.cx);
        volume.cleaner.state = State::Waits(self.0);
        result
    }
}

/// Frees the memory of a pass, and provides or removes the workspace.
struct Tend {
    workspace: Workspace,
    ended: Option<Pass>,
    /// Size of the volume. `None` if it needs no workspace.
    capacity_bytes: Option<u64>,
}

impl Task for Tend {
    fn kind(&self) -> JobKind {
        JobKind::Clean
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.ended = None;
        unless_gone(match self.capacity_bytes {
            Some(bytes) => self.workspace.provide(disk, bytes),
            None => self.workspace.remove(disk),
        })
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        volume.cleaner.count(&self.workspace, &mut volume.cx);
        volume.cleaner.state = State::Idle(self.workspace);
        result
    }
}
