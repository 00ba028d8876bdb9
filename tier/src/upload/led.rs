//! A led partition, as its storage node shows it to the uploader.

use bytes::Bytes;
use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::v1::{AbortedTransaction, RemoteLog};

use crate::{Retention, names};

/// Size of the batches that [`Led::read`] should return.
pub const BLOCK_BYTES: usize = 1 << 20;
/// The copy of a compacted log is made afresh when it has twice the size of the log, and this much more.
const COPY_SLACK_BYTES: u64 = 8 << 20;

/// The state of a led partition.
#[derive(Clone, Debug, PartialEq)]
pub struct Local {
    /// The committed state of the uploaded part. Its start is earlier while the back-up needs trimmed records.
    pub remote: RemoteLog,
    /// First offset on the disk.
    pub start: u64,
    /// End of the records that should be uploaded. Each transaction that begins before it has a committed marker.
    pub due_to: u64,
    /// The limits.
    pub retention: Retention,
    /// End of the records that may be uploaded.
    pub settled_to: u64,
    /// Present if the store has only a copy of the log, for the back-up.
    pub copy: Option<CopySource>,
}

/// A log of which the store has a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopySource {
    /// Size of its batches.
    pub bytes: u64,
    /// It may lack tombstones below this offset.
    pub dropped_to: u64,
    /// The records below this offset may have replaced others. A copy that ends earlier may lack keys.
    pub replaced_to: u64,
    /// The value of `replaced_to` right after the last [`Led::read`]. Later cleaning took nothing from the records that were read.
    pub replaced_when_read: u64,
}

impl Local {
    /// True if a round has work. `folder` is that of the cluster.
    pub fn is_due(&self, folder: ClusterId) -> bool {
        self.from() < self.due_to
            || self.retention.is_due(&self.remote)
            || names::is_inherited(folder, &self.remote)
            || self.needs_fresh_copy(folder)
    }

    /// True if the log does not continue its copy, or has outgrown it by cleaning.
    pub fn needs_fresh_copy(&self, folder: ClusterId) -> bool {
        self.copy.is_some_and(|copy| {
            let is_worn =
                self.remote.bytes > 2 * copy.bytes + COPY_SLACK_BYTES || self.remote.lost_records > 0;
            copy.dropped_to > self.from()
                || (self.is_cleaned() && is_worn)
                || names::is_inherited(folder, &self.remote)
        })
    }

    pub(super) fn is_cleaned(&self) -> bool {
        self.copy.is_some_and(|copy| copy.replaced_to.max(copy.dropped_to) > self.start)
    }

    pub(super) fn from(&self) -> u64 {
        self.remote.covered_to().get().max(self.start)
    }
}

/// The result of [`Led::read`].
#[derive(Clone, Debug)]
pub enum Piece {
    /// Whole batches, the first of which has the offset that was asked for.
    Batches {
        /// The batches.
        batches: Bytes,
        /// The aborted transactions that have a batch or their marker among them.
        aborted: Vec<AbortedTransaction>,
        /// Cluster time from which their age counts, if it is known.
        appended_ms: Option<u64>,
    },
    /// The records before this offset are deleted, or lost on all replicas.
    Gone(u64),
    /// The records can't be read now.
    Later,
}

/// A partition that this node leads in one epoch.
pub trait Led: Sync {
    /// The uploaded part, from the latest metadata. `None` if the topic is gone.
    fn committed(&self) -> Option<RemoteLog>;
    /// Waits until the partition may have work.
    fn woken(&self) -> impl Future<Output = ()> + Send;
    /// `None` if the replica does not lead at the moment.
    fn state(&self) -> impl Future<Output = Option<Local>> + Send;
    /// Reads about [`BLOCK_BYTES`] of the records from `from` to `to`.
    fn read(&self, from: u64, to: u64) -> impl Future<Output = Piece> + Send;
    /// Returns when the metadata has this version of the log; false if that is another one. Never returns if the node has lost the lead.
    fn commit(&self, next: RemoteLog) -> impl Future<Output = bool> + Send;
    /// As [`Led::commit`], but only moves the start of the log.
    fn commit_start(&self, start: u64) -> impl Future<Output = ()> + Send;
}
