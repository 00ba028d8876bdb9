//! Writes to the ring in whole blocks. To change a part of a block, the filesystem may have to read it first.

use super::store::OffsetStore;
use crate::fs::DiskError;
use crate::segment::{BLOCK_BYTES, whole_blocks};

/// The bytes in front of a tail, from the beginning of its block.
#[derive(Clone, Debug)]
pub(super) struct LastBlock {
    tail: (u64, u32),
    bytes: Vec<u8>,
}

fn narrow(bytes: u64) -> usize {
    usize::try_from(bytes).expect("the ring fits into memory")
}

/// End of the zeros behind a write that ends at `end`. They must not reach the `head` of the log.
fn filled_to(end: u64, head: u64, size: u64) -> u64 {
    whole_blocks(end).min(if head >= end { head } else { size }).max(end)
}

impl OffsetStore {
    /// Writes `bytes` at the tail, or at the beginning of the ring. The log will then have the tail `next`.
    pub(super) fn write_blocks(&mut self, bytes: &[u8], at: u64, next: (u64, u32)) -> Result<(), DiskError> {
        let Some(mut out) = self.bytes_before(at) else { return self.file.write_at(bytes, at) };
        let (from, used) = (at - at % BLOCK_BYTES, out.len() + bytes.len());
        let end = from + u64::try_from(used).expect("usize is at most 64 bits");
        out.extend_from_slice(bytes);
        out.resize(narrow(filled_to(end, self.span().head, self.size) - from), 0);
        self.file.write_at(&out, from)?;
        let bytes = out[used - narrow(next.0 % BLOCK_BYTES)..used].to_vec();
        self.last_block = Some(LastBlock { tail: next, bytes });
        Ok(())
    }

    /// Reads the file only after the tail was set anew, as by a start or a cut. `None` if that fails.
    fn bytes_before(&mut self, at: u64) -> Option<Vec<u8>> {
        let known = self.last_block.take().filter(|last| last.tail == self.tail && at == self.tail.0);
        known.map(|last| last.bytes).or_else(|| {
            let mut bytes = vec![0; narrow(at % BLOCK_BYTES)];
            let is_read =
                bytes.is_empty() || self.file.read_at(&mut bytes, at - at % BLOCK_BYTES) == Ok(bytes.len());
            is_read.then_some(bytes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_free_bytes_of_a_block_become_zeros() {
        for (end, head, expected) in
            [(80, 0, 4096), (80, 88, 88), (80, 5000, 4096), (4096, 0, 4096), (8000, 80, 8192)]
        {
            assert_eq!(filled_to(end, head, 8192), expected, "{end} {head}");
        }
    }
}
