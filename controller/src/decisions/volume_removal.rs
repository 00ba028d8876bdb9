//! Finds volumes that were taken out of the configuration of their nodes, and whose replicas have moved since. Pure.

use std::time::Duration;

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;

use super::heard::Heard;
use crate::cluster::ClusterState;

/// Returns the next volume to forget. It needs a heartbeat since `since` that does not name the volume. A node still names
/// a volume whose directory is empty, and that one [must stay known](super::declared_volumes::declared).
pub(crate) fn next(
    state: &ClusterState,
    heard: impl Fn(SpuId) -> Option<Heard>,
    since: Duration,
) -> Option<v1::RemoveVolume> {
    state.spus().iter().find_map(|(spu_id, spu)| {
        let mut undeclared = spu.volumes.iter().filter(|(_, volume)| volume.is_undeclared());
        undeclared.find_map(|(volume_id, _)| {
            let heard =
                heard(*spu_id).filter(|heard| heard.incarnation == spu.incarnation && heard.at >= since)?;
            let is_named = heard.volumes.iter().any(|facts| facts.volume_id == volume_id.to_bytes());
            (!is_named && !state.has_logs_on(*spu_id, *volume_id)).then(|| v1::RemoveVolume {
                spu_id: spu_id.0,
                volume_id: volume_id.to_bytes(),
                incarnation: spu.incarnation.0,
            })
        })
    })
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::Incarnation;
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::{Cluster, TOPIC, volume};
    use crate::decisions::cluster_time::ClockHeard;

    const NOW: Duration = Duration::from_secs(100);

    fn heartbeat(cluster: &Cluster, volumes: &[u32]) -> Heard {
        let facts = |id: &u32| v1::VolumeFacts { volume_id: volume(*id).to_bytes(), ..Default::default() };
        Heard {
            incarnation: Incarnation(cluster.incarnation(1)),
            at: NOW,
            volumes: volumes.iter().map(facts).collect(),
            clock: ClockHeard::default(),
            process: None,
            is_open: true,
            encrypted: false,
        }
    }

    #[test]
    fn a_volume_is_forgotten_only_when_it_is_empty_and_a_recent_heartbeat_leaves_it_out() {
        let mut cluster = Cluster::with_topic();
        cluster.restart_with(1, &[8]);
        let without = heartbeat(&cluster, &[8]);
        let found = |cluster: &Cluster, heard: Option<Heard>| next(&cluster.state, |_| heard.clone(), NOW);
        assert_eq!(found(&cluster, Some(without.clone())), None, "it has a replica");
        cluster.done(Change::DeleteTopic(v1::DeleteTopicEntry { topic_id: TOPIC.to_bytes() }));
        for (heard, why) in [
            (None, "no report"),
            (Some(Heard { at: Duration::ZERO, ..without.clone() }), "a late report"),
            (Some(Heard { incarnation: Incarnation(1), ..without.clone() }), "another run"),
            (Some(heartbeat(&cluster, &[1, 8])), "its directory is still configured"),
        ] {
            assert_eq!(found(&cluster, heard), None, "{why}");
        }

        let removal = found(&cluster, Some(without.clone())).expect("it may go");
        cluster.done(Change::RemoveVolume(removal));
        assert_eq!(found(&cluster, Some(without)), None);
    }
}
