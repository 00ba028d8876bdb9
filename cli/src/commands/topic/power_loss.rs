//! The warning for a replicated topic in which the power loss of one node can cost acknowledged records.

use plimsoll_client::TopicConfig;
use plimsoll_proto::feature::{Feature, FeatureLevel, RAISE_COMMAND};
use plimsoll_proto::v1::FlushPolicy;

/// Returns the warning, if the topic needs it. Nobody expects a topic with one replica to survive its node.
pub(super) fn warning(config: &TopicConfig, level: FeatureLevel) -> Option<String> {
    if config.replicas < 2 || config.min_in_sync > 1 || config.flush() == FlushPolicy::Ack {
        return None;
    }
    let mut text = "plimsoll: warning: while only the leader is in sync, it acknowledges records alone, and a power loss \
                    there can lose them; --min-in-sync 2 or --flush ack prevents that"
        .to_owned();
    if !level.has(Feature::FormerMembers) {
        text.push_str(&format!(
            "\nplimsoll: warning: until you run `{RAISE_COMMAND}`, that also holds for a leader that lost its power \
             just before its followers left the in-sync set"
        ));
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replicated_topic_that_can_acknowledge_one_unsynced_copy_gets_the_warning() {
        for (replicas, min_in_sync, flush, warns) in [
            (2, 1, FlushPolicy::Os, true),
            (3, 1, FlushPolicy::Interval, true),
            (2, 1, FlushPolicy::Ack, false),
            (2, 2, FlushPolicy::Os, false),
            (1, 1, FlushPolicy::Os, false),
        ] {
            let config = TopicConfig { replicas, min_in_sync, flush: flush.into(), ..Default::default() };
            let advises = |level| warning(&config, level).map(|text| text.contains(RAISE_COMMAND));
            assert_eq!(advises(FeatureLevel::NEWEST), warns.then_some(false), "{config:?}");
            assert_eq!(advises(FeatureLevel::FIRST), warns.then_some(true), "{config:?}");
        }
    }
}
