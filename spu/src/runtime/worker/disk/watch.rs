//! The upkeep of a volume, and the reports about its level.

use std::time::Duration;

use plimsoll_host::memory::MemoryLevel;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_storage::space::Observation;
use plimsoll_storage::space::sensor::ANSWER_DEADLINE;
use plimsoll_storage::volume::{Volume, VolumeEvent};
use tokio::sync::watch;

use super::levels::LevelLog;
use super::rebuild::Rebuilding;
use super::samples::SampleSeen;
use super::shortage;
use super::trim_delay::TrimDelay;
use super::volume_state::VolumeStateRequests;
use crate::runtime::shared::cluster_time::ClusterTime;
use crate::runtime::worker::accounts::guards::guards_of_tick;
use crate::runtime::worker::accounts::spill::Spill;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::context::Context;
use crate::runtime::worker::repair::Repairs;
use crate::runtime::worker::replication::trims::{ask_for_trim, review_trim_requests};

/// Pause between two times that the page cache is told to forget old records.
const FORGET: Duration = Duration::from_secs(10);

/// The worker's knowledge of its disk, and the reports that it has sent about it.
pub(crate) struct DiskWatch {
    levels: LevelLog,
    requests: VolumeStateRequests,
    trim_delay: TrimDelay,
    /// Time of the last sample, or at which the volume was told that none came.
    sampled_at: Duration,
    /// Time of the last sample.
    answered_at: Duration,
    sample_pause: watch::Sender<Duration>,
    /// Changes when the cluster time becomes known or is set again.
    cluster_time: watch::Receiver<ClusterTime>,
    /// Time at which the page cache was last told to forget old records.
    forgot_at: Option<Duration>,
}

impl DiskWatch {
    /// `sample_pause` sets the interval of the samples.
    pub(crate) fn new(logs: &LocalLogs, sample_pause: watch::Sender<Duration>, now: Duration) -> Self {
        Self {
            levels: LevelLog::new(logs.volume().facts().level, now),
            requests: VolumeStateRequests::default(),
            trim_delay: TrimDelay::default(),
            sampled_at: now,
            answered_at: now,
            sample_pause,
            cluster_time: logs.context().shared.time.subscribe(),
            forgot_at: None,
        }
    }

    /// Time of the last answer to the question for the free space.
    pub(crate) fn answered_at(&self) -> Duration {
        self.answered_at
    }

    /// True if the next sample is overdue.
    pub(crate) fn misses_sample(&self, now: Duration) -> bool {
        now.saturating_sub(self.sampled_at) > ANSWER_DEADLINE
    }

    pub(crate) fn on_sample(&mut self, logs: &mut LocalLogs, repairs: &mut Repairs, seen: SampleSeen) {
        let now = logs.now();
        (self.sampled_at, self.answered_at) = (now, now);
        logs.volume_mut().space_mut().set_byte_limit(seen.byte_limit);
        let events = logs.volume_mut().observe_measured(seen.measured, now);
        self.observed(logs, repairs, events);
    }

    /// Does the upkeep of the volume: retention, reclaim, checkpoints, trial writes.
    pub(crate) fn tick(&mut self, logs: &mut LocalLogs, spill: &Spill, repairs: &mut Repairs, now: Duration) {
        if self.misses_sample(now) {
            self.sampled_at = now;
            let events = logs.volume_mut().observe(Observation::NoAnswer, now);
            self.observed(logs, repairs, events);
        }
        let (_, volume, replicas) = logs.split();
        review_trim_requests(volume, replicas, now);
        let delays_trims = self.trim_delay.review(logs, now);
        logs.volume_mut().delay_trims(delays_trims);
        let guards = guards_of_tick(logs, spill, now);
        let (context, volume, _) = logs.split();
        self.synchronise(context, volume, now);
        let events = volume.tick(now, context.cluster_ms(), &guards);
        self.on_events(logs, repairs, events);
        let (context, volume, _) = logs.split();
        self.save_memory(context, volume, now);
    }

    /// Logs changes of the level, and asks the controllers for the matching state of the volume.
    pub(crate) fn report_level(&mut self, logs: &LocalLogs, rebuilding: &Rebuilding, now: Duration) {
        let facts = logs.volume().facts();
        let refused = logs.context().activity.refused();
        if let Some(line) = self.levels.observe(facts.level, refused, now) {
            let (from, to) = (line.from, line.to);
            let what = if from == to { "disk still refuses writes" } else { "disk level changed" };
            // Only the first line of an episode has the advice.
            let advice = shortage::describe(&facts).filter(|_| from == DiskLevel::Normal);
            let advice = advice.map(|advice| format!(": {advice};")).unwrap_or_default();
            let cause = facts.cause.map(|cause| cause.to_string()).unwrap_or_default();
            let failure = facts.failure.map(|failure| failure.to_string()).unwrap_or_default();
            tracing::warn!(
                volume = %logs.context().place.path, %from, %to, cause, failure,
                free_bytes = facts.free_bytes, capacity_bytes = facts.capacity_bytes,
                reclaimed_bytes = line.reclaimed_bytes, refused = line.refused, changes = line.changes,
                "{what}{advice}"
            );
        }
        if !rebuilding.awaits_registration(logs.context().incarnation()) {
            self.requests.ask(logs, facts.level, facts.cause, now);
        }
    }

    fn observed(&mut self, logs: &mut LocalLogs, repairs: &mut Repairs, events: Vec<VolumeEvent>) {
        self.on_events(logs, repairs, events);
        self.sample_pause.send_if_modified(|pause| {
            let next = logs.volume().space().next_sample_in();
            let changed = *pause != next;
            *pause = next;
            changed
        });
    }

    fn on_events(&mut self, logs: &mut LocalLogs, repairs: &mut Repairs, events: Vec<VolumeEvent>) {
        for event in events {
            match event {
                VolumeEvent::Reclaimed { partition, from, to, bytes, reason } => {
                    self.levels.reclaimed(bytes);
                    logs.context().meter().reclaimed(reason, bytes);
                    if let Some(mut local) = logs.local(&partition) {
                        local.replica_mut().tracked.expired_to = to;
                    }
                    tracing::debug!(%partition, %from, %to, bytes, ?reason, "the node deleted records");
                }
                VolumeEvent::TrimWanted { partition, to } => {
                    logs.local(&partition).iter_mut().for_each(|local| ask_for_trim(local, to));
                }
                VolumeEvent::CanaryFailed { error } => tracing::debug!(%error, "the volume stays read-only"),
                VolumeEvent::Failed { .. } => logs.check_failed(),
                VolumeEvent::Damaged(range) => {
                    let text = format!("offsets {} to {} are damaged", range.from, range.to);
                    logs.context().report(range.partition.to_string(), "damaged records", &text);
                    repairs.add(logs, range.partition, true);
                }
            }
        }
    }

    /// Tells the volume the cluster time when it becomes known or is set again. Also lets it save that
    /// time and the error of the wall clock.
    fn synchronise(&mut self, context: &Context, volume: &mut Volume, now: Duration) {
        let changed = self.cluster_time.has_changed().unwrap_or(false);
        let Some(ms) = self.cluster_time.borrow_and_update().ms_at(now) else { return };
        if changed {
            volume.synchronise(now, ms);
        }
        volume.note_time(ms);
        let ahead_ms = i128::from(context.clock.wall_ms()) - i128::from(ms);
        volume.note_clock(now, i64::try_from(ahead_ms).unwrap_or(0));
    }

    /// Lets the page cache forget old records while memory is short.
    fn save_memory(&mut self, context: &Context, volume: &mut Volume, now: Duration) {
        let is_due = self.forgot_at.is_none_or(|at| now.saturating_sub(at) >= FORGET);
        if is_due && context.shared.memory.borrow().level > MemoryLevel::Ok {
            self.forgot_at = Some(now);
            volume.forget_cold();
        }
    }
}
