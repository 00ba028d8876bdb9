//! Takes leaderships from nodes that their followers can't reach, and probes nodes before leaderships return to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use plimsoll_host::Task;
use plimsoll_proto::ids::{Incarnation, SpuId};
use tokio::sync::oneshot;

use crate::cluster::ClusterState;
use crate::election::{LeaderMove, Reach, ReturnBackOff, UNREACHED};
use crate::session::shared::Shared;

const LOOK_EVERY: Duration = Duration::from_millis(300);
/// A node counts as heard for two heartbeats.
const HEARD_FOR: Duration = Duration::from_millis(1200);
const PROBES_MAX: usize = 32;
/// Number of nodes that probe one node.
const WITNESSES: usize = 2;

/// A run of a node, and the witnesses that did not reach it.
type Probed = ((SpuId, Incarnation), BTreeSet<SpuId>);

/// The faults of the links to one node, for its status.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkFaults {
    pub(crate) unreached_by: BTreeSet<SpuId>,
    /// Time until leaderships may return to it, if it has lost them again because its followers did not reach it.
    pub(crate) wait: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Reaching {
    reach: Reach,
    look_at: Duration,
    probing: Option<(Task, oneshot::Receiver<Vec<Probed>>)>,
}

impl Reaching {
    /// Returns the leaderships that must move now.
    pub(crate) fn tick(
        &mut self,
        shared: &Shared,
        now: Duration,
        state: &ClusterState,
        back_off: &ReturnBackOff,
    ) -> Vec<LeaderMove> {
        if now < self.look_at {
            return Vec::new();
        }
        self.look_at = now + LOOK_EVERY;
        let heard = shared.facts.unreachable_leaders(now.saturating_sub(HEARD_FOR));
        self.reach.hear(&heard, now);
        if let Some((_, mut results)) = self.probing.take_if(|(task, _)| task.is_finished()) {
            results
                .try_recv()
                .unwrap_or_default()
                .into_iter()
                .for_each(|(run, failed)| self.reach.probed(run, failed));
        }
        if self.probing.is_none() {
            let due = self.reach.to_probe(state).take(PROBES_MAX).filter_map(|(spu, failed)| {
                let mut others: Vec<SpuId> = heard.keys().copied().filter(|other| *other != spu).collect();
                others.sort_by_key(|other| !failed.contains(other));
                others.truncate(WITNESSES);
                Some(probe(shared.clone(), (spu, state.spus().incarnation(spu)?), others))
            });
            let (probes, (tell, results)) = (due.collect::<Vec<_>>(), oneshot::channel());
            self.probing = (!probes.is_empty()).then(|| {
                (
                    shared.host.tasks.spawn("probe reach", async { drop(tell.send(join_all(probes).await)) }),
                    results,
                )
            });
        }
        shared.facts.note_links(self.faults(state, heard.keys().copied(), back_off, now));
        self.reach.give_way(state, now)
    }

    /// The faults of the nodes that are heard. Nobody reaches a dead node, which is no fault of a link.
    fn faults(
        &self,
        state: &ClusterState,
        heard: impl Iterator<Item = SpuId>,
        back_off: &ReturnBackOff,
        now: Duration,
    ) -> BTreeMap<SpuId, LinkFaults> {
        let of_node = |spu| {
            let wait = back_off.waiting(now).find(|(node, _, reason)| (*node, *reason) == (spu, UNREACHED));
            let wait = wait.map_or(Duration::ZERO, |(_, left, _)| left);
            (spu, LinkFaults { unreached_by: self.reach.unreached_by(state, spu, now), wait })
        };
        heard.map(of_node).collect()
    }

    /// True if leaderships may return to this node.
    pub(crate) fn may_lead(&self, state: &ClusterState, spu: SpuId) -> bool {
        self.reach.is_reached(state, spu)
    }
}

/// A witness that does not answer says nothing against the node.
async fn probe(shared: Shared, run: (SpuId, Incarnation), witnesses: Vec<SpuId>) -> Probed {
    let (state, limit) = (shared.raft.view().state.clone(), shared.settings.probe_timeout.saturating_mul(3));
    let (state, vantage) = (&state, &shared.vantage);
    let ask = |witness: SpuId| async move {
        let (from, to) = (&state.spu(witness)?.address, &state.spu(run.0)?.address);
        let answer = vantage.ping(state.cluster_id(), from, to, limit).await?;
        (!answer.probe_reached).then_some(witness)
    };
    (run, join_all(witnesses.into_iter().map(ask)).await.into_iter().flatten().collect())
}
