//! The head of a journal file: two slots with the generation of the file and its use.
//!
//! ```text
//! Two slots as in `storage::slots`. The records start at byte 8192.
//! Content of a slot, little endian, with its position in the slot:
//! 24  generation              u64
//! 32  use                     u32   0 never, 1 current, 2 superseded
//! 36  zero                    u32
//! 40  size of the file        u64
//! 48  controller id           u64
//! 56  synced end              u64   all bytes of the generation before it are on the disk; 0 if nothing is known
//! ```
//!
//! A change of the generation or the use is written to one slot and synced, then written to the other slot
//! and synced. A crash in between leaves the old or the new state. After both writes, no single rotten slot
//! can bring back an older state.
//!
//! If only the synced end changes, one slot is written. The other slot keeps the end before it. Lost records
//! would then go unnoticed only if both the newer slot and a record are damaged.
//!
//! To switch to another file, the journal first marks the new file as `current` and then the old one as
//! `superseded`. A crash in between leaves two current files. The file with the higher generation counts.

use plimsoll_storage::slots::{self, Kind};

use super::record::{u32_at, u64_at};

/// Position of the first record.
pub(super) const BODY: u64 = 8192;
const KIND: Kind<'static> = Kind::of_controller(b"PLJOURNL", 2);

/// Current use of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Never,
    Current,
    Superseded,
}

/// Content of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) sequence: u64,
    pub(super) generation: u64,
    pub(super) usage: Use,
    pub(super) file_bytes: u64,
    pub(super) controller: u64,
    /// End of the records that are known to be on the disk. A reader must find all records before it.
    pub(super) synced_end: u64,
}

impl Slot {
    /// Returns the same content for the other slot.
    pub(super) fn next(self) -> Self {
        Self { sequence: self.sequence + 1, ..self }
    }

    /// Position of the slot in its file.
    pub(super) fn offset(self) -> u64 {
        slots::place(self.sequence)
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let usage: u32 = match self.usage {
            Use::Never => 0,
            Use::Current => 1,
            Use::Superseded => 2,
        };
        let mut facts = [0u8; 40];
        facts[..8].copy_from_slice(&self.generation.to_le_bytes());
        facts[8..12].copy_from_slice(&usage.to_le_bytes());
        facts[16..24].copy_from_slice(&self.file_bytes.to_le_bytes());
        facts[24..32].copy_from_slice(&self.controller.to_le_bytes());
        facts[32..40].copy_from_slice(&self.synced_end.to_le_bytes());
        KIND.encode(self.sequence, &facts)
    }

    fn decode((sequence, facts): (u64, &[u8])) -> Option<Self> {
        let usage = match u32_at(facts, 8)? {
            0 => Use::Never,
            1 => Use::Current,
            2 => Use::Superseded,
            _ => return None,
        };
        // Every generation must have a successor. No real file reaches this value.
        let generation = u64_at(facts, 0).filter(|generation| *generation <= u64::MAX / 2)?;
        Some(Self {
            sequence,
            generation,
            usage,
            file_bytes: u64_at(facts, 16)?,
            controller: u64_at(facts, 24)?,
            synced_end: u64_at(facts, 32)?,
        })
    }

    /// Returns the newest valid slot of a file. `None` if no slot is valid.
    pub(super) fn newest(head: &[u8]) -> Option<Self> {
        KIND.good(head).into_iter().flatten().filter_map(Self::decode).max_by_key(|slot| slot.sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newer_good_slot_counts() {
        let slot = |sequence, usage| Slot {
            sequence,
            generation: 3,
            usage,
            file_bytes: 1 << 20,
            controller: 1,
            synced_end: 9000 + sequence,
        };
        let (older, newer) = (slot(4, Use::Current), slot(5, Use::Superseded));
        let mut head = vec![0u8; 8192];
        assert_eq!(Slot::newest(&head), None);
        for slot in [older, newer] {
            let at = usize::try_from(slot.offset()).expect("small");
            head[at..at + slots::SLOT_BYTES].copy_from_slice(&slot.encode());
        }
        assert_eq!(Slot::newest(&head), Some(newer));
        head[4096 + 20] ^= 1;
        assert_eq!(Slot::newest(&head), Some(older));
        head[24] ^= 1;
        assert_eq!(Slot::newest(&head), None);
        assert_eq!(Slot::newest(&[]), None);
    }
}
