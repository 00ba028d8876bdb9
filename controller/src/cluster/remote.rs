//! The object store of the cluster, and the records that partitions have there (`docs/design/object-store.md`).

use std::sync::Arc;

use plimsoll_proto::backup::is_uploaded;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionId, SpuId};
use plimsoll_proto::remote::NOTHING;
use plimsoll_proto::v1;

use super::apply::{Applying, expect, partition_id};
use super::{ClusterState, Effect, Mismatch};

const CODE: &str = "OBJECT_STORE_FAILED";

/// The object store of a cluster, if a node has recorded one.
pub fn object_store(state: &ClusterState) -> Option<&v1::ObjectStoreInfo> {
    state.object_store.as_ref()
}

/// True if a part of the request would change the state.
pub fn changes_remote(state: &ClusterState, request: &v1::ChangeRemoteRequest) -> bool {
    next_store(state, request, (0, 0)) != state.object_store
        || request.changes.iter().any(|change| next_log(state, request, change).is_some())
}

pub(super) fn apply(
    applying: &mut Applying<'_>,
    request: &v1::ChangeRemoteRequest,
) -> Result<Effect, Mismatch> {
    applying.spu(SpuId(request.spu_id), request.incarnation)?;
    expect(changes_remote(applying.state, request), Mismatch::Unchanged)?;
    for change in &request.changes {
        let Some((id, next)) = next_log(applying.state, request, change) else { continue };
        let topic = applying.state.topics.get_mut(&id.topic_id).map(Arc::make_mut);
        if let Some(partition) = topic.and_then(|it| it.partitions.get_mut(usize::try_from(id.index).ok()?)) {
            partition.remote = Some(Box::new(next));
            applying.touched.topics.insert(id.topic_id);
        }
    }
    let next = next_store(applying.state, request, (applying.index, applying.time_ms));
    let before = std::mem::replace(&mut applying.state.object_store, next.clone());
    let (from, to) = (condition(before.as_ref()), condition(next.as_ref()));
    if from != to {
        applying.event(v1::ClusterEvent {
            kind: "object_store_state".to_owned(),
            spu_id: request.spu_id,
            from: from.to_owned(),
            to: to.to_owned(),
            reason: request.failure.clone().unwrap_or_default(),
            ..Default::default()
        });
    }
    Ok(Effect::Done)
}

fn condition(store: Option<&v1::ObjectStoreInfo>) -> &'static str {
    store.map_or("none", |store| if store.fault.is_some() { "failed" } else { "working" })
}

/// `None` if the change has no effect.
fn next_log(
    state: &ClusterState,
    sender: &v1::ChangeRemoteRequest,
    change: &v1::RemoteChange,
) -> Option<(PartitionId, v1::RemoteLog)> {
    let id = partition_id(&change.topic_id, change.partition).ok()?;
    let partition = state.partition(id)?;
    let present = partition.remote.as_deref().unwrap_or(&NOTHING);
    let next = change.next.as_ref().unwrap_or(present);
    let start = present.start.max(change.start).max(next.start);
    let holds = is_uploaded(state.object_store.as_ref(), &state.topic(id.topic_id)?.config)
        && partition.leader == Some((SpuId(sender.spu_id), Incarnation(sender.incarnation)))
        && partition.leader_epoch == LeaderEpoch(change.leader_epoch)
        && (change.next.is_none() || present.version.checked_add(1) == Some(next.version))
        && next.end >= present.end
        && Offset::new(start.max(next.end)).is_ok();
    Some((id, v1::RemoteLog { start, ..next.clone() })).filter(|(_, next)| holds && next != present)
}

fn next_store(
    state: &ClusterState,
    request: &v1::ChangeRemoteRequest,
    (since_index, since_ms): (u64, u64),
) -> Option<v1::ObjectStoreInfo> {
    let offered = || {
        let v1::ObjectStoreInfo { url, marker, is_read_only, awaits_recovery, .. } = request.store.clone()?;
        let awaits_recovery = awaits_recovery && super::backup::is_unused(state);
        Some(v1::ObjectStoreInfo { url, marker, is_read_only, awaits_recovery, ..Default::default() })
    };
    let mut store = state.object_store.clone().or_else(offered)?;
    if store.marker.is_empty() {
        store.marker = request.store.as_ref().map(|offer| offer.marker.clone()).unwrap_or_default();
    }
    let next_generation = store.claim.unwrap_or_default().generation.checked_add(1);
    let claim = request.claim.filter(|claim| Some(claim.generation) == next_generation);
    store.claim = claim.or(store.claim);
    let Some(failure) = &request.failure else { return Some(store) };
    let (first_spu_id, reason) = (request.spu_id, failure.clone());
    let new = v1::ObjectStoreFault { first_spu_id, reason, since_index, since_ms, ..Default::default() };
    let mut fault = store.fault.take().unwrap_or(new);
    // A node that is offline can't report that the store works again.
    fault.spu_ids.retain(|spu| *spu != request.spu_id && state.spus().state(SpuId(*spu)).is_live());
    fault.spu_ids.extend((!failure.is_empty()).then_some(request.spu_id));
    fault.spu_ids.sort_unstable();
    if fault.spu_ids.first() == Some(&request.spu_id) {
        fault.kind = request.fault_kind;
    }
    store.fault = Some(fault).filter(|fault| !fault.spu_ids.is_empty());
    Some(store)
}

/// The one alert for a store that any number of nodes can't use. It belongs to the node that reported first.
pub(super) fn alert(state: &ClusterState, spu: SpuId) -> Option<v1::Alert> {
    let fault = state.object_store.as_ref()?.fault.as_ref().filter(|fault| fault.first_spu_id == spu.0)?;
    Some(v1::Alert {
        id: format!("{CODE}/{}", fault.since_index),
        code: CODE.to_owned(),
        subject: "the object store".to_owned(),
        spu_id: spu.0,
        index: fault.since_index,
        since_ms: fault.since_ms,
        reason: fault.reason.clone(),
        ..v1::Alert::default()
    })
}
