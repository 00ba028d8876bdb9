//! Figures that every run has.

use std::time::Duration;

use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::v1::Reason;

use super::super::bars::Bar;
use super::Run;
use super::open_files::OpenFiles;
use crate::workload::{Log, Refused};

/// The first seconds of a producer's wait do not count, because earlier requests are refused and leaders still
/// move.
const ONSET: Duration = Duration::from_secs(3);
/// The end of a wait does not count either, because disks that return one after the other wake all producers.
const RECOVERY: Duration = Duration::from_secs(1);
/// Shorter waits are too short for a rate.
const WAIT_MIN: Duration = Duration::from_secs(5);
/// Changes of level are counted in windows of this length.
const CHANGES_SPAN: Duration = Duration::from_secs(600);

impl Run {
    /// Notes a figure with a limit.
    pub(in crate::scenario) fn bar(&mut self, bar: Bar, value: Option<u64>) {
        self.figure(bar.figure(), value, Some(bar.at_most()));
    }

    pub(super) async fn take_figures(&mut self) {
        self.take_log_lines();
        self.take_refusals();
        self.take_open_files();
        if let Err(error) = self.take_events().await {
            self.outcome.reasons.push(format!("the events of the cluster: {error:#}"));
        }
    }

    fn take_log_lines(&mut self) {
        if !self.episodes.is_empty() {
            let lines = self.episodes.iter().map(|(spu, from, to)| self.log_lines(*spu, *from, *to));
            let most = lines.max();
            self.bar(Bar::LogLines, most);
        }
    }

    fn take_refusals(&mut self) {
        let mut after = std::mem::take(&mut self.probed);
        let (mut refused, mut waited) = (0u64, Duration::ZERO);
        let mut reasons = std::collections::BTreeMap::<_, u64>::new();
        for load in &self.loads {
            load.with_log(|log| {
                after.extend(of_requests_to_full_disks(log, &self.restarts));
                for refused in &log.refused {
                    *reasons.entry(plimsoll_proto::status::reason_name(refused.reason)).or_default() += 1;
                }
                let (count, time) = while_waiting(log);
                refused += count;
                waited += time;
            });
        }
        if !reasons.is_empty() {
            self.say(&format!("refused: {reasons:?}"));
        }
        self.outcome.refusals(&after);
        match refused.saturating_mul(100).checked_div(waited.as_secs()) {
            Some(rate) => self.bar(Bar::RefusedWhileWaiting, Some(rate)),
            None => self.not_applicable(Bar::RefusedWhileWaiting.figure(), "no producer waited for 5 s"),
        }
    }

    /// Growth in open files counts from here.
    pub(in crate::scenario) fn note_open_files(&mut self) {
        for spu in self.cluster.spu_ids() {
            let open = self.open_of(spu);
            self.open_before.insert(spu, open);
        }
    }

    fn take_open_files(&mut self) {
        let (mut deleted, mut deleted_bytes, mut more, mut sockets) = (0u64, 0u64, 0u64, 0u64);
        for (spu, before) in self.open_before.clone() {
            let open = self.open_of(spu);
            deleted += open.deleted;
            deleted_bytes += open.deleted_bytes;
            more = more.max(open.files.saturating_sub(before.files));
            sockets = sockets.max(open.others.saturating_sub(before.others));
        }
        self.bar(Bar::DeletedButOpen, Some(deleted));
        self.bar(Bar::DeletedButOpenBytes, Some(deleted_bytes));
        self.bar(Bar::OpenFiles, Some(more));
        self.bar(Bar::OtherDescriptors, Some(sockets));
        let held = self.recorder.held_recoveries();
        self.figure("held_recoveries", Some(held), None);
    }

    fn open_of(&mut self, spu: u32) -> OpenFiles {
        self.cluster.spu(spu).pid().map(OpenFiles::of_process).unwrap_or_default()
    }

    async fn take_events(&mut self) -> anyhow::Result<()> {
        let events = self.client.admin().list_events(self.applied_before, 10_000).await?;
        let dead = events.iter().filter(|event| {
            event.kind == "spu_state"
                && event.to.starts_with("offline")
                && !self.silenced.contains(&event.spu_id)
        });
        let dead = u64::try_from(dead.count())?;
        self.bar(Bar::Liveness, Some(dead));
        let mut volumes = std::collections::BTreeMap::<_, Vec<u64>>::new();
        for event in events.iter().filter(|event| event.kind == "volume_state") {
            volumes.entry((event.spu_id, event.volume_id.clone())).or_default().push(event.time_ms);
        }
        let most = volumes.values().map(|times| most_within(times, millis(CHANGES_SPAN))).max();
        let most = most.unwrap_or(0).max(self.logged_changes());
        self.bar(Bar::LevelChanges, Some(most));
        Ok(())
    }

    /// Number of level changes of the worst volume, according to the logs of the nodes.
    fn logged_changes(&self) -> u64 {
        let mut volumes = std::collections::BTreeMap::<(usize, String), Vec<u64>>::new();
        for (node, log) in self.logs.lock().ignore_poison().iter().enumerate() {
            for line in log.lines() {
                let Some((volume, changes)) = changes_told(&line.text) else { continue };
                let times = volumes.entry((node, volume.to_owned())).or_default();
                times.extend((0..changes).map(|_| millis(line.seen)));
            }
        }
        volumes.values().map(|times| most_within(times, millis(CHANGES_SPAN))).max().unwrap_or(0)
    }
}

/// Returns the volume of a log line about levels, and the number of changes in it. Changes within a second
/// share a line.
fn changes_told(line: &str) -> Option<(&str, u64)> {
    const MANY: u64 = 10_000;
    let value = |name: &str| line.split_whitespace().find_map(|word| word.strip_prefix(name));
    let changes = value("changes=")?.parse::<u64>().ok()?;
    line.contains("disk level changed").then_some((value("volume=")?, changes.min(MANY)))
}

/// Number of refusals that one producer got while it waited, and the length of its waits, over all partitions.
/// Requests that were sent before the wait do not count. The first refusal of each wait begins the
/// measurement, so it does not count either.
fn while_waiting(log: &Log) -> (u64, Duration) {
    let mut partitions: Vec<u32> = log.refused.iter().map(|refused| refused.partition).collect();
    partitions.sort_unstable();
    partitions.dedup();
    let (mut count, mut time) = (0, Duration::ZERO);
    for partition in partitions {
        let of_partition = || log.refused.iter().filter(|refused| refused.partition == partition);
        let refused: Vec<Duration> = of_partition().map(|found| found.at).collect();
        let asked: Vec<Duration> = of_partition().map(|found| found.at.saturating_sub(found.after)).collect();
        let acked: Vec<Duration> =
            log.acks.iter().filter(|ack| ack.partition == partition).map(|ack| ack.at).collect();
        let mut from = 0;
        while let Some(first) = refused.get(from) {
            let next = acked.get(acked.partition_point(|at| at <= first)).copied();
            let to = next.map_or(refused.len(), |at| refused.partition_point(|refused| *refused < at));
            let steady = first.saturating_add(ONSET);
            let end = next.or(refused.last().copied()).unwrap_or(steady).saturating_sub(RECOVERY);
            if end >= steady.saturating_add(WAIT_MIN) {
                let asked = asked.get(from..to).unwrap_or_default();
                let within = asked.iter().filter(|at| **at >= steady && **at < end);
                count += saturate::<u64>(within.count()).saturating_sub(1);
                time += end.saturating_sub(steady);
            }
            from = to.max(from + 1);
        }
    }
    (count, time)
}

/// Durations of refusals whose requests were sent after that process of the node had begun to refuse. Earlier requests may
/// have waited for a reclaim, for up to a second, or for the start of the node.
pub(in crate::scenario) fn of_requests_to_full_disks(
    log: &Log,
    restarts: &[(u32, Duration)],
) -> impl Iterator<Item = Duration> {
    let mut first = std::collections::BTreeMap::new();
    let for_space = |refused: &&Refused| matches!(refused.reason, Reason::DiskFull | Reason::NotEnoughInSync);
    log.refused.iter().filter(for_space).filter_map(move |refused| {
        let last_restart = restarts.iter().rfind(|(spu, at)| *spu == refused.spu && *at <= refused.at);
        let began = *first.entry((refused.spu, last_restart)).or_insert(refused.at);
        (refused.at.saturating_sub(refused.after) >= began).then_some(refused.after)
    })
}

/// Largest number of `times` within a window of length `span`.
fn most_within(times: &[u64], span: u64) -> u64 {
    let within = |start: &u64| times.iter().filter(|at| **at >= *start && **at - *start < span).count();
    saturate::<u64>(times.iter().map(within).max().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Ack;

    fn log(refused_ms: &[u64], acked_ms: &[u64]) -> Log {
        let at = Duration::from_millis;
        Log {
            acks: acked_ms.iter().map(|ms| Ack { at: at(*ms), partition: 0, spu: 1 }).collect(),
            refused: refused_ms
                .iter()
                .map(|ms| Refused {
                    at: at(*ms),
                    partition: 0,
                    spu: 1,
                    reason: Reason::DiskFull,
                    after: at(1),
                })
                .collect(),
            ..Log::default()
        }
    }

    #[test]
    fn only_long_waits_count_and_only_after_their_onset() {
        for (refused, acked, expected) in [
            (vec![], vec![100], (0, 0)),
            (vec![1_000, 1_100, 2_000], vec![900, 4_000], (0, 0)),
            (vec![1_000, 1_100, 6_000, 11_000], vec![12_500], (1, 7_500)),
            (vec![1_000, 6_000, 11_000, 30_000], vec![12_500, 31_000], (1, 7_500)),
        ] {
            let (count, time) = while_waiting(&log(&refused, &acked));
            assert_eq!((count, millis(time)), expected, "{refused:?} {acked:?}");
        }
    }

    #[test]
    fn what_was_under_way_before_the_wait_is_no_asking() {
        let mut log = log(&[1_000, 6_000, 11_000, 11_000, 11_000], &[12_500]);
        for late in &mut log.refused[3..] {
            late.after = Duration::from_secs(10);
        }
        let (count, time) = while_waiting(&log);
        assert_eq!((count, millis(time)), (1, 7_500));
    }

    #[test]
    fn a_request_that_waits_for_the_start_of_a_node_is_no_slow_refusal() {
        let mut log = log(&[1_000, 6_000, 11_200, 11_201, 16_000], &[]);
        for (refused, after_ms) in log.refused.iter_mut().zip([1, 60, 200, 190, 70]) {
            refused.after = Duration::from_millis(after_ms);
        }
        for (restarted, expected) in [(1, vec![60, 70]), (2, vec![60, 200, 190, 70])] {
            let restarts = [(restarted, Duration::from_millis(10_900))];
            let counted: Vec<u64> = of_requests_to_full_disks(&log, &restarts).map(millis).collect();
            assert_eq!(counted, expected, "after a restart of spu {restarted}");
        }
    }

    #[test]
    fn changes_of_level_are_read_from_the_log() {
        for (line, expected) in [
            (
                "W 12:00 plimsoll_spu: disk level changed volume=/d/1 from=normal to=read-only changes=3",
                Some(("/d/1", 3)),
            ),
            ("disk still refuses volume=/d/1 changes=0", None),
            ("disk level changed volume=/d/1", None),
        ] {
            assert_eq!(changes_told(line), expected, "{line}");
        }
    }

    #[test]
    fn the_busiest_window_counts() {
        assert_eq!(most_within(&[0, 5, 9, 10, 11], 10), 4);
    }
}
