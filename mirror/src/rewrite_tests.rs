use kafka_protocol::messages::fetch_response::AbortedTransaction;
use plimsoll_proto::batch::{
    BatchBuilder, CheckedBatch, Compression, Decision, Limits, Marker, NewRecord, ProducerSequence, Sequence,
};
use plimsoll_proto::ids::{ProducerEpoch, ProducerId};

use super::*;

fn placed(bytes: &[u8], base: u64) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    batch::stamp(&mut bytes, offset(base).unwrap(), LeaderEpoch(50)).unwrap();
    bytes
}

/// Three records of a transaction. Each has its offset as value and as time.
fn records(base: u64, producer: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    let producer =
        ProducerSequence { id: ProducerId(producer), epoch: ProducerEpoch(0), base: Sequence::ZERO };
    builder.set_producer(Some(producer)).set_transactional(true);
    for number in base..base + 3 {
        builder
            .push(&NewRecord {
                value: Some(&number.to_be_bytes()),
                timestamp_ms: number.cast_signed(),
                ..Default::default()
            })
            .unwrap();
    }
    placed(&builder.build().unwrap(), base)
}

fn answer(batches: &[Vec<u8>]) -> PartitionData {
    PartitionData::default().with_last_stable_offset(i64::MAX).with_records(Some(batches.concat().into()))
}

/// Checks the result as our leader does. Returns the offsets that readers get.
fn offsets(rewritten: &Rewritten, from: u64) -> Vec<u64> {
    let checked = CheckedBatch::of_mirror(rewritten.runs.concat().into(), LeaderEpoch(1), 0).unwrap();
    assert_eq!(checked.header().base_offset.get(), from);
    assert_eq!(checked.mirrored().unwrap().headers.last().unwrap().end_offset().get(), rewritten.end);
    let batches =
        batch::iter_batches(checked.bytes()).map(Result::unwrap).filter(|(header, _)| !header.control);
    let all =
        batches.flat_map(|(_, bytes)| batch::records(&bytes, &Limits::REPLICA).unwrap()).map(Result::unwrap);
    all.inspect(|it| assert_eq!(it.value.as_deref(), Some(&it.timestamp_ms.to_be_bytes()[..])))
        .map(|it| it.offset.get())
        .collect()
}

#[test]
fn holes_of_any_size_become_gaps_and_a_first_batch_is_cut() {
    let far = 5 << 31;
    let whole = answer(&[records(10, 1), records(far, 1), records(far + 3, 1)[..70].to_vec()]);
    for (from, first) in [(0, 10), (10, 10), (12, 12), (99, 13)] {
        let rewritten = rewrite(&whole, from, 1000).unwrap();
        assert_eq!(offsets(&rewritten, from), Vec::from_iter((first..13).chain(far..far + 3)));
        assert_eq!(
            (rewritten.is_cleaned, rewritten.epoch, rewritten.runs.len()),
            (true, Some(50), 1 + usize::from(from < 13))
        );
    }
}

#[test]
fn only_aborted_and_open_transactions_are_left_out() {
    let abort =
        Marker { producer: ProducerId(1), epoch: ProducerEpoch(0), decision: Decision::Abort, number: 1 };
    let log =
        answer(&[records(0, 1), records(3, 2), placed(&abort.encode(0), 6), records(7, 1), records(10, 3)]);
    let aborted = vec![AbortedTransaction::default().with_producer_id(1.into())];
    let rewritten =
        rewrite(&log.with_aborted_transactions(Some(aborted)).with_last_stable_offset(10), 0, u64::MAX)
            .unwrap();
    assert_eq!((offsets(&rewritten, 0), rewritten.is_cleaned), (vec![3, 4, 5, 7, 8, 9], false));
}

#[test]
fn no_changed_byte_gives_other_records() {
    let good = [records(0, 1), records(3, 1)].concat();
    for (at, bit) in (0..good.len()).flat_map(|at| [(at, 1), (at, 0x80)]) {
        let mut bad = good.clone();
        bad[at] ^= bit;
        if let Some(rewritten) = rewrite(&answer(&[bad]), 0, u64::MAX).ok().filter(|it| !it.runs.is_empty()) {
            assert!(
                offsets(&rewritten, 0).len() <= 6 && rewritten.runs.concat().len() < 2 << 20,
                "byte {at}"
            );
        }
    }
    assert!(rewrite(&answer(&[records(0, 1), records(2, 1)]), 0, 0).is_err() && skip(0, 1 << 60).is_err());
}

#[test]
fn our_leader_refuses_batches_that_have_a_producer_or_a_hole() {
    let run = |from| skip(from, from + 1).unwrap().runs.concat();
    for bad in [records(0, 1), [run(0), run(2)].concat(), Vec::new()] {
        assert!(CheckedBatch::of_mirror(bad.into(), LeaderEpoch(1), 0).is_err());
    }
}
