//! Tells people how long a volume lasts (`docs/disk-full.md#the-forecast`). Pure. No decision of the node depends on it.
//!
//! ```text
//!   growth of each topic --> Series --> Pattern --> within the topic's limits --+
//!   growth of other files -> Series --> Pattern --------------------------------+--> the time at which the sum passes a mark
//! ```

mod series;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::forecast::HORIZON;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1::VolumeForecast;

use self::series::{SPAN_MIN_S, Series};

/// This many topics have a series of their own. The smaller ones share one.
const SERIES_MAX: usize = 32;
/// A single event makes the future unknown for this long, if it took this share of the room.
const EVENT_S: f64 = 600.0;
const EVENT_SHARE: f64 = 0.05;

/// A topic on one volume. Times are seconds, amounts are bytes, and a missing limit is infinite.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicLoad {
    /// The bytes that no reclaim can free.
    pub(crate) kept: f64,
    /// Their change since the last look.
    pub(crate) grown: f64,
    /// The bytes that were written since then, if only its limits shrink the topic.
    pub(crate) written: Option<f64>,
    /// The most that the size limits keep.
    pub(crate) kept_max: f64,
    pub(crate) retention_s: f64,
    /// Time until the first records expire.
    pub(crate) expires_in_s: f64,
}

impl TopicLoad {
    pub(crate) const EMPTY: Self =
        Self { kept: 0.0, grown: 0.0, written: None, kept_max: 0.0, retention_s: 0.0, expires_in_s: 0.0 };
    const UNLIMITED: Self = Self {
        kept_max: f64::INFINITY,
        retention_s: f64::INFINITY,
        expires_in_s: f64::INFINITY,
        ..Self::EMPTY
    };

    /// Adds another log or topic.
    pub(crate) fn add(&mut self, other: Self) {
        self.kept += other.kept;
        self.grown += other.grown;
        self.written = other.written.map(|written| written + self.written.unwrap_or(0.0));
        self.kept_max += other.kept_max;
        self.retention_s = self.retention_s.max(other.retention_s);
        self.expires_in_s = self.expires_in_s.max(other.expires_in_s);
    }

    /// The change of the kept bytes in the next `ahead_s`. `coming` predicts the series.
    fn change(&self, ahead_s: f64, coming: impl Fn(f64) -> f64) -> f64 {
        let change = if self.written.is_some() && ahead_s > self.expires_in_s {
            // The present records expire evenly.
            let expired = ((ahead_s - self.expires_in_s) / (self.retention_s - self.expires_in_s)).min(1.0);
            coming(ahead_s) - coming((ahead_s - self.retention_s).max(0.0)) - self.kept * expired
        } else if self.expires_in_s > 0.0 {
            coming(ahead_s.min(self.expires_in_s))
        } else {
            // The series already has the expiry in it.
            coming(ahead_s.min(self.retention_s))
        };
        change.min((self.kept_max - self.kept).max(0.0))
    }
}

/// One look at a volume.
#[derive(Debug, Default)]
pub(crate) struct VolumeLoad {
    pub(crate) topics: BTreeMap<TopicId, TopicLoad>,
    /// The change of all other files since the last look.
    pub(crate) others_grown: f64,
    /// The free and freeable bytes above the marks of reclaim, throttle and read-only.
    pub(crate) room: [f64; 3],
}

/// The past of one volume.
#[derive(Debug, Default)]
pub(crate) struct Forecaster {
    topics: BTreeMap<TopicId, Series>,
    small_topics: Series,
    other_files: Series,
}

impl Forecaster {
    /// Takes a look that comes `passed` after the last one.
    pub(crate) fn observe(&mut self, load: &VolumeLoad, passed: Duration) {
        let passed_s = passed.as_secs_f64();
        self.choose_topics(&load.topics);
        for (id, series) in &mut self.topics {
            series.add(load.topics[id].written.unwrap_or(load.topics[id].grown), passed_s);
        }
        self.small_topics.add(self.small_load(load).grown, passed_s);
        self.other_files.add(load.others_grown, passed_s);
    }

    /// Gives a series to each topic that grows, while there is one left or a much smaller topic has one.
    fn choose_topics(&mut self, topics: &BTreeMap<TopicId, TopicLoad>) {
        self.topics.retain(|id, _| topics.contains_key(id));
        let growing = topics.iter().filter(|(id, it)| it.grown > 0.0 && !self.topics.contains_key(id));
        let mut growing: Vec<_> = growing.collect();
        growing.sort_by(|(_, a), (_, b)| b.kept.total_cmp(&a.kept));
        for (id, topic) in growing {
            if self.topics.len() == SERIES_MAX {
                let smallest =
                    self.topics.keys().copied().min_by(|a, b| topics[a].kept.total_cmp(&topics[b].kept));
                let Some(smallest) = smallest.filter(|it| topics[it].kept * 2.0 < topic.kept) else { return };
                self.topics.remove(&smallest);
            }
            self.topics.insert(*id, Series::default());
        }
    }

    fn small_load(&self, load: &VolumeLoad) -> TopicLoad {
        let mut sum = TopicLoad::EMPTY;
        for (_, topic) in load.topics.iter().filter(|(id, _)| !self.topics.contains_key(id)) {
            sum.add(TopicLoad { written: None, ..*topic });
        }
        sum
    }

    /// The forecast after the look `load`.
    pub(crate) fn forecast(&self, load: &VolumeLoad) -> VolumeForecast {
        let own = self.topics.iter().filter_map(|(id, series)| Some((series, *load.topics.get(id)?)));
        let shared = [(&self.small_topics, self.small_load(load)), (&self.other_files, TopicLoad::UNLIMITED)];
        let (mut growing, mut has_event) = (Vec::new(), false);
        let [.., last_room] = load.room;
        for (series, topic) in own.chain(shared) {
            match series.pattern() {
                Some(pattern) => growing.push((series, pattern, topic)),
                None => {
                    has_event |= topic.kept_max - topic.kept > last_room
                        && series.grown(EVENT_S) > last_room * EVENT_SHARE
                }
            }
        }
        let taken = |ahead_s: f64| -> f64 {
            growing
                .iter()
                .map(|(series, pattern, topic)| topic.change(ahead_s, |it| series.coming(*pattern, it)))
                .sum()
        };
        let times = std::iter::successors(Some(1.0), |ahead_s| Some(ahead_s * 1.04));
        let mut course =
            times.take_while(|it| *it <= HORIZON.as_secs_f64()).map(|it| (it, taken(it))).peekable();
        let [reclaim_in_ms, throttle_in_ms, read_only_in_ms] = load.room.map(|room| {
            while course.next_if(|(_, taken)| *taken <= room.max(0.0)).is_some() {}
            course.peek().map(|(ahead_s, _)| millis(*ahead_s))
        });
        let observed_s = self.other_files.span_s();
        VolumeForecast {
            is_known: read_only_in_ms.is_some() || (observed_s >= 2.0 * SPAN_MIN_S && !has_event),
            observed_ms: millis(observed_s),
            reclaim_in_ms,
            throttle_in_ms,
            read_only_in_ms,
            stop_in_ms: None,
        }
    }
}

fn millis(seconds: f64) -> u64 {
    u64::try_from(Duration::from_secs_f64(seconds).as_millis()).unwrap_or(u64::MAX)
}
