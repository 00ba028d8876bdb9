use std::ops::Range;

use plimsoll_proto::v1::{CopyFlaw, FlawKind};
use proptest::prelude::*;

use super::compare::{CommitFacts, Facts, GroupFact, Logs, PartitionFacts, TopicFact, compare};
use super::*;
use crate::source::logs::Ends;

fn partition(theirs: Range<u64>, ours: Range<u64>) -> PartitionFacts {
    let theirs = Ends { start: theirs.start, stable: theirs.end, end: theirs.end };
    PartitionFacts {
        topic: "orders".to_owned(),
        index: 0,
        logs: Logs::Known { theirs, ours },
        flaws: Vec::new(),
        checked: None,
    }
}

fn verdict(facts: &Facts, accepted: &[&str]) -> Vec<(String, State)> {
    let accepted: Vec<Acceptance> = accepted.iter().map(|text| text.parse().unwrap()).collect();
    compare(facts, &accepted).iter().map(|shortfall| (shortfall.id.clone(), shortfall.state)).collect()
}

fn kinds(partition: PartitionFacts) -> Vec<(Kind, State)> {
    let account = compare(&Facts { partitions: vec![partition], ..Facts::default() }, &[]);
    account.iter().map(|shortfall| (shortfall.kind, shortfall.state)).collect()
}

#[test]
fn both_ends_of_a_partition_count() {
    use {Kind::*, State::*};
    for (theirs, ours, expected) in [
        (0..9, 0..9, vec![]),
        (5..9, 0..9, vec![]),
        (0..9, 0..8, vec![(Behind, Passing)]),
        (0..9, 1..9, vec![(DeletedHere, Lasting)]),
    ] {
        let facts = partition(theirs, ours);
        assert_eq!(kinds(facts.clone()), expected, "{facts:?}");
    }
}

#[test]
fn a_stored_flaw_outlives_equal_ends_and_only_a_comparison_ends_a_doubt() {
    use {Kind::*, State::*};
    for (kind, checked, expected) in [
        (FlawKind::Diverged, None, vec![(Stopped, Lasting)]),
        (FlawKind::Skipped, None, vec![(Skipped, Noted)]),
        (FlawKind::StaleKeys, None, vec![(StaleKeys, Lasting)]),
        (FlawKind::DoubtedKeys, None, vec![(StaleKeys, Passing)]),
        (FlawKind::DoubtedKeys, Some(Checked::Equal(9)), vec![]),
        (FlawKind::DoubtedKeys, Some(Checked::Differs(String::new())), vec![(Differs, Lasting)]),
        (FlawKind::DoubtedKeys, Some(Checked::Unknown(String::new())), vec![(Unknown, Passing)]),
    ] {
        let flaws = vec![CopyFlaw { partition: 0, kind: kind.into(), from: 3, to: 9 }];
        let facts = PartitionFacts { flaws, checked, ..partition(0..9, 0..9) };
        assert_eq!(kinds(facts), expected, "{kind:?}");
    }
}

#[test]
fn a_flag_accepts_exactly_the_shortfall_that_it_names() {
    let open = |accepted: &[&str]| -> Vec<String> {
        let accepted: Vec<Acceptance> = accepted.iter().map(|text| text.parse().unwrap()).collect();
        let mut entries = Entries::new(&accepted);
        entries.add(Kind::Limits, Subject::Partition("orders", 0), State::Lasting, "");
        entries.add(Kind::Unread, Subject::Commit("billing", "orders", 0), State::Lasting, "");
        entries.finish().open().map(|shortfall| shortfall.id.clone()).collect()
    };
    let unread = "unread:billing@orders/0";
    assert_eq!(
        open(&["limits:order", "limits:orders/1", "behind:*", "unread:orders"]),
        [unread, "limits:orders/0"]
    );
    for accepted in [&["limits:orders/0"], &["limits:orders"], &["limits:*"]] {
        assert_eq!(open(accepted), [unread]);
    }
    assert_eq!(open(&["limits:*", "unread:billing@orders/0"]), [""; 0]);
    assert!(["limits", "limits:", "*:orders"].iter().all(|text| text.parse::<Acceptance>().is_err()));
}

#[test]
fn a_hidden_group_is_named_and_blocks_only_if_it_is_chosen() {
    for (is_chosen, state) in [(false, State::Noted), (true, State::Lasting)] {
        let facts =
            Facts { groups: vec![("hr".to_owned(), GroupFact::Hidden(is_chosen))], ..Facts::default() };
        assert_eq!(verdict(&facts, &[]), [("group:hr".to_owned(), state)]);
        assert!(compare(&facts, &[]).iter().all(Shortfall::is_lack));
    }
}

#[test]
fn a_permission_that_the_source_has_revoked_is_open() {
    for (state, copies_acls, expected) in [
        (AclState::RemovedThere, true, State::Lasting),
        (AclState::RemovedThere, false, State::Noted),
        (AclState::RemovedHere, true, State::Noted),
    ] {
        let acls = vec![AclFact { checksum: 1, text: String::new(), state }];
        let facts = Facts { acls, copies_acls, ..Facts::default() };
        assert_eq!(verdict(&facts, &[]), [("acl:0000000000000001".to_owned(), expected)]);
    }
}

#[test]
fn a_missing_fact_ends_no_alert_and_a_report_has_a_bound() {
    let report = |topics| compare(&Facts { topics, ..Facts::default() }, &[]).to_report();
    assert_eq!(report(vec![("a".to_owned(), TopicFact::Unknown(String::new()))]), None);
    assert_eq!(report(vec![("a".to_owned(), TopicFact::Missing)]), Some(v1::MirrorAccount::default()));
    let many = (0..60).map(|number| (number.to_string(), TopicFact::Orphan("\u{e4}".repeat(999))));
    let long = report(many.collect()).unwrap();
    assert_eq!((long.is_short, long.shortfalls.len(), long.unlisted), (true, 50, 10));
    assert_eq!(long.shortfalls[0].detail.len(), 400);
}

fn range() -> impl Strategy<Value = Range<u64>> {
    (0_u64..8, 0_u64..8).prop_map(|(start, length)| start..start + length)
}

proptest! {
    #[test]
    fn a_copy_that_lacks_an_offset_of_its_source_is_never_called_whole(theirs in range(), ours in range()) {
        let lacks = theirs.clone().any(|offset| !ours.contains(&offset)) || theirs.end > ours.end;
        let found = kinds(partition(theirs, ours));
        prop_assert_eq!(found.iter().any(|(_, state)| *state <= State::Passing), lacks);
    }

    #[test]
    fn a_commit_is_open_exactly_if_the_group_would_read_again(theirs in 0_u64..4, ours in proptest::option::of(0_u64..4), is_final: bool) {
        let commit = CommitFacts { group: "g".to_owned(), topic: "t".to_owned(), index: 0, theirs, ours, is_final };
        let account = compare(&Facts { commits: vec![commit], ..Facts::default() }, &[]);
        let is_behind = ours.is_none_or(|ours| ours < theirs);
        prop_assert_eq!((account.open().count(), account.has_lasting()), (usize::from(is_behind), is_behind && is_final));
    }
}
