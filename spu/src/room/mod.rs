//! Pure rules that keep one topic from taking the room of all others on a volume.
//!
//! ```text
//!   size of each log --> GrowthAccount --+--> LastRoom       refuses the topics that have grown too much
//!                                        +--> forecast       tells people and the planner what will come
//! ```
//!
//! See `docs/design/disk-levels.md#the-last-room`. `Uncommitted` bounds the records that nothing may delete yet
//! (`docs/design/holds.md`), and `KeptTopic` those that wait for a group.

mod clients;
mod growth;
mod kept;
mod last_room;
#[cfg(test)]
mod last_room_tests;
mod uncommitted;

pub use clients::{ClientName, ClientNames};
pub use growth::{GrowthAccount, LogSize};
pub(crate) use kept::{Fill, KeptTopic, SizeLimits};
pub use last_room::{Exceptions, ExpectedGrowth, LastRoom, VolumeSpace};
pub(crate) use uncommitted::{Uncommitted, UncommittedLog};
