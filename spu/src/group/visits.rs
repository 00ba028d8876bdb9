//! The times at which a coordinator looks at each of its groups. So a request costs the same with any number of groups. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Each group has at most one planned visit.
#[derive(Debug, Default)]
pub(super) struct Visits {
    by_name: BTreeMap<String, Duration>,
    by_time: BTreeSet<(Duration, String)>,
}

impl Visits {
    /// Plans a visit at `at`, unless an earlier one is planned.
    pub(super) fn plan(&mut self, name: &str, at: Duration) {
        if self.by_name.get(name).is_some_and(|planned| *planned <= at) {
            return;
        }
        if let Some(later) = self.by_name.insert(name.to_owned(), at) {
            self.by_time.remove(&(later, name.to_owned()));
        }
        self.by_time.insert((at, name.to_owned()));
    }

    pub(super) fn next(&self) -> Option<Duration> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Removes the first visit if it is due, and returns its group.
    pub(super) fn take_due(&mut self, now: Duration) -> Option<String> {
        self.next().filter(|at| *at <= now)?;
        let (_, name) = self.by_time.pop_first()?;
        self.by_name.remove(&name);
        Some(name)
    }
}
