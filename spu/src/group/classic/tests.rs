use super::*;

const SESSION: Duration = Duration::from_secs(10);
const REBALANCE: Duration = Duration::from_secs(60);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn join(member_id: &str, new_id: &str) -> JoinRequest {
    JoinRequest {
        member_id: member_id.to_owned(),
        new_id: new_id.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), Bytes::from_static(b"topics"))],
        session: SESSION,
        rebalance: REBALANCE,
        ..JoinRequest::default()
    }
}

fn permanent(instance: &str, member_id: &str, new_id: &str) -> JoinRequest {
    JoinRequest { instance_id: Some(instance.to_owned()), ..join(member_id, new_id) }
}

fn sync(member_id: &str, generation: i32, assignments: &[(&str, &'static str)]) -> SyncRequest {
    let assignment = |(id, part): &(&str, &'static str)| ((*id).to_owned(), Bytes::from(*part));
    SyncRequest {
        member_id: member_id.to_owned(),
        generation,
        assignments: assignments.iter().map(assignment).collect(),
        ..SyncRequest::default()
    }
}

fn joined(answers: &[Answer]) -> Vec<(Ticket, &Joined)> {
    let one = |answer: &'_ Answer| match answer {
        Answer::Joined(ticket, Ok(joined)) => Some((*ticket, joined.clone())),
        _ => None,
    };
    assert_eq!(answers.iter().filter_map(one).count(), answers.len(), "{answers:?}");
    answers
        .iter()
        .filter_map(|answer| match answer {
            Answer::Joined(ticket, Ok(joined)) => Some((*ticket, joined)),
            _ => None,
        })
        .collect()
}

/// A stable group of the members `a` and `b`, led by `a`, in its first generation.
fn two() -> Classic {
    let mut group = Classic::new(None);
    assert_eq!(group.join(join("", "a"), 1, ms(0)), []);
    assert_eq!(group.join(join("", "b"), 2, ms(100)), []);
    let answers = group.tick(ms(500));
    let answers = joined(&answers);
    assert_eq!(answers.iter().map(|(ticket, _)| *ticket).collect::<Vec<_>>(), [1, 2]);
    assert_eq!((answers[0].1.members.len(), answers[1].1.members.len()), (2, 0), "only the leader sees all");
    assert_eq!(group.sync(sync("b", 1, &[]), 3, ms(600)), []);
    let synced = group.sync(sync("a", 1, &[("a", "p0"), ("b", "p1")]), 4, ms(700));
    assert_eq!(synced, [Answer::Synced(4, Ok("p0".into())), Answer::Synced(3, Ok("p1".into()))]);
    assert_eq!(group.state(), "Stable");
    group
}

#[test]
fn members_join_together_and_the_leader_gives_each_its_part() {
    let mut group = two();
    assert_eq!(group.beat("a", None, 1, ms(800)), Ok(()));
    assert_eq!(group.beat("a", None, 0, ms(800)), Err(Refusal::IllegalGeneration));
    assert_eq!(group.beat("z", None, 1, ms(800)), Err(Refusal::UnknownMember));
}

#[test]
fn a_new_member_makes_all_join_again_and_they_may_commit_before() {
    let mut group = two();
    assert_eq!(group.join(join("", "c"), 5, ms(1000)), []);
    assert_eq!(group.beat("a", None, 1, ms(1100)), Err(Refusal::RebalanceInProgress));
    assert_eq!(group.may_commit("a", None, 1, ms(1100)), Ok(()));
    assert_eq!(group.join(join("a", ""), 6, ms(1200)), []);
    let answers = group.join(join("b", ""), 7, ms(1300));
    let generations: Vec<_> = joined(&answers).iter().map(|(_, joined)| joined.generation).collect();
    assert_eq!(generations, [2, 2, 2]);
    assert_eq!(group.may_commit("a", None, 2, ms(1400)), Err(Refusal::RebalanceInProgress));
    assert_eq!(group.may_commit("a", None, 1, ms(1400)), Err(Refusal::IllegalGeneration));
}

#[test]
fn a_silent_member_loses_its_place() {
    let mut group = two();
    assert_eq!(group.beat("a", None, 1, ms(9000)), Ok(()));
    assert_eq!(group.tick(ms(10_600)), []);
    assert_eq!(group.tick(ms(10_701)), []);
    assert_eq!(group.beat("a", None, 1, ms(10_702)), Err(Refusal::RebalanceInProgress), "b has gone");
    let answers = group.join(join("a", ""), 8, ms(10_703));
    assert_eq!(joined(&answers)[0].1.members.len(), 1);
}

#[test]
fn whoever_does_not_join_again_in_time_is_left_out() {
    let mut group = two();
    group.join(join("", "c"), 5, ms(1000));
    group.join(join("a", ""), 6, ms(1000));
    // Its heartbeats keep `b` from being silent, but it never joins again.
    for second in 2..61 {
        assert_eq!(group.tick(ms(second * 1000)), []);
        drop(group.beat("b", None, 1, ms(second * 1000)));
    }
    let answers = group.tick(ms(61_000));
    assert_eq!(joined(&answers).len(), 2);
    assert_eq!(group.beat("b", None, 1, ms(61_001)), Err(Refusal::UnknownMember));
}

#[test]
fn a_leader_that_never_assigns_is_removed() {
    let mut group = Classic::new(None);
    group.join(join("", "a"), 1, ms(0));
    group.join(join("", "b"), 2, ms(0));
    group.tick(ms(500));
    group.sync(sync("b", 1, &[]), 3, ms(600));
    for second in 1..60 {
        group.tick(ms(second * 1000));
        assert_eq!(group.beat("a", None, 1, ms(second * 1000)), Ok(()));
    }
    let answers = group.tick(ms(60_500));
    assert_eq!(answers, [Answer::Synced(3, Err(Refusal::RebalanceInProgress))]);
    assert_eq!(group.members.keys().collect::<Vec<_>>(), ["b"]);
}

#[test]
fn a_member_with_a_permanent_name_starts_again_without_disturbing_the_others() {
    let mut group = Classic::new(None);
    group.join(permanent("one", "", "a"), 1, ms(0));
    group.join(permanent("two", "", "b"), 2, ms(0));
    group.tick(ms(500));
    group.sync(sync("b", 1, &[]), 3, ms(600));
    group.sync(sync("a", 1, &[("a", "p0"), ("b", "p1")]), 4, ms(600));
    let answers = group.join(permanent("one", "", "a2"), 5, ms(700));
    let (_, again) = joined(&answers)[0];
    assert_eq!((again.generation, again.member_id.as_str()), (1, "a2"));
    assert_ne!(again.leader, "a2", "it must not assign anew");
    assert_eq!(group.sync(sync("a2", 1, &[]), 6, ms(700)), [Answer::Synced(6, Ok("p0".into()))]);
    assert_eq!(group.beat("a", Some("one"), 1, ms(800)), Err(Refusal::Fenced));
    assert_eq!(group.leave("", Some("one"), ms(900)), Ok(Vec::new()));
    assert_eq!(group.leave("", Some("one"), ms(900)), Err(Refusal::UnknownMember));
}

#[test]
fn a_consumer_with_a_permanent_name_disturbs_the_others_only_if_its_topics_change() {
    // The version, the number of topics, their names, and then the partitions that the consumer has.
    let reading = |subscription: &'static [u8], new_id| JoinRequest {
        protocols: vec![("range".to_owned(), Bytes::from_static(subscription))],
        ..permanent("one", "", new_id)
    };
    for (again, state) in
        [(b"\0\x01\0\0\0\x01\0\x01tnone", "Stable"), (b"\0\x01\0\0\0\x01\0\x01unone", "PreparingRebalance")]
    {
        let mut group = Classic::new(None);
        group.join(reading(b"\0\x01\0\0\0\x01\0\x01tsome", "a"), 1, ms(0));
        group.join(permanent("two", "", "b"), 2, ms(0));
        group.tick(ms(500));
        group.sync(sync("a", 1, &[("a", "p0"), ("b", "p1")]), 3, ms(600));
        group.join(reading(again, "a2"), 4, ms(700));
        assert_eq!(group.state(), state);
    }
}

#[test]
fn a_member_without_an_id_gets_one_first() {
    let mut group = Classic::new(None);
    let asked = JoinRequest { needs_id: true, ..join("", "a") };
    let refused = Answer::Joined(1, Err(Refusal::MemberIdRequired("a".to_owned())));
    assert_eq!(group.join(asked, 1, ms(0)), [refused]);
    assert_eq!(group.join(join("a", ""), 2, ms(10)), []);
    assert_eq!(joined(&group.tick(ms(510))).len(), 1);
    let unknown = Answer::Joined(3, Err(Refusal::UnknownMember));
    assert_eq!(group.join(join("nobody", ""), 3, ms(600)), [unknown]);
}

#[test]
fn members_need_a_protocol_in_common() {
    let mut group = two();
    let protocols = vec![("sticky".to_owned(), Bytes::new())];
    let other = JoinRequest { protocols: protocols.clone(), ..join("", "c") };
    assert_eq!(group.join(other, 5, ms(1000)), [Answer::Joined(5, Err(Refusal::InconsistentProtocol))]);
    let other = JoinRequest { protocol_type: "connect".to_owned(), ..join("", "c") };
    assert_eq!(group.join(other, 6, ms(1000)), [Answer::Joined(6, Err(Refusal::InconsistentProtocol))]);
    let both = [protocols, join("", "").protocols].concat();
    assert_eq!(group.join(JoinRequest { protocols: both, ..join("", "c") }, 7, ms(1000)), []);
    group.join(join("a", ""), 8, ms(1000));
    let answers = group.join(join("b", ""), 9, ms(1000));
    assert!(joined(&answers).iter().all(|(_, joined)| joined.protocol == "range"));
}

#[test]
fn members_of_a_former_coordinator_commit_and_join_again_with_their_ids() {
    let mut group = Classic::new(Some(ms(10_000)));
    assert_eq!(group.may_commit("a", None, 7, ms(100)), Ok(()));
    assert_eq!(group.beat("a", None, 7, ms(200)), Err(Refusal::RebalanceInProgress));
    assert_eq!(group.join(join("a", ""), 1, ms(300)), []);
    assert_eq!(group.may_commit("b", None, 7, ms(400)), Ok(()), "nobody else reads its partitions yet");
    assert_eq!(group.join(join("b", ""), 2, ms(500)), []);
    let answers = group.tick(ms(3800));
    let generations: Vec<_> = joined(&answers).iter().map(|(_, joined)| joined.generation).collect();
    assert_eq!(generations, [8, 8]);
}

#[test]
fn a_group_that_everybody_left_is_unused() {
    let mut group = two();
    assert!(group.leave("a", None, ms(1000)).is_ok());
    assert!(!group.is_unused());
    assert!(group.leave("b", None, ms(1000)).is_ok());
    assert!(group.is_unused());
    assert_eq!((group.state(), group.next_deadline()), ("Empty", None));
}

/// No sequence of requests makes a member wait for ever.
#[test]
fn every_held_request_is_answered_in_the_end() {
    for seed in 0..200u64 {
        let mut random = seed;
        let mut below = |bound: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) % bound
        };
        let mut group = Classic::new((seed % 3 == 0).then_some(ms(5000)));
        let (mut now, mut asked, mut answered) = (ms(0), 0, 0);
        for _ in 0..300 {
            now += ms(below(3000));
            let id = ["a", "b", "c", "d"][usize::try_from(below(4)).expect("small")];
            let generation = group.generation;
            let is_known = group.members.contains_key(id);
            let answers = match below(6) {
                0 | 1 => {
                    asked += 1;
                    group.join(join(if is_known { id } else { "" }, id), asked, now)
                }
                2 | 3 => {
                    let mut request = sync(id, generation, &[("a", "1"), ("b", "2")]);
                    request.protocol = (below(9) == 0).then(|| "other".to_owned());
                    let held = group.members.get(id).is_some_and(|member| member.syncing.is_some());
                    asked += u64::from(!held);
                    if held { Vec::new() } else { group.sync(request, asked, now) }
                }
                4 => group.leave(id, None, now).unwrap_or_default(),
                _ => {
                    drop(group.beat(id, None, generation, now));
                    group.tick(now)
                }
            };
            answered += answers.len();
        }
        for _ in 0..400 {
            now += ms(1000);
            answered += group.tick(now).len();
        }
        assert_eq!(u64::try_from(answered).expect("small"), asked, "seed {seed}: {group:?}");
    }
}
