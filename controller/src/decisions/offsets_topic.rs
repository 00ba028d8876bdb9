//! Decides when the internal topic of consumer groups is created without a request. Pure.
//!
//! The topic needs areas of reserved space on the volumes, which must be allocated while there is room. If
//! the topic were created with the first group, a cluster with full disks could not create it any more.
//! Groups read topics, so the cluster must have a topic first.

use std::time::Duration;

use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};

use crate::cluster::{ClusterState, SpuState};

/// Replicas of the internal topic, if there are as many nodes.
const COPIES: usize = 3;
/// A cluster with fewer nodes counts as complete if no node has joined for this time.
const SETTLED: Duration = Duration::from_secs(60);
/// Pause after a failed attempt.
const AGAIN: Duration = Duration::from_secs(10);

/// State of the leading controller between two checks.
#[derive(Debug)]
pub(crate) struct OffsetsTopic {
    /// Number of registered nodes, and the time since when.
    nodes: (usize, Duration),
    tried_at: Option<Duration>,
}

impl OffsetsTopic {
    pub(crate) fn new(now: Duration) -> Self {
        Self { nodes: (0, now), tried_at: None }
    }

    /// Returns the number of replicas that must be possible if the topic is to be created now, else `None`.
    /// `plimsoll standalone` does not wait for further nodes.
    pub(crate) fn due(&mut self, state: &ClusterState, now: Duration, is_standalone: bool) -> Option<usize> {
        let nodes = state.spus().len();
        if self.nodes.0 != nodes {
            self.nodes = (nodes, now);
        }
        let is_there = state.topic_by_name(OFFSETS_TOPIC).is_some();
        if is_there || state.is_adopting() || state.topics().values().all(|topic| is_internal(&topic.name)) {
            return None;
        }
        let serving =
            state.spus().values().filter(|spu| spu.state == SpuState::Online && spu.gets_replicas()).count();
        let joining = state.spus().values().any(|spu| spu.state == SpuState::Joining);
        let settled = serving == nodes && (is_standalone || now.saturating_sub(self.nodes.1) >= SETTLED);
        // Nodes that are full or down count: their replicas wait for them.
        let enough = usize::try_from(state.members()).is_ok_and(|members| members >= COPIES) && !joining;
        let tried = self.tried_at.is_some_and(|at| now.saturating_sub(at) < AGAIN);
        if nodes == 0 || tried || !(enough || settled) {
            return None;
        }
        self.tried_at = Some(now);
        Some(nodes.min(COPIES))
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;
    use plimsoll_proto::v1::SpuState::{Offline, Online};

    use super::*;
    use crate::cluster::testing::{Cluster, TOPIC};

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn three_nodes_make_it_with_the_first_topic() {
        let mut cluster = Cluster::of(3);
        let mut offsets = OffsetsTopic::new(s(0));
        assert_eq!(offsets.due(&cluster.state, s(1000), false), None, "nobody has anything to read");
        cluster.create_topic("t", TOPIC, &[&[1]], 1);
        assert_eq!(offsets.due(&cluster.state, s(1000), false), Some(3));
        assert_eq!(offsets.due(&cluster.state, s(1009), false), None, "an attempt was just made");
        assert_eq!(offsets.due(&cluster.state, s(1010), false), Some(3));
        cluster.create_topic(OFFSETS_TOPIC, TopicId([9; 16]), &[&[1, 2, 3]], 2);
        assert_eq!(offsets.due(&cluster.state, s(2000), false), None);
    }

    #[test]
    fn a_node_that_is_down_does_not_delay_it() {
        let mut cluster = Cluster::with_topic();
        cluster.offline(3);
        assert_eq!(OffsetsTopic::new(s(0)).due(&cluster.state, s(0), false), Some(3));
    }

    #[test]
    fn standalone_waits_for_no_other_node() {
        let mut cluster = Cluster::of(1);
        cluster.create_topic("t", TOPIC, &[&[1]], 1);
        assert_eq!(OffsetsTopic::new(s(0)).due(&cluster.state, s(0), true), Some(1));
    }

    #[test]
    fn fewer_nodes_wait_for_more_for_a_while() {
        let mut cluster = Cluster::of(1);
        cluster.create_topic("t", TOPIC, &[&[1]], 1);
        let mut offsets = OffsetsTopic::new(s(0));
        assert_eq!(offsets.due(&cluster.state, s(0), false), None);
        assert_eq!(offsets.due(&cluster.state, s(59), false), None);
        cluster.join(2);
        assert_eq!(offsets.due(&cluster.state, s(60), false), None, "another one has come");
        cluster.done(cluster.spu_state(2, Online, Offline));
        assert_eq!(offsets.due(&cluster.state, s(120), false), None, "one is away");
        cluster.join(3);
        cluster.register_as(2, 2, &[]);
        assert_eq!(offsets.due(&cluster.state, s(130), false), None, "one is on its way");
        cluster.done(cluster.spu_state(2, plimsoll_proto::v1::SpuState::Joining, Online));
        assert_eq!(offsets.due(&cluster.state, s(130), false), Some(3));

        let mut small = Cluster::of(2);
        small.create_topic("t", TOPIC, &[&[1]], 1);
        let mut offsets = OffsetsTopic::new(s(0));
        assert_eq!(offsets.due(&small.state, s(1), false), None);
        assert_eq!(offsets.due(&small.state, s(61), false), Some(2));
    }
}
