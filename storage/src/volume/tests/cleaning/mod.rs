//! Compacted logs. After every test, each copy must fold into the same map as the writes.

mod basics;
mod copies;
mod faults;
mod model;
mod room;
mod transactions;
mod waiting_tombstones;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{
    BatchBuilder, BatchHeader, Compression, Decision, Limits, Marker, NewRecord, ProducerSequence, Record,
    Sequence, iter_batches, records,
};
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId};

use super::world::{WALL_MS, offset, settings, shared};
use crate::fs::faulty::{Faults, FaultyDisk};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::fs::{Disk, OpenMode, SharedDisk};
use crate::inspect::FindingKind;
use crate::log::{AppendError, Appended, CleaningBounds, CleaningPolicy, CleaningView, LogSettings};
use crate::segment::{FileKind, IndexFile, IndexKind, parse_name, path_of};
use crate::space::Observation;
use crate::volume::{Driver, OpenReport, ReplicaGuard, ReplicaGuards, VolumeEvent, VolumeSettings};

const LOG: PartitionId = PartitionId { topic_id: TopicId([7; 16]), index: 0 };
const RETENTION: Duration = Duration::from_secs(100);
const SECOND: Duration = Duration::from_secs(1);
const MIB: u64 = 1 << 20;
/// Producers from this id on use transactions.
const TRANSACTIONAL: i64 = 20;
/// This producer aborts all its transactions.
const ABORTING: i64 = 29;

/// A key, and the length of its value. `None` deletes the key.
type Write = (u32, Option<usize>);

fn policy() -> CleaningPolicy {
    CleaningPolicy { delete_retention: RETENTION, ..CleaningPolicy::default() }
}

fn compacted(policy: CleaningPolicy) -> LogSettings {
    LogSettings { segment_bytes_max: 64 << 10, cleaning: Some(policy), ..LogSettings::default() }
}

/// Only pressure or an order starts a pass.
fn lazy() -> LogSettings {
    compacted(CleaningPolicy { dirty_ratio_ppm: 1_000_000, ..policy() })
}

fn key(number: u32) -> Bytes {
    format!("key-{number}").into()
}

/// The records that were appended.
#[derive(Clone, Default)]
struct History(BTreeMap<Offset, Record>);

fn fold<'a>(records: impl IntoIterator<Item = &'a Record>) -> BTreeMap<Bytes, Offset> {
    let mut map = BTreeMap::new();
    for record in records {
        let key = record.key.clone().unwrap_or_else(|| record.offset.to_string().into());
        match record.value {
            Some(_) => map.insert(key, record.offset),
            None => map.remove(&key),
        };
    }
    map
}

impl History {
    fn add(&mut self, batch: &Bytes, base: Offset) {
        for record in records(batch, &Limits::REPLICA).unwrap().map(Result::unwrap) {
            let at = offset(base.get() + record.offset.get());
            self.0.insert(at, Record { offset: at, ..record });
        }
    }

    fn truncate(&mut self, to: Offset) {
        self.0.split_off(&to);
    }

    /// Checks that the copy has only records as they were written, and the last value of each key.
    fn check(&self, copy: &mut Replica, what: &str) {
        let found = copy.records();
        for record in &found {
            assert!(
                self.0.get(&record.offset) == Some(record),
                "{what}: the record at {} differs",
                record.offset
            );
        }
        let start = copy.volume.log(&LOG).unwrap().log_start;
        let (found, written) = (fold(&found), fold(self.0.range(start..).map(|(_, record)| record)));
        let differs = |key: &&Bytes| found.get(*key) != written.get(*key);
        if let Some(key) = found.keys().chain(written.keys()).find(differs) {
            panic!("{what}: {key:?} is at {:?}, but was written at {:?}", found.get(key), written.get(key));
        }
    }
}

/// Encodes one batch. Each value and each timestamp differs from its neighbours.
fn batch_of(writes: &[Write], salt: u64, compression: Compression, producer: Option<(i64, i32)>) -> BytesMut {
    let mut builder = BatchBuilder::new(compression);
    for (n, (number, length)) in (salt..).zip(writes) {
        let value =
            length.map(|length| n.to_le_bytes().into_iter().cycle().take(length).collect::<Vec<u8>>());
        let (key, timestamp_ms) = (key(*number), i64::try_from(WALL_MS + n).unwrap());
        builder
            .push(&NewRecord { key: Some(&key), value: value.as_deref(), timestamp_ms, headers: &[] })
            .unwrap();
    }
    builder.set_producer(producer.map(|(id, base)| ProducerSequence {
        id: ProducerId(id),
        epoch: ProducerEpoch(0),
        base: Sequence::from_i32(base).unwrap(),
    }));
    builder.set_transactional(producer.is_some_and(|(id, _)| id >= TRANSACTIONAL));
    builder.build().unwrap()
}

/// A volume with one compacted log.
struct Replica {
    memory: MemoryDisk,
    disk: SharedDisk,
    faults: Faults,
    volume: Driver,
    of_volume: VolumeSettings,
    of_log: LogSettings,
    now: Duration,
    epoch: LeaderEpoch,
    /// A power loss has taken writes that were not synced.
    is_torn: bool,
    /// The ends of the log after and before each crash.
    broken_ends: Vec<std::ops::RangeInclusive<Offset>>,
}

impl Replica {
    fn new(of_log: LogSettings) -> Self {
        Self::on(MemoryDiskSettings::plain(64 * MIB), settings(), of_log)
    }

    fn on(of_disk: MemoryDiskSettings, of_volume: VolumeSettings, of_log: LogSettings) -> Self {
        let memory = MemoryDisk::new(of_disk);
        let (disk, faults) = FaultyDisk::new(shared(&memory));
        let disk: SharedDisk = Arc::new(disk);
        let (mut volume, _) =
            Driver::open(Arc::clone(&disk), of_volume.clone(), Duration::ZERO, WALL_MS).unwrap();
        volume.create_partition(LOG, of_log.clone(), Duration::ZERO).unwrap();
        Self {
            memory,
            disk,
            faults,
            volume,
            of_volume,
            of_log,
            now: Duration::ZERO,
            epoch: LeaderEpoch(1),
            is_torn: false,
            broken_ends: Vec::new(),
        }
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS + u64::try_from(self.now.as_millis()).unwrap()
    }

    fn configure(&mut self, of_log: LogSettings) {
        self.volume.configure(&LOG, of_log.clone());
        self.of_log = of_log;
    }

    /// Ends the process, with or without a power loss, and lets `meanwhile` at the files.
    fn reopen(mut self, loss: Option<PowerLoss>, meanwhile: impl FnOnce(&MemoryDisk)) -> (Self, OpenReport) {
        let (order, wall_ms) = (self.volume.order(), self.wall_ms());
        self.is_torn |= loss.is_some();
        let end = self.end();
        drop(self.volume);
        self.faults.disarm();
        loss.into_iter().for_each(|loss| self.memory.power_loss(loss));
        meanwhile(&self.memory);
        let report;
        (self.volume, report) =
            Driver::open(Arc::clone(&self.disk), self.of_volume.clone(), self.now, wall_ms).unwrap();
        self.broken_ends.push(self.end()..=end);
        self.volume.set_order(order);
        self.volume.configure(&LOG, self.of_log.clone());
        (self, report)
    }

    fn restart(self, loss: Option<PowerLoss>, what: &str) -> Self {
        let (copy, report) = self.reopen(loss, |_| {});
        assert!(report.damaged.is_empty() && report.failed.is_empty(), "{what}: {report:?}");
        assert_eq!(report.unknown_entries, 0, "{what}");
        copy
    }

    fn end(&self) -> Offset {
        self.volume.log(&LOG).unwrap().log_end
    }

    fn bytes(&self) -> u64 {
        self.volume.log(&LOG).unwrap().bytes
    }

    fn view(&self) -> CleaningView {
        self.volume.cleaning(&LOG).unwrap()
    }

    /// Appends without a commit.
    fn append(&mut self, history: &mut History, batch: BytesMut) -> Result<Appended, AppendError> {
        let (bytes, wall_ms) = (batch.clone().freeze(), self.wall_ms());
        let appended = self.volume.append_as_leader(&LOG, batch, self.epoch, self.now, wall_ms)?;
        if !appended.duplicate {
            history.add(&bytes, appended.base_offset);
        }
        Ok(appended)
    }

    /// Appends the next batch of a transactional producer, without a commit.
    fn send(&mut self, history: &mut History, id: i64, writes: &[Write]) -> Result<Appended, AppendError> {
        let known = self.volume.transactions(&LOG).unwrap().producers().find(|known| known.id.0 == id);
        let base = known.and_then(|known| known.last_sequence).map_or(0, |last| last.to_i32() + 1);
        self.append(history, batch_of(writes, self.end().get(), Compression::None, Some((id, base))))
    }

    /// Appends a marker if the producer has an open transaction.
    fn decide(&mut self, id: i64, decision: Decision) -> Result<Option<Appended>, AppendError> {
        let known = self.volume.transactions(&LOG).unwrap().producers().find(|known| known.id.0 == id);
        let Some(known) = known.filter(|known| known.open.is_some()) else { return Ok(None) };
        let number = known.last_number.unwrap_or(0).wrapping_add(1);
        let (marker, wall_ms) =
            (Marker { producer: known.id, epoch: known.epoch, decision, number }, self.wall_ms());
        self.volume.append_marker(&LOG, marker, self.epoch, self.now, wall_ms)
    }

    fn commit(&mut self) {
        let end = self.end();
        self.volume.set_high_watermark(&LOG, end);
    }

    /// Appends and commits batches of at most four records.
    fn write(&mut self, history: &mut History, writes: impl IntoIterator<Item = Write>) {
        for writes in writes.into_iter().collect::<Vec<_>>().chunks(4) {
            self.append(history, batch_of(writes, self.end().get(), Compression::None, None)).unwrap();
        }
        self.commit();
    }

    /// Lets time pass, with a sample and a tick at its end.
    fn wait(&mut self, time: Duration) -> Vec<VolumeEvent> {
        self.now += time;
        let guards = ReplicaGuards::from_iter(
            self.volume
                .partitions()
                .into_iter()
                .map(|log| (log, ReplicaGuard { leads: true, ..Default::default() })),
        );
        let wall_ms = self.wall_ms();
        let mut events = self.volume.observe(Observation::Sample(self.memory.space().unwrap()), self.now);
        events.extend(self.volume.tick(self.now, wall_ms, &guards));
        events
    }

    /// Asks for a pass over all records.
    fn ask(&mut self, drop_below: Offset) {
        let clean_to = self.end();
        self.volume.set_cleaning_bounds(&LOG, CleaningBounds { drop_below, clean_to });
    }

    fn clean(&mut self, drop_below: Offset) {
        self.ask(drop_below);
        self.wait(2 * SECOND);
        self.volume.run_jobs();
    }

    /// All batches. Checks that each begins where the last one ended.
    fn batches(&mut self) -> Vec<(BatchHeader, Bytes)> {
        let view = self.volume.log(&LOG).unwrap();
        let (mut from, mut all) = (view.log_start, Vec::new());
        while from < view.log_end {
            let bytes = self.volume.read(&LOG, from, view.log_end, 20_000).unwrap();
            assert!(!bytes.is_empty(), "a read at {from} gives something");
            for (header, bytes) in iter_batches(&bytes).map(Result::unwrap) {
                assert!(header.base_offset == from || (all.is_empty() && header.base_offset < from));
                from = header.end_offset();
                all.push((header, bytes));
            }
        }
        all
    }

    /// The records that are committed or will be.
    fn records(&mut self) -> Vec<Record> {
        let (start, mut all) = (self.volume.log(&LOG).unwrap().log_start, self.batches());
        let transactions = self.volume.transactions(&LOG).unwrap();
        assert!(transactions.is_certain());
        let doomed_from =
            transactions.open_of(ProducerId(ABORTING)).map_or(Offset::MAX, |open| open.first_offset);
        all.retain(|(header, bytes)| {
            let is_doomed =
                header.producer.is_some_and(|it| it.id.0 == ABORTING) && header.base_offset >= doomed_from;
            !header.control && !is_doomed && transactions.aborted_among(bytes).is_empty()
        });
        let all = all.into_iter().flat_map(|(_, bytes)| records(&bytes, &Limits::REPLICA).unwrap());
        all.map(Result::unwrap).filter(|record| record.offset >= start).collect()
    }

    fn has_key(&mut self, number: u32) -> bool {
        self.records().iter().any(|record| record.key == Some(key(number)))
    }

    /// Copies one answer of at most `bytes`. Returns false if nothing is left.
    fn fetch(&mut self, leader: &mut Self, bytes: usize) -> Result<bool, AppendError> {
        let end = leader.end();
        let (batches, wall_ms) = (leader.volume.read(&LOG, self.end(), end, bytes).unwrap(), self.wall_ms());
        if !batches.is_empty() {
            self.volume.append_as_follower(&LOG, &batches, self.now, wall_ms)?;
        }
        self.volume.set_high_watermark(&LOG, leader.volume.log(&LOG).unwrap().high_watermark);
        Ok(!batches.is_empty())
    }

    fn catch_up(&mut self, leader: &mut Self) {
        while self.fetch(leader, 20_000).unwrap() {}
    }

    /// Reads everything, and fills all damaged ranges from another copy.
    fn repair(&mut self, other: &mut Self, bytes: usize) -> Result<(), AppendError> {
        self.find_damage();
        loop {
            let Some(range) = self.volume.damaged(&LOG).next() else { return Ok(()) };
            let end = other.end();
            let batches = other.volume.read(&LOG, range.from, end, bytes).unwrap();
            self.volume.repair(&LOG, batches, self.now)?;
        }
    }

    fn find_damage(&mut self) {
        let (mut from, end) = (self.volume.log(&LOG).unwrap().log_start, self.end());
        while from < end {
            from = match self.volume.read(&LOG, from, end, 1 << 20) {
                Ok(bytes) => iter_batches(&bytes).last().unwrap().unwrap().0.end_offset(),
                Err(crate::log::ReadError::Damaged { to, .. }) => to,
                Err(_) => return,
            };
        }
    }

    /// Checks what `plimsoll log verify` checks, and that the directory has no other segment than the log.
    fn check_files(&self, what: &str) {
        verify(&self.memory, self.is_torn, what);
        let (logs, dir) = (log_files(&self.memory), crate::recovery::dir_of(LOG));
        assert_eq!(logs.len(), self.volume.log(&LOG).unwrap().segments, "{what}");
        for entry in self.memory.list(&dir).unwrap().into_iter().filter(|entry| entry.name != "checkpoint") {
            let (base, _) = parse_name(&entry.name).expect(what);
            // A roll that breaks off leaves indexes.
            let is_rolled = self.broken_ends.iter().any(|ends| ends.contains(&base));
            assert!(is_rolled || logs.contains(&path_of(&dir, base, FileKind::Log)), "{what}: {entry:?}");
        }
    }
}

/// Only cleaning syncs indexes. So a power loss may tear the others. A crash between the renames of a swap leaves the new
/// segment with the old indexes, which have no seal then.
fn verify(disk: &MemoryDisk, is_torn: bool, what: &str) {
    let is_unsealed = |path: &str| {
        let (base, kind) = parse_name(path.rsplit('/').next().unwrap()).unwrap();
        let kind = if kind == FileKind::Index { IndexKind::Offsets } else { IndexKind::Times };
        let is_active =
            log_files(disk).last() == Some(&path_of(&crate::recovery::dir_of(LOG), base, FileKind::Log));
        !is_active
            && IndexFile::new(disk.open(path, OpenMode::Read).unwrap(), kind, base)
                .read_seal()
                .unwrap()
                .is_none()
    };
    for log in crate::inspect::find_logs(disk).unwrap() {
        let verified = log.verify(disk).unwrap();
        let damage = verified.findings.iter().filter(|found| found.kind.is_damage());
        let mut counted =
            damage.filter(|found| found.kind != FindingKind::Index || !(is_torn || is_unsealed(&found.file)));
        assert!(counted.next().is_none(), "{what}: {:?}", verified.findings);
    }
}

fn log_files(disk: &MemoryDisk) -> Vec<String> {
    let dir = crate::recovery::dir_of(LOG);
    let names = disk.list(&dir).unwrap().into_iter().filter(|entry| entry.name.ends_with(".log"));
    names.map(|entry| format!("{dir}/{}", entry.name)).collect()
}

/// Flips a byte of a file, at this many hundredths of its length. Spares the leader epochs, because no read checks them.
fn spoil(disk: &MemoryDisk, path: &str, percent: u64) {
    let file = disk.open(path, OpenMode::Write).unwrap();
    let mut bytes = vec![0; file.len().unwrap().try_into().unwrap()];
    file.read_at(&mut bytes, 0).unwrap();
    let (wanted, mut start) = (bytes.len() * usize::try_from(percent).unwrap() / 100, 0);
    while let Some(header) =
        BatchHeader::parse(&bytes[start..]).ok().filter(|header| start + header.size_bytes <= wanted)
    {
        start += header.size_bytes;
    }
    let at = if (12..16).contains(&(wanted - start)) { wanted + 10 } else { wanted };
    file.write_at(&[!bytes[at]], at.try_into().unwrap()).unwrap();
    file.sync_data().unwrap();
}

/// Values of 500 bytes. Every second key is new, the others are among the first ten. So half of each segment stays.
fn half_live(count: u32) -> impl Iterator<Item = Write> {
    (0..count).map(|n| (if n % 2 == 0 { 100 + n } else { n % 10 }, Some(500)))
}

/// Values of 500 bytes for the first ten keys.
fn few_keys(count: u32) -> impl Iterator<Item = Write> {
    (0..count).map(|n| (n % 10, Some(500)))
}
