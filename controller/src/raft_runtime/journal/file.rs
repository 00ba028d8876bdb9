//! The journal on two preallocated files, used in turn.
//!
//! ```text
//! journal/a.log  | head | base | vote | entry | entry | ... | free, written with zeros once |
//! journal/b.log  | head | leftovers of an older generation                                  |
//! ```
//! One file takes appends until the thread compacts the journal. The compacted contents go to the other file,
//! which becomes current. Every byte was allocated and written when the data directory was created. So
//! opening, votes, appends and compaction need no block and no inode, even if another program fills the disk.
//! (Blocks that were written stay writable on a full ext4, xfs and tmpfs. A copy-on-write filesystem may
//! refuse the write, see `Disk::reserves`.)
//!
//! Each sync ends with a synced record of its position in the head, before any caller hears of it. If a
//! record is unreadable at the next start, it was damaged if it is before that position, and is a torn tail
//! if it is after it.

use plimsoll_proto::numbers::saturate;
use plimsoll_storage::fs::{DiskError, DiskFile, FailureCause, OpenMode, SharedDisk};
use plimsoll_storage::slots::SLOT_BYTES;
use prost_raft::Message as _;
use raft::eraftpb::{Entry, HardState};

use super::header::{BODY, Slot, Use};
use super::record::{self, Chain, Kind};
use super::replay::{self, Damage};
use super::{Fill, Journal, JournalError, Recovered};

/// Location and size of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalSettings {
    /// Directory within the data directory. Default `journal`.
    pub dir: String,
    /// Size of each of the two files in bytes. Default 16 MiB, minimum 1 MiB, maximum 1 GiB. A start enlarges
    /// smaller files, and leaves larger ones as they are.
    pub file_bytes: u64,
}

impl Default for JournalSettings {
    fn default() -> Self {
        Self { dir: "journal".to_owned(), file_bytes: 16 * 1024 * 1024 }
    }
}

impl JournalSettings {
    /// Smallest size of a file.
    pub const FILE_BYTES_MIN: u64 = 1024 * 1024;
    /// Largest size of a file. It also limits the bytes that are read at a start.
    pub const FILE_BYTES_MAX: u64 = 1024 * 1024 * 1024;
}

const NAMES: [&str; 2] = ["a.log", "b.log"];
/// A file that is being enlarged.
const COPY_NAME: &str = "larger.tmp";
/// Bytes at the end of a file that are reserved for votes.
const VOTE_RESERVE: u64 = 64 * 1024;
const CHUNK: usize = 1024 * 1024;
const UNKNOWN_ERRORS_MAX: u32 = 3;

/// Journal on two files, see the module.
pub struct FileJournal {
    disk: SharedDisk,
    dir: String,
    controller: u64,
    files: [LogFile; 2],
    active: usize,
    chain: Chain,
    /// Offset of the next record.
    end: u64,
    /// True until all head slots say which file is current.
    switch_pending: bool,
    unknown_errors: u32,
    failed: Option<DiskError>,
}

struct LogFile {
    file: Box<dyn DiskFile>,
    slot: Slot,
    bytes: u64,
}

impl FileJournal {
    /// Creates the journal of a new data directory, durably, with `contents`. Replaces the files of an
    /// unfinished attempt. So call it only while the identity of the directory says that this controller has
    /// not taken part yet.
    ///
    /// # Errors
    /// `Refused` if there is no room for both files, `Failed`.
    pub fn create(
        disk: &SharedDisk,
        settings: &JournalSettings,
        controller: u64,
        contents: &Recovered,
    ) -> Result<(), JournalError> {
        let bytes =
            settings.file_bytes.clamp(JournalSettings::FILE_BYTES_MIN, JournalSettings::FILE_BYTES_MAX);
        disk.create_dir(&settings.dir).map_err(classify)?;
        for (index, name) in (0u64..).zip(NAMES) {
            let path = format!("{}/{name}", settings.dir);
            match disk.remove_file(&path) {
                Ok(()) | Err(DiskError::NotFound { .. }) => {}
                Err(error) => return Err(classify(error)),
            }
            let file = disk.open(&path, OpenMode::CreateNew).map_err(classify)?;
            file.allocate(0, bytes).map_err(classify)?;
            // Write every block once, so that no later write must convert or allocate one.
            write_zeros(file.as_ref(), bytes).map_err(classify)?;
            let (usage, generation) = if index == 0 { (Use::Current, 1) } else { (Use::Never, 0) };
            let mut synced_end = 0;
            if index == 0 {
                let body = encode_contents(contents, &mut Chain::new(generation), bytes)?;
                file.write_at(&body, BODY).map_err(classify)?;
                synced_end = BODY + len_u64(body.len());
            }
            for sequence in 1..=2 {
                let slot = Slot { sequence, generation, usage, file_bytes: bytes, controller, synced_end };
                file.write_at(&slot.encode(), slot.offset()).map_err(classify)?;
            }
            file.sync_data().map_err(classify)?;
        }
        disk.sync_dir(&settings.dir).map_err(classify)?;
        disk.sync_dir("").map_err(classify)
    }

    /// Replaces each file that is smaller than the settings say by a larger copy. After a crash, each file is the old or
    /// the new one. If the disk has no room, the journal keeps its size. Call it before [`FileJournal::open`].
    ///
    /// # Errors
    /// As [`FileJournal::open`].
    pub fn enlarge(
        disk: &SharedDisk,
        settings: &JournalSettings,
        controller: u64,
    ) -> Result<(), JournalError> {
        let bytes = settings.file_bytes.min(JournalSettings::FILE_BYTES_MAX);
        let copy = format!("{}/{COPY_NAME}", settings.dir);
        for name in NAMES {
            let old = open_file(disk, &settings.dir, name, controller)?;
            if old.bytes >= bytes {
                continue;
            }
            let path = format!("{}/{name}", settings.dir);
            let replaced = write_copy(disk, &old, &copy, bytes).and_then(|()| disk.rename(&copy, &path));
            match replaced.map_err(classify) {
                Ok(()) => {
                    tracing::info!(file = path, bytes, "the controller has enlarged a file of its journal")
                }
                Err(error) if error.is_retryable() => {
                    tracing::warn!(%error, "the journal keeps its size; make room, and restart the controller");
                    // The next attempt removes a copy that stays.
                    drop(disk.remove_file(&copy));
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        // The last run may have ended directly after a rename. A power loss must not bring the old file back.
        disk.sync_dir(&settings.dir).map_err(classify)
    }

    /// Opens both files; [`Journal::load`] reads them. Needs no free space.
    ///
    /// # Errors
    /// `Missing`, `Damaged` (no readable head, or of another controller), `Failed`.
    pub fn open(
        disk: &SharedDisk,
        settings: &JournalSettings,
        controller: u64,
    ) -> Result<Self, JournalError> {
        let [first, second] = NAMES;
        let files = [
            open_file(disk, &settings.dir, first, controller)?,
            open_file(disk, &settings.dir, second, controller)?,
        ];
        Ok(Self {
            disk: disk.clone(),
            dir: settings.dir.clone(),
            controller,
            files,
            active: 0,
            chain: Chain::new(0),
            end: BODY,
            switch_pending: false,
            unknown_errors: 0,
            failed: None,
        })
    }

    fn file(&self) -> &LogFile {
        &self.files[self.active]
    }

    fn path(&self, index: usize) -> String {
        people_path(&self.disk, &self.dir, NAMES[index])
    }

    fn check(&self) -> Result<(), JournalError> {
        self.failed.clone().map_or(Ok(()), |error| Err(JournalError::Failed(error)))
    }

    /// Classifies an error, and remembers it if it is final.
    fn refuse(&mut self, error: DiskError) -> JournalError {
        let mut error = error;
        match &error {
            DiskError::Denied { .. } | DiskError::Unknown { .. } => {
                self.unknown_errors += 1;
                if self.unknown_errors >= UNKNOWN_ERRORS_MAX {
                    error =
                        DiskError::VolumeFailed { cause: FailureCause::AppendErrors, operation: "journal" };
                }
            }
            DiskError::OutOfSpace { .. }
            | DiskError::VolumeFailed { .. }
            | DiskError::NotFound { .. }
            | DiskError::AlreadyExists { .. }
            | DiskError::Locked
            | DiskError::Exhausted { .. } => self.unknown_errors = 0,
        }
        let classified = classify(error);
        if let JournalError::Failed(error) = &classified {
            self.failed = Some(error.clone());
        }
        classified
    }

    fn write(&mut self, buffer: &[u8], chain: Chain, limit: u64) -> Result<(), JournalError> {
        let needed = len_u64(buffer.len());
        let room = limit.saturating_sub(self.end);
        if needed > room {
            return Err(JournalError::OutOfRoom { needed, room });
        }
        match self.file().file.write_at(buffer, self.end) {
            Ok(()) => {
                self.unknown_errors = 0;
                self.end += needed;
                self.chain = chain;
                Ok(())
            }
            // `end` stays, so the next write replaces this one.
            Err(error) => {
                let nothing_taken = matches!(error, DiskError::OutOfSpace { written: 0, .. });
                let refused = self.refuse(error);
                if refused.is_retryable() && !nothing_taken {
                    self.wipe()?;
                }
                Err(refused)
            }
        }
    }

    /// Makes the rest of a refused write unreadable for good, since the caller is told that nothing was
    /// written.
    fn wipe(&mut self) -> Result<(), JournalError> {
        let file = &self.file().file;
        let wiped = match file.write_at(&[0; 8], self.end) {
            Ok(()) => file.sync_data().map_err(final_error),
            Err(error) => Err(error),
        };
        wiped.map_err(|error| {
            self.refuse(match error {
                DiskError::VolumeFailed { .. } => error,
                _ => DiskError::VolumeFailed { cause: FailureCause::AppendErrors, operation: "journal" },
            })
        })
    }

    fn sync_file(&mut self, index: usize) -> Result<(), JournalError> {
        self.files[index].file.sync_data().map_err(|error| self.refuse(final_error(error)))
    }

    /// Writes a head slot of a file, durably. If only a part of it is written, the other slot still counts.
    fn put_slot(&mut self, index: usize, slot: Slot) -> Result<(), JournalError> {
        match self.files[index].file.write_at(&slot.encode(), slot.offset()) {
            Ok(()) => {
                self.sync_file(index)?;
                self.files[index].slot = slot;
                Ok(())
            }
            Err(DiskError::OutOfSpace { written, .. }) if written > 0 => {
                let error =
                    DiskError::VolumeFailed { cause: FailureCause::IoError, operation: "journal head" };
                Err(self.refuse(error))
            }
            Err(error) => Err(self.refuse(error)),
        }
    }

    /// Writes both head slots of a file, one after the other.
    fn put_head(&mut self, index: usize, head: Slot) -> Result<(), JournalError> {
        for _ in 0..2 {
            let sequence = self.files[index].slot.next().sequence;
            self.put_slot(index, Slot { sequence, ..head })?;
        }
        Ok(())
    }

    /// Records in the head of the current file, durably, that everything up to `end` is synced.
    fn put_synced_end(&mut self) -> Result<(), JournalError> {
        let slot = self.file().slot;
        if slot.synced_end == self.end {
            return Ok(());
        }
        self.put_slot(self.active, Slot { synced_end: self.end, ..slot.next() })
    }

    /// Writes the other three head slots after a switch. The first slot has already decided it.
    fn finish_switch(&mut self) -> Result<(), JournalError> {
        let (active, other) = (self.active, 1 - self.active);
        self.put_slot(active, self.files[active].slot.next())?;
        self.put_head(other, Slot { usage: Use::Superseded, ..self.files[other].slot })?;
        self.switch_pending = false;
        Ok(())
    }

    /// A refused write is repeated at the next sync. Until then the higher generation decides.
    fn try_to_finish_switch(&mut self) -> Result<(), JournalError> {
        match self.finish_switch() {
            Err(error) if !error.is_retryable() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn pick_active(&self) -> Result<usize, JournalError> {
        (0..self.files.len())
            .filter(|index| self.files[*index].slot.usage == Use::Current)
            .max_by_key(|index| self.files[*index].slot.generation)
            .ok_or_else(|| {
                // Each head says that the other file is newer, so the newer head was lost.
                let newest = (0..self.files.len()).max_by_key(|index| self.files[*index].slot.generation);
                JournalError::Damaged {
                    file: self.path(newest.unwrap_or(0)),
                    at: 0,
                    why: "neither journal file is marked as the current one",
                }
            })
    }
}

impl Journal for FileJournal {
    fn load(&mut self) -> Result<Recovered, JournalError> {
        self.check()?;
        let active = self.pick_active()?;
        let slot = self.files[active].slot;
        let bytes = read_all(&self.files[active]).map_err(|error| self.refuse(error))?;
        let replayed = replay::replay(&bytes, slot.generation, slot.synced_end)
            .map_err(|Damage { at, why }| JournalError::Damaged { file: self.path(active), at, why })?;
        // The data just read may be only in the page cache, and from now on the controller relies on it. The
        // last run may have ended with a failed sync, after which the kernel takes such pages for clean. Only
        // a new write gets them to the disk.
        for index in 0..self.files.len() {
            self.put_head(index, self.files[index].slot)?;
        }
        let start = replayed.chain.synced_end.clamp(BODY, replayed.end);
        let index = |at: u64| saturate::<usize>(at);
        let tail = bytes.get(index(start)..index(replayed.end)).unwrap_or_default();
        self.files[active].file.write_at(tail, start).map_err(|error| self.refuse(error))?;
        self.sync_file(active)?;
        self.active = active;
        self.end = replayed.end;
        // Each run gets its own number: the head was just written with a new sequence.
        let run = self.files[active].slot.sequence;
        self.chain = Chain { run, synced_end: replayed.end, ..replayed.chain };
        self.put_synced_end()?;
        self.switch_pending = self.files[1 - active].slot.usage == Use::Current;
        Ok(replayed.contents)
    }

    fn append(&mut self, entries: &[Entry]) -> Result<(), JournalError> {
        self.check()?;
        let limit = self.file().bytes - VOTE_RESERVE;
        let (mut buffer, mut chain) = (Vec::new(), self.chain);
        for (entry, more) in entries.iter().zip((0..entries.len()).rev()) {
            encode(&mut buffer, &mut chain, (Kind::Entry, &entry.encode_to_vec(), more), limit)?;
        }
        self.write(&buffer, chain, limit)
    }

    fn set_hard_state(&mut self, hard_state: &HardState) -> Result<(), JournalError> {
        self.check()?;
        let limit = self.file().bytes;
        let (mut buffer, mut chain) = (Vec::new(), self.chain);
        encode(&mut buffer, &mut chain, (Kind::HardState, &hard_state.encode_to_vec(), 0), limit)?;
        self.write(&buffer, chain, limit)
    }

    fn sync(&mut self) -> Result<(), JournalError> {
        self.check()?;
        self.sync_file(self.active)?;
        self.chain.synced_end = self.end;
        self.put_synced_end()?;
        if self.switch_pending { self.try_to_finish_switch() } else { Ok(()) }
    }

    fn replace(&mut self, contents: &Recovered) -> Result<(), JournalError> {
        self.check()?;
        let new = 1 - self.active;
        let generation = self.files.iter().map(|file| file.slot.generation).max().unwrap_or(0) + 1;
        let mut chain = Chain::new(generation);
        let body = encode_contents(contents, &mut chain, self.files[new].bytes)?;
        // Claim the generation first, so that leftovers of an interrupted attempt never have the same one.
        let claim = Slot { generation, usage: Use::Superseded, synced_end: 0, ..self.files[new].slot };
        self.put_head(new, claim)?;
        for (chunk, at) in body.chunks(CHUNK).zip((BODY..).step_by(CHUNK)) {
            self.files[new].file.write_at(chunk, at).map_err(|error| self.refuse(error))?;
        }
        self.sync_file(new)?;
        let synced_end = BODY + len_u64(body.len());
        self.put_slot(new, Slot { usage: Use::Current, synced_end, ..self.files[new].slot.next() })?;
        self.active = new;
        self.end = synced_end;
        self.chain = Chain { synced_end, ..chain };
        self.switch_pending = true;
        self.try_to_finish_switch()
    }

    fn fill(&self) -> Fill {
        // The contents must also fit into the other file, which is smaller after an unfinished enlargement.
        let bytes = self.files[0].bytes.min(self.files[1].bytes);
        Fill { capacity: bytes - BODY - VOTE_RESERVE, used: self.end - BODY }
    }

    fn cost(&self, count: u64, entry_bytes: u64) -> u64 {
        // Record head, padding, and the fields of the entry besides its data.
        count.saturating_mul(len_u64(record::HEAD_BYTES) + 8 + 48).saturating_add(entry_bytes)
    }

    fn label(&self) -> String {
        format!("{}/{} (controller {})", self.disk.label(), self.dir, self.controller)
    }
}

/// Encodes base, vote and entries as one call, so that a missing one counts as damage.
fn encode_contents(
    contents: &Recovered,
    chain: &mut Chain,
    file_bytes: u64,
) -> Result<Vec<u8>, JournalError> {
    let limit = file_bytes - VOTE_RESERVE;
    let mut body = Vec::new();
    let entries = contents.entries.len();
    encode(&mut body, chain, (Kind::Base, &replay::encode_base(contents), entries + 1), limit)?;
    encode(&mut body, chain, (Kind::HardState, &contents.hard_state.encode_to_vec(), entries), limit)?;
    for (entry, more) in contents.entries.iter().zip((0..entries).rev()) {
        encode(&mut body, chain, (Kind::Entry, &entry.encode_to_vec(), more), limit)?;
    }
    let (needed, room) = (len_u64(body.len()), limit - BODY);
    if needed > room { Err(JournalError::OutOfRoom { needed, room }) } else { Ok(body) }
}

fn encode(
    buffer: &mut Vec<u8>,
    chain: &mut Chain,
    (kind, payload, more): (Kind, &[u8], usize),
    room: u64,
) -> Result<(), JournalError> {
    u32::try_from(more)
        .ok()
        .and_then(|more| record::encode(buffer, chain, kind, payload, more))
        .ok_or(JournalError::OutOfRoom { needed: len_u64(payload.len()), room })
}

fn open_file(disk: &SharedDisk, dir: &str, name: &str, controller: u64) -> Result<LogFile, JournalError> {
    let people = people_path(disk, dir, name);
    disk.overwrites(&format!("{dir}/{name}"));
    let damaged = |why| JournalError::Damaged { file: people.clone(), at: 0, why };
    let file = match disk.open(&format!("{dir}/{name}"), OpenMode::Write) {
        Ok(file) => file,
        Err(DiskError::NotFound { .. }) => return Err(JournalError::Missing { file: people }),
        Err(error) => return Err(classify(error)),
    };
    let mut head = vec![0u8; 4096 + SLOT_BYTES];
    let read = file.read_at(&mut head, 0).map_err(classify)?;
    head.truncate(read);
    let slot = Slot::newest(&head).ok_or_else(|| damaged("both copies of its header are unreadable"))?;
    if slot.controller != controller {
        return Err(damaged("it belongs to another controller"));
    }
    let bytes = file.len().map_err(classify)?;
    let sizes = JournalSettings::FILE_BYTES_MIN..=JournalSettings::FILE_BYTES_MAX;
    if bytes != slot.file_bytes || !sizes.contains(&bytes) {
        return Err(damaged("its length has changed since it was created"));
    }
    Ok(LogFile { file, slot, bytes })
}

/// Writes a copy of `old` that has a size of `bytes`, durably.
fn write_copy(disk: &SharedDisk, old: &LogFile, path: &str, bytes: u64) -> Result<(), DiskError> {
    match disk.remove_file(path) {
        Ok(()) | Err(DiskError::NotFound { .. }) => {}
        Err(error) => return Err(error),
    }
    let file = disk.open(path, OpenMode::CreateNew)?;
    file.allocate(0, bytes)?;
    write_zeros(file.as_ref(), bytes)?;
    file.write_at(&read_all(old)?, 0)?;
    let head = Slot { file_bytes: bytes, ..old.slot };
    for slot in [head, head.next()] {
        file.write_at(&slot.encode(), slot.offset())?;
    }
    file.sync_data().map_err(final_error)
}

fn read_all(file: &LogFile) -> Result<Vec<u8>, DiskError> {
    let bytes = usize::try_from(file.bytes).unwrap_or(0);
    let mut contents = vec![0u8; bytes];
    let mut at = 0;
    while at < bytes {
        let upto = bytes.min(at + CHUNK);
        match file.file.read_at(&mut contents[at..upto], len_u64(at))? {
            0 => break,
            read => at += read,
        }
    }
    contents.truncate(at);
    Ok(contents)
}

fn write_zeros(file: &dyn DiskFile, bytes: u64) -> Result<(), DiskError> {
    let zeros = vec![0u8; CHUNK];
    let mut at = 0;
    while at < bytes {
        let len = (bytes - at).min(len_u64(CHUNK));
        file.write_at(&zeros[..usize::try_from(len).unwrap_or(CHUNK)], at)?;
        at += len;
    }
    Ok(())
}

fn people_path(disk: &SharedDisk, dir: &str, name: &str) -> String {
    format!("{}/{dir}/{name}", disk.label())
}

fn classify(error: DiskError) -> JournalError {
    match error {
        DiskError::VolumeFailed { .. } => JournalError::Failed(error),
        DiskError::OutOfSpace { .. }
        | DiskError::NotFound { .. }
        | DiskError::AlreadyExists { .. }
        | DiskError::Locked
        | DiskError::Exhausted { .. }
        | DiskError::Denied { .. }
        | DiskError::Unknown { .. } => JournalError::Refused(error),
    }
}

/// A failed sync is final, whatever error the disk returns.
fn final_error(error: DiskError) -> DiskError {
    match error {
        DiskError::VolumeFailed { .. } => error,
        _ => DiskError::VolumeFailed { cause: FailureCause::SyncFailed, operation: "journal sync" },
    }
}

fn len_u64(len: usize) -> u64 {
    saturate::<u64>(len)
}
