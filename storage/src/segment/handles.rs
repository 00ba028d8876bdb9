//! Open files for reading sealed segments. Their number is limited: the least recently used file is closed
//! first.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_proto::ids::{Offset, PartitionId};

use super::{FileKind, IndexKind, SparseIndex, if_readable, load_index, path_of};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};

/// A sealed segment opened for reading, with its index.
pub(crate) struct SegmentReader {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) index: SparseIndex,
}

struct Slot {
    reader: Arc<SegmentReader>,
    used: u64,
}

/// See the module.
pub(crate) struct ReadHandles {
    slots: BTreeMap<(PartitionId, Offset), Slot>,
    uses: u64,
    slots_max: usize,
}

impl ReadHandles {
    pub(crate) fn new(slots_max: usize) -> Self {
        Self { slots: BTreeMap::new(), uses: 0, slots_max: slots_max.max(1) }
    }

    /// Returns the reader of a segment, from the cache or newly opened. Needs no space.
    pub(crate) fn get(
        &mut self,
        disk: &dyn Disk,
        partition: PartitionId,
        dir: &str,
        base_offset: Offset,
    ) -> Result<Arc<SegmentReader>, DiskError> {
        self.uses += 1;
        if let Some(slot) = self.slots.get_mut(&(partition, base_offset)) {
            slot.used = self.uses;
            return Ok(Arc::clone(&slot.reader));
        }
        let file = disk.open(&path_of(dir, base_offset, FileKind::Log), OpenMode::Read)?;
        let index = load_index(disk, dir, base_offset, FileKind::Index, IndexKind::Offsets);
        let index = if_readable(index)?.unwrap_or_default();
        if self.slots.len() >= self.slots_max {
            self.evict();
        }
        let reader = Arc::new(SegmentReader { file: file.into(), index });
        let slot = Slot { reader: Arc::clone(&reader), used: self.uses };
        self.slots.insert((partition, base_offset), slot);
        Ok(reader)
    }

    /// Number of uses so far.
    pub(crate) fn uses(&self) -> u64 {
        self.uses
    }

    /// True if the segment was read after the use of this number.
    pub(crate) fn is_used_since(&self, partition: PartitionId, base_offset: Offset, since: u64) -> bool {
        self.slots.get(&(partition, base_offset)).is_some_and(|slot| slot.used > since)
    }

    /// Closes a segment's file, so that unlinking it frees its bytes.
    pub(crate) fn close(&mut self, partition: PartitionId, base_offset: Offset) {
        self.slots.remove(&(partition, base_offset));
    }

    /// Closes all files of a partition.
    pub(crate) fn close_partition(&mut self, partition: PartitionId) {
        self.slots.retain(|(owner, _), _| *owner != partition);
    }

    fn evict(&mut self) {
        let oldest = self.slots.iter().min_by_key(|(_, slot)| slot.used).map(|(key, _)| *key);
        if let Some(key) = oldest {
            self.slots.remove(&key);
        }
    }
}
