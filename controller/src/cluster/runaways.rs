//! Topics that fill a volume and are refused there (`docs/design/disk-levels.md#the-last-room`).
//!
//! The nodes decide that by themselves. The state only has a note for the alert, at the node that reported the topic first.

use std::sync::Arc;

use plimsoll_proto::hold::{RUNAWAY_CODE, written_by};
use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::v1;

use super::apply::{Applying, expect};
use super::{ClusterState, Effect, Mismatch};

/// The entry that has raised the alert for a topic.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RunawayNote {
    /// The topic.
    #[prost(bytes = "bytes", tag = "1")]
    pub topic_id: bytes::Bytes,
    #[prost(uint64, tag = "2")]
    since_index: u64,
    #[prost(uint64, tag = "3")]
    since_ms: u64,
    #[prost(string, repeated, tag = "4")]
    clients: Vec<String>,
}

/// The node that has the note of a topic.
pub fn runaway_noted_by(state: &ClusterState, topic_id: &[u8]) -> Option<SpuId> {
    let has_note = |notes: &[RunawayNote]| notes.iter().any(|note| note.topic_id == topic_id);
    state.spus().iter().find(|(_, spu)| has_note(&spu.runaways)).map(|(id, _)| *id)
}

pub(super) fn apply(applying: &mut Applying<'_>, change: &v1::NoteRunaway) -> Result<Effect, Mismatch> {
    let (spu_id, topic_id) = (SpuId(change.spu_id), change.topic_id.clone());
    let exists =
        applying.state.topic(TopicId::from_slice(&topic_id).map_err(|_| Mismatch::Malformed)?).is_some();
    expect(exists || !change.is_stopped, Mismatch::UnknownPartition)?;
    let expected = (!change.is_stopped).then_some(spu_id);
    expect(runaway_noted_by(applying.state, &topic_id) == expected, Mismatch::Unchanged)?;
    let spu = applying.state.spus.for_change().get_mut(&spu_id).ok_or(Mismatch::UnknownSpu)?;
    let notes = &mut Arc::make_mut(spu).runaways;
    notes.retain(|note| note.topic_id != topic_id);
    if change.is_stopped {
        notes.push(RunawayNote {
            topic_id: topic_id.clone(),
            since_index: applying.index,
            since_ms: applying.time_ms,
            clients: change.clients.clone(),
        });
    }
    applying.touched.spus.insert(spu_id);
    if exists {
        let (from, to, reason) = match change.is_stopped {
            true => ("writable", "stopped", "it fills a volume"),
            false => ("stopped", "writable", "no volume refuses it any more"),
        };
        let [from, to, reason] = [from, to, reason].map(str::to_owned);
        let (kind, spu_id) = ("topic_state".to_owned(), spu_id.0);
        applying.event(v1::ClusterEvent { kind, spu_id, topic_id, from, to, reason, ..Default::default() });
    }
    Ok(Effect::Done)
}

/// One alert for each topic that this node has reported first, however many volumes refuse it.
pub(super) fn alerts(state: &ClusterState, spu: SpuId) -> impl Iterator<Item = v1::Alert> {
    state.spu(spu).into_iter().flat_map(|node| &node.runaways).filter_map(move |note| {
        let topic_id = TopicId::from_slice(&note.topic_id).ok()?;
        Some(v1::Alert {
            id: format!("{RUNAWAY_CODE}/{topic_id}/{}", note.since_index),
            code: RUNAWAY_CODE.to_owned(),
            subject: format!("topic {}", state.topic(topic_id)?.name),
            spu_id: spu.0,
            index: note.since_index,
            since_ms: note.since_ms,
            reason: format!(
                "it is refused, because it has grown by more than three times the room that is left{}",
                written_by(&note.clients)
            ),
            ..v1::Alert::default()
        })
    })
}
