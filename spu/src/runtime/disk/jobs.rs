//! Runs the slow disk work of a volume on other threads, so that no append waits for it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_host::{Clock, Host, Seats};
use plimsoll_proto::ids::PartitionId;
use plimsoll_storage::volume::{Finished, Job, JobDone, JobKind};
use tokio::sync::mpsc;

use crate::runtime::busy_poll::BusyPoll;
use crate::runtime::replica::{Replica, Role};
use crate::runtime::work::{Pulse, Work};
use crate::runtime::worker::Worker;

/// Largest number of jobs in the queue of a thread.
const QUEUE: usize = 64;
/// If no job ends for this long, the disk is stuck, even if its page cache still accepts writes.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// The way to the thread for one kind of job.
#[derive(Debug)]
struct JobThread {
    queue: mpsc::Sender<Job>,
    /// Jobs that the queue has no room for. The number of logs and segments limits them.
    later: VecDeque<Job>,
}

/// The worker's side of its jobs.
#[derive(Debug)]
pub(in crate::runtime) struct BackgroundJobs {
    threads: BTreeMap<JobKind, JobThread>,
    under_way: usize,
    /// Time at which the last job ended, or at which the first one began.
    moved_at: Duration,
}

impl BackgroundJobs {
    /// Starts one thread for each kind of job. The threads end with the worker. The one for flushes may stay awake
    /// while the worker has `guests`.
    pub(in crate::runtime) fn start(
        host: &Host,
        worker: &mpsc::Sender<Work>,
        pulse: &Pulse,
        guests: Option<&Seats>,
    ) -> Self {
        let thread = |kind, name| {
            let (queue, jobs) = mpsc::channel(QUEUE);
            // The worker ends when its queue has no sender left. This weak sender does not keep it alive.
            let worker = worker.downgrade();
            let (clock, pulse) = (host.clock.clone(), pulse.clone());
            let guests = guests.filter(|_| kind == JobKind::Flush).cloned();
            host.tasks.spawn_thread(name, move || Box::pin(run(jobs, worker, clock, pulse, guests)));
            JobThread { queue, later: VecDeque::new() }
        };
        let threads = JobKind::ALL.iter().map(|(kind, name)| (*kind, thread(*kind, name))).collect();
        Self { threads, under_way: 0, moved_at: Duration::ZERO }
    }

    pub(in crate::runtime) fn are_idle(&self) -> bool {
        self.under_way == 0
    }

    pub(in crate::runtime) fn are_stuck(&self, now: Duration) -> bool {
        self.under_way > 0 && now.saturating_sub(self.moved_at) >= STUCK_AFTER
    }
}

async fn run(
    mut jobs: mpsc::Receiver<Job>,
    worker: mpsc::WeakSender<Work>,
    clock: Clock,
    pulse: Pulse,
    guests: Option<Seats>,
) {
    let mut poll = BusyPoll::default();
    loop {
        let has_guests = guests.as_ref().is_some_and(|seats| seats.taken() > 0);
        let job = if has_guests { poll.receive(&clock, &mut jobs).await } else { jobs.recv().await };
        let Some(job) = job else { return };
        let (kind, began) = (job.kind(), clock.now());
        let Some(done) = job.run() else { return };
        if matches!(kind, JobKind::Sync | JobKind::Flush) {
            pulse.meter().sync.observe(clock.now().saturating_sub(began));
        }
        let Some(worker) = worker.upgrade() else { return };
        if worker.send(Work::JobDone(Box::new(done))).await.is_err() {
            return;
        }
    }
}

impl Worker {
    /// Gives the waiting jobs of the volume to the threads.
    pub(in crate::runtime) fn run_jobs(&mut self) {
        for job in self.volume.take_jobs() {
            let (now, jobs) = (self.now(), &mut self.disk.jobs);
            jobs.threads.get_mut(&job.kind()).expect("each kind has a thread").later.push_back(job);
            if jobs.under_way == 0 {
                jobs.moved_at = now;
            }
            jobs.under_way += 1;
        }
        for JobThread { queue, later } in self.disk.jobs.threads.values_mut() {
            while let Some(job) = later.pop_front() {
                if let Err(refused) = queue.try_send(job) {
                    later.push_front(refused.into_inner());
                    break;
                }
            }
        }
    }

    /// Goes on with the requests that waited for jobs.
    pub(in crate::runtime) fn finish_jobs(&mut self) {
        for finished in self.volume.take_finished() {
            match finished {
                Finished::NotSynced(partition) if !self.sync(&partition) => {}
                Finished::Synced(partition) | Finished::NotSynced(partition) => self.flushed(&partition),
                Finished::Read(partition) => {
                    self.replicas.entry(partition).and_modify(Replica::wake_followers);
                    self.serve_waiting_fetches(&partition);
                    self.find_oldest_of(partition);
                }
                Finished::Created => {
                    self.reconcile();
                    self.release_held();
                }
                Finished::Changed(partition, result) => {
                    self.on_changed(&partition, result);
                    self.go_on_with(partition);
                }
                Finished::Prepared(partition) => self.go_on_with(partition),
            }
        }
    }

    /// Goes on with a log that a job has given back.
    fn go_on_with(&mut self, partition: PartitionId) {
        self.flushed(&partition);
        self.find_oldest_of(partition);
        if self.replicas.get(&partition).is_some_and(|replica| !matches!(replica.role, Role::Leads(_))) {
            // The fetch in flight asks for no records of this log.
            self.shared.following.send_modify(|generation| *generation += 1);
        }
        if self.unfinished {
            self.reconcile();
        }
    }

    pub(in crate::runtime) fn job_done(&mut self, done: JobDone) {
        self.disk.jobs.under_way = self.disk.jobs.under_way.saturating_sub(1);
        self.disk.jobs.moved_at = self.now();
        self.volume.job_done(done);
        self.check_failed();
    }
}
