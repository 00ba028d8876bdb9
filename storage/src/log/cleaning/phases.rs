//! The phases of a [pass](super::pass) that read segments. Each has its own position, and handles one batch in a call.

use std::ops::Range;

use plimsoll_proto::batch::{BatchHeader, Compression, HEADER_BYTES};
use plimsoll_proto::ids::Offset;

use super::audit::Audit;
use super::pass::Rewrite;
use super::rules::{Fate, Rules};
use super::scan::{Scan, Stop};
use super::state::Waiting;
use super::wide;
use super::workspace::{Output, Workspace};
use crate::fs::Disk;
use crate::segment::{BLOCK_BYTES, Cut, Expect, SealedSegment};

/// A segment can be divided after each this many bytes that stay.
const MARK_BYTES: u64 = 4 * BLOCK_BYTES;

/// Size of a run of batches after cleaning, and true if cleaning changes one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) bytes: u64,
    pub(super) changes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Open,
    /// Not even its last batches fit into the present room.
    TooLarge,
    Done,
    /// It is damaged, or the log has changed it.
    LeftOut,
}

pub(super) struct Input {
    pub(super) segment: SealedSegment,
    pub(super) cut: Cut,
    pub(super) stage: Stage,
    pub(super) stays: Tally,
    /// The places at which the segment can be divided, each with the tally before it. Found only when needed.
    pub(super) marks: Option<Vec<(Expect, Tally)>>,
}

impl Input {
    pub(super) fn bytes(&self) -> u64 {
        self.segment.size_bytes - self.cut.position
    }
}

/// The segments of a pass, and what its phases have found out about them.
pub(super) struct Inputs {
    pub(super) dir: String,
    pub(super) list: Vec<Input>,
    pub(super) rules: Rules,
    pub(super) waiting: Waiting,
}

/// The input that a phase reads, and its place there.
#[derive(Default)]
pub(super) struct Cursor {
    at: usize,
    scan: Option<Scan>,
}

impl Cursor {
    fn at(at: usize) -> Self {
        Self { at, scan: None }
    }

    /// Returns false if no input is left within the range of the rules. Drops those that lie beyond it.
    fn has_input(&self, inputs: &mut Inputs) -> bool {
        let has_input = inputs.list.get(self.at).is_some_and(|input| input.cut.offset < inputs.rules.end());
        if !has_input {
            inputs.list.truncate(self.at);
        }
        has_input
    }

    /// Opens the input unless it is open or left out. Returns true if it has opened it.
    fn open(&mut self, disk: &dyn Disk, inputs: &mut Inputs) -> Result<bool, Stop> {
        let input = &inputs.list[self.at];
        if input.stage == Stage::LeftOut {
            inputs.rules.leave_out(input.segment.base_offset);
            return Ok(false);
        }
        let opens = self.scan.is_none();
        if opens {
            self.scan = Some(Scan::open(disk, &inputs.dir, input.segment, input.cut.begin())?);
        }
        Ok(opens)
    }

    fn advance(&mut self) {
        *self = Self::at(self.at + 1);
    }

    /// Leaves out the input that could not be read, and returns its base offset.
    pub(super) fn leave_out(&mut self, inputs: &mut Inputs) -> Offset {
        self.scan = None;
        let input = &mut inputs.list[self.at];
        input.stage = Stage::LeftOut;
        input.segment.base_offset
    }
}

/// Fills the key map.
#[derive(Default)]
pub(super) struct Learning {
    pub(super) cursor: Cursor,
}

impl Learning {
    /// Returns true when the phase has ended. Takes its work off `left`.
    pub(super) fn step(
        &mut self,
        disk: &dyn Disk,
        inputs: &mut Inputs,
        left: &mut usize,
    ) -> Result<bool, Stop> {
        if !self.cursor.has_input(inputs) {
            return Ok(true);
        }
        self.cursor.open(disk, inputs)?;
        let next = self.cursor.scan.as_mut().map(Scan::next).transpose()?.flatten();
        // A full map lowers the end of the rules.
        match next.filter(|(found, _)| found.header.base_offset < inputs.rules.end()) {
            Some((found, bytes)) => *left = left.saturating_sub(inputs.rules.learn(&found.header, bytes)),
            None => self.cursor.advance(),
        }
        Ok(false)
    }
}

/// Finds out how much stays of segments.
pub(super) struct Surveying {
    pub(super) cursor: Cursor,
    /// Checks the survey of all segments. `None` in a second survey of one segment, which finds its marks.
    audit: Option<Audit>,
    /// True if the last batch became a part of a gap.
    is_in_gap: bool,
}

impl Surveying {
    pub(super) fn of_all(inputs: &Inputs) -> Self {
        let start = inputs.list.first().map_or(Offset::ZERO, |first| first.cut.offset);
        Self { cursor: Cursor::default(), audit: Some(inputs.rules.audit(start)), is_in_gap: false }
    }

    pub(super) fn of_one(at: usize) -> Self {
        Self { cursor: Cursor::at(at), audit: None, is_in_gap: false }
    }

    pub(super) fn is_of_one(&self) -> bool {
        self.audit.is_none()
    }

    /// As [`Learning::step`].
    pub(super) fn step(
        &mut self,
        disk: &dyn Disk,
        inputs: &mut Inputs,
        left: &mut usize,
    ) -> Result<bool, Stop> {
        if !self.cursor.has_input(inputs) {
            self.audit.as_ref().map(Audit::finish).transpose()?;
            return Ok(true);
        }
        let has_opened = self.cursor.open(disk, inputs)?;
        let input = &mut inputs.list[self.cursor.at];
        if has_opened {
            (input.stays, self.is_in_gap) = (Tally::default(), false);
        }
        let Some((found, bytes)) = self.cursor.scan.as_mut().map(Scan::next).transpose()?.flatten() else {
            self.cursor.advance();
            return Ok(self.is_of_one());
        };
        if let Some(marks) = &mut input.marks
            && found.position > input.cut.position
            && input.stays.bytes >= marks.last().map_or(0, |(_, before)| before.bytes + MARK_BYTES)
        {
            let at =
                Expect { position: found.position, offset: found.header.base_offset, epoch: found.epoch };
            marks.push((at, input.stays));
            self.is_in_gap = false;
        }
        let verdict = inputs.rules.judge(&found.header, bytes);
        if let Some(audit) = &mut self.audit {
            audit.check(&found.header, inputs.rules.removal(&found.header, &verdict))?;
        }
        let goes = matches!(verdict.fate, Fate::Goes);
        input.stays.bytes += wide(if goes && !self.is_in_gap { HEADER_BYTES } else { verdict.bytes });
        input.stays.changes |= verdict.changes(&found.header);
        self.is_in_gap = goes;
        inputs.waiting = inputs.waiting.and(verdict.waiting);
        *left = left.saturating_sub(work_of(&found.header));
        Ok(false)
    }
}

/// Writes what stays of some neighbours into one new segment.
pub(super) struct Copying {
    pub(super) cursor: Cursor,
    /// The neighbours, and the place in the first one from which they are copied.
    group: Range<usize>,
    from: Expect,
    pub(super) likely_bytes: u64,
    output: Output,
    dropped_to: Offset,
}

impl Copying {
    pub(super) fn new(group: Range<usize>, from: Expect, likely_bytes: u64, output: Output) -> Self {
        Self { cursor: Cursor::at(group.start), group, from, likely_bytes, output, dropped_to: Offset::ZERO }
    }

    /// Copies one batch, or completes the new segment and returns it.
    pub(super) fn step(
        &mut self,
        disk: &dyn Disk,
        workspace: &Workspace,
        inputs: &mut Inputs,
        left: &mut usize,
    ) -> Result<Option<Rewrite>, Stop> {
        if self.cursor.at >= self.group.end {
            return self.seal(disk, workspace, inputs).map(Some);
        }
        let input = &inputs.list[self.cursor.at];
        let begin = if self.cursor.at == self.group.start { self.from } else { input.cut.begin() };
        let scan = match &mut self.cursor.scan {
            Some(scan) => scan,
            None => self.cursor.scan.insert(Scan::open(disk, &inputs.dir, input.segment, begin)?),
        };
        if let Some((found, bytes)) = scan.next()? {
            let verdict = inputs.rules.judge(&found.header, bytes);
            self.dropped_to = verdict.dropped_to.max(self.dropped_to);
            *left = left.saturating_sub(work_of(&found.header));
            self.output.push(&found, bytes, verdict)?;
        } else {
            self.cursor.advance();
        }
        Ok(None)
    }

    fn seal(&mut self, disk: &dyn Disk, workspace: &Workspace, inputs: &Inputs) -> Result<Rewrite, Stop> {
        let (group, from) = (&inputs.list[self.group.clone()], self.from);
        let old: Vec<SealedSegment> = group.iter().map(|input| input.segment).collect();
        let last_append_ms = old.iter().map(|segment| segment.last_append_ms).max().unwrap_or(0);
        let (new, cut) = (self.output.seal(disk, workspace, last_append_ms)?, group[0].cut);
        let head =
            SealedSegment { end_offset: from.offset, size_bytes: from.position, unused_bytes: 0, ..old[0] };
        Ok(Rewrite {
            old,
            cut,
            head: (from.position > cut.position).then_some(head),
            new,
            replaced_to: inputs.rules.end(),
            dropped_to: self.dropped_to,
            files: Vec::new(),
            inputs: self.group.clone(),
        })
    }
}

/// The share of a step that a batch takes, in bytes.
fn work_of(header: &BatchHeader) -> usize {
    let is_packed = header.compression != Compression::None;
    header.size_bytes.saturating_mul(if is_packed { 8 } else { 1 })
}
