//! Volumes on real filesystems. Most of these tests need root.

mod bad_blocks;
mod namespaces;
mod real_disks;
mod reflinks;
mod reservation;
#[path = "../rig/mod.rs"]
mod rig;
