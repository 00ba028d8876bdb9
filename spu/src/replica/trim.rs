//! A follower's request that its leader deletes the oldest records, because the follower's volume is short of room.

use std::time::Duration;

use plimsoll_proto::ids::Offset;

/// A leader that has not trimmed in this time is away, is of an older version, or has a reason to keep the records.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// The request of one follower. It is open while the follower's log starts before [`Self::to`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrimRequest {
    to: Offset,
    age: Duration,
    /// Start of the follower's log at the time `since`.
    from: Offset,
    since: Duration,
}

impl TrimRequest {
    /// Asks for a log that starts at `to` instead of `from`. The records between them are at least `age` old. The wait
    /// for the `earlier` request goes on, unless the log start has moved since.
    pub fn new(earlier: Option<Self>, (from, to): (Offset, Offset), age: Duration, now: Duration) -> Self {
        let since = earlier.filter(|earlier| earlier.from == from).map_or(now, |earlier| earlier.since);
        Self { to, age, from, since }
    }

    /// Offset at which the log should start.
    pub fn to(self) -> Offset {
        self.to
    }

    /// The records before [`Self::to`] are at least this old.
    pub fn age(self) -> Duration {
        self.age
    }

    /// True if the volume should look for room elsewhere. The follower still repeats the request.
    pub fn is_overdue(self, now: Duration) -> bool {
        now.saturating_sub(self.since) >= ANSWER_MAX
    }
}
