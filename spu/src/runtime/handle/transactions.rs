//! Transactions in the partitions that a node leads, as [`crate::markers`] and the coordinators use them.

use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, PartitionId};
use plimsoll_proto::v1::{ErrorDetail, ListOffsetsResponse};
use plimsoll_storage::log::KnownProducer;
use tokio::sync::{mpsc, oneshot};

use super::NodeHandle;
use crate::runtime::messages::work::{MarkerWork, Work};
use crate::runtime::refusal;
use crate::runtime::request::{Ending, ListOffsetsJob, ProduceResult, Unmarked, Verification};

/// Largest number of queued questions to coordinators. The batches behind further ones are refused.
const VERIFICATIONS_QUEUE: usize = 4096;

/// A node, for transactions.
#[derive(Clone, Copy)]
pub struct TransactionsHandle<'a> {
    pub(super) node: &'a NodeHandle,
}

impl TransactionsHandle<'_> {
    /// The questions of leaders to coordinators. `None` if the receiver was taken before. Until then no transaction begins.
    pub fn verifications(self) -> Option<mpsc::Receiver<Verification>> {
        let (queue, questions) = mpsc::channel(VERIFICATIONS_QUEUE);
        self.node.shared().verifications.set(queue).ok().map(|()| questions)
    }

    /// Appends a marker, and waits until it is committed. Cancel safe, but a cancelled call may still take effect.
    ///
    /// # Errors
    /// As a produce with acks=all, except that no lack of space refuses the marker of an open transaction.
    pub(crate) async fn end(
        self,
        (partition, leader_epoch): (PartitionId, LeaderEpoch),
        ending: Ending,
        timeout: Duration,
    ) -> Result<Option<Unmarked>, ErrorDetail> {
        let worker = self.node.worker_of(&partition)?;
        let ((reply, answer), (committed, is_committed)) = (oneshot::channel(), oneshot::channel());
        let deadline = self.node.clock().now() + timeout;
        let work = Work::Marker(MarkerWork { partition, leader_epoch, ending, deadline, reply, committed });
        let unmarked = self.node.ask(worker, work, answer, Duration::ZERO).await??;
        match self.node.clock().timeout(timeout + super::STUCK, is_committed).await {
            Ok(Ok(ProduceResult::Ack(_))) => Ok(unmarked),
            Ok(Ok(ProduceResult::Error(detail))) => Err(detail),
            Ok(Err(_)) => Err(refusal::shutting_down()),
            Err(_) => Err(worker.place.stuck(worker.activity.age(self.node.clock().now()))),
        }
    }

    /// As [`NodeHandle::list_offsets`], for a reader of committed records: a search by time stops at the last stable offset.
    /// Also returns that offset.
    ///
    /// # Errors
    /// As [`NodeHandle::fetch`].
    pub async fn stable_offsets(
        self,
        job: ListOffsetsJob,
    ) -> Result<(ListOffsetsResponse, u64), ErrorDetail> {
        let mut ends = self.node.list_offsets(job).await?;
        let stable = ends.last_stable_offset.ok_or_else(refusal::transactions_unknown)?;
        ends.offset_at_timestamp.take_if(|found| *found >= stable);
        Ok((ends, stable))
    }

    /// The producers that a partition remembers, with their open transactions. Cancel safe.
    ///
    /// # Errors
    /// As [`NodeHandle::fetch`].
    pub async fn producers(
        self,
        partition: PartitionId,
        any_replica: bool,
    ) -> Result<Vec<KnownProducer>, ErrorDetail> {
        let worker = self.node.worker_of(&partition)?;
        let (reply, answer) = oneshot::channel();
        self.node
            .ask(worker, Work::Producers { partition, any_replica, reply }, answer, Duration::ZERO)
            .await?
    }
}
