//! Faults for runs in which wall clocks are set, by minutes to days, at any time.

use std::time::Duration;

use plimsoll_host::Random;

use super::draw::index;
use super::{Fault, LAST, Node};

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x636c_6f63_6b73_2e2e;
/// One run in this number has these faults.
const EVERY: u64 = 4;
/// Sizes of the steps in seconds, from minutes to days.
const STEPS: [u64; 4] = [10 * 60, 3600, 24 * 3600, 10 * 24 * 3600];
/// Time by which the wall clocks have voted.
const FORMED_BY: Duration = Duration::from_secs(3);
/// Less than the default limit for the timestamps of records.
const BEHIND_S_MAX: i64 = -50 * 60;

/// Returns the random source for these faults. `None` if the run has none.
pub(super) fn clocks(seed: u64) -> Option<Random> {
    let random = Random::seeded(seed ^ APART);
    (random.below(EVERY) == 0).then_some(random)
}

/// Adds the faults. Some happen while the cluster forms. Clocks of different machines are usually wrong by
/// different amounts.
pub(super) fn add(random: &Random, faults: &mut Vec<(Duration, Fault)>) {
    for _ in 0..4 + random.below(8) {
        let node = Node::SERVERS[index(random, 6)];
        let step = STEPS[index(random, 4)];
        let seconds = i64::try_from(step + random.below(step)).unwrap_or(0);
        let seconds = match random.below(5) {
            0 => 0,
            1 | 2 => -seconds,
            _ => seconds,
        };
        faults.push((random.jitter(LAST), Fault::SetClock(node, seconds)));
    }
    faults.sort_by_key(|(at, _)| *at);
    // Until the vote, a node that is an hour behind refuses the records of punctual producers, as a Kafka broker always does.
    // If two clocks are wrong before the vote, it may never succeed.
    let early = faults.iter().filter(|(at, fault)| *at < FORMED_BY && matches!(fault, Fault::SetClock(..)));
    let voted_by = if early.count() > 1 { Duration::MAX } else { FORMED_BY };
    for (_, fault) in faults.iter_mut().filter(|(at, _)| *at < voted_by) {
        if let Fault::SetClock(Node::Spu(_), seconds) = fault {
            *seconds = BEHIND_S_MAX.max(*seconds);
        }
    }
}
