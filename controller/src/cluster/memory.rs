//! Nodes that refuse records for lack of memory. One entry of constant size moves all their leaderships
//! (`docs/design/memory.md#a-node-without-memory-hands-over`).

use std::sync::Arc;

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;

use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;

/// Sets or ends the mark of a node, and settles its partitions.
pub(super) fn apply(applying: &mut Applying<'_>, change: &v1::SetSpuMemory) -> Result<Effect, Mismatch> {
    let spu_id = SpuId(change.spu_id);
    let spu = applying.spu(spu_id, change.incarnation)?;
    expect(spu.state.is_live(), Mismatch::StaleIncarnation)?;
    expect(spu.lacks_memory != change.lacks_memory, Mismatch::Unchanged)?;

    if let Some(spu) = applying.state.spus.for_change().get_mut(&spu_id) {
        Arc::make_mut(spu).lacks_memory = change.lacks_memory;
    }
    applying.touched.spus.insert(spu_id);
    applying.event(v1::ClusterEvent {
        kind: "spu_memory".to_owned(),
        spu_id: spu_id.0,
        from: name(!change.lacks_memory).to_owned(),
        to: name(change.lacks_memory).to_owned(),
        reason: change.reason.clone(),
        ..Default::default()
    });
    applying.settle_where(|partition| partition.is_on(spu_id), &change.reason);
    Ok(Effect::Done)
}

fn name(lacks_memory: bool) -> &'static str {
    if lacks_memory { "critical" } else { "sufficient" }
}
