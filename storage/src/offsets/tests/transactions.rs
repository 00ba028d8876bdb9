//! Transactional ids and pending offsets.

use plimsoll_proto::ids::ProducerId;

use super::*;
use crate::offsets::record::Entry;
use crate::offsets::{OffsetsTable, TransactionSerial};

fn transaction(producer: i64, serial: u64) -> TransactionSerial {
    TransactionSerial { producer: ProducerId(producer), serial }
}

fn pending(transaction: TransactionSerial, indexes: std::ops::Range<u32>, to: u64) -> Change {
    let Change::Offset { value: Some(value), .. } = set("group", 0, to) else { panic!("an offset") };
    let offsets = indexes.map(|index| (key(index), value.clone())).collect();
    Change::Pending { group: "group".to_owned(), transaction, offsets }
}

fn end(transaction: TransactionSerial, commit: bool) -> Change {
    Change::End { group: "group".to_owned(), transaction, commit }
}

#[test]
fn the_last_write_that_counts_wins() {
    let (a, next, b) = (transaction(1, 1), transaction(1, 2), transaction(2, 1));
    let write = |transaction, to| pending(transaction, 0..1, to);
    // The changes, then the offset and whether it may still change.
    for (changes, expected) in [
        (vec![write(a, 5)], (None, true)),
        (vec![write(a, 5), write(a, 6), end(a, true)], (Some(6), false)),
        (vec![set("group", 0, 4), write(a, 5), end(a, false)], (Some(4), false)),
        (vec![write(a, 5), set("group", 0, 6), end(a, true)], (Some(6), false)),
        (vec![write(a, 5), write(b, 6), end(b, true), end(a, true)], (Some(6), false)),
        (vec![write(a, 5), write(b, 6), end(b, false), end(a, true)], (Some(5), false)),
        (vec![write(a, 5), write(b, 6), end(a, true)], (Some(5), true)),
        (vec![write(a, 5), end(a, true), write(next, 6), end(a, true)], (Some(5), true)),
        (vec![write(a, 5), end(next, true)], (None, false)),
    ] {
        let mut table = OffsetsTable::default();
        changes.iter().for_each(|change| table.apply(Entry::Change(change.clone())));
        let offset = table.offset("group", &key(0)).map(|value| value.offset.get());
        let is_pending = table.group("group").is_some_and(|kept| kept.pending.partitions().count() > 0);
        assert_eq!((offset, is_pending), expected, "{changes:?}");
    }
}

#[test]
fn a_full_store_refuses_new_ids_then_new_transactions_but_no_ending() {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(8 << 20));
    let (mut volume, _) = open(Arc::new(memory.clone()));
    create(&mut volume);
    let mut commit = |change: Change| {
        let done =
            volume.offset_stores_mut().commit(&AREA, &[change], LeaderEpoch(1), Duration::ZERO, 1).map(drop);
        let end = volume.sync(&AREA).unwrap();
        volume.set_high_watermark(&AREA, end);
        volume.settle_offsets(&AREA).unwrap();
        done
    };
    let id = |n: u32, bytes, fill| Change::Transaction {
        id: format!("id{n}"),
        value: Some(vec![fill; bytes].into()),
    };
    let is_full = |result| matches!(result, Err(OffsetsError::Full { .. }));
    commit(pending(transaction(1, 1), 0..10, 7)).unwrap();
    let ids = (0..1000).find(|n| is_full(commit(id(*n, 60, 0)))).unwrap();
    let begun = (0..ids).find(|n| is_full(commit(id(*n, 200, 0)))).unwrap();
    let offsets = (100..1000).find(|index| is_full(commit(set("group", *index, 1)))).unwrap();
    assert!(begun > 10 && offsets > 110, "{ids} ids, {begun} transactions, offsets to {offsets}");
    assert!(is_full(commit(pending(transaction(2, 1), 0..1, 8))));
    // These fill the ring several times, so everything else has passed through snapshots.
    for fill in 0..=255 {
        commit(id(0, 200, fill)).unwrap();
        commit(end(transaction(3, 1), true)).unwrap();
    }
    commit(end(transaction(1, 1), true)).unwrap();
    drop(volume);
    let (volume, _) = open(Arc::new(memory));
    assert_eq!(found(&volume, 9), Some(7));
    let stored = volume.offsets(&AREA).unwrap().transactions();
    assert_eq!((stored.len(), &stored["id0"][..]), (ids as usize, &[255; 200][..]));
}

#[test]
fn a_full_store_deletes_pending_offsets_and_a_restart_does_not_bring_them_back() {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(8 << 20));
    let (mut volume, _) = open(Arc::new(memory.clone()));
    create(&mut volume);
    let (a, b) = (transaction(1, 1), transaction(2, 1));
    let writes = [set("group", 0, 3), pending(a, 0..10, 7), pending(b, 0..2, 8)];
    volume.offset_stores_mut().commit(&AREA, &writes, LeaderEpoch(1), Duration::ZERO, 1).unwrap();
    let deleted: Vec<_> = (0..9).map(key).collect();
    let deletion = volume.offsets(&AREA).unwrap().group("group").unwrap().pending.deletion("group", &deleted);
    let mut commit = |changes: &[Change]| {
        let done =
            volume.offset_stores_mut().commit(&AREA, changes, LeaderEpoch(1), Duration::ZERO, 1).map(drop);
        let end = volume.sync(&AREA).unwrap();
        volume.set_high_watermark(&AREA, end);
        volume.settle_offsets(&AREA).unwrap();
        done
    };
    assert!(
        (0..1000).any(|index| matches!(commit(&[set("other", index, 1)]), Err(OffsetsError::Full { .. })))
    );
    commit(&deletion).unwrap();
    drop(volume);
    let (mut volume, _) = open(Arc::new(memory));
    // The owner epoch of the deletion fences nobody.
    let later = [end(a, true), end(b, true), set("group", 2, 4)];
    volume.offset_stores_mut().commit(&AREA, &later, LeaderEpoch(2), Duration::ZERO, 1).unwrap();
    assert_eq!([0, 1, 2, 8, 9].map(|index| found(&volume, index)), [None, None, Some(4), None, Some(7)]);
}
