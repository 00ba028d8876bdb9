//! A follower with a full disk must not slow down the other nodes. Measured in simulated time, so the figures
//! are exact.

use std::time::Duration;

use plimsoll_host::percentile;
use plimsoll_tests::simulation::{Report, run_with_full_follower};

/// Number of partitions of the main topic.
const PARTITIONS: usize = 2;
/// Number of partitions of both topics. The second topic has as many as the first.
const ALL_PARTITIONS: usize = 2 * PARTITIONS;
/// Longest time from the full disk until its node has left the in-sync sets. Until then, records may wait for
/// it.
const LEAVES_WITHIN: Duration = Duration::from_secs(2);
/// Time in which the waiting records are acknowledged after the node has left.
const SETTLED: Duration = Duration::from_millis(200);

/// Returns the simulated time of a line.
fn time(line: &str) -> Duration {
    let micros = line.trim_start().split(' ').next().expect("a line begins with its time");
    Duration::from_micros(micros.parse().expect("a number"))
}

/// Returns all changes of in-sync sets: the index of the entry, the partition, and the new set.
fn set_changes(report: &Report) -> Vec<(u64, u32, String)> {
    let mut changes = Vec::new();
    for line in report.lines.iter().filter(|line| line.contains(" in_sync_changed ")) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let after = |word: &str| {
            let at = words.iter().position(|found| *found == word).expect("a word of every change");
            words[at + 1].trim_end_matches(':')
        };
        let index = after("entry").split('.').next().expect("ENTRY.ORDINAL").parse().expect("a number");
        changes.push((index, after("partition").parse().expect("a number"), after("->").to_owned()));
    }
    changes
}

mod long {
    use super::*;

    #[test]
    fn a_full_follower_alone_costs_the_others_nothing() {
        for seed in [1, 2, 3] {
            let report = run_with_full_follower(seed);
            assert!(report.violations.is_empty(), "{:#?}\n{}", report.violations, report.lines.join("\n"));
            assert!(report.situations.is_empty(), "conditions that hold too easily: {:?}", report.situations);
            let line = |wanted: &dyn Fn(&str) -> bool| {
                report.lines.iter().find(|line| wanted(line)).unwrap_or_else(|| panic!("{:#?}", report.lines))
            };
            let full_line = line(&|line| line.ends_with(" is full"));
            let full = time(full_line);
            let node = full_line.split_whitespace().nth(2).expect("who is full").trim_start_matches('s');
            let members: Vec<&str> = ["1", "2", "3"].into_iter().filter(|spu| *spu != node).collect();
            let without = format!("in sync [{}]", members.join(", "));
            let left_line = line(&|line| line.matches(&without).count() == PARTITIONS && time(line) >= full);
            let left = time(left_line);
            assert!(left - full < LEAVES_WITHIN, "seed {seed}: it left after {:?}", left - full);

            // The node leaves the sets of all partitions with one entry. Later it returns to each set once.
            let changes = set_changes(&report);
            let set = members.join(",");
            let leaving: Vec<_> =
                changes.iter().filter(|(_, _, to)| to.replace(['[', ']', ' '], "") == set).collect();
            assert_eq!(leaving.len(), ALL_PARTITIONS, "seed {seed}: {changes:?}");
            assert!(leaving.iter().all(|(index, ..)| *index == leaving[0].0), "seed {seed}: {leaving:?}");
            assert_eq!(changes.len(), 2 * ALL_PARTITIONS, "seed {seed}: {changes:?}");

            // No record is refused, so no client retries.
            assert!(report.refused.is_empty() && report.unknown == 0, "seed {seed}: {:?}", report.refused);
            assert_eq!(report.judged.get("Refused"), None, "seed {seed}");

            // The producers must be as fast as before, and send as many records.
            let span = |from: Duration, to: Duration| -> Vec<Duration> {
                report.took.iter().filter(|(at, _)| (from..to).contains(at)).map(|(_, took)| *took).collect()
            };
            let long = Duration::from_secs(8);
            let (before, after) = (span(full - long, full), span(left + SETTLED, left + SETTLED + long));
            assert!(before.len().min(after.len()) > 100, "seed {seed}: too few acknowledgements");
            assert!(
                after.len() * 100 >= before.len() * 97,
                "seed {seed}: {} then {}",
                before.len(),
                after.len()
            );
            for hundredths in [50, 99] {
                let [before, after] =
                    [&before, &after].map(|took| percentile(took, hundredths).expect("many").as_micros());
                let left_ms = (left - full).as_millis();
                println!(
                    "FULL FOLLOWER seed={seed} left_ms={left_ms} p{hundredths}_us before={before} after={after}"
                );
                assert!(
                    after * 2 <= before * 3,
                    "seed {seed}: p{hundredths} {before} us before, {after} us after"
                );
            }
        }
    }
}
