//! Counts what a storage node has open, to find leaks.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A node keeps this many sealed segments open after it has read them, each once and read-only. How many there
/// are depends on the records on its disk, so they are no sign of a leak.
const CACHED_SEGMENTS_MAX: usize = 128;
/// Unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// Open files of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct OpenFiles {
    /// Number of regular files and directories, without the cached segments.
    pub(super) files: u64,
    /// Number of deleted files, cached or not, and the disk space that they use.
    pub(super) deleted: u64,
    pub(super) deleted_bytes: u64,
    /// Number of sockets and other descriptors.
    pub(super) others: u64,
}

impl OpenFiles {
    pub(super) fn of_process(pid: u32) -> Self {
        let entries = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        Self::count(entries.filter_map(|entry| Descriptor::at(&entry.path())))
    }

    fn count(descriptors: impl Iterator<Item = Descriptor>) -> Self {
        let mut open = Self::default();
        let mut cached = BTreeSet::new();
        for Descriptor { target, is_read_only, disk_bytes } in descriptors {
            if !target.is_absolute() || target.starts_with("/dev") {
                open.others += 1;
                continue;
            }
            if target.to_string_lossy().ends_with(" (deleted)") {
                open.deleted += 1;
                open.deleted_bytes += disk_bytes;
            }
            let may_be_cached = is_read_only && target.extension().is_some_and(|kind| kind == "log");
            let is_cached = may_be_cached && cached.len() < CACHED_SEGMENTS_MAX && cached.insert(target);
            open.files += u64::from(!is_cached);
        }
        open
    }
}

/// An entry of `/proc/PID/fd`.
struct Descriptor {
    target: PathBuf,
    is_read_only: bool,
    disk_bytes: u64,
}

impl Descriptor {
    /// Returns `None` if the descriptor was closed in the meantime.
    fn at(link: &Path) -> Option<Self> {
        Some(Self {
            target: std::fs::read_link(link).ok()?,
            // The permissions of the link show how the file was opened (proc(5)).
            is_read_only: std::fs::symlink_metadata(link).ok()?.permissions().readonly(),
            // Use the link, because another file may have the path now.
            disk_bytes: std::fs::metadata(link).map_or(0, |found| found.blocks() * BLOCK_BYTES),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_only(target: &str) -> Descriptor {
        Descriptor { target: target.into(), is_read_only: true, disk_bytes: 4096 }
    }

    fn segment(number: usize) -> Descriptor {
        read_only(&format!("/data/{number:020}.log"))
    }

    #[test]
    fn segments_count_only_beyond_the_size_of_the_cache() {
        assert_eq!(OpenFiles::count((0..128).map(segment)).files, 0);
        assert_eq!(OpenFiles::count((0..170).map(segment)).files, 42);
    }

    #[test]
    fn files_that_the_cache_would_not_hold_count() {
        assert_eq!(OpenFiles::count([7, 7, 7].into_iter().map(segment)).files, 2);
        let writable = (0..3).map(|number| Descriptor { is_read_only: false, ..segment(number) });
        assert_eq!(OpenFiles::count(writable).files, 3);

        let targets = ["/data/1.index", "/data/1.log (deleted)", "socket:[1]", "/dev/null"];
        let open = OpenFiles::count(targets.into_iter().map(read_only));
        assert_eq!(open, OpenFiles { files: 2, deleted: 1, deleted_bytes: 4096, others: 2 });
    }
}
