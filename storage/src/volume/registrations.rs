//! Registrations of the node that a directory has seen.
//!
//! The file `runs` (two slots, see [`crate::slots`]): count 1, { nonce 16 }*, end of the last scrub 8
//! (milliseconds since 1970, big-endian; 0 = never), a recent cluster time 8 (the same; 0 or absent = none).
//!
//! Before a node asks for a registration, each of its directories saves the nonce of that registration. The
//! controllers remember the last nonce that they accepted. If a directory does not know that nonce, it is an
//! older copy of itself.

use super::Volume;
use super::jobs::JobQueue;
use super::metadata_file::MetadataFile;
use crate::fs::{Disk, DiskError};
use crate::slots::SlotFile;

const MAGIC: [u8; 4] = *b"PLRN";
const FILE: &str = "runs";
const NONCE_BYTES: usize = 16;
/// Number of nonces that are kept: the last accepted one, and later ones of which the result is unknown.
const NONCES_MAX: usize = plimsoll_proto::v1::VolumeFacts::KNOWN_NONCES_MAX;
/// The cluster time is saved again when it has moved this far.
const TIME_STEP_MS: u64 = 60_000;

/// Nonce of a registration of the node.
pub type RunNonce = [u8; NONCE_BYTES];

#[derive(Debug)]
pub(crate) struct Registrations {
    file: MetadataFile,
    nonces: Vec<RunNonce>,
    scrubbed_ms: Option<u64>,
    reached_ms: Option<u64>,
}

impl Registrations {
    /// Reads the nonces that the directory knows. There are none if the file is missing or damaged.
    ///
    /// # Errors
    /// The error of the disk, which says nothing about the file. Without its nonces, a whole directory would
    /// look like an old copy.
    pub(crate) fn open(disk: &dyn Disk) -> Result<Self, DiskError> {
        let (slots, payload) = SlotFile::open_or_absent(disk, FILE, MAGIC)?;
        let (nonces, [scrubbed_ms, reached_ms]) = decode(&payload.unwrap_or_default());
        let written =
            |volume: &mut Volume, written| volume.registrations.file.written(written, &mut volume.cx.jobs);
        Ok(Self { file: MetadataFile::new(slots, written), nonces, scrubbed_ms, reached_ms })
    }

    pub(crate) fn nonces(&self) -> &[RunNonce] {
        &self.nonces
    }

    pub(crate) fn scrubbed_ms(&self) -> Option<u64> {
        self.scrubbed_ms
    }

    pub(crate) fn reached_ms(&self) -> Option<u64> {
        self.reached_ms
    }

    pub(crate) fn is_saving(&self) -> bool {
        self.file.is_busy()
    }

    pub(crate) fn announce(&mut self, nonce: RunNonce, jobs: &mut JobQueue) {
        if !self.nonces.contains(&nonce) {
            if self.nonces.len() >= NONCES_MAX {
                // The first nonce was accepted. Each of the others may have been accepted, too.
                self.nonces.remove(1);
            }
            self.nonces.push(nonce);
        }
        self.save(jobs);
    }

    pub(crate) fn accept(&mut self, nonce: RunNonce, jobs: &mut JobQueue) {
        self.nonces = vec![nonce];
        self.save(jobs);
    }

    pub(crate) fn end_scrub(&mut self, wall_ms: u64, jobs: &mut JobQueue) {
        self.scrubbed_ms = Some(wall_ms);
        self.save(jobs);
    }

    pub(crate) fn note_time(&mut self, cluster_ms: u64, jobs: &mut JobQueue) {
        if self.reached_ms.unwrap_or(0).abs_diff(cluster_ms) >= TIME_STEP_MS {
            self.reached_ms = Some(cluster_ms);
            self.save(jobs);
        }
    }

    fn save(&mut self, jobs: &mut JobQueue) {
        let count = u8::try_from(self.nonces.len()).expect("bounded");
        let mut payload: Vec<u8> =
            std::iter::once(count).chain(self.nonces.iter().flatten().copied()).collect();
        payload.extend(self.scrubbed_ms.unwrap_or(0).to_be_bytes());
        payload.extend(self.reached_ms.unwrap_or(0).to_be_bytes());
        self.file.write(payload, jobs);
    }
}

fn decode(payload: &[u8]) -> (Vec<RunNonce>, [Option<u64>; 2]) {
    let nothing = (Vec::new(), [None; 2]);
    let Some((count, rest)) = payload.split_first() else { return nothing };
    let count = usize::from(*count).min(NONCES_MAX);
    let Some((nonces, times)) = rest.split_at_checked(count * NONCE_BYTES) else { return nothing };
    let time =
        |at: usize| times.get(at..)?.first_chunk().map(|ms| u64::from_be_bytes(*ms)).filter(|ms| *ms > 0);
    let nonces = nonces.chunks_exact(NONCE_BYTES).filter_map(|nonce| nonce.try_into().ok());
    (nonces.collect(), [0, 8].map(time))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};

    #[test]
    fn the_last_accepted_run_and_the_latest_tries_are_remembered() {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(1 << 20));
        let (mut volume, _) = super::super::tests::opened(&disk);
        assert!(volume.known_runs().is_empty());
        volume.run_notes().announced([1; 16]);
        volume.run_notes().accepted([1; 16]);
        for nonce in 2..20 {
            volume.run_notes().announced([nonce; 16]);
        }
        volume.scrub().end(77);
        volume.run_jobs();
        drop(volume);
        let (volume, _) = super::super::tests::opened(&disk);
        assert_eq!(volume.scrubbed_ms(), Some(77));
        let known = volume.known_runs();
        assert_eq!((known.len(), known[0], known[NONCES_MAX - 1]), (NONCES_MAX, [1; 16], [19; 16]));
    }

    #[test]
    fn the_first_run_is_remembered_after_a_power_loss() {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(1 << 20));
        let (mut volume, _) = super::super::tests::opened(&disk);
        volume.run_notes().announced([1; 16]);
        volume.note_time(TIME_STEP_MS);
        volume.run_jobs();
        disk.power_loss(PowerLoss::LosesAllUnsynced);
        let found = Registrations::open(&disk).unwrap();
        assert_eq!((found.nonces(), found.reached_ms()), (&[[1; 16]][..], Some(TIME_STEP_MS)));
    }

    #[test]
    fn an_unreadable_file_knows_nothing() {
        for payload in [&[][..], &[3], &[1, 2, 3], &[0; 40]] {
            assert_eq!(decode(payload), (Vec::new(), [None; 2]), "{payload:?}");
        }
    }
}
