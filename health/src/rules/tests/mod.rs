//! Tests each code with the smallest change that causes it.

mod incidents;

use std::collections::BTreeSet;

use plimsoll_proto::v1::*;

use super::{Picture, findings};
use crate::alerting::Per;
use crate::{CODES, Code, Finding, Judgement, Severity, Subject, Verdict, verdict};

const NOW: u64 = 1_000_000_000;
const GIB: u64 = 1 << 30;

/// A healthy cluster: three controllers, two nodes with a volume each, and one partition on both nodes.
struct World {
    status: ClusterStatusResponse,
    topics: Vec<TopicInfo>,
    events: Vec<ClusterEvent>,
    receivers: Vec<AlertReceiver>,
    encrypted: bool,
}

fn open_for(age_ms: u64) -> OpenTransaction {
    OpenTransaction { topic_id: vec![9; 16].into(), age_ms, ..Default::default() }
}

fn held(is_full: bool) -> HeldTopic {
    HeldTopic { topic_id: vec![9; 16].into(), is_full, limit_bytes: GIB, ..Default::default() }
}

fn runaway() -> RunawayTopic {
    RunawayTopic {
        topic_id: vec![9; 16].into(),
        bytes: GIB,
        is_new: false,
        reason: "it has grown".to_owned(),
    }
}

/// The controllers give the lead to the other node in the same entry.
fn go_offline(world: &mut World) {
    world.info().state = SpuState::Offline.into();
    world.partition().leader = 2;
}

fn fail_volume(world: &mut World) {
    world.info().volumes[0].state = VolumeState::Failed.into();
    world.partition().leader = 2;
}

fn well() -> World {
    let controller = |id| ControllerStatus {
        controller_id: id,
        address: format!("c{id}:7001"),
        leader: id == 1,
        reachable: true,
        ..Default::default()
    };
    let spu = |id: u32| SpuStatus {
        info: Some(SpuInfo {
            spu_id: id,
            state: SpuState::Online.into(),
            address: format!("s{id}:7011"),
            volumes: vec![VolumeInfo {
                volume_id: vec![1; 16].into(),
                path: "/data".to_owned(),
                state: VolumeState::Writable.into(),
                ..Default::default()
            }],
            ..Default::default()
        }),
        volumes: vec![VolumeFacts {
            volume_id: vec![1; 16].into(),
            path: "/data".to_owned(),
            level: DiskLevel::Normal.into(),
            capacity_bytes: 100 * GIB,
            free_bytes: 60 * GIB,
            used_bytes: 30 * GIB,
            reclaim_enter_bytes: 15 * GIB,
            throttle_enter_bytes: 10 * GIB,
            capacity_inodes: 1000,
            free_inodes: 900,
            ..Default::default()
        }],
        heartbeat_age_ms: 300,
        ..Default::default()
    };
    let replicas = [1, 2].map(|spu_id| ReplicaAssignment { spu_id, volume_id: vec![1; 16].into() });
    let partition =
        PartitionInfo { replicas: replicas.to_vec(), in_sync: vec![1, 2], leader: 1, ..Default::default() };
    World {
        status: ClusterStatusResponse {
            leader: 1,
            controllers: vec![controller(1), controller(2), controller(3)],
            spus: vec![spu(1), spu(2)],
            ..Default::default()
        },
        topics: vec![TopicInfo {
            topic_id: vec![9; 16].into(),
            name: "orders".to_owned(),
            config: Some(TopicConfig { replicas: 2, min_in_sync: 1, ..Default::default() }),
            partitions: vec![partition],
            ..Default::default()
        }],
        events: Vec::new(),
        receivers: Vec::new(),
        encrypted: true,
    }
}

impl World {
    fn picture(&self) -> Picture<'_> {
        let Self { status, topics, events, receivers, encrypted } = self;
        Picture { status, topics, events, receivers, encrypted: *encrypted, now_ms: NOW }
    }

    fn findings(&self) -> Vec<Finding> {
        findings(&self.picture())
    }

    fn info(&mut self) -> &mut SpuInfo {
        self.status.spus[0].info.as_mut().expect("made with one")
    }

    fn racks(&mut self, racks: &[&str]) {
        for (spu, rack) in self.status.spus.iter_mut().zip(racks) {
            spu.info.as_mut().expect("made with one").rack = (*rack).to_owned();
        }
    }

    fn facts(&mut self) -> &mut VolumeFacts {
        &mut self.status.spus[0].volumes[0]
    }

    fn partition(&mut self) -> &mut PartitionInfo {
        &mut self.topics[0].partitions[0]
    }
}

type Change = fn(&mut World);

fn level(world: &mut World, level: DiskLevel, cause: DiskCause, free_bytes: u64) {
    let facts = world.facts();
    facts.level = level.into();
    facts.cause = cause.into();
    facts.free_bytes = free_bytes;
}

fn memory(level: MemoryLevel) -> ProcessFacts {
    ProcessFacts { memory: level.into(), ..Default::default() }
}

/// A process that may open 1,000 files.
fn files(open_files: u64) -> ProcessFacts {
    ProcessFacts { open_files, open_files_max: 1000, ..Default::default() }
}

fn login_fault(kind: LoginFaultKind) -> Option<ProcessFacts> {
    let login_faults = vec![LoginFault { kind: kind.into(), detail: "why".to_owned() }];
    Some(ProcessFacts { login_faults, ..Default::default() })
}

fn certificate(days_left: u64) -> Option<ProcessFacts> {
    const DAY_MS: u64 = 86_400_000;
    let end = CertificateEnd { left_ms: days_left * DAY_MS, lifetime_ms: 365 * DAY_MS, is_authority: false };
    Some(ProcessFacts { certificate: Some(end), ..Default::default() })
}

/// A group that reads the topic, and has no problem yet.
fn group(world: &mut World) -> &mut GroupAtRisk {
    let group =
        GroupAtRisk { group: "billing".to_owned(), topic_id: vec![9; 16].into(), ..Default::default() };
    world.facts().groups = vec![group];
    &mut world.facts().groups[0]
}

/// A share group that works on the topic, and has no problem yet.
fn queue(world: &mut World) -> &mut plimsoll_proto::v1::QueueFacts {
    let queues = &mut world.status.spus[0].process.get_or_insert_default().queues;
    queues.push(Default::default());
    queues[0].group = "mailers".to_owned();
    queues[0].topic_id = vec![9; 16].into();
    &mut queues[0]
}

/// Stops `all` replicas on the first node, of which its report names `named`.
fn stop_replicas(world: &mut World, named: u32, all: u32) {
    let topic_id = world.topics[0].topic_id.clone();
    let stopped = |partition| StoppedReplica {
        topic_id: topic_id.clone(),
        partition,
        stopped_ms: 60_000 - u64::from(partition),
        leader: 2,
        leader_epoch: 7,
        cut_to: 40,
        high_watermark: 42,
    };
    let facts = world.facts();
    facts.stopped_replicas = (0..named).map(stopped).collect();
    facts.replicas_stopped = all;
}

/// A damaged replica of partition 0.
fn lacking(from: u64, to: u64) -> DamagedReplica {
    let lacking_records = 3 * (to - from);
    DamagedReplica { from, to, lacking_records, damaged_ms: 60_000, ..Default::default() }
}

/// Adds a damaged replica to one of the nodes.
fn damage(world: &mut World, node: usize, replica: DamagedReplica) {
    let topic_id = world.topics[0].topic_id.clone();
    let facts = &mut world.status.spus[node].volumes[0];
    facts.damaged_replicas.push(DamagedReplica { topic_id, ..replica });
    facts.replicas_damaged += 1;
}

#[test]
fn every_code_comes_from_the_least_that_makes_it_and_alone() {
    let cases: [(Code, Change); _] = [
        (Code::Plaintext, |w| w.encrypted = false),
        (Code::NotEnforced, |w| w.status.enforcement = plimsoll_proto::v1::Enforcement::Audit.into()),
        (Code::ControllerNoQuorum, |w| {
            w.status.leader = 0;
            w.status.no_quorum = true;
            w.status.controllers[1].reachable = false;
        }),
        (Code::ControllerDown, |w| w.status.controllers[1].reachable = false),
        (Code::ControllerDown, |w| {
            w.status.controllers[1].reachable = false;
            w.status.controllers[1].failure = "its data directory was replaced".to_owned();
        }),
        (Code::ControllerDisk, |w| w.status.controllers[1].disk_full = true),
        (Code::MetadataNearFull, |w| (w.status.metadata_bytes, w.status.metadata_bytes_max) = (9, 10)),
        (Code::SpuOffline, go_offline),
        (Code::SpuOutOfService, |w| w.info().duty = SpuDuty::Cordoned.into()),
        (Code::SpuSuspect, |w| w.info().state = SpuState::Suspect.into()),
        (Code::VolumeStalled, |w| w.info().volumes[0].state = VolumeState::Stalled.into()),
        (Code::MemoryLow, |w| w.status.spus[0].process = Some(memory(MemoryLevel::Pressure))),
        (Code::MemoryCritical, |w| w.status.spus[0].process = Some(memory(MemoryLevel::Critical))),
        (Code::OpenFiles, |w| w.status.spus[0].process = Some(files(1000))),
        (Code::OpenFiles, |w| w.status.controllers[1].process = Some(files(1000))),
        (Code::CertificateExpires, |w| w.status.spus[0].process = certificate(29)),
        (Code::CertificateEnding, |w| w.status.controllers[1].process = certificate(2)),
        (Code::IssuerNoKeys, |w| w.status.spus[0].process = login_fault(LoginFaultKind::NoKeys)),
        (Code::IssuerKeysOld, |w| w.status.controllers[1].process = login_fault(LoginFaultKind::OldKeys)),
        (Code::RevocationListUnusable, |w| {
            w.status.spus[0].process = login_fault(LoginFaultKind::UnusableList)
        }),
        (Code::RevocationListOutdated, |w| {
            w.status.spus[0].process = login_fault(LoginFaultKind::OutdatedList)
        }),
        (Code::ClientTooOld, |w| {
            w.status.spus[0].process.get_or_insert_default().old_clients.push("client".to_owned())
        }),
        (Code::PartitionRefuses, |w| level(w, DiskLevel::ReadOnly, DiskCause::Bytes, GIB)),
        (Code::UnreadRecordsDeleted, |w| group(w).lost_records = 1),
        (Code::UnreadRecordsAtRisk, |w| group(w).loses_in_ms = Some(60_000)),
        (Code::GroupLag, |w| group(w).lag_ms = 900_001),
        (Code::DeadLettersWait, |w| queue(w).waiting.get_or_insert_default().waited_ms = 10_000),
        (Code::JobsDropped, |w| queue(w).counts.get_or_insert_default().dropped_exhausted = 1),
        (Code::JobsDropped, |w| queue(w).counts.get_or_insert_default().letters_given_up = 1),
        (Code::Watchdog, |w| {
            w.receivers.push(AlertReceiver { failure: "no answer".to_owned(), ..Default::default() })
        }),
        (Code::VolumeFailed, fail_volume),
        (Code::VolumeFailed, |w| {
            fail_volume(w);
            w.facts().missing = true;
        }),
        (Code::VolumeStalled, |w| {
            let other = VolumeInfo { volume_id: vec![2; 16].into(), ..Default::default() };
            w.info().volumes.push(other);
            w.info().volumes[0].state = VolumeState::Stalled.into();
        }),
        (Code::ObjectStoreFailed, |w| w.facts().remote.get_or_insert_default().failure = "503".to_owned()),
        (Code::ObjectStoreFailed, |w| {
            w.facts().remote.get_or_insert_default().failure = "503".to_owned();
            w.topics[0].config.get_or_insert_default().remote_storage = true;
            w.partition().remote.get_or_insert_default().end = 1;
            w.partition().leader = 1;
        }),
        (Code::TieringStopped, |w| w.facts().remote.get_or_insert_default().stopped_job = "x".to_owned()),
        (Code::DiskFull, |w| level(w, DiskLevel::ReadOnly, DiskCause::Bytes, GIB)),
        (Code::TopicFillsDisk, |w| {
            w.status.spus.iter_mut().for_each(|spu| spu.volumes[0].runaways.push(runaway()));
        }),
        (Code::DiskNearFull, |w| level(w, DiskLevel::Reclaim, DiskCause::Inodes, 60 * GIB)),
        (Code::DiskNearFull, |w| level(w, DiskLevel::Reclaim, DiskCause::Bytes, 14 * GIB)),
        (Code::DiskFillsSoon, |w| w.facts().forecast.get_or_insert_default().read_only_in_ms = Some(60_000)),
        (Code::ReclaimBlocked, |w| {
            level(w, DiskLevel::Throttle, DiskCause::Bytes, 9 * GIB);
            w.facts().reclaim_missing_bytes = GIB;
        }),
        (Code::ReclaimCannotKeepUp, |w| {
            level(w, DiskLevel::Throttle, DiskCause::Bytes, 9 * GIB);
            w.facts().forecast.get_or_insert_default().read_only_in_ms = Some(60_000);
        }),
        (Code::DiskHeld, |w| level(w, DiskLevel::ReadOnly, DiskCause::Hold, 20 * GIB)),
        (Code::DiskUnknown, |w| w.facts().unknown = true),
        (Code::DiskBorrowed, |w| w.facts().borrowed_bytes = GIB),
        (Code::DiskDrill, |w| {
            level(w, DiskLevel::ReadOnly, DiskCause::Bytes, GIB);
            w.facts().drill_ms = 1000;
        }),
        (Code::PartitionNoLeader, |w| w.partition().leader = 0),
        (Code::PartitionBelowMinInSync, |w| {
            w.partition().in_sync = vec![1];
            w.topics[0].config.as_mut().expect("made with one").min_in_sync = 2;
        }),
        (Code::PartitionUnderReplicated, |w| w.partition().in_sync = vec![1]),
        (Code::OffsetsFewCopies, |w| {
            w.topics[0].name = plimsoll_proto::group::OFFSETS_TOPIC.to_owned();
            w.partition().replicas.truncate(1);
        }),
        (Code::TopicFewCopies, |w| w.topics[0].config.as_mut().expect("made with one").replicas = 1),
        (Code::TopicFewCopies, |w| w.racks(&["a", "a"])),
        (Code::RackShared, |w| {
            for spu_id in [3, 4] {
                let mut spu = w.status.spus[1].clone();
                spu.info.as_mut().expect("made with one").spu_id = spu_id;
                w.status.spus.push(spu);
            }
            w.partition().replicas.push(ReplicaAssignment { spu_id: 3, volume_id: vec![1; 16].into() });
            w.partition().in_sync.push(3);
            w.topics[0].config.as_mut().expect("made with one").replicas = 3;
            w.racks(&["a", "a", "b", "c"]);
        }),
        (Code::MovesPaused, |w| w.status.moves.get_or_insert_default().is_paused = true),
        (Code::MoveStalled, |w| {
            let stalled = StalledMove { topic_id: vec![9; 16].into(), ..Default::default() };
            w.status.moves.get_or_insert_default().stalled.push(stalled);
        }),
        (Code::NoRoomToMove, |w| {
            let shortfall = Shortfall { spu_id: 1, replicas: 1, missing_bytes: GIB, ..Default::default() };
            w.status.moves.get_or_insert_default().shortfalls.push(shortfall);
        }),
        (Code::ReplicaStopped, |w| stop_replicas(w, 1, 1)),
        (Code::RecordsLost, |w| damage(w, 0, DamagedReplica { lost: true, ..lacking(40, 80) })),
        (Code::ReplicaDamaged, |w| {
            damage(w, 0, DamagedReplica { stop: MendingStop::NoAnswer.into(), ..lacking(40, 80) });
        }),
        (Code::ObjectsLost, |w| w.topics[0].partitions[0].remote.get_or_insert_default().lost_records = 1),
        (Code::BackupBehind, |w| {
            w.status.object_store.get_or_insert_default().backup.get_or_insert_default().behind_index = 1
        }),
        (Code::MirrorBehind, |w| w.status.mirror.get_or_insert_default().behind_ms = 1),
        (Code::RecordsSetAside, |w| {
            let directory = "set-aside/x".to_owned();
            w.facts().set_aside.push(plimsoll_proto::v1::SetAsideRecords {
                to: 1,
                directory,
                ..Default::default()
            });
        }),
        (Code::OffsetsNearFull, |w| (w.facts().offsets_bytes, w.facts().offsets_limit_bytes) = (80, 100)),
        (Code::CompactionNotStarted, |w| {
            w.topics[0].config.get_or_insert_default().needs_keys = true;
        }),
        (Code::CleaningStopped, |w| {
            let log =
                plimsoll_proto::v1::StoppedCleaning { topic_id: vec![9; 16].into(), ..Default::default() };
            w.facts().cleaning.get_or_insert_default().stopped.push(log);
        }),
        (Code::RecordsLost, |w| {
            damage(w, 0, DamagedReplica { lost: true, undecided_transactions: 1, ..lacking(40, 80) });
        }),
        (Code::TopicNearLimit, |w| w.facts().held_topics = vec![held(false)]),
        (Code::TopicFull, |w| w.facts().held_topics = vec![held(true)]),
        (Code::Recovering, |w| w.status.object_store.get_or_insert_default().awaits_recovery = true),
        (Code::Recovering, |w| w.status.object_store.get_or_insert_default().emptied_stores = vec![1]),
        (Code::Recovering, |w| {
            w.status.object_store.get_or_insert_default();
            w.facts().refill = Some(VolumeRefill { partitions: 1, left_bytes: GIB, ..Default::default() });
        }),
        (Code::BackupFound, |w| {
            w.status.object_store.get_or_insert_default();
            w.facts().remote.get_or_insert_default().other_backups.push("f".to_owned());
        }),
        (Code::TransactionOpen, |w| w.facts().open_transactions = vec![open_for(899_999)]),
        (Code::TransactionOld, |w| w.facts().open_transactions = vec![open_for(900_000)]),
        (Code::ReplicaDamaged, |w| damage(w, 0, lacking(40, 80))),
        (Code::SpuUnreachable, |w| w.status.spus[0].unreached_by = vec![2]),
        (Code::SpuUnreachable, |w| w.status.spus[0].unreached_wait_ms = 1),
        (Code::ClocksDiffer, |w| w.status.spus[0].clock_ahead_ms = -300_001),
        (Code::ClocksDiffer, |w| {
            w.status.answered_by = 1;
            w.status.clock_ahead_ms = 86_400_000;
        }),
    ];
    let mut seen = BTreeSet::new();
    assert_eq!(verdict(&well().findings()), Verdict::Ok);
    assert_eq!(well().findings(), []);
    for (code, change) in cases {
        seen.insert(code);
        let mut world = well();
        // The other node leads, so that a fault of the first one refuses no records.
        world.partition().leader = if code == Code::PartitionRefuses { 1 } else { 2 };
        change(&mut world);
        assert_alarm_fits(code, &Judgement::new(&world.picture(), &[]));
        let findings = world.findings();
        let found: Vec<&str> = findings.iter().map(|finding| finding.code).collect();
        assert!(found.contains(&code.name()), "{code:?}: {found:?}");
        let with = match code {
            Code::ReclaimBlocked | Code::ReclaimCannotKeepUp => vec!["DISK_NEARFULL"],
            Code::PartitionRefuses => vec!["DISK_FULL"],
            _ => Vec::new(),
        };
        let others: Vec<&str> = found.into_iter().filter(|found| *found != code.name()).collect();
        assert_eq!(others, with, "{code:?}");
        let worst = with
            .iter()
            .filter_map(|name| Code::named(name))
            .chain([code])
            .map(|code| code.page().severity)
            .max();
        let expected = match worst.expect("it has its own") {
            Severity::Note => Verdict::Ok,
            Severity::Degraded => Verdict::Degraded,
            Severity::Critical => Verdict::Critical,
        };
        assert_eq!(verdict(&findings), expected, "{code:?}");
        for finding in findings {
            for sentence in [&finding.title, &finding.effect] {
                let is_whole = sentence.starts_with(char::is_uppercase) && sentence.ends_with('.');
                assert!(is_whole && !sentence.contains(['{', '|', '}']), "{finding:?}");
            }
            assert!(!finding.cause.is_empty() && !finding.way_out.ends_with(':'), "{finding:?}");
            for word in ["SPU", " ID", "TOPIC", "PARTITION", "GROUP"] {
                assert!(!finding.next.contains(word), "{finding:?}");
            }
        }
    }
    assert_eq!(seen.len(), CODES.len(), "a code has no case");
}

/// The rule for Prometheus keeps only the labels of the kind of subject that the table names.
fn assert_alarm_fits(code: Code, judgement: &Judgement) {
    assert!(judgement.alarms().keys().any(|(found, _)| *found == code), "{code:?}");
    for ((code, subject), alarm) in judgement.alarms() {
        let Some(alerting) = code.alerting() else { continue };
        let kinds: &[Per] = match subject {
            Subject::Cluster | Subject::ObjectStore | Subject::Backup | Subject::Mirror => &[Per::Cluster],
            Subject::Controller(_) => &[Per::Controller, Per::Server],
            Subject::Node(_) => &[Per::Node, Per::Server, Per::Volume],
            Subject::Volume(..) => &[Per::Volume],
            Subject::Topic(_) => &[Per::Topic],
            Subject::Group(_) => &[Per::Group],
            Subject::Receiver(_) => &[Per::Receiver],
        };
        assert!(kinds.contains(&alerting.per), "{code:?} at {subject}");
        assert!(!alarm.has_paged_cause, "{code:?}");
    }
}

#[test]
fn a_full_follower_makes_its_partition_refuse_only_if_the_minimum_needs_it() {
    for (min_in_sync, refuses) in [(1, false), (2, true)] {
        let mut world = well();
        world.partition().leader = 2;
        world.topics[0].config.get_or_insert_default().min_in_sync = min_in_sync;
        level(&mut world, DiskLevel::ReadOnly, DiskCause::Bytes, GIB);
        assert_eq!(world.findings().iter().any(|finding| finding.code == "PARTITION_REFUSES"), refuses);
    }
}

#[test]
fn a_topic_that_fills_several_disks_is_one_member_with_its_hold() {
    let mut world = well();
    for facts in world.status.spus.iter_mut().flat_map(|spu| &mut spu.volumes) {
        facts.runaways.push(runaway());
        facts.holds.push(HeldSpace {
            topic_id: runaway().topic_id,
            hold: SpaceHold::Group.into(),
            trimmable_bytes: 0,
            bytes: GIB,
        });
    }
    let [finding] = &world.findings()[..] else { panic!("{:?}", world.findings()) };
    assert!(finding.cause.starts_with("It is refused on /data of node 1 and 1 more disk: it has grown. "));
    assert!(finding.way_out.starts_with("Its records wait for a consumer group"), "{finding:?}");
    assert_eq!(finding.next, "plimsoll disk plan --spu 1");
}

#[test]
fn a_finding_about_a_refused_topic_tells_what_its_producers_get_and_names_them() {
    let mut world = well();
    level(&mut world, DiskLevel::Throttle, DiskCause::Bytes, 9 * GIB);
    let topic_id = runaway().topic_id;
    let named =
        plimsoll_proto::v1::TopicClients { topic_id: topic_id.clone(), clients: vec!["app".to_owned()] };
    world.status.spus[1].volumes[0].clients.push(named);
    world.facts().runaways.push(runaway());
    let figures = ": it has grown";
    let writers = ". It is written by app.";
    let findings = world.findings();
    let [nearly_full] = &findings[..] else { panic!("{findings:?}") };
    assert_eq!(nearly_full.code, "DISK_NEARFULL");
    let told = format!(" Only other replicas take the records of topic orders{figures}{writers}");
    assert!(nearly_full.summary.ends_with(&told), "{findings:?}");

    world.partition().in_sync = vec![1];
    let refused = world.findings().remove(0);
    assert_eq!(refused.code, "TOPIC_FILLS_DISK");
    assert!(refused.summary.contains(figures) && refused.summary.contains(writers), "{refused:?}");
    assert!(refused.cause.contains("`--kafka-on-full fail`"), "{refused:?}");
    world.topics[0].config.get_or_insert_default().fail_when_full = true;
    assert!(world.findings()[0].summary.ends_with(writers), "the topic has that setting already");
}

#[test]
fn an_offline_node_names_the_room_that_its_replicas_lack() {
    for (spu_id, missing_bytes, is_named) in [(1, GIB, true), (2, GIB, false), (1, 0, false)] {
        let mut world = well();
        go_offline(&mut world);
        let shortfall = Shortfall { spu_id, replicas: 1, missing_bytes, ..Default::default() };
        world.status.moves.get_or_insert_default().shortfalls.push(shortfall);
        let findings = world.findings();
        let offline = findings.iter().find(|finding| finding.code == "SPU_OFFLINE").expect("it is offline");
        assert_eq!(offline.cause.ends_with("1GiB of room are missing."), is_named, "{}", offline.cause);
    }
}

#[test]
fn the_cause_of_a_full_disk_is_what_has_grown() {
    let grown = |topic_id: &[u8], bytes, is_expected| {
        Some(VolumeGrower { topic_id: topic_id.to_vec().into(), bytes, is_expected })
    };
    let sizes = "Other programs' files take 19GiB, and Plimsoll 80GiB.";
    for (grower, cause, advice) in [
        (grown(&[], 14 * GIB, false), "Other programs' files take 19GiB, and have grown by 14GiB.", "du -x"),
        (grown(&[9; 16], 14 * GIB, false), "Topic orders has grown by 14GiB.", "plimsoll disk plan"),
        (grown(&[9; 16], GIB, false), sizes, "plimsoll disk plan"),
        (grown(&[9; 16], 14 * GIB, true), sizes, "plimsoll disk plan"),
        (None, sizes, "plimsoll disk plan"),
    ] {
        let mut world = well();
        level(&mut world, DiskLevel::ReadOnly, DiskCause::Bytes, GIB);
        let facts = world.facts();
        (facts.used_bytes, facts.read_only_exit_bytes, facts.grower) = (80 * GIB, 3 * GIB, grower);
        let full = world.findings().remove(0);
        assert_eq!(full.cause, format!("/data has 1GiB of 100GiB free. {cause}"));
        assert!(full.way_out.starts_with("Free 2GiB there") && full.way_out.contains(advice), "{full:?}");
    }
}

#[test]
fn a_finding_about_one_of_its_disks_has_the_words_of_that_disk() {
    let mut world = well();
    for (spu, free_bytes) in world.status.spus.iter_mut().zip([12 * GIB, 13 * GIB]) {
        (spu.volumes[0].level, spu.volumes[0].free_bytes) = (DiskLevel::Reclaim.into(), free_bytes);
    }
    let both = world.findings().remove(0);
    assert!(
        both.summary.starts_with("The disks of node 1 and node 2 are nearly full. node 1: /data has 12GiB")
    );
    let second = both.about(|case| case.subject.spu() == Some(2)).expect("it is a member");
    assert!(second.summary.starts_with("The disk of node 2 is nearly full. /data has 13GiB"), "{second:?}");
    assert_eq!(both.about(|case| case.subject.spu() == Some(3)), None);
}

#[test]
fn the_findings_about_a_topic_have_only_the_disk_that_refuses_it() {
    let mut world = well();
    for spu in &mut world.status.spus {
        spu.volumes[0].level = DiskLevel::ReadOnly.into();
    }
    world.partition().leader = 2;
    let about = |topic: &str| crate::findings_about(&world.findings(), &[Subject::Topic(topic.to_owned())]);
    let found = about("orders");
    let [incident] = &crate::incidents(&found)[..] else { panic!("{found:?}") };
    assert_eq!(incident.cause.title, "The disk of node 2 is full.");
    assert_eq!(incident.consequences[0].code, "PARTITION_REFUSES");
    assert_eq!(about("clicks"), []);
}

#[test]
fn a_hung_disk_is_dated_by_its_event_and_not_by_its_level() {
    let mut world = well();
    world.facts().since_ms = 131_000;
    world.info().volumes[0].state = VolumeState::Stalled.into();
    let (kind, volume_id) = ("volume_state".to_owned(), vec![1; 16].into());
    world.events.push(ClusterEvent {
        kind,
        spu_id: 1,
        volume_id,
        time_ms: NOW - 35_000,
        ..Default::default()
    });
    assert_eq!(world.findings()[0].since_ms, Some(NOW - 35_000));
}

#[test]
fn a_node_that_waits_for_its_only_disk_is_told_by_that_disk() {
    let codes = |world: &World| world.findings().iter().map(|finding| finding.code).collect::<Vec<_>>();
    let mut world = well();
    go_offline(&mut world);
    world.facts().missing = true;
    assert_eq!(codes(&world), ["VOLUME_FAILED"]);
    assert_eq!(world.findings()[0].next, "plimsoll disk replace --spu 1 --dry-run");
    // With another volume the node would have registered. So its report is from before it stopped.
    let other = VolumeFacts { volume_id: vec![2; 16].into(), ..Default::default() };
    world.status.spus[0].volumes.push(other);
    assert_eq!(codes(&world), ["SPU_OFFLINE"]);
}

#[test]
fn many_members_are_one_finding_since_the_first_of_them() {
    let mut world = well();
    let mut second = world.topics[0].partitions[0].clone();
    second.index = 1;
    world.topics[0].partitions.push(second);
    for partition in &mut world.topics[0].partitions {
        partition.in_sync = vec![2];
    }
    let event = |partition, time_ms| ClusterEvent {
        kind: "in_sync_changed".to_owned(),
        topic_id: vec![9; 16].into(),
        partition,
        time_ms,
        ..Default::default()
    };
    world.events = vec![event(0, 5), event(0, NOW - 5000), event(1, NOW - 3000)];
    let findings = world.findings();
    assert_eq!(findings.len(), 1);
    assert_eq!(findings[0].since_ms, Some(NOW - 5000));
    assert_eq!(findings[0].summary, "Partitions lack a copy. orders/0 has 1 of 2 replicas in sync (node 2).");
    assert_eq!(findings[0].next, "plimsoll topic describe orders");
}

#[test]
fn stopped_replicas_are_named_and_those_without_a_name_are_counted() {
    let mut world = well();
    stop_replicas(&mut world, 2, 5);
    // The topic was deleted, but its node does not know that yet.
    world.facts().stopped_replicas[1].topic_id = vec![8; 16].into();
    let findings = world.findings();
    assert_eq!(findings.len(), 1);
    let finding = &findings[0];
    assert_eq!((finding.code, finding.since_ms), ("REPLICA_STOPPED", Some(NOW - 60_000)));
    assert_eq!(finding.next, "plimsoll partition elect orders/0 --to 1 --dry-run");
    let members: Vec<_> = finding.members.iter().map(|m| (m.name.as_str(), m.detail.as_str())).collect();
    let why = "orders/0 has stopped in epoch 7: its leader, node 2, would truncate it to offset 40, but all records below 42 are committed.";
    assert_eq!(members, [("orders/0 on spu 1", why), ("spu 1 /data", "/data has 3 more replicas stopped.")]);
    // A drill does not hide stopped replicas. A dead node no longer reports any.
    world.facts().drill_ms = 1;
    let told = |world: &World| world.findings().iter().any(|finding| finding.code == "REPLICA_STOPPED");
    assert!(told(&world));
    go_offline(&mut world);
    assert!(!told(&world));
    world.info().state = SpuState::Online.into();
    stop_replicas(&mut world, 0, 0);
    assert!(!told(&world));
}

#[test]
fn a_doubt_about_a_restarted_leader_is_told_only_if_it_lasts() {
    let lasts = "orders/0 has stopped in epoch 7: its leader, node 2, would truncate it to offset 42, but that leader has restarted, and later records may be committed.";
    for (stopped_ms, expected) in [(400, vec![]), (6_000, vec![lasts])] {
        let mut world = well();
        stop_replicas(&mut world, 1, 1);
        let stopped = &mut world.facts().stopped_replicas[0];
        (stopped.cut_to, stopped.stopped_ms) = (42, stopped_ms);
        let details: Vec<String> =
            world.findings().iter().map(|found| found.members[0].detail.clone()).collect();
        assert_eq!(details, expected);
    }
}

#[test]
fn damage_is_told_with_what_stands_in_the_way_and_a_loss_once_for_all_replicas() {
    let told = |world: &World| -> Vec<(&str, String, Option<u64>)> {
        world.findings().into_iter().map(|found| (found.code, found.cause, found.since_ms)).collect()
    };
    let since = Some(NOW - 60_000);
    for (stop, code, why) in [
        (MendingStop::Unspecified, "REPLICA_DAMAGED", "other replicas supply them"),
        (MendingStop::NoAnswer, "REPLICA_DAMAGED", "a replica that may have them does not answer"),
        (MendingStop::NoRoom, "REPLICA_DAMAGED", "its disk has no room for them"),
    ] {
        let mut world = well();
        damage(&mut world, 1, DamagedReplica { stop: stop.into(), ..lacking(40, 80) });
        let summary = format!("orders/0 lacks 120 records, offsets 40 to 80 first: {why}.");
        assert_eq!(told(&world), [(code, summary, since)]);
        // The topic was deleted, but the node does not know that yet.
        world.topics[0].topic_id = vec![8; 16].into();
        assert_eq!(told(&world), []);
    }
    let mut world = well();
    for node in [0, 1] {
        damage(&mut world, node, DamagedReplica { lost: true, ..lacking(40, 80) });
    }
    let summary = "No replica of orders/0 has offsets 40 to 80.".to_owned();
    assert_eq!(told(&world), [("RECORDS_LOST", summary, since)]);
    go_offline(&mut world);
    assert_eq!(told(&world).len(), 2, "the other one still says so");
}

#[test]
fn a_log_that_came_back_shorter_is_named_with_the_end_of_its_finding() {
    let mut world = well();
    let (topic_id, reason) = (vec![9; 16].into(), "the end of its log is missing".to_owned());
    world.status.losses.push(ClusterEvent { topic_id, spu_id: 2, reason, time_ms: 7, ..Default::default() });
    let summary = "orders/0 on node 2 may lack the last acknowledged records (the end of its log is missing). This finding ends after 24 hours.";
    let [finding] = world.findings().try_into().unwrap();
    assert_eq!((finding.code, &*finding.cause, finding.since_ms), ("RECORDS_LOST", summary, Some(7)));
}

#[test]
fn a_hidden_topic_is_not_taken_for_deleted_or_healthy() {
    let mut world = well();
    world.status.set_enforcement(plimsoll_proto::v1::Enforcement::On);
    (world.status.topics, world.status.partitions_without_leader) = (1, 1);
    damage(&mut world, 0, DamagedReplica { lost: true, ..lacking(40, 80) });
    world.facts().set_aside.push(Default::default());
    world.topics.clear();
    let findings = world.findings();
    let codes: BTreeSet<_> = findings.iter().map(|finding| finding.code).collect();
    assert_eq!(codes, ["PARTITION_NO_LEADER", "RECORDS_LOST", "RECORDS_SET_ASIDE"].into());
    assert!(findings.iter().all(|finding| !finding.summary.contains("deleted")), "{findings:?}");
}

/// Such a leader only waits until another node leads.
#[test]
fn a_leader_that_lacks_nothing_is_not_called_damaged() {
    let mut world = well();
    damage(&mut world, 0, DamagedReplica { leads: true, ..lacking(80, 80) });
    assert_eq!(world.findings(), []);
    assert_eq!(world.facts().count_damaged(), 0);
    world.facts().replicas_damaged = 3;
    assert_eq!(world.facts().count_damaged(), 2, "those that are not named");
    assert_eq!(world.findings()[0].cause, "/data has 2 more replicas damaged.");
}

#[test]
fn what_is_muted_does_not_count() {
    let mut world = well();
    world.status.controllers[1].reachable = false;
    let mut findings = world.findings();
    assert_eq!(verdict(&findings), Verdict::Degraded);
    findings[0].muted_until_ms = Some(NOW + 1);
    assert_eq!(verdict(&findings), Verdict::Ok);
}

#[test]
fn an_emptied_node_may_stop_and_one_with_replicas_may_not() {
    for duty in [SpuDuty::Draining, SpuDuty::Cordoned] {
        let mut world = well();
        world.info().duty = duty.into();
        go_offline(&mut world);
        world.info().volumes[0].state = VolumeState::Failed.into();
        assert_eq!(verdict(&world.findings()), Verdict::Critical, "it has a replica");
        world.partition().replicas.remove(0);
        world.partition().in_sync = vec![2];
        let findings = world.findings();
        assert_eq!(verdict(&findings), Verdict::Ok, "{findings:?}");
        assert!(findings[0].summary.ends_with("stopped, and has no replicas left."), "{findings:?}");
    }
    // The node was not taken out of service.
    let mut world = well();
    go_offline(&mut world);
    world.partition().replicas.remove(0);
    world.partition().in_sync = vec![2];
    assert_eq!(verdict(&world.findings()), Verdict::Critical);
}

#[test]
fn a_dead_node_is_one_fault_and_not_also_a_full_one() {
    let mut world = well();
    world.status.spus[0].process = Some(memory(MemoryLevel::Critical));
    level(&mut world, DiskLevel::ReadOnly, DiskCause::Bytes, 0);
    go_offline(&mut world);
    let codes: Vec<&str> = world.findings().iter().map(|finding| finding.code).collect();
    assert_eq!(codes, ["SPU_OFFLINE"]);
}
