use std::time::Duration;

use plimsoll_proto::ids::Incarnation;
use plimsoll_proto::v1::entry::Change;

use super::*;
use crate::cluster::testing::{Cluster, P0, TOPIC, registration, topic, volume};
use crate::decisions::cluster_time::ClockHeard;
use crate::decisions::holdings::next_note;

const ENDS: u64 = 500;

/// Node 1 registers with a new nonce and with all its records.
fn request() -> v1::RegisterRequest {
    v1::RegisterRequest {
        spu_id: 1,
        start_nonce: vec![9; 16].into(),
        volumes: vec![facts(ENDS)],
        replicas: vec![v1::ReplicaReport {
            topic_id: TOPIC.to_bytes(),
            last_epoch: 1,
            log_end: ENDS,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn facts(log_ends_total: u64) -> v1::VolumeFacts {
    v1::VolumeFacts {
        volume_id: volume(1).to_bytes(),
        replicas: 1,
        log_ends_total,
        // The test cluster registers its nodes with nonces of ones.
        known_nonces: vec![vec![1; 16].into(), vec![9; 16].into()],
        ..Default::default()
    }
}

fn heard(log_ends_total: u64) -> Heard {
    let volumes = vec![facts(log_ends_total)];
    Heard {
        incarnation: Incarnation(2),
        at: Duration::ZERO,
        volumes,
        clock: ClockHeard::default(),
        process: None,
        is_open: false,
        encrypted: false,
    }
}

/// The doubts of a controller that has no reports of single logs.
fn doubts(state: &ClusterState, request: &v1::RegisterRequest, heard: Option<&Heard>) -> Doubts {
    super::doubts(state, request, heard, &Sizes::default())
}

fn doubted(request: &v1::RegisterRequest, heard: Option<&Heard>) -> (usize, usize) {
    let doubts = doubts(&Cluster::with_topic().state, request, heard);
    assert!(doubts.replicas.iter().all(|replica| replica.cache_lost));
    (doubts.replicas.len(), doubts.old_volumes.len())
}

#[test]
fn a_node_that_has_what_it_had_is_believed() {
    assert_eq!(doubted(&request(), None), (0, 0));
    assert_eq!(doubted(&request(), Some(&heard(ENDS))), (0, 0));
    // Directories of an earlier version record no nonces.
    let mut old = request();
    old.volumes[0].known_nonces.clear();
    assert_eq!(doubted(&old, None), (0, 0));
}

#[test]
fn a_replica_that_is_not_reported_counts_as_empty() {
    let request = v1::RegisterRequest { replicas: Vec::new(), ..request() };
    assert_eq!(doubted(&request, None), (1, 0));
}

#[test]
fn a_directory_that_is_older_than_its_node_is_not_believed() {
    let mut missed_a_run = request();
    missed_a_run.volumes[0].known_nonces = vec![vec![5; 16].into(), vec![9; 16].into()];
    assert_eq!(doubted(&missed_a_run, None), (1, 1));
    assert_eq!(doubted(&request(), Some(&heard(ENDS + 1))), (1, 1), "it had more when it was last heard");
    let mut heard = heard(ENDS + 1);
    heard.volumes[0].replicas = 2;
    assert_eq!(doubted(&request(), Some(&heard)), (0, 0), "a topic was deleted since");
    let lacks_one = v1::RegisterRequest { replicas: Vec::new(), ..request() };
    assert_eq!(doubted(&lacks_one, Some(&heard)), (1, 1), "the copy is older than a topic");
}

#[test]
fn a_new_leading_controller_knows_what_the_node_had() {
    let mut cluster = Cluster::with_topic();
    let note = next_note(&cluster.state, |spu| (spu.0 == 1).then(|| heard(ENDS + 1)), true);
    cluster.done(Change::NoteHoldings(note.unwrap()));
    assert_eq!(doubts(&cluster.state, &request(), None).old_volumes, [volume(1)]);
    assert_eq!(doubts(&cluster.state, &request(), Some(&heard(ENDS))), Doubts::default(), "truncated since");
}

#[test]
fn a_repeated_registration_is_not_judged() {
    let request = v1::RegisterRequest { start_nonce: vec![1; 16].into(), replicas: Vec::new(), ..request() };
    assert_eq!(doubted(&request, None), (0, 0));
}

#[test]
fn a_log_that_lost_its_end_is_not_believed_while_another_copy_is_whole() {
    let mut request = request();
    request.replicas[0].lost_end = true;
    assert_eq!(doubted(&request, None), (1, 0));
}

#[test]
fn a_replica_that_was_not_opened_is_not_believed_while_another_copy_is_whole() {
    let mut request = request();
    request.replicas = vec![v1::ReplicaReport::unopened(&P0)];
    // The volume reports only the logs that it has opened.
    (request.volumes[0].replicas, request.volumes[0].log_ends_total) = (0, 0);
    assert_eq!(doubted(&request, Some(&heard(ENDS))), (1, 0), "the rest of its directory is believed");

    let mut cluster = Cluster::with_topic();
    cluster.offline(1);
    assert_eq!(cluster.set(), [2, 3]);
    assert_eq!(doubts(&cluster.state, &request, None), Doubts::default(), "it was not complete anyway");
}

/// The other replicas lost their page cache before. So this one stays in the in-sync set, and its node
/// registers again when it has opened the log.
#[test]
fn a_replica_that_was_not_opened_is_waited_for_if_no_other_copy_is_whole() {
    let mut cluster = Cluster::with_topic();
    cluster.register_as(2, 2, &[(1, 70)]);
    cluster.register_as(3, 2, &[(1, 90)]);
    let mut request = request();
    request.replicas = vec![v1::ReplicaReport::unopened(&P0)];
    assert_eq!(doubts(&cluster.state, &request, None), Doubts::default());
    cluster.register_as(1, 2, &[]);
    assert_eq!((cluster.leader(), cluster.set()), (1, vec![1]));

    request.start_nonce = vec![8; 16].into();
    request.volumes[0].known_nonces = vec![vec![2; 16].into(), vec![8; 16].into()];
    request.replicas[0] = v1::ReplicaReport {
        last_epoch: 1,
        log_end: 80,
        lost_end: false,
        cache_lost: true,
        ..request.replicas[0].clone()
    };
    let found = doubts(&cluster.state, &request, None).replicas;
    assert_eq!(found, request.replicas);
    cluster.register_as(1, 3, &[(found[0].last_epoch, found[0].log_end)]);
    assert_eq!((cluster.leader(), cluster.set()), (3, vec![3]), "3 has more records");
}

#[test]
fn a_replica_that_is_gone_does_not_lead_where_the_others_lost_only_the_end() {
    let mut cluster = Cluster::with_topic();
    cluster.register_as(2, 2, &[(1, 70)]);
    cluster.register_as(3, 2, &[(1, 90)]);
    let request = v1::RegisterRequest { replicas: Vec::new(), ..request() };
    let found = doubts(&cluster.state, &request, None).replicas;
    let reported: Vec<_> = found.iter().map(|report| (report.last_epoch, report.log_end)).collect();
    assert_eq!(reported, [(0, 0)]);
    cluster.register_as(1, 2, &reported);
    assert_eq!((cluster.leader(), cluster.set()), (3, vec![3]), "3 has the most records");
}

/// Registers a node with a log that ends at `log_end`, as a session does. Without an end the log is gone.
fn come_back(cluster: &mut Cluster, spu: u32, log_end: Option<u64>, cache_lost: bool) {
    let mut request = v1::RegisterRequest { spu_id: spu, ..request() };
    request.volumes =
        vec![v1::VolumeFacts { volume_id: volume(spu).to_bytes(), ..facts(log_end.unwrap_or(0)) }];
    request.volumes[0].known_nonces.push(vec![8; 16].into());
    let report = request.replicas.remove(0);
    request.replicas.extend(log_end.map(|log_end| v1::ReplicaReport { log_end, cache_lost, ..report }));
    let heard = Heard { incarnation: Incarnation(cluster.incarnation(spu)), ..heard(ENDS) };
    let replicas = doubts(&cluster.state, &request, Some(&heard)).replicas;
    cluster.done(Change::RegisterSpu(v1::RegisterSpu { replicas, ..registration(spu, 9) }));
}

/// Nodes 3, 2 and 1 have stopped in turn.
fn stopped(min_in_sync: u32, flush: v1::FlushPolicy) -> Cluster {
    let mut cluster = Cluster::of(3);
    let Change::CreateTopic(mut created) = topic("t", TOPIC, &[&[1, 2, 3]], min_in_sync) else {
        unreachable!("it creates a topic");
    };
    created.config.get_or_insert_default().flush = flush.into();
    cluster.done(Change::CreateTopic(created));
    for spu in [3, 2, 1] {
        cluster.offline(spu);
    }
    cluster
}

#[test]
fn a_damaged_copy_that_starts_first_waits_for_the_others() {
    for flush in [v1::FlushPolicy::Os, v1::FlushPolicy::Ack] {
        for (log_end, longest) in [(None, 2), (Some(ENDS - 30), 2), (Some(ENDS - 1), 1)] {
            let mut cluster = stopped(2, flush);
            come_back(&mut cluster, 1, log_end, false);
            come_back(&mut cluster, 3, Some(ENDS - 20), false);
            assert_eq!(cluster.p().leader, None, "2 has every record");
            come_back(&mut cluster, 2, Some(ENDS), false);
            assert_eq!((cluster.leader(), cluster.p().lossy_epoch.0), (2, 0));

            // Node 1 has gone on alone, so nobody knows who has most.
            let mut cluster = stopped(1, flush);
            come_back(&mut cluster, 1, log_end, false);
            come_back(&mut cluster, 3, Some(ENDS - 20), false);
            cluster.register_as(2, 8, &[]);
            assert_eq!(cluster.p().leader, None, "2 has not reported its log: {flush:?} {log_end:?}");
            come_back(&mut cluster, 2, Some(ENDS - 10), false);
            assert_eq!((cluster.leader(), cluster.set()), (longest, vec![longest]));
            assert_eq!(cluster.p().lossy_epoch, cluster.p().leader_epoch, "records may be lost");
        }
    }
}

#[test]
fn the_last_complete_copy_waits_for_nobody_unless_it_is_damaged() {
    for flush in [v1::FlushPolicy::Os, v1::FlushPolicy::Ack] {
        for (log_end, cache_lost) in [(ENDS, false), (ENDS - 1, true)] {
            let mut cluster = stopped(1, flush);
            come_back(&mut cluster, 1, Some(log_end), cache_lost);
            // The former members may have the records that it had not synced.
            let waits = cache_lost && flush == v1::FlushPolicy::Os;
            assert_eq!(cluster.leader(), u32::from(!waits), "{flush:?} {log_end}");
        }
    }
}

#[test]
fn an_operator_ends_the_wait_for_other_copies() {
    let mut cluster = stopped(1, v1::FlushPolicy::Os);
    come_back(&mut cluster, 1, None, false);
    cluster.done(Change::ForceLeader(v1::ForceLeader {
        topic_id: TOPIC.to_bytes(),
        partition_epoch: cluster.p().partition_epoch.0,
        leader: 1,
        leader_incarnation: cluster.incarnation(1),
        ..Default::default()
    }));
    cluster.register_as(1, 10, &[(3, 5)]);
    assert_eq!(cluster.leader(), 1, "a later power loss does not begin it again");
}

#[test]
fn a_power_loss_does_not_explain_that_synced_records_are_gone() {
    for (flush, committed_end, is_damaged) in [
        (v1::FlushPolicy::Ack, ENDS + 1, true),
        (v1::FlushPolicy::Ack, ENDS, false),
        (v1::FlushPolicy::Os, ENDS + 1, false),
    ] {
        let mut cluster = Cluster::of(3);
        let Change::CreateTopic(mut created) = topic("t", TOPIC, &[&[1, 2, 3]], 2) else {
            unreachable!("it creates a topic");
        };
        created.config.get_or_insert_default().flush = flush.into();
        cluster.done(Change::CreateTopic(created));
        let (mut request, mut sizes) = (request(), Sizes::default());
        request.replicas[0].cache_lost = true;
        let (volume_id, log_end) = (volume(1).to_bytes(), ENDS + 5);
        let before = v1::ReplicaReport {
            volume_id,
            log_end,
            high_watermark: committed_end,
            ..request.replicas[0].clone()
        };
        sizes.hear(&cluster.state, SpuId(1), &[before], Duration::ZERO);

        let replicas = super::doubts(&cluster.state, &request, Some(&heard(log_end)), &sizes).replicas;
        assert_eq!(replicas[0].is_damaged, is_damaged, "{flush:?} {committed_end}");
        cluster.done(Change::RegisterSpu(v1::RegisterSpu { replicas, ..registration(1, 9) }));
        let stays = flush == v1::FlushPolicy::Ack && !is_damaged;
        assert_eq!(cluster.set().contains(&1), stays, "{flush:?} {committed_end}");
    }
}

/// Node 1 has the only replica.
fn alone(flush: v1::FlushPolicy) -> Cluster {
    use plimsoll_proto::settings::flush::{note, stored};
    let mut cluster = Cluster::of(1);
    let Change::CreateTopic(mut created) = topic("t", TOPIC, &[&[1]], 1) else {
        unreachable!("it creates a topic");
    };
    created.config = created.config.map(|config| stored(v1::TopicConfig { flush: flush.into(), ..config }));
    note(&mut created.kafka_settings, flush);
    cluster.done(Change::CreateTopic(created));
    cluster
}

fn shorten(request: &mut v1::RegisterRequest) {
    request.replicas[0].log_end -= 1;
    request.volumes[0].log_ends_total -= 1;
}

fn lose_power(request: &mut v1::RegisterRequest) {
    shorten(request);
    request.replicas[0].cache_lost = true;
}

fn miss_a_run(request: &mut v1::RegisterRequest) {
    request.volumes[0].known_nonces.remove(0);
}

fn lose_folder(request: &mut v1::RegisterRequest) {
    request.replicas.clear();
    (request.volumes[0].replicas, request.volumes[0].log_ends_total) = (0, 0);
}

#[test]
fn a_single_replica_that_comes_back_shorter_gets_an_event_and_no_other_does() {
    use v1::FlushPolicy::{Ack, Os, Unspecified as Auto};
    type Case = (v1::FlushPolicy, u64, &'static [fn(&mut v1::RegisterRequest)], Option<&'static str>);
    let cases: [Case; 15] = [
        (Auto, ENDS, &[lose_power], None),
        (Auto, ENDS, &[lose_folder], Some("begins empty")),
        (Os, ENDS, &[], None),
        (Os, ENDS, &[lose_power], Some("lost power")),
        (Os, 0, &[lose_power], Some("lost power")),
        (Ack, ENDS, &[lose_power], None),
        (Ack, ENDS, &[lose_power, |request| request.replicas[0].lost_end = true], None),
        (Ack, ENDS, &[lose_power, miss_a_run], Some("old copy")),
        (Ack, ENDS, &[shorten], Some("old copy")),
        (Ack, ENDS, &[miss_a_run], None),
        (Ack, ENDS, &[|request| request.replicas[0].lost_end = true], Some("the end of its log")),
        (Ack, ENDS, &[lose_folder], Some("begins empty")),
        // The node has stopped before it created the log.
        (Ack, 0, &[lose_folder], None),
        // Its disk was replaced.
        (Ack, 0, &[lose_folder, miss_a_run], Some("begins empty")),
        (Ack, ENDS, &[lose_folder, |request| request.replicas.push(v1::ReplicaReport::unopened(&P0))], None),
    ];
    for (case, (flush, had, changes, expected)) in cases.into_iter().enumerate() {
        let cluster = alone(flush);
        let mut request = request();
        changes.iter().for_each(|change| change(&mut request));
        let heard = Heard { incarnation: Incarnation(cluster.incarnation(1)), ..heard(had) };
        let found = doubts(&cluster.state, &request, Some(&heard)).losses;
        assert_eq!(found.len(), usize::from(expected.is_some()), "case {case}: {found:?}");
        assert!(expected.is_none_or(|words| found[0].reason.contains(words)), "case {case}: {found:?}");
    }
}

#[test]
fn the_last_report_of_a_log_counts_before_the_sum_of_its_directory() {
    for (committed_end, loses_power, is_lost) in
        [(ENDS, false, false), (ENDS + 1, false, true), (ENDS + 1, true, true)]
    {
        let (cluster, mut request, mut sizes) = (alone(v1::FlushPolicy::Ack), request(), Sizes::default());
        let volume_id = volume(1).to_bytes();
        let before =
            v1::ReplicaReport { volume_id, high_watermark: committed_end, ..request.replicas[0].clone() };
        sizes.hear(&cluster.state, SpuId(1), &[before], Duration::ZERO);
        request.replicas[0].cache_lost = loses_power;
        let heard = Heard { incarnation: Incarnation(cluster.incarnation(1)), ..heard(ENDS + 9) };
        let found = super::doubts(&cluster.state, &request, Some(&heard), &sizes).losses;
        assert_eq!(found.len(), usize::from(is_lost), "{committed_end} {loses_power}");
    }
}

#[test]
fn one_of_several_replicas_loses_records_only_if_no_other_is_complete() {
    let mut request = request();
    shorten(&mut request);
    for (cluster, expected) in [(Cluster::with_topic(), 0), (stopped(1, v1::FlushPolicy::Os), 1)] {
        assert_eq!(doubts(&cluster.state, &request, Some(&heard(ENDS))).losses.len(), expected);
    }
}

#[test]
fn a_loss_is_noted_once_for_each_registration_and_shown_for_a_day() {
    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    let (mut cluster, mut request) = (alone(v1::FlushPolicy::Os), request());
    lose_power(&mut request);
    let note = |cluster: &Cluster| {
        losses::note(&cluster.state, SpuId(1), doubts(&cluster.state, &request, None).losses)
    };
    for run in [2, 3] {
        cluster.done(Change::NoteActions(note(&cluster).expect("a new loss")));
        assert_eq!(note(&cluster), None, "the node tries again");
        cluster.register_as(1, run, &[(1, ENDS - 1)]);
    }
    let events = Vec::from_iter(cluster.state.events().after(0).filter(|it| it.kind == "unclean_election"));
    assert_eq!(events.len(), 2);
    assert_eq!(losses::recent(&cluster.state, events[1].time_ms + DAY_MS - 1), [events[1].clone()]);
    assert_eq!(losses::recent(&cluster.state, events[1].time_ms + DAY_MS), []);
}
