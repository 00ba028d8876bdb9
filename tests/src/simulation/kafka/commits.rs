//! Checks the commits of a group: no acknowledged one is lost, and no former owner of a partition gets one through. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::Offset;

/// A commit that was not refused for good.
struct Commit {
    offset: Offset,
    sent_at: Duration,
    /// Without an answer, a commit may take effect at any later time.
    acked_at: Option<Duration>,
}

/// An assignment of a member. It took effect at some moment between the request and the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tenure {
    pub(super) generation: i32,
    pub(super) asked_at: Duration,
    pub(super) told_at: Duration,
}

/// The commits and the owners of one group, by partition.
#[derive(Default)]
pub(super) struct Commits {
    commits: BTreeMap<i32, Vec<Commit>>,
    tenures: BTreeMap<i32, Vec<Tenure>>,
}

impl Commits {
    pub(super) fn on_assigned(&mut self, index: i32, tenure: Tenure) {
        self.tenures.entry(index).or_default().push(tenure);
    }

    pub(super) fn on_sent(&mut self, index: i32, offset: Offset, now: Duration) {
        self.commits.entry(index).or_default().push(Commit { offset, sent_at: now, acked_at: None });
    }

    pub(super) fn on_refused(&mut self, index: i32, offset: Offset, sent_at: Duration) {
        self.commits
            .entry(index)
            .or_default()
            .retain(|commit| (commit.offset, commit.sent_at) != (offset, sent_at));
    }

    /// Fails if the partition had a later owner when the commit was sent.
    pub(super) fn on_acked(
        &mut self,
        index: i32,
        own: Tenure,
        sent_at: Duration,
        now: Duration,
    ) -> Result<(), String> {
        for commit in
            self.commits.entry(index).or_default().iter_mut().filter(|commit| commit.sent_at == sent_at)
        {
            commit.acked_at = Some(now);
        }
        let is_later = |other: &&Tenure| {
            other.generation > own.generation && own.told_at < other.asked_at && other.told_at < sent_at
        };
        match self.tenures.get(&index).into_iter().flatten().find(is_later) {
            Some(later) => {
                Err(format!("partition {index} took a commit of {own:?}, although it had {later:?}"))
            }
            None => Ok(()),
        }
    }

    /// Fails unless `found` is the offset of a commit that no acknowledged one had replaced at `asked_at`.
    pub(super) fn check_found(&self, index: i32, found: Offset, asked_at: Duration) -> Result<(), String> {
        let commits = self.commits.get(&index).map_or(&[][..], Vec::as_slice);
        let acked = commits.iter().filter(|commit| commit.acked_at.is_some_and(|at| at < asked_at));
        let newest = acked.max_by_key(|commit| commit.sent_at);
        let counts =
            |commit: &Commit| commit.acked_at.zip(newest).is_none_or(|(at, newest)| at >= newest.sent_at);
        if commits.iter().any(|commit| commit.offset == found && counts(commit))
            || (newest.is_none() && found == Offset::ZERO)
        {
            return Ok(());
        }
        Err(format!(
            "partition {index} has the offset {found}, but {:?} was acknowledged",
            newest.map(|commit| commit.offset)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Tenure = Tenure { generation: 1, asked_at: Duration::ZERO, told_at: Duration::ZERO };

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn at(offset: u64) -> Offset {
        Offset::new(offset).unwrap()
    }

    #[test]
    fn a_found_offset_is_the_last_acknowledged_one_or_one_without_an_answer() {
        let mut commits = Commits::default();
        for second in [1, 3, 5, 7] {
            commits.on_sent(0, at(10 * second), s(second));
        }
        commits.on_acked(0, FIRST, s(3), s(4)).unwrap();
        commits.on_acked(0, FIRST, s(5), s(6)).unwrap();
        commits.on_refused(0, at(70), s(7));
        let valid = |asked_at| {
            [0, 10, 30, 50, 70].map(|found| commits.check_found(0, at(found), s(asked_at)).is_ok())
        };
        assert_eq!(valid(2), [true, true, true, true, false]);
        assert_eq!(valid(9), [false, true, false, true, false]);
    }

    #[test]
    fn a_former_owner_commits_only_until_the_next_one_knows_its_partition() {
        let mut commits = Commits::default();
        commits.on_assigned(0, Tenure { generation: 2, asked_at: s(3), told_at: s(5) });
        assert!(commits.on_acked(0, FIRST, s(4), s(6)).is_ok());
        assert!(commits.on_acked(0, FIRST, s(6), s(7)).is_err());
        // The epochs of an emptied group begin again, so this one may be the later owner.
        assert!(commits.on_acked(0, Tenure { told_at: s(4), ..FIRST }, s(6), s(7)).is_ok());
    }
}
