//! The store of consumer offsets: a replicated log that lives in one file.
//!
//! ```text
//!   partitions/TOPIC_ID-INDEX/offsets-area    a ring, every block written before the ring uses it
//!   partitions/TOPIC_ID-INDEX/checkpoint      two slots: where the log starts in the ring, and its ends
//!
//!   |- free -|= snapshot =|= commit =|= commit =| ... |= commit =|------- free -------|
//!            ^ log start: always a snapshot, or the beginning of everything        ^ log end
//! ```
//!
//! To replication it is a log like any other: record batches with offsets and leader epochs, which are read,
//! appended, cut and trimmed by offset.
//!
//! Snapshots keep it small. When half of the ring is used, the leader appends a *snapshot*: one batch with
//! the newest value of every key. Once the snapshot is committed, the leader trims the log to it. So the size
//! depends on the number of keys, not of commits, and no append ever asks the filesystem for a block, an
//! inode or a name. The file grows ahead of the keys, while the volume has room: see `sizing`.
//!
//! This module does not know group members, sessions or peers; `spu` does.

mod blocks;
mod checkpoint;
mod cold;
mod extend;
mod jobs;
mod keep;
mod look;
mod open;
mod packed;
mod pending;
mod record;
mod ring;
mod salvage;
mod sizing;
mod store;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use cold::ColdCommits;
pub(crate) use extend::Extension;
pub(crate) use look::{AreaCheckpoint, AreaFiles};
pub(crate) use open::{AREA_NAME, OpenedStore, is_store, open_store};
pub use pending::{PendingOffsets, TransactionSerial};
pub use record::{Change, GroupValue, OffsetValue, SNAPSHOT_SHARE};
pub use sizing::{StoreRoom, StoreSize};
pub use store::OffsetsError;
pub(crate) use store::{OffsetStore, StoreFailure};
pub use table::{GroupOffsets, OffsetsTable, StoredTransactions};
