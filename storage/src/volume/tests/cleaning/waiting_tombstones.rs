//! Tombstones in a pass that runs for another reason.

use super::*;
use crate::space::Want;

/// Cleans a log with a tombstone at offset 200, waits, and orders another pass. Returns true if the tombstone is left.
fn outlasts_a_pass(bound: Offset, wait: Duration) -> bool {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    log.write(&mut history, few_keys(200).chain([(3, None)]));
    log.clean(bound);
    log.wait(wait);
    log.write(&mut history, few_keys(200).filter(|(key, _)| *key != 3));
    log.volume.reclaim_now(Want::default());
    log.wait(SECOND);
    assert!(log.records().len() <= 10, "the pass has run");
    log.has_key(3)
}

#[test]
fn a_pass_keeps_a_tombstone_before_its_time() {
    assert!(outlasts_a_pass(Offset::MAX, SECOND));
}

#[test]
fn a_pass_keeps_an_old_tombstone_at_the_bound() {
    assert!(outlasts_a_pass(offset(200), 2 * RETENTION));
    assert!(!outlasts_a_pass(offset(201), 2 * RETENTION));
}
