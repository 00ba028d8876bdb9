//! FindCoordinator: the node that a group or a transactional id belongs to.

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::group::{OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::TopicConfig;

use super::when_loaded;
use crate::advertised::Advertised;
use crate::broker::Broker;
use crate::wire::text::{broker as id_of, text};

/// First version that can ask for several groups.
const SEVERAL: i16 = 4;
/// Kinds of keys.
const GROUP: i8 = 0;
pub(crate) const TRANSACTIONAL_ID: i8 = 1;

/// Node and address, or the code and the reason why there is none.
pub(crate) type Found = Result<(SpuId, StrBytes, i32), (Code, &'static str)>;

pub(crate) async fn answer(
    broker: &Broker,
    request: FindCoordinatorRequest,
    version: i16,
) -> FindCoordinatorResponse {
    let keys = if version >= SEVERAL { request.coordinator_keys } else { vec![request.key] };
    let found = keys.into_iter().map(|key| async {
        let found = find(broker, &key, request.key_type).await;
        (key, found)
    });
    response(join_all(found).await, version)
}

/// The answer for these groups.
pub(crate) fn response(found: Vec<(StrBytes, Found)>, version: i16) -> FindCoordinatorResponse {
    let one = |(key, found): (StrBytes, Found)| {
        let answer = Coordinator::default().with_key(key);
        match found {
            Ok((spu, host, port)) => answer.with_node_id(id_of(spu)).with_host(host).with_port(port),
            Err((code, why)) => answer
                .with_error_code(code.code())
                .with_error_message(Some(StrBytes::from_static_str(why)))
                .with_node_id(BrokerId(-1))
                .with_port(-1),
        }
    };
    let mut all: Vec<Coordinator> = found.into_iter().map(one).collect();
    if version >= SEVERAL {
        return FindCoordinatorResponse::default().with_coordinators(all);
    }
    let only = all.pop().unwrap_or_default();
    let answer = FindCoordinatorResponse::default()
        .with_error_code(only.error_code)
        .with_node_id(only.node_id)
        .with_host(only.host)
        .with_port(only.port);
    if version >= 1 { answer.with_error_message(only.error_message) } else { answer }
}

async fn find(broker: &Broker, key: &str, key_type: i8) -> Found {
    let none = (Code::CoordinatorNotAvailable, "no node is the coordinator now");
    if ![GROUP, TRANSACTIONAL_ID].contains(&key_type) {
        return Err((Code::InvalidRequest, "only groups and transactional ids have a coordinator"));
    }
    if broker.image().topic_by_name(OFFSETS_TOPIC).is_none() {
        // The first group of the cluster. Another node may create the topic at the same time.
        let _ = broker.controllers.create_topic(OFFSETS_TOPIC, TopicConfig::default()).await;
        // Clients take it for an error if the coordinator is not ready yet.
        drop(when_loaded(broker, || broker.groups.describe_kafka(key)).await);
    }
    leader(&broker.image(), &broker.advertised, key).ok_or(none)
}

fn leader(image: &MetadataImage, advertised: &Advertised, group: &str) -> Option<(SpuId, StrBytes, i32)> {
    let topic = image.topic_by_name(OFFSETS_TOPIC)?;
    let index = coordinator_partition(group, u32::try_from(topic.partitions.len()).ok()?);
    let leader = topic.partitions.iter().find(|partition| partition.index == index)?.leader;
    let (host, port) = advertised.endpoint(image.spus.get(&SpuId(leader))?)?;
    Some((SpuId(leader), host, port))
}

/// A readable id for a new member.
pub(crate) fn member_id(broker: &Broker, client: &str) -> String {
    let random = hex::encode(broker.host.random.id16());
    text(format!("{client}-{random}")).to_string()
}
