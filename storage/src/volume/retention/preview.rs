//! The dry run of other settings for a topic. It makes the plan and the search that a real deletion would make.
//!
//! Where the result depends on chance, the dry run takes the larger loss.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};

use super::evictions::evictable_bytes;
use super::facts_under;
use super::followers::is_worth_asking;
use crate::fs::SharedDisk;
use crate::log::{HeadSearch, LogSettings};
use crate::space::{ReplicaFacts, SegmentFacts, Want, reclaim};
use crate::volume::ReplicaGuards;
use crate::volume::context::Context;
use crate::volume::logs::{Entry, Logs};

/// The deletions in one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLoss {
    /// The log.
    pub partition: PartitionId,
    /// No record from this offset on is deleted. Uploaded records do not count.
    pub kept_from: Offset,
    /// Size of the deleted batches, at most.
    pub deleted_bytes: u64,
    /// Estimate of the space that the volume gains at once.
    pub freed_bytes: u64,
}

/// A size limit that ends within this segment.
struct PendingCut {
    segment: SegmentFacts,
    search: HeadSearch,
    unread_from: Option<Offset>,
}

/// A dry run that still has to read the disk.
pub struct RetentionPreview {
    disk: SharedDisk,
    logs: Vec<(LogLoss, Option<PendingCut>)>,
}

impl RetentionPreview {
    /// Records count as this much older, because a person reads the dry run before the change.
    pub const AHEAD: Duration = Duration::from_secs(60);

    pub(super) fn begin(
        topic: TopicId,
        settings: &LogSettings,
        logs: &Logs,
        guards: &ReplicaGuards,
        cx: &Context,
    ) -> Self {
        let facts_of = |(partition, entry): (&PartitionId, &Entry)| {
            let (own, guard) = (entry.log().settings(), guards.get(partition).copied().unwrap_or_default());
            let mut facts = facts_under(
                if partition.topic_id == topic { settings } else { own },
                *partition,
                entry,
                guard,
                cx,
            );
            if partition.topic_id == topic {
                facts.unread_from = settings.unread_from.and(guard.group_floor);
            }
            // The volume evicts these first, which loses nothing.
            facts.segments.retain(|it| own.tiering.is_none_or(|tiering| it.end_offset > tiering.uploaded_to));
            facts
        };
        let mut all: Vec<_> = logs.iter().filter(|(_, entry)| entry.is_configured()).map(facts_of).collect();
        let want = present_want(cx).less(evictable_bytes(logs, cx), 0);
        if !is_worth_asking(reclaim::plan(&all, want).bytes, logs, cx) {
            all.iter_mut()
                .for_each(|it| it.leads = guards.get(&it.partition).is_some_and(|guard| guard.leads));
        }
        let at_once = planned_starts(&all, want);
        all.iter_mut().filter(|it| it.partition.topic_id == topic).for_each(assume_the_worst);
        let soon = planned_starts(&all, want);

        let of_log = |facts: &ReplicaFacts| {
            let partition = facts.partition;
            let [at_once, soon] =
                [&at_once, &soon].map(|it| it.get(&partition).copied().unwrap_or(Offset::ZERO));
            let before = |end| {
                facts
                    .segments
                    .iter()
                    .take_while(move |it| it.end_offset <= end)
                    .filter(|it| it.record_bytes > 0)
            };
            let kept_from = at_once.max(soon);
            let loss = LogLoss {
                partition,
                kept_from,
                deleted_bytes: before(kept_from).map(|it| it.record_bytes).sum(),
                freed_bytes: before(at_once).map(|it| it.bytes).sum(),
            };
            (loss, logs.get(&partition).and_then(|entry| pending_cut(facts, kept_from, entry)))
        };
        let logs = all.iter().filter(|it| it.partition.topic_id == topic).map(of_log).collect();
        Self { disk: cx.disk.clone(), logs }
    }

    /// Finds the batches at which size limits end. Blocks for as long as the disk takes; any thread may call it.
    pub fn finish(self) -> Vec<LogLoss> {
        let with_cut = |(mut loss, cut): (LogLoss, Option<PendingCut>)| {
            if let Some(PendingCut { segment, mut search, unread_from }) = cut {
                let found = search.run(self.disk.as_ref()).ok().and_then(|()| search.reached());
                let (kept_from, bytes) = found.unwrap_or((segment.end_offset, segment.record_bytes));
                loss.kept_from = unread_from.map_or(kept_from, |unread| unread.min(kept_from));
                loss.deleted_bytes += bytes;
                loss.freed_bytes +=
                    found.filter(|_| loss.kept_from == kept_from).map_or(0, |(_, bytes)| bytes);
            }
            loss
        };
        self.logs.into_iter().map(with_cut).collect()
    }
}

impl std::fmt::Debug for RetentionPreview {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RetentionPreview({} logs)", self.logs.len())
    }
}

/// The room that the disk level demands. A drill deletes nothing.
fn present_want(cx: &Context) -> Want {
    let view = cx.space.view();
    let is_pressed = (DiskLevel::Reclaim..=DiskLevel::ReadOnly).contains(&view.level)
        && cx.space.sensor().running().is_none();
    if is_pressed { view.facts.lacking(cx.space.marks(), DiskLevel::Reclaim) } else { Want::default() }
}

/// Lifts the holds that can end by themselves at any moment.
fn assume_the_worst(facts: &mut ReplicaFacts) {
    for segment in &mut facts.segments {
        segment.last_append_age = segment.last_append_age.saturating_add(RetentionPreview::AHEAD);
        facts.high_watermark = facts.high_watermark.max(segment.end_offset);
        if !facts.ages_trusted {
            segment.last_append_age = Duration::MAX;
        }
    }
    (facts.replicated_to, facts.leads, facts.ages_trusted) = (None, true, true);
}

/// The start of each log that loses segments.
fn planned_starts(logs: &[ReplicaFacts], want: Want) -> BTreeMap<PartitionId, Offset> {
    reclaim::plan(logs, want).deletions().map(|deletion| (deletion.partition, deletion.end_offset)).collect()
}

fn pending_cut(facts: &ReplicaFacts, kept_from: Offset, entry: &Entry) -> Option<PendingCut> {
    let kept = || facts.segments.iter().filter(|segment| segment.end_offset > kept_from);
    let surplus =
        kept().map(|segment| segment.record_bytes).sum::<u64>().saturating_sub(facts.retention_bytes_max?);
    let unread_from = facts.unread_from;
    let has_read = |segment: &&SegmentFacts| unread_from.is_none_or(|unread| segment.base_offset < unread);
    let segment = *kept().next().filter(|_| surplus > 0).filter(has_read)?;
    Some(PendingCut { search: entry.log().suppose_search(&segment, surplus), segment, unread_from })
}
