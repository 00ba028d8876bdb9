//! The flags that choose events.

use clap::Args;
use plimsoll_advice::events::{Event, Gap};
use plimsoll_client::{DroppedEvent, EventHistory};
use plimsoll_host::config::Span;
use plimsoll_proto::action::Action;
use plimsoll_proto::event::is_change;

use crate::commands::topic::milliseconds;
use crate::given;

/// Kinds of events, as the controllers name them, beside those of an [`Action`].
const KINDS: [&str; 36] = [
    "access_changed",
    "maintenance_changed",
    "partition_released",
    "quotas_changed",
    "settings_changed",
    "cluster_restored",
    "controllers_changed",
    "feature_level_raised",
    "in_sync_changed",
    "leader_changed",
    "mark_lowered",
    "mark_restored",
    "moves_state",
    "object_store_state",
    "backup_state",
    "mirror_state",
    "topic_promoted",
    "partition_state",
    "partitions_added",
    "reassignment_cancelled",
    "reassignment_finished",
    "reassignment_started",
    "replica_relocated",
    "spu_duty",
    "spu_memory",
    "spu_registered",
    "spu_removed",
    "spu_state",
    "topic_altered",
    "topic_created",
    "topic_deleted",
    "topic_state",
    "unclean_election",
    "volume_drain",
    "volume_removed",
    "volume_state",
];

/// Chooses events. Without any filter, all are shown.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct Filter {
    /// Only events of this topic, which may be deleted
    #[arg(long, value_name = "NAME")]
    pub(super) topic: Option<String>,
    /// Only events that this user has caused
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only events of this storage node
    #[arg(long, value_name = "NUMBER")]
    spu: Option<u32>,
    /// Only events of this kind; repeat it for several
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = clap::builder::PossibleValuesParser::new(KINDS.into_iter().chain(Action::KINDS)))]
    kind: Vec<String>,
    /// Only events that are not older than this, such as 1h
    #[arg(long, value_name = "TIME", value_parser = given::time)]
    pub(super) since: Option<Span>,
}

impl Filter {
    pub(super) fn takes(&self, event: &Event, now_ms: u64) -> bool {
        self.topic.as_ref().is_none_or(|name| event.topic.as_ref() == Some(name))
            && (self.user.is_none() || self.user == event.user)
            && self.spu.is_none_or(|spu| event.spu == Some(spu))
            && (self.kind.is_empty() || self.kind.contains(&event.kind))
            && event.time_ms >= self.earliest_ms(now_ms)
    }

    /// Returns the dropped events that this filter might have taken.
    pub(super) fn gap(&self, history: &EventHistory, now_ms: u64) -> Option<Gap> {
        let is_in_range = |dropped: &DroppedEvent| dropped.time_ms >= self.earliest_ms(now_ms);
        let takes_changes = self.kind.is_empty() || self.kind.iter().any(|kind| is_change(kind));
        let takes_routine = self.kind.is_empty() || self.kind.iter().any(|kind| !is_change(kind));
        let change = history.newest_dropped_change.filter(is_in_range).filter(|_| takes_changes);
        let newest = if takes_routine { history.newest_dropped.filter(is_in_range) } else { change };
        Gap::new(newest, change)
    }

    fn earliest_ms(&self, now_ms: u64) -> u64 {
        self.since.map_or(0, |span| now_ms.saturating_sub(milliseconds(span)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use plimsoll_advice::events::Names;
    use plimsoll_client::ClusterEvent;

    use super::*;

    #[test]
    fn events_name_topics_also_those_that_are_gone() {
        let id = Bytes::from_static(&[7; 16]);
        let event = |kind: &str, from: &str, to: &str| ClusterEvent {
            kind: kind.to_owned(),
            topic_id: id.clone(),
            partition: 3,
            from: from.to_owned(),
            to: to.to_owned(),
            ..Default::default()
        };
        let mut names = Names::default();
        let subject = |names: &mut Names, event| names.name(event).subject();
        assert_eq!(subject(&mut names, event("leader_changed", "1", "2")), "topic 07070707/3");
        assert_eq!(subject(&mut names, event("topic_created", "", "orders")), "orders");
        let led = ClusterEvent { spu_id: 2, ..event("leader_changed", "1", "2") };
        assert_eq!(subject(&mut names, led.clone()), "orders/3 spu 2");
        let takes = |filter: Filter, names: &mut Names| filter.takes(&names.name(led.clone()), 10);
        assert!(takes(Filter::default(), &mut names));
        assert!(takes(
            Filter { topic: Some("orders".to_owned()), spu: Some(2), ..Default::default() },
            &mut names
        ));
        assert!(!takes(Filter { topic: Some("order".to_owned()), ..Default::default() }, &mut names));
        assert!(!takes(Filter { spu: Some(1), ..Default::default() }, &mut names));
        assert!(!takes(Filter { kind: vec!["spu_state".to_owned()], ..Default::default() }, &mut names));
        let recent = Filter { since: Some(Span(Duration::from_millis(5))), ..Default::default() };
        assert!(!takes(recent, &mut names), "it happened 10 ms ago");
    }

    #[test]
    fn every_kind_of_change_is_a_kind_of_event() {
        for kind in plimsoll_proto::event::CHANGE_KINDS {
            assert!(KINDS.contains(&kind) || Action::KINDS.contains(&kind), "{kind}");
        }
    }

    #[test]
    fn only_dropped_events_of_the_requested_time_and_kinds_are_a_gap() {
        let mut history = EventHistory::default();
        history.newest_dropped = Some(DroppedEvent { index: 9, time_ms: 90 });
        history.newest_dropped_change = Some(DroppedEvent { index: 5, time_ms: 50 });
        for (kind, since_ms, expected) in [
            (None, 50, Some((9, Some(5)))),
            (None, 49, Some((9, None))),
            (None, 9, None),
            (Some("topic_deleted"), 50, Some((5, Some(5)))),
            (Some("topic_deleted"), 49, None),
            (Some("leader_changed"), 50, Some((9, None))),
        ] {
            let filter = Filter {
                kind: kind.into_iter().map(str::to_owned).collect(),
                since: Some(Span(Duration::from_millis(since_ms))),
                ..Default::default()
            };
            let gap = filter.gap(&history, 100).map(|gap| (gap.index, gap.change_index));
            assert_eq!(gap, expected, "{filter:?}");
        }
    }
}
