//! Records how much each volume holds, so that the next leading controller can tell an old copy of a directory, too.
//!
//! Pure. One entry names all nodes whose reports differ from the record, so an idle cluster makes no entries.

use std::time::Duration;

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;

use super::heard::Heard;
use crate::cluster::{ClusterState, Spu};

/// Shortest time between two notes that only tell of more records.
pub(crate) const NOTE_EVERY: Duration = Duration::from_secs(2);

/// Returns how much the volumes of a node held when it last reported, to this leading controller or to a former one.
pub(crate) fn last_known(spu: &Spu, heard: Option<&Heard>) -> Vec<v1::Holding> {
    let Some(heard) = heard.filter(|heard| heard.incarnation == spu.incarnation) else {
        return spu.holdings.clone();
    };
    let holding = |facts: &v1::VolumeFacts| v1::Holding {
        volume_id: facts.volume_id.clone(),
        replicas: facts.replicas,
        log_ends_total: facts.log_ends_total,
    };
    heard.volumes.iter().filter(|facts| facts.log_ends_total > 0).map(holding).collect()
}

/// Returns the note for the nodes whose reports differ from the record. Unless `is_due`, there is a note only if a volume
/// holds less than recorded: a whole directory would look like an old copy then.
pub(crate) fn next_note(
    state: &ClusterState,
    heard: impl Fn(SpuId) -> Option<Heard>,
    is_due: bool,
) -> Option<v1::NoteHoldings> {
    let (mut nodes, mut has_shrunk) = (Vec::new(), false);
    for (id, spu) in state.spus() {
        let volumes = last_known(spu, heard(*id).as_ref());
        let is_kept = |had: &v1::Holding| {
            volumes
                .iter()
                .any(|has| has.volume_id == had.volume_id && has.log_ends_total >= had.log_ends_total)
        };
        has_shrunk |= !spu.holdings.iter().all(is_kept);
        if volumes != spu.holdings {
            nodes.push(v1::NodeHoldings { spu_id: id.0, incarnation: spu.incarnation.0, volumes });
        }
    }
    (!nodes.is_empty() && (is_due || has_shrunk)).then_some(v1::NoteHoldings { nodes })
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::Incarnation;
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::Mismatch;
    use crate::cluster::testing::{Cluster, volume};
    use crate::decisions::cluster_time::ClockHeard;

    /// Returns the note after this run of node 2 has reported a total.
    fn note(cluster: &Cluster, incarnation: u64, log_ends_total: u64, is_due: bool) -> Option<Change> {
        let volume_id = volume(2).to_bytes();
        let heard = Heard {
            incarnation: Incarnation(incarnation),
            at: Duration::ZERO,
            volumes: vec![v1::VolumeFacts { volume_id, replicas: 1, log_ends_total, ..Default::default() }],
            clock: ClockHeard::default(),
            process: None,
            is_open: true,
            encrypted: false,
        };
        next_note(&cluster.state, |spu| (spu.0 == 2).then(|| heard.clone()), is_due).map(Change::NoteHoldings)
    }

    fn recorded(cluster: &Cluster) -> Vec<u64> {
        last_known(cluster.state.spu(SpuId(2)).unwrap(), None).iter().map(|had| had.log_ends_total).collect()
    }

    #[test]
    fn more_records_are_noted_in_turn_and_fewer_at_once() {
        let mut cluster = Cluster::with_topic();
        let (run, version) = (cluster.incarnation(2), cluster.state.version());
        assert_eq!(note(&cluster, run, 0, true), None, "no directory has less than nothing");
        assert_eq!(note(&cluster, run, 50, false), None);
        assert_eq!(note(&cluster, run - 1, 50, true), None, "of another run");
        cluster.done(note(&cluster, run, 50, true).unwrap());
        assert_eq!((recorded(&cluster), cluster.state.version()), (vec![50], version));
        assert_eq!(note(&cluster, run, 50, true), None, "it is noted");
        for (total, expected) in [(40, vec![40]), (0, vec![])] {
            cluster.done(note(&cluster, run, total, false).unwrap());
            assert_eq!(recorded(&cluster), expected);
        }
    }

    #[test]
    fn a_new_run_begins_without_a_record_and_a_late_note_gives_it_none() {
        let mut cluster = Cluster::with_topic();
        let late = note(&cluster, cluster.incarnation(2), 50, true).unwrap();
        cluster.done(late.clone());
        cluster.register_as(2, 2, &[]);
        assert_eq!(cluster.refused(late), Mismatch::StaleIncarnation);
        assert!(recorded(&cluster).is_empty());
    }
}
