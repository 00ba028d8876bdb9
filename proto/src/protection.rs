//! The requests that a protected topic refuses (`docs/design/topic-settings.md#protection`). Pure.
//!
//! Servers enforce these rules. Dry runs use them, too.

use crate::compaction::{LIMITS, is_cleaned};
use crate::settings::table::{
    CLEANUP_POLICY, DELETE_RETENTION, KEEPS_UNREAD, MIN_COMPACTION_LAG, MIN_RETENTION, ON_PRESSURE,
    REMOTE_STORAGE,
};
use crate::settings::{TopicSetting, named_groups};
use crate::v1::{ErrorDetail, Reason, TopicConfig};

/// Checks that a request may delete the topic `name`, or some of its records.
///
/// # Errors
/// `TOPIC_PROTECTED`.
pub fn allow_deletion(name: &str, config: &TopicConfig) -> Result<(), Box<ErrorDetail>> {
    if config.is_protected { Err(refusal(name, "no request deletes it or its records")) } else { Ok(()) }
}

/// Checks that the topic `name` may change its configuration.
///
/// # Errors
/// `TOPIC_PROTECTED` if the change would delete more records, or lifts the protection together with another change.
pub fn allow_change(name: &str, before: &TopicConfig, after: &TopicConfig) -> Result<(), Box<ErrorDetail>> {
    if !before.is_protected {
        return Ok(());
    }
    if !after.is_protected && *before != (TopicConfig { is_protected: true, ..*after }) {
        return Err(refusal(name, "the request that lifts its protection must change nothing else"));
    }
    match lowered(before, after) {
        Some(setting) => {
            Err(refusal(name, &format!("this change of {} would delete more records", setting.field)))
        }
        None => Ok(()),
    }
}

/// Checks that the topic `name` may change the list of its groups.
///
/// # Errors
/// `TOPIC_PROTECTED` if a group would no longer hold records.
pub fn allow_groups(
    name: &str,
    config: &TopicConfig,
    before: &str,
    after: &str,
) -> Result<(), Box<ErrorDetail>> {
    if config.is_protected && config.keeps_unread && named_groups::releases(before, after) {
        return Err(refusal(name, "with this change of its groups, some would no longer hold records"));
    }
    Ok(())
}

/// A setting whose change deletes records that the topic has kept so far.
fn lowered(before: &TopicConfig, after: &TopicConfig) -> Option<&'static TopicSetting> {
    let limit = |setting: &TopicSetting, config| setting.own_value(config).unwrap_or(u64::MAX);
    let falls = |setting: &&TopicSetting| setting.value(after) < setting.value(before);
    let cleaning: &[&TopicSetting] =
        if is_cleaned(after) { &[DELETE_RETENTION, MIN_COMPACTION_LAG] } else { &[] };
    (LIMITS.into_iter().find(|setting| limit(setting, after) < limit(setting, before)))
        .or_else(|| (is_cleaned(after) && !is_cleaned(before)).then_some(CLEANUP_POLICY))
        .or_else(|| (after.on_pressure() > before.on_pressure()).then_some(ON_PRESSURE))
        .or_else(|| [MIN_RETENTION, KEEPS_UNREAD, REMOTE_STORAGE].into_iter().find(falls))
        .or_else(|| cleaning.iter().copied().find(falls))
}

fn refusal(name: &str, why: &str) -> Box<ErrorDetail> {
    Box::new(ErrorDetail::not_written(Reason::TopicProtected, format!("topic '{name}' is protected: {why}")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::TopicSettings;
    use crate::topic::{with_defaults, with_request};
    use crate::v1::{CleanupPolicy, OnPressure, TopicCompression};

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_protected_topic_refuses_exactly_the_changes_that_delete_more() {
        let new = TopicSettings::new;
        let compacted = || new().cleanup_policy(CleanupPolicy::Compact).min_compaction_lag(HOUR);
        let limited = || new().retention(Some(HOUR)).retention_bytes(Some(100));
        for (before, change, refusal) in [
            (new(), new().retention(Some(HOUR)), Some("retention_ms")),
            (new(), new().retention_topic_bytes(Some(9)), Some("retention_topic_bytes")),
            (limited(), new().retention_bytes(Some(99)), Some("retention_bytes")),
            (limited(), new().retention_bytes(Some(101)).retention(None), None),
            (new(), new().on_pressure(OnPressure::Trim), Some("on_pressure")),
            (new().on_pressure(OnPressure::Trim), new().on_pressure(OnPressure::Refuse), None),
            (new().min_retention(HOUR), new().min_retention(HOUR / 2), Some("min_retention_ms")),
            (new().keeps_unread(true), new().keeps_unread(false), Some("keeps_unread")),
            (new().remote_storage(true), new().remote_storage(false), Some("remote_storage")),
            (new(), new().remote_storage(true).local_retention(Some(HOUR)), None),
            (new(), compacted(), Some("cleanup_policy")),
            (compacted(), new().delete_retention(HOUR), Some("delete_retention_ms")),
            (compacted(), new().min_compaction_lag(HOUR / 2), Some("min_compaction_lag_ms")),
            (new(), new().compression(TopicCompression::Zstd), None),
            (limited(), new().is_protected(false), None),
            (limited(), new().is_protected(false).retention(None), Some("nothing else")),
        ] {
            let before = with_defaults(before.is_protected(true).build(), 1).expect("a valid topic");
            let after = with_request(&before, &change.clone().change_of("t"));
            let found = allow_change("t", &before, &after).err().map(|detail| detail.message);
            assert_eq!(found.is_some(), refusal.is_some(), "{change:?}: {found:?}");
            assert!(found.unwrap_or_default().contains(refusal.unwrap_or_default()), "{change:?}");
            assert_eq!(allow_change("t", &TopicConfig { is_protected: false, ..before }, &after), Ok(()));
        }
    }
}
