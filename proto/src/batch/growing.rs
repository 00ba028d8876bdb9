//! The bytes of a batch that is being built.
//!
//! Callers limit the memory of many batches by the size of their records. So the memory grows only by an eighth at a
//! time. It grows in pieces, which are joined once: a buffer that grew in such steps would copy each byte nine times.

use crate::buffer_pool::BufferPool;

/// When the bytes have reached 1/8 of their expected size, memory for the whole expected size is allocated.
const LIKELY_FROM: usize = 8;
const PIECE_BYTES_MIN: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Growing {
    full: Vec<Vec<u8>>,
    full_bytes: usize,
    last: Vec<u8>,
    /// Expected size. 0 if it is unknown.
    pub(super) likely_bytes: usize,
    pub(super) buffers: Option<BufferPool>,
}

impl Growing {
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self { last: Vec::with_capacity(bytes), ..Self::default() }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.full_bytes + self.last.len()
    }

    #[inline]
    pub(super) fn push(&mut self, byte: u8) {
        self.extend(&[byte]);
    }

    #[inline]
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        if bytes.len() <= self.last.capacity() - self.last.len() {
            self.last.extend_from_slice(bytes);
        } else {
            self.grow(bytes);
        }
    }

    #[cold]
    fn grow(&mut self, bytes: &[u8]) {
        let (fits, rest) = bytes.split_at(self.last.capacity() - self.last.len());
        self.last.extend_from_slice(fits);
        let (have, needed) = (self.len(), self.len() + rest.len());
        if (self.likely_bytes / LIKELY_FROM..=self.likely_bytes).contains(&needed) {
            let bytes = self.likely_bytes;
            self.join(
                self.buffers
                    .as_ref()
                    .map_or_else(|| Vec::with_capacity(bytes), |buffers| buffers.take(bytes)),
            );
        } else if have <= PIECE_BYTES_MIN {
            // A batch of one record stays in one piece, however large it is.
            self.join(Vec::with_capacity(needed + PIECE_BYTES_MIN));
        } else {
            let piece = Vec::with_capacity(rest.len().max(have / 8) + PIECE_BYTES_MIN);
            self.full.push(std::mem::replace(&mut self.last, piece));
            self.full_bytes = have;
        }
        self.last.extend_from_slice(rest);
    }

    fn join(&mut self, mut all: Vec<u8>) {
        self.full.iter().chain([&self.last]).for_each(|piece| all.extend_from_slice(piece));
        (self.full, self.full_bytes, self.last) = (Vec::new(), 0, all);
    }

    pub(super) fn into_vec(mut self) -> Vec<u8> {
        if !self.full.is_empty() {
            self.join(Vec::with_capacity(self.len()));
        }
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_stay_in_order_and_take_little_more_memory_than_they_need() {
        let all: Vec<u8> = (0..251).cycle().take(300_000).collect();
        for likely_bytes in [0, 1000, 262_144] {
            for step in [7, 513, 1024, 100_000] {
                let mut growing = Growing { likely_bytes, ..Growing::default() };
                for bytes in all.chunks(step) {
                    growing.extend(bytes);
                    let (have, memory) = (growing.len(), growing.full_bytes + growing.last.capacity());
                    let is_expected = memory == likely_bytes && have >= likely_bytes / LIKELY_FROM;
                    assert!(is_expected || memory <= have + have / 8 + PIECE_BYTES_MIN, "{have} {memory}");
                }
                assert!(growing.into_vec() == all, "{likely_bytes} {step}");
            }
        }
    }
}
