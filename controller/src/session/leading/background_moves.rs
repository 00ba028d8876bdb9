//! Moves of replicas in the background. The leading controller finishes moves whose new replicas are in sync, and proposes
//! what the [`Planner`] decides. This runs on a thread of its own, so a large plan delays neither heartbeats nor elections.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, entry::Change};

use crate::cluster::{ClusterState, Duty, Partition, may_call_off, moves_are_paused};
use crate::placement::{Facts, Planner, Sight};
use crate::session::clocks;
use crate::session::partitions::requested_moves;
use crate::session::shared::Shared;
use crate::session::topics::copies;

/// Pause between two reviews while something moves, or a volume is in trouble.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Pause between two reviews otherwise.
const CALM_PAUSE: Duration = Duration::from_secs(5);
/// The pause is at least this many times as long as the last review.
const PAUSE_PER_WORK: u32 = 10;
const PROPOSALS_MAX: usize = 16;

/// Moves replicas while this controller leads, and waits while it does not. Ends when the controller stops.
pub async fn move_replicas(shared: Shared) {
    let work = async {
        let mut views = shared.raft.watch();
        while let Ok(term) = views.wait_for(|view| view.is_leader).await.map(|view| view.term) {
            lead(&shared, term).await;
            shared.outlook.send_replace(None);
        }
    };
    tokio::select! {
        biased;
        () = shared.stopped() => {}
        () = work => {}
    }
}

async fn lead(shared: &Shared, term: u64) {
    let (clock, mut planner) = (&shared.host.clock, Planner::new(shared.settings.moves));
    let (mut calm_until, mut pause) = (Duration::ZERO, LOOK_EVERY);
    loop {
        clock.sleep(pause).await;
        let (view, now) = (shared.raft.view(), clock.now());
        if !view.is_leader || view.term != term {
            return;
        }
        let (state, facts) =
            (&view.state, shared.facts.volumes(now.saturating_sub(shared.settings.facts_fresh)));
        let mut changes = finished(shared, state);
        if shared.room_to_grow().is_ok() {
            changes.extend(copies::due_minimums(state));
            if shared.settings.moves.moves_max > 0 && !moves_are_paused(state) {
                changes.extend(copies::due_growth(state, || shared.layout(state)));
            }
        }
        if now >= calm_until || is_troubled(state, &facts) {
            let (sizes, date_ms) = (shared.facts.sizes(), clocks::date_ms(shared));
            let decisions = planner.review(&Sight {
                state,
                facts: &facts,
                sizes: &sizes,
                now,
                date_ms,
                is_held: shared.holds_moves(now),
            });
            let is_calm = decisions.outlook.moves.is_empty() && !is_troubled(state, &facts);
            calm_until = if is_calm { now + CALM_PAUSE } else { now };
            shared.outlook.send_replace(Some(Arc::new(decisions.outlook)));
            changes.extend(decisions.cancel.into_iter().filter_map(|(id, reason)| cancel(state, id, reason)));
            changes.extend(
                decisions.start.iter().filter_map(|planned| requested_moves::start(shared, state, planned)),
            );
        }
        pause = (clock.now().saturating_sub(now) * PAUSE_PER_WORK).clamp(LOOK_EVERY, CALM_PAUSE);
        // A handover that fails must not keep the other moves waiting.
        let proposals = futures::stream::iter(changes).for_each_concurrent(PROPOSALS_MAX, |change| async {
            if let Err(error) = shared.propose(change).await {
                tracing::debug!(error.message, "the controller could not continue a move of replicas");
            }
        });
        proposals.await;
    }
}

/// True if a plan may change at any moment.
fn is_troubled(state: &ClusterState, facts: &Facts) -> bool {
    let is_up = |spu: &crate::cluster::Spu| {
        spu.state.is_live()
            && spu.volumes.values().all(|volume| volume.state.is_writable() && !volume.is_drained)
    };
    facts.values().any(|facts| facts.level() != v1::DiskLevel::Normal)
        || state.spus().values().any(|spu| spu.duty == Duty::Draining || !is_up(spu))
        || state.partitions().any(|(_, _, partition)| partition.reassignment.is_some())
}

/// Entries that finish the moves whose new replicas are in sync.
fn finished(shared: &Shared, state: &ClusterState) -> Vec<Change> {
    // The leader may run on an old directory. A replica that has more records than the leader must not be deleted.
    let is_disputed = |id: PartitionId, partition: &Partition| {
        let mut live = partition.replicas.iter().filter(|replica| state.spus().state(replica.spu).is_live());
        live.any(|replica| {
            partition.is_complete(replica.spu)
                && shared.facts.may_have_more(replica.spu, id, partition.leader_epoch)
        })
    };
    state
        .partitions()
        .filter(|(id, topic, partition)| {
            state.may_finish(topic.config.min_in_sync, partition) && !is_disputed(*id, partition)
        })
        .map(|(id, _, partition)| {
            Change::FinishReassignment(v1::FinishReassignment {
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                partition_epoch: partition.partition_epoch.0,
            })
        })
        .collect()
}

/// `None` if the move can finish, or if the entry would have no effect.
fn cancel(state: &ClusterState, id: PartitionId, reason: String) -> Option<Change> {
    let (minimum, partition) = (state.topic(id.topic_id)?.config.min_in_sync, state.partition(id)?);
    (may_call_off(state, partition) && !state.may_finish(minimum, partition)).then(|| {
        Change::CancelReassignment(v1::CancelReassignment {
            topic_id: id.topic_id.to_bytes(),
            partition: id.index,
            partition_epoch: partition.partition_epoch.0,
            reason,
        })
    })
}
