//! Stores that grow: how far, on full disks, with copies of other sizes, and with a failure at each call.

use super::*;
use crate::fs::{Disk, OpenMode};
use crate::offsets::{StoreRoom, StoreSize};
use crate::space::Observation;

const FIRST_BYTES: u64 = 64 << 10;
const NOW: Duration = Duration::from_millis(1);

/// A copy of the store .
struct Replica {
    memory: MemoryDisk,
    volume: Driver,
}

impl Replica {
    fn new(capacity_bytes: u64) -> Self {
        let memory = MemoryDisk::new(MemoryDiskSettings::plain(capacity_bytes));
        Self::on(memory.clone(), Arc::new(memory))
    }

    fn on(memory: MemoryDisk, disk: SharedDisk) -> Self {
        let (mut volume, report) = open(disk);
        assert!(report.damaged.is_empty() && report.failed.is_empty(), "{report:?}");
        create(&mut volume);
        let mut copy = Self { memory, volume };
        copy.sample();
        copy
    }

    fn restart(self, loss: Option<PowerLoss>) -> Self {
        let Self { memory, volume } = self;
        drop(volume);
        loss.into_iter().for_each(|loss| memory.power_loss(loss));
        Self::on(memory.clone(), Arc::new(memory))
    }

    fn sample(&mut self) {
        self.volume.observe(Observation::Sample(self.memory.space().unwrap()), NOW);
        self.tick();
    }

    fn tick(&mut self) {
        self.volume.tick(NOW, WALL_MS, &ReplicaGuards::new());
    }

    fn fill(&mut self) {
        self.memory.set_greedy(true);
        self.memory.take_all_inodes();
        self.sample();
    }

    fn room(&self) -> StoreRoom {
        self.volume.offsets_room(&AREA).unwrap()
    }

    fn run_jobs(&mut self) {
        for job in self.volume.take_jobs() {
            self.volume.job_done(job.run().unwrap());
        }
    }

    /// Commits as the worker of a leader does, which holds a commit while the store grows.
    fn commit(&mut self, changes: &[Change], mut follower: Option<&mut Self>) -> Result<(), OffsetsError> {
        for _ in 0..100 {
            let size = follower.as_ref().map_or(StoreSize::UNLIMITED, |follower| follower.room().size);
            self.volume.offset_stores_mut().lead_growth(&AREA, size, LeaderEpoch(1), WALL_MS)?;
            self.tick();
            let done = self.volume.offset_stores_mut().commit(&AREA, changes, LeaderEpoch(1), NOW, WALL_MS);
            self.run_jobs();
            let end = self.volume.sync(&AREA).map_err(AppendError::Temporary)?;
            if let Some(follower) = &mut follower {
                follower.volume.offset_stores_mut().follow_growth(&AREA, self.room().wanted_bytes);
                follower.tick();
                copy(&mut self.volume, &mut follower.volume);
            }
            self.volume.set_high_watermark(&AREA, end);
            let _ = self.volume.settle_offsets(&AREA);
            if done != Err(OffsetsError::Busy) {
                return done.map(drop);
            }
        }
        Err(OffsetsError::Busy)
    }
}

/// A name of the length of a UUID.
fn name(group: u64) -> String {
    format!("{group:036}")
}

/// A commit in 50 partitions.
fn all(group: u64, to: u64) -> Vec<Change> {
    let value = OffsetValue {
        offset: offset(to),
        leader_epoch: LeaderEpoch(1),
        owner_epoch: 1,
        committed_ms: WALL_MS,
        metadata: String::new(),
    };
    let change =
        |index| Change::Offset { group: name(group), partition: key(index), value: Some(value.clone()) };
    (0..50).map(change).collect()
}

fn stored(copy: &Replica, group: u64) -> Option<u64> {
    Some(copy.volume.offsets(&AREA)?.offset(&name(group), &key(49))?.offset.get())
}

/// Adds groups until one is refused. Returns their number.
fn add_until_full(leader: &mut Replica, mut follower: Option<&mut Replica>) -> u64 {
    let refused = |group| Some((group, leader.commit(&all(group, 1), follower.as_deref_mut()).err()?));
    let (groups, error) = (0..10_000).find_map(refused).unwrap();
    assert!(matches!(error, OffsetsError::Full { .. }), "{error}");
    groups
}

#[test]
fn an_area_grows_to_its_share_of_the_volume_and_tells_its_limit_before() {
    let mut copy = Replica::new(16 << 20);
    assert_eq!(copy.room().keys_limit_bytes, 256 << 10);
    let used = copy.volume.facts().used_bytes;
    let groups = add_until_full(&mut copy, None);
    let room = copy.room();
    assert_eq!((room.size.bytes, groups), (1 << 20, 138));
    assert!(room.keys_bytes * 100 / room.keys_limit_bytes >= 99, "{room:?}");
    assert_eq!(copy.volume.facts().used_bytes - used, (1 << 20) - FIRST_BYTES);
    let table = copy.volume.offsets(&AREA).cloned();
    assert_eq!(copy.restart(Some(PowerLoss::LosesAllUnsynced)).volume.offsets(&AREA), table.as_ref());
}

#[test]
fn a_follower_that_could_not_grow_stops_only_new_keys_and_can_lead_on_a_full_disk() {
    let (mut leader, mut follower) = (Replica::new(16 << 20), Replica::new(16 << 20));
    for group in 0..20 {
        leader.commit(&all(group, 1), Some(&mut follower)).unwrap();
    }
    // The follower finds its disk full only after the leader has grown.
    follower.memory.set_greedy(true);
    let groups = add_until_full(&mut leader, Some(&mut follower));
    assert!(
        leader.room().size.bytes > follower.room().size.bytes && follower.room().size.bytes > FIRST_BYTES
    );
    assert!(follower.room().keys_bytes * 100 / follower.room().keys_limit_bytes >= 90);
    for to in 2..12 {
        leader.fill();
        follower.fill();
        for group in 0..groups {
            leader.commit(&all(group, to), Some(&mut follower)).unwrap();
        }
        assert_eq!(leader.volume.offsets(&AREA), follower.volume.offsets(&AREA));
        (leader, follower) = (follower.restart(None), leader);
    }
}

#[test]
fn a_small_copy_takes_no_record_of_a_grown_log_before_it_has_grown() {
    let (mut leader, mut follower) = (Replica::new(16 << 20), Replica::new(8 << 20));
    add_until_full(&mut leader, None);
    let log = leader.volume.log(&AREA).unwrap();
    follower.volume.trim_head(&AREA, log.log_start).unwrap();
    follower.volume.offset_stores_mut().follow_growth(&AREA, 512 << 10);
    follower.tick();
    let snapshot = leader.volume.read(&AREA, log.log_start, log.log_end, 1).unwrap();
    assert!(snapshot.len() < 512 << 10 && follower.room().size.bytes == 512 << 10);
    assert!(follower.volume.append_as_follower(&AREA, snapshot, NOW, 1).is_err());
    // It goes beyond the share of its own volume.
    follower.volume.offset_stores_mut().follow_growth(&AREA, leader.room().wanted_bytes);
    follower.tick();
    copy(&mut leader.volume, &mut follower.volume);
    assert_eq!(leader.volume.offsets(&AREA), follower.volume.offsets(&AREA));
}

/// Appends changes in the plain format, as version 0.1 wrote them.
fn append_plain(copy: &mut Replica, changes: &[Change]) {
    let mut batch = crate::offsets::record::encode(changes, false, WALL_MS).unwrap();
    let base = copy.volume.log(&AREA).unwrap().log_end;
    plimsoll_proto::batch::stamp(&mut batch, base, LeaderEpoch(1)).unwrap();
    copy.volume.append_as_follower(&AREA, batch.freeze(), Duration::ZERO, 1).unwrap();
    let end = copy.volume.sync(&AREA).unwrap();
    copy.volume.set_high_watermark(&AREA, end);
}

#[test]
fn an_area_in_the_plain_format_keeps_its_offsets_and_grows() {
    let (mut old, before) = (Replica::new(16 << 20), 2);
    (0..before).for_each(|group| append_plain(&mut old, &all(group, 1)));
    let mut raised = old.restart(None);
    assert!((0..before).all(|group| stored(&raised, group) == Some(1)));
    assert_eq!(add_until_full(&mut raised, None), 138);
}

#[test]
fn a_frame_that_ends_with_the_file_is_trimmed_before_the_file_grows() {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(16 << 20));
    let (mut volume, _) = open(Arc::new(memory.clone()));
    create(&mut volume);
    let mut old = Replica { memory: memory.clone(), volume };
    let groups = 2;
    (0..groups).for_each(|group| append_plain(&mut old, &all(group, 1)));
    old.volume.close(WALL_MS).unwrap();
    // Cuts the file behind a frame at the end of a block, as if an earlier build had filled the ring exactly.
    let file = memory.open(&format!("partitions/{AREA}/offsets-area"), OpenMode::Write).unwrap();
    let (volume, _) = open(Arc::new(memory.clone()));
    let mut old = Replica { memory: memory.clone(), volume };
    let used = |old: &Replica| old.volume.log(&AREA).unwrap().bytes;
    let note = |name: String| [Change::Group { group: name, value: None }];
    while !used(&old).is_multiple_of(4096) {
        let length = usize::try_from(4096 - used(&old) % 4096).unwrap();
        append_plain(&mut old, &note("n".repeat(if length < 400 { length.saturating_sub(84) } else { 200 })));
    }
    let end = used(&old);
    assert_eq!(old.volume.log(&AREA).unwrap().log_start, Offset::ZERO);
    old.volume.close(WALL_MS).unwrap();
    file.set_len(end).unwrap();
    let mut copy = Replica::on(memory.clone(), Arc::new(memory));
    assert_eq!(copy.room().size.bytes, end, "it would grow to its first size, but must wait");
    assert!((0..groups).all(|group| stored(&copy, group) == Some(1)));
    let log_end = copy.volume.log(&AREA).unwrap().log_end;
    copy.volume.trim_head(&AREA, log_end).unwrap();
    copy.tick();
    assert_eq!(copy.room().size.bytes, FIRST_BYTES);
}

/// For each group, the offsets that it may have.
type Allowed = BTreeMap<u64, BTreeSet<Option<u64>>>;

/// Adds groups and commits for known ones, so that the ring wraps and grows several times.
fn grow(copy: &mut Replica) -> Allowed {
    let mut allowed = Allowed::new();
    for to in 1..=48 {
        let group = if to % 3 == 0 { to / 3 } else { 0 };
        let allowed = allowed.entry(group).or_insert_with(|| [None].into());
        match copy.commit(&all(group, to), None) {
            Ok(()) => *allowed = [Some(to)].into(),
            Err(OffsetsError::Append(_)) => allowed.extend([Some(to)]),
            Err(_) => {}
        }
    }
    allowed
}

fn with_faults(by_jobs: bool) -> (Replica, crate::fs::faulty::Faults) {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(8 << 20));
    let (disk, faults) = FaultyDisk::new(Arc::new(memory.clone()));
    let mut copy = Replica::on(memory, Arc::new(disk));
    // The first growth finds the log wrapped.
    for to in 0..28 {
        copy.commit(&all(0, to), None).unwrap();
    }
    if by_jobs {
        copy.volume.set_order(crate::volume::JobOrder::ByOwner);
    }
    faults.reset();
    (copy, faults)
}

/// Each call of a run with growth, with and without jobs. In a quick run, every fifth call.
fn growth_calls() -> impl Iterator<Item = (bool, u64)> {
    [false, true].into_iter().flat_map(|by_jobs| {
        let (mut copy, faults) = with_faults(by_jobs);
        grow(&mut copy);
        assert!(copy.room().needed_bytes >= 3 * FIRST_BYTES, "{:?}", copy.room());
        (1..=faults.calls()).step_by(if in_full() { 1 } else { 5 }).map(move |call| (by_jobs, call))
    })
}

/// Checks the offsets after a restart, and that the whole ring works without a free block.
fn check_after(copy: Replica, loss: Option<PowerLoss>, mut allowed: Allowed, what: &str) {
    let mut copy = copy.restart(loss);
    allowed.entry(0).and_modify(|of_first| of_first.extend(of_first.contains(&None).then_some(Some(27))));
    for (group, allowed) in &allowed {
        assert!(allowed.contains(&stored(&copy, *group)), "{what}: group {group}: {allowed:?}");
    }
    copy.fill();
    let rounds = copy.room().size.bytes / 1900 + 2;
    for to in 0..rounds {
        copy.commit(&all(0, to), None).unwrap_or_else(|error| panic!("{what}: {error}"));
    }
    assert_eq!(stored(&copy.restart(Some(PowerLoss::LosesAllUnsynced)), 0), Some(rounds - 1), "{what}");
}

#[test]
fn a_grown_area_is_found_without_its_checkpoint() {
    let mut copy = Replica::new(8 << 20);
    grow(&mut copy);
    let (table, needed_bytes) = (copy.volume.offsets(&AREA).cloned(), copy.room().needed_bytes);
    drop(copy.volume);
    copy.memory.remove_file(&format!("partitions/{AREA}/checkpoint")).unwrap();
    let (volume, _) = open(Arc::new(copy.memory));
    assert_eq!(volume.offsets(&AREA), table.as_ref());
    assert_eq!(volume.offsets_room(&AREA).unwrap().needed_bytes, needed_bytes);
}

mod long_proof {
    use super::*;

    #[test]
    fn a_process_or_a_machine_that_dies_at_any_call_of_a_growth_loses_no_commit() {
        let mut cases = 0;
        for (by_jobs, call) in growth_calls() {
            for loss in [None, Some(PowerLoss::LosesAllUnsynced), Some(PowerLoss::Tears { seed: call })] {
                let (mut copy, faults) = with_faults(by_jobs);
                faults.arm(Fault { kind: FaultKind::Dead, call, then: Then::StaysSo });
                let allowed = grow(&mut copy);
                check_after(copy, loss, allowed, &format!("dead from call {call}, {loss:?}, jobs {by_jobs}"));
                cases += 1;
            }
        }
        println!("CASES offsets growth-crash cases={cases}");
    }

    #[test]
    fn no_failing_call_of_a_growth_loses_a_commit() {
        let mut cases = 0;
        for (by_jobs, call) in growth_calls() {
            for kind in FaultKind::ALL {
                let (mut copy, faults) = with_faults(by_jobs);
                faults.arm(Fault { kind, call, then: Then::Works });
                let allowed = grow(&mut copy);
                if !faults.fired().is_empty() {
                    let what = format!("{kind:?} at call {call}, jobs {by_jobs}: {:?}", faults.fired());
                    check_after(copy, Some(PowerLoss::LosesAllUnsynced), allowed, &what);
                    cases += 1;
                }
            }
        }
        println!("CASES offsets growth-full-disk cases={cases}");
        assert!(cases > 50);
    }
}
