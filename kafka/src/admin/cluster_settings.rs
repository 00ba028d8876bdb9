//! The settings that the controllers keep beside those of topics: defaults for new topics, and settings of groups.

use kafka_protocol::ResponseError as Code;
use plimsoll_proto::copies::{default_replicas, members};
use plimsoll_proto::feature::Feature;
use plimsoll_proto::group::check_name;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::settings::kafka::KafkaSetting;
use plimsoll_proto::settings::table::MIN_IN_SYNC;
use plimsoll_proto::settings::{self, TopicSetting, group};
use plimsoll_proto::topic::default_min_in_sync;
use plimsoll_proto::v1::{ChangeSettingsRequest, GroupSettingChange, SettingChanges, TopicDefaultChange};

use super::Refused;
use super::configs::{Change, Edit};
use super::settings::catalog::{check, shown};
use super::settings::{Setting, Source};
use crate::broker::Broker;

/// The settings whose defaults Kafka clients can change, each with the name of that default.
fn with_defaults() -> impl Iterator<Item = (&'static str, &'static TopicSetting, KafkaSetting)> {
    settings::ALL.iter().filter_map(|setting| Some((setting.kafka_default?, *setting, setting.kafka?)))
}

/// All values that a new topic gets.
pub(super) fn defaults(image: &MetadataImage) -> impl Iterator<Item = Setting> + use<> {
    let (defaults, replicas) = (image.settings.defaults(), default_replicas(members(image.spus.values())));
    with_defaults().filter_map(move |(name, setting, kafka)| {
        let chosen = defaults.get(setting);
        let value = match chosen {
            Some(value) if value != setting.default => setting.kafka_text(value)?,
            _ if setting == MIN_IN_SYNC => default_min_in_sync(replicas).to_string(),
            _ => kafka.default?.to_owned(),
        };
        let source = if chosen.is_some() { Source::Cluster } else { Source::Default };
        Some(Setting { name, value, source, kind: kafka.values.into() })
    })
}

/// Removing an unknown setting succeeds, because no client can have set it.
pub(super) async fn alter_defaults(
    broker: &Broker,
    change: &Change,
    only_check: bool,
) -> Result<(), Refused> {
    let set = |setting: &TopicSetting, value| TopicDefaultChange { field: setting.field.to_owned(), value };
    let mut topic_defaults: Vec<_> =
        with_defaults().filter(|_| change.replaces_all).map(|(_, it, _)| set(it, None)).collect();
    for (name, edit) in &change.edits {
        match (with_defaults().find(|(known, ..)| *known == name.as_str()), edit) {
            (None, Edit::Remove) => {}
            (Some((_, setting, _)), Edit::Remove) => topic_defaults.push(set(setting, None)),
            (Some((_, setting, kafka)), Edit::Set(value)) => {
                topic_defaults.push(set(setting, setting.parse_kafka(&check(kafka.values, name, value)?)));
            }
            (_, Edit::Set(_) | Edit::List { .. }) => {
                let names: Vec<&str> = with_defaults().map(|(name, ..)| name).collect();
                let why = format!(
                    "{} can't be changed for all nodes; these can be set: {}",
                    shown(name),
                    names.join(", ")
                );
                return Err(Refused::new(Code::InvalidRequest, why));
            }
        }
    }
    send(broker, SettingChanges { topic_defaults, groups: Vec::new() }, only_check).await
}

fn check_group(name: &str) -> Result<(), Refused> {
    check_name(name).map_err(|error| Refused::new(Code::InvalidRequest, error.to_string()))
}

pub(super) fn of_group(image: &MetadataImage, name: &str) -> Result<Vec<Setting>, Refused> {
    check_group(name)?;
    let setting = |known: &&KafkaSetting| {
        let own = image.settings.of_group(name, known);
        let source = if own.is_some() { Source::Group } else { Source::Default };
        Some(Setting {
            name: known.name,
            value: own.or(known.default)?.to_owned(),
            source,
            kind: known.values.into(),
        })
    };
    Ok(group::ALL.iter().filter_map(setting).collect())
}

pub(super) async fn alter_group(broker: &Broker, change: &Change, only_check: bool) -> Result<(), Refused> {
    check_group(&change.name)?;
    let set = |name: &str, value| GroupSettingChange {
        group: change.name.to_string(),
        name: name.to_owned(),
        value,
    };
    let mut groups: Vec<_> =
        group::ALL.iter().filter(|_| change.replaces_all).map(|it| set(it.name, None)).collect();
    for (name, edit) in &change.edits {
        match (group::ALL.iter().find(|known| known.name == name.as_str()), edit) {
            (None, Edit::Remove) => {}
            (Some(_), Edit::Remove) => groups.push(set(name, None)),
            (Some(known), Edit::Set(value)) => {
                groups.push(set(name, Some(check(known.values, name, value)?)))
            }
            (_, Edit::Set(_) | Edit::List { .. }) => {
                let names: Vec<&str> = group::ALL.iter().map(|known| known.name).collect();
                let why = format!(
                    "{} can't be changed for a group; these can be set: {}",
                    shown(name),
                    names.join(", ")
                );
                return Err(Refused::new(Code::InvalidConfig, why));
            }
        }
    }
    send(broker, SettingChanges { topic_defaults: Vec::new(), groups }, only_check).await
}

async fn send(broker: &Broker, changes: SettingChanges, dry_run: bool) -> Result<(), Refused> {
    // Controllers of a lower level may not know the call, and have nothing to remove.
    if let Err(refusal) = broker.image().feature_level.require(Feature::ClusterSettings) {
        let sets = changes.topic_defaults.iter().any(|it| it.value.is_some())
            || changes.groups.iter().any(|it| it.value.is_some());
        return if sets { Err((*refusal).into()) } else { Ok(()) };
    }
    let changed = broker.controllers.call(|mut admin| {
        let request = ChangeSettingsRequest { changes: Some(changes.clone()), dry_run };
        async move { admin.change_settings(request).await }
    });
    broker.controllers.visible(changed.await?.version).await;
    Ok(())
}
