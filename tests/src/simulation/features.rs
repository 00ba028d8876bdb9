//! The features that a run uses besides the main topic. A seed draws them, or a test names them.

use std::collections::BTreeSet;
use std::fmt;

use plimsoll_host::Random;
use plimsoll_proto::feature::FeatureLevel;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6665_6174_7572_652e;

/// Half of the runs begin at the level of the last release.
const LEVEL_DRAWS: u64 = 8;
/// The level is drawn after this number of features. Later features draw after it, so that seeds keep their level.
const FEATURES_BEFORE_LEVEL: usize = 14;

/// An optional part of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// A compacted topic with tombstones.
    Compacted,
    /// Programs that copy the main topic exactly once.
    Transactions,
    /// Remote storage in a faulty store, for the main topic and its exact copy.
    ObjectStore,
    /// Transactions in a compacted topic, in whose files bits flip.
    Ledger,
    /// A topic with a size limit.
    Limited,
    /// Producers with `acks=leader`, in a plain topic and in the limited one.
    AcksLeader,
    /// All storage nodes lose their power at once. Only the topics with transactions lack `flush = ack` then.
    Blackout,
    /// In the end some faults stay, and the disks are overfilled.
    Aftermath,
    /// Replicas move between the volumes of a node that crashes.
    Relocations,
    /// The cluster spills and keeps a back-up in a faulty store that loses objects. A new cluster recovers from it.
    Recovery,
    /// Mirrors copy topics to a second cluster and from it, until they are promoted.
    Mirrors,
    /// A share group works off the topics of the run, and one a topic that gets more partitions. Dead letters meet a full disk.
    Queues,
    /// Kafka clients produce, consume in groups, and copy in transactions.
    Kafka,
    /// A quiet topic whose retention is lowered.
    Aging,
    /// A volume is drained while producers write, and is then taken out of its node.
    DiskDrain,
    /// A leading node runs out of memory, and gets it back.
    Memory,
    /// Without any fault, a group loses records, a replica moves, or a topic stays at its size limit. Health must say what is so.
    Witness,
    /// A protected and compressed topic keeps unread records for a slow group.
    Kept,
    /// A small cluster beside the main one is lost and recovered, while a program copies its records.
    Disaster,
    /// A cluster of three nodes beside the main one loses its controller, alone or with disks or its bucket.
    Adoption,
}

impl Feature {
    /// Each feature with its flag, and the number of runs in six that draw it. Add new ones at the end, so that
    /// seeds keep theirs.
    const ALL: [(Self, &str, u64); 20] = [
        (Self::Compacted, "--compacted", 3),
        (Self::Transactions, "--transactions", 2),
        (Self::ObjectStore, "--object-store", 2),
        (Self::Ledger, "--ledger", 3),
        (Self::Limited, "--limited", 3),
        (Self::AcksLeader, "--acks-leader", 3),
        (Self::Blackout, "--blackout", 2),
        (Self::Aftermath, "--aftermath", 4),
        (Self::Relocations, "--relocations", 2),
        (Self::Recovery, "--recovery", 2),
        (Self::Mirrors, "--mirrors", 2),
        (Self::Queues, "--queues", 2),
        (Self::Kafka, "--kafka", 3),
        (Self::Aging, "--aging", 2),
        (Self::DiskDrain, "--disk-drain", 3),
        (Self::Memory, "--memory", 3),
        (Self::Witness, "--witness", 3),
        (Self::Kept, "--kept", 3),
        (Self::Disaster, "--disaster", 3),
        (Self::Adoption, "--adoption", 2),
    ];

    /// The feature that a flag of `simulate` names.
    pub fn of_flag(flag: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(_, known, _)| *known == flag).map(|(feature, ..)| feature)
    }
}

/// A set of features. It prints as the flags of `simulate` that choose it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features {
    chosen: BTreeSet<Feature>,
    /// `None` for a new cluster.
    upgrades_from: Option<FeatureLevel>,
}

impl Features {
    /// The features of a mixed run.
    pub fn drawn(seed: u64) -> Self {
        let random = Random::seeded(seed ^ APART);
        let draw =
            |(feature, _, share): &(Feature, &str, u64)| (random.below(6) < *share).then_some(*feature);
        let mut features = Self::of(Feature::ALL.iter().take(FEATURES_BEFORE_LEVEL).filter_map(draw));
        let level = random.below(LEVEL_DRAWS);
        features.chosen.extend(Feature::ALL.iter().skip(FEATURES_BEFORE_LEVEL).filter_map(draw));
        if level < LEVEL_DRAWS / 2 { features.upgrading_from(FeatureLevel::RELEASED) } else { features }
    }

    /// Every feature.
    pub fn all() -> Self {
        Self::of(Feature::ALL.map(|(feature, ..)| feature))
    }

    /// Exactly these features.
    pub fn of(features: impl IntoIterator<Item = Feature>) -> Self {
        Self { chosen: features.into_iter().collect(), upgrades_from: None }
    }

    /// The run begins at this level and is finalised later.
    #[must_use]
    pub fn upgrading_from(self, level: FeatureLevel) -> Self {
        Self { upgrades_from: Some(level), ..self }
    }

    /// The feature level with which the cluster is made.
    pub(super) fn first_level(&self) -> FeatureLevel {
        self.upgrades_from.unwrap_or(FeatureLevel::NEWEST)
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.chosen.contains(&feature)
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let chosen = Feature::ALL.into_iter().filter(|(feature, ..)| self.has(*feature));
        let flags: Vec<&str> = chosen.map(|(_, flag, _)| flag).collect();
        f.write_str(&if flags.is_empty() { "--plain".to_owned() } else { flags.join(" ") })?;
        self.upgrades_from.map_or(Ok(()), |level| write!(f, " --from-level {level}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_seeds_upgrade_kafka_clients_from_the_last_release() {
        let drawn = Vec::from_iter((1..=100).map(Features::drawn));
        let is_upgrade = |features: &Features| features.upgrades_from == Some(FeatureLevel::RELEASED);
        assert!(drawn.iter().any(|features| is_upgrade(features) && features.has(Feature::Kafka)));
    }

    #[test]
    fn a_hundred_seeds_have_each_feature_with_and_without_each_other_one() {
        let drawn = Vec::from_iter((1..=100).map(Features::drawn));
        let all = Features::all().chosen;
        for (one, other) in all.iter().flat_map(|one| all.iter().map(move |other| (*one, *other))) {
            assert!(drawn.iter().any(|it| it.has(one) && it.has(other)), "{one:?} {other:?}");
            assert!(
                one == other || drawn.iter().any(|it| it.has(one) && !it.has(other)),
                "{one:?} {other:?}"
            );
        }
    }
}
