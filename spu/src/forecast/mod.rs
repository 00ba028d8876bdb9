//! Tells people how long a volume lasts, and the planner how its topics will grow (`docs/concepts/full-disks.md#the-forecast`). Pure. No
//! decision of the node depends on it.
//!
//! ```text
//!   growth of each topic --> GrowthHistory --> Pattern --> within the topic's limits --+
//!   growth of other files -> GrowthHistory --> Pattern --------------------------------+--> the time at which the sum passes a mark
//! ```

mod series;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::forecast::HORIZON;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{TopicGrowth, VolumeFacts, VolumeForecast, VolumeGrower};

use self::series::{GrowthHistory, Pattern, SPAN_MIN_S};
use crate::room::ExpectedGrowth;

/// This many topics have a series of their own. The smaller ones share one.
const SERIES_MAX: usize = 32;
/// A single event makes the future unknown for this long, if it took this share of the room.
const EVENT_S: f64 = 600.0;
const EVENT_SHARE: f64 = 0.05;
/// Each time on the course of a volume is this much later than the one before. That is the precision of a forecast.
const STEP: f64 = 1.04;
const HOUR_S: f64 = 3600.0;
/// The planner hears only of growth that has lasted for this long, so that a burst moves no replica.
const LASTING_S: f64 = 600.0;

/// A topic on one volume. Times are seconds, amounts are bytes, and a missing limit is infinite.
#[derive(Clone, Copy, Debug)]
pub struct TopicLoad {
    /// The bytes that no reclaim can free.
    pub kept: f64,
    /// Their change since the last look.
    pub grown: f64,
    /// The bytes that were written since then, if only its limits shrink the topic.
    pub written: Option<f64>,
    /// The most that the size limits keep.
    pub kept_max: f64,
    /// The longest time for which it keeps records.
    pub retention_s: f64,
    /// Time until the first records expire.
    pub expires_in_s: f64,
}

impl TopicLoad {
    /// A topic without logs.
    pub const EMPTY: Self =
        Self { kept: 0.0, grown: 0.0, written: None, kept_max: 0.0, retention_s: 0.0, expires_in_s: 0.0 };
    /// The same, and without limits.
    pub const UNLIMITED: Self = Self {
        kept_max: f64::INFINITY,
        retention_s: f64::INFINITY,
        expires_in_s: f64::INFINITY,
        ..Self::EMPTY
    };

    /// Adds another log or topic.
    pub fn add(&mut self, other: Self) {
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
pub struct VolumeLoad {
    /// The topics with records.
    pub topics: BTreeMap<TopicId, TopicLoad>,
    /// The change of all other files since the last look.
    pub others_grown: f64,
    /// The free and freeable bytes above the marks of reclaim, throttle and read-only.
    pub room: [f64; 3],
}

impl VolumeLoad {
    fn is_short(&self) -> bool {
        self.room[0] <= 0.0
    }
}

/// The past of one volume.
#[derive(Debug, Default)]
pub struct Forecaster {
    topics: BTreeMap<TopicId, GrowthHistory>,
    small_topics: GrowthHistory,
    other_files: GrowthHistory,
    /// The growth below the mark of reclaim. `None` stands for other files.
    grown: BTreeMap<Option<TopicId>, f64>,
    /// The room above that mark at the last look.
    room_before: f64,
}

impl Forecaster {
    /// Takes a look that comes `passed` after the last one.
    pub fn observe(&mut self, load: &VolumeLoad, passed: Duration) {
        let passed_s = passed.as_secs_f64();
        self.choose_topics(&load.topics);
        for (id, series) in &mut self.topics {
            series.add(load.topics[id].written.unwrap_or(load.topics[id].grown), passed_s);
        }
        self.small_topics.add(self.small_load(load).grown, passed_s);
        self.other_files.add(load.others_grown, passed_s);
        let topics = load.topics.iter().map(|(id, topic)| (Some(*id), topic.grown));
        let changes = topics.chain([(None, load.others_grown)]).filter(|_| load.is_short());
        // Say 60 MiB were above the mark, and 80 MiB have come since. Then a quarter of each change counts.
        let taken: f64 = changes.clone().map(|(_, change)| change.max(0.0)).sum();
        let share = (1.0 - self.room_before / taken.max(1.0)).max(0.0);
        self.grown =
            changes.map(|(id, change)| (id, change * share + self.grown.get(&id).unwrap_or(&0.0))).collect();
        self.room_before = load.room[0];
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
            self.topics.insert(*id, GrowthHistory::default());
        }
    }

    fn small_load(&self, load: &VolumeLoad) -> TopicLoad {
        let mut sum = TopicLoad::EMPTY;
        for (_, topic) in load.topics.iter().filter(|(id, _)| !self.topics.contains_key(id)) {
            sum.add(TopicLoad { written: None, ..*topic });
        }
        sum
    }

    /// The future after the look `load`. `bytes_until_stop` tells how much of some growth the volume takes before it refuses a topic.
    pub fn outlook(
        &self,
        load: &VolumeLoad,
        bytes_until_stop: impl FnOnce(ExpectedGrowth) -> Option<f64>,
    ) -> Outlook {
        let own = self
            .topics
            .iter()
            .filter_map(|(id, series)| Some((Owner::Topic(*id), series, *load.topics.get(id)?)));
        let shared = [
            (Owner::SmallTopics, &self.small_topics, self.small_load(load)),
            (Owner::OtherFiles, &self.other_files, TopicLoad::UNLIMITED),
        ];
        let mut growers = Vec::new();
        let mut has_event = false;
        let [.., last_room] = load.room;
        for (owner, series, topic) in own.chain(shared) {
            match series.pattern() {
                Some(pattern) => growers.push(Grower { owner, series, pattern, topic }),
                None => {
                    has_event |= topic.kept_max - topic.kept > last_room
                        && series.grown(EVENT_S) > last_room * EVENT_SHARE
                }
            }
        }
        let course = Course::of(&growers, last_room);
        let [reclaim_in_s, throttle_in_s, read_only_in_s] = load.room.map(|room| course.time_of(room));
        let expected = self.growth_in(read_only_in_s.unwrap_or(HORIZON.as_secs_f64()), &growers, load);
        let stop_in_s = bytes_until_stop(expected).and_then(|bytes| course.time_of(bytes));
        let observed_s = self.other_files.span_s();
        let forecast = VolumeForecast {
            is_known: read_only_in_s.or(stop_in_s).is_some()
                || (observed_s >= 2.0 * SPAN_MIN_S && !has_event),
            observed_ms: millis(observed_s),
            reclaim_in_ms: reclaim_in_s.map(millis),
            throttle_in_ms: throttle_in_s.map(millis),
            read_only_in_ms: read_only_in_s.map(millis),
            stop_in_ms: stop_in_s.map(millis),
        };
        let grower = self.fastest_grower(&growers, load);
        growers.retain(|grower| grower.series.span_s() >= LASTING_S);
        Outlook { forecast, grower, growth: fastest(self.growth_in(HOUR_S, &growers, load)) }
    }

    fn fastest_grower(&self, growers: &[Grower<'_>], load: &VolumeLoad) -> Option<VolumeGrower> {
        let expected = growers.iter().filter_map(|grower| match grower.owner {
            Owner::Topic(id) => Some((Some(id), grower.change(HOUR_S))),
            Owner::OtherFiles => Some((None, grower.change(HOUR_S))),
            Owner::SmallTopics => None,
        });
        let growth = if load.is_short() { self.grown.clone() } else { expected.collect() };
        let (id, bytes) = growth.into_iter().max_by(|(_, a), (_, b)| a.total_cmp(b))?;
        let topic_id = id.map(|id| id.to_bytes()).unwrap_or_default();
        (bytes >= 1.0).then(|| VolumeGrower { topic_id, bytes: whole(bytes), is_expected: !load.is_short() })
    }

    fn growth_in(&self, ahead_s: f64, growers: &[Grower<'_>], load: &VolumeLoad) -> ExpectedGrowth {
        let mut expected = ExpectedGrowth::default();
        for grower in growers {
            let bytes = grower.change(ahead_s).max(0.0);
            expected.total += bytes;
            match grower.owner {
                Owner::Topic(id) => expected.topics.extend([(id, bytes)]),
                // They share their growth as they did at the last look.
                Owner::SmallTopics => {
                    let small = load
                        .topics
                        .iter()
                        .filter(|(id, topic)| topic.grown > 0.0 && !self.topics.contains_key(id));
                    let grown: f64 = small.clone().map(|(_, topic)| topic.grown).sum();
                    expected.topics.extend(small.map(|(id, topic)| (*id, bytes * topic.grown / grown)));
                }
                Owner::OtherFiles => {}
            }
        }
        expected
    }
}

/// The future of one volume.
#[derive(Debug, Default)]
pub struct Outlook {
    /// For people.
    pub forecast: VolumeForecast,
    /// For people, too.
    pub grower: Option<VolumeGrower>,
    /// For the planner.
    pub growth: Vec<TopicGrowth>,
}

/// The files that a series follows.
#[derive(Clone, Copy)]
enum Owner {
    Topic(TopicId),
    SmallTopics,
    OtherFiles,
}

/// A series whose growth goes on.
struct Grower<'a> {
    owner: Owner,
    series: &'a GrowthHistory,
    pattern: Pattern,
    topic: TopicLoad,
}

impl Grower<'_> {
    fn change(&self, ahead_s: f64) -> f64 {
        self.topic.change(ahead_s, |ahead_s| self.series.coming(self.pattern, ahead_s))
    }
}

/// Times in the future, each with the bytes that the volume has taken by then.
struct Course(Vec<(f64, f64)>);

impl Course {
    /// Ends at the horizon, or when more than `room` is taken.
    fn of(growers: &[Grower<'_>], room: f64) -> Self {
        let mut points = Vec::new();
        let mut ahead_s = 1.0;
        while ahead_s <= HORIZON.as_secs_f64() && !growers.is_empty() {
            let taken: f64 = growers.iter().map(|grower| grower.change(ahead_s)).sum();
            points.push((ahead_s, taken));
            if taken > room.max(0.0) {
                break;
            }
            ahead_s *= STEP;
        }
        Self(points)
    }

    /// The first time at which more than these bytes are taken.
    fn time_of(&self, bytes: f64) -> Option<f64> {
        self.0.iter().find(|(_, taken)| *taken > bytes.max(0.0)).map(|(ahead_s, _)| *ahead_s)
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast rounds down and saturates"
)]
fn whole(bytes: f64) -> u64 {
    bytes as u64
}

fn fastest(expected: ExpectedGrowth) -> Vec<TopicGrowth> {
    let growth =
        |(id, bytes): (TopicId, f64)| TopicGrowth { topic_id: id.to_bytes(), bytes_in_hour: whole(bytes) };
    let mut all: Vec<_> =
        expected.topics.into_iter().map(growth).filter(|growth| growth.bytes_in_hour > 0).collect();
    all.sort_by_key(|growth| std::cmp::Reverse(growth.bytes_in_hour));
    all.truncate(VolumeFacts::GROWTH_MAX);
    all
}

fn millis(seconds: f64) -> u64 {
    saturate::<u64>(Duration::from_secs_f64(seconds).as_millis())
}
