//! The state that all parts of a volume share, and the one place that decides what an error of the disk means.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_proto::disk::{DiskLevel, WriteClass};

use super::accounts::SpaceAccounts;
use super::identity::RunRecord;
use super::jobs::JobQueue;
use super::kept::KeptFiles;
use super::sampler::Measured;
use super::time::Time;
use super::{VolumeEvent, VolumeSettings};
use crate::fs::{DiskError, FailureCause, SharedDisk, unless_full};
use crate::log::AppendError;
use crate::space::level::Command;
use crate::space::{LevelCause, Observation, Refusal, Repeat, Shortage, Verdict, Want, canary};

pub(crate) struct Context {
    pub(crate) disk: SharedDisk,
    pub(crate) settings: VolumeSettings,
    pub(crate) time: Time,
    pub(crate) space: SpaceAccounts,
    pub(crate) run: RunRecord,
    pub(crate) kept: KeptFiles,
    pub(crate) jobs: JobQueue,
    pub(crate) events: Vec<VolumeEvent>,
    /// The volume passes these on before its call returns.
    pub(crate) requests: VecDeque<LevelRequest>,
}

/// Work on logs that the disk level asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LevelRequest {
    Reclaim(Want),
    StopReclaim,
    GiveBackPreallocation,
}

impl Context {
    pub(crate) fn observe(&mut self, observation: Observation) {
        let commands = self.space.observe(observation, self.kept.damaged_bytes(), self.time.now());
        self.obey(commands);
    }

    pub(crate) fn observe_measured(&mut self, measured: Measured, now: Duration) {
        if !self.space.is_late(&measured) {
            self.time.set_now(now);
            let commands = self.space.observe_measured(measured, self.kept.damaged_bytes(), now);
            self.obey(commands);
        }
    }

    /// Samples the space now, so that a change is seen before the next regular sample.
    pub(crate) fn sample_now(&mut self) {
        if let Ok(sample) = self.disk.space() {
            self.observe(Observation::Sample(sample));
        }
    }

    /// Must be called when a deletion has freed space.
    pub(crate) fn has_freed(&mut self) {
        self.space.count_deletion();
        self.sample_now();
    }

    /// Reports a failed operation to the level machine.
    pub(crate) fn failed(&mut self, error: &DiskError) {
        self.failed_to(error, Repeat::Allocate { bytes: 0 });
    }

    fn failed_to(&mut self, error: &DiskError, repeat: Repeat) {
        let commands = self.space.operation_failed(error, repeat, self.time.now());
        self.obey(commands);
    }

    /// Reports the error, if there is one.
    pub(crate) fn reported<T>(&mut self, result: Result<T, DiskError>) -> Result<T, DiskError> {
        result.inspect_err(|error| self.failed(error))
    }

    /// Takes the result of upkeep, which just waits if there is no space. Returns true if upkeep may continue.
    pub(crate) fn upkeep_done(&mut self, result: Result<(), DiskError>) -> bool {
        self.reported(unless_full(result)).is_ok()
    }

    /// Adds an event, unless it is waiting already.
    pub(crate) fn report_once(&mut self, event: VolumeEvent) {
        if !self.events.contains(&event) {
            self.events.push(event);
        }
    }

    /// Carries out the commands of the level machine. The result of a canary may add further commands.
    fn obey(&mut self, commands: Vec<Command>) {
        let mut queue = VecDeque::from(commands);
        while let Some(command) = queue.pop_front() {
            match command {
                Command::Changed(change) => {
                    if [change.from, change.to].contains(&DiskLevel::ReadOnly) {
                        self.space.outdate_samples();
                    }
                    if let Some(LevelCause::Failure(cause)) = change.cause {
                        self.events.push(VolumeEvent::Failed { cause });
                        self.run.outdate();
                        self.record_failure();
                    }
                    if (change.from, change.to) == (DiskLevel::Throttle, DiskLevel::ReadOnly) {
                        self.requests.push_back(LevelRequest::GiveBackPreallocation);
                    }
                }
                Command::Reclaim { bytes, inodes } => {
                    self.requests.push_back(LevelRequest::Reclaim(Want { bytes, inodes }));
                }
                Command::StopReclaim => self.requests.push_back(LevelRequest::StopReclaim),
                Command::GiveBackPreallocation => {
                    self.requests.push_back(LevelRequest::GiveBackPreallocation)
                }
                Command::RunCanary(trial) => {
                    let outcome = canary::run(self.disk.as_ref(), trial);
                    queue.extend(self.space.canary_done(trial, &outcome, self.time.now()));
                    // Several equal failures in a row make one event.
                    let event = outcome.err().map(|error| VolumeEvent::CanaryFailed { error });
                    let event = event.filter(|event| self.events.last() != Some(event));
                    self.events.extend(event);
                }
            }
        }
    }

    /// Writes the identity file if it is behind. Nothing is appended until that has succeeded.
    pub(crate) fn record_run(&mut self) {
        if let Err(error) = self.run.write(self.disk.as_ref()) {
            self.failed(&error);
        }
    }

    /// Writes into the identity file that the device has failed.
    pub(crate) fn record_failure(&mut self) {
        self.run.write_failure(self.disk.as_ref(), self.time.now(), self.settings.checkpoint_interval);
    }

    /// Checks if the volume may do this write now. Every append goes through this check.
    pub(crate) fn check_room(
        &mut self,
        class: WriteClass,
        bytes: u64,
        waited: Duration,
    ) -> Result<(), AppendError> {
        self.check_open(bytes)?;
        match self.space.admit(class, bytes, waited) {
            Verdict::Accept => Ok(()),
            Verdict::Delay { retry_after } => Err(AppendError::Later { retry_after }),
            Verdict::Refuse(Refusal::Full(shortage)) => Err(AppendError::OutOfSpace(shortage)),
            Verdict::Refuse(Refusal::Failed(cause)) => {
                Err(AppendError::VolumeFailed { cause, written: false })
            }
        }
    }

    /// Refuses writes to a failed volume. Also refuses them while the identity file does not say that this run writes.
    pub(crate) fn check_open(&mut self, needed_bytes: u64) -> Result<(), AppendError> {
        let view = self.space.view();
        if let Some(LevelCause::Failure(cause)) = view.cause {
            return Err(AppendError::VolumeFailed { cause, written: false });
        }
        self.record_run();
        if self.run.is_written() {
            return Ok(());
        }
        Err(AppendError::OutOfSpace(Shortage {
            cause: view.disk_cause(),
            level: view.level,
            free_bytes: view.facts.free_bytes,
            needed_bytes,
            capacity_bytes: view.capacity_bytes,
        }))
    }

    /// Turns the error of a write into an error for the caller, and reports it to the level machine. `uncut` is true if the
    /// file still has bytes of the write.
    pub(crate) fn refusal(
        &mut self,
        error: &DiskError,
        needed_bytes: u64,
        repeat: Repeat,
        uncut: bool,
    ) -> AppendError {
        let before = self.space.view();
        self.failed_to(error, repeat);
        match error {
            DiskError::OutOfSpace { cause, .. } => AppendError::OutOfSpace(Shortage {
                cause: *cause,
                level: self.space.level(),
                free_bytes: before.facts.free_bytes,
                needed_bytes,
                capacity_bytes: before.capacity_bytes,
            }),
            DiskError::VolumeFailed { cause, .. } => {
                AppendError::VolumeFailed { cause: *cause, written: uncut }
            }
            other if uncut => {
                // A plain refusal would be wrong. The volume accepts no more appends.
                let cause = FailureCause::AppendErrors;
                self.failed(&DiskError::VolumeFailed { cause, operation: "cut" });
                tracing::debug!(error = %other, "the node can't remove the bytes of a failed append");
                AppendError::VolumeFailed { cause, written: true }
            }
            other => AppendError::Temporary(other.clone()),
        }
    }
}
