//! Questions about the records of a log that wait for their upload.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId};

use crate::log::PartitionLog;
use crate::segment::SealedSegment;
use crate::volume::Volume;
use crate::volume::context::Context;
use crate::volume::retention::evictions;

/// A busy segment is uploaded when it is sealed. Otherwise each batch could become an object.
const IDLE: Duration = Duration::from_secs(1);
/// To make room, a smaller active segment is not worth its requests, unless it rests for this long or the volume is at level Throttle.
const WORTH_BYTES: u64 = 256 << 10;
const RESTS: Duration = Duration::from_secs(600);

/// A log whose records before an offset are uploaded.
#[derive(Clone, Copy)]
pub struct UploadView<'a> {
    log: &'a PartitionLog,
    cx: &'a Context,
    uploaded_to: Offset,
    eviction_violation: Option<&'static str>,
}

impl Volume {
    /// The records of a log from `uploaded_to` on. `None` for an offset store.
    pub fn uploads(&self, partition: &PartitionId, uploaded_to: Offset) -> Option<UploadView<'_>> {
        Some(UploadView {
            log: self.partitions.logs.get(partition)?.log(),
            cx: &self.cx,
            uploaded_to,
            eviction_violation: self.retention.eviction_violation(partition),
        })
    }
}

impl<'a> UploadView<'a> {
    /// The violated rule, if the log has stopped evicting.
    pub fn eviction_violation(self) -> Option<&'static str> {
        self.eviction_violation
    }

    /// True if the volume has so little room that producers should wait for the uploads.
    pub fn is_short(self) -> bool {
        evictions::is_short(self.cx)
    }

    /// End of the records that should be uploaded now: the sealed, settled segments. The active one counts, too, if it is
    /// idle and should be evicted.
    pub fn due_to(self) -> Offset {
        let active = self.log.segments().active();
        let age = self.age(active.last_append_ms);
        let age_max = self.log.settings().tiering.and_then(|tiering| tiering.age_max);
        let is_worth =
            active.size >= WORTH_BYTES || age >= RESTS || self.cx.space.level() >= DiskLevel::Throttle;
        let should_go =
            age_max.is_some_and(|max| age > max) || (is_worth && evictions::lacking_bytes(self.cx) > 0);
        if should_go && age >= IDLE {
            return self.log.transactions().settled_end();
        }
        self.due().last().map_or(self.uploaded_to, |segment| segment.end_offset)
    }

    /// Cleaning may have removed records because of those below this offset.
    pub fn replaced_to(self) -> Offset {
        self.log.cleaning().progress().replaced_to
    }

    /// Bytes of the sealed, settled segments that are not uploaded, and the age of the oldest one.
    pub fn behind(self) -> (u64, Duration) {
        let age = self.due().next().map_or(Duration::ZERO, |first| self.age(first.last_append_ms));
        (self.due().map(|segment| segment.size_bytes).sum(), age)
    }

    /// Bytes of batches that are not uploaded, at least. A segment that is partly uploaded does not count.
    pub fn waiting_bytes(self) -> u64 {
        let active = self.log.segments().active();
        let sealed = self.sealed().map(|segment| (segment.base_offset, segment.size_bytes));
        let from = self.uploaded_to.max(self.log.offsets().log_start());
        sealed
            .chain([(active.base_offset, active.size)])
            .filter(|(base, _)| *base >= from)
            .map(|it| it.1)
            .sum()
    }

    fn sealed(self) -> impl Iterator<Item = &'a SealedSegment> {
        let sealed = self.log.segments().sealed();
        sealed.range(sealed.partition_point(|segment| segment.end_offset <= self.uploaded_to)..)
    }

    fn due(self) -> impl Iterator<Item = &'a SealedSegment> {
        let settled = self.log.transactions().settled_end();
        self.sealed().take_while(move |segment| segment.end_offset <= settled)
    }

    fn age(self, at_ms: u64) -> Duration {
        let is_known = self.cx.time.knows_cluster_time();
        Duration::from_millis(if is_known { self.cx.time.ms().saturating_sub(at_ms) } else { 0 })
    }
}
