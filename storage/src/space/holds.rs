//! The one account of what holds space (`docs/design/holds.md`). Pure.
//!
//! For each replica it tells how many bytes could go, and what holds the rest. The [plan of a reclaim](super::reclaim) asks
//! the same rules, so it never deletes a byte that counts as held. [`SpaceHold::release`] names the way out of each hold.

use std::collections::BTreeMap;

use plimsoll_proto::ids::Offset;
use plimsoll_proto::v1::SpaceHold;

use super::reclaim::{Pressure, ReclaimReason, ReplicaFacts, SegmentFacts};

/// The way in which a log shrinks, besides losing its oldest records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shrinking {
    /// There is none.
    #[default]
    None,
    /// Uploaded segments are evicted.
    Eviction {
        /// End of the uploaded records.
        uploaded_to: Offset,
        /// No upload passes this offset, because a transaction is open there.
        settled_end: Offset,
    },
    /// Cleaning removes replaced records.
    Cleaning {
        /// Estimate of the bytes that it can free now.
        freeable_bytes: u64,
        /// The reason why the other bytes stay.
        hold: SpaceHold,
    },
}

/// The bytes of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// Bytes that a volume under pressure may free now.
    pub freeable_bytes: u64,
    /// The other bytes, by their hold.
    pub held_bytes: BTreeMap<SpaceHold, u64>,
}

/// Divides the bytes of a replica into those that could go and those that are held.
pub fn account(replica: &ReplicaFacts) -> Account {
    let mut account = Account::default();
    let mut record_bytes: u64 = replica.segments.iter().map(|segment| segment.record_bytes).sum();
    // A log loses only its oldest records, so a hold also keeps all that follow it.
    let mut earlier = None;
    for segment in replica.segments.iter().filter(|segment| segment.base_offset < segment.end_offset) {
        earlier = hold_of(replica, segment, record_bytes).or(earlier);
        match earlier {
            None => account.freeable_bytes += segment.bytes,
            Some(hold) => *account.held_bytes.entry(hold).or_default() += segment.bytes,
        }
        record_bytes -= segment.record_bytes;
    }
    if let Shrinking::Cleaning { freeable_bytes, hold } = replica.shrinking
        && let Some(bytes) = account.held_bytes.get_mut(&hold)
    {
        let cleaned = freeable_bytes.min(*bytes);
        (*bytes, account.freeable_bytes) = (*bytes - cleaned, account.freeable_bytes + cleaned);
    }
    account.held_bytes.retain(|_, bytes| *bytes > 0);
    account
}

/// `record_bytes` counts the batches of this segment and all later ones.
fn hold_of(replica: &ReplicaFacts, segment: &SegmentFacts, record_bytes: u64) -> Option<SpaceHold> {
    let by_settings = match passed_limit(replica, segment, record_bytes) {
        Some(_) => None,
        None if is_unread(replica, segment) => Some(SpaceHold::Unread),
        None => hold_against_trim(replica, segment),
    };
    let uncommitted = (!is_committed(replica, segment)).then_some(SpaceHold::Uncommitted);
    let Some(hold) = by_settings else { return uncommitted };
    match replica.shrinking {
        Shrinking::None => Some(hold),
        Shrinking::Eviction { uploaded_to, .. } if segment.end_offset <= uploaded_to => None,
        // A busy log always has some uncommitted records. They do not hold the other ones of its last segment.
        _ if segment.sealed && uncommitted.is_some() => uncommitted,
        Shrinking::Eviction { settled_end, .. }
            if settled_end < segment.end_offset.min(replica.high_watermark) =>
        {
            Some(SpaceHold::Transaction)
        }
        Shrinking::Eviction { .. } => Some(SpaceHold::Upload),
        Shrinking::Cleaning { hold, .. } => Some(hold),
    }
}

/// True if enough replicas have all records of the segment. No others are ever deleted.
pub(super) fn is_committed(replica: &ReplicaFacts, segment: &SegmentFacts) -> bool {
    segment.end_offset <= replica.high_watermark
        && replica.replicated_to.is_none_or(|end| segment.end_offset <= end)
}

/// True if the segment has records that the topic keeps for a group.
fn is_unread(replica: &ReplicaFacts, segment: &SegmentFacts) -> bool {
    replica.unread_from.is_some_and(|unread| segment.end_offset > unread)
}

/// The limit that asks for the deletion of a segment. `record_bytes` counts its batches and all later ones.
pub(super) fn passed_limit(
    replica: &ReplicaFacts,
    segment: &SegmentFacts,
    record_bytes: u64,
) -> Option<ReclaimReason> {
    if segment.end_offset <= replica.log_start {
        return Some(ReclaimReason::LeaderLogStart);
    }
    let age_max = replica.retention_age_max.filter(|_| replica.ages_trusted);
    if age_max.is_some_and(|max| segment.last_append_age > max) {
        return Some(ReclaimReason::Age);
    }
    let left = record_bytes.saturating_sub(segment.record_bytes);
    (segment.sealed && !is_unread(replica, segment) && left >= replica.retention_bytes_max?)
        .then_some(ReclaimReason::Size)
}

/// The reason why pressure may not delete a segment that is within the limits.
pub(super) fn hold_against_trim(replica: &ReplicaFacts, segment: &SegmentFacts) -> Option<SpaceHold> {
    let lacks_clock = !replica.ages_trusted;
    let Pressure::Trim { min_retention, past_active_groups } = replica.pressure else {
        let may_be_old = lacks_clock && replica.retention_age_max.is_some();
        return Some(if may_be_old { SpaceHold::Clock } else { SpaceHold::Retention });
    };
    if is_unread(replica, segment) {
        Some(SpaceHold::Unread)
    } else if lacks_clock && !min_retention.is_zero() {
        Some(SpaceHold::Clock)
    } else if segment.last_append_age < min_retention {
        Some(SpaceHold::MinRetention)
    } else if !past_active_groups && replica.group_floor.is_some_and(|floor| segment.end_offset > floor) {
        Some(SpaceHold::Group)
    } else {
        (!replica.leads).then_some(SpaceHold::Leader)
    }
}
