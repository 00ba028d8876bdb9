//! Opening a node. Each volume gets its own thread.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_host::log_budget::LogBudget;
use plimsoll_host::memory::MemoryParts;
use plimsoll_proto::ids::{ClusterId, SpuId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_storage::fs::{DiskError, SharedDisk};
use plimsoll_storage::log::PRODUCER_MEMORY_BYTES;
use plimsoll_storage::space::MarkSettings;
use plimsoll_storage::volume::{OpenError, VolumeSettings};
use tokio::sync::{mpsc, oneshot};

use super::handle::NodeHandle;
use super::shared::missing::MissingVolume;
use super::shared::{Routes, Shared, memory, open_files};
use super::worker::repair::scrubber::ScrubSettings;
use super::worker::start::{Start, VolumeOpened};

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
    /// See [`VolumeSettings::small_batch_bytes`].
    pub small_batch_bytes: usize,
    /// Size of the journal and the ballast of a controller in the same process and data directory. It does not count as other files. Default 0.
    pub controller_bytes: u64,
    /// Time and speed of scrubs.
    pub scrub: ScrubSettings,
    /// A thread may stay awake between small batches that come quickly. Default true.
    pub busy_poll: bool,
    /// Memory of the whole node in bytes, which is divided into [`MemoryParts`]. Default 1 GiB.
    pub memory_bytes: u64,
    /// A lower limit for the bytes of requests in flight. Default none.
    pub in_flight_bytes_max: Option<u64>,
}

impl VolumeTuning {
    /// Lets logs keep half of `free_files` open, but at most 4,096. The number never falls.
    #[must_use]
    pub fn with_free_files(self, free_files: u64) -> Self {
        let half = saturate::<usize>(free_files / 2);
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
            controller_bytes: 0,
            open_logs_max: 256,
            small_batch_bytes: VolumeSettings::SMALL_BATCH_BYTES,
            scrub: ScrubSettings::default(),
            busy_poll: false,
            memory_bytes: 1 << 30,
            in_flight_bytes_max: None,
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

/// Opens storage nodes; see [`Node::open`].
#[derive(Debug)]
pub struct Node;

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
        let parts = MemoryParts::of(settings.tuning.memory_bytes, settings.tuning.in_flight_bytes_max);
        let producers_max = parts.producers.size() / PRODUCER_MEMORY_BYTES;
        let shared = Arc::new(Shared::new(settings.spu_id, settings.cluster_id, settings.missing, parts));
        let (control, requests) = mpsc::channel(CONTROL_QUEUE);
        let log_budget = LogBudget::new();
        memory::watch(&host, &shared, &log_budget);
        open_files::watch(&host, &shared);
        let mut opening = Vec::new();
        for (number, disk) in settings.disks.iter().enumerate() {
            let (tell, told) = oneshot::channel();
            let start = Start {
                host: host.clone(),
                shared: shared.clone(),
                settings: VolumeSettings {
                    byte_limit: settings.byte_limit,
                    marks: settings.tuning.marks,
                    dirty_bytes_max: settings.tuning.dirty_bytes_max,
                    open_logs_max: settings.tuning.open_logs_max,
                    small_batch_bytes: settings.tuning.small_batch_bytes,
                    producers_max,
                    reserve_bytes: settings.tuning.reserve_bytes,
                    retention_interval: settings.tuning.retention_interval,
                    ..VolumeSettings::new(settings.cluster_id, settings.spu_id, VolumeId(host.random.id16()))
                }
                .one_of(settings.disks.len()),
                disk: disk.clone(),
                scrub: settings.tuning.scrub,
                busy_poll: settings.tuning.busy_poll,
                controller_bytes: settings.tuning.controller_bytes,
                control: control.clone(),
                log_budget: log_budget.clone(),
            };
            host.tasks.spawn_migration_target(&format!("volume-{number}"), start.run(tell));
            opening.push(told);
        }

        let mut report = OpenReport::default();
        let mut workers = BTreeMap::new();
        let mut found = BTreeMap::new();
        let mut forbidden = None;
        for told in opening {
            match told.await {
                Ok(Ok((worker, opened, partitions))) => {
                    for partition in partitions {
                        // Only the metadata tells which of two logs counts.
                        found.entry(partition).and_modify(|volume| *volume = None).or_insert(Some(opened.id));
                    }
                    report.volumes.push(opened);
                    workers.insert(worker.id, worker);
                }
                Ok(Err(error)) if forbids_start(&error) => forbidden = Some(error),
                Ok(Err(error)) => report.failed.push(error),
                // The thread ended without an answer. Only a panic does that.
                Err(_) => report.failed.push(thread_died()),
            }
        }
        let failure = forbidden.or_else(|| report.failed.first().filter(|_| workers.is_empty()).cloned());
        let by_partition =
            found.into_iter().filter_map(|(partition, volume)| Some((partition, volume?))).collect();
        shared.routes.send_modify(|routes| {
            *routes = Arc::new(Routes { image: routes.image.clone(), by_partition });
        });
        let handle = NodeHandle::new(host, shared, workers, Mutex::new(Some(requests)));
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
