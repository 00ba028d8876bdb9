//! Re-exports of all types from `plimsoll-proto` and `plimsoll-host` that appear in this crate's methods,
//! each with an example. Applications therefore need neither crate as a dependency.
//!
//! This module defines no types of its own.

pub(crate) mod access;
pub(crate) mod alerts;
pub(crate) mod cluster;
pub(crate) mod disks;
pub(crate) mod errors;
pub(crate) mod groups;
pub(crate) mod ids;
pub(crate) mod moves;
pub(crate) mod quotas;
pub(crate) mod topics;
pub(crate) mod transactions;
