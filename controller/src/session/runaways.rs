//! Records the topics that volumes refuse, so that each has one alert. Pure.

use std::time::Duration;

use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::v1;

use super::facts::Heard;
use crate::cluster::{ClusterState, runaway_noted_by};

/// Returns the next difference between the committed notes and the reports since `since`. Silence ends no note: the node
/// that has it, and all live ones, must have reported.
pub(super) fn next_note(
    state: &ClusterState,
    heard: impl Fn(SpuId) -> Option<Heard>,
    since: Duration,
) -> Option<v1::NoteRunaway> {
    if !state.feature_level().has(Feature::RunawayTopics) {
        return None;
    }
    let exists = |topic_id: &[u8]| TopicId::from_slice(topic_id).is_ok_and(|id| state.topic(id).is_some());
    let (mut reported, mut silent) = (Vec::new(), Vec::new());
    for (id, spu) in state.spus() {
        match heard(*id).filter(|heard| heard.incarnation == spu.incarnation && heard.at >= since) {
            Some(heard) => {
                let runaways = heard.volumes.into_iter().flat_map(|volume| volume.runaways);
                reported.extend(runaways.map(|runaway| (runaway.topic_id, id.0)));
            }
            None => silent.push(*id),
        }
    }
    let is_new = |topic_id: &[u8]| exists(topic_id) && runaway_noted_by(state, topic_id).is_none();
    if let Some((topic_id, spu_id)) = reported.iter().find(|(topic_id, _)| is_new(topic_id)).cloned() {
        return Some(v1::NoteRunaway { topic_id, spu_id, is_stopped: true, clients: Vec::new() });
    }
    let notes = state.spus().iter().flat_map(|(id, spu)| spu.runaways.iter().map(move |note| (*id, note)));
    let mut ended = notes.filter(|(owner, note)| {
        let is_known = silent.iter().all(|spu| spu != owner && !state.spu_state(*spu).is_live());
        !exists(&note.topic_id)
            || (is_known && reported.iter().all(|(topic_id, _)| *topic_id != note.topic_id))
    });
    let (owner, note) = ended.next()?;
    Some(v1::NoteRunaway {
        topic_id: note.topic_id.clone(),
        spu_id: owner.0,
        is_stopped: false,
        clients: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::Incarnation;
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::{Cluster, TOPIC};

    /// The next note if these nodes refuse the topic, and `silent` has not reported.
    fn next(cluster: &Cluster, refusing: &[u32], silent: u32) -> Option<v1::NoteRunaway> {
        let heard = |spu: SpuId| {
            let runaway = v1::RunawayTopic { topic_id: TOPIC.to_bytes(), bytes: 1, is_new: false };
            let runaways = refusing.contains(&spu.0).then_some(runaway).into_iter().collect();
            (spu.0 != silent).then(|| Heard {
                incarnation: Incarnation(cluster.incarnation(spu.0)),
                at: Duration::ZERO,
                volumes: vec![v1::VolumeFacts { runaways, ..Default::default() }],
                clock: Default::default(),
                process: None,
                is_open: true,
                encrypted: false,
            })
        };
        next_note(&cluster.state, heard, Duration::ZERO)
    }

    #[test]
    fn a_note_lasts_until_every_live_node_has_reported_without_the_topic() {
        let mut cluster = Cluster::with_topic();
        assert_eq!(next(&cluster, &[], 0), None);
        let raised = next(&cluster, &[2, 3], 0).unwrap();
        assert_eq!((raised.spu_id, raised.is_stopped), (2, true));
        cluster.done(Change::NoteRunaway(raised));
        for (refusing, silent) in [(&[2, 3][..], 0), (&[3], 0), (&[], 2), (&[], 3)] {
            assert_eq!(next(&cluster, refusing, silent), None, "{refusing:?}, silent: {silent}");
        }
        assert_eq!(next(&cluster, &[], 0).map(|note| (note.spu_id, note.is_stopped)), Some((2, false)));
    }
}
