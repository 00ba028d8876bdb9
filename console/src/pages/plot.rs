//! The figures of a timeline as a chart, drawn on the server.

use maud::{Markup, html};
use plimsoll_advice::timeline::{Period, Step, Timeline};
use plimsoll_advice::words::span;

use crate::parts::{per_mille, rate};
use crate::text::count;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The unit of the vertical axis.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    BytesPerSecond,
    Records,
    Milliseconds,
}

impl Unit {
    fn words(self, value: u64) -> String {
        match self {
            Self::BytesPerSecond => rate(value),
            Self::Records => count(value),
            Self::Milliseconds => short_span(value),
        }
    }

    /// The top of the axis: a round number whose half is round, too.
    fn top(self, highest: u64) -> u64 {
        let multiples: &[u64] = match self {
            Self::BytesPerSecond => &[1 << 30, 1 << 20, 1 << 10, 1],
            Self::Records => &[1],
            Self::Milliseconds => &[24 * HOUR_MS, HOUR_MS, MINUTE_MS, 1000],
        };
        let multiple = multiples.iter().find(|multiple| highest >= **multiple).or(multiples.last());
        let multiple = multiple.copied().unwrap_or(1);
        let number = highest.div_ceil(multiple).max(1);
        let round = 10_u64.pow(number.ilog10()).max(2);
        number.div_ceil(round).saturating_mul(round).saturating_mul(multiple)
    }
}

/// Such as "2 min" for "2 min 0 s".
fn short_span(ms: u64) -> String {
    let words = span(ms);
    words.split_once(" 0 ").map_or(words.as_str(), |(largest, _)| largest).to_owned()
}

/// One line of a chart.
pub(super) struct Line {
    pub(super) name: &'static str,
    /// Index into [`Step::figures`].
    pub(super) figure: usize,
}

/// Draws one or two lines. The legend has their figures as text.
pub(super) fn plot(id: &str, timeline: &Timeline, period: Period, unit: Unit, lines: &[Line]) -> Markup {
    let highest =
        |line: &Line| timeline.steps.iter().map(|step| step.figures[line.figure]).max().unwrap_or(0);
    let scale = Scale {
        step_ms: timeline.step_ms,
        width_ms: width_ms(timeline.known_ms(), period),
        top: unit.top(lines.iter().map(highest).max().unwrap_or(0)),
    };
    let latest = |line: &Line| match timeline.steps.first() {
        Some(step) if step.is_complete => unit.words(step.figures[line.figure]),
        Some(step) if step.figures[line.figure] > 0 => {
            format!("at least {}", unit.words(step.figures[line.figure]))
        }
        _ => "not known".to_owned(),
    };
    let styled = || lines.iter().zip(["first", "second"]);
    html! {
        figure.plot id=(id) {
            figcaption {
                @for (line, style) in styled() {
                    span class=(style) {
                        (line.name) " " strong { (latest(line)) }
                        @if highest(line) > 0 { " " span.dim { "peak " (unit.words(highest(line))) } }
                    }
                }
            }
            div.chart aria-hidden="true" {
                div.y { span { (unit.words(scale.top)) } span { (unit.words(scale.top / 2)) } span { "0" } }
                svg viewBox="0 0 1000 1000" preserveAspectRatio="none" {
                    rect.unknown width=(1000 - per_mille(timeline.known_ms(), scale.width_ms)) height="1000" {}
                    path.grid d="M0,0H1000M0,500H1000M500,0V1000" {}
                    // The first line is drawn last, so it stays visible where both are equal.
                    @for (line, style) in styled().rev() {
                        path class={ (style) " incomplete" } d=(scale.path(&timeline.steps, line.figure, false)) {}
                        path class=(style) d=(scale.path(&timeline.steps, line.figure, true)) {}
                    }
                }
                div.x { span { (ago(scale.width_ms)) } span { (ago(scale.width_ms / 2)) } span { "now" } }
            }
        }
    }
}

/// A short past gets a shorter axis, so that it is more than a speck.
fn width_ms(known_ms: u64, period: Period) -> u64 {
    let multiple = match period {
        Period::Hour => 10 * MINUTE_MS,
        Period::Day => 4 * HOUR_MS,
    };
    known_ms.clamp(1, period.ms()).next_multiple_of(multiple)
}

fn ago(ms: u64) -> String {
    if ms > HOUR_MS { format!("{} h ago", ms / HOUR_MS) } else { format!("{} min ago", ms / MINUTE_MS) }
}

/// Places steps in a square of 1,000 units.
struct Scale {
    step_ms: u64,
    width_ms: u64,
    top: u64,
}

impl Scale {
    /// Draws the complete steps, or the others, from right to left. An incomplete zero says nothing, so it is a gap.
    fn path(&self, steps: &[Step], figure: usize, is_complete: bool) -> String {
        let x = |age: u64| 1000 - per_mille(age.saturating_mul(self.step_ms), self.width_ms);
        let mut path = String::new();
        let mut is_joined = false;
        for (age, step) in (0..).zip(steps) {
            let value = step.figures[figure];
            let is_drawn = step.is_complete == is_complete && (is_complete || value > 0);
            if is_drawn {
                let y = 1000 - per_mille(value, self.top);
                let start = if is_joined { format!("V{y}") } else { format!("M{},{y}", x(age)) };
                path += &format!("{start}H{}", x(age + 1));
            }
            is_joined = is_drawn;
        }
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zero_is_drawn_only_if_all_nodes_have_told_it() {
        let steps = [(10, true), (0, true), (5, false), (0, false), (5, false)];
        let steps = steps.map(|(value, is_complete)| Step { figures: [value, 0], is_complete });
        let scale = Scale { step_ms: 1, width_ms: 10, top: 10 };
        assert_eq!(scale.path(&steps, 0, true), "M1000,0H900V1000H800");
        assert_eq!(scale.path(&steps, 0, false), "M800,500H700M600,500H500");
    }

    #[test]
    fn axes_end_at_round_numbers() {
        assert_eq!([0, 7, 11, 4321].map(|highest| Unit::Records.top(highest)), [2, 8, 20, 5000]);
        assert_eq!(Unit::BytesPerSecond.top((3 << 20) + 1), 4 << 20);
        assert_eq!([0, 61_000].map(|highest| Unit::Milliseconds.top(highest)), [2000, 2 * MINUTE_MS]);
        assert_eq!(
            [0, 11 * MINUTE_MS, u64::MAX].map(|ms| width_ms(ms, Period::Hour) / MINUTE_MS),
            [10, 20, 60]
        );
    }
}
