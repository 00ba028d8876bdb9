//! ShareFetch and ShareAcknowledge. Both carry acknowledgements, in types of their own with the same fields.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    GroupId, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    share_acknowledge_response as acknowledged, share_fetch_response as fetched,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::access::Resource;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::queue::WINDOW;
use plimsoll_proto::v1::{ErrorDetail, LockedRecords, Operation, Reason, SettledRange, Settlement};
use plimsoll_spu::queue::{Demand, ShareRequest};
use plimsoll_spu::runtime::Allowance;
use plimsoll_spu::transaction::ConnectionNumber;
use uuid::Uuid;

use super::by_topic;
use super::sessions::{CLOSES, OPENS, WorkerName};
use crate::answer::Answer;
use crate::broker::Broker;
use crate::client::Sight;
use crate::wire::codes;
use crate::wire::text::{signed, signed_long};

const WAIT_MAX: Duration = Duration::from_secs(30);
/// The value of `share_acquire_mode` with which an answer never has more than `max_records`.
const RECORD_LIMIT: i8 = 1;
const MEMBER_BYTES_MAX: usize = 256;

/// The acknowledgements of each partition; `None` if they break the protocol.
type Acknowledgements = Vec<(PartitionId, Option<Vec<SettledRange>>)>;
type Codes = BTreeMap<PartitionId, i16>;

macro_rules! acknowledgements {
    ($request:ident) => {{
        let mut all = Acknowledgements::new();
        for topic in &$request.topics {
            for one in topic.partitions.iter().filter(|one| !one.acknowledgement_batches.is_empty()) {
                let batches = one
                    .acknowledgement_batches
                    .iter()
                    .map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
                all.push((
                    partition(topic.topic_id, one.partition_index),
                    ranges(batches, $request.is_renew_ack),
                ));
            }
        }
        all
    }};
}

fn partition(topic: Uuid, index: i32) -> PartitionId {
    PartitionId { topic_id: TopicId(*topic.as_bytes()), index: index.cast_unsigned() }
}

/// Each batch has its first and last offset, and one type for all offsets or one for each.
fn ranges<'a>(
    batches: impl Iterator<Item = (i64, i64, &'a [i8])>,
    may_renew: bool,
) -> Option<Vec<SettledRange>> {
    let mut all = Vec::new();
    for (first, last, types) in batches {
        let (mut from, end) = (u64::try_from(first).ok()?, u64::try_from(last).ok()? + 1);
        for run in types.chunk_by(PartialEq::eq) {
            let settlement = match run[0] {
                // 0 is for an offset without a record.
                0 | 1 => Settlement::Accept,
                2 => Settlement::Release,
                3 => Settlement::Reject,
                4 if may_renew => Settlement::Renew,
                _ => return None,
            };
            let to = if types.len() == 1 { end } else { from + run.len() as u64 };
            (all.len() < 4 * usize::from(*WINDOW.end()))
                .then(|| all.push(SettledRange { from, to, settlement: settlement.into() }))?;
            from = to;
        }
        (from == end).then_some(())?;
    }
    Some(all)
}

fn worker(group: Option<&GroupId>, member: Option<&StrBytes>) -> Result<WorkerName, Code> {
    let names = group.zip(member).filter(|(group, member)| {
        plimsoll_proto::group::check_name(group).is_ok() && (1..=MEMBER_BYTES_MAX).contains(&member.len())
    });
    names.map(|(group, member)| (group.to_string(), member.to_string())).ok_or(Code::InvalidRequest)
}

fn code_of(result: Result<(), ErrorDetail>) -> i16 {
    result.err().map_or(0, |detail| codes::queue(&detail))
}

fn may_read(broker: &Broker, sight: &Sight, partition: PartitionId) -> Result<(), ErrorDetail> {
    match broker.image().topics.get(&partition.topic_id) {
        Some(topic) if sight.allows(Operation::Consume, Resource::Topic(&topic.name)) => Ok(()),
        Some(_) => Err(ErrorDetail::not_written(Reason::PermissionDenied, "")),
        None => Err(ErrorDetail::not_written(Reason::UnknownTopic, "")),
    }
}

fn settle(broker: &Broker, sight: &Sight, turn: &mut ShareRequest<'_>, all: Acknowledgements) -> Codes {
    let mut codes = Codes::new();
    for (partition, ranges) in all {
        let code = codes.entry(partition).or_default();
        if *code == 0 {
            let result = ranges
                .map(|it| may_read(broker, sight, partition).and_then(|()| turn.settle(partition, &it)));
            *code = result.map_or(Code::InvalidRequest.code(), code_of);
        }
    }
    codes
}

async fn confirm(turn: &ShareRequest<'_>, mut codes: Codes) -> Codes {
    let mut waits = Vec::new();
    for (partition, code) in codes.iter_mut().filter(|(_, code)| **code == 0) {
        waits.push(async move { *code = code_of(turn.confirm(*partition).await) });
    }
    join_all(waits).await;
    codes
}

pub(crate) async fn acknowledge(
    broker: &Broker,
    sight: &Sight,
    request: ShareAcknowledgeRequest,
    version: i16,
) -> ShareAcknowledgeResponse {
    let (answer, epoch) = (ShareAcknowledgeResponse::default(), request.share_session_epoch);
    let found =
        worker(request.group_id.as_ref(), request.member_id.as_ref()).and_then(|worker| match epoch {
            OPENS => Err(Code::InvalidShareSessionEpoch),
            _ => broker.share_sessions.step(&worker, epoch, |_| {}).map(|_| worker),
        });
    let (group, member_id) = match found {
        Ok(worker) => worker,
        Err(code) => return answer.with_error_code(code.code()),
    };
    let mut turn = ShareRequest::new(&broker.queues, &group, &member_id);
    let mut codes = settle(broker, sight, &mut turn, acknowledgements!(request));
    if epoch == CLOSES {
        turn.release_all();
    }
    for topic in &request.topics {
        topic
            .partitions
            .iter()
            .for_each(|one| _ = codes.entry(partition(topic.topic_id, one.partition_index)).or_default());
    }
    // Without a hint, clients refresh their metadata.
    let leader = acknowledged::LeaderIdAndEpoch::default().with_leader_id(-1).with_leader_epoch(-1);
    let partitions = confirm(&turn, codes).await.into_iter().map(|(partition, code)| {
        let data = acknowledged::PartitionData::default().with_partition_index(partition.index.cast_signed());
        (partition, data.with_error_code(code).with_current_leader(leader.clone()))
    });
    let topics = by_topic(partitions).map(|(id, all)| {
        acknowledged::ShareAcknowledgeTopicResponse::default().with_topic_id(id).with_partitions(all)
    });
    answer.with_responses(topics.collect()).with_acquisition_lock_timeout_ms(if version >= 2 {
        signed(turn.lock_ms())
    } else {
        0
    })
}

/// Returns the worker and its partitions.
fn enter(
    broker: &Broker,
    connection: ConnectionNumber,
    request: &ShareFetchRequest,
    has_acks: bool,
) -> Result<(WorkerName, Vec<PartitionId>), Code> {
    let worker = worker(request.group_id.as_ref(), request.member_id.as_ref())?;
    match request.share_session_epoch {
        OPENS if has_acks => return Err(Code::InvalidRequest),
        OPENS => broker.share_sessions.open(&worker, connection)?,
        _ => {}
    }
    let partitions = broker.share_sessions.step(&worker, request.share_session_epoch, |all| {
        for topic in &request.topics {
            all.extend(topic.partitions.iter().map(|one| partition(topic.topic_id, one.partition_index)));
        }
        for topic in &request.forgotten_topics_data {
            topic.partitions.iter().for_each(|index| _ = all.remove(&partition(topic.topic_id, *index)));
        }
    })?;
    Ok((worker, partitions))
}

pub(crate) async fn fetch(
    broker: &Broker,
    sight: &Sight,
    connection: ConnectionNumber,
    allowance: Option<Allowance>,
    request: ShareFetchRequest,
) -> Answer {
    let acks = acknowledgements!(request);
    let ((group, member_id), mut partitions) = match enter(broker, connection, &request, !acks.is_empty()) {
        Ok(found) => found,
        Err(code) => return ShareFetchResponse::default().with_error_code(code.code()).into(),
    };
    let mut turn = ShareRequest::new(&broker.queues, &group, &member_id);
    let settled = settle(broker, sight, &mut turn, acks);
    if request.share_session_epoch == CLOSES {
        turn.release_all();
    }
    let check =
        |id: &PartitionId| (*id, code_of(may_read(broker, sight, *id).and_then(|()| turn.check(*id))));
    let mut listed: Codes = partitions.iter().map(check).collect();
    partitions.retain(|partition| listed[partition] == 0);
    let waits = partitions.len() == listed.len() && !partitions.is_empty() && !request.is_renew_ack;
    listed.retain(|_, code| *code != 0 || request.share_session_epoch == OPENS);
    let mut demand = Demand {
        records_max: u32::try_from(request.max_records).ok().filter(|_| !request.is_renew_ack).unwrap_or(0),
        is_strict: request.share_acquire_mode == RECORD_LIMIT,
        bytes_max: usize::try_from(request.max_bytes)
            .unwrap_or(0)
            .min(allowance.as_ref().map_or(usize::MAX, Allowance::bytes_per_s)),
        wait_max: Duration::from_millis(
            u64::try_from(request.max_wait_ms).ok().filter(|_| waits).unwrap_or(0),
        )
        .min(WAIT_MAX),
    };
    if let Some(debt) = allowance.as_ref().map(Allowance::debt).filter(|debt| !debt.is_zero()) {
        (partitions, demand.wait_max) = (Vec::new(), demand.wait_max.min(debt));
    }
    let (locked, settled) = tokio::join!(turn.take(&partitions, demand), confirm(&turn, settled));
    let bytes = locked.iter().map(|locked| locked.batches.len()).sum();
    if let Some(allowance) = allowance {
        allowance.charge(bytes);
    }
    let response =
        response(&listed, &settled, locked).with_acquisition_lock_timeout_ms(signed(turn.lock_ms()));
    response.into()
}

fn response(listed: &Codes, settled: &Codes, locked: Vec<LockedRecords>) -> ShareFetchResponse {
    let empty = |id: &PartitionId| {
        fetched::PartitionData::default()
            .with_partition_index(id.index.cast_signed())
            .with_error_code(listed.get(id).copied().unwrap_or(0))
            .with_acknowledge_error_code(settled.get(id).copied().unwrap_or(0))
            .with_current_leader(
                fetched::LeaderIdAndEpoch::default().with_leader_id(-1).with_leader_epoch(-1),
            )
            .with_records(Some(bytes::Bytes::new()))
    };
    let mut all: BTreeMap<_, _> = listed.keys().chain(settled.keys()).map(|id| (*id, empty(id))).collect();
    for LockedRecords { topic_id, partition: index, batches, ranges } in locked {
        let id = PartitionId {
            topic_id: TopicId::from_slice(&topic_id).expect("the node has made the id"),
            index,
        };
        let ranges = ranges.iter().map(|range| {
            fetched::AcquiredRecords::default()
                .with_first_offset(signed_long(range.from))
                .with_last_offset(signed_long(range.to - 1))
                .with_delivery_count(range.deliveries.try_into().unwrap_or(i16::MAX))
        });
        all.insert(id, empty(&id).with_records(Some(batches)).with_acquired_records(ranges.collect()));
    }
    let topics = by_topic(all).map(|(id, all)| {
        fetched::ShareFetchableTopicResponse::default().with_topic_id(id).with_partitions(all)
    });
    ShareFetchResponse::default().with_responses(topics.collect())
}
