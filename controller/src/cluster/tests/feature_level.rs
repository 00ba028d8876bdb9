//! The feature level: its start, its rise, and the servers that it keeps out.

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::v1::{self, entry::Change};

use crate::cluster::testing::{Cluster, registration};
use crate::cluster::{ClusterState, Mismatch, RULES_VERSION};

fn at_the_oldest_level() -> Cluster {
    let mut cluster = Cluster::of(2);
    cluster.set_level(FeatureLevel::OLDEST);
    cluster
}

fn raise(cluster: &Cluster, spus: &[u32]) -> Change {
    let run = |spu: &u32| v1::InSyncMember { spu_id: *spu, incarnation: cluster.incarnation(*spu) };
    Change::RaiseFeatureLevel(v1::RaiseFeatureLevel {
        level: FeatureLevel::NEWEST.to_wire(),
        spus: spus.iter().map(run).collect(),
        controllers: cluster.state.controllers().members.keys().map(|id| id.0).collect(),
    })
}

#[test]
fn a_cluster_starts_at_the_level_of_its_first_entry_and_keeps_it_in_snapshots() {
    for (rules, level) in [
        (1, FeatureLevel::from_wire(1)),
        (2, FeatureLevel::from_wire(1)),
        (RULES_VERSION, FeatureLevel::NEWEST),
    ] {
        let bootstrap = v1::BootstrapCluster { cluster_id: vec![7; 16].into(), ..Default::default() };
        let mut state = ClusterState::empty();
        state
            .apply(1, &v1::Entry { rules, change: Some(Change::Bootstrap(bootstrap)), ..Default::default() });
        let read = ClusterState::decode_snapshot(&state.records().snapshot()).expect("whole");
        assert_eq!((state.feature_level(), read.feature_level()), (level, level));
    }
}

#[test]
fn the_level_rises_only_if_every_current_run_was_asked() {
    let mut cluster = at_the_oldest_level();
    assert_eq!(cluster.refused(raise(&cluster, &[1])), Mismatch::OtherState);
    let late = raise(&cluster, &[1, 2]);
    cluster.done(Change::RegisterSpu(registration(2, 99)));
    assert_eq!(cluster.refused(late), Mismatch::OtherState);
    assert_eq!(cluster.state.feature_level(), FeatureLevel::OLDEST);

    let applied = cluster.apply(raise(&cluster, &[1, 2]));
    assert_eq!(applied.events[0].kind, "feature_level_raised");
    assert_eq!(cluster.state.feature_level(), FeatureLevel::NEWEST);
    assert_eq!(cluster.refused(raise(&cluster, &[1, 2])), Mismatch::Unchanged);
}

#[test]
fn a_registration_of_an_older_node_has_no_effect_after_the_level_rose() {
    let mut cluster = at_the_oldest_level();
    let older =
        |nonce| Change::RegisterSpu(v1::RegisterSpu { feature_level_max: 15, ..registration(2, nonce) });
    cluster.done(older(98));
    cluster.done(raise(&cluster, &[1, 2]));
    assert_eq!(cluster.refused(older(99)), Mismatch::UnknownRules);
}

#[test]
fn a_state_of_a_higher_level_is_not_taken_for_damage() {
    let mut cluster = Cluster::of(1);
    cluster.state.feature_level = FeatureLevel::from_wire(FeatureLevel::NEWEST.to_wire() + 1);
    let mut records = cluster.state.records().all();
    records.insert(0, (b"b".to_vec(), vec![1]));
    assert!(ClusterState::from_records(records).expect_err("too new").is_newer());
}
