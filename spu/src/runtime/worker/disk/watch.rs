//! The upkeep of a volume, and the reports about its level.

use std::time::Duration;

use plimsoll_host::memory::MemoryLevel;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_storage::space::Observation;
use plimsoll_storage::space::sensor::ANSWER_DEADLINE;
use plimsoll_storage::volume::VolumeEvent;
use tokio::sync::watch;

use super::levels::LevelLog;
use super::rebuild::Rebuilding;
use super::samples::SampleSeen;
use super::shortage;
use super::trim_delay::TrimDelay;
use super::volume_state::VolumeStateRequests;
use crate::runtime::shared::cluster_time::ClusterTime;
use crate::runtime::worker::repair::Repairs;
use crate::runtime::worker::replication::trims::{ask_for_trim, review_trim_requests};
use crate::runtime::worker::state::State;
use crate::runtime::worker::state::guards::guards_of_tick;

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
    pub(crate) fn new(state: &State, sample_pause: watch::Sender<Duration>, now: Duration) -> Self {
        Self {
            levels: LevelLog::new(state.volume.facts().level, now),
            requests: VolumeStateRequests::default(),
            trim_delay: TrimDelay::default(),
            sampled_at: now,
            answered_at: now,
            sample_pause,
            cluster_time: state.context.shared.time.subscribe(),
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

    pub(crate) fn on_sample(&mut self, state: &mut State, repairs: &mut Repairs, seen: SampleSeen) {
        let now = state.now();
        (self.sampled_at, self.answered_at) = (now, now);
        state.volume.set_byte_limit(seen.byte_limit);
        let events = state.volume.observe_measured(seen.measured, now);
        self.observed(state, repairs, events);
    }

    /// Does the upkeep of the volume: retention, reclaim, checkpoints, trial writes.
    pub(crate) fn tick(&mut self, state: &mut State, repairs: &mut Repairs, now: Duration) {
        if self.misses_sample(now) {
            self.sampled_at = now;
            let events = state.volume.observe(Observation::NoAnswer, now);
            self.observed(state, repairs, events);
        }
        review_trim_requests(state, now);
        self.trim_delay.review(state, now);
        let guards = guards_of_tick(state, now);
        self.synchronise(state, now);
        let events = state.volume.tick(now, state.context.cluster_ms(), &guards);
        self.on_events(state, repairs, events);
        self.save_memory(state, now);
    }

    /// Logs changes of the level, and asks the controllers for the matching state of the volume.
    pub(crate) fn report_level(&mut self, state: &State, rebuilding: &Rebuilding, now: Duration) {
        let facts = state.volume.facts();
        let refused = state.context.activity.refused();
        if let Some(line) = self.levels.observe(facts.level, refused, now) {
            let (from, to) = (line.from, line.to);
            let what = if from == to { "disk still refuses writes" } else { "disk level changed" };
            // Only the first line of an episode has the advice.
            let advice = shortage::describe(&facts).filter(|_| from == DiskLevel::Normal);
            let advice = advice.map(|advice| format!(": {advice};")).unwrap_or_default();
            let cause = facts.cause.map(|cause| cause.to_string()).unwrap_or_default();
            let failure = facts.failure.map(|failure| failure.to_string()).unwrap_or_default();
            tracing::warn!(
                volume = %state.context.place.path, %from, %to, cause, failure,
                free_bytes = facts.free_bytes, capacity_bytes = facts.capacity_bytes,
                reclaimed_bytes = line.reclaimed_bytes, refused = line.refused, changes = line.changes,
                "{what}{advice}"
            );
        }
        if !rebuilding.awaits_registration(state.context.incarnation()) {
            self.requests.ask(state, facts.level, facts.cause, now);
        }
    }

    fn observed(&mut self, state: &mut State, repairs: &mut Repairs, events: Vec<VolumeEvent>) {
        self.on_events(state, repairs, events);
        self.sample_pause.send_if_modified(|pause| {
            let next = state.volume.next_sample_in();
            let changed = *pause != next;
            *pause = next;
            changed
        });
    }

    fn on_events(&mut self, state: &mut State, repairs: &mut Repairs, events: Vec<VolumeEvent>) {
        for event in events {
            match event {
                VolumeEvent::Reclaimed { partition, from, to, bytes, reason } => {
                    self.levels.reclaimed(bytes);
                    state.context.meter().reclaimed(reason, bytes);
                    if let Some(replica) = state.replicas.get_mut(&partition) {
                        replica.tracked.expired_to = to;
                    }
                    tracing::debug!(%partition, %from, %to, bytes, ?reason, "the node deleted records");
                }
                VolumeEvent::TrimWanted { partition, to } => ask_for_trim(state, &partition, to),
                VolumeEvent::CanaryFailed { error } => tracing::debug!(%error, "the volume stays read-only"),
                VolumeEvent::Failed { .. } => state.check_failed(),
                VolumeEvent::Damaged(range) => {
                    let text = format!("offsets {} to {} are damaged", range.from, range.to);
                    state.context.report(range.partition.to_string(), "damaged records", &text);
                    repairs.add(state, range.partition, true);
                }
            }
        }
    }

    /// Tells the volume the cluster time when it becomes known or is set again. Also tells it the error of
    /// the wall clock.
    fn synchronise(&mut self, state: &mut State, now: Duration) {
        let changed = self.cluster_time.has_changed().unwrap_or(false);
        let Some(ms) = self.cluster_time.borrow_and_update().ms_at(now) else { return };
        if changed {
            state.volume.synchronise(now, ms);
        }
        let ahead_ms = i128::from(state.context.clock.wall_ms()) - i128::from(ms);
        state.volume.note_clock(now, i64::try_from(ahead_ms).unwrap_or(0));
    }

    /// Lets the page cache forget old records while memory is short.
    fn save_memory(&mut self, state: &mut State, now: Duration) {
        let is_due = self.forgot_at.is_none_or(|at| now.saturating_sub(at) >= FORGET);
        if is_due && state.context.shared.memory.borrow().level > MemoryLevel::Ok {
            self.forgot_at = Some(now);
            state.volume.forget_cold();
        }
    }
}
