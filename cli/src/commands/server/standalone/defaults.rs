//! The keys `default_*`, which each start stores as the defaults of the cluster for new topics.

use std::sync::LazyLock;

use plimsoll_advice::settings::{parse, typed, with_flags};
use plimsoll_client::{AdminError, Client};
use plimsoll_proto::feature::Feature;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::settings::{AUTO_CREATE, FOR_CREATION, KAFKA_PARTITIONS, Kind, TopicSetting};
use plimsoll_proto::v1::{TopicConfig, TopicDefaults};
use toml::{Table, Value};

use super::super::keys::{self, Key, key};
use crate::typed::Typed;

/// A setting with its new default. `None` removes the default.
pub(super) type NewDefault = (&'static TopicSetting, Option<u64>);

struct DefaultKey {
    name: String,
    about: String,
    setting: &'static TopicSetting,
}

static KEYS: LazyLock<Vec<DefaultKey>> = LazyLock::new(|| {
    let key = |(flag, setting): (&str, _)| DefaultKey {
        name: format!("default_{}", flag.replace('-', "_")),
        about: format!("Default of `--{flag}` for new topics"),
        setting,
    };
    with_flags().filter(|(_, setting)| setting.has_cluster_default()).map(key).collect()
});

/// Each key, with the setting of a topic for which it gives the default.
pub(super) fn keys() -> impl Iterator<Item = (Key, &'static TopicSetting)> {
    KEYS.iter()
        .map(|known| (key(&known.name, keys::Kind::Setting(known.setting), "", &known.about), known.setting))
}

/// The defaults among these values.
pub(super) fn given(values: &Table) -> Result<Vec<NewDefault>, String> {
    let mut given = Vec::new();
    for (key, setting) in keys() {
        let text = match values.get(key.name) {
            None => continue,
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        given.push((setting, Some(parse(setting, &text).map_err(|why| format!("{}: {why}", key.name))?)));
    }
    Ok(given)
}

/// Stores the defaults that differ, and names the topics that keep the old values.
pub(super) async fn store(client: &Client, wanted: &[NewDefault]) -> Result<(), AdminError> {
    let image = client.metadata();
    let mut changed = wanted.to_vec();
    changed.retain(|(setting, value)| image.settings.default_of(setting) != *value);
    if !image.feature_level.has(Feature::CreationDefaults) {
        changed.retain(|(setting, _)| !FOR_CREATION.contains(setting));
    }
    if changed.is_empty() {
        return Ok(());
    }
    let changes: Vec<_> = changed.iter().map(|(setting, value)| (setting.field, *value)).collect();
    client.admin().change_topic_defaults(&changes, false).await?;

    let mut before = image.settings.defaults();
    before.limit_future_times();
    for (setting, value) in changed.into_iter().filter(|(setting, _)| *setting != AUTO_CREATE) {
        let old = before.get(setting).unwrap_or(setting.default);
        let new = value.unwrap_or(setting.default);
        let topics = image.topics.values().filter(|topic| !is_internal(&topic.name));
        let keeping = topics
            .filter(|topic| topic.acting_config().is_some_and(|config| keeps(config, setting, old, new)));
        let mut names: Vec<&str> = keeping.map(|topic| topic.name.as_str()).collect();
        names.sort_unstable();
        if old != new && !names.is_empty() {
            tracing::warn!(
                "the default of {} is now {}, but these topics keep {}: {}; {}",
                setting.flag.unwrap_or(setting.field),
                typed(setting, new),
                typed(setting, old),
                names.join(" "),
                remedy(setting, &names, old, new)
            );
        }
    }
    Ok(())
}

/// True if the topic has the old default, and would get the new one if it were created now.
fn keeps(mut config: TopicConfig, setting: &TopicSetting, old: u64, new: u64) -> bool {
    if setting == KAFKA_PARTITIONS {
        return u64::from(config.partitions) == old;
    }
    let has_old = setting.own_value(&config).unwrap_or(setting.default) == old;
    setting.clear(&mut config);
    let defaults = TopicDefaults { values: [(setting.field.to_owned(), new)].into() };
    has_old && defaults.fill(&mut config).get(setting).is_some()
}

fn remedy(setting: &TopicSetting, names: &[&str], old: u64, new: u64) -> String {
    let flag = format!("--{}", setting.flag.unwrap_or_default());
    let alter = Typed::new("topic alter", names);
    let command = match setting.kind {
        _ if setting == KAFKA_PARTITIONS && new < old => return "no topic can lose partitions".to_owned(),
        _ if setting == KAFKA_PARTITIONS => Typed::new("topic add-partitions", &["TOPIC"]).flag("--to", new),
        Kind::Switch if new == 0 => alter.flags(&flag.replace("--", " --no-")),
        Kind::Switch => alter.flags(&format!(" {flag}")),
        _ => alter.flag(&flag, typed(setting, new)),
    };
    format!("to change them, run: {command}")
}
