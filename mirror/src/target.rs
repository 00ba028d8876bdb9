//! Sends batches to our leaders.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use plimsoll_client::Client;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::mirror::PARTS_MAX;
use plimsoll_proto::v1::{self, Reason};

use crate::error::Trouble;
use crate::source::logs::Results;
use crate::topics::Pair;

/// A partition here, as its leader has told it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OurLog {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) leader_epoch: u32,
}

/// Without a start and batches, it only asks for the ends.
pub(crate) struct Append {
    pub(crate) id: PartitionId,
    pub(crate) source_epoch: u32,
    /// `None` for the present one.
    pub(crate) leader_epoch: Option<u32>,
    pub(crate) log_start: u64,
    pub(crate) batches: Bytes,
}

impl Append {
    pub(crate) fn nothing(id: PartitionId) -> Self {
        Self { id, source_epoch: 0, leader_epoch: None, log_start: 0, batches: Bytes::new() }
    }

    pub(crate) fn to(pair: &Pair) -> Self {
        Self { source_epoch: pair.leader.epoch.unwrap_or(0), ..Self::nothing(pair.id) }
    }
}

/// Makes one attempt for each partition.
pub(crate) async fn send(client: &Client, appends: Vec<Append>) -> Results<OurLog> {
    let (image, mut results, mut leaders) =
        (client.metadata(), Results::new(), BTreeMap::<SpuId, Vec<_>>::new());
    for Append { id, source_epoch, leader_epoch, log_start, batches } in appends {
        results.insert(id, Err(Trouble::Passing("it has no leader here".to_owned())));
        if let Some(info) = image.partition(&id).filter(|info| !image.is_down(info)) {
            let leader_epoch = leader_epoch.unwrap_or(info.leader_epoch);
            let part = v1::CopyPart {
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                leader_epoch,
                source_epoch,
                log_start,
                batches,
            };
            leaders.entry(SpuId(info.leader)).or_default().push((id, part));
        }
    }
    let mut calls = Vec::new();
    for (spu, parts) in &leaders {
        calls.extend(parts.chunks(PARTS_MAX).map(|some| to_node(client, *spu, some)));
    }
    results.extend(join_all(calls).await.into_iter().flatten());
    results
}

/// Deletes the records before these offsets, which must not lie behind the ends of the copies.
pub(crate) async fn raise_starts(client: &Client, starts: &[(&Pair, u64)]) -> Results<OurLog> {
    send(
        client,
        starts.iter().map(|(pair, start)| Append { log_start: *start, ..Append::to(pair) }).collect(),
    )
    .await
}

async fn to_node(client: &Client, spu: SpuId, parts: &[(PartitionId, v1::CopyPart)]) -> Results<OurLog> {
    let sent = parts.iter().map(|(_, part)| part.clone()).collect();
    match MirrorCalls(client).append(spu, sent).await {
        Ok(results) => parts
            .iter()
            .zip(results)
            .map(|((id, part), result)| (*id, outcome(result, part.leader_epoch)))
            .collect(),
        Err(cause) => parts.iter().map(|(id, _)| (*id, Err(Trouble::Passing(cause.to_string())))).collect(),
    }
}

fn outcome(result: v1::CopyResult, leader_epoch: u32) -> Result<OurLog, Trouble> {
    let Some(detail) = result.error else {
        return Ok(OurLog { start: result.log_start, end: result.log_end, leader_epoch });
    };
    Err(match detail.reason() {
        Reason::DiskFull | Reason::TopicFull | Reason::Throttled | Reason::NotEnoughInSync
            if detail.outcome() == v1::Outcome::NotWritten =>
        {
            Trouble::NoRoom(detail.message)
        }
        Reason::InvalidTopic => Trouble::Promoted,
        Reason::CorruptBatch => {
            Trouble::Stop(format!("this cluster refuses the next records: {}", detail.message))
        }
        _ => Trouble::Passing(detail.message),
    })
}
