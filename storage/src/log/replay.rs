//! Finds the state of a log's producers from the headers of its batches.

use std::ops::ControlFlow;

use plimsoll_proto::ids::Offset;

use super::segments::read::walk_over;
use super::{Env, Holes, Producers, Segments};
use crate::fs::{DiskError, DiskFile};
use crate::segment::{Expect, WalkEnd};

/// Records may be missing, through damage or between the end of a file and a log start behind it. The state from before such
/// a gap is dropped, because it may not be the latest. If all batches of a producer are trimmed, its state comes from `known`.
///
/// Skips the segments that got their last append before cluster time `from_ms`.
pub(super) fn producers(
    segments: &mut Segments,
    env: &mut Env<'_>,
    known: &Producers,
    from_ms: u64,
) -> Result<Producers, DiskError> {
    let mut producers = known.emptied();
    for segment in segments.sealed().iter().skip_while(|segment| segment.last_append_ms < from_ms) {
        if segment.missing {
            producers.miss_all();
            continue;
        }
        let reader = env.handles.get(env.disk, segments.id(), segments.dir(), segment.base_offset)?;
        let begin = segments.cut_of(segment.base_offset).begin();
        read_producers(
            segments.holes(),
            &*reader.file,
            begin,
            (segment.size_bytes, segment.end_offset),
            &mut producers,
        )?;
    }
    if !segments.active().is_absent() {
        let file = segments.active_file(env.disk)?;
        let active = segments.active();
        let begin = segments.cut_of(active.base_offset).begin();
        read_producers(segments.holes(), &*file, begin, (active.size, active.end_offset), &mut producers)?;
    }
    producers.adopt_missing(known);
    Ok(producers)
}

/// Records the producers of one segment, which should end at the given size and offset.
fn read_producers(
    holes: &Holes,
    file: &dyn DiskFile,
    begin: Expect,
    (size_bytes, end_offset): (u64, Offset),
    producers: &mut Producers,
) -> Result<(), DiskError> {
    let mut next = begin.offset;
    let end = walk_over(holes, file, begin, size_bytes, |found| {
        if found.header.base_offset != next {
            producers.miss_all();
        }
        next = found.header.end_offset();
        producers.record(&found.header);
        ControlFlow::Continue(())
    })?;
    let (WalkEnd::Good(at) | WalkEnd::Bad(at)) = end;
    if at.offset < end_offset {
        producers.miss_all();
    }
    Ok(())
}
