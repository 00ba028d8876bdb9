//! Growth of offset stores. It takes only room that the volume can spare, and no commit of a known key depends on it.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId};
use plimsoll_proto::numbers::saturate;

use super::{Entry, OffsetStores};
use crate::fs::{Disk, DiskError};
use crate::log::AppendError;
use crate::offsets::{Extension, OffsetsError, StoreRoom, StoreSize};
use crate::volume::Volume;
use crate::volume::accounts::Usage;
use crate::volume::context::Context;
use crate::volume::jobs::{JobKind, Task};

/// Bytes that one job adds. Flushes of the volume wait for it.
const STEP_BYTES: u64 = 2 << 20;
/// Pause after the disk has refused a step.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// State of the extensions of one store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Growth {
    Idle,
    /// A job adds this many bytes.
    Extending {
        bytes: u64,
    },
    /// The store counts as unable to grow.
    Refused {
        until: Duration,
    },
}

impl Growth {
    fn is_refused(self, now: Duration) -> bool {
        matches!(self, Self::Refused { until } if now < until)
    }

    pub(super) fn bytes_in_flight(self) -> u64 {
        if let Self::Extending { bytes } = self { bytes } else { 0 }
    }
}

/// Size and use of a store. The stores of a volume fill alike, so each one may count on an equal part of the room.
pub(crate) fn room(stores: &OffsetStores, partition: &PartitionId, cx: &Context) -> Option<StoreRoom> {
    let (entry, count) = (stores.0.get(partition)?, saturate::<u64>(stores.0.len()));
    let free_bytes = if entry.growth.is_refused(cx.time.now()) { 0 } else { spare_bytes(cx) / count };
    Some(entry.store.get().room(free_bytes, cx.space.view().capacity_bytes))
}

/// Bytes that stores may take without delaying producers.
fn spare_bytes(cx: &Context) -> u64 {
    let view = cx.space.view();
    if !view.known || view.level >= DiskLevel::ReadOnly || !cx.run.is_written() {
        return 0;
    }
    view.facts.free_bytes.saturating_sub(cx.space.marks().bytes(DiskLevel::Throttle).enter + 1)
}

pub(crate) fn follow(stores: &mut OffsetStores, partition: &PartitionId, wanted_bytes: u64) {
    if let Some(entry) = stores.0.get_mut(partition) {
        entry.store.want(wanted_bytes);
    }
}

/// Decides about the size as the leader. Returns true if it has appended a snapshot.
pub(crate) fn lead(
    stores: &mut OffsetStores,
    partition: &PartitionId,
    (followers, epoch, wall_ms): (StoreSize, LeaderEpoch, u64),
    cx: &mut Context,
) -> Result<bool, OffsetsError> {
    cx.check_open(0)?;
    stores.for_change(partition, cx).ok_or(AppendError::NotFound)?;
    let own = room(stores, partition, cx).ok_or(AppendError::NotFound)?.size;
    stores.write(partition, cx, |store| store.lead_growth(own.least(followers), epoch, wall_ms))
}

/// Begins the next step for each store that is smaller than it should be.
pub(crate) fn grow(stores: &mut OffsetStores, cx: &mut Context) {
    let in_flight: u64 = stores.0.values().map(|entry| entry.growth.bytes_in_flight()).sum();
    let mut spare_bytes = spare_bytes(cx).saturating_sub(in_flight);
    for entry in stores.0.values_mut() {
        spare_bytes = spare_bytes.saturating_sub(extend(entry, spare_bytes, cx));
    }
}

/// Returns the bytes that a new job adds.
fn extend(Entry { store, growth, .. }: &mut Entry, spare_bytes: u64, cx: &mut Context) -> u64 {
    let Some(store) = store.get_mut() else { return 0 };
    let (lacking, now) = (store.lacking_bytes(), cx.time.now());
    if lacking == 0 || lacking > spare_bytes || growth.bytes_in_flight() > 0 || growth.is_refused(now) {
        return 0;
    }
    let bytes = lacking.min(STEP_BYTES);
    match store.begin_extension(cx.disk.as_ref(), bytes) {
        Ok(None) => {}
        Ok(Some(extension)) => {
            *growth = Growth::Extending { bytes };
            cx.jobs.push(Extend(extension));
        }
        Err(error) => {
            *growth = Growth::Refused { until: now + REFUSED_PAUSE };
            // Growth waits for space, and for the scrub to restore a removed file.
            if !matches!(error, DiskError::OutOfSpace { .. } | DiskError::NotFound { .. }) {
                cx.failed(&error);
            }
        }
    }
    growth.bytes_in_flight()
}

struct Extend(Extension);

impl Task for Extend {
    /// Its sync may be the only one that hears of lost commits, so no flush may overtake its result.
    fn kind(&self) -> JobKind {
        JobKind::Flush
    }

    fn run(&mut self, _: &dyn Disk) -> Result<(), DiskError> {
        self.0.run()
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let (extension, cx) = (self.0, &mut volume.cx);
        let entry = volume.partitions.stores.0.get_mut(&extension.partition);
        let Some(entry) = entry.filter(|entry| extension.is_of(entry.store.get())) else { return result };
        if result.is_ok() {
            entry.growth = Growth::Idle;
            cx.space.account(Usage::NONE, Usage::written(extension.bytes()));
        } else {
            entry.growth = Growth::Refused { until: cx.time.now() + REFUSED_PAUSE };
        }
        entry.store.end_extension(extension, result.clone());
        cx.sample_now();
        result
    }
}
