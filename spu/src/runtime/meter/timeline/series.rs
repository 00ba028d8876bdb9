//! Two figures over the last hour and the last day, in a fixed amount of memory.

use std::collections::VecDeque;
use std::time::Duration;

use crate::series::Series;

/// Time between two samples. Each sample is one point of the hour.
pub(crate) const TICK: Duration = Duration::from_secs(15);
/// Samples in one point of the day.
const TICKS_IN_DAY_POINT: u32 = 24;
/// Points of each period.
const POINTS: usize = 240;

/// Bytes per second in and out, or a lag in records and in milliseconds.
pub(crate) type Point = [u64; 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Period {
    Hour,
    Day,
}

impl Period {
    /// The time for which one point stands.
    pub(crate) fn step(self) -> Duration {
        match self {
            Self::Hour => TICK,
            Self::Day => TICK * TICKS_IN_DAY_POINT,
        }
    }
}

/// Points without gaps, the oldest first. The time before the first point is not known.
#[derive(Clone, Debug, Default)]
pub(super) struct HourAndDay {
    hour: Series<Point, POINTS>,
    day: Series<Point, POINTS>,
    /// Sum and number of the samples in the newest point of the day.
    newest_sum: Point,
    newest_samples: u64,
}

impl HourAndDay {
    /// Adds the sample with the number `tick`. Numbers follow each other.
    pub(super) fn push(&mut self, tick: u64, sample: Point) {
        self.hour.push(sample);
        let step = tick / u64::from(TICKS_IN_DAY_POINT);
        if self.day.newest_of(step).is_none() {
            self.newest_sum = Point::default();
            self.newest_samples = 0;
        }
        self.newest_sum = [0, 1].map(|figure| self.newest_sum[figure].saturating_add(sample[figure]));
        self.newest_samples += 1;
        // Rounding up keeps a trickle apart from silence.
        self.day.set(step, self.newest_sum.map(|sum| sum.div_ceil(self.newest_samples)));
    }

    pub(super) fn points(&self, period: Period) -> &VecDeque<Point> {
        match period {
            Period::Hour => &self.hour,
            Period::Day => &self.day,
        }
    }

    pub(super) fn is_all_zero(&self) -> bool {
        self.day.iter().rev().all(|point| *point == Point::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_of_the_day_is_the_mean_of_its_samples_so_far() {
        let mut series = HourAndDay::default();
        for (tick, sample) in [(22, [10, 0]), (23, [30, 1]), (24, [7, 0])] {
            series.push(tick, sample);
        }
        assert_eq!(*series.points(Period::Hour), [[10, 0], [30, 1], [7, 0]]);
        assert_eq!(*series.points(Period::Day), [[20, 1], [7, 0]]);
    }

    #[test]
    fn a_series_keeps_one_hour_and_one_day() {
        let mut series = HourAndDay::default();
        series.push(0, [u64::MAX, 1]);
        (1..5760).for_each(|tick| series.push(tick, [0, 0]));
        for (period, seconds) in [(Period::Hour, 3600), (Period::Day, 86_400)] {
            assert_eq!((series.points(period).len(), period.step().as_secs() * 240), (240, seconds));
        }
        assert!(!series.is_all_zero());
        series.push(5760, [0, 0]);
        assert!(series.is_all_zero());
    }
}
