//! The level of one volume as a state machine. Samples and failures go in, level changes and commands come
//! out.
//!
//! ```text
//!              free below a mark: at once
//!   Normal ---> Reclaim ---> Throttle ---> ReadOnly( full -> [held] -> probing )      any -> Failed
//!      ^-----------^------------^--------------------------------------'canary passed
//!              free at the exit mark, within the budget of changes          left only by reopening
//! ```

use std::time::Duration;

use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::numbers::doubled;

use super::Want;
use super::changes::ChangeBudget;
use super::due::{due, shortage, wanted};
use super::marks::Marks;
use super::repeat::CANARY_BYTES_MIN;
pub use super::repeat::Repeat;
pub use super::view::LevelView;
use crate::fs::FailureCause;

/// A volume fails after this number of unclassified failures in a row.
const UNCLASSIFIED_MAX: u32 = 3;
/// A canary that takes longer counts as failed.
const CANARY_DEADLINE: Duration = Duration::from_secs(5);
/// Pause after the first failed canary. Each further pause is twice as long, up to [`CANARY_RETRY_MAX`]. The
/// pauses are short because a volume that is not held back should accept writes again within 2 s after space
/// is back.
const CANARY_RETRY_FIRST: Duration = Duration::from_millis(100);
const CANARY_RETRY_MAX: Duration = Duration::from_secs(1);
/// Shortest time between two commands to reclaim.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(200);

/// Reason for the level of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LevelCause {
    /// A resource is short, or a recovery is held back.
    Disk(DiskCause),
    /// The free space is unknown. The volume must not act as if it had plenty.
    Unknown,
    /// The device failed.
    Failure(FailureCause),
}

/// Content of an accepted sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Free bytes. Includes blocks that this volume preallocated and did not use. Never more than the byte
    /// limit leaves.
    pub free_bytes: u64,
    /// Cause to name if bytes are short: `Bytes`, or `Limit` if the configured limit is reached first.
    pub scarce: DiskCause,
    /// Free inodes. `None` if the filesystem does not report them.
    pub free_inodes: Option<u64>,
    /// Time until the volume is full at the current fill rate. `None` if the volume does not fill.
    pub time_to_full: Option<Duration>,
}

impl Facts {
    /// The bytes and inodes that are missing to the exit mark of a level.
    pub(crate) fn lacking(&self, marks: &Marks, level: DiskLevel) -> Want {
        Want {
            bytes: marks.bytes(level).exit.saturating_sub(self.free_bytes),
            inodes: self.free_inodes.map_or(0, |free| marks.inodes(level).exit.saturating_sub(free)),
        }
    }
}

/// An event that can change the level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// An accepted sample.
    Sample(Facts),
    /// The filesystem did not answer in time or returned an error, or three impossible samples came in a row.
    SensorUnknown,
    /// A write, an allocation or the creation of a file failed with ENOSPC, EDQUOT or EFBIG.
    NoSpace {
        /// Cause as classified by [`crate::fs`].
        cause: DiskCause,
        /// The operation that failed. The canary repeats it.
        repeat: Repeat,
    },
    /// The canary succeeded.
    CanaryPassed {
        /// Number from [`Canary::attempt`].
        attempt: u64,
    },
    /// The canary failed, and the device did not. Usually the disk is still full.
    CanaryFailed {
        /// Number from [`Canary::attempt`].
        attempt: u64,
        /// Cause as classified by [`crate::fs`]. `None` if the canary failed for another reason than lack of
        /// space.
        cause: Option<DiskCause>,
    },
    /// The device failed.
    VolumeFailed(FailureCause),
    /// An operation failed with an error code that [`crate::fs`] does not know.
    Unclassified,
}

/// A trial before the volume accepts records again. The canary repeats the failed operation, writes, syncs,
/// reads back, and removes its file. See [`super::canary::run`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Canary {
    /// Number of this attempt. The caller returns it with the result.
    pub attempt: u64,
    /// The operation to repeat.
    pub repeat: Repeat,
}

/// One change of level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transition {
    /// Level before the change.
    pub from: DiskLevel,
    /// Level after the change.
    pub to: DiskLevel,
    /// Reason for the new level. `None` at Normal.
    pub cause: Option<LevelCause>,
    /// Time of the change.
    pub at: Duration,
    /// Free bytes in the last accepted sample.
    pub free_bytes: u64,
}

/// A command to the owner of the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// The level changed. Report one event, one log line and one metric change.
    Changed(Transition),
    /// Run a reclaim for these amounts. The command is repeated while the level is Reclaim, Throttle or
    /// ReadOnly. If both amounts are 0, delete only what retention allows.
    Reclaim {
        /// Bytes that are missing to the exit mark of Reclaim.
        bytes: u64,
        /// Inodes that are missing to the exit mark of Reclaim.
        inodes: u64,
    },
    /// The volume is Normal again or failed. End the reclaim.
    StopReclaim,
    /// Free all blocks that were preallocated and not used, and preallocate no more than needed.
    GiveBackPreallocation,
    /// Run the canary, and return its result with the number of the attempt.
    RunCanary(Canary),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Normal, Reclaim or Throttle.
    Open {
        level: DiskLevel,
        cause: Option<LevelCause>,
    },
    ReadOnly {
        cause: DiskCause,
        repeat: Repeat,
        phase: Phase,
    },
    Failed {
        cause: FailureCause,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// There is no space yet.
    Full,
    /// There is space, but the volume recovered too often lately.
    Held { until: Duration },
    /// A canary is running.
    Probing { attempt: u64, since: Duration, failures: u32 },
    /// A canary failed. The next one starts at `after`.
    Retry { after: Duration, failures: u32 },
}

/// The level of one volume.
#[derive(Clone, Debug)]
pub struct LevelMachine {
    state: State,
    since: Duration,
    facts: Facts,
    known: bool,
    attempts: u64,
    unclassified: u32,
    reclaimed_at: Option<Duration>,
    budget: ChangeBudget,
}

impl LevelMachine {
    /// Computes the level of a volume that is being opened. The first sample decides, without the budget of
    /// changes.
    pub fn new(facts: Facts, marks: &Marks, now: Duration) -> Self {
        let state = match wanted(DiskLevel::Normal, &facts, marks) {
            (DiskLevel::ReadOnly, cause) => read_only(cause),
            (level, cause) => State::Open { level, cause },
        };
        Self {
            state,
            since: now,
            facts,
            known: true,
            attempts: 0,
            unclassified: 0,
            reclaimed_at: None,
            budget: ChangeBudget::default(),
        }
    }

    /// The current level.
    pub fn level(&self) -> DiskLevel {
        match self.state {
            State::Open { level, .. } => level,
            State::ReadOnly { .. } => DiskLevel::ReadOnly,
            State::Failed { .. } => DiskLevel::Failed,
        }
    }

    /// Processes an event. Returns the commands for the owner, in order.
    pub fn handle(&mut self, event: Event, marks: &Marks, now: Duration) -> Vec<Command> {
        let mut commands = Vec::new();
        if matches!(self.state, State::Failed { .. }) {
            return commands;
        }
        match event {
            Event::Sample(facts) => {
                self.facts = facts;
                self.known = true;
                self.on_sample(marks, now, &mut commands);
            }
            Event::SensorUnknown => self.on_unknown(now, &mut commands),
            Event::NoSpace { cause, repeat } => self.on_no_space(cause, repeat, marks, now, &mut commands),
            Event::CanaryPassed { attempt } => self.on_canary_passed(attempt, marks, now, &mut commands),
            Event::CanaryFailed { attempt, cause } => self.on_canary_failed(attempt, cause, now),
            Event::VolumeFailed(cause) => self.enter(State::Failed { cause }, now, &mut commands),
            Event::Unclassified => {
                self.unclassified += 1;
                if self.unclassified >= UNCLASSIFIED_MAX {
                    let cause = FailureCause::AppendErrors;
                    self.enter(State::Failed { cause }, now, &mut commands);
                }
            }
        }
        self.demand_reclaim(marks, now, &mut commands);
        commands
    }

    /// Must be called after a successful operation. Unclassified failures then no longer count as failures in
    /// a row.
    pub fn operation_worked(&mut self) {
        self.unclassified = 0;
    }

    fn on_sample(&mut self, marks: &Marks, now: Duration, commands: &mut Vec<Command>) {
        match self.state {
            State::Open { level, .. } => match wanted(level, &self.facts, marks) {
                (to, cause) if to == level => self.state = State::Open { level, cause },
                (DiskLevel::ReadOnly, cause) => self.enter(read_only(cause), now, commands),
                (to, cause) if to > level => self.enter(State::Open { level: to, cause }, now, commands),
                (to, cause) => {
                    // Near the mark, a steady load would use up the budget, and leave none for real room.
                    let is_marginal = level == DiskLevel::Reclaim && !marks.is_roomy(self.facts.free_bytes);
                    if self.budget.improvement_at(to, now) <= now
                        && (!is_marginal || self.budget.has_spare(now))
                    {
                        self.enter(State::Open { level: to, cause }, now, commands);
                    } else {
                        // The level stays, but its cause is over.
                        self.state = State::Open { level, cause };
                    }
                }
            },
            State::ReadOnly { cause, repeat, phase } => {
                match shortage(DiskLevel::ReadOnly, &self.facts, marks, true) {
                    Some(cause) => self.state = State::ReadOnly { cause, repeat, phase: Phase::Full },
                    None => self.seek_recovery(cause, repeat, phase, now, commands),
                }
            }
            State::Failed { .. } => {}
        }
    }

    fn seek_recovery(
        &mut self,
        cause: DiskCause,
        repeat: Repeat,
        phase: Phase,
        now: Duration,
        commands: &mut Vec<Command>,
    ) {
        let mut probe = |machine: &mut Self, failures| {
            machine.attempts += 1;
            let attempt = machine.attempts;
            commands.push(Command::RunCanary(Canary { attempt, repeat: repeat.with_margin(cause) }));
            Phase::Probing { attempt, since: now, failures }
        };
        let next = match phase {
            Phase::Full => {
                let until = self.budget.recovery_at(now);
                if until > now { Phase::Held { until } } else { probe(self, 0) }
            }
            Phase::Held { until } if until <= now => probe(self, 0),
            Phase::Retry { after, failures } if after <= now => probe(self, failures),
            Phase::Probing { since, failures, .. } if now.saturating_sub(since) >= CANARY_DEADLINE => {
                retry_phase(failures, now)
            }
            Phase::Held { .. } | Phase::Retry { .. } | Phase::Probing { .. } => phase,
        };
        self.state = State::ReadOnly { cause, repeat, phase: next };
    }

    fn on_unknown(&mut self, now: Duration, commands: &mut Vec<Command>) {
        self.known = false;
        match self.state {
            State::Open { level: DiskLevel::Normal, .. } => {
                let cause = Some(LevelCause::Unknown);
                self.enter(State::Open { level: DiskLevel::Reclaim, cause }, now, commands);
            }
            State::ReadOnly { cause, repeat, .. } => {
                self.state = State::ReadOnly { cause, repeat, phase: Phase::Full };
            }
            State::Open { .. } | State::Failed { .. } => {}
        }
    }

    fn on_no_space(
        &mut self,
        cause: DiskCause,
        repeat: Repeat,
        marks: &Marks,
        now: Duration,
        commands: &mut Vec<Command>,
    ) {
        let repeat = repeat.bounded(marks);
        let state = State::ReadOnly { cause, repeat, phase: Phase::Full };
        match self.state {
            State::Open { .. } => self.enter(state, now, commands),
            // If a write fails while a canary runs, the result of that canary does not count.
            State::ReadOnly { phase: Phase::Held { .. } | Phase::Full | Phase::Probing { .. }, .. } => {
                self.state = state;
            }
            State::ReadOnly { phase: phase @ Phase::Retry { .. }, .. } => {
                self.state = State::ReadOnly { cause, repeat, phase };
            }
            State::Failed { .. } => {}
        }
    }

    fn on_canary_passed(&mut self, answered: u64, marks: &Marks, now: Duration, commands: &mut Vec<Command>) {
        let State::ReadOnly { phase: Phase::Probing { attempt, .. }, .. } = self.state else { return };
        if attempt != answered || !self.known {
            return;
        }
        let marked = [DiskLevel::Throttle, DiskLevel::Reclaim];
        let found = marked.into_iter().find_map(|level| due(level, true, &self.facts, marks));
        let (level, cause) = found.map_or((DiskLevel::Normal, None), |(level, cause)| (level, Some(cause)));
        self.budget.record_recovery(now);
        self.enter(State::Open { level, cause }, now, commands);
    }

    fn on_canary_failed(&mut self, answered: u64, found: Option<DiskCause>, now: Duration) {
        let State::ReadOnly { cause, repeat, phase: Phase::Probing { attempt, failures, .. } } = self.state
        else {
            return;
        };
        if attempt == answered {
            let cause = found.unwrap_or(cause);
            self.state = State::ReadOnly { cause, repeat, phase: retry_phase(failures, now) };
        }
    }

    /// Changes the level. All changes go through this function.
    fn enter(&mut self, state: State, now: Duration, commands: &mut Vec<Command>) {
        let from = self.level();
        self.state = state;
        let to = self.level();
        debug_assert_ne!(from, to, "a change changes");
        self.since = now;
        self.reclaimed_at = None;
        self.budget.record_change(now);
        let free_bytes = self.facts.free_bytes;
        commands.push(Command::Changed(Transition { from, to, cause: self.cause(), at: now, free_bytes }));
        let worse = to > from && to != DiskLevel::Failed;
        if worse && from < DiskLevel::Throttle && to >= DiskLevel::Throttle {
            commands.push(Command::GiveBackPreallocation);
        }
        if to == DiskLevel::Normal || to == DiskLevel::Failed {
            commands.push(Command::StopReclaim);
        }
    }

    fn demand_reclaim(&mut self, marks: &Marks, now: Duration, commands: &mut Vec<Command>) {
        let due = self.reclaimed_at.is_none_or(|at| now.saturating_sub(at) >= RECLAIM_INTERVAL);
        let level = self.level();
        if !due || level == DiskLevel::Normal || level == DiskLevel::Failed || !self.known {
            return;
        }
        self.reclaimed_at = Some(now);
        let Want { bytes, inodes } = self.facts.lacking(marks, DiskLevel::Reclaim);
        commands.push(Command::Reclaim { bytes, inodes });
    }

    fn cause(&self) -> Option<LevelCause> {
        match self.state {
            State::Open { cause, .. } => cause,
            State::ReadOnly { phase: Phase::Held { .. }, .. } => Some(LevelCause::Disk(DiskCause::Hold)),
            State::ReadOnly { cause, .. } => Some(LevelCause::Disk(cause)),
            State::Failed { cause } => Some(LevelCause::Failure(cause)),
        }
    }

    /// The level and its figures, for admission, heartbeats and operators.
    pub fn view(&self, marks: &Marks) -> LevelView {
        let hold_until = match self.state {
            State::ReadOnly { phase: Phase::Held { until }, .. } => Some(until),
            _ => None,
        };
        LevelView {
            level: self.level(),
            cause: self.cause(),
            since: self.since,
            facts: self.facts,
            known: self.known,
            capacity_bytes: marks.shape().capacity_bytes,
            hold_until,
            recovery_bytes: marks.bytes(DiskLevel::ReadOnly).exit,
        }
    }
}

fn read_only(cause: Option<LevelCause>) -> State {
    let cause = match cause {
        Some(LevelCause::Disk(cause)) => cause,
        _ => DiskCause::Bytes,
    };
    let repeat = match cause {
        DiskCause::Inodes => Repeat::Create,
        _ => Repeat::Allocate { bytes: CANARY_BYTES_MIN },
    };
    State::ReadOnly { cause, repeat, phase: Phase::Full }
}

fn retry_phase(failures: u32, now: Duration) -> Phase {
    let pause = doubled(CANARY_RETRY_FIRST, failures, CANARY_RETRY_MAX);
    Phase::Retry { after: now.saturating_add(pause), failures: failures.saturating_add(1) }
}

#[cfg(test)]
#[path = "level_tests.rs"]
mod tests;
