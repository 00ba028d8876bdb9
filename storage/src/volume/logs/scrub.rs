//! The segments that a scrub reads, and the handling of its findings.

use plimsoll_proto::ids::{Offset, PartitionId};

use super::{Entry, Logs, exclusive, repair};
use crate::fs::DiskError;
use crate::log::Rechecked;
use crate::recovery::dir_of;
use crate::scrub::{GoOn, NewIndexes, SegmentToScrub, Suspected, write_indexes};
use crate::volume::context::Context;
use crate::volume::{DamagedRange, VolumeEvent};

/// The current segments of a log, oldest first.
pub(crate) fn segments_of(partition: PartitionId, entry: &Entry) -> impl Iterator<Item = SegmentToScrub> {
    let log = entry.log();
    let sealed = log.segments().sealed().iter().filter(|segment| !segment.missing && segment.size_bytes > 0);
    let sealed = sealed.map(move |segment| SegmentToScrub {
        partition,
        base_offset: segment.base_offset,
        end_offset: segment.end_offset,
        size_bytes: segment.size_bytes,
        cut: log.segments().cut_of(segment.base_offset),
        last_append_ms: segment.last_append_ms,
        is_active: false,
    });
    let active =
        Some(log.segments().active()).filter(|active| !active.is_absent()).map(|active| SegmentToScrub {
            partition,
            base_offset: active.base_offset,
            end_offset: active.end_offset,
            size_bytes: active.size,
            cut: log.segments().cut_of(active.base_offset),
            last_append_ms: active.last_append_ms,
            is_active: true,
        });
    sealed.chain(active)
}

/// Checks the finding that there is no good batch at `offset`.
pub(crate) fn recheck(
    logs: &mut Logs,
    partition: &PartitionId,
    offset: Offset,
    bytes: usize,
    cx: &mut Context,
) -> Suspected {
    let rechecked = logs.with(partition, cx, |log, env| log.reader().recheck(env, offset, bytes));
    let Some(Ok(Rechecked { damaged, go_on })) = rechecked.map(|result| cx.reported(result)) else {
        return Suspected::default();
    };
    Suspected { damage: damaged.map(|range| report(logs, partition, range, cx)), go_on: go_on.map(GoOn) }
}

/// Checks the finding that the file of a segment is missing.
pub(crate) fn recheck_file(
    logs: &mut Logs,
    segment: &SegmentToScrub,
    cx: &mut Context,
) -> Option<DamagedRange> {
    // If the whole directory is gone, the volume has failed. Its logs must not note holes then.
    cx.reported(cx.disk.space()).ok()?;
    let rechecked =
        logs.with(&segment.partition, cx, |log, env| log.recheck_file(env, segment.base_offset))?;
    let hole = cx.reported(rechecked).ok()??;
    Some(report(logs, &segment.partition, (hole.from, hole.to), cx))
}

fn report(
    logs: &Logs,
    partition: &PartitionId,
    (from, to): (Offset, Offset),
    cx: &mut Context,
) -> DamagedRange {
    let range = DamagedRange { partition: *partition, from, to };
    // Records that no copy has were reported before.
    if !repair::is_lost(logs, partition, from) {
        cx.report_once(VolumeEvent::Damaged(range));
    }
    range
}

/// Returns false if the segment has changed since the scrub read it.
pub(crate) fn reindex(
    logs: &mut Logs,
    segment: &SegmentToScrub,
    new: NewIndexes,
    cx: &mut Context,
) -> Result<bool, DiskError> {
    let SegmentToScrub { partition, base_offset, .. } = *segment;
    exclusive::take_back(logs, &partition, cx);
    let is_same =
        logs.get(&partition).is_some_and(|entry| segments_of(partition, entry).any(|now| now == *segment));
    if is_same {
        logs.close_reader(partition, base_offset);
        write_indexes(cx.disk.as_ref(), &dir_of(partition), base_offset, new)?;
    }
    Ok(is_same)
}
