//! The settings, the sizes and the ACLs of the source.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    DescribeAclsRequest, DescribeConfigsRequest, DescribeLogDirsRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::{Layout, Source, check, metadata_request};
use crate::MirrorError;

const TOPIC: i8 = 2;
/// In a filter for ACLs.
const ANY: i8 = 1;
/// The origin of a value that was given to the topic itself.
const OF_TOPIC: i8 = 1;
const TOPICS_AT_ONCE: usize = 200;

pub(crate) struct SourceSetting {
    pub(crate) name: String,
    pub(crate) value: String,
    /// False for a default of the source.
    pub(crate) is_own: bool,
}

/// The values that act in each topic, or `only` one of them.
pub(crate) async fn settings(
    source: &Source,
    layout: &Layout,
    topics: &[String],
    only: Option<&'static str>,
) -> Result<BTreeMap<String, Result<Vec<SourceSetting>, MirrorError>>, MirrorError> {
    let keys = only.map(|name| vec![StrBytes::from_static_str(name)]);
    let mut all = BTreeMap::new();
    for some in topics.chunks(TOPICS_AT_ONCE) {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_configuration_keys(keys.clone());
        let resources = some
            .iter()
            .map(|name| resource.clone().with_resource_name(StrBytes::from_string(name.clone())))
            .collect();
        for result in source
            .call(&layout.brokers[0], |_| DescribeConfigsRequest::default().with_resources(resources))
            .await?
            .results
        {
            let values = result.configs.into_iter().filter_map(|it| {
                Some(SourceSetting {
                    name: it.name.to_string(),
                    value: it.value?.to_string(),
                    is_own: it.config_source == OF_TOPIC,
                })
            });
            all.insert(
                result.resource_name.to_string(),
                check(result.error_code, "reading its settings").map(|()| values.collect()),
            );
        }
    }
    Ok(all)
}

/// The topics whose records or settings the mirror's user may not read. Kafka tells that from version 2.3 on.
pub(crate) async fn forbidden(
    source: &Source,
    layout: &Layout,
    topics: &[String],
) -> Result<Vec<String>, MirrorError> {
    const WITH_OPERATIONS: i16 = 8;
    const NOT_TOLD: i32 = i32::MIN;
    const READ_AND_DESCRIBE_CONFIGS: i32 = 1 << 3 | 1 << 10;
    let named = |name: &String| {
        MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string(name.clone()))))
    };
    let request = metadata_request().with_topics(Some(topics.iter().map(named).collect()));
    let answer = source
        .call(&layout.brokers[0], |version| {
            request.with_include_topic_authorized_operations(version >= WITH_OPERATIONS)
        })
        .await?;
    let is_short = |allowed: i32| allowed != NOT_TOLD && !allowed & READ_AND_DESCRIBE_CONFIGS != 0;
    let found =
        answer.topics.into_iter().filter(|it| it.error_code == 0 && is_short(it.topic_authorized_operations));
    Ok(found.filter_map(|topic| Some(topic.name?.to_string())).collect())
}

/// Bytes of the largest replica, by topic and partition.
pub(crate) async fn sizes(
    source: &Source,
    layout: &Layout,
) -> Result<BTreeMap<String, BTreeMap<i32, u64>>, MirrorError> {
    let mut all = BTreeMap::<String, BTreeMap<i32, u64>>::new();
    for address in &layout.brokers {
        let answer = source.call(address, |_| DescribeLogDirsRequest::default().with_topics(None)).await?;
        if answer.results.is_empty() {
            return Err(MirrorError::Settings("the source does not tell the sizes of its logs".to_owned()));
        }
        for topic in answer.results.into_iter().flat_map(|folder| folder.topics) {
            for partition in topic.partitions {
                let bytes = all
                    .entry(topic.name.to_string())
                    .or_default()
                    .entry(partition.partition_index)
                    .or_default();
                *bytes = u64::try_from(partition.partition_size).unwrap_or(0).max(*bytes);
            }
        }
    }
    Ok(all)
}

pub(crate) async fn acls(source: &Source, layout: &Layout) -> Result<Vec<AclCreation>, MirrorError> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let answer = source.call(&layout.brokers[0], |_| request).await?;
    if answer.error_code != Code::SecurityDisabled.code() {
        check(answer.error_code, "reading ACLs, which --without-acls leaves out")?;
    }
    let all = answer.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
                .with_resource_pattern_type(resource.pattern_type)
                .with_principal(acl.principal.clone())
                .with_host(acl.host.clone())
                .with_operation(acl.operation)
                .with_permission_type(acl.permission_type)
        })
    });
    Ok(all.collect())
}
