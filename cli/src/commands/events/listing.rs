//! A list of events within a limit, which tells what it lacks.

use plimsoll_advice::events::{Event, Gap};
use serde::Serialize;

/// The document that `plimsoll events` prints.
#[derive(Serialize)]
pub(super) struct Listing {
    pub(super) events: Vec<Event>,
    /// Matching events that the limit left out before the list.
    pub(super) omitted_older: usize,
    /// Matching events that the limit left out after the list.
    pub(super) omitted_newer: usize,
    /// The value of `--after` that continues the list.
    pub(super) next_after: u64,
    pub(super) dropped: Option<Gap>,
}

impl Listing {
    pub(super) fn new(events: Vec<Event>, next_after: u64, dropped: Option<Gap>) -> Self {
        Self { events, omitted_older: 0, omitted_newer: 0, next_after, dropped }
    }

    pub(super) fn keep_newest(&mut self, limit: usize) {
        self.omitted_older = self.events.len().saturating_sub(limit);
        let last_omitted = self.events.drain(..self.omitted_older).next_back();
        if let Some(last_omitted) = last_omitted {
            // The limit would have left out these dropped events anyway.
            self.dropped = self.dropped.filter(|gap| gap.index > last_omitted.index);
        }
    }

    /// Keeps all events of the last entry, even beyond the limit, because `--after` continues with the next entry.
    pub(super) fn keep_oldest(&mut self, limit: usize) {
        let Some(last_index) = self.events.iter().take(limit).next_back().map(|event| event.index) else {
            return;
        };
        let end = self.events.partition_point(|event| event.index <= last_index);
        self.omitted_newer = self.events.len() - end;
        self.events.truncate(end);
        if self.omitted_newer > 0 {
            self.next_after = last_index;
        }
    }

    /// Sentences for standard error. There are none if the list is complete.
    pub(super) fn warnings(&self) -> Vec<String> {
        let shown = self.events.len();
        let total = shown + self.omitted_older + self.omitted_newer;
        let mut warnings: Vec<String> = self.dropped.iter().map(Gap::to_string).collect();
        if self.omitted_older > 0 {
            warnings
                .push(format!("showing the newest {shown} of {total} events; for all, use --limit {total}"));
        }
        if self.omitted_newer > 0 {
            warnings.push(format!(
                "showing the oldest {shown} of {total} events; for the next ones, use --after {}; for all, use --limit {total}",
                self.next_after
            ));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{ClusterEvent, DroppedEvent};

    use super::*;

    fn listing(dropped_index: u64) -> Listing {
        let events = [2, 4, 4, 6].map(|index| Event::from(ClusterEvent { index, ..Default::default() }));
        Listing::new(
            events.into(),
            9,
            Gap::new(Some(DroppedEvent { index: dropped_index, time_ms: 0 }), None),
        )
    }

    #[test]
    fn a_list_of_the_oldest_events_ends_with_a_whole_entry() {
        for (limit, shown, next_after) in [(1, 1, 2), (2, 3, 4), (3, 3, 4), (4, 4, 9), (5, 4, 9)] {
            let mut listing = listing(1);
            listing.keep_oldest(limit);
            assert_eq!(listing.events.len(), shown, "limit {limit}");
            assert_eq!(listing.omitted_newer, 4 - shown);
            assert_eq!(listing.next_after, next_after);
        }
    }

    #[test]
    fn a_list_of_the_newest_events_mentions_only_the_dropped_events_that_it_would_show() {
        for (limit, dropped_index, is_mentioned) in [(4, 1, true), (3, 1, false), (3, 3, true)] {
            let mut listing = listing(dropped_index);
            listing.keep_newest(limit);
            assert_eq!(listing.omitted_older, 4 - limit);
            assert_eq!(listing.events.last().map(|event| event.index), Some(6));
            assert_eq!(listing.dropped.is_some(), is_mentioned, "limit {limit}, dropped {dropped_index}");
        }
    }
}
