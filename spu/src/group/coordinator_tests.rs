use super::*;
use crate::group::membership_log::WRITE_AGAIN;

fn beat(member: &str, sequence: u64, leave: bool) -> Heartbeat {
    Heartbeat {
        member_id: member.to_owned(),
        member_epoch: 0,
        sequence,
        heard_sequence: None,
        leave,
        topics: BTreeSet::new(),
        owned: BTreeSet::new(),
        session: Duration::from_secs(5),
        wait_max: Duration::from_secs(1),
        client: String::new(),
    }
}

fn order(member_epoch: u64, sequence: u64) -> CommitOrder {
    CommitOrder { member_epoch, sequence }
}

#[test]
fn a_group_is_noted_when_it_begins_and_when_it_ends() {
    let image = MetadataImage::empty();
    let s = Duration::from_secs;
    let mut coordinator = Coordinator::new(1, &BTreeMap::new(), s(0));
    let notes = |commands: &[Command]| {
        commands
            .iter()
            .filter_map(|c| if let Command::Note(_, v, _) = c { Some(v.has_members) } else { None })
            .collect::<Vec<_>>()
    };
    assert_eq!(notes(&coordinator.heartbeat("g", beat("a", 1, false), 1, s(0), &image)), [true]);
    assert_eq!(notes(&coordinator.heartbeat("g", beat("b", 1, false), 2, s(0), &image)), [false; 0]);
    assert!(
        coordinator
            .noted("g", Ok(Written::All), s(0), &image)
            .iter()
            .all(|c| matches!(c, Command::Answer(..)))
    );
    assert!(coordinator.check_idle("g").is_err());
    let none = BTreeSet::new();
    assert!(coordinator.may_commit("g", "a", order(0, 0), &none).is_ok());
    assert_eq!(
        coordinator.may_commit("g", "z", order(0, 0), &none).expect_err("unknown").reason(),
        Reason::UnknownMember
    );
    let foreign = [PartitionId { topic_id: plimsoll_proto::ids::TopicId([1; 16]), index: 0 }].into();
    let refused = coordinator.may_commit("g", "a", order(0, 0), &foreign).expect_err("not its own");
    assert_eq!(refused.reason(), Reason::NotPartitionOwner);
    assert_eq!(
        coordinator.may_commit("g", "", order(0, 0), &foreign).expect_err("active").reason(),
        Reason::GroupActive
    );
    let before = coordinator.describe("g", s(1), &image).map(|(epoch, _)| epoch);
    coordinator.heartbeat("g", beat("a", 2, true), 3, s(1), &image);
    // The other member falls silent. The coordinator's own pause does not count against it.
    assert_eq!(notes(&coordinator.tick(s(60), &image)), [false; 0]);
    for second in 60..66 {
        for half in [0, 400, 800] {
            let commands = coordinator.tick(s(second) + Duration::from_millis(half), &image);
            if notes(&commands) == [false] {
                assert!(second >= 64, "{second}");
                coordinator.noted("g", Ok(Written::All), s(66), &image);
                assert!(coordinator.may_commit("g", "", order(0, 0), &foreign).is_ok());
                assert!(coordinator.members().is_empty());
                let mut again = |sequence, at| {
                    let commands = coordinator.heartbeat("g", beat("c", sequence, false), 9, at, &image);
                    assert_eq!(notes(&commands), [true]);
                    coordinator.describe("g", at, &image).map(|(epoch, _)| epoch)
                };
                assert!(again(1, s(70)) > before, "epochs never go back");
                return;
            }
        }
    }
    panic!("the session has not ended");
}

#[test]
fn a_note_that_was_refused_is_tried_again_after_a_pause() {
    let image = MetadataImage::empty();
    let ms = Duration::from_millis;
    let mut coordinator = Coordinator::new(1, &BTreeMap::new(), ms(0));
    let is_note = |command: &Command| matches!(command, Command::Note(..));
    coordinator.heartbeat("g", beat("a", 1, false), 1, ms(0), &image);
    let refused = ErrorDetail::not_written(Reason::NotEnoughInSync, "one of three");
    let told = coordinator.noted("g", Err(refused), ms(1), &image);
    assert!(!told.iter().any(is_note));
    assert!(!coordinator.tick(ms(1), &image).iter().any(is_note), "a thread that asks at once again spins");
    assert!(!coordinator.heartbeat("g", beat("a", 2, false), 2, ms(2), &image).iter().any(is_note));
    assert!(coordinator.tick(ms(1) + WRITE_AGAIN, &image).iter().any(is_note));
}

#[test]
fn heartbeats_are_handed_over_with_the_group() {
    let image = MetadataImage::empty();
    let mut coordinator = Coordinator::new(1, &BTreeMap::new(), Duration::ZERO);
    for (member, sequence, ticket) in [("a", 1, 1), ("b", 1, 2), ("a", 2, 3), ("b", 2, 4)] {
        let next = Heartbeat { member_epoch: u64::from(sequence > 1), ..beat(member, sequence, false) };
        coordinator.heartbeat("g", next, ticket, Duration::ZERO, &image);
    }
    assert_eq!(coordinator.let_go().0, [3, 4], "the first ones had news to hear");
}

#[test]
fn who_may_come_back_to_a_new_coordinator_is_told_to_try_again() {
    let image = MetadataImage::empty();
    let s = Duration::from_secs;
    let had = GroupOffsets {
        group: Some(GroupValue { has_members: true, changed_ms: 50, session_ms: 5000 }),
        ..GroupOffsets::default()
    };
    let mut coordinator = Coordinator::new(3, &[("g".to_owned(), had)].into(), s(0));
    let partition = PartitionId { topic_id: plimsoll_proto::ids::TopicId([1; 16]), index: 0 };
    let mine = [partition].into();
    let early = coordinator.may_commit("g", "a", order(0, 1), &mine).expect_err("not heard of yet");
    assert_eq!((early.reason(), early.retry_after_ms > 0), (Reason::UnknownMember, true));
    let back = Heartbeat { member_epoch: 2, owned: mine.clone(), ..beat("a", 7, false) };
    coordinator.heartbeat("g", back, 1, s(1), &image);
    assert_eq!(coordinator.may_commit("g", "a", order(0, 1), &mine), Ok([(partition, 2)].into()));
    // The time for former members to come back is over.
    (2..40).for_each(|half| drop(coordinator.tick(Duration::from_millis(500) * half, &image)));
    let late = coordinator.may_commit("g", "b", order(0, 1), &mine).expect_err("unknown");
    assert_eq!((late.reason(), late.retry_after_ms), (Reason::UnknownMember, 0));
}

#[test]
fn a_dead_group_is_one_that_nobody_uses() {
    let image = MetadataImage::empty();
    let s = Duration::from_secs;
    let old = GroupOffsets {
        group: Some(GroupValue { has_members: false, changed_ms: 50, session_ms: 5000 }),
        ..GroupOffsets::default()
    };
    let kept: BTreeMap<String, GroupOffsets> = ["a", "b"].map(|name| (name.to_owned(), old.clone())).into();
    let mut coordinator = Coordinator::new(1, &kept, s(0));
    assert_eq!(coordinator.dead(&kept, 100), ["a", "b"]);
    assert_eq!(coordinator.dead(&kept, 50), [""; 0], "not old enough");
    // A member joins. The group counts as used even before that is written to the log.
    coordinator.heartbeat("b", beat("m", 1, false), 1, s(0), &image);
    assert_eq!(coordinator.dead(&kept, 100), ["a"]);
    // If a former coordinator knew members of a group, the new one waits for them.
    let mut had = kept.clone();
    had.insert(
        "c".to_owned(),
        GroupOffsets {
            group: Some(GroupValue { has_members: true, changed_ms: 1, session_ms: 5000 }),
            ..old
        },
    );
    assert_eq!(Coordinator::new(2, &had, s(0)).dead(&had, 100), ["a", "b"]);
}

#[test]
fn a_commit_from_before_a_partition_was_lost_and_given_back_is_refused() {
    let mut image = MetadataImage::empty();
    let topic_id = plimsoll_proto::ids::TopicId([1; 16]);
    let topic = v1::TopicInfo {
        topic_id: topic_id.to_bytes(),
        name: "t".to_owned(),
        partitions: vec![v1::PartitionInfo::default()],
        ..Default::default()
    };
    image.topics.insert(topic_id, topic);
    let (now, mine) = (Duration::ZERO, [PartitionId { topic_id, index: 0 }].into());
    let mut coordinator = Coordinator::new(1, &BTreeMap::new(), now);
    let hear = |coordinator: &mut Coordinator, member, sequence, leave| {
        let reads = Heartbeat { topics: ["t".to_owned()].into(), ..beat(member, sequence, leave) };
        coordinator.heartbeat("g", reads, sequence, now, &image);
        coordinator.describe("g", now, &image).map_or(0, |(epoch, _)| epoch)
    };
    hear(&mut coordinator, "a", 1, false);
    coordinator.noted("g", Ok(Written::All), now, &image);
    let first = hear(&mut coordinator, "b", 2, false);
    assert!(coordinator.may_commit("g", "a", order(first, 1), &mine).is_ok());
    hear(&mut coordinator, "a", 3, true);
    assert!(coordinator.may_commit("g", "b", order(0, 1), &mine).is_ok());
    hear(&mut coordinator, "a", 4, false);
    let again = hear(&mut coordinator, "b", 5, true);
    let late =
        coordinator.may_commit("g", "a", order(first, 2), &mine).expect_err("it would undo the commit of b");
    assert_eq!(late.reason(), Reason::NotPartitionOwner);
    assert!(coordinator.may_commit("g", "a", order(again, 3), &mine).is_ok());
}

#[test]
fn a_turn_visits_only_the_groups_that_are_due_and_each_deadline_is_kept() {
    let image = MetadataImage::empty();
    let ms = Duration::from_millis;
    let mut coordinator = Coordinator::new(1, &BTreeMap::new(), ms(0));
    for ticket in 0..1000 {
        let name = format!("g{ticket}");
        coordinator.heartbeat(&name, beat("a", 1, false), 0, ms(0), &image);
        coordinator.noted(&name, Ok(Written::All), ms(0), &image);
        let held = Heartbeat { member_epoch: 1, wait_max: ms(1000 + ticket), ..beat("a", 2, false) };
        assert_eq!(coordinator.heartbeat(&name, held, ticket, ms(0), &image), []);
    }
    let mut answered = Vec::new();
    let mut turns = 0;
    while let Some(due) = coordinator.next_deadline().filter(|due| *due < ms(2000)) {
        turns += 1;
        // The thread never sleeps long.
        coordinator.turned_at = Some(due);
        for command in coordinator.tick(due, &image) {
            let Command::Answer(ticket, Ok(_)) = command else { panic!("{command:?}") };
            assert_eq!(due, ms(1000 + ticket));
            answered.push(ticket);
        }
    }
    assert!(answered.into_iter().eq(0..1000));
    assert_eq!(turns, 1000 + 1000_usize.div_ceil(VISITS_AT_ONCE));
    assert!(coordinator.next_deadline() > Some(ms(5000)), "nothing is due before the sessions end");
    coordinator.visit_all(ms(2000));
    assert_eq!(coordinator.next_deadline(), Some(ms(2000)));
}
