//! Storage nodes that send heartbeats, but that other nodes do not reach.

use plimsoll_proto::v1::SpuStatus;

use crate::finding::{Member, Occurrences};
use crate::{Code, Subject, words};

/// A cut has two ends, so all links share one alert.
pub(super) fn look(spu: &SpuStatus, found: &mut Occurrences) {
    let Some(info) = &spu.info else { return };
    let (id, address) = (info.spu_id, &info.address);
    let mut add = |detail, place, way_out| {
        let member = Member { name: format!("node {id}"), detail, since_ms: None };
        let link = found.add(Code::SpuUnreachable, member, vec![("SPU", id.to_string())]);
        link.places = vec![Subject::Node(place)];
        link.way_out = way_out;
    };
    for other in &spu.unreached_by {
        add(
            format!("Node {other} gets no connection to node {id} at {address}, although both run."),
            *other,
            None,
        );
    }
    if spu.unreached_wait_ms > 0 {
        let detail = format!(
            "Its followers lose it again and again while it leads. It may lead again in {}.",
            words::span(spu.unreached_wait_ms)
        );
        let way_out = format!(
            "Look for a slow or lossy link at {address}. Until then, keep leaderships away: plimsoll spu cordon {id}"
        );
        add(detail, id, Some(way_out));
    }
}
