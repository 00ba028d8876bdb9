//! A partition whose followers lack room gets out of that.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel::{Normal, ReadOnly};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{Acks, ReplicaRoom};

use super::leader_tests::{at, ends, fetch, leader, set};

const NOW: Duration = Duration::from_secs(1);

#[test]
fn a_full_follower_joins_a_set_that_is_too_small_only_if_that_commits_records() {
    for (in_sync, log_end, joins) in [(&[1][..], 18, true), (&[1], 6, false), (&[1, 3], 18, false)] {
        let mut leader = leader(in_sync, 2);
        leader.on_own_log(ends(20));
        fetch(&mut leader, 2, log_end, ReadOnly, NOW);
        let proposed = leader.tick(NOW).map(|proposal| proposal.in_sync);
        assert_eq!(proposed, joins.then(|| set(&[1, 2])), "{in_sync:?} and a follower at {log_end}");
    }
}

#[test]
fn records_that_every_replica_has_are_committed_once_a_follower_is_full() {
    for (level, high_watermark) in [(Normal, 6), (ReadOnly, 8)] {
        let mut leader = leader(&[1], 2);
        fetch(&mut leader, 2, 9, level, NOW);
        assert_eq!(leader.high_watermark(), at(6), "nothing is known of the third replica");
        fetch(&mut leader, 3, 8, Normal, NOW);
        assert_eq!(leader.high_watermark(), at(high_watermark));
        assert!(!leader.acknowledges());
    }
}

#[test]
fn a_follower_that_this_topic_fills_leaves_at_once_and_stays_out() {
    let stopped = |in_sync| {
        let mut leader = leader(in_sync, 2);
        leader.on_room(SpuId(3), ReplicaRoom::Stopped);
        for spu in [2, 3] {
            fetch(&mut leader, spu, 10, Normal, NOW);
        }
        leader
    };
    assert_eq!(stopped(&[1, 2, 3]).tick(NOW).map(|proposal| proposal.in_sync), Some(set(&[1, 2])));

    let mut left = stopped(&[1, 2]);
    assert_eq!((left.tick(NOW), left.serves(SpuId(3))), (None, false));
    assert_eq!(left.admit(Acks::All, true), Ok(()));
    left.on_room(SpuId(3), ReplicaRoom::Enough);
    assert_eq!(left.tick(NOW).map(|proposal| proposal.in_sync), Some(set(&[1, 2, 3])));
}
