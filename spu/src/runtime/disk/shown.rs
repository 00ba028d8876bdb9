//! The published state of a volume: the gate for producers, figures for heartbeats, and log lines.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::{DiskLevel, WriteClass};
use plimsoll_proto::v1::{self, ErrorDetail};
use plimsoll_storage::space::{Refusal, Verdict};
use plimsoll_storage::volume::Backlog;

use crate::replica::StopReason;
use crate::runtime::refusal;
use crate::runtime::replica::Role;
use crate::runtime::work::{Gate, VolumeView, millis};
use crate::runtime::worker::Worker;

/// Pause between two updates of the figures, if nothing changes for producers.
const FIGURES: Duration = Duration::from_millis(50);
/// Pause between two updates of the replicas' reports. They look at every log, so with 10,000 replicas they are dear.
const REPORTS: Duration = Duration::from_millis(500);

impl Worker {
    /// Publishes the level and the figures, logs changes of the level, and asks the controllers for the
    /// matching state of the volume.
    pub(in crate::runtime) fn publish(&mut self, now: Duration) {
        let facts = self.volume.facts();
        let refused = self.pulse.refused();
        if let Some(line) = self.disk.levels.observe(facts.level, refused, now) {
            let (from, to) = (line.from, line.to);
            let what = if from == to { "disk still refuses writes" } else { "disk level changed" };
            let cause = facts.cause.map(|cause| cause.to_string()).unwrap_or_default();
            let failure = facts.failure.map(|failure| failure.to_string()).unwrap_or_default();
            tracing::warn!(
                volume = %self.place.path, %from, %to, cause, failure,
                free_bytes = facts.free_bytes, capacity_bytes = facts.capacity_bytes,
                reclaimed_bytes = line.reclaimed_bytes, refused = line.refused, changes = line.changes,
                "{what}"
            );
        }
        self.ask_controller(facts.level, facts.cause, now);
        let verdict = self.volume.admit(WriteClass::Produce, 1, Duration::ZERO);
        let fresh = self.disk.shown_at.is_some_and(|at| now.saturating_sub(at) < FIGURES);
        if fresh && self.view.borrow().shows(facts.level, &verdict) {
            return;
        }
        self.disk.shown_at = Some(now);
        if facts.level < DiskLevel::ReadOnly && self.view.borrow().level >= DiskLevel::ReadOnly {
            for replica in self.replicas.values_mut() {
                replica.paused_until = Duration::ZERO;
            }
        }
        let gate = self.gate(verdict);
        let level = facts.level;
        let mut shown = refusal::wire_facts(&self.place, &facts, now);
        let leads = self.replicas.values().filter(|replica| matches!(replica.role, Role::Leads(_))).count();
        shown.leaders = u32::try_from(leads).unwrap_or(u32::MAX);
        shown.replicas = u32::try_from(self.replicas.len()).unwrap_or(u32::MAX);
        shown.replica_stops_total = self.copies.replica_stops;
        shown.filesystem = self.volume.filesystem();
        (shown.stopped_replicas, shown.replicas_stopped) = self.stopped_replicas(now);
        (shown.set_aside, shown.records_set_aside) = self.records_set_aside();
        (shown.offsets_bytes, shown.offsets_limit_bytes) = self.fullest_offsets();
        self.note_damage_on_the_way();
        (shown.damaged_replicas, shown.replicas_damaged) = self.damaged_replicas(now);
        (shown.mended_bytes_total, shown.lost_records_total) =
            (self.copies.repairs.mended_bytes, self.copies.repairs.lost_records);
        let scrub = *self.copies.repairs.scrubbing.progress.borrow();
        (shown.scrubbed_bytes, shown.scrub_total_bytes) = (scrub.read_bytes, scrub.total_bytes);
        let scrubbed_ms = self.volume.scrubbed_ms();
        shown.scrub_ended_ms = scrubbed_ms.map_or(0, |at| self.cluster_ms().saturating_sub(at).max(1));
        shown.scrub_ended_at_ms = scrubbed_ms.unwrap_or(0);
        shown.known_nonces = self.volume.known_runs().iter().map(|nonce| nonce.to_vec().into()).collect();
        let marks = self.volume.marks();
        shown.reclaim_enter_bytes = marks.bytes(DiskLevel::Reclaim).enter;
        shown.throttle_enter_bytes = marks.bytes(DiskLevel::Throttle).enter;
        shown.read_only_enter_bytes = marks.bytes(DiskLevel::ReadOnly).enter;
        shown.read_only_exit_bytes = marks.bytes(DiskLevel::ReadOnly).exit;
        let reports_due = self.disk.reported_at.is_none_or(|at| now.saturating_sub(at) >= REPORTS);
        let replicas;
        (replicas, shown.log_ends_total) = if reports_due {
            self.disk.reported_at = Some(now);
            (Arc::new(self.reports()), self.log_ends_total())
        } else {
            let view = self.view.borrow();
            (view.replicas.clone(), view.facts.log_ends_total)
        };
        let (survey, reserve_bytes, sampled_at) =
            (self.survey(now), facts.reserve_bytes, self.disk.answered_at);
        let samples_rejected = facts.samples_rejected;
        let view = VolumeView {
            facts: shown,
            level,
            gate,
            replicas,
            survey,
            reserve_bytes,
            unwritten_bytes: self.volume.unwritten_bytes(),
            is_behind: self.volume.backlog() != Backlog::Small,
            samples_rejected,
            sampled_at,
        };
        self.view.send_replace(Arc::new(view));
    }

    fn gate(&self, verdict: Verdict) -> Gate {
        match verdict {
            Verdict::Accept => Gate::Open,
            Verdict::Delay { .. } => Gate::Slow,
            Verdict::Refuse(refusal) => Gate::Shut {
                detail: Box::new(self.refused(refusal)),
                hold_until: self.volume.facts().hold_until,
            },
        }
    }

    /// Converts a refusal into the error that producers get: DISK_FULL or VOLUME_FAILED.
    pub(in crate::runtime) fn refused(&self, refusal: Refusal) -> ErrorDetail {
        let facts = self.volume.facts();
        match refusal {
            Refusal::Failed(_) => self.place.failed(&facts),
            Refusal::Full(shortage) => {
                let retry_after = self.volume.level().retry_after(self.now());
                self.place.disk_full(&facts, shortage.cause, shortage.needed_bytes).retry_after(retry_after)
            }
        }
    }

    /// The replicas that have been stopped for longest, and the number of all stopped replicas.
    fn stopped_replicas(&self, now: Duration) -> (Vec<v1::StoppedReplica>, u32) {
        let mut stopped: Vec<_> = self
            .replicas
            .iter()
            .filter_map(|(partition, replica)| Some((replica.stopped_at, partition, replica.stopped()?)))
            .collect();
        let count = u32::try_from(stopped.len()).unwrap_or(u32::MAX);
        stopped.sort_by_key(|(at, partition, _)| (*at, **partition));
        stopped.truncate(v1::VolumeFacts::STOPPED_REPLICAS_MAX);
        let named = stopped.into_iter().map(|(at, partition, (follower, why))| {
            let (StopReason::CutBelowHighWatermark { to, high_watermark }
            | StopReason::LeaderMayBeOld { to, high_watermark }) = why;
            v1::StoppedReplica {
                topic_id: partition.topic_id.to_bytes(),
                partition: partition.index,
                stopped_ms: millis(now.saturating_sub(at)),
                leader: follower.leader.0,
                leader_epoch: follower.epoch.0,
                cut_to: to.get(),
                high_watermark: high_watermark.get(),
            }
        });
        (named.collect(), count)
    }

    /// The controllers take a directory for an older copy of itself if this total is lower after a restart. So
    /// [`DiskWatch::reported_at`](super::DiskWatch) is cleared whenever a log becomes shorter or is deleted.
    fn log_ends_total(&self) -> u64 {
        let ends = self.replicas.keys().filter_map(|partition| self.volume.log(partition));
        ends.fold(0, |total, log| total.wrapping_add(log.log_end.get()))
    }

    fn reports(&self) -> Vec<v1::ReplicaReport> {
        let report = |partition: &plimsoll_proto::ids::PartitionId| {
            let log = self.volume.log(partition)?;
            // Records beyond the durable end do not count after a failed sync.
            let log_end = if log.sync_failed { log.durable_end } else { log.log_end };
            Some(v1::ReplicaReport {
                topic_id: partition.topic_id.to_bytes(),
                partition: partition.index,
                last_epoch: self.last_record_epoch(partition, &log).map_or(0, |epoch| epoch.0),
                log_end: log_end.get(),
                high_watermark: log.high_watermark.min(log_end).get(),
                cache_lost: self.is_uncertain(partition),
                is_damaged: false,
                lost_end: self.copies.doubts.lost_ends.contains(partition),
            })
        };
        let opened = self.volume.partitions();
        let unopened = self.volume.unread_partitions();
        opened.iter().filter_map(report).chain(unopened.iter().map(v1::ReplicaReport::unopened)).collect()
    }
}
