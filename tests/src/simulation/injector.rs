//! Applies the faults of a plan to a simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::v1::FlushPolicy;
use plimsoll_storage::fs::SpaceSample;
use plimsoll_storage::fs::memory::{DiskCopy, MemoryDisk, PowerLoss, StatvfsFault};

use super::damage::{damage, flip};
use super::faults::{Damage, Disturbed, Fault, Lie, Node};
use super::told::Shared;

/// Longest time that a message normally takes.
pub(super) const LATENCY_MAX: Duration = Duration::from_millis(5);

/// Prefix of a line about damage that was done.
pub(super) const DAMAGED: &str = "  damaged: ";

/// After a fault of a process or a link, it takes this long until connections are open again and leaders are known.
const SETTLED: Duration = Duration::from_secs(1);

/// The effects of the faults so far that checks must allow for.
#[derive(Default)]
pub(super) struct Harm {
    /// Current disturbances other than full disks, and the time at which the last one changed.
    disturbed: BTreeSet<Disturbed>,
    disturbed_at: Duration,
    /// The storage node in whose ledger bits have flipped.
    pub(super) flipped: Option<Node>,
    /// The storage node whose disk was damaged last. Without `flush = ack`, all other disks keep their data from then on.
    pub(super) spoiled: Option<Node>,
}

impl Harm {
    /// True if there was no disturbance since then and shortly before. Full disks do not count as disturbances.
    pub(super) fn undisturbed_since(&self, since: Duration) -> bool {
        self.disturbed.is_empty() && since >= self.disturbed_at + SETTLED
    }
}

/// Result of injecting a fault.
#[derive(Clone, Debug)]
pub(super) enum Effect {
    Done,
    /// A disk was damaged, as the text describes.
    Damaged(String),
    /// No data was lost or damaged. A machine that was to lose its power was only killed.
    Skipped,
}

/// The disks, and the state of the faults.
pub(super) struct Injector {
    pub(super) disks: BTreeMap<Node, MemoryDisk>,
    flush: FlushPolicy,
    told: Shared,
    down: BTreeSet<Node>,
    /// The storage node that last lost its page cache, and its incarnation at that time.
    lost: Option<(Node, u64)>,
    copies: BTreeMap<Node, DiskCopy>,
}

impl Injector {
    pub(super) fn new(flush: FlushPolicy, told: Shared) -> Self {
        Self {
            disks: BTreeMap::new(),
            flush,
            told,
            down: BTreeSet::new(),
            lost: None,
            copies: BTreeMap::new(),
        }
    }

    pub(super) fn inject(&mut self, sim: &mut turmoil::Sim<'_>, fault: Fault) -> Effect {
        {
            let mut told = self.told.borrow_mut();
            told.line(sim.elapsed(), format!("fault {fault:?}"));
            // Records that a power loss destroys may have been committed before it.
            told.main.partitions().for_each(|partition| told.look_at_committed(partition));
            if let Fault::PowerLoss(node, _) | Fault::Kill(node) | Fault::Damage(node, _) = fault {
                told.loses_power(node);
            }
            if let Some((what, begins)) = fault.disturbs() {
                told.harm.disturbed_at = sim.elapsed();
                if begins {
                    told.harm.disturbed.insert(what)
                } else {
                    told.harm.disturbed.remove(&what)
                };
            }
        }
        match fault {
            Fault::Fill { node, greedy } => {
                self.disks[&node].take_all_bytes();
                if greedy {
                    self.disks[&node].set_greedy(true);
                }
            }
            Fault::FillFollower => {
                let leads = |node: &&Node| self.told.borrow().observed.leaders.contains(*node);
                let follower =
                    *Node::SPUS.iter().find(|node| !leads(node)).expect("more nodes than partitions");
                self.told.borrow_mut().line(sim.elapsed(), format!("{follower} is full"));
                self.inject(sim, Fault::Fill { node: follower, greedy: true });
            }
            Fault::NoInodes(node) => {
                self.disks[&node].take_all_inodes();
            }
            Fault::Free(node) => self.free(node),
            Fault::SyncFails(node) => {
                if self.may_lose(node) {
                    self.told.borrow_mut().machines.damaged.insert(node);
                    self.disks[&node].set_sync_fails(true);
                } else {
                    return self.skipped(sim);
                }
            }
            Fault::SyncWorks(node) => {
                self.told.borrow_mut().machines.damaged.remove(&node);
                self.disks[&node].set_sync_fails(false);
            }
            Fault::SpaceLies(node, lie) => {
                let disk = &self.disks[&node];
                disk.set_statvfs(StatvfsFault::Lies(sample(disk, lie)));
            }
            Fault::SpaceHangs(node) => self.disks[&node].set_statvfs(StatvfsFault::Hangs),
            Fault::SpaceHonest(node) => self.disks[&node].set_statvfs(StatvfsFault::Honest),
            Fault::Kill(node) => self.kill(sim, node),
            Fault::PowerLoss(node, seed) => {
                let allowed = self.may_lose(node);
                self.kill(sim, node);
                if allowed {
                    let loss = if seed.is_multiple_of(3) {
                        PowerLoss::LosesAllUnsynced
                    } else {
                        PowerLoss::Tears { seed }
                    };
                    self.lose_power(sim.elapsed(), node, loss);
                } else {
                    return self.skipped(sim);
                }
            }
            Fault::Start(node) => self.start(sim, node),
            Fault::Cut { from, to, both: true } => sim.partition(from.to_string(), to.to_string()),
            Fault::Cut { from, to, both: false } => sim.partition_oneway(from.to_string(), to.to_string()),
            Fault::Heal(from, to) => sim.repair(from.to_string(), to.to_string()),
            Fault::Isolate(node) => others(node).for_each(|other| sim.partition(node.to_string(), other)),
            Fault::Rejoin(node) => others(node).for_each(|other| sim.repair(node.to_string(), other)),
            Fault::Hold(node) => others(node).for_each(|other| sim.hold(node.to_string(), other)),
            Fault::Release(node) => others(node).for_each(|other| sim.release(node.to_string(), other)),
            Fault::Lossy(node, chance) => {
                for other in others(node) {
                    sim.set_link_fail_rate(node.to_string(), other, f64::from(chance) / 1000.0);
                }
            }
            Fault::Lossless(node) => lossless(sim, node),
            Fault::Slow(most_ms) => between_servers(sim, Duration::from_millis(most_ms)),
            Fault::Quick => between_servers(sim, LATENCY_MAX),
            Fault::DeleteTopic => self.told.borrow_mut().orders.delete_topic = true,
            Fault::Reassign { .. }
            | Fault::Drain(_)
            | Fault::Serve(_)
            | Fault::Relieve
            | Fault::CallOffRelief => {
                self.told.borrow_mut().orders.asked.push_back(fault);
            }
            Fault::CopyDisk(node) => {
                self.copies.insert(node, self.disks[&node].copy());
            }
            Fault::Damage(node, what) => return self.damage(sim, node, what),
            Fault::FlipInLedger(node, number) => return self.flip(sim, node, number),
            Fault::SetClock(node, seconds) => {
                self.told.borrow().machines.wall_clock(node).set(seconds * 1000)
            }
        }
        Effect::Done
    }

    /// Undoes every fault, also those that the plan did not end.
    pub(super) fn heal(&mut self, sim: &mut turmoil::Sim<'_>) {
        {
            let mut told = self.told.borrow_mut();
            told.line(sim.elapsed(), "heal");
            told.harm.disturbed.clear();
            told.harm.disturbed_at = sim.elapsed();
        }
        between_servers(sim, LATENCY_MAX);
        for node in Node::ALL {
            lossless(sim, node);
            for other in others(node) {
                sim.release(node.to_string(), other.clone());
                sim.repair(node.to_string(), other);
            }
        }
        for node in Node::SERVERS {
            self.told.borrow().machines.wall_clock(node).set(0);
            self.free(node);
            self.disks[&node].set_statvfs(StatvfsFault::Honest);
            let restart = {
                let told = self.told.borrow();
                told.machines.damaged.contains(&node) || told.machines.ended.contains(&node)
            };
            if restart {
                self.kill(sim, node);
            }
            self.start(sim, node);
        }
    }

    fn lose_power(&self, at: Duration, node: Node, loss: PowerLoss) {
        let told = &mut *self.told.borrow_mut();
        let before = told.truth.segments_of(node);
        self.disks[&node].power_loss(loss);
        told.seen.lost_power(at, node, &before, &told.truth.segments_of(node));
    }

    fn free(&self, node: Node) {
        let disk = &self.disks[&node];
        disk.set_greedy(false);
        disk.release();
    }

    fn kill(&mut self, sim: &mut turmoil::Sim<'_>, node: Node) {
        if self.down.insert(node) {
            self.told.borrow_mut().machines.nodes.remove(&node);
            sim.crash(node.to_string());
        }
    }

    fn start(&mut self, sim: &mut turmoil::Sim<'_>, node: Node) {
        if !self.down.remove(&node) {
            return;
        }
        self.disks[&node].set_sync_fails(false);
        {
            let told = &mut *self.told.borrow_mut();
            told.machines.damaged.remove(&node);
            told.machines.ended.remove(&node);
            for partition in told.forgetting.on_start(node, &told.truth) {
                told.line(sim.elapsed(), format!("  it forgets the producers of {partition}"));
            }
        }
        sim.bounce(node.to_string());
    }

    /// True if this machine may lose data that it did not sync.
    ///
    /// A controller may, because it syncs before it answers. With `flush = ack`, all storage nodes may.
    /// Otherwise only one storage node may, until all copies are known to be in sync again: an acknowledged
    /// record must survive only those failures that leave one in-sync copy intact. If the disk of one node is
    /// damaged, no other node may lose data.
    fn may_lose(&mut self, node: Node) -> bool {
        if self.flush == FlushPolicy::Ack || Node::CONTROLLERS.contains(&node) {
            return true;
        }
        if self.told.borrow().harm.spoiled.is_some_and(|spoiled| spoiled != node) {
            return false;
        }
        let told = self.told.borrow();
        let known = told.observed.incarnations.get(&node).copied().unwrap_or(0);
        let recovered = self.lost.is_none_or(|(last, incarnation)| {
            told.observed.incarnations.get(&last).is_some_and(|now| *now > incarnation)
        });
        let allowed = told.observed.whole && recovered && told.machines.damaged.is_empty();
        if allowed {
            self.lost = Some((node, known));
        }
        allowed
    }

    /// Damages the disk of a server. The disk of a storage node is damaged only if all other nodes have all
    /// records.
    fn damage(&mut self, sim: &mut turmoil::Sim<'_>, node: Node, what: Damage) -> Effect {
        let forgets_votes = matches!(what, Damage::IsOld | Damage::LosesLogs);
        if Node::CONTROLLERS.contains(&node) {
            // Only the other controllers know that this one has lost votes. So they must be running: if one
            // of them were down too, there would be no majority of intact controllers.
            if forgets_votes && !self.others_answer(node) {
                return self.skipped(sim);
            }
            // A controller that refuses to start would prevent the finalisation, and no run replaces controllers.
            if self.awaits_finalisation() {
                return self.skipped(sim);
            }
            self.told.borrow_mut().machines.may_refuse.insert(node);
            self.kill(sim, node);
        } else {
            if !self.is_whole() || !self.may_lose(node) {
                return self.skipped(sim);
            }
            self.told.borrow_mut().harm.spoiled = Some(node);
            if matches!(what, Damage::LosesFile(_) | Damage::LosesLogs | Damage::IsOld) {
                self.kill(sim, node);
            }
        }
        let effect = self.damaged(sim, damage(&self.disks[&node], what, self.copies.get(&node)));
        if forgets_votes && Node::CONTROLLERS.contains(&node) {
            self.start(sim, node);
        }
        effect
    }

    /// Transactions are synced. So the other replicas keep the ledger whatever the flush policy of the run is.
    fn flip(&self, sim: &turmoil::Sim<'_>, node: Node, number: u64) -> Effect {
        let ledger = self.told.borrow().observed.ledger.filter(|_| self.is_whole());
        let Some(ledger) = ledger else { return self.skipped(sim) };
        self.told.borrow_mut().harm.flipped = Some(node);
        self.damaged(sim, flip(&self.disks[&node], ledger, number))
    }

    fn awaits_finalisation(&self) -> bool {
        self.told
            .borrow()
            .truth
            .newest()
            .is_some_and(|view| view.state.feature_level() < FeatureLevel::NEWEST)
    }

    fn is_whole(&self) -> bool {
        self.told.borrow().observed.whole && self.told.borrow().machines.damaged.is_empty()
    }

    fn damaged(&self, sim: &turmoil::Sim<'_>, result: Result<String, String>) -> Effect {
        let (line, effect) = match result {
            Ok(done) => (format!("{DAMAGED}{done}"), Effect::Damaged(done)),
            Err(why) => (format!("  not damaged: {why}"), Effect::Skipped),
        };
        self.told.borrow_mut().line(sim.elapsed(), line);
        effect
    }

    fn others_answer(&self, node: Node) -> bool {
        let told = self.told.borrow();
        let mut others = Node::CONTROLLERS.iter().filter(|other| **other != node);
        told.harm.disturbed.iter().all(|what| *what == Disturbed::Process(node))
            && others.all(|other| !self.down.contains(other) && !told.machines.ended.contains(other))
    }

    fn skipped(&self, sim: &turmoil::Sim<'_>) -> Effect {
        self.told
            .borrow_mut()
            .line(sim.elapsed(), "  without losing anything: the others do not have everything");
        Effect::Skipped
    }
}

fn others(node: Node) -> impl Iterator<Item = String> {
    Node::ALL.into_iter().filter(move |other| *other != node).map(|other| other.to_string())
}

fn lossless(sim: &mut turmoil::Sim<'_>, node: Node) {
    for other in others(node) {
        sim.set_link_fail_rate(node.to_string(), other.clone(), 0.0);
        sim.repair(node.to_string(), other);
    }
}

fn between_servers(sim: &turmoil::Sim<'_>, most: Duration) {
    for (at, a) in Node::SERVERS.iter().enumerate() {
        for b in &Node::SERVERS[at + 1..] {
            sim.set_link_max_message_latency(a.to_string(), b.to_string(), most);
        }
    }
}

fn sample(disk: &MemoryDisk, lie: Lie) -> SpaceSample {
    let total_bytes = super::servers::disk_bytes();
    let available_bytes = match lie {
        Lie::Plenty => total_bytes / 2,
        Lie::Nothing => 0,
        Lie::Impossible => total_bytes * 3,
    };
    SpaceSample {
        total_bytes,
        available_bytes,
        total_inodes: 10_000,
        available_inodes: disk.available_inodes(),
    }
}
