//! Evicts segments whose records are in the object store (`docs/design/object-store.md#eviction`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId};

use super::TRIMS_A_TICK;
use crate::log::{PartitionLog, TrimmedBy};
use crate::space::Want;
use crate::space::reclaim::SegmentFacts;
use crate::volume::context::Context;
use crate::volume::logs::{Entry, Logs, trim};

/// Pause between two looks at the ages, while the volume has room.
const PAUSE: Duration = Duration::from_secs(1);

/// The logs of a volume that may evict.
#[derive(Debug, Default)]
pub(super) struct Evictions {
    tiered: BTreeSet<PartitionId>,
    /// Logs that evict nothing until the volume is opened again, each with the rule that its plan has violated.
    stopped: BTreeMap<PartitionId, &'static str>,
    next_run_at: Duration,
}

/// The new starts of logs, and the room that they give.
#[derive(Default)]
struct Plan {
    starts: BTreeMap<PartitionId, Offset>,
    bytes: u64,
    segments: usize,
}

impl Plan {
    fn take(&mut self, partition: PartitionId, segment: &SegmentFacts) {
        self.starts.insert(partition, segment.end_offset);
        self.bytes += segment.bytes;
        self.segments += usize::from(segment.sealed);
    }

    fn gives(&self, want: Want) -> bool {
        want.less(self.bytes, self.segments) == Want::default()
    }
}

/// The offsets that no eviction may pass. They are read from the log again directly before the deletion.
#[derive(Clone, Copy)]
struct Bounds {
    uploaded_to: Option<Offset>,
    settled_end: Offset,
    log_end: Offset,
}

impl Bounds {
    fn of(log: &PartitionLog) -> Self {
        Self {
            uploaded_to: log.settings().tiering.map(|tiering| tiering.uploaded_to),
            settled_end: log.transactions().settled_end(),
            log_end: log.offsets().log_end(),
        }
    }

    /// The rule that an eviction of the records before `to` would violate.
    fn violation(self, to: Offset) -> Option<&'static str> {
        if self.uploaded_to.is_none_or(|uploaded_to| to > uploaded_to) {
            Some("the records are not uploaded")
        } else if to > self.log_end {
            Some("the log would start behind its end")
        } else if to > self.settled_end {
            Some("the records are not committed, or their transaction has not ended")
        } else {
            None
        }
    }
}

impl Evictions {
    /// Notes that a log with tiering has new settings.
    pub(super) fn add(&mut self, partition: PartitionId) {
        self.tiered.insert(partition);
        self.next_run_at = Duration::ZERO;
    }

    /// The rule that has stopped the eviction of a log.
    pub(super) fn violation(&self, partition: &PartitionId) -> Option<&'static str> {
        self.stopped.get(partition).copied()
    }

    /// Evicts the segments beyond the local limits, and then the oldest ones until the volume has its room and `want` is
    /// freed. Returns the number of evicted sealed segments.
    pub(super) fn run(&mut self, logs: &mut Logs, want: Want, cx: &mut Context) -> usize {
        if self.tiered.is_empty() {
            return 0;
        }
        let want =
            Want { bytes: want.bytes.max(lacking_bytes(cx)), ..want }.less(cx.space.pending_bytes(), 0);
        if want == Want::default() && cx.time.now() < self.next_run_at {
            return 0;
        }
        self.stopped.retain(|partition, _| logs.get(partition).is_some());
        self.tiered
            .retain(|partition| logs.get(partition).is_some() && !self.stopped.contains_key(partition));
        let (plan, waits) = self.plan(logs, want, cx);
        let has_more = waits || plan.starts.len() > TRIMS_A_TICK;
        self.next_run_at = cx.time.now() + if has_more { Duration::ZERO } else { PAUSE };
        let mut freed = 0;
        for (partition, to) in plan.starts.into_iter().take(TRIMS_A_TICK) {
            if let Some(rule) = logs.get(&partition).and_then(|entry| Bounds::of(entry.log()).violation(to)) {
                self.stopped.insert(partition, rule);
                continue;
            }
            // The volume has noted an error of the disk, and the next run tries again.
            freed += trim::trim_head(logs, &partition, (to, TrimmedBy::Evicted), cx).unwrap_or(0);
        }
        if freed > 0 && cx.space.pending_bytes() == 0 {
            cx.has_freed();
        }
        plan.segments
    }

    /// Also returns true if a job is in the way of a log.
    fn plan(&self, logs: &Logs, want: Want, cx: &Context) -> (Plan, bool) {
        let (mut plan, mut waits, mut rest) = (Plan::default(), false, Vec::new());
        for (partition, entry) in self.tiered.iter().filter_map(|id| Some((*id, logs.get(id)?))) {
            let Some(tiering) = entry.log().settings().tiering else { continue };
            if !entry.may_trim() {
                waits = true;
                continue;
            }
            let mut left = entry.log().segments().record_bytes();
            let mut segments = evictable(entry, cx).peekable();
            while let Some(segment) = segments.next_if(|it| {
                let is_beyond =
                    tiering.bytes_max.is_some_and(|max| left.saturating_sub(it.record_bytes) >= max);
                is_beyond || tiering.age_max.is_some_and(|max| it.last_append_age > max)
            }) {
                left = left.saturating_sub(segment.record_bytes);
                plan.take(partition, &segment);
            }
            if want != Want::default() {
                // Within a log, a segment never counts as older than the one before it.
                let mut age = Duration::MAX;
                rest.extend(segments.map(|segment| {
                    age = age.min(segment.last_append_age);
                    (age, partition, segment)
                }));
            }
        }
        rest.sort_by_key(|(age, ..)| Reverse(*age));
        for (_, partition, segment) in rest {
            if plan.gives(want) {
                break;
            }
            plan.take(partition, &segment);
        }
        (plan, waits)
    }
}

/// Bytes by which the free space is below the goal of eviction.
pub(crate) fn lacking_bytes(cx: &Context) -> u64 {
    below(cx.space.marks().close_fit_bytes() / 4 * 5, cx)
}

/// True if producers should wait for the uploads.
pub(crate) fn is_short(cx: &Context) -> bool {
    below(cx.space.marks().close_fit_bytes(), cx) > 0
}

fn below(mark: u64, cx: &Context) -> u64 {
    // A drill only pretends that room is short.
    if cx.space.sensor().running().is_some() { 0 } else { mark.saturating_sub(cx.space.free_bytes()) }
}

/// Bytes that eviction can free. Pressure trims no records for them.
pub(super) fn evictable_bytes(logs: &Logs, cx: &Context) -> u64 {
    let tiered = logs.entries().filter(|entry| entry.log().settings().tiering.is_some());
    tiered.flat_map(|entry| evictable(entry, cx)).map(|segment| segment.bytes).sum()
}

fn evictable<'a>(entry: &'a Entry, cx: &Context) -> impl Iterator<Item = SegmentFacts> + use<'a> {
    let log = entry.log();
    let uploaded_to = log.settings().tiering.map_or(Offset::ZERO, |tiering| tiering.uploaded_to);
    let bound = uploaded_to.min(log.transactions().settled_end());
    log.segments()
        .facts(cx.time.ms())
        .take_while(move |it| it.base_offset < it.end_offset && it.end_offset <= bound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eviction_passes_none_of_its_bounds() {
        let [before, to] = [9, 10].map(|offset| Offset::new(offset).unwrap());
        let exact = Bounds { uploaded_to: Some(to), settled_end: to, log_end: to };
        assert_eq!(exact.violation(to), None);
        for bounds in [
            Bounds { uploaded_to: None, ..exact },
            Bounds { uploaded_to: Some(before), ..exact },
            Bounds { settled_end: before, ..exact },
            Bounds { log_end: before, ..exact },
        ] {
            assert!(bounds.violation(to).is_some());
        }
    }
}
