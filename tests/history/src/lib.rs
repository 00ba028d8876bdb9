//! The history checker. It finds broken promises of a cluster.
//!
//! Its input is a [`History`]: records and answers of producers, records that consumers read, the content of
//! replicas, and the leaders. The checker runs nothing, reads no clock and no files, and does not depend on
//! the implementation of the cluster. The simulation, the end-to-end tests and the chaos tests record the
//! same events, and call [`check`] at the end.
//!
//! ```text
//! producer:  Sent ----------> Answered(Acked | Refused | Unknown)
//! observer:        Committed, MayTrim, Led, Healed, HeldBack, Regained, Refused, Logged
//! consumer:                   Read, Read, Seek, Read
//! replica:                                            Held (once, at the end)
//! ```
//!
//! A [`Payload`] identifies a record. So all records that are sent to a partition must be different. The
//! checker verifies that ([`Violation::Reused`]).
//!
//! A compacted partition has gaps and loses records by design. A [`KeyedHistory`] has its rules.
//! An [`AgeHistory`] has the rule for retention by age. A [`Witness`] checks what health says.

mod ages;
mod event;
mod keys;
mod rules;
pub mod transactions;
mod violation;
mod witness;

pub use ages::{AgeHistory, DeletedEarly};
pub use event::{Answer, Event, Held, History, Payload, Promise, Regained};
pub use keys::{KeyViolation, KeyedCopy, KeyedHistory, KeyedRecord};
pub use rules::{LIVE_WITHIN, check};
pub use violation::Violation;
pub use witness::{Said, TOLD_WITHIN, Trouble, Untruth, Victim, Witness};
