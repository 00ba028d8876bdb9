//! Samples of the free space, and the upkeep of the volume that depends on them.

use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_proto::v1;
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::space::Observation;
use plimsoll_storage::space::sensor::ANSWER_DEADLINE;
use plimsoll_storage::volume::{Measured, ReplicaGuards, SpaceSampler, VolumeEvent};
use tokio::sync::watch;

use crate::runtime::disk::byte_limit::ByteLimit;
use crate::runtime::worker::Worker;

/// Pause before the worker tries again to create or delete replicas.
const RETRY: Duration = Duration::from_millis(500);

/// One sample of the free space, with the byte limit.
#[derive(Clone, Debug)]
pub(in crate::runtime) struct SampleSeen {
    pub(in crate::runtime) measured: Measured,
    /// The current byte limit. It may have changed since the last sample.
    pub(in crate::runtime) byte_limit: Option<u64>,
}

/// Asks the disk for its free space at the interval `pause`, until the worker ends. Runs on a thread of its
/// own, because a hung mount never answers.
pub(in crate::runtime) async fn sample_space(
    host: Host,
    sampler: SpaceSampler,
    disk: SharedDisk,
    mut limit: ByteLimit,
    samples: watch::Sender<Option<SampleSeen>>,
    pause: watch::Receiver<Duration>,
) {
    while !samples.is_closed() {
        let measured = sampler.sample();
        let byte_limit = limit.read(disk.as_ref());
        samples.send_replace(Some(SampleSeen { measured, byte_limit }));
        let wait = *pause.borrow();
        let mut changed = pause.clone();
        tokio::select! {
            () = host.clock.sleep(wait) => {}
            () = sooner(&mut changed, wait) => {}
            () = samples.closed() => {}
        }
    }
}

/// Waits until the interval of the samples is shorter than `wait`.
async fn sooner(pause: &mut watch::Receiver<Duration>, wait: Duration) {
    if pause.wait_for(|pause| *pause < wait).await.is_err() {
        std::future::pending::<()>().await;
    }
}

impl Worker {
    pub(in crate::runtime) fn on_sample(&mut self) {
        let Some(seen) = self.inbox.samples.borrow_and_update().clone() else { return };
        let now = self.now();
        (self.disk.sampled_at, self.disk.answered_at) = (now, now);
        self.volume.set_byte_limit(seen.byte_limit);
        let events = self.volume.observe_measured(seen.measured, now);
        self.observed(events);
    }

    fn observed(&mut self, events: Vec<VolumeEvent>) {
        self.on_events(events);
        self.disk.sample_pause.send_if_modified(|pause| {
            let next = self.volume.next_sample_in();
            let changed = *pause != next;
            *pause = next;
            changed
        });
    }

    /// Does the upkeep of the volume: retention, reclaim, checkpoints, trial writes. Retries failed work.
    pub(in crate::runtime) fn tick_volume(&mut self, now: Duration) {
        if now.saturating_sub(self.disk.sampled_at) > ANSWER_DEADLINE {
            self.disk.sampled_at = now;
            let events = self.volume.observe(Observation::NoAnswer, now);
            self.observed(events);
        }
        self.review_trim_requests(now);
        let guards = if self.volume.reclaims_at(now) { self.guards() } else { ReplicaGuards::default() };
        self.synchronise(now);
        let events = self.volume.tick(now, self.cluster_ms(), &guards);
        self.on_events(events);
        self.save_memory(now);
        self.rebuild_failed(now);
        if self.unfinished && now.saturating_sub(self.retried_at) >= RETRY {
            self.retried_at = now;
            self.reconcile();
        }
    }

    fn on_events(&mut self, events: Vec<VolumeEvent>) {
        for event in events {
            match event {
                VolumeEvent::Reclaimed { partition, from, to, bytes, reason } => {
                    self.disk.levels.reclaimed(bytes);
                    self.pulse.meter().reclaimed(reason, bytes);
                    let (image, me) = (self.shared.image(), self.shared.spu);
                    self.shared.meter.commits.deleted(&image, me, &partition, (from, to));
                    tracing::debug!(%partition, %from, %to, bytes, ?reason, "the node deleted records");
                }
                VolumeEvent::TrimWanted { partition, to } => self.ask_for_trim(&partition, to),
                VolumeEvent::CanaryFailed { error } => tracing::debug!(%error, "the volume stays read-only"),
                VolumeEvent::Failed { .. } => self.check_failed(),
                VolumeEvent::Damaged(range) => {
                    let text = format!("offsets {} to {} are damaged", range.from, range.to);
                    self.report(range.partition.to_string(), "damaged records", &text);
                    self.note_damage(range.partition, true);
                }
            }
        }
    }

    /// Checks after a disk error whether the volume has failed. If so, answers all appends that wait. Their
    /// records are in the log, so their outcome is unknown.
    pub(in crate::runtime) fn check_failed(&mut self) {
        let facts = self.volume.facts();
        if facts.failure.is_none() || self.disk.failed {
            return;
        }
        self.disk.failed = true;
        let detail = self.place.failed(&facts);
        for replica in self.replicas.values_mut() {
            replica.wake_followers();
            let waiting = replica.waiting_acks.take_all().into_iter();
            for token in waiting.chain(std::mem::take(&mut replica.waiting_syncs)) {
                let mut detail = detail.clone();
                detail.outcome = v1::Outcome::Unknown.into();
                drop(token.reply.send(v1::produce_response::Result::Error(detail)));
            }
        }
    }
}
