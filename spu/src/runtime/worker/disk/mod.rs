//! Full and failing disks: how the node notices them, and how it reacts.
//!
//! ```text
//!   samples ----> level of the volume ----> log lines                          (watch, levels)
//!   write errors ------^        |---------> request for another volume state   (volume_state)
//!                               |---------> trims wait for a move              (trim_delay)
//!                               |---------> a failed volume is opened again    (rebuild)
//! ```
//!
//! The storage crate decides about levels; see `plimsoll_storage::space`.

pub(crate) mod byte_limit;
mod levels;
pub(crate) mod orders;
pub(crate) mod rebuild;
pub(crate) mod samples;
pub(crate) mod shortage;
mod trim_delay;
mod volume_state;
pub(crate) mod watch;
