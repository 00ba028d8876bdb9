use std::time::Duration;

use plimsoll_proto::disk::DiskLevel::Normal;
use plimsoll_proto::ids::SpuId;

use super::leader_tests::{at, ends, fetch, leader, set, term};
use super::{Leader, PlannedMove, Readiness};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn to(successor: u32, is_urgent: bool) -> PlannedMove {
    PlannedMove { successor: SpuId(successor), is_urgent, since: Duration::ZERO }
}

/// Both followers have 10 records. The leader has 20, and has acknowledged them if `is_acknowledged`.
fn ahead(is_acknowledged: bool) -> Leader {
    let mut leader = leader(&[1, 2, 3], 2);
    for spu in [2, 3] {
        fetch(&mut leader, spu, 10, Normal, ms(0));
    }
    leader.on_own_log(ends(20));
    if is_acknowledged {
        leader.on_early_ack(at(20));
    }
    leader
}

#[test]
fn a_leader_is_ready_when_its_followers_have_the_whole_log() {
    let mut leader = ahead(true);
    assert!(!leader.holds_batches(ms(0)) && !leader.is_careful(ms(0)));
    assert_eq!(leader.hand_over(to(2, true), ms(0)), Readiness::Waiting);
    assert!(leader.holds_batches(ms(0)));
    fetch(&mut leader, 2, 20, Normal, ms(1));
    assert_eq!(leader.hand_over(to(2, true), ms(1)), Readiness::Waiting);
    fetch(&mut leader, 3, 20, Normal, ms(2));
    assert_eq!(leader.hand_over(to(2, true), ms(2)), Readiness::Ready);

    // The move never comes.
    let after = |at| (leader.holds_batches(ms(at)), leader.is_careful(ms(at)));
    assert_eq!([501, 502, 10_000].map(after), [(true, true), (false, true), (false, false)]);
}

#[test]
fn a_leader_whose_set_can_commit_nothing_holds_batches_for_longer() {
    let mut leader = leader(&[1, 2], 3);
    fetch(&mut leader, 2, 10, Normal, ms(0));
    assert_eq!(leader.hand_over(to(2, true), ms(200)), Readiness::Ready);
    assert_eq!([1999, 2000].map(|at| leader.holds_batches(ms(at))), [true, false]);
}

#[test]
fn a_hanging_follower_costs_200_ms_unless_it_would_lose_acknowledged_records() {
    for (is_acknowledged, successor) in [(true, 3), (false, 2)] {
        let mut leader = ahead(is_acknowledged);
        fetch(&mut leader, 3, 20, Normal, ms(1));
        assert_eq!(leader.hand_over(to(successor, true), ms(199)), Readiness::Waiting);
        assert_eq!(leader.hand_over(to(successor, true), ms(200)), Readiness::Ready);
        assert_eq!(leader.tick(ms(1100)), None);
    }
}

#[test]
fn records_of_a_former_leader_count_as_acknowledged() {
    let mut leader = leader(&[1, 2, 3], 2);
    assert_eq!(leader.hand_over(to(2, true), ms(500)), Readiness::Waiting);
    fetch(&mut leader, 2, 10, Normal, ms(501));
    assert_eq!(leader.hand_over(to(2, true), ms(501)), Readiness::Ready);
}

#[test]
fn a_move_that_can_wait_leaves_a_slow_successor_in_the_set() {
    let mut leader = ahead(true);
    assert_eq!(leader.hand_over(to(2, false), ms(999)), Readiness::Waiting);
    assert_eq!(leader.hand_over(to(2, false), ms(1000)), Readiness::Behind);
    assert!(!leader.holds_batches(ms(1000)));
    assert_eq!(leader.tick(ms(1000)), None);
}

#[test]
fn an_urgent_move_removes_slow_followers_until_they_have_the_records() {
    for (third_has, remaining) in [(20, &[1, 3][..]), (15, &[1])] {
        let mut leader = ahead(true);
        fetch(&mut leader, 3, third_has, Normal, ms(1));
        assert_eq!(
            (leader.hand_over(to(2, true), ms(999)), leader.tick(ms(999))),
            (Readiness::Waiting, None)
        );
        assert_eq!(leader.hand_over(to(2, true), ms(1000)), Readiness::Waiting);
        assert_eq!(leader.tick(ms(1000)).map(|proposal| proposal.in_sync), Some(set(remaining)));
        leader.on_term(term(2, remaining, 2), ms(1010));
        assert_eq!(leader.hand_over(to(2, true), ms(1010)), Readiness::Behind);
        assert_eq!(leader.holds_batches(ms(1010)), remaining.len() > 1, "a leader alone stays, and goes on");

        assert_eq!(leader.tick(ms(1450)), None, "the committed records are not enough to join");
        fetch(&mut leader, 2, 20, Normal, ms(1500));
        assert!(leader.tick(ms(1500)).is_some_and(|proposal| proposal.in_sync.contains(&SpuId(2))));
    }
}

#[test]
fn the_controller_gets_an_answer_even_if_the_set_does_not_change() {
    let mut leader = ahead(true);
    assert_eq!(leader.hand_over(to(2, true), ms(1399)), Readiness::Waiting);
    assert_eq!(leader.hand_over(to(2, true), ms(1400)), Readiness::Behind);
}
