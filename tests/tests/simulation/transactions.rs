//! Simulations with programs that copy a topic exactly once.

use plimsoll_host::Random;
use plimsoll_tests::simulation::{Report, run_with_transactions, run_with_transactions_on_full_disks};

fn exact(report: &Report) {
    let Report { seed, violations, commits, .. } = report;
    let first = &violations[..violations.len().min(10)];
    assert!(first.is_empty(), "{first:#?}\nreplay with: scripts/simulate --transactions --seed {seed}");
    assert!(*commits >= 10, "seed {seed}: only {commits} commits");
}

#[test]
fn each_input_has_its_outputs_once() {
    exact(&run_with_transactions(2, false));
}

#[test]
fn transactions_end_while_every_disk_is_full() {
    exact(&run_with_transactions_on_full_disks(1));
}

#[test]
fn one_seed_twice_is_the_same_run() {
    assert!(run_with_transactions(9, false) == run_with_transactions(9, false));
}

/// Runs new seeds. They start at `PLIMSOLL_SEED` if it is set, otherwise at a random number.
fn many(half: u64) {
    let given =
        std::env::var("PLIMSOLL_SEED").ok().map(|seed| seed.parse().expect("PLIMSOLL_SEED is a number"));
    let first = given.unwrap_or_else(|| Random::from_system().below(1_000_000_000_000));
    for seed in first + 20 * half..first + 20 * (half + 1) {
        // Printed before the run, so that the seed is known even if the run hangs.
        eprintln!("seed {seed}");
        exact(&run_with_transactions(seed, false));
    }
}

#[test]
fn many_seeds_lose_nothing_in_transactions_first_half() {
    many(0);
}

#[test]
fn many_seeds_lose_nothing_in_transactions_second_half() {
    many(1);
}

/// Each of these tests is for one mutant. So the mutant shows that the checker finds this anomaly, not only another one.
fn lacks(anomaly: &str) {
    let found = run_with_transactions(2, false).violations.into_iter().find(|text| text.starts_with(anomaly));
    assert_eq!(found, None);
}

#[test]
fn the_checker_finds_no_aborted_read() {
    lacks("aborted read: ");
}

#[test]
fn the_checker_finds_no_torn_transaction() {
    lacks("torn transaction: consumer");
}

#[test]
fn the_checker_finds_no_lost_commit() {
    lacks("lost commit: ");
}

#[test]
fn the_checker_finds_no_doubled_output() {
    lacks("doubled output: ");
}
