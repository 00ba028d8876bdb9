//! Turns samples of free space into commands for a volume. The sensor has no thread and no clock of its own.
//!
//! The owner of the volume waits for [`Sensor::next_sample_in`] and takes a sample on a separate thread,
//! because [`crate::fs::Disk::space`] may never return. Then it passes the result to [`Sensor::observe`], or
//! [`Observation::NoAnswer`] after [`ANSWER_DEADLINE`].

use std::time::Duration;

use plimsoll_proto::disk::{DiskCause, DiskLevel};

use super::due::shortage;
use super::level::{Command, Event, Facts, LevelMachine, LevelView, Repeat};
use super::marks::{MarkSettings, Marks, MarksInvalid, VolumeShape};
use super::operator::{Borrowed, Drill, Operator};
use super::plausibility::Plausibility;
use super::trend::Trend;
use crate::fs::{DiskError, SpaceSample};

/// If a sample takes longer, the free space is unknown. The volume must not act as if it had plenty then.
pub const ANSWER_DEADLINE: Duration = Duration::from_secs(2);

/// Bytes per millisecond that a fast writer puts into the page cache (2 GiB/s).
const FAST_BYTES_PER_MS: u64 = (2 << 30) / 1000;
/// Shortest time between two samples at a better level than ReadOnly, even on a small volume.
const SAMPLE_OFTEN: Duration = Duration::from_millis(100);

/// Settings for the sensor of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct SensorSettings {
    /// Marks between the levels.
    pub marks: MarkSettings,
    /// Largest number of bytes that this volume may use, even if the filesystem has more.
    pub byte_limit: Option<u64>,
}

/// The volume's own accounts at the time of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct OwnUse {
    /// Bytes of all files of the volume: written, preallocated, and the reserve.
    pub used: u64,
    /// Part of `used` that is allocated for records and not written yet, in bytes.
    pub preallocated_unused: u64,
    /// Bytes written since the volume was opened. Never falls.
    pub written_total: u64,
    /// Replicas that take appends.
    pub active_replicas: u64,
    /// True if allocation really reserves space; see [`crate::fs::Disk::reserves`].
    pub reserves: bool,
    /// With fewer free bytes, producers are refused.
    pub reserve_bytes: u64,
}

/// Result of a sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// The filesystem answered.
    Sample(SpaceSample),
    /// The filesystem returned an error.
    Failed(DiskError),
    /// There was no answer within [`ANSWER_DEADLINE`].
    NoAnswer,
}

/// Watches the free space of one volume and decides its level.
#[derive(Clone, Debug)]
pub struct Sensor {
    settings: SensorSettings,
    marks: Marks,
    trend: Trend,
    plausibility: Plausibility,
    level: LevelMachine,
    last_sample: SpaceSample,
    marks_refused: u64,
    operator: Operator,
}

impl Sensor {
    /// Creates the sensor from a first sample. The caller opens the volume and takes this sample itself.
    ///
    /// # Errors
    /// [`MarksInvalid`]: the configuration does not fit this volume. Report the error and do not start.
    pub fn open(
        settings: SensorSettings,
        sample: SpaceSample,
        own: OwnUse,
        now: Duration,
    ) -> Result<Self, MarksInvalid> {
        let marks = Marks::new(&settings.marks, shape(&settings, &sample, &own))?;
        let mut plausibility = Plausibility::default();
        let believed = plausibility.judge(&sample, own.written_total, now).is_ok();
        let mut trend = Trend::default();
        let facts = facts(&settings, &sample, &own, &mut trend, now);
        let mut level = LevelMachine::new(facts, &marks, now);
        if !believed {
            // This sample can't be true, so the free space is unknown. The volume must not open as Normal.
            let _ = level.handle(Event::SensorUnknown, &marks, now);
        }
        Ok(Self {
            settings,
            marks,
            trend,
            plausibility,
            level,
            last_sample: sample,
            marks_refused: 0,
            operator: Operator::default(),
        })
    }

    /// Returns the time until the next sample. The worse the level, the shorter the time. It also gets
    /// shorter close to the ReadOnly mark: a fast writer could use half of the space above the mark in this
    /// time.
    pub fn next_sample_in(&self) -> Duration {
        let by_level = Duration::from_millis(match self.level.level() {
            DiskLevel::Normal | DiskLevel::Failed => 1000,
            DiskLevel::Reclaim => 250,
            DiskLevel::Throttle => 100,
            DiskLevel::ReadOnly => 50,
        });
        let left = self.view().facts.free_bytes.saturating_sub(self.marks.bytes(DiskLevel::ReadOnly).enter);
        by_level.min(Duration::from_millis(left / FAST_BYTES_PER_MS / 2).max(SAMPLE_OFTEN))
    }

    /// Processes the result of a sample. `own` must be from the same moment.
    pub fn observe(&mut self, observation: Observation, own: OwnUse, now: Duration) -> Vec<Command> {
        if self.operator.expire(now) {
            self.renew_marks(self.marks.shape());
        }
        match observation {
            Observation::Sample(sample) => self.on_sample(sample, own, now),
            Observation::Failed(DiskError::VolumeFailed { cause, .. }) => {
                self.level.handle(Event::VolumeFailed(cause), &self.marks, now)
            }
            Observation::Failed(_) | Observation::NoAnswer => {
                self.level.handle(Event::SensorUnknown, &self.marks, now)
            }
        }
    }

    fn on_sample(&mut self, sample: SpaceSample, own: OwnUse, now: Duration) -> Vec<Command> {
        if self.plausibility.judge(&sample, own.written_total, now).is_err() {
            return if self.plausibility.is_stale() {
                self.level.handle(Event::SensorUnknown, &self.marks, now)
            } else {
                Vec::new()
            };
        }
        self.follow_shape(&sample, &own);
        self.last_sample = sample;
        let facts = facts(&self.settings, &sample, &own, &mut self.trend, now);
        let Some(drill) = self.running_drill(&facts) else {
            return self.level.handle(Event::Sample(facts), &self.marks, now);
        };
        let pretended =
            Facts { free_bytes: facts.free_bytes.min(drill.free_bytes), time_to_full: None, ..facts };
        let mut commands = self.level.handle(Event::Sample(pretended), &self.marks, now);
        // A drill must not delete records.
        commands.retain(|command| !matches!(command, Command::Reclaim { .. }));
        commands
    }

    /// Returns the running drill. Ends the drill if the volume really is short of space.
    fn running_drill(&mut self, facts: &Facts) -> Option<Drill> {
        if is_short(facts, &self.marks) {
            self.operator.drill = None;
        }
        self.operator.drill
    }

    /// Computes the marks again if the capacity, the inodes, the number of replicas or the limit changed
    /// while the volume is in use.
    fn follow_shape(&mut self, sample: &SpaceSample, own: &OwnUse) {
        let new = shape(&self.settings, sample, own);
        let old = self.marks.shape();
        if new == old {
            return;
        }
        self.renew_marks(new);
        if new.capacity_bytes != old.capacity_bytes {
            self.trend.reset();
        }
    }

    fn renew_marks(&mut self, shape: VolumeShape) {
        let lent = self.operator.borrowed.map_or(0, |borrowed| borrowed.bytes);
        match Marks::new(&self.settings.marks, shape) {
            Ok(marks) => self.marks = marks.lowered(lent),
            Err(_) => self.marks_refused += 1,
        }
    }

    /// Lowers the ReadOnly mark for a while, or ends that. Takes effect with the next sample.
    pub fn borrow(&mut self, borrowed: Option<Borrowed>) {
        self.operator.borrowed = borrowed;
        self.renew_marks(self.marks.shape());
    }

    /// See [`Trend::note_bounded`].
    pub fn note_bounded(&mut self, bytes: i128) {
        self.trend.note_bounded(bytes);
    }

    /// Starts or ends a drill. Takes effect with the next sample.
    pub fn drill(&mut self, drill: Option<Drill>) {
        self.operator.drill = drill;
    }

    /// The lowered ReadOnly mark that is in effect.
    pub fn borrowed(&self) -> Option<Borrowed> {
        self.operator.borrowed
    }

    /// True if the free space is below the mark of Reclaim. It can be above that mark at Reclaim and Throttle too: a
    /// volume enters them early if it fills fast.
    pub fn is_short(&self) -> bool {
        is_short(&self.view().facts, &self.marks)
    }

    /// The drill that is running.
    pub fn running(&self) -> Option<Drill> {
        self.operator.drill
    }

    /// Must be called after an operation of the log failed. `repeat` is the operation that a canary should
    /// repeat.
    pub fn operation_failed(&mut self, error: &DiskError, repeat: Repeat, now: Duration) -> Vec<Command> {
        let event = match error {
            DiskError::OutOfSpace { cause: DiskCause::Inodes, .. } => {
                Event::NoSpace { cause: DiskCause::Inodes, repeat: Repeat::Create }
            }
            DiskError::OutOfSpace { cause, .. } => Event::NoSpace { cause: *cause, repeat },
            DiskError::VolumeFailed { cause, .. } => Event::VolumeFailed(*cause),
            DiskError::Denied { .. } | DiskError::Unknown { .. } => Event::Unclassified,
            DiskError::NotFound { .. }
            | DiskError::AlreadyExists { .. }
            | DiskError::Locked
            | DiskError::Exhausted { .. } => return Vec::new(),
        };
        self.level.handle(event, &self.marks, now)
    }

    /// Must be called after an operation succeeded. Unclassified failures then no longer count as failures in
    /// a row. Cheap.
    pub fn operation_worked(&mut self) {
        self.level.operation_worked();
    }

    /// Processes the result of [`super::canary::run`].
    pub fn canary_done(
        &mut self,
        attempt: u64,
        outcome: &Result<(), DiskError>,
        now: Duration,
    ) -> Vec<Command> {
        let event = match outcome {
            Ok(()) => Event::CanaryPassed { attempt },
            Err(DiskError::VolumeFailed { cause, .. }) => Event::VolumeFailed(*cause),
            Err(DiskError::OutOfSpace { cause, .. }) => Event::CanaryFailed { attempt, cause: Some(*cause) },
            Err(
                DiskError::NotFound { .. }
                | DiskError::AlreadyExists { .. }
                | DiskError::Locked
                | DiskError::Exhausted { .. }
                | DiskError::Denied { .. }
                | DiskError::Unknown { .. },
            ) => Event::CanaryFailed { attempt, cause: None },
        };
        self.level.handle(event, &self.marks, now)
    }

    /// Changes the configured limit of a live volume. Takes effect with the next sample.
    pub fn set_byte_limit(&mut self, byte_limit: Option<u64>) {
        self.settings.byte_limit = byte_limit;
    }

    /// The level and its figures.
    pub fn view(&self) -> LevelView {
        self.level.view(&self.marks)
    }

    /// The current marks.
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    /// The fill rates.
    pub fn trend(&self) -> &Trend {
        &self.trend
    }

    /// The last accepted sample.
    pub fn last_sample(&self) -> SpaceSample {
        self.last_sample
    }

    /// Number of samples that were dropped as impossible.
    pub fn dropped_samples(&self) -> u64 {
        self.plausibility.dropped_total()
    }

    /// Number of changes of the volume that the configured marks did not fit. The former marks stayed in
    /// effect then.
    pub fn marks_refused(&self) -> u64 {
        self.marks_refused
    }
}

fn is_short(facts: &Facts, marks: &Marks) -> bool {
    shortage(DiskLevel::Reclaim, facts, marks, false).is_some()
}

fn shape(settings: &SensorSettings, sample: &SpaceSample, own: &OwnUse) -> VolumeShape {
    VolumeShape {
        capacity_bytes: settings.byte_limit.map_or(sample.total_bytes, |limit| limit.min(sample.total_bytes)),
        total_inodes: sample.total_inodes,
        active_replicas: own.active_replicas,
        reserves: own.reserves,
        reserve_bytes: own.reserve_bytes,
    }
}

/// Computes the free bytes: the smaller of (available + own unused preallocation) and (limit - written).
fn facts(
    settings: &SensorSettings,
    sample: &SpaceSample,
    own: &OwnUse,
    trend: &mut Trend,
    now: Duration,
) -> Facts {
    let unused = own.preallocated_unused.min(own.used);
    let by_filesystem = sample.available_bytes.saturating_add(unused).min(sample.total_bytes);
    let written = own.used - unused;
    let (free_bytes, scarce) = match settings.byte_limit.map(|limit| limit.saturating_sub(written)) {
        Some(by_limit) if by_limit < by_filesystem => (by_limit, DiskCause::Limit),
        Some(_) | None => (by_filesystem, DiskCause::Bytes),
    };
    trend.observe(free_bytes, written, now);
    Facts {
        free_bytes,
        scarce,
        free_inodes: (sample.total_inodes > 0).then_some(sample.available_inodes),
        time_to_full: trend.time_to_full(free_bytes),
    }
}

#[cfg(test)]
#[path = "sensor_tests.rs"]
mod tests;
