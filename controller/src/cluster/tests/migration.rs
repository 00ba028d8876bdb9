//! Entries of earlier levels have the effect that they had in version 0.3, from whichever snapshot a controller starts.

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::v1::{self, backup_entry::Step, entry::Change};

use crate::cluster::testing::{Cluster, TOPIC, registration, topic, volume};
use crate::cluster::{ClusterState, rules_of};

const NODES: u32 = 4;

/// For each level, the checksum of the states that version 0.3 computes from the entries of [`History`].
const OF_VERSION_0_3: [u32; 15] = [
    3218470677, 1534055123, 2601501936, 734560201, 2834873472, 3439857405, 1804771015, 3829979201,
    2417314105, 3163350736, 3459859814, 3093120902, 128827796, 3296040868, 3962781636,
];

/// Makes entries that often fit the state, with numbers that are the same in every build.
struct History {
    cluster: Cluster,
    level: u32,
    random: u64,
}

impl History {
    fn new(level: u32, seed: u64) -> Self {
        let mut cluster = Cluster::of(NODES);
        cluster.set_level(FeatureLevel::from_wire(level));
        Self { cluster, level, random: seed }
    }

    fn below(&mut self, bound: u32) -> u32 {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        u32::try_from(self.random >> 33).unwrap() % bound
    }

    /// Places on different nodes. A node may have a second volume.
    fn places(&mut self, count: u32) -> Vec<v1::ReplicaAssignment> {
        let first = self.below(NODES);
        let place = |at| {
            let spu_id = (first + at) % NODES + 1;
            let second = if self.below(8) == 0 { 10 } else { 0 };
            v1::ReplicaAssignment { spu_id, volume_id: volume(spu_id + second).to_bytes() }
        };
        (0..count).map(place).collect()
    }

    fn next(&mut self) -> Option<Change> {
        match self.below(20) {
            0..=5 => self.of_a_node(),
            6..=7 => self.of_the_store(),
            _ if self.cluster.state.topic(TOPIC).is_none() => Some(self.creation()),
            _ => self.of_the_topic(),
        }
    }

    fn of_a_node(&mut self) -> Option<Change> {
        use v1::VolumeState::{Writable, WriteOffline};
        let spu = self.below(NODES) + 1;
        Some(match self.below(10) {
            0..=3 => self.cluster.volume_state(spu, Writable, WriteOffline),
            4..=6 => self.cluster.volume_state(spu, WriteOffline, Writable),
            7 => self.cluster.spu_state(spu, v1::SpuState::Online, v1::SpuState::Offline),
            _ if self.cluster.state.spus().state(SpuId(spu)) == crate::cluster::SpuState::Joining => {
                self.cluster.spu_state(spu, v1::SpuState::Joining, v1::SpuState::Online)
            }
            _ => {
                let mut run = registration(spu, u8::try_from(self.below(200)).ok()?);
                let second =
                    v1::VolumeDeclared { volume_id: volume(spu + 10).to_bytes(), path: "/e".to_owned() };
                run.volumes.extend((self.below(3) > 0).then_some(second));
                let log_end = self.below(5).into();
                let cache_lost = self.below(2) == 0;
                run.replicas = vec![v1::ReplicaReport {
                    topic_id: TOPIC.to_bytes(),
                    log_end,
                    cache_lost,
                    ..Default::default()
                }];
                Change::RegisterSpu(run)
            }
        })
    }

    fn of_the_store(&mut self) -> Option<Change> {
        let claim = Some(v1::StoreClaim { generation: self.below(3).into(), random: 1 });
        let step = match self.below(7) {
            0 => return Some(Change::AllocateProducerIds(v1::AllocateProducerIds { count: 10 })),
            1..=2 if self.level >= 6 => {
                let store = v1::ObjectStoreInfo {
                    url: "s3://a".to_owned(),
                    awaits_recovery: true,
                    ..Default::default()
                };
                let store = Some(store);
                let incarnation = self.cluster.incarnation(1);
                let request =
                    v1::ChangeRemoteRequest { spu_id: 1, incarnation, store, claim, ..Default::default() };
                return Some(Change::ChangeRemote(request));
            }
            3 => Step::Configure(v1::ConfigureObjectStoreRequest {
                backup_interval_ms: Some(5000),
                ..Default::default()
            }),
            4 => Step::Begin(v1::RecoveryStart {
                folder: vec![3; 16].into(),
                claim,
                catalog: Some(Default::default()),
                ..Default::default()
            }),
            5 => Step::Finish(v1::Access::default()),
            _ if self.level < 13 => return None,
            _ => {
                let report = v1::MirrorProgress {
                    topic_id: TOPIC.to_bytes(),
                    moved_ms: Some(5),
                    ..Default::default()
                };
                return Some(Change::ChangeMirrors(v1::ChangeMirrorsRequest {
                    reports: vec![report],
                    ..Default::default()
                }));
            }
        };
        (self.level >= 11).then_some(Change::ChangeBackup(v1::BackupEntry { step: Some(step) }))
    }

    fn creation(&mut self) -> Change {
        let replicas = self.below(3) + 1;
        let config = v1::TopicConfig {
            partitions: 1,
            replicas,
            min_in_sync: self.below(replicas) + 1,
            segment_bytes: 1 << 20,
            batch_bytes_max: 1 << 20,
            flush: v1::FlushPolicy::Os.into(),
            on_pressure: v1::OnPressure::Refuse.into(),
            ..Default::default()
        };
        let compression = (self.level >= 3).then(|| ("compression.type".to_owned(), "lz4".to_owned()));
        Change::CreateTopic(v1::CreateTopicEntry {
            topic_id: TOPIC.to_bytes(),
            name: if self.below(3) == 0 { OFFSETS_TOPIC } else { "t" }.to_owned(),
            config: Some(config),
            partitions: vec![v1::PartitionPlacement {
                replicas: self.places(replicas),
                is_by_hand: self.below(2) == 0,
            }],
            kafka_settings: compression.into_iter().collect(),
            mirror: (self.level >= 13).then(Box::default),
            ..Default::default()
        })
    }

    fn of_the_topic(&mut self) -> Option<Change> {
        let partition = self.cluster.p().clone();
        let topic_id = TOPIC.to_bytes();
        let partition_epoch = partition.partition_epoch.0;
        let count = self.below(NODES) + 1;
        Some(match self.below(24) {
            0..=9 => {
                let leader = partition.leader_spu()?;
                let members =
                    partition.replicas.iter().filter(|replica| replica.spu == leader || self.below(5) > 0);
                let members: Vec<u32> = members.map(|replica| replica.spu.0).collect();
                Change::SetInSync(self.cluster.in_sync(&members))
            }
            10..=14 => Change::StartReassignment(v1::StartReassignment {
                topic_id,
                partition_epoch,
                to: self.places(count),
                cause: if self.below(2) == 0 { v1::MoveCause::Drain } else { v1::MoveCause::Asked }.into(),
                ..Default::default()
            }),
            15..=19 => Change::FinishReassignment(v1::FinishReassignment {
                topic_id,
                partition_epoch,
                ..Default::default()
            }),
            20 => Change::CancelReassignment(v1::CancelReassignment {
                topic_id,
                partition_epoch,
                ..Default::default()
            }),
            21 if self.level >= 2 => {
                let added = vec![v1::PartitionPlacement { replicas: self.places(1), is_by_hand: false }];
                Change::AddReplicas(v1::AddReplicasEntry { topic_id, total: count, added })
            }
            22 => Change::DeleteTopic(v1::DeleteTopicEntry { topic_id }),
            _ => return None,
        })
    }

    fn apply(&mut self, change: Change) {
        self.cluster.index += 1;
        let index = self.cluster.index;
        let rules = rules_of(FeatureLevel::from_wire(self.level));
        let entry = v1::Entry { rules, time_ms: index * 1000, change: Some(change), ..Default::default() };
        self.cluster.state.apply(index, &entry);
    }
}

/// If a change of the rules or of the stored form fails this test, then controllers disagree in a rolling upgrade, or about
/// their old journals. The change needs a feature level.
#[test]
fn entries_of_earlier_levels_have_the_effect_that_they_had_in_version_0_3() {
    let checksum_at = |level| {
        let mut checksum = 0;
        for seed in 0..40 {
            let mut history = History::new(level, seed);
            for step in 1..=300 {
                if let Some(change) = history.next() {
                    history.apply(change);
                }
                if step % 100 == 0 {
                    let snapshot = history.cluster.state.records().snapshot();
                    checksum = crc32c::crc32c_append(checksum, &snapshot);
                    history.cluster.state = ClusterState::decode_snapshot(&snapshot).unwrap();
                }
            }
            if level < 15 {
                history.apply(Change::RaiseFeatureLevel(
                    history.cluster.state.raise_to(FeatureLevel::from_wire(15)),
                ));
                checksum = crc32c::crc32c_append(checksum, &history.cluster.state.records().snapshot());
            }
        }
        checksum
    };
    assert_eq!(Vec::from_iter((1..=15).map(checksum_at)), OF_VERSION_0_3);
}

#[test]
fn a_stored_compression_begins_to_act_with_the_migration() {
    let mut cluster = Cluster::of(1);
    cluster.set_level(FeatureLevel::from_wire(14));
    let Change::CreateTopic(mut entry) = topic("t", TopicId([1; 16]), &[&[1]], 1) else { unreachable!() };
    entry.kafka_settings.insert("compression.type".to_owned(), "lz4".to_owned());
    let given = entry.config;
    cluster.done(Change::CreateTopic(entry));
    let config = |cluster: &Cluster| cluster.state.topic_by_name("t").map(|(_, topic)| topic.config);
    assert_eq!(config(&cluster), given);

    let change = Some(Change::RaiseFeatureLevel(cluster.state.raise_to(FeatureLevel::OLDEST)));
    let raised = cluster
        .state
        .apply(99, &v1::Entry { rules: rules_of(FeatureLevel::OLDEST), change, ..Default::default() });
    let kinds: Vec<_> = raised.events.iter().map(|event| &*event.kind).collect();
    assert_eq!(kinds, ["feature_level_raised", "topic_altered"]);
    assert_ne!(config(&cluster), given);
    assert!(!cluster.state.awaits_migration());
}
