//! The faults that stay, the sizes of the disks, and the workloads. They are drawn from the seed.

use plimsoll_host::Random;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6166_7465_726d_6174;
pub(super) const MIB: u64 = 1 << 20;

/// Something that is in the way while the limited topic is flooded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    None,
    /// A transaction with one record stays open for good.
    AbandonedTransaction,
    /// The producer has `acks=leader`, and the followers can't reach the leader until the flood is over.
    AbsentFollowers,
}

/// The use of the compacted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    Unused,
    /// More values than the smallest disk takes. Then all are deleted.
    Purged,
    /// Each key is deleted at once. The tombstones are larger than any disk.
    Fleeting,
}

/// The room that an operator adds while partitions still refuse records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Added {
    Nothing,
    Node,
    /// A second volume for each of these nodes.
    Volumes(Vec<u8>),
}

#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// For the storage nodes 1 to 3: the bytes that topics may add before the node counts as short of room.
    pub(super) spare_bytes: [u64; 3],
    pub(super) dead: Option<u8>,
    /// The nodes on which another program takes all free space.
    pub(super) filled: Vec<u8>,
    pub(super) stops_store: bool,
    pub(super) obstacle: Obstacle,
    pub(super) keys: Keys,
    /// True if a topic without a limit is flooded last.
    pub(super) has_runaway: bool,
    pub(super) added: Added,
}

impl Plan {
    pub(super) fn draw(seed: u64, has_store: bool) -> Self {
        let random = Random::seeded(seed ^ APART);
        let one_in = |number| random.below(number) == 0;
        let node = || u8::try_from(1 + random.below(3)).expect("small");
        let dead = one_in(3).then(node);
        let mut filled: Vec<u8> =
            [one_in(4), one_in(8)].into_iter().filter(|it| *it).map(|_| node()).collect();
        filled.dedup();
        let obstacle = match random.below(3) {
            0 => Obstacle::AbandonedTransaction,
            1 => Obstacle::AbsentFollowers,
            _ => Obstacle::None,
        };
        let keys = match (one_in(2), dead) {
            (true, Some(_)) => Keys::Fleeting,
            (true, None) => Keys::Purged,
            (false, _) => Keys::Unused,
        };
        let mut spare_bytes = [(); 3].map(|()| (2 + 3 * random.below(3)) * MIB);
        if keys == Keys::Purged {
            spare_bytes = [14 * MIB; 3];
            spare_bytes[usize::from(node() - 1)] = 2 * MIB;
        }
        let stops_store = one_in(2) && has_store;
        let has_runaway = one_in(3) || stops_store;
        let added = match random.below(3) {
            0 => Added::Nothing,
            1 => Added::Node,
            _ => Added::Volumes(
                (1..=3).filter(|node| Some(*node) != dead).take(1 + usize::from(one_in(2))).collect(),
            ),
        };
        Self { spare_bytes, dead, filled, stops_store, obstacle, keys, has_runaway, added }
    }
}
