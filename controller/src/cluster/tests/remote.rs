//! Only the present leader commits an upload, each version once, and a failed store is one alert.

use std::sync::Arc;

use plimsoll_proto::v1::{self, entry::Change};

use crate::cluster::testing::{Cluster, TOPIC};
use crate::cluster::{ClusterState, Mismatch};

fn request(cluster: &Cluster, spu_id: u32) -> v1::ChangeRemoteRequest {
    v1::ChangeRemoteRequest { spu_id, incarnation: cluster.incarnation(spu_id), ..Default::default() }
}

fn offer(cluster: &Cluster, url: &str) -> Change {
    let store = Some(v1::ObjectStoreInfo { url: url.to_owned(), ..Default::default() });
    Change::ChangeRemote(v1::ChangeRemoteRequest { store, ..request(cluster, 1) })
}

fn tiered() -> Cluster {
    let mut cluster = Cluster::with_topic();
    cluster.done(offer(&cluster, "s3://a"));
    Arc::make_mut(cluster.state.topics.get_mut(&TOPIC).unwrap()).config.remote_storage = true;
    cluster
}

fn commit(cluster: &Cluster, spu: u32, version: u64, end: u64) -> Change {
    let change = v1::RemoteChange {
        topic_id: TOPIC.to_bytes(),
        leader_epoch: cluster.p().leader_epoch.0,
        next: Some(v1::RemoteLog { version, end, ..Default::default() }),
        ..Default::default()
    };
    Change::ChangeRemote(v1::ChangeRemoteRequest { changes: vec![change], ..request(cluster, spu) })
}

#[test]
fn only_the_next_version_of_the_present_leader_is_committed() {
    let mut cluster = tiered();
    cluster.done(commit(&cluster, 1, 1, 100));
    for (spu, version, end) in [(2, 2, 200), (1, 1, 200), (1, 3, 200), (1, 2, 99), (1, 2, u64::MAX)] {
        cluster.refused(commit(&cluster, spu, version, end));
    }
    let late = commit(&cluster, 1, 2, 200);
    cluster.fill(1);
    cluster.refused(late);
    cluster.done(commit(&cluster, cluster.leader(), 2, 150));

    assert_eq!(cluster.p().remote.as_ref().map(|log| log.end), Some(150));
    assert_eq!(ClusterState::decode_snapshot(&cluster.state.records().snapshot()).unwrap(), cluster.state);
    assert_eq!(ClusterState::from_records(cluster.state.records().all()).unwrap(), cluster.state);
}

#[test]
fn a_store_starts_afresh_only_when_no_node_finds_its_marker() {
    let mut cluster = tiered();
    cluster.state.object_store.as_mut().unwrap().marker = "old".to_owned();
    cluster.done(commit(&cluster, 1, 1, 100));
    let wanted = v1::ConfigureObjectStoreRequest { starts_afresh: true, ..Default::default() };
    let afresh =
        || Change::ChangeBackup(v1::BackupEntry { step: Some(v1::backup_entry::Step::Configure(wanted)) });
    let fail = |cluster: &mut Cluster, spu, kind: v1::StoreFaultKind| {
        assert_eq!(cluster.refused(afresh()), Mismatch::OtherState);
        let (failure, fault_kind) = (Some("it fails".to_owned()), kind.into());
        cluster.done(Change::ChangeRemote(v1::ChangeRemoteRequest {
            failure,
            fault_kind,
            ..request(cluster, spu)
        }));
    };
    fail(&mut cluster, 2, v1::StoreFaultKind::NoMarker);
    fail(&mut cluster, 3, v1::StoreFaultKind::NoMarker);
    fail(&mut cluster, 1, v1::StoreFaultKind::Unspecified);
    fail(&mut cluster, 1, v1::StoreFaultKind::NoMarker);

    let late = commit(&cluster, 1, 2, 200);
    cluster.done(afresh());
    assert_eq!(cluster.refused(afresh()), Mismatch::OtherState);
    cluster.refused(late);
    assert_eq!(cluster.p().remote.as_deref(), Some(&v1::RemoteLog { version: 2, ..Default::default() }));
    for marker in ["first", "second"] {
        let store = Some(v1::ObjectStoreInfo { marker: marker.to_owned(), ..Default::default() });
        let offer = Change::ChangeRemote(v1::ChangeRemoteRequest { store, ..request(&cluster, 1) });
        if marker == "first" {
            cluster.done(offer);
        } else {
            cluster.refused(offer);
        }
    }
    assert_eq!(cluster.state.object_store.unwrap().marker, "first");
}

#[test]
fn the_first_store_stays() {
    let mut cluster = tiered();
    assert_eq!(cluster.refused(offer(&cluster, "s3://b")), Mismatch::Unchanged);
}

#[test]
fn the_faults_of_all_nodes_are_one_alert_until_the_last_one_ends() {
    let mut cluster = tiered();
    let mut report = |spu, failure: &str| {
        let failure = Some(failure.to_owned());
        cluster.done(Change::ChangeRemote(v1::ChangeRemoteRequest { failure, ..request(&cluster, spu) }));
        cluster.state.alerts().all()
    };
    let first = report(2, "503");
    assert_eq!(first.iter().map(|alert| &*alert.code).collect::<Vec<_>>(), ["OBJECT_STORE_FAILED"]);
    assert_eq!(report(1, "no route"), first);
    assert_eq!(report(2, ""), first);
    assert_eq!(report(1, ""), []);
}

#[test]
fn only_the_next_claim_is_committed() {
    let mut cluster = tiered();
    let claim = |cluster: &Cluster, generation, random| {
        let claim = Some(v1::StoreClaim { generation, random });
        Change::ChangeRemote(v1::ChangeRemoteRequest { claim, ..request(cluster, 1) })
    };
    cluster.done(claim(&cluster, 1, 5));
    for generation in [0, 1, 3] {
        assert_eq!(cluster.refused(claim(&cluster, generation, 6)), Mismatch::Unchanged);
    }
    cluster.done(claim(&cluster, 2, 6));
}

#[test]
fn the_end_of_the_backup_empties_its_copies_and_refuses_their_late_commits() {
    let interval = |ms| {
        let wanted = v1::ConfigureObjectStoreRequest { backup_interval_ms: Some(ms), ..Default::default() };
        Change::ChangeBackup(v1::BackupEntry { step: Some(v1::backup_entry::Step::Configure(wanted)) })
    };
    let mut cluster = Cluster::with_topic();
    cluster.done(offer(&cluster, "s3://a"));
    assert_eq!(cluster.refused(commit(&cluster, 1, 1, 100)), Mismatch::Unchanged);
    cluster.done(interval(5000));
    cluster.done(commit(&cluster, 1, 1, 100));
    assert_eq!(ClusterState::decode_snapshot(&cluster.state.records().snapshot()).unwrap(), cluster.state);
    cluster.done(interval(0));
    cluster.done(interval(5000));
    assert_eq!(cluster.refused(commit(&cluster, 1, 2, 200)), Mismatch::Unchanged);
    assert_eq!(cluster.p().remote.as_ref().map(|log| (log.version, log.end)), Some((2, 0)));
}
