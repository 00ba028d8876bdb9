//! Finds the times in which a processor stands still. The host of a virtual machine stops its processors at times.

use std::io;
use std::ops::Range;
use std::time::Duration;

use futures::future::try_join_all;
use plimsoll_host::Clock;
use rustix::thread::{CpuSet, gettid, sched_getaffinity, sched_setaffinity};

use super::ours::Result;
use super::paced::pause;
use super::plain::on_thread;

const LOOK_EVERY: Duration = Duration::from_millis(2);
/// A thread of the highest priority that wakes this late has not just waited for its turn.
const STALL_FROM: Duration = Duration::from_millis(5);
const HIGHEST_PRIORITY: i32 = -20;

/// Times of a clock at which at least one processor stood still, in order and without overlaps.
pub(crate) struct Stalls(Vec<Range<Duration>>);

impl Stalls {
    /// Binds a thread to each processor, and notes from now on when it wakes too late. `None` if the benchmark may not
    /// raise the priority of a thread.
    pub(crate) fn watch(
        clock: &Clock,
        lasts: Duration,
    ) -> impl Future<Output = Result<Option<Self>>> + use<> {
        let allowed = sched_getaffinity(None).unwrap_or_default();
        let watch = |processor| {
            let clock = clock.clone();
            on_thread(move |_, _| watch_one(&clock, processor, lasts))
        };
        let watchers: Vec<_> = (0..CpuSet::MAX_CPU).filter(|at| allowed.is_set(*at)).map(watch).collect();
        async {
            let found: Option<Vec<_>> = try_join_all(watchers).await?.into_iter().collect();
            Ok(found.map(|found| Self::of(found.concat())))
        }
    }

    fn of(mut found: Vec<Range<Duration>>) -> Self {
        found.sort_by_key(|stall| stall.start);
        found.dedup_by(|later, stall| {
            let overlaps = later.start <= stall.end;
            if overlaps {
                stall.end = stall.end.max(later.end);
            }
            overlaps
        });
        Self(found)
    }

    /// The part of this time in which a processor stood still.
    pub(crate) fn within(&self, time: &Range<Duration>) -> Duration {
        self.0.iter().map(|stall| stall.end.min(time.end).saturating_sub(stall.start.max(time.start))).sum()
    }
}

fn watch_one(clock: &Clock, processor: usize, lasts: Duration) -> io::Result<Option<Vec<Range<Duration>>>> {
    let mut only = CpuSet::new();
    only.set(processor);
    sched_setaffinity(None, &only)?;
    if rustix::process::setpriority_process(Some(gettid()), HIGHEST_PRIORITY).is_err() {
        return Ok(None);
    }
    let (mut now, mut stalls) = (clock.now(), Vec::new());
    let end = now + lasts;
    while now < end {
        pause(LOOK_EVERY);
        let due = std::mem::replace(&mut now, clock.now()) + LOOK_EVERY;
        if now >= due + STALL_FROM {
            stalls.push(due..now);
        }
    }
    Ok(Some(stalls))
}
