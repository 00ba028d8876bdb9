//! Pure rules that keep one topic from taking the room of all others on a volume.
//!
//! - [`Uncommitted`] bounds the records that nothing may delete yet (`docs/rfcs/0049-holds.md`).
//! - [`Runaways`] finds the topics that fill the volume (`docs/rfcs/0050-runaway-topics.md`).

mod runaways;
#[cfg(test)]
mod runaways_tests;
mod uncommitted;

pub(crate) use runaways::{Restraint, Runaways, VolumeSpace};
pub(crate) use uncommitted::{Uncommitted, UncommittedLog};
