//! Planned moves of leaderships: a controller announces them, and gets its answer when the successors have all
//! acknowledged records. [`Leader::hand_over`](crate::replica::Leader::hand_over) has the rules.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, PartitionId, SpuId, VolumeId};
use plimsoll_proto::v1;
use tokio::sync::oneshot;

use crate::replica::{PlannedMove, Readiness};
use crate::runtime::handle::NodeHandle;
use crate::runtime::replica::{Replica, Role};
use crate::runtime::work::{Work, partition_of};

/// The moves that one call has announced for one volume.
#[derive(Debug)]
pub(in crate::runtime) struct Announced {
    waiting: Vec<v1::PlannedMove>,
    behind: Vec<v1::PlannedMove>,
    is_urgent: bool,
    since: Duration,
    /// Gets the moves whose successors lack records.
    reply: oneshot::Sender<Vec<v1::PlannedMove>>,
}

impl Announced {
    fn advance(&mut self, replicas: &mut BTreeMap<PartitionId, Replica>, now: Duration) {
        for one in std::mem::take(&mut self.waiting) {
            let planned =
                PlannedMove { successor: SpuId(one.successor), is_urgent: self.is_urgent, since: self.since };
            let replica = partition_of(&one.topic_id, one.partition).and_then(|id| replicas.get_mut(&id));
            match readiness(replica, LeaderEpoch(one.leader_epoch), planned, now) {
                Readiness::Waiting => self.waiting.push(one),
                Readiness::Behind => self.behind.push(one),
                Readiness::Ready => {}
            }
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

/// The announcements that a worker has not answered yet. Each is answered within 1.5 s.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Handovers {
    announced: Vec<Announced>,
}

impl Handovers {
    pub(in crate::runtime) fn begin(&mut self, announced: Announced) {
        self.announced.push(announced);
    }

    /// Lets the leaders continue their handovers, and answers the calls that have nothing more to wait for.
    pub(in crate::runtime) fn advance(
        &mut self,
        replicas: &mut BTreeMap<PartitionId, Replica>,
        now: Duration,
    ) {
        for mut announced in std::mem::take(&mut self.announced) {
            announced.advance(replicas, now);
            if announced.waiting.is_empty() {
                // Sending fails if the controller no longer waits.
                drop(announced.reply.send(announced.behind));
            } else {
                self.announced.push(announced);
            }
        }
    }
}

impl NodeHandle {
    /// Stops appending to these partitions, and waits until their successors have all acknowledged records. Returns
    /// the moves for which that did not happen in time. Cancel safe: the leaders go on by themselves if no move follows.
    pub async fn prepare_moves(&self, moves: Vec<v1::PlannedMove>, is_urgent: bool) -> Vec<v1::PlannedMove> {
        let (routes, since) = (self.shared().routes.borrow().clone(), self.clock().now());
        let mut by_volume = BTreeMap::<VolumeId, Vec<v1::PlannedMove>>::new();
        for one in moves {
            let partition = partition_of(&one.topic_id, one.partition);
            if let Some(volume) = partition.and_then(|partition| routes.by_partition.get(&partition)) {
                by_volume.entry(*volume).or_default().push(one);
            }
        }
        let asked = by_volume.into_iter().filter_map(|(volume, moves)| {
            let door = self.doors().get(&volume)?;
            let (reply, answer) = oneshot::channel();
            let announced = Announced { waiting: moves.clone(), behind: Vec::new(), is_urgent, since, reply };
            let work = Work::HandOver(announced);
            Some(async move { self.ask(door, work, answer, Duration::ZERO).await.unwrap_or(moves) })
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }
}
