//! Decides when the state of a group must be written to the log, and holds answers until it is. Pure.
//!
//! A Kafka client hears of a generation, an epoch or a partition only after the log has it. So the next coordinator
//! knows all that any member knows. Each group has at most one write in flight, and the next write takes all changes since.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::v1::{ErrorDetail, Outcome};

use super::classic::{Answer, Refusal};

/// Pause before a refused write is repeated.
pub(super) const WRITE_AGAIN: Duration = Duration::from_millis(100);
/// Pause before the members of a group are written again after they found no room.
const ROOM_AGAIN: Duration = Duration::from_secs(60);

/// The entry that the log has for a group, or should have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Note {
    pub(super) has_members: bool,
    /// The longest session timeout of the members.
    pub(super) session: Duration,
    /// The log has the members themselves. Otherwise a new coordinator waits one session for them.
    pub(super) lists_members: bool,
}

/// Result of a write that succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    All,
    /// The members found no room, so the log has only the note.
    WithoutMembers,
}

#[derive(Debug, Default)]
struct Entry {
    stored: Note,
    /// The write in flight, and the answers that wait for it.
    writing: Option<(Note, Vec<Answer>)>,
    /// Answers that wait for the next write.
    held: Vec<Answer>,
    /// The members have changed since the last write began.
    has_changed: bool,
    /// Notes whose writes failed since the last success, but that may be in the log. Each kind is here once.
    failed: Vec<Note>,
    write_at: Duration,
    list_at: Duration,
}

impl Entry {
    fn needs_write(&self, wanted: Note) -> bool {
        let latest = self.writing.as_ref().map_or(self.stored, |(note, _)| *note);
        let differs = latest.session < wanted.session
            || latest.lists_members != wanted.lists_members
            || (wanted.lists_members && self.has_changed);
        let is_unsure = self.writing.is_none() && !self.failed.is_empty();
        is_unsure || latest.has_members != wanted.has_members || (wanted.has_members && differs)
    }
}

/// The groups that have members according to the log, or whose state is being written.
#[derive(Debug, Default)]
pub(super) struct MembershipLog {
    entries: BTreeMap<String, Entry>,
}

impl MembershipLog {
    /// Takes over a note that a former coordinator wrote.
    pub(super) fn found(&mut self, name: &str, stored: Note) {
        self.entries.insert(name.to_owned(), Entry { stored, ..Entry::default() });
    }

    /// False if the log says that the group has no members, and nothing is about to change that.
    pub(super) fn knows(&self, name: &str) -> bool {
        self.entries.contains_key(name)
    }

    /// The time before which a refused write is not repeated.
    pub(super) fn write_at(&self, name: &str) -> Option<Duration> {
        self.entries.get(name).map(|entry| entry.write_at)
    }

    /// True if a new coordinator would surely wait for all members of the group, because the log does not list them.
    pub(super) fn makes_wait(&self, name: &str) -> bool {
        let waits = |note: Note| note.has_members && !note.lists_members;
        self.entries.get(name).is_some_and(|entry| {
            let failed = entry.failed.iter().copied();
            let writing = entry.writing.iter().map(|(note, _)| *note);
            [entry.stored].into_iter().chain(failed).chain(writing).all(waits)
        })
    }

    /// Takes the present state of a group and the answers that tell of it. Returns the answers that may be sent now, and a
    /// note to write. The result of that write goes to [`Self::written`].
    pub(super) fn update(
        &mut self,
        name: &str,
        mut wanted: Note,
        has_changed: bool,
        answers: Vec<Answer>,
        now: Duration,
    ) -> (Vec<Answer>, Option<Note>) {
        if wanted.has_members && !self.knows(name) {
            self.found(name, Note::default());
        }
        let Some(entry) = self.entries.get_mut(name) else { return (answers, None) };
        wanted.lists_members &= entry.list_at <= now;
        entry.has_changed |= has_changed;
        let (promises, mut free): (Vec<Answer>, Vec<Answer>) = answers.into_iter().partition(Answer::is_ok);
        entry.held.extend(promises);
        match (entry.needs_write(wanted), &mut entry.writing) {
            (true, None) if entry.write_at <= now => {
                entry.writing = Some((wanted, std::mem::take(&mut entry.held)));
                entry.has_changed = false;
                return (free, Some(wanted));
            }
            (true, _) => {}
            (false, Some((_, waiting))) => waiting.append(&mut entry.held),
            (false, None) => {
                free.append(&mut entry.held);
                if !wanted.has_members {
                    self.entries.remove(name);
                }
            }
        }
        (free, None)
    }

    /// Takes the result of a write, and returns the answers that waited for it. After an error, these only count if the
    /// group may go on without the log.
    pub(super) fn written(
        &mut self,
        name: &str,
        result: &Result<Written, ErrorDetail>,
        now: Duration,
    ) -> Vec<Answer> {
        let Some(entry) = self.entries.get_mut(name) else { return Vec::new() };
        let Some((note, mut answers)) = entry.writing.take() else { return Vec::new() };
        match result {
            Ok(Written::All) => (entry.stored, entry.failed) = (note, Vec::new()),
            Ok(Written::WithoutMembers) => {
                (entry.stored, entry.failed) = (Note { lists_members: false, ..note }, Vec::new());
                entry.list_at = now.saturating_add(ROOM_AGAIN);
            }
            Err(detail) => {
                entry.has_changed = true;
                let kind = Note { session: Duration::ZERO, ..note };
                if detail.outcome() == Outcome::Unknown && !entry.failed.contains(&kind) {
                    entry.failed.push(kind);
                }
                entry.write_at = now.saturating_add(WRITE_AGAIN);
                answers.append(&mut entry.held);
            }
        }
        answers
    }

    /// Another node takes over. Refuses all answers that wait.
    pub(super) fn let_go(self) -> impl Iterator<Item = Answer> {
        let waiting = |entry: Entry| entry.writing.into_iter().flat_map(|(_, held)| held).chain(entry.held);
        self.entries.into_values().flat_map(waiting).map(|answer| answer.refused(Refusal::Elsewhere))
    }
}
