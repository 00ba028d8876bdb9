//! Durable storage of votes and the Raft log.
//!
//! [`Journal`] is the contract. The program uses [`FileJournal`], on preallocated files; simulations use a
//! journal in memory. Both pass the same conformance suite.

mod conformance;
mod file;
mod header;
mod memory;
#[cfg(test)]
pub(super) mod proofs;
mod record;
mod replay;

use plimsoll_proto::numbers::saturate;
use plimsoll_storage::fs::DiskError;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};

pub use file::{FileJournal, JournalSettings};
pub use memory::MemoryJournal;

/// Remedy when votes and entries are lost that the other controllers rely on.
pub(super) const REMEDY: &str = "restore the data directory from a back-up, or replace this controller by a new one with another id; if it is the only one, as in `plimsoll standalone`, follow \"The controllers are lost\" in docs/tasks/recovery.md, which keeps the records";

/// Errors of the journal, by the reaction that they need.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JournalError {
    /// The preallocated area is full. Nothing was written. The caller must compact the journal, and refuse
    /// the entry if that does not help.
    #[error("the journal needs {needed} bytes, but only {room} are free")]
    OutOfRoom {
        /// Bytes the write needs.
        needed: u64,
        /// Bytes left for it.
        room: u64,
    },
    /// The disk refused a write before any sync. Nothing counts as written, and the same call may be
    /// repeated.
    #[error("the journal can't write to its disk: {0}")]
    Refused(DiskError),
    /// A sync or the whole volume failed. Nothing since the last successful sync counts, and nothing may be
    /// written any more. The controller must be restarted on a volume that works.
    #[error("the journal's volume failed: {0}")]
    Failed(DiskError),
    /// The file does not contain the data that was written. The controller must not start: restore the file,
    /// or return as a new controller.
    #[error("journal file {file} is damaged at byte {at}: {why}; {REMEDY}")]
    Damaged {
        /// Path of the file, for people.
        file: String,
        /// Offset of the damage in bytes.
        at: u64,
        /// Description of the damage.
        why: &'static str,
    },
    /// A file of the journal is missing. The controller must not start, as for `Damaged`.
    #[error("journal file {file} is missing; {REMEDY}")]
    Missing {
        /// Path of the file, for people.
        file: String,
    },
}

impl JournalError {
    /// True if the same call may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::OutOfRoom { .. } | Self::Refused(_))
    }
}

/// Content of a journal.
///
/// ```text
///            truncated            snapshot.index              last
///   gone  |------|--- entries kept ----|------- entries --------|
/// ```
/// `truncated <= snapshot.index <= last`, where `last` is the last entry or, without entries, `truncated`.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Recovered {
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// The newest snapshot. Before the first one it has index 0 and no data, but always the configuration.
    pub snapshot: Snapshot,
    /// Index and term of the last entry that is not kept.
    pub truncated: (u64, u64),
    /// Entries after `truncated`, without gaps.
    pub entries: Vec<Entry>,
}

impl Recovered {
    /// Content with which every controller of a new cluster starts.
    pub fn fresh(voters: impl IntoIterator<Item = u64>) -> Self {
        let mut recovered = Self::default();
        let conf_state = ConfState { voters: voters.into_iter().collect(), ..ConfState::default() };
        recovered.snapshot.mut_metadata().set_conf_state(conf_state);
        recovered
    }

    /// Index of the last entry.
    pub fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.truncated.0, |entry| entry.index)
    }

    /// Adds an entry. It replaces the entries at its index and after it. Returns false and does nothing if
    /// the entry would leave a gap or replace an entry that is no longer kept.
    #[must_use]
    pub(super) fn put(&mut self, entry: Entry) -> bool {
        if entry.index <= self.truncated.0 || entry.index - 1 > self.last_index() {
            return false;
        }
        let keep = saturate::<usize>(entry.index - self.truncated.0 - 1);
        self.entries.truncate(keep);
        self.entries.push(entry);
        true
    }
}

/// Fill level of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fill {
    /// Bytes that entries may use before the journal must be compacted.
    pub capacity: u64,
    /// Bytes in use.
    pub used: u64,
}

impl Fill {
    /// Bytes left for entries.
    pub fn room(self) -> u64 {
        self.capacity.saturating_sub(self.used)
    }
}

/// Durable storage of a Raft peer. All methods block; they run on the Raft thread.
///
/// Contract, checked by the conformance suite:
/// - Writes are durable when [`Journal::sync`] returns, and not before.
/// - After a crash either all entries of an [`Journal::append`] are there, or none.
/// - After a retryable error, `load` never shows anything of the failed call, and the next call continues
///   from the state before it. A failed `sync` leaves the earlier writes as they are.
/// - If synced data is damaged later, `load` fails, or it shows contents that include the data. The only
///   exception is that the record of the sync is damaged, too.
/// - Data that a `load` did not show never comes back.
/// - After a failed sync, and after any failure of the volume, every call fails with `Failed`.
/// - [`Journal::replace`] is atomic, and durable when it returns. After a crash during the call, `load` shows
///   either all of the old contents or all of the new ones.
pub trait Journal: Send {
    /// Reads the whole journal. Must be called once, before any other method.
    ///
    /// # Errors
    /// `Damaged`, `Missing`, `Failed`. The controller must not start then.
    fn load(&mut self) -> Result<Recovered, JournalError>;
    /// Writes entries. The first one replaces the entries at its index and after it.
    ///
    /// # Errors
    /// `OutOfRoom`, `Refused`, `Failed`.
    fn append(&mut self, entries: &[Entry]) -> Result<(), JournalError>;
    /// Writes term, vote and commit index. Has reserved room that entries can't use.
    ///
    /// # Errors
    /// `OutOfRoom`, `Refused`, `Failed`.
    fn set_hard_state(&mut self, hard_state: &HardState) -> Result<(), JournalError>;
    /// Makes all writes durable, and records in the journal that they are.
    ///
    /// # Errors
    /// `Refused` if the disk refused that record; the writes may be durable or not. `Failed`, which is final.
    fn sync(&mut self) -> Result<(), JournalError>;
    /// Replaces all contents durably: after a compaction, or by a snapshot from the leader.
    ///
    /// # Errors
    /// `OutOfRoom` if the contents do not fit, `Refused`, `Failed`.
    fn replace(&mut self, contents: &Recovered) -> Result<(), JournalError>;
    /// Fill level of the journal.
    fn fill(&self) -> Fill;
    /// Upper bound of the bytes in the journal for `count` entries with `entry_bytes` encoded bytes in all.
    fn cost(&self, count: u64, entry_bytes: u64) -> u64;
    /// Location of the journal, for people.
    fn label(&self) -> String;
}
