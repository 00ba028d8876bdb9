//! The rule for a topic with an age limit and no other: no record goes before its settings allow it.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::Offset;

/// A replica has deleted a record that no retention so far allowed it to delete.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "deleted early: offset {offset} of partition {index} was at most {age:?} old, and the retention at least {retention:?}"
)]
pub struct DeletedEarly {
    /// The partition.
    pub index: u32,
    /// The record.
    pub offset: Offset,
    /// Time from its sending until it was missed.
    pub age: Duration,
    /// The lowest retention that the topic may have had until then.
    pub retention: Duration,
}

/// The records of one topic with their times, which all come from the recorder's clock. Tell events in the order of time.
#[derive(Clone, Debug)]
pub struct AgeHistory {
    retention_min: Duration,
    clock_error_max: Duration,
    /// The time at which each record was sent. Its age counts from its append, which is later.
    sent_at: BTreeMap<(u32, Offset), Duration>,
    starts: BTreeMap<u32, Offset>,
}

impl AgeHistory {
    /// A topic with this retention, in a cluster whose time is wrong by at most `clock_error_max`.
    pub fn new(retention: Duration, clock_error_max: Duration) -> Self {
        Self { retention_min: retention, clock_error_max, sent_at: BTreeMap::new(), starts: BTreeMap::new() }
    }

    /// Adds an acknowledged record.
    pub fn on_written(&mut self, index: u32, offset: Offset, sent_at: Duration) {
        self.sent_at.insert((index, offset), sent_at);
    }

    /// An operator begins to ask for this retention.
    pub fn on_retention(&mut self, retention: Duration) {
        self.retention_min = self.retention_min.min(retention);
    }

    /// A replica has told its log start.
    ///
    /// # Errors
    /// A record below it is too young.
    pub fn on_log_start(&mut self, index: u32, log_start: Offset, now: Duration) -> Result<(), DeletedEarly> {
        let known = self.starts.entry(index).or_default();
        *known = log_start.max(*known);
        for ((_, offset), sent_at) in self.sent_at.range((index, Offset::ZERO)..(index, log_start)) {
            let age = now.saturating_sub(*sent_at);
            if age + self.clock_error_max < self.retention_min {
                return Err(DeletedEarly { index, offset: *offset, age, retention: self.retention_min });
            }
        }
        Ok(())
    }

    /// Number of records that some replica has deleted.
    pub fn deleted(&self) -> u64 {
        self.starts.values().map(|start| start.get()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_may_go_only_when_a_retention_so_far_has_allowed_it() {
        let s = Duration::from_secs;
        let at = |offset| Offset::new(offset).unwrap();
        let mut history = AgeHistory::new(s(100), s(1));
        history.on_written(0, at(0), s(0));
        history.on_written(0, at(1), s(30));
        assert!(history.on_log_start(0, at(1), s(40)).is_err());
        history.on_retention(s(20));
        history.on_retention(s(500));
        assert_eq!(history.on_log_start(0, at(1), s(40)), Ok(()));
        assert_eq!(history.on_log_start(1, at(2), s(40)), Ok(()), "another partition");
        let early = DeletedEarly { index: 0, offset: at(1), age: s(18), retention: s(20) };
        assert_eq!(history.on_log_start(0, at(2), s(48)), Err(early));
        assert_eq!(history.on_log_start(0, at(2), s(49)), Ok(()));
        assert_eq!(history.deleted(), 4);
    }
}
