//! Compares a log with its limits of size and age. Nothing here reads the disk.

use std::time::Duration;

use super::PartitionLog;
use super::times::since;
use crate::segment::BLOCK_BYTES;
use crate::space::SegmentFacts;

/// Precision with which logs keep to their size limits. The less room a volume has, the more work that is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// A log keeps at least its limit, and up to [`super::LogSettings::overshoot_bytes`] more.
    Loose,
    /// A log keeps at least its limit, and hardly more.
    Close,
    /// As `Close`, but a batch that lies partly beyond the limit is deleted, too.
    Within,
}

impl PartitionLog {
    /// All segments, oldest first, with their ages at `now_ms`.
    pub(crate) fn segment_facts(&self, now_ms: u64) -> impl Iterator<Item = SegmentFacts> + '_ {
        let age = move |at_ms| Duration::from_millis(since(at_ms, now_ms));
        let sealed = self.sealed.iter().map(move |s| SegmentFacts {
            base_offset: s.base_offset,
            end_offset: s.end_offset,
            bytes: s.disk_bytes(),
            record_bytes: s.size_bytes,
            last_append_age: age(s.last_append_ms),
            sealed: true,
        });
        let active = SegmentFacts {
            base_offset: self.active.base_offset,
            end_offset: if self.active.size == 0 { self.active.base_offset } else { self.active.end_offset },
            bytes: self.active.disk_bytes(),
            record_bytes: self.active.size,
            last_append_age: age(self.active.last_append_ms),
            sealed: false,
        };
        sealed.chain([active]).map(|whole| {
            let cut = self.cut_of(whole.base_offset);
            SegmentFacts {
                bytes: whole.bytes.saturating_sub(cut.freed_bytes()),
                record_bytes: whole.record_bytes.saturating_sub(cut.position),
                ..whole
            }
        })
    }

    /// Bytes of batches beyond the size limit.
    pub(crate) fn surplus_bytes(&self) -> u64 {
        self.settings.retention_bytes_max.map_or(0, |limit| self.record_bytes().saturating_sub(limit))
    }

    /// True if the oldest segment is committed, and too old or wholly beyond the size limit.
    pub(crate) fn has_segment_to_delete(&self, now_ms: u64) -> bool {
        self.segment_facts(now_ms).next().is_some_and(|first| {
            let is_old = self.settings.retention_age_max.is_some_and(|max| first.last_append_age > max);
            let is_beyond = first.sealed && self.surplus_bytes() >= first.record_bytes.max(1);
            (is_old || is_beyond)
                && first.base_offset < first.end_offset
                && first.end_offset <= self.high_watermark
        })
    }

    /// Bytes beyond the size limit that remain when whole segments are deleted, if they are too many for `fit`.
    pub(crate) fn bytes_to_cut(&self, fit: Fit) -> Option<u64> {
        let tolerated = match fit {
            Fit::Loose => self.settings.overshoot_bytes()?,
            Fit::Close | Fit::Within => (self.settings.retention_bytes_max? / 256).max(BLOCK_BYTES),
        };
        let mut left = self.surplus_bytes();
        for segment in self.segment_facts(super::TIME_UNKNOWN) {
            if left <= tolerated || !segment.sealed || left < segment.record_bytes {
                break;
            }
            left -= segment.record_bytes;
        }
        (left > tolerated).then_some(left)
    }
}
