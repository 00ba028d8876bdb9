//! The file that pins a seed for each [situation](super::situations), and the search for new seeds.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_host::Random;

use super::cluster::Report;
use super::faults::{Plan, plan};
use super::features::Features;
use super::situations::{SITUATIONS, reached};
use super::timeline::Timeline;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/suite/seeds.txt");
const HEAD: &str = "\
# A seed for each situation in tests/src/simulation/situations.rs. `scripts/simulate --repin` writes this file.
";

/// A search draws at most this many plans, and chooses among at most this many that allow its situation.
const PLANS_MAX: usize = 300_000;
const CANDIDATES_MAX: usize = 500;

/// Returns the names of all situations.
pub fn situations() -> impl Iterator<Item = &'static str> {
    SITUATIONS.iter().map(|(name, _)| *name)
}

/// Returns the situations that the faults of a seed make possible. Takes microseconds, because it runs nothing.
pub fn possible(seed: u64) -> Vec<&'static str> {
    reached(&Timeline::new(&plain_plan(seed), None))
}

/// Pinned seeds run without further features, so that a change of these does not move them.
fn plain_plan(seed: u64) -> Plan {
    plan(seed, &Random::seeded(seed), &Features::default())
}

/// The pinned seeds, by the names of their situations.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Pins(pub BTreeMap<&'static str, u64>);

impl Pins {
    /// Reads the file.
    ///
    /// # Errors
    /// The file can't be read, or a line is not the name of a situation and a number.
    pub fn load() -> Result<Self, String> {
        let text = std::fs::read_to_string(FILE).map_err(|error| format!("{FILE}: {error}"))?;
        let pin = |line: &str| {
            let (name, seed) = line.split_once(' ')?;
            Some((situations().find(|known| *known == name)?, seed.parse().ok()?))
        };
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let pins =
            lines.map(|line| pin(line).ok_or_else(|| format!("{FILE}: no situation and seed in {line:?}")));
        pins.collect::<Result<_, _>>().map(Self)
    }

    /// Writes the file.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn save(&self) -> Result<(), String> {
        let line = |name| Some(format!("{name} {}\n", self.0.get(name)?));
        let lines: String = situations().filter_map(line).collect();
        #[expect(clippy::disallowed_methods, reason = "a file of the repository, on request")]
        std::fs::write(FILE, format!("{HEAD}{lines}")).map_err(|error| format!("{FILE}: {error}"))
    }
}

/// Finds seeds for situations, and runs each seed at most once.
pub struct Search<R> {
    run: R,
    /// The situations that each run has reached.
    runs: BTreeMap<u64, Vec<&'static str>>,
}

impl<R: FnMut(u64) -> Report> Search<R> {
    /// A search that runs seeds with this function.
    pub fn new(run: R) -> Self {
        Self { run, runs: BTreeMap::new() }
    }

    /// True if the run of this seed reaches the situation.
    pub fn reaches(&mut self, seed: u64, name: &str) -> bool {
        possible(seed).contains(&name)
            && self.runs.entry(seed).or_insert_with(|| (self.run)(seed).situations).contains(&name)
    }

    /// Returns a seed that reaches the situation: one that has run already, or a new one from `first` on. Gives up after
    /// `runs_max` runs.
    ///
    /// Plans whose damages are likely to happen run first, and among them those with few faults. Such runs also survive
    /// more changes.
    pub fn find(&mut self, name: &str, first: u64, runs_max: usize) -> Option<u64> {
        if let Some((seed, _)) = self.runs.iter().find(|(_, reached)| reached.contains(&name)) {
            return Some(*seed);
        }
        let (_, holds) = SITUATIONS.iter().find(|(known, _)| *known == name)?;
        let candidate = |seed| {
            let plan = plain_plan(seed);
            let best_case = Timeline::new(&plan, None);
            holds(&best_case)
                .then(|| (!holds(&best_case.without_unlikely_damages()), plan.faults.len(), seed))
        };
        let candidates = (first..=u64::MAX).take(PLANS_MAX).filter_map(candidate).take(CANDIDATES_MAX);
        let calm_first: BTreeSet<_> = candidates.collect();
        calm_first.into_iter().take(runs_max).map(|(.., seed)| seed).find(|seed| self.reaches(*seed, name))
    }
}
