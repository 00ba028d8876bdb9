//! Runs the slow disk work of a volume on other threads, so that no append waits for it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_host::{Clock, Host, MigrationTarget};
use plimsoll_storage::volume::{Job, JobKind};
use tokio::sync::mpsc;

use super::busy_poll::BusyPoll;
use crate::runtime::messages::Activity;
use crate::runtime::messages::work::Work;

/// Largest number of jobs in the queue of a thread.
const QUEUE: usize = 64;
/// If no job ends for this long, the disk is stuck, even if its page cache still accepts writes.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// The way to the thread for one lane of a kind of job.
#[derive(Debug)]
struct JobThread {
    queue: mpsc::Sender<Job>,
    /// Jobs that the queue has no room for. The number of logs and segments limits them.
    later: VecDeque<Job>,
}

/// The worker's side of its jobs.
#[derive(Debug)]
pub(crate) struct BackgroundJobs {
    threads: BTreeMap<(JobKind, usize), JobThread>,
    under_way: usize,
    /// Time at which the last job ended, or at which the first one began.
    moved_at: Duration,
}

impl BackgroundJobs {
    /// Starts the threads for all kinds of jobs. They end with the worker. The first one for flushes may stay awake
    /// while sessions have migrated to the worker, which is `polls_for`.
    pub(crate) fn start(
        host: &Host,
        worker: &mpsc::Sender<Work>,
        activity: &Activity,
        polls_for: Option<&MigrationTarget>,
    ) -> Self {
        let thread = |kind, lane, name| {
            let (queue, jobs) = mpsc::channel(QUEUE);
            // The worker ends when its queue has no sender left. This weak sender does not keep it alive.
            let worker = worker.downgrade();
            let (clock, activity) = (host.clock.clone(), activity.clone());
            let polls_for = polls_for.filter(|_| kind == JobKind::Flush && lane == 0).cloned();
            host.tasks.spawn_thread(name, move || Box::pin(run(jobs, worker, clock, activity, polls_for)));
            JobThread { queue, later: VecDeque::new() }
        };
        let mut threads = BTreeMap::new();
        for &(kind, name) in JobKind::ALL {
            threads.extend((0..kind.lanes()).map(|lane| ((kind, lane), thread(kind, lane, name))));
        }
        Self { threads, under_way: 0, moved_at: Duration::ZERO }
    }

    pub(crate) fn are_idle(&self) -> bool {
        self.under_way == 0
    }

    pub(crate) fn are_stuck(&self, now: Duration) -> bool {
        self.under_way > 0 && now.saturating_sub(self.moved_at) >= STUCK_AFTER
    }

    /// Gives jobs to their threads, after those that wait already.
    pub(crate) fn hand_out(&mut self, jobs: impl IntoIterator<Item = Job>, now: Duration) {
        for job in jobs {
            let thread = self.threads.get_mut(&(job.kind(), job.lane())).expect("each lane has a thread");
            thread.later.push_back(job);
            if self.under_way == 0 {
                self.moved_at = now;
            }
            self.under_way += 1;
        }
        if self.are_idle() {
            return;
        }
        for JobThread { queue, later } in self.threads.values_mut() {
            while let Some(job) = later.pop_front() {
                if let Err(refused) = queue.try_send(job) {
                    later.push_front(refused.into_inner());
                    break;
                }
            }
        }
    }

    /// Counts a job that has ended.
    pub(crate) fn ended(&mut self, now: Duration) {
        self.under_way = self.under_way.saturating_sub(1);
        self.moved_at = now;
    }
}

async fn run(
    mut jobs: mpsc::Receiver<Job>,
    worker: mpsc::WeakSender<Work>,
    clock: Clock,
    activity: Activity,
    polls_for: Option<MigrationTarget>,
) {
    let mut poll = BusyPoll::default();
    loop {
        let has_sessions = polls_for.as_ref().is_some_and(|worker| worker.groups() > 0);
        let job = if has_sessions { poll.receive(&clock, &mut jobs).await } else { jobs.recv().await };
        let Some(job) = job else { return };
        let (kind, began) = (job.kind(), clock.now());
        let Some(done) = job.run() else { return };
        if matches!(kind, JobKind::Sync | JobKind::Flush) {
            activity.meter().sync.observe(clock.now().saturating_sub(began));
        }
        let Some(worker) = worker.upgrade() else { return };
        if worker.send(Work::JobDone(Box::new(done))).await.is_err() {
            return;
        }
    }
}
