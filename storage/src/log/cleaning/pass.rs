//! One pass over a log. It runs in short steps on another thread, and writes only into the [`Workspace`].
//!
//! 1. *Learn:* read all segments, and fill the key map from the dirty ones.
//! 2. *Survey:* find out how much stays of each segment, and [audit](super::audit) that.
//! 3. *Copy:* write what stays of some neighbours into one new segment. Those that free most per copied byte come first. If
//!    no segment fits into the room, copy only the end of one.

use std::ops::Range;

use plimsoll_proto::batch::{BatchHeader, Compression, HEADER_BYTES};
use plimsoll_proto::ids::{Offset, PartitionId};

use super::audit::{Audit, CleaningViolation};
use super::key_map::KeyMap;
use super::outlook::{self, Outlook};
use super::rules::{Fate, Rules, Tombstones};
use super::scan::{Scan, Stop};
use super::state::Waiting;
use super::swap::{empty_indexes, unseal};
use super::workspace::{Output, Workspace};
use super::{CleaningPolicy, millis, wide};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::log::times::is_later_window;
use crate::log::{CheckpointFile, LogSettings, PartitionLog};
use crate::segment::{BLOCK_BYTES, Cut, Expect, FileKind, SealedSegment, path_of};

/// Bytes of batches that one step looks at.
const STEP_BYTES: usize = 8 << 20;
/// Largest number of segments that become one. Each takes a file handle during the swap.
const MERGED_MAX: usize = 32;
/// A segment can be divided after each this many bytes that stay.
const MARK_BYTES: u64 = 4 * BLOCK_BYTES;

/// The limits of a pass.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope {
    pub(crate) policy: CleaningPolicy,
    pub(crate) drop_below: Offset,
    pub(crate) now_ms: u64,
    pub(crate) capacity_bytes: u64,
    pub(crate) key_map_bytes_max: usize,
}

/// Result of a step.
pub(crate) enum Step {
    More,
    /// The workspace has a new segment.
    Written(Box<Rewrite>),
    /// The segment at `base` has no good batch at `offset`. The pass goes on without it.
    Unreadable {
        base: Offset,
        offset: Offset,
    },
    /// Work is left, but none of it fits.
    NoRoom,
    Violation(CleaningViolation),
    Done,
}

/// A new segment, and the old ones that it replaces.
pub(crate) struct Rewrite {
    pub(super) old: Vec<SealedSegment>,
    /// Beginning of the first old segment.
    pub(super) cut: Cut,
    /// The part of the first old segment that stays, if there is one.
    pub(super) head: Option<SealedSegment>,
    pub(super) new: SealedSegment,
    pub(super) replaced_to: Offset,
    pub(crate) dropped_to: Offset,
    /// The files that will lose their names.
    pub(super) files: Vec<Box<dyn DiskFile>>,
    inputs: Range<usize>,
}

/// Size of a run of batches after cleaning, and true if cleaning changes one.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    bytes: u64,
    changes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Open,
    /// Not even its last batches fit into the present room.
    TooLarge,
    Done,
    /// It is damaged, or the log has changed it.
    LeftOut,
}

struct Input {
    segment: SealedSegment,
    cut: Cut,
    stage: Stage,
    stays: Tally,
    /// The places at which the segment can be divided, each with the tally before it. Found only when needed.
    marks: Option<Vec<(Expect, Tally)>>,
}

impl Input {
    fn bytes(&self) -> u64 {
        self.segment.size_bytes - self.cut.position
    }
}

enum Phase {
    Learn,
    Survey(Audit),
    /// A second survey of one segment.
    Mark,
    Choose,
    Copy(Box<Copying>),
}

struct Copying {
    inputs: Range<usize>,
    from: Expect,
    likely_bytes: u64,
    output: Output,
    dropped_to: Offset,
}

pub(crate) struct Pass {
    id: PartitionId,
    dir: String,
    settings: LogSettings,
    /// Tells the log from a later one with the same name.
    checkpoint: CheckpointFile,
    generation: u64,
    capacity_bytes: u64,
    /// False if the pass begins behind dirty records, because a segment there is damaged.
    is_gapless: bool,
    rules: Rules,
    inputs: Vec<Input>,
    waiting: Waiting,
    phase: Phase,
    /// The input that the phase reads.
    at: usize,
    scan: Option<Scan>,
    /// True if the last surveyed batch became a part of a gap.
    is_in_gap: bool,
    /// Falls when the disk has less room than the volume knows of.
    room_max: u64,
}

impl Pass {
    /// Begins a pass over the durable segments within the `outlook`. `None` if there is none.
    pub(crate) fn new(log: &PartitionLog, outlook: &Outlook, scope: Scope) -> Option<Self> {
        let segments = &log.segments;
        let bound = outlook.end.min(log.durability.end()).min(log.transactions().settled_end());
        let input = |segment: &SealedSegment| Input {
            segment: *segment,
            cut: segments.cut_of(segment.base_offset),
            stage: if outlook::is_sound(log, segment) { Stage::Open } else { Stage::LeftOut },
            stays: Tally::default(),
            marks: None,
        };
        let sealed = segments.sealed().iter().filter(|segment| segment.end_offset > log.log_start);
        let inputs: Vec<Input> =
            sealed.take_while(|segment| segment.end_offset <= bound).map(input).collect();
        let (end, cleaned_to) = (inputs.last()?.segment.end_offset, outlook::cleaned_to(log));
        let deadline_ms = scope.now_ms.saturating_add(millis(scope.policy.delete_retention));
        let tombstones = Tombstones {
            drop_below: scope.drop_below.min(cleaned_to),
            now_ms: scope.now_ms,
            // Records store the distance to the deadline, which must not overflow.
            deadline_ms: i64::try_from(deadline_ms).unwrap_or(i64::MAX).min(i64::MAX / 2),
        };
        let keys =
            KeyMap::new(scope.key_map_bytes_max, usize::try_from(outlook.sealed_bytes).unwrap_or(usize::MAX));
        Some(Self {
            id: segments.id(),
            dir: segments.dir().to_owned(),
            settings: log.settings.clone(),
            checkpoint: log.checkpoint_file().clone(),
            generation: log.cleaning.generation(),
            capacity_bytes: scope.capacity_bytes,
            is_gapless: outlook.start == cleaned_to,
            rules: Rules::new(outlook.start..end, keys, tombstones, &log.producers, log.transactions.clone()),
            inputs,
            waiting: Waiting::default(),
            phase: Phase::Learn,
            at: 0,
            scan: None,
            is_in_gap: false,
            room_max: u64::MAX,
        })
    }

    /// True if this is the log of the pass, and not a later one with the same name.
    pub(crate) fn is_of(&self, log: &PartitionLog) -> bool {
        self.checkpoint.is_same(log.checkpoint_file())
    }

    /// False if the log was truncated or repaired, or has another policy.
    pub(crate) fn holds_for(&self, log: &PartitionLog) -> bool {
        self.generation == log.cleaning.generation() && self.settings.cleaning == log.settings.cleaning
    }

    /// Works for a short while. `free_bytes` may be allocated besides those of the workspace.
    pub(crate) fn step(
        &mut self,
        disk: &dyn Disk,
        workspace: &mut Workspace,
        free_bytes: u64,
    ) -> Result<Step, DiskError> {
        let mut left = STEP_BYTES;
        while left > 0 {
            let result = match self.phase {
                Phase::Learn | Phase::Survey(_) | Phase::Mark => self.read(disk, &mut left).map(|()| None),
                Phase::Choose => self.choose(disk, workspace, free_bytes).map_err(Stop::Disk),
                Phase::Copy(_) => self.copy(disk, workspace, &mut left),
            };
            match (result, &self.phase) {
                (Ok(None), _) => {}
                (Ok(Some(step)), _) => return Ok(step),
                (Err(Stop::Unreadable(offset)), _) => {
                    let base = self.inputs[self.at].segment.base_offset;
                    (self.inputs[self.at].stage, self.scan) = (Stage::LeftOut, None);
                    if matches!(self.phase, Phase::Mark | Phase::Copy(_)) {
                        self.phase = Phase::Choose;
                    }
                    return Ok(Step::Unreadable { base, offset });
                }
                (Err(Stop::Disk(DiskError::OutOfSpace { .. })), Phase::Copy(copying)) => {
                    self.room_max = copying.likely_bytes / 2;
                    (self.phase, self.scan) = (Phase::Choose, None);
                }
                (Err(Stop::Violation(violation)), _) => return Ok(Step::Violation(violation)),
                (Err(Stop::Disk(error)), _) => return Err(error),
            }
        }
        Ok(Step::More)
    }

    /// Reads one batch for a phase that writes nothing, or moves on to the next input.
    fn read(&mut self, disk: &dyn Disk, left: &mut usize) -> Result<(), Stop> {
        let Some(input) = self.inputs.get_mut(self.at).filter(|input| input.cut.offset < self.rules.end())
        else {
            self.inputs.truncate(self.at);
            let start = self.inputs.first().map_or(Offset::ZERO, |first| first.cut.offset);
            self.phase = match &self.phase {
                Phase::Learn => Phase::Survey(self.rules.audit(start)),
                Phase::Survey(audit) => audit.finish().map(|()| Phase::Choose)?,
                Phase::Mark | Phase::Choose | Phase::Copy(_) => Phase::Choose,
            };
            // The map may have become full at the first record of an input, whose scan is open then.
            (self.at, self.scan) = (0, None);
            return Ok(());
        };
        if input.stage == Stage::LeftOut {
            self.rules.leave_out(input.segment.base_offset);
        } else if self.scan.is_none() {
            self.scan = Some(Scan::open(disk, &self.dir, input.segment, input.cut.begin())?);
            (input.stays, self.is_in_gap) = (Tally::default(), false);
        }
        let next = self.scan.as_mut().map(Scan::next).transpose()?.flatten();
        let is_learning = matches!(self.phase, Phase::Learn);
        let Some((found, bytes)) =
            next.filter(|(found, _)| !is_learning || found.header.base_offset < self.rules.end())
        else {
            (self.at, self.scan) = (self.at + 1, None);
            if matches!(self.phase, Phase::Mark) {
                self.phase = Phase::Choose;
            }
            return Ok(());
        };
        if is_learning {
            *left = left.saturating_sub(self.rules.learn(&found.header, bytes));
            return Ok(());
        }
        if let Some(marks) = &mut input.marks
            && found.position > input.cut.position
            && input.stays.bytes >= marks.last().map_or(0, |(_, before)| before.bytes + MARK_BYTES)
        {
            let at =
                Expect { position: found.position, offset: found.header.base_offset, epoch: found.epoch };
            marks.push((at, input.stays));
            self.is_in_gap = false;
        }
        let verdict = self.rules.judge(&found.header, bytes);
        if let Phase::Survey(audit) = &mut self.phase {
            audit.check(&found.header, self.rules.removal(&found.header, &verdict))?;
        }
        let goes = matches!(verdict.fate, Fate::Goes);
        input.stays.bytes += wide(if goes && !self.is_in_gap { HEADER_BYTES } else { verdict.bytes });
        input.stays.changes |= verdict.changes(&found.header);
        self.is_in_gap = goes;
        self.waiting = self.waiting.and(verdict.waiting);
        *left = left.saturating_sub(work_of(&found.header));
        Ok(())
    }

    /// Begins the next copy, or the search for the places at which a segment can be divided.
    fn choose(
        &mut self,
        disk: &dyn Disk,
        workspace: &mut Workspace,
        free_bytes: u64,
    ) -> Result<Option<Step>, DiskError> {
        let has_work =
            |input: &Input| input.stays.changes && matches!(input.stage, Stage::Open | Stage::TooLarge);
        let needs_room = self.inputs.iter().any(has_work);
        if !needs_room && self.best_group(u64::MAX).is_none() {
            return Ok(Some(Step::Done));
        }
        workspace.provide(disk, self.capacity_bytes)?;
        let reserved = workspace.room();
        let room = reserved.map_or(0, |bytes| bytes.saturating_add(free_bytes).min(self.room_max));
        let (inputs, from, likely_bytes) = if let Some((inputs, bytes)) = self.best_group(room) {
            (inputs.clone(), self.inputs[inputs.start].cut.begin(), bytes)
        } else {
            let open = self
                .inputs
                .iter_mut()
                .enumerate()
                .filter(|(_, input)| input.stage == Stage::Open && has_work(input));
            let Some((at, input)) = open.max_by_key(|(_, input)| gain(input.bytes(), input.stays.bytes))
            else {
                return Ok(Some(if needs_room { Step::NoRoom } else { Step::Done }));
            };
            let Some(marks) = &input.marks else {
                (input.marks, self.at, self.phase) = (Some(Vec::new()), at, Phase::Mark);
                return Ok(None);
            };
            let Some((from, before)) =
                marks.iter().find(|(_, before)| input.stays.bytes - before.bytes <= room)
            else {
                input.stage = Stage::TooLarge;
                return Ok(None);
            };
            (at..at + 1, *from, input.stays.bytes - before.bytes)
        };
        match workspace.begin(disk, from.offset, likely_bytes) {
            Err(DiskError::OutOfSpace { .. }) => {
                self.room_max =
                    reserved.filter(|bytes| *bytes < likely_bytes).unwrap_or(0).max(likely_bytes / 2);
            }
            output => {
                self.at = inputs.start;
                let copying =
                    Copying { inputs, from, likely_bytes, output: output?, dropped_to: Offset::ZERO };
                self.phase = Phase::Copy(Box::new(copying));
            }
        }
        Ok(None)
    }

    /// Returns the neighbours that free most per copied byte and fit into `room`, and the bytes that stay of them.
    fn best_group(&self, room: u64) -> Option<(Range<usize>, u64)> {
        let segment_bytes = self.settings.effective_segment_bytes(self.capacity_bytes);
        // A large segment is not copied only to give it a small neighbour.
        let takes_part = |input: &Input| {
            input.stage == Stage::Open && (input.stays.changes || input.bytes() <= segment_bytes / 4)
        };
        let (mut best, mut at) = (None, 0);
        while let Some(first) = self.inputs.get(at) {
            let (start, mut stays, mut bytes, mut changes) = (at, 0, 0, false);
            for input in self.inputs[start..].iter().take(MERGED_MAX).take_while(|input| takes_part(input)) {
                let (first_ms, last_ms) = (first.segment.last_append_ms, input.segment.last_append_ms);
                let most = if at == start { room } else { room.min(segment_bytes) };
                // The end of the input before may be a segment of its own by now.
                let joins = at == start || self.inputs[at - 1].segment.end_offset == input.cut.offset;
                if stays + input.stays.bytes > most
                    || !joins
                    || is_later_window(&self.settings, self.id, first_ms, last_ms)
                {
                    break;
                }
                (stays, bytes, at) = (stays + input.stays.bytes, bytes + input.bytes(), at + 1);
                changes |= input.stays.changes;
            }
            let gain = gain(bytes, stays);
            if (changes || at > start + 1) && best.as_ref().is_none_or(|(most, _)| gain > *most) {
                best = Some((gain, (start..at, stays)));
            }
            at = at.max(start + 1);
        }
        best.map(|(_, group)| group)
    }

    /// Copies one batch, or completes the new segment.
    fn copy(
        &mut self,
        disk: &dyn Disk,
        workspace: &Workspace,
        left: &mut usize,
    ) -> Result<Option<Step>, Stop> {
        let Phase::Copy(copying) = &mut self.phase else { unreachable!("only this phase copies") };
        let Copying { inputs, from, output, dropped_to, .. } = &mut **copying;
        if self.at < inputs.end {
            let input = &self.inputs[self.at];
            let begin = if self.at == inputs.start { *from } else { input.cut.begin() };
            let scan = match &mut self.scan {
                Some(scan) => scan,
                None => self.scan.insert(Scan::open(disk, &self.dir, input.segment, begin)?),
            };
            if let Some((found, bytes)) = scan.next()? {
                let verdict = self.rules.judge(&found.header, bytes);
                *dropped_to = verdict.dropped_to.max(*dropped_to);
                *left = left.saturating_sub(work_of(&found.header));
                output.push(&found, bytes, verdict)?;
            } else {
                (self.at, self.scan) = (self.at + 1, None);
            }
            return Ok(None);
        }
        let old: Vec<SealedSegment> = self.inputs[inputs.clone()].iter().map(|input| input.segment).collect();
        let last_append_ms = old.iter().map(|segment| segment.last_append_ms).max().unwrap_or(0);
        let (new, cut) = (output.seal(disk, workspace, last_append_ms)?, self.inputs[inputs.start].cut);
        let head =
            SealedSegment { end_offset: from.offset, size_bytes: from.position, unused_bytes: 0, ..old[0] };
        let rewrite = Rewrite {
            old,
            cut,
            head: (from.position > cut.position).then_some(head),
            new,
            replaced_to: self.rules.end(),
            dropped_to: *dropped_to,
            files: Vec::new(),
            inputs: inputs.clone(),
        };
        self.phase = Phase::Choose;
        Ok(Some(Step::Written(Box::new(rewrite))))
    }

    /// Makes the last checkpoint of the log durable.
    pub(crate) fn sync_checkpoint(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.checkpoint.unless_gone(disk, |_| Ok(()))
    }

    /// Does the slow work that must precede the switch to a new segment.
    pub(crate) fn prepare(&self, disk: &dyn Disk, rewrite: &mut Rewrite) -> Result<(), DiskError> {
        self.sync_checkpoint(disk)?;
        match rewrite.head {
            Some(_) => unseal(disk, &self.dir, rewrite.cut.base)?,
            None => empty_indexes(disk, &self.dir, rewrite.cut.base)?,
        }
        let open = |old: &SealedSegment| {
            disk.open(&path_of(&self.dir, old.base_offset, FileKind::Log), OpenMode::Write)
        };
        let whole = rewrite.old.iter().skip(usize::from(rewrite.head.is_some()));
        rewrite.files = whole.filter_map(|old| open(old).ok()).collect();
        Ok(())
    }

    /// Notes that the log uses the new segment.
    pub(super) fn switched(&mut self, rewrite: &Rewrite) {
        for input in &mut self.inputs[rewrite.inputs.clone()] {
            let marks = input.marks.as_mut().zip(rewrite.head);
            let Some((marks, head)) = marks else {
                input.stage = Stage::Done;
                continue;
            };
            let at = marks.partition_point(|(place, _)| place.position < head.size_bytes);
            (input.segment, input.stays) = (head, marks[at].1);
            marks.truncate(at);
        }
        self.try_again();
    }

    /// Notes that there may be more room than before.
    pub(crate) fn try_again(&mut self) {
        self.room_max = u64::MAX;
        let too_large = self.inputs.iter_mut().filter(|input| input.stage == Stage::TooLarge);
        too_large.for_each(|input| input.stage = Stage::Open);
    }

    /// Notes that the log no longer has these old segments as the pass has read them. Retention changes only the first ones.
    pub(super) fn leave_out(&mut self, is_gone: impl Fn(&SealedSegment, Cut) -> bool) {
        let open = self.inputs.iter_mut().filter(|input| input.stage != Stage::Done);
        open.filter(|input| is_gone(&input.segment, input.cut))
            .for_each(|input| input.stage = Stage::LeftOut);
    }

    /// For a pass that is done: how far the log is cleaned, how far the pass has come, and what waits for a later one.
    pub(super) fn result(&self, log: &PartitionLog) -> (Offset, Offset, Waiting) {
        let is_dirty =
            |input: &&Input| input.stage == Stage::LeftOut && input.segment.end_offset > log.log_start;
        let left_out =
            self.inputs.iter().find(is_dirty).map_or(Offset::MAX, |input| input.segment.base_offset);
        let reached = if self.is_gapless { self.rules.end() } else { outlook::cleaned_to(log) };
        // A repair may bring the marker of an undecided transaction. Its records must then replace others.
        (
            log.transactions().undecided().fold(reached.min(left_out), Offset::min),
            self.rules.end(),
            self.waiting,
        )
    }
}

/// The share of a step that a batch takes, in bytes.
fn work_of(header: &BatchHeader) -> usize {
    let is_packed = header.compression != Compression::None;
    header.size_bytes.saturating_mul(if is_packed { 8 } else { 1 })
}

/// Grows with the bytes that a copy frees per byte that it writes.
fn gain(bytes: u64, stays: u64) -> u128 {
    (u128::from(bytes) << 16) / u128::from(stays + BLOCK_BYTES)
}
