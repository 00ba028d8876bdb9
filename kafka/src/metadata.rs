//! Nodes and topics as Kafka clients see them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};
use plimsoll_proto::ids::{SpuId, TopicId, TopicName};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, SpuState, TopicConfig};

use crate::advertised::Advertised;
use crate::broker::Broker;
use crate::client::Sight;
use crate::operations;
use crate::visible::{self, CONSUMER_OFFSETS};
use crate::wire::text::{broker as id_of, signed, text, topic as name_of};

/// First version that can ask for no topic at all. Before, an empty list stands for all topics.
const NONE_IS_NONE: i16 = 1;
/// First version with the ids of topics.
const TOPIC_IDS: i16 = 10;
/// First version in which a topic of the answer may have no name.
const NULL_NAMES: i16 = 12;
/// Longest wait for new topics.
const CREATED_WAIT_MAX: Duration = Duration::from_secs(5);

/// Splits an address.
pub(crate) fn host_and_port(address: &str) -> Option<(StrBytes, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((text(host), port.parse().ok()?))
}

/// The name by which a client asks for a topic; `None` if it asks by the id. The Java client then sends an empty name.
pub(crate) fn asked_name(topic: &MetadataRequestTopic) -> Option<&str> {
    topic.name.as_ref().filter(|_| topic.topic_id.is_nil()).map(|name| name.as_str())
}

/// Answers with the metadata. Creates missing topics if the client and the settings want it.
pub(crate) async fn answer(
    broker: &Broker,
    mut request: MetadataRequest,
    version: i16,
    sight: Sight,
) -> MetadataResponse {
    let all = request.topics.as_ref().is_none_or(|topics| topics.is_empty() && version < NONE_IS_NONE);
    let (mut wanted, mut seen) = (request.topics.take().filter(|_| !all), BTreeSet::new());
    if let Some(wanted) = &mut wanted {
        wanted.retain(|topic| seen.insert((topic.name.clone(), topic.topic_id)));
    }
    if request.allow_auto_topic_creation {
        create_missing(broker, wanted.as_deref().unwrap_or_default()).await;
    }
    let answer = response(&broker.image(), broker.me(), &broker.advertised, wanted.as_deref(), version);
    operations::add_to(answer, &request, &sight)
}

async fn create_missing(broker: &Broker, wanted: &[MetadataRequestTopic]) {
    let image = broker.image();
    let names = wanted.iter().filter_map(asked_name);
    // A lag monitor may start before the first group.
    if names.clone().any(|name| name == CONSUMER_OFFSETS) && image.topic_by_name(OFFSETS_TOPIC).is_none() {
        let created = broker.controllers.create_topic(OFFSETS_TOPIC, TopicConfig::default());
        drop(broker.host.clock.timeout(CREATED_WAIT_MAX, created).await);
    }
    let missing = names.filter(|name| is_valid(name) && image.topic_by_name(name).is_none());
    if !broker.creates_topics(&image) {
        // A node that has just started knows no topic yet.
        return missing.filter(|_| image.version.0 > 0).for_each(|name| broker.missing_topics.report(name));
    }
    let config = TopicConfig { partitions: broker.new_partitions(&image), ..TopicConfig::default() };
    let created = join_all(missing.map(|name| broker.controllers.create_topic(name, config)));
    // A topic that can't be created stays unknown in the answer. The controllers go on if this wait ends.
    drop(broker.host.clock.timeout(CREATED_WAIT_MAX, created).await);
}

/// True if clients can create a topic with this name.
fn is_valid(name: &str) -> bool {
    !is_internal(name) && TopicName::new(name).is_ok()
}

/// The metadata for these topics; `None` stands for all.
pub(crate) fn response(
    image: &MetadataImage,
    me: SpuId,
    advertised: &Advertised,
    wanted: Option<&[MetadataRequestTopic]>,
    version: i16,
) -> MetadataResponse {
    let topics = match wanted {
        Some(wanted) => wanted.iter().map(|wanted| one_topic(image, advertised, wanted, version)).collect(),
        None => {
            image.topics.values().filter_map(|topic| known_topic(image, advertised, topic, version)).collect()
        }
    };
    MetadataResponse::default()
        .with_brokers(brokers(image, me, advertised))
        .with_cluster_id((version >= 2).then(|| text(image.cluster_id.to_string())))
        .with_controller_id(if version >= 1 { id_of(me) } else { BrokerId(-1) })
        .with_topics(topics)
}

/// Names this node if no other is up: librdkafka never connects again after an answer without nodes.
fn brokers(image: &MetadataImage, me: SpuId, advertised: &Advertised) -> Vec<MetadataResponseBroker> {
    let broker = |spu: &v1::SpuInfo| {
        let (host, port) = advertised.endpoint(spu)?;
        let rack = (!spu.rack.is_empty()).then(|| text(spu.rack.clone()));
        let broker = MetadataResponseBroker::default().with_node_id(id_of(SpuId(spu.spu_id)));
        Some(broker.with_host(host).with_port(port).with_rack(rack))
    };
    let up: Vec<_> = image.spus.values().filter(|spu| is_up(spu)).filter_map(broker).collect();
    if up.is_empty() { image.spus.get(&me).and_then(broker).into_iter().collect() } else { up }
}

/// A node that Kafka clients should connect to.
pub(crate) fn is_up(spu: &v1::SpuInfo) -> bool {
    !matches!(spu.state(), SpuState::Offline | SpuState::Unspecified)
}

fn one_topic(
    image: &MetadataImage,
    advertised: &Advertised,
    wanted: &MetadataRequestTopic,
    version: i16,
) -> MetadataResponseTopic {
    let found = match asked_name(wanted) {
        Some(name) => visible::by_name(image, name),
        None => image.topics.get(&TopicId(*wanted.topic_id.as_bytes())),
    };
    if let Some(known) = found.and_then(|topic| known_topic(image, advertised, topic, version)) {
        return known;
    }
    let code = asked_name(wanted).map_or(Code::UnknownTopicId, code_of_missing);
    let missing = MetadataResponseTopic::default()
        .with_error_code(code.code())
        .with_is_internal(asked_name(wanted) == Some(CONSUMER_OFFSETS))
        .with_name(answered_name(wanted, version));
    if version >= TOPIC_IDS { missing.with_topic_id(wanted.topic_id) } else { missing }
}

/// If no topic can have the name, clients give up at once instead of waiting for it.
pub(crate) fn code_of_missing(name: &str) -> Code {
    if name == CONSUMER_OFFSETS || is_valid(name) {
        Code::UnknownTopicOrPartition
    } else {
        Code::InvalidTopicException
    }
}

/// The name in the answer for a topic that was not found.
pub(crate) fn answered_name(
    wanted: &MetadataRequestTopic,
    version: i16,
) -> Option<kafka_protocol::messages::TopicName> {
    asked_name(wanted).or((version < NULL_NAMES).then_some("")).map(name_of)
}

fn known_topic(
    image: &MetadataImage,
    advertised: &Advertised,
    topic: &v1::TopicInfo,
    version: i16,
) -> Option<MetadataResponseTopic> {
    let name = visible::name_of(topic)?;
    let partitions =
        topic.partitions.iter().map(|partition| one_partition(image, advertised, partition, version));
    let known = MetadataResponseTopic::default()
        .with_name(Some(name_of(name)))
        .with_is_internal(name == CONSUMER_OFFSETS)
        .with_partitions(partitions.collect());
    Some(if version >= TOPIC_IDS { known.with_topic_id(visible::id_of(topic)) } else { known })
}

pub(crate) fn one_partition(
    image: &MetadataImage,
    advertised: &Advertised,
    partition: &v1::PartitionInfo,
    version: i16,
) -> MetadataResponsePartition {
    let leads =
        image.spus.get(&SpuId(partition.leader)).is_some_and(|spu| advertised.endpoint(spu).is_some());
    let leader = if leads { SpuId(partition.leader) } else { SpuId(0) };
    let code = match (partition.leader, leads) {
        (0, _) => Code::LeaderNotAvailable.code(),
        (_, true) => 0,
        (_, false) => Code::ListenerNotFound.code(),
    };
    let ids = |ids: &mut dyn Iterator<Item = u32>| ids.map(|id| id_of(SpuId(id))).collect::<Vec<_>>();
    let replicas = || partition.replicas.iter().map(|replica| replica.spu_id);
    let is_down = |id: &u32| !image.spus.get(&SpuId(*id)).is_some_and(is_up);
    let described = MetadataResponsePartition::default()
        .with_error_code(code)
        .with_partition_index(signed(partition.index))
        .with_leader_id(id_of(leader))
        .with_replica_nodes(ids(&mut replicas()))
        .with_isr_nodes(ids(&mut partition.in_sync.iter().copied()));
    let described = if version >= 5 {
        described.with_offline_replicas(ids(&mut replicas().filter(is_down)))
    } else {
        described
    };
    if version >= 7 { described.with_leader_epoch(signed(partition.leader_epoch)) } else { described }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_counts_as_offline_names_itself_if_no_other_is_up() {
        let mut image = MetadataImage::empty();
        for (spu_id, state) in [(1, SpuState::Offline), (2, SpuState::Online)] {
            let spu = v1::SpuInfo {
                spu_id,
                state: state.into(),
                kafka_address: "node:9092".to_owned(),
                ..Default::default()
            };
            image.spus.insert(SpuId(spu_id), spu);
            let named = brokers(&image, SpuId(1), &Advertised::default());
            assert_eq!(named.iter().map(|it| it.node_id).collect::<Vec<_>>(), [id_of(SpuId(spu_id))]);
        }
    }

    #[test]
    fn a_name_that_no_topic_can_have_is_told_from_a_missing_topic() {
        for (name, expected) in
            [("missing", Code::UnknownTopicOrPartition), ("no$topic", Code::InvalidTopicException)]
        {
            let wanted = MetadataRequestTopic::default().with_name(Some(name_of(name)));
            let answer =
                response(&MetadataImage::empty(), SpuId(1), &Advertised::default(), Some(&[wanted]), 12);
            assert_eq!(answer.topics[0].error_code, expected.code(), "{name}");
        }
    }
}
