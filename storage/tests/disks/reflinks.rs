//! A copy of a data directory on XFS shares its blocks. Files that must be writable on a full disk stay
//! writable.

#![allow(clippy::unwrap_used, reason = "a test stops where something is not as it must be")]

use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::fs::{Disk as _, OpenMode};

use crate::rig::life::{Life, partition};
use crate::rig::{Rig, run, text};

#[test]
fn a_copied_volume_stops_starts_and_deletes_without_a_free_block() {
    let rig = match Rig::image(300, &["mkfs.xfs", "-q"], "loop") {
        Ok(rig) => rig,
        Err(reason) => return println!("SKIPPED reflinks: {reason}"),
    };
    let mut life = Life::begin(&rig.path());
    for _ in 0..20 {
        life.produce(0, 60_000).unwrap();
        life.produce(1, 60_000).unwrap();
    }
    let (volume, copy) = (rig.path().join("volume"), rig.path().join("copy"));
    if let Err(reason) = run("cp", &["-a", "--reflink=always", text(&volume), text(&copy)]) {
        return println!("SKIPPED reflinks: {reason}");
    }
    // Samples of the space, which a node takes anyway.
    for _ in 0..3 {
        life.volume.sampler().sample().result.unwrap();
    }
    life.take_every_block();
    let mut life = life.again(true, || {});
    assert!(life.opened.clean, "{:?}", life.opened);
    life.check("copied and full");
    assert!(life.volume.delete_partition(&partition(1)).unwrap() > 0);
    println!("CASES reflinks cases=1");
}

/// The journal of a controller is behind a link.
#[test]
fn a_copied_file_behind_a_link_is_overwritten_without_a_free_block() {
    let rig = match Rig::image(300, &["mkfs.xfs", "-q"], "loop") {
        Ok(rig) => rig,
        Err(reason) => return println!("SKIPPED reflinks: {reason}"),
    };
    let life = Life::begin(&rig.path());
    let journal = rig.path().join("journal");
    let disk = RealDisk::open(&journal).unwrap();
    let file = disk.open("a.raft", OpenMode::CreateNew).unwrap();
    file.write_at(&vec![1; 4 << 20], 0).unwrap();
    file.sync_data().unwrap();
    std::os::unix::fs::symlink("a.raft", journal.join("a.log")).unwrap();
    disk.overwrites("a.log");
    let copy = rig.path().join("copy");
    if let Err(reason) = run("cp", &["-a", "--reflink=always", text(&journal), text(&copy)]) {
        return println!("SKIPPED reflinks: {reason}");
    }
    disk.space().unwrap();
    life.take_every_block();
    file.write_at(&vec![2; 4 << 20], 0).unwrap();
    file.sync_data().unwrap();
}
