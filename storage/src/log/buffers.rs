//! Read buffers, reused as soon as no reader holds them any more.
//!
//! A fresh megabyte costs as much as reading it from the page cache: the memory is either mapped and faulted
//! in page by page, or zeroed. A reused buffer costs nothing.

use bytes::{Bytes, BytesMut};

/// Smaller reads get a buffer of their own: the allocator has small blocks at hand.
const KEPT_MIN: usize = 64 * 1024;
/// Sizes of the buffers that are kept. Larger reads get a buffer of their own. The last size is for a follower that
/// gets all batches that a producer has in flight.
const SIZES: [usize; 3] = [256 * 1024, 1024 * 1024, 1536 * 1024];
/// Number of buffers kept from the latest reads: at most 12 MiB.
const KEPT: usize = 8;
/// If a read fills less than this part of its buffer (a quarter), its bytes are copied. A few bytes then do
/// not keep a large buffer in use.
const FILLED_PART: usize = 4;

/// See the module. The number of kept buffers is limited.
#[derive(Debug, Default)]
pub(crate) struct ReadBuffers {
    /// Whole buffers. Readers may share parts of them.
    kept: Vec<Bytes>,
    /// Index of the buffer that was replaced last.
    next: usize,
}

impl ReadBuffers {
    /// Returns a buffer of at least `bytes`. Its content is meaningless.
    pub(crate) fn take(&mut self, bytes: usize) -> BytesMut {
        let Some(size) = size_for(bytes) else { return BytesMut::zeroed(bytes) };
        let free = self.kept.iter().position(|kept| kept.len() == size && kept.is_unique());
        let found = free.map(|at| self.kept.swap_remove(at).try_into_mut());
        match found {
            Some(Ok(buffer)) => buffer,
            Some(Err(_)) | None => BytesMut::zeroed(size),
        }
    }

    /// Returns the first `bytes` of a buffer that was taken, for the reader, and keeps the buffer for reuse.
    pub(crate) fn give(&mut self, mut buffer: BytesMut, bytes: usize) -> Bytes {
        if !SIZES.contains(&buffer.len()) {
            buffer.truncate(bytes);
            return buffer.freeze();
        }
        let whole = buffer.freeze();
        let out = if bytes < whole.len() / FILLED_PART {
            Bytes::copy_from_slice(&whole[..bytes])
        } else {
            whole.slice(..bytes)
        };
        self.keep(whole);
        out
    }

    fn keep(&mut self, whole: Bytes) {
        if self.kept.len() < KEPT {
            return self.kept.push(whole);
        }
        self.next = (self.next + 1) % KEPT;
        self.kept[self.next] = whole;
    }
}

fn size_for(bytes: usize) -> Option<usize> {
    SIZES.into_iter().find(|size| bytes >= KEPT_MIN && bytes <= *size)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_buffer_is_used_again_only_when_nobody_has_it() {
        let mut buffers = ReadBuffers::default();
        let mut read = |fill: u8| {
            let mut buffer = buffers.take(MIB);
            buffer.fill(fill);
            buffers.give(buffer, MIB - 1)
        };
        let first = read(1);
        let place = first.as_ptr();
        let second = read(2);
        assert_ne!(second.as_ptr(), place);
        assert!(first.len() == MIB - 1 && first.iter().all(|byte| *byte == 1), "nobody wrote into it");
        drop(first);
        let third = read(3);
        assert_eq!(third.as_ptr(), place);
        assert!(second.iter().all(|byte| *byte == 2));
    }

    #[test]
    fn few_buffers_are_kept_and_little_does_not_hold_much() {
        let mut buffers = ReadBuffers::default();
        let held: Vec<Bytes> = (0..3 * KEPT)
            .map(|_| {
                let buffer = buffers.take(MIB);
                buffers.give(buffer, MIB)
            })
            .collect();
        assert_eq!((held.len(), buffers.kept.len()), (3 * KEPT, KEPT));
        drop(held);
        let buffer = buffers.take(MIB);
        let little = buffers.give(buffer, 1000);
        assert_eq!(little.len(), 1000);
        assert!(buffers.kept.iter().all(Bytes::is_unique), "it is a copy");
    }

    #[test]
    fn sizes_are_told_at_their_edges() {
        for (bytes, size) in [
            (KEPT_MIN - 1, None),
            (KEPT_MIN, Some(SIZES[0])),
            (SIZES[0], Some(SIZES[0])),
            (SIZES[0] + 1, Some(SIZES[1])),
            (SIZES[1], Some(SIZES[1])),
            (SIZES[1] + 1, Some(SIZES[2])),
            (SIZES[2] + 1, None),
        ] {
            assert_eq!(size_for(bytes), size, "{bytes}");
            let buffer = ReadBuffers::default().take(bytes);
            assert_eq!(buffer.len(), size.unwrap_or(bytes));
        }
    }
}
