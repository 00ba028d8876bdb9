//! Keeps a deleted key deleted on every replica (`docs/design/compaction.md#tombstones-wait-for-every-replica`).
//!
//! ```text
//!   leader     [ . . . . . . . . . . . . k=2 . . )     has dropped the tombstone of j
//!   old copy   [ j=1 k=1 )                             would keep j for ever if it went on from here
//!                           ^ tombstone  ^ dropped_to
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, SpuId};
use plimsoll_proto::v1;
use plimsoll_storage::log::{Cleaned, CleaningBounds, LogSettings};

/// Reads a report. A replica that has never cleaned sends none.
pub fn cleaned_from_wire(wire: Option<v1::Cleaned>) -> Cleaned {
    let wire = wire.unwrap_or_default();
    let offset = |value| Offset::new(value).unwrap_or_default();
    Cleaned {
        cleaned_to: offset(wire.cleaned_to),
        dropped_to: offset(wire.dropped_to),
        held_to: offset(wire.held_to),
    }
}

/// The report of a replica.
pub fn cleaned_to_wire(cleaned: Cleaned) -> Option<v1::Cleaned> {
    (cleaned != Cleaned::default()).then(|| v1::Cleaned {
        cleaned_to: cleaned.cleaned_to.get(),
        dropped_to: cleaned.dropped_to.get(),
        held_to: cleaned.held_to.get(),
    })
}

/// True if `values` may hold a deleted value whose tombstone `tombstones` lacks, when the two logs are joined at `seam`.
fn revives(values: Cleaned, tombstones: Cleaned, seam: Offset) -> bool {
    seam < tombstones.dropped_to && values.cleaned_to.max(values.dropped_to) < tombstones.dropped_to
}

/// True if the log `own` may take the records of `source` from this offset on. No deleted key comes back then.
pub fn may_copy(own: Cleaned, source: Cleaned, from: Offset) -> bool {
    !revives(own, source, from) && !revives(source, own, from)
}

/// True if a follower can't continue its log with the records of its leader. Its first missing record is at `lacks_from` or later.
pub fn must_start_afresh(
    follower: Cleaned,
    (lacks_from, log_end): (Offset, Offset),
    leader: Cleaned,
) -> bool {
    revives(follower, leader, lacks_from) || revives(leader, follower, log_end)
}

/// True if a follower that has no room to continue its log of `stuck_bytes` gains room by copying the leader's. After that
/// its log is no larger than the leader's, so it does not start again and again.
pub fn gains_by_fresh_start(stuck_bytes: u64, leader_bytes: u64) -> bool {
    stuck_bytes.saturating_sub(leader_bytes) >= (stuck_bytes / 16).max(LogSettings::SEGMENT_BYTES_MIN)
}

/// A leader's knowledge of how far the other replicas have cleaned. Replicas out of sync count, too, until the leader
/// gives them up.
#[derive(Clone, Debug, Default)]
pub struct CleaningReports {
    followers: BTreeMap<SpuId, Cleaned>,
    bounds: CleaningBounds,
    /// The replica for which expired tombstones wait, and the start of the wait.
    holder: Option<(SpuId, Duration)>,
}

impl CleaningReports {
    /// Takes the report of a follower whose log continues the leader's.
    pub fn on_report(&mut self, spu: SpuId, cleaned: Cleaned) {
        if cleaned == Cleaned::default() {
            self.followers.remove(&spu);
        } else {
            self.followers.insert(spu, cleaned);
        }
    }

    /// Computes the bounds again. A follower without a report has cleaned nothing.
    pub fn review(&mut self, own: Cleaned, assigned: impl Iterator<Item = SpuId> + Clone, now: Duration) {
        self.followers.retain(|reporter, _| assigned.clone().any(|spu| spu == *reporter));
        let cleaned_to = |spu| self.followers.get(&spu).map_or(Offset::ZERO, |report| report.cleaned_to);
        let slowest = assigned.map(|spu| (cleaned_to(spu), spu)).min();
        let all = self.followers.values().chain([&own]);
        self.bounds = CleaningBounds {
            drop_below: slowest.map_or(own.cleaned_to, |(to, _)| to.min(own.cleaned_to)),
            // A replica that has not cleaned as far as another one has dropped can't repair that one.
            clean_to: all.map(|report| report.held_to.max(report.dropped_to)).max().unwrap_or_default(),
        };
        let since = |spu| self.holder.filter(|(before, _)| *before == spu).map_or(now, |(_, since)| since);
        self.holder = slowest.filter(|(to, _)| *to < own.held_to).map(|(_, spu)| (spu, since(spu)));
    }

    /// Keeps the tombstones that the back-up still lacks, until the next review.
    pub fn keep_from(&mut self, copied_to: Offset) {
        self.bounds.drop_below = self.bounds.drop_below.min(copied_to);
    }

    /// The bounds for all replicas, as of the last review.
    pub fn bounds(&self) -> CleaningBounds {
        self.bounds
    }

    /// The replica for which expired tombstones wait, and the time for which they have waited.
    pub fn holder(&self, now: Duration) -> Option<(SpuId, Duration)> {
        self.holder.map(|(spu, since)| (spu, now.saturating_sub(since)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::new(offset).expect("a small offset")
    }

    fn log(cleaned_to: u64, dropped_to: u64) -> Cleaned {
        Cleaned { cleaned_to: at(cleaned_to), dropped_to: at(dropped_to), held_to: Offset::ZERO }
    }

    #[test]
    fn logs_are_joined_only_where_no_deleted_value_loses_its_tombstone() {
        for (own, source, from, may, what) in [
            (log(0, 0), log(90, 0), 10, true, "nothing was dropped"),
            (log(0, 0), log(90, 50), 50, true, "an old copy has all tombstones that were dropped"),
            (log(10, 5), log(90, 50), 49, false, "an old copy lacks some"),
            (log(0, 50), log(90, 50), 10, true, "a copy has started afresh"),
            (log(0, 50), log(90, 60), 10, false, "more was dropped since"),
            (log(10, 50), log(49, 5), 10, false, "the source has values whose tombstones are gone here"),
            (log(10, 50), log(50, 5), 10, true, "the source has removed these values"),
            (log(50, 50), log(0, 0), 50, true, "its later records do no harm"),
        ] {
            assert_eq!(may_copy(own, source, at(from)), may, "{what}");
            assert_eq!(must_start_afresh(own, (at(from), at(from)), source), !may, "{what}");
        }
        let damaged = (Offset::ZERO, at(100));
        assert!(must_start_afresh(log(10, 5), damaged, log(90, 50)), "nobody could repair it");
        assert!(!must_start_afresh(log(10, 50), damaged, log(0, 0)), "the leader will clean");
    }

    #[test]
    fn tombstones_wait_for_the_slowest_assigned_replica() {
        let (mut reports, seconds) = (CleaningReports::default(), Duration::from_secs);
        let own = Cleaned { held_to: at(40), ..log(90, 0) };
        let mut review = |reported: &[(u32, u64)], assigned: &[u32], now| {
            reported.iter().for_each(|(spu, to)| reports.on_report(SpuId(*spu), log(*to, 0)));
            reports.review(own, assigned.iter().copied().map(SpuId), seconds(now));
            assert_eq!(reports.bounds().clean_to, at(40));
            let holder = reports.holder(seconds(now)).map(|(spu, held)| (spu.0, held.as_secs()));
            (reports.bounds().drop_below.get(), holder)
        };
        assert_eq!(review(&[(2, 95)], &[2, 3], 1), (0, Some((3, 0))), "3 has not reported");
        assert_eq!(review(&[(3, 39)], &[2, 3], 5), (39, Some((3, 4))));
        assert_eq!(review(&[(3, 40)], &[2, 3], 6), (40, None));
        assert_eq!(review(&[], &[2], 7), (90, None), "3 was removed");
        assert_eq!(review(&[], &[2, 3], 8), (0, Some((3, 0))), "its former report does not count");
    }
}
