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
//! [`run_compacted`] adds a compacted topic to the run of a seed, under the same faults.
//! [`run_with_transactions`] adds programs that copy the topic exactly once to the run of a seed.
//! [`run_with_object_store`] moves the records of a run to an object store that has faults of its own.

mod clocks;
mod cluster;
mod compacted;
mod damage;
mod digest;
mod faults;
mod groups;
mod injector;
mod log_lines;
mod machine_clock;
pub mod network;
mod object_store;
mod observer;
mod operators;
mod panics;
pub mod pins;
mod producers;
mod reader;
mod servers;
mod situations;
mod tiered;
mod timeline;
mod told;
mod transactions;
mod truth;

pub use cluster::{Report, run, run_aloud, run_compacted, run_with_full_follower, run_with_panic};
pub use cluster::{run_with_object_store, run_with_transactions, run_with_transactions_on_full_disks};
