//! Asks the disk for its free space on a thread of its own.
//!
//! While `statvfs` runs and its answer waits in a queue, the volume goes on writing. So an answer is combined
//! with the volume's accounts from *before* the request. Bytes written since then are deducted from the free
//! space. The answer does not count at all if the volume has learnt something newer in the meantime.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::fs::{DiskError, SharedDisk, SpaceSample};

/// Accounts of a volume that its sampler reads.
#[derive(Debug, Default)]
pub(super) struct Meter {
    committed_total: AtomicU64,
    preallocated: AtomicU64,
    /// Rises whenever the volume learns about its free space in another way than from a sampler.
    epoch: AtomicU64,
}

impl Meter {
    pub(super) fn set(&self, committed_total: u64, preallocated: u64) {
        self.committed_total.store(committed_total, Ordering::Release);
        self.preallocated.store(preallocated, Ordering::Release);
    }

    /// Makes all samples late that were requested before now.
    pub(super) fn outdate_samples(&self) {
        self.epoch.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn is_late(&self, measured: &Measured) -> bool {
        measured.epoch != self.epoch.load(Ordering::Acquire)
    }
}

/// Takes samples for [`super::Volume::observe_measured`]. All clones share the same state.
#[derive(Clone)]
pub struct SpaceSampler {
    disk: SharedDisk,
    meter: Arc<Meter>,
}

/// An answer of the disk, and the volume's accounts from before the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Measured {
    /// The answer of the disk.
    pub result: Result<SpaceSample, DiskError>,
    pub(super) committed_before: u64,
    pub(super) preallocated_before: u64,
    epoch: u64,
}

impl SpaceSampler {
    pub(super) fn new(disk: SharedDisk, meter: Arc<Meter>) -> Self {
        Self { disk, meter }
    }

    /// Asks the disk. May block forever if the mount hangs.
    pub fn sample(&self) -> Measured {
        let epoch = self.meter.epoch.load(Ordering::Acquire);
        let committed_before = self.meter.committed_total.load(Ordering::Acquire);
        let preallocated_before = self.meter.preallocated.load(Ordering::Acquire);
        Measured { result: self.disk.space(), committed_before, preallocated_before, epoch }
    }
}

impl std::fmt::Debug for SpaceSampler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SpaceSampler").field("disk", &self.disk.label()).finish_non_exhaustive()
    }
}
