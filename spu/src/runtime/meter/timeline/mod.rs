//! Traffic and lags of a node during the last hour and day, for people who have no Prometheus.
//!
//! The code is pure: `handle::timeline` takes the samples.

mod largest;
mod series;

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_proto::ids::TopicId;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;

use self::largest::LargestSeries;
use self::series::HourAndDay;
pub(crate) use self::series::{Period, Point, TICK};

/// The figures of a node at one moment.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// The counters of bytes in and out.
    pub(crate) byte_totals: BTreeMap<TopicId, Point>,
    /// Unread records and the age of the oldest one in milliseconds, by group and topic.
    pub(crate) lags: BTreeMap<(Arc<str>, TopicId), Point>,
}

/// The past of one node.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    byte_totals: BTreeMap<TopicId, Point>,
    node: HourAndDay,
    topics: LargestSeries<TopicId>,
    /// Each topic of a group has its own series, because a user may not see all of them.
    lags: LargestSeries<(Arc<str>, TopicId)>,
}

impl Timeline {
    /// Notes a sample that stands for the `ticks` steps from `first_tick` on. There are several if the process stood still.
    pub(crate) fn note(&mut self, first_tick: u64, ticks: u64, sample: Sample) {
        let seconds = TICK.as_secs() * ticks.max(1);
        let mut rates = BTreeMap::new();
        let mut node_bytes = Point::default();
        for (topic, totals) in &sample.byte_totals {
            let before = self.byte_totals.get(topic).copied().unwrap_or_default();
            // A counter begins anew if its topic has left the node and has come back.
            let bytes = [0, 1].map(|way| totals[way].checked_sub(before[way]).unwrap_or(totals[way]));
            node_bytes = [0, 1].map(|way| node_bytes[way].saturating_add(bytes[way]));
            rates.insert(*topic, bytes.map(|bytes| bytes.div_ceil(seconds)));
        }
        for tick in first_tick..first_tick + ticks {
            self.node.push(tick, node_bytes.map(|bytes| bytes.div_ceil(seconds)));
            self.topics.push(tick, &rates);
            self.lags.push(tick, &sample.lags);
        }
        self.byte_totals = sample.byte_totals;
    }

    /// The traffic of one topic, or of all.
    pub(crate) fn traffic(&self, period: Period, topic: Option<TopicId>) -> v1::ListTimelineResponse {
        let series = topic.map_or(&self.node, |topic| self.topics.of(&topic));
        let point =
            |&[in_bytes_per_s, out_bytes_per_s]: &Point| v1::TrafficPoint { in_bytes_per_s, out_bytes_per_s };
        v1::ListTimelineResponse {
            traffic: series.points(period).iter().map(point).collect(),
            ..self.empty_answer(period, series)
        }
    }

    /// The lag of a group in the topics that the caller sees: the sum of the records, and the worst of the times.
    pub(crate) fn lag(
        &self,
        period: Period,
        group: &str,
        is_seen: impl Fn(TopicId) -> bool,
    ) -> v1::ListTimelineResponse {
        let of_group = self.lags.iter().filter(|((name, topic), _)| **name == *group && is_seen(*topic));
        let parts: Vec<_> = of_group.map(|(_, series)| series.points(period)).collect();
        let shortest = parts.iter().map(|points| points.len()).min();
        let known = shortest.unwrap_or(self.lags.zeros().points(period).len());
        let mut lags = vec![v1::LagPoint::default(); known];
        for points in parts {
            for (sum, [records, ms]) in lags.iter_mut().rev().zip(points.iter().rev()) {
                sum.unread_records = sum.unread_records.saturating_add(*records);
                sum.lag_ms = sum.lag_ms.max(*ms);
            }
        }
        v1::ListTimelineResponse { lags, ..self.empty_answer(period, self.lags.zeros()) }
    }

    /// `certain` covers the time for which no figure of the subject was dropped.
    fn empty_answer(&self, period: Period, certain: &HourAndDay) -> v1::ListTimelineResponse {
        v1::ListTimelineResponse {
            step_ms: millis(period.step()),
            has_dropped: certain.points(period).len() < self.node.points(period).len(),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDERS: TopicId = TopicId([1; 16]);
    const SECRET: TopicId = TopicId([2; 16]);

    #[test]
    fn counters_become_rates_also_after_a_pause_and_a_new_beginning() {
        let mut timeline = Timeline::default();
        for (first_tick, ticks, total) in [(0, 1, 150), (1, 2, 750), (3, 1, 15)] {
            let byte_totals = BTreeMap::from([(ORDERS, [total, 0]), (SECRET, [15, 0])]);
            timeline.note(first_tick, ticks, Sample { byte_totals, ..Sample::default() });
        }
        let rates = |topic| -> Vec<u64> {
            timeline.traffic(Period::Hour, topic).traffic.iter().map(|point| point.in_bytes_per_s).collect()
        };
        assert_eq!(rates(Some(ORDERS)), [10, 20, 20, 1]);
        assert_eq!(rates(None), [11, 20, 20, 1]);
    }

    #[test]
    fn the_lag_of_a_group_counts_only_the_topics_that_the_caller_sees() {
        let mut timeline = Timeline::default();
        let lags = [("g", ORDERS, [5, 100]), ("g", SECRET, [7, 900]), ("other", ORDERS, [1000, 5000])];
        let lags = lags.map(|(group, topic, lag)| ((group.into(), topic), lag)).into();
        timeline.note(0, 1, Sample { lags, ..Sample::default() });
        let point = |unread_records, lag_ms| [v1::LagPoint { unread_records, lag_ms }];
        assert_eq!(timeline.lag(Period::Hour, "g", |_| true).lags, point(12, 900));
        assert_eq!(timeline.lag(Period::Day, "g", |topic| topic == ORDERS).lags, point(5, 100));
        assert_eq!(timeline.lag(Period::Hour, "idle", |_| true).lags, point(0, 0));
    }
}
