//! A log, and the state of its upkeep.

use std::time::Duration;

use plimsoll_proto::ids::Offset;

use super::exclusive::Loan;
use super::prepare::Preparation;
use super::syncs::Schedule;
use crate::fs::DiskError;
use crate::log::{FileRange, FlushPolicy, LogJob, LogSettings, PartitionLog};
use crate::volume::cleaner;
use crate::volume::context::Context;

/// A log with this many new bytes counts as active for this long after an append. It may need write-back or a new segment.
const ACTIVE_BYTES: u64 = 64 << 10;
const ACTIVE_FOR: Duration = Duration::from_secs(5);

pub(crate) struct Entry {
    /// While the log is lent, this is a snapshot for questions. Only this type changes the snapshot, and it makes the same
    /// changes to the log when that returns.
    log: PartitionLog,
    lent: Option<Lent>,
    /// True once the log has got its settings. Before that, retention ignores it.
    is_configured: bool,
    /// True if the last batches came from producers, and not from a leader.
    pub(super) is_led: bool,
    last_use: u64,
    appended_at: Duration,
    pub(super) read_at: Option<Duration>,
    /// Number of removals, and of searches for a cut, that are in flight.
    removals: usize,
    pub(super) schedule: Schedule,
    pub(crate) cleaning: cleaner::schedule::Schedule,
    /// The work that a job has done for the next append.
    pub(super) prepared: Option<Preparation>,
}

/// A loan, and the changes that wait for its end.
struct Lent {
    loan: Loan,
    /// Results of syncs and checkpoints.
    ended: Vec<(LogJob, Result<(), DiskError>)>,
    high_watermark: Offset,
    /// The earliest cluster time that was set.
    time_set_ms: Option<u64>,
}

impl Entry {
    pub(super) fn new(log: PartitionLog, last_use: u64, cx: &Context) -> Self {
        let now = cx.time.now();
        Self {
            log,
            lent: None,
            is_configured: false,
            is_led: false,
            last_use,
            appended_at: now,
            read_at: None,
            removals: 0,
            schedule: Schedule::new(now + cx.settings.checkpoint_interval),
            cleaning: Default::default(),
            prepared: None,
        }
    }

    /// The log, or its state from before the loan.
    pub(crate) fn log(&self) -> &PartitionLog {
        &self.log
    }

    /// `None` while the log is lent.
    pub(crate) fn log_mut(&mut self) -> Option<&mut PartitionLog> {
        self.lent.is_none().then_some(&mut self.log)
    }

    pub(crate) fn is_configured(&self) -> bool {
        self.is_configured
    }

    pub(super) fn configure(&mut self, settings: LogSettings) {
        self.log.configure(settings);
        self.is_configured = true;
    }

    pub(crate) fn set_high_watermark(&mut self, to: Offset) {
        self.log.set_high_watermark(to);
        if let Some(lent) = &mut self.lent {
            lent.high_watermark = lent.high_watermark.max(to);
        }
    }

    /// As [`PartitionLog::bound_times`].
    pub(crate) fn bound_times(&mut self, now_ms: u64) {
        self.log.bound_times(now_ms);
        if let Some(lent) = &mut self.lent {
            lent.time_set_ms = Some(lent.time_set_ms.map_or(now_ms, |before| before.min(now_ms)));
        }
    }

    /// Applies the result of a sync or a checkpoint, at the latest when the log is back.
    pub(crate) fn end_job(&mut self, job: LogJob, result: Result<(), DiskError>) {
        match &mut self.lent {
            Some(lent) => lent.ended.push((job, result)),
            None => self.log.end_job(&job, &result),
        }
    }

    /// As [`PartitionLog::take_unwritten`]. A busy log is lent most of the time, so the snapshot answers, too. The log gives
    /// these ranges once more when it is back, which costs little.
    pub(super) fn take_unwritten(&mut self, least: u64, into: &mut Vec<FileRange>) {
        self.log.take_unwritten(least, into);
    }

    pub(super) fn last_use(&self) -> u64 {
        self.last_use
    }

    pub(super) fn set_last_use(&mut self, uses: u64) {
        self.last_use = uses;
    }

    /// Time since the last append.
    pub(super) fn idle_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.appended_at)
    }

    /// True if upkeep must look at the log in each tick, even if nobody uses it.
    pub(super) fn is_active(&self, now: Duration) -> bool {
        let syncs_soon = matches!(self.log.settings().flush, FlushPolicy::Interval(_));
        (self.schedule.since_checkpoint_bytes() >= ACTIVE_BYTES && self.idle_for(now) < ACTIVE_FOR)
            || self.log.pace().if_quick(now).is_some()
            || (syncs_soon && self.schedule.is_unsynced())
            || self.log.transactions().wants_reading()
    }

    pub(super) fn appended(&mut self, bytes: u64, now: Duration) {
        (self.appended_at, self.prepared) = (now, None);
        self.schedule.appended(bytes, now);
    }

    pub(crate) fn begin_removal(&mut self) {
        self.removals += 1;
    }

    pub(crate) fn end_removal(&mut self) {
        debug_assert!(self.removals > 0, "each removal ends once");
        self.removals = self.removals.saturating_sub(1);
    }

    pub(crate) fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    /// True while a job has this log or its checkpoint. A trim or another checkpoint would wait for it.
    pub(crate) fn is_locked(&self) -> bool {
        self.is_lent() || self.log.checkpoint_file().is_locked() || self.log.cleaning().swap().is_running()
    }

    /// True while a job changes the records of the log, or still removes the segments of the last trim or cleaning. Nobody
    /// knows yet what a new trim would free.
    pub(crate) fn is_being_trimmed(&self) -> bool {
        self.lent.as_ref().is_some_and(|lent| !lent.loan.keeps_records())
            || self.removals > 0
            || self.log.cleaning().swap().is_pending()
    }

    /// True if retention may begin a trim now.
    pub(crate) fn may_trim(&self) -> bool {
        self.is_configured && !self.is_being_trimmed() && !self.is_locked()
    }

    pub(crate) fn loan(&mut self) -> Option<&mut Loan> {
        self.lent.as_mut().map(|lent| &mut lent.loan)
    }

    /// Gives the log to `borrower`, with its open file.
    pub(super) fn lend(&mut self, borrower: impl FnOnce(PartitionLog) -> Loan) {
        assert!(self.lent.is_none(), "one job has a log at a time");
        let loan = borrower(self.log.clone());
        self.log.close_file();
        self.lent = Some(Lent { loan, ended: Vec::new(), high_watermark: Offset::ZERO, time_set_ms: None });
    }

    /// Ends the loan, if there is one. `reclaim` returns the log.
    pub(super) fn take_back<T>(&mut self, reclaim: impl FnOnce(Loan) -> (PartitionLog, T)) -> Option<T> {
        let Lent { loan, ended, high_watermark, time_set_ms } = self.lent.take()?;
        let (mut log, rest) = reclaim(loan);
        ended.iter().for_each(|(job, result)| log.end_job(job, result));
        log.set_high_watermark(high_watermark);
        time_set_ms.into_iter().for_each(|ms| log.bound_times(ms));
        log.configure(self.log.settings().clone());
        self.log = log;
        Some(rest)
    }
}
