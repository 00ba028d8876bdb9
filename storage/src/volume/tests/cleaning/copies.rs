//! Copies whose bytes differ: followers, producers, damage and repair.

use plimsoll_proto::batch::{gap, stamp};

use super::*;
use crate::log::CleaningHold;

/// KAFKA-5490, KAFKA-8335 and KAFKA-17076.
#[test]
fn a_rebuilt_copy_knows_a_producer_whose_records_are_all_replaced() {
    let (mut leader, mut history) = (Replica::new(lazy()), History::default());
    let sent = |n: i32| batch_of(&[(1, Some(100)), (2, None)], 0, Compression::None, Some((8, 2 * n)));
    for n in 0..300 {
        leader.append(&mut history, sent(n)).unwrap();
        if n % 20 == 0 {
            leader.commit();
            leader.clean(Offset::ZERO);
        }
    }
    leader.write(&mut history, [(1, None), (2, None)]);
    leader.clean(Offset::MAX);
    leader.wait(RETENTION);
    let batches = leader.batches();
    assert!(leader.records().is_empty(), "the last batch is empty, too");
    assert_eq!(batches.iter().filter(|(header, _)| header.producer.is_some()).count(), 5);
    assert!(batches.len() <= 7, "{}", batches.len());

    let mut copy = Replica::new(lazy());
    copy.catch_up(&mut leader);
    assert_eq!(copy.end(), leader.end());
    for n in 295..300 {
        let again = copy.append(&mut history, sent(n)).unwrap();
        assert!(again.duplicate && again.base_offset == offset(2 * u64::try_from(n).unwrap()));
    }
    assert!(!copy.append(&mut history, sent(300)).unwrap().duplicate);
}

#[test]
fn a_producer_goes_on_after_its_latest_batches_were_truncated() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    let sent = |key, n| batch_of(&[(key, Some(100))], 0, Compression::None, Some((8, n)));
    log.append(&mut history, sent(77, 0)).unwrap();
    log.append(&mut history, sent(1, 1)).unwrap();
    log.write(&mut history, few_keys(300));
    let committed = log.end();
    for n in 2..8 {
        log.append(&mut history, sent(2, n)).unwrap();
    }
    log.clean(Offset::MAX);
    assert_eq!(log.batches()[1].0.record_count, 0);
    log.volume.truncate_tail(&LOG, committed).unwrap();
    assert!(!log.append(&mut history, sent(2, 2)).unwrap().duplicate);
}

#[test]
fn a_follower_may_end_inside_a_gap_and_learns_every_epoch() {
    let (mut leader, mut follower, mut history) =
        (Replica::new(lazy()), Replica::new(lazy()), History::default());
    leader.write(&mut history, few_keys(40));
    follower.catch_up(&mut leader);
    for epoch in [1, 3, 4] {
        leader.epoch = LeaderEpoch(epoch);
        leader.write(&mut history, few_keys(200));
    }
    leader.clean(Offset::MAX);
    assert!(leader.batches()[0].0.end_offset() > follower.end());
    follower.catch_up(&mut leader);
    history.check(&mut follower, "follower");
    for epoch in (1..=4).map(LeaderEpoch) {
        assert_eq!(follower.volume.epoch_end(&LOG, epoch), leader.volume.epoch_end(&LOG, epoch));
    }
    let mut bad = gap(offset(3), offset(9000), LeaderEpoch(4)).unwrap();
    bad[25] ^= 1;
    let refused = follower.volume.append_as_follower(&LOG, Bytes::copy_from_slice(&bad), SECOND, WALL_MS);
    assert!(matches!(refused, Err(AppendError::Corrupt(_))), "{refused:?}");
    history.check(&mut follower.restart(None, "follower"), "follower");
}

/// KAFKA-4451 and KAFKA-8764.
#[test]
fn gaps_may_exceed_two_to_the_31_offsets() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    for _ in 0..5 {
        let mut one = batch_of(&[(1, Some(30_000))], 0, Compression::None, None);
        history.add(&one.clone().freeze(), log.end());
        stamp(&mut one, log.end(), log.epoch).unwrap();
        let from = log.end().get() + 1;
        one.extend_from_slice(&gap(offset(from), offset(from + (1 << 30) - 1), log.epoch).unwrap());
        log.volume.append_as_follower(&LOG, one.freeze(), log.now, WALL_MS).unwrap();
    }
    log.commit();
    log.clean(Offset::MAX);
    let counts: Vec<u32> = log.batches().iter().map(|(header, _)| header.offset_count()).collect();
    assert_eq!((counts, log.view().only_live_keys), (vec![1 << 31, 1 << 31, 1, (1 << 30) - 1], true));
    history.check(&mut log.restart(None, "gaps"), "gaps");
}

#[test]
fn a_copy_starts_afresh_with_the_dropped_offset_of_its_leader() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    log.write(&mut history, half_live(400));
    log.clean(Offset::MAX);
    log.volume.start_afresh(&LOG, Offset::ZERO, offset(900)).unwrap();
    let mut log = log.restart(Some(PowerLoss::LosesAllUnsynced), "afresh");
    for (adopted, dropped_to) in [(800, 900), (950, 950)] {
        log.volume.adopt_dropped(&LOG, offset(adopted));
        let expected = crate::log::Cleaned { dropped_to: offset(dropped_to), ..Default::default() };
        assert_eq!((log.end(), log.volume.cleaned(&LOG)), (Offset::ZERO, expected));
    }
}

/// Two copies with the same records. Key 100 has an early value, and a tombstone at the end.
pub(super) fn pair() -> (Replica, Replica, History) {
    let (mut leader, mut follower, mut history) =
        (Replica::new(lazy()), Replica::new(lazy()), History::default());
    let writes =
        half_live(500).chain(few_keys(100)).chain(half_live(300).map(|(key, bytes)| (key + 5000, bytes)));
    leader.write(&mut history, writes.chain([(100, None)]));
    follower.catch_up(&mut leader);
    (leader, follower, history)
}

#[test]
fn cleaning_goes_on_around_damage_but_drops_no_tombstone_behind_it() {
    let (mut log, mut other, mut history) = pair();
    log.volume.sync(&LOG).unwrap();
    spoil(&log.memory, &log_files(&log.memory)[0], 90);
    for _ in 0..3 {
        log.clean(Offset::MAX);
        log.wait(RETENTION);
    }
    let view = log.view();
    assert!(view.freed_bytes > 100_000 && view.hold == Some(CleaningHold::Damaged), "{view:?}");
    assert_eq!(log.volume.cleaned(&LOG), Default::default());
    log.faults.reset();
    log.wait(2 * SECOND);
    assert_eq!(log.faults.calls(), 0, "no pass is repeated");
    log.repair(&mut other, 5000).unwrap();
    history.check(&mut log, "repaired");
    log.write(&mut history, few_keys(4));
    log.clean(Offset::MAX);
    log.wait(RETENTION);
    assert!(!log.has_key(100) && log.view().only_live_keys);
}

#[test]
fn a_cleaned_copy_repairs_damage_that_a_truncation_has_left_at_the_end() {
    let (mut other, mut log, _) = pair();
    other.clean(Offset::ZERO);
    log.volume.sync(&LOG).unwrap();
    spoil(&log.memory, &log_files(&log.memory)[0], 50);
    log.find_damage();
    let end = log.volume.damaged(&LOG).next().unwrap().to;
    log.volume.truncate_tail(&LOG, end).unwrap();
    assert_eq!(log.end(), end);
    log.repair(&mut other, 5000).unwrap();
    assert_eq!(log.volume.damaged(&LOG).next(), None);
}

mod long_proof {
    use super::*;

    #[test]
    fn copies_that_are_cleaned_differently_repair_each_other() {
        type Damage = fn(&MemoryDisk, &str);
        let damages: [(&str, Damage); 5] = [
            ("gone", |disk, path| disk.remove_file(path).unwrap()),
            ("first byte", |disk, path| spoil(disk, path, 0)),
            ("middle", |disk, path| spoil(disk, path, 50)),
            ("last batch", |disk, path| spoil(disk, path, 99)),
            ("twice", |disk, path| [70, 20].into_iter().for_each(|percent| spoil(disk, path, percent))),
        ];
        for ((name, damage), is_cleaned) in
            damages.into_iter().flat_map(|damage| [(damage, true), (damage, false)])
        {
            for (file, bytes) in [(0, 1), (2, 1 << 20), (4, 5000), (9, 5000)] {
                let what = format!("{name} in file {file} of a copy that is cleaned: {is_cleaned}");
                let (mut cleaned, whole, history) = pair();
                cleaned.clean(Offset::ZERO);
                let (mut hurt, mut other) = if is_cleaned { (cleaned, whole) } else { (whole, cleaned) };
                hurt.volume.sync(&LOG).unwrap();
                hurt.volume.set_cleaning_bounds(&LOG, CleaningBounds::default());
                hurt.wait(11 * SECOND);
                let files = log_files(&hurt.memory);
                let path = &files[file.min(files.len() - 1 - usize::from(is_cleaned))];
                let (mut hurt, _) = hurt.reopen(None, |disk| damage(disk, path));
                hurt.find_damage();
                let from = hurt.volume.damaged(&LOG).next().expect("it is not taken for cleaning").from;
                hurt.repair(&mut other, bytes).expect(&what);
                assert!(hurt.volume.cleaned(&LOG).cleaned_to <= from, "{what}");
                history.check(&mut hurt, &what);
                let mut hurt = hurt.restart(Some(PowerLoss::LosesAllUnsynced), &what);
                hurt.wait(RETENTION);
                hurt.clean(Offset::MAX);
                hurt.wait(RETENTION);
                history.check(&mut hurt, &what);
                assert!(!hurt.has_key(100), "{what}: {:?}", hurt.view());
                hurt.check_files(&what);
            }
        }
    }
}
