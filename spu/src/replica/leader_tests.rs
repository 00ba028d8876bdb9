use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionEpoch, SpuId};
use plimsoll_proto::v1::Acks;

use super::{Leader, LogEnds, Peer, ProduceRefusal, ProposalOutcome, ReportedPosition, Term};

pub(super) fn at(offset: u64) -> Offset {
    Offset::new(offset).expect("a small offset")
}

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) fn ends(log_end: u64) -> LogEnds {
    LogEnds { log_end: at(log_end), durable_end: at(log_end), awaits_sync: false }
}

pub(super) fn set(members: &[u32]) -> BTreeSet<SpuId> {
    members.iter().map(|spu| SpuId(*spu)).collect()
}

pub(super) fn term(partition_epoch: u32, in_sync: &[u32], min_in_sync: usize) -> Term {
    let peer = Peer { incarnation: Some(Incarnation(5)), writable: true, kind: super::PeerKind::Settled };
    Term {
        me: SpuId(1),
        epoch: LeaderEpoch(4),
        partition_epoch: PartitionEpoch(partition_epoch),
        in_sync: set(in_sync),
        has_former: false,
        peers: BTreeMap::from([(SpuId(2), peer), (SpuId(3), peer)]),
        min_in_sync,
        flush_ack: false,
        syncs_alone: false,
        in_reserve: false,
    }
}

pub(super) fn leader(in_sync: &[u32], min_in_sync: usize) -> Leader {
    Leader::new(term(1, in_sync, min_in_sync), ends(10), at(6), s(3), s(0))
}

pub(super) fn fetch(leader: &mut Leader, spu: u32, log_end: u64, level: DiskLevel, now: Duration) -> bool {
    let position =
        ReportedPosition { incarnation: Incarnation(5), ends: ends(log_end), level, incomplete: false };
    leader.on_fetch(SpuId(spu), position, now).expect("a fetch of the present incarnation")
}

/// Ticks once a second until something is proposed.
fn proposed(leader: &mut Leader, from: u64, to: u64) -> Option<(u64, BTreeSet<SpuId>)> {
    (from..=to).find_map(|second| {
        let halves = [s(second), s(second) + Duration::from_millis(500)];
        halves.into_iter().find_map(|now| leader.tick(now)).map(|proposal| (second, proposal.in_sync))
    })
}

#[test]
fn the_high_watermark_is_the_least_of_the_set_and_latest_waits_for_the_epoch() {
    let mut leader = leader(&[1, 2, 3], 2);
    assert_eq!((leader.high_watermark(), leader.latest()), (at(6), None));
    assert!(!fetch(&mut leader, 2, 10, DiskLevel::Normal, s(1)));
    assert!(fetch(&mut leader, 3, 8, DiskLevel::Normal, s(1)));
    assert_eq!((leader.high_watermark(), leader.latest()), (at(8), None));
    assert!(fetch(&mut leader, 3, 10, DiskLevel::Normal, s(1)));
    assert_eq!(leader.latest(), Some(at(10)));
    // A follower that reports fewer records after a restart does not move the high watermark back.
    assert!(!fetch(&mut leader, 3, 2, DiskLevel::Normal, s(2)));
    assert_eq!((leader.high_watermark(), leader.copies(at(10)), leader.copies(at(2))), (at(10), 2, 3));
}

#[test]
fn an_unproven_leader_changes_no_set_while_a_follower_may_object() {
    for is_unproven in [false, true] {
        let wait = if is_unproven { 3 } else { 0 };
        // Node 2 is eligible and was told to truncate. Node 3 would join, and end that.
        let mut alone = leader(&[1], 2).unproven(is_unproven);
        alone.on_diverging(SpuId(2), s(0));
        fetch(&mut alone, 3, 10, DiskLevel::Normal, s(0));
        assert_eq!(proposed(&mut alone, 0, 9), Some((wait, set(&[1, 3]))));

        // Node 2 registers just when it is due to leave.
        let mut waiting = leader(&[1, 2], 2).unproven(is_unproven);
        assert_eq!(proposed(&mut waiting, 0, 2), None);
        let mut returned = term(1, &[1, 2], 2);
        returned.peers.insert(
            SpuId(2),
            Peer { incarnation: Some(Incarnation(6)), writable: true, kind: super::PeerKind::Settled },
        );
        waiting.on_term(returned, s(3));
        assert_eq!(proposed(&mut waiting, 3, 9), Some((3 + wait, set(&[1]))));
    }
    let mut followed = leader(&[1], 2).unproven(true);
    followed.on_diverging(SpuId(2), s(0));
    fetch(&mut followed, 2, 10, DiskLevel::Normal, s(0));
    assert_eq!(proposed(&mut followed, 0, 9), Some((0, set(&[1, 2]))));
}

#[test]
fn an_unproven_leader_invites_a_follower_that_has_more_until_it_has_committed() {
    let whole = ReportedPosition {
        incarnation: Incarnation(5),
        ends: ends(12),
        level: DiskLevel::Normal,
        incomplete: false,
    };
    let invited = |leader: &mut Leader, position| {
        leader.on_diverging(SpuId(3), s(0));
        leader.on_offer(SpuId(3), position, s(0));
        proposed(leader, 0, 9)
    };
    let mut alone = leader(&[1], 1).unproven(true);
    assert_eq!(invited(&mut alone, whole), Some((0, set(&[1, 3]))));
    assert!(!alone.on_own_log(ends(11)), "nothing commits without the follower");

    let mut committed = leader(&[1], 1).unproven(true);
    assert!(committed.on_own_log(ends(11)));
    assert_eq!(invited(&mut committed, whole), None);
    assert_eq!(invited(&mut leader(&[1], 1), whole), None, "this log is no old copy");
    let unsynced = LogEnds { log_end: at(12), durable_end: at(9), awaits_sync: false };
    for unfit in [
        ReportedPosition { incomplete: true, ..whole },
        ReportedPosition { incarnation: Incarnation(4), ..whole },
        ReportedPosition { ends: unsynced, ..whole },
    ] {
        let synced = Term { flush_ack: true, ..term(1, &[1], 2) };
        let mut leader = Leader::new(synced, ends(10), at(6), s(3), s(0)).unproven(true);
        assert_eq!(invited(&mut leader, unfit), None, "{unfit:?}");
    }
}

#[test]
fn by_default_a_record_commits_when_two_nodes_have_it_or_one_has_synced_it() {
    let auto = |version, in_sync: &[u32]| Term { syncs_alone: true, ..term(version, in_sync, 1) };
    let own = |log_end, durable_end| LogEnds { durable_end: at(durable_end), ..ends(log_end) };
    let mut leader = Leader::new(auto(1, &[1, 2]), own(10, 0), at(0), s(3), s(0));
    fetch(&mut leader, 2, 10, DiskLevel::Normal, s(0));
    assert_eq!((leader.syncs(), leader.high_watermark()), (false, at(10)));

    leader.on_own_log(own(12, 0));
    leader.on_term(auto(2, &[1]), s(0));
    fetch(&mut leader, 2, 12, DiskLevel::Normal, s(0));
    assert_eq!(
        (leader.syncs(), leader.high_watermark()),
        (true, at(10)),
        "a copy outside the set does not count"
    );
    leader.on_own_log(own(12, 11));
    assert_eq!(leader.high_watermark(), at(11));

    leader.on_term(auto(3, &[1, 2]), s(0));
    assert_eq!((leader.syncs(), leader.high_watermark()), (false, at(12)));
}

#[test]
fn with_flush_ack_only_synced_records_count() {
    let mut flushed =
        Leader::new(Term { flush_ack: true, ..term(1, &[1, 2], 1) }, ends(10), at(0), s(3), s(0));
    let unsynced = LogEnds { log_end: at(10), durable_end: at(4), awaits_sync: false };
    let position = ReportedPosition {
        incarnation: Incarnation(5),
        ends: unsynced,
        level: DiskLevel::Normal,
        incomplete: false,
    };
    assert_eq!(flushed.on_fetch(SpuId(2), position, s(0)), Ok(true));
    assert_eq!(flushed.high_watermark(), at(4));
    flushed.on_own_log(LogEnds { log_end: at(12), durable_end: at(10), awaits_sync: false });
    fetch(&mut flushed, 2, 12, DiskLevel::Normal, s(0));
    assert_eq!(flushed.high_watermark(), at(10));
}

#[test]
fn a_member_that_lags_is_proposed_for_removal_unless_the_leader_itself_slept() {
    let mut leading = leader(&[1, 2, 3], 2);
    fetch(&mut leading, 2, 10, DiskLevel::Normal, s(0));
    fetch(&mut leading, 3, 6, DiskLevel::Normal, s(0));
    assert_eq!(proposed(&mut leading, 0, 5), Some((3, set(&[1, 2]))));
    // The old set counts until the new one is committed. Then the high watermark no longer waits for node 3.
    assert_eq!(leading.high_watermark(), at(6));
    assert!(leading.on_term(term(2, &[1, 2], 2), s(4)));
    assert_eq!(leading.high_watermark(), at(10));

    let mut slept = leader(&[1, 2, 3], 2);
    fetch(&mut slept, 2, 10, DiskLevel::Normal, s(0));
    assert_eq!(slept.tick(s(60)), None, "a leader that was paused can't tell");
}

#[test]
fn for_fullness_a_member_leaves_only_while_enough_remain() {
    let mut enough = leader(&[1, 2, 3], 2);
    fetch(&mut enough, 2, 10, DiskLevel::Normal, s(0));
    fetch(&mut enough, 3, 9, DiskLevel::ReadOnly, s(0));
    assert_eq!(enough.admit(Acks::All, true), Ok(()));
    assert_eq!(proposed(&mut enough, 0, 5).map(|(_, set)| set), Some(set(&[1, 2])));

    let mut too_few = leader(&[1, 2], 2);
    fetch(&mut too_few, 2, 9, DiskLevel::ReadOnly, s(0));
    assert_eq!(proposed(&mut too_few, 0, 5), None);
    for acks in [Acks::All, Acks::Leader, Acks::None] {
        let Err(ProduceRefusal::NotEnoughInSync { in_sync, out, .. }) = too_few.admit(acks, true) else {
            panic!("{acks:?} was admitted");
        };
        assert_eq!(in_sync, [SpuId(1), SpuId(2)]);
        assert!(out.iter().any(|(spu, why)| *spu == SpuId(2) && why.contains("read-only")), "{out:?}");
    }
    fetch(&mut too_few, 2, 9, DiskLevel::Throttle, s(6));
    assert_eq!(too_few.admit(Acks::All, true), Ok(()));
}

#[test]
fn below_the_minimum_all_is_refused_and_without_a_lease_the_others_are() {
    let small = leader(&[1], 2);
    assert!(matches!(small.admit(Acks::All, true), Err(ProduceRefusal::NotEnoughInSync { .. })));
    assert_eq!(small.admit(Acks::Leader, true), Ok(()));
    assert!(!small.acknowledges());
    let full = leader(&[1, 2, 3], 2);
    assert_eq!(full.admit(Acks::All, false), Ok(()));
    assert_eq!(full.admit(Acks::Leader, false), Err(ProduceRefusal::LeaseRanOut));
    assert_eq!(full.admit(Acks::None, false), Err(ProduceRefusal::LeaseRanOut));
}

#[test]
fn who_has_caught_up_joins_and_counts_from_the_proposal_on() {
    let mut leading = leader(&[1, 2], 1);
    fetch(&mut leading, 2, 10, DiskLevel::Normal, s(0));
    fetch(&mut leading, 3, 9, DiskLevel::Normal, s(0));
    assert_eq!(leading.tick(s(0)), None);
    fetch(&mut leading, 3, 10, DiskLevel::ReadOnly, s(0));
    assert_eq!(leading.tick(s(0)), None, "a full one does not join");
    fetch(&mut leading, 3, 10, DiskLevel::Normal, s(0));
    let proposal = leading.tick(s(0)).expect("it has caught up");
    assert_eq!(proposal.in_sync, set(&[1, 2, 3]));

    leading.on_own_log(ends(12));
    assert!(!fetch(&mut leading, 2, 12, DiskLevel::Normal, s(0)), "the proposed member counts already");
    // No answer came. The proposal may be committed, so its set keeps counting and it is sent again.
    leading.on_proposal(proposal.partition_epoch, ProposalOutcome::Unknown, s(0));
    assert_eq!((leading.high_watermark(), leading.tick(s(0))), (at(10), None));
    assert_eq!(leading.tick(s(1)), Some(proposal.clone()));

    // Refused, but a late copy could still be committed. So the set keeps counting, and it is sent again.
    let expected = proposal.partition_epoch;
    leading.on_proposal(expected, ProposalOutcome::Rejected { partition_epoch: expected }, s(1));
    assert_eq!(leading.tick(s(2)), Some(proposal.clone()));
    // Either refused for good, or applied by an earlier copy. The metadata will tell.
    let beyond = PartitionEpoch(expected.0 + 1);
    leading.on_proposal(expected, ProposalOutcome::Rejected { partition_epoch: beyond }, s(2));
    assert_eq!((leading.high_watermark(), leading.tick(s(9))), (at(10), None));
    let shown = Term { partition_epoch: beyond, ..leading.term().clone() };
    assert!(leading.on_term(shown, s(9)));
    assert_eq!(leading.high_watermark(), at(12));
}

#[test]
fn who_joins_has_reached_the_high_watermark_and_not_only_the_start_of_the_epoch() {
    let mut leading = leader(&[1, 2], 1);
    leading.on_own_log(ends(20));
    fetch(&mut leading, 3, 20, DiskLevel::Normal, s(0));
    fetch(&mut leading, 2, 20, DiskLevel::Normal, s(0));
    assert_eq!((leading.high_watermark(), leading.latest()), (at(20), Some(at(20))));
    // The follower restarted and lost its tail. It lacks committed records, but it is not late yet.
    fetch(&mut leading, 3, 15, DiskLevel::Normal, s(0));
    assert_eq!(
        leading.tick(s(0)),
        None,
        "15 is beyond the start of the epoch, 10, and below what is committed"
    );
    leading.on_own_log(ends(21));
    fetch(&mut leading, 3, 19, DiskLevel::Normal, s(0));
    assert_eq!(leading.tick(s(0)), None);
    fetch(&mut leading, 3, 20, DiskLevel::Normal, s(0));
    assert_eq!(leading.tick(s(0)).map(|proposal| proposal.in_sync), Some(set(&[1, 2, 3])));
}

#[test]
fn nobody_joins_whose_volume_is_out_of_service_for_writes() {
    let mut leading = leader(&[1, 2], 1);
    let mut offline = term(1, &[1, 2], 1);
    offline.peers.insert(
        SpuId(3),
        Peer { incarnation: Some(Incarnation(5)), writable: false, kind: super::PeerKind::Settled },
    );
    leading.on_term(offline, s(0));
    // The follower reports free space, but the committed state of its volume does not show it yet.
    fetch(&mut leading, 3, 10, DiskLevel::Normal, s(0));
    assert_eq!(leading.tick(s(0)), None);
    leading.on_term(term(1, &[1, 2], 1), s(0));
    assert_eq!(leading.tick(s(0)).map(|proposal| proposal.in_sync), Some(set(&[1, 2, 3])));
}

#[test]
fn who_fetches_no_more_leaves_once_and_is_not_taken_back() {
    let mut leading = leader(&[1, 2], 2);
    fetch(&mut leading, 2, 10, DiskLevel::Normal, s(0));
    leading.on_own_log(ends(12));
    assert_eq!(proposed(&mut leading, 0, 5), Some((3, set(&[1]))));
    leading.on_term(term(2, &[1], 2), s(5));
    // Nothing is committed any more. So the follower has reached the high watermark for good.
    assert_eq!((leading.high_watermark(), proposed(&mut leading, 5, 60)), (at(10), None));
    // The follower fetches again from its old position, and then has all records.
    fetch(&mut leading, 2, 10, DiskLevel::Normal, s(61));
    assert_eq!(leading.tick(s(61)), None);
    fetch(&mut leading, 2, 12, DiskLevel::Normal, s(62));
    assert_eq!(leading.tick(s(62)).map(|proposal| proposal.in_sync), Some(set(&[1, 2])));

    // The same for a follower that had all records at its last fetch.
    let mut even = leader(&[1], 2);
    fetch(&mut even, 2, 10, DiskLevel::Normal, s(0));
    assert_eq!(even.tick(s(0)).map(|proposal| proposal.in_sync), Some(set(&[1, 2])));
    let mut even = leader(&[1], 2);
    fetch(&mut even, 2, 10, DiskLevel::Normal, s(0));
    assert_eq!(even.tick(s(4)), None, "not heard for four seconds");
}

#[test]
fn a_smaller_set_counts_only_once_it_is_committed() {
    let mut leading = leader(&[1, 2, 3], 2);
    fetch(&mut leading, 2, 10, DiskLevel::Normal, s(0));
    fetch(&mut leading, 3, 6, DiskLevel::Normal, s(0));
    assert_eq!(proposed(&mut leading, 0, 5), Some((3, set(&[1, 2]))));
    // All events after which a leader counts again: its own log, a fetch, and metadata without the change.
    leading.on_own_log(ends(12));
    fetch(&mut leading, 2, 12, DiskLevel::Normal, s(4));
    leading.on_term(term(1, &[1, 2, 3], 2), s(4));
    assert_eq!(leading.high_watermark(), at(6), "3 is a member until the change is committed");
    assert!(leading.on_term(term(2, &[1, 2], 2), s(4)));
    assert_eq!(leading.high_watermark(), at(12));
}

#[test]
fn a_set_below_its_minimum_commits_nothing() {
    let mut small = leader(&[1], 2);
    small.on_own_log(ends(20));
    assert_eq!(
        (small.high_watermark(), small.latest()),
        (at(6), None),
        "who left the set has no more than that"
    );
    fetch(&mut small, 2, 20, DiskLevel::Normal, s(0));
    assert_eq!(small.tick(s(0)).map(|proposal| proposal.in_sync), Some(set(&[1, 2])));
    small.on_own_log(ends(21));
    fetch(&mut small, 2, 21, DiskLevel::Normal, s(0));
    assert_eq!(small.high_watermark(), at(6), "a set that is only proposed has no minimum");
    assert!(small.on_term(term(2, &[1, 2], 2), s(1)));
    assert_eq!(small.high_watermark(), at(21));
    assert!(small.acknowledges());
}

#[test]
fn only_the_registered_run_of_a_node_is_proposed_as_a_member() {
    let mut leading = leader(&[1, 2], 1);
    fetch(&mut leading, 2, 10, DiskLevel::Normal, s(0));
    let newer = ReportedPosition {
        incarnation: Incarnation(6),
        ends: ends(10),
        level: DiskLevel::Normal,
        incomplete: false,
    };
    assert_eq!(leading.on_fetch(SpuId(3), newer, s(0)), Ok(false));
    assert_eq!(leading.tick(s(0)), None, "the metadata still know an earlier run");
    let mut known = term(1, &[1, 2], 1);
    known.peers.insert(
        SpuId(3),
        Peer { incarnation: Some(Incarnation(6)), writable: true, kind: super::PeerKind::Settled },
    );
    leading.on_term(known, s(0));
    assert_eq!(leading.tick(s(1)).map(|proposal| proposal.in_sync), Some(set(&[1, 2, 3])));
}

#[test]
fn an_old_incarnation_and_a_stranger_count_for_nothing() {
    let mut leading = leader(&[1, 2], 1);
    let old = ReportedPosition {
        incarnation: Incarnation(4),
        ends: ends(10),
        level: DiskLevel::Normal,
        incomplete: false,
    };
    assert!(leading.on_fetch(SpuId(2), old, s(0)).is_err());
    assert!(leading.on_fetch(SpuId(9), old, s(0)).is_err());
    assert_eq!(leading.high_watermark(), at(6));
}

/// A producer with many batches in flight keeps each follower several fetches behind the log end.
#[test]
fn a_follower_leaves_for_the_age_of_the_records_that_it_lacks_and_not_for_their_number() {
    for (steps_behind, leaves) in [(4, false), (40, true)] {
        let mut leading = leader(&[1, 2], 1);
        let proposal = (1..200).find_map(|step: u64| {
            let now = Duration::from_millis(100 * step);
            leading.on_own_log(ends(10 + step));
            fetch(&mut leading, 2, 10 + step.saturating_sub(steps_behind), DiskLevel::Normal, now);
            leading.tick(now)
        });
        assert_eq!(proposal.map(|proposal| proposal.in_sync), leaves.then(|| set(&[1])), "{steps_behind}");
    }
}

/// A restarted node may have an old copy of its directory. Records that its former run fetched do not count.
#[test]
fn the_former_run_of_a_member_does_not_count() {
    let mut leading = leader(&[1, 2, 3], 2);
    fetch(&mut leading, 3, 10, DiskLevel::Normal, s(0));
    assert_eq!(leading.high_watermark(), at(6));
    let mut later = term(2, &[1, 3], 2);
    later.peers.insert(
        SpuId(3),
        Peer { incarnation: Some(Incarnation(9)), writable: true, kind: super::PeerKind::Settled },
    );
    assert!(!leading.on_term(later, s(1)));
    assert_eq!((leading.high_watermark(), leading.copies(at(10))), (at(6), 1));
}

/// A follower that lacks committed records is not in sync, with a hole in its log or with an old copy of it.
#[test]
fn a_member_that_lacks_records_leaves_at_once_and_returns_when_it_is_whole() {
    for (log_end, incomplete, why) in [(10, true, "damaged: spu 3"), (5, false, "behind: spu 3")] {
        let mut leading = leader(&[1, 2, 3], 3);
        fetch(&mut leading, 2, 10, DiskLevel::Normal, s(0));
        let position = ReportedPosition {
            incarnation: Incarnation(5),
            ends: ends(log_end),
            level: DiskLevel::ReadOnly,
            incomplete,
        };
        leading.on_fetch(SpuId(3), position, s(0)).expect("a fetch of the present incarnation");
        let proposed = leading.tick(s(0)).expect("a proposal");
        assert_eq!((proposed.in_sync, proposed.reason.as_str()), (set(&[1, 2]), why));
        leading.on_term(term(2, &[1, 2], 3), s(1));
        assert_eq!(leading.tick(s(1)), None);
        fetch(&mut leading, 2, 10, DiskLevel::Normal, s(1));
        fetch(&mut leading, 3, 10, DiskLevel::Normal, s(1));
        assert_eq!(leading.tick(s(1)).map(|proposal| proposal.in_sync), Some(set(&[1, 2, 3])), "{log_end}");
    }
}

#[test]
fn a_follower_with_all_that_the_leader_can_give_joins_and_nothing_behind_it_is_committed() {
    let mut leader = leader(&[1], 2);
    leader.on_own_log(ends(14));
    assert!(!leader.is_uncommitted(at(9)), "another leader wrote it");
    assert!(leader.is_uncommitted(at(12)));
    assert_eq!(proposed(&mut leader, 0, 5), None, "nobody fetches");
    fetch(&mut leader, 2, 12, DiskLevel::Normal, s(6));
    assert_eq!(proposed(&mut leader, 6, 6), None, "it is behind");
    leader.on_gap(Some(at(12)));
    fetch(&mut leader, 2, 12, DiskLevel::Normal, s(7));
    assert_eq!(proposed(&mut leader, 7, 7), Some((7, set(&[1, 2]))));
    leader.on_term(term(2, &[1, 2], 2), s(7));
    assert_eq!(leader.high_watermark(), at(12));
    leader.on_term(term(3, &[1], 1), s(8));
    assert_eq!(leader.high_watermark(), at(12), "nobody gets an acknowledgement for a lost record");
}

#[test]
fn a_leader_confirms_its_set_a_minute_after_a_member_has_left() {
    let mut leader = leader(&[1], 1);
    assert_eq!(proposed(&mut leader, 0, 99), None, "nobody has left");
    leader.on_term(Term { has_former: true, ..term(2, &[1], 1) }, s(100));
    assert_eq!(proposed(&mut leader, 100, 200), Some((160, set(&[1]))));
    leader.on_term(term(3, &[1], 1), s(161));
    assert_eq!(proposed(&mut leader, 161, 300), None);
}

#[test]
fn a_full_follower_joins_only_a_set_that_is_too_small_for_a_marker() {
    for (in_sync, has_marker, joined) in
        [(&[1][..], true, true), (&[1], false, false), (&[1, 3], true, false)]
    {
        // All records are committed, so only the marker needs the follower.
        let mut leader = Leader::new(term(1, in_sync, 2), ends(10), at(10), s(3), s(0));
        if has_marker {
            leader.expect_marker(s(0));
        }
        fetch(&mut leader, 2, 10, DiskLevel::ReadOnly, s(0));
        let proposal = leader.tick(s(0)).map(|proposal| proposal.in_sync);
        assert_eq!(proposal, joined.then(|| set(&[1, 2])), "{in_sync:?} {has_marker}");
    }
}

#[test]
fn a_resting_follower_has_its_whole_time_to_catch_up_and_a_silent_one_has_not() {
    for ticks_meanwhile in [true, false] {
        let mut leader = leader(&[1, 2, 3], 1);
        fetch(&mut leader, 2, 10, DiskLevel::Normal, s(0));
        assert!(!leader.let_rest(SpuId(2)) && leader.needs_ticks(s(0)), "the high watermark will still move");
        fetch(&mut leader, 3, 10, DiskLevel::Normal, s(0));
        assert!(leader.let_rest(SpuId(2)) && !leader.needs_ticks(s(0)));
        if ticks_meanwhile {
            assert_eq!(proposed(&mut leader, 0, 99), None);
        }
        leader.on_own_log(ends(11));
        assert!(leader.needs_ticks(s(100)));
        let expected = if ticks_meanwhile { (100, set(&[1, 2])) } else { (103, set(&[1])) };
        assert_eq!(proposed(&mut leader, 100, 110), Some(expected));
    }
}

#[test]
fn a_restarted_leader_may_lack_records_until_each_member_has_fetched_or_left() {
    let now = Duration::ZERO;
    assert!(!leader(&[1, 2, 3], 2).may_lack_records());
    let mut leader = leader(&[1, 2, 3], 2).unproven(true);
    fetch(&mut leader, 2, 10, DiskLevel::Normal, now);
    leader.on_diverging(SpuId(3), now);
    assert!(leader.may_lack_records());

    let mut without_it = leader.clone();
    without_it.on_term(term(2, &[1, 2], 2), now);
    fetch(&mut leader, 3, 10, DiskLevel::Normal, now);
    assert!(!leader.may_lack_records() && !without_it.may_lack_records());
}

#[test]
fn a_restarted_leader_tells_no_end_while_it_may_lack_records() {
    let mut proven = leader(&[1, 2], 2);
    fetch(&mut proven, 2, 10, DiskLevel::Normal, Duration::ZERO);
    proven.on_term(term(2, &[1, 2, 3], 2), Duration::ZERO);
    assert_eq!(proven.latest(), Some(at(10)));

    let mut restarted = proven.unproven(true);
    assert_eq!((restarted.high_watermark(), restarted.latest()), (at(10), None));
    fetch(&mut restarted, 3, 10, DiskLevel::Normal, Duration::ZERO);
    assert_eq!(restarted.latest(), Some(at(10)));
}

#[test]
fn a_follower_joins_the_set_only_with_all_deletions_unless_it_tells_none() {
    for (durable_start, joins) in [(Some(at(3)), false), (Some(at(4)), true), (None, true)] {
        let mut leader = leader(&[1], 1);
        leader.on_deletion(at(4));
        fetch(&mut leader, 2, 10, DiskLevel::Normal, s(0));
        leader.on_durable_start(SpuId(2), durable_start);
        assert_eq!(proposed(&mut leader, 0, 2).is_some(), joins, "{durable_start:?}");
        let is_awaited = joins && durable_start.is_some();
        assert_eq!(leader.members_before(at(5)).count(), usize::from(is_awaited), "{durable_start:?}");
    }
}
