//! Elections after a power loss that wait for former members. A replica that kept its page cache reports its log in no
//! entry, so the leading controller asks for it.

use std::time::Duration;

use futures::StreamExt as _;
use plimsoll_host::Task;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, entry::Change};

use crate::election::{longest_log, waits_for_former};
use crate::raft_runtime::View;
use crate::session::partitions::elect::standings;
use crate::session::shared::Shared;

/// Shortest time between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(300);
/// Number of partitions whose replicas are asked at the same time.
const AT_ONCE: usize = 32;

/// The rounds of one leading controller. Dropping it ends the running round.
#[derive(Default)]
pub(crate) struct FormerElections {
    next_at: Duration,
    round: Option<Task>,
}

impl FormerElections {
    /// Begins a round if the last one has ended, and a partition waits for a former member on a live node.
    pub(crate) fn tick(&mut self, shared: &Shared, now: Duration, view: &View) {
        if now < self.next_at || self.round.as_ref().is_some_and(|round| !round.is_finished()) {
            return;
        }
        self.next_at = now.saturating_add(PAUSE);
        let waiting = view.state.partitions().filter(|(_, _, partition)| {
            waits_for_former(partition)
                && partition.former.iter().any(|spu| view.state.spus().state(*spu).is_live())
        });
        let waiting: Vec<PartitionId> = waiting.map(|(id, ..)| id).collect();
        if waiting.is_empty() {
            return;
        }
        let (tasks, shared) = (&shared.host.tasks, shared.clone());
        let round = async move {
            futures::stream::iter(waiting).for_each_concurrent(AT_ONCE, |id| elect(&shared, id)).await;
        };
        self.round = Some(tasks.spawn("elections after a power loss", round));
    }
}

async fn elect(shared: &Shared, id: PartitionId) {
    let view = shared.raft.view();
    let Some(partition) = view.state.partition(id) else { return };
    let standings = standings(shared, &view, id, partition).await;
    let Some(winner) = longest_log(&view.state, partition, &standings) else { return };
    let change = v1::ForceLeader {
        topic_id: id.topic_id.to_bytes(),
        partition: id.index,
        partition_epoch: partition.partition_epoch.0,
        leader: winner.0,
        leader_incarnation: view.state.spus().incarnation(winner).map_or(0, |run| run.0),
        reason: "the longest log after a power loss".to_owned(),
    };
    if let Err(detail) = shared.propose(Change::ForceLeader(change)).await {
        tracing::debug!(partition = %id, detail.message, "the election failed; the next round repeats it");
    }
}
