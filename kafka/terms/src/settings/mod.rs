//! Settings of topics under their Kafka names (`docs/design/topic-settings.md`). Pure.
//!
//! ```text
//!  TopicInfo --of--> Settings --set, remove--> Settings --change--> AlterTopicRequest
//! ```

pub mod catalog;
#[cfg(test)]
mod tests;

use kafka_protocol::ResponseError as Code;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::settings::kafka::{KafkaSetting, items, parse_limit};
use plimsoll_proto::settings::table::{
    CLEANUP_POLICY, FLUSH, FOR_CLEANING, IS_PROTECTED, MIN_IN_SYNC, TIMESTAMP_AFTER_MAX,
};
use plimsoll_proto::settings::{self, TopicSetting, flush, minimum};
use plimsoll_proto::topic::{
    self, BATCH_BYTES, BATCH_BYTES_DEFAULT, ConfigError, FLUSH_INTERVAL_MS, KEPT_FOR_EVER_MS, KafkaSettings,
    keeps_everything,
};
use plimsoll_proto::v1::{
    AlterTopicRequest, CleanupPolicy, FlushPolicy, KafkaSettingsChange, OnPressure, TopicConfig,
    TopicDefaults, TopicInfo,
};
use plimsoll_proto::{compaction, protection};

use self::catalog::Kind;
use crate::Refused;

/// Origin of a value, as the protocol numbers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Topic = 1,
    RunningNode = 2,
    Cluster = 3,
    StartOfNode = 4,
    Default = 5,
    Group = 8,
}

/// A setting as it is reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub name: &'static str,
    pub value: String,
    pub source: Source,
    pub kind: Kind,
}

const POLICY: &str = "cleanup.policy";

/// True if the topic has `cleanup.policy=compact`, without `delete`.
pub fn is_compacted(config: &TopicConfig) -> bool {
    compaction::policy(config) == CleanupPolicy::Compact
}

/// All settings of a topic.
pub fn describe(topic: &TopicInfo) -> Vec<Setting> {
    let mut own = Settings::of(topic);
    if topic.name == OFFSETS_TOPIC {
        own.given.insert(POLICY.to_owned(), "compact".to_owned());
    }
    let built_in = Settings::built_in();
    let default = |known: &KafkaSetting| match settings::kafka::named(known.name) == Some(MIN_IN_SYNC) {
        true => Some(topic.config?.min_in_sync.to_string()),
        false => known.default.map(str::to_owned),
    };
    let setting = |known: &KafkaSetting| {
        let (value, source) = match (own.given.get(known.name), own.inherited.get(known.name)) {
            (Some(value), _) => (value.clone(), Source::Topic),
            (None, Some(value)) if built_in.get(known.name) == Some(value.as_str()) => {
                (value.clone(), Source::Default)
            }
            (None, Some(value)) => (value.clone(), Source::Cluster),
            (None, None) => (default(known)?, Source::Default),
        };
        Some(Setting { name: known.name, value, source, kind: known.values.into() })
    };
    catalog::ALL.iter().filter_map(setting).collect()
}

/// The settings that a topic has of its own. All others have their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    given: KafkaSettings,
    /// The defaults of the cluster when the topic was created. They act where `given` has no value.
    inherited: KafkaSettings,
    /// True if the client has set the policy. Only that starts the cleaning of a topic that
    /// [awaits its policy](compaction::awaits_policy).
    is_policy_set: bool,
}

impl Settings {
    /// The settings that Kafka clients gave, and those that stand for what other clients configured.
    pub fn of(topic: &TopicInfo) -> Self {
        let mut own = Self { given: topic.kafka_settings.clone(), ..Self::default() };
        topic.inherited.iter().for_each(|defaults| own.inherit(defaults));
        let (explained, acting) = (translated(&own.effect()), translated(&topic.config.unwrap_or_default()));
        // The minimum that acts also depends on the replicas, so it tells nothing about the settings.
        let follows = |name: &str| {
            name == minimum::NAME && (topic.inherited.is_some() || topic.kafka_settings.contains_key(name))
        };
        for (name, value) in
            acting.iter().filter(|setting| !explained.contains(setting) && !follows(setting.0))
        {
            own.given.insert((*name).to_owned(), value.clone());
        }
        // Another client has turned these off.
        for (name, _) in
            explained.iter().filter(|(name, _)| !follows(name) && acting.iter().all(|it| it.0 != *name))
        {
            own.inherited.remove(*name);
        }
        own
    }

    /// The settings that a new topic inherits in a cluster without defaults of its own.
    fn built_in() -> Self {
        let mut defaults = TopicDefaults::default();
        defaults.limit_future_times();
        let mut own = Self::default();
        own.inherit(&defaults);
        own
    }

    fn inherit(&mut self, defaults: &TopicDefaults) {
        let named = translated(&defaults.to_config()).into_iter().filter(|(name, _)| *name != POLICY);
        self.inherited = named.map(|(name, value)| (name.to_owned(), value)).collect();
    }

    /// Those of the values that a new topic would not have anyway.
    pub fn differing_from(defaults: &TopicDefaults, values: &KafkaSettings) -> Result<Self, Refused> {
        let mut own = Self::default();
        own.inherit(defaults);
        own.adopt(values)?;
        own.inherited.clear();
        Ok(own)
    }

    /// Sets those of the values that do not act yet. Returns true if there were any.
    pub fn adopt(&mut self, values: &KafkaSettings) -> Result<bool, Refused> {
        let mut differ = false;
        for (name, value) in values {
            let known = catalog::find(name)?;
            if self.get(name).or(known.default) != known.values.normal(value).as_deref() {
                self.set(name, value)?;
                differ = true;
            }
        }
        Ok(differ)
    }

    /// Gives every setting its default, except the protection. Only a request that names it lifts it.
    pub fn without_own(mut self) -> Self {
        self.given.retain(|name, value| {
            name == flush::CHOICE || (settings::kafka::named(name) == Some(IS_PROTECTED) && value == "true")
        });
        Self { is_policy_set: false, ..self }
    }

    /// The configuration with which a new topic gets these settings, and the defaults of the cluster for all others.
    pub fn for_creation(&mut self, defaults: &TopicDefaults) -> Result<TopicConfig, Refused> {
        // Some settings act only together with a default, such as a local retention.
        let inherited = defaults.fill(&mut self.asked()?);
        self.inherit(&inherited);
        self.asked()
    }

    fn asked(&self) -> Result<TopicConfig, Refused> {
        let mut config = self.checked_effect()?;
        for setting in settings::ALL.iter().filter(|setting| setting.given_in(&self.given).is_some()) {
            setting.mark_given(&mut config);
        }
        if self.get("flush.messages").or(self.get("flush.ms")).is_some() {
            FLUSH.mark_given(&mut config);
        }
        if self.get("message.timestamp.difference.max.ms").is_some() {
            TIMESTAMP_AFTER_MAX.mark_given(&mut config);
        }
        // The controllers take it from the Kafka settings, where it may exceed the replicas.
        config.min_in_sync = 0;
        Ok(config)
    }

    /// As [`Self::checked_effect`], with the minimum that acts with this many replicas.
    fn effect_with(&self, replicas: u32) -> Result<TopicConfig, Refused> {
        let mut config = self.checked_effect()?;
        config.min_in_sync = config.min_in_sync.min(replicas);
        Ok(config)
    }

    /// # Errors
    /// INVALID_CONFIG if there is no such setting, or if the value is not valid.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Refused> {
        let value = catalog::check(catalog::find(name)?.values, name, value)?;
        if name == "max.message.bytes" && value.parse().ok() > Some(*BATCH_BYTES.end()) {
            return Err(Refused::new(
                Code::InvalidConfig,
                format!("{name} must not exceed {}", BATCH_BYTES.end()),
            ));
        }
        self.given.insert(name.to_owned(), value);
        self.is_policy_set |= name == POLICY;
        Ok(())
    }

    /// Gives a setting its default. An unknown name has no value either, so it is no error.
    pub fn remove(&mut self, name: &str) {
        self.given.remove(name);
    }

    /// Adds values to a list, or takes them out.
    ///
    /// # Errors
    /// As [`Settings::set`], and if the setting is not a list.
    pub fn edit_list(&mut self, name: &str, values: &str, adds: bool) -> Result<(), Refused> {
        let known = catalog::find(name)?;
        if Kind::from(known.values) != Kind::List {
            return Err(Refused::new(Code::InvalidConfig, format!("{name} is not a list")));
        }
        let values = catalog::check(known.values, name, values)?;
        let mut list: Vec<&str> = items(self.get(name).or(known.default).unwrap_or_default()).collect();
        for value in items(&values) {
            if !adds {
                list.retain(|item| *item != value);
            } else if !list.contains(&value) {
                list.push(value);
            }
        }
        self.set(name, &list.join(","))
    }

    /// A new topic with these settings, and with the defaults of the controllers. It has no partitions yet.
    ///
    /// # Errors
    /// The refusal that the controllers would give.
    pub fn new_topic(self, partitions: u32, replicas: u32) -> Result<TopicInfo, Refused> {
        let config = TopicConfig { partitions, replicas, ..self.effect_with(replicas)? };
        let config = topic::with_defaults(config, replicas).map_err(|error| refusal(error, replicas))?;
        Ok(TopicInfo { config: Some(config), kafka_settings: self.given, ..TopicInfo::default() })
    }

    /// The request that gives a topic these settings. It leaves alone what Kafka's settings can't express.
    ///
    /// # Errors
    /// The refusal that the controllers would give.
    pub fn change(self, topic: &TopicInfo) -> Result<AlterTopicRequest, Refused> {
        let config = topic.config.unwrap_or_default();
        let (mut before, after) = (Self::of(topic).effect(), self.effect_with(config.replicas)?);
        before.min_in_sync = before.min_in_sync.min(config.replicas);
        let waits = compaction::awaits_policy(&config) && !self.is_policy_set;
        let deletes_evicted =
            config.remote_storage && !after.remote_storage && self.is_true("remote.log.delete.on.disable");
        let stored = KafkaSettingsChange { expected: topic.kafka_settings.clone(), wanted: self.given };
        let mut request = AlterTopicRequest {
            name: topic.name.clone(),
            expected: topic.config,
            deletes_evicted,
            kafka_settings: Some(stored),
            ..AlterTopicRequest::default()
        };
        for setting in settings::ALL.iter().filter(|setting| !(waits && **setting == CLEANUP_POLICY)) {
            // Settings for cleaning that were given below feature level 4 are stored, but not in the configuration yet.
            let may_be_only_stored = FOR_CLEANING.contains(setting);
            let present = if may_be_only_stored { &config } else { &before };
            if setting.value(present) != setting.value(&after) {
                setting.request(&mut request, setting.value(&after));
            }
        }
        // A new policy resets this field.
        if request.cleanup_policy.is_some() && keeps_everything(&after) {
            request.min_retention_ms.get_or_insert(KEPT_FOR_EVER_MS);
        }
        let altered = topic::altered(&config, &request).map_err(|error| refusal(error, config.replicas))?;
        protection::allow_change(&topic.name, &flush::stored(config), &altered).map_err(|detail| *detail)?;
        Ok(request)
    }

    /// Checks the settings against each other, and returns their effect.
    fn checked_effect(&self) -> Result<TopicConfig, Refused> {
        let wrong = |why| Err(Refused::new(Code::InvalidConfig, why));
        if self.number("min.compaction.lag.ms") > self.number("max.compaction.lag.ms").or(Some(i64::MAX)) {
            return wrong("min.compaction.lag.ms must not exceed max.compaction.lag.ms");
        }
        if self.number("compression.gzip.level") == Some(0) {
            return wrong("compression.gzip.level=0 is not valid; give -1, or 1 to 9");
        }
        Ok(self.effect())
    }

    /// The configuration that these settings ask for, with 0 for each default.
    fn effect(&self) -> TopicConfig {
        let mut config = TopicConfig::default();
        for setting in settings::ALL {
            if let Some(value) = self.value_of(setting) {
                setting.set(&mut config, value);
            }
        }
        config.needs_keys = compaction::is_cleaned(&config);
        if !items(self.get(POLICY).unwrap_or("delete")).any(|policy| policy == "delete") {
            compaction::remove_limits(&mut config);
            config.min_retention_ms = KEPT_FOR_EVER_MS;
            config.set_on_pressure(OnPressure::Refuse);
        }
        if !config.remote_storage {
            config = plimsoll_proto::remote::turned_off(config);
        }
        let mut batch_bytes = BATCH_BYTES_DEFAULT;
        if self.get("max.message.bytes").is_some() {
            batch_bytes = config.batch_bytes_max.clamp(*BATCH_BYTES.start(), *BATCH_BYTES.end());
            config.batch_bytes_max = batch_bytes;
        }
        if config.segment_bytes > 0 {
            config.segment_bytes = config.segment_bytes.max(batch_bytes.into());
        }
        // A topic syncs at least as often as each of the two settings asks.
        let (flush, flush_interval_ms) = match (self.limit("flush.messages"), self.limit("flush.ms")) {
            (0, 0) => (FlushPolicy::Unspecified, 0),
            (0, _) if self.number("flush.ms") == Some(0) => (FlushPolicy::Ack, 0),
            (0, ms) => (FlushPolicy::Interval, ms.min(*FLUSH_INTERVAL_MS.end())),
            (1.., _) => (FlushPolicy::Ack, 0),
        };
        // Kafka 3 has one setting for both directions.
        for setting in [settings::table::TIMESTAMP_BEFORE_MAX, TIMESTAMP_AFTER_MAX] {
            if self.value_of(setting).is_none() {
                setting.set(&mut config, self.limit("message.timestamp.difference.max.ms"));
            }
        }
        TopicConfig { flush: flush.into(), flush_interval_ms, ..config }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.given.get(name).or_else(|| self.inherited.get(name)).map(String::as_str)
    }

    fn value_of(&self, setting: &TopicSetting) -> Option<u64> {
        setting.parse_kafka(self.get(setting.kafka?.name)?)
    }

    fn is_true(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.get(name)?.parse().ok()
    }

    /// 0 stands for no limit.
    fn limit(&self, name: &str) -> u64 {
        self.get(name).and_then(parse_limit).unwrap_or(0)
    }
}

/// The settings that stand for a configuration, as far as it differs from the defaults.
fn translated(config: &TopicConfig) -> Vec<(&'static str, String)> {
    let mut own = compaction::as_users_see(config);
    if own.batch_bytes_max == BATCH_BYTES_DEFAULT {
        own.batch_bytes_max = 0;
    }
    // The effect of settings has no number of replicas.
    if own.replicas > 0 && own.min_in_sync == topic::default_min_in_sync(own.replicas) {
        own.min_in_sync = 0;
    }
    let text =
        |setting: &&TopicSetting| Some((setting.kafka?.name, setting.kafka_text(setting.own_value(&own)?)?));
    let mut translated: Vec<_> = settings::ALL.iter().filter_map(text).collect();
    if !config.needs_keys && keeps_everything(config) {
        translated.push((POLICY, String::new()));
    }
    if config.flush() == FlushPolicy::Ack {
        translated.push(("flush.messages", "1".to_owned()));
    }
    if config.flush_interval_ms > 0 {
        translated.push(("flush.ms", saturate::<i64>(config.flush_interval_ms).to_string()));
    }
    translated
}

fn refusal(error: ConfigError, replicas: u32) -> Refused {
    match error {
        ConfigError::Partitions => Refused::new(Code::InvalidPartitions, error.to_string()),
        ConfigError::Replicas => Refused::new(Code::InvalidReplicationFactor, error.to_string()),
        ConfigError::MinInSync => Refused::new(
            Code::InvalidConfig,
            format!("min.insync.replicas must not exceed the number of replicas, which is {replicas}"),
        ),
        ConfigError::OutOfRange(_)
        | ConfigError::FlushInterval
        | ConfigError::BatchExceedsSegment
        | ConfigError::CompactWithLimit
        | ConfigError::CompactWithTrim
        | ConfigError::CompactionLag
        | ConfigError::CompactWithRemote
        | ConfigError::LocalWithoutRemote
        | ConfigError::RemoteStays
        | ConfigError::UnreadWithTrim
        | ConfigError::UnreadWithRemote
        | ConfigError::UnknownPolicy => Refused::new(Code::InvalidConfig, error.to_string()),
    }
}
