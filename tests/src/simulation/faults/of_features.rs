//! Faults that belong to a [feature](Feature).

use std::time::Duration;

use plimsoll_host::Random;

use super::damaged::SETTLED;
use super::draw::index;
use super::{FIRST, Fault, LAST, Node};
use crate::simulation::features::{Feature, Features};

/// Separate these random numbers from those that the seed itself gives.
const BLACKOUT_APART: u64 = 0x626c_6163_6b6f_7574;
const FLIPS_APART: u64 = 0x666c_6970_7065_642e;
const FLIPS_MAX: u64 = 8;

pub(super) fn add(seed: u64, features: &Features, faults: &mut Vec<(Duration, Fault)>) {
    if features.has(Feature::Blackout) {
        let random = Random::seeded(seed ^ BLACKOUT_APART);
        let at = moment(&random);
        for node in Node::SPUS {
            faults.push((at, Fault::PowerLoss(node, random.next_u64())));
            faults.push((at + random.jitter(SETTLED), Fault::Start(node)));
        }
    }
    if features.has(Feature::Ledger) {
        let random = Random::seeded(seed ^ FLIPS_APART);
        let node = Node::SPUS[index(&random, 3)];
        for _ in 0..random.below(FLIPS_MAX + 1) {
            faults.push((moment(&random), Fault::FlipInLedger(node, random.next_u64())));
        }
    }
    faults.sort_by_key(|(at, _)| *at);
}

fn moment(random: &Random) -> Duration {
    FIRST + random.jitter(LAST.saturating_sub(FIRST + SETTLED))
}
