//! The physical reserve: files that were created and allocated while there was space. With them, a log can
//! start a new segment on a disk without a free block or inode.
//!
//! ```text
//!   reserve/spare-segment-N    reserve/spare-index-N
//! ```
//!
//! Nothing else needs new space on a full disk. Consumer offsets are stored in stores with their own blocks,
//! checkpoints overwrite their slots, and the deletion of a log only frees space. The reserve is never freed
//! to make space, because another program could take this space first.

use super::spare::{SET_BYTES, SpareFiles};
use crate::fs::{Disk, DiskError};

/// Directory of the reserve, below the data directory.
pub const RESERVE_DIR: &str = "reserve";
/// Number of new segments for which the spare files suffice.
const SPARE_SETS: u32 = 4;
/// Files that earlier builds allocated and never used. They took 1 % of the disk.
const RETIRED: [&str; 3] =
    ["reserve/consumer-offsets.slots", "reserve/control-plane.slots", "reserve/deletion.slots"];

/// The spare files of one volume.
#[derive(Debug)]
pub struct PhysicalReserve {
    spares: Option<SpareFiles>,
    /// Another thread replenishes a copy.
    is_lent: bool,
}

impl PhysicalReserve {
    /// Opens the reserve and creates missing files. If no file is missing, this works without a free byte or
    /// inode. If the disk is too full to create them all, the rest stays missing until
    /// [`PhysicalReserve::replenish`].
    ///
    /// # Errors
    /// `VolumeFailed`, `Exhausted`, `Unknown`; never `OutOfSpace`.
    pub fn open(disk: &dyn Disk) -> Result<Self, DiskError> {
        for path in RETIRED {
            match disk.remove_file(path) {
                Ok(()) | Err(DiskError::NotFound { .. }) => {}
                Err(error) => tracing::debug!(path, %error, "the node can't delete an obsolete file"),
            }
        }
        let mut reserve = Self { spares: None, is_lent: false };
        reserve.replenish(disk)?;
        Ok(reserve)
    }

    /// Creates missing files. Returns true if the reserve is complete now. Call this when the volume is
    /// Normal again.
    ///
    /// # Errors
    /// As [`PhysicalReserve::open`].
    pub fn replenish(&mut self, disk: &dyn Disk) -> Result<bool, DiskError> {
        match self.complete(disk) {
            Ok(()) | Err(DiskError::OutOfSpace { .. }) => Ok(self.is_complete()),
            Err(error) => Err(error),
        }
    }

    /// Returns a copy for [`PhysicalReserve::replenish`] on another thread, unless there is one. This reserve gives no
    /// files until the copy replaces it.
    pub fn lend(&mut self) -> Option<Self> {
        let was_lent = std::mem::replace(&mut self.is_lent, true);
        (!was_lent).then(|| Self { spares: self.spares.clone(), is_lent: false })
    }

    fn complete(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if self.spares.is_none() {
            disk.create_dir(RESERVE_DIR)?;
            disk.sync_dir("")?;
        }
        let spares = match self.spares.take() {
            Some(spares) => spares,
            None => SpareFiles::open(disk, RESERVE_DIR, SPARE_SETS)?,
        };
        self.spares.insert(spares).refill(disk)
    }

    /// True if no spare file is missing.
    pub fn is_complete(&self) -> bool {
        self.bytes() >= u64::from(SPARE_SETS) * SET_BYTES
    }

    /// The spare files. `None` while the directory of the reserve can't be created, or while the reserve is lent.
    pub fn spares(&mut self) -> Option<&mut SpareFiles> {
        self.spares.as_mut().filter(|_| !self.is_lent)
    }

    /// Bytes of disk that the reserve occupies now.
    pub fn bytes(&self) -> u64 {
        self.spares.as_ref().map_or(0, SpareFiles::bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fs::OpenMode;
    use crate::fs::faulty::{Fault, FaultKind, FaultyDisk, Then};
    use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};

    const MIB: u64 = 1 << 20;

    fn disk() -> MemoryDisk {
        MemoryDisk::new(MemoryDiskSettings::plain(8 * MIB))
    }

    #[test]
    fn it_opens_on_a_full_disk_and_takes_less_than_a_megabyte() {
        let disk = disk();
        let reserve = PhysicalReserve::open(&disk).unwrap();
        assert!(reserve.is_complete());
        assert_eq!(8 * MIB - disk.available_bytes(), reserve.bytes());
        assert!(reserve.bytes() < MIB);
        disk.set_greedy(true);
        disk.power_loss(PowerLoss::LosesAllUnsynced);
        assert!(PhysicalReserve::open(&disk).unwrap().is_complete());
    }

    #[test]
    fn a_first_start_on_a_full_disk_goes_on_without_and_completes_later() {
        let disk = disk();
        disk.take_all_bytes();
        disk.take_all_inodes();
        let mut reserve = PhysicalReserve::open(&disk).unwrap();
        assert!(!reserve.is_complete() && reserve.spares().is_none());
        disk.release();
        assert!(reserve.replenish(&disk).unwrap());
    }

    #[test]
    fn unused_files_of_earlier_builds_give_their_room_back() {
        let disk = disk();
        disk.create_dir(RESERVE_DIR).unwrap();
        for path in RETIRED {
            disk.open(path, OpenMode::CreateNew).unwrap().allocate(0, MIB).unwrap();
        }
        let reserve = PhysicalReserve::open(&disk).unwrap();
        assert!(reserve.is_complete());
        assert_eq!(8 * MIB - disk.available_bytes(), reserve.bytes());
    }

    #[test]
    fn no_failing_call_keeps_the_reserve_from_completing() {
        let mut struck = 0;
        let calls = {
            let (disk, faults) = FaultyDisk::new(Arc::new(disk()));
            PhysicalReserve::open(&disk).unwrap();
            faults.calls()
        };
        for (kind, call, then) in FaultKind::ALL.into_iter().flat_map(|kind| {
            (1..=calls).flat_map(move |call| [(kind, call, Then::Works), (kind, call, Then::StaysSo)])
        }) {
            let memory = disk();
            let (disk, faults) = FaultyDisk::new(Arc::new(memory.clone()));
            faults.arm(Fault { kind, call, then });
            let _ = PhysicalReserve::open(&disk);
            struck += faults.fired().len().min(1);
            faults.disarm();
            drop(disk);
            memory.power_loss(PowerLoss::LosesAllUnsynced);
            let mut reserve = PhysicalReserve::open(&memory).unwrap();
            assert!(reserve.replenish(&memory).unwrap(), "{kind:?} {call} {then:?}");
        }
        assert!(struck > 100, "only {struck} faults struck");
    }
}
