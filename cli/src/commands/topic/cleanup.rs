//! The cleanup policy of a topic, in words.

pub(crate) use plimsoll_advice::cleaning::LogCleaning;
use plimsoll_client::TopicConfig;
use plimsoll_proto::compaction;

use crate::typed::Typed;

/// The command that starts the cleaning of a topic that [awaits its policy](compaction::awaits_policy).
pub(crate) fn start_command(name: &str, config: &TopicConfig) -> Typed {
    Typed::new("topic alter", &[name]).flag("--cleanup-policy", compaction::policy(config).name())
}

/// A line for people if the topic awaits its policy. Otherwise empty.
pub(super) fn line(name: &str, config: &TopicConfig) -> String {
    if !compaction::awaits_policy(config) {
        return String::new();
    }
    let policy = compaction::policy(config).name();
    let start = start_command(name, config);
    format!("cleanup policy {policy}, but not cleaned: check its lags, then run `{start}`\n")
}
