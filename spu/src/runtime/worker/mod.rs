//! The worker of one volume. It alone owns the volume and its replicas, and it works in turns.
//!
//! In each turn the worker takes queued requests, up to a limit. Then it syncs once for all appends that need
//! it, moves high watermarks, answers, and publishes its state. Within a turn, it waits only for the disk.
//!
//! This file only gives each event to the part that handles it. Each part has private state, and its calls name all else
//! that they read or change. A part uses only those above it:
//!
//! ```text
//!   module       type                            owns
//!   logs         LocalLogs, LocalLog             the volume; of each log its role, its doubts and its uploaded end
//!   accounts     RoomAccounts                    sizes, floods, unread records, holds, spilling
//!   backup       CopiedLogs, Refills             logs with a copy in the back-up, and their downloads
//!   shortened    ShortenedLogs                   logs that came back shorter
//!   records      Appends, Acknowledger           waiting batches, the pace, fresh ones; deadlines of acknowledgements
//!                Reads, Offsets, Uploads         waiting fetches; held commits; the summary of the uploads
//!   repair       Repairs, Scrubbing              damaged replicas; the findings of the scrub
//!   replication  Leaders, Followers, Handovers   proposals; positions; announced moves
//!   disk         DiskWatch, Rebuilding           samples, the delay of trims; attempts after a failure
//!   the others   Shares, Retry, Publisher        shares of topic limits; unfinished metadata; the published view
//! ```

mod accounts;
mod backup;
mod busy_poll;
mod disk;
mod image_changes;
mod inbox;
mod jobs;
mod logs;
mod postponed;
mod publish;
mod reconcile;
pub(crate) mod records;
mod refill;
pub(crate) mod repair;
mod replication;
mod shortened;
pub(crate) mod start;
mod topic_limits;

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Incarnation, PartitionId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;
use plimsoll_storage::log::AppendError;
use plimsoll_storage::volume::Finished;
use tokio::sync::oneshot;

use self::accounts::RoomAccounts;
use self::backup::copied::CopiedLogs;
use self::backup::refills::Refills;
use self::disk::orders::on_order;
use self::disk::rebuild::{Rebuilding, Rebuilt};
use self::disk::watch::DiskWatch;
use self::image_changes::changed_partitions;
use self::inbox::{Inbox, Wake};
use self::jobs::BackgroundJobs;
use self::logs::replica::Role;
use self::logs::{LocalLogs, doubts};
use self::postponed::Postponed;
use self::publish::Publisher;
use self::publish::survey::find_oldest_of;
use self::reconcile::{Reconcile, Retry};
use self::records::acks::{Acknowledger, settle, settle_dirty, step_down};
use self::records::appends::Appends;
use self::records::offsets::{Offsets, on_read_offsets};
use self::records::reads::{Reads, delete_records, list_offsets, offer};
use self::records::transactions::producers;
use self::records::uploads::{self, Uploads};
use self::refill::Refill;
use self::repair::scrub::Scrubbing;
use self::repair::{Repairs, read_copy};
use self::replication::followers::{Followers, on_changed, replica_state};
use self::replication::handovers::Handovers;
use self::replication::leaders::{Leaders, on_proposal, update_followers};
use self::replication::surplus::check_surplus;
use self::replication::tombstones::review_reports;
use self::shortened::ShortenedLogs;
use self::topic_limits::Shares;
use super::messages::work::Work;
use super::refusal;
use super::request::{Lacking, RepairAnswer};

/// Largest number of batches taken in one turn. It limits the wait of other requests, and one sync serves all
/// these batches.
const PRODUCES_A_TURN: usize = 256;
const WORKS_A_TURN: usize = 64;
/// Longest pause between two turns. The turns show that the worker is alive, do the upkeep, and find
/// followers that lag.
const IDLE_TURN: Duration = Duration::from_millis(100);
/// Interval of the volume's upkeep.
const TICK: Duration = Duration::from_millis(50);
/// The interval grows with the replicas that the upkeep looks at. It stays below a pause for which leaders excuse their followers.
const TICK_PER_REPLICA: Duration = Duration::from_micros(40);
const TICK_MAX: Duration = Duration::from_millis(300);

struct Worker {
    logs: LocalLogs,
    accounts: RoomAccounts,
    inbox: Inbox,
    // Requests of clients.
    appends: Appends,
    acks: Acknowledger,
    reads: Reads,
    offsets: Offsets,
    postponed: Postponed,
    // Other replicas.
    leaders: Leaders,
    followers: Followers,
    handovers: Handovers,
    repairs: Repairs,
    // The disk.
    scrubbing: Scrubbing,
    disk: DiskWatch,
    rebuilding: Rebuilding,
    jobs: BackgroundJobs,
    // The object store.
    uploads: Uploads,
    copied: CopiedLogs,
    refills: Refills,
    // The cluster.
    /// The metadata that was applied last.
    image: Arc<MetadataImage>,
    /// The incarnation of the node at the last pass over all replicas.
    reconciled_as: Option<Incarnation>,
    shortened: ShortenedLogs,
    shares: Shares,
    retry: Retry,
    publisher: Publisher,
    tick_at: Duration,
}

impl Worker {
    /// Works until it is told to stop. If all handles are dropped first, it ends without closing the volume,
    /// as in a crash.
    async fn run(mut self) {
        self.reconcile();
        self.end_turn();
        loop {
            let now = self.logs.now();
            let (deadline, takes_produce) =
                (self.next_deadline(now), self.appends.takes_more(&self.logs, now));
            let asking = (&mut self.leaders, self.appends.verifier());
            let wake = self.inbox.wait(&self.logs.context().clock, asking, deadline, takes_produce).await;
            if matches!(wake, Wake::Abandoned) {
                return;
            }
            if let Some(done) = self.turn(wake) {
                self.stop();
                // Sending fails if the caller no longer waits. The volume is closed anyway.
                let _ = done.send(());
                return;
            }
            self.inbox.yield_to_migrated().await;
        }
    }

    fn next_deadline(&self, now: Duration) -> Duration {
        let upkeep = now + if self.publisher.level() > DiskLevel::Normal { TICK } else { IDLE_TURN };
        let parts = [
            self.appends.next_deadline(&self.logs, now),
            self.acks.next_deadline(self.logs.replicas()),
            self.reads.next_deadline(),
        ];
        parts.into_iter().flatten().fold(upkeep, Duration::min).max(now)
    }

    /// Handles the event and the queued requests. Returns the reply of an order to stop.
    fn turn(&mut self, wake: Wake) -> Option<oneshot::Sender<()>> {
        // The sender of a request may know new metadata, so that comes first. Later requests wait for the next turn: with
        // many replicas, the metadata may change faster than the worker can apply it.
        let works = self.inbox.work.len();
        self.inbox.produce.open(PRODUCES_A_TURN);
        if matches!(wake, Wake::Routes) || self.inbox.routes.has_changed().unwrap_or(false) {
            self.follow_routes();
        }
        let mut stop = self.on_wake(wake);
        for _ in 0..works.min(WORKS_A_TURN) {
            let Ok(work) = self.inbox.work.try_recv() else { break };
            stop = stop.or(self.take_work(work));
        }
        self.appends.release_held(&mut self.logs, &mut self.accounts, &mut self.acks);
        for _ in 0..PRODUCES_A_TURN {
            if !self.appends.takes_more(&self.logs, self.logs.now()) {
                break;
            }
            let Some(queued) = self.inbox.produce.pop() else { break };
            self.appends.on_produce(&mut self.logs, &mut self.accounts, &mut self.acks, queued);
        }
        self.end_turn();
        stop
    }

    fn on_wake(&mut self, wake: Wake) -> Option<oneshot::Sender<()>> {
        match wake {
            Wake::Work(work) => return self.take_work(work),
            Wake::Sample => self.take_sample(),
            Wake::Proposal(answer) => {
                let now = self.logs.now();
                on_proposal(self.logs.split().2, answer, now);
            }
            Wake::Verified(answer) => self.appends.on_verified(&self.logs, *answer),
            Wake::Produce | Wake::Routes | Wake::Time | Wake::Abandoned => {}
        }
        None
    }

    fn take_sample(&mut self) {
        let seen = self.inbox.samples.borrow_and_update().clone();
        if let Some(seen) = seen {
            self.disk.on_sample(&mut self.logs, &mut self.repairs, seen);
        }
    }

    /// Does the work, now or when its job has ended. Returns the reply of an order to stop.
    fn take_work(&mut self, work: Work) -> Option<oneshot::Sender<()>> {
        let Self { logs, accounts, acks, reads, offsets, repairs, copied, refills, .. } = self;
        // Sending fails if the caller no longer waits.
        match self.postponed.admit(logs, work)? {
            Work::Fetch { job, copier, deadline, reply } => {
                reads.on_fetch(logs, job, copier, deadline, reply)
            }
            Work::Offer { jobs, bytes_max, reply } => drop(reply.send(offer(logs, &jobs, bytes_max))),
            Work::Subscribe { watcher, added, removed } => {
                removed.into_iter().for_each(|partition| reads.subscribers.remove(partition, &watcher));
                added.into_iter().for_each(|partition| reads.subscribers.add(logs, partition, &watcher));
            }
            Work::ListOffsets { job, reply } => drop(reply.send(list_offsets(logs, &job))),
            Work::EpochEnd { partition, epoch, reply } => {
                let end = logs.volume().epoch_end(&partition, epoch).map(|(_, end)| end);
                drop(reply.send(doubts::check_end(logs, &partition).map(|()| end)));
            }
            Work::DeleteRecords { partition, to, reply } => {
                drop(reply.send(delete_records(logs, &partition, to)))
            }
            Work::Marker(work) => self.appends.verifier().on_marker(logs, acks, work),
            Work::Producers { partition, any_replica, reply } => {
                drop(reply.send(producers(logs, &partition, any_replica)))
            }
            Work::StoreOffsets(work) => offsets.store(logs, acks, work),
            Work::ReadOffsets(work) => on_read_offsets(logs, acks, work),
            Work::Replicate(work) => {
                self.leaders.on_replicate(logs, accounts, reads, offsets, self.appends.fresh(), work)
            }
            Work::HandOver(announced) => self.handovers.begin(announced),
            Work::Positions { leader, all, reply } => self.followers.on_positions(leader, all, reply),
            Work::ReplicaState { partition, reply } => {
                let _ = reply.send(replica_state(logs, &partition));
            }
            Work::Replicated { leader, asked, answers, reply } => {
                self.followers.on_replicated(logs, accounts, reads, repairs, (leader, &asked), answers);
                let _ = reply.send(());
            }
            Work::Lacking { reply } => drop(reply.send(repairs.lacking(logs))),
            Work::RepairAnswer { lacking, found, reply } => self.on_found(lacking, found, reply),
            Work::ReadCopy { partition, from, bytes_max, reply } => {
                let (context, volume, _) = logs.split();
                drop(reply.send(read_copy(volume, context.spu(), &partition, from, bytes_max)))
            }
            Work::UploadState { partition, reply } => drop(reply.send(uploads::state_of(logs, &partition))),
            Work::ReadUpload { partition, offsets, reply } => {
                drop(reply.send(uploads::read(logs, &partition, offsets)))
            }
            Work::Refill { partition, epoch, read, reply } => {
                let refill = Refill { logs, accounts, copied, refills, repairs, partition, epoch };
                let _ = reply.send(refill.run(read));
            }
            Work::Scrub(request) => self.scrubbing.on_request(logs, repairs, request),
            Work::Order(order) => on_order(logs, accounts, &mut self.scrubbing, order),
            Work::RunAnnounced { nonce, reply } => {
                logs.volume_mut().run_notes().announced(nonce);
                logs.before_registration();
                // The registration reports the nonces that the directory knows, and the present state of its replicas.
                self.publish_all();
                return self.take_work(Work::RunStored { reply });
            }
            Work::RunStored { reply } => {
                let _ = reply.send(());
            }
            Work::Report { reply } => {
                self.publish_all();
                let _ = reply.send(());
            }
            Work::RunAccepted { nonce } => {
                logs.volume_mut().run_notes().loss_told();
                logs.volume_mut().run_notes().accepted(nonce);
                logs.note_old_directory();
                // The upkeep writes into the directory that the cluster knows it.
                self.tick(self.logs.now());
            }
            Work::JobDone(done) => {
                self.jobs.ended(logs.now());
                logs.volume_mut().job_done(*done);
                logs.check_failed();
            }
            Work::Stop { reply } => return Some(reply),
        }
        None
    }

    fn on_found(&mut self, lacking: Lacking, found: RepairAnswer, reply: oneshot::Sender<()>) {
        let partition = lacking.partition;
        // The next result of an exclusive job must be that of this repair.
        self.logs.volume_mut().take_back(&partition);
        self.finish_jobs();
        self.repairs.on_found(&mut self.logs, lacking, found, reply);
        self.logs.local(&partition).iter_mut().for_each(|local| self.reads.serve(local));
    }

    /// Ends a turn: syncs, answers, does the upkeep that is due, and publishes the state.
    fn end_turn(&mut self) {
        // After a long turn, the answer of the disk waits in the inbox. The upkeep must not take it for missing.
        if self.disk.misses_sample(self.logs.now()) && self.inbox.samples.has_changed().unwrap_or(false) {
            self.take_sample();
        }
        if self.handovers.are_announced() {
            self.finish_writes();
        }
        self.appends.on_written(&mut self.logs, &mut self.accounts, &mut self.acks);
        let now = self.logs.now();
        self.finish_jobs();
        for work in self.postponed.take_all() {
            self.take_work(work);
        }
        let logs = &mut self.logs;
        self.offsets.tick(logs, &mut self.acks, now);
        settle_dirty(logs, &mut self.reads);
        for partition in logs.volume_mut().watchlist().take_changed() {
            self.accounts.note(logs, partition);
            self.followers.review(logs.replicas(), partition);
            logs.local(&partition).iter_mut().for_each(update_followers);
            self.reads.subscribers.tell(logs, partition);
        }
        self.followers.answer_fetchers(logs, &self.accounts);
        self.acks.answer_late(logs.split().2, now);
        self.reads.answer_late(logs, now);
        self.handovers.advance(logs.split().2, now);
        if now >= self.tick_at {
            self.tick(now);
        }
        self.jobs.hand_out(self.logs.volume_mut().take_jobs(), self.logs.now());
        if self.publisher.is_due(&self.logs, now) {
            self.publish(now);
        }
        let (context, volume, _) = self.logs.split();
        if !self.jobs.are_stuck(context.clock.now()) {
            // A write or a sync for which producers wait is part of their path, on whichever thread it runs.
            context.activity.mark(volume.acks_wait_since().unwrap_or_else(|| context.clock.now()));
        }
    }

    /// Does the upkeep, and retries failed work.
    fn tick(&mut self, now: Duration) {
        let Self { logs, accounts, .. } = self;
        let (context, volume, replicas) = logs.split();
        accounts.kept.tick(context, volume, replicas, now);
        self.shares.tick(logs, accounts, now);
        self.uploads.tick(logs, &mut self.copied, &mut accounts.spill, now);
        self.refills.tick(logs, now);
        self.shortened.tick(logs);
        self.disk.tick(logs, &accounts.spill, &mut self.repairs, now);
        if let Some(rebuilt) = self.rebuilding.try_rebuild(&mut self.logs, !self.jobs.are_idle(), now) {
            self.begin_again(&rebuilt);
        }
        self.rebuilding.register_again(self.logs.context(), now);
        if self.retry.is_due(self.logs.replicas().len(), now) {
            self.reconcile();
        }
        let watched: Vec<PartitionId> = self.logs.volume_mut().watchlist().partitions().collect();
        let pause = TICK_PER_REPLICA.saturating_mul(saturate::<u32>(watched.len()));
        self.tick_at = now + pause.clamp(TICK, TICK_MAX);
        watched.iter().for_each(|partition| self.followers.review(self.logs.replicas(), *partition));
        self.repairs.find_unreported(&self.logs, &watched);
        self.leaders.tick(&mut self.logs, &watched, now);
        self.appends.verifier().tick(&self.logs);
        let (context, volume, replicas) = self.logs.split();
        review_reports(&context.image(), volume, replicas, &watched, now);
        self.accounts.tick(&mut self.logs, now);
        // The watchlist does not note commits of offsets.
        for (store, _) in self.logs.volume().offsets_rooms() {
            self.reads.subscribers.tell(&self.logs, store);
        }
    }

    /// Must be called before a leader gives way, because the end of its log must be known then.
    fn finish_writes(&mut self) {
        self.logs.volume_mut().finish_queues();
        self.appends.on_written(&mut self.logs, &mut self.accounts, &mut self.acks);
    }

    /// Goes on with the requests that waited for jobs.
    fn finish_jobs(&mut self) {
        for finished in self.logs.volume_mut().take_finished() {
            match finished {
                Finished::NotSynced(partition) if !self.logs.sync(&partition) => {}
                Finished::Synced(partition) | Finished::NotSynced(partition) => self.flushed(&partition),
                Finished::Read(partition) => {
                    let Some(local) = &mut self.logs.local(&partition) else { continue };
                    local.replica_mut().waiting_followers.wake(partition);
                    self.reads.serve(local);
                    find_oldest_of(local);
                }
                Finished::Created => {
                    let created = self.logs.due_mut().take_creations();
                    self.reconcile_with(|reconcile, image| reconcile.create_more(image, created));
                    self.appends.release_held(&mut self.logs, &mut self.accounts, &mut self.acks);
                }
                Finished::Changed(partition, result) => {
                    self.on_changed(&partition, result);
                    self.go_on_with(partition);
                }
                Finished::Prepared(partition) => self.go_on_with(partition),
            }
        }
    }

    /// Called when the durable end of a log has moved, some time after [`LocalLog::flush`](logs::LocalLog::flush).
    fn flushed(&mut self, partition: &PartitionId) {
        let Some(local) = &mut self.logs.local(partition) else { return };
        settle(local, &mut self.reads);
        if matches!(local.replica().role, Role::Follows(_)) {
            local.end_doubts();
            local.context().shared.followers_synced.send_replace(());
        }
    }

    /// Takes the result of a job that has changed a log.
    fn on_changed(&mut self, partition: &PartitionId, result: Result<(), AppendError>) {
        self.logs.due_mut().report();
        let for_leader = if self.repairs.is_repairing(partition) {
            self.repairs.on_repaired(&mut self.logs, result);
            None
        } else {
            Some(result)
        };
        let Some(local) = &mut self.logs.local(partition) else { return };
        match for_leader {
            Some(result) => on_changed(local, result),
            None => self.reads.serve(local),
        }
        if local.volume().damaged(partition).next().is_some() {
            self.repairs.add(local, *partition, false);
        }
        check_surplus(local);
    }

    /// Goes on with a log that a job has given back.
    fn go_on_with(&mut self, partition: PartitionId) {
        // Another job may have borrowed the log before the worker saw the end of a change.
        if let Some(mut local) = self.logs.local(&partition) {
            local.replica_mut().is_end_unknown &= local.volume().is_lent(&partition);
        }
        self.flushed(&partition);
        self.logs.local(&partition).iter_mut().for_each(find_oldest_of);
        if self.logs.replicas().get(&partition).is_some_and(|replica| !matches!(replica.role, Role::Leads(_)))
        {
            // The fetch in flight asks for no records of this log.
            self.logs.context().shared.wake_fetchers();
        }
        if self.retry.is_unfinished() {
            self.reconcile_with(|reconcile, image| reconcile.go_on_with(image, &partition));
        }
    }

    /// Applies new metadata, if possible only to the replicas that it changes.
    fn follow_routes(&mut self) {
        let image = self.inbox.routes.borrow_and_update().image.clone();
        let is_same_run = self.reconciled_as == self.logs.context().incarnation();
        match changed_partitions(&self.image, &image).filter(|_| is_same_run) {
            Some(changed) => {
                self.image = image;
                self.reconcile_with(|reconcile, image| reconcile.run_for(image, &changed));
            }
            None => self.reconcile(),
        }
    }

    /// Applies the latest metadata to all replicas.
    fn reconcile(&mut self) {
        self.image = self.inbox.routes.borrow_and_update().image.clone();
        self.reconciled_as = self.logs.context().incarnation();
        // A running job still creates its log, even if this metadata no longer wants it.
        for partition in self.logs.due_mut().take_creations() {
            if self.logs.volume().is_being_created(&partition) {
                self.logs.due_mut().await_creation(partition);
            }
        }
        self.reconcile_with(|reconcile, image| reconcile.run(image));
    }

    fn reconcile_with(&mut self, work: impl FnOnce(Reconcile<'_>, &MetadataImage)) {
        self.finish_writes();
        let Self { logs, accounts, copied, refills, shortened, reads, repairs, shares, retry, image, .. } =
            self;
        if image.version.0 > 0 && !self.rebuilding.awaits_registration(logs.context().incarnation()) {
            work(
                Reconcile { logs, accounts, copied, refills, shortened, reads, repairs, shares, retry },
                image,
            );
        }
    }

    fn publish(&mut self, now: Duration) {
        self.disk.report_level(&self.logs, &self.rebuilding, now);
        self.publisher.publish(
            &mut self.logs,
            &mut self.accounts,
            self.disk.answered_at(),
            now,
            |logs, facts| {
                facts.replica_stops_total = self.followers.stops();
                facts.remote = self.uploads.facts(logs);
                facts.refill = self.refills.summary();
                facts.shortened = ShortenedLogs::reports(logs);
                self.repairs.show(logs, facts, now);
                self.scrubbing.show(logs, facts);
            },
        );
    }

    /// Publishes the facts and the reports of the replicas now.
    fn publish_all(&mut self) {
        self.publisher.expire();
        self.publish(self.logs.now());
    }

    /// Starts again as after a restart: the replicas have no role, and may lack acknowledged records.
    fn begin_again(&mut self, Rebuilt { found, why }: &Rebuilt) {
        self.step_down_all(why);
        self.logs.begin_again();
        self.accounts.adopt_all(&mut self.logs);
        self.logs.check_failed();
        self.logs.opened_again(found);
        self.repairs.after_open(&self.logs, &found.damaged);
        tracing::info!(
            volume = %self.logs.context().place.path, replicas = self.logs.replicas().len(), torn_tails = found.cut.len(),
            damaged = found.damaged.len(), "the node opened a failed volume again, with its synced records"
        );
        // The registration reports the present state of the replicas.
        self.publish_all();
    }

    fn step_down_all(&mut self, why: &v1::ErrorDetail) {
        self.finish_writes();
        let partitions: Vec<PartitionId> = self.logs.replicas().keys().copied().collect();
        for partition in partitions {
            step_down(&mut self.logs, &mut self.reads, &partition, why);
        }
    }

    /// Answers the waiting requests and closes the volume in order.
    fn stop(mut self) {
        let why = refusal::shutting_down();
        self.offsets.refuse_held(&why);
        let queued = self.inbox.produce.close();
        for queued in self.appends.take_held().into_iter().chain(queued) {
            self.appends.refuse(&mut self.logs, &mut self.accounts, &mut self.acks, queued, why.clone());
        }
        self.step_down_all(&why);
        self.logs.close();
    }
}
