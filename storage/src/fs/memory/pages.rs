//! Blocks that the page cache has dropped. Reading such a block, or changing a part of it, waits for the device.

use std::collections::BTreeSet;

use super::{MemoryDisk, MemoryFile};
use crate::fs::bad_blocks::BLOCK_BYTES;

#[derive(Clone, Debug, Default)]
pub(super) struct Dropped {
    /// Inode and number of each block.
    pub(super) blocks: BTreeSet<(u64, u64)>,
    reads: u64,
}

impl MemoryDisk {
    /// Drops the present blocks of all files from the page cache. No byte changes.
    pub fn drop_pages(&self) {
        let image = &mut *self.image();
        for (number, inode) in &image.inodes {
            image.dropped.blocks.extend((0..inode.len().div_ceil(BLOCK_BYTES)).map(|block| (*number, block)));
        }
    }

    /// Number of calls that had to read a [dropped](Self::drop_pages) block.
    pub fn device_reads(&self) -> u64 {
        self.image().dropped.reads
    }
}

impl MemoryFile {
    /// Brings the blocks of a range into the page cache. A write needs the device only for blocks that it covers in part.
    pub(super) fn bring(&self, offset: u64, len: usize, writes: bool) {
        let end = offset.saturating_add(len as u64);
        let blocks = (self.inode, offset / BLOCK_BYTES)..(self.inode, end.div_ceil(BLOCK_BYTES));
        let is_covered =
            |block: u64| writes && offset <= block * BLOCK_BYTES && (block + 1) * BLOCK_BYTES <= end;
        let dropped: Vec<_> = self.disk.image().dropped.blocks.range(blocks).copied().collect();
        if dropped.iter().any(|(_, block)| !is_covered(*block)) {
            self.disk.image().dropped.reads += 1;
            self.wait_for_device();
        }
        for block in dropped {
            self.disk.image().dropped.blocks.remove(&block);
        }
    }
}
