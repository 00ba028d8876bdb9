//! Simulations of a whole cluster. No acknowledged record may be lost, and the same seed must give the same
//! run.

#[path = "simulation/room/mod.rs"]
mod room;
#[path = "simulation/transactions.rs"]
mod transactions;

use std::process::{Command, Output};

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::v1::FlushPolicy;
use plimsoll_tests::simulation::pins::{Pins, Search, possible, situations};
use plimsoll_tests::simulation::{Feature, Features, Report, run, run_one_machine};

/// Seeds of two runs without operators and groups. The first run uses flush=ack, the second does not.
const QUIET_ACK: u64 = 9;
const QUIET_OS: u64 = 2;

fn whole(seed: u64) -> Report {
    whole_with(seed, &Features::default())
}

fn whole_with(seed: u64, features: &Features) -> Report {
    // Printed before the run, so that the seed is known even if the run hangs.
    eprintln!("seed {seed} {features}");
    let report = run(seed, features);
    assert!(
        report.violations.is_empty(),
        "{}\n{:#?}\n{}",
        report.lines.join("\n"),
        report.violations,
        report.replay()
    );
    assert!(report.acked > 100, "seed {seed}: only {} acknowledged", report.acked);
    assert!(report.faults > 0);
    report
}

fn simulate(arguments: &[&str]) -> Output {
    let simulate =
        Command::new(env!("CARGO_BIN_EXE_simulate")).args(arguments).env_remove("RUST_LOG").output();
    simulate.expect("the program was built with this test")
}

/// Runs a seed twice and compares everything that was recorded. This includes the digests of the events, the
/// disks and the network. The runs are seconds apart, and some responses contain the date. So a run that
/// reads the machine's clock would differ.
fn twice(seed: u64) -> Report {
    let (first, second) = (whole(seed), whole(seed));
    for (at, (a, b)) in first.lines.iter().zip(&second.lines).enumerate() {
        assert_eq!(a, b, "seed {seed}: line {at} differs");
    }
    assert_eq!(first, second);
    first
}

/// A rule can't find anything without events of its kind.
#[test]
fn every_rule_of_the_checker_is_fed() {
    let judged = whole(QUIET_OS).judged;
    for kind in [
        "Sent",
        "Answered",
        "Seek",
        "Read",
        "Committed",
        "Led",
        "Held",
        "Healed",
        "Regained",
        "Refused",
        "Logged",
    ] {
        assert!(judged.contains_key(kind), "no {kind} in {judged:?}");
    }
}

#[test]
fn a_panic_is_told_with_its_seed() {
    let ended = simulate(&["--panic", "--seeds", "2", "--seed", "3"]);
    let told = String::from_utf8_lossy(&ended.stdout);
    assert!(!ended.status.success(), "{told}");
    for wanted in
        ["seed 3: FAILED", "seed 4: FAILED", "panic: ", "planted", "--seeds 1 --seed 3", "--seeds 1 --seed 4"]
    {
        assert!(told.contains(wanted), "no {wanted:?} in\n{told}");
    }
    let last = told.lines().last().unwrap_or_default();
    assert!(last.starts_with("SIMULATION seeds=2 failed=2 steps="), "{last}");
}

fn assert_none_lost(lost: &[&str]) {
    assert!(
        lost.is_empty(),
        "these situations need new seeds; find them with: scripts/simulate --repin {}",
        lost.join(" ")
    );
}

/// Notices without a run if a change of the faults has taken a situation away from its seed.
#[test]
fn each_situation_has_a_seed_whose_faults_allow_it() {
    let Pins(pins) = Pins::load().expect("the pinned seeds");
    let allowed = |name: &&str| pins.get(name).is_some_and(|seed| possible(*seed).contains(name));
    assert_none_lost(&situations().filter(|name| !allowed(name)).collect::<Vec<_>>());
}

/// Runs the even or the odd pinned seeds. Each must lose nothing, and still reach the situation that it was pinned for.
fn pinned(half: u64) {
    let Pins(pins) = Pins::load().expect("the pinned seeds");
    let mut search = Search::new(whole);
    let pins = pins.into_iter().filter(|(_, seed)| seed % 2 == half);
    let lost = pins.filter(|(name, seed)| !search.reaches(*seed, name));
    assert_none_lost(&lost.map(|(name, _)| name).collect::<Vec<_>>());
}

#[test]
fn one_machine_with_default_settings_loses_no_acknowledged_record() {
    for seed in [770_104_026, 770_104_098, 770_104_121] {
        let report = run_one_machine(seed, FlushPolicy::Unspecified);
        assert_eq!(report.violation, None, "seed {seed}: {:#?}", report.lines);
        assert!(report.acked > 100, "seed {seed}: only {} acknowledged", report.acked);
    }
}

#[test]
fn one_machine_that_does_not_sync_is_caught_losing_records() {
    let violation = run_one_machine(1, FlushPolicy::Os).violation;
    assert!(violation.as_ref().is_some_and(|text| text.contains("missing")), "{violation:?}");
}

#[test]
fn a_blackout_changes_no_transaction() {
    whole_with(3, &Features::of([Feature::Transactions, Feature::Blackout]));
}

#[test]
fn a_fresh_copy_of_a_repaired_ledger_has_every_commit() {
    assert!(whole_with(108, &Features::of([Feature::Ledger])).damaged > 0);
}

#[test]
fn kafka_clients_live_through_an_upgrade_from_the_last_release() {
    let features = Features::of([Feature::Kafka]).upgrading_from(FeatureLevel::RELEASED);
    let lines = whole_with(305, &features).lines;
    let has = |sign| lines.iter().any(|line| line.contains(sign));
    assert_eq!(has("finalised from level"), FeatureLevel::RELEASED < FeatureLevel::NEWEST);
    assert!(has("Kafka clients have copied each record once"));
}

mod long_seeds {
    use super::*;

    #[test]
    fn all_features_work_side_by_side() {
        let lines = whole_with(QUIET_OS, &Features::all()).lines;
        for sign in [
            "fold alike everywhere",
            "of the ledger hold",
            "the store has",
            "the recovered cluster has",
            "mirrored records of inbound/0",
            "mirrored records of t/1",
            "the fail-back has kept every record",
            "the queue is worked off",
            "Kafka clients have copied each record once",
            "aged records were deleted, none early",
            "the drained volume is gone",
            "the leadership is back after the lack of memory",
            "fresh copies of 18 partitions agree",
        ] {
            assert!(lines.iter().any(|line| line.contains(sign)), "no check has said {sign:?}");
        }
    }

    // The next three tests are for mutants. If a change shifts their runs and a mutant survives, try other seeds with that mutant.

    #[test]
    fn librdkafka_stores_no_record_twice() {
        whole_with(27, &Features::of([Feature::Kafka]));
    }

    #[test]
    fn kafka_clients_find_restarted_nodes() {
        for seed in [2, 9] {
            whole_with(seed, &Features::of([Feature::Kafka]));
        }
    }

    #[test]
    fn no_record_expires_early_after_a_crash() {
        for seed in [5, 11] {
            whole_with(seed, &Features::of([Feature::Aging]));
        }
    }

    #[test]
    fn a_topic_keeps_unread_records_under_either_limit() {
        let mut casts = vec![
            "Named, has_late_group: true",
            "Committed",
            "Divided",
            "has_idle_group: true",
            "has_new_groups: true",
        ];
        for seed in [30, 3, 8] {
            let lines = whole_with(seed, &Features::of([Feature::Kept])).lines;
            casts.retain(|cast| !lines.iter().any(|line| line.contains("kept has") && line.contains(cast)));
            if casts.is_empty() {
                return;
            }
        }
        panic!("no seed has {casts:?}");
    }

    #[test]
    fn a_new_controller_brings_back_every_record_that_has_survived() {
        let mut kinds =
            vec!["and Nothing", "and Disks", "and Bucket", "falls behind", "is killed while a new"];
        for seed in 1..30 {
            let lines = whole_with(seed, &Features::of([Feature::Adoption])).lines;
            kinds.retain(|kind| !lines.iter().any(|line| line.contains(kind)));
            if kinds.is_empty() {
                return;
            }
        }
        panic!("no seed has {kinds:?}");
    }

    #[test]
    fn a_program_skips_no_record_after_any_kind_of_disaster() {
        let mut kinds = vec!["takes the only disk", "too little room", "living original", "loses its node"];
        kinds.extend(["takes only the bucket", "the disk and the bucket", "read: AtLimit", "read: Purge"]);
        for seed in 1..60 {
            let lines = whole_with(seed, &Features::of([Feature::Disaster])).lines;
            kinds.retain(|kind| !lines.iter().any(|line| line.contains(kind)));
            if kinds.is_empty() {
                return;
            }
        }
        panic!("no seed has {kinds:?}");
    }

    #[test]
    fn health_is_true_in_each_trial_of_the_witness() {
        let seeds = [5, 3, 4, 8, 10, 11];
        let lines = seeds.map(|seed| whole_with(seed, &Features::of([Feature::Witness])).lines).concat();
        for (words, count) in [("the witness watches", 6), ("health must explain", 4)] {
            let told = lines.iter().filter_map(|line| Some(line.split_once(words)?.1));
            let told: std::collections::BTreeSet<_> = told.collect();
            assert_eq!(told.len(), count, "{words} only {told:?}");
        }
    }

    /// Compares a run with operators, relief and a consumer group in this process and in another one.
    #[test]
    fn one_seed_twice_is_the_same_run() {
        let here = twice(1);
        assert!(
            here.lines.iter().any(|line| line.contains("the group has read up to")),
            "no group is at work"
        );
        let elsewhere = simulate(&["--seeds", "1", "--seed", "1", "--plain"]);
        let told = String::from_utf8_lossy(&elsewhere.stdout);
        let digests = format!(
            "events {:016x}, disks {:016x}, network {:016x}",
            here.events_digest, here.disks_digest, here.network_digest
        );
        assert!(told.contains(&digests), "{digests} here, and elsewhere\n{told}");
    }

    #[test]
    fn other_seeds_twice_are_the_same_runs() {
        for (seed, flush) in [(QUIET_ACK, "Ack"), (QUIET_OS, "Os")] {
            let run = twice(seed);
            let plan = &run.lines[0];
            assert!(plan.contains(&format!("flush: {flush}")) && plan.contains("operated: false"), "{plan}");
        }
    }

    /// Different runs must have different digests.
    #[test]
    fn other_seeds_have_other_digests() {
        let (one, other) = (whole(QUIET_ACK), whole(QUIET_OS));
        assert_ne!(one.events_digest, other.events_digest);
        assert_ne!(one.disks_digest, other.disks_digest);
    }

    #[test]
    fn pinned_seeds_reach_their_situations_first_half() {
        pinned(0);
    }

    #[test]
    fn pinned_seeds_reach_their_situations_second_half() {
        pinned(1);
    }

    /// Each plan is a dead end for servers that lack one of the ways out in `docs/design/holds.md`.
    #[test]
    fn the_aftermath_of_each_hold_ends_in_progress() {
        for (seed, hold) in
            [(5, "AbandonedTransaction"), (9, "Fleeting"), (11, "Purged"), (13, "AbsentFollowers")]
        {
            let lines = whole_with(seed, &Features::of([Feature::Aftermath])).lines;
            let has = |text: &str| lines.iter().any(|line| line.contains(text));
            assert!(has(hold) && has("every partition with room takes records"), "seed {seed}: {lines:#?}");
        }
    }
}
