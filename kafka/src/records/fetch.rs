//! Fetch: whole batches of many partitions, and a wait for enough of them.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use plimsoll_proto::ids::{LeaderEpoch, Offset, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{ErrorDetail, PartitionInfo, Reason};
use plimsoll_spu::runtime::{FetchFrom, FetchJob, Fetched};

use super::READ_COMMITTED;
use super::reading::{self, Bounds};
use crate::advertised::is_reached_like;
use crate::answer::Answer;
use crate::broker::Broker;
use crate::metadata::is_up;
use crate::topic_ids;
use crate::visible::CONSUMER_OFFSETS;
use crate::wire::text::{broker as id_of, signed, signed_long};
use crate::wire::{TopicRef, codes};

/// Largest size of the batches in one answer. A single larger batch comes whole.
const BYTES_MAX: usize = 8 << 20;
/// Longest wait that a client may ask for.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);
/// First version that names the new leader (KIP-951).
const LEADERS: i16 = 16;
/// The replica id of tools that compare replicas. They may read from each, from this version on.
const ANY_REPLICA: i32 = -2;
const FOLLOWERS: i16 = 11;

/// One partition of the request.
struct Wanted {
    /// The read, or the code with which the partition is refused.
    job: Result<FetchJob, i16>,
    /// The node from which the client should read instead.
    nearer: Option<SpuId>,
}

/// Answers when `min_bytes` have come, when a partition has an error, or after the wait of the client.
pub(crate) async fn answer(broker: &Broker, request: FetchRequest, version: i16) -> Answer {
    let (image, me) = (broker.image(), broker.me());
    let asked =
        request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |asked| (topic, asked)));
    let wanted: Vec<Wanted> =
        asked.map(|(topic, asked)| wanted(&image, me, topic, asked, &request, version)).collect();
    let is_due = wanted.iter().any(|one| one.job.is_err() || one.nearer.is_some());
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_MAX);
    let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0).clamp(1, BYTES_MAX);
    let bounds = Bounds {
        bytes_max,
        bytes_min: if is_due { 0 } else { usize::try_from(request.min_bytes).unwrap_or(0).min(bytes_max) },
        deadline: broker.host.clock.now() + wait,
        takes_empty_batch: version >= super::cleaned::EMPTY_BATCH,
    };
    let read = reading::read(broker, wanted.iter().filter_map(|one| one.job.ok()), bounds).await;
    count_traffic(broker, &wanted, &read);
    let mut read = read.into_iter().map(|result| result.map_err(|detail| code(&detail, me)));
    let mut results = wanted.iter().filter_map(|one| match one.job {
        Ok(_) => read.next(),
        Err(code) => Some(Err(code)),
    });
    let topics = request.topics.into_iter().map(|topic| {
        let indexes = topic.partitions.iter().map(|partition| partition.partition);
        (TopicRef::new(&topic.topic, topic.topic_id), indexes.zip(results.by_ref()).collect())
    });
    let mut response = response(topics.collect(), request.isolation_level == READ_COMMITTED, version);
    send_elsewhere(&mut response, wanted.iter().map(|one| one.nearer).collect());
    if version >= LEADERS {
        name_leaders(broker, &mut response);
    }
    response.into()
}

/// Counts the records that go into the answer. The reads count nothing, because they may be repeated or discarded.
fn count_traffic(broker: &Broker, wanted: &[Wanted], read: &[Result<Fetched, ErrorDetail>]) {
    let jobs = wanted.iter().filter_map(|one| Some((one.job.ok()?, one.nearer)));
    for ((job, nearer), result) in jobs.zip(read) {
        if let Ok(fetched) = result
            && !fetched.batches.is_empty()
            && nearer.is_none()
            && !crate::offsets_view::has(broker, job.partition)
        {
            broker.node.count_fetched(&job, fetched);
        }
    }
}

/// Names the leaders of the partitions that have moved, so that the client need not ask for them.
fn name_leaders(broker: &Broker, response: &mut FetchResponse) {
    let moved = [Code::NotLeaderOrFollower.code(), Code::FencedLeaderEpoch.code()];
    let (image, mut leaders) = (broker.image(), Vec::new());
    for topic in &mut response.responses {
        for data in topic.partitions.iter_mut().filter(|data| moved.contains(&data.error_code)) {
            let found = super::find_readable(&image, &topic.topic, data.partition_index).ok();
            let is_same = topic_ids::check(&image, &topic.topic, topic.topic_id).is_ok();
            let Some((.., known)) = found.filter(|(.., known)| is_same && known.leader != 0) else {
                continue;
            };
            let leader = LeaderIdAndEpoch::default().with_leader_id(id_of(SpuId(known.leader)));
            data.current_leader = leader.with_leader_epoch(signed(known.leader_epoch));
            leaders.push(SpuId(known.leader));
        }
    }
    leaders.sort_unstable();
    leaders.dedup();
    for node in super::produce::endpoints(&image, &broker.advertised, &leaders) {
        let endpoint = NodeEndpoint::default().with_node_id(node.node_id).with_host(node.host);
        response.node_endpoints.push(endpoint.with_port(node.port).with_rack(node.rack));
    }
}

/// Names the node from which the client should read a partition. `nearer` has the partitions in the same order.
fn send_elsewhere(response: &mut FetchResponse, nearer: Vec<Option<SpuId>>) {
    let partitions = response.responses.iter_mut().flat_map(|topic| topic.partitions.iter_mut());
    for (partition, nearer) in partitions.zip(nearer) {
        if let Some(replica) = nearer.filter(|_| partition.error_code == 0) {
            partition.preferred_read_replica = id_of(replica);
            partition.records = Some(Bytes::new());
        }
    }
}

/// Finds an in-sync replica in the rack of the client. `None` if this node does not lead the partition, or is in that
/// rack itself.
fn nearer(image: &MetadataImage, me: SpuId, partition: &PartitionInfo, rack: &str) -> Option<SpuId> {
    let is_near = |id: SpuId| {
        image
            .spus
            .get(&id)
            .is_some_and(|spu| spu.rack == rack && is_up(spu) && is_reached_like(image, spu, me))
    };
    if rack.is_empty() || partition.leader != me.0 || is_near(me) {
        return None;
    }
    partition.in_sync.iter().map(|id| SpuId(*id)).find(|id| is_near(*id))
}

fn wanted(
    image: &MetadataImage,
    me: SpuId,
    topic: &FetchTopic,
    asked: &FetchPartition,
    request: &FetchRequest,
    version: i16,
) -> Wanted {
    // Only the leader has the view of offsets.
    let rack = if **topic.topic == *CONSUMER_OFFSETS { "" } else { &*request.rack_id };
    let compares = version >= FOLLOWERS
        && [request.replica_id.0, request.replica_state.replica_id.0].contains(&ANY_REPLICA);
    let found =
        topic_ids::check(image, &topic.topic, topic.topic_id).map_err(|code| code.code()).and_then(|()| {
            super::find_in_epoch(image, me, &topic.topic, asked.partition, asked.current_leader_epoch)
        });
    let nearer = found.ok().and_then(|(_, known)| nearer(image, me, known, rack));
    let job = found.and_then(|(partition, known)| {
        let offset = u64::try_from(asked.fetch_offset).ok().and_then(|offset| Offset::new(offset).ok());
        Ok(FetchJob {
            partition,
            from: FetchFrom::Offset(offset.ok_or(Code::OffsetOutOfRange.code())?),
            bytes_max: usize::try_from(asked.partition_max_bytes).unwrap_or(0).max(1),
            // A replica that is not in sync may never get the next records. The client then asks the leader.
            any_replica: known.leader != me.0
                && (compares || (!rack.is_empty() && known.in_sync.contains(&me.0))),
            leader_epoch: u32::try_from(asked.current_leader_epoch).ok().map(LeaderEpoch),
            read_committed: request.isolation_level == READ_COMMITTED,
            wait_max: Duration::ZERO,
        })
    });
    Wanted { job, nearer }
}

/// Code for an offset that can't be read or deleted.
pub(super) fn code(detail: &ErrorDetail, me: SpuId) -> i16 {
    match detail.reason() {
        // The log never had this offset.
        Reason::OffsetNotAvailable if detail.requested_offset > detail.log_end => {
            Code::OffsetOutOfRange.code()
        }
        // A new leader has not confirmed its high watermark yet. "Out of range" would make the consumer reset its
        // position, and so skip records or read them again. With this code it retries.
        Reason::OffsetNotAvailable => Code::NotLeaderOrFollower.code(),
        _ => codes::data(detail, me),
    }
}

/// Partitions of a topic with their results. An error is the code for the client.
type Results = Vec<(i32, Result<Fetched, i16>)>;

/// The answer for the results of all partitions.
pub(crate) fn response(
    topics: Vec<(TopicRef, Results)>,
    committed_only: bool,
    version: i16,
) -> FetchResponse {
    let one = |(index, result): (i32, Result<Fetched, i16>)| {
        let data = PartitionData::default().with_partition_index(index);
        let aborted = result.iter().flat_map(|fetched| &fetched.aborted).map(|aborted| {
            let named = AbortedTransaction::default().with_producer_id(aborted.producer.0.into());
            named.with_first_offset(signed_long(aborted.first_offset.get()))
        });
        // As in Apache Kafka: a list for clients that ask, and an empty one for a partition that does not exist.
        let unknown = [Code::UnknownTopicOrPartition.code(), Code::UnknownTopicId.code()];
        let has_list = committed_only || result.as_ref().is_err_and(|code| unknown.contains(code));
        let data = data.with_aborted_transactions(has_list.then(|| aborted.collect()));
        match result {
            Ok(fetched) => {
                let data = data
                    .with_high_watermark(signed_long(fetched.high_watermark.get()))
                    .with_last_stable_offset(signed_long(fetched.last_stable_offset.get()))
                    .with_records(Some(fetched.batches));
                let log_start = signed_long(fetched.log_start.get());
                if version >= 5 { data.with_log_start_offset(log_start) } else { data }
            }
            Err(code) => data
                .with_error_code(codes::for_version(ApiKey::Fetch, version, code))
                .with_high_watermark(-1)
                .with_last_stable_offset(-1)
                .with_records(Some(Bytes::new())),
        }
    };
    let topic = |(topic, results): (TopicRef, Results)| {
        FetchableTopicResponse::default()
            .with_topic(topic.name)
            .with_topic_id(topic.id)
            .with_partitions(results.into_iter().map(one).collect())
    };
    FetchResponse::default().with_responses(topics.into_iter().map(topic).collect())
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{SpuInfo, SpuState};

    use super::*;

    #[test]
    fn a_client_reads_in_its_rack_if_a_copy_there_is_in_sync() {
        let spu = |id: u32, rack: &str, state: SpuState| {
            let (rack, kafka_address) = (rack.to_owned(), format!("node-{id}:9092"));
            let info = SpuInfo { spu_id: id, rack, kafka_address, state: state.into(), ..SpuInfo::default() };
            (SpuId(id), info)
        };
        let spus = [
            spu(1, "a", SpuState::Online),
            spu(2, "b", SpuState::Online),
            spu(3, "c", SpuState::Online),
            spu(4, "d", SpuState::Offline),
        ];
        let image = MetadataImage { spus: spus.into(), ..MetadataImage::empty() };
        let partition = PartitionInfo { leader: 1, in_sync: vec![1, 2, 4], ..PartitionInfo::default() };
        for (rack, expected) in [("", None), ("a", None), ("b", Some(2)), ("c", None), ("d", None)] {
            assert_eq!(nearer(&image, SpuId(1), &partition, rack), expected.map(SpuId), "{rack}");
            assert_eq!(nearer(&image, SpuId(2), &partition, rack), None, "it does not lead");
        }
    }

    #[test]
    fn the_nearer_node_comes_without_records() {
        let topics =
            vec![(TopicRef::default(), vec![(0, Ok(Fetched::default())), (1, Ok(Fetched::default()))])];
        let mut answer = response(topics, false, 11);
        send_elsewhere(&mut answer, vec![None, Some(SpuId(2))]);
        let named: Vec<i32> =
            answer.responses[0].partitions.iter().map(|one| one.preferred_read_replica.0).collect();
        assert_eq!(named, [-1, 2]);
    }

    #[test]
    fn only_an_offset_behind_the_log_resets_a_consumer() {
        for (requested_offset, expected) in [(11, Code::OffsetOutOfRange), (10, Code::NotLeaderOrFollower)] {
            let detail = ErrorDetail::not_written(Reason::OffsetNotAvailable, "");
            let detail = ErrorDetail { requested_offset, log_end: 10, ..detail };
            assert_eq!(code(&detail, SpuId(1)), expected.code(), "{requested_offset}");
        }
    }
}
