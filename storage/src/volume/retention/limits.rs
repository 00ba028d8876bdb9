//! Compares logs with their limits of size and age.

use plimsoll_proto::disk::DiskLevel;

use crate::log::Fit;
use crate::volume::context::Context;
use crate::volume::logs::{Entry, Logs};

/// The meaning of the limits at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The precision of size limits.
    fit: Fit,
    now_ms: u64,
}

impl Limits {
    pub(super) fn of(cx: &Context) -> Self {
        let fit = match cx.space.free_bytes() {
            // A drill only pretends that room is short, and must not delete records.
            _ if cx.space.sensor().running().is_some() => Fit::Loose,
            free if free < cx.space.marks().bytes(DiskLevel::Reclaim).enter => Fit::Within,
            free if free < cx.space.marks().close_fit_bytes() => Fit::Close,
            _ => Fit::Loose,
        };
        Self { fit, now_ms: cx.time.ms() }
    }

    pub(super) fn fit(self) -> Fit {
        self.fit
    }

    /// True if retention has work in this log.
    pub(super) fn are_passed_by(self, entry: &Entry) -> bool {
        let log = entry.log();
        entry.is_configured()
            && (log.overrun().has_segment_to_delete(self.now_ms)
                || log.must_free_cut()
                || log.wants_cut(self.fit))
    }

    /// Bytes that cuts will free when the whole segments beyond the size limits are gone. An estimate: a cut takes
    /// whole batches.
    pub(super) fn bytes_to_cut(self, logs: &Logs) -> u64 {
        logs.entries()
            .filter(|entry| self.are_passed_by(entry))
            .filter_map(|entry| entry.log().overrun().bytes_to_cut(self.fit))
            .sum()
    }

    /// Bytes that are about to become free because of size limits.
    pub(super) fn bytes_beyond(self, logs: &Logs, pending_bytes: u64) -> u64 {
        let watched = || logs.watched().map(|(_, entry)| entry);
        let limited = || watched().filter(|entry| entry.log().settings().retention_bytes_max.is_some());
        let due = limited().filter(|entry| self.are_passed_by(entry));
        let pending = if limited().any(Entry::is_being_trimmed) { pending_bytes } else { 0 };
        due.map(|entry| entry.log().overrun().surplus_bytes()).sum::<u64>() + pending
    }
}
