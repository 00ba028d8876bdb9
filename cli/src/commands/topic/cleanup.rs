//! The cleanup policy of a topic and its settings for cleaning, in words.

pub(crate) use plimsoll_advice::cleaning::LogCleaning;
use plimsoll_advice::settings;
use plimsoll_client::TopicConfig;
use plimsoll_proto::compaction;
use plimsoll_proto::settings::table::FOR_CLEANING;

use crate::typed::Typed;

/// The command that starts the cleaning of a topic that [awaits its policy](compaction::awaits_policy).
pub(crate) fn start_command(name: &str, config: &TopicConfig) -> Typed {
    Typed::new("topic alter", &[name]).flag("--cleanup-policy", compaction::policy(config).name())
}

/// The policy and its settings as a line for people. Empty for the policy `delete`.
pub(super) fn line(name: &str, config: &TopicConfig) -> String {
    if compaction::awaits_policy(config) {
        let (policy, start) = (compaction::policy(config).name(), start_command(name, config));
        return format!("cleanup policy {policy}, but not cleaned: check its lags, then run `{start}`\n");
    }
    if !compaction::is_cleaned(config) {
        return String::new();
    }
    let own = settings::with_flags().filter(|(_, setting)| FOR_CLEANING.contains(setting));
    let texts = own.map(|(flag, setting)| {
        format!("{} {}", flag.replace('-', " "), settings::exact(setting, settings::value(setting, config)))
    });
    texts.collect::<Vec<_>>().join("; ") + "\n"
}
