//! The alerts of findings on their way from the reports of a node to a webhook.

use std::time::Duration;

use plimsoll_health::{Judgement, Picture};
use plimsoll_host::Random;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::v1::{self, entry::Change};

use super::*;
use crate::cluster::testing::Cluster;
use crate::cluster::{Outcome, rules_of};

const START_MS: u64 = 1_700_000_000_000;
const DAY_S: u64 = 86_400;

/// A leading controller with one webhook, and the reports of one node.
struct World {
    cluster: Cluster,
    board: Board,
    findings: OpenAlerts,
    node: v1::SpuStatus,
    seconds: u64,
    /// Code, id and true for the end of a fault.
    sent: Vec<(String, String, bool)>,
}

fn settings() -> NotifySettings {
    NotifySettings { webhook: vec!["http://b:1/hook".parse().unwrap()], ..NotifySettings::default() }
}

fn now(seconds: u64) -> Now {
    Now { at: Duration::from_secs(seconds), date_ms: START_MS + seconds * 1000 }
}

fn leader(cluster: &Cluster, seconds: u64) -> (Board, OpenAlerts) {
    let notes = || cluster.state.alerts().notified();
    let board = Board::new(settings(), settings().receivers(), &Random::seeded(1), now(seconds), notes());
    (board, OpenAlerts::new(settings(), notes()))
}

impl World {
    fn new() -> Self {
        let cluster = Cluster::of(3);
        let (board, findings) = leader(&cluster, 0);
        let info = v1::SpuInfo { spu_id: 2, state: v1::SpuState::Online.into(), ..Default::default() };
        let node = v1::SpuStatus {
            info: Some(info),
            heartbeat_age_ms: 1,
            volumes: vec![v1::VolumeFacts::default()],
            ..Default::default()
        };
        Self { cluster, board, findings, node, seconds: 0, sent: Vec::new() }
    }

    fn memory(&mut self, level: v1::MemoryLevel) {
        self.node.process = Some(v1::ProcessFacts { memory: level.into(), ..Default::default() });
    }

    fn lose(&mut self, lost_records: u64) {
        self.node.volumes[0].groups =
            vec![v1::GroupAtRisk { group: "g".to_owned(), lost_records, ..Default::default() }];
    }

    fn change_leader(&mut self) {
        (self.board, self.findings) = leader(&self.cluster, self.seconds);
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.step());
    }

    fn step(&mut self) {
        self.seconds += 1;
        let now = now(self.seconds);
        let status =
            v1::ClusterStatusResponse { leader: 1, spus: vec![self.node.clone()], ..Default::default() };
        let config = Some(v1::TopicConfig { replicas: 1, ..Default::default() });
        let topics = [v1::TopicInfo { config, ..Default::default() }];
        let picture = Picture {
            status: &status,
            topics: &topics,
            events: &[],
            receivers: &[],
            encrypted: true,
            now_ms: now.date_ms,
        };
        let judgement = Judgement::new(&picture, &[]);
        self.findings.look(now, Vec::new(), Some(&judgement), |_| false);
        self.board.look(now, self.findings.alerts(), |_| None);
        let Some(batch) = self.board.next(0, now) else { return };
        let items = batch.items.iter().filter(|item| item.alert.code != WATCHDOG);
        self.sent.extend(
            items.map(|item| (item.alert.code.clone(), item.alert.id.clone(), item.ended_ms.is_some())),
        );
        self.board.taken(0, now, &batch);
        while let Some(note) = self.board.notes(0) {
            self.cluster.index += 1;
            let change = Some(Change::NoteNotified(note.clone()));
            let entry = v1::Entry {
                rules: rules_of(FeatureLevel::NEWEST),
                time_ms: now.date_ms,
                change,
                ..Default::default()
            };
            assert!(matches!(
                self.cluster.state.apply(self.cluster.index, &entry).outcome,
                Outcome::Changed(_)
            ));
            self.board.noted(0, &note);
        }
    }

    fn told(&self) -> Vec<(&str, bool)> {
        self.sent.iter().map(|(code, _, is_end)| (code.as_str(), *is_end)).collect()
    }
}

#[test]
fn a_finding_waits_for_its_delay_and_is_sent_once_although_it_comes_and_goes() {
    let mut world = World::new();
    for _ in 0..29 {
        world.memory(v1::MemoryLevel::Pressure);
        world.run(10);
        world.memory(v1::MemoryLevel::Ok);
        world.run(5);
    }
    assert_eq!(world.told(), []);
    world.memory(v1::MemoryLevel::Pressure);
    assert_eq!(world.findings.lasting().count(), 0);
    world.run(11);
    assert_eq!(world.told(), [("MEMORY_LOW", false)], "300 s in total");
    for _ in 0..3 {
        world.memory(v1::MemoryLevel::Pressure);
        world.run(310);
        world.memory(v1::MemoryLevel::Ok);
        world.run(290);
    }
    assert_eq!(world.told(), [("MEMORY_LOW", false)]);
    world.run(20);
    assert_eq!(world.told(), [("MEMORY_LOW", false), ("MEMORY_LOW", true)]);
}

#[test]
fn a_new_leader_neither_repeats_a_finding_of_a_month_nor_ends_it_for_silence() {
    let mut world = World::new();
    world.lose(5);
    world.run(40);
    world.seconds += 30 * DAY_S;
    // Another note makes the state forget old ones.
    world.node.info.get_or_insert_default().spu_id = 1;
    world.memory(v1::MemoryLevel::Critical);
    world.run(70);
    let firing = [("UNREAD_RECORDS_DELETED", false), ("MEMORY_CRITICAL", false)];
    assert_eq!(world.told(), firing);

    world.change_leader();
    let heard = world.node.clone();
    world.node = v1::SpuStatus { info: heard.info.clone(), ..Default::default() };
    world.run(1000);
    world.node = heard;
    world.run(100);
    assert_eq!(world.told(), firing);
    world.lose(0);
    world.run(310);
    assert_eq!(world.sent[2..], [(world.sent[0].0.clone(), world.sent[0].1.clone(), true)]);
    world.change_leader();
    world.run(400);
    assert_eq!(world.sent.len(), 3);
}

#[test]
fn a_warning_does_not_end_because_its_fault_has_become_worse() {
    let mut world = World::new();
    world.memory(v1::MemoryLevel::Pressure);
    world.run(310);
    world.memory(v1::MemoryLevel::Critical);
    world.run(1000);
    assert_eq!(world.told(), [("MEMORY_LOW", false), ("MEMORY_CRITICAL", false)]);
    assert_eq!(world.findings.lasting().filter(|(_, fires)| *fires).count(), 2);
}
