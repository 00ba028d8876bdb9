//! Consumers of many kinds read a simulated partition, and the watch sees only their late commits.

use std::time::Duration;

use super::*;

const PAUSE_S: u64 = 5;
/// A survey sees the commits of this many seconds ago.
const LATE_S: usize = 7;
const RECORD_BYTES: u64 = 100;
/// Records that the producer writes in a second.
const RATE: u64 = 100;
const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy)]
enum Deletion {
    /// A size limit that holds the records of so many seconds.
    Size(u64),
    /// An age limit in seconds.
    Age(u64),
    /// The consumer deletes up to each commit.
    ByClient,
}

#[derive(Clone, Copy)]
struct Story {
    deletion: Deletion,
    writes_until: u64,
    /// Records that the consumer can read in a given second.
    reads: fn(u64) -> u64,
    commits_every: usize,
    /// The last member leaves at this second.
    leaves_at: u64,
    /// The node watches the group from this second on.
    begins_at: u64,
    /// True if the consumer goes on at the end of the log after a loss.
    jumps_to_end: bool,
}

const HEALTHY: Story = Story {
    deletion: Deletion::Size(200),
    writes_until: NEVER,
    reads: |_| 10 * RATE,
    commits_every: 5,
    leaves_at: NEVER,
    begins_at: 0,
    jumps_to_end: false,
};
const DEAD: Story = Story { reads: |_| 0, ..HEALTHY };

/// The judgement of each survey during 20 minutes, with its second.
fn run(story: Story) -> Vec<(u64, Risk)> {
    let mut commits: Vec<u64> = Vec::new();
    let mut position = 0;
    let mut refused = Vec::new();
    let mut watch = None;
    let mut risks = Vec::new();
    for (index, second) in (0..1200_u64).enumerate() {
        let end = second.min(story.writes_until) * RATE;
        let commit = commits.last().copied().unwrap_or(0);
        // Retention deletes segments of 10 s.
        let start = match story.deletion {
            Deletion::Size(seconds) => (end / RATE).saturating_sub(seconds) / 10 * 10 * RATE,
            Deletion::Age(seconds) => end.min(second.saturating_sub(seconds) / 10 * 10 * RATE),
            Deletion::ByClient => commit,
        };
        if position < start && (story.reads)(second) > 0 {
            refused.push(position..start);
            position = if story.jumps_to_end { end } else { start };
        }
        position = end.min(position + (story.reads)(second));
        commits.push(if index % story.commits_every == 0 { position } else { commit });
        if second % PAUSE_S == 0 && second >= story.begins_at {
            let seen = sighting(story, second, commits[index.saturating_sub(LATE_S)], start..end);
            let now = Duration::from_secs(second);
            let watch = watch.get_or_insert_with(|| GroupWatch::new(&seen, now));
            risks.push((second, watch.judge(&seen, &std::mem::take(&mut refused), now)));
        }
    }
    risks
}

fn sighting(story: Story, second: u64, position: u64, log: std::ops::Range<u64>) -> Sighting {
    let next = position.max(log.start);
    let mut backlog = Backlog::default();
    if next < log.end {
        backlog.lag = Duration::from_secs(second - next / RATE);
        backlog.idle = Duration::from_secs(second - log.end / RATE);
        backlog.bytes = (log.end - next) * RECORD_BYTES;
        match story.deletion {
            Deletion::Size(seconds) => backlog.bytes_max = Some(seconds * RATE * RECORD_BYTES),
            Deletion::Age(seconds) => backlog.age_max = Some(Duration::from_secs(seconds)),
            Deletion::ByClient => {}
        }
    }
    let sees_retention = !matches!(story.deletion, Deletion::ByClient);
    Sighting {
        position,
        commit_age: Duration::ZERO,
        deleted_to: log.start,
        expired_to: if sees_retention { log.start } else { 0 },
        end: log.end,
        high_watermark: log.end,
        is_abandoned: second >= story.leaves_at,
        backlog,
    }
}

/// The seconds at which a condition begins and ends, in turn.
fn changes(story: Story, holds: fn(&Risk) -> bool) -> Vec<u64> {
    let risks = run(story);
    let changed = risks.windows(2).filter(|pair| holds(&pair[0].1) != holds(&pair[1].1));
    changed.map(|pair| pair[1].0).collect()
}

fn losses(story: Story) -> Vec<u64> {
    changes(story, |risk| risk.lost_records > 0)
}

fn warnings(story: Story) -> Vec<u64> {
    changes(story, |risk| risk.loses_in.is_some())
}

#[test]
fn a_group_that_loses_nothing_is_left_in_peace() {
    let uneven = |second| if second % 100 < 70 { RATE / 10 } else { 2 * RATE };
    let catches_up = |second| if second < 490 { 0 } else { 2 * RATE };
    for (name, story) in [
        ("keeps up", HEALTHY),
        ("commits seldom", Story { commits_every: 30, ..HEALTHY }),
        (
            "the limit holds less than a commit",
            Story { commits_every: 30, deletion: Deletion::Size(5), ..HEALTHY },
        ),
        ("deletes what it has read", Story { deletion: Deletion::ByClient, commits_every: 30, ..HEALTHY }),
        ("the same, while it trails", Story { deletion: Deletion::ByClient, reads: uneven, ..HEALTHY }),
        ("begins at the start of a full log", Story { reads: catches_up, begins_at: 500, ..HEALTHY }),
        ("the topic is quiet", Story { deletion: Deletion::Size(8), writes_until: 7, ..DEAD }),
    ] {
        assert!(run(story).iter().all(|(_, risk)| *risk == Risk::default()), "{name}");
    }
}

#[test]
fn a_dead_group_is_warned_halfway_and_then_loses() {
    for (name, story, warned_at, loses_at) in [
        ("size", DEAD, 100, 210),
        ("age", Story { deletion: Deletion::Age(200), ..DEAD }, 100, 210),
        ("small limit", Story { deletion: Deletion::Size(10), ..DEAD }, 45, 45),
        ("no members", Story { deletion: Deletion::Size(10), leaves_at: 0, ..DEAD }, 15, 20),
        ("after a restart", Story { begins_at: 500, leaves_at: 0, ..DEAD }, 515, 515),
    ] {
        assert_eq!(warnings(story), [warned_at], "{name}");
        assert_eq!(losses(story), [loses_at], "{name}");
    }
}

#[test]
fn the_warning_tells_the_time_that_is_left() {
    for deletion in [Deletion::Size(200), Deletion::Age(200)] {
        let (_, risk) = run(Story { deletion, ..DEAD })[30];
        assert_eq!(risk.loses_in, Some(Duration::from_secs(50)));
    }
}

#[test]
fn each_lost_record_is_counted_once_and_not_again_after_a_restart() {
    let counted = |story| run(story).iter().map(|(_, risk)| risk.newly_lost_records).sum::<u64>();
    assert_eq!(counted(DEAD), 990 * RATE);
    assert_eq!(counted(Story { begins_at: 500, ..DEAD }), 690 * RATE);
}

#[test]
fn a_loss_lasts_until_the_group_reads_on() {
    let reads = |second| if second < 600 { 0 } else { 10 * RATE };
    assert_eq!(losses(Story { reads, writes_until: 300, ..HEALTHY }), [210, 610]);
    let busy = Story { reads, jumps_to_end: true, ..HEALTHY };
    assert_eq!(losses(busy), [210, 650], "the last loss was at second 600");
    assert_eq!(warnings(busy), [100, 610]);
}

#[test]
fn a_slow_group_that_skips_records_is_found_wherever_it_goes_on() {
    for jumps_to_end in [false, true] {
        let story = Story { reads: |_| RATE / 2, jumps_to_end, ..HEALTHY };
        // Its first loss is at about second 400.
        assert!(matches!(warnings(story)[..], [180..=220, ..]), "{:?}", warnings(story));
        assert!(matches!(losses(story)[..], [390..=420, ..]), "{:?}", losses(story));
    }
}

/// The lost records after two surveys, between which the leader has refused a read of the offsets 100 to 150.
fn lost_by_refusal(first: Sighting, second: Sighting) -> u64 {
    let mut watch = GroupWatch::new(&first, Duration::ZERO);
    watch.judge(&first, &[], Duration::ZERO);
    watch.judge(&second, std::slice::from_ref(&(100..150)), Duration::from_secs(PAUSE_S)).lost_records
}

#[test]
fn a_refused_read_counts_only_for_a_group_that_could_have_made_it() {
    let at = |position| Sighting { position, end: 900, high_watermark: 900, ..Sighting::default() };
    let expired = |position| Sighting { deleted_to: 150, expired_to: 150, ..at(position) };
    let trimmed = |position| Sighting { deleted_to: 150, ..at(position) };
    let before_marker = Sighting { end: 100, high_watermark: 150, ..at(100) };
    for (name, first, second, expected) in [
        ("has jumped", at(90), expired(900), 50),
        ("was beyond the read", at(101), expired(101), 0),
        ("began again at its commit", at(100), trimmed(900), 50),
        ("has deleted what it has read", at(90), trimmed(90), 0),
        ("has missed only markers", before_marker, expired(100), 0),
    ] {
        assert_eq!(lost_by_refusal(first, second), expected, "{name}");
    }
}

#[test]
fn a_new_leader_names_a_stopped_group_at_its_first_survey() {
    for (commit_age_s, expected) in [(60, 50), (20, 0)] {
        let commit_age = Duration::from_secs(commit_age_s);
        let seen = Sighting { position: 100, commit_age, deleted_to: 150, end: 900, ..Sighting::default() };
        let risk = GroupWatch::new(&seen, Duration::ZERO).judge(&seen, &[], Duration::ZERO);
        assert_eq!((risk.lost_records, risk.newly_lost_records), (expected, 0));
    }
}
