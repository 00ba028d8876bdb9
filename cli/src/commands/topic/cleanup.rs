//! The cleanup policy of a topic and its settings for cleaning, as flags and in words.

use clap::{Args, ValueEnum};
pub(crate) use plimsoll_advice::cleaning::LogCleaning;
use plimsoll_advice::cleaning::flags;
use plimsoll_client::{AlterTopicRequest, CleanupPolicy, TopicConfig};
use plimsoll_host::config::Span;
use plimsoll_proto::compaction::{self, CleaningSettings};
use serde::Serialize;

use super::milliseconds;
use crate::given;
use crate::typed::Typed;

#[derive(Debug, Default, Args)]
pub(crate) struct CleanupArgs {
    /// Records that the topic removes; a new topic has delete
    #[arg(long, value_enum, value_name = "POLICY")]
    cleanup_policy: Option<Policy>,
    /// Time for which a compacted topic keeps a tombstone after it was first cleaned; a new topic has 1d
    #[arg(long, value_name = "TIME")]
    delete_retention: Option<Span>,
    /// Age below which records are not cleaned; a new topic has 0s
    #[arg(long, value_name = "TIME")]
    min_compaction_lag: Option<Span>,
    /// Age at which records are cleaned at the latest, or forever, which a new topic has
    #[arg(long, value_name = "TIME", value_parser = lag_ms)]
    max_compaction_lag: Option<u64>,
    /// Share of a log, from 0 to 1, that must be new before it is cleaned again; a new topic has 0.5
    #[arg(long, value_name = "RATIO", value_parser = ratio_ppm)]
    min_cleanable_dirty_ratio: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Policy {
    /// The oldest, as retention says
    Delete,
    /// Those that a later record with the same key replaces
    Compact,
    /// Both; retention also deletes the last value of a key
    #[value(name = "compact,delete", alias = "delete,compact")]
    CompactDelete,
}

fn lag_ms(text: &str) -> Result<u64, String> {
    Ok(given::or_forever(text, given::time)?.map_or(0, milliseconds))
}

fn ratio_ppm(text: &str) -> Result<u32, String> {
    compaction::parse_ratio(text).ok_or_else(|| format!("'{text}' is not a number from 0 to 1"))
}

impl CleanupArgs {
    /// The request that changes only these settings.
    pub(crate) fn request(&self) -> AlterTopicRequest {
        let policy = self.cleanup_policy.map(|policy| match policy {
            Policy::Delete => CleanupPolicy::Delete,
            Policy::Compact => CleanupPolicy::Compact,
            Policy::CompactDelete => CleanupPolicy::CompactDelete,
        });
        AlterTopicRequest {
            cleanup_policy: policy.map(Into::into),
            delete_retention_ms: self.delete_retention.map(milliseconds),
            min_compaction_lag_ms: self.min_compaction_lag.map(milliseconds),
            max_compaction_lag_ms: self.max_compaction_lag,
            min_cleanable_dirty_ppm: self.min_cleanable_dirty_ratio,
            ..AlterTopicRequest::default()
        }
    }
}

/// The command that starts the cleaning of a topic that [awaits its policy](compaction::awaits_policy).
pub(crate) fn start_command(name: &str, config: &TopicConfig) -> Typed {
    Typed::new("topic alter", &[name]).flag("--cleanup-policy", compaction::policy(config).name())
}

/// The policy and its settings in the document of a topic.
#[derive(Serialize)]
pub(super) struct Cleanup {
    cleanup_policy: &'static str,
    /// False for the policy `delete`, and for a topic from before feature level 4 until its policy is set again.
    is_cleaned: bool,
    delete_retention_ms: u64,
    min_compaction_lag_ms: u64,
    max_compaction_lag_ms: Option<u64>,
    min_cleanable_dirty_ratio: f64,
    /// The same as a line for people. Empty for the policy `delete`.
    #[serde(skip)]
    pub(super) line: String,
}

impl Cleanup {
    pub(super) fn of(name: &str, config: &TopicConfig) -> Self {
        let (settings, policy) = (CleaningSettings::of(config), compaction::policy(config).name());
        let line = if compaction::awaits_policy(config) {
            let start = start_command(name, config);
            format!("cleanup policy {policy}, but not cleaned: check its lags, then run `{start}`\n")
        } else if compaction::is_cleaned(config) {
            let flags = flags(config).map(|(flag, value)| format!("{} {value}", flag.replace('-', " ")));
            flags.join("; ") + "\n"
        } else {
            String::new()
        };
        Self {
            cleanup_policy: policy,
            is_cleaned: compaction::is_cleaned(config),
            delete_retention_ms: milliseconds(Span(settings.delete_retention)),
            min_compaction_lag_ms: config.min_compaction_lag_ms,
            max_compaction_lag_ms: settings.max_lag.map(|lag| milliseconds(Span(lag))),
            min_cleanable_dirty_ratio: settings.dirty_ratio(),
            line,
        }
    }
}
