//! Compares forecasts with what then happens on a model of a disk.

use std::f64::consts::TAU;

use super::*;

const DAY: f64 = 86_400.0;
const NO_LIMIT: f64 = f64::INFINITY;

/// A topic. `total` gives all bytes that are written up to a time.
#[derive(Clone, Copy)]
struct Writer<'a> {
    total: &'a dyn Fn(f64) -> f64,
    bytes_max: f64,
    retention_s: f64,
}

impl<'a> Writer<'a> {
    fn unlimited(total: &'a dyn Fn(f64) -> f64) -> Self {
        Self { total, bytes_max: NO_LIMIT, retention_s: NO_LIMIT }
    }

    fn kept(&self, at: f64) -> f64 {
        ((self.total)(at) - (self.total)((at - self.retention_s).max(0.0))).min(self.bytes_max)
    }

    fn load(&self, at: f64, step: f64) -> TopicLoad {
        TopicLoad {
            kept: self.kept(at),
            grown: self.kept(at) - self.kept(at - step),
            written: Some((self.total)(at) - (self.total)(at - step)),
            kept_max: self.bytes_max,
            retention_s: self.retention_s,
            expires_in_s: (self.retention_s - at).max(0.0),
        }
    }
}

fn kept(writers: &[Writer<'_>], at: f64) -> f64 {
    writers.iter().map(|writer| writer.kept(at)).sum()
}

/// The forecasts between two times, each with its time. Long runs look less often than a node.
fn forecasts(writers: &[Writer<'_>], capacity: f64, from: f64, to: f64) -> Vec<(f64, VolumeForecast)> {
    let (mut forecaster, mut all, step) = (Forecaster::default(), Vec::new(), (to / 400.0).max(5.03));
    for at in (1..).map(|look| f64::from(look) * step).take_while(|at| *at <= to) {
        let topics = (0..).zip(writers).map(|(id, writer)| (TopicId([id; 16]), writer.load(at, step)));
        let load = VolumeLoad {
            topics: topics.collect(),
            others_grown: 0.0,
            room: [capacity - kept(writers, at); 3],
        };
        forecaster.observe(&load, Duration::from_secs_f64(step));
        all.extend((at >= from).then(|| (at, forecaster.outlook(&load, |_| None).forecast)));
    }
    assert!(!all.is_empty());
    all
}

fn assert_right(case: &str, writers: &[Writer<'_>], capacity: f64, from: f64, to: f64) {
    let mut times = (0..100_000).map(|step| f64::from(step) * to / 1000.0);
    let full_at = times.find(|at| kept(writers, *at) > capacity);
    for (at, forecast) in forecasts(writers, capacity, from, to) {
        let said = forecast.read_only_in_ms.map(|ms| Duration::from_millis(ms).as_secs_f64());
        let is_right = match (said, full_at) {
            (Some(said), Some(full_at)) => (said / (full_at - at) - 1.0).abs() <= 0.25,
            (said, full_at) => said == full_at,
        };
        assert!(
            is_right && forecast.is_known,
            "{case}: at {at} s it says {said:?}, and the disk is full at {full_at:?}"
        );
    }
}

/// A job that writes 1,000 bytes within the first `share` of each period.
fn job(period: f64, share: f64) -> impl Fn(f64) -> f64 {
    move |at| 1000.0 * ((at / period).floor() + ((at / period).fract() / share).min(1.0))
}

#[test]
fn steady_and_daily_loads_are_right_within_a_quarter() {
    assert_right("steady", &[Writer::unlimited(&|at| at)], 1000.0, 15.0, 900.0);
    let waves = |at: f64| at + 0.9 * DAY / TAU * (at * TAU / DAY).sin();
    assert_right("daily", &[Writer::unlimited(&waves)], 4.1 * DAY, 2.0 * DAY, 3.5 * DAY);
    assert_right("many", &[Writer::unlimited(&|at| at); 100], 100_000.0, 15.0, 100.0);
}

#[test]
fn a_job_is_right_within_a_quarter_after_two_periods() {
    for period in [45.7, 420.0, 3600.0, DAY] {
        for share in [0.02, 0.3] {
            let (case, job) = (format!("{share} of {period} s"), job(period, share));
            assert_right(&case, &[Writer::unlimited(&job)], 8500.0, 2.0 * period, 4.0 * period);
        }
    }
}

#[test]
fn limits_of_size_and_age_end_the_growth() {
    let (busy, job) = (Writer::unlimited(&|at| at * 100.0), job(60.0, 0.1));
    let (sized, aged) = (Writer { bytes_max: 9000.0, ..busy }, Writer { retention_s: 90.0, ..busy });
    for (case, limited) in [("size", sized), ("age", aged)] {
        assert_right(case, &[limited], 10_000.0, 30.0, 300.0);
        assert_right(case, &[limited], 8000.0, 15.0, 60.0);
        assert_right(case, &[limited, Writer::unlimited(&job)], 19_500.0, 120.0, 300.0);
    }
}

#[test]
fn a_new_load_replaces_the_old_one() {
    let flood = |at: f64| at + 100.0 * (at - 500.0).max(0.0);
    assert_right("flood", &[Writer::unlimited(&flood)], 30_000.0, 520.0, 750.0);
    let stopped = |at: f64| at.min(300.0);
    assert_right("stop", &[Writer::unlimited(&stopped)], 10_000.0, 325.0, 1500.0);
}

#[test]
fn a_start_and_a_single_large_write_give_no_forecast() {
    let once = job(DAY, 0.000_01);
    let said = |capacity, from, to| {
        let all = forecasts(&[Writer::unlimited(&once)], capacity, from, to).into_iter();
        let mut all: Vec<_> = all.map(|(_, it)| (it.is_known, it.read_only_in_ms)).collect();
        all.dedup();
        all
    };
    assert_eq!(said(5000.0, 0.0, 590.0), [(false, None)]);
    assert_eq!(said(1e9, 0.0, 25.0), [(false, None)]);
    assert_eq!(said(1e9, 35.0, 900.0), [(true, None)]);
}

#[test]
fn the_planner_hears_of_lasting_growth_and_people_of_the_first_refusal() {
    let writers =
        [Writer::unlimited(&|at| at * 10.0), Writer { bytes_max: 1000.0, ..Writer::unlimited(&|at| at) }];
    let mut forecaster = Forecaster::default();
    for at in (1..=140).map(|look| f64::from(look) * 5.0) {
        let topics = (0..).zip(&writers).map(|(id, writer)| (TopicId([id; 16]), writer.load(at, 5.0)));
        let load = VolumeLoad { topics: topics.collect(), others_grown: 0.0, room: [100_000.0; 3] };
        forecaster.observe(&load, Duration::from_secs(5));
        let outlook = forecaster.outlook(&load, |expected| {
            expected
                .topics
                .get(&TopicId([0; 16]))
                .filter(|bytes| **bytes > 0.9 * expected.total)
                .map(|_| 50_000.0)
        });
        let growth: Vec<u64> = outlook.growth.iter().map(|growth| (growth.bytes_in_hour + 5) / 10).collect();
        if at < LASTING_S {
            assert_eq!(growth, [0; 0], "at {at} s");
        } else if at == 700.0 {
            assert_eq!(growth, [3600, 30]);
            assert!((4900..5200).contains(&(outlook.forecast.stop_in_ms.unwrap() / 1000)), "{outlook:?}");
        }
    }
}

#[test]
fn the_grower_is_what_took_the_last_room_and_not_what_is_large() {
    let id = TopicId([1; 16]);
    let mut forecaster = Forecaster::default();
    let mut look = |topic_grown, others_grown, room| {
        let topic = TopicLoad { kept: 1e9, grown: topic_grown, ..TopicLoad::UNLIMITED };
        let load = VolumeLoad { topics: [(id, topic)].into(), others_grown, room: [room; 3] };
        forecaster.observe(&load, Duration::from_secs(5));
        let grower = forecaster.outlook(&load, |_| None).grower;
        grower.map(|grower| (!grower.topic_id.is_empty(), grower.bytes, grower.is_expected))
    };
    let steady = (0..60).map(|_| look(5000.0, 0.0, 1e9)).collect::<Vec<_>>().pop().flatten();
    assert!(matches!(steady, Some((true, 3_500_000..3_700_000, true))), "{steady:?}");
    look(0.0, 0.0, 960.0);
    assert_eq!(look(1024.0, 0.0, 0.0), Some((true, 64, false)), "growth above the mark does not count");
    assert_eq!(look(0.0, 700.0, 0.0), Some((false, 700, false)));
    assert_eq!(look(0.0, 0.0, 0.0), Some((false, 700, false)), "a full disk remembers");
    assert_eq!(look(800.0, 0.0, 0.0), Some((true, 864, false)));
    look(0.0, -700.0, 3.0);
    assert_eq!(look(0.0, 8.0, 0.0), Some((false, 5, false)), "the next shortage counts anew");
}
