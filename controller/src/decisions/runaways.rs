//! Records the topics whose producers are refused because of their growth, so that each has one alert. Pure.

use std::time::Duration;

use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::heard::Heard;
use crate::cluster::{ClusterState, Replica, runaway_noted_by};

/// Returns the next difference between the committed notes and the reports since `since`. Silence ends no note: the node
/// that has it, and all live ones, must have reported.
pub(crate) fn next_note(
    state: &ClusterState,
    heard: impl Fn(SpuId) -> Option<Heard>,
    since: Duration,
) -> Option<v1::NoteRunaway> {
    let exists = |topic_id: &[u8]| TopicId::from_slice(topic_id).is_ok_and(|id| state.topic(id).is_some());
    let mut volumes = Vec::new();
    let mut silent = Vec::new();
    for (id, spu) in state.spus() {
        match heard(*id).filter(|heard| heard.incarnation == spu.incarnation && heard.at >= since) {
            Some(heard) => volumes.extend(heard.volumes.into_iter().map(|facts| (*id, facts))),
            None => silent.push(*id),
        }
    }
    let listed =
        volumes.iter().flat_map(|(spu, facts)| facts.runaways.iter().map(move |runaway| (*spu, runaway)));
    let reported: Vec<_> =
        listed.filter(|(_, runaway)| producers_are_refused(state, &volumes, &runaway.topic_id)).collect();
    for (spu, runaway) in reported.iter().copied() {
        if runaway_noted_by(state, &runaway.topic_id).is_some() {
            continue;
        }
        let clients = v1::TopicClients::of(&runaway.topic_id, volumes.iter().map(|(_, facts)| facts));
        // A follower knows no clients. The next heartbeat of a leader names them.
        if clients.is_empty() && runaway.is_new {
            continue;
        }
        return Some(v1::NoteRunaway {
            topic_id: runaway.topic_id.clone(),
            spu_id: spu.0,
            is_stopped: true,
            clients,
        });
    }
    let notes = state.spus().iter().flat_map(|(id, spu)| spu.runaways.iter().map(move |note| (*id, note)));
    let mut ended = notes.filter(|(owner, note)| {
        let is_known = silent.iter().all(|spu| spu != owner && !state.spus().state(*spu).is_live());
        !exists(&note.topic_id)
            || (is_known && reported.iter().all(|(_, runaway)| runaway.topic_id != note.topic_id))
    });
    let (owner, note) = ended.next()?;
    Some(v1::NoteRunaway {
        topic_id: note.topic_id.clone(),
        spu_id: owner.0,
        is_stopped: false,
        clients: Vec::new(),
    })
}

/// True if a partition of the topic has too few replicas in sync because volumes refuse the topic.
fn producers_are_refused(
    state: &ClusterState,
    volumes: &[(SpuId, v1::VolumeFacts)],
    topic_id: &[u8],
) -> bool {
    let Some(topic) = TopicId::from_slice(topic_id).ok().and_then(|id| state.topic(id)) else { return false };
    let refusing: Vec<_> = volumes.iter().filter(|(_, facts)| facts.refuses(topic_id)).collect();
    let refuses = |replica: &Replica| {
        refusing.iter().any(|(spu, facts)| *spu == replica.spu && facts.volume_id == replica.volume.0[..])
    };
    topic.partitions.iter().any(|partition| {
        let in_sync = partition.replicas.iter().filter(|replica| partition.in_sync.contains(&replica.spu));
        let taking = in_sync.filter(|replica| !refuses(replica)).count();
        partition.replicas.iter().any(refuses) && saturate::<u32>(taking) < topic.config.min_in_sync.max(1)
    })
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::Incarnation;
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::{Cluster, TOPIC, volume};

    /// The next note if these nodes refuse the topic, and `silent` has not reported.
    fn next(cluster: &Cluster, refusing: &[u32], silent: u32) -> Option<v1::NoteRunaway> {
        next_after(cluster, silent, |spu| {
            let runaway = v1::RunawayTopic { topic_id: TOPIC.to_bytes(), ..Default::default() };
            v1::VolumeFacts {
                runaways: refusing.contains(&spu).then_some(runaway).into_iter().collect(),
                ..Default::default()
            }
        })
    }

    fn next_after(
        cluster: &Cluster,
        silent: u32,
        facts: impl Fn(u32) -> v1::VolumeFacts,
    ) -> Option<v1::NoteRunaway> {
        let heard = |spu: SpuId| {
            (spu.0 != silent).then(|| Heard {
                incarnation: Incarnation(cluster.incarnation(spu.0)),
                at: Duration::ZERO,
                volumes: vec![v1::VolumeFacts { volume_id: volume(spu.0).to_bytes(), ..facts(spu.0) }],
                clock: Default::default(),
                process: None,
                is_open: true,
                encrypted: false,
            })
        };
        next_note(&cluster.state, heard, Duration::ZERO)
    }

    #[test]
    fn a_new_stop_on_a_follower_waits_for_the_clients_that_its_leader_names() {
        let runaway = v1::RunawayTopic { topic_id: TOPIC.to_bytes(), is_new: true, ..Default::default() };
        let named = v1::TopicClients { topic_id: TOPIC.to_bytes(), clients: vec!["app".to_owned()] };
        let facts = |spu| match spu {
            1 => v1::VolumeFacts { clients: vec![named.clone()], ..Default::default() },
            _ => v1::VolumeFacts { runaways: vec![runaway.clone()], ..Default::default() },
        };
        let cluster = Cluster::with_topic();
        assert_eq!(next_after(&cluster, 1, facts), None);
        assert_eq!(next_after(&cluster, 0, facts).unwrap().clients, ["app"]);
    }

    #[test]
    fn a_note_lasts_until_every_live_node_has_reported_without_the_topic() {
        let mut cluster = Cluster::with_topic();
        assert_eq!(next(&cluster, &[], 0), None);
        assert_eq!(next(&cluster, &[3], 0), None, "the other replicas take the records");
        let raised = next(&cluster, &[2, 3], 0).unwrap();
        assert_eq!((raised.spu_id, raised.is_stopped), (2, true));
        cluster.done(Change::NoteRunaway(raised));
        for (refusing, silent) in [(&[2, 3][..], 0), (&[], 2), (&[], 3)] {
            assert_eq!(next(&cluster, refusing, silent), None, "{refusing:?}, silent: {silent}");
        }
        assert_eq!(next(&cluster, &[], 0).map(|note| (note.spu_id, note.is_stopped)), Some((2, false)));
    }
}
