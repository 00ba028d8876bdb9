//! Blocks that a copy shares with a file of a volume.
//!
//! On XFS `cp -a` copies no data: both files point to the same blocks (reflinks; mkfs.xfs enables them by
//! default). The next write to such a block needs a new one. On a full disk that write fails, although
//! everything was allocated. So files that must stay writable get their own blocks again while there is room.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard};

use plimsoll_proto::locks::IgnorePoison as _;
use rustix::fs::{self as sys, FallocateFlags, Mode, OFlags};
use rustix::io::{Errno, retry_on_intr};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

/// Checking one file takes some 20 us. A turn comes with each sample of the space: once a second on a disk
/// with room, 20 times a second on a disk that fills.
const FILES_A_TURN: usize = 8;
/// Bytes that are copied at once. Writes to the file wait for that long.
const PIECE_BYTES: u64 = 1 << 20;

/// The files that are overwritten in place, by their paths from the root.
#[derive(Debug, Default)]
pub(super) struct OwnBlocks {
    files: Mutex<Files>,
}

#[derive(Debug, Default)]
struct Files {
    paths: BTreeSet<String>,
    /// The file that was checked last.
    last: String,
    /// Files that still share blocks because there was no room.
    sharing: BTreeSet<String>,
}

impl OwnBlocks {
    pub(super) fn add(&self, path: &str) {
        let mut files = self.files();
        if !files.paths.contains(path) {
            files.paths.insert(path.to_owned());
        }
    }

    /// Checks the next files, and gives them their own blocks if they share any. `label` names the directory
    /// in messages.
    pub(super) fn take_turn(&self, dir: &OwnedFd, label: &str) {
        let turn = self.files().next();
        for path in turn {
            let result = separate(dir, &path);
            let mut files = self.files();
            match result {
                Ok(()) => drop(files.sharing.remove(&path)),
                Err(Errno::NOENT) => files.forget(&path),
                Err(Errno::NOSPC | Errno::DQUOT) => {
                    if files.sharing.is_empty() {
                        tracing::warn!(
                            "{label}: {path} shares blocks with a copy, and the disk is too full to separate them; free some space, or a full disk may also block votes, commits and deletions"
                        );
                    }
                    files.sharing.insert(path);
                }
                // The next try may work. Shared blocks do no harm before the disk is full.
                Err(_) => {}
            }
        }
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().ignore_poison()
    }
}

impl Files {
    /// Returns the files of the next turn. After the last file comes the first one again.
    fn next(&mut self) -> Vec<String> {
        let behind = (Bound::Excluded(self.last.as_str()), Bound::Unbounded);
        let behind = self.paths.range::<str, _>(behind);
        let turn: Vec<String> =
            behind.chain(&self.paths).take(FILES_A_TURN.min(self.paths.len())).cloned().collect();
        if let Some(last) = turn.last() {
            self.last.clone_from(last);
        }
        turn
    }

    fn forget(&mut self, path: &str) {
        self.paths.remove(path);
        self.sharing.remove(path);
    }
}

/// Gives a file its own blocks.
fn separate(dir: &OwnedFd, path: &str) -> Result<(), Errno> {
    // Follows links, as the writer of the file does. The journal of a controller is behind one.
    let flags = OFlags::RDWR | OFlags::CLOEXEC;
    let file = retry_on_intr(|| sys::openat(dir, path, flags, Mode::empty()))?;
    // Check first: separating changes the times of the file even if nothing is shared.
    if !shares(&file)? {
        return Ok(());
    }
    let len = u64::try_from(sys::fstat(&file)?.st_size).unwrap_or(0);
    let mut at = 0;
    while at < len {
        let piece = PIECE_BYTES.min(len - at);
        retry_on_intr(|| sys::fallocate(&file, FallocateFlags::UNSHARE_RANGE, at, piece))?;
        at += piece;
    }
    Ok(())
}

/// `struct fiemap` of linux/fiemap.h with room for some extents.
#[repr(C)]
struct Fiemap {
    head: FiemapHead,
    extents: [FiemapExtent; EXTENTS],
}

#[repr(C)]
#[derive(Clone, Copy, Default)]
struct FiemapHead {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
}

#[repr(C)]
#[derive(Clone, Copy, Default)]
struct FiemapExtent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved64: [u64; 2],
    flags: u32,
    reserved: [u32; 3],
}

const EXTENTS: usize = 64;
const EXTENT_LAST: u32 = 0x1;
const EXTENT_SHARED: u32 = 0x2000;
/// `FS_IOC_FIEMAP`.
const FIEMAP: Opcode = opcode::read_write::<FiemapHead>(b'f', 11);

/// True if the file shares any block with another file.
fn shares(file: &OwnedFd) -> Result<bool, Errno> {
    let mut start = 0;
    loop {
        let extent_count = u32::try_from(EXTENTS).unwrap_or(0);
        let head = FiemapHead { start, length: u64::MAX - start, extent_count, ..FiemapHead::default() };
        let mut map = Fiemap { head, extents: [FiemapExtent::default(); EXTENTS] };
        // SAFETY: FS_IOC_FIEMAP reads `struct fiemap` and writes into it and into the `extent_count` extents behind it,
        // which are there.
        unsafe { ioctl(file, Updater::<FIEMAP, Fiemap>::new(&mut map)) }?;
        let mapped = usize::try_from(map.head.mapped_extents).unwrap_or(0);
        let extents = map.extents.get(..mapped).unwrap_or_default();
        if extents.iter().any(|extent| extent.flags & EXTENT_SHARED != 0) {
            return Ok(true);
        }
        match extents.last() {
            Some(last) if last.flags & EXTENT_LAST == 0 => start = last.logical + last.length,
            _ => return Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_has_its_turn() {
        let own = OwnBlocks::default();
        for n in 0..20 {
            own.add(&format!("{n:02}"));
        }
        let mut seen = Vec::new();
        for _ in 0..5 {
            seen.extend(own.files().next());
        }
        let expected: Vec<String> = (0..40).map(|n| format!("{:02}", n % 20)).collect();
        assert_eq!(seen, expected);
        let few = OwnBlocks::default();
        few.add("a");
        few.add("b");
        for _ in 0..3 {
            assert_eq!(few.files().next(), ["a", "b"], "none twice in a turn");
        }
        assert_eq!(OwnBlocks::default().files().next(), [""; 0]);
    }
}
