//! A client without retries that sends single records, and notes the first refusal because of a full disk.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_client::{RawProducer, RawReport};
use plimsoll_host::{Host, Task};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::{ErrorDetail, Reason};

use crate::hammer::batch_of;

/// A first refusal.
#[derive(Clone, Debug)]
pub(super) struct First {
    pub(super) at: Duration,
    pub(super) detail: ErrorDetail,
}

/// The probing client; it stops when dropped.
#[derive(Debug)]
pub(super) struct RefusalProbe {
    found: Arc<Mutex<Found>>,
    _task: Task,
}

#[derive(Debug, Default)]
struct Found {
    first: Option<First>,
    told: RawReport,
}

/// Pause between two produces.
const PAUSE: Duration = Duration::from_millis(5);

impl RefusalProbe {
    /// Starts to send small records to one partition. Accepted records stay there, so choose a partition whose
    /// content does not matter.
    pub(super) fn start(host: &Host, producer: RawProducer) -> Self {
        let found = Arc::new(Mutex::new(Found::default()));
        let task = host.tasks.spawn("probe", run(host.clone(), producer, Arc::clone(&found)));
        Self { found, _task: task }
    }

    /// The first refusal for a full disk, if there was one.
    pub(super) fn first(&self) -> Option<First> {
        self.found.lock().ignore_poison().first.clone()
    }

    /// The answers that the client has got so far.
    pub(super) fn told(&self) -> RawReport {
        self.found.lock().ignore_poison().told.clone()
    }
}

async fn run(host: Host, producer: RawProducer, found: Arc<Mutex<Found>>) {
    let Ok(batch) = batch_of(b"probe", host.clock.wall_ms()) else { return };
    while let Ok(report) = producer.run_batch(batch.clone(), 1, || false).await {
        note(&found, host.clock.now(), report);
        host.clock.sleep(PAUSE).await;
    }
}

fn note(found: &Mutex<Found>, at: Duration, report: RawReport) {
    let mut found = found.lock().ignore_poison();
    let full = report.first_refusal.as_ref().filter(|detail| detail.reason() == Reason::DiskFull);
    if let (None, Some(detail)) = (&found.first, full) {
        found.first = Some(First { at, detail: detail.clone() });
    }
    found.told.add(report);
}

/// Prints all fields of a refusal as a plain client gets them.
pub(super) fn in_full(detail: &ErrorDetail) -> String {
    use std::fmt::Write as _;
    let mut text = format!(
        "reason = {}  outcome = {}  retry_after = {} ms\nmessage = {:?}",
        plimsoll_proto::status::reason_name(detail.reason()),
        detail.outcome().as_str_name().trim_start_matches("OUTCOME_"),
        detail.retry_after_ms,
        detail.message
    );
    if let Some(disk) = &detail.disk {
        let _infallible = write!(
            text,
            "\ndisk: spu = {}  path = {}  cause = {}  level = {}\n      free = {} bytes  needed = {} bytes  capacity = {} bytes",
            disk.spu_id,
            disk.path,
            disk.cause().as_str_name().trim_start_matches("DISK_CAUSE_"),
            disk.level().as_str_name().trim_start_matches("DISK_LEVEL_"),
            disk.free_bytes,
            disk.needed_bytes,
            disk.capacity_bytes
        );
    }
    if let Some(leader) = detail.leader.as_ref().filter(|leader| leader.spu_id != 0) {
        let _infallible = write!(
            text,
            "\nleader: spu = {}  address = {}  epoch = {}",
            leader.spu_id, leader.address, leader.leader_epoch
        );
    }
    text
}
