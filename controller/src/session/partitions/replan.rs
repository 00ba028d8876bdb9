//! Requests of operators that change a partition. Their entries name the partition epoch for which they were
//! planned. The leader may change the in-sync set before such an entry is applied; the controller then plans again.

use plimsoll_proto::v1::{ErrorDetail, Reason, entry::Change};

use super::handover::Urgency;
use crate::cluster::{Mismatch, Outcome};
use crate::session::answer;
use crate::session::shared::Shared;

const ATTEMPTS: u32 = 5;

/// Reason why one attempt changed nothing.
pub(crate) enum Failed {
    /// The partition changed after the plan was made.
    Outdated,
    Refused(Box<ErrorDetail>),
}

impl From<ErrorDetail> for Failed {
    fn from(detail: ErrorDetail) -> Self {
        Self::Refused(Box::new(detail))
    }
}

/// Repeats an attempt while its plan is outdated. Each attempt must read the state and check the request anew.
pub(crate) async fn while_outdated<T, F>(attempt: impl Fn() -> F) -> Result<T, ErrorDetail>
where
    F: Future<Output = Result<T, Failed>>,
{
    for _ in 0..ATTEMPTS {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(Failed::Refused(detail)) => return Err(*detail),
            Err(Failed::Outdated) => {}
        }
    }
    Err(ErrorDetail::not_written(Reason::ExpectationFailed, "the partition kept changing; try again"))
}

/// Proposes the entry of one attempt. Returns the version of the state that contains the change.
pub(crate) async fn change(shared: &Shared, change: Change) -> Result<u64, Failed> {
    change_as(shared, Urgency::of(&change), change).await
}

/// Like [`change`], but the caller says whether the entry can wait for a handover.
pub(crate) async fn change_as(shared: &Shared, urgency: Urgency, change: Change) -> Result<u64, Failed> {
    let proposed = shared.propose_as(urgency, change).await?;
    match proposed.applied {
        Outcome::Changed(_) => Ok(proposed.index),
        Outcome::NoOp(Mismatch::StalePartitionEpoch) => Err(Failed::Outdated),
        Outcome::NoOp(mismatch) => Err(answer::mismatch(mismatch).into()),
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1;

    use super::*;
    use crate::cluster::testing::{Cluster, P0, TOPIC, registration, topic};
    use crate::session::partitions::requested_moves::reassign;
    use crate::session::shared::SessionSettings;
    use crate::session::testing::Alone;

    fn now(shared: &Shared) -> Cluster {
        Cluster { state: (*shared.raft.view().state).clone(), index: 0 }
    }

    /// Sends the request while a change of the in-sync set is proposed, but not yet applied.
    async fn overtaken(shared: &Shared, in_sync: &[u32], request: v1::ReassignRequest) {
        let first = shared.change(Change::SetInSync(now(shared).in_sync(in_sync)));
        let (first, second) = futures::future::join(first, reassign(shared, request)).await;
        first.unwrap();
        second.unwrap();
    }

    #[tokio::test]
    async fn a_move_begins_and_is_cancelled_although_the_in_sync_set_changes_first() {
        let Alone { shared, raft, term, .. } = &Alone::start(SessionSettings::default()).await;
        raft.watch().wait_for(|view| view.state.cluster_id().is_some()).await.unwrap();
        shared.judges_in(*term);
        for spu in 1..=3 {
            shared.change(Change::RegisterSpu(registration(spu, 1))).await.unwrap();
            let online = now(shared).spu_state(spu, v1::SpuState::Joining, v1::SpuState::Online);
            shared.change(online).await.unwrap();
        }
        shared.change(topic("t", TOPIC, &[&[1, 2, 3]], 1)).await.unwrap();
        let moves = || shared.raft.view().state.partition(P0).unwrap().reassignment.is_some();
        let request = v1::ReassignRequest { topic: "t".to_owned(), ..Default::default() };

        overtaken(shared, &[1, 2], v1::ReassignRequest { to: vec![1, 3], ..request.clone() }).await;
        assert!(moves());
        overtaken(shared, &[1], v1::ReassignRequest { cancel: true, ..request }).await;
        assert!(!moves());
    }

    #[tokio::test]
    async fn a_partition_that_keeps_changing_ends_the_request() {
        let ended = while_outdated(|| async { Err::<(), _>(Failed::Outdated) }).await;
        assert_eq!(ended.unwrap_err().reason(), Reason::ExpectationFailed);
    }
}
