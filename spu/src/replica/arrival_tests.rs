//! Replicas that a move is filling.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel::Normal;
use plimsoll_proto::ids::{Incarnation, SpuId};
use plimsoll_proto::v1::Acks;

use super::leader_tests::{at, ends, fetch, set, term};
use super::{Leader, LogEnds, Peer, PeerKind, ProduceRefusal, ReportedPosition};

const NOW: Duration = Duration::from_secs(1);
const FUTURE: PeerKind = PeerKind::Future { replaces_complete: true };

/// Node 1 leads with 10 committed records. Node 2 is in sync, and node 3 is not.
fn leader_with(spu: SpuId, kind: PeerKind) -> Leader {
    let mut term = term(1, &[1, 2], 2);
    term.peers.insert(spu, Peer { incarnation: Some(Incarnation(5)), writable: true, kind });
    Leader::new(term, ends(10), at(10), Duration::from_secs(3), NOW)
}

#[test]
fn a_replica_of_a_move_joins_only_when_its_old_records_are_synced() {
    for (spu, kind, waits) in [
        (SpuId(3), PeerKind::Settled, false),
        (SpuId(3), PeerKind::Added, true),
        (SpuId(1).twin(), FUTURE, true),
    ] {
        let mut leader = leader_with(spu, kind);
        let ends = LogEnds { durable_end: at(9), ..ends(10) };
        let position =
            ReportedPosition { incarnation: Incarnation(5), ends, level: Normal, incomplete: false };
        leader.on_fetch(spu, position, NOW).unwrap();
        assert_eq!(leader.tick(NOW).is_none(), waits, "{kind:?}");
        fetch(&mut leader, spu.0, 10, Normal, NOW);
        leader.tick(NOW);
        assert!(leader.counts(spu), "{kind:?}");
    }
}

#[test]
fn a_proposed_future_replica_holds_back_commits_but_is_no_further_copy() {
    let future = SpuId(2).twin();
    let mut leader = leader_with(future, FUTURE);
    fetch(&mut leader, future.0, 10, Normal, NOW);
    assert_eq!(leader.tick(NOW).map(|proposal| proposal.in_sync), Some(set(&[1, 2, future.0])));
    leader.on_own_log(ends(20));
    fetch(&mut leader, 2, 20, Normal, NOW);
    assert_eq!(leader.high_watermark(), at(10));
    fetch(&mut leader, future.0, 20, Normal, NOW);
    assert_eq!((leader.high_watermark(), leader.copies(at(20))), (at(20), 2));

    leader.on_term(super::Term { peers: leader.term().peers.clone(), ..term(2, &[1], 2) }, NOW);
    let Err(ProduceRefusal::NotEnoughInSync { out, .. }) = leader.admit(Acks::All, true) else {
        panic!("too few")
    };
    assert_eq!(out.iter().map(|(spu, _)| spu.0).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn a_leader_in_doubt_replaces_no_log_that_may_have_more_records() {
    let future = SpuId(2).twin();
    let mut leader = leader_with(future, FUTURE).unproven(true);
    fetch(&mut leader, future.0, 10, Normal, NOW);
    assert_eq!(leader.tick(NOW), None);
    fetch(&mut leader, 2, 10, Normal, NOW);
    assert_eq!(leader.tick(NOW).map(|proposal| proposal.in_sync), Some(set(&[1, 2, future.0])));
}
