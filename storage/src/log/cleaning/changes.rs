//! The changes that cleaning makes to a log, on the thread that owns it. None of them waits for the device.

use plimsoll_proto::ids::Offset;

use super::audit::{CleaningViolation, require};
use super::outlook::is_sound;
use super::pass::{Pass, Rewrite};
use super::swap::{PendingSwap, Swap};
use super::workspace::Workspace;
use crate::fs::DiskError;
use crate::log::{Env, PartitionLog, TrimmedBy};
use crate::segment::{Cut, FileKind, SealedSegment, path_of};

/// True if the log has this segment as it was read.
fn has(log: &PartitionLog, read: &SealedSegment, cut: Cut) -> bool {
    let sealed = log.segments.sealed();
    let now = sealed.get(sealed.partition_point(|segment| segment.end_offset < read.end_offset));
    let place = |segment: &SealedSegment| (segment.base_offset, segment.end_offset, segment.size_bytes);
    now.is_some_and(|now| place(now) == place(read) && is_sound(log, now))
        && log.segments.cut_of(read.base_offset) == cut
}

fn put_checkpoint(log: &mut PartitionLog, env: &Env<'_>) -> Result<(), DiskError> {
    log.checkpoint.outdate();
    log.checkpoint.file().put(env.disk, &log.to_checkpoint(false))
}

/// Asserts that the new segment may take the place of the old ones.
pub(crate) fn check(log: &PartitionLog, rewrite: &Rewrite) -> Result<(), CleaningViolation> {
    let Rewrite { old, new, replaced_to, .. } = rewrite;
    let from = rewrite.head.map_or(rewrite.cut.offset, |head| head.end_offset);
    let has_same_offsets = new.base_offset == from
        && old.last().is_some_and(|last| last.end_offset == new.end_offset)
        && old.windows(2).all(|pair| pair[0].end_offset == pair[1].base_offset);
    require(has_same_offsets, from, "change the offsets of the log")?;
    require(*replaced_to <= log.high_watermark, from, "replace records by uncommitted ones")?;
    require(*replaced_to <= log.durability.end(), from, "replace records by unsynced ones")
}

/// Notes in the checkpoint which records are about to go. [`Pass::prepare`] makes that durable.
pub(crate) fn announce(log: &mut PartitionLog, env: &Env<'_>, rewrite: &Rewrite) -> Result<(), DiskError> {
    log.cleaning.raise(rewrite.replaced_to, rewrite.dropped_to);
    put_checkpoint(log, env)
}

/// True if a switch must wait. A sync that has begun would give a shortened file its old length.
pub(crate) fn must_wait(log: &PartitionLog, rewrite: &Rewrite) -> bool {
    rewrite.head.is_some() && log.is_being_synced()
}

/// Lets the log use the new segment, unless it has lost or changed an old one. Its swap is pending then.
pub(crate) fn switch(
    log: &mut PartitionLog,
    env: &mut Env<'_>,
    (pass, workspace): (&mut Pass, &mut Workspace),
    rewrite: &mut Rewrite,
) -> Result<(), DiskError> {
    if !rewrite.old.iter().all(|old| has(log, old, Cut::of(old.base_offset, Some(rewrite.cut)))) {
        pass.leave_out(|segment, cut| !has(log, segment, cut));
        return Ok(());
    }
    let (dir, base) = (log.segments.dir().to_owned(), rewrite.new.base_offset);
    // The disk of a volume only notes these renames, and no other one waits for these names.
    FileKind::ALL
        .into_iter()
        .try_for_each(|kind| env.disk.rename_later(&workspace.path(kind), &path_of(&dir, base, kind)))?;
    workspace.handed_over();
    log.segments.replace(env, &rewrite.old, rewrite.head.into_iter().chain([rewrite.new]));
    let whole = rewrite.old.iter().skip(usize::from(rewrite.head.is_some()));
    let removed = whole.map(|old| old.base_offset).filter(|old| *old != base).collect();
    let replaced = std::mem::take(&mut rewrite.files);
    log.cleaning.begin_swap(PendingSwap::new(Swap { dir, shortened: rewrite.head, removed, replaced }));
    pass.switched(rewrite);
    Ok(())
}

/// Notes the result of a pass in the checkpoint. Returns false if it had to leave a segment out.
pub(crate) fn record(log: &mut PartitionLog, env: &Env<'_>, pass: &Pass) -> Result<bool, DiskError> {
    let (cleaned_to, passed_to, waiting) = pass.result(log);
    log.cleaning.end_pass(cleaned_to, waiting);
    log.transactions.forget_aborted_below(cleaned_to);
    put_checkpoint(log, env).map(|()| cleaned_to == passed_to)
}

/// Notes that the checkpoint of [`record`] is durable.
pub(crate) fn recorded(log: &mut PartitionLog, pass: &Pass) {
    let (_, passed_to, _) = pass.result(log);
    log.cleaning.saved(passed_to);
}

/// Notes that the copy which this log follows has dropped tombstones up to this offset.
pub(crate) fn adopt_dropped(log: &mut PartitionLog, dropped_to: Offset) {
    log.cleaning.raise(Offset::ZERO, dropped_to);
    log.checkpoint.outdate();
}

/// Removes all records, so that the log can be copied again from `at` on, or from its start if that is higher. Waits for the
/// device.
pub(crate) fn start_afresh(
    log: &mut PartitionLog,
    env: &mut Env<'_>,
    at: Offset,
    dropped_to: Offset,
) -> Result<(), DiskError> {
    log.truncate_tail(env, log.log_start)?;
    log.trim_head(env, at, TrimmedBy::OtherCopy)?;
    log.cleaning.begin_again(dropped_to);
    log.checkpoint.outdate();
    crate::fs::unless_full(log.write_checkpoint(env))
}
