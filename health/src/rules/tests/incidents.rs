//! Whole incidents: the finding on top, and the alerts that need a person.

use super::*;
use crate::incidents;

/// Each incident as its code, followed by those of its consequences.
fn shown(world: &World) -> Vec<Vec<&'static str>> {
    let findings = world.findings();
    let codes = |incident: &crate::Incident<'_>| {
        [incident.cause].iter().chain(&incident.consequences).map(|finding| finding.code).collect()
    };
    incidents(&findings).iter().map(codes).collect()
}

/// Judges with these alerts in the state of the controllers.
fn judged(world: &World, committed: &[(&str, &str)]) -> Judgement {
    let alert = |(code, subject): &(&str, &str)| Alert {
        code: (*code).to_owned(),
        subject: (*subject).to_owned(),
        ..Default::default()
    };
    Judgement::new(&world.picture(), &committed.iter().map(alert).collect::<Vec<_>>())
}

fn sent(world: &World, committed: &[(&str, &str)]) -> Vec<String> {
    let judgement = judged(world, committed);
    let has_alert = |code: Code, subject: &Subject| {
        let is_raised = committed.contains(&(code.name(), subject.to_string().as_str()));
        code.alerting().is_some_and(|alerting| is_raised || !alerting.is_committed())
    };
    let alarms = judgement.alarms().iter();
    let alarms =
        alarms.filter(|((code, subject), alarm)| has_alert(*code, subject) && !alarm.has_paged_cause);
    alarms.map(|((code, subject), _)| format!("{} {subject}", code.name())).collect()
}

fn add_partition(world: &mut World, leader: u32, in_sync: &[u32]) {
    let mut partition = world.partition().clone();
    partition.index = u32::try_from(world.topics[0].partitions.len()).expect("few");
    partition.leader = leader;
    partition.in_sync = in_sync.to_vec();
    world.topics[0].partitions.push(partition);
}

fn require_both_copies(world: &mut World) {
    world.topics[0].config.get_or_insert_default().min_in_sync = 2;
}

const DISK_OF_1: &str = "spu 1 /data";

#[test]
fn a_flood_is_one_finding_and_one_page() {
    let mut world = well();
    require_both_copies(&mut world);
    world.partition().in_sync = vec![1];
    for (spu, level) in world.status.spus.iter_mut().zip([DiskLevel::Throttle; 2]) {
        let facts = &mut spu.volumes[0];
        facts.level = level.into();
        facts.free_bytes = GIB;
        facts.reclaim_missing_bytes = GIB;
        facts.holds.push(HeldSpace { topic_id: runaway().topic_id, ..Default::default() });
    }
    world.facts().runaways.push(runaway());
    let all = ["TOPIC_FILLS_DISK", "PARTITION_BELOW_MIN_IN_SYNC", "DISK_NEARFULL", "RECLAIM_BLOCKED"];
    assert_eq!(shown(&world), [all]);
    let committed = [("TOPIC_FILLS_DISK", "topic orders"), ("DISK_FULL", DISK_OF_1)];
    assert_eq!(sent(&world, &committed[..1]), ["TOPIC_FILLS_DISK topic orders"]);
    assert!(sent(&world, &[]).len() > 1, "a cause without an alert hides none");

    world.facts().level = DiskLevel::ReadOnly.into();
    assert!(
        sent(&world, &committed).contains(&format!("DISK_FULL {DISK_OF_1}")),
        "now all topics are refused"
    );
}

#[test]
fn a_dead_node_is_one_page_but_hides_no_copy_that_is_missing_elsewhere() {
    let mut world = well();
    go_offline(&mut world);
    world.partition().in_sync = vec![2];
    add_partition(&mut world, 1, &[1]);
    let committed = [("SPU_OFFLINE", "spu 1"), ("VOLUME_FAILED", DISK_OF_1)];
    assert_eq!(shown(&world), [["SPU_OFFLINE", "PARTITION_NO_LEADER", "PARTITION_UNDER_REPLICATED"]]);
    assert_eq!(sent(&world, &committed), ["SPU_OFFLINE spu 1"]);

    require_both_copies(&mut world);
    add_partition(&mut world, 2, &[]);
    assert_eq!(shown(&world)[1], ["PARTITION_BELOW_MIN_IN_SYNC"]);
    assert!(
        world
            .findings()
            .iter()
            .any(|finding| finding.cause.starts_with("orders/2 has") && finding.members.len() == 2)
    );
    assert_eq!(sent(&world, &committed), ["SPU_OFFLINE spu 1", "PARTITION_BELOW_MIN_IN_SYNC the cluster"]);
}

#[test]
fn a_drill_pages_as_the_full_disk_that_it_plays() {
    let mut world = well();
    level(&mut world, DiskLevel::ReadOnly, DiskCause::Bytes, GIB);
    world.facts().drill_ms = 1000;
    assert_eq!(shown(&world), [["DISK_DRILL", "PARTITION_REFUSES"]]);
    assert_eq!(sent(&world, &[("DISK_FULL", DISK_OF_1)]), ["DISK_FULL spu 1 /data"]);
}

#[test]
fn a_fault_that_no_cause_explains_has_its_own_alert() {
    let mut world = well();
    world.partition().in_sync = vec![1];
    assert_eq!(sent(&world, &[]), ["PARTITION_UNDER_REPLICATED spu 2 /data"]);
    world.partition().leader = 0;
    assert_eq!(sent(&world, &[]), ["PARTITION_NO_LEADER the cluster"]);
}

#[test]
fn a_replica_that_a_move_adds_is_no_missing_copy() {
    let mut world = well();
    let from = world.partition().replicas.clone();
    world.partition().replicas.push(ReplicaAssignment { spu_id: 3, ..Default::default() });
    let to = world.partition().replicas.clone();
    world.partition().reassignment = Some(Reassignment { from, to, ..Default::default() });
    assert_eq!(world.findings(), []);
    world.partition().in_sync = vec![1];
    assert_eq!(world.findings()[0].cause, "orders/0 has 1 of 2 replicas in sync (node 1).");
}

#[test]
fn a_raised_level_is_no_finding_while_the_volume_has_room() {
    let mut world = well();
    for raised in [DiskLevel::Reclaim, DiskLevel::Throttle] {
        level(&mut world, raised, DiskCause::Unspecified, 28 * GIB);
        world.facts().forecast = Some(VolumeForecast::default());
        assert_eq!(world.findings(), []);
        world.facts().forecast.get_or_insert_default().read_only_in_ms = Some(60_000);
        assert_eq!(shown(&world), [["DISK_FILLS_SOON"]]);
    }
}

#[test]
fn disks_that_are_used_as_the_page_on_sizing_says_are_no_finding() {
    let mut world = well();
    for spu in &mut world.status.spus {
        (spu.volumes[0].used_bytes, spu.volumes[0].free_bytes) = (70 * GIB, 30 * GIB);
    }
    assert_eq!(world.findings(), []);
}

#[test]
fn a_hung_disk_stays_the_cause_when_its_node_counts_as_offline() {
    let mut world = well();
    world.info().volumes[0].state = VolumeState::Stalled.into();
    go_offline(&mut world);
    world.partition().in_sync = vec![2];
    let committed = [("SPU_OFFLINE", "spu 1"), ("VOLUME_STALLED", DISK_OF_1)];
    assert_eq!(shown(&world), [["VOLUME_STALLED", "SPU_OFFLINE", "PARTITION_UNDER_REPLICATED"]]);
    assert_eq!(sent(&world, &committed), ["VOLUME_STALLED spu 1 /data"]);

    // One disk of two does not take a node offline.
    world.info().volumes.push(VolumeInfo { state: VolumeState::Writable.into(), ..Default::default() });
    assert_eq!(sent(&world, &committed), ["SPU_OFFLINE spu 1", "VOLUME_STALLED spu 1 /data"]);
}

#[test]
fn nobody_is_told_to_start_a_node_that_runs() {
    for (reason, advice) in [
        ("silent", "Start it"),
        (crate::OFFLINE_UNHEARD, "Repair its network"),
        (crate::OFFLINE_STALLED, "Look for"),
    ] {
        let mut world = well();
        go_offline(&mut world);
        world.info().since_index = 7;
        let event = |index, reason: &str| ClusterEvent {
            index,
            kind: "spu_state".to_owned(),
            reason: reason.to_owned(),
            ..Default::default()
        };
        world.events = vec![event(3, crate::OFFLINE_STALLED), event(7, reason)];
        assert!(world.findings()[0].way_out.starts_with(advice), "{:?}", world.findings());
    }
}

#[test]
fn nobody_is_told_to_bring_back_replicas_whose_nodes_run() {
    let mut world = well();
    require_both_copies(&mut world);
    world.partition().in_sync = vec![2];
    world.partition().leader = 2;
    let way_out = |world: &World| {
        let lack = world.findings().into_iter().find(|finding| finding.code == "PARTITION_BELOW_MIN_IN_SYNC");
        lack.expect("a copy is missing").way_out
    };
    assert!(way_out(&world).starts_with("All its nodes run."));
    go_offline(&mut world);
    assert!(way_out(&world).starts_with("Bring back"));
}

#[test]
fn a_lost_machine_is_one_incident_and_one_page() {
    let mut world = well();
    go_offline(&mut world);
    world.status.controllers[1].reachable = false;
    let committed = [("SPU_OFFLINE", "spu 1")];
    let apart = ["CONTROLLER_DOWN controller 2", "SPU_OFFLINE spu 1"];
    assert_eq!(sent(&world, &committed), apart);

    world.info().address = "c2:7011".to_owned();
    assert_eq!(shown(&world), [["SPU_OFFLINE", "CONTROLLER_DOWN"]]);
    assert!(world.findings()[0].cause.contains("controller on c2 is down"));
    assert_eq!(sent(&world, &committed), ["SPU_OFFLINE spu 1"]);

    world.status.controllers[2].address = "c2:7002".to_owned();
    assert_eq!(sent(&world, &committed), apart, "a third server on it answers");
}

#[test]
fn a_cut_link_is_one_page_and_explains_only_the_copies_behind_it() {
    let mut world = well();
    world.status.spus[0].unreached_by = vec![2];
    world.partition().in_sync = vec![1];
    add_partition(&mut world, 2, &[2]);
    assert_eq!(sent(&world, &[]), ["SPU_UNREACHABLE the cluster", "PARTITION_UNDER_REPLICATED spu 1 /data"]);
    world.status.spus[1].unreached_by = vec![1];
    assert_eq!(shown(&world), [["SPU_UNREACHABLE", "PARTITION_UNDER_REPLICATED"]]);
    assert_eq!(sent(&world, &[]), ["SPU_UNREACHABLE the cluster"]);
}

#[test]
fn a_forecast_pages_only_below_the_mark_and_its_page_lasts_until_room_and_time_are_back() {
    const HOUR_MS: u64 = 3_600_000;
    let page = format!("RECLAIM_CANNOT_KEEP_UP {DISK_OF_1}");
    for (free_bytes, full_in_ms, pages, is_over) in [
        (14 * GIB, 4 * HOUR_MS, true, false),
        (14 * GIB, 5 * HOUR_MS, false, false),
        // The level has not followed the free space yet.
        (28 * GIB, 60_000, false, false),
        (28 * GIB, 5 * HOUR_MS, false, true),
    ] {
        let mut world = well();
        level(&mut world, DiskLevel::Reclaim, DiskCause::Bytes, free_bytes);
        world.facts().forecast.get_or_insert_default().read_only_in_ms = Some(full_in_ms);
        assert_eq!(sent(&world, &[]).contains(&page), pages, "{free_bytes}, {full_in_ms}");
        let has_room = free_bytes == 28 * GIB;
        assert_eq!(verdict(&world.findings()) == Verdict::Ok, has_room, "{free_bytes}, {full_in_ms}");
        let volume = Subject::Volume(1, "/data".to_owned());
        assert_eq!(judged(&world, &[]).is_over(Code::ReclaimCannotKeepUp, &volume), is_over);
    }
    let urgency = Code::ReclaimCannotKeepUp.alerting().map(|alerting| alerting.urgency);
    assert_eq!(urgency, Some(crate::Urgency::Page));
}

#[test]
fn a_dead_controller_is_not_also_a_full_one() {
    let mut world = well();
    world.status.controllers[1].disk_full = true;
    world.status.controllers[1].reachable = false;
    assert_eq!(shown(&world), [["CONTROLLER_DOWN"]]);
}

#[test]
fn the_volumes_of_a_group_are_one_member_and_its_lag_stands_beneath_its_loss() {
    let mut world = well();
    let lost = GroupAtRisk { lost_records: 40, lag_ms: 900_001, ..group(&mut world).clone() };
    world.status.spus.iter_mut().for_each(|spu| spu.volumes[0].groups = vec![lost.clone()]);
    assert_eq!(shown(&world), [["UNREAD_RECORDS_DELETED", "GROUP_LAG"]]);
    let findings = world.findings();
    assert_eq!(findings[0].cause, "Topic orders has deleted 80 records that the group had not read.");
    assert_eq!(findings[0].next, "plimsoll group describe billing");
    assert_eq!(findings[1].cause, "It is 15 min 0 s behind in orders, with 0 unread records.");
    world.topics.clear();
    assert_eq!(world.findings(), [], "a deleted topic can't be read any more");
}

#[test]
fn whatever_blocks_a_group_is_its_cause() {
    use plimsoll_proto::v1::{GroupObstacle, OpenTransaction};
    for (obstacle, expected, cause) in [
        (GroupObstacle::NoMembers, &[&["TRANSACTION_OLD"][..], &["GROUP_LAG"]][..], "It has no members."),
        (GroupObstacle::Rebalances, &[&["TRANSACTION_OLD"], &["GROUP_LAG"]], "It rebalances"),
        (GroupObstacle::ObjectStore, &[&["TRANSACTION_OLD"], &["GROUP_LAG"]], "It has stopped committing."),
        (GroupObstacle::Transaction, &[&["TRANSACTION_OLD", "GROUP_LAG"]], "producer 7 in orders/0"),
    ] {
        let mut world = well();
        let behind = group(&mut world);
        behind.lag_ms = 900_001;
        behind.set_obstacle(obstacle);
        let topic_id = behind.topic_id.clone();
        let open = OpenTransaction { topic_id, producer_id: 7, age_ms: 900_001, ..Default::default() };
        world.facts().open_transactions = vec![open];
        assert_eq!(shown(&world), expected, "{obstacle:?}");
        let lag = world.findings().into_iter().find(|finding| finding.code == "GROUP_LAG").expect("shown");
        assert!(lag.summary.contains(cause), "{}", lag.summary);
    }
}

#[test]
fn a_group_that_cannot_commit_stands_beneath_the_fault_of_its_offsets() {
    let mut world = well();
    group(&mut world).lag_ms = 900_001;
    let mut stores = world.topics[0].clone();
    stores.name = plimsoll_proto::group::OFFSETS_TOPIC.to_owned();
    stores.topic_id = vec![8; 16].into();
    stores.config.as_mut().expect("made with one").min_in_sync = 2;
    stores.partitions[0].in_sync = vec![1];
    world.topics.push(stores);
    assert_eq!(shown(&world), [["PARTITION_BELOW_MIN_IN_SYNC", "GROUP_LAG"]]);
    let lag = world.findings().into_iter().find(|finding| finding.code == "GROUP_LAG").expect("shown");
    assert!(lag.cause.contains("can't commit, because __offsets/0"), "{}", lag.cause);
}

#[test]
fn neither_silence_nor_a_worse_fault_ends_a_finding() {
    let volume = Subject::Volume(1, "/data".to_owned());
    let is_over = |world: &World| {
        let judgement = judged(world, &[]);
        [(Code::DiskNearFull, &volume), (Code::RecordsLost, &Subject::Cluster)]
            .map(|(code, subject)| judgement.is_over(code, subject))
    };
    let changes: [(Change, [bool; 2]); _] = [
        (|_| {}, [true, true]),
        (|w| level(w, DiskLevel::ReadOnly, DiskCause::Bytes, GIB), [false, true]),
        (|w| w.facts().unknown = true, [false, true]),
        (|w| w.status.spus[0].heartbeat_age_ms = 0, [false, false]),
        (|w| w.status.spus[1].heartbeat_age_ms = 6000, [true, false]),
        (go_offline, [false, false]),
    ];
    for (at, (change, expected)) in changes.into_iter().enumerate() {
        let mut world = well();
        change(&mut world);
        assert_eq!(is_over(&world), expected, "case {at}");
    }
}
