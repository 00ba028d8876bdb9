//! A small real disk that fills up: expired records are deleted within a few turns, not more is deleted than
//! needed, and all logs are treated equally.

#[path = "../../storage/tests/rig/mod.rs"]
mod rig;

use plimsoll_bench::volume::pressure;
use rig::Rig;

fn disk(name: &str) -> Option<Rig> {
    match Rig::image(256, &["mkfs.ext4", "-qF", "-N", "8192"], "loop") {
        Ok(rig) => Some(rig),
        Err(reason) => {
            println!("SKIPPED pressure-{name}: {reason}");
            None
        }
    }
}

#[test]
fn expired_records_of_many_logs_go_within_a_few_turns() {
    let Some(rig) = disk("expired") else { return };
    // Turns of 50 ms each. One turn can't trim all 160 logs.
    let freed = pressure::expired(&rig.path(), 160);
    assert!((2..=10).contains(&freed.turns), "{} turns", freed.turns);
}

#[test]
fn pressure_deletes_little_more_than_was_short() {
    // In the second case, more logs must be trimmed than one turn can trim.
    for (partitions, segment_bytes) in [(20, 1 << 20), (100, 128 << 10)] {
        let Some(rig) = disk("over-reclaim") else { return };
        let found = pressure::over_reclaimed(&rig.path(), partitions, segment_bytes);
        assert!(found.freed >= found.wanted, "room was made");
        let (freed, wanted) = (found.freed, found.wanted);
        assert!(
            found.share_of_allowed() <= 1.0,
            "{freed} bytes went, {wanted} were short, {partitions} logs"
        );
    }
}

#[test]
fn a_hot_log_takes_no_more_than_its_share() {
    let Some(rig) = disk("fairness") else { return };
    let retained = pressure::retained_with_one_hot(&rig.path());
    assert!(pressure::jain(&retained) >= 0.95, "{retained:?}");
}
