//! Simulations of a whole cluster. No acknowledged record may be lost, and the same seed must give the same
//! run.

use std::process::{Command, Output};

use plimsoll_host::Random;
use plimsoll_tests::simulation::{Report, run};

/// Seeds of two runs without operators and groups. The first run uses flush=ack, the second does not.
const QUIET_ACK: u64 = 9;
const QUIET_OS: u64 = 2;

fn whole(seed: u64) -> Report {
    let report = run(seed);
    assert!(
        report.violations.is_empty(),
        "seed {seed}: {:#?}\n{}\nreplay with: scripts/simulate --seeds 1 --seed {seed}",
        report.violations,
        report.lines.join("\n")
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

/// Compares a run with operators, relief and a consumer group in this process and in another one.
#[test]
fn one_seed_twice_is_the_same_run() {
    let here = twice(1);
    assert!(here.lines.iter().any(|line| line.contains("the group has read up to")), "no group is at work");
    let elsewhere = simulate(&["--seeds", "1", "--seed", "1"]);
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

/// Different runs must have different digests.
#[test]
fn other_seeds_have_other_digests() {
    let (one, other) = (whole(QUIET_ACK), whole(QUIET_OS));
    assert_ne!(one.events_digest, other.events_digest);
    assert_ne!(one.disks_digest, other.disks_digest);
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

#[test]
fn replicas_leave_volumes_short_of_room() {
    // These seeds have relief. A replica moves only if a disk is full for long enough and another disk has
    // space. This depends on the faults, so several seeds are tried.
    let moved = [10, 21, 64, 74, 97].into_iter().any(|seed| whole(seed).relieved > 0);
    assert!(moved, "no run moves a replica off a volume short of room");
    let called_off = [6, 32].into_iter().any(|seed| whole(seed).called_off > 0);
    assert!(called_off, "no run calls off such a move while it is under way");
}

/// Files of storage nodes are lost, changed or replaced by old copies. At the end, every copy must be
/// complete.
#[test]
fn damaged_copies_heal() {
    for seed in [
        // The directory of a leader was replaced by an old copy, while all controllers restarted. The node
        // stayed the leader, and the members with more records stopped for good.
        55_000_365,
        // The same fault. In addition, a member left the in-sync set before it could report that it had more
        // records.
        88_010_146,
        // A log was truncated, and found damaged bytes before that position. The damaged records were never
        // fetched from another copy.
        99_020_006,
        // Only one file contained the start of an epoch, and this file was lost. The records of other copies
        // were then taken for another history.
        110_010_002,
        // Bytes were damaged twice, then an old copy was the leader for a moment. Batches were given up
        // although another copy had them.
        55_001_158,
    ] {
        assert!(whole(seed).damaged > 0, "seed {seed}");
    }
}

/// Seeds that once found a bug. Each comment describes the bug.
#[test]
fn seeds_that_failed_once() {
    for seed in [
        // A leader wrote no record in its epoch and became a follower again. It refused the older records of
        // the new leader (internally with STALE_LEADER_EPOCH), and never came back in sync.
        1014,
        // After a power loss, the first segment was empty and the second one was not. The log seemed to be
        // trimmed up to the second segment, and the copy came in sync. As a leader, it would have trimmed the
        // other copies.
        2012,
        // With flush=ack, followers restarted on full disks with unsynced batches. Only an append would have
        // synced these batches, but no append came, because too few replicas were in sync. So the followers
        // never reached the high watermark.
        102_699_816_242,
        // A connection was cut without notice. This was detected only after 10 s, but the producers must work
        // again by then.
        233_686_391_854,
        // A framed connection was cut only towards the node, whose pings still arrived.
        421_225_850_043,
        // The leader lost its power, and no controller noticed. A complete member left the in-sync set. The
        // last intact member was killed and left as well. The leader came back without its page cache, and
        // led nevertheless (docs/rfcs/0004-eligible-leaders.md).
        700_047,
        // A sync of a controller failed. Its process restarted, read data from the page cache, and treated it
        // as synced. A power loss destroyed this data, and the controller refused its journal.
        1_032_510_354_356,
        // A coordinator could not store the note that a group has members. It retried without a pause, so the
        // simulated time stood still.
        45,
        // A coordinator moved to another node without answering the heartbeats that it held. The members
        // noticed this only when their sessions had expired. A commit that reached the new coordinator before
        // that was refused for good.
        5_361_286,
        // The syncs of a device failed for seven seconds. The node tried the device again only eight seconds
        // after it worked.
        431_596_370_244,
        // All controllers lost their power. Until they had caught up, the checker (not the cluster) forgot
        // the state that they had applied before.
        173_734_366_898,
        // A power loss brought trimmed records back as missing ones. They were fetched from another copy, but
        // without their epoch. So each follower truncated them again and again.
        120_020_586,
        // A frozen leader wrote batches that their producer had given up. They came after batches that the
        // producer had sent later.
        77_001_025,
        // Two logs of a node had blocks that its device could not read. The node lost its power while it
        // fetched the missing records.
        188_283_997_346,
        // A log got a new segment whose file name was not durable yet. After a power loss, the segment was
        // missing.
        390_107_052_271,
        // The leader had not learned yet that a follower had restarted with an older copy. The checker (not the
        // cluster) counted what the former run of the follower had.
        6_200_190,
        // The disk of a leader damaged a record that no follower had yet. All replicas skipped the record, and its
        // producer got an acknowledgement.
        9_401_090,
        // A leader came back with an old directory just before the controllers failed. Before the next leading
        // controller heard the follower that had all records, the leader removed it from the in-sync set.
        9_410_540,
        // The checker took records for uncommitted because a follower had lost its directory right after its restart.
        9_411_419,
        // Operators had left a partition two replicas. The volume of one was held back, and the checker blamed the
        // partition for the wait.
        13_903_271,
        // A coordinator moved before a member had begun to read its new partitions. The member did not claim them, and
        // the new coordinator refused its commit.
        33_500_851,
        // A leader came back with an old copy under a new leading controller. Both followers had restarted since their
        // last checkpoint, and truncated committed records.
        34_000_301,
        // A member lost a partition and got it back without knowing. Its old position undid the commit of another member.
        35_100_287,
        // The longest copy took over from a restarted leader, but left the lead to a replica that had only caught up with
        // that leader. It then had to set acknowledged records aside.
        622_387_716_053,
        // The first segment lost two files, and a power loss emptied the third. That looked like a trim on a full disk, so
        // the copy came in sync without these records.
        749_328_528_281,
    ] {
        whole(seed);
    }
}

/// Runs new seeds. They start at `PLIMSOLL_SEED` if it is set, otherwise at a random number. The test has
/// four parts, so that several processors share the work. If a seed fails, replay it, find the cause, and add
/// the seed to the list above.
fn many(part: u64) {
    const SEEDS: u64 = 40;
    const BOUND: u64 = 1_000_000_000_000;
    let given = std::env::var("PLIMSOLL_SEED")
        .ok()
        .map(|seed| seed.parse::<u64>().expect("PLIMSOLL_SEED is a number"));
    let first = given.map_or_else(|| Random::from_system().below(BOUND), |first| first + part * SEEDS);
    println!("SIMULATION part={part} replay with: scripts/simulate --seeds {SEEDS} --seed {first}");
    for seed in first..first + SEEDS {
        // Printed before the run, so that the seed is known even if the run hangs.
        eprintln!("seed {seed}");
        whole(seed);
    }
}

#[test]
fn many_seeds_lose_nothing_first_part() {
    many(0);
}

#[test]
fn many_seeds_lose_nothing_second_part() {
    many(1);
}

#[test]
fn many_seeds_lose_nothing_third_part() {
    many(2);
}

#[test]
fn many_seeds_lose_nothing_fourth_part() {
    many(3);
}
