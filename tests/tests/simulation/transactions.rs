//! Simulations with programs that copy a topic exactly once.

use plimsoll_tests::simulation::{Feature, Features, Report, run, run_with_transactions_on_full_disks};

fn run_with_transactions(seed: u64) -> Report {
    run(seed, &Features::of([Feature::Transactions]))
}

fn exact(report: &Report) {
    let Report { seed, violations, commits, .. } = report;
    let first = &violations[..violations.len().min(10)];
    assert!(first.is_empty(), "{first:#?}\nreplay with: scripts/simulate --transactions --seed {seed}");
    assert!(*commits >= 10, "seed {seed}: only {commits} commits");
}

#[test]
fn each_input_has_its_outputs_once() {
    exact(&run_with_transactions(2));
}

/// Each of these tests is for one mutant. So the mutant shows that the checker finds this anomaly, not only another one.
fn lacks(anomaly: &str) {
    let found = run_with_transactions(2).violations.into_iter().find(|text| text.starts_with(anomaly));
    assert_eq!(found, None);
}

mod long_seeds {
    use super::*;

    #[test]
    fn transactions_end_while_every_disk_is_full() {
        exact(&run_with_transactions_on_full_disks(1));
    }

    #[test]
    fn one_seed_twice_is_the_same_run() {
        assert!(run(9, &Features::all()) == run(9, &Features::all()));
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
}
