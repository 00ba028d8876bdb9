//! A log that skips offsets learns from another copy which producers wrote there.

use bytes::Bytes;
use plimsoll_proto::ids::LeaderEpoch;

use super::soon::{LOG, S, after_power_loss, busy};
use super::world::*;
use crate::fs::DiskError;
use crate::fs::memory::{MemoryDisk, PowerLoss};
use crate::log::AppendError;
use crate::volume::{Driver, LogChange};

const START: u64 = 4;

/// Appends one record. Returns its offset, and whether the log had it already.
fn send(volume: &mut Driver, id: i64, sequence: i32) -> Result<(u64, bool), AppendError> {
    let batch = batch(&[b"v"], Some((id, 0, sequence)));
    let appended = volume.append_as_leader(&partition(LOG), batch, LeaderEpoch(1), S, WALL_MS)?;
    Ok((appended.base_offset.get(), appended.duplicate))
}

/// Producer 5 wrote only before [`START`]. Producer 6 wrote on both sides. So did producer 7, but its last five batches lie behind.
fn producers_of_a_leader() -> Bytes {
    let (_disk, mut leader) = busy([LOG]);
    let writes =
        [(5, 0), (5, 1), (6, 0), (7, 0), (6, 1)].into_iter().chain((1..=5).map(|sequence| (7, sequence)));
    for (id, sequence) in writes {
        send(&mut leader, id, sequence).unwrap();
    }
    leader.trim_head(&partition(LOG), offset(START)).unwrap();
    leader.transactions(&partition(LOG)).unwrap().producers_at_start()
}

#[test]
fn a_restarted_log_recognises_retries_of_the_batches_that_it_has_skipped() {
    for (by_job, loses_power) in [(false, false), (false, true), (true, false), (true, true)] {
        let (disk, mut copy) = busy([LOG]);
        let (at, producers) = (offset(START), producers_of_a_leader());
        if by_job {
            copy.restart(&partition(LOG), at, producers).unwrap();
        } else {
            copy.change_now(&partition(LOG), LogChange::Restart { at, producers }).unwrap();
        }
        if loses_power {
            copy = after_power_loss(&disk, copy);
        }
        assert_eq!(send(&mut copy, 5, 0), Ok((0, true)));
        assert_eq!(send(&mut copy, 6, 0), Ok((2, true)));
        assert_eq!(send(&mut copy, 6, 1), Ok((START, false)), "the copy never got this batch");
        assert_eq!(send(&mut copy, 5, 2), Ok((START + 1, false)));
        for sequence in [0, 2] {
            assert!(matches!(send(&mut copy, 7, sequence), Err(AppendError::OutOfOrderSequence { .. })));
        }
        assert_eq!(send(&mut copy, 7, 1), Ok((START + 2, false)), "five batches were in flight");
        let never_wrote = send(&mut copy, 1, 3);
        assert!(matches!(never_wrote, Err(AppendError::OutOfOrderSequence { .. })), "{never_wrote:?}");
    }
}

#[test]
fn without_a_valid_state_a_restarted_log_forgets_its_producers() {
    let whole = producers_of_a_leader();
    for length in 0..whole.len() {
        let (_disk, mut copy) = busy([LOG]);
        send(&mut copy, 5, 0).unwrap();
        copy.restart(&partition(LOG), offset(START), whole.slice(..length)).unwrap();
        assert_eq!(send(&mut copy, 5, 1), Err(AppendError::UnknownProducer), "{length}");
    }
}

/// Producer 5 writes on both sides of the last checkpoint, producer 6 only behind it.
fn write_around_a_checkpoint() -> (MemoryDisk, Driver) {
    let (disk, mut volume) = busy([LOG]);
    send(&mut volume, 5, 0).unwrap();
    volume.close(WALL_MS).unwrap();
    disk.resize(|settings| settings.copy_on_write = true);
    let (mut volume, _) = open(shared(&disk), S);
    for (id, sequence) in [(5, 1), (6, 0), (6, 1)] {
        send(&mut volume, id, sequence).unwrap();
    }
    (disk, volume)
}

#[test]
fn a_truncation_without_room_for_a_checkpoint_leaves_no_false_loss() {
    // The checkpoint ends at offset 1.
    for (to, end) in [(2, 2), (1, 1), (0, 4)] {
        let (disk, mut copy) = write_around_a_checkpoint();
        copy.sync(&partition(LOG)).unwrap();
        disk.set_greedy(true);
        let truncated = copy.truncate_tail(&partition(LOG), offset(to));
        assert_eq!(matches!(truncated, Err(DiskError::OutOfSpace { .. })), to < end, "{truncated:?}");
        drop(copy);
        disk.power_loss(PowerLoss::Tears { seed: to });
        disk.set_greedy(false);
        disk.release();
        let (mut copy, report) = open(shared(&disk), S);
        assert_eq!(report.damaged, [], "{to}");
        assert_eq!(copy.log(&partition(LOG)).unwrap().log_end, offset(end));
        copy.truncate_tail(&partition(LOG), offset(to)).unwrap();
        assert_eq!(copy.log(&partition(LOG)).unwrap().log_end, offset(to));
    }
}

#[test]
fn a_log_that_deleted_batches_without_room_for_a_checkpoint_learns_their_producers_again() {
    let (disk, mut copy) = write_around_a_checkpoint();
    disk.set_greedy(true);
    copy.trim_head(&partition(LOG), offset(START)).unwrap();
    drop(copy);
    disk.set_greedy(false);
    disk.release();
    let (mut copy, _) = open(shared(&disk), S);
    assert_eq!(send(&mut copy, 5, 1), Err(AppendError::UnknownProducer), "a retry must not be written twice");
    copy.close(WALL_MS).unwrap();
    let (mut copy, _) = open(shared(&disk), S);

    let (_disk, mut leader) = write_around_a_checkpoint();
    send(&mut leader, 6, 2).unwrap();
    for (end, still_lacks) in [(offset(START + 1), true), (offset(START), false)] {
        let producers = leader.transactions(&partition(LOG)).unwrap().producers_at(end);
        copy.complete_producers(&partition(LOG), end, &producers);
        assert_eq!(copy.transactions(&partition(LOG)).unwrap().lacks_producers(), still_lacks);
    }
    assert_eq!(send(&mut copy, 5, 1), Ok((1, true)));
    assert_eq!(send(&mut copy, 6, 0), Ok((2, true)));
    assert_eq!(send(&mut copy, 6, 2), Ok((START, false)));
}
