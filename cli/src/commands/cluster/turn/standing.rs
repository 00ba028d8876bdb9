//! Finds the reasons for which a server should not stop now. Pure.

use plimsoll_client::{ClusterStatusResponse, TopicInfo};
use plimsoll_proto::v1::{SpuDuty, SpuInfo, SpuState};

use crate::commands::cluster::node_restart::Obstacles;
use crate::commands::cluster::upgrade::missing_controllers;
use crate::words;

/// The place of a server that is about to stop.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The cluster does not know the server, or does without it already.
    Away,
    Running {
        /// Reasons for which the stop would do harm.
        needed: Vec<String>,
        /// Other servers that are away. The stop would do no harm, but servers should restart one at a time.
        awaited: Vec<String>,
    },
}

impl Standing {
    pub(super) fn of_node(node: &SpuInfo, status: &ClusterStatusResponse, topics: &[TopicInfo]) -> Self {
        let obstacles = Obstacles::of_node(node.spu_id, status, topics);
        let Some(obstacles) = obstacles.filter(|_| node.state() != SpuState::Offline) else {
            return Self::Away;
        };
        let Obstacles { reasons: mut needed, need_room_first, .. } = obstacles;
        if need_room_first > 0 {
            needed.push(format!(
                "partitions that would take no records without it, because another replica is on a full disk: {need_room_first}"
            ));
        }
        Self::Running {
            needed,
            awaited: [missing_controllers(status), missing_nodes(status, node.spu_id)].concat(),
        }
    }

    pub(super) fn of_controller(address: &str, status: &ClusterStatusResponse) -> Self {
        if !status.controllers.iter().any(|controller| controller.address == address && controller.reachable)
        {
            return Self::Away;
        }
        Self::Running { needed: missing_controllers(status), awaited: missing_nodes(status, 0) }
    }

    /// The standing of a server that did not get the turn.
    pub(super) fn behind(reason: String) -> Self {
        Self::Running { needed: vec![reason], awaited: Vec::new() }
    }

    pub(super) fn without_courtesy(self) -> Self {
        match self {
            Self::Away => Self::Away,
            Self::Running { needed, .. } => Self::Running { needed, awaited: Vec::new() },
        }
    }

    /// True if the server runs, and only has to take its turn.
    pub(super) fn is_clear(&self) -> bool {
        matches!(self, Self::Running { needed, awaited } if needed.is_empty() && awaited.is_empty())
    }
}

/// One reason for each other node that should be online and is not.
fn missing_nodes(status: &ClusterStatusResponse, own: u32) -> Vec<String> {
    let others = status.spus.iter().flat_map(|spu| &spu.info).filter(|info| info.spu_id != own);
    let on_duty = others.filter(|info| matches!(info.duty(), SpuDuty::Serving | SpuDuty::Cordoned));
    let missing = on_duty.filter(|info| info.state() != SpuState::Online);
    missing.map(|info| format!("spu {} is {}", info.spu_id, words::spu_state(info.state()))).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{
        ControllerStatus, PartitionInfo, Reassignment, ReplicaAssignment, SpuStatus, TopicConfig, VolumeInfo,
        VolumeState,
    };

    use super::*;

    /// Three controllers, four nodes, and one partition on the first three nodes.
    struct Answers {
        status: ClusterStatusResponse,
        partition: PartitionInfo,
    }

    fn replica(spu_id: u32) -> ReplicaAssignment {
        ReplicaAssignment { spu_id, ..Default::default() }
    }

    impl Answers {
        fn whole() -> Self {
            let controller = |id: u64| ControllerStatus {
                controller_id: id,
                address: format!("c{id}:1"),
                reachable: true,
                ..Default::default()
            };
            let node = |spu_id| {
                let volumes = vec![VolumeInfo { state: VolumeState::Writable.into(), ..Default::default() }];
                let info = SpuInfo { spu_id, state: SpuState::Online.into(), volumes, ..Default::default() };
                SpuStatus { info: Some(info), ..Default::default() }
            };
            let (controllers, spus) = ([1, 2, 3].map(controller).to_vec(), [1, 2, 3, 4].map(node).to_vec());
            let replicas = [1, 2, 3].map(replica).to_vec();
            Self {
                status: ClusterStatusResponse { leader: 1, controllers, spus, ..Default::default() },
                partition: PartitionInfo { replicas, in_sync: vec![1, 2, 3], ..Default::default() },
            }
        }

        fn node(&mut self, id: usize) -> &mut SpuInfo {
            self.status.spus[id - 1].info.as_mut().expect("set")
        }

        fn fill(&mut self, id: usize) {
            self.node(id).volumes[0].set_state(VolumeState::WriteOffline);
        }

        /// The numbers of both kinds of reasons, for node 1 and for controller 1.
        fn reasons(mut self) -> [Option<(usize, usize)>; 2] {
            let config = Some(TopicConfig { min_in_sync: 2, ..Default::default() });
            let node = self.node(1).clone();
            let topic = TopicInfo { config, partitions: vec![self.partition], ..Default::default() };
            let both = [
                Standing::of_node(&node, &self.status, &[topic]),
                Standing::of_controller("c1:1", &self.status),
            ];
            both.map(|standing| match standing {
                Standing::Away => None,
                Standing::Running { needed, awaited } => Some((needed.len(), awaited.len())),
            })
        }
    }

    #[test]
    fn a_server_waits_for_those_that_it_relies_on_and_gives_the_others_time() {
        type Case = (&'static str, fn(&mut Answers), [Option<(usize, usize)>; 2]);
        let free = Some((0, 0));
        let cases: [Case; 11] = [
            ("whole", |_| {}, [free, free]),
            ("a replica is behind", |c| c.partition.in_sync = vec![1, 2], [Some((1, 0)), free]),
            ("a replica is down", |c| c.node(3).set_state(SpuState::Offline), [Some((1, 1)), Some((0, 1))]),
            ("another node is down", |c| c.node(4).set_state(SpuState::Offline), [Some((0, 1)); 2]),
            (
                "a controller is down",
                |c| c.status.controllers[2].reachable = false,
                [Some((0, 1)), Some((1, 0))],
            ),
            (
                "a drained node has gone",
                |c| {
                    c.node(4).set_state(SpuState::Offline);
                    c.node(4).set_duty(SpuDuty::Draining);
                },
                [free, free],
            ),
            (
                "they are down themselves",
                |c| {
                    c.node(1).set_state(SpuState::Offline);
                    c.status.controllers[0].reachable = false;
                },
                [None, None],
            ),
            (
                "another replica is full",
                |c| {
                    c.fill(3);
                    c.partition.in_sync = vec![1, 2];
                },
                [Some((1, 0)), free],
            ),
            (
                "it is full itself",
                |c| {
                    c.fill(1);
                    c.partition.in_sync = vec![2, 3];
                },
                [free, free],
            ),
            ("all are full", |c| (1..=3).for_each(|id| c.fill(id)), [free, free]),
            (
                "a move adds a replica",
                |c| {
                    let (from, to) = (c.partition.replicas.clone(), [1, 2, 4].map(replica).to_vec());
                    c.partition.reassignment = Some(Reassignment { from, to, ..Default::default() });
                    c.partition.replicas.push(replica(4));
                },
                [free, free],
            ),
        ];
        for (case, change, expected) in cases {
            let mut cluster = Answers::whole();
            change(&mut cluster);
            assert_eq!(cluster.reasons(), expected, "{case}");
        }
    }
}
