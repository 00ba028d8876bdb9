//! The screens of `health`, `disk` and `disk plan` for common incidents, as `cli/tests/screens` has them.
//!
//! After a change, run the tests with `PLIMSOLL_WRITE_DOCS=1`, and read the files as a stranger would.

use plimsoll_advice::health::{Picture, findings};
use plimsoll_advice::reclaim::Plan;
use plimsoll_advice::remedies::{Measure, Remedy, worthwhile_bytes};
use plimsoll_advice::typed::Typed;
use plimsoll_client::TopicId;
use plimsoll_proto::v1::{
    ClusterEvent, ClusterStatusResponse, ControllerStatus, DiskCause, DiskLevel, GroupAtRisk, HeldSpace,
    PartitionInfo, PlanReclaimResponse, ReplicaAssignment, RunawayTopic, SpaceHold, SpuInfo, SpuState,
    SpuStatus, TopicClients, TopicConfig, TopicInfo, VolumeFacts, VolumeForecast, VolumeGrower, VolumeInfo,
    VolumeState,
};

use super::reclaim::{Advised, finding_of};
use super::*;

const NOW_MS: u64 = 1_000_000_000;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TOPIC: TopicId = TopicId([9; 16]);

/// The answers of the servers. The topic "orders" has one partition on all nodes, and the first node has the trouble.
struct Cluster {
    status: ClusterStatusResponse,
    topic: TopicInfo,
    events: Vec<ClusterEvent>,
}

impl Cluster {
    /// Each disk has the marks of a small one, and holds only the topic.
    fn new(nodes: u32, capacity_bytes: u64, used_bytes: u64) -> Self {
        let volume_id = || bytes::Bytes::from(vec![1; 16]);
        let path = || "/mnt/data".to_owned();
        let facts = VolumeFacts {
            volume_id: volume_id(),
            path: path(),
            level: DiskLevel::Normal.into(),
            capacity_bytes,
            free_bytes: capacity_bytes - used_bytes,
            used_bytes,
            leaders: 1,
            reclaim_enter_bytes: capacity_bytes * 15 / 100,
            reclaim_exit_bytes: capacity_bytes * 17 / 100,
            throttle_enter_bytes: capacity_bytes / 10,
            read_only_enter_bytes: capacity_bytes / 20,
            read_only_exit_bytes: capacity_bytes * 7 / 128,
            ..Default::default()
        };
        let state = VolumeState::Writable.into();
        let known = VolumeInfo { volume_id: volume_id(), path: path(), state, ..Default::default() };
        let node = |spu_id| SpuStatus {
            info: Some(SpuInfo {
                spu_id,
                state: SpuState::Online.into(),
                address: format!("host{spu_id}:7011"),
                volumes: vec![known.clone()],
                ..Default::default()
            }),
            volumes: vec![facts.clone()],
            heartbeat_age_ms: 300,
            ..Default::default()
        };
        let controller = ControllerStatus {
            controller_id: 1,
            address: "host1:7001".to_owned(),
            leader: true,
            reachable: true,
            ..Default::default()
        };
        let partition = PartitionInfo {
            replicas: (1..=nodes)
                .map(|spu_id| ReplicaAssignment { spu_id, volume_id: volume_id() })
                .collect(),
            in_sync: (1..=nodes).collect(),
            leader: 1,
            ..Default::default()
        };
        Self {
            status: ClusterStatusResponse {
                leader: 1,
                controllers: vec![controller],
                spus: (1..=nodes).map(node).collect(),
                ..Default::default()
            },
            topic: TopicInfo {
                topic_id: TOPIC.to_bytes(),
                name: "orders".to_owned(),
                config: Some(TopicConfig {
                    replicas: nodes,
                    min_in_sync: nodes.min(2),
                    ..Default::default()
                }),
                partitions: vec![partition],
                ..Default::default()
            },
            events: Vec::new(),
        }
    }

    fn facts(&mut self) -> &mut VolumeFacts {
        &mut self.status.spus[0].volumes[0]
    }

    fn info(&mut self) -> &mut SpuInfo {
        self.status.spus[0].info.get_or_insert_default()
    }

    /// Leaves this much free, and sets what a node reports then.
    fn leave(&mut self, free_bytes: u64, hold: SpaceHold) {
        let facts = self.facts();
        facts.set_level(match free_bytes {
            free if free < facts.read_only_enter_bytes => DiskLevel::ReadOnly,
            free if free < facts.throttle_enter_bytes => DiskLevel::Throttle,
            _ => DiskLevel::Reclaim,
        });
        facts.set_cause(DiskCause::Bytes);
        (facts.free_bytes, facts.since_ms) = (free_bytes, 2000);
        facts.reclaim_missing_bytes = facts.reclaim_exit_bytes - free_bytes;
        let (topic_id, bytes) = (TOPIC.to_bytes(), facts.used_bytes);
        facts.holds = vec![HeldSpace { topic_id, hold: hold.into(), bytes, trimmable_bytes: 0 }];
        if facts.level() == DiskLevel::ReadOnly {
            let missing = ByteSize::at_least(facts.read_only_exit_bytes - free_bytes);
            facts.recovery = format!("takes records again with {missing} more");
        }
    }

    fn grow(&mut self, topic: Option<TopicId>, bytes: u64, is_expected: bool) {
        let topic_id = topic.map(|topic| topic.to_bytes()).unwrap_or_default();
        self.facts().grower = Some(VolumeGrower { topic_id, bytes, is_expected });
    }

    /// The other nodes have gone on without the first one since this event.
    fn fail_over(&mut self, kind: &str) {
        let partition = &mut self.topic.partitions[0];
        (partition.leader, partition.in_sync) = (2, vec![2, 3]);
        self.facts().leaders = 0;
        let (kind, volume_id) = (kind.to_owned(), self.facts().volume_id.clone());
        self.events.push(ClusterEvent {
            kind,
            spu_id: 1,
            volume_id,
            time_ms: NOW_MS - 35_000,
            ..Default::default()
        });
    }

    fn disks(&self, findings: &[Finding]) -> Disks {
        let volumes: Vec<Volume> = self.status.spus.iter().flat_map(volumes_of).collect();
        let topic = Taken {
            topic: self.topic.name.clone(),
            replicas: saturate(volumes.len()),
            disk_bytes: volumes.iter().map(|volume| volume.used_bytes).sum(),
            readable_since_ms: Some(NOW_MS - 7_500_000),
            ..Taken::default()
        };
        let row = |volume: Volume| {
            let replicas_behind = u32::from(!self.topic.partitions[0].in_sync.contains(&volume.spu));
            Row { volume, replicas_behind, next: Vec::new(), drain: None }
        };
        let volumes = volumes.into_iter().map(row).collect();
        let findings = of_disks(findings, None);
        Disks { findings, volumes, topics: vec![topic], groups: Vec::new(), remote_storage: None }
    }

    /// The node confirms that a limit frees half of the topic, and its deletion all of it.
    fn plan(&self, findings: &[Finding]) -> Advised {
        let facts = &self.status.spus[0].volumes[0];
        let answer = PlanReclaimResponse {
            capacity_bytes: facts.capacity_bytes,
            free_bytes: facts.free_bytes,
            used_bytes: facts.used_bytes,
            missing_bytes: facts.reclaim_missing_bytes,
            recovery: facts.recovery.clone(),
            recovery_missing_bytes: facts.read_only_exit_bytes.saturating_sub(facts.free_bytes),
            holds: facts.holds.clone(),
            ..Default::default()
        };
        let remedy =
            |what: String, frees_bytes, command, measure| Remedy { what, frees_bytes, command, measure };
        let topic = || self.topic.name.clone();
        let half = ByteSize(facts.used_bytes / 2);
        let limit = Typed::new("topic alter", &["orders"]).flag("--retention-bytes", half);
        let volume = Chosen { spu: SpuId(1), volume_id: facts.volume_id.clone(), path: facts.path.clone() };
        let mut image = MetadataImage::empty();
        image.topics.insert(TOPIC, self.topic.clone());
        Advised {
            worthwhile_bytes: worthwhile_bytes(&answer),
            plan: Plan::new(&volume, answer, &image, None),
            finding: finding_of(findings, &volume),
            remedies: vec![
                remedy(
                    format!("limit each partition of orders to {half}"),
                    half.0,
                    limit,
                    Measure::Alter { topic: topic(), flag: "retention-bytes", value: half.to_string() },
                ),
                remedy(
                    "delete topic orders".to_owned(),
                    facts.used_bytes,
                    Typed::new("topic delete", &["orders"]),
                    Measure::Delete { topic: topic() },
                ),
            ],
            borrow: None,
            savings: Vec::new(),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a file of the repository, on request")]
    fn assert_screens(&self, name: &str) {
        let findings = findings(&Picture {
            status: &self.status,
            topics: std::slice::from_ref(&self.topic),
            events: &self.events,
            receivers: &[],
            encrypted: true,
            now_ms: NOW_MS,
        });
        let view = View { wide: false, columns: None, now_ms: NOW_MS };
        let health = screen::health(&findings, view);
        assert!(
            health.lines().skip_while(|line| !line.contains("  (")).count() == 3,
            "one incident:\n{health}"
        );
        let mut screens = format!(
            "$ plimsoll health\n{health}\n$ plimsoll health -o wide\n{}\n$ plimsoll disk\n{}",
            screen::health(&findings, View { wide: true, ..view }),
            self.disks(&findings).text(view),
        );
        // A node or disk that is gone gives no plan.
        if !findings
            .iter()
            .any(|finding| finding.code.starts_with("SPU_") || finding.code.starts_with("VOLUME_"))
        {
            screens += &format!("\n$ plimsoll disk plan --spu 1\n{}", self.plan(&findings).text(false));
        }
        // On a terminal, other characters stand for colours.
        screens.retain(|character| character.is_ascii());
        let path = format!("{}/tests/screens/{name}.txt", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("PLIMSOLL_WRITE_DOCS").is_some() {
            std::fs::write(&path, &screens).expect("the file can be written");
        }
        assert!(std::fs::read_to_string(&path).expect(&path) == screens, "{path} differs from:\n{screens}");
    }
}

#[test]
fn another_program_fills_the_disk_of_one_machine() {
    let mut cluster = Cluster::new(1, 256 * MIB, 4096);
    cluster.facts().controller_bytes = 16_384;
    cluster.status.controllers[0].disk_full = true;
    cluster.leave(0, SpaceHold::Retention);
    cluster.assert_screens("foreign-files");
}

#[test]
fn other_files_grow_beside_a_large_idle_topic() {
    let mut cluster = Cluster::new(1, 100 * GIB, 60 * GIB);
    cluster.leave(12 * GIB, SpaceHold::Retention);
    cluster.grow(None, 3 * GIB, false);
    cluster.assert_screens("idle-topic");
}

#[test]
fn a_topic_will_fill_the_disk() {
    let mut cluster = Cluster::new(1, 100 * GIB, 60 * GIB);
    let read_only_in_ms = Some(3 * 3_600_000);
    cluster.facts().forecast = Some(VolumeForecast { is_known: true, read_only_in_ms, ..Default::default() });
    cluster.grow(Some(TOPIC), 12 * GIB, true);
    cluster.facts().fill_bytes_per_s = (12 << 30) / 3600;
    cluster.assert_screens("forecast");
}

#[test]
fn a_topic_floods_the_disk() {
    let mut cluster = Cluster::new(1, 100 * GIB, 94 * GIB);
    cluster.leave(6 * GIB, SpaceHold::Retention);
    cluster.grow(Some(TOPIC), 9 * GIB, false);
    cluster.facts().controller_bytes = 16_384;
    cluster.status.controllers[0].disk_full = true;
    let reason =
        "it has grown by 4GiB, and 1GiB of room are left; it takes records again with 1GiB more".to_owned();
    cluster.facts().runaways =
        vec![RunawayTopic { topic_id: TOPIC.to_bytes(), reason, ..Default::default() }];
    let clients = vec!["importer at 10.0.0.7".to_owned()];
    cluster.facts().clients = vec![TopicClients { topic_id: TOPIC.to_bytes(), clients }];
    cluster.assert_screens("flood");
}

#[test]
fn a_group_keeps_a_topic_from_being_trimmed() {
    let mut cluster = Cluster::new(1, 100 * GIB, 88 * GIB);
    cluster.leave(12 * GIB, SpaceHold::Group);
    cluster.grow(Some(TOPIC), 3 * GIB, false);
    cluster.assert_screens("held-by-group");
}

#[test]
fn one_disk_of_three_is_full() {
    let mut cluster = Cluster::new(3, 100 * GIB, 20 * GIB);
    cluster.leave(GIB, SpaceHold::Retention);
    cluster.grow(None, 14 * GIB, false);
    cluster.fail_over("volume_state");
    cluster.assert_screens("one-of-three-full");
}

#[test]
fn a_node_is_dead() {
    let mut cluster = Cluster::new(3, 100 * GIB, 20 * GIB);
    cluster.info().set_state(SpuState::Offline);
    cluster.status.spus[0].heartbeat_age_ms = 38_000;
    cluster.fail_over("spu_state");
    cluster.assert_screens("dead-node");
}

#[test]
fn a_disk_hangs() {
    let mut cluster = Cluster::new(3, 100 * GIB, 20 * GIB);
    cluster.info().volumes[0].set_state(VolumeState::Stalled);
    cluster.fail_over("volume_state");
    cluster.assert_screens("hung-disk");
}

#[test]
fn a_disk_is_not_mounted() {
    let mut cluster = Cluster::new(3, 100 * GIB, 20 * GIB);
    cluster.info().volumes[0].set_state(VolumeState::Failed);
    let VolumeFacts { volume_id, path, .. } = cluster.facts().clone();
    let failure = "its data directory is empty: the disk is not mounted, or was replaced".to_owned();
    let level = DiskLevel::Failed.into();
    *cluster.facts() = VolumeFacts { volume_id, path, level, failure, missing: true, ..Default::default() };
    cluster.fail_over("volume_state");
    cluster.assert_screens("unmounted-disk");
}

#[test]
fn a_group_loses_records() {
    let mut cluster = Cluster::new(1, 100 * GIB, 20 * GIB);
    let (group, topic_id) = ("billing".to_owned(), TOPIC.to_bytes());
    let lost = GroupAtRisk {
        group,
        topic_id,
        lost_records: 1,
        unread_records: 900,
        lag_ms: 3_600_000,
        ..Default::default()
    };
    cluster.facts().groups = vec![lost];
    cluster.assert_screens("lost-unread");
}
