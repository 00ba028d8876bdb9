//! Creates the topics here, and keeps their settings and partitions equal to those of the source.
//!
//! The controllers store a checksum of the settings that the mirror has given to a topic. If the topic has others, somebody has
//! changed them here, and the mirror leaves them alone.

use std::collections::BTreeMap;

use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_kafka_terms::import;
use plimsoll_kafka_terms::settings::{Source as Origin, describe};
use plimsoll_proto::compaction::{CleaningSettings, is_cleaned};
use plimsoll_proto::feature::Feature;
use plimsoll_proto::topic::{BATCH_BYTES, KafkaSettings, USUAL_BATCH_BYTES_MAX, altered};
use plimsoll_proto::v1::{self, TopicConfig, TopicInfo};
use twox_hash::XxHash32;

use crate::notes::{self, StoredNotes};
use crate::source::Layout;
use crate::source::catalog::{self, SourceSetting};
use crate::{Mirror, MirrorError};

/// Beginnings of the settings that belong to the machines or the operators of one cluster.
const LOCAL_SETTINGS: [&str; 11] = [
    "min.insync.replicas",
    "leader.replication.",
    "follower.replication.",
    "segment.bytes",
    "internal.segment.bytes",
    "preallocate",
    "remote.",
    "local.retention.",
    "plimsoll.spill",
    "plimsoll.protected",
    "message.format.version",
];

/// The rules by which the source deletes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keeping {
    pub(crate) has_limit: bool,
    pub(crate) records_ms: Option<u64>,
    /// Only for a compacted topic.
    pub(crate) tombstones_ms: Option<u64>,
}

impl Keeping {
    pub(crate) fn of(config: &TopicConfig) -> Self {
        let tombstones_ms =
            CleaningSettings::of(config).delete_retention.as_millis().try_into().unwrap_or(u64::MAX);
        Self {
            has_limit: config.retention_ms > 0
                || config.retention_bytes > 0
                || config.retention_topic_bytes > 0,
            records_ms: Some(config.retention_ms).filter(|ms| *ms > 0),
            tombstones_ms: is_cleaned(config).then_some(tombstones_ms),
        }
    }
}

fn is_local(name: &str) -> bool {
    LOCAL_SETTINGS.iter().any(|local| name.starts_with(local))
}

/// Returns the values that come along, and the names of the topic's own settings that do not.
pub(crate) fn portable(mirror: &Mirror, mut settings: Vec<SourceSetting>) -> (KafkaSettings, Vec<String>) {
    // Nobody has chosen this value, so our default applies.
    settings.retain(|it| it.is_own || it.name != "compression.type" || it.value != "producer");
    let most = batch_bytes_max(mirror);
    for setting in settings.iter_mut().filter(|setting| exceeds(setting, most)) {
        setting.value = most.to_string();
    }
    let (come, stay): (Vec<_>, Vec<_>) = settings
        .into_iter()
        .partition(|it| !is_local(&it.name) && import::check_setting(&it.name, &it.value).is_ok());
    (
        come.into_iter().map(|it| (it.name, it.value)).collect(),
        stay.into_iter().filter(|it| it.is_own).map(|it| it.name).collect(),
    )
}

/// Size of the largest batch that this cluster takes at its feature level.
pub(crate) fn batch_bytes_max(mirror: &Mirror) -> u32 {
    let is_large = mirror.client.metadata().feature_level.has(Feature::LargeBatches);
    if is_large { *BATCH_BYTES.end() } else { USUAL_BATCH_BYTES_MAX }
}

/// True if the setting allows batches of more than `bytes`.
pub(crate) fn exceeds(setting: &SourceSetting, bytes: u32) -> bool {
    setting.name == "max.message.bytes" && setting.value.parse().ok() > Some(bytes)
}

/// Never 0. It leaves out our defaults, which an upgrade may change.
fn checksum(topic: &TopicInfo) -> u32 {
    let given = describe(topic).into_iter().filter(|it| it.source != Origin::Default && !is_local(it.name));
    let text: String = given.map(|setting| format!("{}={}\n", setting.name, setting.value)).collect();
    XxHash32::oneshot(0, text.as_bytes()).max(1)
}

fn stored_checksum(topic: &TopicInfo, notes: &StoredNotes) -> Option<u32> {
    notes.of(&topic.topic_id)?.settings.filter(|stored| *stored != 0)
}

/// True if somebody has changed the settings here, or if the protection of the topic refuses these values.
fn keeps_own(ours: &TopicInfo, values: &KafkaSettings, notes: &StoredNotes) -> bool {
    let config = ours.config.map(|config| TopicConfig { is_protected: false, ..config });
    let works_unprotected = || import::change(&TopicInfo { config, ..ours.clone() }, values).is_ok();
    stored_checksum(ours, notes).is_some_and(|stored| stored != checksum(ours))
        || (import::change(ours, values).is_err() && works_unprotected())
}

/// The portable settings of some topics of the source, or the reason why a topic has none.
pub(crate) struct TopicValues {
    values: BTreeMap<String, Result<KafkaSettings, String>>,
}

impl TopicValues {
    pub(crate) async fn read(
        mirror: &Mirror,
        layout: &Layout,
        names: &[String],
    ) -> Result<Self, MirrorError> {
        let mut answers = catalog::settings(&mirror.source, layout, names, None).await?;
        let values = names.iter().map(|name| {
            let values = match answers.remove(name) {
                Some(answer) => {
                    answer.map(|settings| portable(mirror, settings).0).map_err(|error| error.to_string())
                }
                None => Err("the source tells no settings".to_owned()),
            };
            (name.clone(), values)
        });
        Ok(Self { values: values.collect() })
    }

    /// Our own defaults and changes say nothing about the source.
    pub(crate) fn keeping(&self) -> BTreeMap<String, Keeping> {
        let of = |values: &KafkaSettings| {
            let config = import::new_topic(1, values, &v1::TopicDefaults::default()).ok()?.config?;
            Some(Keeping::of(&config))
        };
        self.values
            .iter()
            .filter_map(|(name, values)| Some((name.clone(), of(values.as_ref().ok()?)?)))
            .collect()
    }

    /// The names of the settings that differ from the source, if the topic keeps its own.
    pub(crate) fn changed_here(&self, ours: &TopicInfo, notes: &StoredNotes) -> Result<Vec<String>, String> {
        let Some(values) = self.values.get(&ours.name) else { return Ok(Vec::new()) };
        let values = values.as_ref().map_err(String::clone)?;
        if !keeps_own(ours, values, notes) {
            return Ok(Vec::new());
        }
        let differs = |(name, value): &(&String, &String)| {
            let one = [((*name).clone(), (*value).clone())].into();
            !matches!(import::change(ours, &one), Ok(None))
        };
        Ok(values.iter().filter(differs).map(|(name, _)| name.clone()).collect())
    }

    /// The configuration that a topic has after [`Self::follow`], or the reason why that call would fail.
    pub(crate) fn followed(&self, ours: &TopicInfo, notes: &StoredNotes) -> Result<TopicConfig, String> {
        let config = ours.config.unwrap_or_default();
        let request = match self.values.get(&ours.name) {
            Some(Ok(values)) if !keeps_own(ours, values, notes) => import::change(ours, values)?,
            Some(_) | None => None,
        };
        Ok(request.and_then(|request| altered(&config, &request).ok()).unwrap_or(config))
    }

    /// Creates the topics, or gives them the settings and the partitions of the source. Returns the problems of single topics.
    pub(crate) async fn follow(&self, mirror: &Mirror, layout: &Layout) -> Result<Vec<String>, MirrorError> {
        if self.values.is_empty() {
            return Ok(Vec::new());
        }
        let stored = StoredNotes::read(&mirror.client).await?;
        let mut problems = Vec::new();
        for (name, values) in &self.values {
            let followed = match values {
                Ok(values) => Box::pin(self.follow_one(mirror, layout, name, values, &stored)).await,
                Err(why) => Err(MirrorError::Settings(why.clone())),
            };
            problems.extend(followed.err().map(|error| format!("{name}: {error}")));
        }
        Ok(problems)
    }

    async fn follow_one(
        &self,
        mirror: &Mirror,
        layout: &Layout,
        name: &str,
        values: &KafkaSettings,
        stored: &StoredNotes,
    ) -> Result<(), MirrorError> {
        let client = &mirror.client;
        let image = client.metadata();
        let theirs = &layout.topics[name];
        let partitions = theirs.leaders.len().try_into().unwrap_or(u32::MAX);
        let Some(ours) = image.topic_by_name(name) else {
            let defaults = MirrorCalls(client).defaults().await?;
            let origin = v1::TopicMirror {
                source_cluster: layout.cluster_id.clone(),
                source_topic_id: theirs.id.as_bytes().to_vec().into(),
                ..Default::default()
            };
            let request = v1::CreateTopicRequest {
                name: name.to_owned(),
                mirror: Some(origin.into()),
                ..import::new_topic(partitions, values, &defaults).map_err(MirrorError::Settings)?
            };
            MirrorCalls(client).create_topic(request).await?;
            return note_checksum(mirror, name, None).await;
        };
        if !ours.is_mirrored() {
            return Ok(());
        }
        if theirs.leaders.len() > ours.partitions.len() {
            MirrorCalls(client).add_partitions(name, partitions).await?;
        }
        let noted = stored_checksum(ours, stored);
        if keeps_own(ours, values, stored) {
            let is_equal_again = matches!(import::change(ours, values), Ok(None));
            return if is_equal_again { note_checksum(mirror, name, noted).await } else { Ok(()) };
        }
        let image = client.metadata();
        let ours = image.topic_by_name(name).unwrap_or(ours);
        let Some(request) = import::change(ours, values).map_err(MirrorError::Settings)? else {
            return note_checksum(mirror, name, noted).await;
        };
        // A mirror that dies after the change must not take it for that of an operator.
        let cleared =
            v1::MirrorNotes { topic_id: ours.topic_id.clone(), settings: Some(0), ..Default::default() };
        notes::store(client, vec![cleared]).await?;
        client.admin().alter_topic(request).await?;
        note_checksum(mirror, name, None).await
    }
}

async fn note_checksum(mirror: &Mirror, name: &str, noted: Option<u32>) -> Result<(), MirrorError> {
    let image = mirror.client.metadata();
    let Some(topic) = image.topic_by_name(name).filter(|topic| noted != Some(checksum(topic))) else {
        return Ok(());
    };
    let notes = v1::MirrorNotes {
        topic_id: topic.topic_id.clone(),
        settings: Some(checksum(topic)),
        ..Default::default()
    };
    Ok(notes::store(&mirror.client, vec![notes]).await?)
}
