//! Opens a volume, and starts its worker with the threads that help it.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_host::log_budget::LogBudget;
use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::ids::{PartitionId, VolumeId};
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::volume::{OpenError, Volume, VolumeSettings};
use tokio::sync::{mpsc, oneshot, watch};

use super::Worker;
use super::accounts::RoomAccounts;
use super::backup::copied::CopiedLogs;
use super::backup::refills::Refills;
use super::busy_poll::BusyPoll;
use super::disk::byte_limit::ByteLimit;
use super::disk::rebuild::Rebuilding;
use super::disk::samples::sample_space;
use super::disk::shortage;
use super::disk::watch::DiskWatch;
use super::inbox::{Inbox, ProduceQueue};
use super::jobs::BackgroundJobs;
use super::logs::LocalLogs;
use super::logs::context::Context;
use super::postponed::Postponed;
use super::publish::Publisher;
use super::reconcile::Retry;
use super::records::acks::Acknowledger;
use super::records::appends::Appends;
use super::records::offsets::Offsets;
use super::records::reads::Reads;
use super::records::uploads::Uploads;
use super::repair::Repairs;
use super::repair::scrub::Scrubbing;
use super::repair::scrubber::ScrubSettings;
use super::replication::followers::Followers;
use super::replication::handovers::Handovers;
use super::replication::leaders::Leaders;
use super::shortened::ShortenedLogs;
use super::topic_limits::Shares;
use crate::runtime::messages::WorkerHandle;
use crate::runtime::refusal::VolumeLocation;
use crate::runtime::request::ControlRequest;
use crate::runtime::shared::Shared;

/// Largest number of queued batches for one volume.
const PRODUCE_QUEUE: usize = 1024;
/// Largest number of other queued requests for one volume.
const WORK_QUEUE: usize = 1024;

/// An opened volume.
#[derive(Clone, Debug)]
pub struct VolumeOpened {
    /// Its identity.
    pub id: VolumeId,
    /// Its directory, for people.
    pub path: String,
    /// Its size in bytes.
    pub capacity_bytes: u64,
    /// Its level.
    pub level: DiskLevel,
    /// Scarce resource; `None` at Normal.
    pub cause: Option<DiskCause>,
    /// Its free bytes.
    pub free_bytes: u64,
    /// A warning for people, if it is short of room.
    pub shortage: Option<String>,
    /// Number of replicas on it.
    pub replicas: usize,
    /// Findings of the recovery.
    pub recovery: plimsoll_storage::volume::OpenReport,
}

/// Result of a thread that has opened its volume, with the replicas that it found.
pub(crate) type Opened = (WorkerHandle, VolumeOpened, Vec<PartitionId>);

/// Everything that a thread needs to open its volume and to run the worker.
pub(crate) struct Start {
    pub(crate) host: Host,
    pub(crate) shared: Arc<Shared>,
    pub(crate) settings: VolumeSettings,
    pub(crate) disk: SharedDisk,
    pub(crate) scrub: ScrubSettings,
    pub(crate) busy_poll: bool,
    pub(crate) controller_bytes: u64,
    pub(crate) control: mpsc::Sender<ControlRequest>,
    pub(crate) log_budget: LogBudget,
}

impl Start {
    /// Tells the result of opening the volume, and then runs the worker until it ends.
    pub(crate) async fn run(self, tell: oneshot::Sender<Result<Opened, OpenError>>) {
        let now = self.host.clock.now();
        let mut limit = ByteLimit::new(self.settings.byte_limit);
        let settings = VolumeSettings { byte_limit: limit.read(self.disk.as_ref()), ..self.settings.clone() };
        match Volume::open(self.disk.clone(), settings, now, None) {
            Ok((volume, recovery)) => {
                let (partitions, facts) = (volume.partitions(), volume.facts());
                let (worker, handle) = self.assemble(volume, &recovery, limit, now);
                let opened = VolumeOpened {
                    id: handle.id,
                    path: handle.place.path.clone(),
                    capacity_bytes: facts.capacity_bytes,
                    shortage: shortage::describe(&facts),
                    level: facts.level,
                    cause: facts.cause,
                    free_bytes: facts.free_bytes,
                    replicas: partitions.len(),
                    recovery,
                };
                if tell.send(Ok((handle, opened, partitions))).is_ok() {
                    worker.run().await;
                }
            }
            // Sending fails if the start was cancelled. There is nothing to close then.
            Err(error) => drop(tell.send(Err(error))),
        }
    }

    fn assemble(
        self,
        volume: Volume,
        recovery: &plimsoll_storage::volume::OpenReport,
        limit: ByteLimit,
        now: Duration,
    ) -> (Worker, WorkerHandle) {
        let Self { host, shared, disk, .. } = self;
        shared.time.send_if_modified(|time| {
            time.remember(now, volume.reached_ms(), volume.clock_ahead_ms());
            false
        });
        let (produce, produce_queue) = mpsc::channel(PRODUCE_QUEUE);
        let (work, work_queue) = mpsc::channel(WORK_QUEUE);
        let (samples, samples_seen) = watch::channel(None);
        let (sample_pause, pause_seen) = watch::channel(volume.space().next_sample_in());
        let (thread, sampler, sampled) = (host.clone(), volume.sampler(), disk.clone());
        host.tasks.spawn_thread("space", move || {
            Box::pin(sample_space(thread, sampler, sampled, limit, samples, pause_seen))
        });
        let place = VolumeLocation { spu: shared.spu, volume: volume.id(), path: disk.label() };
        let migration_target = host.tasks.migration_target();
        let inbox = Inbox {
            produce: ProduceQueue::new(produce_queue),
            work: work_queue,
            routes: shared.routes.subscribe(),
            samples: samples_seen,
            migration_target: migration_target.clone(),
            busy_poll: self.busy_poll.then(BusyPoll::default),
        };
        let context = Context::new(host.clock.clone(), shared, place.clone(), self.control, self.log_budget);
        let activity = context.activity.clone();
        let mut accounts = RoomAccounts::default();
        let mut logs = LocalLogs::new(context, volume, self.controller_bytes);
        recovery
            .failed
            .iter()
            .for_each(|(partition, error)| logs.note_unopened(*partition, error.to_string()));
        accounts.adopt_all(&mut logs);
        logs.after_open(recovery);
        let mut worker = Worker {
            inbox,
            appends: Appends::default(),
            acks: Acknowledger::default(),
            reads: Reads::default(),
            offsets: Offsets::default(),
            postponed: Postponed::default(),
            leaders: Leaders::default(),
            followers: Followers::default(),
            handovers: Handovers::default(),
            repairs: Repairs::default(),
            scrubbing: Scrubbing::start(&host, disk, &work, self.scrub),
            disk: DiskWatch::new(&logs, sample_pause, now),
            rebuilding: Rebuilding::default(),
            jobs: BackgroundJobs::start(&host, &work, &activity, self.busy_poll.then_some(&migration_target)),
            uploads: Uploads::default(),
            copied: CopiedLogs::default(),
            refills: Refills::default(),
            shortened: ShortenedLogs::default(),
            accounts,
            image: logs.context().image(),
            shares: Shares::default(),
            retry: Retry::new(now),
            reconciled_as: None,
            publisher: Publisher::new(&logs.volume().facts(), now),
            tick_at: Duration::ZERO,
            logs,
        };
        worker.repairs.after_open(&worker.logs, &recovery.damaged);
        worker.publish(now);
        let view = worker.publisher.subscribe();
        (worker, WorkerHandle { id: place.volume, place, produce, work, view, activity, migration_target })
    }
}
