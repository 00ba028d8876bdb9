//! Brings commits into the page cache on another thread, for a follower that is behind.

use std::sync::Arc;

use plimsoll_proto::ids::Offset;

use super::store::{Batch, OffsetStore};
use crate::fs::DiskFile;

/// Batches of which the page cache lacks a part.
pub(crate) struct ColdCommits {
    file: Arc<dyn DiskFile>,
    batches: Vec<Batch>,
}

impl ColdCommits {
    /// Blocks for as long as the disk takes. The read that follows meets all errors, too.
    pub(crate) fn run(&self) {
        let read =
            |batch: &Batch| self.file.read_at(&mut vec![0; batch.length + 8], batch.position).map(drop);
        let _ = self.batches.iter().try_for_each(read);
    }
}

impl OffsetStore {
    /// Returns the work for another thread if the page cache lacks the beginning or the end of this read.
    pub(crate) fn cold_read(&self, from: Offset, bytes: usize) -> Option<ColdCommits> {
        let mut taken = 0;
        let fits = |batch: &&Batch| {
            let before = taken;
            taken += batch.length;
            before == 0 || taken <= bytes
        };
        let first = self.batches.partition_point(|batch| batch.end <= from);
        let batches: Vec<Batch> = self.batches.range(first..).take_while(fits).copied().collect();
        let (first, last) = batches.first().zip(batches.last())?;
        let is_cached =
            self.file.is_cached(first.position) && self.file.is_cached(last.position + last.framed() - 1);
        (!is_cached).then(|| ColdCommits { file: Arc::clone(&self.file), batches })
    }
}
