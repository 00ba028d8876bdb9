//! A block that a real device can't read. On btrfs a block becomes unreadable if its bytes change: its
//! checksum is then wrong, and the system returns EIO.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test with a device of its own")]

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::fs::{Disk, DiskError, OpenMode, over_bad_blocks};

use crate::rig::{Rig, run, text};

const BLOCK: usize = 4096;
const BAD: usize = 5;

/// A block filled with its number. Nothing else on the disk looks the same.
fn block(number: usize) -> Vec<u8> {
    let text = format!("plimsoll block {number} ");
    text.bytes().cycle().take(BLOCK).collect()
}

/// Changes a byte of the block directly on the device.
fn spoil(image: &Path) {
    let (bytes, wanted) = (std::fs::read(image).unwrap(), block(BAD));
    let at = bytes.chunks(BLOCK).position(|chunk| chunk == wanted).expect("the block is on the device");
    let file = std::fs::File::options().write(true).open(image).unwrap();
    file.write_all_at(b"X", u64::try_from(at * BLOCK + 100).unwrap()).unwrap();
    file.sync_all().unwrap();
}

#[test]
fn the_blocks_around_a_bad_one_are_read_and_it_can_be_written_anew() {
    let mut btrfs = match Rig::image(128, &["mkfs.btrfs", "-q", "-f", "-m", "single"], "loop") {
        Ok(rig) => rig,
        Err(reason) => return println!("SKIPPED bad_blocks: {reason}"),
    };
    let disk = Arc::new(RealDisk::open(&btrfs.path()).unwrap());
    let file = disk.open("log", OpenMode::CreateNew).unwrap();
    let good: Vec<u8> = (0..10).flat_map(block).collect();
    file.write_at(&good, 0).unwrap();
    file.sync_data().unwrap();
    drop((file, disk));
    run("umount", &[text(&btrfs.path())]).unwrap();
    spoil(&btrfs.image_path());
    btrfs.mount_again().unwrap();

    let plain = Arc::new(RealDisk::open(&btrfs.path()).unwrap());
    let mut read = vec![0; good.len()];
    let refused = plain.open("log", OpenMode::Read).unwrap().read_at(&mut read, 0);
    assert!(matches!(refused, Err(DiskError::VolumeFailed { .. })), "{refused:?}");
    let file = over_bad_blocks(plain).open("log", OpenMode::Write).unwrap();
    assert_eq!(file.read_at(&mut read, 0).unwrap(), good.len());
    let bad = BAD * BLOCK..(BAD + 1) * BLOCK;
    assert!(read[bad.clone()].iter().all(|byte| *byte == 0xff));
    assert_eq!((&read[..bad.start], &read[bad.end..]), (&good[..bad.start], &good[bad.end..]));

    // Write it in two pieces, neither of which covers the whole block.
    let middle = bad.start + 1000;
    let at = |position: usize| u64::try_from(position).unwrap();
    file.write_over(&good[bad.start - 100..middle], at(bad.start - 100)).unwrap();
    file.write_over(&good[middle..bad.end + 100], at(middle)).unwrap();
    file.sync_data().unwrap();
    drop(file);
    btrfs.remount().unwrap();
    assert!(std::fs::read(btrfs.path().join("log")).unwrap() == good);
}
