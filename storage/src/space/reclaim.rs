//! Plans which segments to delete, in which order, and why. A pure function over all replicas of a volume, with the
//! rules of [`super::holds`].
//!
//! ```text
//!   log_start                         bound = min(high watermark, replicated to)      log_end
//!      |== expired ==|== over size ==|.. unexpired, trimmed only if allowed ..|--- never ---|
//!      1. Age          2. Size         3. Pressure, oldest first, largest log first
//! ```
//!
//! A plan deletes whole segments, from the start of a log. The topic's configuration demands steps 1 and 2,
//! also without pressure. Step 3 stops as soon as enough space is freed, so it deletes at most one segment
//! too much. The volume deletes a part of a segment by itself if whole ones do not keep a size limit.

use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::numbers::saturate;

use super::holds::{self, Shrinking};

/// Number of files of one segment: log, offset index, time index.
pub const FILES_PER_SEGMENT: u64 = 3;

/// Reason for a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReclaimReason {
    /// The log of the leader starts at the end of this segment or later.
    LeaderLogStart,
    /// The segment is older than the topic keeps data.
    Age,
    /// The log is larger than the topic allows.
    Size,
    /// The volume is short of space, and the topic allows the deletion of unexpired data then.
    Pressure,
}

/// Facts about one segment that the plan needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentFacts {
    /// First offset.
    pub base_offset: Offset,
    /// Offset after the last record. Equal to `base_offset` if the segment is empty.
    pub end_offset: Offset,
    /// Bytes that its deletion gains: the blocks of its batches and indexes. Unused blocks count as free already.
    pub bytes: u64,
    /// Bytes of its batches. Only they count towards the size limit.
    pub record_bytes: u64,
    /// Time since its last append, in cluster time.
    pub last_append_age: Duration,
    /// True if the segment takes no more appends. Only the last segment of a log is not sealed.
    pub sealed: bool,
}

/// Data of a topic that may be deleted when the volume is short of space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    /// Only what retention allows.
    Refuse,
    /// Also the oldest unexpired data.
    Trim {
        /// Data younger than this is never deleted for lack of space.
        min_retention: Duration,
        /// True if data may be deleted that active groups have not read.
        past_active_groups: bool,
    },
}

/// Facts about one replica that the plan needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaFacts {
    /// The partition of the replica.
    pub partition: PartitionId,
    /// True if this replica is the leader. Only a leader trims under pressure.
    pub leads: bool,
    /// The replica's own log start, or the leader's if that is higher.
    pub log_start: Offset,
    /// End of the committed records. An open transaction holds none of them.
    pub high_watermark: Offset,
    /// End of the records that `min_in_sync` replicas have. `None` if the high watermark is already this
    /// limit.
    pub replicated_to: Option<Offset>,
    /// Lowest offset that an active group still has to read. A group is active if it had members or commits
    /// in the last 24 h.
    pub group_floor: Option<Offset>,
    /// True if the ages of segments are known. False until the cluster has agreed on the time.
    pub ages_trusted: bool,
    /// Data older than this is deleted.
    pub retention_age_max: Option<Duration>,
    /// The oldest segments are deleted while the remaining ones have at least this many bytes of batches.
    pub retention_bytes_max: Option<u64>,
    /// The size limit deletes no record from this offset on.
    pub unread_from: Option<Offset>,
    /// Data that may be deleted when the volume is short of space.
    pub pressure: Pressure,
    /// Eviction or cleaning. A plan leaves both to the volume.
    pub shrinking: Shrinking,
    /// Segments in order of their offsets. The active one is the last.
    pub segments: Vec<SegmentFacts>,
}

/// Space to be freed. If retention does not free enough, pressure must free the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Want {
    /// Bytes. The caller subtracts the bytes of files that are unlinked but still open: these bytes will
    /// become free anyway.
    pub bytes: u64,
    /// Inodes.
    pub inodes: u64,
}

impl Want {
    /// Returns the rest that is still wanted after `bytes` and this number of whole segments were freed.
    #[must_use]
    pub fn less(self, bytes: u64, segments: usize) -> Self {
        let inodes = saturate::<u64>(segments).saturating_mul(FILES_PER_SEGMENT);
        Self { bytes: self.bytes.saturating_sub(bytes), inodes: self.inodes.saturating_sub(inodes) }
    }
}

/// The deletion of one segment. Also the content of its audit event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The partition of the replica.
    pub partition: PartitionId,
    /// First offset of the segment.
    pub base_offset: Offset,
    /// Offset at which the log starts after the deletion.
    pub end_offset: Offset,
    /// Bytes that the deletion frees.
    pub bytes: u64,
    /// Reason for the deletion.
    pub reason: ReclaimReason,
}

/// One step of a plan. The steps must be done in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Seal the active segment and start a new one at its end. If there is no file for a new segment, skip
    /// the deletion that follows.
    Roll {
        /// The partition of the replica.
        partition: PartitionId,
    },
    /// Move the log start to `end_offset` durably, then unlink the segment.
    Delete(Deletion),
}

/// The steps of a reclaim, and the space that they free. A dry run returns the same plan and does not carry
/// it out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReclaimPlan {
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// Bytes that all deletions together free.
    pub bytes: u64,
    /// Inodes that all deletions together free, at least.
    pub inodes: u64,
    /// Wanted bytes that neither cleaning nor an allowed deletion can free.
    pub missing_bytes: u64,
}

impl ReclaimPlan {
    /// The deletions, in order.
    pub fn deletions(&self) -> impl Iterator<Item = &Deletion> {
        self.steps.iter().filter_map(|step| match step {
            Step::Delete(deletion) => Some(deletion),
            Step::Roll { .. } => None,
        })
    }

    fn gives(&self, want: Want) -> bool {
        self.bytes >= want.bytes && self.inodes >= want.inodes
    }
}

/// The planning state of one replica.
struct Cursor<'a> {
    facts: &'a ReplicaFacts,
    /// Index of the next segment. All segments before it are planned for deletion.
    next: usize,
    remaining: u64,
    remaining_records: u64,
}

impl<'a> Cursor<'a> {
    fn new(facts: &'a ReplicaFacts) -> Self {
        let sum = |of: fn(&SegmentFacts) -> u64| facts.segments.iter().map(of).sum();
        Self { facts, next: 0, remaining: sum(|s| s.bytes), remaining_records: sum(|s| s.record_bytes) }
    }

    /// The next segment of this log, if it may be deleted at all.
    fn head(&self) -> Option<&'a SegmentFacts> {
        let segment = self.facts.segments.get(self.next)?;
        let empty_active = !segment.sealed && segment.base_offset == segment.end_offset;
        (holds::is_committed(self.facts, segment) && !empty_active).then_some(segment)
    }

    fn take(&mut self, segment: &SegmentFacts, reason: ReclaimReason, plan: &mut ReclaimPlan) {
        debug_assert!(holds::is_committed(self.facts, segment), "never past the bound");
        let partition = self.facts.partition;
        if !segment.sealed {
            plan.steps.push(Step::Roll { partition });
        }
        let SegmentFacts { base_offset, end_offset, bytes, .. } = *segment;
        plan.steps.push(Step::Delete(Deletion { partition, base_offset, end_offset, bytes, reason }));
        plan.bytes = plan.bytes.saturating_add(bytes);
        // The active segment is replaced by a new one, which needs new files.
        plan.inodes += if segment.sealed { FILES_PER_SEGMENT } else { 0 };
        self.remaining = self.remaining.saturating_sub(bytes);
        self.remaining_records = self.remaining_records.saturating_sub(segment.record_bytes);
        self.next += 1;
    }
}

/// Plans all deletions that retention allows. If these do not free `want`, adds deletions under pressure
/// until it is freed.
pub fn plan(replicas: &[ReplicaFacts], want: Want) -> ReclaimPlan {
    let mut plan = ReclaimPlan::default();
    let mut cursors: Vec<Cursor<'_>> = replicas.iter().map(Cursor::new).collect();
    cursors.sort_by_key(|cursor| cursor.facts.partition);
    for cursor in &mut cursors {
        while let Some(segment) = cursor.head() {
            let Some(reason) = holds::passed_limit(cursor.facts, segment, cursor.remaining_records) else {
                break;
            };
            cursor.take(segment, reason, &mut plan);
        }
    }
    while !plan.gives(want) {
        let Some((cursor, segment)) = fairest(&mut cursors) else { break };
        cursor.take(segment, ReclaimReason::Pressure, &mut plan);
    }
    plan.missing_bytes = want.bytes.saturating_sub(plan.bytes);
    plan
}

/// Returns the log from which pressure deletes next: the largest log, so that the logs end up with similar
/// sizes. Of logs with equal sizes, the log with the oldest first segment.
fn fairest<'c, 'a>(cursors: &'c mut [Cursor<'a>]) -> Option<(&'c mut Cursor<'a>, &'a SegmentFacts)> {
    let allowed = cursors.iter_mut().filter_map(|cursor| {
        let segment = cursor.head()?;
        holds::hold_against_trim(cursor.facts, segment).is_none().then_some((cursor, segment))
    });
    allowed.max_by_key(|(cursor, segment)| (cursor.remaining, segment.last_append_age))
}

#[cfg(test)]
#[path = "reclaim_tests.rs"]
mod tests;
