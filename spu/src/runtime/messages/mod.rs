//! Everything that passes between the handle of a node and a worker: requests go in, and the published state comes out.

pub(crate) mod view;
pub(crate) mod watcher;
pub(crate) mod work;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_host::MigrationTarget;
use plimsoll_proto::ids::VolumeId;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;
use tokio::sync::{mpsc, watch};

use self::view::VolumeView;
use self::work::{QueuedProduce, Work};
use super::meter::Meter;
use super::refusal::VolumeLocation;

/// The queues of a worker, and the state that it publishes.
#[derive(Clone, Debug)]
pub(crate) struct WorkerHandle {
    pub(crate) id: VolumeId,
    pub(crate) place: VolumeLocation,
    pub(crate) produce: mpsc::Sender<Vec<QueuedProduce>>,
    pub(crate) work: mpsc::Sender<Work>,
    pub(crate) view: watch::Receiver<Arc<VolumeView>>,
    pub(crate) activity: Activity,
    pub(crate) migration_target: MigrationTarget,
}

/// Counts that stay current even while the worker is stuck.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    /// End of the worker's last turn, in milliseconds on the host's clock.
    turned_ms: Arc<AtomicU64>,
    meter: Arc<Meter>,
}

impl Activity {
    pub(crate) fn mark(&self, now: Duration) {
        self.turned_ms.store(millis(now), Ordering::Relaxed);
    }

    pub(crate) fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(Duration::from_millis(self.turned_ms.load(Ordering::Relaxed)))
    }

    pub(crate) fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Number of batches that were refused because of the disk.
    pub(crate) fn refused(&self) -> u64 {
        self.meter.refused.of(v1::Reason::DiskFull) + self.meter.refused.of(v1::Reason::VolumeFailed)
    }
}
