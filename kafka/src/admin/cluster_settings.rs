//! The settings that the controllers keep beside those of topics: defaults for new topics, and settings of groups.

use kafka_protocol::ResponseError as Code;
use plimsoll_proto::access::Resource;
use plimsoll_proto::copies::{default_replicas, members};
use plimsoll_proto::group::check_name;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::settings::kafka::KafkaSetting;
use plimsoll_proto::settings::table::MIN_IN_SYNC;
use plimsoll_proto::settings::{self, TopicSetting, group, letters};
use plimsoll_proto::topic::default_min_in_sync;
use plimsoll_proto::v1::{
    ChangeSettingsRequest, GroupDefaultChange, GroupSettingChange, SettingChanges, TopicDefaultChange,
};

use super::Refused;
use super::configs::{Change, Edit};
use super::settings::catalog::{check, shown};
use super::settings::{Setting, Source};
use crate::broker::Broker;
use crate::client::Sight;

/// The defaults of share groups, each with the name that it has among the settings of Kafka's brokers.
const GROUP_DEFAULTS: [(&str, &KafkaSetting); 8] = [
    ("group.share.auto.offset.reset", group::SHARE_START),
    ("group.share.delivery.count.limit", group::SHARE_DELIVERIES),
    ("group.share.heartbeat.interval.ms", group::SHARE_HEARTBEAT),
    ("group.share.isolation.level", group::SHARE_ISOLATION),
    ("group.share.partition.max.record.locks", group::SHARE_WINDOW),
    ("group.share.record.lock.duration.ms", group::SHARE_LOCK),
    ("group.share.renew.acknowledge.enable", group::SHARE_RENEWAL),
    ("group.share.session.timeout.ms", group::SHARE_SESSION),
];

/// The settings whose defaults Kafka clients can change, each with the name of that default.
fn with_defaults() -> impl Iterator<Item = (&'static str, &'static TopicSetting, KafkaSetting)> {
    settings::ALL.iter().filter_map(|setting| Some((setting.kafka_default?, *setting, setting.kafka?)))
}

/// All values that a new topic gets, and the defaults that are set for share groups.
pub(super) fn defaults(image: &MetadataImage) -> impl Iterator<Item = Setting> + use<> {
    let (defaults, replicas) = (image.settings.defaults(), default_replicas(members(image.spus.values())));
    let of_groups = GROUP_DEFAULTS.map(|(name, setting)| {
        let value = image.settings.group_defaults.get(setting.name)?.clone();
        Some(Setting { name, value, source: Source::Cluster, kind: setting.values.into() })
    });
    let of_topics = with_defaults().filter_map(move |(name, setting, kafka)| {
        let chosen = defaults.get(setting);
        let value = match chosen {
            Some(value) if value != setting.default => setting.kafka_text(value)?,
            _ if setting == MIN_IN_SYNC => default_min_in_sync(replicas).to_string(),
            _ => kafka.default?.to_owned(),
        };
        let source = if chosen.is_some() { Source::Cluster } else { Source::Default };
        Some(Setting { name, value, source, kind: kafka.values.into() })
    });
    of_topics.chain(of_groups.into_iter().flatten())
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
    let group_defaults = group_default_changes(change)?;
    for (name, edit) in &change.edits {
        match (with_defaults().find(|(known, ..)| *known == name.as_str()), edit) {
            (None, Edit::Set(_)) if group_default(name).is_some() => {}
            (None, Edit::Remove) => {}
            (Some((_, setting, _)), Edit::Remove) => topic_defaults.push(set(setting, None)),
            (Some((_, setting, kafka)), Edit::Set(value)) => {
                topic_defaults.push(set(setting, setting.parse_kafka(&check(kafka.values, name, value)?)));
            }
            (_, Edit::Set(_) | Edit::List { .. }) => {
                let names: Vec<&str> = with_defaults()
                    .map(|(name, ..)| name)
                    .chain(GROUP_DEFAULTS.map(|(name, _)| name))
                    .collect();
                let why = format!(
                    "{} can't be changed for all nodes; these can be set: {}",
                    shown(name),
                    names.join(", ")
                );
                return Err(Refused::new(Code::InvalidRequest, why));
            }
        }
    }
    send(broker, SettingChanges { topic_defaults, group_defaults, groups: Vec::new() }, only_check).await
}

fn group_default(name: &str) -> Option<&'static KafkaSetting> {
    GROUP_DEFAULTS.iter().find(|(known, _)| *known == name).map(|(_, setting)| *setting)
}

/// The part of a change for all nodes that concerns share groups.
fn group_default_changes(change: &Change) -> Result<Vec<GroupDefaultChange>, Refused> {
    let set = |setting: &KafkaSetting, value| GroupDefaultChange { name: setting.name.to_owned(), value };
    let mut changes = Vec::new();
    if change.replaces_all {
        changes.extend(GROUP_DEFAULTS.map(|(_, setting)| set(setting, None)));
    }
    for (name, edit) in &change.edits {
        match (group_default(name), edit) {
            (Some(setting), Edit::Set(value)) => {
                changes.push(set(setting, Some(check(setting.values, name, value)?)))
            }
            (Some(setting), Edit::Remove) => changes.push(set(setting, None)),
            (None, _) | (_, Edit::List { .. }) => {}
        }
    }
    Ok(changes)
}

fn check_group(name: &str) -> Result<(), Refused> {
    check_name(name).map_err(|error| Refused::new(Code::InvalidRequest, error.to_string()))
}

pub(super) fn of_group(image: &MetadataImage, sight: &Sight, name: &str) -> Result<Vec<Setting>, Refused> {
    check_group(name)?;
    let setting = |known: &&KafkaSetting| {
        let chosen = image.settings.for_group(name, known);
        let source = match (image.settings.of_group(name, known), chosen) {
            (Some(_), _) => Source::Group,
            (None, Some(_)) => Source::Cluster,
            (None, None) => Source::Default,
        };
        let value =
            letters::shown(known.name, chosen.or(known.default)?, |topic| sight.has(Resource::Topic(topic)));
        Some(Setting { name: known.name, value: value.to_owned(), source, kind: known.values.into() })
    };
    Ok(group::ALL.iter().filter_map(setting).collect())
}

pub(super) async fn alter_group(
    broker: &Broker,
    sight: &Sight,
    change: &Change,
    only_check: bool,
) -> Result<(), Refused> {
    check_group(&change.name)?;
    let set = |name: &str, value| GroupSettingChange {
        group: change.name.to_string(),
        name: name.to_owned(),
        value,
        author: sight.as_author().filter(|_| letters::has_author(name)),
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
    send(broker, SettingChanges { groups, ..Default::default() }, only_check).await
}

async fn send(broker: &Broker, changes: SettingChanges, dry_run: bool) -> Result<(), Refused> {
    let changed = broker.controllers.call(|mut admin| {
        let request = ChangeSettingsRequest { changes: Some(changes.clone()), dry_run };
        async move { admin.change_settings(request).await }
    });
    broker.controllers.visible(changed.await?.version).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_default_of_share_groups_has_its_name_among_the_settings_of_brokers() {
        let names: Vec<_> =
            group::with_cluster_default().map(|setting| format!("group.{}", setting.name)).collect();
        assert_eq!(names, GROUP_DEFAULTS.map(|(name, _)| name));
        assert!(GROUP_DEFAULTS.iter().all(|(name, setting)| name.ends_with(setting.name)));
    }
}
