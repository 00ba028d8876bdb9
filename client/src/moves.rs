//! The moves that the controllers plan, and moves between the volumes of a node.

use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;

/// The moves of replicas that the controllers plan by themselves. [`Admin::moves`] returns it.
///
/// ```no_run
/// # async fn example(client: plimsoll_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let moves = client.admin().moves();
/// let was_paused = moves.pause(true).await?;
/// println!("{} moves run or wait", moves.list().await?.moves.len());
/// moves.pause(was_paused).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Moves {
    admin: Admin,
}

impl Admin {
    /// The moves of replicas that the controllers plan. Its calls have the timeout of this handle.
    pub fn moves(&self) -> Moves {
        Moves { admin: self.clone() }
    }
}

impl Moves {
    /// Returns the moves that run and those that the controllers plan, with their reasons and progress.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn list(&self) -> Result<v1::ListMovesResponse, AdminError> {
        self.plan_drain(SpuId(0)).await
    }

    /// Returns the moves that a drain of this node would need, and the bytes that fit nowhere. Changes nothing.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn plan_drain(&self, spu: SpuId) -> Result<v1::ListMovesResponse, AdminError> {
        let request = v1::ListMovesRequest { drained_spu_id: spu.0 };
        self.admin.call(&mut false, move |mut admin| async move { admin.list_moves(request).await }).await
    }

    /// Pauses or resumes the moves that the controllers begin by themselves. Running moves end as usual. Returns whether
    /// they were paused before.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn pause(&self, is_paused: bool) -> Result<bool, AdminError> {
        let request = v1::PauseMovesRequest { is_paused };
        let answer = self
            .admin
            .call(&mut false, move |mut admin| async move { admin.pause_moves(request).await })
            .await?;
        Ok(answer.was_paused)
    }

    /// Starts to move the replica of a node to another volume of that node. Returns the planned move at once, or `None` if
    /// the replica is there already, or on its way. With `dry_run` the move is not started.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the node lacks the volume or a replica. `NO_PLACEMENT`: the volume has no room.
    pub async fn relocate(
        &self,
        topic: impl Into<String>,
        partition: u32,
        spu: SpuId,
        volume: VolumeId,
        dry_run: bool,
    ) -> Result<Option<v1::PartitionMove>, AdminError> {
        let volume = Some(v1::ReplicaAssignment { spu_id: spu.0, volume_id: volume.to_bytes() });
        let request =
            v1::ReassignRequest { topic: topic.into(), partition, volume, dry_run, ..Default::default() };
        Ok(self.admin.send_reassign(request).await?.r#move)
    }

    /// Lets the controllers move a partition again whose nodes somebody has chosen.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC`, `UNKNOWN_PARTITION`: correct the request.
    pub async fn release(&self, topic: impl Into<String>, partition: u32) -> Result<(), AdminError> {
        let request =
            v1::ReassignRequest { topic: topic.into(), partition, release: true, ..Default::default() };
        self.admin.send_reassign(request).await.map(drop)
    }
}
