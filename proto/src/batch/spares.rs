//! Large buffers that are used again while records flow.
//!
//! The allocator returns large blocks to the system, which hands them out again page by page. Under full load, a
//! producer and a node would pay that for most batches.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;

/// The allocator has smaller blocks at hand.
const KEPT_BYTES_MIN: usize = 128 << 10;
/// Largest size of all unused buffers together.
const SHELF_BYTES_MAX: usize = 2560 << 10;
/// The size of a large buffer is a multiple of this, so that it also fits the next batch.
const ROUNDED: usize = 16 << 10;

/// The unused buffers, oldest first.
type Shelf = Mutex<Vec<Vec<u8>>>;

/// Buffers for [`super::BatchBuilder::reusing`], and for batches that arrive. Clones share them.
/// By default, unused buffers are freed with the last one in use, so an idle owner keeps none.
#[derive(Clone, Debug, Default)]
pub struct Spares {
    shelf: Arc<Mutex<Weak<Shelf>>>,
    _lasting: Option<Arc<Shelf>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Spares {
    /// Keeps up to 2.5 MiB of unused buffers, also while none is in use.
    pub fn lasting() -> Self {
        let shelf = Arc::default();
        Self { shelf: Arc::new(Mutex::new(Arc::downgrade(&shelf))), _lasting: Some(shelf) }
    }

    /// Returns an empty buffer with room for `bytes`, and for at most 16 KiB more.
    pub fn take(&self, bytes: usize) -> Vec<u8> {
        if bytes < KEPT_BYTES_MIN {
            return Vec::with_capacity(bytes);
        }
        let room = bytes.next_multiple_of(ROUNDED);
        let shelf = lock(&self.shelf).upgrade();
        let unused = shelf.and_then(|shelf| {
            let mut shelf = lock(&shelf);
            // The processor's cache most likely has the latest one.
            let at = shelf.iter().rposition(|buffer| buffer.capacity() == room)?;
            Some(shelf.remove(at))
        });
        unused.unwrap_or_else(|| Vec::with_capacity(room))
    }

    /// Shares a filled buffer. [`Spares::take`] gets it back when the last part of the result is dropped.
    pub fn share(&self, filled: Vec<u8>) -> Bytes {
        let room = filled.capacity();
        if !(KEPT_BYTES_MIN..=SHELF_BYTES_MAX).contains(&room) || !room.is_multiple_of(ROUNDED) {
            return filled.into();
        }
        let mut known = lock(&self.shelf);
        let shelf = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&shelf);
        Bytes::from_owner(InUse { filled, shelf })
    }
}

struct InUse {
    filled: Vec<u8>,
    shelf: Arc<Shelf>,
}

impl AsRef<[u8]> for InUse {
    fn as_ref(&self) -> &[u8] {
        &self.filled
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        self.filled.clear();
        let mut shelf = lock(&self.shelf);
        shelf.push(std::mem::take(&mut self.filled));
        while shelf.iter().map(Vec::capacity).sum::<usize>() > SHELF_BYTES_MAX {
            shelf.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(spares: &Spares, bytes: usize, fill: u8) -> Bytes {
        let mut buffer = spares.take(bytes);
        assert!(buffer.is_empty() && (bytes..=bytes + ROUNDED).contains(&buffer.capacity()), "{bytes}");
        buffer.resize(bytes, fill);
        spares.share(buffer)
    }

    fn unused_bytes(spares: &Spares) -> usize {
        lock(&spares.shelf).upgrade().map_or(0, |shelf| lock(&shelf).iter().map(Vec::capacity).sum())
    }

    #[test]
    fn a_buffer_is_used_again_only_when_nobody_holds_a_part_of_it() {
        let spares = Spares::default();
        let record = filled(&spares, 260_000, 1).slice(..100);
        let (place, second) = (record.as_ptr(), filled(&spares, 260_010, 2));
        assert_eq!((unused_bytes(&spares), &record[..]), (0, &[1; 100][..]));
        drop(record);
        assert_eq!(unused_bytes(&spares), 256 << 10);
        let third = filled(&spares, 260_020, 3);
        assert_eq!((unused_bytes(&spares), third.as_ptr()), (0, place));
        assert!(second.iter().all(|byte| *byte == 2));
    }

    #[test]
    fn lasting_spares_keep_buffers_while_none_is_in_use() {
        let spares = Spares::lasting();
        drop([512 << 10; 20].map(|bytes| filled(&spares, bytes, 1)));
        assert_eq!(unused_bytes(&spares), SHELF_BYTES_MAX);
    }

    #[test]
    fn few_buffers_wait_and_none_after_the_last_one_in_use() {
        let spares = Spares::default();
        let last = filled(&spares, KEPT_BYTES_MIN, 1);
        drop([0, KEPT_BYTES_MIN - 1, SHELF_BYTES_MAX + 1].map(|bytes| filled(&spares, bytes, 1)));
        assert_eq!(unused_bytes(&spares), 0);
        drop([512 << 10; 20].map(|bytes| filled(&spares, bytes, 1)));
        assert_eq!(unused_bytes(&spares), SHELF_BYTES_MAX);
        drop(last);
        assert_eq!(unused_bytes(&spares), 0);
    }
}
