use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use plimsoll_host::Random;
use plimsoll_proto::queue::Mark;
use plimsoll_proto::v1::{SettledRange, Settlement};

use super::window::{Grant, NotHeld, Rules, Window, WorkerId};

const RULES: Rules = Rules {
    window: 100,
    deliveries_max: 5,
    lock: Duration::from_secs(30),
    may_renew: true,
    writes_letters: false,
};
const ME: WorkerId = WorkerId(1);

/// Returns the offsets that the worker gets of one batch.
fn take(window: &mut Window, worker: WorkerId, batch: Range<u64>) -> Vec<u64> {
    let mut ranges = Vec::new();
    window.lock(batch, &mut Grant::new(worker, 5, false), Duration::ZERO, &mut ranges);
    ranges.iter().flat_map(|range| range.from..range.to).collect()
}

fn settle(
    window: &mut Window,
    worker: WorkerId,
    offsets: Range<u64>,
    how: Settlement,
) -> Result<(), NotHeld> {
    let range = SettledRange { from: offsets.start, to: offsets.end, settlement: how.into() };
    window.settle(worker, &[range], Duration::from_secs(20))
}

#[test]
fn one_held_record_stops_the_partition_a_window_later() {
    let mut window = Window::restore(0, &[], 0, RULES);
    assert_eq!(take(&mut window, ME, 0..9000).len(), 100);
    settle(&mut window, ME, 1..100, Settlement::Accept).unwrap();
    assert_eq!(window.next(), None);
    settle(&mut window, ME, 0..1, Settlement::Accept).unwrap();
    assert_eq!(window.next(), Some(100));
}

#[test]
fn the_start_passes_released_records_that_are_gone_and_a_gap_beyond_the_window() {
    let mut window = Window::restore(0, &[Mark::Waits(1), Mark::Waits(2)], 2, RULES);
    window.pass(1..1 << 40);
    assert_eq!((window.stored().1.len(), window.next()), (100, Some(0)));
    window.pass(0..1 << 40);
    assert_eq!(window.stored(), (1 << 40, Vec::new()));
}

#[test]
fn offsets_that_the_log_has_lost_are_not_done() {
    assert_eq!(
        Window::restore(7, &[Mark::Waits(1), Mark::Done], 8, RULES).stored(),
        (7, vec![Mark::Waits(1)])
    );
    assert_eq!(Window::restore(7, &[Mark::Waits(1), Mark::Done], 4, RULES).stored(), (4, Vec::new()));
}

#[test]
fn only_a_renewed_lock_outlasts_its_time() {
    let mut window = Window::restore(0, &[], 0, RULES);
    take(&mut window, ME, 0..2);
    settle(&mut window, ME, 1..2, Settlement::Renew).unwrap();
    window.release(|_, until| until <= Duration::from_secs(40));
    assert_eq!(settle(&mut window, ME, 0..2, Settlement::Accept), Err(NotHeld));
    assert_eq!(window.stored().1, [Mark::Waits(1), Mark::Waits(0)]);
    assert_eq!(settle(&mut window, ME, 1..2, Settlement::Accept), Ok(()));
}

#[test]
fn each_record_is_accepted_once_or_gets_a_dead_letter() {
    const END: u64 = 300;
    let rules = Rules { writes_letters: true, ..RULES };
    for seed in 0..20 {
        let (random, mut window) = (Random::seeded(seed), Window::restore(0, &[], 0, rules));
        let (mut held, mut done, mut failures) =
            (BTreeMap::new(), BTreeSet::new(), BTreeMap::<u64, u8>::new());
        for _ in 0..6000 {
            let worker = WorkerId(random.below(2));
            match (random.below(100), window.next().filter(|next| *next < END)) {
                (0, _) => {
                    let (start, marks) = window.stored();
                    (window, held) = (Window::restore(start, &marks, END, rules), BTreeMap::new());
                }
                (1..5, _) => {
                    let dead: Vec<_> = window.dead().collect();
                    assert!(
                        dead.iter().all(|it| done.insert(it.offset) && failures[&it.offset] == 5),
                        "seed {seed}"
                    );
                    window.bury(&dead);
                }
                (5..30, Some(next)) => {
                    for offset in take(&mut window, worker, next / 10 * 10..next / 10 * 10 + 10) {
                        assert!(
                            held.insert(offset, worker).is_none() && !done.contains(&offset),
                            "seed {seed}"
                        );
                    }
                }
                (roll, _) => {
                    let Some((offset, holder)) = held.pop_last() else { continue };
                    let how = if roll % 3 == 0 { Settlement::Accept } else { Settlement::Release };
                    assert_eq!(settle(&mut window, WorkerId(9), offset..offset + 1, how), Err(NotHeld));
                    settle(&mut window, holder, offset..offset + 1, how).unwrap();
                    done.extend((how == Settlement::Accept).then_some(offset));
                    *failures.entry(offset).or_default() += 1;
                }
            }
        }
        assert_eq!((window.stored().0, done.len() as u64), (END, END), "seed {seed}");
    }
}
