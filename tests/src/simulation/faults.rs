//! The faults of a run and their times. They are drawn from the seed before the run starts.

mod clocks;
mod damaged;
mod draw;
mod of_features;
mod operated;
mod relieved;
mod sectors;
mod spoiled;

use std::fmt;
use std::time::Duration;

use plimsoll_host::Random;
use plimsoll_proto::v1::FlushPolicy;

use super::features::{Feature, Features};
use super::transactions::Transacted;

pub(super) use damaged::Damage;
pub(super) use operated::EVERYWHERE;

/// Start of the faults. The cluster has formed by then.
pub(super) const FIRST: Duration = Duration::from_secs(8);
/// End of all faults.
pub(super) const LAST: Duration = Duration::from_secs(26);

/// Time at which the disk fills in the run of [`full_follower`].
const FULL_FROM: Duration = Duration::from_secs(14);

/// Separates the random numbers for consumer groups from those that the seed itself gives.
const GROUPS_APART: u64 = 0x636f_6d6d_6974_732e;
/// One run in this number has a consumer group.
const GROUPS_EVERY: u64 = 8;

/// A host of the simulation. The servers come first, and each has its own disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Node {
    /// A controller. Numbers start with 1.
    Controller(u8),
    /// A storage node. Numbers start with 1.
    Spu(u8),
    /// The host of the producers.
    Producers,
    /// The host of the consumer that reads during the whole run.
    Reader,
}

impl Node {
    pub(super) const CONTROLLERS: [Self; 3] = [Self::Controller(1), Self::Controller(2), Self::Controller(3)];
    pub(super) const SPUS: [Self; 3] = [Self::Spu(1), Self::Spu(2), Self::Spu(3)];
    pub(super) const SERVERS: [Self; 6] = [
        Self::Controller(1),
        Self::Controller(2),
        Self::Controller(3),
        Self::Spu(1),
        Self::Spu(2),
        Self::Spu(3),
    ];
    pub(super) const ALL: [Self; 8] = [
        Self::Controller(1),
        Self::Controller(2),
        Self::Controller(3),
        Self::Spu(1),
        Self::Spu(2),
        Self::Spu(3),
        Self::Producers,
        Self::Reader,
    ];
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(n) => write!(f, "c{n}"),
            Self::Spu(n) => write!(f, "s{n}"),
            Self::Producers => f.write_str("producers"),
            Self::Reader => f.write_str("reader"),
        }
    }
}

/// A wrong answer of `statvfs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lie {
    /// Half of the disk is free, even if the disk is full.
    Plenty,
    /// Nothing is free.
    Nothing,
    /// More bytes are free than the disk has.
    Impossible,
}

/// A fault, the end of a fault, or another event that the plan contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Another program takes all bytes and inodes of a disk. If `greedy`, it also takes everything that is
    /// freed later.
    Fill { node: Node, greedy: bool },
    /// Like `Fill` with `greedy`, for a storage node that leads no partition at this time.
    FillFollower,
    /// Another program takes all inodes.
    NoInodes(Node),
    /// The other program frees its bytes and inodes.
    Free(Node),
    /// Every sync fails, for example because a thin volume has no space behind it.
    SyncFails(Node),
    /// Syncs work again while the process runs. Its volume must recover by itself.
    SyncWorks(Node),
    /// `statvfs` returns wrong figures.
    SpaceLies(Node, Lie),
    /// `statvfs` does not return.
    SpaceHangs(Node),
    /// `statvfs` returns the true figures again.
    SpaceHonest(Node),
    /// The process is killed. Its written data stays in the page cache.
    Kill(Node),
    /// The machine loses its power. Data that was not synced is lost, all of it or a part. The number decides
    /// that.
    PowerLoss(Node, u64),
    /// The process starts on a working disk.
    Start(Node),
    /// Messages between two hosts are lost, in both directions or only from the first to the second.
    Cut { from: Node, to: Node, both: bool },
    /// Messages between the two hosts arrive again.
    Heal(Node, Node),
    /// Messages between this host and all other hosts are lost.
    Isolate(Node),
    /// The host has a network again.
    Rejoin(Node),
    /// All messages from and to this host are held back, as if the host were frozen.
    Hold(Node),
    /// The messages that were held back arrive.
    Release(Node),
    /// Links of this host break and recover at random. Each message breaks a link with this chance, in
    /// thousandths.
    Lossy(Node, u8),
    /// The links of this host no longer break.
    Lossless(Node),
    /// Messages between servers take up to this number of milliseconds.
    Slow(u64),
    /// Messages between servers are as fast as before.
    Quick,
    /// The second topic is deleted.
    DeleteTopic,
    /// An operator moves a partition of the main topic to these nodes.
    Reassign { partition: u32, to: &'static [u32] },
    /// An operator drains a node.
    Drain(Node),
    /// An operator puts a drained node back into service.
    Serve(Node),
    /// An operator asks for replicas to leave volumes that are short of space, at once.
    Relieve,
    /// An operator cancels these moves. For a long time, no such move starts by itself.
    CallOffRelief,
    /// The wall clock of a machine is set. From then on it is wrong by this number of seconds.
    SetClock(Node, i64),
    /// The disk of a server is copied.
    CopyDisk(Node),
    /// The disk of a server is damaged.
    Damage(Node, Damage),
    /// One bit flips in the [ledger](super::ledger), which no consumer reads during the faults. The number selects the place.
    FlipInLedger(Node, u64),
}

/// A disturbance during which refusals may come late. A full disk is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Disturbed {
    /// A process is down, or will be soon because its disk fails.
    Process(Node),
    /// A disk does not answer.
    Space(Node),
    Link(Node, Node),
    Links(Node),
    Network,
}

impl Fault {
    /// Returns the disturbance that this fault starts or ends. The flag is true if it starts.
    pub(super) fn disturbs(self) -> Option<(Disturbed, bool)> {
        match self {
            Self::Kill(node) | Self::PowerLoss(node, _) | Self::SyncFails(node) | Self::Damage(node, _) => {
                Some((Disturbed::Process(node), true))
            }
            Self::Start(node) | Self::SyncWorks(node) => Some((Disturbed::Process(node), false)),
            Self::SpaceHangs(node) => Some((Disturbed::Space(node), true)),
            Self::SpaceHonest(node) => Some((Disturbed::Space(node), false)),
            Self::Cut { from, to, .. } => Some((Disturbed::Link(from, to), true)),
            Self::Heal(from, to) => Some((Disturbed::Link(from, to), false)),
            Self::Isolate(node) | Self::Hold(node) | Self::Lossy(node, _) => {
                Some((Disturbed::Links(node), true))
            }
            Self::Rejoin(node) | Self::Release(node) | Self::Lossless(node) => {
                Some((Disturbed::Links(node), false))
            }
            Self::Slow(_) => Some((Disturbed::Network, true)),
            Self::Quick => Some((Disturbed::Network, false)),
            Self::Fill { .. }
            | Self::FillFollower
            | Self::NoInodes(_)
            | Self::Free(_)
            | Self::SpaceLies(..)
            | Self::DeleteTopic
            | Self::Reassign { .. }
            | Self::Drain(_)
            | Self::Serve(_)
            | Self::Relieve
            | Self::CallOffRelief
            | Self::SetClock(..)
            | Self::FlipInLedger(..)
            | Self::CopyDisk(_) => None,
        }
    }
}

/// The plan of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    /// Faults with their times, in order.
    pub(super) faults: Vec<(Duration, Fault)>,
    /// Flush policy of the main topic.
    pub(super) flush: FlushPolicy,
    /// Segment size of the main topic in bytes. 0 means the default.
    pub(super) segment_bytes: u64,
    /// True if disks need a free block for a new file name.
    pub(super) entries_need_block: bool,
    /// True if the disks of storage nodes copy on write. Allocation reserves no space then.
    pub(super) copy_on_write: bool,
    /// True if the run has operators.
    pub(super) operated: bool,
    /// True if replicas leave a volume after it was short of space for a moment.
    pub(super) relieved: bool,
    /// True if the run has a consumer group.
    pub(super) grouped: bool,
    /// True if wall clocks are set in this run, and retention by age is active.
    pub(super) clocked: bool,
    pub(super) features: Features,
    pub(super) transacted: Transacted,
}

/// Returns a plan in which the only fault is a full disk of one follower. The disk fills at [`FULL_FROM`],
/// and stays full until all faults are undone at [`LAST`].
pub(super) fn full_follower() -> Plan {
    Plan { faults: vec![(FULL_FROM, Fault::FillFollower)], flush: FlushPolicy::Os, ..Plan::default() }
}

/// Returns a plan with transactions, in which the disks of all storage nodes are full from [`FULL_FROM`] on.
pub(super) fn full_disks() -> Plan {
    let faults = Node::SPUS.map(|node| (FULL_FROM, Fault::Fill { node, greedy: true })).into();
    Plan { faults, transacted: Transacted::OnFullDisks, ..full_follower() }
}

/// Draws the plan of a run. The additional parts of a run, for example operators, use their own random
/// numbers. So a run without them stays the same when such a part is added to the simulation.
pub(super) fn plan(seed: u64, random: &Random, features: &Features) -> Plan {
    let flush = match random.below(4) {
        _ if features.has(Feature::Blackout) => FlushPolicy::Ack,
        0 => FlushPolicy::Ack,
        1 => FlushPolicy::Interval,
        _ => FlushPolicy::Os,
    };
    let segment_bytes = [0, 64 << 10, 256 << 10][draw::index(random, 3)];
    let entries_need_block = random.below(4) == 0;
    let copy_on_write = random.below(8) == 0;
    let mut faults = draw::schedule(random);
    let operators = operated::operators(seed);
    if let Some(random) = &operators {
        operated::add(random, &mut faults);
    }
    let relieving = relieved::relieving(seed);
    if let Some(random) = &relieving {
        relieved::add(random, &mut faults);
    }
    let clocks = clocks::clocks(seed);
    if let Some(random) = &clocks {
        clocks::add(random, &mut faults);
    }
    if let Some(random) = &damaged::damaging(seed) {
        damaged::add(random, &mut faults);
    }
    sectors::add(seed, &mut faults);
    spoiled::add(seed, &mut faults);
    of_features::add(seed, features, &mut faults);
    let (relieved, clocked) = (relieving.is_some(), clocks.is_some());
    let operated = operators.is_some() || relieved;
    let grouped = Random::seeded(seed ^ GROUPS_APART).below(GROUPS_EVERY) == 0;
    Plan {
        faults,
        flush,
        segment_bytes,
        entries_need_block,
        copy_on_write,
        operated,
        relieved,
        grouped,
        clocked,
        features: features.clone(),
        transacted: if features.has(Feature::Transactions) { Transacted::Yes } else { Transacted::No },
    }
}
