//! The controllers: they keep the metadata of the cluster and make every decision about it.
//!
//! A controller stores no records and serves no produce or fetch requests. It holds nothing in memory that a
//! new leading controller would miss: what storage nodes report beyond the applied state (disk levels, free
//! bytes, ages) is only the leading controller's present view and never part of the state.
//!
//! Start at [`Controller`] for the whole, at [`cluster`] for the replicated state and its rules.
//! [`election`], [`placement`], [`liveness`] and [`notify`] decide without IO; [`session`] serves gRPC over the Raft
//! runtime.
//!
//! ```text
//! cluster, placement, election, liveness, notify (pure)  <-  raft_runtime  <-  session
//! ```

pub mod cluster;
pub mod controller;
mod decisions;
pub mod election;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod health;
pub mod liveness;
pub mod metrics;
pub mod notify;
pub mod placement;
pub mod raft_runtime;
pub mod session;

pub use controller::{Controller, ControllerError, ControllerSettings, Stores, open_data_dir};
