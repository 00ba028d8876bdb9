//! Consensus among the controllers: Raft, its journal, and the store of the applied state.
//!
//! ```text
//!   sessions ── RaftHandle ──▶ thread (own thread) ── Journal ──▶ two preallocated files
//!      ▲                        │   ▲                             (votes, entries, snapshots)
//!      └──── watch(View) ◀──────┤   └── PeerService ◀── peers
//!                               ├── one sender task per peer
//!                               └── metadata thread ── MetadataStore (RocksDB in a child process; only when there is room)
//! ```
//!
//! A thread is a thread of its own for work that may block. This module makes no decisions about the cluster:
//! sessions propose entries, and [`crate::cluster::ClusterState`] applies them.
//!
//! Full disks: all bytes of the journal are allocated and written when the data directory is created. Opening
//! it, votes and appends need no new space. When the journal is full, it is compacted by a snapshot. If that
//! does not help, this controller freezes: it neither votes nor leads, but it serves reads of its applied
//! state and retries by itself. Nothing essential depends on RocksDB. It runs in a child process, because it
//! aborts its process on a full disk.

mod budget;
#[cfg(test)]
mod cluster_test;
mod disk_room;
mod election;
#[cfg(test)]
mod full_disk_test;
#[cfg(test)]
mod full_journal_test;
mod handle;
mod identity;
pub mod journal;
mod log_store;
mod members;
pub mod metadata;
mod migration;
mod node;
mod parts;
mod peers;
mod pending;
mod projection;
mod propose;
mod publish;
mod recall;
mod restore;
mod service;
mod settings;
mod standings;
mod start;
#[cfg(test)]
mod start_test;
#[cfg(test)]
pub(crate) mod testing;
mod thread;
mod vantage;
mod wire;

pub use budget::JournalBudget;
pub use disk_room::DiskRoom;
pub use handle::{JournalState, PeerStatus, ProposeError, Proposed, RaftHandle, View};
pub use identity::MemoryIdentity;
pub use identity::{DataDir, DataDirError, Identity, StoppedController};
pub use recall::Standing;
pub(crate) use recall::recall;
pub use service::PeerService;
pub use settings::RaftSettings;
pub use standings::Standings;
pub use start::{LevelConflict, StartError, start};
pub use vantage::Vantage;
pub(crate) use vantage::{Run, status_of};
