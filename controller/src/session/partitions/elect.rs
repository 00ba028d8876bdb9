//! Elections by command: asks every replica for its position, tells which records would be lost, and proposes
//! one entry.

use bytes::Bytes;
use plimsoll_host::ChannelOptions;
use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change, peer_client::PeerClient};

use super::handover::Urgency;
use super::replan::{self, Failed};
use crate::cluster::Partition;
use crate::election::{Candidates, at_risk, candidates, is_clean};
use crate::raft_runtime::View;
use crate::session::answer;
use crate::session::shared::Shared;
use crate::session::topics::lifecycle;

/// Elects a leader, or returns the reason why not. Without `unclean` no replica is elected that may lack
/// committed records; the response then shows the records at risk.
pub(crate) async fn elect(
    shared: &Shared,
    request: v1::ElectLeaderRequest,
) -> Result<v1::ElectLeaderResponse, ErrorDetail> {
    replan::while_outdated(|| attempt(shared, &request)).await
}

async fn attempt(
    shared: &Shared,
    request: &v1::ElectLeaderRequest,
) -> Result<v1::ElectLeaderResponse, Failed> {
    let name = lifecycle::name(&request.topic)?;
    let view = shared.current().await?;
    let (topic_id, _) = view.state.topic_by_name(name.as_str()).ok_or_else(|| lifecycle::unknown(&name))?;
    let id = PartitionId { topic_id, index: request.partition };
    let unknown = || {
        let text = format!("partition {name}/{} does not exist", request.partition);
        ErrorDetail::not_written(Reason::UnknownPartition, text)
    };
    let partition = view.state.partition(id).ok_or_else(unknown)?;
    let standings = standings(shared, &view, id, partition).await;
    let found = candidates(&view.state, partition, &standings);
    let leader_before = partition.leader_spu().map_or(0, |spu| spu.0);
    let mut response = v1::ElectLeaderResponse {
        leader: leader_before,
        leader_before,
        leader_epoch: partition.leader_epoch.0,
        high_watermark: found.high_watermark,
        version: view.state.version().0,
        ..Default::default()
    };
    let lives = partition.leader_spu().is_some_and(|leader| view.state.spus().state(leader).is_live());
    let chosen = choose(&view, partition, &found, request.spu_id)?;
    let Candidates { candidates, .. } = found;
    response.candidates = candidates;
    response.unclean = !is_clean(&chosen);
    let wanted = request.spu_id != 0 || !lives;
    if !wanted || response.leader == chosen.spu_id && lives && !response.unclean {
        // The partition has a live leader and the request names no other replica.
        response.unclean = false;
        return Ok(response);
    }
    response.leader = chosen.spu_id;
    if request.dry_run || (response.unclean && !request.unclean) {
        return Ok(response);
    }
    let reason = if response.unclean {
        format!("an operator asked for it; offsets at risk: {}", at_risk(&chosen))
    } else {
        "an operator asked for it".to_owned()
    };
    let change = v1::ForceLeader {
        topic_id: topic_id.to_bytes(),
        partition: id.index,
        partition_epoch: partition.partition_epoch.0,
        leader: chosen.spu_id,
        leader_incarnation: view.state.spus().incarnation(SpuId(chosen.spu_id)).map_or(0, |run| run.0),
        reason,
    };
    let urgency = if request.unclean { Urgency::Urgent } else { Urgency::CanWait };
    let version = replan::change_as(shared, urgency, Change::ForceLeader(change)).await?;
    let state = shared.raft.view().state.clone();
    response.elected = true;
    response.version = version;
    response.leader_epoch = state.partition(id).map_or(0, |partition| partition.leader_epoch.0);
    Ok(response)
}

fn choose(
    view: &View,
    partition: &Partition,
    found: &Candidates,
    asked: u32,
) -> Result<v1::ElectionCandidate, ErrorDetail> {
    let lives = |candidate: &&v1::ElectionCandidate| {
        candidate.answered && view.state.spus().state(SpuId(candidate.spu_id)).is_live()
    };
    if asked != 0 && !partition.is_on(SpuId(asked)) {
        return Err(answer::invalid(format!("SPU {asked} has no replica of this partition")));
    }
    let mut fit = found.candidates.iter().filter(|c| asked == 0 || c.spu_id == asked).filter(lives);
    fit.next().cloned().ok_or_else(|| {
        let text = match asked {
            0 => "no replica can lead: the storage nodes are offline or do not answer; start one of them"
                .to_owned(),
            _ => format!("SPU {asked} is offline or does not answer; start it"),
        };
        ErrorDetail::not_written(Reason::NoLeader, text)
    })
}

/// Asks all replicas at the same time. Returns the positions of those that answer in time.
pub(crate) async fn standings(
    shared: &Shared,
    view: &View,
    id: PartitionId,
    partition: &Partition,
) -> Vec<v1::StandingResponse> {
    let request = v1::StandingRequest {
        cluster_id: view.state.cluster_id().map_or_else(Bytes::new, |id| id.to_bytes()),
        topic_id: id.topic_id.to_bytes(),
        partition: id.index,
    };
    let asked = partition.replicas.iter().filter_map(|replica| {
        let address = &view.state.spu(replica.spu)?.address;
        let channel = shared.host.network.channel(address, &ChannelOptions::default()).ok()?;
        let request = request.clone();
        Some(async move {
            let mut client = PeerClient::new(channel);
            let standing = client.standing(request);
            let answer = shared.host.clock.timeout(shared.settings.probe_timeout, standing).await;
            answer.ok()?.ok().map(tonic::Response::into_inner)
        })
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}
