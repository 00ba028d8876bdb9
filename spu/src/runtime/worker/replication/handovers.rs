//! Planned moves of leaderships: a controller announces them, and gets its answer when the successors have all
//! acknowledged records. [`Leader::hand_over`](crate::replica::Leader::hand_over) has the rules.

use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, SpuId};

use crate::replica::{PlannedMove, Readiness};
use crate::runtime::convert::partition_of;
use crate::runtime::messages::work::Announced;
use crate::runtime::worker::logs::replica::{Replica, Replicas, Role};

/// The announcements that a worker has not answered yet. Each is answered within 1.5 s.
#[derive(Debug, Default)]
pub(crate) struct Handovers {
    announced: Vec<Announced>,
}

impl Handovers {
    pub(crate) fn begin(&mut self, announced: Announced) {
        self.announced.push(announced);
    }

    pub(crate) fn are_announced(&self) -> bool {
        !self.announced.is_empty()
    }

    /// Lets the leaders continue their handovers, and answers the calls that have nothing more to wait for.
    pub(crate) fn advance(&mut self, replicas: &mut Replicas, now: Duration) {
        for mut announced in std::mem::take(&mut self.announced) {
            advance(&mut announced, replicas, now);
            if announced.waiting.is_empty() {
                // Sending fails if the controller no longer waits.
                drop(announced.reply.send(announced.behind));
            } else {
                self.announced.push(announced);
            }
        }
    }
}

/// Sorts the waiting moves of one call by the state of their successors.
fn advance(announced: &mut Announced, replicas: &mut Replicas, now: Duration) {
    for one in std::mem::take(&mut announced.waiting) {
        let planned = PlannedMove {
            successor: SpuId(one.successor),
            is_urgent: announced.is_urgent,
            since: announced.since,
        };
        let replica = partition_of(&one.topic_id, one.partition).and_then(|id| replicas.get_mut(&id));
        match readiness(replica, LeaderEpoch(one.leader_epoch), planned, now) {
            Readiness::Waiting => announced.waiting.push(one),
            Readiness::Behind => announced.behind.push(one),
            Readiness::Ready => {}
        }
    }
}

fn readiness(
    replica: Option<&mut Replica>,
    epoch: LeaderEpoch,
    planned: PlannedMove,
    now: Duration,
) -> Readiness {
    let Some(replica) = replica else { return Readiness::Ready };
    match &mut replica.role {
        Role::Leads(leader) if replica.epoch == epoch => leader.hand_over(planned, now),
        // The metadata of this epoch is on its way. The replica would then begin to acknowledge records.
        _ if replica.epoch < epoch && !planned.is_overdue(now) => Readiness::Waiting,
        Role::Leads(_) if replica.epoch < epoch => Readiness::Behind,
        Role::Leads(_) | Role::Follows(_) | Role::Idle => Readiness::Ready,
    }
}
