//! Facts that are overwritten again and again. A crash never leaves them torn, because they are in two slots
//! that are written in turn. The valid slot with the higher sequence counts.
//!
//! A slot is a head of 24 bytes and a payload. Volumes and controllers order the fields of the head
//! differently:
//!
//! ```text
//! volume, big endian:         magic 4, version 2, zero 2, sequence 8, length 4, CRC-32C 4, payload
//! controller, little endian:  magic 8, version 4, CRC-32C 4, sequence 8, payload of 40 bytes
//! ```

mod file;

use std::ops::Range;

pub(crate) use file::{PAYLOAD_BYTES_MAX, SlotFile};

const HEAD_BYTES: usize = 24;
/// Number of bytes that a slot of a controller uses.
pub const SLOT_BYTES: usize = 64;
/// Number of bytes that the two slots at the start of a file occupy.
pub const PAIR_BYTES: usize = 8192;
/// Every slot must have a successor. No real file reaches this sequence.
const SEQUENCE_MAX: u64 = u64::MAX / 2;

/// Positions of the fields in a head, which begins with the magic number.
#[derive(Debug)]
struct Layout {
    big_endian: bool,
    version: Range<usize>,
    sequence: Range<usize>,
    /// Without this field a slot has [`SLOT_BYTES`].
    length: Option<Range<usize>>,
    crc: Range<usize>,
    /// The CRC covers this part of the head, and the payload.
    covered: Range<usize>,
}

const VOLUME: Layout = Layout {
    big_endian: true,
    version: 4..6,
    sequence: 8..16,
    length: Some(16..20),
    crc: 20..24,
    covered: 0..20,
};
const CONTROLLER: Layout = Layout {
    big_endian: false,
    version: 8..12,
    sequence: 16..24,
    length: None,
    crc: 12..16,
    covered: 16..24,
};

impl Layout {
    fn put(&self, slot: &mut [u8], field: &Range<usize>, value: u64) {
        let bytes = &mut slot[field.clone()];
        bytes.copy_from_slice(&value.to_le_bytes()[..field.len()]);
        if self.big_endian {
            bytes.reverse();
        }
    }

    fn get(&self, slot: &[u8], field: &Range<usize>) -> u64 {
        let bytes = slot[field.clone()].iter();
        let append = |value: u64, byte: &u8| (value << 8) | u64::from(*byte);
        if self.big_endian { bytes.fold(0, append) } else { bytes.rfold(0, append) }
    }

    fn crc_of(&self, slot: &[u8]) -> u64 {
        crc32c::crc32c_append(crc32c::crc32c(&slot[self.covered.clone()]), &slot[HEAD_BYTES..]).into()
    }
}

/// A kind of file, with its own magic number and format version.
#[derive(Clone, Copy, Debug)]
pub struct Kind<'a> {
    layout: &'static Layout,
    magic: &'a [u8],
    version: u64,
}

impl<'a> Kind<'a> {
    /// A file of a controller.
    pub const fn of_controller(magic: &'a [u8; 8], version: u64) -> Self {
        Self { layout: &CONTROLLER, magic, version }
    }

    const fn of_volume(magic: &'a [u8; 4]) -> Self {
        Self { layout: &VOLUME, magic, version: 1 }
    }

    /// Returns the bytes of a slot.
    ///
    /// # Panics
    /// If slots of this kind can't have a payload of this length.
    pub fn encode(self, sequence: u64, payload: &[u8]) -> Vec<u8> {
        let layout = self.layout;
        let mut slot = [&[0; HEAD_BYTES][..], payload].concat();
        slot[..self.magic.len()].copy_from_slice(self.magic);
        layout.put(&mut slot, &layout.version, self.version);
        layout.put(&mut slot, &layout.sequence, sequence);
        if let Some(length) = &layout.length {
            layout.put(&mut slot, length, wide(payload.len()));
        }
        assert_eq!(self.slot_bytes(&slot), Some(slot.len()), "the head tells the length of its slot");
        let crc = layout.crc_of(&slot);
        layout.put(&mut slot, &layout.crc, crc);
        slot
    }

    /// Returns the sequence and the payload of the two slots at the start of a file. `None` for a slot that
    /// is not valid.
    pub fn good(self, start: &[u8]) -> [Option<(u64, &[u8])>; 2] {
        [0, PAIR_BYTES / 2].map(|at| self.decode(start.get(at..)?))
    }

    /// Length of the slot that `bytes` begin with. `None` if they begin with no head of this kind.
    fn slot_bytes(self, bytes: &[u8]) -> Option<usize> {
        let (layout, head) = (self.layout, bytes.get(..HEAD_BYTES)?);
        if !head.starts_with(self.magic) || layout.get(head, &layout.version) != self.version {
            return None;
        }
        let Some(length) = &layout.length else { return Some(SLOT_BYTES) };
        usize::try_from(layout.get(head, length)).ok()?.checked_add(HEAD_BYTES)
    }

    fn decode(self, bytes: &[u8]) -> Option<(u64, &[u8])> {
        let (layout, slot) = (self.layout, bytes.get(..self.slot_bytes(bytes)?)?);
        let sequence = layout.get(slot, &layout.sequence);
        let good = layout.get(slot, &layout.crc) == layout.crc_of(slot) && sequence <= SEQUENCE_MAX;
        good.then_some((sequence, &slot[HEAD_BYTES..]))
    }
}

/// Position of the slot with this sequence in a file of a controller.
pub fn place(sequence: u64) -> u64 {
    (sequence % 2) * wide(PAIR_BYTES / 2)
}

fn wide(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("usize is at most 64 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    const KINDS: [Kind<'static>; 2] = [Kind::of_volume(b"TEST"), Kind::of_controller(b"PLTESTED", 3)];
    const FACTS: &[u8] = &[7; 40];

    #[test]
    fn the_bytes_are_those_of_the_released_formats() {
        let head: &[u8] = b"TEST\0\x01\0\0\0\0\0\0\0\0\x01\x02\0\0\0\x28";
        let crc = crc32c::crc32c(&[head, FACTS].concat()).to_be_bytes();
        assert_eq!(KINDS[0].encode(0x0102, FACTS), [head, &crc, FACTS].concat());
        let rest = [&b"\x02\x01\0\0\0\0\0\0"[..], FACTS].concat();
        let crc = crc32c::crc32c(&rest).to_le_bytes();
        assert_eq!(KINDS[1].encode(0x0102, FACTS), [&b"PLTESTED\x03\0\0\0"[..], &crc, &rest].concat());
    }

    #[test]
    fn a_slot_is_good_as_a_whole_or_not_at_all() {
        for kind in KINDS {
            let mut start = vec![0u8; PAIR_BYTES];
            assert_eq!(kind.good(&start), [None, None]);
            for sequence in [4, 5] {
                let at = usize::try_from(place(sequence)).unwrap();
                start[at..at + SLOT_BYTES].copy_from_slice(&kind.encode(sequence, FACTS));
            }
            let good = [Some((4, FACTS)), Some((5, FACTS))];
            assert_eq!(kind.good(&start), good);
            assert_eq!(Kind { version: 2, ..kind }.good(&start), [None, None]);
            for at in 0..SLOT_BYTES {
                start[4096 + at] ^= 0x40;
                assert_eq!(kind.good(&start), [good[0], None], "byte {at}");
                start[4096 + at] ^= 0x40;
                assert_eq!(kind.good(&start[..at]), [None, None], "cut at {at}");
            }
            start[..SLOT_BYTES].copy_from_slice(&kind.encode(u64::MAX, FACTS));
            assert_eq!(kind.good(&start), [None, good[1]]);
        }
    }
}
