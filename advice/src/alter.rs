//! A change of a topic's settings: the differences, the records that it deletes, and its undo.

use plimsoll_client::{
    AdminError, AlterTopicRequest, Client, FlushPolicy, OnPressure, Refusal, TopicConfig, TopicInfo,
};
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_proto::access::Resource;
use plimsoll_proto::compaction::{CleaningSettings, awaits_policy, is_cleaned};
use plimsoll_proto::protection;
use plimsoll_proto::settings::table::FLUSH_INTERVAL;
use plimsoll_proto::settings::{Kind, TopicSetting, named_groups};
use plimsoll_proto::topic::{ConfigError, altered, with_request};
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use crate::loss::{self, Loss};
use crate::typed::Typed;
use crate::words::counted;
use crate::{PlanError, settings, stops};

/// A change that is checked and not made yet.
pub struct Alteration {
    request: AlterTopicRequest,
    pub before: TopicConfig,
    loss: Option<Loss>,
    is_mirrored: bool,
    /// The change of the groups that the topic names, if any.
    groups: Option<Difference>,
    /// A line if the topic will refuse its producers.
    stop: String,
}

impl Alteration {
    /// Checks a request, and counts the records that it will delete while they still exist.
    pub async fn plan(client: &Client, host: &Host, request: AlterTopicRequest) -> Result<Self, PlanError> {
        let name = &request.name;
        let topic = client.admin().describe_topic(name.clone()).await?;
        crate::create::check_unreserved(name)?;
        let before = topic.config.unwrap_or_default();
        if let Err(
            error @ (ConfigError::CompactWithLimit
            | ConfigError::CompactWithTrim
            | ConfigError::CompactWithRemote
            | ConfigError::LocalWithoutRemote
            | ConfigError::UnreadWithTrim
            | ConfigError::UnreadWithRemote),
        ) = altered(&before, &request)
        {
            return Err(PlanError::Refused(format!("INVALID_ARGUMENT: topic {name}: {error}")));
        }
        let after = with_request(&before, &request);
        protection::allow_change(name, &before, &after)
            .map_err(|detail| AdminError::Refused(Refusal::new(*detail)))?;
        let mut changed = TopicInfo { config: Some(after), ..topic.clone() };
        let groups = changed_groups(client, &topic, &request, &mut changed)?;
        let limits = |config: &TopicConfig| {
            (config.keeps_unread, config.retention_bytes, config.retention_topic_bytes)
        };
        let stop = match groups.is_some() || limits(&before) != limits(&after) {
            true => Box::pin(stops::warning(client, host, &changed, None)).await,
            false => String::new(),
        };
        let loss = match later_losses(&before, &after).is_empty() {
            true => None,
            false => Some(Box::pin(loss::loss(client, host, name, Some(after))).await),
        };
        Ok(Self { request, before, loss, is_mirrored: topic.is_mirrored(), groups, stop })
    }

    pub async fn run(self, client: &Client, dry_run: bool) -> Result<Altered, AdminError> {
        let Self { request, before, loss, is_mirrored, groups, stop } = self;
        let topic = request.name.clone();
        let after = match dry_run {
            true => {
                crate::allowed(client, Operation::Alter, Resource::Topic(&topic)).await?;
                with_request(&before, &request)
            }
            false => client.admin().alter_topic(request).await?,
        };
        let changes = differences(&before, &after).into_iter().chain(groups).collect();
        Ok(Altered { topic, changes, loss, before, after, is_mirrored, stop })
    }
}

/// Gives the `changed` topic the groups that it names after the request, and checks them as the controllers would.
fn changed_groups(
    client: &Client,
    topic: &TopicInfo,
    request: &AlterTopicRequest,
    changed: &mut TopicInfo,
) -> Result<Option<Difference>, PlanError> {
    let before = topic.named_groups();
    let keeps_unread = changed.config.is_some_and(|config| config.keeps_unread);
    let after = request.wait_for_groups.as_deref().unwrap_or(if keeps_unread { before } else { "" });
    client.admin().allow_groups(after)?;
    protection::allow_groups(&topic.name, &topic.config.unwrap_or_default(), before, after)
        .map_err(|detail| AdminError::Refused(Refusal::new(*detail)))?;
    named_groups::note(&mut changed.kafka_settings, after);
    let difference =
        Difference { key: named_groups::FLAG, before: before.to_owned(), after: after.to_owned() };
    Ok((before != after).then_some(difference))
}

/// A change that was made, or would be.
#[derive(Serialize)]
pub struct Altered {
    topic: String,
    changes: Vec<Difference>,
    /// Records that are lost because less is kept. Absent if as much is kept as before.
    pub loss: Option<Loss>,
    #[serde(skip)]
    before: TopicConfig,
    #[serde(skip)]
    pub after: TopicConfig,
    #[serde(skip)]
    is_mirrored: bool,
    #[serde(skip)]
    stop: String,
}

#[derive(Serialize)]
struct Difference {
    key: &'static str,
    before: String,
    after: String,
}

impl Altered {
    /// Names the topic and the differences.
    pub fn said(&self) -> String {
        let is_only_start = self.starts_cleaning() && awaits_policy(&self.before) && self.changes.is_empty();
        let told = if is_only_start {
            "cleaning starts".to_owned()
        } else {
            told(&self.before, &self.after, self.groups())
        };
        format!("topic {}: {told}{}", self.topic, self.stop)
    }

    fn groups(&self) -> Option<&Difference> {
        self.changes.iter().find(|change| change.key == named_groups::FLAG)
    }

    /// Describes the records that the change deletes.
    pub fn losses(&self) -> Vec<String> {
        let replaced = "every record that a later one with the same key replaces";
        let limited = self.loss.as_ref().map(|loss| deletes(loss, &self.before, &self.after));
        let limited = limited.map(|text| match self.is_mirrored {
            true => format!("by its limits, nothing before its promotion; after it, {text}"),
            false => text,
        });
        let (before, after) = (CleaningSettings::of(&self.before), CleaningSettings::of(&self.after));
        let cleans_sooner = is_cleaned(&self.after) && after.min_lag < before.min_lag;
        let cleaned = (self.starts_cleaning() || cleans_sooner).then(|| replaced.to_owned());
        let tombstones = (is_cleaned(&self.after) && after.delete_retention < before.delete_retention)
            .then(|| format!("tombstones {} after they were first cleaned", Span(after.delete_retention)));
        let released = self.groups().filter(|groups| {
            self.before.keeps_unread
                && self.after.keeps_unread
                && named_groups::releases(&groups.before, &groups.after)
        });
        let released = released.map(|_| {
            "beyond its size limit, the records that only groups which no longer count have not read"
                .to_owned()
        });
        [cleaned, tombstones, limited, released].into_iter().flatten().collect()
    }

    pub fn undo(&self) -> Option<Typed> {
        let settings = undo(&self.topic, &self.before, &self.after);
        let Some(groups) = self.groups() else { return settings };
        protection::allow_change(&self.topic, &self.after, &self.before).ok()?;
        protection::allow_groups(&self.topic, &self.after, &groups.after, &groups.before).ok()?;
        let alter = settings.unwrap_or_else(|| Typed::new("topic alter", &[&self.topic]));
        Some(alter.flag("--wait-for-groups", &groups.before))
    }

    fn starts_cleaning(&self) -> bool {
        is_cleaned(&self.after) && !is_cleaned(&self.before)
    }
}

fn told(before: &TopicConfig, after: &TopicConfig, groups: Option<&Difference>) -> String {
    let text = |setting, config| settings::typed(setting, settings::value(setting, config));
    let told = changed(before, after)
        .into_iter()
        .map(|(key, it)| format!("{key} {} -> {}", text(it, before), text(it, after)));
    let groups = groups.map(|Difference { key, before, after }| format!("{key} '{before}' -> '{after}'"));
    told.chain(groups)
        .reduce(|all, next| format!("{all}, {next}"))
        .unwrap_or_else(|| "nothing is different".to_owned())
}

/// The new limit if it is lower than the old one; 0 stands for no limit.
fn lowered(before: u64, after: u64) -> Option<u64> {
    (after > 0 && (before == 0 || after < before)).then_some(after)
}

/// Describes how many records are deleted, and when.
fn deletes(loss: &Loss, before: &TopicConfig, after: &TopicConfig) -> String {
    let mut text = match loss.lost.records {
        0 => format!("none of its {} now", counted(loss.of_records, "record")),
        lost => {
            let (bytes, of) = (ByteSize(loss.lost.bytes), ByteSize(loss.of_bytes));
            format!(
                "up to {lost} of its {} ({bytes} of {of}) within a minute",
                counted(loss.of_records, "record")
            )
        }
    };
    if loss.lost.partitions_unknown > 0 {
        let unknown = loss.lost.partitions_unknown;
        text.push_str(&format!(
            " (not counted: what only the disks have of {} whose leader does not answer)",
            counted(unknown, "partition")
        ));
    }
    format!("{text}{}; later: {}", loss.groups_in_words(), later_losses(before, after).join(", and "))
}

/// The records that the new settings delete and the old ones keep.
fn later_losses(before: &TopicConfig, after: &TopicConfig) -> Vec<String> {
    let trims_more = after.on_pressure() > before.on_pressure()
        || after.min_retention_ms < before.min_retention_ms
        || (before.keeps_unread && !after.keeps_unread);
    let trimmed = match after.on_pressure() {
        OnPressure::Trim if trims_more => Some("that active groups have read"),
        OnPressure::TrimPastGroups if trims_more => Some("even if groups have not read them"),
        _ => None,
    };
    let trimmed =
        trimmed.map(|which| format!("whenever a disk is short of room, the oldest records {which}"));
    let age = lowered(before.retention_ms, after.retention_ms)
        .map(|ms| format!("records older than {}", Span(std::time::Duration::from_millis(ms))));
    let read = if after.keeps_unread { ", once all groups have read them" } else { "" };
    // A limit that no longer keeps unread records counts as new.
    let limit_before = |bytes: u64| if before.keeps_unread && !after.keeps_unread { 0 } else { bytes };
    let size = lowered(limit_before(before.retention_bytes), after.retention_bytes)
        .map(|bytes| format!("the oldest records of each partition beyond {}{read}", ByteSize(bytes)));
    let whole =
        lowered(limit_before(before.retention_topic_bytes), after.retention_topic_bytes).map(|bytes| {
            format!("the oldest records of the largest partitions beyond {} in all{read}", ByteSize(bytes))
        });
    let evicted = (before.remote_storage && !after.remote_storage)
        .then(|| "all that a disk has evicted by the time of the change".to_owned());
    [evicted, age, size, whole, trimmed].into_iter().flatten().collect()
}

/// The settings whose values differ, each with its flag.
fn changed(before: &TopicConfig, after: &TopicConfig) -> Vec<(&'static str, &'static TopicSetting)> {
    let differs = |setting| settings::value(setting, before) != settings::value(setting, after);
    settings::with_flags().filter(|(_, setting)| differs(setting)).collect()
}

fn exact(setting: &TopicSetting, config: &TopicConfig) -> String {
    settings::exact(setting, settings::value(setting, config))
}

fn differences(before: &TopicConfig, after: &TopicConfig) -> Vec<Difference> {
    let difference =
        |(key, setting)| Difference { key, before: exact(setting, before), after: exact(setting, after) };
    changed(before, after).into_iter().map(difference).collect()
}

/// The command that restores the settings. `None` if they are the same, or if the protection of the topic forbids it.
pub fn undo(name: &str, before: &TopicConfig, after: &TopicConfig) -> Option<Typed> {
    protection::allow_change(name, after, before).ok()?;
    let mut flags = changed(before, after);
    // The end of remote storage deletes records, so it undoes nothing and has no undo.
    flags.retain(|(_, setting)| setting.kind != Kind::Switch);
    flags.retain(|(_, it)| {
        after.remote_storage || it.value(before) == it.value(&plimsoll_proto::remote::turned_off(*before))
    });
    // The interval follows from the flush policy, and is refused with any other policy.
    flags.retain(|(_, setting)| *setting != FLUSH_INTERVAL || before.flush() == FlushPolicy::Interval);
    let mut alter = Typed::new("topic alter", &[name]);
    for (flag, setting) in &flags {
        alter = alter.flag(&format!("--{flag}"), exact(setting, before));
    }
    (!flags.is_empty()).then_some(alter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_takes_it_back_names_the_values_before() {
        let before = TopicConfig {
            min_in_sync: 2,
            retention_ms: 0,
            flush: FlushPolicy::Interval.into(),
            flush_interval_ms: 1000,
            ..Default::default()
        };
        let request = AlterTopicRequest {
            retention_ms: Some(60_000),
            flush: Some(FlushPolicy::Ack.into()),
            ..Default::default()
        };
        let after = with_request(&before, &request);
        assert_eq!(after.flush_interval_ms, 0);
        assert_eq!(
            undo("t", &before, &after).expect("something changed").to_string(),
            "plimsoll topic alter t --retention forever --flush interval --flush-interval 1s"
        );
        assert_eq!(undo("t", &before, &before), None);
    }

    #[test]
    fn only_what_is_kept_shorter_deletes() {
        let config = |retention_ms, retention_bytes| TopicConfig {
            retention_ms,
            retention_bytes,
            ..Default::default()
        };
        let trims = |policy: OnPressure, min_retention_ms| TopicConfig {
            on_pressure: policy.into(),
            min_retention_ms,
            ..config(0, 0)
        };
        for (before, after, deletes) in [
            (config(0, 0), config(60_000, 0), true),
            (config(90_000, 0), config(60_000, 0), true),
            (config(60_000, 5), config(60_000, 4), true),
            (TopicConfig { keeps_unread: true, ..config(0, 5) }, config(0, 5), true),
            (config(0, 5), TopicConfig { keeps_unread: true, ..config(0, 5) }, false),
            (config(60_000, 5), config(90_000, 0), false),
            (config(60_000, 5), config(0, 5), false),
            (trims(OnPressure::Refuse, 0), trims(OnPressure::Trim, 0), true),
            (trims(OnPressure::Trim, 0), trims(OnPressure::TrimPastGroups, 0), true),
            (trims(OnPressure::Trim, 9), trims(OnPressure::Trim, 5), true),
            (trims(OnPressure::TrimPastGroups, 0), trims(OnPressure::Trim, 0), false),
            (trims(OnPressure::Refuse, 9), trims(OnPressure::Refuse, 5), false),
        ] {
            assert_eq!(!later_losses(&before, &after).is_empty(), deletes, "{before:?} {after:?}");
        }
        assert_eq!(told(&config(0, 1025), &config(0, 40 << 20), None), "retention-bytes 1025 -> 40MiB");
        let loss =
            Loss { of_records: 9, of_bytes: 2048, unread_by_group: Some([].into()), ..Loss::default() };
        assert_eq!(
            deletes(&loss, &config(0, 0), &config(60_000, 1024)),
            "none of its 9 records now; later: records older than 1min, and the oldest records of each partition beyond 1KiB"
        );
    }
}
