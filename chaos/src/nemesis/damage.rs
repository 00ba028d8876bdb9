//! Damage to the files of one replica.
//!
//! ```text
//!   first         middle        last     active
//!   [ .log ] ...  [ .log ] ...  [ .log ] [ .log  )     and .index (entries, and a seal at its beginning), .timeindex
//!   checkpoint: | slot 0 | slot 1 |
//! ```

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use rustix::fs::{Mode, OFlags};

/// Number of damaged bytes in a row.
const BAD_BYTES: u64 = 4 << 10;
/// Position and length of the seal in an offset index. It tells the content of the whole segment (docs/contributing/formats.md).
const SEAL: (u64, u64) = (32, 48);
/// With fewer segments, there is no segment between the first and the last.
const SEGMENTS_MIN: usize = 4;

/// One of the segments of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Segment {
    /// The oldest.
    First,
    /// One in the middle.
    Middle,
    /// The newest sealed segment.
    Last,
    /// The active segment.
    Active,
}

/// A kind of damage to the files of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The file with the batches of a segment is missing.
    Lost(Segment),
    /// 4 KiB in the middle of a segment are garbled.
    Garbled(Segment),
    /// 4 KiB in the middle of a segment are zeros.
    Zeroed(Segment),
    /// The last 4 KiB of the active file are garbled, as after a torn write.
    BadEnd,
    /// The first 4 KiB of the offset index of a segment are garbled.
    Index(Segment),
    /// Only the seal in that index is garbled.
    Seal(Segment),
    /// The newest slot of the checkpoint is garbled.
    Checkpoint,
    /// The checkpoint is missing.
    NoCheckpoint,
    /// All files are missing, but the directory exists.
    Emptied,
    /// The directory is missing.
    Removed,
}

impl Damage {
    /// Damages the replica in `folder`.
    ///
    /// # Errors
    /// If there are too few segments, or the filesystem returns an error.
    pub fn strike(self, folder: &Path) -> anyhow::Result<()> {
        self.strike_files(folder).with_context(|| format!("{self:?} in {}", folder.display()))
    }

    fn strike_files(self, folder: &Path) -> anyhow::Result<()> {
        let index = |segment| anyhow::Ok(log_of(folder, segment)?.with_extension("index"));
        match self {
            Self::Lost(segment) => rustix::fs::unlink(log_of(folder, segment)?).context("unlink"),
            Self::Garbled(segment) => change_middle(&log_of(folder, segment)?, |byte| !byte),
            Self::Zeroed(segment) => change_middle(&log_of(folder, segment)?, |_| 0),
            Self::BadEnd => {
                let file = log_of(folder, Segment::Active)?;
                let at = std::fs::metadata(&file)?.len().saturating_sub(BAD_BYTES);
                change(&file, (at, BAD_BYTES), |byte| !byte)
            }
            Self::Index(segment) => change(&index(segment)?, (0, BAD_BYTES), |byte| !byte),
            Self::Seal(segment) => change(&index(segment)?, SEAL, |byte| !byte),
            Self::Checkpoint => {
                let file = folder.join("checkpoint");
                change(&file, (newest_slot(&file)?, BAD_BYTES), |byte| !byte)
            }
            Self::NoCheckpoint => rustix::fs::unlink(folder.join("checkpoint")).context("unlink"),
            Self::Emptied | Self::Removed => {
                std::fs::remove_dir_all(folder)?;
                if self == Self::Emptied { Ok(std::fs::create_dir(folder)?) } else { Ok(()) }
            }
        }
    }
}

/// The files with the batches of a replica, oldest first. Empty if the folder is missing.
pub fn logs(folder: &Path) -> Vec<PathBuf> {
    let mut logs = segments(folder);
    logs.retain(|log| length(log) > 0);
    logs
}

/// Bytes of all batches of a replica.
pub fn log_bytes(folder: &Path) -> u64 {
    segments(folder).iter().map(|log| length(log)).sum()
}

/// Bytes of the batches before the active segment.
pub fn sealed_bytes(folder: &Path) -> u64 {
    segments(folder).iter().rev().skip(1).map(|log| length(log)).sum()
}

/// As [`logs`], but with an active segment that is still empty.
fn segments(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut logs: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    // The names are first offsets with leading zeros, so this is the order of offsets.
    logs.sort();
    logs
}

fn length(file: &Path) -> u64 {
    std::fs::metadata(file).map_or(0, |found| found.len())
}

fn log_of(folder: &Path, segment: Segment) -> anyhow::Result<PathBuf> {
    let mut logs = logs(folder);
    let count = logs.len();
    ensure!(count >= SEGMENTS_MIN, "only {count} segments");
    Ok(logs.swap_remove(match segment {
        Segment::First => 0,
        Segment::Middle => (count - 1) / 2,
        Segment::Last => count - 2,
        Segment::Active => count - 1,
    }))
}

/// Position of the slot with the highest sequence. Each of the two slots has 4 KiB (docs/contributing/formats.md).
fn newest_slot(file: &Path) -> anyhow::Result<u64> {
    let bytes = std::fs::read(file)?;
    let sequence = |slot: usize| bytes.get(slot + 8..slot + 16);
    Ok(if sequence(4_096) > sequence(0) { BAD_BYTES } else { 0 })
}

fn change_middle(file: &Path, to: impl Fn(u8) -> u8) -> anyhow::Result<()> {
    let middle = std::fs::metadata(file)?.len() / 2;
    change(file, (middle, BAD_BYTES), to)
}

/// Changes `length` bytes from position `at` on, or fewer if the file ends before.
fn change(file: &Path, (at, length): (u64, u64), to: impl Fn(u8) -> u8) -> anyhow::Result<()> {
    let opened = rustix::fs::open(file, OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())
        .with_context(|| format!("open {}", file.display()))?;
    let mut bytes = vec![0; usize::try_from(length)?];
    let have = rustix::io::pread(&opened, &mut bytes, at).context("read")?;
    let before = bytes[..have].to_vec();
    bytes[..have].iter_mut().for_each(|byte| *byte = to(*byte));
    ensure!(before != bytes[..have], "nothing was there to be damaged");
    let written = rustix::io::pwrite(&opened, &bytes[..have], at).context("write")?;
    ensure!(written == have, "{written} of {have} bytes were written");
    rustix::fs::fsync(&opened).context("sync")
}
