//! Measures the planner with 200 nodes and 200,000 replicas. `scripts/bench plan` runs it.

use std::time::Duration;

use plimsoll_controller::cluster::{ClusterState, Outcome, RULES_VERSION, with_defaults};
use plimsoll_controller::placement::{Facts, Layout, Planner, Sight, Sizes, assign};
use plimsoll_controller::session::SessionSettings;
use plimsoll_host::Host;
use plimsoll_proto::ids::{SpuId, TopicId, VolumeId};
use plimsoll_proto::v1::{self, DiskLevel, entry::Change};

const NODES: u32 = 200;
const TOPICS: u32 = 67;
const PARTITIONS: u32 = 1000;
const GIB: u64 = 1 << 30;
const CAPACITY: u64 = 4096 * GIB;

fn volume(spu: u32) -> VolumeId {
    VolumeId(u128::from(spu).to_be_bytes())
}

fn apply(state: &mut ClusterState, change: Change) {
    let entry = v1::Entry { rules: RULES_VERSION, change: Some(change), ..Default::default() };
    let outcome = state.apply(state.version().0 + 1, &entry).outcome;
    assert!(matches!(outcome, Outcome::Changed(_)), "{outcome:?}");
}

fn set_state(state: &mut ClusterState, spu_id: u32, expected: v1::SpuState, wanted: v1::SpuState) {
    let incarnation = state.spus().incarnation(SpuId(spu_id)).unwrap_or_default().0;
    let change = v1::SetSpuState {
        spu_id,
        incarnation,
        expected: expected.into(),
        wanted: wanted.into(),
        ..Default::default()
    };
    apply(state, Change::SetSpuState(change));
}

fn join(state: &mut ClusterState, spu_id: u32) {
    let volumes = vec![v1::VolumeDeclared { volume_id: volume(spu_id).to_bytes(), path: "/data".to_owned() }];
    let (address, rack, start_nonce) =
        (format!("node{spu_id}:1"), format!("rack{}", spu_id % 5), vec![1].into());
    apply(
        state,
        Change::RegisterSpu(v1::RegisterSpu {
            spu_id,
            address,
            rack,
            start_nonce,
            volumes,
            ..Default::default()
        }),
    );
    set_state(state, spu_id, v1::SpuState::Joining, v1::SpuState::Online);
}

/// `free` gives the free bytes of each node.
fn facts(state: &ClusterState, free: impl Fn(u32) -> u64) -> Facts {
    let one = |spu: &SpuId| {
        let free_bytes = free(spu.0);
        let level = if free_bytes < 20 * GIB { DiskLevel::ReadOnly } else { DiskLevel::Normal }.into();
        let facts = v1::VolumeFacts {
            level,
            free_bytes,
            reclaim_enter_bytes: 100 * GIB,
            reclaim_exit_bytes: 120 * GIB,
            read_only_enter_bytes: 20 * GIB,
            read_only_exit_bytes: 22 * GIB,
            ..Default::default()
        };
        ((*spu, volume(spu.0)), facts)
    };
    state.spus().keys().map(one).collect()
}

/// Partitions have up to 4 GiB.
fn filled() -> (ClusterState, Sizes) {
    let (mut state, mut sizes) = (ClusterState::empty(), Sizes::default());
    apply(
        &mut state,
        Change::Bootstrap(v1::BootstrapCluster { cluster_id: vec![1; 16].into(), ..Default::default() }),
    );
    (1..=NODES).for_each(|spu| join(&mut state, spu));
    let config = with_defaults(v1::TopicConfig { partitions: PARTITIONS, ..Default::default() }, NODES)
        .expect("valid");
    for number in 0..TOPICS {
        let layout = Layout::of(&state, &facts(&state, |_| CAPACITY), &sizes);
        let partitions = assign(layout, &config, PARTITIONS).expect("there is room");
        let (topic_id, name) = (TopicId(u128::from(number).to_be_bytes()).to_bytes(), format!("t{number}"));
        apply(
            &mut state,
            Change::CreateTopic(v1::CreateTopicEntry {
                topic_id,
                name,
                config: Some(config),
                partitions,
                ..Default::default()
            }),
        );
    }
    for (id, _, partition) in state.partitions() {
        for (spu, volume) in partition.places() {
            let (topic_id, bytes) =
                (id.topic_id.to_bytes(), u64::from(id.index) * 4 * GIB / u64::from(PARTITIONS));
            let report = v1::ReplicaReport {
                topic_id,
                partition: id.index,
                volume_id: volume.to_bytes(),
                bytes,
                ..Default::default()
            };
            sizes.hear(&state, spu, &[report], Duration::ZERO);
        }
    }
    (state, sizes)
}

fn main() {
    let ((calm, sizes), clock) = (filled(), Host::real().clock);
    let (mut grown, mut bereft) = (calm.clone(), calm.clone());
    (NODES + 1..=NODES + 20).for_each(|spu| join(&mut grown, spu));
    (1..=10).for_each(|spu| set_state(&mut bereft, spu, v1::SpuState::Online, v1::SpuState::Offline));
    let half = |spu| if spu > NODES { CAPACITY } else { CAPACITY / 2 };
    let cases = [
        ("calm", &calm, facts(&calm, half)),
        ("20_new_nodes", &grown, facts(&grown, half)),
        ("10_dead_nodes", &bereft, facts(&bereft, half)),
        ("all_full", &calm, facts(&calm, |_| 0)),
        ("all_full_and_20_new_nodes", &grown, facts(&grown, |spu| if spu > NODES { CAPACITY } else { 0 })),
    ];
    for (name, state, facts) in cases {
        let mut planner = Planner::new(SessionSettings::default().moves);
        let mut review = |hours: u64| {
            let (began, now) = (clock.now(), Duration::from_secs(hours * 3600));
            let decisions = planner.review(&Sight {
                state,
                facts: &facts,
                sizes: &sizes,
                now,
                date_ms: 0,
                is_held: false,
            });
            (clock.now().saturating_sub(began), decisions.outlook.summary.unwrap_or_default().planned)
        };
        review(0);
        let mut runs = [1, 2, 3].map(review);
        runs.sort_unstable();
        let [min, value, max] = runs.map(|(took, _)| took.as_secs_f64());
        let verdict = if value <= 1.0 { "ok" } else { "missed" };
        println!(
            "FIGURE plan_{name}_s value={value:.3} bar=<=1 {verdict} min={min:.3} max={max:.3} runs=3 steps={}",
            runs[1].1
        );
    }
}
