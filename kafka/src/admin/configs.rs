//! DescribeConfigs, AlterConfigs and IncrementalAlterConfigs: settings of topics, and a few of the nodes.

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs_response,
    incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::v1::{AlterTopicRequest, TopicConfig};

use super::Refused;
use super::settings::{self, Kind, Setting};
use crate::broker::Broker;
use crate::wire::text::text;

/// Kinds of resources.
const TOPIC: i8 = 2;
const NODE: i8 = 4;
/// Sources of a value.
const OF_TOPIC: i8 = 1;
const OF_NODE: i8 = 4;
const DEFAULT: i8 = 5;
/// Changes of a value.
const SET: i8 = 0;
const RESET: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
/// First version with the kind of a value.
const KINDS: i16 = 3;

/// Source of a setting of a topic.
pub(super) fn source(is_default: bool) -> i8 {
    if is_default { DEFAULT } else { OF_TOPIC }
}

pub(crate) fn describe(
    broker: &Broker,
    request: DescribeConfigsRequest,
    version: i16,
) -> DescribeConfigsResponse {
    let synonyms = request.include_synonyms;
    let one = |resource: DescribeConfigsResource| {
        let mut found = settings_of(broker, resource.resource_type, &resource.resource_name);
        if let (Ok(all), Some(keys)) = (&mut found, &resource.configuration_keys) {
            all.retain(|setting| keys.iter().any(|key| **key == *setting.name));
        }
        described_response(resource, found, synonyms, version)
    };
    DescribeConfigsResponse::default().with_results(request.resources.into_iter().map(one).collect())
}

fn settings_of(broker: &Broker, kind: i8, name: &str) -> Result<Vec<Setting>, Refused> {
    match kind {
        TOPIC => Ok(settings::describe(&config_of(broker, name)?)),
        NODE if name == broker.me().to_string() => Ok(of_node(broker)),
        NODE => Err(Refused::new(Code::InvalidRequest, format!("this is node {}, not {name}", broker.me()))),
        _ => Err(Refused::new(Code::InvalidRequest, "only topics and nodes have settings")),
    }
}

fn config_of(broker: &Broker, name: &str) -> Result<TopicConfig, Refused> {
    let image = broker.image();
    let topic = image.topic_by_name(name).filter(|topic| !is_internal(&topic.name));
    let missing = || Refused::new(Code::UnknownTopicOrPartition, format!("there is no topic {name}"));
    Ok(topic.ok_or_else(missing)?.config.unwrap_or_default())
}

/// Settings of a node that Kafka's tools look at.
fn of_node(broker: &Broker) -> Vec<Setting> {
    let setting = |name, value: &str, kind| Setting { name, value: value.to_owned(), is_default: true, kind };
    let me = broker.image().spus.get(&broker.me()).cloned().unwrap_or_default();
    let protocol = if broker.host.network.tls().is_some() { "SSL" } else { "PLAINTEXT" };
    vec![
        setting("advertised.listeners", &format!("{protocol}://{}", me.kafka_address), Kind::Text),
        setting("auto.create.topics.enable", &broker.auto_create_topics.to_string(), Kind::Text),
        setting("broker.id", &broker.me().to_string(), Kind::Int),
        setting("broker.rack", &me.rack, Kind::Text),
        setting("compression.type", "producer", Kind::Text),
        setting("log.cleanup.policy", "delete", Kind::List),
        setting("log.message.timestamp.type", "CreateTime", Kind::Text),
        setting("log.retention.bytes", "-1", Kind::Long),
        setting("log.retention.ms", "-1", Kind::Long),
        setting("message.max.bytes", "1048576", Kind::Int),
        setting("num.partitions", &broker.default_partitions.to_string(), Kind::Int),
    ]
}

/// The answer for one resource.
pub(crate) fn described_response(
    resource: DescribeConfigsResource,
    found: Result<Vec<Setting>, Refused>,
    synonyms: bool,
    version: i16,
) -> DescribeConfigsResult {
    let is_topic = resource.resource_type == TOPIC;
    let one = |setting: Setting| {
        let source = if is_topic { source(setting.is_default) } else { OF_NODE };
        let (name, value) = (StrBytes::from_static_str(setting.name), Some(text(setting.value)));
        let same = DescribeConfigsSynonym::default()
            .with_name(name.clone())
            .with_value(value.clone())
            .with_source(source);
        let answer = DescribeConfigsResourceResult::default()
            .with_name(name)
            .with_value(value)
            .with_read_only(!is_topic)
            .with_config_source(source)
            .with_synonyms(if synonyms { vec![same] } else { Vec::new() });
        if version >= KINDS { answer.with_config_type(setting.kind as i8) } else { answer }
    };
    let answer = DescribeConfigsResult::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name);
    match found {
        Ok(all) => answer.with_configs(all.into_iter().map(one).collect()),
        Err(refused) => answer.with_error_code(refused.code).with_error_message(refused.text()),
    }
}

/// Replaces all settings. Those that are not named get their defaults.
pub(crate) async fn alter(broker: &Broker, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let only_check = request.validate_only;
    let responses = request.resources.into_iter().map(|resource| async move {
        let change = replaced(broker, resource.resource_type, &resource.resource_name, &resource.configs);
        let altered = apply(broker, change, only_check).await;
        let answer = alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name);
        match altered {
            Ok(()) => answer,
            Err(refused) => answer.with_error_code(refused.code).with_error_message(refused.text()),
        }
    });
    AlterConfigsResponse::default().with_responses(join_all(responses).await)
}

fn replaced(
    broker: &Broker,
    kind: i8,
    name: &str,
    configs: &[kafka_protocol::messages::alter_configs_request::AlterableConfig],
) -> Result<AlterTopicRequest, Refused> {
    only_topics(kind)?;
    let before = config_of(broker, name)?;
    let mut change = settings::defaults(name, &before);
    for config in configs {
        settings::set(&mut change, &config.name, config.value.as_deref())?;
    }
    settings::complete(&mut change, &before);
    Ok(change)
}

/// Changes only the settings that are named.
pub(crate) async fn alter_some(
    broker: &Broker,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let only_check = request.validate_only;
    let responses = request.resources.into_iter().map(|resource| async move {
        let change = changed(broker, resource.resource_type, &resource.resource_name, &resource.configs);
        let altered = apply(broker, change, only_check).await;
        let answer = incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name);
        match altered {
            Ok(()) => answer,
            Err(refused) => answer.with_error_code(refused.code).with_error_message(refused.text()),
        }
    });
    IncrementalAlterConfigsResponse::default().with_responses(join_all(responses).await)
}

fn changed(
    broker: &Broker,
    kind: i8,
    name: &str,
    configs: &[kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig],
) -> Result<AlterTopicRequest, Refused> {
    only_topics(kind)?;
    let before = config_of(broker, name)?;
    let mut change = AlterTopicRequest { name: name.to_owned(), ..AlterTopicRequest::default() };
    for config in configs {
        let value = config.value.as_deref();
        match config.config_operation {
            SET => settings::set(&mut change, &config.name, value)?,
            RESET => settings::set(&mut change, &config.name, None)?,
            kind @ (APPEND | SUBTRACT) => {
                let values = value.unwrap_or_default();
                let list = settings::edited_list(&before, &config.name, values, kind == APPEND)?;
                settings::set(&mut change, &config.name, Some(&list))?;
            }
            other => {
                return Err(Refused::new(Code::InvalidRequest, format!("there is no operation {other}")));
            }
        }
    }
    settings::complete(&mut change, &before);
    Ok(change)
}

fn only_topics(kind: i8) -> Result<(), Refused> {
    if kind == TOPIC {
        return Ok(());
    }
    Err(Refused::new(
        Code::InvalidRequest,
        "only settings of topics can be changed; a node reads its own at the start",
    ))
}

async fn apply(
    broker: &Broker,
    change: Result<AlterTopicRequest, Refused>,
    only_check: bool,
) -> Result<(), Refused> {
    let change = change?;
    // A controller of an earlier version would ignore the limit.
    let limit = change.retention_topic_bytes.unwrap_or(0);
    broker.image().feature_level.allow_topic_limit(limit).map_err(|detail| *detail)?;
    if only_check {
        return Ok(());
    }
    let altered = broker
        .controllers
        .call(|mut admin| {
            let change = change.clone();
            async move { admin.alter_topic(change).await }
        })
        .await?;
    broker.controllers.visible(altered.version).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::CreateTopicsRequest;
    use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
    use plimsoll_proto::feature::{FeatureLevel, RAISE_COMMAND};

    use super::*;
    use crate::testing::{TOPIC, TestBroker};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_limit_of_a_topic_waits_for_its_feature_level() {
        let test = TestBroker::start().await;
        let setting = CreatableTopicConfig::default()
            .with_name(text("plimsoll.retention.topic.bytes".to_owned()))
            .with_value(Some(text("1000".to_owned())));
        let topic = CreatableTopic::default()
            .with_name(text("new".to_owned()).into())
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(vec![setting]);
        let create = |only_check| {
            let request = CreateTopicsRequest::default()
                .with_topics(vec![topic.clone()])
                .with_validate_only(only_check);
            crate::admin::topics::create(&test.broker, request, 5)
        };
        let change = AlterTopicRequest {
            name: TOPIC.to_owned(),
            retention_topic_bytes: Some(1000),
            ..Default::default()
        };
        for only_check in [false, true] {
            assert_eq!(create(only_check).await.topics[0].error_code, Code::PolicyViolation.code());
            let refused = apply(&test.broker, Ok(change.clone()), only_check).await.expect_err("level 1");
            assert!(
                refused.code == Code::PolicyViolation.code() && refused.message.contains(RAISE_COMMAND),
                "{refused:?}"
            );
        }
        let mut image = (*test.broker.image()).clone();
        (image.feature_level, image.version.0) = (FeatureLevel::NEWEST, image.version.0 + 1);
        test.broker.node.apply_metadata(image.into());
        assert_eq!(create(true).await.topics[0].error_code, 0);
        assert_eq!(apply(&test.broker, Ok(change), true).await, Ok(()));
    }
}
