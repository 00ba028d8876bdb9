//! The past of a number that grows, and the pattern that predicts its future. Times are seconds, amounts are bytes.

use plimsoll_proto::numbers::saturate;

use crate::series::Series;

/// Time between two points of each scale. The last scale reaches back ten days.
const STEPS_S: [f64; 7] = [5.0, 15.0, 60.0, 200.0, 600.0, 1800.0, 7200.0];
const POINTS_MAX: usize = 128;
/// No pattern rests on less time.
pub(super) const SPAN_MIN_S: f64 = 15.0;
/// A period counts if the amounts of all periods differ from their mean by less than this share, on average.
const SCATTER_MAX: f64 = 0.2;
/// Growth is a single event if a third of the time has more than this share of it.
const CONCENTRATION_MAX: f64 = 0.7;
/// The load has changed if it leaves its earlier range by this factor.
const CHANGE: f64 = 1.25;

/// The way in which a number goes on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pattern {
    /// Mean growth in a second.
    rate: f64,
    /// The time after which the past repeats.
    period_s: Option<f64>,
}

/// The totals at equal distances, the oldest first.
#[derive(Debug)]
struct Scale {
    step_s: f64,
    totals: Series<f64, POINTS_MAX>,
    /// Time since the last point.
    behind_s: f64,
    /// `None` unless growth recurs.
    pattern: Option<Pattern>,
    /// All steps grow alike, so a finer scale may show more.
    is_even: bool,
}

fn real(count: usize) -> f64 {
    f64::from(saturate::<u32>(count))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast rounds down and saturates"
)]
fn whole(number: f64) -> usize {
    number as usize
}

impl Scale {
    fn steps(&self) -> usize {
        self.totals.len() - 1
    }

    fn span_s(&self) -> f64 {
        real(self.steps()) * self.step_s + self.behind_s
    }

    /// The growth in each window of this many steps, the oldest first.
    fn windows(&self, steps: usize) -> impl Iterator<Item = f64> {
        self.totals.iter().zip(self.totals.iter().skip(steps)).map(|(before, after)| after - before)
    }

    /// The mean growth in a window, and the mean deviation from it as a share.
    fn mean_and_scatter(&self, steps: usize) -> (f64, f64) {
        let count = real(self.totals.len() - steps);
        let mean = self.windows(steps).sum::<f64>() / count;
        let deviation = self.windows(steps).map(|grown| (grown - mean).abs()).sum::<f64>() / count;
        (mean, if mean > 0.0 { deviation / mean } else { f64::INFINITY })
    }

    /// A window as long as the period has the same growth wherever it lies.
    fn fit(&mut self) {
        let steps = self.steps();
        let grown = self.totals[steps] - self.totals[0];
        let recurs =
            steps >= 6 && grown > 0.0 && self.windows(steps / 3).all(|it| it <= grown * CONCENTRATION_MAX);
        self.is_even = recurs && self.mean_and_scatter(1).1 < SCATTER_MAX;
        self.pattern = recurs.then(|| {
            let periods = (1..=steps.div_ceil(2))
                .map(|period| (real(period) * self.step_s, self.mean_and_scatter(period)));
            match periods.min_by(|(_, (_, a)), (_, (_, b))| a.total_cmp(b)) {
                Some((period_s, (mean, scatter))) if scatter < SCATTER_MAX => {
                    Pattern { rate: mean / period_s, period_s: Some(period_s) }
                }
                Some(_) | None => Pattern { rate: grown / (real(steps) * self.step_s), period_s: None },
            }
        });
    }

    /// The least and the most growth in a window of this length, before the last such window.
    fn earlier_range(&self, window_s: f64) -> (f64, f64) {
        let steps = whole((window_s / self.step_s).ceil());
        let earlier =
            |length: usize| self.windows(length).take(self.totals.len().saturating_sub(steps + length));
        // A window may lie anywhere between the points.
        let least = earlier(whole(window_s / self.step_s).saturating_sub(1)).reduce(f64::min);
        (least.unwrap_or(0.0), earlier(steps + 1).reduce(f64::max).unwrap_or(f64::INFINITY))
    }
}

/// Takes 7 KiB.
#[derive(Debug)]
pub(super) struct GrowthHistory {
    total: f64,
    /// The finest first.
    scales: [Scale; STEPS_S.len()],
}

impl Default for GrowthHistory {
    fn default() -> Self {
        let scale = |step_s| {
            let mut totals = Series::default();
            totals.push(0.0);
            Scale { step_s, totals, behind_s: 0.0, pattern: None, is_even: false }
        };
        Self { total: 0.0, scales: STEPS_S.map(scale) }
    }
}

impl GrowthHistory {
    /// The number has grown by `grown` within the last `passed_s`.
    pub(super) fn add(&mut self, grown: f64, passed_s: f64) {
        self.total += grown;
        for scale in &mut self.scales {
            scale.behind_s += passed_s;
            let has_new_point = scale.behind_s >= scale.step_s;
            while scale.behind_s >= scale.step_s {
                scale.behind_s -= scale.step_s;
                scale.totals.push(self.total - grown * scale.behind_s / passed_s);
            }
            if has_new_point {
                scale.fit();
            }
        }
    }

    /// Length of the remembered past.
    pub(super) fn span_s(&self) -> f64 {
        self.scales[STEPS_S.len() - 1].span_s()
    }

    /// The growth in the last `window_s`.
    pub(super) fn grown(&self, window_s: f64) -> f64 {
        let covering = self.scales.iter().find(|scale| scale.span_s() >= window_s);
        let scale = covering.unwrap_or(&self.scales[STEPS_S.len() - 1]);
        let at = ((scale.span_s() - window_s) / scale.step_s).max(0.0);
        let before = scale.totals[whole(at).min(scale.steps())];
        match scale.totals.get(whole(at) + 1) {
            Some(after) => self.total - before - (after - before) * at.fract(),
            None => (self.total - before) * (window_s / scale.behind_s.max(f64::MIN_POSITIVE)).min(1.0),
        }
    }

    /// The growth in the next `ahead_s`.
    pub(super) fn coming(&self, pattern: Pattern, ahead_s: f64) -> f64 {
        let Some(period_s) = pattern.period_s else { return pattern.rate * ahead_s };
        let rest_s = ahead_s % period_s;
        let repeated = self.grown(period_s) - self.grown(period_s - rest_s);
        pattern.rate * (ahead_s - rest_s) + repeated.min(pattern.rate * period_s)
    }

    /// `None` if the number does not grow, or has grown only once.
    pub(super) fn pattern(&self) -> Option<Pattern> {
        // The first third of a window may still have an earlier load.
        let steady =
            |window_s: f64| Pattern { rate: self.grown(window_s / 1.5) * 1.5 / window_s, period_s: None };
        let Some((scale, usual)) = self.usual() else {
            return windows(self.scales[0].span_s()).take_while(|it| self.lasts(*it)).last().map(steady);
        };
        let has_changed = |window_s: &f64| {
            let ((least, most), grown) = (scale.earlier_range(*window_s), self.grown(*window_s));
            (least > 0.0 && grown * CHANGE < least) || (grown > most * CHANGE && self.lasts(*window_s))
        };
        // The earlier windows must begin in every part of a period.
        let period_s = usual.period_s.filter(|_| !scale.is_even).unwrap_or(0.0);
        let changed = windows((scale.span_s() - period_s) / 2.0).find(has_changed);
        Some(changed.map_or(usual, steady)).filter(|it| it.rate > 0.0)
    }

    /// The pattern of the longest past that has one, on the finest scale that agrees with it.
    fn usual(&self) -> Option<(&Scale, Pattern)> {
        // The first scale that is not full has the whole past.
        let full = self.scales.iter().take_while(|scale| scale.totals.len() == POINTS_MAX).count();
        let mut fitted =
            self.scales.iter().take(full + 1).rev().filter_map(|scale| Some((scale, scale.pattern?)));
        let mut best = fitted.next()?;
        for (scale, pattern) in fitted {
            let agrees =
                pattern.period_s.is_some() && (pattern.rate / best.1.rate - 1.0).abs() < SCATTER_MAX / 2.0;
            if !(best.0.is_even && agrees) {
                break;
            }
            best = (scale, pattern);
        }
        Some(best)
    }

    /// True if each third of the last `window_s` has at least half of its share of the growth.
    fn lasts(&self, window_s: f64) -> bool {
        let [last, two, all] = [1.0, 2.0, 3.0].map(|thirds| self.grown(window_s * thirds / 3.0));
        all > 0.0 && [last, two - last, all - two].iter().all(|third| *third >= all / 6.0)
    }
}

/// Lengths of the recent past, the shortest first.
fn windows(most_s: f64) -> impl Iterator<Item = f64> {
    std::iter::successors(Some(SPAN_MIN_S), |window_s| Some(window_s * 1.4))
        .take_while(move |it| *it <= most_s)
}
