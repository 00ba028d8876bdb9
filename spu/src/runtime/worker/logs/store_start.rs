//! The start of a log in the object store. It follows the start that consumers see, once the back-up has the commits of that moment
//! (`docs/design/recovery.md#the-backup`). Pure.

/// The start that a log had at a cluster time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SeenStart {
    pub(crate) start: u64,
    pub(crate) at_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct StoreStart {
    /// No stored commit needs the records before this offset.
    due: u64,
    /// The start that becomes due next.
    next: SeenStart,
}

impl StoreStart {
    /// The store may delete the records before this offset.
    pub(crate) fn due(&self) -> u64 {
        self.due
    }

    /// Notes the present start of the log. The back-up has all commits from before `complete_ms`.
    pub(crate) fn follow(&mut self, now: SeenStart, complete_ms: u64) {
        self.due = self.due.min(now.start);
        if self.next.start <= self.due || self.next.start > now.start {
            self.next = now;
        }
        if self.next.at_ms < complete_ms {
            self.due = self.next.start;
        }
    }

    /// Moves the start without a wait for the commits.
    pub(crate) fn skip_to(&mut self, start: u64) {
        self.due = start;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_takes_a_start_only_when_the_commits_of_that_time_are_stored() {
        let mut store = StoreStart::default();
        let mut look = |start, at_ms, complete_ms| {
            store.follow(SeenStart { start, at_ms }, complete_ms);
            store.due()
        };
        assert_eq!(look(100, 10, 5), 0);
        assert_eq!(look(200, 20, 5), 0);
        assert_eq!(look(300, 30, 15), 100);
        assert_eq!(look(500, 50, 45), 100);
        assert_eq!(look(500, 60, 55), 500);
        assert_eq!(look(80, 70, 55), 80, "the log has come back from the store");
        assert_eq!(look(500, 80, 75), 80);
    }
}
