//! The last offset of each key, in limited memory.
//!
//! The map stores and compares whole keys, so no collision can make one key replace another. The hash has a random seed, so
//! that no producer can choose keys that make the map slow. Neither the answers nor the capacity depend on that seed.

use std::hash::{BuildHasher, Hasher, RandomState};

use plimsoll_proto::ids::Offset;

const SLOTS_MIN: usize = 16;
/// An entry is the offset, the length of the key, and the key.
const OFFSET_BYTES: usize = 8;
const HEAD_BYTES: usize = OFFSET_BYTES + 4;
/// Positions of entries have 32 bits.
const BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Copy, Default)]
struct Slot {
    hash: u32,
    /// Position of the key in the entries. 0 in a free slot.
    key_at: u32,
}

pub(super) struct KeyMap<S = RandomState> {
    /// Open addressing. The length is a power of two, and at least a quarter is free.
    slots: Vec<Slot>,
    entries: Vec<u8>,
    keys: usize,
    bytes_max: usize,
    hasher: S,
}

fn index(number: u32) -> usize {
    usize::try_from(number).expect("usize has at least 32 bits")
}

impl<S: BuildHasher + Default> KeyMap<S> {
    /// A map that takes at most `bytes_max`, or one key if that is larger. The keys will hardly need more than `likely_bytes`.
    pub(super) fn new(bytes_max: usize, likely_bytes: usize) -> Self {
        let bytes_max = bytes_max.min(BYTES_MAX);
        let (slots, entries) =
            (vec![Slot::default(); SLOTS_MIN], Vec::with_capacity(likely_bytes.min(bytes_max)));
        Self { slots, entries, keys: 0, bytes_max, hasher: S::default() }
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys
    }

    fn hash(&self, key: &[u8]) -> u32 {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key);
        u32::try_from(hasher.finish() >> 32).expect("the upper half")
    }

    /// Returns the position of the key's entry, or the free slot for it.
    #[inline]
    fn find(&self, key: &[u8], hash: u32) -> Result<usize, usize> {
        let mask = self.slots.len() - 1;
        let mut at = index(hash) & mask;
        while self.slots[at].key_at != 0 {
            let key_at = index(self.slots[at].key_at);
            if self.slots[at].hash == hash && self.key_at(key_at) == key {
                return Ok(key_at - HEAD_BYTES);
            }
            at = (at + 1) & mask;
        }
        Err(at)
    }

    fn key_at(&self, at: usize) -> &[u8] {
        let (before, key) = self.entries.split_at(at);
        &key[..index(u32::from_ne_bytes(*before.last_chunk().expect("the length precedes the key")))]
    }

    /// True if the map has a higher offset for this key.
    #[inline]
    pub(super) fn has_later(&self, key: &[u8], offset: Offset) -> bool {
        self.find(key, self.hash(key)).is_ok_and(|at| {
            u64::from_ne_bytes(*self.entries[at..].first_chunk().expect("an entry has its offset"))
                > offset.get()
        })
    }

    /// Notes the latest offset of a key. Returns false if the map has no room for another key.
    #[inline]
    pub(super) fn put(&mut self, key: &[u8], offset: Offset) -> bool {
        let (hash, offset) = (self.hash(key), offset.get().to_ne_bytes());
        let free = match self.find(key, hash) {
            Ok(at) => {
                self.entries[at..at + OFFSET_BYTES].copy_from_slice(&offset);
                return true;
            }
            Err(free) => free,
        };
        let grows = (self.keys + 1) * 4 > self.slots.len() * 3;
        // While the table grows, the old one and the new one exist.
        let slot_bytes = size_of::<Slot>() * self.slots.len() * if grows { 3 } else { 1 };
        if self.keys > 0 && slot_bytes + self.entries.len() + HEAD_BYTES + key.len() > self.bytes_max {
            return false;
        }
        let narrow =
            |bytes: usize| u32::try_from(bytes).expect("the map and a batch have at most 1 GiB each");
        self.entries.extend_from_slice(&offset);
        self.entries.extend_from_slice(&narrow(key.len()).to_ne_bytes());
        self.slots[free] = Slot { hash, key_at: narrow(self.entries.len()) };
        self.entries.extend_from_slice(key);
        self.keys += 1;
        if grows {
            self.grow();
        }
        true
    }

    fn grow(&mut self) {
        let mut slots = vec![Slot::default(); self.slots.len() * 2];
        let mask = slots.len() - 1;
        for slot in self.slots.iter().filter(|slot| slot.key_at != 0) {
            let mut at = index(slot.hash) & mask;
            while slots[at].key_at != 0 {
                at = (at + 1) & mask;
            }
            slots[at] = *slot;
        }
        self.slots = slots;
    }
}

#[cfg(test)]
mod tests {
    use std::hash::BuildHasherDefault;

    use super::*;

    /// Every key collides with every other.
    #[derive(Default)]
    struct Same;

    impl Hasher for Same {
        fn write(&mut self, _: &[u8]) {}

        fn finish(&self) -> u64 {
            u64::MAX
        }
    }

    fn at(offset: usize) -> Offset {
        Offset::new(offset.try_into().unwrap()).unwrap()
    }

    #[test]
    fn keys_with_one_hash_stay_apart() {
        let mut map = KeyMap::<BuildHasherDefault<Same>>::new(1 << 20, 0);
        let keys: Vec<Vec<u8>> = (0..100).map(|length| vec![0; length]).collect();
        assert!(keys.iter().enumerate().all(|(n, key)| map.put(key, at(n + 1))));
        for (n, key) in keys.iter().enumerate() {
            assert!(map.has_later(key, at(n)) && !map.has_later(key, at(n + 1)), "{n}");
        }
        assert!(!map.has_later(b"other", at(0)));
    }

    #[test]
    fn a_full_map_keeps_to_its_limit_and_still_follows_its_keys() {
        let mut map: KeyMap = KeyMap::new(10_000, 0);
        let keys = (0usize..).take_while(|n| map.put(&n.to_be_bytes(), at(*n))).count();
        assert!(keys > 150 && map.entries.len() + map.slots.len() * size_of::<Slot>() <= 10_000, "{keys}");
        assert!(map.put(&0usize.to_be_bytes(), at(999)) && map.has_later(&0usize.to_be_bytes(), at(998)));
        assert!(<KeyMap>::new(0, 0).put(&[7; 1000], at(0)), "every pass gets one key further");
    }
}
