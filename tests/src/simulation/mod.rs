//! A whole cluster in one thread. Time, network, disks and randomness are simulated, and all come from one
//! seed.
//!
//! Three controllers and three storage nodes run their real code. Only the lowest layer is replaced, in the
//! crate `host` and in `storage::fs`.
//!
//! A run has these phases:
//!
//! - Safety: faults are drawn from the seed. Three producers and a consumer are working.
//! - Liveness: every fault is undone. Within a limited time, all copies must be in sync and every partition
//!   must acknowledge records.
//! - Drain: the producers send nothing new and get their last answers.
//! - Done: every copy was read back. The consumer and the consumer group must reach the end, and retention
//!   must delete expired records. Then the history checker judges the run.
//!
//! Some runs have additional parts, also drawn from the seed:
//!
//! | share of runs | part |
//! |---|---|
//! | 1/4 | Operators move partitions and drain nodes. Failed devices work again without a restart. |
//! | 1/8 | Replicas leave volumes that are short of space. |
//! | 1/8 | A consumer group reads the topic. |
//! | 1/4 | Wall clocks are set, by minutes to days, and retention by age is active. |
//! | 1/4 | The disk of a storage node changes bytes, loses files, or becomes an old copy. |
//! | 1/4 | The disk of a storage node can't read some blocks, or writes to the wrong place. |
//! | 1/4 | The disk of a controller is damaged, or files of a storage node that hold no records. |
//!
//! A *mixed* run also draws its [`Features`] from the seed: further kinds of topics and producers, under the same faults, and
//! sometimes an [upgrade]. Every
//! run compares all replicas with a fresh copy. Most mixed runs then check progress in an [aftermath] of faults that stay.
//! A [witness] compares health with the truth all the time.
//!
//! [`run_one_machine`] runs a cluster of one node instead.

mod adoption;
mod aftermath;
mod aging;
mod clocks;
mod cluster;
mod compacted;
mod copies;
mod damage;
mod digest;
mod disaster;
mod disk_drain;
mod fail_back;
mod faults;
mod features;
mod forgetting;
mod groups;
mod growth;
mod healing;
mod injector;
mod kafka;
mod kept;
mod ledger;
mod log_lines;
mod machine_clock;
mod memory;
mod mirrors;
pub mod network;
mod object_store;
mod observer;
mod one_machine;
mod operators;
mod panics;
pub mod pins;
mod placed;
mod producers;
mod queues;
mod reader;
mod recovery;
mod relocations;
mod second_cluster;
mod servers;
mod side_topics;
mod situations;
mod tiered;
mod timeline;
mod told;
mod transactions;
mod truth;
mod upgrade;
mod witness;

pub use cluster::{
    Report, run, run_aloud, run_with_full_follower, run_with_panic, run_with_transactions_on_full_disks,
};
pub use features::{Feature, Features};
pub use one_machine::{OneMachineReport, run_one_machine};
