//! Disk space of one volume: free space, admission of writes, deletion under pressure.
//!
//! The policy is pure code. Its inputs are samples, failures and the time (a [`std::time::Duration`] since
//! any fixed start). Its outputs are levels and commands. Only [`reserve`], [`spare`] and [`canary`] touch
//! the disk. This module never reads a clock, spawns or sleeps. The owner of a volume runs
//! [`sensor::Sensor`] on its own thread.
//!
//! ```text
//!   statvfs, own accounts -> sensor: plausibility -> trend, marks -> level -> commands (reclaim, canary, ...)
//!   write that met ENOSPC ------------------------------------------^
//!   append -> admission (level, ledger, running reclaim) -> write -> ledger: commit
//! ```

pub mod admission;
pub mod canary;
pub mod changes;
mod due;
pub mod holds;
pub mod ledger;
pub mod level;
pub mod marks;
pub mod operator;
pub mod plausibility;
pub mod reclaim;
mod repeat;
pub mod reserve;
pub mod sensor;
pub mod spare;
pub mod trend;
mod view;

pub use admission::{Demand, Refusal, RunningReclaim, Verdict, admit};
pub use holds::Account;
pub use ledger::{Shortage, SpaceLedger};
pub use level::{Canary, Command, LevelCause, LevelView, Repeat, Transition};
pub use marks::{MarkSettings, Marks, MarksInvalid};
pub use operator::{Borrowed, Drill};
pub use reclaim::{ReclaimPlan, ReclaimReason, ReplicaFacts, SegmentFacts, Want};
pub use reserve::PhysicalReserve;
pub use sensor::{Observation, OwnUse, Sensor, SensorSettings};
pub use spare::SpareFiles;
