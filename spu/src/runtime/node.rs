//! Opening a node. Each volume gets its own thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use plimsoll_host::log_budget::LogBudget;
use plimsoll_host::memory::Assessment;
use plimsoll_host::{Host, OpenFiles};
use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::ids::{ClusterId, PartitionId, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::fs::{DiskError, SharedDisk};
use plimsoll_storage::log::FlushPolicy;
use plimsoll_storage::space::MarkSettings;
use plimsoll_storage::volume::{OpenError, Volume, VolumeSettings};
use tokio::sync::{mpsc, oneshot, watch};

use super::busy_poll::BusyPoll;
use super::cluster_time::ClusterTime;
use super::copies::handover::Handovers;
use super::copies::scrub::{self, ScrubSettings};
use super::copies::{Copies, Doubts, Repairs};
use super::disk::DiskWatch;
use super::disk::byte_limit::ByteLimit;
use super::disk::jobs::BackgroundJobs;
use super::disk::levels::LevelLog;
use super::disk::missing::MissingVolume;
use super::disk::rebuild::Rebuilding;
use super::disk::samples::sample_space;
use super::handle::NodeHandle;
use super::job::ControlRequest;
use super::metrics::{NodeMeter, Surveyor, Tracked};
use super::records::Pending;
use super::records::offsets::GroupFloors;
use super::refusal::Place;
use super::replica::Replica;
use super::topic_limit::{Shares, SizeExchange};
use super::work::{Gate, Pulse, Routes, Shared, VolumeDoor, VolumeView};
use super::worker::{Inbox, Worker};
use crate::replica::Lease;

/// Largest number of queued batches for one volume.
const PRODUCE_QUEUE: usize = 1024;
/// Largest number of other queued requests for one volume.
const WORK_QUEUE: usize = 1024;
/// Largest number of queued requests to the controllers. If the queue is full, the worker asks again later.
const CONTROL_QUEUE: usize = 1024;

/// Settings of a node.
#[derive(Clone)]
pub struct NodeSettings {
    /// The cluster that every data directory must belong to.
    pub cluster_id: ClusterId,
    /// This node.
    pub spu_id: SpuId,
    /// The data directories, one volume each. At least one, unless `missing` has one.
    pub disks: Vec<SharedDisk>,
    /// Volumes of which only an empty directory exists. The node reports them and stores nothing there.
    pub missing: Vec<MissingVolume>,
    /// Bytes that each volume may use, even if its filesystem has more. Default none.
    pub byte_limit: Option<u64>,
    /// Settings that all volumes share.
    pub tuning: VolumeTuning,
}

/// Settings of every volume of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeTuning {
    /// Thresholds of the disk levels.
    pub marks: MarkSettings,
    /// Bytes kept for later write classes. Default max(1 % of capacity, 2 MiB).
    pub reserve_bytes: Option<u64>,
    /// Time between two retention runs over all logs when there is no pressure. Default 5 minutes.
    pub retention_interval: Duration,
    /// Bytes of records that the page cache may hold before the devices get them, for all volumes together. Default
    /// 64 MiB.
    pub dirty_bytes_max: u64,
    /// Number of logs that keep their file open, for all volumes together. Default 256.
    pub open_logs_max: usize,
    /// Time and speed of scrubs.
    pub scrub: ScrubSettings,
    /// A thread may stay awake between small batches that come quickly. Default true.
    pub busy_poll: bool,
}

impl VolumeTuning {
    /// Lets logs keep half of `free_files` open, but at most 4,096. The number never falls.
    #[must_use]
    pub fn with_free_files(self, free_files: u64) -> Self {
        let half = usize::try_from(free_files / 2).unwrap_or(usize::MAX);
        Self { open_logs_max: half.min(4096).max(self.open_logs_max), ..self }
    }
}

impl Default for VolumeTuning {
    fn default() -> Self {
        Self {
            marks: MarkSettings::default(),
            reserve_bytes: None,
            retention_interval: Duration::from_secs(5 * 60),
            dirty_bytes_max: 64 << 20,
            open_logs_max: 256,
            scrub: ScrubSettings::default(),
            busy_poll: true,
        }
    }
}

/// Reason for which a node can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The settings have no data directory.
    #[error("a storage node needs at least one data directory")]
    NoVolume,
    /// A directory is in use or belongs to another node, its marks are wrong, or no volume at all can be
    /// opened. `Locked` and `ForeignIdentity` are exit code 5.
    #[error(transparent)]
    Volume(#[from] OpenError),
}

/// Returns whether an error forbids the start of the node, even if its other volumes open. It does if the
/// configuration is wrong, or if somebody else owns or uses the directory. A broken device does not forbid
/// the start.
fn forbids_start(error: &OpenError) -> bool {
    match error {
        OpenError::Locked { .. }
        | OpenError::ForeignIdentity { .. }
        | OpenError::Marks { .. }
        | OpenError::NewerLevel { .. } => true,
        OpenError::Disk { error, .. } => matches!(error, DiskError::Locked),
        OpenError::BadIdentity { .. } => false,
    }
}

/// Findings of opening a node, in the order of the settings.
#[derive(Clone, Debug, Default)]
pub struct OpenReport {
    /// The opened volumes.
    pub volumes: Vec<VolumeOpened>,
    /// Errors of volumes that can't be opened. The node runs without them. Its registration does not name
    /// them, so the controllers mark them as failed.
    pub failed: Vec<OpenError>,
}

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
    /// Number of replicas on it.
    pub replicas: usize,
    /// Findings of the recovery.
    pub recovery: plimsoll_storage::volume::OpenReport,
}

/// Opens storage nodes; see [`Node::open`].
#[derive(Debug)]
pub struct Node;

/// Result of a thread that has opened its volume, with the replicas that it found.
type Opened = (VolumeDoor, VolumeOpened, Vec<PartitionId>);

impl Node {
    /// Opens every volume and starts its worker. Needs no free space. If a device is broken, the node runs
    /// without its volume, as long as another volume opens.
    ///
    /// # Errors
    /// [`NodeError`]; then nothing runs.
    pub async fn open(host: Host, settings: NodeSettings) -> Result<(NodeHandle, OpenReport), NodeError> {
        if settings.disks.is_empty() && settings.missing.is_empty() {
            return Err(NodeError::NoVolume);
        }
        let image = Arc::new(MetadataImage::empty());
        let shared = Arc::new(Shared {
            spu: settings.spu_id,
            cluster_id: settings.cluster_id,
            missing: settings.missing,
            routes: watch::Sender::new(Arc::new(Routes { image, by_partition: BTreeMap::new() })),
            identity: watch::Sender::new(None),
            lease: watch::Sender::new(Lease::new()),
            time: watch::Sender::new(ClusterTime::default()),
            group_floors: watch::Sender::new(GroupFloors::default()),
            following: watch::Sender::new(0),
            followers_synced: watch::Sender::new(()),
            stopping: watch::Sender::new(false),
            memory: watch::Sender::new(Assessment::default()),
            open_files: watch::Sender::new(OpenFiles::default()),
            readiness: super::metrics::Readiness::default(),
            meter: NodeMeter::default(),
            quotas: super::quotas::QuotaUse::default(),
            topic_sizes: SizeExchange::default(),
        });
        let (control, requests) = mpsc::channel(CONTROL_QUEUE);
        let log_budget = LogBudget::new();
        super::memory::watch(&host, &shared, &log_budget);
        super::process::watch(&host, &shared);
        let mut opening = Vec::new();
        for (number, disk) in settings.disks.iter().enumerate() {
            let (tell, told) = oneshot::channel();
            let plan = Plan {
                host: host.clone(),
                shared: shared.clone(),
                settings: VolumeSettings {
                    byte_limit: settings.byte_limit,
                    marks: settings.tuning.marks,
                    dirty_bytes_max: settings.tuning.dirty_bytes_max,
                    open_logs_max: settings.tuning.open_logs_max,
                    reserve_bytes: settings.tuning.reserve_bytes,
                    retention_interval: settings.tuning.retention_interval,
                    ..VolumeSettings::new(settings.cluster_id, settings.spu_id, VolumeId(host.random.id16()))
                }
                .one_of(settings.disks.len()),
                disk: disk.clone(),
                scrub: settings.tuning.scrub,
                busy_poll: settings.tuning.busy_poll,
                control: control.clone(),
                log_budget: log_budget.clone(),
            };
            host.tasks.spawn_thread_for_guests(&format!("volume-{number}"), plan.run(tell));
            opening.push(told);
        }

        let mut report = OpenReport::default();
        let mut doors = BTreeMap::new();
        let mut found = BTreeMap::new();
        let mut forbidden = None;
        for told in opening {
            match told.await {
                Ok(Ok((door, opened, partitions))) => {
                    found.extend(partitions.into_iter().map(|partition| (partition, opened.id)));
                    report.volumes.push(opened);
                    doors.insert(door.id, door);
                }
                Ok(Err(error)) if forbids_start(&error) => forbidden = Some(error),
                Ok(Err(error)) => report.failed.push(error),
                // The thread ended without an answer. Only a panic does that.
                Err(_) => report.failed.push(thread_died()),
            }
        }
        let failure = forbidden.or_else(|| report.failed.first().filter(|_| doors.is_empty()).cloned());
        shared.routes.send_modify(|routes| {
            *routes = Arc::new(Routes { image: routes.image.clone(), by_partition: found });
        });
        let handle = NodeHandle::new(host, shared, doors, Mutex::new(Some(requests)));
        if let Some(error) = failure {
            handle.shut_down().await;
            return Err(error.into());
        }
        Ok((handle, report))
    }
}

fn thread_died() -> OpenError {
    OpenError::Disk {
        directory: "a data directory".to_owned(),
        error: DiskError::Unknown { errno: 0, operation: "open" },
    }
}

/// Everything that a thread needs to open its volume and to run the worker.
struct Plan {
    host: Host,
    shared: Arc<Shared>,
    settings: VolumeSettings,
    disk: SharedDisk,
    scrub: ScrubSettings,
    busy_poll: bool,
    control: mpsc::Sender<ControlRequest>,
    log_budget: LogBudget,
}

impl Plan {
    async fn run(self, tell: oneshot::Sender<Result<Opened, OpenError>>) {
        let now = self.host.clock.now();
        let mut limit = ByteLimit::new(self.settings.byte_limit);
        let settings = VolumeSettings { byte_limit: limit.read(self.disk.as_ref()), ..self.settings.clone() };
        let opened = Volume::open(self.disk.clone(), settings, now, None);
        match opened {
            Ok((volume, recovery)) => {
                let (worker, opened) = self.assemble(volume, recovery, limit, now);
                if tell.send(Ok(opened)).is_ok() {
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
        recovery: plimsoll_storage::volume::OpenReport,
        limit: ByteLimit,
        now: Duration,
    ) -> (Worker, Opened) {
        let facts = volume.facts();
        self.shared.time.send_if_modified(|time| {
            time.remember(volume.clock_ahead_ms());
            false
        });
        let place = Place { spu: self.shared.spu, volume: volume.id(), path: self.disk.label() };
        let partitions = volume.partitions();
        let opened = VolumeOpened {
            id: place.volume,
            path: place.path.clone(),
            capacity_bytes: facts.capacity_bytes,
            level: facts.level,
            cause: facts.cause,
            free_bytes: facts.free_bytes,
            replicas: partitions.len(),
            recovery,
        };
        let (produce, produce_queue) = mpsc::channel(PRODUCE_QUEUE);
        let (work, work_queue) = mpsc::channel(WORK_QUEUE);
        let view = VolumeView {
            facts: v1::VolumeFacts::default(),
            level: facts.level,
            gate: Gate::Open,
            replicas: Arc::default(),
            survey: Arc::default(),
            reserve_bytes: facts.reserve_bytes,
            unwritten_bytes: 0,
            is_behind: false,
            samples_rejected: 0,
            sampled_at: now,
        };
        let (view, view_seen) = watch::channel(Arc::new(view));
        let pulse = Pulse::default();
        pulse.beat(now);
        let (samples, samples_seen) = watch::channel(None);
        let (sample_pause, pause_seen) = watch::channel(volume.next_sample_in());
        let (host, sampler, disk) = (self.host.clone(), volume.sampler(), self.disk.clone());
        self.host.tasks.spawn_thread("space", move || {
            Box::pin(sample_space(host, sampler, disk, limit, samples, pause_seen))
        });

        let scrubbing = scrub::start(&self.host, self.disk.clone(), &work, self.scrub);
        let seats = self.host.tasks.seats();
        let jobs = BackgroundJobs::start(&self.host, &work, &pulse, self.busy_poll.then_some(&seats));
        let door = VolumeDoor {
            id: place.volume,
            place: place.clone(),
            produce,
            work,
            view: view_seen,
            pulse: pulse.clone(),
            seats: seats.clone(),
        };
        // Replicas with `flush = ack` have lost nothing. The metadata will tell which ones these are, and
        // `Worker::reconcile` then removes them.
        let mut cache_lost: BTreeSet<PartitionId> =
            if opened.recovery.loss_untold { partitions.iter().copied().collect() } else { BTreeSet::new() };
        // A damaged offset store is treated like a replica that lost its page cache.
        let damaged = opened.recovery.damaged.iter().map(|range| range.partition);
        cache_lost.extend(damaged.filter(|partition| volume.is_offset_store(partition)));
        let mut worker = Worker {
            inbox: Inbox {
                produce: produce_queue,
                work: work_queue,
                routes: self.shared.routes.subscribe(),
                samples: samples_seen,
                cluster_time: self.shared.time.subscribe(),
            },
            host: self.host,
            shared: self.shared,
            place,
            volume,
            replicas: BTreeMap::new(),
            pending: Pending::default(),
            disk: DiskWatch {
                levels: LevelLog::new(facts.level, now),
                sampled_at: now,
                answered_at: now,
                sample_pause,
                asked: None,
                shown_at: None,
                reported_at: None,
                failed: false,
                forgot_at: None,
                rebuilding: Rebuilding::default(),
                jobs,
            },
            copies: Copies {
                doubts: Doubts {
                    cache_lost,
                    lost_ends: opened.recovery.lost_ends.iter().copied().collect(),
                    unsure: BTreeMap::new(),
                    opened_late: BTreeMap::new(),
                },
                repairs: Repairs {
                    damaged: BTreeMap::new(),
                    under_way: None,
                    mended_bytes: 0,
                    lost_records: 0,
                    scrubbing,
                },
                handovers: Handovers::default(),
                proposals: FuturesUnordered::new(),
                answers: 0,
                replica_stops: 0,
            },
            control: self.control,
            view,
            pulse,
            seats,
            busy_poll: self.busy_poll.then(BusyPoll::default),
            surveyor: Surveyor::default(),
            shares: Shares::default(),
            unfinished: false,
            retried_at: now,
            log_budget: self.log_budget,
            ticked_at: None,
        };
        worker.adopt(&partitions);
        for range in &opened.recovery.damaged {
            worker.note_damage(range.partition, false);
        }
        worker.publish(now);
        (worker, (door, opened, partitions))
    }
}

impl Worker {
    /// Takes the replicas that were found on the volume. They have no role yet, but already serve reads that
    /// accept any replica.
    pub(super) fn adopt(&mut self, partitions: &[PartitionId]) {
        for partition in partitions {
            let settings =
                plimsoll_storage::log::LogSettings { flush: FlushPolicy::Os, ..Default::default() };
            let tracked = Tracked::new(self.shared.meter.topics.of(partition.topic_id));
            let replica = Replica { is_unproven: true, ..Replica::new(settings, tracked) };
            self.replicas.insert(*partition, replica);
        }
    }
}
