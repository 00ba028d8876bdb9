//! Registrations of the node that a directory has seen.
//!
//! The file `runs` (two slots, see `log::slots`): count 1, { nonce 16 }*, end of the last scrub 8
//! (milliseconds since 1970, big-endian; 0 = never).
//!
//! Before a node asks for a registration, each of its directories saves the nonce of that registration. The
//! controllers remember the last nonce that they accepted. If a directory does not know that nonce, it is an
//! older copy of itself.

use super::Volume;
use super::note::{Note, Subject};
use crate::fs::{Disk, DiskError};
use crate::slots::SlotFile;

const MAGIC: [u8; 4] = *b"PLRN";
const FILE: &str = "runs";
const NONCE_BYTES: usize = 16;
/// Number of nonces that are kept: the last accepted one, and later ones of which the result is unknown.
const NONCES_MAX: usize = plimsoll_proto::v1::VolumeFacts::KNOWN_NONCES_MAX;

/// Nonce of a registration of the node.
pub type RunNonce = [u8; NONCE_BYTES];

/// See the module.
#[derive(Debug)]
pub(super) struct Runs {
    pub(super) note: Note,
    nonces: Vec<RunNonce>,
    scrubbed_ms: Option<u64>,
}

impl Runs {
    /// Reads the nonces that the directory knows. There are none if the file is missing or damaged.
    ///
    /// # Errors
    /// The error of the disk, which says nothing about the file. Without its nonces, a whole directory would
    /// look like an old copy.
    pub(super) fn open(disk: &dyn Disk) -> Result<Self, DiskError> {
        let (slots, payload) = SlotFile::open_or_absent(disk, FILE, MAGIC)?;
        let (nonces, scrubbed_ms) = decode(&payload.unwrap_or_default());
        Ok(Self { note: Note::new(slots), nonces, scrubbed_ms })
    }

    fn encode(&self, nonces: &[RunNonce]) -> Vec<u8> {
        let count = u8::try_from(nonces.len()).expect("bounded");
        let mut payload: Vec<u8> = std::iter::once(count).chain(nonces.iter().flatten().copied()).collect();
        payload.extend(self.scrubbed_ms.unwrap_or(0).to_be_bytes());
        payload
    }
}

fn decode(payload: &[u8]) -> (Vec<RunNonce>, Option<u64>) {
    let nothing = (Vec::new(), None);
    let Some((count, rest)) = payload.split_first() else { return nothing };
    let count = usize::from(*count).min(NONCES_MAX);
    let Some((nonces, scrubbed)) = rest.split_at_checked(count * NONCE_BYTES) else { return nothing };
    let scrubbed_ms = scrubbed.first_chunk().map(|ms| u64::from_be_bytes(*ms)).filter(|ms| *ms > 0);
    let nonces = nonces.chunks_exact(NONCE_BYTES).filter_map(|nonce| nonce.try_into().ok());
    (nonces.collect(), scrubbed_ms)
}

impl Volume {
    /// Registrations that the directory has seen. Empty if it never noted one.
    pub fn known_runs(&self) -> &[RunNonce] {
        &self.runs.nonces
    }

    /// True while an errand still has to make the last note of a registration durable.
    pub fn is_noting_runs(&self) -> bool {
        self.runs.note.is_busy
    }

    fn write_runs(&mut self, nonces: Vec<RunNonce>) -> Result<(), DiskError> {
        self.write_note(Subject::Runs, self.runs.encode(&nonces))?;
        self.runs.nonces = nonces;
        Ok(())
    }

    /// Notes that the node is about to ask for a registration. Durable when [`Volume::is_noting_runs`] is false.
    ///
    /// # Errors
    /// The error of the disk. The directory then looks older than it is.
    pub fn run_announced(&mut self, nonce: RunNonce) -> Result<(), DiskError> {
        let mut nonces = self.runs.nonces.clone();
        if !nonces.contains(&nonce) {
            if nonces.len() >= NONCES_MAX {
                // The first nonce was accepted. Each of the others may have been accepted, too.
                nonces.remove(1);
            }
            nonces.push(nonce);
        }
        self.write_runs(nonces)
    }

    /// Notes that the registration was accepted. Earlier ones no longer count.
    ///
    /// # Errors
    /// The error of the disk. Nothing depends on this note.
    pub fn run_accepted(&mut self, nonce: RunNonce) -> Result<(), DiskError> {
        self.write_runs(vec![nonce])
    }

    /// End of the last complete scrub, in milliseconds since 1970. `None` if there was none.
    pub fn scrubbed_ms(&self) -> Option<u64> {
        self.runs.scrubbed_ms
    }

    /// Notes that a scrub has read everything. If the owner takes errands, one of them writes the note.
    ///
    /// # Errors
    /// The error of the disk. The next scrub then begins earlier after a restart.
    pub fn scrub_ended(&mut self, wall_ms: u64) -> Result<(), DiskError> {
        self.runs.scrubbed_ms = Some(wall_ms);
        self.write_note(Subject::Runs, self.runs.encode(&self.runs.nonces))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};

    #[test]
    fn the_last_accepted_run_and_the_latest_tries_are_remembered() {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(1 << 20));
        let (mut volume, _) = super::super::tests::opened(&disk);
        assert!(volume.known_runs().is_empty());
        volume.run_announced([1; 16]).unwrap();
        volume.run_accepted([1; 16]).unwrap();
        for nonce in 2..20 {
            volume.run_announced([nonce; 16]).unwrap();
        }
        volume.scrub_ended(77).unwrap();
        drop(volume);
        let (volume, _) = super::super::tests::opened(&disk);
        assert_eq!(volume.scrubbed_ms(), Some(77));
        let known = volume.known_runs();
        assert_eq!((known.len(), known[0], known[NONCES_MAX - 1]), (NONCES_MAX, [1; 16], [19; 16]));
    }

    #[test]
    fn an_unreadable_file_knows_nothing() {
        for payload in [&[][..], &[3], &[1, 2, 3], &[0; 40]] {
            assert_eq!(decode(payload), (Vec::new(), None), "{payload:?}");
        }
    }
}
