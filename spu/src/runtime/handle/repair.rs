//! The repair of replicas as the [`crate::peer`] module uses it.

use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId, VolumeId};
use plimsoll_proto::v1::{self, ErrorDetail};
use tokio::sync::oneshot;

use super::NodeHandle;
use crate::runtime::messages::work::Work;
use crate::runtime::refusal;
use crate::runtime::request::{Lacking, RepairAnswer};

/// A node, for the tasks that fetch missing records from other replicas.
#[derive(Clone, Copy)]
pub struct RepairHandle<'a> {
    pub(super) node: &'a NodeHandle,
}

impl RepairHandle<'_> {
    /// The volumes of this node.
    pub fn volumes(self) -> Vec<VolumeId> {
        self.node.workers().keys().copied().collect()
    }

    /// Waits until a replica on the volume is damaged. Returns the records to fetch next from other copies,
    /// or `None` if there are none at the moment. Cancel safe.
    ///
    /// # Errors
    /// SHUTTING_DOWN; VOLUME_FAILED if the volume is stuck.
    pub async fn lacking(self, volume: VolumeId) -> Result<Option<Lacking>, ErrorDetail> {
        let Some(worker) = self.node.workers().get(&volume) else { return Ok(None) };
        let mut view = worker.view.clone();
        let damaged = view.wait_for(|view| view.facts.replicas_damaged > 0).await;
        drop(damaged.map_err(|_| refusal::shutting_down())?);
        let (reply, answer) = oneshot::channel();
        self.node.ask(worker, Work::Lacking { reply }, answer, Duration::ZERO).await
    }

    /// Gives the worker the answer of the other copies to `lacking`. Returns when the records are in the log.
    pub async fn found(self, volume: VolumeId, lacking: Lacking, found: RepairAnswer) {
        let Some(worker) = self.node.workers().get(&volume) else { return };
        let (reply, done) = oneshot::channel();
        if worker.work.send(Work::RepairAnswer { lacking, found, reply }).await.is_ok() {
            // An error means that the worker has ended.
            drop(done.await);
        }
    }

    /// Reads this node's copy, for another copy that lacks the records.
    ///
    /// # Errors
    /// UNKNOWN_PARTITION if this node has no copy. VOLUME_FAILED if it may have the records, but
    /// can't read them now; SHUTTING_DOWN.
    pub async fn read_copy(
        self,
        partition: PartitionId,
        from: Offset,
        bytes_max: usize,
    ) -> Result<v1::ReadCopyResponse, ErrorDetail> {
        let routes = self.node.shared().routes.borrow().clone();
        let volume = routes.by_partition.get(&partition);
        let Some(worker) = volume.and_then(|volume| self.node.workers().get(volume)) else {
            let me = self.node.shared().spu;
            let info = routes.image.partition(&partition);
            let is_assigned = info.is_some_and(|info| info.replicas.iter().any(|at| at.spu_id == me.0));
            // The disk of the replica may not be mounted, or the node has no metadata yet.
            return Err(if is_assigned || routes.image.version.0 == 0 {
                refusal::unread(me)
            } else {
                refusal::unknown(&partition, true)
            });
        };
        let (reply, answer) = oneshot::channel();
        let work = Work::ReadCopy { partition, from, bytes_max, reply };
        self.node.ask(worker, work, answer, Duration::ZERO).await?
    }
}
