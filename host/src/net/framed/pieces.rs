//! Encoded messages that share their large fields with the originals.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::buf::UninitSlice;
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Smaller fields are copied, because each piece has a cost in the kernel.
const SHARED_BYTES_MIN: usize = 2048;

/// Bytes to send: `whole`, then `tail`.
#[derive(Default)]
pub(super) struct Pieces {
    /// None is empty.
    whole: VecDeque<Bytes>,
    whole_bytes: usize,
    tail: BytesMut,
}

// SAFETY: `tail` provides all memory that callers write to, and keeps the promises of `BufMut` itself.
unsafe impl BufMut for Pieces {
    fn remaining_mut(&self) -> usize {
        self.tail.remaining_mut()
    }

    unsafe fn advance_mut(&mut self, bytes: usize) {
        // SAFETY: the caller has written these bytes of `chunk_mut`, which is that of `tail`.
        unsafe { self.tail.advance_mut(bytes) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.tail.chunk_mut()
    }

    /// prost passes fields of the type `Bytes` here.
    fn put<T: Buf>(&mut self, mut field: T) {
        if field.remaining() < SHARED_BYTES_MIN {
            return self.tail.put(field);
        }
        self.whole_bytes += self.tail.len() + field.remaining();
        if !self.tail.is_empty() {
            self.whole.push_back(self.tail.split().freeze());
        }
        self.whole.push_back(field.copy_to_bytes(field.remaining()));
    }

    fn put_slice(&mut self, bytes: &[u8]) {
        self.tail.put_slice(bytes);
    }
}

impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.whole_bytes + self.tail.len()
    }

    fn chunk(&self) -> &[u8] {
        self.whole.front().map_or(&self.tail, |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, into: &mut [IoSlice<'a>]) -> usize {
        let pieces = self.whole.iter().map(|piece| &piece[..]).chain([&self.tail[..]]);
        let mut filled = 0;
        for (slice, piece) in into.iter_mut().zip(pieces.filter(|piece| !piece.is_empty())) {
            *slice = IoSlice::new(piece);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut bytes: usize) {
        self.whole_bytes = self.whole_bytes.saturating_sub(bytes);
        while let Some(first) = self.whole.front_mut() {
            if bytes < first.len() {
                return first.advance(bytes);
            }
            bytes -= first.len();
            self.whole.pop_front();
        }
        self.tail.advance(bytes);
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::ProduceRequest;
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_batch_is_not_copied_and_comes_out_whole_in_steps_of_any_size() {
        let batch: Bytes = (0..=u8::MAX).cycle().take(SHARED_BYTES_MIN).collect();
        let large = ProduceRequest { request_id: 7, batch: batch.clone(), ..Default::default() };
        let small = ProduceRequest { batch: batch.slice(1..), ..large.clone() };
        let messages = [&large, &large, &small];
        for step in [1, 5, 2048, 2053, usize::MAX] {
            let mut pieces = Pieces::default();
            messages.iter().for_each(|message| message.encode(&mut pieces).unwrap());
            assert_eq!(pieces.whole.iter().filter(|piece| piece.as_ptr() == batch.as_ptr()).count(), 2);
            let mut sent = Vec::new();
            while pieces.has_remaining() {
                let (mut slices, before) = ([IoSlice::new(&[]); 3], sent.len());
                let filled = pieces.chunks_vectored(&mut slices);
                sent.extend(slices[..filled].iter().flat_map(|slice| slice.iter().copied()).take(step));
                pieces.advance(sent.len() - before);
            }
            assert_eq!(sent, messages.map(ProduceRequest::encode_to_vec).concat(), "{step}");
        }
    }
}
