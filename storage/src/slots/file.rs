//! A file of a volume that has nothing but slots.
//!
//! ```text
//!   level 0: 2 x 4 KiB    level 1: 2 x 16 KiB      level 2: 2 x 64 KiB   level 3: 2 x 256 KiB
//!   +------+------+-----------+-----------+----------------- ...
//!   | slot | slot |   slot    |   slot    |
//!   +------+------+-----------+-----------+----------------- ...
//! ```
//!
//! The valid slot with the highest sequence holds the content. A write always goes to another slot. The slots
//! of level 0 are allocated when the file is created, so a write to them needs no space, even on a full disk.
//! A payload that is too large for level 0 allocates the slots of a higher level once. If there is no space
//! for them, the write fails and the old content stays.

use super::{HEAD_BYTES, Kind, wide};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};

const LEVELS: [Level; 4] = [
    Level { at: 0, slot_bytes: 4 << 10 },
    Level { at: 8 << 10, slot_bytes: 16 << 10 },
    Level { at: 40 << 10, slot_bytes: 64 << 10 },
    Level { at: 168 << 10, slot_bytes: 256 << 10 },
];

#[derive(Clone, Copy)]
struct Level {
    at: u64,
    slot_bytes: usize,
}

impl Level {
    fn slot_at(self, slot: u64) -> u64 {
        self.at + slot * wide(self.slot_bytes)
    }
}

/// A level, and one of its two slots.
type SlotPosition = (usize, u64);

/// Largest payload of a slot file, in bytes.
pub(crate) const PAYLOAD_BYTES_MAX: usize = (256 << 10) - HEAD_BYTES;

/// See the module. Keeps no file open.
#[derive(Clone, Debug)]
pub(crate) struct SlotFile {
    path: String,
    magic: [u8; 4],
    sequence: u64,
    /// The slot that holds the content. The next write must not touch it.
    current: Option<SlotPosition>,
    /// True if the last write is not synced yet.
    unsynced: bool,
}

impl SlotFile {
    /// Bytes that a new slot file occupies.
    pub(crate) const DISK_BYTES: u64 = 8 << 10;

    /// Creates the file and allocates its blocks. Uses the file if it exists already. The file is durable
    /// only after the caller has synced the directory.
    pub(crate) fn create(disk: &dyn Disk, path: String, magic: [u8; 4]) -> Result<Self, DiskError> {
        let file = match disk.open(&path, OpenMode::CreateNew) {
            Err(DiskError::AlreadyExists { .. }) => disk.open(&path, OpenMode::Write)?,
            other => other?,
        };
        let made = file.allocate(0, Self::DISK_BYTES);
        if made.is_err() && file.is_empty()? {
            drop(file);
            let _ = disk.remove_file(&path);
        }
        made?;
        disk.overwrites(&path);
        Ok(Self { path, magic, sequence: 0, current: None, unsynced: false })
    }

    /// Returns a slot file that does not exist on disk yet. The first write creates it.
    pub(crate) fn absent(path: String, magic: [u8; 4]) -> Self {
        Self { path, magic, sequence: 0, current: None, unsynced: false }
    }

    /// Opens the file and reads its content. The content is `None` if no slot is valid.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist.
    pub(crate) fn open(
        disk: &dyn Disk,
        path: String,
        magic: [u8; 4],
    ) -> Result<(Self, Option<Vec<u8>>), DiskError> {
        let file = disk.open(&path, OpenMode::Read)?;
        disk.overwrites(&path);
        let mut this = Self { path, magic, sequence: 0, current: None, unsynced: false };
        let mut payload = None;
        let length = file.len()?;
        for (level, slots) in LEVELS.iter().enumerate().filter(|(_, slots)| slots.at < length) {
            for slot in 0..2 {
                let Some((sequence, bytes)) = this.read_slot(&*file, *slots, slot)? else { continue };
                if this.current.is_none() || sequence > this.sequence {
                    this.sequence = sequence;
                    this.current = Some((level, slot));
                    payload = Some(bytes);
                }
            }
        }
        Ok((this, payload))
    }

    /// As [`SlotFile::open`], but a missing file is one that the first write creates.
    ///
    /// # Errors
    /// Never `NotFound`. Any other error says nothing about the content, so the caller must not continue as if
    /// there were none.
    pub(crate) fn open_or_absent(
        disk: &dyn Disk,
        path: &str,
        magic: [u8; 4],
    ) -> Result<(Self, Option<Vec<u8>>), DiskError> {
        match Self::open(disk, path.to_owned(), magic) {
            Err(DiskError::NotFound { .. }) => Ok((Self::absent(path.to_owned(), magic), None)),
            opened => opened,
        }
    }

    /// Reads the content that the next start would find.
    pub(crate) fn read(&self, disk: &dyn Disk) -> Result<Option<Vec<u8>>, DiskError> {
        Self::open_or_absent(disk, &self.path, self.magic).map(|(_, payload)| payload)
    }

    /// True if the file still has the content of the last write, or if nothing was written yet.
    pub(crate) fn is_readable(&self, disk: &dyn Disk) -> bool {
        self.current.is_none()
            || Self::open(disk, self.path.clone(), self.magic)
                .is_ok_and(|(found, payload)| payload.is_some() && found.sequence == self.sequence)
    }

    /// True if no slot was ever written. The file is new then, not damaged.
    pub(crate) fn is_blank(file: &dyn DiskFile) -> Result<bool, DiskError> {
        for slots in LEVELS {
            for slot in 0..2 {
                let mut head = [0u8; HEAD_BYTES];
                file.read_at(&mut head, slots.slot_at(slot))?;
                if head != [0; HEAD_BYTES] {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn read_slot(
        &self,
        file: &dyn DiskFile,
        level: Level,
        slot: u64,
    ) -> Result<Option<(u64, Vec<u8>)>, DiskError> {
        let (kind, at) = (Kind::of_volume(&self.magic), level.slot_at(slot));
        let mut bytes = vec![0u8; HEAD_BYTES];
        let have = file.read_at(&mut bytes, at)?;
        let length = kind.slot_bytes(&bytes[..have]).filter(|length| *length <= level.slot_bytes);
        let Some(length) = length else { return Ok(None) };
        bytes.resize(length, 0);
        let have = HEAD_BYTES + file.read_at(&mut bytes[HEAD_BYTES..], at + wide(HEAD_BYTES))?;
        Ok(kind.decode(&bytes[..have]).map(|(sequence, payload)| (sequence, payload.to_vec())))
    }

    /// Replaces the content and syncs it. After an error, the file has either the old content or the new one.
    ///
    /// # Errors
    /// `OutOfSpace` only if the payload is too large for level 0, or if the filesystem needs space to
    /// overwrite (copy on write). `VolumeFailed{SyncFailed}` is final.
    ///
    /// # Panics
    /// If the payload is larger than [`PAYLOAD_BYTES_MAX`].
    pub(crate) fn write(&mut self, disk: &dyn Disk, payload: &[u8]) -> Result<(), DiskError> {
        let (file, place) = self.place(disk, payload)?;
        file.sync_data()?;
        self.take(place);
        Ok(())
    }

    /// Like [`SlotFile::write`], but the new content is durable only after [`SlotFile::sync`].
    pub(crate) fn put(&mut self, disk: &dyn Disk, payload: &[u8]) -> Result<(), DiskError> {
        let (_, place) = self.place(disk, payload)?;
        self.take(place);
        self.unsynced = true;
        Ok(())
    }

    /// Makes the last [`SlotFile::put`] durable.
    pub(crate) fn sync(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if self.unsynced {
            disk.open(&self.path, OpenMode::Write)?.sync_data()?;
            self.unsynced = false;
        }
        Ok(())
    }

    fn take(&mut self, place: SlotPosition) {
        self.sequence += 1;
        self.current = Some(place);
    }

    /// Writes the payload into a slot that does not hold the content.
    fn place(
        &mut self,
        disk: &dyn Disk,
        payload: &[u8],
    ) -> Result<(Box<dyn DiskFile>, SlotPosition), DiskError> {
        // The current slot must be durable before the other one is overwritten. Otherwise a crash could
        // destroy both.
        self.sync(disk)?;
        assert!(payload.len() <= PAYLOAD_BYTES_MAX, "the payload fits into the largest slot");
        let (level, slots) = LEVELS
            .iter()
            .enumerate()
            .find(|(_, l)| payload.len() <= l.slot_bytes - HEAD_BYTES)
            .expect("asserted above");
        let slot = match self.current {
            Some((current, slot)) if current == level => 1 - slot,
            _ => 0,
        };
        let mut out = Kind::of_volume(&self.magic).encode(self.sequence + 1, payload);
        // To change a part of a block, the filesystem may have to read it first.
        out.resize(out.len().next_multiple_of(LEVELS[0].slot_bytes), 0);
        let file = match disk.open(&self.path, OpenMode::Write) {
            Err(DiskError::NotFound { .. }) => {
                Self::create(disk, self.path.clone(), self.magic)?;
                disk.open(&self.path, OpenMode::Write)?
            }
            other => other?,
        };
        if level > 0 {
            file.allocate(slots.slot_at(0), 2 * wide(slots.slot_bytes))?;
        }
        file.write_over(&out, slots.slot_at(slot))?;
        Ok((file, (level, slot)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fs::faulty::{Fault, FaultKind, FaultyDisk, Then};
    use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};

    const MAGIC: [u8; 4] = *b"TEST";

    fn disk() -> MemoryDisk {
        MemoryDisk::new(MemoryDiskSettings::plain(1 << 20))
    }

    fn create(disk: &dyn Disk) -> Result<SlotFile, DiskError> {
        let slots = SlotFile::create(disk, "slots".to_owned(), MAGIC)?;
        disk.sync_dir("")?;
        Ok(slots)
    }

    fn open(disk: &dyn Disk) -> (SlotFile, Option<Vec<u8>>) {
        SlotFile::open(disk, "slots".to_owned(), MAGIC).unwrap()
    }

    #[test]
    fn it_opens_and_stores_without_a_free_byte_or_inode() {
        let disk = disk();
        create(&disk).unwrap();
        disk.set_greedy(true);
        for n in 0..5_u8 {
            let (mut slots, found) = open(&disk);
            assert_eq!(found, n.checked_sub(1).map(|n| vec![n; 4000]));
            slots.write(&disk, &[n; 4000]).unwrap();
            assert!(slots.is_readable(&disk));
        }
        let (mut slots, _) = open(&disk);
        assert!(matches!(slots.write(&disk, &[9; 5000]), Err(DiskError::OutOfSpace { .. })));
        assert_eq!(open(&disk).1, Some(vec![4; 4000]), "a larger record needs blocks; the former one stays");
    }

    #[test]
    fn a_torn_write_leaves_the_record_before() {
        let mut kept = 0;
        for seed in 0..100 {
            let memory = disk();
            let (disk, faults) = FaultyDisk::new(Arc::new(memory.clone()));
            let mut slots = create(&disk).unwrap();
            slots.write(&disk, &[1; 9000]).unwrap();
            slots.write(&disk, &[2; 9000]).unwrap();
            faults.arm(Fault { kind: FaultKind::SyncIo, call: 1, then: Then::StaysSo });
            if slots.write(&disk, &[3; 9000]).is_ok() {
                continue;
            }
            memory.power_loss(PowerLoss::Tears { seed });
            let found = open(&memory).1.unwrap();
            assert!(found == [2; 9000] || found == [3; 9000], "seed {seed}");
            kept += u32::from(found == [2; 9000]);
        }
        assert!(kept > 50, "{kept}");
    }

    #[test]
    fn making_it_may_be_cut_off_at_any_call_and_works_later() {
        for kind in [FaultKind::NoSpace, FaultKind::SyncIo, FaultKind::Dead] {
            for (call, seed) in (1..=6).flat_map(|call| (0..8).map(move |seed| (call, seed))) {
                let memory = disk();
                let (disk, faults) = FaultyDisk::new(Arc::new(memory.clone()));
                faults.arm(Fault { kind, call, then: Then::StaysSo });
                let _ = create(&disk);
                memory.power_loss(PowerLoss::Tears { seed });
                let mut slots = create(&memory).unwrap();
                assert_eq!(open(&memory).1, None);
                slots.write(&memory, b"works").unwrap();
                assert_eq!(open(&memory).1.as_deref(), Some(&b"works"[..]));
            }
        }
    }

    #[test]
    fn a_full_disk_refuses_to_make_it_and_keeps_nothing() {
        let disk = disk();
        disk.take_all_bytes();
        assert!(matches!(create(&disk), Err(DiskError::OutOfSpace { .. })));
        assert_eq!(disk.list("").unwrap(), []);
    }

    #[test]
    fn a_rotten_byte_makes_a_slot_invalid() {
        let disk = disk();
        let mut slots = create(&disk).unwrap();
        let payload = vec![7; 4000];
        slots.write(&disk, &payload).unwrap();
        let file = disk.open("slots", OpenMode::Write).unwrap();
        for at in [0, 4, 8, 16, 20, 24, 4000] {
            let mut byte = [0];
            file.read_at(&mut byte, at).unwrap();
            file.write_at(&[byte[0] ^ 0x40], at).unwrap();
            assert_eq!(open(&disk).1, None, "byte {at}");
            file.write_at(&byte, at).unwrap();
            assert_eq!(open(&disk).1.as_ref(), Some(&payload));
        }
    }
}
