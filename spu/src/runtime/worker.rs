//! The worker of one volume. It alone owns the volume and its replicas, and it works in turns.
//!
//! In each turn the worker takes queued requests, up to a limit. Then it syncs once for all appends that need
//! it, moves high watermarks, answers, and publishes its state. Within a turn, it waits only for the disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::StreamExt as _;
use plimsoll_host::log_budget::LogBudget;
use plimsoll_host::{Host, Seats};
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{LeaderEpoch, PartitionEpoch, PartitionId};
use plimsoll_proto::v1;
use plimsoll_storage::volume::{JobKind, Volume};
use tokio::sync::{mpsc, oneshot, watch};

use super::busy_poll::BusyPoll;
use super::cluster_time::ClusterTime;
use super::copies::Copies;
use super::disk::DiskWatch;
use super::disk::samples::SampleSeen;
use super::job::ControlRequest;
use super::metrics::Surveyor;
use super::records::Pending;
use super::refusal::{self, Place};
use super::replica::{Replica, Role};
use super::topic_limit::Shares;
use super::work::{Pulse, QueuedProduce, Routes, Shared, VolumeView, Work};
use crate::replica::ProposalOutcome;

/// Largest number of batches taken in one turn. It limits the wait of other requests, and one sync serves all
/// these batches.
const PRODUCES_A_TURN: usize = 256;
const WORKS_A_TURN: usize = 64;
/// Largest number of batches held back; see also `HELD_BYTES_MAX`. Beyond these limits, the worker does not
/// read the queue of batches.
const HELD_MAX: usize = 1024;
const HELD_BYTES_MAX: usize = 32 << 20;
/// Longest pause between two turns. The turns show that the worker is alive, do the upkeep, and find
/// followers that lag.
const IDLE_TURN: Duration = Duration::from_millis(100);
/// Interval of the volume's upkeep.
const TICK: Duration = Duration::from_millis(50);

/// Future of the answer to a proposed in-sync set.
pub(super) type ProposalAnswer =
    futures::future::BoxFuture<'static, (PartitionId, LeaderEpoch, PartitionEpoch, ProposalOutcome)>;

pub(super) struct Worker {
    pub(super) host: Host,
    pub(super) shared: Arc<Shared>,
    pub(super) place: Place,
    pub(super) volume: Volume,
    pub(super) replicas: BTreeMap<PartitionId, Replica>,
    pub(super) pending: Pending,
    pub(super) copies: Copies,
    pub(super) control: mpsc::Sender<ControlRequest>,
    pub(super) view: watch::Sender<Arc<VolumeView>>,
    pub(super) pulse: Pulse,
    pub(super) seats: Seats,
    /// `None` if the settings forbid it.
    pub(super) busy_poll: Option<BusyPoll>,
    pub(super) disk: DiskWatch,
    pub(super) surveyor: Surveyor,
    pub(super) shares: Shares,
    /// True if a replica could not be created or deleted, or waits before it leads. The worker then applies
    /// the metadata again soon.
    pub(super) unfinished: bool,
    pub(super) retried_at: Duration,
    pub(super) log_budget: LogBudget,
    pub(super) ticked_at: Option<Duration>,
    pub(super) inbox: Inbox,
}

/// Sources of a worker's work.
pub(super) struct Inbox {
    pub(super) produce: mpsc::Receiver<QueuedProduce>,
    pub(super) work: mpsc::Receiver<Work>,
    pub(super) routes: watch::Receiver<Arc<Routes>>,
    pub(super) samples: watch::Receiver<Option<SampleSeen>>,
    /// Changes when the cluster time becomes known or is set again.
    pub(super) cluster_time: watch::Receiver<ClusterTime>,
}

/// Event that woke the worker.
enum Wake {
    Produce(QueuedProduce),
    Work(Work),
    Routes,
    Sample,
    Proposal((PartitionId, LeaderEpoch, PartitionEpoch, ProposalOutcome)),
    Time,
    /// All handles are gone, so no more requests can come.
    Abandoned,
}

impl Worker {
    /// Works until it is told to stop. If all handles are dropped first, it ends without closing the volume,
    /// as in a crash.
    pub(super) async fn run(mut self) {
        self.reconcile();
        self.end_turn();
        loop {
            let wake = self.wait().await;
            if matches!(wake, Wake::Abandoned) {
                return;
            }
            self.follow_routes();
            let mut stop = self.on_wake(wake);
            for _ in 0..WORKS_A_TURN {
                let Ok(work) = self.inbox.work.try_recv() else { break };
                self.follow_routes();
                stop = stop.or(self.take_work(work));
            }
            self.release_held();
            for _ in 0..PRODUCES_A_TURN {
                if !self.takes_produce(self.now()) {
                    break;
                }
                let Ok(queued) = self.inbox.produce.try_recv() else { break };
                self.follow_routes();
                self.on_produce(queued);
            }
            self.end_turn();
            if let Some(done) = stop {
                self.stop();
                // Sending fails if the caller no longer waits. The volume is closed anyway.
                let _ = done.send(());
                return;
            }
            // Without more work the worker waits, and the guests run anyway.
            if !(self.inbox.produce.is_empty() && self.inbox.work.is_empty()) {
                self.seats.give_way().await;
            }
        }
    }

    /// Applies new metadata before a request, because the sender of the request may know it already.
    fn follow_routes(&mut self) {
        if self.inbox.routes.has_changed().unwrap_or(false) {
            self.reconcile();
        }
    }

    async fn wait(&mut self) -> Wake {
        let now = self.now();
        let (deadline, takes_produce) = (self.next_deadline(now), self.takes_produce(now));
        let sleeping = async {
            if let Some(poll) = self.busy_poll.as_mut().filter(|_| self.seats.taken() > 0) {
                poll.stay_awake(&self.host.clock).await;
            }
            self.host.clock.sleep_until(deadline).await;
        };
        let wake = tokio::select! {
            work = self.inbox.work.recv() => work.map_or(Wake::Abandoned, Wake::Work),
            Some(queued) = self.inbox.produce.recv(), if takes_produce => Wake::Produce(queued),
            Ok(()) = self.inbox.routes.changed() => Wake::Routes,
            Ok(()) = self.inbox.samples.changed() => Wake::Sample,
            Some(answer) = self.copies.proposals.next(), if !self.copies.proposals.is_empty() => {
                Wake::Proposal(answer)
            }
            () = sleeping => Wake::Time,
        };
        if let Some(poll) = &mut self.busy_poll {
            let is_flush = |work: &Work| matches!(work, Work::JobDone(done) if done.kind() == JobKind::Flush);
            let earns =
                matches!(&wake, Wake::Produce(_)) || matches!(&wake, Wake::Work(work) if is_flush(work));
            poll.waited(self.host.clock.now().saturating_sub(now), earns);
        }
        wake
    }

    fn on_wake(&mut self, wake: Wake) -> Option<oneshot::Sender<()>> {
        match wake {
            Wake::Produce(queued) => self.on_produce(queued),
            Wake::Work(work) => return self.take_work(work),
            Wake::Routes => self.reconcile(),
            Wake::Sample => self.on_sample(),
            Wake::Proposal((partition, epoch, expected, outcome)) => {
                self.on_proposal(&partition, epoch, expected, outcome);
            }
            Wake::Time | Wake::Abandoned => {}
        }
        None
    }

    pub(super) fn on_work(&mut self, work: Work) -> Option<oneshot::Sender<()>> {
        match work {
            Work::Fetch { job, deadline, reply } => self.on_fetch(job, deadline, reply),
            Work::ListOffsets { job, reply } => {
                let answer = self.list_offsets(&job);
                drop(reply.send(answer));
            }
            Work::DeleteRecords { partition, to, reply } => {
                drop(reply.send(self.delete_records(&partition, to)));
            }
            Work::Replicate(work) => self.on_replicate(work),
            Work::HandOver(announced) => self.copies.handovers.begin(announced),
            Work::StoreOffsets(work) => self.on_store_offsets(work),
            Work::ReadOffsets(work) => self.on_read_offsets(work),
            Work::Positions { leader, reply } => self.pending.fetchers.push((leader, reply)),
            Work::Standing { partition, reply } => drop(reply.send(self.standing(&partition))),
            Work::Replicated { leader, asked, answers, reply } => {
                self.on_replicated(leader, &asked, answers);
                let _ = reply.send(());
            }
            Work::Lacking { reply } => drop(reply.send(self.lacking())),
            Work::Found { lacking, found, reply } => self.on_found(lacking, found, reply),
            Work::ReadCopy { partition, from, bytes_max, reply } => {
                drop(reply.send(self.read_copy(&partition, from, bytes_max)));
            }
            Work::Scrub(ask) => self.on_scrub(ask),
            Work::Order(order) => self.on_order(order),
            Work::RunAnnounced { nonce, reply } => {
                self.on_run_announced(nonce);
                return self.take_work(Work::RunNoted { reply });
            }
            Work::RunNoted { reply } => {
                let _ = reply.send(());
            }
            Work::Report { reply } => {
                self.publish_all();
                let _ = reply.send(());
            }
            Work::RunAccepted { nonce, is_old } => self.on_run_accepted(nonce, is_old),
            Work::JobDone(done) => self.job_done(*done),
            Work::Stop { reply } => return Some(reply),
        }
        None
    }

    fn takes_produce(&self, now: Duration) -> bool {
        let (count, bytes) = self.pending.held.size();
        count < HELD_MAX && bytes < HELD_BYTES_MAX && self.may_append(now)
    }

    pub(super) fn now(&self) -> Duration {
        self.host.clock.now()
    }

    fn next_deadline(&self, now: Duration) -> Duration {
        let mut next = now + IDLE_TURN;
        if self.levels_matter() {
            next = now + TICK;
        }
        let paced = self.next_append_at().filter(|at| *at > now);
        for due in [self.pending.held.due(), paced].into_iter().flatten() {
            next = next.min(due);
        }
        for replica in self.pending.waited_on.iter().filter_map(|partition| self.replicas.get(partition)) {
            let fetches = replica.waiting_fetches.iter().map(|waiter| waiter.deadline).min();
            for at in [replica.waiting_acks.next_deadline(), fetches].into_iter().flatten() {
                next = next.min(at);
            }
        }
        next.max(now)
    }

    fn levels_matter(&self) -> bool {
        self.view.borrow().level > DiskLevel::Normal
    }

    /// Ends a turn: syncs, answers, does the upkeep that is due, and publishes the state.
    fn end_turn(&mut self) {
        let now = self.now();
        self.finish_jobs();
        self.resume_postponed();
        self.tick_offsets(now);
        self.settle_dirty();
        self.answer_fetchers();
        self.answer_late(now);
        self.copies.handovers.advance(&mut self.replicas, now);
        if self.ticked_at.is_none_or(|at| now.saturating_sub(at) >= TICK) {
            self.ticked_at = Some(now);
            self.share_topic_limits(now);
            self.tick_volume(now);
            self.tick_leaders(now);
        }
        self.run_jobs();
        self.publish(now);
        if !self.disk.jobs.are_stuck(self.now()) {
            // A sync for which producers wait is part of their path, on whichever thread it runs.
            self.pulse.beat(self.volume.flushes_since().unwrap_or_else(|| self.now()));
        }
    }

    /// Answers the waiting requests and closes the volume in order.
    fn stop(mut self) {
        for queued in self.pending.held.take_all() {
            self.refuse(queued, refusal::shutting_down());
        }
        self.pending.offsets.refuse_held(&refusal::shutting_down());
        self.inbox.produce.close();
        while let Ok(queued) = self.inbox.produce.try_recv() {
            self.refuse(queued, refusal::shutting_down());
        }
        let partitions: Vec<PartitionId> = self.replicas.keys().copied().collect();
        for partition in partitions {
            self.step_down(&partition, &refusal::shutting_down());
        }
        let wall_ms = self.cluster_ms();
        if let Err(error) = self.volume.close(wall_ms) {
            tracing::warn!(volume = %self.place.path, %error, "the node could not close the volume properly; the next start checks it");
        }
    }

    /// Answers all requests that wait for this replica, because it no longer leads. Their batches are in the
    /// log, but this node can't know whether they will be committed.
    pub(super) fn step_down(&mut self, partition: &PartitionId, why: &v1::ErrorDetail) {
        let Some(replica) = self.replicas.get_mut(partition) else { return };
        (replica.role, replica.complete_at) = (Role::Idle, None);
        replica.wake_followers();
        for token in replica.waiting_acks.take_all().into_iter().chain(replica.waiting_syncs.drain(..)) {
            let mut detail = why.clone();
            detail.outcome = v1::Outcome::Unknown.into();
            drop(token.reply.send(v1::produce_response::Result::Error(detail)));
        }
        for waiter in std::mem::take(&mut replica.waiting_fetches) {
            self.pending.waiters -= 1;
            drop(waiter.reply.send(Err(why.clone())));
        }
    }
}
