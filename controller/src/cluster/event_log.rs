//! The events that the state keeps, and the order in which it drops them.
//!
//! The oldest event goes first, except that the newest [changes](plimsoll_proto::event) stay:
//!
//! ```text
//! oldest   c r r c r | C r r C r r r | C R R R C R   newest      c, C: change    r, R: routine event
//!          all gone  | changes only  | complete                  capitals are kept
//! ```
//! So a change is dropped only after every event before it.

use std::collections::VecDeque;
use std::sync::Arc;

use plimsoll_proto::event::is_change;
use plimsoll_proto::v1::{ClusterEvent, DroppedEvent};

/// Most events that the state keeps.
pub const EVENTS_MAX: usize = 10_000;
/// This many of the newest changes always stay. The other half is enough for the recent events that the controllers read.
pub(super) const PROTECTED_CHANGES: usize = EVENTS_MAX / 2;

/// The kept events, oldest first, and how far the dropped ones reach.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct EventLog {
    kept: VecDeque<Arc<ClusterEvent>>,
    /// Number of changes in `kept`.
    changes: usize,
    dropped: DroppedEvents,
}

/// The newest events that a controller no longer has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DroppedEvents {
    /// The newest one of any kind.
    pub newest: Option<DroppedEvent>,
    /// The newest change.
    pub newest_change: Option<DroppedEvent>,
}

impl DroppedEvents {
    fn note(&mut self, event: &ClusterEvent) {
        let raise = |newest: &mut Option<DroppedEvent>| {
            if newest.is_none_or(|newest| newest.index < event.index) {
                *newest = Some(DroppedEvent { index: event.index, time_ms: event.time_ms });
            }
        };
        raise(&mut self.newest);
        if is_change(&event.kind) {
            raise(&mut self.newest_change);
        }
    }
}

impl EventLog {
    /// Takes stored events, oldest first.
    pub(super) fn new(kept: VecDeque<Arc<ClusterEvent>>, dropped: DroppedEvents) -> Self {
        let changes = kept.iter().filter(|event| is_change(&event.kind)).count();
        Self { kept, changes, dropped }
    }

    /// Earlier versions dropped events without a note. If there were more events than are kept, assumes that the dropped
    /// ones reach up to the oldest kept one, or else up to the last entry.
    pub(super) fn infer_dropped(&mut self, events_ever: u64, last_index: u64) {
        let has_all = usize::try_from(events_ever).is_ok_and(|ever| ever <= self.kept.len());
        if has_all || self.dropped.newest.is_some() {
            return;
        }
        let newest = match self.kept.front() {
            Some(oldest) if oldest.ordinal > 0 => {
                DroppedEvent { index: oldest.index, time_ms: oldest.time_ms }
            }
            Some(oldest) => DroppedEvent { index: oldest.index.saturating_sub(1), time_ms: oldest.time_ms },
            None => DroppedEvent { index: last_index, time_ms: 0 },
        };
        self.dropped = DroppedEvents { newest: Some(newest), newest_change: Some(newest) };
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &ClusterEvent> {
        self.kept.iter().map(Arc::as_ref)
    }

    /// Events of entries after `index`, oldest first.
    pub fn after(&self, index: u64) -> impl Iterator<Item = &ClusterEvent> {
        let start = self.kept.partition_point(|event| event.index <= index);
        self.kept.range(start..).map(Arc::as_ref)
    }

    pub(super) fn get(&self, index: u64, ordinal: u32) -> Option<&ClusterEvent> {
        let at =
            self.kept.binary_search_by_key(&(index, ordinal), |event| (event.index, event.ordinal)).ok()?;
        self.kept.get(at).map(Arc::as_ref)
    }

    /// Raft index of the entry that made the latest event; 0 if there is none.
    pub fn newest_index(&self) -> u64 {
        self.kept.back().map_or(0, |event| event.index)
    }

    /// The newest events that [`Self::after`] no longer returns.
    pub fn dropped(&self) -> DroppedEvents {
        self.dropped
    }

    pub(super) fn push(&mut self, event: ClusterEvent) {
        self.changes += usize::from(is_change(&event.kind));
        self.kept.push_back(Arc::new(event));
    }

    /// Drops events until at most [`EVENTS_MAX`] are left. Returns the index and ordinal of each.
    pub(super) fn drop_excess(&mut self) -> Vec<(u64, u32)> {
        let mut dropped_ids = Vec::new();
        let mut at = 0;
        while self.kept.len() > EVENTS_MAX
            && let Some(event) = self.kept.get(at)
        {
            if is_change(&event.kind) {
                if self.changes <= PROTECTED_CHANGES {
                    at += 1;
                    continue;
                }
                self.changes -= 1;
            }
            self.dropped.note(event);
            dropped_ids.push((event.index, event.ordinal));
            self.kept.remove(at);
        }
        dropped_ids
    }

    /// Returns a copy whose events take at most `bytes_max`. The protected changes have the first claim on half of that.
    pub(super) fn within(&self, bytes_max: usize, bytes_of: impl Fn(&ClusterEvent) -> usize) -> Self {
        let mut used = 0;
        let mut keeps = vec![false; self.kept.len()];
        let changes = self.kept.iter().zip(&mut keeps).rev().filter(|(event, _)| is_change(&event.kind));
        for (event, keep) in changes.take(PROTECTED_CHANGES) {
            if used + bytes_of(event) > bytes_max / 2 {
                break;
            }
            used += bytes_of(event);
            *keep = true;
        }
        for (event, keep) in self.kept.iter().zip(&mut keeps).rev().filter(|(_, keep)| !**keep) {
            used += bytes_of(event);
            if used > bytes_max {
                break;
            }
            *keep = true;
        }

        let mut kept = VecDeque::new();
        let mut dropped = self.dropped;
        for (event, keep) in self.kept.iter().zip(keeps) {
            if keep {
                kept.push_back(Arc::clone(event));
            } else {
                dropped.note(event);
            }
        }
        Self::new(kept, dropped)
    }
}
