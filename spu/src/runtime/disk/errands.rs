//! Runs the slow disk work of a volume on other threads, so that no append waits for it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_host::{Clock, Host, Seats};
use plimsoll_proto::ids::PartitionId;
use plimsoll_storage::volume::{Errand, ErrandDone, ErrandKind, Finished};
use tokio::sync::mpsc;

use crate::runtime::busy_poll::BusyPoll;
use crate::runtime::replica::{Replica, Role};
use crate::runtime::work::{Pulse, Work};
use crate::runtime::worker::Worker;

/// Largest number of errands in the queue of a thread.
const QUEUE: usize = 64;
/// If no errand ends for this long, the disk is stuck, even if its page cache still accepts writes.
const STUCK_AFTER: Duration = Duration::from_secs(20);
/// Each kind of errand, and the name of its thread.
const LANES: [(ErrandKind, &str); 8] = [
    (ErrandKind::Flush, "flushes"),
    (ErrandKind::Sync, "syncs"),
    (ErrandKind::Remove, "removes"),
    (ErrandKind::Make, "makes"),
    (ErrandKind::Create, "creates"),
    (ErrandKind::Prepare, "prepares"),
    (ErrandKind::Read, "reads"),
    (ErrandKind::Advise, "page cache"),
];

/// The way to the thread for one kind of errand.
#[derive(Debug)]
struct Lane {
    queue: mpsc::Sender<Errand>,
    /// Errands that the queue has no room for. The number of logs and segments limits them.
    later: VecDeque<Errand>,
}

/// The worker's side of its errands.
#[derive(Debug)]
pub(in crate::runtime) struct Errands {
    lanes: BTreeMap<ErrandKind, Lane>,
    under_way: usize,
    /// Time at which the last errand ended, or at which the first one began.
    moved_at: Duration,
}

impl Errands {
    /// Starts one thread for each kind of errand. The threads end with the worker. The one for flushes may stay awake
    /// while the worker has `guests`.
    pub(in crate::runtime) fn start(
        host: &Host,
        worker: &mpsc::Sender<Work>,
        pulse: &Pulse,
        guests: Option<&Seats>,
    ) -> Self {
        let lane = |kind, name| {
            let (queue, errands) = mpsc::channel(QUEUE);
            // The worker ends when its queue has no sender left. This weak sender does not keep it alive.
            let worker = worker.downgrade();
            let (clock, pulse) = (host.clock.clone(), pulse.clone());
            let guests = guests.filter(|_| kind == ErrandKind::Flush).cloned();
            host.tasks.spawn_lane(name, move || Box::pin(run(errands, worker, clock, pulse, guests)));
            Lane { queue, later: VecDeque::new() }
        };
        let lanes = LANES.map(|(kind, name)| (kind, lane(kind, name))).into();
        Self { lanes, under_way: 0, moved_at: Duration::ZERO }
    }

    pub(in crate::runtime) fn are_idle(&self) -> bool {
        self.under_way == 0
    }

    pub(in crate::runtime) fn are_stuck(&self, now: Duration) -> bool {
        self.under_way > 0 && now.saturating_sub(self.moved_at) >= STUCK_AFTER
    }
}

async fn run(
    mut errands: mpsc::Receiver<Errand>,
    worker: mpsc::WeakSender<Work>,
    clock: Clock,
    pulse: Pulse,
    guests: Option<Seats>,
) {
    let mut poll = BusyPoll::default();
    loop {
        let has_guests = guests.as_ref().is_some_and(|seats| seats.taken() > 0);
        let errand = if has_guests { poll.receive(&clock, &mut errands).await } else { errands.recv().await };
        let Some(errand) = errand else { return };
        let (kind, began) = (errand.kind(), clock.now());
        let Some(done) = errand.run() else { return };
        if matches!(kind, ErrandKind::Sync | ErrandKind::Flush) {
            pulse.meter().sync.observe(clock.now().saturating_sub(began));
        }
        let Some(worker) = worker.upgrade() else { return };
        if worker.send(Work::ErrandDone(Box::new(done))).await.is_err() {
            return;
        }
    }
}

impl Worker {
    /// Gives the waiting errands of the volume to the threads.
    pub(in crate::runtime) fn run_errands(&mut self) {
        for errand in self.volume.take_errands() {
            let (now, errands) = (self.now(), &mut self.disk.errands);
            errands.lanes.get_mut(&errand.kind()).expect("each kind has a lane").later.push_back(errand);
            if errands.under_way == 0 {
                errands.moved_at = now;
            }
            errands.under_way += 1;
        }
        for Lane { queue, later } in self.disk.errands.lanes.values_mut() {
            while let Some(errand) = later.pop_front() {
                if let Err(refused) = queue.try_send(errand) {
                    later.push_front(refused.into_inner());
                    break;
                }
            }
        }
    }

    /// Goes on with the requests that waited for errands.
    pub(in crate::runtime) fn finish_errands(&mut self) {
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
                Finished::Reworked(partition, result) => {
                    self.on_reworked(&partition, result);
                    self.go_on_with(partition);
                }
                Finished::Prepared(partition) => self.go_on_with(partition),
            }
        }
    }

    /// Goes on with a log that an errand has given back.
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

    pub(in crate::runtime) fn errand_done(&mut self, done: ErrandDone) {
        self.disk.errands.under_way = self.disk.errands.under_way.saturating_sub(1);
        self.disk.errands.moved_at = self.now();
        self.volume.errand_done(done);
        self.check_failed();
    }
}
