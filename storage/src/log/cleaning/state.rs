//! The state that a log keeps about its cleaning.

use bytes::{Buf, BufMut};
use plimsoll_proto::ids::Offset;

use super::swap::PendingSwap;
use crate::fs::{Disk, DiskError};

/// A tombstone or marker that waits to be dropped. The earlier deadline sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deadline {
    pub(crate) at_ms: i64,
    pub(crate) offset: Offset,
}

impl Deadline {
    pub(crate) fn is_over(self, now_ms: u64) -> bool {
        i128::from(self.at_ms) <= i128::from(now_ms)
    }
}

/// The first deadlines that a pass has left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) tombstone: Option<Deadline>,
    /// Any pass may drop a marker. Its deadline only makes one due.
    pub(crate) marker: Option<Deadline>,
}

impl Waiting {
    pub(super) fn and(self, other: Self) -> Self {
        let first = |a: Option<Deadline>, b| a.into_iter().chain(b).min();
        Self { tombstone: first(self.tombstone, other.tombstone), marker: first(self.marker, other.marker) }
    }
}

/// The part of the state that the checkpoint holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// No record below this offset has an older record of its key.
    pub(crate) cleaned_to: Offset,
    /// Records below this offset may have caused the removal of others.
    pub(crate) replaced_to: Offset,
    /// Offset behind the highest tombstone or marker that was dropped.
    pub(crate) dropped_to: Offset,
    pub(crate) waiting: Waiting,
}

impl Progress {
    pub(in crate::log) fn encode(&self, out: &mut Vec<u8>) {
        [self.cleaned_to, self.replaced_to, self.dropped_to]
            .iter()
            .for_each(|offset| out.put_u64(offset.get()));
        for next in [self.waiting.tombstone, self.waiting.marker] {
            out.put_i64(next.map_or(-1, |next| next.offset.to_i64()));
            out.put_i64(next.map_or(0, |next| next.at_ms));
        }
    }

    pub(in crate::log) fn decode(from: &mut &[u8]) -> Option<Self> {
        let mut offset = || Offset::new(from.try_get_u64().ok()?).ok();
        let (cleaned_to, replaced_to, dropped_to) = (offset()?, offset()?, offset()?);
        let mut next = || {
            let (offset, at_ms) = (from.try_get_i64().ok()?, from.try_get_i64().ok()?);
            Some(Offset::from_i64(offset).ok().map(|offset| Deadline { at_ms, offset }))
        };
        Some(Self {
            cleaned_to,
            replaced_to,
            dropped_to,
            waiting: Waiting { tombstone: next()?, marker: next()? },
        })
    }
}

#[derive(Clone, Default)]
pub(crate) struct CleaningState {
    /// `None` in a log that never had a cleaned batch. Its checkpoint keeps the old format.
    progress: Option<Progress>,
    /// A durable checkpoint has at least this `cleaned_to`.
    saved_to: Offset,
    /// End of the last pass. It is beyond `cleaned_to` if that pass had to leave a damaged segment out.
    passed_to: Offset,
    /// Rises when records are truncated or repaired. A pass from before is void.
    generation: u64,
    swap: PendingSwap,
}

impl CleaningState {
    pub(in crate::log) fn recovered(progress: Option<Progress>, log_end: Offset) -> Self {
        let progress = progress.map(|found| Progress {
            cleaned_to: found.cleaned_to.min(log_end),
            replaced_to: found.replaced_to.min(log_end),
            ..found
        });
        Self { progress, saved_to: progress.unwrap_or_default().cleaned_to, ..Self::default() }
    }

    pub(in crate::log) fn stored(&self) -> Option<Progress> {
        self.progress
    }

    pub(crate) fn progress(&self) -> Progress {
        self.progress.unwrap_or_default()
    }

    pub(super) fn saved_to(&self) -> Offset {
        self.saved_to
    }

    pub(super) fn passed_to(&self) -> Offset {
        self.passed_to
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn swap(&self) -> &PendingSwap {
        &self.swap
    }

    pub(in crate::log) fn begin_swap(&mut self, swap: PendingSwap) {
        assert!(!self.swap.is_pending(), "a log has one swap at a time");
        self.swap = swap;
    }

    /// Notes that the bytes of this log may differ from those of other copies.
    pub(in crate::log) fn mark_cleaned(&mut self) {
        self.progress.get_or_insert_default();
    }

    /// Must be durable before records are removed. Neither offset falls.
    pub(super) fn raise(&mut self, replaced_to: Offset, dropped_to: Offset) {
        let progress = self.progress.get_or_insert_default();
        progress.replaced_to = progress.replaced_to.max(replaced_to);
        progress.dropped_to = progress.dropped_to.max(dropped_to);
    }

    pub(super) fn end_pass(&mut self, cleaned_to: Offset, waiting: Waiting) {
        let progress = self.progress.get_or_insert_default();
        // A marker that still waits keeps its deadline.
        let marker =
            progress.waiting.marker.filter(|old| waiting.marker.is_some_and(|new| new.offset == old.offset));
        (progress.cleaned_to, progress.waiting) =
            (cleaned_to, waiting.and(Waiting { tombstone: None, marker }));
        self.saved_to = self.saved_to.min(cleaned_to);
    }

    /// Notes that a checkpoint with the result of the last pass is durable.
    pub(super) fn saved(&mut self, passed_to: Offset) {
        (self.saved_to, self.passed_to) = (self.progress().cleaned_to, passed_to);
    }

    /// Must be called before the records from `from` on are truncated or repaired. Completes a swap first.
    pub(in crate::log) fn make_dirty(&mut self, disk: &dyn Disk, from: Offset) -> Result<(), DiskError> {
        self.swap.finish(disk)?;
        self.generation += 1;
        (self.saved_to, self.passed_to) = (self.saved_to.min(from), self.passed_to.min(from));
        if let Some(progress) = &mut self.progress {
            progress.cleaned_to = progress.cleaned_to.min(from);
            progress.waiting.tombstone.take_if(|next| next.offset >= from);
            progress.waiting.marker.take_if(|next| next.offset >= from);
        }
        Ok(())
    }

    /// Must be called when the log has lost all its records.
    pub(in crate::log) fn begin_again(&mut self, dropped_to: Offset) {
        let is_needed = self.progress.is_some() || dropped_to > Offset::ZERO;
        self.progress = is_needed.then(|| Progress { dropped_to, ..Progress::default() });
        (self.saved_to, self.passed_to) = (Offset::ZERO, Offset::ZERO);
    }
}
