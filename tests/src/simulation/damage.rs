//! Damages the disk of a server without the knowledge of its process.

use plimsoll_proto::ids::TopicId;
use plimsoll_storage::fs::memory::{DiskCopy, MemoryDisk};
use plimsoll_storage::fs::{Disk as _, OpenMode};

use super::faults::Damage;
use super::truth::bodies;

const LOGS: &str = "partitions";
/// Suffix of files that hold records.
const RECORDS: &str = ".log";

/// Does the damage. Returns a description of it for the lines of the run.
///
/// # Errors
/// The reason why nothing was damaged.
pub(super) fn damage(disk: &MemoryDisk, what: Damage, old: Option<&DiskCopy>) -> Result<String, String> {
    let disk = &disk.seeing_all();
    match what {
        Damage::Rot(number) => rot(disk, number),
        Damage::Unreadable(number) => spoil(disk, number),
        Damage::Misdirected(number) => misdirect(disk, number),
        Damage::RotsBeside(number) => {
            let mut files = files(disk);
            files.retain(|path| !path.ends_with(RECORDS));
            let path = pick(&files, number).ok_or("nothing to change")?;
            let length = disk.open(path, OpenMode::Read).and_then(|file| file.len()).unwrap_or(0);
            if length == 0 {
                Err(format!("{path} is empty"))
            } else {
                change(disk, path, (0, length), number)
            }
        }
        Damage::LosesFile(number) => {
            let files = files(disk);
            let path = pick(&files, number).ok_or("nothing to lose")?;
            remove(disk, path);
            Ok(format!("{path} is gone"))
        }
        Damage::LosesLogs => {
            let files = files(disk);
            files.iter().for_each(|path| remove(disk, path));
            if files.is_empty() {
                Err("nothing to lose".to_owned())
            } else {
                Ok(format!("{} files are gone", files.len()))
            }
        }
        Damage::IsOld => {
            disk.put_back(old.ok_or("there is no old copy")?);
            Ok("an old copy is put back".to_owned())
        }
    }
}

/// Changes bytes of one batch. Does not change its head, because [`super::truth`] needs the heads to read the
/// file.
fn rot(disk: &MemoryDisk, number: u64) -> Result<String, String> {
    let mut segments = files(disk);
    segments.retain(|path| path.ends_with(RECORDS));
    let path = pick(&segments, number).ok_or("nothing to change")?;
    let bodies = bodies(disk, path);
    let (from, to) = pick(&bodies, number >> 8).copied().ok_or_else(|| format!("{path} has no batch"))?;
    change(disk, path, (from, to), number)
}

/// Flips the last bit of a batch or marker of this topic. The result is that of [`damage`].
pub(super) fn flip(disk: &MemoryDisk, topic: TopicId, number: u64) -> Result<String, String> {
    let disk = &disk.seeing_all();
    let mut segments = files_in(disk, &format!("{LOGS}/{topic}-0"));
    segments.retain(|path| path.ends_with(RECORDS));
    let path = pick(&segments, number).ok_or("nothing to change")?;
    let (_, end) =
        pick(&bodies(disk, path), number >> 8).copied().ok_or_else(|| format!("{path} has no batch"))?;
    let (file, mut byte) = (disk.open(path, OpenMode::Write).expect("the file is there"), [0]);
    file.read_at(&mut byte, end - 1).expect("the disk answers");
    file.write_at(&[byte[0] ^ 1], end - 1).map_err(|error| format!("{path} did not change: {error}"))?;
    Ok(format!("a bit of {path} flipped before {end}"))
}

/// Makes up to three blocks of a sealed segment unreadable. The active segment is not used: if the very end
/// of a log can't be read, the whole volume counts as failed, because cutting the log there might lose
/// records.
fn spoil(disk: &MemoryDisk, number: u64) -> Result<String, String> {
    let mut segments = files(disk);
    segments.retain(|path| path.ends_with(RECORDS));
    let dir = |path: &String| path.rsplit_once('/').map(|(dir, _)| dir.to_owned());
    let sealed: Vec<_> = segments
        .iter()
        .zip(segments.iter().skip(1))
        .filter(|(path, next)| dir(path) == dir(next))
        .map(|(path, _)| path)
        .collect();
    let path = pick(&sealed, number).ok_or("no segment is sealed")?;
    let length = disk.open(path, OpenMode::Read).and_then(|file| file.len()).unwrap_or(0);
    let at = (number >> 8) % length.max(1) / 4096 * 4096;
    let blocks = 1 + (number >> 40) % 3;
    for block in 0..blocks {
        disk.spoil_block(path, at + block * 4096).expect("the file is there");
    }
    Ok(format!("{blocks} blocks of {path} can't be read from {at} on"))
}

/// Writes bytes of one batch over another batch in the same file.
fn misdirect(disk: &MemoryDisk, number: u64) -> Result<String, String> {
    let mut segments = files(disk);
    segments.retain(|path| path.ends_with(RECORDS));
    let path = pick(&segments, number).ok_or("nothing to change")?;
    let bodies = bodies(disk, path);
    let missing = || format!("{path} has no batch");
    let (from, from_end) = pick(&bodies, number >> 8).copied().ok_or_else(missing)?;
    let (to, to_end) = pick(&bodies, number >> 24).copied().ok_or_else(missing)?;
    let length = (from_end - from).min(to_end - to).min(4096);
    let file = disk.open(path, OpenMode::Write).expect("the file is there");
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    file.read_at(&mut bytes, from).expect("the disk answers");
    match file.write_at(&bytes, to) {
        Ok(()) => Ok(format!("{length} bytes of {path} went from {from} to {to}")),
        Err(error) => Err(format!("{path} did not change: {error}")),
    }
}

/// Changes up to 4 KiB of a file, between the positions `from` and `to`.
fn change(disk: &MemoryDisk, path: &str, (from, to): (u64, u64), number: u64) -> Result<String, String> {
    let at = from + (number >> 16) % (to - from);
    let length = (1 + (number >> 32) % 4096).min(to - at);
    let file = disk.open(path, OpenMode::Write).expect("the file is there");
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    file.read_at(&mut bytes, at).expect("the disk answers");
    bytes.iter_mut().for_each(|byte| *byte = !*byte);
    match file.write_at(&bytes, at) {
        Ok(()) => Ok(format!("{length} bytes of {path} changed at {at}")),
        Err(error) => Err(format!("{path} did not change: {error}")),
    }
}

fn pick<T>(from: &[T], number: u64) -> Option<&T> {
    let count = u64::try_from(from.len()).ok().filter(|count| *count > 0)?;
    from.get(usize::try_from(number % count).ok()?)
}

/// Returns all files of all logs. A controller has no logs, so returns all its files.
fn files(disk: &MemoryDisk) -> Vec<String> {
    files_in(disk, if disk.list(LOGS).is_ok() { LOGS } else { "" })
}

fn files_in(disk: &MemoryDisk, dir: &str) -> Vec<String> {
    let path = |name: &str| if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") };
    let entries = disk.list(dir).unwrap_or_default();
    let files = entries.into_iter().map(|entry| (path(&entry.name), entry.is_dir));
    files.flat_map(|(path, is_dir)| if is_dir { files_in(disk, &path) } else { vec![path] }).collect()
}

fn remove(disk: &MemoryDisk, path: &str) {
    disk.remove_file(path).expect("the file is there");
}
