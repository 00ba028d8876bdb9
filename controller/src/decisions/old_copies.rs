//! Tells an old copy of a node's data directories, such as a restored back-up, from the node itself.

use super::returning::Doubts;
use crate::cluster::ClusterState;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, ErrorDetail};

/// Refuses older data directories at another address. The node that has the newer ones may only be restarting.
pub(crate) fn refuse_old_copy(
    state: &ClusterState,
    request: &v1::RegisterRequest,
    doubts: &Doubts,
) -> Result<(), ErrorDetail> {
    let spu = SpuId(request.spu_id);
    // The nodes of a restored cluster have no address until they register.
    let Some(record) = state.spu(spu).filter(|record| !record.address.is_empty()) else { return Ok(()) };
    if doubts.old_volumes.is_empty()
        || record.address == request.address
        || record.address == request.moved_from
    {
        return Ok(());
    }
    // A copy of `plimsoll standalone` has a controller of its own, so this is the original.
    if state.spus().len() == 1 && request.volumes.iter().any(v1::VolumeFacts::is_beside_controller) {
        return Ok(());
    }
    // Version 0.1 noted neither its runs nor how much it held, so nothing shows the age of its directories.
    let knows_no_run = |volume: &v1::VolumeFacts| volume.known_nonces == [request.start_nonce.clone()];
    if record.holdings.is_empty() && !request.volumes.is_empty() && request.volumes.iter().all(knows_no_run) {
        return Ok(());
    }
    // A disk that goes to another machine after a crash has shorter logs, too. Other replicas can fill them.
    let has_crashed = !doubts.missed_a_run && request.replicas.iter().any(|replica| replica.cache_lost);
    let mut held = state.partitions().map(|(_, _, partition)| partition).filter(|held| held.is_on(spu));
    if has_crashed && held.all(|partition| partition.is_whole_without(spu)) {
        return Ok(());
    }
    Err(ErrorDetail::not_written(
        v1::Reason::InvalidArgument,
        format!(
            "SPU {spu} ran at {address} with newer data directories than these; if these are a restored back-up, stop this node and run `plimsoll cluster restore`; if the newer ones are gone for good, start it with --moved-from {address}",
            address = record.address
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::{Cluster, volume};

    #[test]
    fn older_directories_at_another_address_need_the_word_of_an_operator() {
        let copies = Cluster::with_topic();
        let mut single = Cluster::of(1);
        single.create_topic("t", crate::cluster::testing::TOPIC, &[&[1]], 1);
        let known = single.state.spu(SpuId(1)).unwrap().address.clone();
        let shorter = Doubts { old_volumes: vec![volume(1)], ..Doubts::default() };
        let former_run = Doubts { missed_a_run: true, ..shorter.clone() };
        for (case, cluster, doubts, address, moved_from, cache_lost, is_admitted) in [
            ("a move", &single, &Doubts::default(), "new:1", "", false, true),
            ("a restore in place", &single, &former_run, &*known, "", false, true),
            ("a back-up", &copies, &former_run, "new:1", "", false, false),
            ("a back-up of a running node", &copies, &former_run, "new:1", "", true, false),
            ("fewer records without a crash", &copies, &shorter, "new:1", "", false, false),
            ("a move after a crash", &copies, &shorter, "new:1", "", true, true),
            ("the same with the only copy", &single, &shorter, "new:1", "", true, false),
            ("confirmed", &single, &former_run, "new:1", &*known, false, true),
            ("confirmed for an earlier move", &single, &former_run, "new:1", "old:1", false, false),
        ] {
            let request = v1::RegisterRequest {
                spu_id: 1,
                address: address.to_owned(),
                moved_from: moved_from.to_owned(),
                replicas: vec![v1::ReplicaReport { cache_lost, ..Default::default() }],
                ..Default::default()
            };
            assert_eq!(refuse_old_copy(&cluster.state, &request, doubts).is_ok(), is_admitted, "{case}");
        }
    }

    #[test]
    fn only_the_single_node_of_a_standalone_moves_without_that_word() {
        let doubts = Doubts { old_volumes: vec![volume(1)], missed_a_run: true, ..Doubts::default() };
        for (nodes, controller_bytes, is_admitted) in [(1, 1, true), (1, 0, false), (3, 1, false)] {
            let request = v1::RegisterRequest {
                spu_id: 1,
                address: "new:1".to_owned(),
                volumes: vec![v1::VolumeFacts { controller_bytes, ..Default::default() }],
                ..Default::default()
            };
            assert_eq!(refuse_old_copy(&Cluster::of(nodes).state, &request, &doubts).is_ok(), is_admitted);
        }
    }

    #[test]
    fn directories_without_notes_of_their_runs_move_only_until_the_node_has_reported_records() {
        let mut cluster = Cluster::with_topic();
        let doubts = Doubts { old_volumes: vec![volume(1)], missed_a_run: true, ..Doubts::default() };
        let facts = v1::VolumeFacts { known_nonces: vec![vec![9].into()], ..Default::default() };
        let request = v1::RegisterRequest {
            spu_id: 1,
            start_nonce: vec![9].into(),
            address: "new:1".to_owned(),
            volumes: vec![facts],
            ..Default::default()
        };
        assert!(refuse_old_copy(&cluster.state, &request, &doubts).is_ok());
        let volumes = vec![v1::Holding { volume_id: volume(1).to_bytes(), replicas: 1, log_ends_total: 5 }];
        let nodes = vec![v1::NodeHoldings { spu_id: 1, incarnation: cluster.incarnation(1), volumes }];
        cluster.done(v1::entry::Change::NoteHoldings(v1::NoteHoldings { nodes }));
        assert!(refuse_old_copy(&cluster.state, &request, &doubts).is_err());
    }
}
