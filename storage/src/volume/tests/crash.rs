//! Crash test: the process or the machine dies at every call.
//!
//! A killed process loses nothing that was acknowledged. A power loss loses nothing that was synced. After
//! neither of them can a refused record be read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::batch::Decision;

use super::transactions::end;
use super::world::*;
use crate::fs::SharedDisk;
use crate::fs::faulty::{Fault, FaultKind, FaultyDisk, Then};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::volume::{Driver, JobOrder, ReplicaGuards};

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Uses a volume for a while. Returns the acknowledged records, and those of them that a sync covers.
fn live(volume: &mut Driver) -> (Promises, Promises) {
    let mut acked = Promises::default();
    let mut synced = Promises::default();
    let mut clock = 10;
    for round in 0..4u64 {
        for index in 0..2 {
            for _ in 0..25 {
                clock += 1;
                let _ = acked.produce(volume, &partition(index), 1500, ms(clock));
            }
            if volume.sync(&partition(index)).is_ok()
                && let Some(values) = acked.acked.get(&partition(index))
            {
                synced.acked.insert(partition(index), values.clone());
            }
        }
        clock += 11_000;
        volume.tick(ms(clock), WALL_MS + clock, &ReplicaGuards::new());
        match round {
            1 => {
                let _ = volume.trim_head(&partition(0), offset(30));
            }
            2 => {
                // With every result, the cut records may be gone.
                let _ = volume.truncate_tail(&partition(1), offset(60));
                acked.forget(&partition(1), 60);
                synced.forget(&partition(1), 60);
            }
            _ => {}
        }
    }
    synced.refused = acked.refused.clone();
    (acked, synced)
}

/// As [`live`], with transactions of three producers.
fn live_with_transactions(volume: &mut Driver) -> (Promises, Promises) {
    let (mut acked, log) = (Promises::default(), partition(0));
    acked.send(volume, 3, 100);
    let mut synced = BTreeMap::new();
    for round in 1..=6_u32 {
        acked.send(volume, 1, 20_000);
        acked.send(volume, 2, 100);
        let _ = end(volume, 1, if round % 2 == 0 { Decision::Abort } else { Decision::Commit });
        let committed = volume.log(&log).unwrap().log_end;
        volume.set_high_watermark(&log, committed);
        if round % 3 == 1 && volume.sync(&log).is_ok() {
            synced = acked.acked.clone();
        }
        let _ = end(volume, 2, Decision::Abort);
        let clock = u64::from(round) * 11_000;
        volume.tick(ms(clock), WALL_MS + clock, &ReplicaGuards::new());
        if round == 4 {
            let _ = volume.truncate_tail(&log, committed);
        }
    }
    let mut durable = acked.clone();
    durable.acked = synced;
    (acked, durable)
}

type Life = fn(&mut Driver) -> (Promises, Promises);

fn run(live: Life, call: Option<u64>, loss: Option<PowerLoss>, order: JobOrder) -> u64 {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (disk, faults) = FaultyDisk::new(shared(&memory));
    let disk: SharedDisk = Arc::new(disk);
    let (mut volume, _) = open(Arc::clone(&disk), ms(1));
    for index in 0..2 {
        volume.create_partition(partition(index), small_segments(), ms(1)).unwrap();
    }
    volume.set_order(order);
    match call {
        Some(call) => faults.arm(Fault { kind: FaultKind::Dead, call, then: Then::StaysSo }),
        None => faults.reset(),
    }
    let (acked, synced) = live(&mut volume);
    let calls = faults.calls();
    faults.disarm();
    drop(volume);
    let promises = match loss {
        Some(loss) => {
            memory.power_loss(loss);
            &synced
        }
        None => &acked,
    };
    let what = format!("dead from call {call:?}, {loss:?}, {order:?}");
    let (mut volume, report) = open(Arc::clone(&disk), ms(1));
    assert!(report.damaged.is_empty() && report.failed.is_empty(), "{what}: {report:?}");
    promises.check(&mut volume, &what);
    let mut after = promises.clone();
    for index in 0..2 {
        after.produce(&mut volume, &partition(index), 100, ms(2)).unwrap();
        volume.sync(&partition(index)).unwrap();
    }
    drop(volume);
    if let Some(loss) = loss {
        memory.power_loss(loss);
    }
    let (mut volume, _) = open(Arc::clone(&disk), ms(1));
    after.check(&mut volume, &format!("{what}, and once more"));
    calls
}

/// Lets the disk die at each call in turn, with each of its `losses`. Returns the number of cases.
fn prove(live: Life, losses: impl Fn(u64) -> Vec<Option<PowerLoss>>) -> u64 {
    let mut cases = 0;
    for (order, step) in orders() {
        let calls = run(live, None, losses(0)[0], order);
        for call in (1..=calls).step_by(step) {
            for loss in losses(call) {
                run(live, Some(call), loss, order);
                cases += 1;
            }
        }
    }
    cases
}

#[test]
fn a_killed_process_loses_nothing_acknowledged() {
    println!("CASES crash kill cases={}", prove(live, |_| vec![None]));
}

#[test]
fn a_power_loss_loses_nothing_synced() {
    println!("CASES crash power-loss cases={}", prove(live, |_| vec![Some(PowerLoss::LosesAllUnsynced)]));
}

mod long_proof {
    use super::*;

    #[test]
    fn a_power_loss_that_tears_loses_nothing_synced() {
        let seeds = if in_full() { 20 } else { 2 };
        let cases = prove(live, |call| {
            (0..seeds).map(|seed| Some(PowerLoss::Tears { seed: call * 31 + seed })).collect()
        });
        println!("CASES crash torn cases={cases}");
    }

    #[test]
    fn no_crash_changes_the_outcome_of_a_transaction() {
        let losses = |seed| vec![None, Some(PowerLoss::LosesAllUnsynced), Some(PowerLoss::Tears { seed })];
        println!("CASES crash transactions cases={}", prove(live_with_transactions, losses));
    }
}
