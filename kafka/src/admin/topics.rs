//! CreateTopics and DeleteTopics.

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
use plimsoll_proto::feature::Feature;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::{TopicId, TopicName};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, AlterTopicRequest, TopicConfig};
use uuid::Uuid;

use super::configs::source;
use super::{Refused, settings};
use crate::broker::Broker;
use crate::metadata::is_up;
use crate::wire::text::{signed, text};

/// First version that tells the settings of the new topic.
const SETTINGS: i16 = 5;
/// First version that tells its id.
const IDS: i16 = 7;
/// First version of DeleteTopics with ids.
const DELETE_BY_ID: i16 = 6;
/// Message for an id that no topic has.
pub(crate) const UNKNOWN_ID: &str = "there is no topic with this id";

pub(crate) async fn create(
    broker: &Broker,
    request: CreateTopicsRequest,
    version: i16,
) -> CreateTopicsResponse {
    let only_check = request.validate_only;
    let one = |topic: CreatableTopic| async move {
        let created = create_one(broker, &topic, only_check).await;
        created_response(topic.name.0, created, version)
    };
    CreateTopicsResponse::default().with_topics(join_all(request.topics.into_iter().map(one)).await)
}

async fn create_one(
    broker: &Broker,
    topic: &CreatableTopic,
    only_check: bool,
) -> Result<v1::TopicInfo, Refused> {
    let config = wanted(topic, broker.default_partitions)?;
    let image = broker.image();
    image.feature_level.allow_topic_limit(config.retention_topic_bytes).map_err(|detail| *detail)?;
    if image.topic_by_name(&topic.name).is_some() {
        return Err(Refused::new(Code::TopicAlreadyExists, format!("topic {} exists", &*topic.name)));
    }
    if only_check {
        TopicName::new(topic.name.to_string())
            .map_err(|error| Refused::new(Code::InvalidTopicException, error.to_string()))?;
        let may_wait = image.feature_level.has(Feature::WaitingReplicas);
        let nodes = copies::members(image.spus.values().filter(|spu| may_wait || is_up(spu)));
        if config.replicas > nodes {
            let message = format!("{} replicas need as many nodes; {nodes} are there", config.replicas);
            return Err(Refused::new(Code::InvalidReplicationFactor, message));
        }
        return Ok(v1::TopicInfo { config: Some(config), ..v1::TopicInfo::default() });
    }
    broker.controllers.create_topic(&topic.name, config).await?;
    let made = broker.image().topic_by_name(&topic.name).cloned();
    Ok(made.unwrap_or_else(|| v1::TopicInfo { config: Some(config), ..v1::TopicInfo::default() }))
}

fn wanted(topic: &CreatableTopic, default_partitions: u32) -> Result<TopicConfig, Refused> {
    if !topic.assignments.is_empty() {
        let message =
            "the controllers place the replicas; give the number of partitions and replicas instead";
        return Err(Refused::new(Code::InvalidReplicaAssignment, message));
    }
    let number = |number: i32, default, code, what| match number {
        -1 => Ok(default),
        number => match u32::try_from(number) {
            Ok(number) if number > 0 => Ok(number),
            Ok(_) | Err(_) => Err(Refused::new(code, format!("{number} is not a number of {what}"))),
        },
    };
    let partitions = number(topic.num_partitions, default_partitions, Code::InvalidPartitions, "partitions")?;
    // The controllers replace 0 by their default.
    let replicas = number(topic.replication_factor.into(), 0, Code::InvalidReplicationFactor, "replicas")?;
    let mut change = AlterTopicRequest::default();
    for config in &topic.configs {
        settings::set(&mut change, &config.name, config.value.as_deref())?;
    }
    Ok(settings::new_topic(partitions, replicas, change))
}

/// The answer for one topic.
pub(crate) fn created_response(
    name: StrBytes,
    created: Result<v1::TopicInfo, Refused>,
    version: i16,
) -> CreatableTopicResult {
    let answer = CreatableTopicResult::default().with_name(name.into());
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
            .with_config_source(source(setting.is_default))
    };
    let answer = answer
        .with_num_partitions(signed(config.partitions))
        .with_replication_factor(i16::try_from(config.replicas).unwrap_or(i16::MAX))
        .with_configs(Some(settings::describe(&config).into_iter().map(one).collect()));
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
    let one = |topic: DeleteTopicState| async move {
        let topic = with_name_and_id(&broker.image(), topic);
        let deleted = delete_one(broker, &topic).await;
        deleted_response(topic, deleted, version)
    };
    DeleteTopicsResponse::default().with_responses(join_all(topics.into_iter().map(one)).await)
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
    let name = topic.name.as_ref().map(|name| name.to_string()).filter(|name| !is_internal(name));
    let name = name.ok_or_else(|| Refused::new(Code::UnknownTopicId, UNKNOWN_ID))?;
    let request = v1::DeleteTopicRequest { name };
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
