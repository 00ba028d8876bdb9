//! The state of cleaning that a volume keeps for each log, and the answers that follow from it.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::Offset;

use crate::log::cleaning::outlook::{self, Outlook, Urge};
use crate::log::{
    Cleaned, CleaningBounds, CleaningHold, CleaningPolicy, CleaningView, CleaningViolation, LogSettings,
};
use crate::volume::context::Context;
use crate::volume::logs::{Entry, Logs};

/// Shortest and longest pause after a pass that has not done its work.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const MILLION: u128 = 1_000_000;

/// The work that a pass waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Aim {
    /// The log should be sealed and durable up to here.
    pub(super) to: Offset,
    pub(super) has_rolled: bool,
    /// Durable end and time at which the last sync began.
    pub(super) synced: Option<(Offset, Duration)>,
}

/// The way in which a pass has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// The log has changed. The next pass may begin at once.
    Void,
    NoRoom,
    /// An error of the disk, or a segment that can't be read.
    Incomplete,
    Stopped(CleaningViolation),
}

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    bounds: CleaningBounds,
    /// An operator has asked for room when the log ended here.
    ordered_to: Offset,
    pub(super) aim: Option<Aim>,
    /// Start time of the running pass, the dirty bytes that it covers, and `freed_bytes` before it.
    running: Option<(Duration, u64, u64)>,
    paused_until: Duration,
    lacks_room: bool,
    violation: Option<CleaningViolation>,
    /// The share of its dirty bytes that the last pass has not freed, in millionths.
    kept_ppm: u128,
    passes: u64,
    freed_bytes: u64,
}

impl Schedule {
    pub(crate) fn has_bounds(&self, bounds: CleaningBounds) -> bool {
        self.bounds == bounds
    }

    pub(crate) fn set_bounds(&mut self, bounds: CleaningBounds) {
        self.bounds = bounds;
    }

    pub(super) fn bounds(&self) -> CleaningBounds {
        CleaningBounds { clean_to: self.bounds.clean_to.max(self.ordered_to), ..self.bounds }
    }

    pub(super) fn is_paused(&self, now: Duration) -> bool {
        now < self.paused_until
    }

    pub(super) fn begin(&mut self, dirty_bytes: u64, now: Duration) {
        self.running = Some((now, dirty_bytes, self.freed_bytes));
    }

    pub(super) fn count_freed(&mut self, bytes: u64) {
        self.freed_bytes += bytes;
    }

    pub(super) fn set_lacks_room(&mut self, lacks_room: bool) {
        self.lacks_room = lacks_room;
    }

    pub(super) fn end(&mut self, outcome: Outcome, now: Duration) {
        let (began, dirty_bytes, freed_before) = self.running.take().unwrap_or((now, 0, self.freed_bytes));
        let freed = self.freed_bytes - freed_before;
        let pause = match outcome {
            Outcome::Done if freed >= LogSettings::SEGMENT_BYTES_MIN => Duration::ZERO,
            Outcome::Void | Outcome::Stopped(_) => Duration::ZERO,
            Outcome::Done => PAUSE_MIN,
            Outcome::NoRoom | Outcome::Incomplete => {
                (now.saturating_sub(began) * 10).clamp(PAUSE_MIN, PAUSE_MAX)
            }
        };
        (self.paused_until, self.lacks_room) = (now + pause, outcome == Outcome::NoRoom);
        if let Outcome::Stopped(violation) = outcome {
            self.violation = Some(violation);
        }
        self.passes += u64::from(outcome == Outcome::Done);
        if matches!(outcome, Outcome::Done | Outcome::Incomplete) && dirty_bytes > 0 {
            self.kept_ppm = u128::from(dirty_bytes.saturating_sub(freed)) * MILLION / u128::from(dirty_bytes);
        }
    }

    fn freeable_bytes(&self, outlook: &Outlook) -> u64 {
        let bytes = outlook.sealed_bytes + outlook.active_bytes;
        bytes - u64::try_from(u128::from(bytes) * self.kept_ppm / MILLION).expect("at most all of them")
    }
}

pub(super) fn outlook_of(entry: &Entry, policy: &CleaningPolicy, cx: &Context) -> Outlook {
    Outlook::of(entry.log(), policy, cx.time.ms(), urge(cx))
}

fn urge(cx: &Context) -> Urge {
    match cx.space.level() {
        DiskLevel::Normal | DiskLevel::Failed => Urge::None,
        DiskLevel::Reclaim | DiskLevel::Throttle => Urge::Pressed,
        DiskLevel::ReadOnly => Urge::Utmost,
    }
}

/// Returns the policy of a log that may be cleaned now, or else the reason. `None` for a log without a policy.
pub(super) fn policy(entry: &Entry, cx: &Context) -> Option<Result<CleaningPolicy, CleaningHold>> {
    let policy = entry.log().settings().cleaning?;
    Some(if !entry.is_configured() {
        Err(CleaningHold::Off)
    } else if !cx.time.knows_cluster_time() {
        Err(CleaningHold::Clock)
    } else if let Some(violation) = entry.cleaning.violation {
        Err(CleaningHold::Stopped(violation))
    } else {
        Ok(policy)
    })
}

/// If a pass is due, returns the offset up to which the log should be sealed and durable before it.
pub(super) fn due(entry: &Entry, cx: &Context) -> Option<(Outlook, Offset)> {
    let outlook = outlook_of(entry, &policy(entry, cx)?.ok()?, cx);
    Some((outlook, outlook.aim(entry.cleaning.bounds())?))
}

/// A log for which no pass is due any more does not wait for room.
pub(super) fn end_needless_waits(logs: &mut Logs, cx: &Context) {
    for entry in logs.entries_mut().filter(|entry| entry.cleaning.lacks_room) {
        entry.cleaning.lacks_room = due(entry, cx).is_some();
    }
}

pub(crate) fn cleaned(entry: &Entry, cx: &Context) -> Cleaned {
    let log = entry.log();
    let overdue =
        outlook::overdue(log, cx.time.ms(), urge(cx)).filter(|_| matches!(policy(entry, cx), Some(Ok(_))));
    let held = overdue.filter(|first| *first >= entry.cleaning.bounds.drop_below);
    Cleaned {
        cleaned_to: outlook::cleaned_to(log),
        dropped_to: log.cleaning().progress().dropped_to,
        held_to: held.and_then(|first| first.checked_add(1)).unwrap_or(Offset::ZERO),
    }
}

pub(crate) fn view(entry: &Entry, cx: &Context) -> Option<CleaningView> {
    let (log, schedule) = (entry.log(), &entry.cleaning);
    let outlook = outlook_of(entry, log.settings().cleaning.as_ref()?, cx);
    let stopped = policy(entry, cx)?.err();
    let hold = stopped
        .or(schedule.lacks_room.then_some(CleaningHold::NoRoom))
        .or(log.lacks().next().map(|_| CleaningHold::Damaged))
        .or(outlook.limit)
        .or((outlook.is_overdue() && !outlook.may_drop(schedule.bounds)).then_some(CleaningHold::Replicas));
    Some(CleaningView {
        dirty_bytes: outlook.dirty_bytes,
        freeable_bytes: if stopped.is_some() { 0 } else { schedule.freeable_bytes(&outlook) },
        hold,
        only_live_keys: hold.is_none() && outlook.dirty_bytes == 0 && !outlook.is_overdue(),
        is_running: schedule.running.is_some(),
        passes: schedule.passes,
        freed_bytes: schedule.freed_bytes,
    })
}

/// Bytes that [`order_all`] would free.
pub(crate) fn freeable_bytes(logs: &Logs, cx: &Context) -> u64 {
    let views = logs.entries().filter_map(|entry| view(entry, cx));
    views.filter(|view| view.hold != Some(CleaningHold::NoRoom)).map(|view| view.freeable_bytes).sum()
}

/// Bytes that the passes will free that run or are due. No trim needs to free them.
pub(crate) fn coming_bytes(logs: &Logs, cx: &Context) -> u64 {
    // All passes wait for the one that runs, and that may wait for a trim.
    if logs.entries().any(|entry| entry.cleaning.running.is_some() && entry.cleaning.lacks_room) {
        return 0;
    }
    let of_log = |entry: &Entry| {
        let outlook = outlook_of(entry, &policy(entry, cx)?.ok()?, cx);
        let schedule = Some(&entry.cleaning).filter(|schedule| !schedule.lacks_room)?;
        let comes = schedule.running.is_some() || outlook.aim(schedule.bounds()).is_some();
        comes.then(|| schedule.freeable_bytes(&outlook))
    };
    logs.entries().filter_map(of_log).sum()
}

/// Makes a pass due in each compacted log that has dirty records.
pub(crate) fn order_all(logs: &mut Logs) {
    for entry in logs.entries_mut().filter(|entry| entry.log().settings().cleaning.is_some()) {
        entry.cleaning.ordered_to = entry.log().log_end();
    }
}
