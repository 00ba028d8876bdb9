use plimsoll_proto::ids::LeaderEpoch;
use plimsoll_proto::v1::entry::Change;

use super::*;
use crate::cluster::Mismatch;
use crate::cluster::testing::{Cluster, TOPIC, registration, volume};

/// A node, the epoch of its last record, and the end of its log.
type Log = (u8, u32, u64);

fn log((spu, last_epoch, log_end): Log) -> FormerLog {
    let report = v1::ReplicaReport {
        topic_id: TOPIC.to_bytes(),
        volume_id: volume(spu.into()).to_bytes(),
        last_epoch,
        known_epoch: last_epoch + 1,
        log_end,
        ..Default::default()
    };
    FormerLog { spu: SpuId(spu.into()), report }
}

fn adopting() -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.done(Change::RegisterSpu(v1::RegisterSpu { has_former_logs: true, ..registration(1, 2) }));
    cluster
}

/// One partition with three replicas, planned on the nodes 1 to 3.
fn planned() -> v1::CreateTopicEntry {
    let place = |spu| v1::ReplicaAssignment { spu_id: spu, volume_id: volume(spu).to_bytes() };
    v1::CreateTopicEntry {
        topic_id: TOPIC.to_bytes(),
        name: "t".to_owned(),
        config: Some(with_defaults(v1::TopicConfig::default(), 3).unwrap()),
        partitions: vec![v1::PartitionPlacement {
            replicas: [1, 2, 3].map(place).to_vec(),
            ..Default::default()
        }],
        recovered: vec![v1::RemoteLog::default()],
        ..Default::default()
    }
}

#[test]
fn the_latest_epoch_wins_and_then_the_longest_log() {
    let cases: [(&[Log], &[u32], u32); 7] = [
        (&[(1, 3, 900), (2, 4, 850), (3, 4, 820)], &[2], 1005),
        (&[(1, 4, 850), (2, 4, 850), (3, 4, 820)], &[1, 2], 1005),
        (&[(3, 2, 10)], &[3], 1003),
        // Node 2 has deleted all its records, or has never had one.
        (&[(1, 3, 50), (2, 0, 100)], &[2], 1004),
        (&[(1, 3, 150), (2, 0, 100)], &[1], 1004),
        (&[(1, 3, 50), (2, 0, 0)], &[1], 1004),
        (&[], &[1, 2, 3], 1000),
    ];
    for (logs, in_sync, epoch) in cases {
        let (mut cluster, mut former, mut entry) = (adopting(), FormerLogs::default(), planned());
        logs.iter().for_each(|found| former.add(&cluster.state, log(*found)).unwrap());
        assert_eq!(former.covers(&entry), logs.len() == 3);
        former.keep_in_place(&mut entry).unwrap();
        cluster.done(Change::CreateTopic(entry));
        assert_eq!(cluster.set(), in_sync, "{logs:?}");
        let partition = cluster.p();
        assert_eq!((partition.leader_epoch, partition.lossy_epoch), (LeaderEpoch(epoch), LeaderEpoch(epoch)));
        assert_eq!(partition.replicas.len(), 3);
    }
}

#[test]
fn an_epoch_without_records_counts_for_all_logs_that_continue_each_other() {
    let winners = |logs: [(Log, u32); 3]| {
        let (cluster, mut former, mut entry) = (adopting(), FormerLogs::default(), planned());
        for (found, known_epoch) in logs {
            let mut found = log(found);
            found.report.known_epoch = known_epoch;
            former.add(&cluster.state, found).unwrap();
        }
        former.keep_in_place(&mut entry).unwrap();
        entry.best_logs.remove(0).spu_ids
    };
    // Node 2 wrote in epoch 2, and died. Node 3 then led, and committed records of epoch 1.
    assert_eq!(winners([((1, 1, 90), 1), ((2, 2, 95), 2), ((3, 1, 100), 3)]), [3]);
    assert_eq!(winners([((1, 1, 110), 1), ((2, 2, 95), 2), ((3, 1, 100), 3)]), [1]);
    // Node 3 has lost its records of epoch 3 with its page cache.
    assert_eq!(winners([((1, 1, 110), 1), ((2, 3, 105), 3), ((3, 1, 100), 3)]), [2]);
}

#[test]
fn a_node_that_comes_after_its_partition_is_placed_is_refused() {
    let (mut cluster, mut entry) = (adopting(), planned());
    let node = |spu_id, replicas| v1::RegisterRequest { spu_id, replicas, ..Default::default() };
    let logs = || vec![log((4, 2, 10)).report];
    assert!(refuse_late(&cluster.state, &node(4, logs())).is_ok());
    FormerLogs::default().keep_in_place(&mut entry).unwrap();
    cluster.done(Change::CreateTopic(entry));
    assert!(refuse_late(&cluster.state, &node(4, logs())).is_err());
    assert!(refuse_late(&cluster.state, &node(4, Vec::new())).is_ok());
    assert!(refuse_late(&cluster.state, &node(3, logs())).is_ok());
}

#[test]
fn no_topic_is_created_without_a_look_at_the_disks_until_the_recovery_has_ended() {
    let mut cluster = adopting();
    assert_eq!(ClusterState::decode_snapshot(&cluster.state.records().snapshot()).unwrap(), cluster.state);
    assert_eq!(cluster.refused(Change::CreateTopic(planned())), Mismatch::PlacementChanged);
    cluster.done(Change::ChangeBackup(v1::BackupEntry { step: Some(v1::backup_entry::Step::Adopted(true)) }));
    cluster.done(Change::CreateTopic(planned()));
    cluster.done(Change::RegisterSpu(v1::RegisterSpu { has_former_logs: true, ..registration(1, 3) }));
    assert!(!cluster.state.is_adopting(), "a cluster in use adopts nothing");
}

#[test]
fn a_log_that_its_node_can_not_open_stops_the_recovery() {
    let report = v1::ReplicaReport::unopened(&PartitionId { topic_id: TOPIC, index: 0 });
    let refusal =
        FormerLogs::default().add(&adopting().state, FormerLog { spu: SpuId(2), report }).unwrap_err();
    assert!(refusal.message.starts_with("storage node 2 can't open the log"), "{refusal:?}");
}
