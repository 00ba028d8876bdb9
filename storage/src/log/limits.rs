//! Compares a log with its limits of size and age. Nothing here reads the disk.

use plimsoll_proto::ids::Offset;

use super::{LogSettings, Segments};
use crate::segment::BLOCK_BYTES;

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

/// A log beside its limits.
#[derive(Clone, Copy)]
pub(crate) struct Overrun<'a> {
    pub(super) segments: &'a Segments,
    pub(super) settings: &'a LogSettings,
    pub(super) log_start: Offset,
    /// End of the committed records. The limits also apply to those of open transactions.
    pub(super) high_watermark: Offset,
}

impl Overrun<'_> {
    /// Bytes of batches beyond the size limit.
    pub(crate) fn surplus_bytes(&self) -> u64 {
        self.settings
            .retention_bytes_max
            .map_or(0, |limit| self.segments.record_bytes().saturating_sub(limit))
    }

    /// End of the records that the size limit may delete.
    pub(super) fn deletable_end(&self) -> Offset {
        self.settings.unread_from.map_or(self.high_watermark, |unread| unread.min(self.high_watermark))
    }

    /// True if the oldest segment is committed, and too old or wholly beyond the size limit.
    pub(crate) fn has_segment_to_delete(&self, now_ms: u64) -> bool {
        self.segments.facts(now_ms).next().is_some_and(|first| {
            let is_old = self.settings.retention_age_max.is_some_and(|max| first.last_append_age > max);
            let is_beyond = first.sealed
                && self.surplus_bytes() >= first.record_bytes.max(1)
                && first.end_offset <= self.deletable_end();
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
        for segment in self.segments.facts(super::TIME_UNKNOWN) {
            if left <= tolerated || !segment.sealed || left < segment.record_bytes {
                break;
            }
            left -= segment.record_bytes;
        }
        (left > tolerated).then_some(left)
    }
}
