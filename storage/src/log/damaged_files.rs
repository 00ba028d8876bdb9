//! Keeps the bytes that a repair replaces, until their log is whole again.
//!
//! A damaged file may still hold records that no other copy has. If a repair can't be completed, an operator finds
//! the old bytes here. The node itself never reads them, and a repair goes on without them if there is no room.

use std::collections::BTreeMap;

use plimsoll_proto::ids::{Offset, PartitionId};

use crate::fs::{Disk, DiskError, DiskFile, FailureCause, OpenMode};
use crate::segment::{FileKind, path_of, whole_blocks};

const DIR: &str = "damaged";

/// The files that one volume has set aside.
#[derive(Clone, Debug, Default)]
pub(crate) struct DamagedFiles {
    /// Partition and bytes of each file, by its path.
    files: BTreeMap<String, (PartitionId, u64)>,
    /// Most bytes that all files together may take.
    pub(crate) bytes_max: u64,
}

impl DamagedFiles {
    /// Finds the files of earlier runs.
    pub(crate) fn open(disk: &dyn Disk) -> Result<Self, DiskError> {
        let mut found = Self::default();
        let entries = match disk.list(DIR) {
            Err(DiskError::NotFound { .. }) => return Ok(found),
            entries => entries?,
        };
        for entry in entries.iter().filter(|entry| !entry.is_dir) {
            let Some(partition) = partition_of(&entry.name) else { continue };
            let path = format!("{DIR}/{}", entry.name);
            // A file that can't be read must not keep the volume from opening.
            let length = disk.open(&path, OpenMode::Read).and_then(|file| file.len()).unwrap_or(0);
            found.files.insert(path, (partition, whole_blocks(length)));
        }
        Ok(found)
    }

    /// Bytes that the files take.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.values().map(|(_, bytes)| bytes).sum()
    }

    /// Copies a range of a segment before a repair overwrites it.
    ///
    /// # Errors
    /// Only a failed sync.
    pub(super) fn copy(
        &mut self,
        disk: &dyn Disk,
        (partition, base): (PartitionId, Offset),
        segment: &dyn DiskFile,
        (position, length): (u64, usize),
    ) -> Result<(), DiskError> {
        let mut old = vec![0; length];
        let Ok(read) = segment.read_at(&mut old, position) else { return Ok(()) };
        let path = format!("{DIR}/{partition}.{:020}.at-{position}", base.get());
        let bytes = u64::try_from(read).expect("usize is at most 64 bits");
        self.keep(disk, partition, &path, bytes, || {
            let copy = disk.open(&path, OpenMode::CreateNew)?;
            copy.allocate(0, bytes)?;
            copy.write_at(&old[..read], 0)?;
            copy.sync_data()
        })
    }

    /// Moves the file of a segment here before a repair writes a new one, if there is such a file.
    ///
    /// # Errors
    /// Only a failed sync.
    pub(super) fn take(
        &mut self,
        disk: &dyn Disk,
        (partition, base): (PartitionId, Offset),
        dir: &str,
    ) -> Result<(), DiskError> {
        let from = path_of(dir, base, FileKind::Log);
        let Ok(bytes) = disk.open(&from, OpenMode::Read).and_then(|file| file.len()) else { return Ok(()) };
        let path = format!("{DIR}/{partition}.{:020}.whole", base.get());
        self.keep(disk, partition, &path, bytes, || disk.rename(&from, &path))
    }

    /// Lets `make` create the file at `path` if there is room. An existing file stays, because it is older.
    fn keep(
        &mut self,
        disk: &dyn Disk,
        partition: PartitionId,
        path: &str,
        bytes: u64,
        make: impl FnOnce() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let bytes = whole_blocks(bytes);
        if bytes == 0 || self.bytes() + bytes > self.bytes_max || self.files.contains_key(path) {
            return Ok(());
        }
        // The file is noted first, so that a part of it is removed later, too.
        self.files.insert(path.to_owned(), (partition, bytes));
        let kept = disk
            .create_dir(DIR)
            .and_then(|()| disk.sync_dir(""))
            .and_then(|()| make())
            .and_then(|()| disk.sync_dir(DIR));
        match kept {
            Err(DiskError::VolumeFailed { cause: FailureCause::SyncFailed, .. }) => kept,
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Adds the files that a copy of this list has got on another thread.
    pub(crate) fn merge(&mut self, copy: Self) {
        self.files.extend(copy.files);
    }

    /// Forgets the files of all partitions that `stays` does not name, and returns their paths. If the caller can't
    /// remove one, the next start finds it again.
    pub(crate) fn give_away(&mut self, stays: impl Fn(&PartitionId) -> bool) -> Vec<String> {
        let (kept, gone) =
            std::mem::take(&mut self.files).into_iter().partition(|(_, (partition, _))| stays(partition));
        self.files = kept;
        BTreeMap::into_keys(gone).collect()
    }

    /// Removes the files of all partitions that `stays` does not name. After an error, the next call tries again.
    pub(crate) fn retain(&mut self, disk: &dyn Disk, stays: impl Fn(&PartitionId) -> bool) {
        let remove = |path: &str| matches!(disk.remove_file(path), Ok(()) | Err(DiskError::NotFound { .. }));
        self.files.retain(|path, (partition, _)| stays(partition) || !remove(path));
    }
}

/// Returns the partition of a file that was set aside. `None` for all other names, such as an operator's copies.
fn partition_of(name: &str) -> Option<PartitionId> {
    let (partition, rest) = name.split_once('.')?;
    let (base, part) = rest.split_once('.')?;
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    let is_ours = is_number(base) && (part == "whole" || part.strip_prefix("at-").is_some_and(is_number));
    partition.parse().ok().filter(|_| is_ours)
}
