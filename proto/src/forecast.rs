//! Reads the forecast of a volume.

use std::time::Duration;

use crate::v1::{DiskLevel, VolumeFacts};

/// Time at reclaim after which the controllers move replicas away, unless they are set otherwise
/// (`relief_after`).
const MOVE_AFTER: Duration = Duration::from_secs(60);

/// Steps that are further away are left out: the rate says nothing about them.
pub const HORIZON: Duration = Duration::from_secs(30 * 24 * 3600);

/// A step of the cluster against a volume that fills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The node deletes at once what retention allows.
    Reclaim,
    /// The growth of topics begins to count.
    Throttle,
    /// The controllers move replicas to other volumes.
    Move,
    /// The node refuses producers.
    Refuse,
}

impl Step {
    /// One word for use in programs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Reclaim => "reclaim",
            Self::Throttle => "throttle",
            Self::Move => "move",
            Self::Refuse => "refuse",
        }
    }
}

/// A step and the time until it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Next {
    /// The step.
    pub step: Step,
    /// Time until it begins; zero if it happens already.
    pub within: Duration,
}

/// Time until the first refusal, of a topic or of all. `None` if it does not fill, or if that is not known yet.
pub fn full_in_ms(facts: &VolumeFacts) -> Option<u64> {
    facts.forecast.and_then(|forecast| forecast.stop_in_ms.or(forecast.read_only_in_ms))
}

/// Returns the steps that happen now, and those that will follow, in order. Empty if the
/// volume does not fill, or if its figures are old.
pub fn upcoming(facts: &VolumeFacts) -> Vec<Next> {
    if facts.unknown || facts.missing || facts.level() == DiskLevel::Failed || facts.capacity_bytes == 0 {
        return Vec::new();
    }
    let reaches = |level: DiskLevel, forecast_ms: Option<u64>| {
        if facts.level() >= level {
            return Some(Duration::ZERO);
        }
        forecast_ms.map(Duration::from_millis)
    };
    let forecast = facts.forecast.unwrap_or_default();
    let short = reaches(DiskLevel::Reclaim, forecast.reclaim_in_ms);
    let short_for =
        Duration::from_millis(if facts.level() >= DiskLevel::Reclaim { facts.since_ms } else { 0 });
    let refuses_in_ms = if facts.runaways.is_empty() { full_in_ms(facts) } else { Some(0) };
    let steps = [
        (Step::Reclaim, short),
        (Step::Throttle, reaches(DiskLevel::Throttle, forecast.throttle_in_ms)),
        (Step::Move, short.map(|within| within.saturating_add(MOVE_AFTER).saturating_sub(short_for))),
        (Step::Refuse, reaches(DiskLevel::ReadOnly, refuses_in_ms)),
    ];
    let steps = steps.into_iter().filter_map(|(step, within)| Some(Next { step, within: within? }));
    let mut steps: Vec<Next> = steps.filter(|next| next.within <= HORIZON).collect();
    steps.sort_by_key(|next| next.within);
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(facts: &VolumeFacts) -> Vec<(&'static str, u64)> {
        upcoming(facts).iter().map(|next| (next.step.name(), next.within.as_secs())).collect()
    }

    #[test]
    fn each_step_has_its_time() {
        let forecast = |reclaim_in_ms, throttle_in_ms, read_only_in_ms| {
            Some(crate::v1::VolumeForecast {
                reclaim_in_ms,
                throttle_in_ms,
                read_only_in_ms,
                ..Default::default()
            })
        };
        let filling = VolumeFacts {
            level: DiskLevel::Normal.into(),
            capacity_bytes: 10_000,
            forecast: forecast(Some(50_000), Some(100_000), Some(150_000)),
            ..VolumeFacts::default()
        };
        let all = [("reclaim", 50), ("throttle", 100), ("move", 110), ("refuse", 150)];
        assert_eq!(told(&filling), all);
        let throttled = VolumeFacts {
            level: DiskLevel::Throttle.into(),
            forecast: forecast(None, None, Some(40_000)),
            since_ms: 20_000,
            ..filling.clone()
        };
        assert_eq!(told(&throttled), [("reclaim", 0), ("throttle", 0), ("move", 40), ("refuse", 40)]);
        let forecast = crate::v1::VolumeForecast {
            stop_in_ms: Some(7000),
            read_only_in_ms: Some(9000),
            ..Default::default()
        };
        assert_eq!(told(&VolumeFacts { forecast: Some(forecast), ..filling.clone() }), [("refuse", 7)]);
        let refusing = VolumeFacts { runaways: vec![Default::default()], ..throttled.clone() };
        assert!(told(&refusing).contains(&("refuse", 0)));
        let full = VolumeFacts { level: DiskLevel::ReadOnly.into(), ..throttled };
        assert_eq!(told(&full).last(), Some(&("move", 40)));
        for quiet in [
            VolumeFacts { forecast: None, ..filling.clone() },
            VolumeFacts { forecast: Some(crate::v1::VolumeForecast::default()), ..filling.clone() },
            VolumeFacts { unknown: true, ..filling.clone() },
            VolumeFacts { level: DiskLevel::Failed.into(), ..filling },
        ] {
            assert_eq!(told(&quiet), []);
        }
    }
}
