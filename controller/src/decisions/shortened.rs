//! Records the logs that their leaders report as shortened. Pure.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;

use super::heard::Heard;
use crate::cluster::{ClusterState, is_shortened_anew};

/// A report stays true however old it is.
pub(crate) fn next_note(
    state: &ClusterState,
    heard: impl Fn(SpuId) -> Option<Heard>,
) -> Option<v1::NoteShortened> {
    let volumes = state.spus().keys().filter_map(|spu| heard(*spu)).flat_map(|heard| heard.volumes);
    let news = volumes.flat_map(|facts| facts.shortened).filter(|report| is_shortened_anew(state, report));
    let logs: Vec<_> = news.take(v1::VolumeFacts::SHORTENED_MAX).collect();
    (!logs.is_empty()).then_some(v1::NoteShortened { logs })
}
