//! Small files of a volume whose content an errand can replace.

use super::Volume;
use super::errands::Work;
use crate::fs::{Disk, DiskError};
use crate::slots::SlotFile;

/// The notes of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Runs,
    Clock,
}

#[derive(Debug)]
pub(super) struct Note {
    slots: SlotFile,
    /// An errand writes the file.
    pub(super) is_busy: bool,
    /// Content for the next errand.
    next: Option<Vec<u8>>,
}

impl Note {
    pub(super) fn new(slots: SlotFile) -> Self {
        Self { slots, is_busy: false, next: None }
    }
}

/// One replacement of a note's content.
pub(super) struct NoteWrite {
    subject: Subject,
    slots: SlotFile,
    payload: Vec<u8>,
}

impl NoteWrite {
    /// Blocks for as long as the disk takes.
    pub(super) fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.slots.write(disk, &self.payload)?;
        // The first note of a clock creates its file.
        if self.subject == Subject::Clock { disk.sync_dir("") } else { Ok(()) }
    }
}

impl Volume {
    fn note(&mut self, subject: Subject) -> &mut Note {
        match subject {
            Subject::Runs => &mut self.runs.note,
            Subject::Clock => &mut self.clock_note.note,
        }
    }

    /// Replaces the content of a note, now or by an errand.
    pub(super) fn write_note(&mut self, subject: Subject, payload: Vec<u8>) -> Result<(), DiskError> {
        let note = self.note(subject);
        if note.is_busy {
            note.next = Some(payload);
            return Ok(());
        }
        note.is_busy = true;
        let mut write = NoteWrite { subject, slots: note.slots.clone(), payload };
        if self.errands.wanted {
            self.errands.waiting.push(Work::Note(write));
            return Ok(());
        }
        let result = write.run(self.disk.as_ref());
        self.end_note(write, result.is_ok());
        result
    }

    pub(super) fn end_note(&mut self, write: NoteWrite, is_durable: bool) {
        let NoteWrite { subject, slots, payload } = write;
        if subject == Subject::Clock {
            self.clock_note.written(is_durable.then_some(payload), self.time.now);
        }
        let note = self.note(subject);
        let next = note.next.take().map(|payload| NoteWrite { subject, slots: slots.clone(), payload });
        (note.slots, note.is_busy) = (slots, next.is_some());
        self.errands.waiting.extend(next.map(Work::Note));
    }
}
