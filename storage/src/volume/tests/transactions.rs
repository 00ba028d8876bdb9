//! Transactions: the log's answers are compared with those that its records give, and endings need no space.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{
    BatchBuilder, BatchHeader, Compression, Decision, Limits, Marker, NewRecord, ProducerSequence, Sequence,
    iter_batches, records,
};
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId};
use proptest::prelude::*;

use super::world::*;
use crate::fs::Disk;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::log::{AppendError, Appended, LogSettings, OnPressure};
use crate::space::{Observation, Want};
use crate::volume::{Driver, ReplicaGuard, ReplicaGuards};

const NOW: Duration = Duration::from_secs(1);
const EPOCH: LeaderEpoch = LeaderEpoch(1);
const LOG: PartitionId = PartitionId { topic_id: plimsoll_proto::ids::TopicId([7; 16]), index: 0 };

fn in_transaction(value: &[u8], (id, epoch, base): (i64, i16, i32)) -> BytesMut {
    let base = Sequence::from_i32(base).unwrap();
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(Some(ProducerSequence { id: ProducerId(id), epoch: ProducerEpoch(epoch), base }));
    builder.set_transactional(true).push(&NewRecord { value: Some(value), ..NewRecord::default() }).unwrap();
    builder.build().unwrap()
}

fn marker(id: i64, epoch: i16, decision: Decision, number: u32) -> Marker {
    Marker { producer: ProducerId(id), epoch: ProducerEpoch(epoch), decision, number }
}

/// Appends the next batch of a producer with epoch 0.
pub(super) fn send(volume: &mut Driver, id: i64, value: &[u8]) -> Result<Appended, AppendError> {
    let known = volume.transactions(&LOG).unwrap().producers().find(|known| known.id.0 == id);
    let base = known.and_then(|known| known.last_sequence).map_or(0, |last| last.to_i32() + 1);
    volume.append_as_leader(&LOG, in_transaction(value, (id, 0, base)), EPOCH, NOW, WALL_MS)
}

/// Ends the present transaction of a producer with epoch 0.
pub(super) fn end(volume: &mut Driver, id: i64, decision: Decision) -> Result<Appended, AppendError> {
    let known = volume.transactions(&LOG).unwrap().producers().find(|known| known.id.0 == id);
    let number = known.and_then(|known| known.last_number).unwrap_or(0).wrapping_add(1);
    let appended = volume.append_marker(&LOG, marker(id, 0, decision, number), EPOCH, NOW, WALL_MS);
    appended.map(|appended| appended.expect("the number is new"))
}

fn batches(volume: &mut Driver) -> Vec<(BatchHeader, Bytes)> {
    let log = volume.log(&LOG).unwrap();
    let (mut all, mut from) = (Vec::<(BatchHeader, Bytes)>::new(), log.log_start);
    while from < log.log_end {
        let read = volume.read(&LOG, from, log.log_end, 1 << 20).unwrap();
        all.extend(iter_batches(&read).map(Result::unwrap));
        from = all.last().unwrap().0.end_offset();
    }
    all
}

/// Compares the answers of the log with its batches. A decision is read from the record of its marker, as clients do.
pub(super) fn check(volume: &mut Driver, what: &str) {
    let all = batches(volume);
    let log = volume.log(&LOG).unwrap();
    let view = volume.transactions(&LOG).unwrap();
    if !view.is_certain() {
        return assert_eq!(view.stable_end(log.high_watermark), None, "{what}");
    }
    let (mut stable, mut settled) = (log.high_watermark, log.high_watermark);
    let mut next_markers = BTreeMap::new();
    for (header, bytes) in all.iter().rev().filter(|(header, _)| header.transactional) {
        let (id, at) = (header.producer.unwrap().id, header.base_offset);
        if header.control {
            let key = records(bytes, &Limits::REPLICA).unwrap().next().unwrap().unwrap().key.unwrap();
            next_markers.insert(id, (at, key[3] == 0));
            continue;
        }
        let next = next_markers.get(&id).copied();
        let listed: Vec<Offset> = view.aborted_among(bytes).iter().map(|it| it.marker_offset).collect();
        let aborted: Vec<Offset> = next.filter(|(_, aborts)| *aborts).map(|(at, _)| at).into_iter().collect();
        assert_eq!(listed, aborted, "{what}: the batch at {at}");
        stable = if next.is_none() { stable.min(at) } else { stable };
        settled = if next.is_none_or(|(at, _)| at >= log.high_watermark) { settled.min(at) } else { settled };
    }
    // A transaction whose first records are deleted begins at the log start.
    let is_beheaded = view.open().any(|open| open.first_offset < log.log_start);
    assert_eq!(
        view.stable_end(log.high_watermark),
        Some(if is_beheaded { log.log_start } else { stable }),
        "{what}"
    );
    assert!(
        view.settled_end() == settled || view.settled_end() == log.log_start && log.log_start > Offset::ZERO,
        "{what}"
    );
    let committed = all.iter().rev().filter(|(header, _)| header.base_offset < log.high_watermark);
    let last_record = committed.map(|(header, _)| header).find(|header| !header.control);
    assert_eq!(
        view.records_end(log.high_watermark).max(log.log_start),
        last_record.map_or(log.log_start, BatchHeader::end_offset),
        "{what}"
    );
}

struct Replica {
    disk: MemoryDisk,
    volume: Driver,
    now: Duration,
}

impl Replica {
    fn new() -> Self {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
        let (mut volume, _) = open(shared(&disk), NOW);
        volume.create_partition(LOG, small_segments(), NOW).unwrap();
        Self { disk, volume, now: NOW }
    }

    /// Another program takes every byte and inode, also those that become free later.
    fn fill(&mut self) {
        self.disk.set_greedy(true);
        self.pass(NOW);
        assert_eq!((self.disk.available_bytes(), self.volume.level().level), (0, DiskLevel::ReadOnly));
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        for _ in 0..3 {
            self.volume.observe(Observation::Sample(self.disk.space().unwrap()), self.now);
        }
        let guards = ReplicaGuards::from([(LOG, ReplicaGuard { leads: true, ..ReplicaGuard::default() })]);
        self.volume.tick(self.now, WALL_MS + u64::try_from(self.now.as_millis()).unwrap(), &guards);
    }

    fn restart(self, closes: bool, loss: Option<PowerLoss>) -> Self {
        let Self { disk, volume, now } = self;
        if closes {
            volume.close(WALL_MS).unwrap()
        } else {
            drop(volume)
        }
        loss.into_iter().for_each(|loss| disk.power_loss(loss));
        let (mut volume, _) = open(shared(&disk), now);
        volume.configure(&LOG, small_segments());
        Self { disk, volume, now }
    }

    fn end_offset(&self) -> Offset {
        self.volume.log(&LOG).unwrap().log_end
    }

    fn commit_all(&mut self) {
        let end = self.end_offset();
        self.volume.set_high_watermark(&LOG, end);
    }

    fn stable_end(&self) -> Option<u64> {
        let high_watermark = self.volume.log(&LOG).unwrap().high_watermark;
        self.volume.transactions(&LOG).unwrap().stable_end(high_watermark).map(Offset::get)
    }

    /// Copies from `leader` until it has all, or takes no more.
    fn follow(&mut self, leader: &mut Self) {
        while self.end_offset() < leader.end_offset() {
            let batches = leader.volume.read(&LOG, self.end_offset(), leader.end_offset(), 1 << 20).unwrap();
            if self.volume.append_as_follower(&LOG, batches, self.now, WALL_MS).is_err() {
                return;
            }
        }
    }

    fn segment_files(&self) -> Vec<String> {
        let dir = format!("partitions/{LOG}");
        let names = self.disk.list(&dir).unwrap().into_iter().map(|entry| format!("{dir}/{}", entry.name));
        names.filter(|name| name.ends_with(".log")).collect()
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Send(i64, usize),
    Plain,
    End(i64, Decision),
    /// The numbers are distances from the log end.
    Commit(u64),
    Truncate(u64),
    Trim(u64),
    Sync,
    Tick,
    Restart(bool, Option<PowerLoss>),
}

fn step() -> impl Strategy<Value = Step> {
    let decision = prop_oneof![Just(Decision::Abort), Just(Decision::Commit)];
    prop_oneof![
        8 => (1..4_i64, prop_oneof![10..200_usize, 5000..30_000_usize]).prop_map(|(id, bytes)| Step::Send(id, bytes)),
        1 => Just(Step::Plain),
        6 => (1..4_i64, decision).prop_map(|(id, decision)| Step::End(id, decision)),
        4 => (0..5_u64).prop_map(Step::Commit),
        2 => (0..6_u64).prop_map(Step::Truncate),
        1 => (0..20_u64).prop_map(Step::Trim),
        1 => Just(Step::Sync),
        2 => Just(Step::Tick),
        1 => any::<bool>().prop_map(|closes| Step::Restart(closes, None)),
        1 => any::<u64>().prop_map(|seed| Step::Restart(false, Some(PowerLoss::Tears { seed }))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if in_full() { 5000 } else { 100 }, max_shrink_iters: 500, ..ProptestConfig::default() })]

    #[test]
    fn the_answers_follow_from_the_batches_and_a_full_disk_ends_what_is_open(steps in prop::collection::vec(step(), 1..70)) {
        let mut replica = Replica::new();
        for (at, step) in steps.iter().enumerate() {
            let before_end = |distance: u64| offset(replica.end_offset().get().saturating_sub(distance));
            match *step {
                Step::Send(id, bytes) => drop(send(&mut replica.volume, id, &vec![1; bytes]).unwrap()),
                Step::Plain => drop(replica.volume.append_as_leader(&LOG, batch(&[b"x"], None), EPOCH, NOW, WALL_MS).unwrap()),
                Step::End(id, decision) => drop(end(&mut replica.volume, id, decision).unwrap()),
                Step::Commit(distance) => { let to = before_end(distance); replica.volume.set_high_watermark(&LOG, to) }
                Step::Truncate(distance) => { let to = before_end(distance); replica.volume.truncate_tail(&LOG, to).unwrap() }
                Step::Trim(distance) => { let to = before_end(distance); replica.volume.trim_head(&LOG, to).unwrap(); }
                Step::Sync => drop(replica.volume.sync(&LOG).unwrap()),
                Step::Tick => replica.pass(40 * NOW),
                Step::Restart(closes, loss) => replica = replica.restart(closes, loss),
            }
            prop_assert!(replica.stable_end().is_some());
            check(&mut replica.volume, &format!("step {at}"));
        }
        replica.fill();
        let open: Vec<_> = replica.volume.transactions(&LOG).unwrap().open().collect();
        for open in open {
            end(&mut replica.volume, open.producer.0, Decision::Abort).unwrap();
        }
        check(&mut replica.volume, "at the end");
    }
}

/// More markers than the spare room, a spare file or the rest of a block could take.
#[test]
fn every_open_transaction_ends_on_a_full_disk_also_after_rolls_idleness_and_restarts() {
    const OPEN: i64 = 1800;
    for restart in [None, Some(true), Some(false)] {
        let (mut leader, mut follower) = (Replica::new(), Replica::new());
        for id in 0..OPEN {
            let batch = in_transaction(b"x", (id, 0, 0));
            leader.volume.append_as_leader(&LOG, batch, EPOCH, NOW, WALL_MS).unwrap();
        }
        follower.follow(&mut leader);
        assert!(leader.segment_files().len() > 1);
        let [mut leader, mut follower] = [leader, follower].map(|mut replica| {
            replica.fill();
            replica.pass(60 * NOW);
            let mut replica = match restart {
                Some(closes) => replica.restart(closes, None),
                None => replica,
            };
            replica.fill();
            replica
        });
        let files = leader.segment_files().len();
        assert!(matches!(send(&mut leader.volume, 0, b"x"), Err(AppendError::OutOfSpace(_))));
        assert!(matches!(end(&mut leader.volume, OPEN, Decision::Abort), Err(AppendError::OutOfSpace(_))));
        for id in 0..OPEN {
            let marker = marker(id, 1, if id % 2 == 0 { Decision::Abort } else { Decision::Commit }, 1);
            leader.volume.append_marker(&LOG, marker, EPOCH, leader.now, WALL_MS).unwrap().unwrap();
        }
        assert_eq!(leader.segment_files().len(), files, "{restart:?}");
        follower.follow(&mut leader);
        for mut replica in [leader, follower] {
            replica.commit_all();
            // No checkpoint has room for so many producers and aborted transactions.
            let mut replica = replica.restart(true, None);
            assert_eq!(replica.stable_end(), Some(2 * OPEN.cast_unsigned()), "{restart:?}");
            check(&mut replica.volume, "at the end");
        }
    }
}

#[test]
fn a_full_follower_takes_the_batches_in_flight_as_far_as_its_markers_keep_their_room() {
    let (mut leader, mut follower) = (Replica::new(), Replica::new());
    for replica in [&mut leader, &mut follower] {
        replica.volume.configure(&LOG, LogSettings::default());
    }
    send(&mut leader.volume, 1, b"first").unwrap();
    follower.follow(&mut leader);
    follower.fill();
    send(&mut leader.volume, 2, &[2; 50_000]).unwrap();
    end(&mut leader.volume, 1, Decision::Commit).unwrap();
    send(&mut leader.volume, 2, &[2; 900_000]).unwrap();
    follower.follow(&mut leader);
    assert_eq!(follower.end_offset(), offset(3));
    end(&mut follower.volume, 2, Decision::Abort).expect("as the next leader");
    check(&mut follower.volume, "follower");
}

#[test]
fn a_spare_file_takes_the_marker_if_a_truncation_has_lost_its_room() {
    let mut replica = Replica::new();
    // The batch ends just before the end of a block.
    let first = send(&mut replica.volume, 1, &[1; 4000]).unwrap();
    send(&mut replica.volume, 1, b"never committed").unwrap();
    replica.fill();
    replica.volume.truncate_tail(&LOG, first.end_offset).unwrap();
    end(&mut replica.volume, 1, Decision::Abort).unwrap();
    assert_eq!(replica.segment_files().len(), 2);
    check(&mut replica.volume, "at the end");
}

#[test]
fn an_idle_log_without_open_transactions_gives_its_room_back() {
    let mut replica = Replica::new();
    let free = replica.disk.available_bytes();
    send(&mut replica.volume, 1, b"x").unwrap();
    replica.pass(60 * NOW);
    assert!(free - replica.disk.available_bytes() > 64 << 10);
    end(&mut replica.volume, 1, Decision::Commit).unwrap();
    replica.commit_all();
    replica.pass(60 * NOW);
    assert_eq!(free - replica.disk.available_bytes(), 4096);
}

#[test]
fn repeated_and_outdated_markers_change_nothing_and_epochs_fence() {
    let Replica { mut volume, .. } = Replica::new();
    let send = |volume: &mut Driver, sequence| {
        let appended = volume.append_as_leader(&LOG, in_transaction(b"x", sequence), EPOCH, NOW, WALL_MS);
        appended.map(|appended| appended.base_offset.get())
    };
    let end = |volume: &mut Driver, epoch, decision, number| {
        let appended = volume.append_marker(&LOG, marker(1, epoch, decision, number), EPOCH, NOW, WALL_MS);
        appended.unwrap().map(|appended| appended.base_offset.get())
    };
    assert_eq!(send(&mut volume, (1, 0, 0)), Ok(0));
    assert_eq!(end(&mut volume, 0, Decision::Abort, 1), Some(1));
    assert_eq!(send(&mut volume, (1, 0, 1)), Ok(2), "sequences go on in the same epoch");
    assert_eq!(
        end(&mut volume, 0, Decision::Abort, 1),
        None,
        "a repeated marker spares the next transaction"
    );
    let still_open = Err(AppendError::TransactionOpen { first_offset: offset(2) });
    assert_eq!(send(&mut volume, (1, 1, 0)), still_open, "the marker of the old epoch comes first");
    let plain = volume.append_as_leader(&LOG, batch(&[b"x"], Some((1, 0, 2))), EPOCH, NOW, WALL_MS);
    assert_eq!(plain.map(|_| 0), still_open);
    assert_eq!(end(&mut volume, 1, Decision::Commit, 2), Some(3));
    assert_eq!(send(&mut volume, (1, 0, 2)), Err(AppendError::ProducerFenced));
    assert_eq!(send(&mut volume, (1, 0, 1)), Ok(2), "a duplicate is in the log all the same");
    assert_eq!(
        send(&mut volume, (1, 1, 2)),
        Err(AppendError::OutOfOrderSequence { expected: Sequence::ZERO })
    );
    assert_eq!(send(&mut volume, (1, 1, 0)), Ok(4));
    assert_eq!(end(&mut volume, 1, Decision::Commit, 2), None, "it has the epoch of the next transaction");
    assert_eq!(end(&mut volume, 0, Decision::Abort, 9), None);
    assert_eq!(end(&mut volume, 2, Decision::Abort, 3), Some(5));
    volume.truncate_tail(&LOG, offset(5)).unwrap();
    assert_eq!(end(&mut volume, 1, Decision::Commit, 2), None, "also after a truncation");
    assert_eq!(end(&mut volume, 2, Decision::Abort, 3), Some(5));
    check(&mut volume, "at the end");
}

#[test]
fn age_size_and_pressure_pass_an_open_transaction_and_it_still_ends_on_a_full_disk() {
    for (settings, want) in [
        (LogSettings { retention_age_max: Some(NOW), ..small_segments() }, 0),
        (LogSettings { retention_bytes_max: Some(1), ..small_segments() }, 0),
        (
            LogSettings { on_pressure: OnPressure::Trim, min_retention: Duration::ZERO, ..small_segments() },
            1 << 30,
        ),
    ] {
        let mut replica = Replica::new();
        for at in 0..30 {
            if at == 15 {
                send(&mut replica.volume, 1, b"open").unwrap();
            }
            replica.volume.append_as_leader(&LOG, batch(&[&[0; 20_000]], None), EPOCH, NOW, WALL_MS).unwrap();
        }
        replica.commit_all();
        replica.volume.configure(&LOG, settings);
        assert_eq!(replica.stable_end(), Some(15));
        for _ in 0..3 {
            replica.volume.reclaim_now(Want { bytes: want, inodes: 0 });
            replica.pass(60 * NOW);
        }
        assert!(replica.volume.log(&LOG).unwrap().log_start.get() >= 28);
        // A slower copy may still have the record, and needs the marker. No limit empties the log from now on, because the
        // other program would take the room that this frees for a moment.
        replica.volume.configure(&LOG, small_segments());
        replica.fill();
        end(&mut replica.volume, 1, Decision::Commit).unwrap();
        replica.commit_all();
        assert_eq!(replica.stable_end(), Some(32));
    }
}

#[test]
fn a_producer_goes_on_after_its_records_were_deleted_and_is_not_forgotten_in_a_transaction() {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let settings = crate::volume::VolumeSettings { producers_max: 4, ..settings() };
    let (mut volume, _) = Driver::open(shared(&disk), settings, NOW, WALL_MS).unwrap();
    volume.create_partition(LOG, small_segments(), NOW).unwrap();
    send(&mut volume, 1, b"x").unwrap();
    for id in 2..50 {
        let hours = 3600 * NOW * u32::try_from(id).unwrap();
        let wall_ms = WALL_MS + u64::try_from(hours.as_millis()).unwrap();
        volume.tick(hours, wall_ms, &crate::volume::ReplicaGuards::new());
        volume.append_as_leader(&LOG, batch(&[b"x"], Some((id, 0, 0))), EPOCH, hours, wall_ms).unwrap();
    }
    let next = |volume: &mut Driver, base| {
        volume
            .append_as_leader(&LOG, in_transaction(b"x", (1, 0, base)), EPOCH, NOW, WALL_MS)
            .map(|it| it.duplicate)
    };
    assert_eq!((next(&mut volume, 0), next(&mut volume, 1)), (Ok(true), Ok(false)));
    volume.set_high_watermark(&LOG, offset(50));
    volume.delete_records(&LOG, offset(50)).unwrap();
    assert_eq!(next(&mut volume, 2), Ok(false));
    end(&mut volume, 1, Decision::Abort).unwrap();
    check(&mut volume, "at the end");
}

#[test]
fn a_log_that_may_lack_a_marker_answers_nothing_until_it_is_repaired() {
    for (loses_checkpoint, is_repaired) in [(false, true), (true, true), (true, false)] {
        let (mut whole, mut replica) = (Replica::new(), Replica::new());
        for decision in [Decision::Commit, Decision::Abort].repeat(6) {
            send(&mut whole.volume, 1, &[1; 20_000]).unwrap();
            end(&mut whole.volume, 1, decision).unwrap();
            replica.follow(&mut whole);
        }
        replica.commit_all();
        let (files, Replica { disk, volume, now }) = (replica.segment_files(), replica);
        volume.close(WALL_MS).unwrap();
        disk.remove_file(&files[1]).unwrap();
        if loses_checkpoint {
            disk.remove_file(&format!("partitions/{LOG}/checkpoint")).unwrap();
        }
        let mut replica = Replica { volume: open(shared(&disk), now).0, disk, now };
        replica.commit_all();
        replica.pass(NOW);
        assert_eq!(replica.stable_end(), (!loses_checkpoint).then_some(24));
        if loses_checkpoint {
            assert_eq!(end(&mut replica.volume, 1, Decision::Abort), Err(AppendError::TransactionsUnknown));
            assert_eq!(send(&mut replica.volume, 2, b"x"), Err(AppendError::TransactionsUnknown));
        }
        let hole = replica.volume.damaged(&LOG).next().unwrap();
        if is_repaired {
            let batches = whole.volume.read(&LOG, hole.from, hole.to, 1 << 20).unwrap();
            replica.volume.repair(&LOG, batches, NOW).unwrap();
            replica.pass(NOW);
            check(&mut replica.volume, "repaired");
        } else {
            replica.volume.repairs().give_up(&LOG, hole.from, hole.to, true);
        }
        assert_eq!(replica.stable_end(), Some(24));
    }
}

#[test]
fn a_power_loss_after_all_was_trimmed_leaves_no_hole() {
    for seed in 0..200 {
        let mut replica = Replica::new();
        let plain = |replica: &mut Replica| {
            replica.volume.append_as_leader(&LOG, batch(&[b"x"], None), EPOCH, NOW, WALL_MS).unwrap();
        };
        send(&mut replica.volume, 1, &[1; 10]).unwrap();
        send(&mut replica.volume, 1, &[1; 10]).unwrap();
        replica.volume.trim_head(&LOG, offset(2)).unwrap();
        plain(&mut replica);
        replica.volume.trim_head(&LOG, offset(3)).unwrap();
        send(&mut replica.volume, 1, &[1; 10]).unwrap();
        plain(&mut replica);
        let mut replica = replica.restart(false, Some(PowerLoss::Tears { seed }));
        assert!(!replica.volume.log(&LOG).unwrap().damaged, "seed {seed}");
        assert!(replica.stable_end().is_some(), "seed {seed}");
        check(&mut replica.volume, &format!("seed {seed}"));
    }
}
