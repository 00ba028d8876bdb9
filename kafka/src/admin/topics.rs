//! CreateTopics and DeleteTopics, and the search for a topic that a request names.

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::copies;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::{TopicId, TopicName};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::remote;
use plimsoll_proto::v1::{self, TopicInfo};
use uuid::Uuid;

use super::settings::catalog::shown;
use super::settings::{self, Settings};
use super::{Refused, assignment, each_once};
use crate::broker::Broker;
use crate::visible::{self, CONSUMER_OFFSETS};
use crate::wire::text::{signed, text};

/// First version that tells the settings of the new topic.
const SETTINGS: i16 = 5;
/// First version that tells its id.
const IDS: i16 = 7;
/// First version of DeleteTopics with ids.
const DELETE_BY_ID: i16 = 6;
/// Message for an id that no topic has.
pub(crate) const UNKNOWN_ID: &str = "there is no topic with this id";

/// Checks that a topic can have this name.
pub(super) fn check_name(name: &str) -> Result<(), Refused> {
    TopicName::new(name)
        .map(drop)
        .map_err(|error| Refused::new(Code::InvalidTopicException, error.to_string()))
}

/// Refuses the change of a topic that no user has made.
fn missing(name: &str) -> Refused {
    if name == CONSUMER_OFFSETS {
        return Refused::new(Code::InvalidRequest, format!("{name} can only be read"));
    }
    unknown(name)
}

fn unknown(name: &str) -> Refused {
    Refused::new(Code::UnknownTopicOrPartition, format!("there is no topic {}", shown(name)))
}

/// Finds a topic in the metadata of this node.
pub(super) fn find<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a TopicInfo, Refused> {
    visible::by_name(image, name).ok_or_else(|| unknown(name))
}

/// A topic as the controllers have it, because the client may just have changed it through another node. With `may_lag`, the
/// metadata of this node suffices if it has the topic.
pub(super) async fn current(broker: &Broker, name: &str, may_lag: bool) -> Result<TopicInfo, Refused> {
    if is_internal(name) || check_name(name).is_err() {
        return Err(missing(name));
    }
    if may_lag && let Ok(topic) = find(&broker.image(), name) {
        return Ok(topic.clone());
    }
    let described = broker.controllers.call(|mut admin| {
        let request = v1::DescribeTopicRequest { name: name.to_owned() };
        async move { admin.describe_topic(request).await }
    });
    described.await?.topic.ok_or_else(|| missing(name))
}

/// Checks that the cluster has enough nodes for new partitions.
pub(super) fn check_replicas(image: &MetadataImage, replicas: u32) -> Result<(), Refused> {
    let nodes = copies::members(image.spus.values());
    if replicas > nodes {
        let message = format!("{replicas} replicas need as many nodes; {nodes} are there");
        return Err(Refused::new(Code::InvalidReplicationFactor, message));
    }
    Ok(())
}

pub(crate) async fn create(
    broker: &Broker,
    request: CreateTopicsRequest,
    version: i16,
) -> CreateTopicsResponse {
    let results =
        each_once(request.topics, |topic| topic.name.clone()).into_iter().map(|(topic, once)| async move {
            let created = match once {
                Ok(()) => create_one(broker, &topic, request.validate_only).await,
                Err(refused) => Err(refused),
            };
            created_response(topic.name.0, created, version)
        });
    CreateTopicsResponse::default().with_topics(join_all(results).await)
}

async fn create_one(broker: &Broker, topic: &CreatableTopic, only_check: bool) -> Result<TopicInfo, Refused> {
    let image = broker.image();
    check_new_name(&image, &topic.name)?;
    let Shape { partitions, replicas, nodes } = shape(&image, topic, broker.new_partitions(&image))?;
    let mut settings = Settings::default();
    for config in &topic.configs {
        let empty = || Refused::new(Code::InvalidConfig, format!("{} has no value", shown(&config.name)));
        settings.set(&config.name, config.value.as_deref().ok_or_else(empty)?)?;
    }
    let asked = settings.for_creation(&image.settings.defaults())?;
    let likely = replicas.unwrap_or_else(|| copies::default_replicas(copies::members(image.spus.values())));
    let planned = settings.new_topic(partitions, likely)?;
    if only_check {
        remote::allow(image.object_store.as_ref(), &asked).map_err(|detail| *detail)?;
        // The controllers also wait for nodes that are just starting.
        return check_replicas(&image, likely).map(|()| planned);
    }
    let refusal = if nodes.is_empty() { Refused::from } else { assignment::refusal };
    // The controllers replace each 0 by their default.
    let config = v1::TopicConfig { partitions, replicas: replicas.unwrap_or(0), ..asked };
    let (name, kafka_settings) = (topic.name.to_string(), planned.kafka_settings.clone());
    let request = v1::CreateTopicRequest { name, config: Some(config), nodes, kafka_settings, mirror: None };
    broker.controllers.create(request).await.map_err(refusal)?;
    Ok(broker.image().topic_by_name(&topic.name).cloned().unwrap_or(planned))
}

fn check_new_name(image: &MetadataImage, name: &str) -> Result<(), Refused> {
    check_name(name)?;
    if is_internal(name) {
        let why = format!("the name {name} is reserved for an internal topic");
        return Err(Refused::new(Code::InvalidTopicException, why));
    }
    match image.topic_by_name(name) {
        Some(_) => Err(Refused::new(Code::TopicAlreadyExists, format!("Topic '{name}' already exists."))),
        None => Ok(()),
    }
}

/// The partitions of a new topic.
struct Shape {
    partitions: u32,
    /// `None` for the default of the cluster.
    replicas: Option<u32>,
    /// Empty if the controllers choose.
    nodes: Vec<v1::PartitionNodes>,
}

fn shape(image: &MetadataImage, topic: &CreatableTopic, default_partitions: u32) -> Result<Shape, Refused> {
    let number = |number: i32, code, what| match u32::try_from(number) {
        _ if number == -1 => Ok(None),
        Ok(number) if number > 0 => Ok(Some(number)),
        Ok(_) | Err(_) => Err(Refused::new(code, format!("{number} is not a number of {what}"))),
    };
    let partitions = number(topic.num_partitions, Code::InvalidPartitions, "partitions")?;
    let replicas = number(topic.replication_factor.into(), Code::InvalidReplicationFactor, "replicas")?;
    let Some(first) = topic.assignments.first() else {
        return Ok(Shape {
            partitions: partitions.unwrap_or(default_partitions),
            replicas,
            nodes: Vec::new(),
        });
    };
    if partitions.or(replicas).is_some() {
        let why = "give either the nodes of each partition, or the numbers of partitions and replicas";
        return Err(Refused::new(Code::InvalidRequest, why));
    }
    let mut chosen: Vec<_> = topic.assignments.iter().collect();
    chosen.sort_by_key(|one| one.partition_index);
    if (0..).zip(&chosen).any(|(index, one)| one.partition_index != index) {
        return Err(assignment::wrong("name each partition once, counting from 0"));
    }
    let count = |items: usize| saturate::<u32>(items);
    let replicas = count(first.broker_ids.len());
    let nodes = assignment::of_new_partitions(image, chosen.iter().map(|one| &one.broker_ids[..]), replicas)?;
    Ok(Shape { partitions: count(nodes.len()), replicas: Some(replicas), nodes })
}

/// The answer for one topic.
pub(crate) fn created_response(
    name: StrBytes,
    created: Result<TopicInfo, Refused>,
    version: i16,
) -> CreatableTopicResult {
    let answer = CreatableTopicResult::default().with_name(name.into()).with_error_message(None);
    let topic = match created {
        Ok(topic) => topic,
        Err(refused) => return answer.with_error_code(refused.code).with_error_message(refused.text()),
    };
    if version < SETTINGS {
        return answer;
    }
    let config = topic.config.unwrap_or_default();
    let one = |setting: settings::Setting| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(setting.name))
            .with_value(Some(text(setting.value)))
            .with_config_source(setting.source as i8)
    };
    let answer = answer
        .with_num_partitions(signed(config.partitions))
        .with_replication_factor(saturate::<i16>(config.replicas))
        .with_configs(Some(settings::describe(&topic).into_iter().map(one).collect()));
    match TopicId::from_slice(&topic.topic_id) {
        Ok(id) if version >= IDS => answer.with_topic_id(Uuid::from_bytes(id.0)),
        Ok(_) | Err(_) => answer,
    }
}

pub(crate) async fn delete(
    broker: &Broker,
    request: DeleteTopicsRequest,
    version: i16,
) -> DeleteTopicsResponse {
    let topics = if version >= DELETE_BY_ID {
        request.topics
    } else {
        let by_name = |name| DeleteTopicState::default().with_name(Some(name));
        request.topic_names.into_iter().map(by_name).collect()
    };
    let topics = each_once(topics, |topic| (topic.name.clone(), topic.topic_id));
    let results = topics.into_iter().map(|(topic, once)| async move {
        if once.is_err() {
            return deleted_response(topic, once, version);
        }
        let topic = with_name_and_id(&broker.image(), topic);
        let deleted = delete_one(broker, &topic).await;
        deleted_response(topic, deleted, version)
    });
    DeleteTopicsResponse::default().with_responses(join_all(results).await)
}

/// A client names a topic by its name or by its id. The answer has both.
fn with_name_and_id(image: &MetadataImage, topic: DeleteTopicState) -> DeleteTopicState {
    let known = match &topic.name {
        Some(name) => image.topic_by_name(name),
        None => image.topics.get(&TopicId(*topic.topic_id.as_bytes())),
    };
    let Some(known) = known.filter(|known| !is_internal(&known.name)) else { return topic };
    let id = uuid::Uuid::from_slice(&known.topic_id).unwrap_or_default();
    topic.with_name(Some(crate::wire::text::topic(known.name.clone()))).with_topic_id(id)
}

async fn delete_one(broker: &Broker, topic: &DeleteTopicState) -> Result<(), Refused> {
    let name = topic.name.as_ref().ok_or_else(|| Refused::new(Code::UnknownTopicId, UNKNOWN_ID))?;
    if is_internal(name) || check_name(name).is_err() {
        return Err(missing(name));
    }
    let request = v1::DeleteTopicRequest { name: name.to_string() };
    let deleted = broker
        .controllers
        .call(|mut admin| {
            let request = request.clone();
            async move { admin.delete_topic(request).await }
        })
        .await?;
    broker.controllers.visible(deleted.version).await;
    Ok(())
}

/// The answer for one topic.
pub(crate) fn deleted_response(
    topic: DeleteTopicState,
    deleted: Result<(), Refused>,
    version: i16,
) -> DeletableTopicResult {
    let answer = DeletableTopicResult::default().with_name(topic.name);
    let answer = if version >= DELETE_BY_ID { answer.with_topic_id(topic.topic_id) } else { answer };
    match deleted {
        Ok(()) => answer,
        Err(refused) if version >= 5 => {
            answer.with_error_code(refused.code).with_error_message(refused.text())
        }
        Err(refused) => answer.with_error_code(refused.code),
    }
}
