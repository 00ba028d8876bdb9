//! The free space of a volume during the last hour, for people who look only after the trouble has begun.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;

use crate::series::Series;

/// One sample stands for this many seconds.
const STEP_S: u64 = 5;

/// An hour of steps, and the one that has begun.
type Samples = Series<(Duration, u64), 721>;

/// Times and free bytes, the oldest first. Each step keeps its lowest sample, so that a short shortage stays visible.
#[derive(Debug, Default)]
pub(crate) struct FreeSpace(Mutex<Samples>);

impl FreeSpace {
    pub(crate) fn note(&self, now: Duration, facts: &v1::VolumeFacts) {
        if facts.unknown || facts.capacity_bytes == 0 {
            return;
        }
        let mut samples = self.samples();
        let step = now.as_secs() / STEP_S;
        if samples.newest_of(step).is_none_or(|(_, lowest)| facts.free_bytes <= *lowest) {
            samples.set(step, (now, facts.free_bytes));
        }
    }

    pub(crate) fn list(&self, now: Duration) -> v1::ListFreeSpaceResponse {
        let sample = |&(at, free_bytes): &(Duration, u64)| v1::FreeSpace {
            age_ms: millis(now.saturating_sub(at)),
            free_bytes,
        };
        v1::ListFreeSpaceResponse { samples: self.samples().iter().map(sample).collect() }
    }

    fn samples(&self) -> MutexGuard<'_, Samples> {
        self.0.lock().ignore_poison()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_kept_with_the_lowest_sample_of_each_step() {
        let history = FreeSpace::default();
        let facts = |free_bytes| v1::VolumeFacts { capacity_bytes: 100, free_bytes, ..Default::default() };
        for second in 0..7200 {
            history.note(Duration::from_secs(second), &facts(if second == 7001 { 0 } else { 50 }));
        }
        let end = Duration::from_secs(7200);
        history.note(end, &v1::VolumeFacts { unknown: true, ..facts(1) });
        let samples = history.list(end).samples;
        assert_eq!((samples.len(), samples[0].age_ms), (721, 3_601_000));
        let low: Vec<_> = samples.into_iter().filter(|sample| sample.free_bytes < 50).collect();
        assert_eq!(low, [v1::FreeSpace { age_ms: 199_000, free_bytes: 0 }]);
    }
}
