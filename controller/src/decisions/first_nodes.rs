//! The nodes of a new cluster are online at once. A topic that is created in that moment may wait for further ones.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::copies::default_replicas;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;

use crate::cluster::ClusterState;
use crate::liveness::JOINED_NEW_CLUSTER;

/// Nodes that are started together register within this time.
const TOGETHER: Duration = Duration::from_millis(200);

/// True if more nodes may be about to register, and would change the plan for a topic. `named` are the nodes that
/// the settings name.
///
/// The default number of replicas follows from the number of nodes, and a topic with too few must copy its records later. So that wait is
/// long. A plan that is only uneven gets a short one.
pub(crate) fn are_awaited(
    state: &ClusterState,
    named: &BTreeSet<SpuId>,
    join_age: Duration,
    wanted: &v1::TopicConfig,
    now_ms: u64,
) -> bool {
    let has_all = !named.is_empty() && named.iter().all(|id| state.spu(*id).is_some());
    let lacks_copies = match wanted.replicas {
        0 => default_replicas(state.members()) < default_replicas(u32::MAX),
        replicas => state.members() < replicas,
    };
    let wait = match wanted.partitions {
        _ if has_all => return false,
        _ if lacks_copies => join_age,
        0 | 1 => return false,
        _ => TOGETHER.min(join_age),
    };
    let mut joins = state.events().after(0).filter(|event| event.reason == JOINED_NEW_CLUSTER);
    joins.any(|event| u128::from(now_ms.abs_diff(event.time_ms)) < wait.as_millis())
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::Cluster;

    /// Milliseconds for which a topic waits after the last of `nodes` has joined.
    fn wait_ms(nodes: u32, named: &[u32], (partitions, replicas): (u32, u32)) -> u64 {
        let mut cluster = Cluster::of(0);
        for spu in 1..=nodes {
            cluster.register_as(spu, 1, &[]);
            let online = cluster.spu_state(spu, v1::SpuState::Joining, v1::SpuState::Online);
            let Change::SetSpuState(online) = online else { panic!("another entry") };
            cluster.done(Change::SetSpuState(v1::SetSpuState {
                reason: JOINED_NEW_CLUSTER.to_owned(),
                ..online
            }));
        }
        let named: BTreeSet<SpuId> = named.iter().copied().map(SpuId).collect();
        let join_age = Duration::from_secs(3);
        let wanted = v1::TopicConfig { partitions, replicas, ..Default::default() };
        let is_over =
            |ms: &u64| !are_awaited(&cluster.state, &named, join_age, &wanted, cluster.index * 1000 + ms);
        (0..).step_by(100).find(is_over).unwrap()
    }

    #[test]
    fn a_topic_waits_long_only_if_further_nodes_would_give_it_more_copies() {
        assert_eq!([1, 2, 3].map(|nodes| wait_ms(nodes, &[], (1, 0))), [3000, 3000, 0]);
        assert_eq!([(1, 1), (1, 2), (6, 1)].map(|shape| wait_ms(1, &[], shape)), [0, 3000, 200]);
        assert_eq!([&[1][..], &[1, 2]].map(|named| wait_ms(1, named, (6, 0))), [0, 3000]);
    }
}
