//! Runs real clusters on small real filesystems, breaks them, and checks the result.
//!
//! This crate contains no server code. It starts the `plimsoll` binary, and uses the public SDK, the generated
//! stubs and the command line.
//!
//! Start at [`scenario`] and its [demo](scenario::demo). [`rig`] creates disks and the network, [`cluster`] starts the servers,
//! [`filler`] fills disks, and [`nemesis`] has the other faults.

pub mod cluster;
pub mod copies;
pub mod filler;
pub mod flights;
pub mod hammer;
pub mod log_tail;
pub mod members;
pub mod nemesis;
pub mod rig;
pub mod scenario;
pub mod screen;
pub mod workload;
