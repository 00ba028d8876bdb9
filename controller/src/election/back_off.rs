//! Delays the return of leaderships to a node that has lost them again soon after their last return. Pure.
//!
//! ```text
//! losses, each within 10 min after a return   1     2     3     4     5      6      ...
//! wait, counted from the loss                 10 s  20 s  40 s  80 s  160 s  300 s  300 s
//! ```
//! The cause of the loss does not matter: a slow link, a lack of memory, a disk that fills. Only the move back to the preferred
//! replica waits, never a failover. A new run of the node begins afresh, because `liveness` holds back a node that restarts too often.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, PartitionId, SpuId, TopicId};
use plimsoll_proto::numbers::doubled;
use plimsoll_proto::v1::ClusterEvent;

use super::slow_return::RETURN;
use crate::cluster::ClusterState;

const WAIT_FIRST: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(300);
/// A loss within this time after a return is a relapse.
const RELAPSE_WITHIN: Duration = Duration::from_secs(600);

/// The returns and losses of leaderships that one leading controller has seen.
#[derive(Debug)]
pub struct ReturnBackOff {
    /// Index up to which the events were read.
    seen: u64,
    nodes: BTreeMap<(SpuId, Incarnation), NodeReturns>,
}

#[derive(Debug, Default)]
struct NodeReturns {
    /// The last return, unless a loss has followed it. So the many partitions of one fault count once.
    returned_at: Option<Duration>,
    relapses: u32,
    waits_until: Duration,
    /// The reason in the event of the last relapse.
    reason: String,
}

impl ReturnBackOff {
    /// Begins with the events that follow `state`.
    pub fn new(state: &ClusterState) -> Self {
        Self { seen: state.version().0, nodes: BTreeMap::new() }
    }

    /// Reads the new events of `state`.
    pub fn follow(&mut self, state: &ClusterState, now: Duration) {
        self.nodes.retain(|(spu, incarnation), _| state.spus().incarnation(*spu) == Some(*incarnation));
        for event in state.events().after(self.seen).filter(|event| event.kind == "leader_changed") {
            let Some(run) = preferred_run(state, event) else { continue };
            if event.reason == RETURN {
                self.nodes.entry(run).or_default().returned_at = Some(now);
            } else if let Some(node) = self.nodes.get_mut(&run).filter(|_| event.from == run.0.to_string()) {
                node.lose(now, &event.reason);
            }
        }
        self.seen = state.version().0;
    }

    /// The nodes to which no leadership may return now, each with the time that is left and the reason of its last loss.
    pub fn waiting(&self, now: Duration) -> impl Iterator<Item = (SpuId, Duration, &str)> {
        let waiting = self.nodes.iter().filter(move |(_, node)| now < node.waits_until);
        waiting
            .map(move |((spu, _), node)| (*spu, node.waits_until.saturating_sub(now), node.reason.as_str()))
    }
}

impl NodeReturns {
    fn lose(&mut self, now: Duration, reason: &str) {
        let Some(returned_at) = self.returned_at.take() else { return };
        if now.saturating_sub(returned_at) >= RELAPSE_WITHIN {
            self.relapses = 0;
            return;
        }
        self.waits_until = now.saturating_add(doubled(WAIT_FIRST, self.relapses, WAIT_MAX));
        self.relapses = self.relapses.saturating_add(1);
        reason.clone_into(&mut self.reason);
    }
}

/// The node with the first replica of the event's partition, and its present run.
fn preferred_run(state: &ClusterState, event: &ClusterEvent) -> Option<(SpuId, Incarnation)> {
    let id = PartitionId { topic_id: TopicId::from_slice(&event.topic_id).ok()?, index: event.partition };
    let spu = state.partition(id)?.replicas.first()?.spu;
    Some((spu, state.spus().incarnation(spu)?))
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{self, entry::Change};

    use super::*;
    use crate::cluster::testing::Cluster;

    /// One partition, whose first replica is on node 1.
    struct World {
        cluster: Cluster,
        back_off: ReturnBackOff,
        now: Duration,
    }

    impl World {
        fn new() -> Self {
            let cluster = Cluster::with_topic();
            Self { back_off: ReturnBackOff::new(&cluster.state), cluster, now: Duration::ZERO }
        }

        fn lead(&mut self, leader: u32, reason: &str) {
            let (id, _, partition) = self.cluster.state.partitions().next().expect("it has one");
            let change = v1::MoveLeader {
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                partition_epoch: partition.partition_epoch.0,
                leader,
                leader_incarnation: self.cluster.incarnation(leader),
                reason: reason.to_owned(),
                former_leaves: false,
            };
            self.cluster.done(Change::MoveLeader(change));
            self.back_off.follow(&self.cluster.state, self.now);
        }

        /// The node leads for some seconds and loses the partition. Returns the seconds until it is back.
        fn round(&mut self, led_s: u64) -> u64 {
            self.now += Duration::from_secs(led_s);
            self.lead(2, "slow");
            self.lead(3, "the successor fails, too");
            let waiting: Vec<_> = self.back_off.waiting(self.now).collect();
            assert!(waiting.iter().all(|(spu, _, reason)| (spu.0, *reason) == (1, "slow")), "{waiting:?}");
            let wait = waiting.first().map_or(Duration::ZERO, |(_, left, _)| *left);
            self.now += wait;
            assert_eq!(self.back_off.waiting(self.now).count(), 0);
            self.lead(1, RETURN);
            wait.as_secs()
        }
    }

    #[test]
    fn the_wait_doubles_with_each_relapse_and_is_gone_after_a_calm_time() {
        let mut world = World::new();
        let waits = [5, 5, 5, 5, 5, 5, 5, 599, 600, 5].map(|led_s| world.round(led_s));
        assert_eq!(waits, [0, 10, 20, 40, 80, 160, 300, 300, 0, 10]);
    }

    #[test]
    fn a_restart_ends_the_wait() {
        let mut world = World::new();
        world.round(5);
        world.lead(2, "handed over");
        assert_eq!(world.back_off.waiting(world.now).count(), 1);
        world.cluster.register_as(1, 2, &[]);
        world.back_off.follow(&world.cluster.state, world.now);
        assert_eq!(world.back_off.waiting(world.now).count(), 0);
    }
}
