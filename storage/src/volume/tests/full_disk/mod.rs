//! Full-disk test: every call to the disk fails once, with every kind of fault, and then from that call on.
//!
//! Afterwards no acknowledged record is lost, no refused record is visible, and the offsets are consistent.
//! When space is free again, the same handles accept writes. A failed device makes the volume Failed, and the
//! volume says so. A new process finds the same state.
//!
//! For the long scenarios, only `scripts/prove` tries every call. Other runs take a [`sample`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;

use super::world::*;
use crate::fs::classify::Operation;
use crate::fs::faulty::{Fault, FaultKind, Faults, FaultyDisk, Then};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::fs::{Disk, SharedDisk};
use crate::log::AppendError;
use crate::space::Observation;
use crate::volume::{Driver, JobOrder, ReplicaGuards};

mod scenarios;
mod start;

const KINDS: [FaultKind; 10] = [
    FaultKind::NoSpace,
    FaultKind::Quota,
    FaultKind::FileTooBig,
    FaultKind::ShortWrite,
    FaultKind::WriteIo,
    FaultKind::SyncIo,
    FaultKind::ReadIo,
    FaultKind::ReadOnlyFilesystem,
    FaultKind::OutOfHandles,
    FaultKind::Unclassified,
];

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// A volume on a disk that can fail.
struct Bench {
    memory: MemoryDisk,
    disk: SharedDisk,
    faults: Faults,
    promises: Promises,
}

type Step = fn(&mut Driver, &mut Promises);

impl Bench {
    fn new() -> (Self, Driver) {
        let memory = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
        let (disk, faults) = FaultyDisk::new(shared(&memory));
        let disk: SharedDisk = Arc::new(disk);
        let (mut volume, _) = open(Arc::clone(&disk), ms(1));
        let mut promises = Promises::default();
        for index in 0..2 {
            volume.create_partition(partition(index), small_segments(), ms(1)).unwrap();
            for _ in 0..70 {
                promises.produce(&mut volume, &partition(index), 1000, ms(2)).unwrap();
            }
        }
        (Self { memory, disk, faults, promises }, volume)
    }
}

/// Preparation of a scenario. Its calls are not counted.
type Prepare = fn(&mut Driver, &mut Promises);

fn nothing(_: &mut Driver, _: &mut Promises) {}

/// The calls that were made, and those that failed at least once: operation and kind of file.
#[derive(Default)]
struct Sites {
    /// Calls that are made when nothing fails.
    regular: BTreeSet<String>,
    /// Calls that are made in any run with a fault, including those that only follow a fault.
    seen: BTreeSet<String>,
    struck: BTreeSet<String>,
}

impl Sites {
    fn see(&mut self, faults: &Faults) {
        self.regular.extend(faults.trace().iter().map(site));
    }

    fn strike(&mut self, faults: &Faults) {
        let trace = faults.trace();
        self.seen.extend(trace.iter().map(site));
        for (call, _) in faults.fired() {
            let at = usize::try_from(call - 1).unwrap();
            self.struck.insert(site(&trace[at]));
        }
    }

    /// Prints the lines that `scripts/prove` adds up.
    fn tell(&self, name: &str, calls: u64, cases: u64) {
        println!("CASES full-disk {name} calls={calls} cases={cases}");
        for site in &self.seen {
            let struck = if self.struck.contains(site) { "struck" } else { "missed" };
            println!("SITE full-disk {struck} {site}");
        }
        let missed: Vec<_> = self.regular.difference(&self.struck).collect();
        assert!(missed.is_empty(), "{name}: every call is also made to fail, but for {missed:?}");
    }
}

fn site((operation, path): &(Operation, String)) -> String {
    let file = path.rsplit('/').next().unwrap_or_default();
    let kind = match file.rsplit_once('.') {
        Some((_, extension)) => format!(".{extension}"),
        None if file.starts_with("spare-") => "spare".to_owned(),
        None if path.contains('/') && !matches!(file, "checkpoint") => "partition".to_owned(),
        None if file.is_empty() => "root".to_owned(),
        None => file.to_owned(),
    };
    format!("{} {kind}", operation.name())
}

/// Each kind of fault at each of these calls, once and from then on.
fn faults_at(calls: impl Iterator<Item = u64>) -> impl Iterator<Item = Fault> {
    let with_kinds = calls.flat_map(|call| KINDS.map(|kind| (call, kind)));
    with_kinds.flat_map(|(call, kind)| [Then::Works, Then::StaysSo].map(|then| Fault { kind, call, then }))
}

/// Chooses the faults to try, from a run without any. It takes one in `stride`.
type Choice = fn(run: &Faults, stride: usize) -> Vec<Fault>;

fn every_call(run: &Faults, stride: usize) -> Vec<Fault> {
    faults_at((1..=run.calls()).step_by(stride)).collect()
}

/// The last call of each operation on each kind of file. With all repetitions, every call.
fn sample(run: &Faults, stride: usize) -> Vec<Fault> {
    if in_full() {
        return every_call(run, stride);
    }
    let last_calls: BTreeMap<String, u64> = run.trace().iter().map(site).zip(1..).collect();
    faults_at(last_calls.into_values()).step_by(stride).collect()
}

/// Runs `step` once for every chosen fault. Returns the number of cases in which a call failed.
fn prove(name: &str, choose: Choice, prepare: Prepare, step: Step) -> u64 {
    let mut sites = Sites::default();
    let (mut all_calls, mut cases) = (0, 0);
    for (order, stride) in orders() {
        let (mut bench, mut volume) = Bench::new();
        prepare(&mut volume, &mut bench.promises);
        bench.faults.reset();
        play(step, order, &mut volume, &mut bench.promises);
        if stride == 1 {
            sites.see(&bench.faults);
        }
        let (calls, faults) = (bench.faults.calls(), choose(&bench.faults, stride));
        bench.promises.check(&mut volume, name);
        assert!(calls > 0, "{name} uses the disk");
        all_calls += calls;
        for fault in faults {
            cases += u64::from(one(name, (prepare, step, order), fault, &mut sites));
        }
    }
    sites.tell(name, all_calls, cases);
    cases
}

/// Runs a step, and then the jobs that it has left.
fn play(step: Step, order: JobOrder, volume: &mut Driver, promises: &mut Promises) {
    volume.set_order(order);
    step(volume, promises);
    volume.set_order(JobOrder::AtOnce);
    volume.run_jobs();
}

fn one(
    name: &str,
    (prepare, step, order): (Prepare, Step, JobOrder),
    fault: Fault,
    sites: &mut Sites,
) -> bool {
    let what = format!("{name} {fault:?} {order:?}");
    let (mut bench, mut volume) = Bench::new();
    prepare(&mut volume, &mut bench.promises);
    bench.faults.arm(fault);
    play(step, order, &mut volume, &mut bench.promises);
    sites.strike(&bench.faults);
    let fired = !bench.faults.fired().is_empty();
    bench.faults.disarm();
    if !fired {
        return false;
    }
    bench.promises.check(&mut volume, &what);
    let failed = volume.facts().failure.is_some();
    assert_eq!(failed, volume.level().level == DiskLevel::Failed, "{what}: it says so");
    match fault.kind {
        FaultKind::WriteIo | FaultKind::SyncIo | FaultKind::ReadOnlyFilesystem => {
            assert!(failed, "{what}: a device that fails is Failed");
        }
        FaultKind::NoSpace | FaultKind::Quota | FaultKind::FileTooBig | FaultKind::ShortWrite => {
            assert!(!failed, "{what}: full is not failed");
        }
        // A failed read may not matter, and some errors pass by themselves.
        FaultKind::ReadIo | FaultKind::OutOfHandles | FaultKind::Unclassified | FaultKind::Dead => {}
    }
    if !failed {
        accepts_again(&mut volume, &mut bench, &what);
        bench.promises.check(&mut volume, &what);
    } else {
        let refused = bench.promises.produce(&mut volume, &partition(0), 100, ms(60_000));
        assert!(
            matches!(refused, Err(AppendError::VolumeFailed { written: false, .. } | AppendError::NotFound)),
            "{what}: {refused:?}"
        );
    }
    drop(volume);
    assert_eq!(bench.memory.open_handles(), 0, "{what}");
    let (mut volume, report) = open(Arc::clone(&bench.disk), ms(100_000));
    assert!(report.damaged.is_empty() && report.failed.is_empty(), "{what}: {report:?}");
    bench.promises.check(&mut volume, &format!("{what}, opened again"));
    true
}

/// When there is space, the same handles accept records again within two seconds.
fn accepts_again(volume: &mut Driver, bench: &mut Bench, what: &str) {
    let from = ms(60_000);
    for step in 0..40 {
        let at = from + ms(50) * step;
        volume.observe(Observation::Sample(bench.memory.space().unwrap()), at);
        volume.tick(at, WALL_MS + 60_000, &ReplicaGuards::new());
    }
    let at = from + ms(2000);
    for partition in volume.partitions() {
        let again = bench.promises.produce(volume, &partition, 1000, at);
        assert!(again.is_ok(), "{what}: {again:?} at {:?}", volume.level());
    }
}
