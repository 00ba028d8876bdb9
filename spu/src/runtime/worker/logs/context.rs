//! The surroundings of a worker: its node, the clock, the controllers and the log.

use std::sync::Arc;

use plimsoll_host::Clock;
use plimsoll_host::log_budget::{Key, LogBudget};
use plimsoll_proto::ids::{Incarnation, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_storage::fs::DiskError;
use tokio::sync::mpsc;

use crate::runtime::messages::Activity;
use crate::runtime::meter::Meter;
use crate::runtime::refusal::{self, VolumeLocation};
use crate::runtime::request::ControlRequest;
use crate::runtime::shared::Shared;

/// Nothing in it belongs to one part of the worker, so every part may use it.
pub(crate) struct Context {
    pub(crate) clock: Clock,
    pub(crate) shared: Arc<Shared>,
    pub(crate) place: VolumeLocation,
    pub(crate) activity: Activity,
    control: mpsc::Sender<ControlRequest>,
    log_budget: LogBudget,
}

impl Context {
    pub(crate) fn new(
        clock: Clock,
        shared: Arc<Shared>,
        place: VolumeLocation,
        control: mpsc::Sender<ControlRequest>,
        log_budget: LogBudget,
    ) -> Self {
        let activity = Activity::default();
        activity.mark(clock.now());
        Self { clock, shared, place, activity, control, log_budget }
    }

    pub(crate) fn spu(&self) -> SpuId {
        self.shared.spu
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.shared.image()
    }

    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.shared.incarnation()
    }

    pub(crate) fn lease_runs(&self) -> bool {
        self.shared.lease.borrow().runs(self.clock.now())
    }

    pub(crate) fn meter(&self) -> &Meter {
        self.activity.meter()
    }

    /// Cluster time, or an estimate while it is unknown. The volume deletes nothing because of its age while
    /// it has only an estimate.
    pub(crate) fn cluster_ms(&self) -> u64 {
        self.shared.time.borrow().guess(self.clock.now(), self.clock.wall_ms())
    }

    /// The refusal for a partition that this node does not lead. It names the leader.
    pub(crate) fn not_leader(&self, partition: &PartitionId) -> ErrorDetail {
        refusal::not_leader(partition, Shared::hint(&self.image(), partition), self.spu())
    }

    /// Queues a request to the controllers. If the queue is full, drops the request and returns false.
    pub(crate) fn ask_controllers(&self, request: ControlRequest) -> bool {
        self.control.try_send(request).is_ok()
    }

    /// Logs a problem that may repeat, within the log budget.
    pub(crate) fn report(&self, subject: String, kind: &'static str, text: &str) {
        let key = Key::new("volume", subject.clone(), kind);
        if let Some(suppressed) = self.log_budget.report(key, self.clock.now()) {
            tracing::warn!(volume = %self.place.path, subject, suppressed, "{kind}: {text}");
        }
    }

    /// Logs an event that many replicas may have at the same time. The first one gets a line. Later lines
    /// count the others.
    pub(crate) fn tell(&self, partition: &PartitionId, what: &'static str) {
        let key = Key::new("volume", self.place.path.clone(), what);
        if let Some(suppressed) = self.log_budget.report(key, self.clock.now()) {
            tracing::info!(volume = %self.place.path, %partition, suppressed, "{what}");
        }
    }

    pub(crate) fn report_disk_error(&self, kind: &'static str, error: &DiskError) {
        if !matches!(error, DiskError::OutOfSpace { .. }) {
            self.report(self.place.path.clone(), kind, &error.to_string());
        }
    }
}
