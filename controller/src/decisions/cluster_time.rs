//! Cluster time: the time that more than half of all clocks agree on, continued by monotonic clocks.
//!
//! ```text
//! heartbeats --wall clocks, running times--> majority --> cluster time --answers--> every node runs on by itself
//! ```
//!
//! The nodes carry the cluster time over to the next leading controller: each reports the time that it
//! continued by itself. Their wall clocks are used only when no node has a cluster time any more. A wrong
//! wall clock is then outvoted. If there is no majority, no node gets a time, and nothing is deleted because
//! of its age.

use std::cmp::Reverse;
use std::time::Duration;

use plimsoll_proto::steady::{CLOCKS_DIFFER, Steady};
use plimsoll_proto::v1::{self, backup_entry::Step, entry::Change};

/// Times that a node reported in a heartbeat; 0 if it reported none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClockHeard {
    /// Monotonic time at which the heartbeat arrived.
    pub(crate) at: Duration,
    /// Wall clock of the node.
    pub(crate) wall_ms: u64,
    /// Lead of that clock over the cluster time that the node expects from its last run.
    pub(crate) was_ahead_ms: i64,
    /// Cluster time as the node continued it.
    pub(crate) running_ms: u64,
}

impl ClockHeard {
    pub(crate) fn of(at: Duration, heartbeat: &v1::HeartbeatRequest) -> Self {
        Self {
            at,
            wall_ms: heartbeat.wall_ms,
            was_ahead_ms: heartbeat.wall_was_ahead_ms,
            running_ms: heartbeat.running_ms,
        }
    }

    /// Advances `ms`, a time from this heartbeat, to `now`.
    fn since(&self, now: Duration, ms: u64) -> Option<u64> {
        (ms > 0).then(|| Steady::new(self.at, ms).ms_at(now))
    }

    /// Wall clock of the node at `now`.
    pub(crate) fn wall_at(&self, now: Duration) -> Option<u64> {
        self.since(now, self.wall_ms)
    }

    fn running_at(&self, now: Duration) -> Option<u64> {
        self.since(now, self.running_ms)
    }
}

/// The agreed time. Pure: the caller reads the clocks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClusterTime {
    /// The time agreed last, in this leadership or an earlier one.
    steady: Option<Steady>,
    /// True once the clocks heard in this leadership have agreed.
    agreed: bool,
    /// The time that most wall clocks show, for people. It jumps when all clocks are set.
    date: Option<Steady>,
}

impl ClusterTime {
    /// Begins a leadership. A time agreed earlier may be out of date, so the clocks must agree again.
    pub(crate) fn begin(&mut self) {
        (self.agreed, self.date) = (false, None);
    }

    /// Cluster time in milliseconds since 1970; `None` until the clocks agree.
    pub(crate) fn agreed_ms(&self, now: Duration) -> Option<u64> {
        self.steady.filter(|_| self.agreed).map(|steady| steady.ms_at(now))
    }

    /// Date to show to people, in milliseconds since 1970: the time of most wall clocks, or else of this
    /// controller's own clock.
    pub(crate) fn date_ms(&self, now: Duration, own_wall_ms: u64) -> u64 {
        self.date.map_or(own_wall_ms, |date| date.ms_at(now))
    }

    /// The time for an entry. Usually that is the date. But the start of a back-up is compared with the cluster times that
    /// nodes report: from a date that lies ahead of them, the back-up would neither advance nor count as behind.
    pub(crate) fn entry_ms(&self, entry: &v1::Entry, now: Duration, own_wall_ms: u64) -> u64 {
        let starts_backup = matches!(
            &entry.change,
            Some(Change::ChangeBackup(v1::BackupEntry {
                step: Some(Step::Configure(_) | Step::Begin(_) | Step::Finish(_))
            }))
        );
        // The time of a shortened log is compared with those of commits.
        let is_compared = starts_backup || matches!(entry.change, Some(Change::NoteShortened(_)));
        self.agreed_ms(now).filter(|_| is_compared).unwrap_or_else(|| self.date_ms(now, own_wall_ms))
    }

    /// Compares the recent reports of nodes. `silent` more nodes sent none.
    pub(crate) fn look(&mut self, now: Duration, own_wall_ms: u64, heard: &[ClockHeard], silent: usize) {
        if heard.len() <= silent {
            return;
        }
        let walls = heard.iter().filter_map(|clock| clock.wall_at(now)).chain([own_wall_ms]);
        let date = majority(walls.collect(), silent);
        self.date = date.map(|ms| Steady::new(now, ms));
        let own = self.steady.map(|steady| steady.ms_at(now));
        let running: Vec<u64> = heard.iter().filter_map(|clock| clock.running_at(now)).chain(own).collect();
        let agreed = if running.is_empty() {
            // If clocks were set while all nodes were off, the nodes may expect different times. The plain wall clocks
            // decide then, unless half of the machines are past that time.
            let mut resumed = resumed(now, own_wall_ms, heard);
            resumed.sort_unstable();
            let reached_ms = resumed[resumed.len() / 2];
            majority(resumed, silent).or(date.map(|ms| ms.max(reached_ms)))
        } else {
            majority(running, 0)
        };
        let Some(ms) = agreed else { return };
        self.agreed = true;
        match &mut self.steady {
            // Follow the wall clocks, but only slowly, as if correcting drift.
            Some(steady) if !steady.differs(now, ms) => steady.hear(now, date.unwrap_or(ms)),
            // This controller had no time yet, or its machine was suspended.
            Some(_) | None => self.steady = Some(Steady::new(now, ms)),
        }
    }
}

/// Returns the time of each wall clock, corrected by the error that its node recorded when it last ran. This
/// controller records no error. If its clock agrees with that of a node, it is corrected by the error of that
/// node.
fn resumed(now: Duration, own_wall_ms: u64, heard: &[ClockHeard]) -> Vec<u64> {
    let right =
        |wall_ms: u64, clock: &ClockHeard| wall_ms.saturating_add_signed(clock.was_ahead_ms.saturating_neg());
    let alike = heard.iter().find(|clock| clock.wall_at(now).is_some_and(|ms| together(ms, own_wall_ms)));
    let own = alike.map_or(own_wall_ms, |clock| right(own_wall_ms, clock));
    let nodes = heard.iter().filter_map(|clock| Some(right(clock.wall_at(now)?, clock)));
    nodes.chain([own]).collect()
}

/// Returns the time that more than half of all clocks show, within a few minutes; the `silent` ones count as
/// disagreeing. With two clocks in the middle the earlier one wins, by which records are younger and are
/// deleted later.
fn majority(mut clocks: Vec<u64>, silent: usize) -> Option<u64> {
    clocks.sort_unstable();
    let close = |first: &u64| clocks.iter().filter(|ms| **ms >= *first && together(*first, **ms)).count();
    let all = clocks.iter().enumerate().map(|(from, first)| (from, close(first)));
    let (from, count) = all.max_by_key(|(from, count)| (*count, Reverse(*from)))?;
    (count * 2 > clocks.len() + silent).then(|| clocks[from + (count - 1) / 2])
}

fn together(one_ms: u64, other_ms: u64) -> bool {
    Duration::from_millis(one_ms.abs_diff(other_ms)) <= CLOCKS_DIFFER
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_MS: u64 = 1_700_000_000_000;
    const MINUTE_MS: u64 = 60_000;
    const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
    const NOW: Duration = Duration::from_secs(1000);

    /// A node whose heartbeat arrived one second ago.
    fn node(wall_ms: u64, running_ms: u64) -> ClockHeard {
        let then = |ms: u64| ms.saturating_sub(1000);
        let at = NOW - Duration::from_secs(1);
        ClockHeard { at, wall_ms: then(wall_ms), was_ahead_ms: 0, running_ms: then(running_ms) }
    }

    #[test]
    fn more_than_half_of_all_clocks_must_show_the_same_time() {
        let (noon, later, wrong) = (NOON_MS, NOON_MS + 4 * MINUTE_MS, NOON_MS + DAY_MS);
        let long_ago = 1000;
        for (clocks, silent, agreed) in [
            (vec![], 0, None),
            (vec![noon], 0, Some(noon)),
            (vec![noon], 1, None),
            (vec![later, noon], 0, Some(noon)),
            (vec![noon, wrong], 0, None),
            (vec![wrong, noon, noon], 0, Some(noon)),
            (vec![long_ago, noon, later], 0, Some(noon)),
            (vec![noon, wrong, noon], 1, None),
            (vec![noon, wrong, noon, noon], 1, Some(noon)),
            (vec![noon, noon, wrong, wrong], 0, None),
            (vec![noon, noon + 4 * MINUTE_MS, noon + 8 * MINUTE_MS], 0, Some(noon)),
            (vec![noon, noon + 6 * MINUTE_MS, noon + 12 * MINUTE_MS], 0, None),
        ] {
            assert_eq!(majority(clocks.clone(), silent), agreed, "{clocks:?} and {silent} silent ones");
        }
    }

    #[test]
    fn a_new_leader_takes_the_time_from_nodes_that_know_it_and_else_from_the_majority_of_clocks() {
        let (noon, wrong) = (NOON_MS, NOON_MS + DAY_MS);
        let (fresh, knows) = (node(noon, 0), node(wrong, noon));
        let (fresh_wrong, earlier) = (node(wrong, 0), node(0, 0));
        let noted = ClockHeard { was_ahead_ms: DAY_MS.cast_signed(), ..fresh_wrong };
        let was_ahead = ClockHeard { was_ahead_ms: DAY_MS.cast_signed(), ..fresh };
        let was_behind = ClockHeard { was_ahead_ms: -DAY_MS.cast_signed(), ..fresh };
        let behind = noon - 30 * DAY_MS;
        let stopped = |ms: u64| ClockHeard { was_ahead_ms: -(ms - behind).cast_signed(), ..node(behind, 0) };
        for (what, own_wall_ms, heard, silent, agreed) in [
            (
                "all clocks are behind, and the nodes had stopped on different days",
                behind,
                vec![stopped(noon - DAY_MS), stopped(noon), stopped(wrong)],
                0,
                Some(noon),
            ),
            ("nobody has registered", noon, vec![], 0, None),
            ("all start, this clock is wrong", wrong, vec![fresh, fresh, fresh], 0, Some(noon)),
            ("all start, one node's clock is wrong", noon, vec![fresh, fresh_wrong, fresh], 0, Some(noon)),
            ("all start, two clocks are heard and differ", wrong, vec![fresh], 0, None),
            ("half of the nodes are silent", noon, vec![fresh], 1, None),
            ("every clock was set while the nodes ran", wrong, vec![knows, knows, knows], 0, Some(noon)),
            ("one node ran through", wrong, vec![fresh_wrong, knows, fresh_wrong], 0, Some(noon)),
            ("one machine, whose clock was set before it was stopped", wrong, vec![noted], 0, Some(noon)),
            (
                "clocks were set right while all were stopped",
                noon,
                vec![was_ahead, was_behind, fresh],
                0,
                Some(noon),
            ),
            ("one clock was set before all were stopped", noon, vec![noted, fresh, fresh], 0, Some(noon)),
            ("nodes of an earlier version", noon, vec![earlier, earlier], 0, Some(noon)),
        ] {
            let mut time = ClusterTime::default();
            time.look(NOW, own_wall_ms, &heard, silent);
            assert_eq!(time.agreed_ms(NOW), agreed, "{what}");
        }
    }

    #[test]
    fn what_is_agreed_runs_on_whatever_clocks_are_set_and_whoever_falls_silent() {
        let mut time = ClusterTime::default();
        time.look(NOW, NOON_MS, &[node(NOON_MS, 0); 3], 0);
        let second = Duration::from_secs(1);
        for (own_wall_ms, heard, silent) in [
            (NOON_MS + DAY_MS, vec![node(NOON_MS + DAY_MS, NOON_MS); 3], 0),
            (NOON_MS - DAY_MS, vec![node(NOON_MS - DAY_MS, 0); 3], 0),
            (NOON_MS, vec![], 3),
        ] {
            time.look(NOW, own_wall_ms, &heard, silent);
            assert_eq!(time.agreed_ms(NOW + second), Some(NOON_MS + 1000), "{heard:?}");
        }
        // Another controller led in between. The time is still known, but it must be confirmed.
        time.begin();
        assert_eq!(time.agreed_ms(NOW), None);
        // This controller's machine was suspended for a day.
        time.look(NOW, NOON_MS, &[node(NOON_MS + DAY_MS, NOON_MS + DAY_MS); 3], 0);
        assert_eq!(time.agreed_ms(NOW), Some(NOON_MS + DAY_MS));
    }

    #[test]
    fn people_are_told_what_most_clocks_show() {
        let mut time = ClusterTime::default();
        let (noon, wrong) = (NOON_MS, NOON_MS + DAY_MS);
        assert_eq!(time.date_ms(NOW, wrong), wrong, "there is no other clock yet");
        time.look(NOW, wrong, &[node(noon, noon); 3], 0);
        assert_eq!(time.date_ms(NOW, wrong), noon);
        // All clocks were set, or all machines were suspended for a day. The date for people follows, the age
        // of records does not.
        time.look(NOW, wrong, &[node(wrong, noon); 3], 0);
        assert_eq!((time.date_ms(NOW, noon), time.agreed_ms(NOW)), (wrong, Some(noon)));
    }

    #[test]
    fn a_backup_begins_in_cluster_time_although_all_clocks_were_set() {
        let right_ms = NOON_MS;
        let ahead_ms = NOON_MS + DAY_MS;
        let node = ClockHeard { wall_ms: ahead_ms, running_ms: right_ms, ..ClockHeard::default() };
        let mut time = ClusterTime::default();
        time.look(Duration::ZERO, ahead_ms, &[node], 0);
        for (step, expected) in
            [(Step::Configure(Default::default()), right_ms), (Step::IsBehind(true), ahead_ms)]
        {
            let change = Some(Change::ChangeBackup(v1::BackupEntry { step: Some(step) }));
            let entry = v1::Entry { change, ..v1::Entry::default() };
            assert_eq!(time.entry_ms(&entry, Duration::ZERO, ahead_ms), expected);
        }
    }
}
