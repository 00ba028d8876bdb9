//! Predicts when a limit of age or size deletes an unread record, and decides whether the group is warned.

use std::time::Duration;

/// A warning begins when the unread records take this part of a limit. About as much time is left then as has passed.
const BEGIN_PERCENT: u128 = 50;
/// A warning ends below this part. The gap keeps it from flapping.
const END_PERCENT: u128 = 40;
/// A warning also ends when the group has caught up for this long, which is more than one usual pause between commits.
const CALM_FOR: Duration = Duration::from_secs(40);

/// The unread records of a group in one partition, and the limits that delete them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    /// Age of the oldest unread record.
    pub(crate) lag: Duration,
    /// Age of the newest record.
    pub(crate) idle: Duration,
    pub(crate) bytes: u64,
    /// Rate of the partition during the last minute or so.
    pub(crate) fill_bytes_per_s: u64,
    pub(crate) age_max: Option<Duration>,
    pub(crate) bytes_max: Option<u64>,
}

impl Backlog {
    /// Time until a limit may delete an unread record, if the group reads no more.
    pub(crate) fn expires_in(&self) -> Option<Duration> {
        let by_age = self.age_max.map(|age_max| age_max.saturating_sub(self.lag));
        by_age.into_iter().chain(self.fills_in()).min()
    }

    /// Time until the unread records reach the size limit. The average rate at which they came evens out bursts. The
    /// recent rate counts if it is higher.
    fn fills_in(&self) -> Option<Duration> {
        let room = u128::from(self.bytes_max.filter(|_| !self.is_quiet())?.saturating_sub(self.bytes));
        let by_average = (room * self.lag.as_millis()).checked_div(self.bytes.into());
        let by_recent = (room * 1000).checked_div(self.fill_bytes_per_s.into());
        let ms = by_average.into_iter().chain(by_recent).min()?;
        u64::try_from(ms).ok().map(Duration::from_millis)
    }

    /// True if the partition has been silent for longer than the unread records took to come.
    fn is_quiet(&self) -> bool {
        self.idle > self.lag / 2
    }

    fn age_percent(&self) -> u128 {
        self.age_max.map_or(0, |age_max| self.lag.as_millis() * 100 / age_max.as_millis().max(1))
    }

    fn size_percent(&self) -> u128 {
        self.bytes_max.map_or(0, |bytes_max| u128::from(self.bytes) * 100 / u128::from(bytes_max.max(1)))
    }

    /// The largest part that the unread records take of a limit which they approach.
    fn threat_percent(&self) -> u128 {
        self.age_percent().max(if self.is_quiet() { 0 } else { self.size_percent() })
    }
}

/// The warning of a group in one partition.
#[derive(Debug, Default)]
pub(super) struct Warning {
    /// The last survey that found a reason for the warning. `None` while there is no warning.
    confirmed_at: Option<Duration>,
}

impl Warning {
    /// Takes a survey. Returns the time until the loss, if the group is warned.
    pub(super) fn see(&mut self, backlog: &Backlog, falls_behind: bool, now: Duration) -> Option<Duration> {
        let percent_min = if self.confirmed_at.is_some() { END_PERCENT } else { BEGIN_PERCENT };
        self.confirmed_at = if backlog.threat_percent() < percent_min {
            None
        } else if falls_behind {
            Some(now)
        } else {
            self.confirmed_at.filter(|at| now.saturating_sub(*at) < CALM_FOR)
        };
        self.confirmed_at.and_then(|_| backlog.expires_in())
    }
}
