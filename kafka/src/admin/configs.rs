//! DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources: settings of topics, nodes and groups.

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, ListConfigResourcesRequest,
    ListConfigResourcesResponse, alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::access::Resource;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::mirror::PARTED_AT;
use plimsoll_proto::settings::kafka::named;
use plimsoll_proto::v1::{ListMirrorsRequest, ListMirrorsResponse, Reason};
use plimsoll_proto::{remote, topic};

use super::settings::catalog::{Kind, shown};
use super::settings::{self, Setting, Settings, Source};
use super::{Refused, cluster_settings, code_and_message, each_once, node_settings, topics};
use crate::broker::Broker;
use crate::client::Sight;
use crate::metadata::is_up;
use crate::visible;
use crate::wire::text::text;

/// Kinds of resources.
pub(crate) const TOPIC: i8 = 2;
const NODE: i8 = 4;
const LOGGERS: i8 = 8;
const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;
/// Changes of a value.
pub(crate) const SET: i8 = 0;
const RESET: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
/// First version with the kind of a value.
const KINDS: i16 = 3;
/// Attempts to change a topic while other clients change it, too.
const ATTEMPTS: u32 = 10;

pub(crate) async fn describe(
    broker: &Broker,
    sight: &Sight,
    request: DescribeConfigsRequest,
    version: i16,
) -> DescribeConfigsResponse {
    let synonyms = request.include_synonyms;
    let wants_parting = |resource: &DescribeConfigsResource| {
        resource.resource_type == TOPIC
            && resource.configuration_keys.iter().flatten().any(|key| **key == *PARTED_AT)
    };
    let mut mirrors = Ok(ListMirrorsResponse::default());
    if request.resources.iter().any(wants_parting) {
        let ask = broker
            .controllers
            .call(|mut admin| async move { admin.list_mirrors(ListMirrorsRequest {}).await });
        mirrors = Box::pin(ask).await;
    }
    let one = |resource: DescribeConfigsResource| {
        let mut found = settings_of(broker, sight, resource.resource_type, &resource.resource_name);
        match (&mut found, &mirrors) {
            _ if !wants_parting(&resource) => {}
            (Ok(all), Ok(mirrors)) => all.extend(parting(&broker.image(), &resource.resource_name, mirrors)),
            (_, Err(detail)) => found = Err(detail.clone().into()),
            (Err(_), Ok(_)) => {}
        }
        // An empty list asks for all settings, too.
        let keys = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
        if let (Ok(all), Some(keys)) = (&mut found, keys) {
            all.retain(|setting| keys.iter().any(|key| **key == *setting.name));
        }
        described_response(resource, found, synonyms, version)
    };
    DescribeConfigsResponse::default().with_results(request.resources.into_iter().map(one).collect())
}

/// [`PARTED_AT`]. With it, `mirror recopy` at the former source finds the records that never came here.
fn parting(image: &MetadataImage, name: &str, mirrors: &ListMirrorsResponse) -> Option<Setting> {
    let topic = image.topic_by_name(name).filter(|topic| !topic.is_mirrored())?;
    let origin = topic.mirror.as_ref()?;
    let notes = mirrors.notes.iter().find(|notes| notes.topic_id == topic.topic_id)?;
    let offsets: String = notes.parting_offsets().iter().map(|offset| format!(" {offset}")).collect();
    let value =
        format!("{} {}{offsets}", origin.source_cluster, TopicId::from_slice(&origin.source_topic_id).ok()?);
    Some(Setting { name: PARTED_AT, value, source: Source::StartOfNode, kind: Kind::Text })
}

fn settings_of(broker: &Broker, sight: &Sight, kind: i8, name: &str) -> Result<Vec<Setting>, Refused> {
    match kind {
        TOPIC => {
            topics::check_name(name)?;
            Ok(settings::describe(topics::find(&broker.image(), name)?))
        }
        NODE if name.is_empty() => Ok(cluster_settings::defaults(&broker.image())
            .filter(|it| it.source != Source::Default)
            .collect()),
        NODE => node_settings::describe(broker, name),
        GROUP => cluster_settings::of_group(&broker.image(), sight, name),
        LOGGERS | CLIENT_METRICS => Ok(Vec::new()),
        _ => Err(no_settings()),
    }
}

fn no_settings() -> Refused {
    Refused::new(Code::InvalidRequest, "only topics, nodes and groups have settings")
}

/// The answer for one resource.
pub(crate) fn described_response(
    resource: DescribeConfigsResource,
    found: Result<Vec<Setting>, Refused>,
    synonyms: bool,
    version: i16,
) -> DescribeConfigsResult {
    let one = |setting: Setting| {
        let (name, value) = (StrBytes::from_static_str(setting.name), Some(text(setting.value)));
        let origin =
            named(setting.name).filter(|_| setting.source == Source::Cluster).and_then(|it| it.kafka_default);
        let same = DescribeConfigsSynonym::default()
            .with_name(StrBytes::from_static_str(origin.unwrap_or(setting.name)))
            .with_value(value.clone())
            .with_source(setting.source as i8);
        let answer = DescribeConfigsResourceResult::default()
            .with_name(name)
            .with_value(value)
            .with_documentation(None)
            .with_read_only(setting.source == Source::StartOfNode)
            .with_config_source(setting.source as i8)
            .with_synonyms(if synonyms { vec![same] } else { Vec::new() });
        if version >= KINDS { answer.with_config_type(setting.kind as i8) } else { answer }
    };
    let answer = DescribeConfigsResult::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name);
    match found {
        Ok(all) => answer.with_error_message(None).with_configs(all.into_iter().map(one).collect()),
        Err(refused) => answer.with_error_code(refused.code).with_error_message(refused.text()),
    }
}

/// Names all that has settings. Version 0 asks only for subscriptions to the metrics of clients, which do not exist here.
pub(crate) fn list(
    image: &MetadataImage,
    sight: &Sight,
    request: &ListConfigResourcesRequest,
    version: i16,
) -> ListConfigResourcesResponse {
    let kinds = &request.resource_types;
    if kinds.iter().any(|kind| ![TOPIC, NODE, LOGGERS, CLIENT_METRICS, GROUP].contains(kind)) {
        return ListConfigResourcesResponse::default().with_error_code(Code::UnsupportedVersion.code());
    }
    let groups = image.settings.groups.keys().filter(|name| sight.has(Resource::Group(name)));
    let nodes = image.spus.values().filter(|spu| is_up(spu));
    let topics =
        image.topics.values().filter_map(visible::name_of).filter(|name| sight.has(Resource::Topic(name)));
    let all = (groups.map(|name| (GROUP, name.clone())))
        .chain(nodes.flat_map(|spu| [LOGGERS, NODE].map(|kind| (kind, spu.spu_id.to_string()))))
        .chain(topics.map(|name| (TOPIC, name.to_owned())));
    let wanted = [TOPIC, NODE, LOGGERS, GROUP]
        .map(|kind| (version > 0 && (kinds.is_empty() || kinds.contains(&kind))).then_some(kind));
    let one =
        |(kind, name)| ConfigResource::default().with_resource_type(kind).with_resource_name(text(name));
    let found = all.filter(|(kind, _)| wanted.contains(&Some(*kind))).map(one);
    ListConfigResourcesResponse::default().with_config_resources(found.collect())
}

/// A change of one setting.
pub(super) enum Edit {
    Set(StrBytes),
    Remove,
    List { values: StrBytes, adds: bool },
}

/// A change of one topic or node.
pub(super) struct Change {
    pub(super) name: StrBytes,
    /// Settings without an edit get their defaults.
    pub(super) replaces_all: bool,
    pub(super) edits: Vec<(StrBytes, Edit)>,
}

/// A setting in a request: its name, the operation and the value.
type Given = (StrBytes, i8, Option<StrBytes>);

fn edits(given: impl Iterator<Item = Given>) -> Result<Vec<(StrBytes, Edit)>, Refused> {
    let edit = |((name, operation, value), once): (Given, Result<(), Refused>)| {
        let wrong = |why: &str| Err(Refused::new(Code::InvalidRequest, format!("{} {why}", shown(&name))));
        let edit = match (operation, value) {
            _ if once.is_err() => return wrong("is given twice"),
            (RESET, _) => Edit::Remove,
            (SET, Some(value)) => Edit::Set(value),
            (APPEND | SUBTRACT, Some(values)) => Edit::List { values, adds: operation == APPEND },
            (SET | APPEND | SUBTRACT, None) => return wrong("has no value"),
            _ => return wrong("has an unknown operation"),
        };
        Ok((name, edit))
    };
    each_once(given.collect(), |(name, ..)| name.clone()).into_iter().map(edit).collect()
}

/// Replaces all settings. Those that are not named get their defaults.
pub(crate) async fn alter(
    broker: &Broker,
    sight: &Sight,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = each_once(request.resources, |it| (it.resource_type, it.resource_name.clone()));
    let responses = resources.into_iter().map(|(resource, once)| async move {
        let (kind, name) = (resource.resource_type, resource.resource_name);
        let edits = once.and(edits(resource.configs.into_iter().map(|it| (it.name, SET, it.value))));
        let change = edits.map(|edits| Change { name: name.clone(), replaces_all: true, edits });
        let (code, message) =
            code_and_message(apply(broker, sight, kind, change, request.validate_only).await);
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(kind)
            .with_resource_name(name)
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterConfigsResponse::default().with_responses(join_all(responses).await)
}

/// Changes only the settings that are named.
pub(crate) async fn alter_some(
    broker: &Broker,
    sight: &Sight,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let resources = each_once(request.resources, |it| (it.resource_type, it.resource_name.clone()));
    let responses = resources.into_iter().map(|(resource, once)| async move {
        let (kind, name) = (resource.resource_type, resource.resource_name);
        let edits =
            once.and(edits(resource.configs.into_iter().map(|it| (it.name, it.config_operation, it.value))));
        let change = edits.map(|edits| Change { name: name.clone(), replaces_all: false, edits });
        let (code, message) =
            code_and_message(apply(broker, sight, kind, change, request.validate_only).await);
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(kind)
            .with_resource_name(name)
            .with_error_code(code)
            .with_error_message(message)
    });
    IncrementalAlterConfigsResponse::default().with_responses(join_all(responses).await)
}

async fn apply(
    broker: &Broker,
    sight: &Sight,
    kind: i8,
    change: Result<Change, Refused>,
    only_check: bool,
) -> Result<(), Refused> {
    let change = change?;
    match kind {
        TOPIC => alter_topic(broker, &change, only_check).await,
        NODE if change.name.is_empty() => cluster_settings::alter_defaults(broker, &change, only_check).await,
        GROUP => cluster_settings::alter_group(broker, sight, &change, only_check).await,
        NODE => node_settings::alter(broker, &change, only_check),
        _ => Err(no_settings()),
    }
}

/// Settings depend on each other, so the controllers take a change only for the state that it was made from.
async fn alter_topic(broker: &Broker, change: &Change, only_check: bool) -> Result<(), Refused> {
    for _ in 0..ATTEMPTS {
        let topic = topics::current(broker, &change.name, only_check).await?;
        let mut settings =
            if change.replaces_all { Settings::of(&topic).without_own() } else { Settings::of(&topic) };
        for (name, edit) in &change.edits {
            match edit {
                Edit::Set(value) => settings.set(name, value)?,
                Edit::Remove => settings.remove(name),
                Edit::List { values, adds } => settings.edit_list(name, values, *adds)?,
            }
        }
        let request = settings.change(&topic)?;
        if only_check {
            let opted_in = topic::with_request(&Default::default(), &request);
            return remote::allow(broker.image().object_store.as_ref(), &opted_in).map_err(|it| (*it).into());
        }
        let altered = broker.controllers.call(|mut admin| {
            let request = request.clone();
            async move { admin.alter_topic(request).await }
        });
        match altered.await {
            Ok(altered) => {
                broker.controllers.visible(altered.version).await;
                return Ok(());
            }
            Err(detail) if detail.reason() == Reason::ExpectationFailed => {}
            Err(detail) => return Err(detail.into()),
        }
    }
    Err(Refused::new(Code::RequestTimedOut, "other clients changed the topic at the same time; try again"))
}
