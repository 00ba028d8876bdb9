//! The disk level of a volume: its inputs and its effects.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::{DiskLevel, WriteClass};

use super::reclaim::Wanted;
use super::sampler::{Measured, SpaceSampler};
use super::{Volume, VolumeEvent, VolumeFacts};
use crate::fs::{DiskError, SharedDisk};
use crate::log::TrimmedBy;
use crate::space::level::Command;
use crate::space::{
    Borrowed, Demand, Drill, LevelCause, LevelView, Marks, Observation, OwnUse, RunningReclaim, Verdict,
    Want, admit, canary,
};

impl Volume {
    /// Takes the result of sampling the disk's space. The owner takes samples on a lane of its own; `now` is
    /// the time of the answer. If a canary is due, it runs in this call and blocks for one small sync.
    pub fn observe(&mut self, observation: Observation, now: Duration) -> Vec<VolumeEvent> {
        self.time.now = now;
        self.observe_own(observation);
        self.take_events()
    }

    /// Like [`Volume::observe`], for a sample that another thread took while this volume went on writing. A
    /// late sample is dropped: one that was requested before the volume took a sample itself, entered or left
    /// ReadOnly, or was rebuilt.
    pub fn observe_measured(&mut self, measured: Measured, now: Duration) -> Vec<VolumeEvent> {
        let observation = match measured.result {
            Ok(_) if self.meter.is_late(&measured) => return self.take_events(),
            Ok(sample) => Observation::Sample(sample),
            Err(error) => Observation::Failed(error),
        };
        let own = self.own_use();
        // The preallocation may have changed since the sample was requested. The smaller value is safe: no
        // block then counts both as available in the sample and as unused preallocation.
        let preallocated_unused = own.preallocated_unused.min(measured.preallocated_before);
        let own = OwnUse { preallocated_unused, written_total: measured.committed_before, ..own };
        self.time.now = now;
        self.take_over(observation, own, measured.committed_before);
        self.take_events()
    }

    /// Returns a sampler for [`Volume::observe_measured`]. It may be used on any thread.
    pub fn sampler(&self) -> SpaceSampler {
        SpaceSampler::new(SharedDisk::clone(&self.disk), Arc::clone(&self.meter))
    }

    /// Samples the space now, so that freed space is seen before the next regular sample.
    pub(super) fn look_again(&mut self) {
        if let Ok(sample) = self.disk.space() {
            self.observe_own(Observation::Sample(sample));
        }
    }

    fn observe_own(&mut self, observation: Observation) {
        if matches!(observation, Observation::Sample(_)) {
            self.meter.outdate_samples();
        }
        self.take_over(observation, self.own_use(), self.ledger.committed_total());
    }

    fn take_over(&mut self, observation: Observation, own: OwnUse, committed_before: u64) {
        let sampled = matches!(observation, Observation::Sample(_));
        let commands = self.sensor.observe(observation, own, self.time.now);
        if sampled {
            self.committed_at_sample = committed_before;
            self.refresh_ledger();
        }
        self.obey(commands);
    }

    /// Time until the next sample: the worse the level, the shorter.
    pub fn next_sample_in(&self) -> Duration {
        self.sensor.next_sample_in()
    }

    /// The level and its figures.
    pub fn level(&self) -> LevelView {
        self.sensor.view()
    }

    /// Judges a batch of `bytes` that has `waited` so far: append it, hold it, or refuse it. An append asks this itself.
    pub fn admit(&self, class: WriteClass, bytes: u64, waited: Duration) -> Verdict {
        let demand = Demand { class, bytes, waited };
        admit(&self.sensor.view(), &self.ledger, self.running_reclaim, demand)
    }

    /// The current marks.
    pub fn marks(&self) -> &Marks {
        self.sensor.marks()
    }

    /// Lowers the mark of ReadOnly for a while, or ends that. Takes effect with the next sample.
    pub fn borrow(&mut self, borrowed: Option<Borrowed>) {
        self.sensor.borrow(borrowed);
    }

    /// Makes the volume behave as if less space were free, for a while, or ends that. Takes effect with the
    /// next sample.
    pub fn drill(&mut self, drill: Option<Drill>) {
        self.sensor.drill(drill);
    }

    /// True if the free space is below the mark of Reclaim. During a drill, the pretended free space counts.
    pub fn is_short(&self) -> bool {
        self.sensor.is_short()
    }

    /// Changes the configured byte limit. Takes effect with the next sample.
    pub fn set_byte_limit(&mut self, byte_limit: Option<u64>) {
        self.sensor.set_byte_limit(byte_limit);
    }

    /// Figures for heartbeats and operators.
    pub fn facts(&self) -> VolumeFacts {
        let view = self.sensor.view();
        let sample = self.sensor.last_sample();
        let counts_inodes = sample.total_inodes > 0;
        VolumeFacts {
            capacity_bytes: view.capacity_bytes,
            free_bytes: view.facts.free_bytes,
            used_bytes: self.accounts.used_bytes.saturating_sub(self.accounts.preallocated_bytes),
            total_inodes: counts_inodes.then_some(sample.total_inodes),
            free_inodes: view.facts.free_inodes,
            preallocated_bytes: self.accounts.preallocated_bytes,
            pending_bytes: self.pending_bytes(),
            reserve_bytes: self.reserve.bytes(),
            level: view.level,
            cause: match view.cause {
                None | Some(LevelCause::Failure(_)) => None,
                Some(_) => Some(view.disk_cause()),
            },
            failure: match view.cause {
                Some(LevelCause::Failure(cause)) => Some(cause),
                _ => None,
            },
            since: view.since,
            time_to_full: view.facts.time_to_full,
            fill_bytes_per_s: self
                .sensor
                .trend()
                .own_rate()
                .saturating_add(self.sensor.trend().foreign_rate()),
            hold_until: view.hold_until,
            unreserved: !self.disk.reserves(),
            stale: !view.known,
            drill: self.sensor.running(),
            borrowed: self.sensor.borrowed(),
            reclaim_missing_bytes: self.reclaim_missing_bytes,
            samples_rejected: self.sensor.dropped_samples(),
        }
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<VolumeEvent> {
        std::mem::take(&mut self.events)
    }

    pub(super) fn own_use(&self) -> OwnUse {
        OwnUse {
            used: self.accounts.used_bytes + self.reserve.bytes() + self.aside.bytes(),
            preallocated_unused: self.accounts.preallocated_bytes,
            written_total: self.accounts.written_total,
            active_replicas: u64::try_from(self.logs.len()).unwrap_or(u64::MAX),
            reserves: self.disk.reserves(),
            reserve_bytes: self.ledger.floor(WriteClass::Produce),
        }
    }

    pub(super) fn refresh_ledger(&mut self) {
        let view = self.sensor.view();
        let committed = self.committed_at_sample;
        self.ledger.observe(view.facts.free_bytes, view.facts.scarce, committed);
    }

    /// Carries out the commands of the level machine. The result of a canary may add further commands.
    pub(super) fn obey(&mut self, commands: Vec<Command>) {
        let mut queue = VecDeque::from(commands);
        while let Some(command) = queue.pop_front() {
            match command {
                Command::Changed(change) => {
                    if [change.from, change.to].contains(&DiskLevel::ReadOnly) {
                        self.meter.outdate_samples();
                    }
                    if let Some(LevelCause::Failure(cause)) = change.cause {
                        self.events.push(VolumeEvent::Failed { cause });
                        self.run_noted = false;
                        self.note_device_failed();
                    }
                    if (change.from, change.to) == (DiskLevel::Throttle, DiskLevel::ReadOnly) {
                        self.begin_to_give_back();
                    }
                }
                Command::Reclaim { bytes, inodes } => {
                    let (want, by) = (Want { bytes, inodes }, TrimmedBy::Pressure);
                    self.reclaim_wanted = Some(Wanted { want, by });
                    self.expect_reclaim();
                }
                Command::StopReclaim => {
                    self.reclaim_wanted = None;
                    self.reclaim_missing_bytes = 0;
                    self.running_reclaim = RunningReclaim::default();
                }
                Command::GiveBackPreallocation => self.begin_to_give_back(),
                Command::RunCanary(trial) => {
                    let outcome = canary::run(self.disk.as_ref(), trial);
                    let replies = self.sensor.canary_done(trial.attempt, &outcome, self.time.now);
                    match outcome {
                        Ok(()) => self.refresh_ledger(),
                        Err(error) => self.tell_canary_failure(error),
                    }
                    queue.extend(replies);
                }
            }
        }
    }

    /// Reports only one event for several equal failures in a row.
    fn tell_canary_failure(&mut self, error: DiskError) {
        let event = VolumeEvent::CanaryFailed { error };
        if self.events.last() != Some(&event) {
            self.events.push(event);
        }
    }
}
