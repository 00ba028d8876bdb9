//! Ends transactions in the partitions that this node leads (`docs/design/transactions.md#markers`).
//!
//! A committed marker proves that this node still led. If a full disk leaves no room for a marker that would end nothing,
//! the in-sync replicas give that proof instead. Otherwise a former leader could answer for a transaction that its successor
//! has begun.

use std::time::Duration;

use futures::future::try_join_all;
use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::batch::Marker;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, ProducerId, SpuId};
use plimsoll_proto::v1::peer_client::PeerClient;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use crate::runtime::{Ending, NodeHandle, Unmarked};

/// Time that the in-sync replicas get to commit a marker, or to confirm the leadership.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Ends a transaction whose coordinator has stored its decision. Returns when the marker is committed, or is not needed.
/// Safe to repeat, and cancel safe. `leader_epoch` is the one that the coordinator knows.
///
/// # Errors
/// The marker may or may not be in the log. Call again after a pause, on the node that leads then.
pub async fn write(
    host: &Host,
    node: &NodeHandle,
    partition: PartitionId,
    leader_epoch: LeaderEpoch,
    marker: Marker,
) -> Result<(), ErrorDetail> {
    let led = (partition, leader_epoch);
    let Some(unmarked) = node.transactions().end(led, Ending::Decided(marker), WAIT_MAX).await? else {
        return Ok(());
    };
    try_join_all(unmarked.members.iter().map(|member| confirm(host, node, led, *member, &unmarked))).await?;
    Ok(())
}

/// Aborts the transaction that begins at `first_offset`, without its coordinator, and fences its producer in this partition.
/// Returns that producer. Other partitions of the transaction may still commit.
///
/// # Errors
/// INVALID_TRANSACTION_STATE if no open transaction begins there. Otherwise as [`write()`].
pub async fn abort(
    node: &NodeHandle,
    partition: PartitionId,
    first_offset: Offset,
) -> Result<ProducerId, ErrorDetail> {
    let leader_epoch = LeaderEpoch(node.metadata().partition(&partition).map_or(0, |info| info.leader_epoch));
    let producers = node.transactions().producers(partition, false).await?;
    let open = producers.iter().filter_map(|known| known.open).find(|open| open.first_offset == first_offset);
    let open = open.ok_or_else(|| Ending::not_open(first_offset))?;
    node.transactions().end((partition, leader_epoch), Ending::Forced { first_offset }, WAIT_MAX).await?;
    Ok(open.producer)
}

/// Asks a member of the in-sync set whether it knows of a later leader.
async fn confirm(
    host: &Host,
    node: &NodeHandle,
    (partition, leader_epoch): (PartitionId, LeaderEpoch),
    member: SpuId,
    unmarked: &Unmarked,
) -> Result<(), ErrorDetail> {
    let request = v1::StandingRequest {
        cluster_id: node.cluster_id().to_bytes(),
        topic_id: partition.topic_id.to_bytes(),
        partition: partition.index,
    };
    let asked = async {
        let channel =
            host.network.channel(node.metadata().address(member)?, &ChannelOptions::default()).ok()?;
        Some(PeerClient::new(channel).standing(request).await.ok()?.into_inner())
    };
    let answer = host.clock.timeout(WAIT_MAX, asked).await.ok().flatten();
    if answer.is_some_and(|answer| unmarked.is_confirmed_by(member, leader_epoch, &answer)) {
        return Ok(());
    }
    let why = format!("SPU {member} did not confirm that this node leads partition {partition}");
    Err(ErrorDetail::not_written(Reason::NotEnoughInSync, why))
}
