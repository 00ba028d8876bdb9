//! Decides when a node counts as lacking memory, and when that ends (`docs/design/memory.md#a-node-without-memory-hands-over`).
//!
//! Pure. Times are measured between heartbeats, so silence decides nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, SpuId};
use plimsoll_proto::v1;

use crate::cluster::ClusterState;

/// Time for which a node must report the level critical. One heartbeat that was held up on its way is then not enough.
/// A longer wait would gain nothing: the node itself stays at that level for at least 5 s.
const CRITICAL_MIN: Duration = Duration::from_secs(1);
/// Time for which a marked node must take records before it may lead again. The same as the first hold of a node that crashes.
const SUFFICIENT_MIN: Duration = Duration::from_secs(10);

/// The memory of a node in one heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryReport {
    pub(crate) incarnation: Incarnation,
    /// Time of its receipt.
    pub(crate) at: Duration,
    /// True if the node refuses records.
    pub(crate) is_critical: bool,
}

/// The knowledge of one leading controller about the memory of all nodes.
#[derive(Debug, Default)]
pub(crate) struct MemoryWatch {
    series: BTreeMap<SpuId, ReportSeries>,
}

impl MemoryWatch {
    /// Takes the latest reports, and returns the entries that are due. A report counts for the time `fresh`.
    pub(crate) fn look(
        &mut self,
        state: &ClusterState,
        heard: impl Fn(SpuId) -> Option<MemoryReport>,
        now: Duration,
        fresh: Duration,
    ) -> Vec<v1::SetSpuMemory> {
        let mut former_series = std::mem::take(&mut self.series);
        let mut due = Vec::new();
        for (id, spu) in state.spus().iter().filter(|(_, spu)| spu.state.is_live()) {
            let counts = |report: &MemoryReport| {
                report.incarnation == spu.incarnation && now.saturating_sub(report.at) <= fresh
            };
            let Some(report) = heard(*id).filter(counts) else { continue };
            let series = ReportSeries::continued(former_series.remove(id), report, fresh);
            let needed = if spu.lacks_memory { SUFFICIENT_MIN } else { CRITICAL_MIN };
            if report.is_critical != spu.lacks_memory && series.length() >= needed {
                due.push(entry(*id, report, needed));
            }
            self.series.insert(*id, series);
        }
        due
    }
}

/// Reports of one run that agree, without a gap between them.
#[derive(Debug)]
struct ReportSeries {
    began_at: Duration,
    latest: MemoryReport,
}

impl ReportSeries {
    /// Adds the report to the series `before`, or begins a new series with it.
    fn continued(before: Option<Self>, report: MemoryReport, gap_max: Duration) -> Self {
        let unbroken = before.filter(|Self { latest, .. }| {
            latest.incarnation == report.incarnation
                && latest.is_critical == report.is_critical
                && report.at.saturating_sub(latest.at) <= gap_max
        });
        Self { began_at: unbroken.map_or(report.at, |series| series.began_at), latest: report }
    }

    fn length(&self) -> Duration {
        self.latest.at.saturating_sub(self.began_at)
    }
}

fn entry(spu: SpuId, report: MemoryReport, lasted: Duration) -> v1::SetSpuMemory {
    let reason = if report.is_critical {
        format!("spu {spu} refuses records for lack of memory")
    } else {
        format!("spu {spu} has had enough memory for {} s", lasted.as_secs())
    };
    v1::SetSpuMemory {
        spu_id: spu.0,
        incarnation: report.incarnation.0,
        lacks_memory: report.is_critical,
        reason,
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::Cluster;

    const BEAT: Duration = Duration::from_millis(500);
    const FRESH: Duration = Duration::from_secs(3);

    /// A controller that hears node 1, and whose entries are applied at once.
    struct World {
        cluster: Cluster,
        watch: MemoryWatch,
        now: Duration,
        report: Option<MemoryReport>,
    }

    impl World {
        fn new() -> Self {
            Self {
                cluster: Cluster::with_topic(),
                watch: MemoryWatch::default(),
                now: Duration::ZERO,
                report: None,
            }
        }

        /// Lets the time of some heartbeats pass; `None` if they do not arrive. Returns the number of entries.
        fn beats(&mut self, count: u32, is_critical: Option<bool>) -> usize {
            let mut entries = 0;
            for _ in 0..count {
                self.now += BEAT;
                if let Some(is_critical) = is_critical {
                    let incarnation = Incarnation(self.cluster.incarnation(1));
                    self.report = Some(MemoryReport { incarnation, at: self.now, is_critical });
                }
                let heard = |spu: SpuId| self.report.filter(|_| spu.0 == 1);
                for change in self.watch.look(&self.cluster.state, heard, self.now, FRESH) {
                    self.cluster.done(Change::SetSpuMemory(change));
                    entries += 1;
                }
            }
            entries
        }
    }

    #[test]
    fn a_lasting_lack_makes_one_entry_and_so_does_its_end() {
        let mut world = World::new();
        assert_eq!(world.beats(100, Some(false)), 0);
        assert_eq!(world.beats(2, Some(true)), 0);
        assert_eq!(world.beats(1, Some(true)), 1);
        assert_eq!(world.cluster.leader(), 2);
        assert_eq!(world.beats(100, Some(true)), 0);
        assert_eq!(world.beats(100, Some(false)), 1);
        assert!(!world.cluster.state.spus().lacks_memory(SpuId(1)));
    }

    #[test]
    fn silence_neither_sets_the_mark_nor_ends_it() {
        let mut world = World::new();
        for _ in 0..3 {
            assert_eq!(world.beats(1, Some(true)) + world.beats(100, None), 0);
        }
        assert_eq!(world.beats(3, Some(true)), 1);
        for _ in 0..3 {
            assert_eq!(world.beats(15, Some(false)) + world.beats(100, None), 0);
        }
    }

    #[test]
    fn reports_of_a_former_run_do_not_count() {
        let mut world = World::new();
        world.beats(2, Some(true));
        world.cluster.restart_with(1, &[1]);
        assert_eq!(world.beats(2, None) + world.beats(2, Some(true)), 0);
    }

    #[test]
    fn a_level_that_goes_back_and_forth_moves_the_leaders_once() {
        let mut world = World::new();
        let entries: usize =
            (0..50).map(|_| world.beats(10, Some(true)) + world.beats(15, Some(false))).sum();
        assert_eq!(entries, 1);
    }

    #[test]
    fn a_new_controller_ends_the_mark_of_its_predecessor() {
        let mut world = World::new();
        world.beats(3, Some(true));
        world.watch = MemoryWatch::default();
        assert_eq!(world.beats(20, Some(false)), 0);
        assert_eq!(world.beats(1, Some(false)), 1);
    }
}
