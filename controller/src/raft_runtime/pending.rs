//! Callers that wait for an answer of the Raft thread.

use std::collections::BTreeMap;
use std::time::Duration;

use super::handle::{Answer, ProposeError, Proposed};

/// A read is repeated if no majority has confirmed it for this time. Messages can get lost, and a leader
/// silently drops reads before its first commit.
const READ_AGAIN: Duration = Duration::from_millis(200);
/// Most callers that may wait at the same time.
const WAITING_MAX: usize = 4096;

/// The waiting callers, see the module.
#[derive(Default)]
pub(super) struct Pending {
    proposals: BTreeMap<[u8; 16], Proposal>,
    reads: BTreeMap<u64, Read>,
    confirmed: Vec<(u64, Answer<u64>)>,
    /// Answers that wait until the view with their entries is published.
    ready: Vec<(Answer<Proposed>, Proposed)>,
    next_read: u64,
}

struct Proposal {
    deadline: Duration,
    answer: Answer<Proposed>,
}

struct Read {
    deadline: Duration,
    again_at: Duration,
    answer: Answer<u64>,
}

impl Pending {
    /// True if one more caller may wait.
    pub(super) fn has_room(&self) -> bool {
        self.proposals.len() + self.reads.len() + self.confirmed.len() < WAITING_MAX
    }

    pub(super) fn add_proposal(&mut self, id: [u8; 16], deadline: Duration, answer: Answer<Proposed>) {
        // The id was used twice, so an applied entry can't be matched to the first caller.
        if let Some(former) = self.proposals.insert(id, Proposal { deadline, answer }) {
            drop(former.answer.send(Err(ProposeError::TimedOut)));
        }
    }

    /// The entry of this proposal was applied; its caller gets the result with the next view.
    pub(super) fn applied(&mut self, id: &[u8], proposed: impl FnOnce() -> Proposed) {
        let Ok(id) = <[u8; 16]>::try_from(id) else { return };
        if let Some(waiting) = self.proposals.remove(&id) {
            self.ready.push((waiting.answer, proposed()));
        }
    }

    /// Registers a read. Returns the context with which the library must be asked.
    pub(super) fn add_read(&mut self, deadline: Duration, now: Duration, answer: Answer<u64>) -> Vec<u8> {
        self.next_read += 1;
        let again_at = now.saturating_add(READ_AGAIN);
        self.reads.insert(self.next_read, Read { deadline, again_at, answer });
        self.next_read.to_le_bytes().to_vec()
    }

    /// Contexts of the reads that must be repeated now.
    pub(super) fn unanswered_reads(&mut self, now: Duration) -> Vec<Vec<u8>> {
        let due = self.reads.iter_mut().filter(|(_, read)| now >= read.again_at);
        due.map(|(id, read)| {
            read.again_at = now.saturating_add(READ_AGAIN);
            id.to_le_bytes().to_vec()
        })
        .collect()
    }

    /// A majority has confirmed this read at `index`.
    pub(super) fn confirmed(&mut self, context: &[u8], index: u64) {
        let id = <[u8; 8]>::try_from(context).ok().map(u64::from_le_bytes);
        if let Some(read) = id.and_then(|id| self.reads.remove(&id)) {
            self.confirmed.push((index, read.answer));
        }
    }

    /// Answers all callers whose entries are applied. The view must be published before.
    pub(super) fn answer(&mut self, applied_index: u64) {
        for (answer, proposed) in self.ready.drain(..) {
            drop(answer.send(Ok(proposed)));
        }
        for (index, answer) in std::mem::take(&mut self.confirmed) {
            if index <= applied_index {
                drop(answer.send(Ok(applied_index)));
            } else {
                self.confirmed.push((index, answer));
            }
        }
    }

    /// Forgets callers that have timed out or gone away.
    pub(super) fn expire(&mut self, now: Duration) {
        self.proposals.retain(|_, proposal| now < proposal.deadline && !proposal.answer.is_closed());
        self.reads.retain(|_, read| now < read.deadline && !read.answer.is_closed());
        self.confirmed.retain(|(_, answer)| !answer.is_closed());
    }
}
