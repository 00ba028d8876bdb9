//! The identity file of a data directory: which controller owns it, and of which cluster.
//!
//! ```text
//! controller.id: two slots as in `storage::slots`. Each change writes both, one after the other, and needs no space.
//! Content of a slot, little endian, with its position in the slot:
//! 24  state                   u32   1 being made, 2 ready, 3 ready and restored
//! 28  cluster id is known     u32   0 or 1
//! 32  controller id           u64
//! 40  cluster id              16 bytes
//! 56  known controllers       u64   bit N for controller N, 1 to 63; zero in earlier builds
//! ```
//!
//! The positions of the other controllers are stored after each slot; see `standings.rs`.
//!
//! The state is `being made` before the journal exists, and `ready` after the journal is durable. If a
//! bootstrap is interrupted, the next start repeats it. If the directory has a journal but no identity file,
//! the controller does not start, because a new journal would forget its votes. For the same reason, both
//! slots are `ready` before the first vote: if one slot rots, the other one still prevents a new journal.
//!
//! The cluster id is not known at bootstrap. The first leader proposes it, and each controller stores it when
//! the proposal is applied. In the state `restored` the journal may still have the id of the original cluster; see
//! `restore.rs`.

use plimsoll_proto::ids::{ClusterId, ControllerId};
use plimsoll_storage::fs::{DiskError, DiskFile, LockGuard, OpenMode, SharedDisk};
use plimsoll_storage::slots::{self, Kind, PAIR_BYTES, SLOT_BYTES};

use super::journal::{FileJournal, JournalError, JournalSettings, REMEDY, Recovered};
use super::recall::Standing;
use super::standings::{KeptStandings, Standings};

const FILE: &str = "controller.id";
const NEW_FILE: &str = "controller.id.new";
const LOCK: &str = "lock";
const KIND: Kind<'static> = Kind::of_controller(b"PLCTRLID", 1);

/// Reason why a data directory can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataDirError {
    /// Another process uses the directory. Exit code 5.
    #[error("data directory {dir} is locked by another process; stop it or use another --data-dir")]
    Locked {
        /// Path of the directory.
        dir: String,
    },
    /// The directory belongs to another controller or cluster. Exit code 5.
    #[error(
        "data directory {dir} belongs to {found}, but this process is {wanted}; start it with the id of the directory, or give another --data-dir"
    )]
    ForeignIdentity {
        /// Path of the directory.
        dir: String,
        /// Owner of the directory.
        found: String,
        /// The controller that tried to use it.
        wanted: String,
    },
    /// No controller has used the directory yet, and `--bootstrap` was not given.
    #[error(
        "data directory {dir} is empty; if this controller is new, start it with --bootstrap; if its disk was lost, start a new controller with another --id"
    )]
    NotBootstrapped {
        /// Path of the directory.
        dir: String,
    },
    /// `--bootstrap` was given, but the directory contains other files.
    #[error("data directory {dir} is not empty (it holds {entry}); a new controller needs an empty one")]
    NotEmpty {
        /// Path of the directory.
        dir: String,
        /// One of these files.
        entry: String,
    },
    /// A new cluster can't start with this number of controllers. Exit code 7.
    #[error(
        "a new cluster needs 1, 3 or 5 controllers, but the list names {count}; an even number tolerates no more failures than one controller less"
    )]
    ControllerCount {
        /// Number of controllers in the list.
        count: usize,
    },
    /// The directory is empty, but the other controllers know this controller. So it had votes, and has lost
    /// them.
    #[error(
        "data directory {dir} is empty, but the other controllers know controller {id}; without its data, it could vote twice in one term; start a new controller with another --id and --join, then run: plimsoll controller add ID@HOST:PORT --replaces {id}"
    )]
    VotesLost {
        /// Path of the directory.
        dir: String,
        /// Id of this controller.
        id: ControllerId,
    },
    /// The identity file can't be read, or it is missing although there is a journal. Restore the file, or
    /// return under a new id.
    #[error("data directory {dir} is damaged: {why}; {REMEDY}")]
    Damaged {
        /// Path of the directory.
        dir: String,
        /// Description of the damage.
        why: String,
    },
    /// The journal can't be created or opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The disk returned an error.
    #[error("data directory {dir}: {error}")]
    Disk {
        /// Path of the directory.
        dir: String,
        /// Error of the disk.
        error: DiskError,
    },
}

/// Durable facts that a controller needs at its next start: its cluster, and the other controllers.
pub trait Identity: Send {
    /// Id of the cluster. `None` until it is known.
    fn cluster_id(&self) -> Option<ClusterId>;
    /// True if a restore has changed the id of the cluster, and the journal may still have the former one.
    fn is_restored(&self) -> bool {
        false
    }
    /// Stores the id of the cluster durably, which also ends a restore. Needs no space.
    ///
    /// # Errors
    /// `Disk`: try again later. The id is not needed before the next start.
    fn set_cluster_id(&mut self, id: ClusterId) -> Result<(), DataDirError>;
    /// All controllers that this one has ever heard of: bit N for controller N.
    fn heard(&self) -> u64;
    /// Stores the controllers that this one has heard of, durably. Needs no space.
    ///
    /// # Errors
    /// `Disk`: try again later.
    fn set_heard(&mut self, heard: u64) -> Result<(), DataDirError>;
    /// The last stored positions of the other controllers.
    fn standings(&self) -> &Standings;
    /// Stores the positions of the other controllers durably. Needs no space.
    ///
    /// # Errors
    /// `Disk`: try again later.
    fn set_standings(&mut self, standings: &Standings) -> Result<(), DataDirError>;
    /// The position of this controller before its start, as the other controllers remember it. The default
    /// value if no other controller knows it.
    fn standing(&self) -> Standing;
}

/// An identity in memory, for simulations. It is lost with the process.
#[derive(Clone, Debug, Default)]
pub struct MemoryIdentity {
    /// See [`Identity::cluster_id`].
    pub cluster_id: Option<ClusterId>,
    /// See [`Identity::heard`].
    pub heard: u64,
    /// See [`Identity::standings`].
    pub standings: Standings,
    /// See [`Identity::standing`].
    pub standing: Standing,
}

impl Identity for MemoryIdentity {
    fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    fn set_cluster_id(&mut self, id: ClusterId) -> Result<(), DataDirError> {
        self.cluster_id = Some(id);
        Ok(())
    }

    fn heard(&self) -> u64 {
        self.heard
    }

    fn set_heard(&mut self, heard: u64) -> Result<(), DataDirError> {
        self.heard = heard;
        Ok(())
    }

    fn standings(&self) -> &Standings {
        &self.standings
    }

    fn set_standings(&mut self, standings: &Standings) -> Result<(), DataDirError> {
        self.standings.clone_from(standings);
        Ok(())
    }

    fn standing(&self) -> Standing {
        self.standing
    }
}

/// The locked data directory of this controller. Dropping this value releases the lock.
pub struct DataDir {
    dir: String,
    file: Box<dyn DiskFile>,
    slot: Slot,
    standings: KeptStandings,
    standing: Standing,
    _lock: Box<dyn LockGuard>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    sequence: u64,
    ready: bool,
    restored: bool,
    controller: u64,
    cluster: Option<ClusterId>,
    heard: u64,
}

impl DataDir {
    /// Locks the directory for controller `id` and opens its journal. Opening a directory that is ready needs
    /// no space.
    ///
    /// With `bootstrap`, an empty directory is set up for a new controller. `voters` are the first voters of
    /// the cluster. They are empty if the controller joins an existing cluster. If the directory is ready
    /// already, `bootstrap` has no effect.
    ///
    /// # Errors
    /// See [`DataDirError`]. Every message names the remedy.
    pub fn open(
        disk: &SharedDisk,
        id: ControllerId,
        bootstrap: bool,
        voters: impl IntoIterator<Item = ControllerId>,
        settings: &JournalSettings,
    ) -> Result<(Self, FileJournal), DataDirError> {
        let dir = disk.label();
        let failed = |error| DataDirError::Disk { dir: dir.clone(), error };
        disk.overwrites(FILE);
        let known = match disk.open(FILE, OpenMode::Write) {
            Ok(file) => Some(file),
            Err(DiskError::NotFound { .. }) => None,
            Err(error) => return Err(failed(error)),
        };
        let voters: Vec<u64> = voters.into_iter().map(|voter| voter.0).collect();
        if known.is_none() {
            check_empty(disk, bootstrap, settings)?;
            check_count(voters.len())?;
        }
        let lock = disk.lock(LOCK).map_err(|error| match error {
            DiskError::Locked => DataDirError::Locked { dir: dir.clone() },
            error => failed(error),
        })?;
        let file = known.map_or_else(|| create_file(disk, id).map_err(failed), Ok)?;
        let (slot, alike) = read_slot(file.as_ref()).map_err(failed)?.ok_or_else(|| {
            DataDirError::Damaged { dir: dir.clone(), why: format!("both copies in {FILE} are unreadable") }
        })?;
        if slot.controller != id.0 {
            return Err(DataDirError::ForeignIdentity {
                dir,
                found: format!("controller {}", slot.controller),
                wanted: format!("controller {id}"),
            });
        }
        let standings = KeptStandings::read(file.as_ref())
            .map_err(|error| DataDirError::Disk { dir: dir.clone(), error })?;
        let mut opened = Self { dir, file, slot, standings, standing: Standing::default(), _lock: lock };
        if !opened.slot.ready {
            if !bootstrap {
                return Err(DataDirError::NotBootstrapped { dir: opened.dir });
            }
            check_count(voters.len())?;
            let fresh = Recovered::fresh(voters);
            FileJournal::create(disk, settings, id.0, &fresh)?;
            opened.write(Slot { ready: true, ..opened.slot })?;
        } else if !alike {
            // A change was interrupted, or a slot is damaged. The content of the good slot may be only in the
            // page cache, so it is written again first.
            opened.put(opened.slot)?;
            opened.put(opened.slot.next())?;
        }
        FileJournal::enlarge(disk, settings, id.0)?;
        let journal = FileJournal::open(disk, settings, id.0)?;
        Ok((opened, journal))
    }

    /// True if the directory holds the votes of a controller, or if this can't be determined. Changes
    /// nothing.
    pub fn has_voted(disk: &SharedDisk) -> bool {
        match disk.open(FILE, OpenMode::Read).and_then(|file| read_slot(file.as_ref())) {
            Ok(Some((slot, _))) => slot.ready,
            Ok(None) => true,
            Err(error) => !matches!(error, DiskError::NotFound { .. }),
        }
    }

    /// Sets the position that the other controllers remember of this one. The controller does not start if
    /// its journal has less.
    pub fn recalled(&mut self, standing: Standing) {
        self.standing = standing;
    }

    /// Id of the cluster. `None` until it is known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.slot.cluster
    }

    /// Writes both slots. If a crash comes in between, either the old or the new content counts.
    fn write(&mut self, slot: Slot) -> Result<(), DataDirError> {
        for _ in 0..2 {
            self.put(Slot { sequence: self.slot.next().sequence, ..slot })?;
        }
        Ok(())
    }

    fn put(&mut self, slot: Slot) -> Result<(), DataDirError> {
        let written = self
            .file
            .write_at(&slot.encode(), slots::place(slot.sequence))
            .and_then(|()| self.file.sync_data());
        written.map_err(|error| DataDirError::Disk { dir: self.dir.clone(), error })?;
        self.slot = slot;
        Ok(())
    }
}

impl Identity for DataDir {
    fn cluster_id(&self) -> Option<ClusterId> {
        self.slot.cluster
    }

    fn is_restored(&self) -> bool {
        self.slot.restored
    }

    fn set_cluster_id(&mut self, id: ClusterId) -> Result<(), DataDirError> {
        self.write(Slot { cluster: Some(id), restored: false, ..self.slot })
    }

    fn heard(&self) -> u64 {
        self.slot.heard
    }

    fn set_heard(&mut self, heard: u64) -> Result<(), DataDirError> {
        self.write(Slot { heard, ..self.slot })
    }

    fn standings(&self) -> &Standings {
        &self.standings.known
    }

    fn set_standings(&mut self, standings: &Standings) -> Result<(), DataDirError> {
        let written = self.standings.write(self.file.as_ref(), standings);
        written.map_err(|error| DataDirError::Disk { dir: self.dir.clone(), error })
    }

    fn standing(&self) -> Standing {
        self.standing
    }
}

/// Checks the number of first voters. An empty list means that this controller joins a cluster. Later,
/// controllers are added and removed one by one, and any number is allowed.
fn check_count(count: usize) -> Result<(), DataDirError> {
    if [0, 1, 3, 5].contains(&count) { Ok(()) } else { Err(DataDirError::ControllerCount { count }) }
}

/// Checks a directory without an identity file. A bootstrap is allowed only if the directory is empty.
fn check_empty(disk: &SharedDisk, bootstrap: bool, settings: &JournalSettings) -> Result<(), DataDirError> {
    let dir = disk.label();
    let entries = disk.list("").map_err(|error| DataDirError::Disk { dir: dir.clone(), error })?;
    if entries.iter().any(|entry| entry.name == settings.dir) {
        let why = format!("{FILE} is missing, although there is a journal");
        return Err(DataDirError::Damaged { dir, why });
    }
    if !bootstrap {
        return Err(DataDirError::NotBootstrapped { dir });
    }
    let ours = [LOCK, NEW_FILE, "lost+found"];
    match entries.into_iter().find(|entry| !ours.contains(&entry.name.as_str())) {
        Some(entry) => Err(DataDirError::NotEmpty { dir, entry: entry.name }),
        None => Ok(()),
    }
}

fn create_file(disk: &SharedDisk, id: ControllerId) -> Result<Box<dyn DiskFile>, DiskError> {
    match disk.remove_file(NEW_FILE) {
        Ok(()) | Err(DiskError::NotFound { .. }) => {}
        Err(error) => return Err(error),
    }
    let file = disk.open(NEW_FILE, OpenMode::CreateNew)?;
    let mut contents = vec![0u8; PAIR_BYTES];
    let slot = Slot { sequence: 0, ready: false, restored: false, controller: id.0, cluster: None, heard: 0 };
    contents[..SLOT_BYTES].copy_from_slice(&slot.encode());
    file.write_at(&contents, 0)?;
    file.sync_data()?;
    drop(file);
    disk.rename(NEW_FILE, FILE)?;
    disk.sync_dir("")?;
    disk.open(FILE, OpenMode::Write)
}

/// Returns the newest valid slot. The flag is true if the other slot has the same content.
fn read_slot(file: &dyn DiskFile) -> Result<Option<(Slot, bool)>, DiskError> {
    let mut contents = vec![0u8; PAIR_BYTES];
    let read = file.read_at(&mut contents, 0)?;
    contents.truncate(read);
    let slots = KIND.good(&contents).map(|good| good.and_then(Slot::decode));
    let newest = slots.into_iter().flatten().max_by_key(|slot| slot.sequence);
    Ok(newest.map(|newest| {
        let alike = |slot: Slot| slot == Slot { sequence: slot.sequence, ..newest };
        (newest, slots.into_iter().all(|slot| slot.is_some_and(alike)))
    }))
}

impl Slot {
    /// Returns the same content for the other slot.
    fn next(self) -> Self {
        Self { sequence: self.sequence + 1, ..self }
    }

    fn encode(self) -> Vec<u8> {
        let mut facts = [0u8; 40];
        facts[..4].copy_from_slice(&u32::to_le_bytes(1 + u32::from(self.ready) + u32::from(self.restored)));
        facts[4..8].copy_from_slice(&u32::from(self.cluster.is_some()).to_le_bytes());
        facts[8..16].copy_from_slice(&self.controller.to_le_bytes());
        facts[16..32].copy_from_slice(&self.cluster.map_or([0; 16], |cluster| cluster.0));
        facts[32..40].copy_from_slice(&self.heard.to_le_bytes());
        KIND.encode(self.sequence, &facts)
    }

    fn decode((sequence, facts): (u64, &[u8])) -> Option<Self> {
        let u32_at = |at: usize| Some(u32::from_le_bytes(facts.get(at..at + 4)?.try_into().ok()?));
        let u64_at = |at: usize| Some(u64::from_le_bytes(facts.get(at..at + 8)?.try_into().ok()?));
        let (ready, restored) = match u32_at(0)? {
            1 => (false, false),
            2 => (true, false),
            3 => (true, true),
            _ => return None,
        };
        let cluster = ClusterId::from_slice(facts.get(16..32)?).ok()?;
        Some(Self {
            sequence,
            ready,
            restored,
            controller: u64_at(8)?,
            cluster: (u32_at(4)? == 1).then_some(cluster),
            heard: u64_at(32)?,
        })
    }
}

mod stopped;
#[cfg(test)]
mod tests;

pub use stopped::StoppedController;
