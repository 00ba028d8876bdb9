//! The nodes that a client chooses for partitions. Pure.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::BrokerId;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{ErrorDetail, PartitionNodes, Reason, SpuDuty};

use super::Refused;

pub(super) fn wrong(why: impl Into<String>) -> Refused {
    Refused::new(Code::InvalidReplicaAssignment, why)
}

/// Checks the nodes of one partition: at least one, each known, and none twice.
pub(super) fn nodes(image: &MetadataImage, chosen: &[BrokerId]) -> Result<Vec<u32>, Refused> {
    if chosen.is_empty() || chosen.iter().collect::<BTreeSet<_>>().len() < chosen.len() {
        return Err(wrong("name at least one node for each partition, and none twice"));
    }
    let known = |id: &BrokerId| {
        let known = u32::try_from(id.0).ok().filter(|id| image.spus.contains_key(&SpuId(*id)));
        known.ok_or_else(|| wrong(format!("there is no node {}", id.0)))
    };
    chosen.iter().map(known).collect()
}

/// Checks the nodes of new partitions, of which each has `replicas` replicas.
pub(super) fn of_new_partitions<'a>(
    image: &MetadataImage,
    chosen: impl Iterator<Item = &'a [BrokerId]>,
    replicas: u32,
) -> Result<Vec<PartitionNodes>, Refused> {
    let serves = |id: &u32| image.spus.get(&SpuId(*id)).is_some_and(|spu| spu.duty() == SpuDuty::Serving);
    let one = |chosen| {
        let spu_ids = nodes(image, chosen)?;
        if u32::try_from(spu_ids.len()) != Ok(replicas) {
            return Err(wrong(format!("each partition of this topic needs {replicas} nodes")));
        }
        match spu_ids.iter().find(|id| !serves(id)) {
            Some(id) => Err(wrong(format!("node {id} is cordoned, drained or out of service"))),
            None => Ok(PartitionNodes { spu_ids }),
        }
    };
    chosen.map(one).collect()
}

/// A refusal of the controllers for a request that has chosen nodes.
pub(super) fn refusal(detail: ErrorDetail) -> Refused {
    let is_about_nodes = matches!(detail.reason(), Reason::NoPlacement | Reason::InvalidArgument);
    if is_about_nodes { wrong(detail.message) } else { detail.into() }
}
