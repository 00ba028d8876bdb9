//! Proves that live nodes are not declared dead, and that dead nodes are replaced in time. Each part repeats
//! one fault, and compares the results with the promised limits.

mod cut_off;
mod frozen;
mod killed;
mod proof;
mod scale_out;
mod stopped;
mod write_offline;

use std::time::Duration;

use super::Scenario;
use super::bars::{Bar, EVERY_PARTITION, Without};
use super::run::Run;

pub use proof::Proof;

/// One part of the proof: a scenario that runs on several clusters.
#[derive(Clone, Copy)]
pub struct Part {
    /// The scenario of this part.
    pub scenario: Scenario,
    /// Number of clusters, one after the other.
    pub clusters: u32,
}

const SEE_CHAOS: &str = "held against the scenarios of chaos";

/// Limits that other scenarios check. The figures are still shown.
const SEEN_ELSEWHERE: Without = &[
    (Bar::Detect, SEE_CHAOS),
    (Bar::Reroute, SEE_CHAOS),
    (Bar::Recover, SEE_CHAOS),
    (Bar::LogLines, SEE_CHAOS),
    (Bar::RefusalP99, SEE_CHAOS),
    (Bar::RefusedWhileWaiting, SEE_CHAOS),
    (Bar::LevelChanges, SEE_CHAOS),
    (Bar::OpenFiles, SEE_CHAOS),
    (Bar::OtherDescriptors, SEE_CHAOS),
    EVERY_PARTITION,
];

/// All parts, with all their repetitions.
pub fn parts() -> Vec<Part> {
    [
        stopped::parts(),
        frozen::parts(),
        cut_off::parts(),
        write_offline::parts(),
        scale_out::parts(),
        killed::parts(),
    ]
    .concat()
}

/// A short part for tests: one cluster with a few faults, each once.
pub fn quick() -> Part {
    part(
        "quick",
        "a paused node, a killed node, a killed controller, and a killed controller while a disk fills",
        1,
        |run| Box::pin(once_each(run)),
    )
}

fn part(name: &'static str, about: &'static str, clusters: u32, play: super::Play) -> Part {
    let scenario =
        Scenario::new(name, about, play).without(SEEN_ELSEWHERE).within(Duration::from_secs(1_800));
    Part { scenario, clusters }
}

impl Part {
    fn on(self, topology: fn() -> crate::cluster::Topology) -> Self {
        Self { scenario: self.scenario.on(topology), ..self }
    }
}

async fn once_each(run: &mut Run) -> anyhow::Result<()> {
    run.flowing(3, 150, 256).await?;
    stopped::for_less_than_the_deadline(run, 1).await?;
    write_offline::controller_killed(run, 1).await?;
    killed::controller(run, 1).await?;
    killed::node(run, 1).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_have_names_of_their_own_and_no_scenario_has_them() {
        let parts = parts();
        let mut names: std::collections::BTreeSet<_> = parts.iter().map(|part| part.scenario.name).collect();
        assert_eq!(names.len(), parts.len());
        names.extend(super::super::all().iter().map(|scenario| scenario.name));
        assert_eq!(names.len(), parts.len() + super::super::all().len());
        assert!(parts.iter().all(|part| part.clusters > 0));
    }
}
